/** The disks of all replicas go back to an earlier moment, and the backup target does not (decision 70). */
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { nameOf } from "../../../src/backup/names.ts";
import { snapshotStatus, withLock } from "../../../src/index.ts";
import { silent } from "../../../src/platform/log.ts";
import { recoverThroughTarget } from "../../../src/replica/recovery/requests.ts";
import type { RecoveryRequest } from "../../../src/replica/status.ts";
import { INCONCLUSIVE } from "../../../src/server/backup/rollback-check.ts";
import { TERM_HISTORY } from "../../../src/server/backup/term-history-file.ts";
import { ROLLED_BACK, rolledBackAdvice } from "../../../src/state-machine/generation-errors.ts";
import { writeTextFile } from "../../../src/storage/text-file.ts";
import { backupsOf, corrupt, INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { temporaryDir } from "../../support/directory.ts";
import { followersOf, partition, type Rig, started, THREE } from "../../support/replica-scenario.ts";

const LIMIT_MS = 120_000;
const ONE = ["a"];
/** The chunks of an object that is listed, but whose download fails. */
const ARCHIVED: readonly Uint8Array[] = Object.assign([], {
  [Symbol.iterator](): never {
    throw new Error("the object is archived");
  },
});

const hostsOf = ({ replicas }: Rig): string[] => [...replicas.running.keys()];
const memberOf = ({ replicas }: Rig, host: string) => replicas.get(host).autopilot.member!;
const namesOf = (rig: Rig): string[] => backupsOf(rig).map(nameOf);
const isStopped = (rig: Rig, host: string): boolean => rig.stateOf(host).reason?.includes(ROLLED_BACK) === true;
const stops = (rig: Rig, limitMs = 10_000) =>
  rig.until(() => hostsOf(rig).every((host) => isStopped(rig, host)), limitMs);
/** The fields of the warning with which the member has stopped. */
const proofOf = ({ warnings }: Rig) =>
  warnings.find((line) => line.startsWith(`a: ${ROLLED_BACK}`))?.split("#restored-volumes) ")[1];
const serves = (rig: Rig) => rig.until(() => rig.replicas.areReady, 20_000);
const backUp = ({ world }: Rig) => world.runFor(2 * INTERVAL_MS);
const tokenOn = ({ world, replicas }: Rig, host: string) =>
  world.settle(
    withLock(replicas.get(host).client, "locks/job", ({ fencingToken }) => fencingToken),
    LIMIT_MS,
  );

function crash(rig: Rig): string[] {
  const hosts = hostsOf(rig);
  for (const host of hosts) rig.replicas.kill(host, "power loss");
  return hosts;
}

/** Returns the function that crashes all replicas, and puts their disks back. */
function snapshotVolumes(rig: Rig, hosts = hostsOf(rig)): () => void {
  const disks = hosts.map((host) => rig.world.host(host).disk.checkpoint());
  return () => {
    crash(rig);
    for (const putBack of disks) putBack();
  };
}

/** The replicas are down afterwards. Their disks have the value "1", and the backups have "backed up". */
async function restored(seed: number, hosts = THREE) {
  const rig = await started(seed, hosts, withBackup());
  await backUp(rig);
  const restore = snapshotVolumes(rig);
  const token = await tokenOn(rig, "a");
  await rig.put("a", "earlier");
  const { revision } = (await rig.put("a", "backed up")).header;
  await backUp(rig);
  restore();
  return { rig, token, revision };
}

/** Starts the replicas without their target, and lets their log outgrow the backups. Returns the last revision. */
async function serveBlindly(rig: Rig, hosts = THREE): Promise<number> {
  rig.world.backupTarget.fault = "down";
  await rig.start(hosts);
  await serves(rig);
  for (let i = 0; i < 30; i++) await rig.put("a", "not backed up");
  return (await rig.put("a", "not backed up")).header.revision;
}

function recoverByUrl({ world }: Rig, request: RecoveryRequest = {}) {
  const operator = world.host("operator");
  operator.kill("process");
  const process = operator.boot(silent);
  const target = world.backupTarget.through(process.clock);
  return world.settle(recoverThroughTarget(process, target, { lockDelayMs: 1_000, ...request }), LIMIT_MS);
}

test.for([
  { hosts: ONE, latencyMs: 5 },
  { hosts: THREE, latencyMs: 5 },
  { hosts: ONE, latencyMs: 200 },
])("restored replicas $hosts serve no request, with a latency of $latencyMs ms", async ({ hosts, latencyMs }) => {
  const { rig } = await restored(1, hosts);
  const before = namesOf(rig);
  rig.world.backupTarget.latencyMs = latencyMs;
  await rig.start(hosts);
  const calls = hosts.flatMap((host) => {
    const { client } = rig.replicas.get(host);
    return [client.put("key", "lost"), client.get("key"), client.get("key", { serializable: true })];
  });
  const results = await rig.world.settle(Promise.allSettled(calls), LIMIT_MS);
  expect(results.map(({ status }) => status)).toEqual(calls.map(() => "rejected"));
  await stops(rig);
  for (const host of hosts) {
    expect(rig.warnings).toContainEqual(expect.stringContaining(`${host}: ${ROLLED_BACK}`));
    expect(rig.stateOf(host).reason).toMatch(
      /restored, or a copy .* run `quorate recover.* run `quorate snapshot save/,
    );
    expect(memberOf(rig, host).backups!.currentAt()).toBe(0);
  }
  expect(memberOf(rig, rig.replicas.leader!).backups!.failures).toBeGreaterThanOrEqual(3);
  expect(namesOf(rig)).toEqual(before);
});

test("a write that has waited long for the quorum is not acknowledged either", async () => {
  const { rig } = await restored(2);
  await rig.start(ONE);
  await rig.world.runFor(3_000);
  const writes: Promise<unknown>[] = [];
  const put = { kind: "put", key: Uint8Array.of(1), value: Uint8Array.of(2) } as const;
  const timer = rig.world.clock.every(20, () => {
    writes.push(
      memberOf(rig, "a")
        .handle(put, { timeoutMs: 5_000 })
        .catch(() => "failed"),
    );
  });
  await rig.start(["b"]);
  await stops(rig);
  timer.cancel();
  expect(new Set(await rig.world.settle(Promise.all(writes)))).toEqual(new Set(["failed"]));
});

test.for(["down", "hanging"] as const)(
  "with a target that is %s, clients wait at most three seconds, keep-alives do not wait, and a later response stops the cluster",
  async (fault) => {
    const rig = await started(3, ONE, withBackup());
    const { world, replicas } = rig;
    const { id } = await world.settle(replicas.get("a").client.lease.grant(3_600));
    await backUp(rig);
    const restore = snapshotVolumes(rig);
    await rig.put("a", "backed up");
    await backUp(rig);
    restore();
    world.backupTarget.fault = fault;
    await rig.start(ONE);
    await rig.until(() => rig.stateOf("a").role === "joining", 1_000);
    const startedAt = world.clock.now();
    const { client } = replicas.get("a");
    await rig.until(() => replicas.leader !== undefined, 3_000);
    await world.settle(memberOf(rig, "a").handle({ kind: "leaseKeepAlive", id }, { timeoutMs: 200 }));
    expect(rig.stateOf("a").reason).toBe("comparing the data with the backup target");
    expect(await rig.get("a")).toBe("1");
    expect(world.clock.now() - startedAt).toBeGreaterThan(2_500);
    expect(world.clock.now() - startedAt).toBeLessThan(3_100);
    const ends: string[] = [];
    memberOf(rig, "a").watch({ writable: true, send() {}, ended: ({ message }) => ends.push(message) }, {});
    for (let i = 0; i < 30; i++) await world.settle(client.put("key", "not backed up"));
    world.backupTarget.fault = undefined;
    await stops(rig, 20_000);
    expect(ends).toEqual([`quorate: ${rolledBackAdvice()}`]);
  },
);

test("writes that wait for the check keep their order", async () => {
  const rig = await started(4, ONE, withBackup());
  await backUp(rig);
  crash(rig);
  rig.world.backupTarget.fault = "down";
  await rig.start(ONE);
  await rig.until(() => rig.replicas.leader !== undefined, 1_000);
  const revisions: Promise<number>[] = [];
  const put = { kind: "put", key: Uint8Array.of(1), value: Uint8Array.of(2) } as const;
  const timer = rig.world.clock.every(10, () => {
    const response = memberOf(rig, "a").handle(put, { timeoutMs: 5_000 });
    revisions.push(response.then(({ header }) => header.revision));
  });
  await rig.world.runFor(3_500);
  timer.cancel();
  const all = await rig.world.settle(Promise.all(revisions));
  expect(all).toEqual(all.toSorted((a, b) => a - b));
});

test("the proof outlives a compaction of the log, and a restart during the outage of the target", async () => {
  const { rig } = await restored(5);
  await serveBlindly(rig);
  await backUp(rig);
  await rig.start(crash(rig));
  await serves(rig);
  rig.world.backupTarget.fault = undefined;
  await stops(rig);
  expect(rig.warnings).toContainEqual(expect.stringMatching(/\) other term backups\/g1-t2-i(\d+)-\S+ 2 \1 3 \d+$/));
});

