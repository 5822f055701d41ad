/** What platforms do every day, on virtual time: deploys, evictions, crashes and the loss of a zone. */
import { describe, expect, test } from "vitest";
import { Observer } from "../../../src/autopilot/observer.ts";
import type { Report } from "../../../src/autopilot/report.ts";
import { type MemberId, memberId } from "../../../src/base/ids.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { withBackup } from "../../support/backup-scenario.ts";
import {
  FIVE,
  FOUR,
  followersOf,
  listed,
  partition,
  type Rig,
  setUp,
  started,
  statusOf,
  stepsOf,
  THREE,
  withSettings,
} from "../../support/replica-scenario.ts";

const NEW = ["x", "y", "z"];
const closeAll = ({ world, replicas }: Rig, hosts: readonly string[], limitMs = 1_000) =>
  world.settle(Promise.all(hosts.map((host) => replicas.close(host))), limitMs);

/** One after the other, so that the last is the newest. */
async function join(rig: Rig, hosts: readonly string[], options?: Parameters<Rig["start"]>[1]): Promise<void> {
  for (const host of hosts) {
    await rig.start([host], options);
    await rig.ready();
  }
  await rig.world.runFor(100);
}

describe("handover", () => {
  test("gives the vote to a standby for good, while the client keeps working", async () => {
    const rig = await started(1, FOUR);
    const { world, replicas, stateOf, put, until } = rig;
    const leader = replicas.leader!;
    await world.settle(replicas.handover(leader), 500);
    await until(() => replicas.voters.length === 3, 100);
    expect(replicas.voters).not.toContain(leader);
    await put(leader, "2");
    await world.runFor(1_000);
    expect(stateOf(leader)).toMatchObject({ role: "spare", isReady: true });
  });

  test("without a successor, it keeps the vote until one arrives", async () => {
    const rig = await started(2, THREE);
    await rig.world.settle(rig.replicas.handover("a"), 500);
    await rig.until(() => rig.replicas.voters.join() === "a,b,c", 100);
    expect(statusOf(rig).failureTolerance).toBe(0);
    await join(rig, ["x"]);
    expect(rig.replicas.voters).toEqual(["b", "c", "x"]);
  });

  test("a voter can still leave afterwards", async () => {
    const rig = await started(5, THREE, listed(THREE));
    const [voter] = followersOf(rig) as [string];
    await rig.world.settle(rig.replicas.handover(voter), 500);
    await rig.close(voter, { leave: true });
    expect(rig.replicas.voters).not.toContain(voter);
  });

  test("reaches a replica that is still joining", async () => {
    const rig = await started(3, THREE);
    await rig.start(["x"]);
    await rig.until(() => rig.stateOf("x").role === "joining", 500);
    void rig.replicas.handover("x");
    await rig.until(() => rig.stateOf("x").isHandedOver === true && rig.stateOf("x").role === "spare", 2_000);
  });

  test.for(["leader", "follower"])("a closing %s waits through a lost quorum, and then hands over", async (role) => {
    const rig = await started(4, FOUR);
    const { world, replicas, start } = rig;
    const closing = role === "leader" ? replicas.leader! : followersOf(rig)[0]!;
    const others = replicas.voters.filter((host) => host !== closing);
    for (const host of others) replicas.kill(host);
    await world.runFor(50);
    const closed = replicas.close(closing);
    await world.runFor(3_000);
    await start(others.slice(1));
    await world.settle(closed, 5_000);
    await rig.until(() => replicas.leader !== undefined, 2_000);
    expect(replicas.voters).not.toContain(closing);
  });
});

