/**
 * A start after a clean stop, the owner of a backup target, and the end of a shutdown, on virtual time
 * (docs/internals/design/backups.md#restart-in-place).
 */
import { describe, expect, test } from "vitest";
import { BACKUPS, MARKERS, nameOf, positionOf } from "../../../src/backup/names.ts";
import { messageOf } from "../../../src/base/errors.ts";
import { NO_CLUSTER } from "../../../src/base/ids.ts";
import { acquireLock } from "../../../src/concurrency/locks/lock.ts";
import type { BackupTarget } from "../../../src/platform/backup-target.ts";
import { readCluster, writeCluster } from "../../../src/replica/directory.ts";
import { recoverDirectory } from "../../../src/replica/recovery/recover.ts";
import { MemoryTarget } from "../../../src/testing/memory-target.ts";
import { backupsOf, INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { budget } from "../../support/budget.ts";
import { FIVE, followersOf, partition, type Rig, setUp, started, THREE } from "../../support/replica-scenario.ts";
import { listOf, peerUrlOf, type ReplicaOptions } from "../../support/simulated-replicas.ts";

const LARGE = "large".repeat(10_000);
const hostsOf = ({ replicas }: Rig) => [...replicas.running.keys()];
const closeAll = (rig: Rig, limitMs = 2_000) =>
  rig.world.settle(Promise.all(hostsOf(rig).map((host) => rig.replicas.close(host))), limitMs);
const killAll = (rig: Rig) => hostsOf(rig).map((host) => rig.replicas.kill(host, "power loss"));
const memberOf = ({ replicas }: Rig, host: string) => replicas.get(host).autopilot.member!;
const filesOf = ({ world }: Rig, host: string) => world.settle(world.host(host).disk.list(""));
const markersOf = ({ world }: Rig) => [...world.backupTarget.objects.keys()].filter((name) => name.startsWith(MARKERS));
const copyDisk = ({ world }: Rig, from: string, to: string) => world.host(from).disk.checkpoint()(world.host(to).disk);
const serving = (rig: Rig) => hostsOf(rig).filter((host) => rig.stateOf(host).isReady);
const asList = (names: readonly string[]) => (): ReplicaOptions => ({ peers: listOf(names), backup: {} });

async function whole(rig: Rig, limitMs = 3_000): Promise<void> {
  const voters = hostsOf(rig).length >= 3 ? 3 : 1;
  await rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === voters, limitMs);
}

/** A cluster with a large value, which is only in the value log, after a clean stop. */
async function stopped(seed: number, hosts: readonly string[], options: Parameters<typeof setUp>[1] = withBackup()) {
  const rig = setUp(seed, options);
  await rig.start(hosts);
  await whole(rig);
  await rig.world.settle(rig.replicas.get("a").client.put("large", LARGE));
  await rig.put("a", "1");
  await closeAll(rig);
  return rig;
}

async function expectAgreement(rig: Rig, value: string): Promise<void> {
  await rig.put(hostsOf(rig)[0]!, value);
  await rig.world.runFor(500);
  expect(new Set(hostsOf(rig).map((host) => memberOf(rig, host).status().stateHash)).size).toBe(1);
  for (const host of hostsOf(rig)) {
    const { kvs } = await rig.world.settle(rig.replicas.get(host).client.get("large", { serializable: true }));
    expect([kvs[0]?.text() === LARGE, await rig.get(host)]).toEqual([true, value]);
  }
  expect(rig.replicas.failures).toEqual([]);
}

/** The world's target, with a list of the backups that were moved and of the prefixes that were listed. */
function observed({ world }: Rig) {
  const inner = world.backupTarget.through(world.clock);
  const [moved, listed]: [string[], string[]] = [[], []];
  const note = (name: string): string => {
    if (name.startsWith(BACKUPS)) moved.push(name);
    return name;
  };
  const target: BackupTarget = {
    ...inner,
    put: (name, chunks, signal) => inner.put(note(name), chunks, signal),
    get: (name, signal) => inner.get(note(name), signal),
    list(prefix, signal) {
      listed.push(prefix);
      return inner.list(prefix, signal);
    },
  };
  return { moved, listed, options: { backup: { target, intervalMs: INTERVAL_MS } } };
}

async function expectNoCopy(rig: Rig, hosts = hostsOf(rig)): Promise<void> {
  for (const host of hosts) expect((await filesOf(rig, host)).join(), host).not.toMatch(/removed|state-[2-9]|claim/);
}

/** The name of the state database changes with each snapshot that a member gets. */
const statesOf = (rig: Rig, hosts: readonly string[]) =>
  Promise.all(
    hosts.map(async (host) => (await filesOf(rig, host)).filter((name) => /^(state|removed|claim)/.test(name))),
  );