test("one follower that reaches the target stops all replicas, also a spare", async () => {
  const { rig } = await restored(6);
  await serveBlindly(rig);
  await rig.start(["d"], { autopilot: { ...rig.replicas.platform, standbys: 0 } });
  await serves(rig);
  const [follower] = followersOf(rig);
  for (const host of hostsOf(rig)) if (host !== follower) rig.replicas.withoutTarget.add(host);
  rig.world.backupTarget.fault = undefined;
  await stops(rig);
});

/** Replaces a voter while the target is down. The new one knows nothing of the log before its snapshot. */
async function withNewVoter(seed: number) {
  const { rig } = await restored(seed);
  await serveBlindly(rig);
  const [host] = followersOf(rig) as [string];
  rig.wipe(host);
  await rig.start([host]);
  await rig.until(() => rig.stateOf(host).role === "voter" && rig.replicas.areReady, LIMIT_MS);
  await backUp(rig);
  return { rig, host };
}

test("a voter that has joined after the restore does not pass the check at its next start", async () => {
  const { rig, host } = await withNewVoter(23);
  const others = crash(rig).filter((each) => each !== host);
  rig.world.backupTarget.fault = undefined;
  await rig.start([host]);
  await rig.world.runFor(2_000);
  expect(memberOf(rig, host).targetGuard!.rollbackCheck.hasPassed).toBe(false);
  await rig.start(others);
  await stops(rig, 20_000);
});

