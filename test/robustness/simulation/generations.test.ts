/** Seals and recoveries, on virtual time (docs/operations/backup-and-restore.md). */
import { describe, expect, test } from "vitest";
import { MARKERS, nameOf } from "../../../src/backup/names.ts";
import { messageOf, StoreError } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client/client.ts";
import { acquireLock, withLock } from "../../../src/concurrency/locks/lock.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { readClaims, writeClaims } from "../../../src/replica/directory.ts";
import type { RecoveryRequest } from "../../../src/replica/status.ts";
import { MemoryTarget } from "../../../src/testing/memory-target.ts";
import { backupsOf, corrupt, INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { FIVE, FOUR, followersOf, partition, type Rig, setUp, started, THREE } from "../../support/replica-scenario.ts";
import { simulatedClient } from "../../support/simulated-client.ts";
import { listOf, type ReplicaOptions, type SimulatedReplicas } from "../../support/simulated-replicas.ts";

const NEW = ["x", "y", "z"];
const LOSSLESS_FIRST = /(again on their disks, with the last good release|Give all replicas that one).*quorate recover/;
const closeAll = ({ world, replicas }: Rig, limitMs = 1_000) =>
  world.settle(Promise.all([...replicas.running.keys()].map((host) => replicas.close(host))), limitMs);
const killAll = ({ replicas }: Rig) => [...replicas.running.keys()].map((host) => replicas.kill(host));
const markersOf = ({ world }: Rig) => [...world.backupTarget.objects.keys()].filter((name) => name.startsWith(MARKERS));
const recover = ({ world, replicas }: Rig, host: string, options: RecoveryRequest = { lockDelayMs: 0 }) =>
  world.settle(replicas.get(host).autopilot.recover(options), 30_000);
const tokenOf = ({ world, replicas }: Rig, host: string) =>
  world.settle(
    withLock(replicas.get(host).client, "lock", (lock) => lock.fencingToken),
    60_000,
  );
const isSealed = ({ replicas }: Rig, host: string) =>
  replicas.get(host).autopilot.member!.raftHost.machine.generation.isSealed;
const isWhole = (rig: Rig) => rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === 3, 15_000);
const backedUp = async (rig: Rig, host: string, value: string): Promise<void> => {
  const { header } = await rig.put(host, value);
  await rig.until(() => backupsOf(rig)[0]?.revision === header.revision, 2 * INTERVAL_MS);
  await rig.world.runFor(200);
};

/** Nothing serves, however long the replicas wait. */
async function expectWaiting(rig: Rig, reason: RegExp): Promise<void> {
  await rig.world.runFor(15_000);
  for (const host of rig.replicas.running.keys()) {
    const text = rig.stateOf(host).reason ?? "ready";
    expect(text).toMatch(reason);
    if (text.includes("quorate recover")) expect(text).toMatch(LOSSLESS_FIRST);
  }
}

describe("a bootstrap by the target", () => {
  test("replicas that cannot find each other make one cluster, which begins at revision 1", async () => {
    const rig = setUp(1, () => ({ autopilot: { discovery: [] }, backup: {} }));
    await rig.start(THREE);
    await rig.world.runFor(5_000);
    const [founder, ...others] = rig.replicas.withRole("voter");
    expect(others).toEqual([]);
    expect((await rig.put(founder!, "1")).header.revision).toBe(2);
  });

  test("a first start waits for the target, and so does a restart of all voters", async () => {
    const rig = setUp(2, withBackup());
    rig.world.backupTarget.fault = "down";
    await rig.start(THREE);
    await expectWaiting(rig, /waiting for the backup target.*connection refused/);
    rig.world.backupTarget.fault = undefined;
    await isWhole(rig);
    await rig.put("a", "1");
    killAll(rig);
    rig.world.backupTarget.fault = "hanging";
    await rig.start(THREE);
    await expectWaiting(rig, /waiting for the backup target.*no response/);
    rig.world.backupTarget.fault = undefined;
    await rig.ready(25_000);
    expect(await rig.get("a")).toBe("1");
  });

  test("two calls of bootstrap at once found one generation", async () => {
    const rig = setUp(5, () => ({ autopilot: { bootstrap: "manual" }, backup: {} }));
    await rig.start(["x"]);
    await rig.world.runFor(2_000);
    const { autopilot } = rig.replicas.get("x");
    const results = await rig.world.settle(Promise.allSettled([autopilot.bootstrap(), autopilot.bootstrap()]));
    expect(results).toMatchObject([{ status: "fulfilled" }, { reason: { code: "BAD_CONFIG" } }]);
    await rig.ready();
  });

  test("a target that ignores create-if-absent is refused", async () => {
    const rig = setUp(3, withBackup());
    rig.world.backupTarget.fault = "careless";
    await rig.start(["a"]);
    await rig.world.runFor(2_000);
    expect(rig.replicas.failures.join()).toMatch(/BAD_CONFIG.*ignores create-if-absent/);
    expect(markersOf(rig)).toEqual([]);
  });

  test.each<[string, (replicas: SimulatedReplicas) => object]>([
    ["the target", withBackup()],
    ["a list", () => ({ peers: listOf(NEW), backup: {} })],
    ["the command", ({ platform }) => ({ autopilot: { ...platform, bootstrap: "manual" }, backup: {} })],
    ["no peer port", () => ({ listenPeerUrl: undefined, autopilot: {}, backup: {} })],
  ])("with %s, nothing bootstraps an empty cluster beside the backups", async (_, options) => {
    const rig = await started(4, THREE, withBackup());
    killAll(rig);
    await rig.start(NEW, { autopilot: {}, ...options(rig.replicas) });
    await expectWaiting(rig, /has not stopped cleanly.*recover/);
    await expect(rig.world.settle(rig.replicas.get("x").autopilot.bootstrap())).rejects.toThrow(
      "backup target belongs to",
    );
    expect(markersOf(rig)).toHaveLength(1);
  });

  test("a replica that reaches no discovered address names them and their error, before it advises a recovery", async () => {
    const rig = await started(4, THREE, withBackup());
    killAll(rig);
    await rig.start(["x"], { autopilot: { discovery: ["d", "c", "b", "a", "x"] } });
    const errors = THREE.map((host) => `could not connect to ws://${host}:7401: [^;]+; `).join("");
    await expectWaiting(rig, new RegExp(`^no other replica can be reached \\(${errors}and 1 more\\).*quorate recover`));

    // One replica that responds shows that the network works.
    await rig.start(["d"], { autopilot: { discovery: ["x"] } });
    await expectWaiting(rig, /^the backup target belongs to/);
  });
});

