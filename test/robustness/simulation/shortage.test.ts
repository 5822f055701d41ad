/**
 * A replica without room for the data harms no other one. The mutants "pilot-room-*" break these rules.
 *
 * @module-tag nightly
 */
import { describe, expect, test } from "vitest";
import { Observer } from "../../../src/autopilot/observer.ts";
import { memberId } from "../../../src/base/ids.ts";
import { withoutLock } from "../../../src/platform/disk.ts";
import { readCluster } from "../../../src/replica/directory.ts";
import { withBackup } from "../../support/backup-scenario.ts";
import {
  FOUR,
  followersOf,
  type Rig,
  setUp,
  started,
  statusOf,
  THREE,
  withSettings,
} from "../../support/replica-scenario.ts";

const MIB = 1 << 20;
/** With these, the disk quota and the memory quota are 4 MiB, which is their minimum. */
const SMALL = { volume: { volumeBytes: 24 * MIB }, "memory limit": { memoryLimitBytes: 100 * MIB } };

/** Writes this many MiB. Long keys take as much memory as disk. */
async function fill({ world, replicas }: Rig, mebibytes: number): Promise<void> {
  const { client } = replicas.get(replicas.leader!);
  for (let i = 0; i < 16 * mebibytes; i++) await world.settle(client.put(`${i}`.padEnd(MIB / 16, "k"), ""));
  await world.runFor(2_000);
}

/** Leaves only this much of the volume to a running replica, as if another file took the rest. */
function crowd({ world }: Rig, host: string, bytes: number | undefined): void {
  world.host(host).disk.volumeBytes = bytes;
}

const failedCopies = ({ warnings }: Rig, host: string): number =>
  warnings.filter((line) => line.startsWith(`${host}: rejected a snapshot`)).length;
const namesIn = ({ world }: Rig, host: string, path: string) => world.settle(world.host(host).disk.list(path));

