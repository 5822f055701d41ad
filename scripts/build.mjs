/**
 * `npm run build`: from `src` to `dist`. TypeScript writes the declarations, and Rolldown the code (rolldown.config.mjs). It does nothing if the
 * sources are those of the last build. A new build is made in a folder beside `dist` and then takes its place.
 *
 * npm runs `prepare` in this directory for `npx quorate`, and at every `npm install` of an application that links it. Neither may wait for a
 * compiler: `--first` builds only if there is no build yet. For `npx quorate`, even the first build waits until the command runs: see `later`.
 *
 * The package does not contain this file. So `prepack` removes `prepare` from package.json, and `postpack` appends it again.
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
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { CLIENTS, forNode, UI } from "./rolldown.config.mjs";

const root = fileURLToPath(new URL("..", import.meta.url));
const dist = join(root, "dist");
const fresh = join(root, `.dist-${process.pid}`);
const require = createRequire(import.meta.url);

/** The package is built from these. */
const SOURCES = [
  "src",
  "scripts/build.mjs",
  "scripts/rolldown.config.mjs",
  "package.json",
  "tsconfig.json",
  "tsconfig.build.json",
];
/** As `dist/package.json`, this makes the `.js` and `.d.ts` files CommonJS. */
const COMMONJS = '{ "type": "commonjs" }\n';

const isFirst = process.argv.includes("--first");
if (!existsSync(join(dist, isFirst ? "index.mjs" : digestOfSources()))) {
  if (isFirst && process.env.npm_command === "exec") later();
  else if (isInstalled()) await build();
  else install();
}

function digestOfSources() {
  const hash = createHash("sha256");
  for (const source of SOURCES) {
    const entries =
      source === "src" ? readdirSync(join(root, source), { recursive: true, encoding: "utf8" }).sort() : [""];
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
  writeFileSync(join(dist, "package.json"), COMMONJS);
  const code = `#!/usr/bin/env node
delete require.cache[__filename];
import("../../scripts/build.mjs").then(() => require(__filename));
`;
  writeFileSync(command, code, { mode: 0o755 });
}

async function build() {
  const digest = digestOfSources();
  console.error("building quorate, which takes a few seconds");
  removeAbandoned();
  try {
    const tsc = join(dirname(require.resolve("ts7/package.json")), "bin/tsc");
    run(process.execPath, [tsc, "-p", "tsconfig.build.json", "--outDir", join(fresh, "types")]);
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

async function bundle() {
  const rolldown = await import("rolldown");
  const bundled = async ({ output, ...options }, write = true) =>
    (await rolldown.build({ ...options, cwd: root, write, output: { ...output, dir: fresh } })).output.filter(
      (file) => file.type === "chunk",
    );
  const node = await bundled(forNode(commit()));
  const [client] = await Promise.all(CLIENTS.map((options) => bundled(options)));
  const [[start], [main]] = await Promise.all(UI.map((options) => bundled(options, false)));

  const write = (name, text) => writeFileSync(join(fresh, name), text);
  write("package.json", COMMONJS);
  // An application may import quorate while one of its libraries requires it. Both get the same classes.
  for (const { fileName, exports } of node.filter(({ fileName }) => fileName.endsWith(".cjs"))) {
    const code = `import quorate from "./${fileName}";\nexport const { ${exports.join(", ")} } = quorate;\n`;
    write(fileName.replace(/cjs$/, "mjs"), code);
  }
  write("index.d.mts", 'export * from "./types/index.js";\n');
  write("testing.d.mts", 'export * from "./types/testing/index.js";\n');
  write("client.d.mts", 'export * from "./types/browser.js";\n');
  write("page.json", JSON.stringify(page(start.code, main.code)));
  write("LICENSES.txt", licences([...node, ...client, main].flatMap(({ moduleIds }) => moduleIds)));
  chmodSync(join(fresh, "cli/main.js"), 0o755);
}

/** The web UI (`/ui/`) as one page with its scripts and style, and the content security policy that allows only these. */
function page(start, main) {
  const source = (name) => readFileSync(join(root, "src/ui", name), "utf8");
  // Browsers hash the text with their own line ends. The minified text is the same in a clone on Windows.
  const style = require("esbuild").transformSync(source("style.css"), { loader: "css", minify: true }).code;
  const html = source("index.html")
    .replace("<style>", (tag) => tag + style)
    .replace('<script type="later">', (tag) => tag + main)
    .replace("<script>", (tag) => tag + start);
  const hash = (text) => `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
  return { policy: `script-src ${hash(start)} ${hash(main)}; style-src ${hash(style)}`, html };
}

/** The licences of the libraries that are in the bundles. */
function licences(modules) {
  const packages = new Set(modules.flatMap((path) => path.match(/^.*node_modules.(?:@[^\\/]+.)?[^\\/]+/) ?? []));
  const texts = [...packages].sort().map((path) => {
    const { name, version, license } = require(join(path, "package.json"));
    const file = readdirSync(path).find((entry) => /^licen[cs]e/i.test(entry));
    if (file === undefined) throw new Error(`${name} has no licence file`);
    return `${name} ${version} (${license})\n\n${readFileSync(join(path, file), "utf8").trim()}\n`;
  });
  return texts.join(`\n${"-".repeat(80)}\n\n`);
}
