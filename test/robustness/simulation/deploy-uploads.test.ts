/** What a deploy and a stop upload, on virtual time (docs/internals/design/backups.md#log-shipping). */
import { describe, expect, test } from "vitest";
import { backupsOf, withBackup } from "../../support/backup-scenario.ts";
import { followersOf, partition, type Rig, started, THREE } from "../../support/replica-scenario.ts";

const LIMIT_MS = 60_000;
/** Longer than a deploy takes here, so that no regular upload helps it. */
const INTERVAL_MS = 20_000;
const hostsOf = ({ replicas }: Rig): string[] => [...replicas.running.keys()];
const ready = (rig: Rig) => rig.ready(LIMIT_MS);
const close = ({ world, replicas }: Rig, hosts: readonly string[]) =>
  world.settle(Promise.all(hosts.map((host) => replicas.close(host))), LIMIT_MS);

/** A quiet store whose writes are all in the target. Its log is short, so each new member gets a snapshot. */
async function quiet(seed: number, hosts: readonly string[]): Promise<Rig> {
  const rig = await started(seed, hosts, (replicas) => ({
    ...withBackup({ intervalMs: INTERVAL_MS })(replicas),
    trailingEntries: 2,
    trailingBytes: 100,
  }));
  for (let i = 0; i < 10; i++) await rig.put("a", "last");
  await rig.world.runFor(2 * INTERVAL_MS);
  rig.replicas.allSnapshotUploads = 0;
  return rig;
}

async function expectToGoOnWithoutDisks(rig: Rig): Promise<void> {
  expect(rig.replicas.failures).toEqual([]);
  await rig.start(["next"]);
  await ready(rig);
  expect(await rig.get("next")).toBe("last");
}

const DEPLOYS = {
  async "a rolling deploy"(rig: Rig) {
    for (const host of hostsOf(rig)) {
      await rig.start([`new-${host}`]);
      await ready(rig);
      await close(rig, [host]);
    }
  },
  async "a blue/green deploy"(rig: Rig) {
    const old = hostsOf(rig);
    await rig.start(old.map((host) => `new-${host}`));
    await ready(rig);
    await close(rig, old);
  },
  async "a rolling restart"(rig: Rig) {
    for (const host of [...hostsOf(rig), ...hostsOf(rig)]) {
      await close(rig, [host]);
      await rig.start([host]);
      await ready(rig);
    }
  },
  async "a deploy whose leader crashes"(rig: Rig) {
    for (const host of followersOf(rig)) {
      await rig.start([`new-${host}`]);
      await ready(rig);
      await close(rig, [host]);
    }
    await rig.world.runFor(500);
    rig.replicas.kill(rig.replicas.leader!);
    await rig.until(() => rig.replicas.leader !== undefined, LIMIT_MS);
  },
};

test.for([
  { deploy: "a rolling deploy", hosts: THREE },
  { deploy: "a rolling deploy", hosts: ["a"] },
  { deploy: "a blue/green deploy", hosts: THREE },
  { deploy: "a rolling restart", hosts: THREE },
  { deploy: "a deploy whose leader crashes", hosts: THREE },
] as const)("$deploy of $hosts, and a stop after it, upload no snapshot", async ({ deploy, hosts }) => {
  const rig = await quiet(1, hosts);
  await DEPLOYS[deploy](rig);
  await rig.world.runFor(1_000);
  await close(rig, hostsOf(rig));
  expect(rig.replicas.allSnapshotUploads).toBe(0);
  await expectToGoOnWithoutDisks(rig);
});

/** Commits an entry that is no reason for a backup. */
function commitWithoutWrite({ world, replicas }: Rig): Promise<unknown> {
  const { raftHost } = replicas.get(replicas.leader!).autopilot.member!;
  const { targetId } = raftHost.machine.generation;
  return world.settle(raftHost.propose({ kind: "clusterTarget", targetId }, world.clock.now() + 1_000));
}

