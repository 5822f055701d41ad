#!/usr/bin/env node
/**
 * The entry point of the `quorate` command. The build bundles its modules into a few files (`scripts/build.mjs`),
 * because loading them one by one takes longer than starting Node.js.
 */
import { createRequire } from "node:module";

const require = createRequire(import.meta.url);
// An import would make Node.js load all parts of these modules.
const { existsSync, lstatSync, mkdirSync } = require("node:fs") as typeof import("node:fs");
const { fileURLToPath } = require("node:url") as typeof import("node:url");

type Run = typeof import("./run.ts");

/** Profilers and debuggers report by file, so they get the separate modules. */
const WANTS_MODULES = /^--(cpu-prof|heap-prof|prof|inspect)/;
const OTHERS_MAY_WRITE = 0o022;

/** Lets Node.js 22 and newer reuse the code that V8 compiled at an earlier start (docs/internals/decisions/0033). */
function useCompileCache(): void {
  const { enableCompileCache } = require("node:module") as { enableCompileCache?: (directory: string) => unknown };
  if (enableCompileCache === undefined) return;
  try {
    // Windows has no user ids, but each user has a temporary directory of their own.
    const uid = process.geteuid?.();
    const directory = `${(require("node:os") as typeof import("node:os")).tmpdir()}/quorate-compile-cache-${uid ?? "user"}`;
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    // A user who can change the cache can run code as this user.
    const stats = lstatSync(directory);
    const isPrivate = uid === undefined || (stats.uid === uid && (stats.mode & OTHERS_MAY_WRITE) === 0);
    if (stats.isDirectory() && isPrivate) enableCompileCache(directory);
  } catch {
    // For example, the file system is read-only. Without a cache, the start only takes longer.
  }
}

async function run(args: readonly string[]): Promise<number> {
  const at = (path: string) => fileURLToPath(new URL(path, import.meta.url));
  const isBuilt = existsSync(at("../cjs/run.js"));
  const wantsModules = process.execArgv.some((option) => WANTS_MODULES.test(option)) && existsSync(at("run.js"));
  if (!isBuilt || wantsModules) return (await import("./run.ts")).main(args);
  require("../node.cjs"); // rejects Node.js versions that are too old
  useCompileCache();
  return (require("../cjs/run.js") as Run).main(args);
}

run(process.argv.slice(2)).then(process.exit, (error: Error) => {
  process.stderr.write(`Error: ${error.message}\n`);
  process.exit(1);
});
