/** The calls through `quorate` or `etcdctl`, which take the same arguments. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { rmSync, statSync } from "node:fs";
import { text } from "node:stream/consumers";
import { type Caller, LEASE_TTL, total } from "./plan.ts";

export function commandCaller([command, ...flags]: readonly string[], file: string): Caller {
  /** Reads the output with `read`, and then stops the command if it is a watch. */
  async function run<T>(args: readonly string[], read: (output: AsyncIterable<Buffer>) => Promise<T>, input = "") {
    const child = spawn(command!, [...flags, ...args]);
    child.stdin.end(input === "" ? undefined : input);
    const [closed, errors] = [once(child, "close"), text(child.stderr)];
    const result = await read(child.stdout);
    const isStopped = args[0] === "watch" && child.kill("SIGKILL");
    if ((await closed)[0] !== 0 && !isStopped) throw new Error(`${args[0]}: ${await errors}`);
    return result;
  }
  const done = (args: readonly string[], input?: string) => run(args, text, input).then(() => 1);
  const lines = (args: readonly string[], limit?: number, input?: string) =>
    run(args, (output) => total(output, (chunk) => occurrences(chunk, "\n"), limit), input);

  return async (call) => {
    switch (call.op) {
      case "put":
        return done(["put", call.key], call.value);
      case "get": {
        const chosen = { "--prefix": call.prefix, "--sort-by=VALUE": call.byValue, "--keys-only": call.keysOnly };
        const args = Object.entries(chosen).flatMap(([flag, isSet]) => (isSet ? [flag] : []));
        const read = (output: AsyncIterable<Buffer>) => total(output, (chunk) => occurrences(chunk, "{"));
        // The response and its header are objects too.
        return (await run(["get", call.key, ...args, "-w", "json"], read)) - 2;
      }
      case "list":
        return (await lines(["get", call.key, "--prefix"])) / 2;
      case "delete":
        return ((await lines(["del", call.key, "--prefix", "--prev-kv"])) - 1) / 2;
      case "txn": {
        const puts = call.puts.map(({ key, value }) => `put ${key} ${value}\n`).join("");
        return ((await lines(["txn"], Infinity, `version("${call.key}") = "0"\n\n${puts}\n\n`)) - 1) / 2;
      }
      case "watch":
        return (await lines(["watch", call.key, "--prefix", "--rev", String(call.revision)], 3 * call.count)) / 3;
      case "lease": {
        const id = (await run(["lease", "grant", String(LEASE_TTL)], text)).split(" ")[1]!;
        await done(["lease", "keep-alive", "--once", id]);
        return done(["lease", "revoke", id]);
      }
      case "revoke": {
        const id = BigInt(call.lease).toString(16);
        const { keys } = JSON.parse(await run(["lease", "timetolive", id, "--keys", "-w", "json"], text));
        await done(["lease", "revoke", id]);
        return keys.length;
      }
      case "lock":
        return done(["lock", call.key, "--", "true"]);
      case "compact":
        return done(["compaction", String(call.revision), "--physical"]);
      case "hash":
        return done(["endpoint", "hashkv"]);
      case "snapshot": {
        await done(["snapshot", "save", file]);
        const { size } = statSync(file);
        rmSync(file);
        return size;
      }
      case "config":
        throw new Error("the command line has no ConfigWatcher");
    }
  };
}

function occurrences(chunk: Buffer, character: string): number {
  const byte = character.charCodeAt(0);
  let count = 0;
  for (let at = chunk.indexOf(byte); at >= 0; at = chunk.indexOf(byte, at + 1)) count++;
  return count;
}
