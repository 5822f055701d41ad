/** @module-tag nightly */
import { execFile } from "node:child_process";
import { chmodSync, mkdirSync, readdirSync, statSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { beforeEach, expect, it } from "vitest";
import { MAIN, temporaryDir } from "../../support/cli.ts";

let tmp: string;
let cache: string;

beforeEach(() => {
  tmp = temporaryDir();
  cache = join(tmp, `quorate-compile-cache-${process.geteuid!()}`);
});

/** Runs a command, and returns what Node.js logs about its compile cache. */
async function command(): Promise<string> {
  const env = { TMPDIR: tmp, NODE_DEBUG_NATIVE: "COMPILE_CACHE" };
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [MAIN, "--help"], { env });
  expect(stdout).toContain("Usage:");
  return stderr;
}

it("a command writes a private compile cache, and the next command uses it", async () => {
  const accepted = /run\.js was accepted/;
  expect(await command()).not.toMatch(accepted);
  expect(statSync(cache).mode & 0o777).toBe(0o700);
  expect(await command()).toMatch(accepted);
});

it("a command does not use a cache directory that other users can write to", async () => {
  mkdirSync(cache);
  chmodSync(cache, 0o777);
  await command();
  expect(readdirSync(cache)).toEqual([]);
});

it("a command does not follow a symbolic link in place of the cache directory", async () => {
  const target = temporaryDir();
  symlinkSync(target, cache);
  await command();
  expect(readdirSync(target)).toEqual([]);
});

it("a command works if the cache directory cannot be created", async () => {
  writeFileSync(cache, "");
  expect(await command()).toBe("");
});