/** Cuts a follower off until the leader has noticed, and `meanwhile` has ended. */
async function reconnect(rig: Rig, follower: string, meanwhile: () => Promise<unknown>): Promise<void> {
  const { raftHost } = rig.replicas.get(rig.replicas.leader!).autopilot.member!;
  const heal = partition(
    rig,
    [follower],
    hostsOf(rig).filter((host) => host !== follower),
  );
  await rig.until(() => raftHost.metrics().peersConnected < 2, LIMIT_MS);
  await meanwhile();
  heal();
  await rig.until(() => raftHost.metrics().peersConnected === 2, LIMIT_MS);
}

test("a link that flaps causes at most one upload for each interval, and none without a new entry", async () => {
  const rig = await quiet(2, THREE);
  const { clock } = rig.world;
  const [follower] = followersOf(rig) as [string];
  const uploadsWhileFlapping = async (meanwhile: () => Promise<unknown>): Promise<number> => {
    const [before, end] = [backupsOf(rig).length, clock.now() + 2 * INTERVAL_MS];
    let flaps = 0;
    for (; clock.now() < end; flaps++) await reconnect(rig, follower, meanwhile);
    expect(flaps).toBeGreaterThan(5);
    await rig.world.runFor(INTERVAL_MS);
    return backupsOf(rig).length - before;
  };
  expect([1, 2, 3, 4]).toContain(await uploadsWhileFlapping(() => commitWithoutWrite(rig)));
  expect(await uploadsWhileFlapping(async () => {})).toBe(0);
});

test("a follower that has caught up by a snapshot extends the chain", async () => {
  const rig = await quiet(4, THREE);
  const { world, replicas } = rig;
  const [follower] = followersOf(rig) as [string];
  const { raftHost } = replicas.get(replicas.leader!).autopilot.member!;
  const { snapshotsSent } = raftHost.metrics();
  await reconnect(rig, follower, async () => {
    for (let i = 0; i < 10; i++) await commitWithoutWrite(rig);
    const { index } = raftHost.machine.applied;
    await rig.until(() => raftHost.metrics().firstIndex >= index - 5, LIMIT_MS);
    // The interval begins anew, so the reconnection alone causes no upload in time.
    const { header } = await rig.put(replicas.leader!, "last");
    await rig.until(() => backupsOf(rig)[0]!.revision === header.revision, LIMIT_MS);
    await commitWithoutWrite(rig);
  });
  await rig.until(() => raftHost.metrics().snapshotsSent > snapshotsSent, LIMIT_MS);
  await world.runFor(100);
  await world.settle(raftHost.transferLeadership([replicas.get(follower).autopilot.member!.id]));
  await world.runFor(2 * INTERVAL_MS);
  expect([replicas.leader, replicas.allSnapshotUploads]).toEqual([follower, 0]);
});

describe("a leader that closes right after the restart of a follower", () => {
  /** The upload for that follower is in flight. */
  async function restarted(place: number, hangs = false) {
    const rig = await quiet(5, THREE);
    const { world, replicas } = rig;
    const [leader, follower] = [replicas.leader!, followersOf(rig)[place]!];
    const { raftHost } = replicas.get(leader).autopilot.member!;
    const { id } = replicas.get(follower).autopilot.member!;
    await commitWithoutWrite(rig);
    await close(rig, [follower]);
    await rig.until(() => raftHost.connectedSince(id) === undefined, LIMIT_MS);
    world.backupTarget.latencyMs = 40;
    replicas.hangsNextLogUpload = hangs;
    await rig.start([follower]);
    await rig.until(() => replicas.get(follower).autopilot.member?.raftHost.soft.leader !== undefined, LIMIT_MS);
    await world.runFor(50);
    return { rig, leader, follower, raftHost, startedAt: world.clock.now() };
  }

  test.for([0, 1])("first uploads the log that its successor lacks (follower %i)", async (place) => {
    const { rig, leader } = await restarted(place);
    await close(rig, [leader]);
    await rig.world.runFor(2 * INTERVAL_MS);
    expect(rig.replicas.allSnapshotUploads).toBe(0);
  });

  test("does so too if it was just elected, and has not listed the target yet", async () => {
    const { rig, raftHost, follower } = await restarted(0, true);
    const { world, replicas } = rig;
    const next = followersOf(rig).find((host) => host !== follower)!;
    const member = replicas.get(next).autopilot.member!;
    await rig.until(() => !replicas.hangsNextLogUpload, LIMIT_MS);
    // The wait is short, and must cover a listing too.
    world.backupTarget.latencyMs = 5;
    await world.settle(raftHost.transferLeadership([member.id]));
    await close(rig, [next]);
    await world.runFor(2 * INTERVAL_MS);
    expect([replicas.leader, replicas.allSnapshotUploads]).toEqual([follower, 0]);
  });

  test("hands over within a second if that upload hangs", async () => {
    const { rig, leader, raftHost, startedAt } = await restarted(0, true);
    const closed = rig.replicas.close(leader);
    await rig.until(() => raftHost.soft.role !== "leader", LIMIT_MS);
    expect(rig.world.clock.now() - startedAt).toBeLessThan(1_000);
    await rig.world.settle(closed, LIMIT_MS);
  });

  test("seals without that upload if the others close too", async () => {
    const { rig, raftHost, startedAt } = await restarted(0, true);
    rig.world.backupTarget.latencyMs = 5;
    const closed = Promise.all(hostsOf(rig).map((host) => rig.replicas.close(host)));
    await rig.until(() => raftHost.machine.generation.isSealed, LIMIT_MS);
    expect(rig.world.clock.now() - startedAt).toBeLessThan(400);
    await rig.world.settle(closed, LIMIT_MS);
  });
});

