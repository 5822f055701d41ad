/** `quorate recover`, on replicas with worker threads. */
import { spawn, spawnSync } from "node:child_process";
import { chownSync, cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { stripVTControlCharacters } from "node:util";
import { expect, onTestFinished, test } from "vitest";
import { encodeMarker, MARKERS } from "../../../src/backup/names.ts";
import { clusterId } from "../../../src/base/ids.ts";
import { connect, listBackups, Node, restoreSnapshot, withLock } from "../../../src/index.ts";
import { silent } from "../../../src/platform/log.ts";
import { REQUEST } from "../../../src/replica/recovery/requests.ts";
import { MAIN, quorate, start } from "../../support/cli.ts";
import { temporaryDir } from "../../support/directory.ts";
import { openNode } from "../../support/node.ts";
import { freeBlock } from "../../support/ports.ts";
import { processWarnings } from "../../support/warnings.ts";

test("refuses with a quorum, shows its plan, and recovers from the survivor through an empty replica", async () => {
  const [root, port] = [temporaryDir(), await freeBlock(3)];
  const peers = ["a", "b", "c"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const open = (name: string, dir: string) =>
    openNode({ name, peers, dir: join(root, dir), thread: name === "a", autopilot: { closeTimeoutMs: 0 } });
  const [a, ...others] = await Promise.all(peers.map(({ name }) => open(name, name)));
  await a!.ready();
  await a!.client().put("key", "kept");
  const recover = (peer: number, ...flags: string[]) => quorate(["recover", `127.0.0.1:${port + peer}`, ...flags]);
  expect(await recover(0)).toMatchObject({ code: 128, stderr: expect.stringContaining("the cluster has a quorum") });

  await Promise.all(others.map((node) => node.close()));
  const { code, stderr } = await recover(2);
  expect([code, stderr]).toEqual([2, expect.stringMatching(/\(give the peer address of a running replica\)\n$/)]);
  const empty = await open("b", "empty");
  await expect.poll(() => a!.isReady, { timeout: 60_000 }).toBe(false);
  const gone = ["--gone", peers[2]!.peerUrl];
  expect(await recover(1, "--dry-run")).toMatchObject({
    code: 128,
    stderr: expect.stringContaining(` recover ${peers[1]!.peerUrl} --dry-run ${gone.join(" ")}\``),
  });
  expect(await recover(1, "--gone", "")).toMatchObject({ code: 128, stderr: expect.stringContaining("empty") });
  const dryRun = await recover(1, "--dry-run", ...gone);
  expect(dryRun.stderr).toMatch(/^First run the old replicas again on their disks.*Recover only if/);
  const env = { KUBERNETES_SERVICE_HOST: "10.96.0.1" };
  const inPod = (...args: string[]) => quorate(args, { env });
  expect((await inPod("recover", `127.0.0.1:${port + 1}`, "--dry-run", ...gone)).stderr).toMatch(
    /StatefulSet.*Recover only if/,
  );
  expect((await inPod("get", "key", "--endpoints", `127.0.0.1:${port + 2}`)).stderr).toMatch(/StatefulSet.*recover/);
  expect(dryRun.stdout).toMatch(
    /^source: replica a, at revision 2, \d+ s old\nmay be lost: writes that had not reached a\nNothing was changed\n$/,
  );
  expect(a!.isReady).toBe(false);
  const result = JSON.parse((await recover(1, ...gone, "--lock-delay", "1s", "-w", "json")).stdout);
  expect(result).toMatchObject({ source: { kind: "replica", name: "a" }, generation: 2 });
  await empty.ready();
  const { kvs, header } = await empty.client().get("key");
  expect([kvs[0]?.text(), header.revision]).toEqual(["kept", result.revision]);
});

test("goes back through the target of a process without a port, only with --yes, and says how to undo that", {
  tags: ["nightly"],
}, async () => {
  const root = temporaryDir();
  const url = `file:${root}/target`;
  const node = await openNode({ dir: join(root, "data"), thread: true, backup: { url } });
  await expect.poll(() => listBackups(url), { timeout: 60_000 }).not.toEqual([]);
  const client = node.client();
  const { revision } = (await client.put("key", "kept")).header;
  await client.delete("key");
  const goTo = (moment: string | number, ...flags: string[]) =>
    quorate(["recover", url, "--to", `${moment}`, ...flags]);
  expect(await goTo(revision)).toMatchObject({ code: 128, stderr: expect.stringContaining("confirm with --yes") });
  expect(await goTo("09:30", "--yes")).toMatchObject({ code: 128, stderr: expect.stringContaining("with its zone") });
  expect((await goTo(revision, "--dry-run")).stdout).toMatch(
    new RegExp(
      `^source: backup \\S+, at revision ${revision}, from 2\\S+Z, .*\n.*\nUsers, passwords .* go back too\nNothing was changed\n$`,
    ),
  );
  expect(await client.getText("key")).toBeUndefined();
  expect((await goTo(revision, "--yes")).stdout).toContain(`again with --to ${revision + 1}\n`);
  expect(await client.getText("key")).toBe("kept");
});

test("an old directory that returns saves its last write, and `snapshot restore` reads that", {
  tags: ["nightly"],
}, async () => {
  const root = temporaryDir();
  const url = `file:${root}/target`;
  const options = { backup: { url, intervalMs: 3_600_000 }, autopilot: { closeTimeoutMs: 0 } };
  const open = (dir: string) => openNode({ ...options, dir: join(root, dir) });
  const old = await open("old");
  await expect.poll(() => listBackups(url), { timeout: 60_000 }).not.toEqual([]);
  const { revision } = (await old.client().put("key", "lost")).header;
  await old.close();
  // As after a crash before the upload.
  const later = (await listBackups(url)).filter((backup) => backup.revision === revision);
  for (const backup of later) rmSync(backup.url.slice("file:".length));
  await (await open("new")).recover();
  const warnings = processWarnings();
  await openNode({ ...options, dir: join(root, "old"), log: undefined });
  const name = `lost/g1-r${revision}.snap`;
  await expect.poll(() => warnings.join(), { timeout: 60_000 }).toContain(name);
  const dir = join(root, "lost-keys");
  expect(await quorate(["snapshot", "restore", `${url}/${name}`, "--data-dir", dir])).toMatchObject({ code: 0 });
  expect(await (await openNode({ dir })).client().getText("key")).toBe("lost");
});

test("after a restore of the volume, the commands of the guide save its data, and go on with the backups", {
  tags: ["nightly"],
}, async () => {
  const [root, port] = [temporaryDir(), await freeBlock(1)];
  const [url, endpoint, file] = [`file:${root}/target`, `127.0.0.1:${port}`, join(root, "restored.snap")];
  const backup = { url, intervalMs: 50 };
  // A close without a timeout does not seal, like a crash.
  const write = async (value: string, options: { readonly backup?: typeof backup }): Promise<Node> => {
    const node = await openNode({ dir: join(root, "data"), ...options, autopilot: { closeTimeoutMs: 0 } });
    const { revision } = (await node.client().put("key", value)).header;
    if (options.backup === undefined) return node;
    await expect.poll(async () => (await listBackups(url))[0]?.revision, { timeout: 60_000 }).toBe(revision);
    return node;
  };
  await (await write("old", {})).close();
  cpSync(join(root, "data"), join(root, "volume"), { recursive: true });
  await (await write("new", { backup })).close();

  const node = await openNode({ dir: join(root, "volume"), backup, thread: true, listenClientUrl: `ws://${endpoint}` });
  await expect.poll(() => node.status.reason, { timeout: 60_000 }).toContain(`run \`quorate recover ${url}\``);
  const status = await quorate(["status", "--endpoints", endpoint]);
  expect([status.code === 0, status.stdout + status.stderr]).toEqual([
    false,
    expect.stringContaining("restored-volumes"),
  ]);
  expect(await quorate(["snapshot", "save", file, "--endpoints", endpoint])).toMatchObject({ code: 0 });
  expect((await quorate(["recover", url])).stdout).toMatch(/^source: backup /);
  expect(await node.client().getText("key")).toBe("new");
  await restoreSnapshot({ file, dir: join(root, "saved") });
  expect(await (await openNode({ dir: join(root, "saved") })).client().getText("key")).toBe("old");
});

/**
 * Runs a copy of the directory until that has uploaded a write, and returns its fencing token. The original sees the uploads
 * only afterwards, as if it was cut off from the target. Otherwise the copy would be refused.
 */
async function drill(dir: string, url: string, revision: number): Promise<number> {
  const isUploaded = (at: string, least: number) =>
    expect.poll(async () => (await listBackups(at))[0]?.revision, { timeout: 60_000 }).toBeGreaterThanOrEqual(least);
  await isUploaded(url, revision);
  cpSync(dir, `${dir}-copy`, { recursive: true });
  const backup = { url: `${url}-copy`, intervalMs: 50 };
  await using copy = await Node.open({ dir: `${dir}-copy`, backup, autopilot: { closeTimeoutMs: 0 }, log: silent });
  const token = await withLock(copy.client(), "lock", (lock) => lock.fencingToken);
  await isUploaded(backup.url, (await copy.client().put("key", "copy")).header.revision);
  await copy.close();
  const target = url.slice("file:".length);
  cpSync(join(`${target}-copy`, "backups"), join(target, "backups"), { recursive: true });
  return token;
}

/** Runs the one command of the status that begins with these words. */
async function follow(status: string, words: string, root: string): Promise<void> {
  const [, command] = new RegExp(`\`[^\`]*quorate (${words} [^\`]*)\``).exec(status) ?? expect.fail(status);
  const args = command!.split(" ").map((arg) => (arg === "FILE" || arg === "NEW_DIR" ? join(root, arg) : arg));
  expect(await quorate(args)).toMatchObject({ code: 0 });
}

async function expectToServe(node: Node, value: string, token: number): Promise<void> {
  expect(await node.client().getText("key")).toBe(value);
  expect(await withLock(node.client(), "lock", (lock) => lock.fencingToken)).toBeGreaterThan(token);
}

test("an application that a copy has stopped keeps its own data with the commands of its status", {
  tags: ["nightly"],
}, async () => {
  const root = temporaryDir();
  const [dir, url] = [join(root, "data"), `file:${root}/target`];
  const node = await Node.open({ dir, name: "web", backup: { url, intervalMs: 50 }, log: silent });
  onTestFinished(() => node.close());
  const token = await drill(dir, url, (await node.client().put("key", "original")).header.revision);
  await expect.poll(() => node.status.reason, { timeout: 60_000 }).toContain("or a copy of them");
  const status = node.status.reason!;
  await expect(node.client().get("key", { timeoutMs: 500 })).rejects.toMatchObject({ code: "UNAVAILABLE" });
  await node.close();
  await follow(status, "snapshot save", root);
  await follow(status, "snapshot restore", root);
  // With a list of peers, the directory must have the replica's name.
  const peers = [{ name: "web", peerUrl: `ws://127.0.0.1:${await freeBlock(1)}` }];
  const restored = { dir: join(root, "NEW_DIR"), name: "web", peers, autopilot: true, backup: { url: `${url}-new` } };
  await expectToServe(await openNode(restored), "original", token);
});

test("`quorate server` that a copy has stopped prints the commands of both ways out", {
  tags: ["nightly"],
}, async () => {
  const [root, port] = [temporaryDir(), await freeBlock(1)];
  const [dir, url, endpoint] = [join(root, "data"), `file:${root}/target`, `ws://127.0.0.1:${port}`];
  const flags = ["--data-dir", dir, "--backup-url", url, "--backup-interval", "50ms", "--listen-client-urls", endpoint];
  const server = start(["server", ...flags]);
  await server.until(({ stderr }) => stderr.includes("ready:"));
  await using client = await connect({ endpoints: [endpoint] });
  const token = await drill(dir, url, (await client.put("key", "original")).header.revision);
  const printed = /^default \(voter\) the cluster has stopped.*\n/m;
  await server.until(({ stderr }) => printed.test(stderr));
  const [status] = printed.exec(server.stderr)!;
  expect(status).not.toContain("node.recover");

  await follow(status, "snapshot save", root);
  await follow(status, "snapshot restore", root);
  await expectToServe(await openNode({ dir: join(root, "NEW_DIR"), backup: { url: `${url}-new` } }), "original", token);

  await follow(status, "recover", root);
  await server.until(({ stderr }) => stderr.lastIndexOf("ready:") > stderr.indexOf(status));
  await using recovered = await connect({ endpoints: [endpoint] });
  const { kvs, header } = await recovered.get("key");
  // A fencing token is a revision. A lock would wait for the lock delay.
  expect([kvs[0]?.text(), header.revision > token]).toEqual(["copy", true]);
});

test.runIf(spawnSync("script", ["--version"]).stdout?.includes("util-linux"))(
  "on a terminal, it says what to stop, and asks as the guide shows",
  async () => {
    const url = `file:${temporaryDir()}`;
    const node = await openNode({ backup: { url } });
    await expect.poll(() => listBackups(url), { timeout: 60_000 }).not.toEqual([]);
    const { revision } = (await node.client().put("key", "1")).header;
    const command = `exec '${process.execPath}' '${MAIN}' recover '${url}' --to ${revision}`;
    const terminal = spawn("script", ["--quiet", "--flush", "--command", command, "/dev/null"]);
    onTestFinished(() => void terminal.kill("SIGKILL"));
    let output = "";
    for await (const data of terminal.stdout) {
      output += stripVTControlCharacters(String(data)).replaceAll("\r", "");
      if (output.includes("[y/N]")) break;
    }
    const [shown] = /^.*\[y\/N\]/m.exec(output) ?? [output];
    expect(readFileSync("docs/operations/backup-and-restore.md", "utf8")).toContain(`go back too\n${shown} y\n`);
  },
);

/** A target with one marker, and no replica that answers. */
function abandonedTarget(): string {
  const root = temporaryDir();
  const marker = { id: clusterId(1), peerId: clusterId(1), clusterToken: "test", generation: 1, revision: 1, time: 0 };
  mkdirSync(join(root, MARKERS));
  writeFileSync(join(root, MARKERS, "1"), encodeMarker(marker));
  return root;
}

test("Ctrl-C withdraws the request", async () => {
  const root = abandonedTarget();
  const command = start(["recover", `file:${root}`, "--to", "2", "--yes"]);
  await expect.poll(() => existsSync(join(root, REQUEST))).toBe(true);
  command.kill("SIGINT");
  expect(await command.ended).toMatchObject({ code: 5, stderr: expect.stringContaining("nothing was changed") });
  expect(existsSync(join(root, REQUEST))).toBe(false);
});

// Only root can give a file away.
test.runIf(process.geteuid?.() === 0)(
  "root writes nothing into the target or the directory of another user",
  async () => {
    const root = abandonedTarget();
    mkdirSync(join(root, "wal"));
    for (const name of [MARKERS, "wal"]) chownSync(join(root, name), 65534, 65534);
    for (const where of [[`file:${root}`], ["--data-dir", root]]) {
      const refusal = { code: 128, stderr: expect.stringContaining("sudo -u '#65534'") };
      expect(await quorate(["recover", ...where])).toMatchObject(refusal);
    }
    expect(existsSync(join(root, "recoveries"))).toBe(false);
  },
);

test("a replica with a peer address advises the backup URL", { tags: ["nightly"] }, async () => {
  const url = `file:${abandonedTarget()}`;
  const options = { listenPeerUrl: "ws://127.0.0.1:0", clusterToken: "test", autopilot: true, backup: { url } };
  await using node = await Node.open({ ...options, log: silent });
  await expect.poll(() => node.status.reason).toContain(`quorate recover ${url}`);
});

test.each([false, true])(
  "a sealed directory without its target names a command that needs no port (autopilot: %s)",
  async (autopilot) => {
    const root = temporaryDir();
    const dir = join(root, "data");
    {
      await using node = await Node.open({ dir, name: "mine", backup: { url: `file:${root}/target` } });
      await node.client().put("key", "kept");
    }
    const command = `quorate recover --data-dir ${dir}`;
    if (autopilot) {
      await using node = await Node.open({ dir, autopilot, log: silent });
      await expect.poll(() => node.status.reason).toContain(command);
    } else await expect(Node.open({ dir, log: silent })).rejects.toThrow(command);

    const recover = (...flags: string[]) => quorate(["recover", "--data-dir", dir, ...flags]);
    expect((await recover("--dry-run")).stdout).toMatch(
      /^source: replica mine.*\nmay be lost: nothing\nNothing was changed/,
    );
    const { revision } = JSON.parse((await recover("--lock-delay", "1ms", "-w", "json")).stdout);
    expect((await recover()).stderr).toContain("is not sealed");
    await using node = await Node.open({ dir, autopilot });
    expect(await node.client().getText("key")).toBe("kept");
    expect(await withLock(node.client(), "lock", (lock) => lock.fencingToken)).toBeGreaterThan(revision);
  },
);
