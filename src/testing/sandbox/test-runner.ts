/** What `simulate` needs from the process of a test: the seed to replay, the command that replays it, and a file. */
import { createHash } from "node:crypto";
import { mkdirSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { badConfig } from "../../base/errors.ts";

/** The value of `QUORATE_SEED`. Throws `BAD_CONFIG` if it is not a seed. */
export function seedToReplay(): number | undefined {
  const seed = process.env.QUORATE_SEED;
  if (seed === undefined || seed === "") return undefined;
  if (!/^\d{1,15}$/.test(seed)) throw badConfig(`QUORATE_SEED must be a non-negative integer, not "${seed}"`);
  return Number(seed);
}

/** In milliseconds. NaN if the value is no time. */
export function unixTimeOf(time: unknown): number {
  return time === null || typeof time === "boolean" ? Number.NaN : new Date(time as string).getTime();
}

interface RunnerGlobals {
  readonly __vitest_worker__?: { readonly filepath?: string };
  /** Jest's. */
  readonly expect?: { getState?(): { readonly testPath?: string } };
}

/** The shell command that runs the current test file with only this seed. */
export function replayCommand(seed: number): string {
  const { __vitest_worker__: vitest, expect } = globalThis as RunnerGlobals;
  const quoted = (word: string): string => (/^[\w./@:=\\-]+$/.test(word) ? word : JSON.stringify(word));
  const path = (file: string | undefined): string => quoted(relative(process.cwd(), file ?? ""));
  let command: string;
  if (vitest !== undefined) command = `npx vitest run ${path(vitest.filepath)}`;
  else if (process.env.JEST_WORKER_ID !== undefined) command = `npx jest ${path(expect?.getState?.().testPath)}`;
  else if (process.execArgv.some((flag) => /[\\/]tsx[\\/]|^(--import=)?tsx$/.test(flag)))
    command = `npx tsx ${path(process.argv[1])}`;
  else command = `node ${path(process.argv[1])}`;
  return process.platform === "win32" ? `$env:QUORATE_SEED=${seed}; ${command}` : `QUORATE_SEED=${seed} ${command}`;
}

/** Writes a page, and returns its path. The name depends on the content, so concurrent tests do not collide. */
export function writeTimeline(html: string, seed: number, dir: string = tmpdir()): string {
  const digest = createHash("sha256").update(html).digest("hex").slice(0, 8);
  const file = join(dir, `quorate-seed-${seed}-${digest}.html`);
  mkdirSync(dir, { recursive: true });
  writeFileSync(file, html);
  return file;
}
