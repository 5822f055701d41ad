/**
 * Automatic backups of real members, to a directory.
 * @module-tag slow
 */
import { cpSync, existsSync, readdirSync, renameSync, rmSync, statSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { EMPTY, encodeUtf8 } from "../../src/base/bytes.ts";
import { StoreError } from "../../src/base/errors.ts";
import { openMember } from "../../src/embed/member.ts";
import { saveStoppedSnapshot } from "../../src/embed/stopped-snapshot.ts";
import {
  listBackups,
  Node,
  type NodeOptions,
  restoreSnapshot,
  saveSnapshot,
  snapshotStatus,
  withLock,
} from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { fileTarget } from "../../src/platform/node/targets/file.ts";
import { budget } from "../support/budget.ts";
import { temporaryDir } from "../support/directory.ts";
import { openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";

const POLL = { timeout: 60_000 };

async function backedUp(node: Node, url: string, value: string): Promise<number> {
  const { revision } = (await node.client().put("key", value)).header;
  await expect.poll(async () => (await listBackups(url))[0]?.revision, POLL).toBe(revision);
  return revision;
}

test("a single member backs up by itself, and a URL restores the newest backup or an older one", async () => {
  const root = temporaryDir();
  const url = `file:${root}/target`;
  await using node = await Node.open({ dir: join(root, "data"), backup: { url, intervalMs: 50 } });
  const first = await backedUp(node, url, "1");
  const second = await backedUp(node, url, "2");
  expect((await node.client().stats()).members).toMatchObject([{ backupUrl: url }]);
  await node.close();
  expect(await snapshotStatus(url)).toMatchObject({ revision: second });
  const older = (await listBackups(url)).find(({ revision }) => revision === first)!;
  for (const [file, value] of [
    [url, "2"],
    [older.url, "1"],
  ] as const) {
    await restoreSnapshot({ file, dir: join(root, value) });
    await using restored = await Node.open({ dir: join(root, value) });
    expect(await restored.client().getText("key")).toBe(value);
  }

  await expect(snapshotStatus(`file:${root}/nothing`)).rejects.toThrow("there is no backup");

  for (const folder of ["backups", "generations"]) writeFileSync(join(root, "target", folder, ".DS_Store"), "");
  expect(await snapshotStatus(url)).toMatchObject({ revision: second });
  writeFileSync(join(root, "target/backups/format-3"), "");
  for (const read of [listBackups, snapshotStatus]) {
    await expect(read(url)).rejects.toMatchObject({ code: "FORMAT_TOO_NEW" });
  }
});

test("a restore goes around a corrupt snapshot and names it, but never takes an older state instead", async () => {
  const root = temporaryDir();
  const url = `file:${root}/target`;
  const namesOf = async (kind: string) =>
    (await listBackups(url)).map((each) => each.url.slice(url.length + 1)).filter((name) => name.endsWith(kind));
  const restore = (dir: string, file = url) => restoreSnapshot({ file, dir: join(root, dir) });
  const node = await openNode({ backup: { url, intervalMs: 50 } });
  await backedUp(node, url, "old");
  // This much log causes a second snapshot.
  for (let i = 0; i < 5; i++) await node.client().put("large", new Uint8Array(1_000_000));
  await expect.poll(() => namesOf(".snap"), POLL).toHaveLength(2);
  const { revision } = (await node.client().put("key", "new")).header;
  await node.close();
  const [snapshot] = await namesOf(".snap");
  const [seal] = await namesOf(".log");
  truncateSync(join(root, "target", snapshot!), 100);

  expect(await restore("newest")).toMatchObject({ snapshot: { revision }, corrupt: [snapshot] });
  expect(await (await openNode({ dir: join(root, "newest") })).client().getText("key")).toBe("new");
  expect(await restore("named", `${url}/${seal}`)).toMatchObject({ snapshot: { revision }, corrupt: [snapshot] });
  const rejection = { code: "SNAPSHOT_CORRUPT", message: expect.stringContaining(snapshot!) };
  await expect(snapshotStatus(url)).rejects.toMatchObject(rejection);

  // Now only the corrupt snapshot leads to the newest state.
  const large = (await namesOf(".log")).find((name) => statSync(join(root, "target", name)).size > 1_000_000);
  rmSync(join(root, "target", large!));
  await expect(restore("older")).rejects.toMatchObject(rejection);
  await expect(restore("older")).rejects.toThrow("choose that with --to");
});

test.each([false, true])("one process on a disposable disk keeps its data (thread: %s)", async (thread) => {
  const root = temporaryDir();
  for (let start = 0; start < 3; start++) {
    await using node = await Node.open({ dir: join(root, `${start}`), thread, backup: { url: `file:${root}/target` } });
    expect((await node.client().put("key", "")).header.revision).toBe(2 + start);
  }
});

test.each(budget([true], [false, true]))("after a crash, it waits for recover() (thread: %s)", async (thread) => {
  const root = temporaryDir();
  const url = `file:${root}/target`;
  await using first = await Node.open({ backup: { url, intervalMs: 50 } });
  const revision = await backedUp(first, url, "1");
  // To the copy, the first member has crashed.
  cpSync(`${root}/target`, `${root}/copy`, { recursive: true });
  await using node = await Node.open({ dir: join(root, "data"), thread, backup: { url: `file:${root}/copy` } });
  expect(node.status).toMatchObject({ isReady: false, reason: expect.stringContaining("has not stopped cleanly") });
  expect(await node.recover({ lockDelayMs: 0 })).toMatchObject({ source: { kind: "backup", revision }, generation: 2 });
  expect(node.isReady).toBe(true);
  expect(await node.client().getText("key")).toBe("1");
});

test.each(["the directory", "its files"])(
  "a member leaves no marker behind after a delete of %s and the target",
  async (what) => {
    const root = temporaryDir();
    const [dir, target] = [join(root, "data"), join(root, "target")];
    // With this interval, no upload follows the first snapshot and the object that says that it was verified.
    const options = { dir, backup: { url: `file:${target}`, intervalMs: 600_000 }, log: silent };
    await using first = await Node.open(options);
    await first.client().put("key", "1");
    await expect.poll(() => listBackups(options.backup.url), POLL).toHaveLength(2);
    const paths = what === "its files" ? readdirSync(dir).map((name) => join(dir, name)) : [dir];
    for (const path of [...paths, target]) rmSync(path, { recursive: true });
    await first.close();
    expect(existsSync(join(target, "generations"))).toBe(false);
    expect(await first.closed).toMatchObject({ code: "DISK_FAILED", message: expect.stringContaining("deleted") });

    await using second = await Node.open(options);
    await second.ready();
    expect(await second.client().getText("key")).toBeUndefined();
  },
);

test.each(["a clean stop", "a crash"])(
  "the advice for a directory that is corrupt after %s ends with the data",
  { tags: ["nightly"] },
  async (how) => {
    const root = temporaryDir();
    const [original, copy] = [join(root, "original"), join(root, "copy")];
    const open = (at: string) =>
      Node.open({ dir: join(at, "data"), backup: { url: `file:${at}/target` }, log: silent });
    await using first = await open(original);
    await backedUp(first, `file:${original}/target`, "1");
    if (how === "a clean stop") await first.close();
    cpSync(join(original, "target"), join(copy, "target"), { recursive: true });
    await first.close();
    cpSync(join(original, "data"), join(copy, "data"), { recursive: true });
    truncateSync(join(copy, "data/tail"), 0);
    await expect(open(copy)).rejects.toMatchObject({
      code: "WAL_CORRUPT",
      message: expect.stringMatching(/move its directory away.*start the replica again.*backup target.*recover/),
    });

    renameSync(join(copy, "data"), join(copy, "corrupt"));
    await using second = await open(copy);
    if (how === "a crash") {
      expect(second.status.reason).toContain("has not stopped cleanly");
      await second.recover({ lockDelayMs: 0 });
    }
    await second.ready();
    expect(await second.client().getText("key")).toBe("1");
  },
);

test("a process with its own target and no port goes back with recover({ to })", async () => {
  const root = temporaryDir();
  const target = fileTarget(root);
  await using node = await Node.open({ log: silent, backup: { target, intervalMs: 50 } });
  const good = await backedUp(node, `file:${root}`, "good");
  await node.client().put("key", "bad");
  await expect(node.recover({ to: -1 })).rejects.toThrow("a revision, or a time");
  await expect(node.recover({ to: new Date(0).toISOString() })).rejects.toThrow("do not go back that far");
  expect(await node.recover({ to: good })).toMatchObject({ source: { revision: good }, undoRevision: good + 1 });
  expect(await node.client().getText("key")).toBe("good");
});

test("the directory of a crashed member gives a snapshot with the writes that only its WAL has", async () => {
  const root = temporaryDir();
  const [dir, file] = [join(root, "data"), join(root, "rescue.snap")];
  const member = await openMember({ dir }, { log: silent });
  const put = (i: number) =>
    member.handle({ kind: "put", key: encodeUtf8(`${i}`), value: EMPTY }, { timeoutMs: 60_000 });
  for (let round = 0; round < 10; round++) await Promise.all(Array.from({ length: 1_000 }, (_, i) => put(i)));
  const { revision } = member.raftHost.machine;
  member.fail(new StoreError("INTERNAL"));
  await member.stopped;
  await saveStoppedSnapshot(dir, file);
  expect(await snapshotStatus(file)).toMatchObject({ revision });
});

test("a sealed directory gives a snapshot, and stays sealed", async () => {
  const root = temporaryDir();
  const [dir, file, restored] = [join(root, "data"), join(root, "rescue.snap"), join(root, "restored")];
  const backup = { url: `file:${root}/target` };
  {
    await using node = await Node.open({ dir, backup });
    await node.client().put("key", "1");
  }
  await saveStoppedSnapshot(dir, file);
  await restoreSnapshot({ file, dir: restored });
  await expect(Node.open({ dir, log: silent })).rejects.toMatchObject({ code: "DATA_DIR_MISMATCH" });
  for (const options of [{ dir: restored }, { dir, backup }]) {
    await using node = await Node.open(options);
    expect((await node.client().put("key", "2", { prevKv: true })).prevKv?.text()).toBe("1");
  }
  expect(await snapshotStatus(backup.url)).toMatchObject({ revision: 3 });
});

test("a restore does not make a lease from before a recovery renewable again", async () => {
  const root = temporaryDir();
  const [file, dir] = [join(root, "backup.snap"), join(root, "restored")];
  await using node = await Node.open({ backup: { url: `file:${root}/target`, intervalMs: 50 } });
  const lost = await node.client().lease.grant(600);
  // A restore keeps only leases with one plain key renewable.
  await node.client().put("lost", "", { lease: lost.id });
  await node.recover({ to: await backedUp(node, `file:${root}/target`, "1"), lockDelayMs: 0 });
  const live = await node.client().lease.grant(600);
  await node.client().put("live", "", { lease: live.id });
  await saveSnapshot(node.client(), file);
  await restoreSnapshot({ file, dir });
  await using restored = await Node.open({ dir });
  const { lease } = restored.client();
  await expect(lease.keepAliveOnce(lost.id)).rejects.toMatchObject({ code: "LEASE_NOT_FOUND" });
  const { header } = await lease.keepAliveOnce(live.id);
  // The term begins again, so the id must be new.
  expect(header.clusterId).not.toBe(live.header.clusterId);
});

test("a restored cluster does not start with the old URL, and starts with a new one", async () => {
  const root = temporaryDir();
  const [url, dir] = [`file:${root}/target`, join(root, "restored")];
  await using first = await Node.open({ backup: { url, intervalMs: 50 } });
  await backedUp(first, url, "1");
  await restoreSnapshot({ file: url, dir });
  const rejection = { code: "BAD_CONFIG", message: expect.stringContaining("a backup URL of its own") };
  await expect(Node.open({ dir, log: silent, backup: { url } })).rejects.toMatchObject(rejection);
  await using restored = await Node.open({ dir, backup: { url: `file:${root}/new` } });
  expect(await restored.client().getText("key")).toBe("1");
});

test.each([false, true])("a stop says so if its writes are in no backup (thread: %s)", async (thread) => {
  const root = temporaryDir();
  const backup = { url: `file:${root}/volume/target` };
  // The stop tries to upload until its time is up.
  const options = { dir: join(root, "data"), thread, log: silent, backup, autopilot: { closeTimeoutMs: 500 } };
  const node = await Node.open(options);
  await node.ready();
  await expect.poll(() => listBackups(backup.url), POLL).not.toEqual([]);
  renameSync(`${root}/volume`, `${root}/unmounted`);
  writeFileSync(`${root}/volume`, "");
  await node.client().put("key", "1");
  await node.close();
  expect(await node.closed).toMatchObject({ code: "BACKUP_INCOMPLETE" });
  // Without a seal, the next start waits for the target. The write is only on the disk.
  rmSync(`${root}/volume`);
  renameSync(`${root}/unmounted`, `${root}/volume`);
  await using next = await Node.open(options);
  expect(await next.client().getText("key")).toBe("1");
});

test("a seal and a recovery go on with the data of a member that has started from a checkpoint", {
  tags: ["nightly"],
}, async () => {
  const root = temporaryDir();
  const messages: string[] = [];
  const record = (_: object, message: string): void => void messages.push(message);
  const member = { dir: join(root, "data"), log: { ...silent, info: record, warn: record } };
  const options = { ...member, backup: { url: `file:${root}/target` } };
  const count = async (node: Node) => (await node.client().get("", { prefix: true, countOnly: true })).count;
  let keys = 0;
  {
    await using node = await Node.open(member);
    while (keys < 12_000) await Promise.all(Array.from({ length: 500 }, () => node.client().put(`${keys++}`, "")));
  }
  for (let generation = 1; generation <= 2; generation++) {
    await using node = await Node.open(options);
    await node.client().put(`${keys++}`, "");
    expect(await count(node)).toBe(keys);
  }
  expect(messages).toContain("loaded the key index from a checkpoint");
  // Without its target, only a recovery can go on with the sealed data.
  await using node = await Node.open({ ...member, autopilot: true });
  expect(await node.recover({ lockDelayMs: 0 })).toMatchObject({ source: { kind: "replica" }, generation: 3 });
  expect(await count(node)).toBe(keys);
  expect(messages.filter((message) => message.includes("stale"))).toEqual([]);
});

const post = (node: Node, path: string, body: object, authorization = "") =>
  fetch(`${node.clientUrl!.replace("ws:", "http:")}/v3/${path}`, {
    method: "POST",
    body: JSON.stringify(body),
    headers: { authorization },
  });
const statusWith = async (token: string, node: Node) => (await post(node, "kv/range", { key: "a2V5" }, token)).status;

/** Enables authentication, and returns a token of root. */
async function rootToken(node: Node): Promise<string> {
  const own = node.client();
  await own.request({ kind: "userAdd", name: "root", password: "password" });
  await own.request({ kind: "userGrantRole", name: "root", role: "root" });
  await own.request({ kind: "authEnable" });
  return (await own.request({ kind: "authenticate", name: "root", password: "password" })).result.token;
}

test("with a secret, a token outlives a seal, but not a recovery, which may lose its user", {
  tags: ["nightly"],
}, async () => {
  const root = temporaryDir();
  const open = (target: string) =>
    openNode({ secret: "secret", backup: { url: `file:${root}/${target}`, intervalMs: 50 } });
  const first = await open("target");
  const token = await rootToken(first);
  await backedUp(first, `file:${root}/target`, "1");
  cpSync(`${root}/target`, `${root}/copy`, { recursive: true });
  await first.close();
  const [next, recovered] = [await open("target"), await open("copy")];
  await recovered.recover();
  expect([await statusWith(token, next), await statusWith(token, recovered)]).toEqual([200, 401]);
});

test("without a secret, a token outlives a seal in the data directory, and the backups alone cannot verify it", async () => {
  const root = temporaryDir();
  const open = async (dir: string | undefined): Promise<Node> => {
    const node = await openNode({ dir, backup: { url: `file:${root}/target`, intervalMs: 50 } });
    await node.client().get("key");
    return node;
  };
  const first = await open(`${root}/data`);
  const token = await rootToken(first);
  await first.close();
  const next = await open(`${root}/data`);
  expect(await statusWith(token, next)).toBe(200);
  await next.close();
  expect(await statusWith(token, await open(undefined))).toBe(401);
});

test("a second restore of one backup gives no fencing token again", { tags: ["nightly"] }, async () => {
  const root = temporaryDir();
  const url = `file:${root}/target`;
  await using node = await Node.open({ backup: { url, intervalMs: 50 } });
  await backedUp(node, url, "1");
  const tokens: number[] = [];
  for (const dir of [join(root, "first"), join(root, "second")]) {
    await restoreSnapshot({ file: url, dir });
    await using restored = await Node.open({ dir });
    for (let i = 0; i < 2; i++) tokens.push(await withLock(restored.client(), "lock", (lock) => lock.fencingToken));
  }
  expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => a - b));
});

