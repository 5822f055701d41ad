/** The implementation of `watch`: which keys to watch, what to print, and which command to run. */

import { createInterface } from "node:readline";
import { CommanderError } from "commander";
import { StoreError } from "../../base/errors.ts";
import type { Client } from "../../client/client.ts";
import type { Watch, WatchResponse } from "../../client/watch.ts";
import { type CallLimits, requireReachable, withClient } from "../connection.ts";
import { envName } from "../environment.ts";
import { CommandError, EXIT, fail, reasonOf, SilentExit, textOf } from "../exit.ts";
import { afterDashes } from "../flags.ts";
import type { Globals } from "../globals.ts";
import { quote, quoteText } from "../output/go-quote.ts";
import { addWatchFlags, parseInputLine, type WatchFlags } from "./flags.ts";
import { rangeSelection } from "./operations.ts";

/** Every OS accepts environment variables of this length. */
const SAFE_ENV_LENGTH = 4_096;

/** `run` is the command to run for each event. */
export interface ParsedWatch {
  readonly words: readonly string[];
  readonly run: readonly string[];
  readonly flags: WatchFlags;
}

export async function watchOnce(
  globals: Globals,
  given: readonly string[],
  flags: WatchFlags,
  argv: readonly string[],
): Promise<void> {
  const run = afterDashes(argv);
  let words = given.slice(0, given.length - run.length);
  const [fromKey, fromEnd] = [envName("WATCH_KEY"), envName("WATCH_RANGE_END")];
  const [key, rangeEnd] = [process.env[fromKey], process.env[fromEnd]];
  if (key !== undefined && words.length > 0) {
    fail("badArguments", `key and range_end come from the environment (${fromKey}) or as arguments, not both`);
  }
  if (key !== undefined) words = rangeEnd === undefined ? [key] : [key, rangeEnd];
  const watching = { words, run, flags };
  check(watching);
  await withReachableClient(globals, async (client, { signal }) => {
    await printEvents(globals, open(client, watching, signal), run, signal);
  });
}

/** Opens a watch for each `watch` line of stdin. The watches run until stdin ends. */
export async function watchInteractively(globals: Globals): Promise<void> {
  await withReachableClient(globals, async (client, { signal }) => {
    const watches: Watch[] = [];
    if (process.stdin.isTTY) process.stderr.write("type one watch per line, such as: watch greeting\n");
    const input = createInterface({ input: process.stdin });
    signal.addEventListener("abort", () => input.close(), { once: true });
    let failure: unknown;
    for await (const line of input) {
      const words = splitLine(line);
      if (words.length === 0) continue;
      if (words.length === 1 && words[0] === "progress") {
        for (const watch of watches) watch.requestProgress();
        continue;
      }
      let watching: ParsedWatch;
      let watch: Watch;
      try {
        watching = parseLine(words);
        check(watching);
        watch = open(client, watching, signal);
      } catch (error) {
        if (!(error instanceof CommandError || error instanceof CommanderError || StoreError.is(error))) throw error;
        process.stderr.write(`Invalid command ${line} (${reasonOf(error)})\n`);
        continue;
      }
      watches.push(watch);
      printEvents(globals, watch, watching.run, signal).catch((error) => {
        failure ??= error;
        input.close();
      });
    }
    if (failure !== undefined) throw failure;
    if (!signal.aborted) fail("invalidInput", "error reading watch request line: EOF");
  });
}

/** Parses `watch [flags] key [range_end] [-- command args]`. Throws a descriptive error if it is invalid. */
export function parseLine(words: readonly string[]): ParsedWatch {
  if (words.length < 2) fail("badArguments", "command type or key is not provided");
  if (words[0] !== "watch") fail("badArguments", "only support watch");
  const dashes = words.indexOf("--");
  const run = dashes < 0 ? [] : words.slice(dashes + 1);
  const command = parseInputLine(words.slice(1, dashes < 0 ? undefined : dashes), addWatchFlags);
  return { words: command.args, run, flags: command.opts<WatchFlags>() };
}