describe("the status with a broken chain", () => {
  const NO_RECOVERY =
    /^(?!.*(has stopped cleanly|quorate recover)).*no backup is usable.*If all .* lost.*new backup URL/;
  const snapshotOf = (rig: Rig) => nameOf(backupsOf(rig).find(({ log }) => log === undefined)!);
  async function withLog(hosts: readonly string[]): Promise<Rig> {
    const rig = await started(4, hosts, withBackup());
    for (const value of ["1", "2"]) await backedUp(rig, "a", value);
    return rig;
  }

  test.for([
    { end: "a stop", lost: "the snapshot" },
    { end: "a stop", lost: "the snapshot and the marker" },
    { end: "a stop", lost: "a bit of the snapshot" },
    { end: "a crash", lost: "the snapshot" },
  ])("advises no recovery that refuses, after $end and the loss of $lost", async ({ end, lost }) => {
    const rig = await withLog(["a"]);
    const { objects } = rig.world.backupTarget;
    await (end === "a stop" ? closeAll(rig) : killAll(rig));
    if (lost.includes("bit")) corrupt(rig, snapshotOf(rig));
    else objects.delete(snapshotOf(rig));
    if (lost.includes("marker")) objects.delete(markersOf(rig)[0]!);
    await rig.start(["x"]);
    await expectWaiting(rig, NO_RECOVERY);
    await expect(recover(rig, "x")).rejects.toThrow("all backups are corrupt or incomplete");
  });

  test("advises a recovery only while a replica has data", async () => {
    const rig = await withLog([...FIVE, "f"]);
    const [survivor, ...others] = [...rig.replicas.running.keys()].filter(
      (host) => rig.replicas.get(host).autopilot.member !== undefined,
    );
    for (const host of others) rig.replicas.kill(host);
    await rig.world.runFor(3_000);
    rig.world.backupTarget.objects.delete(snapshotOf(rig));
    await rig.world.runFor(60_000);
    await expectWaiting(rig, /quorate recover/);
    rig.replicas.kill(survivor!);
    expect(rig.replicas.running.size).toBeGreaterThan(0);
    await expectWaiting(rig, NO_RECOVERY);
  });

  test("reports no clean stop if only older backups are usable", async () => {
    const rig = await withLog(["a"]);
    await closeAll(rig);
    rig.world.backupTarget.objects.delete(nameOf(backupsOf(rig)[1]!));
    await rig.start(["x"]);
    await expectWaiting(rig, /last backup is corrupt or incomplete.*quorate recover/);
    await recover(rig, "x");
    await rig.ready();
    expect(await rig.get("x")).toBe("1");
  });
});

