/** Argument parsing for the scripts. An invalid flag or number must not lead to a run that does nothing. */
import { readFileSync } from "node:fs";
import { type ParseArgsConfig, parseArgs } from "node:util";

/** The exit code of a check that cannot run on this machine, as in Automake. The check says what it lacks. */
export const SKIPPED = 77;

/**
 * Parses the running script's flags. On `--help` or an invalid flag, prints `usage` and exits. `usage` defaults to the
 * script's first comment.
 */
export function flags<const T extends ParseArgsConfig>(
  config: T,
  usage: string = headOf(process.argv[1]!),
): ReturnType<typeof parseArgs<T>> {
  if (process.argv.includes("--help")) {
    console.log(usage);
    process.exit(0);
  }
  try {
    return parseArgs(config);
  } catch (error) {
    console.error(`${(error as Error).message}\n\n${usage}`);
    process.exit(2);
  }
}

function headOf(script: string): string {
  const [, comment = ""] = /\/\*\*(.*?)\*\//s.exec(readFileSync(script, "utf8")) ?? [];
  return comment.replace(/^ *\*? ?/gm, "").trim();
}

export function whole(text: string, name: string, least: number, most: number): number {
  const value = Number(text);
  if (text.trim() === "" || !Number.isInteger(value) || value < least || value > most) {
    throw new Error(`--${name} takes a whole number from ${least} to ${most}, not "${text}"`);
  }
  return value;
}

/** Parses a count, which is at least 1. */
export function count(text: string, name: string): number {
  return whole(text, name, 1, 10_000_000);
}

export function seedOf(text: string): number {
  return whole(text, "seed", 0, 0xffff_ffff);
}