describe.each(Object.entries(SMALL))("with a small %s", (what, limits) => {
  test.each([0, 2])("a replica gets no copy, is never ready, and says why (%i standbys)", async (standbys) => {
    const rig = await started(1, THREE, withSettings({ standbys }));
    const { world, replicas, stateOf } = rig;
    await fill(rig, 5);
    Object.assign(world.host("small"), limits);
    await rig.start(["small"]);
    const hasTakenPart = (): boolean =>
      stateOf("small").isReady || replicas.get("small").autopilot.member !== undefined;
    expect(await world.until(hasTakenPart, 40_000)).toBe(false);
    expect(stateOf("small").reason).toContain(`the ${what} of this replica is too small`);
    expect(statusOf(rig).pending).toBe("small has no room for the data");

    // Neither a voter that is lost nor one that closes is replaced by it.
    const [lost] = followersOf(rig);
    rig.wipe(lost!);
    expect(await world.until(hasTakenPart, 10_000)).toBe(false);
    await rig.start(["large"]);
    await rig.until(() => replicas.voters.includes("large"), 5_000);
    await rig.close("large");
    expect(hasTakenPart()).toBe(false);
    await rig.put("small", "2");

    // It joins by itself once the data fits.
    const { client } = replicas.get(replicas.leader!);
    await world.settle(client.delete("", { prefix: true }));
    await world.settle(client.compact((await rig.put("small", "3")).header.revision));
    await rig.until(() => replicas.voters.includes("small") && replicas.areReady, 30_000);
  });

  test.each([
    { liveMib: 2, retention: undefined, joins: true },
    { liveMib: 2, retention: "1h", joins: false },
    { liveMib: 5, retention: undefined, joins: false },
  ])("history yields to a replica only if that lets it join: %j", async ({ liveMib, retention, joins }) => {
    const rig = await started(1, THREE, ({ platform }) => ({
      autopilot: platform,
      autoCompactionRetention: retention,
    }));
    const { world, replicas, stateOf } = rig;
    await fill(rig, liveMib + 3);
    await world.settle(replicas.get("a").client.delete("", { prefix: true }));
    await fill(rig, liveMib);
    Object.assign(world.host("small"), limits);
    await rig.start(["small"]);
    expect(await world.until(() => stateOf("small").role === "standby", 30_000)).toBe(joins);
    const { compactRevision } = replicas.get("a").autopilot.member!.raftHost.machine;
    expect(compactRevision > 0).toBe(joins);
    expect(replicas.failures).toEqual([]);
  });

  test.each([undefined, "1h"])("a replica that only tombstones keep out asks for a write (%s)", async (retention) => {
    const rig = await started(1, THREE, ({ platform }) => ({
      autopilot: platform,
      autoCompactionRetention: retention,
    }));
    const { world, replicas, stateOf } = rig;
    const { client } = replicas.get("a");
    const compactIfNeeded = async ({ header }: { readonly header: { readonly revision: number } }): Promise<void> => {
      if (retention !== undefined) await world.settle(client.compact(header.revision));
    };
    await fill(rig, 5);
    Object.assign(world.host("small"), limits);
    await rig.start(["small"]);
    await rig.until(() => stateOf("small").reason?.includes("too small") === true, 5_000);
    await compactIfNeeded(await world.settle(client.delete("", { prefix: true })));
    expect(await world.until(() => stateOf("small").isReady, 10_000)).toBe(false);
    expect(stateOf("small").reason).toMatch(/^only the tombstones .* any write of a key lets it in/);
    expect(statusOf(rig).pending).toMatch(/^small has no room for the tombstones .* until the next write$/);

    await compactIfNeeded(await rig.put("a", "2"));
    await rig.until(() => stateOf("small").role === "standby" && stateOf("small").isReady, 10_000);
  });

  test("a replica that is as small as the others joins a store that is above its quota", async () => {
    const rig = setUp(2, withBackup());
    const { world, replicas } = rig;
    await rig.start(THREE);
    await rig.until(() => replicas.areReady && replicas.voters.length === 3, 5_000);
    await fill(rig, 5);
    await world.settle(Promise.all(THREE.map((host) => replicas.close(host))));
    for (const host of FOUR) Object.assign(world.host(host), limits);
    await rig.start(THREE);
    await rig.until(() => replicas.areReady && replicas.voters.length === 3, 15_000);
    await rig.start(["d"]);
    await rig.until(() => rig.stateOf("d").role === "standby" && replicas.areReady, 5_000);
  });

  test("the members seal the data if they close all the same, so a rollback loses nothing", async () => {
    const rig = await started(3, THREE, withBackup());
    const { world, replicas } = rig;
    await fill(rig, 5);
    Object.assign(world.host("small"), limits);
    await rig.start(["small"]);
    await world.runFor(1_000);
    replicas.withoutTarget.add("small");
    await rig.put("a", "last");
    const closedAt = world.clock.now();
    await world.settle(Promise.all(THREE.map((host) => replicas.close(host))), 30_000);
    // A failed handover also ends with a seal, but only after 15 seconds.
    expect(world.clock.now() - closedAt, "within Docker's grace period").toBeLessThan(10_000);
    replicas.kill("small");
    await rig.start(["d"]);
    await rig.ready(15_000);
    expect(await rig.get("d")).toBe("last");
    expect(replicas.failures).toEqual([]);
  });
});

