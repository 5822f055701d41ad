/**
 * The floors of the house and what each may touch, as data. A failure names the line, the reason and the remedy. Comments
 * and texts are not code: they are blanked before the search, and stay where they are so that line numbers hold.
 */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join, posix, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { type ESTree, parseSync, Visitor } from "vite";
import { describe, expect, test } from "vitest";

const SRC = fileURLToPath(new URL("../src", import.meta.url));

const BELOW_SERVER = [
  ...["replica", "machine", "auth", "kv", "lease", "storage", "transport"],
  ...["recipes/queue", "etcd", "figures", "raft", "protocol", "platform"],
];
const SERVER = ["server", "server/service", "server/listeners", "server/services", "server/keepers"];
/** The halves of the parts around the store that run in a member. */
const IN_MEMBER = ["etcd/server", "figures/server", "page/server", "recipes/server"];
const BELOW_TOP = [...SERVER, ...IN_MEMBER, "client", "etcd/client", "recipes", ...BELOW_SERVER];
const AT_TOP = ["etcd/node", "figures/node", "page/node"];

/** Each folder and what it may import besides itself and `base`. The order is from the ground up. */
const FLOORS: Readonly<Record<string, readonly string[]>> = {
  base: [],
  protocol: [],
  raft: [],
  platform: [],
  auth: ["protocol"],
  kv: ["protocol"],
  lease: ["protocol"],
  storage: ["raft", "protocol", "platform"],
  transport: ["protocol", "platform"],
  figures: ["transport", "protocol"],
  "recipes/queue": ["protocol", "platform"],
  etcd: ["protocol"],
  machine: ["auth", "kv", "lease", "protocol"],
  replica: ["machine", "kv", "storage", "transport", "raft", "protocol", "platform"],
  "server/keepers": ["replica", "machine", "lease", "storage", "transport", "raft", "protocol", "platform"],
  "server/services": [...BELOW_SERVER, "server/keepers"],
  "server/service": ["protocol", "platform"],
  "etcd/server": ["server/service", "storage", "transport", "recipes/queue", "etcd", "protocol", "platform"],
  "page/server": ["server/service", "transport", "protocol", "platform"],
  "figures/server": [...BELOW_SERVER, "server/keepers", "server/services"],
  "recipes/server": [...BELOW_SERVER, "server/services"],
  "server/listeners": ["server/service", "etcd/server", "page/server", "transport", "protocol", "platform"],
  server: [...SERVER, ...IN_MEMBER, ...BELOW_SERVER],
  client: ["transport", "figures", "protocol", "platform"],
  "etcd/client": ["client", "transport", "etcd", "protocol", "platform"],
  recipes: ["client", "recipes/queue", "protocol", "platform"],
  ...Object.fromEntries(
    ["node", ...AT_TOP].map((top) => [top, [...BELOW_TOP, ...AT_TOP, "node", "platform/node", "transport/node"]]),
  ),
  web: ["client", "recipes", "figures", "transport", "protocol", "platform", "platform/web", "transport/web"],
  "page/ui": ["web", "client", "recipes", "figures", "protocol"],
  cli: ["node", ...AT_TOP, ...BELOW_TOP, "platform/node", "transport/node"],
  testing: ["server", "client", "replica", "transport", "protocol", "platform", "platform/node"],
  "platform/node": ["platform"],
  "transport/node": ["transport", "protocol", "platform", "platform/node"],
  "platform/web": ["platform"],
  "transport/web": ["transport", "protocol", "platform"],
  index: ["node", "recipes", "client", "figures", "replica", "server", "protocol", "platform"],
};

/** Folders (or files) with a floor of their own inside another folder. */
const INNER = Object.keys(FLOORS).filter((folder) => folder.includes("/"));

/** The parts around the store. Everything else is the store. */
const isPart = (file: string): boolean => /^(etcd|figures|page|recipes|cli|testing)\//.test(file);

interface Rule {
  readonly what: string;
  readonly pattern: RegExp;
  readonly reason: string;
  readonly remedy: string;
}

const TIME = "the simulator owns time: what asks the machine's clock cannot be replayed from a seed";
const CHANCE = "chance comes from a seed given at birth, so that a run can be replayed";

/** What only the world's edge may touch: `EDGE_FOLDERS`. */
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

/** Beyond that, nothing that differs between two members: the pure folders calculate, and synchronously. */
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

const PURE_FOLDERS = ["base", "protocol", "raft", "figures", "auth", "kv", "lease", "etcd", "machine"];
const EDGE_FOLDERS = [
  "platform/node",
  "transport/node",
  "platform/web",
  "transport/web",
  "cli",
  "page/ui",
  "page/node",
  "figures/node",
];