describe("a restart with the disks", () => {
  test("copies nothing although a follower is slower than the upload of the seal", async () => {
    const rig = await started(2, THREE, withBackup());
    await rig.put("a", "1");
    await rig.world.runFor(3 * INTERVAL_MS);
    const before = await statesOf(rig, THREE);
    const { disk } = rig.world.host(THREE.find((host) => host !== rig.replicas.leader)!);
    disk.stall(true);
    rig.world.clock.after(500, () => disk.stall(false));
    await closeAll(rig);
    await rig.start(THREE);
    await whole(rig);
    expect(await statesOf(rig, THREE)).toEqual(before);
  });

  test.each<[string, readonly string[], Parameters<typeof setUp>[1]]>([
    ["one replica", ["a"], withBackup()],
    ["three", THREE, withBackup()],
    ...budget<[string, readonly string[], Parameters<typeof setUp>[1]][]>([], [["five", FIVE, withBackup()]]),
    ["a list", THREE, asList(THREE)],
  ])("of %s copies nothing, and moves only small log objects, ten times", async (_, hosts, options) => {
    const rig = await stopped(1, hosts, options);
    const before = await statesOf(rig, hosts);
    for (let restart = 0; restart < 10; restart++) {
      const { moved, listed, options } = observed(rig);
      const seal = backupsOf(rig)[0]!;
      expect(seal.log?.bytes).toBeLessThan(restart === 0 ? LARGE.length + 2_000 : 2_000);
      await rig.start(hosts, options);
      await whole(rig, 1_000);
      await rig.world.runFor(3 * INTERVAL_MS);
      const [first, ...later] = moved;
      expect([first, listed.includes(MARKERS)]).toEqual([nameOf(seal), false]);
      // Each member that connects causes at most one upload, which is read back.
      expect(later.length).toBeLessThanOrEqual(2 * (hosts.length - 1));
      for (const name of later) expect(positionOf(name)!.log?.bytes).toBeLessThan(2_000);
      await expectAgreement(rig, `restart ${restart}`);
      await closeAll(rig);
    }
    expect(await statesOf(rig, hosts)).toEqual(before);
    expect(rig.warnings.filter((line) => !/not connected|rejected/.test(line))).toEqual([]);
  });

  test("one after the other copies nothing either, although the first has gone on alone", async () => {
    const rig = await stopped(2, THREE);
    const before = await statesOf(rig, THREE);
    for (const host of THREE) {
      await rig.start([host]);
      await rig.ready();
      await rig.put(host, host);
      await rig.world.runFor(3 * INTERVAL_MS);
    }
    await whole(rig);
    await expectAgreement(rig, "2");
    expect(await statesOf(rig, THREE)).toEqual(before);
  });

  test("uploads the first write, and the data if the upload of the seal is missing", async () => {
    const rig = await stopped(3, ["a"]);
    await rig.start(["a"]);
    const { header } = await rig.put("a", "2");
    await rig.until(() => backupsOf(rig)[0]!.revision === header.revision, INTERVAL_MS + 1_100);
    await closeAll(rig);
    rig.world.backupTarget.objects.delete(nameOf(backupsOf(rig)[0]!));
    await rig.start(["a"]);
    await rig.until(() => backupsOf(rig)[0]!.generation === 3, 1_000);
  });

  test("gives each member a new id, so that a copy of its directory is another member", async () => {
    const rig = await started(19, THREE, withBackup());
    const idsOf = () => THREE.map((host) => memberOf(rig, host).id);
    const before = idsOf();
    await closeAll(rig);
    await rig.start(THREE);
    await whole(rig);
    expect(new Set([...before, ...idsOf()]).size).toBe(6);
  });

  test("an empty replica leaves the founding to a disk", async () => {
    const rig = await stopped(4, THREE);
    const { moved, options } = observed(rig);
    await rig.start(["a"], options);
    rig.world.host("a").disk.stall(2_000);
    await rig.start(["x"], options);
    await rig.ready(10_000);
    // The new generation uploads its log when the empty replica joins.
    const copied = moved.filter((name) => !/-sealed\.log$|\/g2-.*\.log$/.test(name));
    expect([copied, rig.replicas.voters]).toEqual([[], ["a"]]);
  });

  test("a disk joins in place if an empty replica has founded the generation from the backup", async () => {
    const rig = await stopped(5, THREE);
    const before = await statesOf(rig, ["a", "b"]);
    await rig.start(["x"]);
    await rig.ready();
    await rig.start(["a", "b"]);
    await whole(rig);
    await expectAgreement(rig, "2");
    expect(await statesOf(rig, ["a", "b"])).toEqual(before);
  });

  test("a disk that has missed a generation moves its data aside", async () => {
    const rig = await stopped(6, THREE);
    await rig.start(["a"]);
    await rig.put("a", "2");
    await closeAll(rig);
    await rig.start(["b"]);
    await rig.ready();
    expect(await rig.get("b")).toBe("2");
    await rig.start(["a", "c"]);
    await whole(rig);
    await expectAgreement(rig, "3");
    expect(await filesOf(rig, "c")).toContain("removed");
  });

  test("a disk that the cluster does not need moves its data aside", async () => {
    const rig = await stopped(7, THREE);
    await rig.start(THREE, { autopilot: { ...rig.replicas.platform, voters: 1, standbys: 0 } });
    await rig.ready();
    await rig.world.runFor(500);
    expect(rig.replicas.withRole("spare")).toHaveLength(2);
    for (const host of rig.replicas.withRole("spare")) expect(await filesOf(rig, host)).not.toContain("wal");
  });

  test("a corrupt disk claims nothing, so the others go on", async () => {
    const rig = await stopped(8, THREE);
    await rig.world.settle(rig.world.host("a").disk.remove("tail"));
    await rig.start(["a"]);
    await rig.world.runFor(1_000);
    expect([rig.replicas.failures.join(), markersOf(rig).length]).toEqual([expect.stringContaining("WAL_CORRUPT"), 1]);
    await rig.start(["b", "c"]);
    await rig.ready();
    expect(await rig.get("b")).toBe("1");
  });

  test.each([9, 10, 11, 12, 13, 14])(
    "the sealed disks are still there for a recovery if the founder dies with its own (seed %i)",
    async (seed) => {
      const rig = await stopped(seed, THREE);
      for (const backup of backupsOf(rig)) rig.world.backupTarget.objects.delete(nameOf(backup));
      await rig.start(THREE);
      await rig.until(() => rig.replicas.withRole("spare").length > 0, 1_000);
      const founder = THREE.find((host) => rig.replicas.get(host).autopilot.member !== undefined)!;
      rig.wipe(founder);
      for (const backup of backupsOf(rig)) rig.world.backupTarget.objects.delete(nameOf(backup));
      const [survivor] = hostsOf(rig) as [string];
      const recovery = await rig.world.settle(rig.replicas.get(survivor).autopilot.recover({}), 30_000);
      expect(recovery).toMatchObject({ source: { kind: "replica" }, generation: 3 });
      await rig.ready(5_000);
      await expectAgreement(rig, "2");
    },
  );

  test("and also if the founder dies while an empty learner waits for its snapshot", async () => {
    const rig = await stopped(13, ["a"]);
    copyDisk(rig, "a", "b");
    await rig.start(["a"]);
    await rig.ready();
    await rig.start(["x"]);
    await rig.until(() => rig.replicas.get("x").autopilot.member !== undefined, 1_000);
    rig.wipe("a");
    expect(memberOf(rig, "x").raftHost.machine.clusterId).toBe(NO_CLUSTER);
    await rig.start(["b"]);
    const recovery = await rig.world.settle(rig.replicas.get("b").autopilot.recover({}), 30_000).catch(messageOf);
    expect(recovery).toMatchObject({ source: { name: "b" }, generation: 3 });
    await rig.ready(15_000);
    await expectAgreement(rig, "2");
  });

  test.each([14, 15, 16])("of three acknowledges no write that has only one copy (seed %i)", async (seed) => {
    const rig = await stopped(seed, THREE);
    rig.world.backupTarget.latencyMs = 30;
    await rig.start(THREE);
    await rig.world.settle(Promise.race(THREE.map((host) => rig.replicas.get(host).client.put("key", host))));
    expect(rig.replicas.voters).toHaveLength(3);
  });

  test("a recovery whose claim gets no response may have happened, and never goes on as a restart", async () => {
    const rig = await stopped(17, THREE);
    const { world } = rig;
    const inner = new MemoryTarget().through(world.clock);
    const create: BackupTarget["create"] = async (name, bytes, signal) => {
      const isCreated = await inner.create(name, bytes, signal);
      return name.startsWith(MARKERS) ? Promise.reject(new Error("the connection was reset")) : isCreated;
    };
    // With the seal's own target, another replica goes on, and gives out fencing tokens.
    await rig.start(["b"]);
    const { header } = await rig.put("b", "2");
    killAll(rig);
    await rig.start(["a"], { backup: { target: { ...inner, create } } });
    const recover = () => world.settle(rig.replicas.get("a").autopilot.recover({}), 30_000);
    await expect(recover()).rejects.toMatchObject({ code: "UNAVAILABLE", outcome: "unknown" });
    killAll(rig);
    await rig.start(["a"], { backup: { target: inner } });
    await world.runFor(15_000);
    expect([serving(rig), rig.stateOf("a").reason]).toEqual([[], expect.stringContaining("recover")]);
    await recover();
    expect((await rig.put("a", "3")).header.revision).toBeGreaterThan(header.revision);
  });

  test("a replica that closes while it probes the target claims nothing, and does not wait", async () => {
    const rig = await stopped(18, ["a"]);
    rig.world.backupTarget.latencyMs = 1_000;
    await rig.start(["a"]);
    await rig.until(() => /starting the cluster/.test(rig.stateOf("a").reason!), 10_000);
    await rig.world.runFor(500);
    await closeAll(rig, 500);
    await rig.world.runFor(10_000);
    expect([markersOf(rig).length, rig.replicas.failures]).toEqual([1, []]);
  });

  // Three replicas have too many steps for the time limit of one test. At night, all 23 tests together cover each step.
  test.for([
    { name: "one replica", hosts: ["a"], first: 0, stride: 1 },
    ...Array.from({ length: budget(1, 23) }, (_, first) => ({ name: "three", hosts: THREE, first, stride: 23 })),
  ])("of $name survives a power loss at each step, from $first by $stride", async ({ hosts, first, stride }) => {
    let crashes = 0;
    for (let steps = first, isDone = false; !isDone; steps += stride) {
      const rig = await stopped(10, hosts);
      await rig.start(hosts);
      for (let i = 0; i < steps; i++) await rig.world.step();
      isDone = rig.replicas.areReady && rig.replicas.voters.length === hosts.length;
      for (const host of hosts) rig.replicas.kill(host, steps % 2 === 0 ? "power loss" : "torn write");
      await rig.start(hosts);
      await whole(rig, 30_000);
      expect(await rig.get("a")).toBe("1");
      await expectAgreement(rig, "2");
      expect(markersOf(rig)).toHaveLength(2);
      crashes += 1;
    }
    expect(crashes).toBeGreaterThan(20);
  });

  test("a winner that crashes goes on, although a spare has heard of its generation already", async () => {
    const rig = await stopped(13, ["a"]);
    const { world, replicas } = rig;
    const cluster = await world.settle(readCluster(world.host("a").disk));
    await world.settle(writeCluster(world.host("b").disk, cluster!));
    const inner = world.backupTarget.through(world.clock);
    // The spare must not win. And the winner's disk hangs before it has the new generation.
    replicas.withoutTarget.add("b");
    const create: BackupTarget["create"] = (name, bytes, signal) => {
      if (name.startsWith(MARKERS)) world.host("a").disk.stall(true);
      return inner.create(name, bytes, signal);
    };
    await rig.start(["b"]);
    await rig.start(["a"], { backup: { target: { ...inner, create } } });
    await world.runFor(3_000);
    expect(markersOf(rig)).toHaveLength(2);
    expect(await world.settle(readCluster(world.host("b").disk))).toMatchObject({ generation: 2 });
    replicas.kill("a", "power loss");
    world.host("a").disk.stall(false);
    await rig.start(["a"]);
    await whole(rig, 30_000);
    expect(await rig.get("b")).toBe("1");
  });

  test("a claim that arrives after its sender has restarted and drawn another one still counts", async () => {
    const rig = await stopped(12, ["a"]);
    const { world } = rig;
    const inner = world.backupTarget.through(world.clock);
    let late: Uint8Array | undefined;
    const create: BackupTarget["create"] = (name, bytes, signal) => {
      if (!name.startsWith(MARKERS)) return inner.create(name, bytes, signal);
      // The first claim arrives just before the second.
      if (late !== undefined) return inner.create(name, late, signal);
      late = bytes;
      return new Promise(() => {});
    };
    const options = { backup: { target: { ...inner, create } } };
    await rig.start(["a"], options);
    await rig.until(() => late !== undefined, 1_000);
    killAll(rig);
    await rig.start(["a"], options);
    await world.runFor(5_000);
    expect([serving(rig), markersOf(rig).length]).toEqual([["a"], 2]);
    await expectAgreement(rig, "2");
  });

  test("a crash between the seal and its flush costs no write", async () => {
    const rig = await started(11, THREE, withBackup());
    for (const host of THREE) void rig.replicas.close(host);
    await rig.until(() => THREE.some((host) => memberOf(rig, host).raftHost.machine.generation.isSealed), 5_000);
    killAll(rig);
    await rig.start(THREE);
    await whole(rig, 15_000);
    expect([await rig.get("a"), markersOf(rig).length]).toEqual(["1", 2]);
  });
});

