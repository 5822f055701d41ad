/**
 * Machines that are slow but alive, and deploys without handovers (docs/internals/design/replication.md#gray-failures).
 * The mutants "gray-*" break these rules.
 */
import { describe, expect, test } from "vitest";
import { withLock } from "../../../src/concurrency/locks/lock.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { withBackup } from "../../support/backup-scenario.ts";
import { keepBusy, keepWriting, rollOut, transfersOf } from "../../support/gray-failures.ts";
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

const NEW = THREE.map((host) => `new-${host}`);

function setSyncMs({ world }: Rig, host: string, ms: number | undefined): void {
  world.host(host).disk.syncMs = ms;
}

async function transferTo(rig: Rig, host: string): Promise<void> {
  rig.replicas.get(rig.replicas.leader!).autopilot.member!.raftHost.transferLeader(rig.stateOf(host).id);
  await rig.until(() => rig.replicas.leader === host, 3_000);
}

describe("a deploy without handovers", () => {
  const expectSurvived = async (rig: Rig): Promise<void> => {
    await rig.until(() => rig.replicas.voters.join() === NEW.join(), 30_000);
    expect(await rig.get("new-a")).toBe("1");
  };

  test("survives if each old pod is killed", async () => {
    const rig = await started(1, THREE);
    await rollOut(rig, (old) => rig.replicas.kill(old));
    await expectSurvived(rig);
  });

  test("survives if the packets of each old pod are dropped", async () => {
    const rig = await started(2, THREE);
    const drop = (old: string): void => {
      partition(rig, [old], [...THREE, ...NEW]);
      rig.replicas.kill(old);
    };
    await rollOut(rig, drop, 1_000, 200);
    await expectSurvived(rig);
  });

  test("needs minReadySeconds if each old pod is killed after its grace period", async () => {
    const deploy = async (minReadyMs: number): Promise<Rig> => {
      const rig = await started(3, THREE);
      await rollOut(rig, (old) => rig.world.clock.after(30_000, () => rig.replicas.kill(old)), 2_000, minReadyMs);
      await rig.world.runFor(40_000);
      return rig;
    };
    expect((await deploy(0)).replicas.leader).toBeUndefined();
    await expectSurvived(await deploy(10_000));
  });
});

describe("while a voter is lost", () => {
  async function joinAfterLoss(hosts: readonly string[], options?: Parameters<typeof started>[2]) {
    const rig = await started(4, hosts, options);
    const lost = followersOf(rig)[0]!;
    rig.replicas.kill(lost);
    await rig.start(["x"]);
    await rig.world.runFor(2_000);
    return { ...rig, lost, unready: [...rig.replicas.running.keys()].filter((host) => !rig.stateOf(host).isReady) };
  }

  test.for([0, 2])("only the new replica waits, until the swap (%i standbys)", async (standbys) => {
    const rig = await joinAfterLoss(FIVE, withSettings({ standbys }));
    expect(rig.unready).toEqual(["x"]);
    await rig.ready(5_000);
    expect(rig.replicas.voters).not.toContain(rig.lost);
  });

  test("a new replica that gets the vote is ready only when the swap is complete", async () => {
    const rig = await joinAfterLoss(THREE);
    // Its member then stays in the joint configuration for a while.
    setSyncMs(rig, "x", 100);
    await rig.ready(5_000);
    expect(rig.replicas.get("x").autopilot.member!.raftHost.conf.votersOutgoing).toEqual([]);
    expect(rig.stateOf("x").role).toBe("voter");
  });

  test("the wait ends when the voter is back", async () => {
    const rig = await joinAfterLoss(THREE);
    await rig.start([rig.lost]);
    await rig.ready(1_500);
    expect(rig.replicas.voters).toEqual(THREE);
  });

  test("nobody waits if no replica may take the vote", async () => {
    expect((await joinAfterLoss(THREE, listed(THREE))).unready).toEqual([]);
  });

  test("nobody waits for a swap that is an hour away", async () => {
    expect((await joinAfterLoss(THREE, withSettings({ swapAfterMs: 3_600_000 }))).unready).toEqual([]);
  });
});