test("a leader that has joined after the restore waits for the proof of its followers", async () => {
  const { rig, host } = await withNewVoter(24);
  const { world, replicas } = rig;
  await world.settle(memberOf(rig, replicas.leader!).raftHost.transferLeadership([memberOf(rig, host).id]));
  await rig.until(() => replicas.leader === host, 2_000);
  const before = namesOf(rig);
  for (const other of followersOf(rig)) replicas.withoutTarget.add(other);
  world.backupTarget.fault = undefined;
  await world.runFor(4_000);
  replicas.withoutTarget.clear();
  await stops(rig, 20_000);
  expect(namesOf(rig)).toEqual(before);
  expect((await recoverByUrl(rig)).mayLose).toContain("their revisions 3 to");
});

test("a stopped cluster changes nothing, never seals, and stays stopped after a restart without its target", async () => {
  const { rig } = await restored(7, ONE);
  const { world, replicas } = rig;
  await serveBlindly(rig, ONE);
  await world.settle(replicas.get("a").client.put("receipt", "", { ttl: 60 }));
  const before = namesOf(rig);
  world.backupTarget.fault = undefined;
  await stops(rig);
  await world.runFor(10_000);
  const { index } = memberOf(rig, "a").raftHost.lastEntry;
  world.backupTarget.fault = "hanging";
  await world.runFor(600_000);
  world.backupTarget.fault = undefined;
  expect(memberOf(rig, "a").raftHost.lastEntry.index).toBe(index);
  expect(rig.warnings.length).toBeLessThan(20);
  const { result } = await world.settle(memberOf(rig, "a").handle({ kind: "snapshot" }, { timeoutMs: 5_000 }));
  expect(result.kind, "an operator can save the data").toBe("snapshot");
  await rig.close("a");
  await world.settle(world.host("a").disk.remove(TERM_HISTORY));
  world.backupTarget.fault = "down";
  await rig.start(ONE);
  await stops(rig);
  await world.runFor(10_000);
  expect(isStopped(rig, "a")).toBe(true);
  expect(namesOf(rig)).toEqual(before);
  expect(replicas.failures).toEqual([]);
});

