/** What a planned handover and a crash add to a key with a `ttl` (docs/internals/design/locks.md#ttl-clock). */
import { describe, expect, test } from "vitest";
import { op } from "../../../src/client/txn.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { outcome } from "../../support/failure.ts";
import { followersOf, listed, partition, type Rig, started, THREE } from "../../support/replica-scenario.ts";

const HANDOVER_MS = 3_000;
const LIMIT_MS = 60_000;

const leaderOf = ({ replicas }: Rig) => replicas.get(replicas.leader!);
const raftHostOf = (rig: Rig) => leaderOf(rig).autopilot.member!.raftHost;
const runUntil = ({ world }: Rig, time: number) => world.runFor(time - world.clock.now());
const leasesOf = (rig: Rig): number => (rig.replicas.leader === undefined ? NaN : raftHostOf(rig).machine.lessor.size);

/** Returns the time before which the key must not expire. */
async function putWithTtl(rig: Rig, ttl: number): Promise<number> {
  const deadline = rig.world.clock.now() + 1_000 * ttl;
  await rig.world.settle(leaderOf(rig).client.put("code", "1234", { ttl }));
  return deadline;
}

async function expectEnd(rig: Rig, deadline: number, lateMs: number): Promise<void> {
  await rig.until(() => leasesOf(rig) === 0, deadline + LIMIT_MS - rig.world.clock.now());
  expect(rig.world.clock.now(), "the key has expired early").toBeGreaterThanOrEqual(deadline);
  expect(rig.world.clock.now() - deadline, "the key has expired late").toBeLessThanOrEqual(lateMs);
}

/** Replaces the leader first, so that each step is a handover. */
async function deploy(rig: Rig): Promise<void> {
  const { replicas, world } = rig;
  const old = new Set(replicas.running.keys());
  while (old.size > 0) {
    const host = old.has(replicas.leader!) ? replicas.leader! : [...old][0]!;
    old.delete(host);
    await rig.start([`${host}x`]);
    await rig.ready(LIMIT_MS);
    await world.settle(replicas.close(host), LIMIT_MS);
  }
}

const moveLeader = (rig: Rig, host: string = followersOf(rig)[0]!) =>
  rig.world.settle(leaderOf(rig).client.moveLeader(rig.stateOf(host).id));

describe("a key with a ttl ends on time", () => {
  test("after deploys that come more often than its ttl", async () => {
    const rig = await started(1, THREE);
    const deadline = await putWithTtl(rig, 100);
    const { term } = raftHostOf(rig).soft;
    for (const leftMs of [70_000, 30_000]) {
      await runUntil(rig, deadline - leftMs);
      await deploy(rig);
    }
    await expectEnd(rig, deadline, HANDOVER_MS * (raftHostOf(rig).soft.term - term));
  });

  test("after the only voter was swapped", async () => {
    const rig = await started(2, ["a"]);
    const deadline = await putWithTtl(rig, 40);
    await runUntil(rig, deadline - 20_000);
    await deploy(rig);
    expect(rig.replicas.leader).toBe("ax");
    await expectEnd(rig, deadline, HANDOVER_MS);
  });

  test("after moveLeader, also in its last second", async () => {
    const rig = await started(3, THREE);
    const deadline = await putWithTtl(rig, 20);
    await runUntil(rig, deadline - 100);
    await moveLeader(rig);
    await expectEnd(rig, deadline, HANDOVER_MS);
  });

  test("after the leader's member has closed", async () => {
    const rig = await started(4, THREE, listed(THREE));
    const deadline = await putWithTtl(rig, 20);
    await runUntil(rig, deadline - 10_000);
    const host = rig.replicas.leader!;
    await rig.world.settle(rig.replicas.get(host).autopilot.member!.close());
    rig.replicas.kill(host);
    await expectEnd(rig, deadline, HANDOVER_MS);
  });

  test("among 50,000 such keys", { tags: ["nightly"], timeout: 600_000 }, async () => {
    const rig = await started(5, THREE);
    const deadline = rig.world.clock.now() + 300_000;
    for (let first = 0; first < 50_000; first += 100) {
      const puts = Array.from({ length: 100 }, (_, i) => op.put(`seen/${first + i}`, "", { ttl: 300 }));
      const txn = leaderOf(rig).client.txn();
      await rig.world.settle(txn.then(...puts).commit());
    }
    await runUntil(rig, deadline - 100_000);
    await deploy(rig);
    await runUntil(rig, deadline);
    expect(leasesOf(rig)).toBe(50_000);
    // This counts from before the first put, so no key is later than that.
    await expectEnd(rig, deadline, 10_000);
  });
});

