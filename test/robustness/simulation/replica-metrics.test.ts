/** What replicas count and export, on virtual time. test/e2e/deploy/replica-alerts.test.ts has the alerts. */
import { describe, expect, test } from "vitest";
import { op, putEphemeral, withLock } from "../../../src/index.ts";
import { FIVE, followersOf, listed, partition, type Rig, started, THREE } from "../../support/replica-scenario.ts";

async function seriesOf({ replicas }: Rig, host: string): Promise<string[]> {
  const { autopilot, client } = replicas.get(host);
  return `${await autopilot.memberMetrics()}${client.metrics()}`.split("\n").filter((line) => /^\w/.test(line));
}

test("a replica of three has at most 300 series, with those of a client that uses keys, locks and leases", async () => {
  const rig = await started(1, THREE);
  for (const host of THREE) {
    const { client } = rig.replicas.get(host);
    const work = async (): Promise<void> => {
      await client.put("a", "1");
      await client.get("", { prefix: true });
      await client.txn().then(op.put("a", "2")).commit();
      await client.delete("a");
    };
    await rig.world.settle(withLock(client, "lock", work));
    await rig.world.settle(putEphemeral(client, host, ""));
  }
  await rig.world.runFor(30_000);
  for (const host of THREE) expect((await seriesOf(rig, host)).length).toBeLessThanOrEqual(300);
});

test("a removed member leaves each metric", async () => {
  const rig = await started(2, THREE);
  const [host] = followersOf(rig) as [string];
  const label = `"${rig.stateOf(host).id.toString(16)}"`;
  const mentions = async (): Promise<string[]> => {
    const series = await Promise.all(THREE.map((each) => seriesOf(rig, each)));
    return series.flat().filter((line) => line.includes(label));
  };
  await rig.world.runFor(15_000);
  expect(await mentions()).toContainEqual(expect.stringContaining("round_trip"));
  rig.wipe(host);
  await rig.start([host]);
  await rig.until(() => rig.stateOf(host).role === "voter", 15_000);
  await rig.world.runFor(1_000);
  expect(await mentions()).toEqual([]);
});

describe("leader changes", () => {
  /** What these replicas have counted. */
  async function countsOf(rig: Rig, hosts: readonly string[], name: string): Promise<number[]> {
    const pages = await Promise.all(hosts.map((host) => seriesOf(rig, host)));
    return pages.map((series) => Number(series.find((line) => line.startsWith(`${name} `))?.split(" ")[1]));
  }
  const seen = (rig: Rig, hosts: readonly string[]) => countsOf(rig, hosts, "etcd_server_leader_changes_seen_total");
  const unplanned = (rig: Rig, hosts: readonly string[]) =>
    countsOf(rig, hosts, "quorate_unplanned_leader_changes_total");

  test("the first leader and a transfer count only for etcd's metric, also on standbys", async () => {
    const rig = await started(3, FIVE);
    await rig.world.runFor(5_000);
    const before = await seen(rig, FIVE);
    const target = rig.stateOf(followersOf(rig)[0]!).id;
    await rig.world.settle(rig.replicas.get(rig.replicas.leader!).client.request({ kind: "moveLeader", target }));
    await rig.world.runFor(1_000);
    expect(await seen(rig, FIVE)).toEqual(before.map((count) => count + 1));
    expect(await unplanned(rig, FIVE)).toEqual([0, 0, 0, 0, 0]);
  });

  test("the election after a crash counts once on each voter that has kept running", async () => {
    const rig = await started(4, THREE, listed(THREE));
    const [leader, followers] = [rig.replicas.leader!, followersOf(rig)];
    rig.replicas.kill(leader);
    await rig.put(followers[0]!, "2");
    await rig.start([leader]);
    await rig.ready(5_000);
    expect(await unplanned(rig, [leader, ...followers])).toEqual([0, 1, 1]);
  });

  test("a leader that is elected again counts for both metrics, but not on the voter that has restarted", async () => {
    const rig = await started(5, THREE, listed(THREE));
    const leader = rig.replicas.leader!;
    const followers = followersOf(rig);
    const [before] = await seen(rig, [leader]);
    for (const host of followers) rig.replicas.kill(host);
    // With the longer log, it wins the next election.
    const writing = rig.replicas.get(leader).client.put("key", "2", { timeoutMs: 30_000 });
    await rig.until(() => rig.replicas.leader === undefined, 5_000);
    await rig.start([followers[0]!]);
    await rig.world.settle(writing);
    expect(rig.replicas.leader).toBe(leader);
    expect(await seen(rig, [leader])).toEqual([before! + 1]);
    expect(await unplanned(rig, [leader, followers[0]!])).toEqual([1, 0]);
  });

  test("a follower that was cut off, and finds its leader again, counts no unplanned one", async () => {
    const rig = await started(6, THREE, listed(THREE));
    const [host, other] = followersOf(rig) as [string, string];
    const heal = partition(rig, [host], [other, rig.replicas.leader!]);
    await rig.until(() => !rig.stateOf(host).isReady, 10_000);
    heal();
    await rig.ready(15_000);
    expect(await unplanned(rig, THREE)).toEqual([0, 0, 0]);
  });
});
