/**
 * `node --require ./scripts/run-ts.cjs FILE.ts ...` runs TypeScript as tsx does, with a second less CPU time. tsx
 * passes every module through its hooks, while this bundles them into one file. The bundle is reused until a source
 * changes.
 */
const { spawnSync } = require("node:child_process");
const { mkdirSync, readFileSync, renameSync, statSync, writeFileSync } = require("node:fs");
const Module = require("node:module");
const { join, resolve } = require("node:path");
const { pathToFileURL } = require("node:url");

const root = resolve(__dirname, "..");
const cache = join(root, "node_modules/.cache/run-ts");

const changedAt = (path) => statSync(path, { throwIfNoEntry: false })?.mtimeMs;

/** The first line of a bundle lists its sources, each with the time of its last change. */
function isFresh(file) {
  if (changedAt(file) === undefined) return false;
  const [sources] = readFileSync(file, "utf8").split("\n", 1);
  return Object.entries(JSON.parse(sources.slice(2))).every(([path, time]) => changedAt(path) === time);
}

async function bundle(program, file) {
  const { build } = require("esbuild");
  const sources = { [__filename]: changedAt(__filename) };
  // Modules resolve their files, and the package its own name, as if they were not bundled.
  const places = {
    name: "places",
    setup({ onLoad, onResolve }) {
      onLoad({ filter: /\.ts$/ }, ({ path }) => {
        sources[path] = changedAt(path);
        const url = JSON.stringify(pathToFileURL(path).href);
        return { loader: "ts", contents: readFileSync(path, "utf8").replaceAll("import.meta.url", url) };
      });
      onResolve({ filter: /^quorate(\/|$)/ }, ({ path }) => {
        const file = require.resolve(path).replace(/cjs$/, "mjs"); // what `import` would find
        return { path: pathToFileURL(file).href, external: true };
      });
    },
  };
  const { outputFiles } = await build({
    entryPoints: [program],
    ...{ bundle: true, write: false, platform: "node", format: "esm", target: "node26", packages: "external" },
    banner: {
      js: 'import * as nodeModule from "node:module"; const require = nodeModule.createRequire(import.meta.url);',
    },
    plugins: [places],
    logLevel: "error",
  });
  mkdirSync(cache, { recursive: true });
  // Another process may write the same bundle now, so replace it atomically.
  const own = `${file}.${process.pid}`;
  writeFileSync(own, `//${JSON.stringify(sources)}\n${outputFiles[0].text}`);
  renameSync(own, file);
}

/** Bundles in a separate process, so that the script's process has no state that tsx would not leave there. */
function bundleElsewhere(program, file) {
  const { status } = spawnSync(process.execPath, [__filename, program, file], {
    stdio: ["ignore", "ignore", "inherit"],
  });
  if (status !== 0) process.exit(status ?? 1);
}

if (require.main === module) {
  bundle(process.argv[2], process.argv[3]);
} else {
  const { runMain } = Module;
  // Node.js starts the main module through this property, so a preloaded module can replace it.
  Module.runMain = (program) => {
    if (!program.endsWith(".ts")) return runMain(program);
    // The whole path, because the copies of the project for mutation testing share this cache.
    const file = join(cache, `${program.replaceAll(/[^\w.-]+/g, "-")}.mjs`);
    if (!isFresh(file)) bundleElsewhere(program, file);
    return runMain(file);
  };
}