test("a proof survives a crash before the stop is committed", async () => {
  const { rig } = await restored(22);
  await serveBlindly(rig);
  for (const host of ["b", "c"]) rig.replicas.kill(host);
  await rig.until(() => rig.replicas.leader === undefined, 5_000);
  rig.world.backupTarget.fault = undefined;
  await stops(rig);
  await rig.world.runFor(100);
  crash(rig);
  rig.world.backupTarget.fault = "down";
  await rig.start(THREE);
  await stops(rig, 20_000);
});

test.for(["the backup URL", "a replica"])(
  "`recover` at %s takes the backups, and names the writes that this loses",
  async (where) => {
    const { rig, token, revision } = await restored(9);
    const lastRevision = await serveBlindly(rig);
    rig.world.backupTarget.fault = undefined;
    await stops(rig);
    const { source, mayLose } = await (where === "a replica"
      ? rig.world.settle(rig.replicas.get("b").autopilot.recover({ lockDelayMs: 1_000 }), LIMIT_MS)
      : recoverByUrl(rig));
    expect(source).toMatchObject({ kind: "backup", revision });
    expect(mayLose).toContain(
      `the writes that only the data directories have, among their revisions 3 to ${lastRevision}`,
    );
    await rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === 3, LIMIT_MS);
    expect(await rig.get("c")).toBe("backed up");
    expect(await tokenOn(rig, "a")).toBeGreaterThan(Math.max(token, lastRevision));
  },
);

test("`recover --to` takes an earlier moment of the backups", async () => {
  const { rig, revision } = await restored(10);
  await rig.start(THREE);
  await stops(rig);
  await recoverByUrl(rig, { to: String(revision - 1) });
  await serves(rig);
  expect(await rig.get("a")).toBe("earlier");
});

test("`recover` takes the backups also if the restored replicas have lost their quorum before the target responds", async () => {
  const { rig } = await restored(11);
  await serveBlindly(rig);
  for (const host of ["b", "c"]) rig.replicas.kill(host);
  await rig.world.runFor(5_000);
  rig.world.backupTarget.fault = undefined;
  expect((await recoverByUrl(rig)).source?.kind).toBe("backup");
  await serves(rig);
  expect(await rig.get("a")).toBe("backed up");
});

test("`recover` takes the replicas if no backup is usable", async () => {
  const { rig } = await restored(12, ONE);
  await serveBlindly(rig, ONE);
  for (const backup of backupsOf(rig)) if (backup.log === undefined) corrupt(rig, nameOf(backup));
  rig.world.backupTarget.fault = undefined;
  await stops(rig);
  const { source, mayLose } = await recoverByUrl(rig);
  expect([source?.kind, mayLose]).toEqual(["replica", expect.stringContaining("only the unusable backups")]);
  await serves(rig);
  expect(await rig.get("a")).toBe("not backed up");
});

/** The replicas are down afterwards. They have served without the target, which has a seal of their generation and their term. */
async function servedBesideSeal(writes: { readonly sealed: number; readonly own: number }): Promise<Rig> {
  const rig = await started(13, ONE, withBackup());
  await backUp(rig);
  crash(rig);
  const restore = snapshotVolumes(rig, ONE);
  await rig.start(ONE);
  for (let i = 0; i < writes.sealed; i++) await rig.put("a", "backed up");
  await rig.close("a");
  restore();
  rig.world.backupTarget.fault = "down";
  await rig.start(ONE);
  await serves(rig);
  for (let i = 0; i < writes.own; i++) await rig.put("a", "not backed up");
  await backUp(rig);
  crash(rig);
  rig.world.backupTarget.fault = undefined;
  return rig;
}

