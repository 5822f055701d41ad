/**
 * A leader that has lost its quorum uploads its last writes, and such a late object harms nobody
 * (docs/internals/design/backups.md#log-shipping).
 */
import { describe, expect, test } from "vitest";
import { Catalog } from "../../../src/backup/catalog.ts";
import { chainAt, mergeable, restorable } from "../../../src/backup/chain.ts";
import { nameOf } from "../../../src/backup/names.ts";
import { BACKUP_FAILED, silent } from "../../../src/platform/log.ts";
import { NO_ELECTION } from "../../../src/replica/election-gate.ts";
import { recoverThroughTarget } from "../../../src/replica/recovery/requests.ts";
import type { RecoveryRequest } from "../../../src/replica/status.ts";
import { ROLLED_BACK } from "../../../src/state-machine/generation-errors.ts";
import { backupsOf, corrupt, INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { FOUR, followersOf, partition, type Rig, started, THREE } from "../../support/replica-scenario.ts";
import { listOf, type ReplicaOptions } from "../../support/simulated-replicas.ts";

const LIMIT_MS = 120_000;
/** A leader notices within this time that it has no quorum. */
const STEP_DOWN_MS = 3_000;

const hostsOf = ({ replicas }: Rig): string[] => [...replicas.running.keys()];
const namesOf = (rig: Rig): string[] => backupsOf(rig).map(nameOf);
const serves = (rig: Rig) => rig.until(() => rig.replicas.areReady, 30_000);
const isUploaded = (rig: Rig, revision: number): boolean => backupsOf(rig)[0]!.revision >= revision;

async function backedUp(rig: Rig, host: string, value: string): Promise<void> {
  const { revision } = (await rig.put(host, value)).header;
  await rig.until(() => isUploaded(rig, revision), 2 * INTERVAL_MS);
  // The leader reads the object back.
  await rig.world.runFor(100);
}

/** The next regular upload is almost an interval away. */
async function settled(seed: number, options = withBackup()): Promise<Rig> {
  const rig = await started(seed, THREE, options);
  await rig.world.runFor(INTERVAL_MS);
  await backedUp(rig, "a", "backed up");
  return rig;
}

/** Acknowledges the value "last", and then cuts all links. */
async function loseQuorum(rig: Rig) {
  const [leader, followers] = [rig.replicas.leader!, followersOf(rig)];
  const { revision } = (await rig.put(leader, "last")).header;
  partition(rig, [leader], followers);
  const healFollowers = partition(rig, followers.slice(0, 1), followers.slice(1));
  return { leader, followers, revision, healFollowers };
}

/** Takes the late object out of the target, as if its request were still on its way. `arrive` ends that. */
async function withLateObject(rig: Rig) {
  const loss = await loseQuorum(rig);
  for (const host of loss.followers) rig.replicas.withoutTarget.add(host);
  await rig.until(() => isUploaded(rig, loss.revision), STEP_DOWN_MS);
  rig.replicas.kill(loss.leader);
  const { objects } = rig.world.backupTarget;
  const late = backupsOf(rig)[0]!;
  const chunks = objects.get(nameOf(late))!;
  objects.delete(nameOf(late));
  rig.replicas.withoutTarget.clear();
  return { ...loss, late, arrive: () => void objects.set(nameOf(late), chunks) };
}

async function electSuccessor(rig: Rig, { followers, healFollowers }: Awaited<ReturnType<typeof loseQuorum>>) {
  healFollowers();
  await rig.until(() => followers.includes(rig.replicas.leader!), 10_000);
  return rig.replicas.leader!;
}

function operatorOf({ world }: Rig) {
  const host = world.host("operator");
  host.kill("process");
  const process = host.boot(silent);
  return { process, target: world.backupTarget.through(process.clock) };
}

function recover(rig: Rig, request: RecoveryRequest = {}) {
  const { process, target } = operatorOf(rig);
  return rig.world.settle(recoverThroughTarget(process, target, { lockDelayMs: 1_000, ...request }), LIMIT_MS);
}

/** Replaces all replicas by one with an empty disk. */
async function replaceAll(rig: Rig, host = "new"): Promise<void> {
  for (const each of hostsOf(rig)) rig.wipe(each);
  await rig.start([host]);
}

async function recoveredValue(rig: Rig, request: RecoveryRequest = {}): Promise<string | undefined> {
  await replaceAll(rig);
  await expect(recover(rig, request)).resolves.toMatchObject({ corrupt: [] });
  await serves(rig);
  return rig.get("new");
}

function closeAll(rig: Rig): Promise<unknown> {
  return rig.world.settle(Promise.all(hostsOf(rig).map((host) => rig.replicas.close(host))), LIMIT_MS);
}

async function valueAfterCleanStop(rig: Rig): Promise<string | undefined> {
  await closeAll(rig);
  await replaceAll(rig, "next");
  await serves(rig);
  return rig.get("next");
}

function expectNoComplaint({ warnings, infos, replicas }: Rig): void {
  const complaints = [ROLLED_BACK, NO_ELECTION, BACKUP_FAILED, "a backup is", "old backup", "two histories"];
  expect([...warnings, ...infos].filter((line) => complaints.some((each) => line.includes(each)))).toEqual([]);
  expect(replicas.failures).toEqual([]);
}

describe("a leader that loses its quorum", () => {
  test("uploads its last writes at once, so `recover` loses nothing", async () => {
    const rig = await settled(1);
    const { revision } = await loseQuorum(rig);
    await rig.until(() => isUploaded(rig, revision), STEP_DOWN_MS);
    expect(await recoveredValue(rig)).toBe("last");
    expectNoComplaint(rig);
  });

  async function withSpare(seed: number) {
    const rig = await started(seed, FOUR, (replicas) => ({
      ...withBackup({ intervalMs: 60_000 })(replicas),
      autopilot: { ...replicas.platform, standbys: 0 },
    }));
    await rig.world.runFor(INTERVAL_MS);
    const [leader, spare] = [rig.replicas.leader!, rig.replicas.withRole("spare")[0]!];
    const { revision } = (await rig.put(leader, "last")).header;
    // The late object comes when the others already watch the target.
    rig.replicas.withoutTarget.add(leader);
    for (const host of followersOf(rig)) rig.replicas.kill(host);
    await rig.world.runFor(2 * STEP_DOWN_MS);
    rig.replicas.withoutTarget.clear();
    await rig.until(() => isUploaded(rig, revision), 20_000);
    return { ...rig, leader, spare };
  }

  test("does not take its own upload for a live cluster, in its status or in `recover`", async () => {
    const rig = await started(30, THREE, withBackup({ intervalMs: 60_000 }));
    await rig.world.runFor(INTERVAL_MS);
    const leader = rig.replicas.leader!;
    await rig.put(leader, "last");
    for (const host of followersOf(rig)) rig.replicas.kill(host);
    await rig.until(() => rig.stateOf(leader).reason?.includes("recover") === true, 20_000);
    await rig.world.settle(rig.replicas.get(leader).autopilot.recover({}), 12_000);
    expect(rig.warnings.join()).not.toContain("network partition");
  });

  test("shows a spare whose upload it is, so `recover` there does not wait for the next one", async () => {
    const rig = await withSpare(31);
    await rig.world.runFor(20_000);
    expect(rig.stateOf(rig.spare).reason).toContain("recover");
    await rig.world.settle(rig.replicas.get(rig.spare).autopilot.recover({}), 12_000);
    await serves(rig);
    expect(await rig.get(rig.spare)).toBe("last");
  });

  test("and then restarts does not make `recover` skip its last question for a leader", async () => {
    const rig = await withSpare(32);
    const { world, replicas, leader, spare } = rig;
    const followers = FOUR.filter((host) => host !== leader && host !== spare);
    replicas.kill(leader);
    await world.runFor(3_000);
    const recovery = replicas.get(spare).autopilot.recover({ gone: followers }).then(String, String);
    await world.runFor(15_000);
    partition(rig, followers, [leader, spare]);
    await rig.start(followers);
    await rig.until(() => followers.every((host) => rig.stateOf(host).isReady), 20_000);
    await rig.put(followers[0]!, "later");
    await rig.start([leader]);
    expect(await world.settle(recovery, LIMIT_MS)).toMatch(/has a quorum|still uploads/);
  });

  test("and then crashes makes a spare name both causes of the upload, and the harmless remedy", async () => {
    const rig = await withSpare(32);
    rig.replicas.kill(rig.leader);
    await rig.until(() => rig.stateOf(rig.spare).reason?.includes("network partition") === true, 20_000);
    expect(rig.stateOf(rig.spare).reason).toMatch(/lost its quorum.*First run the old replicas again/);
  });

  test("uploads nothing if the backups have all writes", async () => {
    const rig = await settled(2);
    const before = namesOf(rig);
    for (const host of followersOf(rig)) rig.replicas.kill(host);
    await rig.world.runFor(3 * INTERVAL_MS);
    expect(namesOf(rig)).toEqual(before);
  });

  test("neither merges nor deletes, and uploads no snapshot", async () => {
    const rig = await settled(3);
    const isMergeDue = (): boolean => mergeable(chainAt(restorable(backupsOf(rig)), 0), () => true).length > 0;
    while (!isMergeDue()) await backedUp(rig, "a", "small");
    const before = backupsOf(rig);
    await loseQuorum(rig);
    // The next check would notice this, and begin a new chain.
    rig.world.backupTarget.objects.delete(nameOf(before.pop()!));
    await rig.world.runFor(70_000);
    const [late, ...rest] = backupsOf(rig);
    expect([late!.log?.after, rest]).toEqual([before[0]!.index, before]);
  });

  test.for(["down", "lossy", "full"] as const)("retries while the target is %s, and adds one object", async (fault) => {
    const rig = await settled(4);
    const before = namesOf(rig);
    await loseQuorum(rig);
    rig.world.backupTarget.fault = fault;
    await rig.world.runFor(20_000);
    rig.world.backupTarget.fault = undefined;
    await rig.world.runFor(2 * INTERVAL_MS);
    expect(namesOf(rig).slice(1)).toEqual(before);
    expect(await recoveredValue(rig)).toBe("last");
  });

  test("replaces a late object that is corrupt when it is read back", async () => {
    const rig = await settled(5);
    const { revision } = await loseQuorum(rig);
    await rig.until(() => isUploaded(rig, revision), STEP_DOWN_MS);
    const names = namesOf(rig);
    corrupt(rig, names[0]!);
    await rig.world.runFor(INTERVAL_MS);
    expect(namesOf(rig)).toEqual(names);
    expect(await recoveredValue(rig)).toBe("last");
  });

  test("extends the chain of its predecessor, even if the target was down for its whole term", async () => {
    const rig = await settled(6);
    rig.world.backupTarget.fault = "down";
    const first = rig.replicas.leader!;
    const heal = partition(rig, [first], followersOf(rig));
    await rig.until(() => ![first, undefined].includes(rig.replicas.leader), 10_000);
    heal();
    await serves(rig);
    const { revision } = await loseQuorum(rig);
    await rig.world.runFor(STEP_DOWN_MS);
    rig.world.backupTarget.fault = undefined;
    await rig.until(() => isUploaded(rig, revision), 30_000);
    expect(await recoveredValue(rig)).toBe("last");
  });

  /** Such replicas wait for no other voter when they close without a quorum. */
  const withList = (): ReplicaOptions => ({ peers: listOf(THREE), backup: { intervalMs: INTERVAL_MS } });

  test("and closes: a stop waits for the late object", async () => {
    const rig = await settled(7, withList);
    rig.world.backupTarget.latencyMs = 200;
    const [leader, followers] = [rig.replicas.leader!, followersOf(rig)];
    const { revision } = (await rig.put(leader, "last")).header;
    // No partition: until its connections time out, the leader would wait for its followers anyway.
    for (const host of followers) rig.replicas.kill(host, "process");
    await rig.until(() => rig.replicas.leader === undefined, STEP_DOWN_MS);
    expect(isUploaded(rig, revision)).toBe(false);
    await rig.close(leader);
    expect(isUploaded(rig, revision)).toBe(true);
  });

  test("and closes: a stop does not wait for a target that is down", async () => {
    const rig = await settled(7, withList);
    const { leader } = await loseQuorum(rig);
    rig.world.backupTarget.fault = "down";
    await rig.world.runFor(STEP_DOWN_MS);
    await expect(rig.world.settle(rig.replicas.close(leader), 1_000)).resolves.toBeUndefined();
  });

  test.for(["a successor", "a later generation", "no marker"])("gives up if the target shows %s", async (what) => {
    const rig = await settled(8);
    const loss = await loseQuorum(rig);
    const { objects } = rig.world.backupTarget;
    rig.replicas.withoutTarget.add(loss.leader);
    if (what === "a successor") await backedUp(rig, await electSuccessor(rig, loss), "later");
    else if (what === "no marker") objects.clear();
    else {
      await rig.world.runFor(STEP_DOWN_MS);
      await recover(rig, { gone: THREE });
    }
    for (const host of loss.followers) rig.replicas.kill(host);
    // The founder has died before its first backup, so the old leader keeps its data.
    for (const each of backupsOf(rig)) if (each.generation > 1) objects.delete(nameOf(each));
    await rig.world.runFor(STEP_DOWN_MS);
    const before = [...objects.keys()];
    rig.replicas.withoutTarget.clear();
    await rig.world.runFor(3 * INTERVAL_MS);
    expect([...objects.keys()]).toEqual(before);
  });
});

describe("a late object harms no", () => {
  test.for(["its election", "its first upload", "its second upload"])(
    "successor, if it arrives before %s",
    async (moment) => {
      const rig = await settled(9);
      const loss = await withLateObject(rig);
      const snapshots = rig.replicas.allSnapshotUploads;
      const arriveBefore = (next: string): void => void (next === moment && loss.arrive());
      arriveBefore("its election");
      const successor = await electSuccessor(rig, loss);
      await rig.put(successor, "later");
      arriveBefore("its first upload");
      await backedUp(rig, successor, "later");
      arriveBefore("its second upload");
      // Longer than the time between two checks.
      await rig.world.runFor(65_000);
      await backedUp(rig, successor, "latest");
      expect(rig.replicas.allSnapshotUploads).toBe(snapshots);
      expect(await recoveredValue(rig)).toBe("latest");
      expectNoComplaint(rig);
    },
  );

  test("choice of a moment, however long the target was out of the old leader's reach", async () => {
    const rig = await settled(10);
    const { revision } = await loseQuorum(rig);
    const time = Math.ceil(rig.world.clock.wallNow());
    rig.world.backupTarget.fault = "down";
    await rig.world.runFor(20_000);
    rig.world.backupTarget.fault = undefined;
    await rig.until(() => isUploaded(rig, revision), 2 * INTERVAL_MS);
    expect(backupsOf(rig)[0]!.time, "it must not look current").toBeLessThanOrEqual(time);
    expect(await recoveredValue(rig, { to: new Date(time).toISOString() })).toBe("last");
  });

  test("seal that it follows", async () => {
    const rig = await settled(11);
    const loss = await withLateObject(rig);
    await rig.put(await electSuccessor(rig, loss), "later");
    await closeAll(rig);
    loss.arrive();
    await replaceAll(rig);
    await serves(rig);
    expect(await rig.get("new")).toBe("later");
    expectNoComplaint(rig);
  });

  test("seal that it meets", async () => {
    const rig = await settled(12);
    const loss = await withLateObject(rig);
    const successor = await electSuccessor(rig, loss);
    await rig.put(successor, "later");
    const { machine } = rig.replicas.get(successor).autopilot.member!.raftHost;
    const closing = Promise.all(hostsOf(rig).map((host) => rig.replicas.close(host)));
    await rig.until(() => machine.generation.isSealed, 30_000);
    loss.arrive();
    await rig.world.settle(closing, LIMIT_MS);
    await replaceAll(rig);
    await serves(rig);
    expect(await rig.get("new")).toBe("later");
    expectNoComplaint(rig);
  });

  test.for([1_000, 8_000, 14_000])("`recover` that has waited for %i ms, which then gets its writes", async (ms) => {
    const rig = await settled(13);
    const { arrive } = await withLateObject(rig);
    await replaceAll(rig);
    rig.world.clock.after(ms, arrive);
    await recover(rig);
    await serves(rig);
    expect(await rig.get("new")).toBe("last");
    expectNoComplaint(rig);
  });

  test("`recover` that has chosen its data: it changes nothing, and the next one gets the writes", async () => {
    const rig = await settled(13);
    const { arrive } = await withLateObject(rig);
    await replaceAll(rig);
    const { process, target } = operatorOf(rig);
    const refusal = recoverThroughTarget(process, target, {}).then(String, String);
    await rig.until(
      () => [...rig.world.backupTarget.objects.keys()].some((name) => name.startsWith("probes/")),
      LIMIT_MS,
    );
    arrive();
    expect(await rig.world.settle(refusal, LIMIT_MS)).toContain("nothing was changed");
    await recover(rig);
    await serves(rig);
    expect(await rig.get("new")).toBe("last");
  });

  test.for(["marker", "first backup"])("later generation, if it arrives after its %s", async (moment) => {
    const rig = await settled(14);
    const { arrive } = await withLateObject(rig);
    await replaceAll(rig);
    const { process, target } = operatorOf(rig);
    const recovering = recoverThroughTarget(process, target, { lockDelayMs: 1_000 });
    const hasMarker = (): boolean => rig.world.backupTarget.objects.has("generations/2");
    await rig.until(() => (moment === "marker" ? hasMarker() : backupsOf(rig)[0]!.generation === 2), LIMIT_MS);
    arrive();
    await rig.world.settle(recovering, LIMIT_MS);
    await serves(rig);
    await rig.world.runFor(65_000);
    expect(await valueAfterCleanStop(rig), "the recovery has decided").toBe("backed up");
    expectNoComplaint(rig);
  });

  test("restart of all replicas, even of those that have not heard of its commit", async () => {
    const rig = await settled(15);
    const loss = await withLateObject(rig);
    const revisionOf = (host: string): number => rig.replicas.get(host).autopilot.member!.raftHost.machine.revision;
    expect(Math.min(...loss.followers.map(revisionOf))).toBeLessThan(loss.revision);
    for (const host of hostsOf(rig)) rig.replicas.kill(host, "power loss");
    loss.arrive();
    loss.healFollowers();
    await rig.start(loss.followers);
    await serves(rig);
    expect(await rig.get(loss.followers[0]!)).toBe("last");
    expectNoComplaint(rig);
  });

  test("check for restored volumes: it proves that they lack an acknowledged write", async () => {
    const rig = await settled(16);
    const disks = THREE.map((host) => rig.world.host(host).disk.checkpoint());
    const loss = await withLateObject(rig);
    for (const host of hostsOf(rig)) rig.replicas.kill(host, "power loss");
    for (const putBack of disks) putBack();
    loss.arrive();
    loss.healFollowers();
    await rig.start(loss.followers);
    await rig.until(() => loss.followers.every((host) => rig.stateOf(host).reason?.includes(ROLLED_BACK)), 20_000);
    await recover(rig);
    await serves(rig);
    expect(await rig.get(loss.followers[0]!)).toBe("last");
  });

  test("check for two histories, also behind a snapshot", async () => {
    const rig = await settled(17);
    const loss = await withLateObject(rig);
    const successor = await electSuccessor(rig, loss);
    await backedUp(rig, successor, "later");
    loss.arrive();
    const { client } = rig.replicas.get(successor);
    for (let i = 0; i < 9; i++) await rig.world.settle(client.put("large", new Uint8Array(500_000)));
    await rig.until(
      () => backupsOf(rig).some(({ log, index }) => log === undefined && index > loss.late.index),
      LIMIT_MS,
    );
    expect(await valueAfterCleanStop(rig)).toBe("later");
    expect(namesOf(rig)).toContain(nameOf(loss.late));
    expectNoComplaint(rig);
  });

  test("member of 0.1.0: it is a log object of that release, which links to the one before it", async () => {
    const rig = await settled(18);
    const [previous] = backupsOf(rig);
    const { late, arrive } = await withLateObject(rig);
    arrive();
    expect(nameOf(late)).toMatch(new RegExp(`^backups/g1-t\\d+-i\\d+-r\\d+-\\d+-a${previous!.index}-b\\d+\\.log$`));
    const bytes = Buffer.concat(rig.world.backupTarget.objects.get(nameOf(late))!);
    expect(bytes.toString("latin1", 0, 8)).toBe("QLOG\r\n\x1a\x02");
    const { process, target } = operatorOf(rig);
    const catalog = new Catalog(process, target);
    const [before, own] = await rig.world.settle(Promise.all([previous!, late].map((each) => catalog.readLog(each))));
    // A leader of 0.1.0 needs the first two to extend the chain. Its `recover --to` opens an object by the time in its name.
    expect(own).toMatchObject({
      verifiedFrom: before!.verifiedFrom,
      snapshotVersion: before!.snapshotVersion,
      previousHash: before!.entries.at(-1)!.stateHash,
    });
    expect(own!.entries.filter(({ time }) => time > late.time)).toEqual([]);
  });
});
