/** A Redis, and the npm packages that are compared on it. */
import { spawnSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { freeBlock } from "../../src/platform/node/ports.ts";
import { installed } from "../../test/support/registry.ts";
import { logFile, Member, startAll } from "./cluster.ts";
import type { Comparison } from "./comparison.ts";

export interface Redis extends AsyncDisposable {
  readonly endpoint: string;
  readonly pid: number;
  /** The directory in which the packages are installed. */
  readonly packagesDir: string;
}

/** Undefined if Redis or a package is missing. The note about that names `contender`. */
export async function startRedis(
  { scratch, notes }: Comparison,
  contender: string,
  packages: readonly string[],
  moreSettings: Readonly<Record<string, string>> = {},
): Promise<Redis | undefined> {
  const hasRedis = spawnSync("redis-server", ["--version"]).status === 0;
  const packagesDir = hasRedis ? await installed(...packages) : undefined;
  if (packagesDir === undefined) {
    notes.add(`skipped ${contender}: it needs redis-server and redis-cli in the PATH, and npm's registry`);
    return undefined;
  }
  const [port, dir] = [String(await freeBlock(1)), join(scratch.dir, "redis")];
  mkdirSync(dir);
  const settings = { bind: "127.0.0.1", port, dir, save: "", ...moreSettings };
  const redis = new Member(scratch, "redis", {
    endpoint: `127.0.0.1:${port}`,
    isReady: async () => spawnSync("redis-cli", ["-p", port, "ping"], { encoding: "utf8" }).stdout?.trim() === "PONG",
    logFile: logFile(scratch, "redis"),
    command: ["redis-server", ...Object.entries(settings).flatMap(([name, value]) => [`--${name}`, value])],
  });
  await startAll([redis]);
  return { endpoint: redis.endpoint, pid: redis.pid, packagesDir, [Symbol.asyncDispose]: () => redis.stop("SIGKILL") };
}