test.each<NodeOptions>([
  { autopilot: false },
  { listenPeerUrl: "ws://127.0.0.1:0" },
  { advertisePeerUrl: "ws://127.0.0.1:1" },
  { name: "a", peers: [{ name: "a", peerUrl: "ws://127.0.0.1:0" }], thread: true },
  { join: { endpoints: "127.0.0.1:1" } },
])("backup needs the autopilot, which %j does not have", async (options) => {
  const root = temporaryDir();
  const opening = openNode({ ...options, dir: join(root, "data"), backup: { url: `file:${root}/target` } });
  const message = expect.stringMatching(/backup.*needs the autopilot.*snapshot save/);
  await expect(opening).rejects.toMatchObject({ code: "BAD_CONFIG", message });
  expect(readdirSync(root)).toEqual([]);
});

test.each(["one at a time", "all at once"])("fixed peers turn the autopilot and backup on, %s", async (how) => {
  const root = temporaryDir();
  const url = `file:${root}/target`;
  const port = await freeBlock(3);
  const peers = ["a", "b", "c"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const open = (name: string, more?: NodeOptions) =>
    openNode({ name, peers, clusterToken: "own", dir: join(root, name), log: silent, ...more });
  const openAll = (more?: NodeOptions) => Promise.all(peers.map(({ name }) => open(name, more)));
  const both = { autopilot: true, backup: { url, intervalMs: 50 } };
  let nodes = await openAll();
  await nodes[0]!.client().put("old", "kept", { timeoutMs: POLL.timeout });
  const ids = nodes.map(({ id }) => id);

  if (how === "all at once") {
    await Promise.all(nodes.map((node) => node.close({ transferLeadership: false })));
    nodes = await openAll(both);
  } else {
    for (const [i, { name }] of peers.entries()) {
      await nodes[i]!.close();
      nodes[i] = await open(name, both);
      await nodes[i].ready();
    }
  }
  await Promise.all(nodes.map((node) => node.ready()));
  expect(nodes.map(({ id, role }) => [id, role])).toEqual(ids.map((id) => [id, "voter"]));
  const revision = await backedUp(nodes[0]!, url, "1");
  await Promise.all(nodes.map((node) => node.close()));
  expect((await listBackups(url))[0]).toMatchObject({ revision, isSealed: true });
  await restoreSnapshot({ file: url, dir: join(root, "restored") });
  expect(await (await openNode({ dir: join(root, "restored") })).client().getText("old")).toBe("kept");
});

test("replicas with a peer address refuse a relative path, which would give each a target of its own", async () => {
  const options = { listenPeerUrl: "ws://127.0.0.1:0", autopilot: true, backup: { url: "file:backups" } };
  await expect(Node.open(options)).rejects.toThrow("all replicas need the same backup target");
});

test.each<[unknown, string]>([
  [{}, "either url or target"],
  ["s3://id:hunter2@bucket", "must be an object, such as { url }"],
  [{ url: "file:x", keepLast: 0 }, "keepLast"],
  [{ target: {} }, "a backup target"],
])("the option %j is rejected", async (backup, why) => {
  const rejection = { code: "BAD_CONFIG", message: expect.stringContaining(why) };
  await expect(Node.open({ backup } as NodeOptions)).rejects.toMatchObject(rejection);
});