describe("the status during a healthy but slow start suspects no crash, and has no internal terms", () => {
  const running = () => started(6, THREE, withBackup());
  const stopped = async (): Promise<Rig> => {
    const rig = await running();
    await closeAll(rig);
    return rig;
  };
  async function expectCalmStart(rig: Rig, hosts: readonly string[], options?: ReplicaOptions): Promise<void> {
    const reasons = new Set<string | undefined>();
    await rig.start(hosts, options);
    await rig.until(() => {
      for (const host of rig.replicas.running.keys()) reasons.add(rig.stateOf(host).reason);
      return rig.replicas.areReady;
    }, 60_000);
    expect([...reasons].join("\n")).not.toMatch(/not stopped cleanly|seal|generation|marker/);
  }

  test.each<[string, () => Promise<Rig> | Rig, readonly string[]]>([
    ["at the first start", () => setUp(6, withBackup()), THREE],
    ["after a clean stop", stopped, [...THREE, "x"]],
    ["after a clean stop, with empty disks", stopped, NEW],
  ])("if the founder's disk is slow %s", async (_, prepare, [founder, ...others]) => {
    const rig = await prepare();
    const markers = markersOf(rig).length;
    await rig.start([founder!]);
    await rig.until(() => markersOf(rig).length > markers, 5_000);
    rig.world.host(founder!).disk.stall(15_000);
    await expectCalmStart(rig, others);
  });

  test("if discovery finds the running cluster late", async () => {
    const rig = await running();
    const { clock } = rig.world;
    const foundAt = clock.now() + 8_000;
    const urls = THREE.map((host) => rig.stateOf(host).peerUrl!);
    const discovery = async () => (clock.now() < foundAt ? [] : urls);
    await expectCalmStart(rig, ["x"], { autopilot: { discovery }, backup: {} });
  });
});