describe("a leader that limps", () => {
  test.for([300, 900])("with fsyncs of %i ms no longer slows down a standby", async (ms) => {
    const rig = await started(5, FIVE);
    const { world, replicas } = rig;
    const [leader, standby] = [replicas.leader!, replicas.withRole("standby")[0]!];
    const calls = keepWriting(rig, standby);
    setSyncMs(rig, leader, ms);
    await world.runFor(10_000);
    expect([replicas.leader, calls.at(-1)!.ms > ms]).toEqual([leader, true]);
    await world.runFor(30_000);
    expect(transfersOf(rig)).toEqual([expect.stringContaining(` ${ms} `)]);
    expect(calls.at(-1)!.ms).toBeLessThan(0.1 * ms);
    expect(calls.filter(({ result }) => result !== "done")).toEqual([]);
    await world.settle(
      withLock(replicas.get(standby).client, "lock", async () => {}),
      ms / 2,
    );
  });

  test("transfers without the autopilot too", async () => {
    const cluster = await SimulatedCluster.open({ seed: 6 });
    const { world } = cluster;
    const leader = cluster.leader!;
    const client = await cluster.client("client");
    world.host(leader).disk.syncMs = 900;
    world.clock.every(500, () => void client.put("key", "1"));
    await world.runFor(25_000);
    expect(cluster.names.filter((name) => name !== leader)).toContain(cluster.leader);
  });

  test.for([900, 1_500])("stays for a minute if it has become slow by leading (%i ms)", async (ms) => {
    const rig = await started(7, THREE);
    keepWriting(rig, "a");
    rig.world.clock.every(100, () => {
      for (const host of THREE) setSyncMs(rig, host, host === rig.replicas.leader ? ms : undefined);
    });
    await rig.world.runFor(60_000);
    expect(transfersOf(rig)).toHaveLength(1);
    await rig.until(() => transfersOf(rig).length === 2, 20_000);
  });

  /** The load follows the leader: its fsyncs take `ms` once it has led for `afterMs`. */
  function slowDownEachLeader(rig: Rig, ms: number, afterMs: number): void {
    const { clock } = rig.world;
    let [leader, since] = [rig.replicas.leader, clock.now()];
    keepWriting(rig, "a", 1_000);
    clock.every(100, () => {
      if (rig.replicas.leader !== leader) [leader, since] = [rig.replicas.leader, clock.now()];
      for (const host of THREE)
        setSyncMs(rig, host, host === leader && clock.now() - since >= afterMs ? ms : undefined);
    });
  }

  test.for([
    { ms: 400, afterMs: 0 },
    { ms: 400, afterMs: 35_000 },
    { ms: 1_500, afterMs: 35_000 },
  ])("stays once the leadership is back, so that a dead lease expires (%o)", async ({ ms, afterMs }) => {
    const rig = await started(7, THREE);
    const { client } = rig.replicas.get("a");
    const { id } = await rig.world.settle(client.lease.grant(60));
    await rig.world.settle(client.put("key", "held", { lease: id }));
    slowDownEachLeader(rig, ms, afterMs);
    await rig.world.runFor(240_000);
    expect(await rig.get("a")).toBeUndefined();
    expect(transfersOf(rig).length, "each voter transfers at most once").toBeLessThanOrEqual(3);
  });

  test("gives back a leadership that it got while it was slow", async () => {
    const rig = await started(8, THREE);
    const slow = followersOf(rig)[0]!;
    setSyncMs(rig, slow, 400);
    await transferTo(rig, slow);
    keepWriting(rig, slow);
    await rig.until(() => transfersOf(rig).length === 1, 25_000);
  });

  test("transfers if its disk fails a while after it has taken over", async () => {
    const rig = await started(9, THREE);
    const next = followersOf(rig)[0]!;
    await transferTo(rig, next);
    await rig.world.runFor(31_000);
    setSyncMs(rig, next, 900);
    keepWriting(rig, next);
    await rig.until(() => transfersOf(rig).length === 1, 25_000);
  });

  test("transfers if its disk fails just after a deploy has made it the leader", async () => {
    const rig = await started(19, FOUR);
    await rig.close(rig.replicas.leader!);
    setSyncMs(rig, rig.replicas.leader!, 900);
    keepWriting(rig, rig.replicas.leader!);
    await rig.until(() => transfersOf(rig).length === 1, 25_000);
  });

  test("transfers if its event loop is busy too", async () => {
    const rig = await started(20, THREE);
    const leader = rig.replicas.leader!;
    keepBusy(rig, () => leader, 500, 3);
    // The followers respond only during the leader's next block, so the commit seems slow.
    for (const host of followersOf(rig)) setSyncMs(rig, host, 10);
    await rig.world.runFor(600);
    rig.world.host(leader).disk.stall(true);
    keepWriting(rig, followersOf(rig)[0]!);
    await rig.until(() => transfersOf(rig).length === 1, 6_000);
  });

  test("transfers if its disk hangs just after it has taken over", async () => {
    const rig = await started(10, THREE);
    const next = followersOf(rig)[0]!;
    await transferTo(rig, next);
    rig.world.host(next).disk.stall(true);
    keepWriting(rig, next);
    await rig.until(() => transfersOf(rig).length === 1, 4_000);
  });
});