describe.each(Object.entries(SMALL))("at the limit of a small %s, under load", (_, limits) => {
  /** Three replicas whose live data takes three quarters of the quota. One key is overwritten with 1 MB a second. */
  async function loaded() {
    const rig = setUp(11, withBackup());
    const { world, replicas } = rig;
    for (const host of FOUR) Object.assign(world.host(host), limits);
    await rig.start(THREE);
    await rig.until(() => replicas.areReady && replicas.voters.length === 3, 5_000);
    await fill(rig, 3);
    const leader = replicas.leader!;
    const { raftHost } = replicas.get(leader).autopilot.member!;
    async function write(seconds: number): Promise<void> {
      for (let i = 0; i < 20 * seconds; i++) {
        await rig.put(leader, "v".repeat(50_000));
        await world.runFor(50);
      }
    }
    return { rig, raftHost, write };
  }

  test("a replica joins with one snapshot, although its disk is slow", async () => {
    const { rig, raftHost, write } = await loaded();
    await write(2);
    const before = raftHost.metrics().snapshotsSent;
    await rig.start(["d"]);
    await rig.until(() => rig.replicas.get("d").autopilot.member !== undefined, 5_000);
    rig.world.host("d").disk.stall(3_000);
    await write(6);
    expect(rig.stateOf("d")).toMatchObject({ isReady: true, role: "standby" });
    expect(raftHost.metrics().snapshotsSent - before).toBe(1);
    expect(rig.replicas.failures).toEqual([]);
  });

  test("the leader retains a shorter log for a slow follower", async () => {
    const { rig, raftHost, write } = await loaded();
    rig.world.host(followersOf(rig)[0]!).disk.stall(true);
    const sizes = [];
    for (let second = 0; second < 8; second++) {
      await write(1);
      const log = raftHost.entriesAfter(raftHost.metrics().firstIndex - 1);
      sizes.push(log.reduce((sum, { data }) => sum + data.length, 0));
    }
    expect(Math.max(...sizes)).toBeGreaterThan(2 * MIB);
    expect(Math.max(...sizes)).toBeLessThan(5 * MIB);
  });
});

describe("with a full disk", () => {
  test("a replica backs off, lets the others go first, is never ready, and joins when it has room", async () => {
    const rig = await started(4, THREE);
    const { world, stateOf } = rig;
    await fill(rig, 2);
    await rig.start(["full"]);
    crowd(rig, "full", MIB);
    await rig.until(() => failedCopies(rig, "full") > 0, 2_000);
    await rig.start(["d"]);
    await rig.until(() => stateOf("d").role === "standby" && stateOf("d").isReady, 2_000);
    const { removedMembers } = rig.replicas.get("d").autopilot.member!.raftHost.machine;
    const isFlapping = (): boolean => failedCopies(rig, "full") > 8 || removedMembers.size > 8;
    expect(await world.until(() => stateOf("full").isReady || isFlapping(), 120_000)).toBe(false);
    expect(stateOf("full").reason).toMatch(
      /^the disk is full, so this replica has no room for a copy of the data\. Free/,
    );
    crowd(rig, "full", undefined);
    await rig.until(() => stateOf("full").role === "standby" && stateOf("full").isReady, 300_000);
    expect(rig.replicas.failures).toEqual([]);
  });

  test("a replica is not ready as a spare either", async () => {
    const rig = await started(5, THREE, withSettings({ standbys: 1 }));
    await fill(rig, 2);
    await rig.start(["full"]);
    crowd(rig, "full", MIB);
    await rig.until(() => failedCopies(rig, "full") > 0, 2_000);
    await rig.start(["d"]);
    expect(await rig.world.until(() => rig.stateOf("full").isReady, 30_000)).toBe(false);
    expect(rig.stateOf("d").isReady).toBe(true);
  });

  test("a learner whose copies keep failing for another reason is stalled, and blocks nobody", async () => {
    const rig = await started(6, THREE);
    const { world, stateOf } = rig;
    await fill(rig, 2);
    const { disk } = world.host("bad");
    disk.onStep = (what, path) => {
      if (what.startsWith("begin") && /^state-\d+\.part$/.test(path) && what.includes("batch"))
        disk.failNextWrite("DISK_FAILED", path);
    };
    await rig.start(["bad"]);
    await rig.until(() => failedCopies(rig, "bad") > 0, 2_000);
    await rig.start(["d"]);
    await rig.until(() => stateOf("d").role === "standby" && stateOf("d").isReady, 10_000);
    await rig.until(
      () => statusOf(rig).steps.some(({ reason }) => reason.includes("bad has made no progress")),
      30_000,
    );
    expect(failedCopies(rig, "bad")).toBeLessThanOrEqual(8);
  });
});

