import {
  appendFileSync,
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  statSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, relative } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { CodeCache } from "../../src/cli/code-cache.ts";
import { temporaryDir } from "../support/directory.ts";

const FILES = {
  "main.js": 'const { word } = require("./word"); module.exports = () => word() + require("library");',
  "word.js": 'exports.word = () => "one";',
  "node_modules/library/index.js": 'module.exports = require("node:path").basename(__dirname);',
};
const NOBODY = 65_534;

/** A program whose starts are simulated in this process. */
function program(files: Readonly<Record<string, string>> = FILES) {
  const home = realpathSync(temporaryDir());
  const write = (name: string, text: string): void => {
    mkdirSync(dirname(join(home, name)), { recursive: true });
    writeFileSync(join(home, name), text);
  };
  for (const [name, text] of Object.entries({ ...files, node: "" })) write(name, text);
  const { execPath, execArgv } = process;
  Object.assign(process, { execPath: join(home, "node"), execArgv: [] });
  vi.stubEnv("NODE_OPTIONS", "");
  vi.stubEnv("XDG_CACHE_HOME", join(home, "caches"));
  vi.stubEnv("NODE_DISABLE_COMPILE_CACHE", "");
  onTestFinished(() => {
    Object.assign(process, { execPath, execArgv });
    vi.unstubAllEnvs();
  });
  const folder = join(home, "caches/quorate");
  const caches = (): string[] => (existsSync(folder) ? readdirSync(folder).map((name) => join(folder, name)) : []);
  /** `isWritten` is false if the cache had all code, or if there is no place for it. */
  const start = async (): Promise<{ result: unknown; isWritten: boolean }> => {
    const { cache: modules } = createRequire(import.meta.url);
    for (const name of Object.keys(modules)) if (name.startsWith(home)) delete modules[name];
    for (const path of caches()) utimesSync(path, 1, 1);
    const cache = new CodeCache("test");
    const result = (cache.require(join(home, "main.js")) as () => unknown)();
    await cache.save();
    return { result, isWritten: caches().some((path) => statSync(path).mtimeMs !== 1_000) };
  };
  return { home, folder, write, caches, start };
}

const COMPILED = { result: "onelibrary", isWritten: true };
const AS_IT_IS = { result: "onelibrary", isWritten: false };

test("the second start takes the code of the first, which only its user can read", async () => {
  const { start, caches, folder } = program();
  expect([await start(), await start()]).toEqual([COMPILED, AS_IT_IS]);
  expect([folder, ...caches()].map((path) => statSync(path).mode & 0o777)).toEqual([0o700, 0o600]);
});

test("a file that has changed is compiled again, even if it is as long as before", async () => {
  const { start, write } = program();
  await start();
  write("word.js", FILES["word.js"].replace("one", "two"));
  expect(await start()).toEqual({ result: "twolibrary", isWritten: true });
});

test("another Node.js in the same place does not take the code", async () => {
  const { start } = program();
  await start();
  appendFileSync(process.execPath, "a patch");
  expect([await start(), await start()]).toEqual([COMPILED, AS_IT_IS]);
});

test.each<[string, (bytes: Buffer) => Uint8Array]>([
  ["a wrong checksum", (bytes) => bytes.map((byte, i) => (i === 0 ? byte ^ 1 : byte))],
  ["only its first half", (bytes) => bytes.subarray(0, bytes.length >>> 1)],
  ["no bytes", () => new Uint8Array(0)],
])("a cache with %s is replaced", async (_, damaged) => {
  const { start, caches } = program();
  await start();
  for (const path of caches()) writeFileSync(path, damaged(readFileSync(path)));
  expect([await start(), await start()]).toEqual([COMPILED, AS_IT_IS]);
});