describe("a clean stop of all replicas", () => {
  test.each([1, 2, 3, 5])("of %i loses nothing: new ones with empty disks go on", async (count) => {
    const rig = setUp(10 + count, withBackup());
    await rig.start(FIVE.slice(0, count));
    await rig.ready(5_000);
    await rig.world.settle(rig.replicas.get("a").client.put("large", "x".repeat(200_000), { ttl: 600 }));
    const { header } = await rig.put("a", "last");
    await closeAll(rig);
    await rig.start(NEW);
    await isWhole(rig);
    expect(await rig.get("y")).toBe("last");
    expect(await rig.world.settle(rig.replicas.get("z").client.getText("large"))).toHaveLength(200_000);
    expect((await rig.put("x", "next")).header).toMatchObject({
      clusterId: header.clusterId,
      revision: header.revision + 1,
    });
    expect(markersOf(rig)).toHaveLength(2);
  });

  test("of a list loses nothing, although the signals arrive one by one", async () => {
    const rig = await started(16, THREE, () => ({ peers: listOf(THREE), backup: {} }));
    const closing = [];
    for (const host of THREE) {
      closing.push(rig.replicas.close(host));
      await rig.world.runFor(150);
    }
    await rig.world.settle(Promise.all(closing), 2_000);
    for (const host of THREE) rig.wipe(host);
    await rig.start(THREE);
    await isWhole(rig);
    expect(await rig.get("a")).toBe("1");
  });

  test("lets requests drain first, but does not wait for one that never ends", async () => {
    const rig = await started(17, THREE, withBackup());
    await rig.world.settle(Promise.all(THREE.map((host) => rig.replicas.handover(host))), 500);
    const closing = rig.replicas.close("a");
    await rig.world.runFor(3_000);
    await expect(rig.put("b", "drained")).resolves.toBeDefined();
    await rig.until(() => backupsOf(rig)[0]!.isSealed, 3_000);
    await rig.world.settle(closing, 500);
    const { client } = rig.replicas.get(rig.replicas.withRole("voter")[0]!);
    await expect(rig.world.settle(client.put("key", "late"))).rejects.toMatchObject({ outcome: "rejected" });
    await expect(rig.world.settle(client.get("key"))).rejects.toThrow();
    killAll(rig);
    await rig.start(["x"]);
    await rig.ready();
    expect(await rig.get("x")).toBe("drained");
  });

  test("is invisible to a remote client: its writes are applied once, and its session and watch go on", async () => {
    const rig = await started(18, ["a"], (replicas) => ({
      ...withBackup()(replicas),
      listenClientUrl: "ws://db:7400",
    }));
    const { world } = rig;
    const client = await world.settle(simulatedClient(world, "remote", ["ws://db:7400"]));
    const session = await world.settle(Session.open(client));
    const watch = client.watch("count");
    await world.settle(watch.opened());
    const revisions: number[] = [];
    const writing = Promise.all(
      FIVE.map(async () => {
        for (let i = 0; i < 40; i++) revisions.push((await client.put("count", "")).header.revision);
      }),
    );
    await world.runFor(30);
    await closeAll(rig);
    expect(revisions.length).toBeLessThan(200);
    await rig.start(["x"]);
    await world.settle(writing);
    expect((await world.settle(client.get("count"))).kvs[0]!.version).toBe(200);
    let events = 0;
    while (events < 200) events += (await world.settle(watch.next())).value!.events.length;
    expect(session.signal.aborted).toBe(false);
  });

  test("a replica that arrives during the seal goes on", async () => {
    const rig = await started(19, THREE, withBackup());
    rig.world.backupTarget.latencyMs = 200;
    const closing = THREE.map((host) => rig.replicas.close(host));
    await rig.until(() => isSealed(rig, "a"), 5_000);
    await rig.start(["x"]);
    await rig.world.settle(Promise.all(closing), 20_000);
    await rig.ready(15_000);
    expect(await rig.get("x")).toBe("1");
  });

  test("a sealed disk goes on without the upload, and old disks that return move their data aside", async () => {
    const rig = await started(20, THREE, withBackup());
    const { world, replicas } = rig;
    for (const host of THREE) void replicas.close(host);
    await rig.until(() => THREE.some((host) => isSealed(rig, host)), 5_000);
    const leader = THREE.find((host) => isSealed(rig, host))!;
    await world.settle(replicas.get(leader).autopilot.member!.raftHost.flush());
    world.backupTarget.fault = "down";
    killAll(rig);
    await rig.start([leader]);
    await expectWaiting(rig, /stopped cleanly: waiting for the backup target/);
    world.backupTarget.fault = undefined;
    await rig.ready(5_000);
    await rig.put(leader, "2");
    const old = THREE.filter((host) => host !== leader);
    await rig.start(old);
    await isWhole(rig);
    expect(await rig.get(old[0]!)).toBe("2");
    expect(await world.settle(world.host(old[0]!).disk.list("removed"))).toContain("wal");
    expect(markersOf(rig)).toHaveLength(2);
  });

  test.each(["down", "full"] as const)("does not seal while the target is %s, so the disks start", async (fault) => {
    const rig = await started(21, THREE, withBackup());
    rig.world.backupTarget.fault = fault;
    await closeAll(rig, 25_000);
    // The start must list the target, but needs no room there.
    rig.world.backupTarget.fault = "full";
    await rig.start(THREE);
    await rig.ready(5_000);
    expect(await rig.get("a")).toBe("1");
  });

  test.each([true, false])(
    "a founder dies after its claim. With its disk (%s) it goes on, and otherwise all wait",
    async (hasDisk) => {
      const rig = await started(22, THREE, withBackup());
      await closeAll(rig);
      await rig.start(["x"]);
      await rig.until(() => markersOf(rig).length === 2, 5_000);
      rig.replicas.kill("x", "power loss");
      await rig.start(hasDisk ? NEW : ["y", "z"]);
      if (!hasDisk) {
        await expectWaiting(rig, /recover/);
        expect(await recover(rig, "y")).toMatchObject({ generation: 3, mayLose: "all writes after generation 1" });
      }
      await rig.ready(5_000);
      expect(await rig.get("y")).toBe("1");
    },
  );

  test("retries the upload of the seal for as long as it may wait", async () => {
    const rig = await started(24, ["a"], withBackup({ intervalMs: 60_000 }));
    const closing = rig.replicas.close("a");
    await rig.until(() => isSealed(rig, "a"), 5_000);
    rig.world.backupTarget.fault = "down";
    await rig.world.runFor(17_500);
    rig.world.backupTarget.fault = undefined;
    await rig.world.settle(closing, 5_000);
    expect(backupsOf(rig)[0]!.isSealed).toBe(true);
  });

  test("an old copy of a founder's disk does not found its generation again", async () => {
    const rig = await started(25, ["a"], withBackup());
    const { world } = rig;
    await closeAll(rig);
    await rig.start(["a"]);
    await rig.ready();
    expect(await world.settle(readClaims(world.host("a").disk))).toEqual([]);
    await backedUp(rig, "a", "2");
    // Like a copy from just after the claim, it has nothing else of generation 2.
    await world.settle(writeClaims(world.host("x").disk, [rig.replicas.get("a").autopilot.member!.peerClusterId]));
    killAll(rig);
    await rig.start(["x"]);
    await expectWaiting(rig, /recover/);
    await recover(rig, "x");
    expect(await rig.get("x")).toBe("2");
  });

  test("sealed data says so if its target belongs to another cluster", async () => {
    const rig = await started(26, ["a"], withBackup());
    await closeAll(rig);
    rig.world.backupTarget.objects.clear();
    await rig.start(["x"]);
    await rig.ready();
    await closeAll(rig);
    await rig.start(["a"]);
    await expectWaiting(rig, /stopped cleanly, but the backup target belongs to cluster/);
  });

  test("a single member goes on with a new target", async () => {
    const rig = await started(27, ["a"], withBackup());
    await closeAll(rig);
    rig.world.backupTarget.objects.clear();
    await rig.start(["a"]);
    await rig.ready();
    expect(await rig.get("a")).toBe("1");
  });

  test("a marker alone takes no data away", async () => {
    const rig = await started(23, ["a"], withBackup());
    await closeAll(rig);
    await rig.start(["x"]);
    await rig.until(() => markersOf(rig).length === 2, 5_000);
    rig.wipe("x");
    // As if the upload of the seal had failed.
    for (const each of backupsOf(rig)) if (each.isSealed) rig.world.backupTarget.objects.delete(nameOf(each));
    expect(backupsOf(rig)[0]).toMatchObject({ generation: 1, isSealed: false });
    await rig.start(["a"]);
    await expectWaiting(rig, /started again without this replica.*recover/);
    expect(await recover(rig, "a")).toMatchObject({ source: { kind: "replica", name: "a" } });
    expect(await rig.get("a")).toBe("1");
  });

  test("a marker alone takes no data from a member that was not sealed", async () => {
    const rig = await started(24, ["a"], withBackup());
    await rig.world.runFor(2_000);
    rig.replicas.kill("a");
    await rig.start(["x"]);
    rig.replicas
      .get("x")
      .autopilot.recover({})
      .catch(() => {});
    await rig.until(() => markersOf(rig).length === 2, 15_000);
    rig.wipe("x");
    await rig.start(["a"]);
    await expectWaiting(rig, /started again without this replica.*recover/);
    expect(await recover(rig, "a")).toMatchObject({ source: { kind: "replica", name: "a" } });
  });
});