test("a large copy that starts again is not stalled, but the end of a failed one is no progress", () => {
  const observer = new Observer(1_000);
  const members = [{ id: memberId(2), name: "b", peerUrls: [], clientUrls: [], isLearner: true }];
  const sizeOn = () => ({ diskBytes: 0, memoryBytes: 0, heapBytes: 0 });
  const stalledMs = [100, 200, 0, 0, 1, 2, 2].map((snapshotChunks, second) => {
    const sight = { now: 1_000 * second, self: memberId(1), members, reports: [], isConnectedTo: () => true };
    observer.record(sight);
    const progressOf = () => ({ match: 0, snapshotChunks });
    return observer.observe({ ...sight, since: 0, commit: 9, removed: new Set(), sizeOn, progressOf }).members[0]!
      .stalledMs;
  });
  expect(stalledMs).toEqual([0, 0, 1_000, 2_000, 0, 0, 1_000]);
});

describe("the old copy in removed/", () => {
  /** A voter stops, and is swapped. It will move its data aside at its next start. */
  async function swapped(seed: number) {
    const rig = await started(seed, FOUR);
    await fill(rig, 2);
    const host = followersOf(rig)[0]!;
    await rig.close(host);
    const { disk } = rig.world.host(host);
    disk.volumeBytes = 1_000 * MIB;
    const usedBytes = disk.volumeBytes - (await rig.world.settle(disk.freeBytes()));
    return { rig, host, disk, usedBytes };
  }

  test("is kept while there is room", async () => {
    const { rig, host } = await swapped(7);
    await rig.start([host]);
    await rig.until(() => rig.stateOf(host).role === "standby", 5_000);
    expect(await namesIn(rig, host, "removed")).toContain("wal");
  });

  test("is deleted if it takes the room of the new copy", async () => {
    const { rig, host, usedBytes } = await swapped(7);
    await rig.start([host]);
    crowd(rig, host, usedBytes + MIB);
    await rig.until(() => rig.stateOf(host).role === "standby" && rig.stateOf(host).isReady, 5_000);
    expect(await namesIn(rig, host, "removed")).toEqual([]);
  });

  test("is deleted if a member stops with a full disk, so that the next start has room", async () => {
    const { rig, host, disk } = await swapped(7);
    await rig.start([host]);
    await rig.until(() => rig.stateOf(host).role === "standby", 5_000);
    disk.failNextWrite("DISK_FULL", "wal");
    await rig.put(rig.replicas.leader!, "2");
    await rig.until(() => rig.replicas.failures.length > 0, 5_000);
    expect(await namesIn(rig, host, "removed")).toEqual([]);
  });

  test("is kept and named if it is of another generation, also when the empty learner is removed", async () => {
    const rig = await started(8, THREE, withBackup());
    const { world, replicas, stateOf } = rig;
    await fill(rig, 2);
    await world.runFor(10_000);
    await rig.put("a", "in no backup");
    for (const host of THREE) replicas.kill(host);
    await rig.start(["d"]);
    await world.settle(replicas.get("d").autopilot.recover({}), 120_000);
    const { disk } = world.host("a");
    disk.volumeBytes = 1_000 * MIB;
    const usedBytes = disk.volumeBytes - (await world.settle(disk.freeBytes()));
    await rig.start(["a"]);
    crowd(rig, "a", usedBytes + MIB);
    expect(await world.until(() => stateOf("a").role === "standby", 40_000)).toBe(false);
    expect(stateOf("a").reason).toMatch(/the disk is full.*old data in removed\//);
    expect(await world.settle(readCluster(withoutLock(disk, "removed")))).toMatchObject({ generation: 1 });
  });
});