describe("copies of a sealed directory", () => {
  test("that cannot reach each other: one serves", async () => {
    const rig = await stopped(20, ["a"]);
    copyDisk(rig, "a", "x");
    const heal = partition(rig, ["a"], ["x"]);
    await rig.start(["a", "x"]);
    await rig.world.runFor(15_000);
    expect(serving(rig)).toHaveLength(1);
    heal();
    await rig.ready(5_000);
    await expectAgreement(rig, "2");
    await expectNoCopy(rig);
  });

  test("of a whole cluster become different members of one", async () => {
    const rig = await stopped(21, THREE);
    for (const host of ["a", "b"]) copyDisk(rig, host, `${host}2`);
    await rig.start([...THREE, "a2", "b2"]);
    await whole(rig);
    await expectAgreement(rig, "2");
    expect(new Set(hostsOf(rig).map((host) => memberOf(rig, host).id)).size).toBe(5);
  });

  test("from after a claim that has not reached the target: one serves", async () => {
    const rig = await stopped(22, ["a"]);
    const inner = rig.world.backupTarget.through(rig.world.clock);
    const create: BackupTarget["create"] = (name, bytes, signal) =>
      name.startsWith(MARKERS) ? Promise.reject(new Error("no route")) : inner.create(name, bytes, signal);
    await rig.start(["a"], { backup: { target: { ...inner, create } } });
    await rig.until(() => /cannot start the cluster/.test(rig.stateOf("a").reason!), 1_000);
    await closeAll(rig);
    expect(await filesOf(rig, "a")).toContain("claim");
    copyDisk(rig, "a", "x");
    partition(rig, ["a"], ["x"]);
    await rig.start(["a", "x"]);
    await rig.world.runFor(15_000);
    expect(serving(rig)).toHaveLength(1);
  });
});

