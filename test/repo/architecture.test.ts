/**
 * The layers of the repository, and what each may use. A failure names the line, the reason and the remedy. Comments and
 * strings are blanked before a search, so that line numbers stay correct.
 */
import { readdirSync, readFileSync } from "node:fs";
import { posix } from "node:path";
import { describe, expect, test } from "vitest";

/** A folder imports only from itself and from the lines below its own. Type imports count too. */
const LAYERS = [
  "test/mutation",
  "test/model-check",
  "test/unit  test/integration  test/e2e  test/compat  test/repo  bench",
  "test/robustness",
  "test/support",
  "scripts",
  "src/cli  src/index.ts",
  "src/embed  src/testing  src/ui  src/browser.ts",
  "src/replica",
  "src/autopilot",
  "src/server  src/concurrency",
  "src/server/listeners  src/server/metrics",
  "src/server/etcd  src/server/services  src/server/watch",
  "src/server/auth  src/server/background  src/server/backup  src/server/quota  src/server/service.ts",
  "src/raft-host  src/client",
  "src/state-machine  src/health",
  "src/backup",
  "src/kv  src/lease  src/storage  src/transport  src/lock-queue",
  "src/raft  src/protocol  src/platform",
  "src/base",
].map((line) => line.split("  "));

/** Downward imports that are forbidden anyway. Paths are relative to `src`. */
const BORDERS: readonly { readonly from: RegExp; readonly to: RegExp; readonly because: string }[] = [
  {
    from: /^(ui|browser|concurrency|client|health|lock-queue|transport)\b/,
    to: /^(server|raft-host|state-machine|kv|storage|raft|lease)\//,
    because: "clients and transports know nothing of a member's insides",
  },
  {
    from: /^server\/(listeners|etcd)\//,
    to: /^(server\/(services|watch|auth|background|backup|quota)|raft-host|state-machine|kv|raft|lease)\//,
    because: "listeners reach the member only through server/service.ts",
  },
  {
    from: /^(state-machine|kv|health)\//,
    to: /^(storage|raft|platform)\//,
    because: "pure code knows neither the disk nor Raft",
  },
  {
    from: /^(?!(cli|embed|testing|(platform|transport)\/node)\/)/,
    to: /^(platform|transport)\/node\//,
    because: "only entry points choose Node.js, so that everything else runs in the simulator and in browsers",
  },
  {
    from: /^(?!client\/connect-browser\.ts|(platform|transport)\/browser\/)/,
    to: /^(platform|transport)\/browser\//,
    because: "only src/client/connect-browser.ts chooses the browser",
  },
];

/** The features around the store (docs/internals/design/code.md#layers). Everything else in `src` is the store. */
const isFeature = (file: string): boolean =>
  /^src\/(.*\b(etcd|ui)[/.]|(health|server\/metrics|concurrency|lock-queue|cli|testing)\/|server\/services\/locks)/.test(
    file,
  );

interface Rule {
  readonly what: string;
  readonly pattern: RegExp;
  readonly reason: string;
  readonly remedy: string;
}

const TIME = "the simulator owns time: what asks the machine's clock cannot be replayed from a seed";
const CHANCE = "chance comes from a seed given at birth, so that a run can be replayed";

