/**
 * Orders of events in which random runs have found a bug. Each is scripted, because a seed leads to other events once the
 * code changes, and then passes with the bug too.
 */
import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { SYSTEM_USER } from "../../../src/protocol/identity.ts";
import { SimulatedCluster, SimulatedWorld } from "../../../src/testing/index.ts";
import { collectorOf } from "./simulate.ts";

async function started() {
  const world = new SimulatedWorld({ seed: 1 });
  const notes: string[] = [];
  const cluster = new SimulatedCluster(world, { nodes: 3, note: (...words) => void notes.push(words.join(" ")) });
  for (const name of cluster.names) cluster.start(name);
  expect(await cluster.ready()).toBe(true);
  return { world, cluster, notes };
}

test("a new member that gets a duplicate from the handshake instead of the member list asks again", async () => {
  const { world, cluster } = await started();
  // While one voter is silent, the new member asks the others for the list again and again.
  world.network.cut("n3", "guest-2");
  // They confirm the list with a round trip, which is slower than any duplicate.
  cluster.setLinkFaults({ delayMs: 200 });
  for (const name of ["n1", "n2"]) world.network.duplicate(name, "guest-2", 1);
  void cluster.addTemporaryMember(60_000);
  await world.runFor(30_000);
  world.network.heal("n3", "guest-2");
  await cluster.ready();
  expect(cluster.failures).toEqual([]);
  expect([...cluster.servers.keys()]).toContain("guest-2");
});

test("a full disk still explains the exit of a member while it is removed", async () => {
  const { world, cluster, notes } = await started();
  const visit = cluster.addTemporaryMember(20_000);
  await world.runFor(19_000);
  cluster.fillDisk("guest-2", true);
  // The cluster is idle, so the first write that fails is the entry of the removal.
  world.host("guest-2").disk.fillUp(0);
  await world.until(() => !cluster.names.includes("guest-2"), 10_000);
  expect(cluster.server("guest-2")?.isRunning).toBe(true);
  await world.settle(visit);
  expect(cluster.failures).toEqual([]);
  expect(notes).toContain("stopped by a fault guest-2 stopped: DISK_FULL");
});

test("the checkers get a write that the followers have applied before a leader with a slow disk", async () => {
  const { world, cluster } = await started();
  const leader = cluster.leader!;
  const follower = cluster.server(cluster.names.find((name) => name !== leader)!)!;
  const collector = collectorOf(world, cluster);
  collector.start();
  await world.runFor(1_000);
  cluster.stallDisk(leader, true);
  const put = { kind: "put", key: encodeUtf8("k0"), value: encodeUtf8("1") } as const;
  const { header } = await world.settle(follower.handle(put, { timeoutMs: 1_000 }, SYSTEM_USER));
  await world.settle(collector.stop());
  expect(cluster.server(leader)!.status().revision).toBeLessThan(header.revision);
  expect(collector.collected).toBe(header.revision);
});