describe("replicas with a target each take turns", () => {
  async function expectOneCluster(seed: number, isLate: "discovery" | "target") {
    const rig = setUp(seed);
    const isEarly = (): boolean => rig.world.clock.now() < 25_000;
    const discovery = async () => {
      if (isLate === "discovery" && isEarly()) throw new Error("no record");
      return THREE.map(peerUrlOf);
    };
    for (const host of THREE) {
      const target = new MemoryTarget().through(rig.world.clock, () => isLate === "target" && isEarly());
      await rig.start([host], { autopilot: { discovery }, backup: { target } });
    }
    await whole(rig, 30_000);
    await rig.put("a", "1");
    expect([await rig.get("b"), await rig.get("c")]).toEqual(["1", "1"]);
  }

  test.each([30, 31, 32])("if discovery works late (seed %i)", (seed) => expectOneCluster(seed, "discovery"));
  test.each([30, 31, 32])("if the targets work late (seed %i)", (seed) => expectOneCluster(seed, "target"));

  test.each(THREE)("if the target of %s is down", async (broken) => {
    const rig = setUp(33);
    for (const host of THREE) {
      const target = new MemoryTarget().through(rig.world.clock, () => host === broken);
      await rig.start([host], { autopilot: { discovery: THREE.map(peerUrlOf) }, backup: { target } });
    }
    await rig.world.runFor(30_000);
    expect(new Set(THREE.map((host) => rig.stateOf(host).clusterId)).size).toBe(1);
    expect(serving(rig).length).toBeGreaterThan(0);
  });
});