/** What only the shell may use. */
const WORLD: readonly Rule[] = [
  rule(/\b(setTimeout|setInterval|clearTimeout|clearInterval)\b/g, "timers", TIME, "ask the Clock you were given"),
  rule(/\bsetImmediate\b/g, "setImmediate", TIME, "yield through the platform"),
  rule(/\bqueueMicrotask\b/g, "queueMicrotask", TIME, "yield through the platform"),
  rule(/\bnextTick\b/g, "process.nextTick", TIME, "yield through the platform"),
  rule(/\bMessageChannel\b/g, "MessageChannel", TIME, "yield through the platform"),
  rule(/(?<![\w.])Date\b/g, "Date", TIME, "ask the Clock you were given"),
  rule(/(?<![\w.])performance\b(?!\s*:)/g, "performance", TIME, "ask the Clock you were given"),
  rule(
    /\bAbortSignal\s*\.\s*timeout\b/g,
    "AbortSignal.timeout",
    TIME,
    "abort from a timer of the Clock you were given",
  ),
  rule(/\bMath\s*\.\s*random\b/g, "Math.random", CHANCE, "draw from the Random or Prng you were given"),
  rule(
    /(?<![\w.])(globalThis\s*\.\s*)?(crypto|webcrypto)\s*\./g,
    "crypto",
    CHANCE,
    "draw from the Random you were given, or hash through the platform",
  ),
  rule(/\bFinalizationRegistry\b/g, "FinalizationRegistry", "the collector decides when it runs", "close explicitly"),
  rule(
    /\bfrom\s+"(node:[^"]+)"|\bimport\s*\(\s*"(node:[^"]+)"|\bimport\s+"(node:[^"]+)"/g,
    "a node: module",
    "only the edge of the world is Node's",
    "put it behind an interface in platform/ or transport/",
  ),
  rule(
    /\bfrom\s+"(pino|ws|level|classic-level)"/g,
    "a library with timers or I/O of its own",
    TIME,
    "put it behind an interface; its Node half goes to platform/node or transport/node",
  ),
];

const PURE_REASON = "a pure folder gives the same outputs for the same inputs, on every member and in every replay";

/** Further rules for the pure folders: they must be deterministic and synchronous. */
const PURE: readonly Rule[] = [
  rule(/(?<![\w.])process\s*\./g, "process", PURE_REASON, "take it as an argument"),
  rule(/(?<![\w.])console\s*\./g, "console", PURE_REASON, "return what happened; the shell logs"),
  rule(
    /(?<![\w.])(async\s+function|async\s*\(|await\s)/g,
    "async code",
    PURE_REASON,
    "return what shall be done and let the shell do it",
  ),
  rule(/\blocaleCompare\b|\btoLocale\w*\b|(?<![\w.])Intl\b/g, "the locale", PURE_REASON, "compare bytes or code units"),
];

/** The pure folders and files. */
const PURE_PATHS = [
  "src/base",
  "src/protocol",
  "src/raft",
  "src/health",
  "src/kv",
  "src/lease",
  "src/state-machine",
  "src/autopilot/action.ts",
  "src/autopilot/capacity.ts",
  "src/autopilot/decide.ts",
  "src/autopilot/observer.ts",
  "src/autopilot/zones.ts",
  "src/backup/chain.ts",
  "src/backup/log-tail.ts",
  "src/backup/lost.ts",
  "src/backup/moment.ts",
  "src/backup/names.ts",
  "src/backup/ownership.ts",
  "src/backup/retention.ts",
  "src/backup/rollback.ts",
  "src/replica/bootstrap-rules.ts",
  "src/replica/election-rules.ts",
  "src/replica/facts.ts",
  "src/replica/generations/generations.ts",
  "src/replica/readiness.ts",
  "src/replica/reasons.ts",
  "src/replica/recovery/recovery-rules.ts",
  "src/replica/recovery/request-rules.ts",
  "src/replica/search.ts",
  "src/replica/shutdown.ts",
  "src/replica/state.ts",
  "src/replica/transitions.ts",
  "src/replica/generations/uploads.ts",
  "src/platform/limits.ts",
  "src/raft-host/limp-detector.ts",
  "src/raft-host/slow-leader.ts",
];
const isIn = (file: string, path: string): boolean => file === path || file.startsWith(`${path}/`);
const isPure = (file: string): boolean => PURE_PATHS.some((path) => isIn(file, path));

/** The shell. Only these files may use the real clock, randomness and I/O. */
const SHELL =
  /^src\/((platform|transport)\/(node|browser)\/|testing\/sandbox\/|cli\/|ui\/|embed\/((process-)?metrics|thread(-worker)?)\.ts)/;

/** Named exceptions, each with its reason. */
const ALLOWED: readonly { readonly file: string; readonly what: string; readonly because: string }[] = [
  {
    file: "src/testing/world.ts",
    what: "setImmediate",
    because: "the simulator drains microtasks through one real setImmediate per event",
  },
  { file: "src/concurrency/queue/schedule/cron.ts", what: "Date", because: "it only wraps a time that it was given" },
  { file: "src/concurrency/queue/schedule/schedule.ts", what: "Date", because: "it is only the type of a tick" },
  { file: "src/platform/sha256.ts", what: "a node: module", because: "a hash is the same in every replay" },
];

function rule(pattern: RegExp, what: string, reason: string, remedy: string): Rule {
  return { pattern, what, reason, remedy };
}

/** Blanks comments, and also string contents unless they are kept for reading import paths. */
function blank(source: string, keepTexts: boolean): string {
  // One alternative each: line comment, block comment, "..." and '...', then `...` without its ${} parts told apart.
  const token = /\/\/[^\n]*|\/\*[\s\S]*?\*\/|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|`(?:\\.|[^`\\])*`/g;
  return source.replace(token, (text) => {
    if (text.startsWith("/") || (!keepTexts && !text.startsWith("`"))) return text.replace(/[^\n]/g, " ");
    return text.startsWith("`")
      ? text.replace(/\$\{[^}]*\}|[^\n]/g, (part) => (part.startsWith("${") ? part : " "))
      : text;
  });
}

