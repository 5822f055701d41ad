/**
 * Runs an application's entry file with fresh modules (docs/internals/design/code.md#simulator). esbuild bundles it
 * once, into the body of a function. Each call of that function is a new start.
 */
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { createRequire, isBuiltin } from "node:module";
import { basename, dirname, join, relative, resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { parseEnv } from "node:util";
import vm from "node:vm";
import type * as Esbuild from "esbuild";
import { badConfig, messageOf } from "../../base/errors.ts";
import { addSourceMap, framesOf } from "./call-site.ts";
import { globalThisOf, outsideSandbox, type SandboxHost } from "./sandbox.ts";
import { guardSqlite, isSqlite } from "./sqlite.ts";

/** The process that runs the entry file. */
interface EntryHost extends SandboxHost {
  exitCode: number | undefined;
}

interface StartOptions {
  readonly env?: Readonly<Record<string, string>> | undefined;
  readonly args?: readonly string[] | undefined;
  /** The application has loaded a module that all machines share. */
  onShared(name: string): void;
}

/** Resolves when the top level of the entry file has finished. */
export type Start = (host: EntryHost, options: StartOptions) => Promise<void>;

/** It changes the global `Reflect`, and each further copy would make every later lookup slower. */
const LOADED_ONCE = /^reflect-metadata(\/|$)/;
/** In a bundle, no file has the `module` that Node.js would give it. */
const IS_MAIN = /\brequire\.main *[!=]==? *module\b(?!\.)|(?<![.\w])module *[!=]==? *require\.main\b(?!\.)/g;
const PARAMETERS = "require, process, globalThis, global, __quorateMetaOf";

/** The functions of the bundle come from the application's files, so their code is the application's own. */
function evaluate(code: string, filename: string): (...args: unknown[]) => Promise<void> {
  const importModuleDynamically = vm.constants?.USE_MAIN_CONTEXT_DEFAULT_LOADER;
  if (vm.runInThisContext("globalThis") === globalThis)
    return vm.runInThisContext(code, { filename, importModuleDynamically });
  // biome-ignore lint/security/noGlobalEval: in Jest, only this evaluates code beside the globals that are simulated
  return globalThis.eval(`${code}\n//# sourceURL=${basename(filename)}`);
}

/** The entry files of one call of `simulate`. Each is bundled at its first use. */
export class EntryFiles implements Disposable {
  readonly #directories: readonly string[];
  readonly #starts = new Map<string, Start>();
  readonly #frees: (() => void)[] = [];

  /** Relative paths start at the first file in the stack trace of the test. */
  constructor(stack: string) {
    this.#directories = [dirname(framesOf(stack)[0]?.file ?? "."), "."];
  }

  /** Throws `BAD_CONFIG` if the file or esbuild is missing, or if the file cannot be bundled. */
  async load(given: string | URL): Promise<Start> {
    const name = String(given);
    const known = this.#starts.get(name);
    if (known !== undefined) return known;
    const paths = name.startsWith("file:") ? [fileURLToPath(name)] : this.#directories.map((dir) => resolve(dir, name));
    const found = paths.find((path) => existsSync(path));
    if (found === undefined) throw badConfig(`there is no entry file ${[...new Set(paths)].join(" or ")}`);
    const file = realpathSync(found);
    const [map, code] = await bundle(file);
    const [filename, free] = addSourceMap(file, map);
    this.#frees.push(free);
    const main = evaluate(code, filename);
    const start: Start = (host, options) => {
      const own = processOf(file, host, options);
      const metaOf = (filename: string): object => ({
        filename,
        dirname: dirname(filename),
        url: pathToFileURL(filename).href,
        main: filename === file,
        resolve: (name: string) => pathToFileURL(createRequire(filename).resolve(name)).href,
      });
      const require = Object.assign(requireOf(file, own, options), { main: { filename: file, path: dirname(file) } });
      const global = globalThisOf(host);
      return main(require, own, global, global, metaOf);
    };
    this.#starts.set(name, start);
    return start;
  }

  [Symbol.dispose](): void {
    for (const free of this.#frees) free();
  }
}

function processOf(file: string, host: EntryHost, { env, args = [] }: StartOptions): object {
  const field = (value: unknown): PropertyDescriptor => ({ value, writable: true, enumerable: true });
  const variables: NodeJS.ProcessEnv = { ...process.env, HOSTNAME: host.identity.name, ...env };
  return Object.create(process, {
    env: field(variables),
    loadEnvFile: field((path = ".env") => {
      for (const [name, value] of Object.entries(parseEnv(readFileSync(path, "utf8")))) variables[name] ??= value;
    }),
    title: field(process.title),
    argv: field([process.execPath, file, ...args]),
    pid: field(host.identity.pid),
    exitCode: { get: () => host.exitCode, set: (code) => (host.exitCode = code) },
  });
}

/** Set while a shared module loads. Its code runs on no machine, so its client or node would be a real one. */
export const sharedLoad: { current?: { opensStore: boolean } | undefined } = {};

function loadShared(name: string, real: NodeJS.Require): unknown {
  const load = { opensStore: false };
  sharedLoad.current = load;
  try {
    // The first load must not draw from the machine's randomness, or the first run would differ from the others.
    const loaded = outsideSandbox(() => real(name));
    if (!load.opensStore) return loaded;
  } finally {
    sharedLoad.current = undefined;
  }
  delete real.cache[real.resolve(name)];
  const why = "All machines share this module, because it is not in the bundle";
  throw badConfig(
    `${name} opens a client or a node while it loads. ${why}: import it by a literal path, or as \`./routes/\${name}.js\``,
  );
}

/** Loads what is not in the bundle. */
function requireOf(file: string | URL, own: object, options: StartOptions): NodeJS.Require {
  const real = createRequire(file);
  const load = (given: string): unknown => {
    const name = String(given).startsWith("file:") ? fileURLToPath(given) : given;
    if (/^(node:)?process$/.test(name)) return own;
    const loaded = loadShared(name, real);
    if (/^(node:)?module$/.test(name))
      return Object.assign(Object.create(loaded as object), loaded, {
        createRequire: (from: string) => requireOf(from, own, options),
      });
    const path = real.resolve(name);
    if (!isBuiltin(name) && !/reflect-metadata|\.json$/.test(name) && ownEntryOf(path) === undefined)
      options.onShared(name.endsWith(".node") ? basename(name) : name.replace(/^.*node_modules[\\/]/, ""));
    return isSqlite(path) ? guardSqlite(loaded as object) : loaded;
  };
  return Object.assign(load, real);
}

/** If the file is an entry point of quorate's package, the one to load instead. */
function ownEntryOf(file: string): string | undefined {
  const [, name] = /[\\/]dist[\\/](index|testing|client)[.\w]*js$/.exec(file) ?? [];
  const manifest = join(file, "../../package.json");
  if (name === undefined || !existsSync(manifest)) return undefined;
  if (JSON.parse(readFileSync(manifest, "utf8")).name !== "quorate") return undefined;
  return join(file, name === "testing" ? "../testing.cjs" : "../index.cjs");
}

/** The package `bindings` finds a native addon beside the file of its caller. In a bundle, it would find none. */
function usesBindings(file: string): boolean {
  const [root] = /^.*[\\/]node_modules[\\/](@[^\\/]+[\\/])?[^\\/]+/.exec(file) ?? [];
  if (root === undefined || !existsSync(join(root, "binding.gyp"))) return false;
  return JSON.parse(readFileSync(join(root, "package.json"), "utf8")).dependencies?.bindings !== undefined;
}

function esbuildFor(file: string): typeof Esbuild {
  for (const from of [file, import.meta.url]) {
    try {
      return createRequire(from)("esbuild");
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "MODULE_NOT_FOUND") throw error;
    }
  }
  throw badConfig("an entry file needs the package esbuild: run `npm install --save-dev esbuild`");
}

/** Returns the source map, and the code of a function with `PARAMETERS`. */
async function bundle(file: string): Promise<readonly [string, string]> {
  const esbuild = esbuildFor(file);
  const { outputFiles } = await esbuild
    .build({
      // Through an import, so that the bundle has no exports.
      stdin: { contents: `import ${JSON.stringify(file)};`, resolveDir: dirname(file) },
      bundle: true,
      platform: "node",
      format: "esm",
      target: `node${process.versions.node}`,
      keepNames: true,
      // Run what Node.js would run, whatever a package says about its side effects or offers to bundlers.
      conditions: [],
      ignoreAnnotations: true,
      supported: { "dynamic-import": false },
      write: false,
      outfile: resolve("bundle.js"),
      sourcemap: "external",
      sourcesContent: false,
      absWorkingDir: process.cwd(),
      banner: { js: `(async function (${PARAMETERS}) {` },
      footer: { js: "})" },
      define: {
        "import.meta": "__quorateMeta",
        __dirname: "__quorateMeta.dirname",
        __filename: "__quorateMeta.filename",
      },
      plugins: [{ name: "quorate", setup: (build) => setUp(build, file) }],
      logLevel: "silent",
    })
    .catch((error: unknown) => {
      throw badConfig(`${relative(".", file)} cannot be bundled. ${messageOf(error)}`, error);
    });
  const textOf = (suffix: string): string => outputFiles.find(({ path }) => path.endsWith(suffix))!.text;
  return [textOf(".map"), textOf(".js")];
}

function setUp(build: Esbuild.PluginBuild, entry: string): void {
  // A function cannot have import statements. So a shared module is a stub that calls the function's `require`.
  const shared = (path: string): Esbuild.OnResolveResult => ({ path, namespace: "shared" });
  build.onLoad({ filter: /./, namespace: "shared" }, ({ path }) => ({
    contents: `module.exports = require(${JSON.stringify(path)});`,
  }));
  build.onResolve({ filter: /^[^.]|\.node$|dist/ }, async ({ path, namespace, pluginData, ...from }) => {
    if (pluginData === "inner") return undefined;
    if (namespace === "shared") return { path, external: true };
    if (isBuiltin(path)) return shared(path);
    const { kind, importer, resolveDir } = from;
    const found = await build.resolve(path, { kind, importer, resolveDir, pluginData: "inner" });
    // Libraries try to load their optional dependencies. That must fail when it runs, as it does in Node.js.
    if (found.errors.length > 0) return kind === "import-statement" ? undefined : shared(path);
    const own = ownEntryOf(found.path);
    if (own !== undefined) return shared(own);
    const isNative = found.path.endsWith(".node") || isSqlite(found.path) || usesBindings(found.path);
    return isNative || LOADED_ONCE.test(path) ? shared(found.path) : undefined;
  });
  // Each file needs its own `import.meta`. The declaration takes no line, so that stack traces stay right.
  build.onLoad({ filter: /\.[cm]?[jt]sx?$/, namespace: "file" }, ({ path }) => {
    const code = readFileSync(path, "utf8");
    if (!/import\.meta|__dirname|__filename|require\.main/.test(code)) return undefined;
    const meta = `var __quorateMeta = __quorateMetaOf(${JSON.stringify(path)});`;
    // A directive counts only before all statements.
    const strict = /^(["'])use strict\1/m.test(code) ? '"use strict";' : "";
    const answer = (check: string): string => `${(path === entry) !== check.includes("!")}`.padEnd(check.length);
    return { contents: `${strict}${meta}${code.replace(/^#!/, "//").replace(IS_MAIN, answer)}`, loader: "default" };
  });
}