test("a cache that others can change is replaced, and a directory that they can change is left alone", async () => {
  const { start, caches, folder, write } = program();
  await start();
  for (const path of caches()) chmodSync(path, 0o620);
  expect(await start()).toEqual(COMPILED);
  chmodSync(folder, 0o707);
  write("word.js", `${FILES["word.js"]};`);
  expect(await start()).toEqual(AS_IT_IS);
});

test("root neither takes the cache of another user, nor makes one in this user's home", async ({ skip }) => {
  if (process.geteuid?.() !== 0) return skip("needs root");
  const { start, caches, home } = program();
  chownSync(home, NOBODY, NOBODY);
  expect(await start()).toEqual(AS_IT_IS);
  expect(existsSync(join(home, "caches"))).toBe(false);
  chownSync(home, 0, 0);
  await start();
  for (const path of caches()) chownSync(path, NOBODY, NOBODY);
  expect(await start()).toEqual(COMPILED);
});

test("nothing is written through a link", async () => {
  const { start, write, caches, folder, home } = program();
  await start();
  write("other", "its own text");
  symlinkSync(join(home, "other"), `${caches()[0]}.${process.pid}`);
  write("word.js", `${FILES["word.js"]};`);
  await start();
  expect(readFileSync(join(home, "other"), "utf8")).toBe("its own text");
  renameSync(folder, join(home, "elsewhere"));
  symlinkSync(join(home, "elsewhere"), folder);
  write("word.js", `${FILES["word.js"]};;`);
  expect(await start()).toEqual(AS_IT_IS);
});

test("a home directory without an absolute path gets no cache", async () => {
  const { start, home } = program();
  vi.stubEnv("XDG_CACHE_HOME", "");
  vi.stubEnv("HOME", relative(".", home));
  await start();
  expect(existsSync(join(home, ".cache"))).toBe(false);
});

test("with a tool that watches what is loaded, Node.js loads all files", async () => {
  const { start } = program();
  vi.stubEnv("NODE_OPTIONS", "--require tracing");
  expect(await start()).toEqual(AS_IT_IS);
});

test("the program runs if there is no place for a cache, or if the cache is switched off", async () => {
  const { start, write, home } = program();
  vi.stubEnv("NODE_DISABLE_COMPILE_CACHE", "1");
  expect(await start()).toEqual(AS_IT_IS);
  expect(existsSync(join(home, "caches"))).toBe(false);
  vi.stubEnv("NODE_DISABLE_COMPILE_CACHE", "");
  write("caches", "a file");
  expect(await start()).toEqual(AS_IT_IS);
});

test("old caches and unfinished ones are removed, and no other file", async () => {
  const { start, write, caches, folder } = program();
  mkdirSync(folder, { recursive: true, mode: 0o700 });
  for (let i = 0; i < 20; i++) write(`caches/quorate/old-${i}.v8${i % 2 === 0 ? "" : ".123"}`, "");
  write("caches/quorate/notes", "");
  expect([await start(), await start()]).toEqual([COMPILED, AS_IT_IS]);
  expect(caches()).toHaveLength(17);
  expect(caches()).toContain(join(folder, "notes"));
});

test("Node.js loads what is no plain script, and no file is loaded twice", async () => {
  const { start } = program({
    "main.js": `const [own, later] = [require("./shared.js"), require("./later.js")];
      module.exports = () => [own === later.shared, require("./data.json"), require("./first-line.js")];`,
    "shared.js": "",
    "later.js": 'exports.shared = require("./shared.js"); exports.load = () => import("node:path");',
    "data.json": "7",
    "first-line.js": "#!/usr/bin/env node\nmodule.exports = 8;",
  });
  for (const isWritten of [true, false]) expect(await start()).toEqual({ result: [true, 7, 8], isWritten });
});

test("an error names its file and its line", async () => {
  const { start, home } = program({ "main.js": "\nmodule.exports = () => new Error().stack;" });
  for (let i = 0; i < 2; i++) expect((await start()).result).toContain(`${join(home, "main.js")}:2:24`);
});
