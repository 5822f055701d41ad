import { spawnSync } from "node:child_process";
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { MAIN, quorate, start, temporaryDir } from "../cli/run.ts";

/** Prints how many files Node.js compiles, and their characters. */
const PRINT_CODE = `data:text/javascript,
import { Module } from "node:module";
const { _compile } = Module.prototype;
let [files, characters] = [0, 0];
Module.prototype._compile = function (code, ...rest) {
  files += 1;
  characters += code.length;
  return Reflect.apply(_compile, this, [code, ...rest]);
};
process.on("exit", () => process._rawDebug("code " + files + " " + characters));`;

// Without a cache, most of the time until a command works goes into its code: Node.js reads and compiles all of it. The time itself differs by half from run to run.
it("a command reads little code before it works", () => {
  const { stderr } = spawnSync(
    process.execPath,
    ["--import", PRINT_CODE, MAIN, "get", "a", "--endpoints", "127.0.0.1:1"],
    { encoding: "utf8" },
  );
  const [, files, characters] = /code (\d+) (\d+)/.exec(stderr)!.map(Number) as [number, number, number];
  expect(files).toBeGreaterThan(10);
  expect(files).toBeLessThanOrEqual(55);
  expect(characters).toBeLessThanOrEqual(640_000);
});

it("a member and a command keep their compiled code, and take it at the next start", async () => {
  const [caches, dir] = [temporaryDir(), temporaryDir()];
  const options = { env: { XDG_CACHE_HOME: caches } };
  const files = (): string[] => readdirSync(join(caches, "quorate")).map((name) => join(caches, "quorate", name));
  const runBoth = async (): Promise<number[]> => {
    const member = start(["server", "--json", "--dir", dir, "--listen-client-url", "ws://127.0.0.1:0"], options);
    await member.until(({ stdout }) => stdout.includes("ready"));
    const { clientUrl } = JSON.parse(member.stdout) as { clientUrl: string };
    expect((await quorate(["put", "a", "1", "--endpoints", clientUrl], options)).code).toBe(0);
    member.kill("SIGTERM");
    expect((await member.ended).code).toBe(0);
    return files().map((file) => statSync(file).mtimeMs);
  };
  const written = await runBoth();
  expect(files().map((file) => readFileSync(file).includes("ws/lib/receiver.js"))).toEqual([true, true]);
  // A cache that V8 refuses, or that lacks a file, would be written again.
  expect(await runBoth()).toEqual(written);
});
