/**
 * No reader of the state makes its member run out of disk (docs/internals/design/memory.md#pinned-space). Complete
 * members on small volumes, in the simulator.
 * @module-tag slow
 */
import { describe, expect, onTestFinished, test } from "vitest";
import { BACKUPS } from "../../../src/backup/names.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import type { SnapshotStream } from "../../../src/client/snapshot.ts";
import type { SnapshotRequest } from "../../../src/protocol/requests.ts";
import type { SnapshotPartResult } from "../../../src/protocol/responses.ts";
import { Server } from "../../../src/server/server.ts";
import { SimulatedCluster, SimulatedWorld } from "../../../src/testing/index.ts";
import { backupsOf, withBackup } from "../../support/backup-scenario.ts";
import { failure } from "../../support/failure.ts";
import { setUp } from "../../support/replica-scenario.ts";
import { testSeed } from "../../support/seed.ts";

const MIB = 1 << 20;
/** Its disk quota, and its limit for pinned space, are 4 MiB. */
const VOLUME_BYTES = 24 * MIB;
const VALUE_BYTES = 64 << 10;
const ENDED = { code: "UNAVAILABLE", message: expect.stringContaining("must free the space") };

interface Writer {
  put(key: string, value: Uint8Array): Promise<unknown>;
}

async function readAll(snapshot: SnapshotStream): Promise<void> {
  while ((await snapshot.next()).done !== true) {}
}

async function fill(world: SimulatedWorld, client: Writer, bytes: number): Promise<void> {
  for (let i = 0; i < bytes / VALUE_BYTES; i++) await world.settle(client.put(`k${i}`, new Uint8Array(VALUE_BYTES)));
}

/** Overwrites one key, by default with 3 MB a second. Returns the first error, which must be `NO_SPACE`. */
async function overwrite(
  world: SimulatedWorld,
  client: Writer,
  bytes: number,
  pauseMs = 20,
): Promise<StoreError | undefined> {
  for (let i = 0; i < bytes / VALUE_BYTES; i++) {
    try {
      await world.settle(client.put("k0", new Uint8Array(VALUE_BYTES)));
    } catch (error) {
      if (StoreError.is(error, "NO_SPACE")) return error;
      expect.fail(String(error));
    }
    await world.runFor(pauseMs);
  }
  return undefined;
}

async function start(nodes: number, { volumeBytes = VOLUME_BYTES, quotaBackendBytes = 4 * MIB } = {}) {
  const world = new SimulatedWorld({ seed: testSeed() });
  // A revision that is compacted before its flush is never pinned.
  const cluster = new SimulatedCluster(world, { nodes, server: { quotaBackendBytes, flushIntervalMs: 20 } });
  for (const name of cluster.names) {
    world.host(name).volumeBytes = volumeBytes;
    cluster.start(name);
  }
  onTestFinished(() => {
    for (const name of cluster.names) cluster.kill(name, "process");
    expect(cluster.failures).toEqual([]);
  });
  expect(await cluster.ready()).toBe(true);
  const client = await world.settle(cluster.client("app"));
  await fill(world, client, 0.75 * quotaBackendBytes);
  return { world, cluster, client, raftHost: cluster.server(cluster.leader!)!.raftHost };
}

