/** Runs the commands and probes of the files in `deploy/` literally. They must not keep a healthy member from running. */
import { execFile, execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { connect as connectTcp } from "node:net";
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, onTestFinished, test } from "vitest";
import { parseDuration } from "../../../src/cli/flags.ts";
import { Node } from "../../../src/index.ts";
import { MAIN, quorate, type Running, start } from "../../support/cli.ts";
import { temporaryDir } from "../../support/directory.ts";
import { freeBlock } from "../../support/ports.ts";
import { memberWithAnn } from "../../support/users.ts";

const ROOT = fileURLToPath(new URL("../../..", import.meta.url));

const MANIFEST = readFileSync(join(ROOT, "deploy/kubernetes/quorate.yaml"), "utf8");

test("the manifest's commands put each certificate into the secret once", () => {
  const dir = temporaryDir();
  const [certs = "", secret = ""] = [...MANIFEST.matchAll(/^# {3}(.*)$/gm)].map(([, command]) => command!);
  const made = spawnSync(process.execPath, [MAIN, ...certs.split(" ").slice(1)], { cwd: dir, encoding: "utf8" });
  expect(made.status, made.stderr).toBe(0);
  // As kubectl reads it: each file of a directory under its own name, and no name twice.
  const names = [...secret.matchAll(/--from-file=(\S+)/g)].flatMap(([, path]) => {
    const at = join(dir, path!);
    return statSync(at).isDirectory() ? readdirSync(at) : [basename(at)];
  });
  expect(names.sort()).toEqual(["ca.crt", "client.crt", "client.key", "member.crt", "member.key"]);
});

test("a member that waits for the others passes the liveness probe, and has time to read its store", async () => {
  const port = await freeBlock(6);
  const names = ["n1", "n2", "n3"];
  const member = spawn(
    process.execPath,
    [
      ...[MAIN, "server", "--name", "n1", "--dir", join(temporaryDir(), "n1"), "--json"],
      ...["--listen-client-urls", `ws://127.0.0.1:${port}`, "--listen-peer-urls", `ws://127.0.0.1:${port + 1}`],
      ...["--initial-cluster", names.map((name, i) => `${name}=ws://127.0.0.1:${port + 2 * i + 1}`).join()],
    ],
    { stdio: ["ignore", "ignore", "pipe"] },
  );
  onTestFinished(async () => {
    const gone = once(member, "exit");
    member.kill("SIGKILL");
    await gone;
  });
  const line = JSON.parse(String(await once(member.stderr, "data")).split("\n")[0]!);
  expect(line.msg).toContain("waits until every other member has responded");
  // As `journalctl` shows it.
  expect(line.time).toMatch(/^\d{4}-\d\d-\d\dT/);

  const probed = /livenessProbe:\n\s+tcpSocket: \{ port: (\w+) \}/.exec(MANIFEST)?.[1];
  const socket = connectTcp(port + ["client", "peer"].indexOf(probed!), "127.0.0.1");
  await once(socket, "connect");
  socket.destroy();

  const [, period, failures] =
    /startupProbe:[^-]*?periodSeconds: (\d+)\n\s+failureThreshold: (\d+)/.exec(MANIFEST) ?? [];
  expect(Number(period) * Number(failures)).toBeGreaterThanOrEqual(3_600);
});

test("a wrong clock does not delete the last week's backups", () => {
  const unit = readFileSync(join(ROOT, "deploy/systemd/quorate-backup.service"), "utf8");
  const [, line = ""] = /^ExecStartPost=\/bin\/sh -c '(.*)'$/m.exec(unit) ?? [];
  const dir = temporaryDir();
  const tidy = line.replace("/var/lib/quorate/backups", dir);
  expect(tidy).toContain(dir);
  const names = Array.from({ length: 170 }, (_, i) => `20260101-${1000 + i}.snap`);
  for (const name of names) writeFileSync(join(dir, name), "");
  execFileSync("/bin/sh", ["-c", tidy]);
  expect(readdirSync(dir)).toHaveLength(170);
  // The clock has jumped ahead by two years, so all files look old.
  for (const name of names) utimesSync(join(dir, name), 1, 1);
  execFileSync("/bin/sh", ["-c", tidy]);
  expect(readdirSync(dir).sort()).toEqual(names.slice(2));
});

test("systemd keeps restarting after quick failures", () => {
  const unit = readFileSync(join(ROOT, "deploy/systemd/quorate.service"), "utf8");
  expect(/^\[Unit\][^[]*^StartLimitIntervalSec=0$/ms.test(unit)).toBe(true);
});

/** The image of `deploy/Dockerfile`, with a free port and a temporary directory for `/data`. */
async function image() {
  const [port, data] = [String(await freeBlock(1)), temporaryDir()];
  const dockerfile = readFileSync("deploy/Dockerfile", "utf8").replaceAll("7400", port);
  const wordsOf = (instruction: RegExp): string[] => JSON.parse(instruction.exec(dockerfile)![1]!);
  const own = [...dockerfile.matchAll(/^ENV (\w+)=(\S+)$/gm)].map(([, name, value]) => [name, value]);
  const env = { ...Object.fromEntries(own), ETCD_LISTEN_CLIENT_URLS: `ws://127.0.0.1:${port}` };
  const command = wordsOf(/^CMD (.*)$/m).map((word) => (word === "/data" ? data : word));
  const run = (variables: object = {}) => start(command, { cwd: temporaryDir(), env: { ...env, ...variables } });
  const healthCheck = () => quorate(wordsOf(/^HEALTHCHECK .* CMD (.*)$/m).slice(1), { env });
  return { data, run, healthCheck };
}

const isReady = ({ stdout, stderr }: Running): boolean => /\bready\b/.test(stdout + stderr);

test("the image keeps its data in /data, listens where a variable says, and passes its health check", async () => {
  const { data, run, healthCheck } = await image();
  await run({ ETCD_NAME: "n1" }).until(isReady);
  expect(readdirSync(data)).toContain("wal");
  expect(await healthCheck()).toMatchObject({ code: 0, stderr: "" });
});

test.for(["ETCD_DATA_DIR", "QUORATE_DATA_DIR", "QUORATE_DIR", "QUORATE_CONFIG"])(
  "the image's /data yields to %s, but a store there is not left for an empty directory",
  async (variable) => {
    const { data, run } = await image();
    const [volume, other, peerPort] = [temporaryDir(), temporaryDir(), await freeBlock(1)];
    const naming = (dir: string): object => {
      if (variable !== "QUORATE_CONFIG") return { [variable]: dir };
      const file = join(temporaryDir(), "cluster.json");
      const member = { name: "n1", dir, clientUrl: "ws://127.0.0.1:1", peerUrl: `ws://127.0.0.1:${peerPort}` };
      writeFileSync(file, JSON.stringify({ members: [member] }));
      return { QUORATE_CONFIG: file, QUORATE_NAME: "n1" };
    };
    const first = run(naming(volume));
    await first.until(isReady);
    expect([readdirSync(data), readdirSync(volume)]).toEqual([[], expect.arrayContaining(["wal"])]);
    first.kill("SIGTERM");
    await first.ended;

    await (await Node.open({ dir: data })).close();
    const stderr = expect.stringContaining(`with ${variable}, the data directory is ${other}, but ${data} has data`);
    expect(await run(naming(other)).ended).toMatchObject({ code: 128, stderr });
    expect(readdirSync(other)).toEqual([]);
    await run(naming(volume)).until(isReady);
  },
);

test("the health check of the example's image allows a slow start", () => {
  const dockerfile = readFileSync("examples/web-service/Dockerfile", "utf8");
  const [, startPeriod = ""] = /^HEALTHCHECK .*--start-period=(\S+)/m.exec(dockerfile) ?? [];
  expect(parseDuration(startPeriod)).toBeGreaterThanOrEqual(30_000);
});

test("the health checks in `deploy` keep passing with authentication enabled", async () => {
  const { node } = await memberWithAnn();
  const [, docker = ""] = /HEALTHCHECK .* CMD (\[.*\])/.exec(readFileSync("deploy/Dockerfile", "utf8")) ?? [];
  const [, kubernetes = ""] = /command: \[(.*)\]/.exec(readFileSync("deploy/kubernetes/quorate.yaml", "utf8")) ?? [];
  const checks = [JSON.parse(docker) as string[], kubernetes.split(", ")];
  const env = { QUORATE_ENDPOINTS: new URL(node.clientUrl!).host };
  for (const [program, ...args] of checks) {
    expect(program).toBe("quorate");
    expect(await quorate(args, { env }), args.join(" ")).toMatchObject({ code: 0, stderr: "" });
  }
  await node.close({ transferLeadership: false });
  for (const [, ...args] of checks) expect((await quorate(args, { env })).code, args.join(" ")).not.toBe(0);
});

test("the backup unit in `deploy/systemd` authenticates as the guide says, and the member records the backup", async () => {
  const { node, root } = await memberWithAnn();
  const guide = readFileSync("docs/operations/deployment.md", "utf8");
  const unit = readFileSync("deploy/systemd/quorate-backup.service", "utf8");
  const [, variable = "", file = ""] = /echo (QUORATE_USER=\S+) > (\S+)\)/.exec(guide) ?? [];
  expect(unit).toContain(`\nEnvironmentFile=-${file}\n`);
  const [, name = "", password = ""] = /=(\w+):(.+)$/.exec(variable) ?? [];
  await root.request({ kind: "userAdd", name, password });
  await root.request({ kind: "userGrantRole", name, role: "root" });

  const dir = temporaryDir();
  writeFileSync(join(dir, "quorate"), `#!/bin/sh\nexec "${process.execPath}" "${MAIN}" "$@"\n`, { mode: 0o755 });
  const [, line = ""] = /^ExecStart=\/bin\/sh -c '(.*)'$/m.exec(unit) ?? [];
  const script = line
    .replaceAll("$$", "$")
    .replaceAll("%%", "%")
    .replace("127.0.0.1:7400", new URL(node.clientUrl!).host)
    .replace("/var/lib/quorate/backups", dir);
  const backUp = (env: Readonly<Record<string, string>>): Promise<string> =>
    new Promise((resolve) => {
      const environment = { PATH: `${dir}:/usr/bin:/bin`, ...env };
      execFile("/bin/sh", ["-c", script], { env: environment }, (_, __, stderr) => resolve(stderr));
    });
  expect(await backUp({})).toContain("authentication is enabled");
  expect(await backUp({ QUORATE_USER: `${name}:${password}` })).toBe("");
  expect(readdirSync(dir).filter((each) => each.endsWith(".snap"))).toHaveLength(1);
  const { members } = await root.stats();
  expect(members[0]!.now!.lastBackupAt).toBeGreaterThan(0);
});