test("a key gets its whole ttl from a renewal after a failed transfer", async () => {
  const rig = await started(6, THREE);
  await putWithTtl(rig, 20);
  await rig.world.runFor(10_000);
  const { client } = leaderOf(rig);
  const host = rig.replicas.leader!;
  const [lease] = raftHostOf(rig).machine.lessor.leases();
  const [target] = followersOf(rig);
  const heal = partition(rig, [target!], [host]);
  await rig.world.settle(client.moveLeader(rig.stateOf(target!).id, { timeoutMs: 1_500 }).catch(() => {}));
  heal();
  expect(rig.replicas.leader).toBe(host);
  const deadline = rig.world.clock.now() + 20_000;
  await rig.world.settle(client.lease.keepAliveOnce(lease!.id));
  rig.replicas.kill(host);
  await expectEnd(rig, deadline, HANDOVER_MS);
});

test("a crash after a handover adds no more than the handover", async () => {
  const rig = await started(7, THREE);
  const deadline = await putWithTtl(rig, 30);
  await runUntil(rig, deadline - 15_000);
  await moveLeader(rig);
  await rig.world.runFor(5_000);
  rig.replicas.kill(rig.replicas.leader!);
  await expectEnd(rig, deadline, HANDOVER_MS);
});

describe("the preparation of a handover", () => {
  async function timeOf(rig: Rig, limitMs?: number): Promise<number> {
    const begun = rig.world.clock.now();
    await rig.world.settle(raftHostOf(rig).prepareLeadershipHandover(limitMs));
    return rig.world.clock.now() - begun;
  }

  test.for([
    { limitMs: undefined, expectedMs: 2_000 },
    { limitMs: 300, expectedMs: 300 },
  ])("ends after $expectedMs ms if nothing is committed", async ({ limitMs, expectedMs }) => {
    const rig = await started(8, THREE);
    await putWithTtl(rig, 60);
    for (const host of THREE) rig.world.host(host).disk.syncMs = 10_000;
    expect(await timeOf(rig, limitMs)).toBeCloseTo(expectedMs, -2);
  });

  test("does not delay a leader whose disk is slow", async () => {
    const rig = await started(9, THREE);
    await putWithTtl(rig, 60);
    rig.world.host(rig.replicas.leader!).disk.syncMs = 800;
    // The first entry shows that the disk is slow.
    expect(await timeOf(rig)).toBeLessThan(400);
    expect(await timeOf(rig)).toBe(0);
  });
});

describe("a stop without a quorum", () => {
  async function withKey(seed: number) {
    const cluster = await SimulatedCluster.open({ seed });
    const { world } = cluster;
    const client = await cluster.client("app");
    await world.settle(client.put("code", "1234", { ttl: 300 }));
    await world.runFor(2_000);
    // The followers then stop before they have persisted the leader's checkpoints.
    for (const name of cluster.names) world.host(name).disk.syncMs = 10;
    const timeToClose = async (names: readonly string[]): Promise<number> => {
      const begun = world.clock.now();
      await world.settle(Promise.all(names.map((name) => cluster.server(name)!.close())));
      return world.clock.now() - begun;
    };
    return { cluster, timeToClose };
  }

  test.for([1, 2, 3])("does not wait for a handover if all members close together (seed %i)", async (seed) => {
    const { cluster, timeToClose } = await withKey(seed);
    expect(await timeToClose(cluster.names)).toBeLessThan(200);
  });

  test("does not wait for a transferee that has just crashed", async () => {
    const { cluster, timeToClose } = await withKey(4);
    const leader = cluster.leader!;
    const closing = cluster.server(leader)!.raftHost.transferLeadership();
    for (const name of cluster.names) if (name !== leader) cluster.kill(name, "process");
    const begun = cluster.world.clock.now();
    await cluster.world.settle(closing);
    expect(cluster.world.clock.now() - begun + (await timeToClose([leader]))).toBeLessThan(200);
  });

  test("still gives a client's write an election timeout, because the quorum may come back", async () => {
    const { cluster, timeToClose } = await withKey(5);
    const leader = cluster.leader!;
    await timeToClose(cluster.names.filter((name) => name !== leader));
    const request = { kind: "put", key: Uint8Array.of(1), value: Uint8Array.of(2) } as const;
    void outcome(cluster.server(leader)!.handle(request, { timeoutMs: 5_000 }));
    expect(await timeToClose([leader])).toBeGreaterThanOrEqual(1_000);
  });
});
