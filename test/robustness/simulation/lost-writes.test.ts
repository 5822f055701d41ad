/** A superseded member seals its cluster, and saves the writes that the recovery lacks below `lost/`. On virtual time. */
import { describe, expect, test } from "vitest";
import { LOST, MARKERS } from "../../../src/backup/names.ts";
import { checkHealth } from "../../../src/health/checks.ts";
import { LOST_WRITES, MAY_HAVE_LOST_WRITES, SECOND_CLUSTER } from "../../../src/platform/log.ts";
import { MemoryTarget } from "../../../src/testing/memory-target.ts";
import { INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { FOUR, followersOf, partition, type Rig, started, THREE } from "../../support/replica-scenario.ts";

const VALUE = "order 4711 is paid";
const lostOf = ({ world }: Rig): string[] =>
  [...world.backupTarget.objects.keys()].filter((name) => name.startsWith(LOST));
const linesOf = ({ warnings }: Rig, text: string): string[] => warnings.filter((line) => line.includes(text));
const knows = (rig: Rig, host: string): boolean => rig.stateOf(host).isSuperseded === true;
const hasJoined = (rig: Rig, host: string): boolean =>
  rig.stateOf(host).recoveryRevision! > 0 && rig.stateOf(host).isReady;
const untilJoined = (rig: Rig, limitMs: number, hosts = THREE) =>
  rig.until(() => hosts.every((host) => hasJoined(rig, host)), limitMs);
const recover = ({ world, replicas }: Rig, host: string, gone: readonly string[] = THREE) =>
  world.settle(replicas.get(host).autopilot.recover({ gone }), 60_000);

/** A wrong `gone` has recovered the cluster on x. The old one reaches neither x nor the target, and has acknowledged a write. */
async function twoClusters(seed: number) {
  const rig = await started(seed, THREE, withBackup({ keepLast: 1, keepHourly: 0, keepDaily: 0 }));
  await rig.world.runFor(2 * INTERVAL_MS);
  for (const host of THREE) rig.replicas.withoutTarget.add(host);
  const heal = partition(rig, THREE, ["x"]);
  await rig.start(["x"]);
  await recover(rig, "x");
  const { revision } = (await rig.put("a", VALUE)).header;
  return { ...rig, heal, name: `${LOST}g1-r${revision}.snap` };
}

/** x leads a higher term, so `replicas.leader` does not name the old leader. */
const oldLeaderOf = (rig: Rig): string =>
  THREE.find((host) => rig.replicas.running.get(host)?.autopilot.member?.status().role === "leader")!;

function expectSaved(rig: Rig & { readonly name: string }): void {
  expect(lostOf(rig)).toEqual([rig.name]);
  expect(Buffer.concat(rig.world.backupTarget.objects.get(rig.name)!).includes(VALUE)).toBe(true);
  expect(linesOf(rig, LOST_WRITES)).toEqual([expect.stringContaining(rig.name)]);
  expect([rig.replicas.failures, linesOf(rig, SECOND_CLUSTER)]).toEqual([[], []]);
}

async function expectStopped(rig: Rig, hosts: readonly string[]): Promise<void> {
  await rig.until(() => hosts.every((host) => knows(rig, host)), 15_000);
  for (const host of hosts) {
    await expect(rig.put(host, "more")).rejects.toMatchObject({ outcome: "rejected" });
    expect(rig.stateOf(host).reason).toContain("the cluster has started again without this replica");
  }
}

describe("the old followers stop", () => {
  test("when their leader sees the recovery in the target, also after their restart", async () => {
    const rig = await twoClusters(1);
    const leader = oldLeaderOf(rig);
    const followers = THREE.filter((host) => host !== leader);
    rig.replicas.withoutTarget.delete(leader);
    await expectStopped(rig, followers);
    for (const host of followers) rig.replicas.kill(host, "power loss");
    await rig.start(followers);
    await expectStopped(rig, followers);
    expectSaved(rig);
  });

  test("when one of them sees the recovery during an election", async () => {
    const rig = await twoClusters(2);
    // With a backup of the new generation, the replica would move its data aside at once.
    await rig.world.runFor(INTERVAL_MS);
    const leader = oldLeaderOf(rig);
    const [one, other] = THREE.filter((host) => host !== leader) as [string, string];
    // They hear each other again too late for the first round of the election.
    rig.replicas.kill(leader);
    const reconnect = partition(rig, [one], [other]);
    await rig.until(() => rig.replicas.get(one).autopilot.member!.raftHost.soft.leader === undefined, 5_000);
    rig.replicas.withoutTarget.delete(one);
    await rig.until(() => knows(rig, one), 5_000);
    await rig.world.runFor(500);
    reconnect();
    await expectStopped(rig, [other]);
  });

  test("when one of them meets the new generation, also without a backup target", async () => {
    const rig = await started(11, FOUR);
    await rig.until(() => rig.replicas.withRole("standby").length === 1, 10_000);
    const [standby] = rig.replicas.withRole("standby") as [string];
    const [one, ...others] = rig.replicas.voters as [string, string, string];
    partition(rig, [standby], others);
    const meet = partition(rig, [standby], [one]);
    await rig.world.runFor(10_000);
    await recover(rig, standby, FOUR);
    meet();
    await expectStopped(rig, others);
  });

  test("not for a target that the cluster has not recorded", async () => {
    const rig = await started(3, THREE, withBackup());
    await rig.world.runFor(2 * INTERVAL_MS);
    const [leader, [follower]] = [rig.replicas.leader!, followersOf(rig)];
    // A drill has recovered a copy of the target.
    const copy = new MemoryTarget();
    for (const [name, chunks] of rig.world.backupTarget.objects) copy.objects.set(name, chunks);
    const marker = JSON.parse(String(Buffer.concat(copy.objects.get(`${MARKERS}1`)!)));
    const kept = { generation: 1, term: 0, index: 0, revision: 1 };
    copy.objects.set(`${MARKERS}2`, [Buffer.from(JSON.stringify({ ...marker, peerId: "7", kept }))]);
    rig.replicas.kill(leader);
    rig.replicas.backupUrl = "s3://bucket/drill";
    await rig.start([leader], { backup: { target: copy.through(rig.world.clock) } });
    await rig.world.runFor(20_000);
    expect(knows(rig, leader)).toBe(true);
    await rig.put(follower!, "2");
    expect([...copy.objects.keys()].filter((name) => name.startsWith(LOST))).toEqual([]);
  });
});

describe("writes that the recovery lacks", () => {
  test("are uploaded by one member, named by the health checks, and kept by the retention", async () => {
    const rig = await twoClusters(4);
    rig.heal();
    rig.replicas.withoutTarget.clear();
    await untilJoined(rig, 10_000);
    expectSaved(rig);
    const { client } = rig.replicas.get("x");
    const issuesAfterCheck = async () => {
      await rig.world.runFor(65_000);
      return checkHealth((await rig.world.settle(client.stats())).members).filter(({ id }) => id === "LostWrites");
    };
    // So much log needs a new snapshot, behind which all older backups expire.
    for (let i = 0; i < 9; i++) await rig.world.settle(client.put("large", new Uint8Array(500_000)));
    expect(await issuesAfterCheck()).toMatchObject([{ command: expect.stringContaining(`restore URL/${rig.name} `) }]);
    expect([...rig.world.backupTarget.objects.keys()].filter((name) => name.startsWith("backups/g1-"))).toEqual([]);
    expectSaved(rig);
    rig.world.backupTarget.objects.delete(rig.name);
    expect(await issuesAfterCheck()).toEqual([]);
  });

  test("are uploaded from sealed data, if the target returns a little after the network", async () => {
    const rig = await twoClusters(5);
    rig.heal();
    await rig.until(() => THREE.every((host) => knows(rig, host)), 10_000);
    await rig.world.runFor(5_000);
    rig.replicas.withoutTarget.clear();
    await untilJoined(rig, 10_000);
    expectSaved(rig);
  });

  test("are uploaded by a member that returns without a quorum", async () => {
    const rig = await twoClusters(6);
    await rig.world.runFor(2_000);
    for (const host of THREE) rig.replicas.kill(host);
    rig.heal();
    rig.replicas.withoutTarget.clear();
    await rig.start(["a"]);
    await untilJoined(rig, 3_000, ["a"]);
    expectSaved(rig);
  });

  test("are uploaded by another member, if the first one dies", async () => {
    const rig = await twoClusters(7);
    const claimOf = () =>
      rig.world.backupTarget.objects.get(rig.name.replace(/^lost\/(.*)\.snap$/, "recoveries/lost-$1"));
    rig.heal();
    rig.replicas.withoutTarget.clear();
    await rig.until(() => claimOf() !== undefined, 10_000);
    const first = String(Buffer.concat(claimOf()!));
    rig.wipe(first);
    await untilJoined(
      rig,
      30_000,
      THREE.filter((host) => host !== first),
    );
    expect(lostOf(rig)).toEqual([rig.name]);
  });

  test("are uploaded before a stop", async () => {
    const rig = await twoClusters(8);
    const leader = oldLeaderOf(rig);
    rig.world.backupTarget.latencyMs = 200;
    rig.replicas.withoutTarget.delete(leader);
    await rig.until(() => knows(rig, leader), 15_000);
    await rig.world.settle(rig.replicas.close(leader), 15_000);
    expectSaved(rig);
  });

  test.for([
    ["the replica", 65_000],
    ["a stop", 16_000],
  ] as const)("delay %s only for a limited time, if their upload stalls", async ([what, limitMs]) => {
    const rig = await twoClusters(12);
    await rig.world.runFor(2_000);
    for (const host of THREE) rig.replicas.kill(host);
    rig.heal();
    const inner = rig.world.backupTarget.through(rig.world.clock);
    const put: typeof inner.put = (name, ...rest) =>
      name.startsWith(LOST) ? new Promise(() => {}) : inner.put(name, ...rest);
    await rig.start(["a"], { backup: { target: { ...inner, put } } });
    await rig.world.runFor(12_000);
    expect(rig.stateOf("a").reason).toContain("about to join");
    await (what === "a stop" ? rig.world.settle(rig.replicas.close("a"), limitMs) : untilJoined(rig, limitMs, ["a"]));
    expect(linesOf(rig, MAY_HAVE_LOST_WRITES)).toHaveLength(1);
  });

  test.for(["down", "hanging", "full"] as const)("delay no replica for long if the target is %s", async (fault) => {
    const rig = await twoClusters(9);
    rig.world.backupTarget.fault = fault;
    rig.heal();
    rig.replicas.withoutTarget.clear();
    await untilJoined(rig, 20_000);
    expect(linesOf(rig, MAY_HAVE_LOST_WRITES)).toHaveLength(3);
  });

  test("do not exist if the recovery has taken a log that has them, although not yet as committed", async () => {
    const rig = await started(10, THREE, withBackup());
    await rig.world.runFor(2 * INTERVAL_MS);
    const [leader, [survivor, other]] = [rig.replicas.leader!, followersOf(rig) as [string, string]];
    rig.replicas.withoutTarget.add(leader);
    rig.wipe(other);
    const { revision } = (await rig.put(leader, VALUE)).header;
    const heal = partition(rig, [leader], [survivor]);
    await rig.world.runFor(5_000);
    expect((await recover(rig, survivor)).source).toMatchObject({ name: survivor, revision: revision - 1 });
    heal();
    rig.replicas.withoutTarget.clear();
    await untilJoined(rig, 10_000, [leader]);
    expect([await rig.get(leader), lostOf(rig), linesOf(rig, "lack")]).toEqual([VALUE, [], []]);
  });
});