describe("a target", () => {
  /** Replaces the contents of the target with those of another cluster. */
  async function giveAway({ world }: Rig): Promise<void> {
    const other = await stopped(49, ["a"]);
    world.backupTarget.objects.clear();
    for (const entry of other.world.backupTarget.objects) world.backupTarget.objects.set(...entry);
  }

  test.each(["sealed", "running"])("without its markers still stops an old disk that was %s", async (how) => {
    const rig = await started(40, ["a"], withBackup());
    if (how === "sealed") await closeAll(rig);
    else {
      await rig.world.runFor(2_000);
      killAll(rig);
    }
    await rig.start(["x"]);
    if (how === "running") await rig.world.settle(rig.replicas.get("x").autopilot.recover({}));
    await rig.put("x", "2");
    await closeAll(rig);
    for (const name of markersOf(rig)) rig.world.backupTarget.objects.delete(name);
    await rig.start(["a"]);
    await expect(rig.get("a")).rejects.toThrow();
    expect([rig.stateOf("a").reason, markersOf(rig)]).toEqual([expect.stringContaining("started again without"), []]);
    expect(await filesOf(rig, "a")).toContain("wal");
  });

  test("without its markers stops an old disk, although the later generation has no backup yet", async () => {
    const rig = await stopped(47, ["a"]);
    await rig.start(["x"]);
    await rig.ready();
    killAll(rig);
    for (const name of markersOf(rig)) rig.world.backupTarget.objects.delete(name);
    await rig.start(["a"]);
    await rig.world.runFor(15_000);
    expect([rig.stateOf("a").reason, markersOf(rig)]).toEqual([
      expect.stringMatching(/lost its objects below generations.*recover/),
      [],
    ]);
    await rig.world.settle(rig.replicas.get("a").autopilot.recover({}));
    await expectAgreement(rig, "2");
  });

  test("is not for another cluster token, with the disk of a replica that has crashed", async () => {
    const rig = await started(48, ["a"], withBackup());
    await rig.world.runFor(2_000);
    killAll(rig);
    await rig.start(["a"], { clusterToken: "preview" });
    await rig.world.runFor(2_000);
    expect(rig.replicas.failures.join()).toMatch(/BAD_CONFIG.*another clusterToken/);
  });

  test.each(["an empty disk", "a copy of the disk"])("is not for another cluster token, with %s", async (disk) => {
    const rig = await stopped(41, ["a"]);
    if (disk !== "an empty disk") copyDisk(rig, "a", "x");
    const before = new Map(rig.world.backupTarget.objects);
    await rig.start(["x"], { clusterToken: "preview" });
    await rig.world.runFor(15_000);
    expect(rig.stateOf("x").reason).toContain("belongs to another clusterToken");
    const refusal = await rig.world.settle(rig.replicas.get("x").autopilot.recover({})).catch(messageOf);
    expect([refusal, rig.world.backupTarget.objects]).toEqual([
      expect.stringContaining("another clusterToken"),
      before,
    ]);
    await rig.start(["a"]);
    expect(await rig.get("a")).toBe("1");
  });

  test.each(["responds", "is down at first", "has no markers"])(
    "of another cluster, which %s, is refused by a cluster that has never used it",
    async (how) => {
      const rig = await started(42, ["a"], () => ({ listenPeerUrl: undefined }));
      await closeAll(rig);
      await giveAway(rig);
      const { backupTarget } = rig.world;
      if (how === "has no markers") for (const name of markersOf(rig)) backupTarget.objects.delete(name);
      if (how === "is down at first") backupTarget.fault = "down";
      const before = new Map(backupTarget.objects);
      const [{ client }] = (await rig.start(["a"], { backup: {} })) as [ReturnType<Rig["replicas"]["get"]>];
      let hasWritten = false;
      client.put("key", "lost", { timeoutMs: 60_000 }).then(
        () => (hasWritten = true),
        () => {},
      );
      await rig.world.runFor(20_000);
      if (how === "is down at first") expect(rig.stateOf("a").reason).toContain("waiting for the backup target");
      backupTarget.fault = undefined;
      await rig.world.runFor(2_000);
      expect(rig.replicas.failures.join()).toMatch(/BAD_CONFIG.*a backup URL of its own/);
      expect([hasWritten, backupTarget.objects]).toEqual([false, before]);
    },
  );

  test("of another cluster stops a new replica of a rolling deploy, and not the cluster", async () => {
    const rig = await started(43, THREE);
    await giveAway(rig);
    await rig.start(["x"], { backup: {} });
    await rig.until(() => rig.replicas.failures.length > 0 || rig.stateOf("x").isReady, 5_000);
    expect(rig.replicas.failures.join()).toMatch(/^x: BAD_CONFIG.*backup target belongs to cluster/);
    expect(await rig.get("a")).toBe("1");
  });

  test("that the cluster has never used keeps a follower from serving until it responds", async () => {
    const rig = await started(43, THREE);
    const [follower] = followersOf(rig) as [string];
    rig.replicas.kill(follower);
    rig.world.backupTarget.fault = "down";
    await rig.start([follower], { backup: {} });
    await rig.world.runFor(10_000);
    expect(rig.stateOf(follower)).toMatchObject({ isReady: false, reason: expect.stringContaining("backup target") });
    rig.world.backupTarget.fault = undefined;
    await rig.until(() => rig.stateOf(follower).isReady, 10_000);
  });

  test("that another cluster has taken stops no member, not even at a restart, and delays no stop", async () => {
    const rig = await started(44, THREE, withBackup());
    await rig.world.runFor(2_000);
    await giveAway(rig);
    killAll(rig);
    await rig.start(THREE);
    await whole(rig, 5_000);
    await rig.put("a", "2");
    await closeAll(rig, 1_000);
    // Once the leader has stopped, the other two may elect one more, which reports the same.
    const errors = new Set(rig.replicas.failures.map((failure) => failure.slice(failure.indexOf(" "))));
    expect([...errors]).toEqual([expect.stringMatching(/BACKUP_INCOMPLETE.*belongs to cluster/)]);
  });

  test("that names another founder of the same generation stops this one, and leaves its data", async () => {
    const rig = await stopped(45, ["a"]);
    copyDisk(rig, "a", "x");
    await rig.world.settle(recoverDirectory(rig.world.host("x").boot(), { lockDelayMs: 0 }));
    rig.world.host("x").kill("process");
    await rig.start(["a"]);
    await rig.ready();
    rig.replicas.withoutTarget.add("x");
    await rig.start(["x"]);
    await expect(rig.put("x", "fork")).rejects.toMatchObject({ outcome: "rejected" });
    rig.replicas.withoutTarget.clear();
    await rig.world.runFor(6_500);
    expect([serving(rig), await rig.get("a")]).toEqual([["a"], "1"]);
    expect(rig.stateOf("x").reason).toContain("has started again without this replica");
    await expect(rig.put("x", "again")).rejects.toMatchObject({ outcome: "rejected" });
    expect(await filesOf(rig, "x")).toContain("wal");
  });
});