/** Quotes work as in a shell: a backslash escapes within "", and nothing escapes within ''. */
export function splitLine(line: string): readonly string[] {
  const words: string[] = [];
  for (const [word] of line.matchAll(/(?:"(?:[^"\\]|\\.)*"|'[^']*'|[^\s"'])+/g)) {
    words.push(
      word.replace(/"((?:[^"\\]|\\.)*)"|'([^']*)'/g, (_, double?: string, single?: string) =>
        double === undefined ? (single ?? "") : double.replace(/\\(.)/g, "$1"),
      ),
    );
  }
  return words;
}

function check({ words, run, flags }: ParsedWatch): void {
  if (words.length === 0)
    fail("badArguments", "watch takes a key: `quorate watch greeting`, or `-i` to type watches in");
  if (words.length > 2) fail("badArguments", "too many arguments: a key and a range_end; a command goes after --");
  if (words.length === 2 && flags.prefix === true) {
    fail("badArguments", "`range_end` and `--prefix` cannot be set at the same time, choose one");
  }
  if (run[0] === "") fail("badArguments", "the command after -- is empty");
}

function open(client: Client, { words: [key = "", rangeEnd], flags }: ParsedWatch, signal: AbortSignal): Watch {
  return client.watch(key, {
    ...rangeSelection("watch", rangeEnd, flags),
    startRevision: flags.rev,
    prevKv: flags.prevKv,
    progressNotify: flags.progressNotify,
    signal,
  });
}

async function printEvents(globals: Globals, watch: Watch, run: readonly string[], signal: AbortSignal): Promise<void> {
  const { formatWatch } = await import("../output/responses.ts");
  try {
    for await (const batch of watch) {
      if (batch.events.length === 0) process.stdout.write(`progress notify: ${batch.revision}\n`);
      process.stdout.write(formatWatch(batch, globals));
      if (run.length > 0) await runFor(batch, run, signal);
    }
  } catch (error) {
    // Print only the error with which the server cancelled the watch. The caller handles all others.
    if (!StoreError.is(error) || error.code === "CANCELLED") throw error;
    process.stderr.write(`watch was canceled (${textOf(error)})\n`);
    fail("interrupted", "watch is canceled by the server");
  }
}

/** Runs the command once for each event, sequentially. */
async function runFor({ events }: WatchResponse, words: readonly string[], signal: AbortSignal): Promise<void> {
  for (const { type, kv } of events) {
    const result = await runWith(words, kv.value, {
      ETCD_WATCH_REVISION: String(kv.modRevision),
      ETCD_WATCH_EVENT_TYPE: quoteText(type === "put" ? "PUT" : "DELETE"),
      ETCD_WATCH_KEY: quote(kv.key),
      ETCD_WATCH_VALUE: quote(kv.value),
    });
    // A signal cancelled the watch, so the result does not matter.
    if (signal.aborted) return;
    if (result === 0) continue;
    const failure = typeof result === "string" ? result : `exit status ${result}`;
    process.stderr.write(`command ${quoteText(words.join(" "))} error (${failure})\n`);
    throw new SilentExit(EXIT.error);
  }
}

/** The OS limits the size of a process's environment. Linux allows 128 KiB per variable. */
async function runWith(words: readonly string[], input: Uint8Array, env: Readonly<Record<string, string>>) {
  const { runCommand } = await import("../subprocess.ts");
  try {
    return await runCommand(words, env, { input });
  } catch (error) {
    const long = Object.keys(env).filter((name) => env[name]!.length > SAFE_ENV_LENGTH);
    if ((error as NodeJS.ErrnoException).code !== "E2BIG" || long.length === 0) throw error;
    process.stderr.write(
      `${long.join(" and ")}: too long for an environment variable. The command can read the value from stdin\n`,
    );
    return runCommand(words, Object.fromEntries(Object.entries(env).filter(([name]) => !long.includes(name))), {
      input,
    });
  }
}

/** Sends a request first, so that a mistyped address is an error. A watch alone would wait forever. */
function withReachableClient(
  globals: Globals,
  use: (client: Client, call: CallLimits) => Promise<void>,
): Promise<void> {
  return withClient(globals, async (client, call) => {
    try {
      await requireReachable(client, call);
      await use(client, call);
    } catch (error) {
      // Ctrl-C is the normal way to stop a watch.
      throw call.signal.aborted ? new SilentExit(EXIT.interrupted) : error;
    }
  });
}