test.for([
  { where: "behind", sealed: 1, own: 30 },
  { where: "ahead of", sealed: 30, own: 1 },
])("a replica that has served does not go on from a seal $where its log", async (writes) => {
  const rig = await servedBesideSeal(writes);
  await rig.start(ONE);
  await stops(rig);
  await rig.world.runFor(30_000);
  expect(memberOf(rig, "a").raftHost.machine.generation.number).toBe(1);
});

/** The replica is down afterwards. The backups have the term that it begins next, because the snapshot is of a stopped member. */
async function restoredWhileStopped(seed: number): Promise<Rig> {
  const rig = await started(seed, ONE, withBackup());
  await backUp(rig);
  crash(rig);
  const restore = snapshotVolumes(rig, ONE);
  await rig.start(ONE);
  await rig.put("a", "backed up");
  await backUp(rig);
  restore();
  return rig;
}

test("a later index stops the cluster, also in the same term", async () => {
  const rig = await restoredWhileStopped(21);
  await rig.start(ONE);
  await stops(rig);
  const [newest] = backupsOf(rig);
  const { term, index } = newest!;
  expect(proofOf(rig)).toMatch(new RegExp(`^later index ${nameOf(newest!)} ${term} ${index} ${term} \\d+$`));
});

test("a leader that closes while it compares does not seal", async () => {
  const rig = await restoredWhileStopped(8);
  const { world } = rig;
  const { objects } = world.backupTarget;
  const before = namesOf(rig);
  // Each chunk takes a round trip, so this download takes seconds.
  const bytes = objects.get(before[0]!)!.flatMap((chunk) => [...chunk]);
  objects.set(
    before[0]!,
    bytes.map((byte) => Uint8Array.of(byte)),
  );
  world.backupTarget.latencyMs = 2_000;
  await rig.start(ONE);
  for (let i = 0; i < 30; i++) await rig.put("a", "not backed up");
  world.backupTarget.latencyMs = 5;
  const member = memberOf(rig, "a");
  await rig.until(() => member.targetGuard!.ownership !== undefined, 10_000);
  await world.settle(rig.replicas.close("a"), LIMIT_MS);
  expect(member.raftHost.machine.generation.isSealed).toBe(false);
  expect(namesOf(rig)).toEqual(before);
});

/** Both logs have the same terms at the same indexes. */
async function withSameTerms(seed: number): Promise<Rig> {
  const rig = await restoredWhileStopped(seed);
  await serveBlindly(rig, ONE);
  expect(backupsOf(rig)[0]!.term).toBe(memberOf(rig, "a").raftHost.soft.term);
  return rig;
}

test("another state hash at the same index and term stops the cluster", async () => {
  const rig = await withSameTerms(14);
  rig.world.backupTarget.fault = undefined;
  await stops(rig);
  expect(proofOf(rig)).toMatch(/^other state hash backups/);
});

test("the state hash of a snapshot counts too", async () => {
  const rig = await started(15, ONE, withBackup());
  await backUp(rig);
  crash(rig);
  const restore = snapshotVolumes(rig, ONE);
  for (const name of namesOf(rig)) rig.world.backupTarget.objects.delete(name);
  await serveBlindly(rig, ONE);
  await rig.put("a", "backed up");
  rig.world.backupTarget.fault = undefined;
  await rig.world.runFor(70_000);
  expect(backupsOf(rig).filter(({ log, index }) => log !== undefined && log.after < index)).toEqual([]);
  restore();
  await serveBlindly(rig, ONE);
  for (let i = 0; i < 5; i++) await rig.put("a", "not backed up");
  rig.world.backupTarget.fault = undefined;
  await stops(rig);
});