test("after a recovery of one sealed directory, the others join with a snapshot", async () => {
  const rig = await stopped(46, THREE);
  await rig.world.settle(recoverDirectory(rig.world.host("a").boot(), {}));
  rig.world.host("a").kill("process");
  await rig.start(["a"]);
  await rig.ready();
  await rig.start(["b", "c"]);
  await whole(rig, 20_000);
  expect(await filesOf(rig, "b")).toContain("removed");
  expect(await rig.get("b")).toBe("1");
});

describe("a stop of all replicas", () => {
  test.each(["is down", "is too slow", "fails after the seal"])("says so if the target %s", async (how) => {
    const rig = await started(50, THREE, withBackup({ intervalMs: 60_000 }));
    const { backupTarget } = rig.world;
    if (how === "is down") backupTarget.fault = "down";
    if (how === "is too slow") backupTarget.latencyMs = 1_500;
    const leader = rig.replicas.leader!;
    const closing = Promise.all(THREE.map((host) => rig.replicas.close(host)));
    if (how === "fails after the seal") {
      await rig.until(() => THREE.some((host) => memberOf(rig, host).raftHost.machine.generation.isSealed), 5_000);
      backupTarget.fault = "hanging";
    }
    await rig.world.settle(closing, 21_000);
    expect(rig.replicas.failures, leader).toEqual([expect.stringMatching(/BACKUP_INCOMPLETE.*in no backup/)]);
    backupTarget.fault = undefined;
    backupTarget.latencyMs = 5;
    await rig.start(THREE);
    await whole(rig, 5_000);
    expect(await rig.get("a")).toBe("1");
  });

  /** The last one has no quorum, so it cannot seal. */
  async function stopListInTurn(fault: "down" | undefined) {
    const rig = await started(51, THREE, () => ({ peers: listOf(THREE), backup: { intervalMs: 60_000 } }));
    const { revision } = await rig.world.settle(rig.replicas.get("a").client.put("last", "1"));
    rig.world.backupTarget.fault = fault;
    for (const host of THREE) {
      await rig.close(host);
      await rig.world.runFor(3_000);
    }
    return { rig, revision };
  }

  test("of a list, one after the other, says so although the last has no quorum", async () => {
    const { rig } = await stopListInTurn("down");
    expect(rig.replicas.failures).toEqual([expect.stringMatching(/^c: BACKUP_INCOMPLETE/)]);
  });

  test("of a list, one after the other, uploads the last write if the target works", async () => {
    const { rig, revision } = await stopListInTurn(undefined);
    expect(rig.replicas.failures).toEqual([]);
    expect(Math.max(...backupsOf(rig).map((backup) => backup.revision))).toBe(revision);
  });

  test.each(["down", "hanging", "full"] as const)(
    "says so again after a start that has stayed sealed, because the target is %s",
    async (fault) => {
      const rig = await started(58, ["a"], withBackup({ intervalMs: 60_000 }));
      // The first snapshot must not have the last write.
      await rig.world.runFor(500);
      await rig.put("a", "2");
      const closing = rig.replicas.close("a");
      await rig.until(() => memberOf(rig, "a").raftHost.machine.generation.isSealed, 5_000);
      rig.world.backupTarget.fault = fault;
      await rig.world.settle(closing, 21_000);
      await rig.start(["a"]);
      await rig.world.runFor(500);
      await closeAll(rig, 21_000);
      expect(rig.replicas.failures).toEqual(Array(2).fill(expect.stringContaining("BACKUP_INCOMPLETE")));
    },
  );

  test("says so after a restart, because the last seal is no backup of a later write", async () => {
    const rig = await stopped(59, ["a"]);
    await rig.start(["a"]);
    await rig.ready();
    await rig.world.runFor(1_000);
    rig.world.backupTarget.fault = "down";
    await rig.put("a", "2");
    await closeAll(rig, 21_000);
    expect(rig.replicas.failures).toEqual([expect.stringContaining("BACKUP_INCOMPLETE")]);
  });

  test("has no error if a backup has all writes, although the target is down", async () => {
    const rig = await started(52, ["a"], withBackup());
    await rig.world.runFor(2 * INTERVAL_MS);
    rig.world.backupTarget.fault = "down";
    await closeAll(rig, 21_000);
    expect(rig.replicas.failures).toEqual([]);
  });

  test("a rolling deploy has no error, although the target is down", async () => {
    const rig = await started(53, THREE, withBackup());
    rig.world.backupTarget.fault = "down";
    for (const host of THREE) {
      await rig.put(host, host);
      await rig.start([`${host}2`]);
      await rig.ready(10_000);
      await rig.close(host);
    }
    expect(rig.replicas.failures).toEqual([]);
  });

  test.each(["no successor", "no quorum", "no target"])(
    "handover() and close() fit into 30 s with %s",
    async (what) => {
      const rig = await started(54, THREE, withBackup());
      const { world, replicas } = rig;
      const host = replicas.leader!;
      const others = THREE.filter((each) => each !== host);
      await world.settle(acquireLock(replicas.get(host).client, "lock"));
      if (what === "no target") {
        world.backupTarget.fault = "hanging";
        for (const other of others) void replicas.close(other);
      } else if (what === "no quorum") for (const other of others) replicas.kill(other);
      else {
        await rig.start(["x"]);
        await rig.until(() => rig.stateOf("x").role === "joining", 1_000);
        world.host("x").disk.stall(true);
      }
      const closing = replicas.handover(host).then(() => replicas.close(host));
      await expect(world.settle(closing, 28_000)).resolves.toBeUndefined();
    },
  );

  test("a leader that stops alone has no error, although the target is down", async () => {
    const rig = await started(56, THREE, () => ({
      peers: listOf(THREE),
      backup: {},
      autopilot: { closeTimeoutMs: 0 },
    }));
    rig.world.backupTarget.fault = "down";
    await rig.put("a", "2");
    await rig.close(rig.replicas.leader!);
    expect(rig.replicas.failures).toEqual([]);
  });

  test("close() long after handover() waits only for the time that is reserved for the upload", async () => {
    const rig = await started(57, ["a"], withBackup());
    const { world, replicas } = rig;
    world.backupTarget.fault = "hanging";
    await world.settle(replicas.handover("a"));
    await world.runFor(15_000);
    await expect(world.settle(replicas.close("a"), 6_000)).resolves.toBeUndefined();
  });

  test("has time for the upload after a handover that has found no successor", async () => {
    const rig = await started(55, ["a"], withBackup({ intervalMs: 60_000 }));
    const { world, replicas } = rig;
    await rig.start(["x"]);
    await rig.until(() => rig.stateOf("x").role === "joining", 1_000);
    world.host("x").disk.stall(true);
    const startedAt = world.clock.now();
    await world.settle(replicas.handover("a"));
    expect(world.clock.now() - startedAt).toBeGreaterThan(10_000);
    replicas.kill("x");
    await world.runFor(100);
    world.backupTarget.latencyMs = 100;
    const leftMs = 20_500 - (world.clock.now() - startedAt);
    await expect(world.settle(replicas.close("a"), leftMs)).resolves.toBeUndefined();
    expect([backupsOf(rig)[0]!.isSealed, replicas.failures]).toEqual([true, []]);
  });
});