test("a closing leader does not choose a follower that has been slow", async () => {
  for (const which of [0, 1]) {
    const rig = await started(18, THREE);
    const [leader, followers] = [rig.replicas.leader!, followersOf(rig)];
    setSyncMs(rig, followers[which]!, 800);
    await rig.world.runFor(3_000);
    await rig.put(leader, "2");
    await rig.world.runFor(2_000);
    await rig.world.settle(rig.replicas.get(leader).autopilot.member!.raftHost.transferLeadership());
    await rig.until(() => rig.replicas.leader === followers[1 - which], 100);
  }
});

test("a leader does not transfer if all fsyncs take longer than the election timeout", async () => {
  const rig = await started(11, THREE);
  for (const host of THREE) setSyncMs(rig, host, 1_500);
  keepWriting(rig, "a");
  await rig.world.runFor(10_000);
  expect([rig.warnings.join().includes("slow WAL fsync"), transfersOf(rig)]).toEqual([true, []]);
});

describe("a follower that limps", () => {
  const FAULTS: Readonly<Record<string, (rig: Rig, host: string) => void>> = {
    disk: (rig, host) => setSyncMs(rig, host, 3_000),
    link: ({ world, replicas }, host) => world.network.throttle(replicas.leader!, host, 20_000),
  };

  function limp(rig: Rig, fault = "disk"): string {
    const slow = followersOf(rig)[0]!;
    keepWriting(rig, rig.replicas.leader!, 250, fault === "link" ? 8_000 : 1);
    FAULTS[fault]!(rig, slow);
    return slow;
  }

  test.for([
    { fault: "disk", standbys: 2 },
    { fault: "link", standbys: 2 },
    { fault: "disk", standbys: 0 },
  ])("is swapped, and its calls work again: a slow $fault, $standbys standbys", async ({ fault, standbys }) => {
    const rig = await started(12, FOUR, withSettings({ standbys }));
    const slow = limp(rig, fault);
    const calls = keepWriting(rig, slow);
    await rig.until(() => !rig.replicas.voters.includes(slow), 30_000);
    await rig.world.runFor(8_000);
    expect(statusOf(rig).steps.find(({ replaces }) => replaces === slow)?.reason).toMatch(/limps: .*\d ms.*\d ms/);
    expect(calls.slice(-5).filter(({ result, ms }) => result !== "done" || ms > 100)).toEqual([]);
  });

  test("keeps its vote without a standby, and is not ready until it has recovered", async () => {
    const rig = await started(13, THREE);
    const slow = limp(rig);
    await rig.until(() => !rig.stateOf(slow).isReady, 30_000);
    await rig.world.settle(rig.replicas.get(slow).client.put("key", "2"), 500);
    setSyncMs(rig, slow, undefined);
    await rig.ready(15_000);
    expect(rig.replicas.voters).toEqual(THREE);
  });
});

describe("the only replica of a zone", () => {
  /** The spares are in the leader's zone. */
  async function withZones() {
    const rig = setUp(14);
    const { replicas } = rig;
    const start = (host: string, zone: string) =>
      rig.start([host], { autopilot: { ...replicas.platform, zone, standbys: 1 } });
    for (const host of THREE) await start(host, host);
    await rig.until(() => replicas.voters.length === 3, 3_000);
    for (const host of ["d", "e"]) await start(host, replicas.leader!);
    const slow = followersOf(rig)[0]!;
    const isVoter = (): boolean => replicas.voters.includes(slow);
    const loseVote = async (): Promise<void> => {
      setSyncMs(rig, slow, 700);
      await rig.until(() => !isVoter(), 30_000);
    };
    const expectVoteAfter = async (ms: number): Promise<void> => {
      expect(await rig.world.until(isVoter, ms)).toBe(false);
      await rig.until(isVoter, 15_000);
    };
    return { ...rig, slow, isVoter, loseVote, expectVoteAfter };
  }

  test("gets its vote back for the sake of its zone, and waits longer each time, even under the next leader", {
    tags: ["nightly"],
  }, async () => {
    const rig = await withZones();
    keepWriting(rig, rig.replicas.leader!);
    for (const ms of [30_000, 60_000]) {
      await rig.loseVote();
      setSyncMs(rig, rig.slow, undefined);
      await rig.world.runFor(10_000);
      await transferTo(rig, followersOf(rig).find((host) => THREE.includes(host))!);
      await rig.expectVoteAfter(ms - 1_000);
    }
  });

  test("gets no vote while it still limps", { tags: ["nightly"] }, async () => {
    const rig = await withZones();
    keepWriting(rig, rig.replicas.leader!);
    await rig.loseVote();
    expect(await rig.world.until(rig.isVoter, 150_000)).toBe(false);
    expect(stepsOf(rig).at(-1)).toBe(`add ${rig.slow}`);
  });

  test("gets its vote back after a stall, although the cluster is idle", async () => {
    const rig = await withZones();
    await rig.world.runFor(11_000);
    rig.world.host(rig.slow).disk.stall(8_000);
    await rig.put(rig.replicas.leader!, "2");
    await rig.until(() => !rig.isVoter(), 8_000);
    await rig.expectVoteAfter(30_000);
  });
});