test.for(["a compacted entry", "a corrupt object", "an unreadable object"])(
  "%s proves nothing, and the leader begins a new chain",
  async (what) => {
    const rig = await withSameTerms(16);
    const { world } = rig;
    const [last] = backupsOf(rig);
    if (what === "a corrupt object") corrupt(rig, nameOf(last!));
    else if (what === "an unreadable object") world.backupTarget.objects.set(nameOf(last!), ARCHIVED);
    else {
      await backUp(rig);
      await rig.start(crash(rig));
    }
    world.backupTarget.fault = undefined;
    await world.runFor(90_000);
    expect(rig.replicas.areReady).toBe(true);
    expect(rig.infos).toContainEqual(expect.stringMatching(`${INCONCLUSIVE} .* ${nameOf(last!)}`));
    const [next] = backupsOf(rig)
      .filter(({ index }) => index > last!.index)
      .toReversed();
    expect(next).toMatchObject({ revision: memberOf(rig, "a").raftHost.machine.revision });
    expect(backupsOf(rig).filter(({ log }) => log?.after === last!.index)).toEqual([]);
  },
);

test("a follower that lags behind the backups, and a deposed leader, stop nothing", async () => {
  const rig = await started(17, THREE, withBackup());
  const { world, replicas } = rig;
  const deposed = replicas.leader!;
  const [lagging, other] = followersOf(rig) as [string, string];
  await backUp(rig);
  const heal = partition(rig, [deposed], [lagging, other]);
  await rig.until(() => replicas.leader !== undefined && replicas.leader !== deposed, 10_000);
  await world.settle(replicas.get(other).client.put("key", "2"), LIMIT_MS);
  await backUp(rig);
  // As if its listing had been slow.
  await world.settle(
    memberOf(rig, deposed)
      .targetGuard!.requireOwn()
      .catch(() => {}),
  );
  expect(isStopped(rig, deposed)).toBe(false);
  heal();
  await serves(rig);
  const [follower] = followersOf(rig) as [string];
  replicas.kill(follower);
  await expect(rig.put(replicas.leader!, "3")).resolves.toBeDefined();
  await backUp(rig);
  await rig.start([follower, ...crash(rig)]);
  await serves(rig);
  await backUp(rig);
  expect(rig.warnings.filter((line) => line.includes(ROLLED_BACK))).toEqual([]);
  expect(await rig.get(follower)).toBe("3");
  for (const host of THREE) expect(await world.settle(world.host(host).disk.exists(TERM_HISTORY))).toBe(false);
});

test("neither an election nor the restart of one voter waits for the target", async () => {
  const rig = await started(18, THREE, withBackup());
  const { world, replicas } = rig;
  await backUp(rig);
  world.backupTarget.fault = "down";
  const leader = replicas.leader!;
  replicas.kill(leader);
  await rig.start([leader]);
  await rig.until(
    () => THREE.every((host) => replicas.get(host).autopilot.member?.leader().member !== undefined),
    2_500,
  );
  const put = { kind: "put", key: Uint8Array.of(1), value: Uint8Array.of(2) } as const;
  const puts = THREE.map((host) => memberOf(rig, host).handle(put, { timeoutMs: 200 }));
  await expect(world.settle(Promise.all(puts))).resolves.toHaveLength(3);
});

test("a corrupt term history stops nothing", async () => {
  const rig = await started(19, ONE, withBackup());
  await backUp(rig);
  crash(rig);
  const history = { startTerm: 1, startRevision: 1, entries: [{ index: 1, term: 99 }], hasProof: true };
  await rig.world.settle(writeTextFile(rig.world.host("a").disk, TERM_HISTORY, `${JSON.stringify(history)}\n1\n`));
  await rig.start(ONE);
  await serves(rig);
});

/** Two replicas with the right disks serve. "c" is down, and has a disk that has served after a restore. */
async function withStrayDisk() {
  const rig = await started(20, THREE, withBackup());
  await backUp(rig);
  const restore = snapshotVolumes(rig);
  await rig.put("a", "backed up");
  await backUp(rig);
  const undo = snapshotVolumes(rig, ["a", "b"]);
  restore();
  await serveBlindly(rig);
  await backUp(rig);
  undo();
  rig.world.backupTarget.fault = undefined;
  await rig.start(["a", "b"]);
  await serves(rig);
  for (let i = 0; i < 50; i++) await rig.put("a", "right");
  return rig;
}

test("a stray disk of a stopped cluster does not stop the cluster with the right disks", async () => {
  const rig = await withStrayDisk();
  await rig.start(["c"]);
  await rig.until(() => rig.replicas.failures.length > 0, 5_000);
  expect(rig.replicas.failures).toEqual([expect.stringMatching(/^c: DATA_DIR_MISMATCH/)]);
  await rig.world.runFor(10_000);
  await expect(rig.get("a")).resolves.toBe("right");
});

