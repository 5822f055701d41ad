/**
 * The commands that quorate suggests work as printed: they name the members' configuration, and use `npx quorate` if
 * `quorate` is not in the PATH.
 */
import { chmodSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { checkHealth } from "../../../src/health/checks.ts";
import { built } from "../../support/build.ts";
import { MAIN, quorate, start, temporaryDir } from "../../support/cli.ts";
import { openClient } from "../../support/node.ts";

it("`quorate doctor` and the web UI name the config file and the command that started the members", async () => {
  const app = temporaryDir();
  // As `npx quorate cluster` starts it.
  const options = { cwd: app, env: { npm_command: "exec" } };
  const launcher = start(["cluster", "--base-port", "0", "--dir", "else where", "--json"], options);
  await launcher.until(({ stdout }) => stdout.includes("\n"));
  const { members } = JSON.parse(launcher.stdout) as { members: { name: string; pid: number; clientUrl: string }[] };
  const endpoints = members.map(({ clientUrl }) => clientUrl.replace("ws://", "")).join();
  process.kill(members[1]!.pid, "SIGKILL");
  await launcher.until(({ stderr }) => stderr.includes("restart it with: "));

  const command = `cd ${app} && npx quorate server --name n2 --config '${app}/else where/cluster.config.json'`;
  expect(launcher.stderr).toContain(`restart it with: ${command}\n`);
  const { stdout } = await quorate(["doctor", "--endpoints", endpoints], { cwd: temporaryDir() });
  expect(stdout).toContain(
    `n2 does not respond\n  Start the member. If its data is lost, replace it. If it is no longer needed, remove it.\n  ${command}\n`,
  );
  const client = await openClient({ endpoints });
  // The web UI runs the same checks in the browser.
  expect(checkHealth((await client.stats()).members)).toMatchObject([{ id: "MemberDown", command }]);
});

it("a suggested command can be typed as printed", async () => {
  const dir = temporaryDir();
  const [project, bin] = [join(dir, "project"), join(dir, "bin")];
  mkdirSync(join(project, "node_modules/.bin"), { recursive: true });
  mkdirSync(bin);
  symlinkSync(MAIN, join(project, "node_modules/.bin/quorate"));
  writeFileSync(join(bin, "quorate"), "");
  chmodSync(join(bin, "quorate"), 0o755);
  const PATH = `${join(project, "node_modules/.bin")}:/usr/bin:/bin`;
  const advised = async (program: string, env: Readonly<Record<string, string>>): Promise<string | undefined> => {
    const words = ["doctor", "--endpoints", "127.0.0.1:1"];
    return (await quorate(words, { program: [program], env, cwd: dir })).stdout.trim().split("\n").at(-1)?.trim();
  };
  const installed = join(project, "node_modules/.bin/quorate");
  const status = "quorate status --endpoints 127.0.0.1:1";
  expect(await advised(installed, { PATH })).toBe(`cd ${project} && npx ${status}`);
  expect(await advised(installed, { PATH: `${PATH}:${bin}` })).toBe(status);
  expect(await advised(MAIN, { PATH })).toBe(`cd ${join(built(), "..")} && node ${status}`);
});

it("a build reports its commit", async () => {
  const { stdout } = await quorate(["version"]);
  expect(stdout).toMatch(/^quorate version: \d+\.\d+\.\d+(-dev)?\+(sources\.)?[0-9a-f]{7,}/);
});