const lineOf = (source: string, at: number): number => source.slice(0, at).split("\n").length;

interface Source {
  /** Relative to the root of the repository. */
  readonly file: string;
  readonly text: string;
}

const everything: readonly Source[] = ["src", "test", "scripts", "bench"].flatMap((top) =>
  readdirSync(top, { recursive: true, encoding: "utf8" })
    .filter((name) => /\.(tsx?|mjs)$/.test(name))
    .map((name) => `${top}/${name.replaceAll("\\", "/")}`)
    .map((file) => ({ file, text: readFileSync(file, "utf8") })),
);
const sources = everything.filter(({ file }) => file.startsWith("src/"));

/** The files of the repository that `source` imports, with the line of each import. */
function importsOf({ file, text }: Source): readonly { readonly target: string; readonly line: number }[] {
  const code = blank(text, true);
  return [...code.matchAll(/\b(?:from|import)\s*\(?\s*"(\.[^"]*\.(?:tsx?|mjs))"/g)]
    .map((match) => ({ target: posix.join(posix.dirname(file), match[1]!), line: lineOf(code, match.index) }))
    .filter(({ target }) => /^(src|test|scripts|bench)\//.test(target));
}

/** The longest entry of `LAYERS` that contains the file, and the number of its line. */
function layerOf(file: string): { readonly folder: string; readonly depth: number } | undefined {
  return LAYERS.flatMap((line, depth) => line.map((folder) => ({ folder, depth })))
    .filter(({ folder }) => isIn(file, folder))
    .sort((a, b) => b.folder.length - a.folder.length)[0];
}

function importProblems(source: Source): string[] {
  const { file } = source;
  const own = layerOf(file);
  if (own === undefined) return [`${file}:1 is in no layer; add its folder to LAYERS`];
  return importsOf(source).flatMap(({ target, line }) => {
    const other = layerOf(target);
    const isUpwards = other !== undefined && other.folder !== own.folder && other.depth <= own.depth;
    const [from, to] = [file, target].map((path) => /^src\/(.*)/.exec(path)?.[1]);
    const reason = isUpwards
      ? `${other.folder} is not below ${own.folder}`
      : from && to && BORDERS.find((border) => border.from.test(from) && border.to.test(to))?.because;
    if (!reason) return [];
    return [`${file}:${line} imports ${target}: ${reason}; move the shared part down, or pass it as an argument`];
  });
}

/**
 * Which entry of a folder imports which other entry of that folder. An entry is a file, or a subfolder with everything in
 * it: an import from `src/cli/run.ts` to `src/kv/txn.ts` is an edge from `src/cli/` to `src/kv/`.
 */
function siblingImports(all: readonly Source[]): Map<string, Set<string>> {
  const edges = new Map<string, Set<string>>();
  for (const source of all) {
    for (const { target } of importsOf(source)) {
      const [from, to] = [source.file.split(/(?<=\/)/), target.split(/(?<=\/)/)];
      const length = from.findIndex((part, i) => part !== to[i]) + 1;
      const entry = from.slice(0, length).join("");
      edges.set(entry, (edges.get(entry) ?? new Set<string>()).add(to.slice(0, length).join("")));
    }
  }
  return edges;
}

/** Groups of files and folders that import each other, directly or not (Tarjan's strongly connected components). */
function cycles(all: readonly Source[]): string[][] {
  const imports = siblingImports(all);
  const found: string[][] = [];
  const seen = new Map<string, { readonly order: number; lowest: number; isOpen: boolean }>();
  const open: string[] = [];
  const visit = (file: string): { readonly order: number; lowest: number; isOpen: boolean } => {
    const at = { order: seen.size, lowest: seen.size, isOpen: true };
    seen.set(file, at);
    open.push(file);
    for (const target of imports.get(file) ?? []) {
      if (!imports.has(target)) continue;
      const known = seen.get(target);
      if (known === undefined) at.lowest = Math.min(at.lowest, visit(target).lowest);
      else if (known.isOpen) at.lowest = Math.min(at.lowest, known.order);
    }
    if (at.lowest === at.order) {
      const circle = open.splice(open.indexOf(file));
      for (const each of circle) seen.get(each)!.isOpen = false;
      if (circle.length > 1) found.push(circle.sort());
    }
    return at;
  };
  for (const entry of imports.keys()) if (!seen.has(entry)) visit(entry);
  return found;
}

function ruleProblems(source: Source, rules: readonly Rule[]): string[] {
  const problems: string[] = [];
  // Module names are in strings, everything else is in code.
  const withTexts = blank(source.text, true);
  const code = blank(source.text, false);
  for (const { pattern, what, reason, remedy } of rules) {
    if (ALLOWED.some((exception) => exception.file === source.file && exception.what === what)) continue;
    const searched = pattern.source.includes('"') ? withTexts : code;
    for (const match of searched.matchAll(pattern)) {
      problems.push(
        `${source.file}:${lineOf(searched, match.index)} touches ${what} (${match[0].trim()}): ${reason}; ${remedy}`,
      );
    }
  }
  return problems;
}

describe("architecture", () => {
  test("a folder imports only from lower layers, type imports included", () => {
    expect(everything.flatMap(importProblems)).toEqual([]);
  });

  test("the store imports one file of each feature around it", () => {
    // These put the store and its features together.
    const isEntry = (file: string): boolean => /^src\/(index|browser|embed)\b/.test(file);
    const store = sources.filter(({ file }) => !isFeature(file) && !isEntry(file));
    const imported = store.flatMap(importsOf).map(({ target }) => target);
    expect([...new Set(imported.filter(isFeature))].sort()).toEqual([
      "src/health/stats.ts",
      "src/server/etcd/listener.ts",
      "src/server/listeners/ui.ts",
      "src/server/metrics/stats.ts",
      "src/server/services/locks.ts",
    ]);
  });

  test("no folder, and no file of src, is part of an import cycle", () => {
    const matters = (entry: string): boolean => entry.endsWith("/") || entry.startsWith("src/");
    expect(cycles(everything).filter((circle) => circle.some(matters))).toEqual([]);
  });

  test("only the shell uses time, randomness, Node.js and libraries with timers", () => {
    const inside = sources.filter(({ file }) => !SHELL.test(file));
    const problems = inside.flatMap((source) => ruleProblems(source, WORLD));
    expect(problems).toEqual([]);
  });

  test("pure folders use no process, console, locale or asynchronous code", () => {
    const pure = sources.filter(({ file }) => isPure(file));
    expect(pure.flatMap((source) => ruleProblems(source, PURE))).toEqual([]);
  });

  test("every path in LAYERS, PURE_PATHS and ALLOWED matches a file", () => {
    const paths = [...LAYERS.flat(), ...PURE_PATHS, ...ALLOWED.map(({ file }) => file)];
    expect(paths.filter((path) => !everything.some(({ file }) => isIn(file, path)))).toEqual([]);
  });

  test("a file that calls itself pure is in PURE_PATHS", () => {
    const claim = /\bIt is pure\b|\b(as|are|These) pure functions\b/;
    const claiming = sources.filter(({ text }) => claim.test(text.replaceAll("\n * ", " ")));
    expect(claiming.map(({ file }) => file).filter((file) => !isPure(file))).toEqual([]);
  });

  test("every file in src is reachable from the package's entry points", () => {
    const entries = ["index.ts", "testing/index.ts", "cli/main.ts", "browser.ts", "ui/start.ts", "ui/main.tsx"];
    // The build for browsers uses these instead of larger modules.
    const replacements = ["protocol/small-packr.ts", "base/small-crc32.ts"];
    const reached = new Set([...entries, ...replacements].map((file) => `src/${file}`));
    // The loop also visits what is added to the set meanwhile.
    for (const file of reached) {
      const source = sources.find((each) => each.file === file);
      if (source !== undefined) for (const { target } of importsOf(source)) reached.add(target);
    }
    expect(sources.map(({ file }) => file).filter((file) => !reached.has(file))).toEqual([]);
  });

  test("no export * but that of the entry point for browsers, and no folder index inside", () => {
    const problems = sources.flatMap(({ file, text }) => {
      const code = blank(text, true);
      const stars = [...code.matchAll(/\bexport\s*\*(?! from "\.\/browser\.ts")/g)].map(
        (match) => `${file}:${lineOf(code, match.index)} says export *; name what you export`,
      );
      const hidden = /(^|\/)index\.ts$/.test(file) && !["src/index.ts", "src/testing/index.ts"].includes(file);
      return hidden ? [...stars, `${file}:1 hides its folder behind an index; import the file itself`] : stars;
    });
    expect(problems).toEqual([]);
  });
});

describe("the checker itself", () => {
  const source = (file: string, text: string): Source => ({ file: `src/${file}`, text });
  const importing = (file: string, ...paths: string[]): Source =>
    source(file, paths.map((path) => `import type { X } from "${path}";\n`).join(""));

  test("detects an upward import, also of a type", () => {
    expect(importProblems(importing("lease/lessor.ts", "../kv/store.ts"))).toEqual([
      expect.stringContaining("src/lease/lessor.ts:1 imports src/kv/store.ts"),
    ]);
  });

  test("detects an indirect cycle of files, and a cycle of folders", () => {
    const files = [
      importing("kv/a.ts", "./b.ts"),
      importing("kv/b.ts", "./c.ts"),
      importing("kv/c.ts", "./a.ts", "./d.ts"),
      importing("kv/d.ts"),
    ];
    expect(cycles(files)).toEqual([["src/kv/a.ts", "src/kv/b.ts", "src/kv/c.ts"]]);
    const folders = [importing("cli/a/one.ts", "../b/two.ts"), importing("cli/b/three.ts", "../a/four.ts")];
    expect(cycles(folders)).toEqual([["src/cli/a/", "src/cli/b/"]]);
  });

  test("detects a forbidden downward import", () => {
    expect(importProblems(importing("server/server.ts", "../base/ids.ts", "../platform/node/clock.ts"))).toEqual([
      expect.stringContaining("src/server/server.ts:2"),
    ]);
  });

  test.each([
    ["setTimeout(f, 1);", "timers"],
    ["const t = Date.now();", "Date"],
    ["const t = performance.now();", "performance"],
    ["const x = Math.random();", "Math.random"],
    ["AbortSignal.timeout(5);", "AbortSignal.timeout"],
    ["crypto.randomUUID();", "crypto"],
    ['import { readFileSync } from "node:fs";', "a node: module"],
    ['const fs = await import("node:fs");', "a node: module"],
    ['import { pino } from "pino";', "a library with timers"],
    // biome-ignore lint/suspicious/noTemplateCurlyInString: code inside a template is code
    ["const s = `at ${Date.now()}`;", "Date"],
  ])("finds %s", (text, what) => {
    const found = ruleProblems(source("server/x.ts", text), WORLD);
    expect(found).toEqual([expect.stringContaining(`src/server/x.ts:1 touches ${what}`)]);
  });

  test.each([
    "// Date and setTimeout in a comment",
    "/** performance\n * Math.random() */",
    'const text = "setTimeout(now)";',
    "clock.setTimer(5); const lastDate = 1; x.performance = 2;",
  ])("allows: %s", (text) => {
    expect(ruleProblems(source("server/x.ts", text), WORLD)).toEqual([]);
  });
});