describe("replicas with a target each, as with a file: path that is not shared,", () => {
  function withOwnTargets(seed: number) {
    const rig = setUp(seed, withBackup());
    const targets = new Map(THREE.map((host) => [host, new MemoryTarget()]));
    const backupOf = (host: string) => ({ target: targets.get(host)!.through(rig.world.clock, () => false) });
    const start = (hosts: readonly string[], options: ReplicaOptions = {}) =>
      rig.world.settle(
        Promise.all(hosts.map((host) => rig.replicas.start(host, { ...options, backup: backupOf(host) }))),
      );
    return { ...rig, targets, start };
  }

  test.each([50, 51, 52])("bootstrap one cluster if they find each other (seed %i)", async (seed) => {
    const rig = withOwnTargets(seed);
    await rig.start(THREE, { autopilot: { discovery: listOf(THREE).map(({ peerUrl }) => peerUrl) } });
    await isWhole(rig);
    await rig.put("a", "1");
    expect([await rig.get("b"), await rig.get("c")]).toEqual(["1", "1"]);
  });

  test("do not get the seal from a later leader", async () => {
    const rig = withOwnTargets(54);
    await rig.start(THREE, { peers: listOf(THREE), autopilot: {} });
    await isWhole(rig);
    for (const host of THREE) void rig.replicas.close(host);
    await rig.until(() => THREE.some((host) => isSealed(rig, host)), 5_000);
    const leader = rig.replicas.leader!;
    rig.targets.get(leader)!.fault = "hanging";
    await rig.world.runFor(200);
    rig.replicas.kill(leader);
    await rig.world.runFor(3_000);
    expect([...rig.targets.values()].flatMap(({ objects }) => [...objects.keys()]).join()).not.toContain("sealed");
    expect(rig.warnings.join()).toContain("stopped with another one");
  });

  test("go on after a seal only with the target of the leader that has sealed", async () => {
    const rig = withOwnTargets(53);
    const options = { peers: listOf(THREE), autopilot: {} };
    await rig.start(THREE, options);
    await isWhole(rig);
    await rig.put("a", "1");
    await closeAll(rig, 5_000);
    const hasSeal = (host: string) => [...rig.targets.get(host)!.objects.keys()].join().includes("sealed");
    const [leader, followers] = [THREE.find(hasSeal)!, THREE.filter((host) => !hasSeal(host))];
    await rig.start(followers, options);
    await expectWaiting(rig, /stopped cleanly with another backup target.*recover/);
    expect(THREE.filter(hasSeal)).toEqual([leader]);
    const heal = partition(rig, [leader], followers);
    await rig.start([leader], options);
    await rig.world.runFor(1_000);
    heal();
    await isWhole(rig);
    await rig.put(leader, "2");
    for (const host of followers) expect(await rig.get(host)).toBe("2");
  });
});