describe("standbys", () => {
  test("are the newest replicas, and the old ones stay until the new ones have the data", async () => {
    const rig = await started(10, FIVE);
    const { world, replicas, start, stateOf, until, ready } = rig;
    const old = replicas.withRole("standby");
    await start(["x"]);
    await until(() => stateOf("x").role === "joining", 500);
    world.host("x").disk.stall(true);
    await world.runFor(1_000);
    expect([stateOf("x").isReady, replicas.withRole("standby")]).toEqual([false, old]);
    world.host("x").disk.stall(false);
    await ready();
    await join(rig, ["y"]);
    expect(replicas.withRole("standby")).toEqual(["x", "y"]);
    expect(statusOf(rig).standbys.toSorted()).toEqual(["x", "y"]);
  });

  test("one that keeps lagging does not keep a new replica from its copy", async () => {
    const rig = await started(12, FOUR, withSettings({ swapAfterMs: 1_000 }));
    const { world, replicas } = rig;
    const [slow] = replicas.withRole("standby") as [string];
    world.network.delay(slow, replicas.leader!, 1_500);
    const { client } = replicas.get(replicas.leader!);
    world.clock.every(200, () => void client.put("key", "2").catch(() => {}));
    await world.runFor(4_000);
    await rig.start(["x"]);
    await rig.until(() => rig.stateOf("x").role === "standby", 2_000);
  });

  test("get the data one at a time, and no new spare is ready before them", async () => {
    const rig = await started(11, THREE);
    const { world, replicas, start, until, ready } = rig;
    await start(["w"]);
    await until(() => replicas.withRole("joining").length > 0, 500);
    world.host("w").disk.stall(true);
    await start(NEW);
    await world.runFor(1_000);
    expect(replicas.withRole("spare")).toEqual(NEW);
    expect(NEW.filter((host) => rig.stateOf(host).isReady)).toEqual([]);
    world.host("w").disk.stall(false);
    await ready();
  });
});