describe("a replica that drains its requests", () => {
  const generationOf = (rig: Rig, host: string) =>
    rig.replicas.get(host).autopilot.member?.raftHost.machine.generation.number;

  test.each([
    ["alone", ["a"], withBackup()],
    ["from a list", THREE, () => ({ peers: listOf(THREE), backup: {} })],
  ])("goes on with the sealed directory that it has opened, %s", async (_, hosts, options) => {
    const rig = await started(58, hosts, options);
    await closeAll(rig, 5_000);
    await rig.start(["a"]);
    void rig.replicas.handover("a");
    await rig.ready();
    await rig.put("a", "drained");
    await rig.close("a");
    expect([backupsOf(rig)[0], rig.replicas.failures]).toMatchObject([{ generation: 2, isSealed: true }, []]);
  });

  test("founds only one generation for requests that never end", async () => {
    const rig = await started(59, ["a"], withBackup());
    await closeAll(rig, 5_000);
    await rig.start(["a"]);
    void rig.replicas.handover("a");
    await rig.world.runFor(20_000);
    expect([generationOf(rig, "a"), backupsOf(rig)[0]!.isSealed]).toEqual([2, true]);
  });

  test("leaves the next generation to a replica that stays", async () => {
    const rig = await started(60, THREE, withBackup());
    await closeAll(rig, 5_000);
    rig.replicas.withoutTarget.add("a").add("b");
    await rig.start(["a", "b"]);
    void rig.replicas.handover("a");
    await rig.world.runFor(1_000);
    rig.replicas.withoutTarget.delete("a");
    await rig.world.runFor(3_000);
    expect(rig.replicas.leader).toBeUndefined();
    rig.replicas.withoutTarget.delete("b");
    await rig.until(() => rig.replicas.leader === "b", 15_000);
    await rig.put("a", "drained");
  });

  test("does not seal while another process wants its directory", async () => {
    const rig = await started(61, ["a"], withBackup());
    rig.replicas.wanted.add("a");
    void rig.replicas.handover("a");
    await rig.world.runFor(25_000);
    await rig.put("a", "2");
    expect(generationOf(rig, "a")).toBe(1);
    await rig.close("a");
    expect([backupsOf(rig)[0]!.isSealed, rig.replicas.failures]).toEqual([true, []]);
  });

  test("goes on after its own seal if a new process wants its directory", async () => {
    const rig = await started(62, ["a"], withBackup());
    void rig.replicas.handover("a");
    await rig.until(() => backupsOf(rig)[0]?.isSealed === true, 6_000);
    rig.replicas.wanted.add("a");
    await rig.ready();
    await rig.put("a", "2");
  });
});

