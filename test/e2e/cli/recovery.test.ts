/**
 * A cluster that lost data starts with what remains, and prints the commands that recover the rest. The tests take
 * these commands from the output and run them unchanged.
 */
import { execSync } from "node:child_process";
import { cpSync, existsSync, mkdtempSync, readdirSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { hostname, tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test, vi } from "vitest";
import { quorate, type Running, type RunningCluster, start, startCluster, temporaryDir } from "../../support/cli.ts";
import { freeBlock } from "../../support/ports.ts";

/** The commands in a text, each without its `quorate`. */
function commandsIn(text: string): readonly (readonly string[])[] {
  const found = text.matchAll(/(?:`|^ *)(?:npx )?quorate ([a-z][^`\n]*)/gm);
  return [...found].map(([, command]) => command!.replace(/ &&$/, "").trim().split(/ +/));
}

async function stop(launcher: Running): Promise<void> {
  launcher.kill("SIGINT");
  expect(await launcher.ended).toMatchObject({ code: 0 });
}

const valueAt = async (endpoints: string): Promise<string> =>
  (await quorate(["get", "a", "--print-value-only", "--endpoints", endpoints, "--command-timeout", "20s"])).stdout;

const home = mkdtempSync(join(tmpdir(), "quorate-restart-"));
const saved = `${home}-saved`;
afterAll(() => {
  for (const dir of [home, saved]) rmSync(dir, { recursive: true, force: true, maxRetries: 5 });
});

/**
 * The directory of three members with one key, after a clean shutdown. The first caller creates it, and each caller
 * gets a fresh copy.
 */
async function stoppedCluster(): Promise<string> {
  const dir = join(home, "data");
  if (!existsSync(saved)) {
    const cluster = await startCluster(dir);
    expect(await quorate(["put", "a", "1", "--endpoints", cluster.endpoints])).toMatchObject({ code: 0 });
    await stop(cluster.launcher);
    cpSync(home, saved, { recursive: true });
  } else {
    rmSync(home, { recursive: true });
    cpSync(saved, home, { recursive: true });
  }
  return dir;
}

/** Runs the launcher's advice for n3, and waits until n3 is back. */
async function followAdvice({ launcher, endpoints }: RunningCluster, code: RegExp): Promise<void> {
  await launcher.until(({ stderr }) => code.test(stderr));
  const advice = commandsIn(launcher.stderr).find(([first]) => first === "member")!;
  expect(await quorate(advice)).toMatchObject({ code: 0 });
  // Corrupt data may be the last copy, so it is deleted only after the cluster has replaced the member.
  const remove = /quorate member replace .* &&\n +(rm .*)/.exec(launcher.stderr)?.[1];
  if (remove !== undefined) execSync(remove);
  await launcher.until(({ stderr }) => stderr.includes("n3 is up"));
  const own = /n3 is up .*clients ws:\/\/([^,\s]+)/.exec(launcher.stderr)![1]!;
  expect(endpoints).not.toContain(own);
  expect(await valueAt(own)).toBe("1\n");
}

test.each([{ args: [] }, { args: ["--restart"] }])(
  "without n3's directory two members serve, and the printed advice restores n3 permanently ($args)",
  { tags: ["nightly"], timeout: 120_000 },
  async ({ args }) => {
    const dir = await stoppedCluster();
    rmSync(join(dir, "n3"), { recursive: true });

    const two = await startCluster(dir, ...args);
    expect(two.ready.members.map(({ name }) => name)).toEqual(["n1", "n2"]);
    expect(await valueAt(two.endpoints)).toBe("1\n");
    await followAdvice(two, /n3 .*seen it with data/);
    await stop(two.launcher);

    const again = await startCluster(dir, ...args);
    expect(again.ready.members.map(({ name }) => name)).toEqual(["n1", "n2", "n3"]);
    expect(await valueAt(again.endpoints)).toBe("1\n");
  },
);

test("a corrupt member is reported, the others serve, and the printed advice restores it", {
  tags: ["nightly"],
}, async () => {
  const dir = await stoppedCluster();
  const own = join(dir, "n3", "wal", "1");
  for (const file of readdirSync(own)) if (/^MANIFEST|^CURRENT$/.test(file)) truncateSync(join(own, file), 0);

  const two = await startCluster(dir);
  expect(two.ready.members).toHaveLength(2);
  await two.launcher.until(({ stderr }) => stderr.includes("It then restarts automatically"));
  expect(two.launcher.stderr).toMatch(/member replace n3 .* &&\n +rm -r /);
  await followAdvice(two, /n3 .*corrupt/);
});