describe("a seal during a snapshot that the chain needs", () => {
  /** The snapshot has begun. */
  async function uploading(chunkMs: number): Promise<Rig> {
    const rig = await quiet(3, ["a"]);
    const { world, replicas } = rig;
    for (let i = 0; i < 20; i++) await world.settle(replicas.get("a").client.put(`large/${i}`, "v".repeat(100_000)));
    await rig.put("a", "before the snapshot");
    await world.runFor(2 * INTERVAL_MS);
    world.backupTarget.objects.clear();
    replicas.snapshotChunkMs = chunkMs;
    await rig.until(() => replicas.allSnapshotUploads > 0, 2 * LIMIT_MS);
    await rig.put("a", "last");
    return rig;
  }

  test("lets it finish, and appends the log", async () => {
    const rig = await uploading(300);
    await close(rig, ["a"]);
    const snapshots = backupsOf(rig).filter(({ log }) => log === undefined);
    expect([rig.replicas.allSnapshotUploads, snapshots]).toMatchObject([1, [{ isSealed: false }]]);
    await expectToGoOnWithoutDisks(rig);
  });

  test("begins it again only once if each upload has a slow request", async () => {
    const rig = await uploading(LIMIT_MS);
    rig.replicas.snapshotChunkMs = 0;
    rig.replicas.snapshotDelayMs = 9_000;
    await close(rig, ["a"]);
    expect(rig.replicas.allSnapshotUploads).toBe(2);
    await expectToGoOnWithoutDisks(rig);
  });

  test("begins it again if it hangs", async () => {
    const rig = await uploading(LIMIT_MS);
    rig.replicas.snapshotChunkMs = 0;
    await close(rig, ["a"]);
    await expectToGoOnWithoutDisks(rig);
  });
});

test("a log upload that hangs beside the snapshot that a seal needs does not outlast the stop", async () => {
  const rig = await started(3, ["a"], withBackup({}));
  const { world, replicas } = rig;
  for (let i = 0; i < 20; i++) await world.settle(replicas.get("a").client.put(`large/${i}`, "v".repeat(100_000)));
  await world.runFor(40_000);
  replicas.allSnapshotUploads = 0;
  world.backupTarget.objects.clear();
  replicas.snapshotChunkMs = 500;
  await rig.until(() => replicas.allSnapshotUploads > 0, 2 * LIMIT_MS);
  replicas.hangsNextLogUpload = true;
  await rig.put("a", "last");
  await rig.until(() => !replicas.hangsNextLogUpload, LIMIT_MS);
  await expect(close(rig, ["a"])).resolves.toBeDefined();
  await expectToGoOnWithoutDisks(rig);
});