/** Named exceptions, each with its reason. */
const ALLOWED: readonly { readonly file: string; readonly what: string; readonly because: string }[] = [
  {
    file: "testing/world.ts",
    what: "setImmediate",
    because: "the simulator drains microtasks through one real setImmediate per event",
  },
];

function rule(pattern: RegExp, what: string, reason: string, remedy: string): Rule {
  return { pattern, what, reason, remedy };
}

/** Comments become blanks; so do the insides of texts, unless they are kept for reading import paths. */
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

function files(dir: string): string[] {
  return readdirSync(dir).flatMap((name) => {
    const path = join(dir, name);
    return statSync(path).isDirectory() ? files(path) : /\.tsx?$/.test(name) ? [path] : [];
  });
}

/** `platform/node/clock.ts` -> `platform/node`; `index.ts` -> `index`. */
function folderOf(file: string): string {
  const inner = INNER.find((folder) => file.startsWith(`${folder}/`) || file === `${folder}.ts`);
  return inner ?? (file.includes("/") ? file.slice(0, file.indexOf("/")) : file.replace(/\.ts$/, ""));
}

const lineOf = (source: string, at: number): number => source.slice(0, at).split("\n").length;

interface Source {
  readonly file: string;
  readonly folder: string;
  readonly text: string;
}

const sources: readonly Source[] = files(SRC).map((path) => {
  const file = relative(SRC, path).replaceAll("\\", "/");
  return { file, folder: folderOf(file), text: readFileSync(path, "utf8") };
});

/** The files that `source` imports, as paths below `src`, with the place of each import. */
function importsOf({ file, text }: Source): readonly { readonly target: string; readonly line: number }[] {
  const code = blank(text, true);
  return [...code.matchAll(/\b(?:from|import)\s*\(?\s*"(\.[^"]*)"/g)].map((match) => ({
    target: posix.normalize(posix.join(posix.dirname(file), match[1]!)),
    line: lineOf(code, match.index),
  }));
}

function floorProblems(source: Source): string[] {
  const { file, folder } = source;
  const allowed = FLOORS[folder];
  if (allowed === undefined)
    return [`src/${file}:1 is in a folder without a floor; give it one in test/architecture.test.ts`];
  const problems: string[] = [];
  for (const { target, line } of importsOf(source)) {
    const to = folderOf(target);
    if (to === folder || to === "base" || allowed.includes(to)) continue;
    // The package's own description is no part of the house.
    if (target.startsWith("../")) continue;
    problems.push(
      `src/${file}:${line} imports src/${target}: ${folder} stands beside or below ${to}. ` +
        `It may import ${["base", ...allowed].join(", ")}; move the shared part down, or take it as an argument`,
    );
  }
  return problems;
}

/** Groups of files that import each other, directly or through others (Tarjan's strongly connected components). */
function circles(all: readonly Source[]): string[][] {
  const imports = new Map(all.map((source) => [source.file, importsOf(source).map(({ target }) => target)]));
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
  for (const { file } of all) if (!seen.has(file)) visit(file);
  return found;
}

/** The longest function that these folders may have, with everything in it. */
const LINES_MAX = 80;
const SHORT_FUNCTIONS = /^(replica|server)\//;

function lengthProblems({ file, text }: Source): string[] {
  const problems: string[] = [];
  const check = ({ start, end }: ESTree.Node): void => {
    const lines = text.slice(start, end).split("\n").length;
    if (lines <= LINES_MAX) return;
    problems.push(
      `src/${file}:${lineOf(text, start)} has a function of ${lines} lines; give its steps names of their own (at most ${LINES_MAX})`,
    );
  };
  const visitor = new Visitor({
    FunctionDeclaration: check,
    FunctionExpression: check,
    ArrowFunctionExpression: check,
  });
  visitor.visit(parseSync(file, text).program);
  return problems;
}

function ruleProblems(source: Source, rules: readonly Rule[]): string[] {
  const problems: string[] = [];
  // Module names stand in texts, everything else in code.
  const withTexts = blank(source.text, true);
  const code = blank(source.text, false);
  for (const { pattern, what, reason, remedy } of rules) {
    if (ALLOWED.some((exception) => exception.file === source.file && exception.what === what)) continue;
    const searched = pattern.source.includes('"') ? withTexts : code;
    for (const match of searched.matchAll(pattern)) {
      problems.push(
        `src/${source.file}:${lineOf(searched, match.index)} touches ${what} (${match[0].trim()}): ${reason}; ${remedy}`,
      );
    }
  }
  return problems;
}