describe("graceful exits", () => {
  test("blue/green: all voters leave in one change, and wait for no copy", async () => {
    const rig = await started(20, THREE);
    const { world, replicas, get, until } = rig;
    await join(rig, NEW);
    world.host("x").disk.stall(true);
    const before = stepsOf(rig).length;
    for (const [i, host] of THREE.entries()) world.clock.after(10 * i, () => void replicas.close(host));
    await until(() => replicas.running.size === NEW.length, 1_000);
    expect(await get("z")).toBe("1");
    world.host("x").disk.stall(false);
    await until(() => replicas.voters.join() === NEW.join(), 1_000);
    expect(
      statusOf(rig)
        .steps.slice(before)
        .map(({ action }) => action),
    ).toEqual(["shrink", "add", "promote"]);
  });

  test("two voters whose signals are 40 ms apart leave in one change", async () => {
    const rig = await started(20, THREE);
    await join(rig, NEW);
    const before = stepsOf(rig).length;
    for (const [i, host] of followersOf(rig).entries())
      rig.world.clock.after(40 * i, () => void rig.replicas.close(host));
    await rig.until(() => rig.replicas.running.size === 4, 1_000);
    const { steps } = statusOf(rig);
    expect(steps.slice(before).filter(({ action }) => action === "swap")).toHaveLength(1);
  });

  test("a voter does not wait for a spare that has exited while the leader was adding it", async () => {
    const rig = await started(22, FOUR, withSettings({ standbys: 0, swapAfterMs: 30_000 }));
    const { world, replicas } = rig;
    const log = replicas.get(replicas.leader!).autopilot.member!.raftHost;
    const { index } = log.lastEntry;
    const closing = replicas.close(followersOf(rig)[0]!);
    await rig.until(() => log.lastEntry.index > index, 1_000);
    void replicas.close(replicas.withRole("spare")[0]!);
    await expect(world.settle(closing, 2_000)).resolves.toBeUndefined();
  });

  test("two of three are evicted: the third goes on alone, says so, and grows again", async () => {
    const rig = await started(21, THREE, withSettings({ stabilizationMs: 500 }));
    await closeAll(rig, ["a", "b"]);
    await rig.put("c", "2");
    expect([rig.replicas.voters, statusOf(rig).failureTolerance]).toEqual([["c"], 0]);
    await rig.start(["x", "y"]);
    await rig.until(() => rig.replicas.voters.length === 3 && statusOf(rig).failureTolerance === 1, 2_000);
    expect(await rig.get("x")).toBe("2");
  });

  test("a standby whose disk hangs in an idle cluster gets no vote", async () => {
    const rig = await started(26, FOUR);
    await rig.world.runFor(1_000);
    const leader = rig.replicas.leader!;
    rig.world.host(rig.replicas.withRole("standby")[0]!).disk.stall(true);
    for (const host of followersOf(rig)) void rig.replicas.close(host);
    await rig.until(() => rig.replicas.running.size === 2 && rig.replicas.voters.join() === leader, 2_000);
    await rig.put(leader, "2");
  });

  test("a voter does not wait for a standby that is dead", async () => {
    const rig = await started(27, FOUR, withSettings({ swapAfterMs: 1_000 }));
    rig.replicas.kill(rig.replicas.withRole("standby")[0]!);
    void rig.replicas.close(followersOf(rig)[0]!);
    await rig.until(() => rig.replicas.running.size === 2, 2_000);
  });

  test("if only spares stay, one of them gets a copy first", async () => {
    const rig = await started(22, THREE, withSettings({ standbys: 0 }));
    await join(rig, ["x"]);
    await closeAll(rig, THREE);
    expect(await rig.get("x")).toBe("1");
  });

  test("the last voters wait for a member that has only just fallen silent", async () => {
    const rig = await started(23, THREE);
    const [last] = followersOf(rig) as [string];
    rig.replicas.kill(last);
    await rig.world.runFor(100);
    const closed = Promise.all([...rig.replicas.running.keys()].map((host) => rig.replicas.close(host)));
    await rig.world.runFor(2_000);
    expect(rig.replicas.running.size).toBe(2);
    await rig.start([last]);
    await rig.world.settle(closed, 3_000);
    expect(await rig.get(last)).toBe("1");
  });

  test("a fixed list keeps its voters", async () => {
    const rig = await started(24, THREE, listed(THREE));
    await closeAll(rig, followersOf(rig));
    expect(rig.stateOf([...rig.replicas.running.keys()][0]!).members).toHaveLength(3);
  });

  test("a full stop, one replica after the other, is quick, and the cluster comes back with its volumes", async () => {
    const rig = await started(25, FIVE, withSettings({ stabilizationMs: 500 }));
    for (const host of FIVE) await closeAll(rig, [host]);
    await rig.start(FIVE);
    await rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === 3, 5_000);
    expect(await rig.get("a")).toBe("1");
  });
});