describe("a client's snapshot", () => {
  test("ends before the volume is full, and no write is rejected", async () => {
    const { world, client, raftHost } = await start(1);
    const snapshot = client.snapshot();
    await world.settle(snapshot.next());
    expect(await overwrite(world, client, 1.5 * VOLUME_BYTES)).toBeUndefined();
    expect(await failure(world.settle(readAll(snapshot)))).toMatchObject(ENDED);
    expect(raftHost.pinned.bytes).toBe(0);
    await world.settle(readAll(client.snapshot()));
  });

  test("goes on if the volume has room, whatever the quota is", async () => {
    const { world, client } = await start(1, { volumeBytes: 1_000 * MIB });
    const snapshot = client.snapshot();
    await world.settle(snapshot.next());
    expect(await overwrite(world, client, 20 * MIB)).toBeUndefined();
    await world.settle(readAll(snapshot));
  });

  test("also ends if it pins records of the database, which are then freed without further writes", async () => {
    const { world, client, raftHost } = await start(1);
    const snapshot = client.snapshot();
    await world.settle(snapshot.next());
    const other = await world.settle(raftHost.snapshot());
    // The value log holds no keys.
    const key = "k".repeat(VALUE_BYTES);
    for (let i = 0; i < 100; i++) await world.settle(client.put(key, ""));
    expect(await failure(world.settle(readAll(snapshot)))).toMatchObject(ENDED);
    await world.runFor(5_000);
    expect(raftHost.pinned.isOverLimit).toBe(true);
    await other.close();
    expect(await world.until(() => raftHost.pinned.bytes === 0, 5_000)).toBe(true);
  });
});

describe("on a volume that other files have nearly filled", () => {
  /** Its limit for pinned space is 33 MiB, and less than that is free. */
  async function besideOtherFiles() {
    const c = await start(1, { volumeBytes: 200 * MIB });
    c.world.host(c.cluster.leader!).disk.volumeBytes = 32 * MIB;
    return c;
  }

  test("a client's snapshot ends in time, and no write is rejected", async () => {
    const { world, client } = await besideOtherFiles();
    const snapshot = client.snapshot();
    await world.settle(snapshot.next());
    expect(await overwrite(world, client, 32 * MIB)).toBeUndefined();
    expect(await failure(world.settle(readAll(snapshot)))).toMatchObject(ENDED);
    await world.settle(readAll(client.snapshot()));
  });

  test("writes yield to several readers that the cluster needs, and go on after them", async () => {
    const { world, client, raftHost } = await besideOtherFiles();
    const backup = await world.settle(raftHost.snapshot({ kind: "backup" }));
    const follower = await world.settle(raftHost.snapshot({ kind: "follower" }));
    expect((await overwrite(world, client, 32 * MIB))?.message).toContain("several snapshots have nearly filled");
    await world.runFor(5_000);
    expect(raftHost.machine.alarms.noSpace).toBe(true);
    await Promise.all([backup.close(), follower.close()]);
    expect(await world.until(() => !raftHost.machine.alarms.noSpace, 5_000)).toBe(true);
    expect(await overwrite(world, client, MIB)).toBeUndefined();
  });
});