test("a standby that limps is replaced by a spare, once", async () => {
  const rig = await started(15, FIVE, withSettings({ standbys: 1 }));
  await rig.world.runFor(1_000);
  const [slow, spare] = [rig.replicas.withRole("standby")[0]!, rig.replicas.withRole("spare")[0]!];
  const { length } = stepsOf(rig);
  setSyncMs(rig, slow, 700);
  keepWriting(rig, rig.replicas.leader!);
  await rig.world.runFor(60_000);
  expect(stepsOf(rig).slice(length)).toEqual([`add ${spare}`, `remove ${slow}`]);
});

test("a standby that needs 35 seconds to open its data keeps its copy", async () => {
  const rig = await started(16, FOUR);
  const [standby, steps] = [rig.replicas.withRole("standby")[0]!, stepsOf(rig)];
  rig.replicas.kill(standby);
  await rig.start([standby]);
  rig.world.host(standby).disk.stall(35_000);
  keepWriting(rig, rig.replicas.leader!, 1_000);
  await rig.ready(40_000);
  expect(stepsOf(rig)).toEqual(steps);
});

test.for([800, 3_000])("two voters seal if they stop beside one with fsyncs of %i ms", async (ms) => {
  const rig = await started(21, THREE, withBackup());
  const slow = followersOf(rig)[0]!;
  keepWriting(rig, rig.replicas.leader!);
  setSyncMs(rig, slow, ms);
  await rig.until(() => !rig.stateOf(slow).isReady, 30_000);
  await rig.world.settle(Promise.all(THREE.filter((host) => host !== slow).map((host) => rig.replicas.close(host))));
  setSyncMs(rig, slow, undefined);
  await rig.world.runFor(5_000);
  await rig.ready(30_000);
  expect([await rig.get(slow), rig.replicas.failures]).toEqual(["1", []]);
});

// With a target that is up, its late upload saves the write. Without one, only the other voters have that write.
test.for(["up", "down"])(
  "a leader that closes behind a partition reports no missing seal: the target is %s",
  async (target) => {
    const rig = await started(22, FIVE, withBackup());
    const minority = [rig.replicas.leader!, rig.replicas.withRole("standby")[0]!];
    await rig.world.runFor(1_000);
    if (target === "down") rig.world.backupTarget.fault = "down";
    await rig.put(minority[0]!, "in no backup");
    partition(
      rig,
      minority,
      FIVE.filter((host) => !minority.includes(host)),
    );
    await rig.world.settle(rig.replicas.close(minority[0]!));
    expect(rig.replicas.failures).toEqual([]);
  },
);

describe("beside a learner whose disk hangs", () => {
  async function withHungLearner(ms: number): Promise<Rig> {
    const rig = await started(17, THREE, withBackup());
    await rig.start(["x"]);
    await rig.until(() => rig.stateOf("x").role === "joining", 2_000);
    rig.world.host("x").disk.stall(true);
    await rig.world.runFor(ms);
    await rig.put("a", "last");
    return rig;
  }

  /** The followers come first, so their time is up before the leader's. */
  async function closeVoters(rig: Rig): Promise<void> {
    for (const [i, host] of [...followersOf(rig), rig.replicas.leader!].entries()) {
      rig.world.clock.after(20 * i, () => void rig.replicas.close(host));
    }
    await rig.until(() => rig.replicas.running.size === 1, 22_000);
  }

  test.for([1_000, 31_000])("the voters seal when they stop, %i ms after it has joined", async (ms) => {
    const rig = await withHungLearner(ms);
    await closeVoters(rig);
    rig.replicas.kill("x");
    await rig.start(["y"]);
    await rig.ready(15_000);
    expect([await rig.get("y"), rig.replicas.failures]).toEqual(["last", []]);
  });

  test("the leader's close() fails if they cannot seal", async () => {
    const rig = await withHungLearner(1_000);
    rig.world.backupTarget.fault = "down";
    await rig.put("a", "in no backup");
    await closeVoters(rig);
    expect(rig.replicas.failures).toEqual([expect.stringContaining("BACKUP_INCOMPLETE")]);
  });

  test("no close of a rolling restart waits for it", async () => {
    const rig = await withHungLearner(31_000);
    for (const host of [...followersOf(rig), rig.replicas.leader!]) {
      void rig.replicas.close(host);
      await rig.until(() => !rig.replicas.running.has(host), 2_000);
      await rig.start([host]);
      await rig.until(() => rig.stateOf(host).isReady, 5_000);
    }
  });
});
