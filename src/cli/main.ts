#!/usr/bin/env node
/**
 * The `quorate` command. The build bundles its modules into a few files (`scripts/build.mjs`), because loading them one
 * by one takes longer than the start of Node.js.
 */
import { createRequire } from "node:module";

const require = createRequire(import.meta.url);
// An import would make Node.js load all parts of these modules.
const { existsSync } = require("node:fs") as typeof import("node:fs");
const { fileURLToPath } = require("node:url") as typeof import("node:url");

type Run = typeof import("./run.ts");

/** Profilers and debuggers report by file, so they get the separate modules. */
const WANTS_MODULES = /^--(cpu-prof|heap-prof|prof|inspect)/;
/** By then a member has usually joined its cluster and answered calls, and V8 has compiled the code for that. */
const STARTED_MS = 3_000;

async function run(args: readonly string[]): Promise<number> {
  const at = (path: string) => fileURLToPath(new URL(path, import.meta.url));
  const isBuilt = existsSync(at("../cjs/run.js"));
  const wantsModules = process.execArgv.some((option) => WANTS_MODULES.test(option)) && existsSync(at("run.js"));
  if (!isBuilt || wantsModules) return (await import("./run.ts")).main(args);
  require("../node.cjs"); // refuses releases of Node.js that are too old
  const { CodeCache } = require("../cjs/code-cache.js") as typeof import("./code-cache.ts");
  const cache = new CodeCache(args.includes("server") ? "member" : "command");
  setTimeout(() => void cache.save(), STARTED_MS).unref();
  const code = await (cache.require(at("../cjs/run.js")) as Run).main(args);
  if (code === 0) await cache.save();
  return code;
}

run(process.argv.slice(2)).then(process.exit, (error: Error) => {
  process.stderr.write(`Error: ${error.message}\n`);
  process.exit(1);
});
