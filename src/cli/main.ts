#!/usr/bin/env node
/** The entry point of the `quorate` command. */
import { lstatSync, mkdirSync } from "node:fs";
import { enableCompileCache } from "node:module";
import { tmpdir } from "node:os";

const OTHERS_MAY_WRITE = 0o022;

/** Lets Node.js reuse the code that V8 compiled at an earlier start (docs/internals/design/code.md#package). */
function useCompileCache(): void {
  try {
    // Windows has no user ids, but each user has a temporary directory of their own.
    const uid = process.geteuid?.();
    const directory = `${tmpdir()}/quorate-compile-cache-${uid ?? "user"}`;
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    // A user who can change the cache can run code as this user.
    const stats = lstatSync(directory);
    const isPrivate = uid === undefined || (stats.uid === uid && (stats.mode & OTHERS_MAY_WRITE) === 0);
    if (stats.isDirectory() && isPrivate) enableCompileCache(directory);
  } catch {
    // For example, the file system is read-only, or Deno lacks the function. Without a cache, the start only takes longer.
  }
}

async function run(args: readonly string[]): Promise<number> {
  useCompileCache();
  // The cache covers only the modules that load after this point.
  return (await import("./run.ts")).main(args);
}

run(process.argv.slice(2)).then(process.exit, (error: Error) => {
  process.stderr.write(`Error: ${error.message}\n`);
  process.exit(1);
});
