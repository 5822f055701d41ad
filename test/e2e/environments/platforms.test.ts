/** quorate on Windows and macOS, emulated on Linux by a preloaded module. test/e2e/smoke runs on the real systems. */
import { existsSync, symlinkSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { describe, expect, onTestFinished, test } from "vitest";
import { Node } from "../../../src/index.ts";
import { MAIN, quorate, type RunOptions, start } from "../../support/cli.ts";
import { fastDirectory, temporaryDir } from "../../support/directory.ts";
import { listen } from "../../support/listen.ts";

const support = (name: string): string => fileURLToPath(new URL(`../../support/${name}`, import.meta.url));
const RULES = ["--require", support("as-platform.cjs")];
const ON_WINDOWS: RunOptions = { program: [...RULES, MAIN], env: { PLATFORM: "win32" } };

function step(name: string, env: Readonly<Record<string, string>>) {
  const program = [...RULES, support("platform-steps.ts")];
  return quorate([name, temporaryDir(onTestFinished, fastDirectory())], { program, env });
}

describe.skipIf(process.platform !== "linux")("on Windows", () => {
  test("a store opens, is backed up and is restored beside a virus scanner, with no advice for Linux", async () => {
    expect(await step("backup", { PLATFORM: "win32", SCANNER: "1" })).toEqual({
      code: 0,
      stdout: "hello\n",
      stderr: "",
    });
  });

  test("a WAL segment is removed after its values were read", async () => {
    expect(await step("segments", { PLATFORM: "win32" })).toMatchObject({ code: 0, stderr: "" });
  });

  test("a cluster whose port is taken says so, and leaves no directory", async () => {
    const [dir, port] = [join(temporaryDir(), "data"), await listen(createServer())];
    const { stderr } = await quorate(["cluster", "--nodes", "1", "--base-port", `${port}`, "--dir", dir], ON_WINDOWS);
    expect(stderr).toContain(`127.0.0.1:${port} is in use`);
    expect(existsSync(dir)).toBe(false);
  });

  test("a command is killed when its lock is lost", async () => {
    await using node = await Node.open({ listenClientUrl: "ws://127.0.0.1:0" });
    // Windows needs cmd.exe for a program with any other name.
    const program = join(temporaryDir(), "node.exe");
    symlinkSync(process.execPath, program);
    const command = [program, "-e", 'console.log("started"); setTimeout(console.log, 30_000, "survived")'];
    const holder = start(["lock", "job", "--endpoints", node.clientUrl!, "--", ...command], ON_WINDOWS);
    await holder.until(({ stdout }) => stdout.includes("\n"));
    await node.client().delete("job/", { prefix: true });
    expect(await holder.ended).toMatchObject({ stdout: "started\n", stderr: "Error: session expired\n" });
  });

  test("a printed command needs neither cd nor single quotes", async () => {
    const dir = join(temporaryDir(), "my data");
    const env = { ...ON_WINDOWS.env, npm_command: "start" };
    const launcher = start(["cluster", "--nodes", "2", "--base-port", "0", "--dir", dir], { ...ON_WINDOWS, env });
    await launcher.until(({ stderr }) => stderr.includes("second terminal"));
    process.kill(Number(/n2 is up \(pid (\d+)/.exec(launcher.stderr)![1]), "SIGKILL");
    await launcher.until(({ stderr }) => /restart it.*\n/.test(stderr));
    const config = join(dir, "cluster.config.json");
    expect(launcher.stderr).toContain(
      `with: node ${join(process.cwd(), "quorate")} server --name n2 --config "${config}"\n`,
    );
  });
});

test.skipIf(process.platform !== "linux")(
  "on macOS, a member flushes the drive's cache for each write, before tail names it",
  async () => {
    const { stdout } = await step("puts", { PLATFORM: "darwin" });
    expect(stdout).toMatch(/^((sync )+write (sync )*acknowledged\n){3}$/);
  },
);
