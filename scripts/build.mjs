/**
 * `npm run build`: from `src` to `dist`. It does nothing if the sources are those of the last build. A new build is made in a folder beside
 * `dist` and then takes its place.
 *
 * npm runs `prepare` in this directory for `npx quorate`, and at every `npm install` of an application that links it. Neither may wait for a
 * compiler: `--first` builds only if there is no build yet. For `npx quorate`, even the first build waits until the command runs: see `later`.
 *
 * | in `dist` | for |
 * | --- | --- |
 * | `cjs/` | Node.js and bundlers, whether the package is imported or required, and the command line |
 * | `page.json` | the member's web page, compressed |
 * | `LICENSES.txt` | the licences of the libraries that are built in |
 * | `client.mjs` | browsers, Deno, Bun and edge runtimes: one file that needs no other |
 * | `types/` | TypeScript |
 * | the other folders | profilers and debuggers in a clone, which tell the modules apart; they are not packed |
 */
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { createRequire, isBuiltin } from "node:module";
import { basename, dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { brotliCompressSync } from "node:zlib";

const root = fileURLToPath(new URL("..", import.meta.url));
const dist = join(root, "dist");
const fresh = join(root, `.dist-${process.pid}`);
const require = createRequire(import.meta.url);

/** The package is built from these. */
const SOURCES = [
  "src",
  "scripts/build.mjs",
  "scripts/not-bundled.cjs",
  "package.json",
  "tsconfig.json",
  "tsconfig.build.json",
];
/** npm installs the `dependencies`, so they stay outside. Every other library is bundled, and is a devDependency (docs/internals/decisions/0015). */
const PACKAGES = Object.keys(require("../package.json").dependencies);
/** fast-jwt needs these only for private keys and for claims given as regular expressions. They would double its size. */
const NOT_BUNDLED = { "bn.js": "./scripts/not-bundled.cjs", "safe-regex2": "./scripts/not-bundled.cjs" };
/** quorate only encodes with msgpackr. This entry point has the same encoder, and does not load the decoder's native addon. */
const WITHOUT_ADDON = { "msgpackr/pack": "msgpackr/index-no-eval" };
/** These modules take the place of larger ones in browsers. */
const FOR_BROWSERS = {
  name: "for-browsers",
  setup({ onResolve }) {
    onResolve({ filter: /^msgpackr\/pack$/ }, () => ({ path: join(root, "src/protocol/small-packr.ts") }));
    onResolve({ filter: /^\.\/snapshot\.ts$/ }, () => ({ path: join(root, "src/browser/no-snapshots.ts") }));
  },
};
/** Chunks with these libraries are compressed. Only the command line loads them, so no user's bundler has to read them. */
const COMPRESSED = /^node_modules\/(@peculiar\/x509|pino|commander|cli-table3)\//;
/** Chunks of the library below this many characters share one file. */
const SMALL_CHUNK = 8_000;
/** The web UI's script is split into parts of about this many characters. */
const PART_SIZE = 40_000;
/** A line of the bundle breaks at the first opportunity after this many characters. */
const LINE_LENGTH = 120;
const ENTRIES = { index: "src/index.ts", testing: "src/testing/index.ts" };

const isFirst = process.argv.includes("--first");
if (!existsSync(join(dist, isFirst ? "index.mjs" : digestOfSources()))) {
  if (isFirst && process.env.npm_command === "exec") later();
  else if (isInstalled()) await build();
  else install();
}

function digestOfSources() {
  const hash = createHash("sha256");
  for (const source of SOURCES) {
    const entries = source === "src" ? readdirSync(join(root, source), { recursive: true }).sort() : [""];
    for (const entry of entries) {
      const file = join(root, source, entry);
      if (/\.\w+$/.test(file)) hash.update(`${entry}\n`).update(readFileSync(file));
    }
  }
  return `.built-${hash.digest("hex").slice(0, 16)}`;
}

function run(command, args, options = {}) {
  const { status } = spawnSync(command, args, { cwd: root, stdio: "inherit", ...options });
  if (status !== 0) throw new Error(`${command} exited with ${status}`);
}

/** The commit of the sources, such as `1a2b3c4` or `1a2b3c4.changed`. Without git, a digest of the sources. */
function commit() {
  const words = ["describe", "--always", "--exclude", "*", "--dirty=.changed"];
  // An unpacked archive may lie in the repository of another project.
  const git = existsSync(join(root, ".git")) ? spawnSync("git", words, { cwd: root, encoding: "utf8" }) : undefined;
  return git?.status === 0 ? git.stdout.trim() : `sources.${digestOfSources().slice(-7)}`;
}

function isInstalled() {
  try {
    return existsSync(require.resolve("ts7/package.json"));
  } catch {
    return false;
  }
}

/**
 * `npm install ../quorate` links a fresh clone, and installs nothing in it. `npm ci` gets the libraries and the build's tools, and then builds.
 * `--omit=dev` and `--global` come along in the environment, but are meant for the project that installs quorate.
 */
function install() {
  console.error("installing the packages that quorate needs, and building it, which takes about a minute");
  const args = ["ci", "--include=dev", "--no-global", "--no-audit", "--no-fund"];
  // Standard output belongs to the command that waits for the build.
  run("npm", args, { shell: process.platform === "win32", stdio: ["inherit", 2, 2] });
}

/**
 * While `npx quorate` runs `prepare`, npm shows no output. If the user interrupts it, npm's cache stays half made, and each later `npx quorate`
 * fails with ENOENT. So this makes a command that first builds quorate, where the user sees it, and then runs.
 */
function later() {
  const command = join(dist, "cli/main.js");
  mkdirSync(dirname(command), { recursive: true });
  const code = 'import "../../scripts/build.mjs";\nawait import("./main.js?built");\n';
  writeFileSync(command, `#!/usr/bin/env node\n${code}`, { mode: 0o755 });
}

async function build() {
  const digest = digestOfSources();
  console.error("building quorate, which takes about ten seconds");
  removeAbandoned();
  try {
    const tsc = join(dirname(require.resolve("ts7/package.json")), "bin/tsc");
    const folders = ["--outDir", fresh, "--declarationDir", join(fresh, "types")];
    run(process.execPath, [tsc, "-p", "tsconfig.build.json", ...folders]);
    chmodSync(join(fresh, "cli/main.js"), 0o755);
    await bundle();
    writeFileSync(join(fresh, digest), "");
    replace();
  } finally {
    rmSync(fresh, { recursive: true, force: true });
  }
}

/** Removes the leftovers of killed builds. */
function removeAbandoned() {
  for (const name of readdirSync(root)) {
    const pid = /^\.dist-(\d+)/.exec(name)?.[1];
    if (pid === undefined) continue;
    try {
      process.kill(Number(pid), 0);
    } catch {
      rmSync(join(root, name), { recursive: true, force: true });
    }
  }
}

/** Two builds may finish at the same time. Either one will do. */
function replace() {
  const old = `${fresh}-old`;
  if (existsSync(dist)) move(dist, old);
  move(fresh, dist);
  rmSync(old, { recursive: true, force: true, maxRetries: 5 });
}

/** Windows does not rename a directory while a virus scanner reads a new file in it. So there, this retries for ten seconds. */
function move(from, to) {
  for (let retries = process.platform === "win32" ? 100 : 0; ; retries--) {
    try {
      return renameSync(from, to);
    } catch (error) {
      if (retries === 0) throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
    }
  }
}

/** esbuild calls a class that names itself `_Client`, and stack traces would show that. It does so at each step, so this is the last one. */
function named(text) {
  const classes = new Set([...text.matchAll(/\b(\w+)=class _\1\b/g)].map(([, name]) => name));
  return text.replaceAll(/(?<![\w$.#])_(\w+)/g, (own, name) => (classes.has(name) ? name : own));
}

/**
 * Shortens the names of variables and private fields, which saves a fifth of the code. Functions, classes and methods keep their names
 * for stack traces. esbuild cannot do that. This minifier would rename private methods too, so they pass through it as ordinary properties.
 */
function withShortVariables(path, text) {
  const { minifySync } = require("rolldown/utils");
  // `named` and `withoutLine` look for these names.
  const reserved = ["StoreError", ...[...text.matchAll(/\b(\w+)=class _\1\b/g)].map(([, name]) => name)];
  const options = { compress: false, mangle: { toplevel: true, keepNames: true, reserved } };
  const methods = new Set(text.match(/#\w+(?=\()/g));
  const masked = text
    .replaceAll(/\b(async|get|set|static)#/g, "$1 #")
    .replaceAll(/#\w+/g, (name) => (methods.has(name) ? name.replace("#", "__private__") : name));
  const { code, errors } = minifySync(path, masked, options);
  if (errors.length > 0) throw new Error(`cannot minify ${path}: ${errors[0].message}`);
  return code.replaceAll("__private__", "#");
}

/**
 * Breaks long lines, because Node.js prints the source line of an uncaught error. esbuild could do it too, but would
 * lengthen the short names.
 */
function inShortLines(path, text) {
  const { parseSync } = require("rolldown/utils");
  const starts = [];
  const visit = (node) => {
    for (const [key, child] of Object.entries(node)) {
      if (typeof child !== "object" || child === null) continue;
      // A line break before an element of these lists never changes the meaning.
      if (Array.isArray(child) && /^(body|properties|declarations|elements)$/.test(key)) {
        for (const element of child) if (element !== null) starts.push(element.start);
      }
      visit(child);
    }
  };
  visit(parseSync(path, text).program);
  const lines = [];
  let from = 0;
  for (const start of starts.sort((a, b) => a - b)) {
    if (start - from < LINE_LENGTH) continue;
    lines.push(text.slice(from, start));
    from = start;
  }
  return `${[...lines, text.slice(from)].join("\n")}\n`;
}

/**
 * For an uncaught error, Node.js prints the source line before the message. Here that line is minified code. Node.js
 * omits the line if it contains this marker.
 */
function withoutLine(text, name = "StoreError") {
  // Once in each line is enough.
  return text.replaceAll(new RegExp(`^(.*?\\bnew ${name}\\()`, "gm"), "$1/*node-do-not-add-exception-line*/");
}

/**
 * Moves the library's small chunks into `common.js`, because Node.js takes longer to find and read such a file than to
 * run it. Each chunk still runs at its first use. `files` and the result map file names to code.
 */
function withCommonFile(files) {
  const required = /\brequire\(["`]\.\/(chunk-\w+\.js)["`]\)/g;
  const reachable = new Set(["index.js"]);
  for (const name of reachable) for (const [, next] of files.get(name).matchAll(required)) reachable.add(next);
  const small = [...reachable].filter((name) => name !== "index.js" && files.get(name).length < SMALL_CHUNK);
  const redirected = (name, load) =>
    files
      .get(name)
      .replaceAll(required, (call, next) => (small.includes(next) ? `${load}(${small.indexOf(next)})` : call));
  const common = `"use strict";
const chunks = [${small.map((name) => `(module) => {\n${redirected(name, "loadChunk")}}`).join(",")}];
const modules = [];
function loadChunk(index) {
  if (modules[index] === undefined) chunks[index]((modules[index] = { exports: {} }));
  return modules[index].exports;
}
module.exports = loadChunk;
`;
  const others = [...files.keys()].filter((name) => !small.includes(name));
  return new Map([["common.js", common], ...others.map((name) => [name, redirected(name, 'require("./common.js")')])]);
}

/** Writes a chunk as `PATH.br`, and in its place a module that loads it. Unlike `node:vm`, `_compile` uses the compile cache. */
function writeCompressed(path, text) {
  writeFileSync(`${path}.br`, brotliCompressSync(text));
  const loader = `// The code is in the Brotli file beside this one.
const code = require("node:zlib").brotliDecompressSync(require("node:fs").readFileSync(__filename + ".br"));
module._compile(String(code), __filename + ".br");
`;
  writeFileSync(path, loader);
}

/** The licences of the bundled libraries require this. */
function writeLicences(inputs) {
  const packages = new Set(inputs.flatMap((path) => path.match(/^.*node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []));
  // Packages share one copy of the terms of MIT or Apache. Each keeps the rest of its file, such as the copyright.
  const common =
    /Permission is hereby granted[\s\S]*?IN\s+THE\s+SOFTWARE\.|Apache License\s+Version 2\.0, J[\s\S]*?END OF TERMS AND CONDITIONS/;
  const groups = new Map();
  for (const path of [...packages].sort()) {
    const { name, version, license } = JSON.parse(readFileSync(join(root, path, "package.json"), "utf8"));
    const file = readdirSync(join(root, path)).find((entry) => /^licen[cs]e/i.test(entry));
    if (file === undefined) throw new Error(`${name} has no licence text, which the package must contain`);
    const text = readFileSync(join(root, path, file), "utf8").trim();
    const terms = common.exec(text)?.[0] ?? text;
    const key = terms.replaceAll(/\s+/g, " ");
    if (!groups.has(key)) groups.set(key, { terms, notices: [] });
    groups.get(key).notices.push(`${name} ${version} (${license})\n${text.replace(terms, "").trim()}`.trim());
  }
  const texts = [...groups.values()].map(({ terms, notices }) => `${[...notices, terms].join("\n\n")}\n`);
  writeFileSync(join(fresh, "LICENSES.txt"), texts.join(`\n${"-".repeat(80)}\n\n`));
}

async function bundle() {
  const { build: buildWithPlugins, buildSync, transformSync } = require("esbuild");
  // esbuild splits only ES modules, so each chunk is converted to CommonJS afterwards. It would access each import
  // through a getter, which cost a put a tenth more CPU time. Constants cost nothing, and the chunks load faster.
  const constants = (text) =>
    text
      // A user's bundler cannot follow esbuild's wrapper of `require`, with which bundled libraries load the modules of Node.js.
      .replaceAll(/\b__require\("([^"]+)"\)/g, (call, name) => (isBuiltin(name) ? `require("${name}")` : call))
      // Our modules have no side effects, so a part needs only the parts whose names it uses.
      .replaceAll(/^import "\.[^"]+";$/gm, "")
      .replaceAll(
        /^import \{([^}]*)\} from ("\.[^"]+");$/gm,
        (_, names, part) => `const {${names.replaceAll(" as ", ": ")}} = require(${part});`,
      )
      .replace(
        /^export \{([^}]*)\};$/m,
        (_, names) => `module.exports = {${names.replaceAll(/(\S+) as (\w+)/g, "$2: $1")}};`,
      );
  const entryPoints = { ...ENTRIES, run: "src/cli/run.ts", "thread-worker": "src/node/thread-worker.ts" };
  const parts = { absWorkingDir: root, outdir: join(fresh, "cjs"), bundle: true, splitting: true, write: false };
  const define = { COMMIT: JSON.stringify(commit()) };
  const target = { platform: "node", target: "es2022", logLevel: "error", define };
  const small = { minifyWhitespace: true, minifySyntax: true, legalComments: "none" };
  const cjs = { ...small, format: "cjs", platform: "node", supported: { "dynamic-import": false } };
  // Some bundlers make an ES module of it, which has no `__filename`. Packages that are not in the bundle are looked for beside it.
  const ownFile = 'typeof __filename === "string" ? __filename : process.argv[1]';
  const banner = `const ownUrl = require("node:url").pathToFileURL(${ownFile}).href;`;
  mkdirSync(join(fresh, "cjs"));
  const node = buildSync({
    ...{ ...parts, ...target, entryPoints, format: "esm", external: PACKAGES },
    alias: { ...NOT_BUNDLED, ...WITHOUT_ADDON },
    // Unused code can be dropped only from ES modules.
    mainFields: ["module", "main"],
    metafile: true,
  });
  const files = new Map();
  const compressed = new Set();
  for (const { path, text } of node.outputFiles) {
    const url = { define: { "import.meta.url": "ownUrl" }, banner: text.includes("import.meta.url") ? banner : "" };
    // Names do not matter in the libraries for certificates, tokens and logs, which are a fifth of the bundle.
    const minifyIdentifiers = /^(certificates|jwt|logging)-/.test(basename(path));
    const code = transformSync(constants(text), { ...cjs, ...url, minifyIdentifiers }).code;
    const [, { inputs }] = Object.entries(node.metafile.outputs).find(([name]) => basename(name) === basename(path));
    if (Object.keys(inputs).some((input) => COMPRESSED.test(input))) compressed.add(basename(path));
    files.set(basename(path), withoutLine(inShortLines(path, named(withShortVariables(path, code)))));
  }
  for (const [name, text] of withCommonFile(files)) {
    (compressed.has(name) ? writeCompressed : writeFileSync)(join(fresh, "cjs", name), text);
  }

  const browser = await buildWithPlugins({
    ...{ absWorkingDir: root, bundle: true, platform: "browser", format: "esm", target: "es2022", logLevel: "error" },
    ...{ entryPoints: ["src/browser.ts"], write: false, minify: true, legalComments: "none", metafile: true },
    plugins: [FOR_BROWSERS],
  });
  const [client] = browser.outputFiles;
  const [, nameOfError] = /(\w+)=class \w+ extends Error\{name="StoreError"/.exec(client.text);
  writeFileSync(join(fresh, "client.mjs"), withoutLine(client.text, nameOfError));
  writeFileSync(join(fresh, "client.d.mts"), 'export * from "./types/browser.js";\n');

  const inputs = [node, browser, await page()].flatMap(({ metafile }) => Object.keys(metafile.inputs));
  writeLicences(inputs);

  const isCommonJs = JSON.stringify({ type: "commonjs" });
  writeFileSync(join(fresh, "cjs/package.json"), isCommonJs);
  writeFileSync(join(fresh, "types/package.json"), isCommonJs);
  writeFileSync(join(fresh, "node.cjs"), checkOfNode());
  for (const [name, source] of Object.entries(ENTRIES)) writeEntry(name, source.replace(/^src\/|\.ts$/g, ""));
  removeInternalTypes();
}

/**
 * Builds the web UI (`/ui/`) as one file with its scripts and style. The member sends their hashes in the content
 * security policy, so the browser runs nothing else. The large script is split into parts that see each other's names,
 * because classic scripts share one scope.
 */
async function page() {
  const { build: buildWithPlugins, transformSync } = require("esbuild");
  const source = (name) => readFileSync(join(root, "src/ui", name), "utf8");
  const small = (text, loader) =>
    transformSync(text, { loader, minifyWhitespace: true, minifySyntax: true }).code.trim();
  const built = await buildWithPlugins({
    ...{ absWorkingDir: root, bundle: true, platform: "browser", format: "esm", target: "es2022", logLevel: "error" },
    ...{ entryPoints: ["src/ui/main.tsx"], write: false, jsx: "automatic", jsxImportSource: "preact" },
    ...{ minifyIdentifiers: true, minifySyntax: true, legalComments: "none", plugins: [FOR_BROWSERS], metafile: true },
  });
  const [bundled] = built.outputFiles;
  const parts = [""];
  // Each module begins with its path in a comment.
  for (const module of bundled.text.split(/^(?=\/\/ \S+\.[jt]sx?$)/m)) {
    if (parts.at(-1).length > PART_SIZE) parts.push("");
    parts.push(parts.pop() + small(module, "js"));
  }
  // Inline scripts have no URL, so errors and profiles show this name.
  const scripts = parts.map((part, i) => `"use strict";${part}\n//# sourceURL=/ui/${i + 1}.js`);
  const [first, ...later] = [small(source("start.ts"), "ts"), ...scripts].map((text) =>
    text.replaceAll("</script", "<\\/script"),
  );
  const style = small(source("style.css"), "css");
  const html = source("index.html")
    .replace("<style>", () => `<style>${style}`)
    .replace("<script>", () => `<script>${first}`)
    .replace("</body>", () => `${later.map((text) => `<script type="later">${text}</script>`).join("")}</body>`);
  const hash = (text) => `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
  const policy = `script-src ${[first, ...later].map(hash).join(" ")}; style-src ${hash(style)}`;
  // An eighth smaller than with gzip, which members send to browsers.
  writeFileSync(
    join(fresh, "page.json"),
    JSON.stringify({ policy, html: brotliCompressSync(html).toString("base64") }),
  );
  return built;
}

/** Old Node.js releases must be able to parse this, so that it can report the problem. */
function checkOfNode() {
  const { node } = require("../package.json").engines;
  return `"use strict";
if (typeof require("zlib").crc32 !== "function") {
  throw new Error("quorate needs Node.js ${node.replace("||", "or")}, and this is " + process.version);
}
`;
}

/**
 * An application may import quorate while one of its libraries requires it. Both get the same copy, so the classes are
 * the same. The export names are listed here, and the module is hidden behind a variable. Otherwise Node.js would scan
 * the whole library for them, which takes longer than running it.
 */
function writeEntry(name, types) {
  const load = `require("./node.cjs");\nconst quorate = require("./cjs/${name}.js");\n`;
  writeFileSync(join(fresh, `${name}.cjs`), `"use strict";\n${load}module.exports = quorate;\n`);
  const names = Object.keys(require(join(fresh, `${name}.cjs`))).join(", ");
  const all = `import quorate from "./${name}.cjs";\nexport const { ${names} } = quorate;\n`;
  writeFileSync(join(fresh, `${name}.mjs`), all);
  writeFileSync(join(fresh, `${name}.d.mts`), `export * from "./types/${types}.js";\n`);
}

/**
 * Keeps only the declarations that are reachable from the package's entry points, which are less than half. Comments
 * stay where editors show them: in the files whose names the entry points export.
 */
function removeInternalTypes() {
  const leadsTo = (file) =>
    [...readFileSync(file, "utf8").matchAll(/(?:from|import\() ?"(\.[^"]+)"/g)].map(([, path]) =>
      join(dirname(file), path.replace(/\.[jt]s$/, ".d.ts")),
    );
  const entries = readdirSync(fresh).filter((name) => name.endsWith(".d.mts"));
  const needed = new Set(entries.flatMap((name) => leadsTo(join(fresh, name))));
  const shown = new Set([...needed].flatMap(leadsTo));
  for (const file of needed) for (const next of leadsTo(file)) needed.add(next); // a set also walks what is added meanwhile
  for (const name of readdirSync(join(fresh, "types"), { recursive: true })) {
    const file = join(fresh, "types", name);
    if (!file.endsWith(".d.ts")) continue;
    if (!needed.has(file)) rmSync(file);
    else {
      const text = readFileSync(file, "utf8");
      const kept = shown.has(file) ? text : text.replaceAll(/^ *\/\*\*[\s\S]*?\*\/\n/gm, "");
      writeFileSync(
        file,
        kept.replaceAll(/^(?: {4})+/gm, (spaces) => "\t".repeat(spaces.length / 4)),
      );
    }
  }
}