describe("repairs", () => {
  test("two voters crash 20 s apart, and each is swapped within seconds", async () => {
    const rig = await started(30, FIVE);
    const { world, replicas, until, wipe, get } = rig;
    for (const isLast of [false, true]) {
      const victim = followersOf(rig)[0]!;
      wipe(victim);
      const gap = sleep(world.clock, 20_000);
      await until(() => !replicas.voters.includes(victim), 6_000);
      if (!isLast) await world.settle(gap);
    }
    expect(await get(replicas.leader!)).toBe("1");
  });

  test.for(["leader", "follower"])("a %s whose disk hangs is swapped", async (role) => {
    const rig = await started(31, FOUR, withSettings({ swapAfterMs: 1_000 }));
    const { world, replicas, put, until } = rig;
    const [follower, other] = followersOf(rig) as [string, string];
    const victim = role === "leader" ? replicas.leader! : follower;
    world.host(victim).disk.stall(true);
    await put(other, "2");
    await until(() => replicas.voters.length === 3 && !replicas.voters.includes(victim), 5_000);
    await put(victim, "3");
  });

  test("without a standby, that voter is not ready, and its client uses the others", async () => {
    const rig = await started(32, THREE, withSettings({ swapAfterMs: 1_000 }));
    const [victim, other] = followersOf(rig) as [string, string];
    rig.world.host(victim).disk.stall(true);
    await rig.put(other, "2");
    await rig.until(() => rig.stateOf(victim).reason?.includes("disk may hang") === true, 3_000);
    expect([await rig.get(victim), statusOf(rig).failureTolerance]).toEqual(["2", 0]);
    rig.world.host(victim).disk.stall(false);
    await rig.ready();
  });

  test("a leadership transfer to a voter whose disk hangs hides the leader from nobody, and delays no stop", async () => {
    const rig = await started(1, THREE, withBackup());
    await rig.world.runFor(31_000);
    const victim = followersOf(rig)[0]!;
    const { raftHost } = rig.replicas.get(rig.replicas.leader!).autopilot.member!;
    rig.world.host(victim).disk.stall(true);
    raftHost.transferLeader(rig.stateOf(victim).id);
    await rig.world.runFor(3_000);
    expect(rig.replicas.get(victim).autopilot.member!.raftHost.soft.term).toBe(raftHost.soft.term + 1);
    const others = THREE.filter((host) => host !== victim);
    expect(others.map((host) => rig.stateOf(host).leader)).toEqual([raftHost.id, raftHost.id]);
    void rig.replicas.close(victim);
    await closeAll(rig, others, 5_000);
  });

  test("a voter that keeps crashing is swapped, and is the last choice for a standby", async () => {
    const rig = await started(33, FOUR, withSettings({ stabilizationMs: 0, standbys: 1 }));
    const { replicas, start, ready, until } = rig;
    await join(rig, ["x"]);
    const victim = followersOf(rig)[0]!;
    for (const isSecond of [false, true]) {
      replicas.kill(victim);
      await start([victim]);
      await ready();
      if (!isSecond) expect(replicas.voters).toContain(victim);
    }
    await until(() => rig.stateOf(victim).role === "spare" && replicas.withRole("standby").length === 1, 2_000);
    expect(statusOf(rig).steps.map(({ reason }) => reason)).toContain(`${victim} keeps crashing`);
  });

  test("one crash is no crash loop, even if the link of the dead process lingers", () => {
    const observer = new Observer(1_000);
    const common = { name: "a", peerUrl: "ws://a:1", clusterToken: "", hasData: false, memberUrls: [] };
    const report = (startedAt: number): Report => ({
      ...common,
      instance: `${startedAt}`,
      id: memberId(startedAt),
      startedAt,
      shutdown: "no",
    });
    const sight = { now: 1, self: memberId(9), members: [], isConnectedTo: () => false };
    for (const starts of [[1], [1, 2], [1, 2], [2]]) observer.record({ ...sight, reports: starts.map(report) });
    const leading = {
      since: 0,
      commit: 0,
      removed: new Set<MemberId>(),
      sizeOn: () => ({ diskBytes: 0, memoryBytes: 0, heapBytes: 0 }),
      progressOf: () => ({ match: 0, snapshotChunks: 0 }),
    };
    expect(observer.observe({ ...sight, ...leading, reports: [report(2)] }).spares[0]?.crashes).toBe(1);
  });

  test("a network that keeps stalling causes one swap, also if the leader changes", async () => {
    const rig = await started(34, FIVE, withSettings({ swapAfterMs: 2_000 }));
    const { world, replicas, put } = rig;
    for (let i = 0; i < 3; i++) {
      const [slow, next] = followersOf(rig) as [string, string];
      const heal = partition(
        rig,
        [slow],
        FIVE.filter((host) => host !== slow),
      );
      await put(next, "2");
      await world.runFor(3_800);
      heal();
      await world.runFor(2_000);
      replicas.get(replicas.leader!).autopilot.member!.raftHost.transferLeader(rig.stateOf(next).id);
      await world.runFor(200);
    }
    expect(stepsOf(rig).filter((step) => step.startsWith("swap"))).toHaveLength(1);
  });
});

