/**
 * The output formats of each command. The format is validated before any request is sent. Otherwise a write could
 * succeed although its response cannot be printed.
 */
import type { Command } from "commander";
import { fail } from "./exit.ts";

export const FORMATS = ["simple", "table", "json"] as const;
export type Format = (typeof FORMATS)[number];

/** The formats of every command that is not listed below. */
const USUAL: readonly Format[] = ["simple", "json"];
const TEXT: readonly Format[] = ["simple"];

const PRINTED: Readonly<Record<string, readonly Format[]>> = {
  "member list": FORMATS,
  endpoint: FORMATS,
  doctor: FORMATS,
  snapshot: TEXT,
  "snapshot status": FORMATS,
  ...{ cluster: TEXT, status: TEXT, server: TEXT, "move-leader": TEXT, check: TEXT, diff: TEXT, version: TEXT },
};

/** Fails the command if it does not support the requested format. */
export function formatOf(command: Command): Format {
  const path: string[] = [];
  for (let each = command; each.parent !== null; each = each.parent) path.unshift(each.name());
  const printed = PRINTED[path.join(" ")] ?? PRINTED[path[0]!] ?? USUAL;
  // An environment variable applies to all commands, so commands that only print text ignore it.
  if (printed === TEXT && command.getOptionValueSourceWithGlobals("writeOut") !== "cli") return "simple";
  const requested: string = command.optsWithGlobals().writeOut;
  const format = FORMATS.find((each) => each === requested);
  // etcdctl's error messages and exit code.
  if (format === undefined) {
    fail("badFeature", `unsupported output format "${requested}" (simple, table or json)`);
  }
  if (!printed.includes(format)) fail("badFeature", `${format} not supported as output format`);
  return format;
}