describe("a follower's snapshot", () => {
  /** A follower that needs a snapshot has begun to receive it, and its disk stalls. */
  async function stalled() {
    // The receiver and the connection buffer 4 MiB.
    const c = await start(3, { volumeBytes: 36 * MIB, quotaBackendBytes: 6 * MIB });
    const { world, cluster, client, raftHost } = c;
    const slow = cluster.names.find((name) => name !== cluster.leader)!;
    const { id } = cluster.server(slow)!;
    cluster.kill(slow, "process");
    await overwrite(world, client, 6 * MIB);
    await world.runFor(2_000);
    cluster.start(slow);
    expect(await world.until(() => raftHost.snapshotChunksOf(id) > 0, 10_000)).toBe(true);
    cluster.stallDisk(slow, true);
    const other = cluster.names.find((name) => name !== cluster.leader && name !== slow)!;
    return { ...c, slow, other };
  }

  test("goes on, while writes are rejected with the reason, and no new reader is admitted", async () => {
    const { world, cluster, client, raftHost, slow, other } = await stalled();
    const write = (name: string) => {
      const request = { kind: "put", key: Uint8Array.of(1), value: new Uint8Array(VALUE_BYTES) } as const;
      return world.settle(cluster.server(name)!.handle(request, { timeoutMs: 5_000 }));
    };
    // These writes never pass the leader's own check.
    const untilRejected = async (): Promise<void> => {
      for (let bytes = 0; bytes < 36 * MIB; bytes += VALUE_BYTES) await write(other);
    };
    expect(await failure(untilRejected())).toMatchObject({
      code: "NO_SPACE",
      message: expect.stringContaining("while it sends a snapshot"),
    });
    expect((await failure(write(cluster.leader!))).message).toContain("the snapshot for a follower keeps");
    const opened = cluster.server(cluster.leader!)!.handle({ kind: "snapshot" }, { timeoutMs: 5_000 });
    expect(await failure(world.settle(opened))).toMatchObject(ENDED);

    cluster.stallDisk(slow, false);
    expect(await world.until(() => raftHost.metrics().snapshotsSent === 1, 1_000)).toBe(true);
    expect(await world.until(() => !raftHost.machine.alarms.noSpace, 5_000)).toBe(true);
    expect(await overwrite(world, client, MIB)).toBeUndefined();
  });

  test("ends if it makes no progress, so that writes go on", async () => {
    const { world, client, raftHost } = await stalled();
    expect(await overwrite(world, client, 36 * MIB, 0)).toBeDefined();
    expect(await world.until(() => !raftHost.machine.alarms.noSpace, 20_000)).toBe(true);
    expect(await overwrite(world, client, MIB)).toBeUndefined();
  });

  test("begins only when the pinned space is freed", async () => {
    const { world, cluster, client, raftHost } = await start(3);
    const away = cluster.names.find((name) => name !== cluster.leader)!;
    cluster.kill(away, "process");
    const reader = await world.settle(raftHost.snapshot({ kind: "backup" }));
    await overwrite(world, client, VOLUME_BYTES);
    cluster.start(away);
    await world.runFor(10_000);
    // The leader's log begins after the follower's last entry, so only a snapshot can help the follower.
    const needsSnapshot = () => cluster.server(away)!.raftHost.lastEntry.index + 1 < raftHost.metrics().firstIndex;
    expect(needsSnapshot()).toBe(true);
    await reader.close();
    expect(await world.until(() => !needsSnapshot(), 10_000)).toBe(true);
    expect(await world.until(() => raftHost.metrics().snapshotsSent === 1, 1_000)).toBe(true);
  });
});

describe("a member that crashes while a snapshot rejects writes", () => {
  test.each([
    ["starts again", 1],
    ["stays down", 3],
  ])("leaves no alarm if it %s, although less than a tenth is free", async (_, nodes) => {
    const { world, cluster, client, raftHost } = await start(nodes);
    await fill(world, client, 3.625 * MIB);
    await world.settle(raftHost.snapshot({ kind: "backup" }));
    expect((await overwrite(world, client, VOLUME_BYTES))?.message).toContain("when it has ended");
    await world.runFor(1_000);
    const crashed = cluster.leader!;
    cluster.kill(crashed, "process");
    if (nodes === 1) cluster.start(crashed);
    await world.runFor(40_000);
    expect(cluster.server(cluster.leader!)!.alarms()).toEqual([]);
  });
});

describe("a store without a data directory", () => {
  async function inMemory() {
    const world = new SimulatedWorld({ seed: testSeed() });
    // Its memory quota is 8 MiB, and its limit for pinned space 4 MiB.
    const process = { ...world.host("a").boot(), memoryLimitBytes: 128 * MIB, isDiskInMemory: true };
    const server = await world.settle(
      Server.open(process, { name: "a", bootstrap: { kind: "alone" }, flushIntervalMs: 20 }),
    );
    onTestFinished(() => world.host("a").kill("process"));
    const put = (key: string, value: Uint8Array) =>
      server.handle({ kind: "put", key: encodeUtf8(key), value }, { timeoutMs: 5_000 });
    await fill(world, { put }, 3 * MIB);
    return { world, server, client: { put } };
  }

  test("ends a client's snapshot, rejects no write, and advises more memory", async () => {
    const { world, server, client } = await inMemory();
    const ask = (request: SnapshotRequest) => world.settle(server.handle(request, { timeoutMs: 5_000 }));
    const { session } = (await ask({ kind: "snapshot" })).result as SnapshotPartResult;
    expect(await overwrite(world, client, 16 * MIB)).toBeUndefined();
    const error = await failure(ask({ kind: "snapshot", session, part: 1 }));
    expect(error).toMatchObject(ENDED);
    expect(error.message).toContain("memory limit");
    expect(server.raftHost.pinned.bytes).toBe(0);
  });

  test("rejects writes while a backup pins too much, and advises more memory", async () => {
    const { world, server, client } = await inMemory();
    const reader = await world.settle(server.raftHost.snapshot({ kind: "backup" }));
    expect((await overwrite(world, client, 16 * MIB))?.message).toMatch(/a backup keeps.*memory limit/);
    await world.runFor(1_000);
    await reader.close();
    expect(await world.until(() => server.alarms().length === 0, 5_000)).toBe(true);
    expect(await overwrite(world, client, MIB)).toBeUndefined();
  });
});