/** The first letter of a host is its zone. */
async function inZones(seed: number, hosts: readonly string[]): Promise<Rig> {
  const rig = setUp(seed, withSettings({ stabilizationMs: 500, swapAfterMs: 1_000 }));
  for (const host of hosts) {
    await join(rig, [host], withSettings({ stabilizationMs: 500, swapAfterMs: 1_000, zone: host[0] })(rig.replicas));
  }
  await rig.world.runFor(1_000);
  return rig;
}

describe("zones", () => {
  const zonesOf = (hosts: readonly string[]): string => hosts.map((host) => host[0]).join("");

  test("the votes move until no zone has a quorum, and the cluster survives the loss of one", async () => {
    const rig = await inZones(40, ["a1", "a2", "a3", "b1", "c1", "b2", "c2"]);
    const { replicas, until, put } = rig;
    expect([zonesOf(replicas.voters), statusOf(rig).zoneFailureTolerance]).toEqual(["abc", 1]);
    for (const host of ["c1", "c2"]) rig.wipe(host);
    await until(() => zonesOf(replicas.voters) === "abb" && statusOf(rig).failureTolerance === 1, 5_000);
    await put("a1", "2");
    expect(statusOf(rig).zoneFailureTolerance).toBe(0);
  });

  test("the standbys are in different zones, and the newest replica is one of them", async () => {
    const rig = await inZones(41, ["a1", "b1", "c1", "b2", "a2", "a3"]);
    expect(rig.replicas.withRole("standby")).toEqual(["a3", "b2"]);
  });
});

/** The last list in docs/reference/autopilot.md. Hazards 7 and 13 in autopilot-hazards.test.ts test its other lines. */
describe("what still stops a cluster", () => {
  async function expectStopped(rig: Rig, host: string, advice = /quorate recover/): Promise<void> {
    await rig.until(() => advice.test(rig.stateOf(host).reason ?? ""), 15_000);
    expect(rig.replicas.leader).toBeUndefined();
  }

  test("a release crashes on all replicas that have it at once", async () => {
    const rig = await started(54, FOUR);
    const [old] = rig.replicas.withRole("standby") as [string];
    for (const host of rig.replicas.voters) rig.replicas.kill(host);
    await expectStopped(rig, old);
    expect(rig.stateOf(old).autopilot?.failureTolerance).toBe(0);
  });

  test("one of only two zones is lost", async () => {
    const rig = await inZones(55, ["a1", "a2", "b1", "b2"]);
    const lost = rig.replicas.voters[1]![0]!;
    for (const host of [`${lost}1`, `${lost}2`]) rig.wipe(host);
    await expectStopped(rig, [...rig.replicas.running.keys()][0]!);
  });

  test("all replicas exit, and lose their disks", async () => {
    const rig = await started(50, THREE);
    await closeAll(rig, THREE);
    await rig.start(["x"]);
    await expectStopped(rig, "x", /no cluster was found/);
  });

  test("a voter is lost while the cluster tolerates no failure", async () => {
    const rig = await started(51, THREE);
    await closeAll(rig, ["a", "b"]);
    await join(rig, ["x"]);
    expect(statusOf(rig).failureTolerance).toBe(0);
    rig.wipe("c");
    await expectStopped(rig, "x");
  });

  test("only replicas without data stay, and the copy takes longer than the grace period", async () => {
    const rig = await started(52, THREE, withSettings({ standbys: 0, closeTimeoutMs: 1_000 }));
    await join(rig, ["x", "y"]);
    for (const host of ["x", "y"]) rig.world.host(host).disk.stall(true);
    await closeAll(rig, THREE, 3_000);
    for (const host of ["x", "y"]) rig.world.host(host).disk.stall(false);
    await expectStopped(rig, "x");
  });

  test("a quorum of fixed peers exits, and loses its disks", async () => {
    const rig = await started(53, THREE, listed(THREE));
    await closeAll(rig, ["a", "b"]);
    for (const host of ["a", "b"]) rig.wipe(host);
    await rig.start(["a", "b"]);
    await expectStopped(rig, "c");
  });
});
