import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { decodeMemberStats } from "../../../src/health/stats.ts";
import type { StatsResult } from "../../../src/protocol/responses.ts";
import { SampleRing } from "../../../src/server/metrics/stats.ts";
import { Cluster } from "../../support/scrapes.ts";

describe("the stats of a cluster", () => {
  const cluster = new Cluster();
  const { world } = cluster;

  beforeAll(() => cluster.open({}));
  afterAll(() => {
    for (const name of [...cluster.servers.keys()]) cluster.kill(name);
  });

  async function ask(name: string, pastMs?: number) {
    const server = cluster.servers.get(name)!;
    const { result } = await world.settle(server.handle({ kind: "stats", pastMs }, { timeoutMs: 5_000 }));
    return decodeMemberStats(result as StatsResult);
  }

  test("cover all members, whichever one is called", async () => {
    cluster.put("a");
    await world.runFor(1_000);
    for (const name of ["n1", "n2", "n3"]) {
      const members = await ask(name);
      expect(members.map(({ member }) => member.name).sort()).toEqual(["n1", "n2", "n3"]);
      expect(members).toMatchObject(Array(3).fill({ now: { revision: 2, keys: 1, hasLeader: 1 }, samples: [] }));
      const leader = members.find(({ now }) => now?.isLeader === 1)!;
      expect(leader.member.name).toBe(cluster.leader);
      expect(leader.peers).toMatchObject(Array(2).fill({ isConnected: true, index: leader.now!.lastIndex }));
      for (const { clockAheadMs } of members) expect(Math.abs(clockAheadMs)).toBeLessThan(1_000);
    }
  });

  test("include past samples", async () => {
    await world.runFor(60_000);
    for (const { samples } of await ask("n1", 30_000)) {
      expect(samples).toMatchObject(Array(3).fill({ revision: 2, keys: 1, peersConnected: 2 }));
      expect(samples[2]!.time - samples[0]!.time).toBe(20_000);
    }
  });

  test("list an unresponsive member within about a second", async () => {
    const gone = ["n2", "n3"].find((name) => name !== cluster.leader)!;
    cluster.kill(gone);
    const begunAt = world.clock.now();
    const members = await ask("n1");
    expect(world.clock.now() - begunAt).toBeLessThan(1_500);
    expect(members.filter(({ error }) => error !== undefined)).toMatchObject([
      { member: { name: gone }, now: undefined },
    ]);
  });
});

test("a network disk of unlimited size does not break a member's stats", async () => {
  const cluster = new Cluster();
  await cluster.open({ process: { diskBytes: 2 ** 63, diskFreeBytes: 2 ** 63 } });
  const pending = cluster.servers.get("n1")!.handle({ kind: "stats" }, { timeoutMs: 5_000 });
  const { result } = await cluster.world.settle(pending);
  for (const name of [...cluster.servers.keys()]) cluster.kill(name);
  const members = decodeMemberStats(result as StatsResult);
  expect(members.map(({ error }) => error)).toEqual([undefined, undefined, undefined]);
  for (const { now } of members) expect(now!.diskBytes).toBeGreaterThan(8e15);
});

test.each([0, 60_000])("writes that fail %i ms after the loss of the quorum count as failed proposals", async (ms) => {
  const cluster = new Cluster();
  await cluster.open({});
  const failed = async (): Promise<number> =>
    Number(/^etcd_server_proposals_failed_total (\d+)/m.exec((await cluster.pages()).get("n1")!)![1]);
  for (const name of ["n2", "n3"]) cluster.kill(name);
  await cluster.world.runFor(ms);
  const before = await failed();
  for (const key of ["a", "b", "c"]) cluster.put(key);
  cluster.send({ kind: "range", key: Uint8Array.of(1) });
  await cluster.world.runFor(6_000);
  expect((await failed()) - before).toBe(3);
  cluster.kill("n1");
});

test("the sample ring keeps one hour", () => {
  const ring = new SampleRing();
  expect(ring.newest(5)).toEqual([]);
  for (let i = 1; i <= 1_000; i++) ring.add([i, -i]);
  const all = ring.newest(Infinity);
  expect(all.map(([time]) => time)).toEqual(Array.from({ length: 360 }, (_, i) => 641 + i));
  expect(ring.newest(2)).toEqual([
    [999, -999],
    [1_000, -1_000],
  ]);
});
