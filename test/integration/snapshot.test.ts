/**
 * Backups through the library: saved from a member, restored into new directories, opened again.
 *
 * @module-tag slow
 */
import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, test } from "vitest";
import { prng, randomInt } from "../../src/base/prng.ts";
import type { Client } from "../../src/client/client.ts";
import { Node } from "../../src/embed/node.ts";
import { restoreSnapshot, saveSnapshot, snapshotStatus } from "../../src/embed/snapshot.ts";
import { temporaryDir } from "../support/directory.ts";
import { outcome } from "../support/failure.ts";
import { GrpcClient } from "../support/grpc-client.ts";
import { openClient, openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";
import { testSeed } from "../support/seed.ts";

const seed = testSeed();

async function open(options: Parameters<typeof Node.open>[0] = {}): Promise<{ node: Node; client: Client }> {
  const node = await openNode(options);
  return { node, client: node.client() };
}

/** Writes keys with history, a deleted key and a lease, and compacts a little. */
async function fill(client: Client): Promise<{ lease: bigint }> {
  for (let i = 0; i < 50; i++) await client.put(`k${i % 20}`, `value ${i} ${"x".repeat(i * 40)}`);
  await client.delete("k7");
  const { id } = await client.lease.grant(5_000);
  await client.put("leased", "1", { lease: id });
  await client.compact(10);
  return { lease: id };
}

test("restoring a single member keeps the keys, resets the lease to its full TTL, and bumps the revision", async () => {
  const root = temporaryDir();
  const { node, client } = await open();
  const { lease } = await fill(client);
  const before = await client.get("", { prefix: true });
  const file = join(root, "a.snap");
  const progress: number[] = [];
  const saved = await saveSnapshot(client, file, { onProgress: (bytes, about) => void progress.push(bytes / about) });
  expect(saved).toEqual(await snapshotStatus(file));
  expect(saved).toMatchObject({ revision: before.header.revision, memberId: node.id, compactRevision: 10 });
  expect(saved.bytes).toBe((await readFile(file)).length);
  expect(progress.length).toBeGreaterThan(0);
  expect(Math.max(...progress)).toBeLessThanOrEqual(1);
  expect(await readdir(root)).toEqual(["a.snap"]);

  const dir = join(root, "restored");
  const ticks = (Date.now() - Date.UTC(2026, 0)) * 100;
  const restored = await restoreSnapshot({ file, dir });
  expect(restored.revision).toBeGreaterThanOrEqual(ticks);
  expect(restored.revision).toBeLessThan(1e14);
  const again = await open({ dir });
  expect(again.node.id).toBe(restored.memberId);
  const after = await again.client.get("", { prefix: true });
  expect(after.kvs).toEqual(before.kvs);
  expect(after.header.revision).toBe(restored.revision);
  expect(after.header.clusterId).not.toBe(before.header.clusterId);
  // The old member does not belong to the new cluster.
  expect((await again.client.members.list()).members.map(({ id }) => id)).toEqual([restored.memberId]);

  const { ttl, grantedTtl, keys } = await again.client.lease.timeToLive(lease as never, { keys: true });
  expect(grantedTtl).toBe(5_000);
  expect(ttl).toBeGreaterThan(4_990);
  expect(keys.map((key) => Buffer.from(key).toString())).toEqual(["leased"]);
  await again.client.lease.revoke(lease as never);
  expect((await again.client.get("leased")).kvs).toEqual([]);

  // A watch from any revision of the old history fails with COMPACTED.
  for (const startRevision of [11, before.header.revision, before.header.revision + 500, restored.revision - 1]) {
    await using watch = again.client.watch("", { prefix: true, startRevision });
    await expect(watch.next()).rejects.toMatchObject({
      code: "COMPACTED",
      details: { compactRevision: restored.revision },
    });
  }
  expect(await outcome(again.client.get("k1", { revision: before.header.revision }))).toBe("COMPACTED");
  expect((await again.client.put("new", "1")).revision).toBe(restored.revision + 2);
});

test("with a bump of 0 the revision and its history are the old ones", async () => {
  const root = temporaryDir();
  const { client } = await open();
  await fill(client);
  const file = join(root, "a.snap");
  const { revision } = await saveSnapshot(client, file);
  const hash = await client.hashKv("");
  const then = await client.get("", { prefix: true, revision: 30 });
  // Later writes are not in the snapshot.
  await client.put("later", "1");

  const dir = join(root, "restored");
  await restoreSnapshot({ file, dir, bumpRevision: 0 });
  const again = await open({ dir });
  expect((await again.client.get("", { prefix: true, revision: 30 })).kvs).toEqual(then.kvs);
  expect(await again.client.hashKv("")).toMatchObject({ hash: hash.hash, hashRevision: revision, compactRevision: 10 });
  await using watch = again.client.watch("k7", { startRevision: 11 });
  expect((await watch.next()).value?.events.map(({ type }) => type)).toEqual(["put", "put", "delete"]);
  expect((await again.client.put("later", "2")).revision).toBe(revision + 1);
});

test("three members restored from one file are one cluster, and agree", async () => {
  const root = temporaryDir();
  const { client } = await open();
  await fill(client);
  const file = join(root, "a.snap");
  const saved = await saveSnapshot(client, file);
  const port = await freeBlock(3);
  const peers = ["n1", "n2", "n3"].map((name, i) => ({ name, peerUrl: `ws://127.0.0.1:${port + i}` }));
  const clusterToken = "after the fire";
  for (const { name } of peers) {
    const { revision } = await restoreSnapshot({
      file,
      dir: join(root, name),
      name,
      peers,
      clusterToken,
      bumpRevision: 500,
    });
    expect(revision).toBe(saved.revision + 500);
  }
  // Restored members do not wait for each other: two are a quorum.
  const listenClientUrl = "ws://127.0.0.1:0";
  const start = (name: string) => open({ name, peers, clusterToken, dir: join(root, name), listenClientUrl });
  const two = [await start("n1"), await start("n2")];
  expect((await two[0]!.client.put("while two", "1", { timeoutMs: 20_000 })).revision).toBe(saved.revision + 501);
  const nodes = [...two, await start("n3")].map(({ node }) => node);
  const near = await openClient({ endpoints: nodes.map(({ clientUrl }) => clientUrl!) });
  await near.put("all three", "1", { timeoutMs: 20_000 });
  const before = await client.get("", { prefix: true });
  for (const node of nodes) {
    const { kvs } = await node.client().get("", { prefix: true, timeoutMs: 20_000 });
    expect(kvs.filter(({ modRevision }) => modRevision <= saved.revision)).toEqual(before.kvs);
  }
  const asked = nodes.map(({ clientUrl }) => near.status(clientUrl!));
  const states = await Promise.all(asked);
  const hashes = new Set(states.map((s) => `${s.raftAppliedIndex} ${s.stateHash}`));
  expect(new Set(states.map((s) => s.raftAppliedIndex)).size).toBe(hashes.size);
  const kv = await Promise.all(
    nodes.map(({ clientUrl }) => near.hashKv(clientUrl!, { revision: saved.revision + 502 })),
  );
  expect(new Set(kv.map(({ hash }) => hash)).size).toBe(1);

  // With the old token the member's directory is another cluster's.
  expect(await outcome(Node.open({ name: "n1", peers, dir: join(root, "n1"), clusterToken: "another" }))).toMatch(
    /DATA_DIR_MISMATCH|DATA_DIR_IN_USE/,
  );
});

test("a watch of an etcd client fails after a restore, although the snapshot shows no change of its key", async () => {
  const root = temporaryDir();
  const [file, dir] = [join(root, "a.snap"), join(root, "dir")];
  const { client } = await open();
  const { revision } = await client.put("quiet", "1");
  await saveSnapshot(client, file);
  await client.put("quiet", "lost");
  await restoreSnapshot({ file, dir, bumpRevision: 1_000, markCompacted: true });
  const restored = await open({ dir });
  using grpc = new GrpcClient(new URL(restored.node.clientUrl!).host);
  const stream = grpc.stream("/etcdserverpb.Watch/Watch", ["WatchRequest", "WatchResponse"]);
  stream.write({ create_request: { key: btoa("quiet"), start_revision: revision + 2 } });
  const responses = stream[Symbol.asyncIterator]();
  expect((await responses.next()).value).toMatchObject({ created: true });
  await restored.client.put("quiet", "2");
  expect((await responses.next()).value).toMatchObject({ canceled: true, compact_revision: String(revision + 1_000) });
});

test("a failed restore changes nothing", async () => {
  const root = temporaryDir();
  const { client } = await open();
  await fill(client);
  const file = join(root, "a.snap");
  await saveSnapshot(client, file);
  const dir = join(root, "dir");
  const one = { name: "n1", peerUrl: "ws://127.0.0.1:1" };
  expect(await outcome(restoreSnapshot({ file: join(root, "absent"), dir }))).toBe("DISK_FAILED");
  for (const bumpRevision of [-1, 0.5, Number.NaN, 2 ** 53]) {
    expect(await outcome(restoreSnapshot({ file, dir, bumpRevision })), String(bumpRevision)).toBe("BAD_CONFIG");
  }
  expect(await outcome(restoreSnapshot({ file, dir, bumpRevision: 0, markCompacted: true }))).toBe("BAD_CONFIG");
  expect(await outcome(restoreSnapshot({ file, dir, bumpRevision: 5, markCompacted: false }))).toBe("BAD_CONFIG");
  expect(await outcome(restoreSnapshot({ file, dir, name: "n2", peers: [one], clusterToken: "t" }))).toBe("BAD_CONFIG");
  expect(await outcome(restoreSnapshot({ file, dir, name: "n1", peers: [one] }))).toBe("BAD_CONFIG");
  expect(await readdir(root)).toEqual(["a.snap"]);

  await mkdir(dir);
  await writeFile(join(dir, "notes.txt"), "mine");
  expect(await outcome(restoreSnapshot({ file, dir }))).toBe("DATA_DIR_NOT_EMPTY");
  expect(await readdir(dir)).toEqual(["notes.txt"]);
  const lives = join(root, "lives");
  await (await Node.open({ dir: lives })).close();
  const names = await readdir(lives);
  expect(await outcome(restoreSnapshot({ file, dir: lives }))).toBe("DATA_DIR_NOT_EMPTY");
  expect(await readdir(lives)).toEqual(names);
});

test("rejects the old cluster's ids, because members of both clusters could meet", async () => {
  const root = temporaryDir();
  const peers: { name: string; peerUrl: string }[] = [];
  for (const name of ["n1", "n2"]) peers.push({ name, peerUrl: `ws://127.0.0.1:${await freeBlock(1)}` });
  const [{ client }] = await Promise.all([
    open({ name: "n1", peers, clusterToken: "first" }),
    open({ name: "n2", peers, clusterToken: "first" }),
  ]);
  await client.put("a", "1");
  const file = join(root, "a.snap");
  await saveSnapshot(client, file);
  const dir = join(root, "n1");
  expect(await outcome(restoreSnapshot({ file, dir, name: "n1", peers, clusterToken: "first" }))).toBe("BAD_CONFIG");
  expect(await outcome(restoreSnapshot({ file, dir, name: "n1", peers, clusterToken: "second" }))).toBe("done");
});

test(`a truncated, corrupt or foreign file fails with a specific error and creates nothing (seed ${seed})`, async () => {
  const root = temporaryDir();
  const { client } = await open();
  await fill(client);
  const file = join(root, "a.snap");
  await saveSnapshot(client, file);
  const whole = await readFile(file);
  const spoilt = join(root, "spoilt.snap");
  const dir = join(root, "dir");
  const random = prng(seed);
  const cuts = [0, 1, 7, 8, 12, 40, whole.length - 33, whole.length - 32, whole.length - 1];
  for (let i = 0; i < 40; i++) cuts.push(randomInt(random, 0, whole.length - 1));
  for (const cut of cuts) {
    await writeFile(spoilt, whole.subarray(0, cut));
    expect(await outcome(snapshotStatus(spoilt)), `cut at ${cut}`).toBe("SNAPSHOT_CORRUPT");
  }
  for (let i = 0; i < 120; i++) {
    const at = i < 60 ? i : randomInt(random, 0, whole.length - 1);
    const bytes = Buffer.from(whole);
    bytes[at]! ^= 1 << randomInt(random, 0, 7);
    await writeFile(spoilt, bytes);
    expect(await outcome(snapshotStatus(spoilt)), `flipped at ${at}`).toBe("SNAPSHOT_CORRUPT");
    if (i % 10 === 0) {
      expect(await outcome(restoreSnapshot({ file: spoilt, dir }))).toBe("SNAPSHOT_CORRUPT");
    }
  }
  await writeFile(spoilt, Buffer.concat([whole, whole]));
  expect(await outcome(snapshotStatus(spoilt))).toBe("SNAPSHOT_CORRUPT");
  await writeFile(spoilt, "PK\x03\x04 something else altogether, and long enough to be a head and a digest");
  await expect(snapshotStatus(spoilt)).rejects.toMatchObject({
    code: "SNAPSHOT_CORRUPT",
    message: "quorate: the snapshot cannot be used: it is not a quorate snapshot",
  });
  expect(await readdir(root)).toEqual(["a.snap", "spoilt.snap"]);
});

test("an interrupted save keeps the previous file", async () => {
  const root = temporaryDir();
  const { node, client } = await open({ listenClientUrl: "ws://127.0.0.1:0" });
  await fill(client);
  const file = join(root, "a.snap");
  await saveSnapshot(client, file);
  const before = await readFile(file);
  for (let i = 0; i < 60; i++) await client.put(`big${i}`, `${"y".repeat(30_000)}${i}`);

  const far = await openClient({ endpoints: [node.clientUrl!] });
  const stop = new AbortController();
  const aborted = saveSnapshot(far, file, { signal: stop.signal, onProgress: () => stop.abort() });
  expect(await outcome(aborted)).toBe("CANCELLED");
  expect(await readFile(file)).toEqual(before);
  expect(await outcome(saveSnapshot(far, join(root, "no", "such", "dir.snap")))).toBe("DISK_FAILED");
  const lost = saveSnapshot(far, file, { onProgress: () => void far.close() });
  expect(await outcome(lost)).toBe("CANCELLED");
  expect(await readFile(file)).toEqual(before);
  expect(await readdir(root)).toEqual(["a.snap"]);

  const third = await openClient({ endpoints: [node.clientUrl!] });
  const stopped = saveSnapshot(third, file, { onProgress: () => void node.close({ transferLeadership: false }) });
  expect(await outcome(stopped)).toMatch(/^(CONNECTION_LOST|STOPPED)$/);
  expect(await readFile(file)).toEqual(before);
  expect(await readdir(root)).toEqual(["a.snap"]);
});