describe("recover", () => {
  test("after the loss of all replicas takes the newest backup that is not corrupt", async () => {
    const rig = await started(30, THREE, withBackup());
    await backedUp(rig, "a", "good");
    const [good] = backupsOf(rig);
    await backedUp(rig, "a", "corrupt");
    const bad = nameOf(backupsOf(rig)[0]!);
    const token = await tokenOf(rig, "a");
    killAll(rig);
    corrupt(rig, bad);
    await rig.start(NEW);
    const plan = { source: { kind: "backup", name: nameOf(good!), time: good!.time }, corrupt: [bad], generation: 2 };
    expect(await recover(rig, "y", { dryRun: true })).toMatchObject({
      ...plan,
      mayLose: expect.stringMatching(/^all writes after the backup.*certainly the revisions/),
    });
    await expectWaiting(rig, /quorate recover ws:\/\/[xyz]:7401/);
    expect(await recover(rig, "y")).toMatchObject(plan);
    await isWhole(rig);
    expect(await rig.get("x")).toBe("good");
    expect(await tokenOf(rig, "z")).toBeGreaterThan(token);
  });

  test("never begins empty because all backups are corrupt", async () => {
    const rig = await started(31, ["a"], withBackup());
    await closeAll(rig);
    for (const backup of backupsOf(rig)) corrupt(rig, nameOf(backup));
    await rig.start(["x"]);
    await expectWaiting(rig, /recover/);
    await expect(recover(rig, "x")).rejects.toThrow("all backups are corrupt");
  });

  test("keeps a write that the survivor does not know to be committed", async () => {
    const rig = await started(32, THREE);
    const { world, replicas } = rig;
    const [leader, [survivor, other]] = [replicas.leader!, followersOf(rig) as [string, string]];
    const value = "large".repeat(20_000);
    const log = replicas.get(survivor).autopilot.member!.raftHost;
    await world.runFor(500);
    const { index } = log.lastEntry;
    const writing = replicas.get(leader).client.put("key", value);
    await rig.until(() => log.lastEntry.index > index + Number(leader !== "c"), 100);
    world.network.cut(leader, survivor);
    await world.settle(writing);
    expect(log.status().commit).toBeLessThan(log.lastEntry.index);
    for (const host of [leader, other]) rig.wipe(host);
    await rig.start(["x", "y"]);
    expect(await recover(rig, "x")).toMatchObject({ source: { kind: "replica", name: survivor } });
    await isWhole(rig);
    expect(await rig.get("y")).toBe(value);
  });

  test("prefers a backup to a survivor that lags", async () => {
    const rig = await started(33, THREE, withBackup());
    const [lagging] = followersOf(rig) as [string];
    const others = THREE.filter((host) => host !== lagging);
    partition(rig, [lagging], others);
    await backedUp(rig, others[0]!, "2");
    for (const host of others) rig.wipe(host);
    expect(await recover(rig, lagging)).toMatchObject({ source: { kind: "backup" } });
    expect(await rig.get(lagging)).toBe("2");
  });

  test("goes ahead once a quorum has responded for a minute without electing a leader", async () => {
    const rig = await started(36, THREE);
    killAll(rig);
    const heal = [partition(rig, ["a"], ["b", "c"]), partition(rig, ["b"], ["c"])];
    await rig.start(THREE, { electionTimeoutMs: 600_000 });
    // This time does not count.
    await rig.world.runFor(70_000);
    for (const each of heal) each();
    await rig.world.runFor(45_000);
    await expect(recover(rig, "a")).rejects.toThrow("the cluster has a quorum");
    await rig.until(() => /elected no leader for a minute.*recover/.test(rig.stateOf("a").reason!), 20_000);
    await rig.world.runFor(5_000);
    expect(await recover(rig, "a")).toMatchObject({ source: { kind: "replica" }, generation: 2 });
    await rig.ready(30_000);
    expect(await rig.get("b")).toBe("1");
  });

  test("names the replica with the newest data if that shuts down, and says that nothing was changed", async () => {
    const rig = await started(44, THREE);
    rig.wipe("b");
    rig.wipe("c");
    await rig.start(["x"]);
    await rig.world.runFor(5_000);
    void rig.replicas.close("a");
    await rig.world.runFor(100);
    await expect(recover(rig, "x")).rejects.toMatchObject({
      code: "STOPPED",
      outcome: "rejected",
      message: expect.stringMatching(/because the replica a is shutting down\. Nothing was changed.*again on its disk/),
    });
  });

  test("names the error with which its replica fails", async () => {
    const rig = await started(45, THREE, withBackup());
    rig.wipe("b");
    rig.wipe("c");
    const { autopilot } = rig.replicas.get("a");
    const recovery = autopilot.recover({}).catch((error: unknown) => error);
    await rig.world.runFor(100);
    autopilot.member!.fail(new StoreError("DISK_FAILED", { message: "quorate: the disk is gone" }));
    expect(await rig.world.settle(recovery)).toMatchObject({
      code: "STOPPED",
      message: expect.stringContaining("the replica a has failed (the disk is gone). Nothing was changed"),
    });
  });

  test("says that it may have happened if the replica that carries it out dies", async () => {
    const rig = await started(46, THREE);
    rig.wipe("b");
    rig.wipe("c");
    await rig.start(["x"]);
    await rig.world.runFor(5_000);
    const recovery = rig.replicas
      .get("x")
      .autopilot.recover({})
      .catch((error: unknown) => error);
    await rig.until(() => rig.stateOf("a").reason?.includes("from its saved data") === true, 10_000);
    rig.replicas.kill("a");
    expect(await rig.world.settle(recovery, 30_000)).toMatchObject({
      outcome: "unknown",
      message: expect.stringContaining("The recovery may have happened"),
    });
  });

  test("refuses while it reaches a quorum, and without any data", async () => {
    const rig = await started(34, FOUR);
    for (const host of FOUR) expect(await recover(rig, host).catch(messageOf)).toContain("the cluster has a quorum");
    killAll(rig);
    await rig.start(["x"]);
    await expect(recover(rig, "x")).rejects.toThrow("no replica has data, and there is no backup");
  });

  test("twice at once, on both sides of a partition, makes one cluster with a target", async () => {
    const rig = await started(35, FIVE, withBackup());
    await rig.world.runFor(2_000);
    const sides = rig.replicas.withRole("standby") as [string, string];
    for (const host of rig.replicas.voters) rig.wipe(host);
    const heal = partition(rig, [sides[0]], [sides[1]]);
    await rig.world.runFor(8_000);
    const calls = sides.map((host) => rig.replicas.get(host).autopilot.recover({ gone: sides }));
    const results = await rig.world.settle(Promise.allSettled(calls));
    expect(results.map(({ status }) => status).sort()).toEqual(["fulfilled", "rejected"]);
    heal();
    await rig.ready(15_000);
    await rig.put(sides[0], "2");
    expect(await rig.get(sides[1])).toBe("2");
  });

  test("twice at once makes one cluster without a target, if the replicas reach each other", async () => {
    const rig = await started(36, THREE, () => ({ peers: listOf(THREE) }));
    for (const host of ["a", "b"]) rig.wipe(host);
    await rig.start(["a", "b"]);
    const results = await rig.world.settle(
      Promise.allSettled(THREE.map((host) => rig.replicas.get(host).autopilot.recover({}))),
    );
    expect(results.filter(({ status }) => status === "fulfilled")).toHaveLength(1);
    await isWhole(rig);
    expect(await rig.get("a")).toBe("1");
  });

  test.each(["sees it in the target", "meets it"])(
    "an old quorum stops when it %s, and leaves the new backups alone",
    async (how) => {
      const rig = await started(37, THREE, withBackup({ keepLast: 1, keepHourly: 0, keepDaily: 0 }));
      await backedUp(rig, "a", "2");
      const heal = partition(rig, THREE, NEW);
      // Otherwise its leader would answer the question in the target.
      for (const host of THREE) rig.replicas.withoutTarget.add(host);
      await rig.start(NEW);
      await recover(rig, "x", { lockDelayMs: 0, gone: THREE });
      if (how !== "meets it") rig.replicas.withoutTarget.clear();
      await backedUp(rig, "x", "new");
      if (how === "meets it") await rig.put("a", "old");
      else {
        await rig.world.runFor(6_000);
        await expect(rig.put("a", "old")).rejects.toMatchObject({ outcome: "rejected" });
        expect(THREE.filter((host) => rig.stateOf(host).isSuperseded)).toEqual(THREE);
      }
      heal();
      await rig.until(
        () => THREE.every((host) => rig.stateOf(host).recoveryRevision! > 0) && rig.replicas.areReady,
        20_000,
      );
      expect(await rig.get("a")).toBe("new");
      expect(new Set(backupsOf(rig).map(({ generation }) => generation))).toEqual(new Set([2]));
      expect(rig.replicas.failures).toEqual([]);
    },
  );

  // Several parts of a replica list the target at a start, and any of them may get its result first.
  test.each([-1, 0, 1, 2, 3, 4, 5, 6, 7])(
    "an old voter that returns with its disk serves nothing, not even at its start (%i)",
    async (fastCall) => {
      const rig = await started(38, ["a"], withBackup());
      await backedUp(rig, "a", "2");
      killAll(rig);
      await rig.start(["x"]);
      await recover(rig, "x");
      partition(rig, ["a"], ["x"]);
      let calls = 0;
      let fastUntil: number | undefined;
      // One call is fast, if any, and so is each call that follows from a fast one.
      const latencyMs = (): number => {
        const now = rig.world.clock.now();
        if (calls++ !== fastCall && now !== fastUntil) return 100;
        fastUntil = now + 1;
        return 1;
      };
      Object.defineProperty(rig.world.backupTarget, "latencyMs", { get: latencyMs });
      await rig.start(["a"]);
      await expect(rig.put("a", "old")).rejects.toMatchObject({ outcome: "rejected" });
    },
  );

  test("fencing tokens grow over two recoveries from one backup, even if the clock has gone back", async () => {
    const rig = await started(39, ["a"], withBackup({ intervalMs: 3_600_000 }));
    const tokens = [await tokenOf(rig, "a")];
    const first = new Set(backupsOf(rig).map(nameOf));
    for (const host of ["x", "y"]) {
      killAll(rig);
      for (const name of backupsOf(rig).map(nameOf)) if (!first.has(name)) rig.world.backupTarget.objects.delete(name);
      if (host === "y") rig.world.host(host).drift.jumpWall(-3_600_000);
      await rig.start([host]);
      await recover(rig, host);
      tokens.push(await tokenOf(rig, host));
    }
    expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => a - b));
  });

  test("fencing tokens grow over two recoveries from one backup, even if the target has forgotten the first", async () => {
    const rig = await started(40, ["a"], withBackup());
    await backedUp(rig, "a", "2");
    const { objects } = rig.world.backupTarget;
    const before = new Map(objects);
    const tokens = [];
    for (const host of ["x", "y"]) {
      killAll(rig);
      objects.clear();
      for (const [name, object] of before) objects.set(name, object);
      await rig.start([host]);
      await recover(rig, host);
      tokens.push(await tokenOf(rig, host));
    }
    expect(tokens[1]).toBeGreaterThan(tokens[0]!);
  });

  test("locks wait for the lock delay, also after a restart, and writes do not", async () => {
    const rig = await started(41, ["a"], withBackup());
    await rig.world.settle(acquireLock(rig.replicas.get("a").client, "lock", { ttl: 3_600 }));
    await backedUp(rig, "a", "2");
    killAll(rig);
    await rig.start(["x"]);
    await recover(rig, "x", { lockDelayMs: 20_000 });
    const startedAt = rig.world.clock.now();
    await rig.world.settle(rig.replicas.get("x").client.put("key", "3"), 1_000);
    rig.replicas.kill("x");
    await rig.start(["x"]);
    await expect(tokenOf(rig, "x")).resolves.toBeDefined();
    expect((rig.world.clock.now() - startedAt) / 1_000).toBeCloseTo(21, -0.5);
  });

  test.each(["remote", "of a replica"])("a running client (%s) follows, and knows what has ended", async (kind) => {
    const rig = await started(42, THREE, withBackup({ intervalMs: 3_600_000 }));
    const { world, replicas } = rig;
    const [survivor] = followersOf(rig) as [string];
    replicas.kill(survivor);
    await rig.start([survivor], { listenClientUrl: "ws://db:7400" });
    await rig.ready();
    const client: Client =
      kind === "remote"
        ? await world.settle(simulatedClient(world, "remote", ["ws://db:7400"]))
        : replicas.get(survivor).client;
    const session = await world.settle(Session.open(client, { ttl: 600 }));
    const lock = await world.settle(acquireLock(client, "lock", { ttl: 600 }));
    await world.settle(client.put("ephemeral", "", { lease: session.lease }));
    await world.settle(client.put("ttl", "", { ttl: 600 }));
    await world.settle(client.put("leased", "", { lease: (await world.settle(client.lease.grant(600))).id }));
    const watch = client.watch("unchanged");
    await world.settle(watch.opened());
    const ended = watch.next().catch((error) => error);
    const lost = THREE.filter((host) => host !== survivor);
    for (const host of lost) world.network.cut(host, survivor);
    const inFlight = client.put("in flight", "", { timeoutMs: 60_000 }).catch((error) => error);
    await world.runFor(100);
    for (const host of lost) rig.wipe(host);
    await recover(rig, survivor);
    expect(await world.settle(inFlight)).toMatchObject({ outcome: "unknown" });
    expect(await world.settle(ended)).toMatchObject({ code: "COMPACTED" });
    expect([session.signal.aborted, lock.signal.aborted]).toEqual([true, true]);
    await world.runFor(1_000);
    expect((await world.settle(client.get("", { prefix: true }))).kvs.map((kv) => kv.keyText())).toEqual([
      "key",
      "leased",
      "ttl",
    ]);
  });

  test("a client never returns to the generation that a recovery has replaced", async () => {
    const rig = await started(43, ["a"], (replicas) => ({
      ...withBackup()(replicas),
      listenClientUrl: "ws://old:7400",
    }));
    const { world } = rig;
    await backedUp(rig, "a", "2");
    rig.replicas.withoutTarget.add("a");
    partition(rig, ["a"], ["x"]);
    await rig.start(["x"], { listenClientUrl: "ws://new:7400" });
    await recover(rig, "x", { lockDelayMs: 0, gone: ["a"] });
    const client = await world.settle(simulatedClient(world, "remote", ["ws://old:7400", "ws://new:7400"]));
    const heal = partition(rig, ["remote"], ["a"]);
    await world.settle(client.put("key", "new"));
    heal();
    rig.replicas.kill("x");
    await expect(world.settle(client.get("key"))).rejects.toThrow("a recovery has replaced ws://old:7400");
  });
});