describe("architecture", () => {
  test("a folder imports from lower floors only, type imports included", () => {
    expect(sources.flatMap(floorProblems)).toEqual([]);
  });

  test("the store needs few files of the parts around it: each part has one door for it", () => {
    // These put the store and its parts together.
    const isEntry = (file: string): boolean => /^(index|web)\.ts$|^(node|web)\//.test(file);
    const store = sources.filter(({ file }) => !isPart(file) && !isEntry(file));
    const doors = new Set(
      store
        .flatMap(importsOf)
        .map(({ target }) => target)
        .filter(isPart),
    );
    expect([...doors].sort()).toEqual([
      "etcd/server/etcd-listener.ts",
      "figures/figures.ts",
      "figures/server/vitals.ts",
      "page/server/page.ts",
      "recipes/server/queues.ts",
    ]);
  });

  test("no files import each other in a circle, type imports included", () => {
    expect(circles(sources)).toEqual([]);
  });

  test("a function in the replica and the server can be read at once", () => {
    expect(sources.filter(({ file }) => SHORT_FUNCTIONS.test(file)).flatMap(lengthProblems)).toEqual([]);
  });

  test("only the edge of the world touches time, chance, Node and libraries with timers", () => {
    const inside = sources.filter(({ folder }) => !EDGE_FOLDERS.includes(folder));
    const problems = inside.flatMap((source) => ruleProblems(source, WORLD));
    expect(problems).toEqual([]);
  });

  test("pure folders calculate: no process, console, locale or asynchronous code", () => {
    const pure = sources.filter(({ folder }) => PURE_FOLDERS.includes(folder));
    expect(pure.flatMap((source) => ruleProblems(source, PURE))).toEqual([]);
  });

  test("the package uses every file: what only tests and scripts need stands beside them", () => {
    const reached = new Set([
      "index.ts",
      "testing/index.ts",
      "cli/main.ts",
      "web.ts",
      "page/ui/start.ts",
      "page/ui/main.tsx",
      // The build for browsers takes these in the place of libraries.
      ...["protocol/small-packr.ts", "web/no-snapshots.ts"],
    ]);
    // The loop also visits what is added to the set meanwhile.
    for (const file of reached) {
      const source = sources.find((each) => each.file === file);
      if (source !== undefined) for (const { target } of importsOf(source)) reached.add(target);
    }
    expect(sources.map(({ file }) => file).filter((file) => !reached.has(file))).toEqual([]);
  });

  test("no export *, and no folder index inside", () => {
    const problems = sources.flatMap(({ file, text }) => {
      const code = blank(text, true);
      const stars = [...code.matchAll(/\bexport\s*\*/g)].map(
        (match) => `src/${file}:${lineOf(code, match.index)} says export *; name what you export`,
      );
      const hidden = /(^|\/)index\.ts$/.test(file) && !["index.ts", "testing/index.ts"].includes(file);
      return hidden ? [...stars, `src/${file}:1 hides its folder behind an index; import the file itself`] : stars;
    });
    expect(problems).toEqual([]);
  });
});

describe("the checker itself", () => {
  const source = (file: string, text: string): Source => ({ file, folder: folderOf(file), text });

  test("sees an import upwards, also of a type", () => {
    const upwards = source("kv/store.ts", 'import type { Lessor } from "../lease/lessor.ts";\n');
    expect(floorProblems(upwards)).toEqual([expect.stringContaining("src/kv/store.ts:1 imports src/lease/lessor.ts")]);
  });

  test("sees a circle of files, also through a third one", () => {
    const files = [
      source("kv/a.ts", 'import type { B } from "./b.ts";\n'),
      source("kv/b.ts", 'import { c } from "./c.ts";\n'),
      source("kv/c.ts", 'import { a } from "./a.ts";\nimport { d } from "./d.ts";\n'),
      source("kv/d.ts", ""),
    ];
    expect(circles(files)).toEqual([["kv/a.ts", "kv/b.ts", "kv/c.ts"]]);
  });

  test("counts the lines of methods, and of functions within functions", () => {
    const long = (before: string, after: string): string => `${before}${"\n".repeat(80)}${after}`;
    const texts = [long("class A { b() {", "} }"), long("const a = () => {", "};"), long("function a() {", "}")];
    for (const text of texts) expect(lengthProblems(source("server/x.ts", text))).toHaveLength(1);
    expect(lengthProblems(source("server/x.ts", long("class A {", "}")))).toEqual([]);
  });

  test("sees Node's halves as folders of their own", () => {
    const inner = source("server/server.ts", '\nimport { x } from "../platform/node/clock.ts";\n');
    expect(floorProblems(inner)).toEqual([expect.stringContaining("src/server/server.ts:2")]);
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
  ])("leaves alone: %s", (text) => {
    expect(ruleProblems(source("server/x.ts", text), WORLD)).toEqual([]);
  });
});