test("with two of three directories gone, the printed commands restore the remaining data into a new cluster", async () => {
  const dir = await stoppedCluster();
  for (const name of ["n2", "n3"]) rmSync(join(dir, name), { recursive: true });

  const rejected = await quorate(["cluster", "--base-port", "0", "--dir", dir]);
  expect(rejected).toMatchObject({ code: 1, stdout: "", stderr: expect.stringMatching(/not a quorum/) });
  const commands = commandsIn(rejected.stderr.slice(rejected.stderr.indexOf("not a quorum")));
  expect(commands.map(([first, second]) => `${first} ${second}`)).toEqual([
    "snapshot save",
    "snapshot restore",
    "cluster --config",
  ]);
  for (const command of commands.slice(0, 2)) expect(await quorate(command)).toMatchObject({ code: 0 });
  const launcher = start(commands[2]!);
  await launcher.until(({ stdout }) => stdout.includes("\n"));
  const endpoints = /endpoints ([^ ]+)/.exec(launcher.stdout)![1]!;
  expect(endpoints.split(",")).toHaveLength(3);
  expect(await valueAt(endpoints)).toBe("1\n");
  expect(existsSync(join(dir, "n1", "wal"))).toBe(true);
});

test("quorum loss is also reported if the last member with data was replaced earlier and has a new id", {
  tags: ["nightly"],
}, async () => {
  const dir = await stoppedCluster();
  rmSync(join(dir, "n3"), { recursive: true });
  const two = await startCluster(dir);
  await followAdvice(two, /n3 .*seen it with data/);
  await stop(two.launcher);
  for (const name of ["n1", "n2"]) rmSync(join(dir, name), { recursive: true });
  const rejected = await quorate(["cluster", "--base-port", "0", "--dir", dir]);
  expect(rejected).toMatchObject({ code: 1, stderr: expect.stringMatching(/not a quorum[\s\S]*snapshot save/) });
});

test("a member that was added starts with what `member add` printed: the command, or etcd's variables as flags", {
  tags: ["nightly"],
}, async () => {
  const { endpoints } = await startCluster(temporaryDir(), "--nodes", "1");
  for (const [i, name] of ["n2", "n3"].entries()) {
    const port = await freeBlock(2);
    const added = await vi.waitFor(
      async () => {
        const ran = await quorate([
          ...["member", "add", name, "--peer-urls", `ws://127.0.0.1:${port + 1}`],
          ...["--endpoints", endpoints],
        ]);
        expect(ran).toMatchObject({ code: 0 });
        return ran;
      },
      { timeout: 30_000, interval: 500 },
    );
    const variable = (of: string): string => new RegExp(`^ETCD_${of}="(.*)"$`, "m").exec(added.stdout)![1]!;
    const flags =
      i === 0
        ? [
            ...["server", "--name", variable("NAME"), "--initial-cluster", variable("INITIAL_CLUSTER")],
            ...["--listen-peer-urls", variable("INITIAL_ADVERTISE_PEER_URLS")],
            ...["--listen-client-urls", `ws://127.0.0.1:${port}`],
          ]
        : commandsIn(added.stderr.replace(/^.*?: /, ""))[0]!;
    const server = start([...flags, "--dir", join(temporaryDir(), name)]);
    await server.until(({ stderr }) => stderr.includes(`${name} ready`));
    expect(await quorate(["put", "a", name, "--endpoints", endpoints])).toMatchObject({ code: 0 });
    expect(await valueAt(`127.0.0.1:${port}`)).toBe(`${name}\n`);
  }
});

test("the command that `member add` prints also works with a peer secret", async () => {
  const cwd = temporaryDir();
  writeFileSync(join(cwd, "secret"), "a secret of this cluster");
  const [host, port] = [hostname(), await freeBlock(4)];
  const first = start(
    [
      ...["server", "--name", "n1", "--listen-client-urls", `ws://${host}:${port}`, "--insecure"],
      ...["--listen-peer-urls", `ws://${host}:${port + 1}`, "--secret-file", "secret"],
    ],
    { cwd },
  );
  await first.until(({ stderr }) => stderr.includes("n1 ready"));
  const endpoints = ["--endpoints", `${host}:${port}`];
  const added = await quorate(["member", "add", "n2", "--peer-urls", `ws://${host}:${port + 3}`, ...endpoints]);
  const second = start(commandsIn(added.stderr.replace(/^.*?: /, ""))[0]!, { cwd });
  await second.until(({ stderr }) => stderr.includes("n2 ready"));
  // It is reachable like the others, not only from its own machine.
  const { stdout } = await quorate(["member", "list", ...endpoints]);
  expect(stdout).toContain(`n2, ws://${host}:${port + 3}, ws://${host}:${port + 2},`);
});

test("a member started with the wrong directory names that directory", { tags: ["nightly"] }, async () => {
  const dir = temporaryDir();
  const { ready, launcher } = await startCluster(dir);
  const { clientUrl, peerUrl } = ready.members[2]!;
  process.kill(ready.members[2]!.pid, "SIGKILL");
  await launcher.until(({ stderr }) => /n3 .*exited/.test(stderr));
  const other = join(temporaryDir(), "mistyped");
  const config = join(dir, "cluster.config.json");
  const addresses = ["--listen-client-urls", clientUrl, "--listen-peer-urls", peerUrl];
  const rejected = await quorate(["server", "--name", "n3", "--config", config, "--dir", other, ...addresses]);
  expect(rejected).toMatchObject({ code: 1, stderr: expect.stringContaining(other) });
});