test("a leader that has passed the check ignores the proof of a stray disk", async () => {
  const rig = await withStrayDisk();
  const leader = rig.replicas.leader!;
  // With both voters in reach, the stray member may fail before its proof reaches the leader.
  const heal = partition(rig, ["c"], [leader === "a" ? "b" : "a"]);
  await rig.start(["c"]);
  await rig.until(() => isStopped(rig, "c"), 5_000);
  await rig.world.runFor(5_000);
  expect(rig.replicas.failures).toEqual([]);
  expect(hostsOf(rig).filter((host) => isStopped(rig, host))).toEqual(["c"]);
  await rig.put(leader, "still right");
  heal();
  await rig.until(() => rig.replicas.failures.length > 0, 20_000);
  expect(rig.replicas.failures).toEqual([expect.stringMatching(/^c: DATA_DIR_MISMATCH/)]);
  await expect(rig.get(leader)).resolves.toBe("still right");
});

interface Fork {
  /** How many writes each side makes after the copy. */
  readonly original: number;
  readonly copy: number;
  /** Both sides elect a leader after the copy. */
  readonly hasSameTerms?: boolean;
  readonly isCopySealed?: boolean;
  /** The original uploads a second object. */
  readonly goesOn?: boolean;
  /** The copy then writes enough for a snapshot, so its chain has no object from the time of the fork. */
  readonly hasSnapshot?: boolean;
}

/** The replica is down afterwards, and has the original's disk. The target has the uploads of both sides. */
async function forked({ original, copy, hasSameTerms, isCopySealed, goesOn, hasSnapshot }: Fork) {
  const rig = await started(25, ONE, withBackup());
  const { objects } = rig.world.backupTarget;
  const write = async (value: string, count: number): Promise<number> => {
    const token = await tokenOn(rig, "a");
    for (let i = 0; i < count; i++) await rig.put("a", value);
    await backUp(rig);
    return token;
  };
  await backUp(rig);
  await write("common", 1);
  const toCopy = snapshotVolumes(rig);
  const common = namesOf(rig);
  if (hasSameTerms) await rig.start(crash(rig));
  const tokens = [await write("original", original)];
  if (goesOn) tokens.push(await write("original", 1));
  const toOriginal = snapshotVolumes(rig);
  // Neither side has listed the other's uploads in time.
  const hidden = namesOf(rig)
    .filter((name) => !common.includes(name))
    .map((name) => [name, objects.get(name)!] as const);
  for (const [name] of hidden) objects.delete(name);
  toCopy();
  await rig.start(ONE);
  tokens.push(await write("copy", copy));
  if (hasSnapshot) {
    for (let i = 0; i < 9; i++)
      await rig.world.settle(rig.replicas.get("a").client.put("large", new Uint8Array(500_000)));
    await rig.until(() => backupsOf(rig).some(({ log, index }, _, all) => !log && index === all[0]!.index), 70_000);
    await backUp(rig);
  }
  if (isCopySealed) await rig.close("a");
  toOriginal();
  for (const [name, chunks] of hidden) objects.set(name, chunks);
  return { rig, token: Math.max(...tokens), originalName: hidden[0]![0] };
}

const choiceIn = (text: string): string => /`--to (\d+)`/.exec(text)![1]!;

test.for([
  { original: 1, copy: 10, chosen: "copy" },
  { original: 10, copy: 1, chosen: "original" },
  { original: 1, copy: 10, hasSameTerms: true, chosen: "copy" },
])("each `recover` names two histories, and goes on only with `--to`: %o", async ({ chosen, ...fork }) => {
  const { rig, token } = await forked(fork);
  await rig.start(ONE);
  await stops(rig);
  const refusals: string[] = [];
  for (const dryRun of [true, false, false]) refusals.push(await recoverByUrl(rig, { dryRun }).then(String, String));
  expect(new Set(refusals).size).toBe(1);
  expect(refusals[0]).toMatch(
    /two histories.* would lose the other's writes.* only the data directories.*snapshot save/,
  );
  const { corrupt, mayLose } = await recoverByUrl(rig, { to: choiceIn(refusals[0]!) });
  expect([corrupt, mayLose]).toEqual([[], expect.stringContaining("two histories")]);
  await serves(rig);
  expect(await rig.get("a")).toBe(chosen);
  expect(await tokenOn(rig, "a")).toBeGreaterThan(token);
  expect(rig.warnings.filter((line) => line.includes("corrupt"))).toEqual([]);

  await rig.close("a");
  rig.wipe("a");
  await rig.start(ONE);
  await serves(rig);
  expect(await rig.get("a"), "the choice is made once").toBe(chosen);
});