describe("the automatic backup", () => {
  /** One replica, whose next check of the target finds no snapshot. */
  async function withoutSnapshot(liveBytes: number) {
    const rig = setUp(testSeed(), withBackup());
    const { world, replicas } = rig;
    world.host("a").volumeBytes = VOLUME_BYTES;
    await rig.start(["a"]);
    await rig.ready(10_000);
    const { client, autopilot } = replicas.get("a");
    await fill(world, client, liveBytes);
    await world.runFor(10_000);
    const { objects } = world.backupTarget;
    for (const name of objects.keys()) if (name.startsWith(BACKUPS)) objects.delete(name);
    const hasSnapshot = (): boolean => backupsOf(rig).some(({ log }) => log === undefined);
    return { ...rig, client, raftHost: autopilot.member!.raftHost, hasSnapshot };
  }

  test("goes on while writes are rejected with the reason, and afterwards even a nearly full store takes writes", async () => {
    const { world, replicas, client, raftHost, until, hasSnapshot } = await withoutSnapshot(3.625 * MIB);
    replicas.snapshotChunkMs = 1_000;
    await until(() => replicas.snapshotUploads > 0, 120_000);
    expect((await overwrite(world, client, VOLUME_BYTES))?.message).toContain("the upload of a backup keeps");
    await until(hasSnapshot, 120_000);
    await until(() => !raftHost.machine.alarms.noSpace, 5_000);
    await world.settle(client.put("a", "1"));
    expect(replicas.failures).toEqual([]);
  });

  test("rejects no write while the records leave room for what it pins", async () => {
    const { world, replicas, client, raftHost, until, hasSnapshot } = await withoutSnapshot(MIB);
    replicas.snapshotChunkMs = 5_000;
    await until(() => replicas.snapshotUploads > 0, 120_000);
    while (!raftHost.pinned.isOverLimit && !hasSnapshot()) {
      expect(await overwrite(world, client, MIB)).toBeUndefined();
      await world.settle(raftHost.flush());
      await world.settle(client.compact(raftHost.machine.revision));
      await world.runFor(1_000);
    }
    expect(await overwrite(world, client, MIB / 4)).toBeUndefined();
    expect(hasSnapshot()).toBe(false);
  });

  test("does not yield to writes that would soon be rejected because of it", async () => {
    const { world, replicas, client, hasSnapshot } = await withoutSnapshot(3.5 * MIB);
    replicas.snapshotChunkMs = 1;
    expect(await world.until(() => replicas.snapshotUploads > 0, 120_000)).toBe(true);
    const burst: Writer = { put: (key, value) => Promise.all([1, 2, 3, 4].map(() => client.put(key, value))) };
    expect(await overwrite(world, burst, VOLUME_BYTES / 4, 5)).toBeUndefined();
    expect(hasSnapshot()).toBe(true);
  });

  test("waits until the pinned space is freed", async () => {
    const { world, client, raftHost, until, hasSnapshot } = await withoutSnapshot(MIB);
    const reader = await world.settle(raftHost.snapshot());
    await overwrite(world, client, 12 * MIB);
    await world.runFor(120_000);
    expect(hasSnapshot()).toBe(false);
    await reader.close();
    await until(hasSnapshot, 5_000);
  });
});