describe("a healthy start", () => {
  test("reports no second cluster if a replica of the last generation returns without the seal", async () => {
    const rig = await started(71, THREE, withBackup());
    const late = THREE.find((host) => host !== rig.replicas.leader)!;
    const others = THREE.filter((host) => host !== late);
    rig.replicas.kill(late);
    await closeAll(rig, 25_000);
    await rig.start(others);
    await rig.ready(15_000);
    // The late replica runs its member before it meets the others, and before the target responds.
    const heal = partition(rig, [late], others);
    rig.world.backupTarget.fault = "hanging";
    await rig.start([late]);
    await rig.until(() => rig.stateOf(late).role === "voter", 3_000);
    heal();
    for (const host of others) rig.world.network.delay(host, late, 100);
    await rig.until(() => rig.stateOf(late).role !== "voter", 15_000);
    rig.world.backupTarget.fault = undefined;
    await whole(rig, 30_000);
    expect(rig.warnings.filter((line) => line.includes("second cluster"))).toEqual([]);
  });

  test("logs once why it cannot start the cluster, although it keeps trying", async () => {
    const rig = setUp(73, withBackup());
    const inner = rig.world.backupTarget.through(rig.world.clock);
    let canCreate = false;
    const create: BackupTarget["create"] = (name, bytes, signal) =>
      canCreate ? inner.create(name, bytes, signal) : Promise.reject(new Error("no hard links"));
    await rig.start(["a"], { backup: { target: { ...inner, create } } });
    await rig.world.runFor(120_000);
    expect(rig.warnings).toEqual([
      "a: this replica is not ready cannot start the cluster: the backup target has failed: no hard links",
    ]);
    canCreate = true;
    await rig.ready(20_000);
  });

  test("logs no warning while a replica copies the data, unless that takes long", async () => {
    const rig = await started(72, THREE, withBackup());
    const warnings = () => rig.warnings.filter((line) => line.startsWith("d: this replica is not ready"));
    await rig.start(["d"]);
    await rig.until(() => rig.replicas.get("d").autopilot.member !== undefined, 2_000);
    rig.world.host("d").disk.stall(true);
    await rig.world.runFor(15_000);
    expect([rig.stateOf("d").reason, warnings()]).toEqual(["joining the cluster", []]);
    await rig.world.runFor(10_000);
    expect(warnings()).toEqual(["d: this replica is not ready joining the cluster"]);
  });
});