test("an object is not taken for the predecessor of the other history's next one, although it ends at the same index", async () => {
  const { rig } = await forked({ original: 3, copy: 3, hasSameTerms: true, goesOn: true });
  const [, copy, original] = backupsOf(rig);
  expect([copy!.term, copy!.index]).toEqual([original!.term, original!.index]);
  rig.wipe("a");
  await rig.start(ONE);
  const refusal = await recoverByUrl(rig).then(String, String);
  await expect(recoverByUrl(rig, { to: choiceIn(refusal) })).resolves.toMatchObject({ corrupt: [] });
  await serves(rig);
  expect(await rig.get("a")).toBe("original");
});

test("a replica without data does not go on from the seal of one of two histories by itself", async () => {
  const { rig } = await forked({ original: 1, copy: 10, isCopySealed: true });
  rig.wipe("a");
  await rig.start(ONE);
  await rig.until(() => rig.stateOf("a").reason?.includes("two histories") === true, 20_000);
  await recoverByUrl(rig, { to: choiceIn(rig.stateOf("a").reason!) });
  await serves(rig);
  expect(await rig.get("a")).toBe("copy");
});

test.for([
  { original: 1, copy: 10, hasSameTerms: true },
  { original: 3, copy: 3, hasSameTerms: true },
  { original: 6, copy: 1, hasSameTerms: true },
  { original: 6, copy: 1 },
])("a snapshot does not hide the other history from a start or from `recover`: %o", async (fork) => {
  const { rig, originalName } = await forked({ ...fork, hasSnapshot: true, isCopySealed: true });
  rig.wipe("a");
  await rig.start(ONE);
  await rig.until(() => rig.stateOf("a").reason?.includes(`the other has ${originalName}`) === true, 20_000);
  const refusal = await recoverByUrl(rig).then(String, String);
  expect(refusal).toContain(`the other has ${originalName}`);
  const { mayLose } = await recoverByUrl(rig, { to: choiceIn(refusal) });
  expect(mayLose).toContain("two histories");
  await serves(rig);
  expect(await rig.get("a")).toBe("copy");

  await rig.close("a");
  rig.wipe("a");
  await rig.start(ONE);
  await serves(rig);
});

test("an unreadable object from before the snapshot prevents no start", async () => {
  const fork = { original: 1, copy: 10, hasSameTerms: true, hasSnapshot: true, isCopySealed: true };
  const { rig, originalName } = await forked(fork);
  rig.world.backupTarget.objects.set(originalName, ARCHIVED);
  rig.wipe("a");
  await rig.start(ONE);
  await serves(rig);
  expect(rig.warnings).toContainEqual(expect.stringMatching(`cannot read an old backup.*${originalName}`));
});

test("a restore takes one of two histories only by its name", async () => {
  const { rig, originalName } = await forked({ original: 1, copy: 10 });
  const root = temporaryDir();
  for (const [name, chunks] of rig.world.backupTarget.objects) {
    mkdirSync(dirname(join(root, name)), { recursive: true });
    writeFileSync(join(root, name), Buffer.concat(chunks));
  }
  await expect(snapshotStatus(`file:${root}`)).rejects.toThrow("two histories");
  const ends = backupsOf(rig).filter((each, at) => at === 0 || nameOf(each) === originalName);
  for (const end of ends) {
    expect(await snapshotStatus(`file:${root}/${nameOf(end)}`)).toMatchObject({ revision: end.revision });
  }
  expect(ends).toHaveLength(2);
});
