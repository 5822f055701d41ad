/**
 * The model checking cases, by name. The tests run those with a number of worlds, and `npm run test:model` any of
 * them.
 */

import type { Options as MembershipOptions } from "./autopilot-membership.ts";
import type { Options as StartupOptions } from "./autopilot-startup.ts";
import type { Budget as ClientsBudget } from "./client-sessions.ts";
import type { Options as FirstStartOptions } from "./first-start.ts";
import type { Options as GenerationsOptions } from "./generations.ts";
import type { Budget as LeasesBudget, Times as LeaseTimes } from "./leases.ts";
import type { Options as LockOptions } from "./lock-queue.ts";
import { open } from "./open.ts";
import { RAFT_CASES } from "./raft-cases.ts";
import type { Options as RequestsOptions } from "./recovery-requests.ts";
import type { Options as RestoredOptions } from "./restored-disks.ts";
import type { Model } from "./search.ts";
import type { Options as SharedOptions } from "./shared-locks.ts";
import type { Budget as SupersededBudget } from "./superseded-generations.ts";

export interface Case {
  /** The component under test, then the scenario: "client-sessions/forget". */
  readonly name: string;
  /** The events and how often each may happen, in words. */
  readonly what: string;
  /** Creates a new model on each call. */
  readonly model: () => Model | Promise<Model>;
  /**
   * The number of distinct worlds (global states) in the complete case. A test fails if there are fewer. Undefined if
   * the case is too large for the tests.
   */
  readonly worlds: number | undefined;
  /** Takes more than a few seconds, so only `npm run test:nightly` runs it. */
  readonly long?: boolean;
}

const clientSessions = (budget: ClientsBudget) => async (): Promise<Model> => {
  const { ClientSessionsModel } = await open<typeof import("./client-sessions.ts")>("client-sessions.ts");
  return new ClientSessionsModel(budget);
};

const leases = (budget: LeasesBudget, times?: LeaseTimes) => async (): Promise<Model> => {
  const { LeasesModel } = await open<typeof import("./leases.ts")>("leases.ts");
  return new LeasesModel(budget, times);
};

/** A renewal of a key with a `ttl` usually commits a timestamp. That hides the bugs of renewals which commit nothing. */
const WITH_HOLDER: LeaseTimes = { ttl: 3, checkpointInterval: 1, hasHolder: true };
/** The lease is too short for a periodic checkpoint. */
const HANDOVERS: LeaseTimes = { ttl: 3, checkpointInterval: 9, minimumTtls: { 1: 1, 2: 1 } };

const lockQueue = (options: LockOptions) => async (): Promise<Model> => {
  const { LockQueueModel } = await open<typeof import("./lock-queue.ts")>("lock-queue.ts");
  return new LockQueueModel(options);
};

const sharedLocks = (options: SharedOptions) => async (): Promise<Model> => {
  const { SharedLocksModel } = await open<typeof import("./shared-locks.ts")>("shared-locks.ts");
  return new SharedLocksModel(options);
};

const firstStart = (options: FirstStartOptions) => async (): Promise<Model> => {
  const { FirstStartModel } = await open<typeof import("./first-start.ts")>("first-start.ts");
  return new FirstStartModel(options).begin();
};

const startup = (options: StartupOptions) => async (): Promise<Model> =>
  new (await import("./autopilot-startup.ts")).StartupModel(options);

const generations = (options: GenerationsOptions) => async (): Promise<Model> =>
  new (await import("./generations.ts")).GenerationsModel(options);

const superseded = (budget: SupersededBudget) => async (): Promise<Model> =>
  new (await import("./superseded-generations.ts")).SupersededModel(budget);

const restored = (options: RestoredOptions) => async (): Promise<Model> =>
  new (await import("./restored-disks.ts")).RestoredDisksModel(options);

const requests = (options: RequestsOptions) => async (): Promise<Model> =>
  new (await import("./recovery-requests.ts")).RequestsModel(options);

const membership = (options: MembershipOptions) => async (): Promise<Model> =>
  new (await import("./autopilot-membership.ts")).MembershipModel(options);

export const CASES: readonly Case[] = [
  ...RAFT_CASES,
  {
    name: "client-sessions/repeat",
    what: "two writes, a lost connection, and a cancelled call",
    model: clientSessions({ leader: 2, writes: 2, cut: 1, giveUp: 1 }),
    worlds: 3_765,
  },
  {
    name: "client-sessions/forget",
    what: "a write, a lost connection, a timeout, and the client session expires",
    model: clientSessions({ leader: 1, writes: 1, cut: 1, late: 1, forget: 1 }),
    worlds: 3_714,
  },
  {
    name: "client-sessions/elect",
    what: "a write, a new leader, and the client session expires",
    model: clientSessions({ leader: 2, writes: 1, elect: 1, forget: 1 }),
    worlds: 3_790,
  },
  {
    name: "client-sessions/restart",
    what: "a write, a lost connection, and a member that flushes twice and restarts",
    model: clientSessions({ leader: 1, writes: 1, cut: 1, flush: 2, restart: 1 }),
    worlds: 3_061,
  },
  {
    name: "client-sessions/snapshot",
    what: "a write, a member that installs a snapshot, and the client session expires",
    model: clientSessions({ leader: 2, writes: 1, snapshot: 1, forget: 1 }),
    worlds: 284,
  },
  {
    name: "client-sessions/all",
    what: "two writes, a lost connection, a timeout, a new leader, and the client session expires",
    model: clientSessions({ leader: 2, writes: 2, cut: 1, late: 1, elect: 1, forget: 1 }),
    worlds: undefined,
  },
  {
    name: "client-sessions/two-writes",
    what: "two writes, a lost connection, and a new leader",
    model: clientSessions({ leader: 2, writes: 2, cut: 1, elect: 1 }),
    worlds: 140_691,
    long: true,
  },
  {
    name: "leases/renew",
    what: "a lease of 3 s, two renewals, and a second in which nothing happens",
    model: leases({ seconds: 6, renew: 2, late: 1 }),
    worlds: 14_057,
  },
  {
    name: "leases/elect",
    what: "a lease of 3 s, a renewal, a new leader, and a second in which nothing happens",
    model: leases({ seconds: 4, renew: 1, elect: 1, late: 1 }),
    worlds: 134_108,
    long: true,
  },
  {
    name: "leases/elect-holder",
    what: "the same with an ordinary lease, whose renewals commit no timestamps",
    model: leases({ seconds: 4, renew: 1, elect: 1, late: 1 }, WITH_HOLDER),
    worlds: 54_614,
    long: true,
  },
  {
    name: "leases/restart",
    what: "a lease of 3 s, a new leader that has just restarted, and a second in which nothing happens",
    model: leases({ seconds: 5, elect: 1, restart: 1, late: 1 }),
    worlds: 13_914,
  },
  {
    name: "leases/slow-clock",
    what: "a lease of 3 s, a renewal, a new leader, and clocks that miss a second",
    model: leases({ seconds: 6, renew: 1, elect: 1, slow: 1 }),
    worlds: 46_710,
    long: true,
  },
  {
    name: "leases/two-renewals",
    what: "a lease of 3 s, two renewals, a new leader, and a second in which nothing happens",
    model: leases({ seconds: 5, renew: 2, elect: 1, late: 1 }, WITH_HOLDER),
    worlds: 702_508,
    long: true,
  },
  {
    name: "leases/two-timestamps",
    what: "a key with a ttl of 3 s, two renewals with their timestamps, and a new leader",
    model: leases({ seconds: 5, renew: 2, elect: 1 }),
    worlds: 95_414,
    long: true,
  },
  {
    name: "leases/clock",
    what: "two long leases with checkpoints, a renewal, and a new leader",
    model: leases({ seconds: 14, renew: 1, elect: 1 }, { ttl: 7, otherTtl: 9, checkpointInterval: 2 }),
    worlds: 58_534,
    long: true,
  },
  {
    name: "leases/clock-holder",
    what: "the same with an ordinary lease",
    model: leases({ seconds: 14, renew: 1, elect: 1 }, { ttl: 7, otherTtl: 9, checkpointInterval: 2, hasHolder: true }),
    worlds: 44_086,
    long: true,
  },
  {
    name: "leases/clock-pause",
    what: "a long lease with a checkpoint, a new leader that may have restarted, and two seconds in which nothing happens",
    model: leases({ seconds: 7, elect: 1, restart: 1, late: 2 }, { ttl: 5, checkpointInterval: 1 }),
    worlds: 183_164,
    long: true,
  },
  {
    name: "leases/clock-renew",
    what: "a long lease with a checkpoint, a renewal, a new leader, and a second in which nothing happens",
    model: leases({ seconds: 5, renew: 1, elect: 1, late: 1 }, { ttl: 4, checkpointInterval: 1 }),
    worlds: 229_982,
    long: true,
  },
  {
    name: "leases/clock-leaders",
    what: "a long lease with a checkpoint, two new leaders, and clocks that miss a second",
    model: leases({ seconds: 8, elect: 2, slow: 1 }, { ttl: 6, checkpointInterval: 1 }),
    worlds: 113_426,
    long: true,
  },
  {
    name: "leases/grant-again",
    what: "a client revokes the lease or deletes its key, and grants the id again, while the lease is renewed or expires",
    model: leases({ seconds: 7, grant: 1, renew: 1, late: 1 }),
    worlds: 134_462,
    long: true,
  },
  {
    name: "leases/grant-again-election",
    what: "the same while the lease gets a checkpoint, from which a new leader counts",
    model: leases({ seconds: 6, grant: 1, elect: 1, restart: 1 }, { ttl: 5, checkpointInterval: 1 }),
    worlds: 163_727,
    long: true,
  },
  {
    name: "leases/handover",
    what: "two planned handovers, which must not give a key its ttl again",
    model: leases({ seconds: 6, prepare: 2, elect: 2, isPlanned: true }, HANDOVERS),
    worlds: 15_100,
    long: true,
  },
  {
    name: "leases/handover-renew",
    what: "a renewal around a handover, whose transfer may fail",
    model: leases({ seconds: 5, prepare: 1, renew: 1, elect: 1 }, HANDOVERS),
    worlds: 62_644,
    long: true,
  },
  {
    name: "leases/handover-renew-twice",
    what: "the same with a second renewal, which the timestamp of the first may cover",
    model: leases({ seconds: 3, prepare: 1, renew: 2, elect: 1 }, HANDOVERS),
    worlds: 198_349,
    long: true,
  },
  {
    name: "leases/handover-late",
    what: "a handover, and a second in which nothing happens",
    model: leases({ seconds: 4, prepare: 1, elect: 1, late: 1 }, HANDOVERS),
    worlds: 20_327,
  },
  {
    name: "leases/handover-rewrite",
    what: "a client writes the key again around a handover, with the same lease id",
    model: leases({ seconds: 4, prepare: 1, grant: 1, elect: 1 }, HANDOVERS),
    worlds: 122_351,
    long: true,
  },
  {
    name: "leases/handover-periodic",
    what: "a renewal, while a handover and the periodic checkpoints both have entries in flight",
    model: leases({ seconds: 3, prepare: 1, renew: 1, elect: 1 }, { ...HANDOVERS, checkpointInterval: 1 }),
    worlds: 84_106,
    long: true,
  },
  {
    name: "leases/handover-older",
    what: "a renewal and two new leaders after a handover. One member is of version 0.1.0",
    model: leases({ seconds: 3, prepare: 1, renew: 1, elect: 2 }, { ...HANDOVERS, minimumTtls: { 1: 1 } }),
    worlds: 343_461,
    long: true,
  },
  {
    name: "leases/all",
    what: "a lease of 3 s, two renewals, two new leaders, and clocks that miss seconds",
    model: leases({ seconds: 7, renew: 2, elect: 2, restart: 1, late: 2, slow: 1 }),
    worlds: undefined,
  },
  {
    name: "lock-queue/give-up",
    what: "two clients want a lock. One cancels, one exits, a write gets no response, and the history is compacted",
    model: lockQueue({ kind: "mutex", leases: [1, 2], budget: { lock: 2, giveUp: 1, lose: 1, kill: 1, compact: 1 } }),
    worlds: 6_360,
  },
  {
    name: "lock-queue/cut-off",
    what: "two clients want a lock. One cancels, one is partitioned until its session expires, and a response is late",
    model: lockQueue({ kind: "mutex", leases: [1, 2], budget: { lock: 2, giveUp: 1, oversleep: 1, delay: 1 } }),
    worlds: 5_372,
  },
  {
    name: "lock-queue/shared-lease",
    what: "two clients with the same lease want a lock. Both cancel, and a write gets no response",
    model: lockQueue({ kind: "mutex", leases: [1, 1], budget: { lock: 2, giveUp: 2, lose: 1 } }),
    worlds: 1_955,
  },
  {
    name: "lock-queue/try",
    what: "a client waits for a held lock, and cancels. Another one with the same lease tries to acquire it",
    model: lockQueue({ kind: "mutex", leases: [1, 1], isTaken: true, budget: { lock: 1, tryLock: 1, giveUp: 1 } }),
    worlds: 2_660,
  },
  {
    name: "lock-queue/two-members",
    what: "a caller asks two members for a held lock. It cancels one call, and a write gets no response",
    model: lockQueue({ kind: "service", leases: [1, 1], isTaken: true, budget: { lock: 2, giveUp: 1, lose: 1 } }),
    worlds: 14_273,
    long: true,
  },
  {
    name: "lock-queue/claim",
    what: "two clients call withLock. One cancels, and a write gets no response",
    model: lockQueue({ kind: "claim", leases: [1, 2], budget: { lock: 2, giveUp: 1, lose: 1 } }),
    worlds: 2_506,
  },
  {
    name: "lock-queue/late-notice",
    what: "two clients call withLock. One is paused for a whole TTL, and a member is stale",
    long: true,
    model: lockQueue({ kind: "claim", leases: [1, 2], budget: { lock: 2, pause: 1, stale: 1 } }),
    worlds: 86_584,
  },
  {
    name: "lock-queue/stale",
    what: "two clients call withLock for a held lock, and a member is stale",
    model: lockQueue({ kind: "claim", leases: [1, 2], isTaken: true, budget: { lock: 2, stale: 1 } }),
    worlds: 7_474,
  },
  {
    name: "lock-queue/late-grant",
    what: "a client calls withLock for a held lock. A write gets no response, another a late one, and the client is paused",
    model: lockQueue({ kind: "claim", leases: [1], isTaken: true, budget: { lock: 1, lose: 1, delay: 1, pause: 1 } }),
    worlds: 11_646,
    long: true,
  },
  {
    name: "lock-queue/mixed",
    what: "withLock and etcd's protocol want one lock. One cancels, and the history is compacted",
    model: lockQueue({ kind: ["claim", "etcd mutex"], leases: [1, 2], budget: { lock: 2, giveUp: 1, compact: 1 } }),
    worlds: 346,
  },
  {
    name: "lock-queue/election",
    what: "an Election and withLeadership campaign. One cancels, and a poll times out",
    model: lockQueue({ kind: ["election", "claim"], leases: [1, 2], budget: { lock: 2, giveUp: 1, pass: 1 } }),
    worlds: 3_961,
  },
  {
    name: "lock-queue/etcd",
    what: "two clients want a lock by etcd's protocol. One cancels, one exits, a write gets no response, and the history is compacted",
    model: lockQueue({
      kind: "etcd mutex",
      leases: [1, 2],
      budget: { lock: 2, giveUp: 1, lose: 1, kill: 1, compact: 1 },
    }),
    worlds: 6_060,
    long: true,
  },
  {
    name: "lock-queue/mixed-three",
    what: "withLock, etcd's protocol and the lock service want one lock. One cancels",
    model: lockQueue({ kind: ["claim", "etcd claim", "service"], leases: [1, 2, 3], budget: { lock: 3, giveUp: 1 } }),
    worlds: 23_219,
    long: true,
  },
  {
    name: "lock-queue/claim-partition",
    what: "two clients call withLock. One is partitioned, and a write gets no response",
    model: lockQueue({ kind: "claim", leases: [1, 2], budget: { lock: 2, lose: 1, oversleep: 1 } }),
    worlds: undefined,
  },
  {
    name: "lock-queue/three",
    what: "three clients want a lock, two of them with the same lease. One cancels, and a write gets no response",
    model: lockQueue({ kind: "mutex", leases: [1, 1, 2], budget: { lock: 3, giveUp: 1, lose: 1 } }),
    worlds: 36_428,
    long: true,
  },
  {
    name: "lock-queue/all",
    what: "two clients want a lock, and each fault happens once",
    model: lockQueue({
      kind: "mutex",
      leases: [1, 2],
      budget: { lock: 2, giveUp: 1, lose: 1, delay: 1, pass: 1, oversleep: 1, kill: 1, compact: 1 },
    }),
    worlds: 169_800,
    long: true,
  },
  {
    name: "shared-locks/semaphore",
    what: "three clients want a semaphore with two permits",
    model: sharedLocks({ clients: [["2:a"], ["2:a"], ["2:a"]], budget: {} }),
    worlds: 1_343,
  },
  {
    name: "shared-locks/faults",
    what: "two clients want a single permit. One cancels, a lease is revoked, and the history is compacted",
    model: sharedLocks({ clients: [["1:a"], ["1:a"]], budget: { giveUp: 1, revoke: 1, compact: 1 } }),
    worlds: 1_100,
  },
  {
    name: "shared-locks/one-client",
    what: "a client has a reader that waits and one that tries, and another client writes",
    model: sharedLocks({ clients: [["read:a", "try read:a"], ["write:a"]], budget: {} }),
    worlds: 2_562,
    long: true,
  },
  {
    name: "shared-locks/try-race",
    what: "a reader that only tries races with another reader and a writer",
    model: sharedLocks({ clients: [["try read:a"], ["read:a"], ["write:a"]], budget: {} }),
    worlds: 494,
  },
  {
    name: "shared-locks/try-semaphore",
    what: "three clients try a semaphore with two permits",
    model: sharedLocks({ clients: [["try 2:a"], ["try 2:a"], ["try 2:a"]], budget: {} }),
    worlds: 1_514,
  },
  {
    name: "shared-locks/weights",
    what: "three clients want two, two and one of three permits",
    model: sharedLocks({ clients: [["3x2:a"], ["3x2:a"], ["3:a"]], budget: {} }),
    worlds: 1_166,
  },
  {
    name: "shared-locks/try-weights",
    what: "a client tries two of three permits, and races with two that want one",
    model: sharedLocks({ clients: [["try 3x2:a"], ["3:a"], ["3:a"]], budget: {} }),
    worlds: 1_276,
  },
  {
    name: "shared-locks/try-beside-weights",
    what: "two clients try one of three permits, and race with one that wants two",
    model: sharedLocks({ clients: [["try 3:a"], ["try 3:a"], ["3x2:a"]], budget: {} }),
    worlds: 1_243,
  },
  {
    name: "shared-locks/disagree",
    what: "two clients disagree about the permits, and a third wants all of them",
    model: sharedLocks({ clients: [["2:a"], ["3:a"], ["write:a"]], budget: {} }),
    worlds: 702,
  },
  {
    name: "shared-locks/read-write",
    what: "two readers and a writer, which waits as on etcd",
    model: sharedLocks({ clients: [["read:a"], ["read:a"], ["write:a"]], isEtcd: true, budget: {} }),
    worlds: 990,
  },
  {
    name: "shared-locks/several-names",
    what: "three clients each want two of three names, in a cycle. One of them reads, and one cancels",
    model: sharedLocks({ clients: [["write:ab"], ["write:bc"], ["read:ca"]], budget: { giveUp: 1 } }),
    worlds: 1_881,
  },
  {
    name: "shared-locks/semaphore-revoke",
    what: "three clients want a semaphore with two permits, and a lease is revoked",
    model: sharedLocks({ clients: [["2:a"], ["2:a"], ["2:a"]], budget: { revoke: 1 } }),
    worlds: undefined,
  },
  {
    name: "shared-locks/read-write-revoke",
    what: "two readers and a writer, which waits as on etcd. A lease is revoked",
    model: sharedLocks({ clients: [["read:a"], ["read:a"], ["write:a"]], isEtcd: true, budget: { revoke: 1 } }),
    worlds: undefined,
  },
  {
    name: "shared-locks/several-names-revoke",
    what: "three clients each want two of three names, in a cycle. One of them reads, and a lease is revoked",
    model: sharedLocks({ clients: [["write:ab"], ["write:bc"], ["read:ca"]], budget: { revoke: 1 } }),
    worlds: undefined,
  },
  {
    name: "first-start/lose",
    what: "three members bootstrap a cluster, one loses its data, and a write is committed",
    model: firstStart({ founders: 3, budget: { lose: 1, write: 1 } }),
    worlds: 1_596,
  },
  {
    name: "first-start/grow",
    what: "a cluster grows from one member to two, one is killed, one loses its data, and a write is committed",
    model: firstStart({ founders: 1, joins: true, budget: { add: 1, kill: 1, lose: 1, write: 1 } }),
    worlds: 519,
  },
  {
    name: "first-start/replace",
    what: "in a cluster of four, a member loses its data, one is removed, and one is added",
    model: firstStart({ founders: 3, joins: true, isGrown: "whole", budget: { lose: 1, remove: 1, add: 1 } }),
    worlds: 1_359,
  },
  {
    name: "first-start/no-wait",
    what: "two members bootstrap a cluster, and another one joins. Members that never had data do not wait, and one loses its data",
    model: firstStart({
      founders: 2,
      joins: true,
      skipsWait: true,
      budget: { add: 1, kill: 1, lose: 1, write: 1 },
    }),
    worlds: 12_373,
  },
  {
    name: "first-start/alone",
    what: "the three initial members of a cluster of four have lost their data, and restart",
    model: firstStart({ founders: 3, joins: true, isGrown: "alone", budget: {} }),
    worlds: 4_112,
  },
  {
    name: "first-start/cut",
    what: "three members bootstrap a cluster. One is killed, one loses its data, a connection breaks, and a write is committed",
    model: firstStart({ founders: 3, budget: { kill: 1, lose: 1, cut: 1, write: 1 } }),
    worlds: 26_651,
    long: true,
  },
  {
    name: "first-start/all",
    what: "in a cluster of four, one is killed, one loses its data, one is removed, one is added, and a write is committed",
    model: firstStart({
      founders: 3,
      joins: true,
      isGrown: "whole",
      budget: { kill: 1, lose: 1, write: 1, remove: 1, add: 1 },
    }),
    worlds: 110_198,
    long: true,
  },
  {
    name: "autopilot/list",
    what: "three listed replicas start. One restarts, one loses its disk",
    model: startup({ replicas: 3, budget: { restart: 1, wipe: 1 } }),
    worlds: 3_633,
  },
  {
    name: "autopilot/list-moves",
    what: "the only voter of three listed replicas is swapped, and a disk is lost",
    model: startup({ replicas: 3, voter: 2, budget: { move: 1, wipe: 1 } }),
    worlds: 838,
  },
  {
    name: "autopilot/list-unlisted",
    what: "two listed replicas and an unlisted one. The voter may be swapped, and two disks are lost",
    model: startup({ replicas: 3, listed: 2, voter: 0, budget: { move: 1, wipe: 2 } }),
    worlds: 5_161,
  },
  {
    name: "autopilot/first-generation",
    what: "two replicas start with an empty target. One crashes, and one loses its disk",
    model: generations({ start: "empty", budget: { write: 1, backup: 1, crash: 1, wipe: 1 } }),
    worlds: 4_626,
  },
  {
    name: "autopilot/seal",
    what: "a seal, with a backup and a copy before or after it. A replica crashes, and one loses its disk",
    model: generations({ start: "running", budget: { write: 1, seal: 1, backup: 1, copy: 1, crash: 1, wipe: 1 } }),
    worlds: 120_109,
    long: true,
  },
  {
    name: "autopilot/two-seals",
    what: "two generations are sealed, and a replica crashes",
    model: generations({ start: "running", budget: { write: 1, seal: 2, crash: 1 } }),
    worlds: 44_011,
    long: true,
  },
  {
    name: "autopilot/in-place",
    what: "two sealed disks start. One wins, and the other joins in place. A replica crashes at any step",
    model: generations({ start: "sealed", budget: { write: 1, crash: 1 } }),
    worlds: 830,
  },
  {
    name: "autopilot/late-claim",
    what: "two sealed disks start. A claim gets no response, and may arrive late. A replica crashes",
    model: generations({ start: "sealed", budget: { write: 1, timeout: 1, crash: 1 } }),
    worlds: 3_588,
  },
  {
    name: "autopilot/rival",
    what: "a sealed disk, and a rival on an empty one. A replica crashes",
    model: generations({ start: "sealed", budget: { write: 1, wipe: 1, crash: 1 } }),
    worlds: 2_766,
  },
  {
    name: "autopilot/old-disk",
    what: "a sealed disk returns after the next generation has begun, or has been sealed too",
    model: generations({ start: "sealed", budget: { write: 1, seal: 1 } }),
    worlds: 5_337,
  },
  {
    name: "autopilot/expired-markers",
    what: "the markers expire, before or after a sealed disk returns",
    model: generations({ start: "sealed", budget: { write: 1, backup: 1, expire: 2 } }),
    worlds: 3_446,
  },
  {
    name: "autopilot/expired-after-recovery",
    what: "the markers expire, and the voter from before a recovery returns",
    model: generations({ start: "running", budget: { backup: 1, recover: 1, expire: 2 } }),
    worlds: 1_193,
  },
  {
    name: "autopilot/copied-directory",
    what: "a sealed directory is copied, also with a claim that was never sent. A replica crashes",
    model: generations({ start: "sealed", budget: { write: 1, clone: 1, crash: 1 } }),
    worlds: 3_036,
  },
  {
    name: "autopilot/other-token",
    what: "a replica with another cluster token has an empty disk, or a copy of the sealed one",
    model: generations({ start: "running", hasPreview: true, budget: { write: 1, seal: 1, clone: 1, crash: 1 } }),
    worlds: 1_334,
  },
  {
    name: "autopilot/recover",
    what: "a recovery at any moment, also beside a seal and the old voter. A replica crashes",
    model: generations({ start: "running", budget: { write: 1, seal: 1, recover: 1, crash: 1 } }),
    worlds: 37_376,
    long: true,
  },
  {
    name: "autopilot/newest",
    what: "a recovery chooses among a backup, a copy and the old voter",
    model: generations({ start: "running", budget: { write: 1, backup: 1, copy: 1, recover: 1 } }),
    worlds: 1_952,
  },
  {
    name: "autopilot/two-recoveries",
    what: "two recoveries, while the clock is stuck. A replica loses its disk",
    model: generations({ start: "running", clock: "stuck", budget: { write: 2, recover: 2, wipe: 1 } }),
    worlds: 15_369,
  },
  {
    name: "autopilot/go-back",
    what: "a leader goes back in time while it serves, beside a rival. A replica crashes at any step",
    model: generations({ start: "running", budget: { write: 1, backup: 1, back: 1, crash: 1 } }),
    worlds: 5_417,
  },
  {
    name: "autopilot/go-back-late-claim",
    what: "a leader goes back in time. Its claim gets no response, and may arrive late",
    model: generations({ start: "running", budget: { write: 1, backup: 1, back: 1, timeout: 1 } }),
    worlds: 5_196,
  },
  {
    name: "autopilot/go-back-overtaken",
    what: "a leader goes back in time, and its writes overtake the clock meanwhile",
    model: generations({ start: "running", clock: "slow", budget: { write: 3, backup: 1, back: 1 } }),
    worlds: 5_947,
  },
  {
    name: "autopilot/restored-disk",
    what: "the disk of a single voter is restored, also during an outage of the target. It crashes, and reboots",
    model: restored({
      voters: "one",
      hasTarget: true,
      budget: { write: 1, backup: 2, restore: 1, crash: 1, reboot: 1, outage: 1 },
    }),
    worlds: 9_456,
  },
  {
    name: "autopilot/restored-voters",
    what: "two or three voters are restored, also during an outage of the target. One reboots, and one gives up waiting",
    model: restored({
      voters: "three",
      hasTarget: true,
      budget: { write: 1, backup: 1, restore: 1, reboot: 1, outage: 1, timeout: 1 },
    }),
    worlds: 62_142,
    long: true,
  },
  {
    name: "autopilot/restored-without-target",
    what: "two or three voters without a target are restored, and two crash",
    model: restored({ voters: "three", hasTarget: false, budget: { write: 1, restore: 1, crash: 2 } }),
    worlds: 3_684,
  },
  {
    name: "autopilot/copy",
    what: "a copy of a running voter starts. There are two crashes and a reboot, of either one",
    model: restored({ voters: "copy", hasTarget: true, budget: { crash: 2, reboot: 1 } }),
    worlds: 12_609,
  },
  {
    name: "autopilot/copy-failed-claim",
    what: "the same, and the creation of a claim fails before or after its effect",
    model: restored({
      voters: "copy",
      hasTarget: true,
      budget: { crash: 2, reboot: 1, failure: 1 },
    }),
    worlds: 66_772,
    long: true,
  },
  {
    name: "autopilot/generations",
    what: "two seals and two recoveries, with a backup, a copy, a crash and a lost disk",
    model: generations({
      start: "running",
      budget: { write: 2, seal: 2, backup: 1, copy: 1, recover: 2, crash: 1, wipe: 1 },
    }),
    worlds: undefined,
  },
  {
    name: "autopilot/gone",
    what: "a recovery beside a voter that moves, stops, loses its disk or is cut off. Discovery may fail",
    model: superseded({ swap: 1, seal: 1, backup: 1, cut: 1, wipe: 1, stale: 1, recover: 1 }),
    worlds: 1_536,
  },
  {
    name: "autopilot/wrong-gone",
    what: "a wrong `gone` leaves an old voter, which writes, and then learns of that. A second recovery follows",
    model: superseded({ write: 2, copy: 1, backup: 1, cut: 1, recover: 2, lie: 1 }),
    worlds: 1_460,
  },
  {
    name: "autopilot/swap",
    what: "three voters and a spare. One is cut off, and a step is applied late",
    model: membership({ voters: 3, spares: 1, budget: { cut: 1, park: 1 } }),
    worlds: 264,
  },
  {
    name: "autopilot/replace",
    what: "three voters. Two restart with empty disks, and a step is applied late",
    model: membership({ voters: 3, spares: 0, budget: { wipe: 2, park: 1 } }),
    worlds: 2_048,
  },
  {
    name: "autopilot/new-address",
    what: "three voters. Two restart with empty disks at new addresses",
    model: membership({ voters: 3, spares: 0, budget: { move: 2 } }),
    worlds: 332,
  },
  {
    name: "autopilot/grow",
    what: "one voter and two spares. One crashes, one gets SIGTERM, and one starts again",
    model: membership({ voters: 1, spares: 2, budget: { crash: 1, sigterm: 1, start: 1 } }),
    worlds: 5_972,
    long: true,
  },
  {
    name: "autopilot/shutdown",
    what: "three voters and a spare all get SIGTERM, at any times",
    model: membership({ voters: 3, spares: 1, budget: { sigterm: 4 } }),
    worlds: 21_412,
    long: true,
  },
  {
    name: "autopilot/surplus",
    what: "four voters, where three are wanted. Two get SIGTERM, and a step is applied late",
    model: membership({ voters: 4, spares: 0, budget: { sigterm: 2, park: 1 } }),
    worlds: 3_118,
  },
  {
    name: "autopilot/shrink",
    what: "three voters without a spare get SIGTERM, and one starts again",
    model: membership({ voters: 3, spares: 0, budget: { sigterm: 3, start: 1 } }),
    worlds: 10_060,
    long: true,
  },
  {
    name: "autopilot/shrink-standby",
    what: "three voters and a standby. Any three get SIGTERM",
    model: membership({ voters: 3, standbys: 1, spares: 0, budget: { sigterm: 3 } }),
    worlds: 4_896,
  },
  {
    name: "autopilot/shrink-late",
    what: "three voters without a spare get SIGTERM, one starts again, and a step is applied late",
    model: membership({ voters: 3, spares: 0, budget: { sigterm: 3, start: 1, park: 1 } }),
    worlds: 65_470,
    long: true,
  },
  {
    name: "autopilot/shrink-standbys",
    what: "three voters and two standbys. Any four get SIGTERM",
    model: membership({ voters: 3, standbys: 2, spares: 0, budget: { sigterm: 4 } }),
    worlds: 57_370,
    long: true,
  },
  {
    name: "autopilot/shrink-crash",
    what: "three voters and a standby. Two get SIGTERM, one crashes, and one starts again",
    model: membership({ voters: 3, standbys: 1, spares: 0, budget: { sigterm: 2, crash: 1, start: 1 } }),
    worlds: 42_739,
    long: true,
  },
  {
    name: "autopilot/shrink-cut",
    what: "three voters. Two get SIGTERM, one is cut off, and a step is applied late",
    model: membership({ voters: 3, spares: 0, budget: { sigterm: 2, cut: 1, park: 1 } }),
    worlds: 29_893,
    long: true,
  },
  {
    name: "autopilot/listed",
    what: "three listed voters and a standby. Three get SIGTERM",
    model: membership({ voters: 3, standbys: 1, spares: 0, isListed: true, budget: { sigterm: 3 } }),
    worlds: 1_424,
  },
  {
    name: "autopilot/repair",
    what: "three voters, a standby and a spare. One crashes, and the disk of one hangs",
    model: membership({ voters: 3, standbys: 1, spares: 1, budget: { crash: 1, hang: 1 } }),
    worlds: 2_539,
  },
  {
    name: "autopilot/crash-loop",
    what: "three voters, a standby and a spare. Two keep crashing",
    model: membership({ voters: 3, standbys: 1, spares: 1, budget: { loop: 2 } }),
    worlds: 4_023,
    long: true,
  },
  {
    name: "autopilot/limp",
    what: "three voters and a spare. One limps, and one crashes",
    model: membership({ voters: 3, spares: 1, skipsStabilization: true, budget: { limp: 1, crash: 1 } }),
    worlds: 562,
  },
  {
    name: "autopilot/limp-standby",
    what: "three voters and a standby. Two limp, and one gets SIGTERM",
    model: membership({ voters: 3, standbys: 1, spares: 0, budget: { limp: 2, sigterm: 1 } }),
    worlds: 5_190,
    long: true,
  },
  {
    name: "autopilot/limp-zones",
    what: "three voters in three zones, and a spare in one of these. One limps, and recovers",
    model: membership({ voters: 3, spares: 1, zones: "xyzx", budget: { limp: 1, heal: 1 } }),
    worlds: 172,
  },
  {
    name: "autopilot/zones",
    what: "three voters in one zone, and spares in three zones. One crashes",
    model: membership({ voters: 3, spares: 3, zones: "xxxxyz", budget: { crash: 1 } }),
    worlds: 508,
  },
  {
    name: "autopilot/no-better-standby",
    what: "three voters and a standby, in two zones. Two keep crashing",
    model: membership({ voters: 3, standbys: 1, spares: 0, zones: "xxyy", budget: { loop: 2 } }),
    worlds: 246,
  },
  {
    name: "autopilot/zones-standbys",
    what: "three voters in two zones, a standby, and two spares. One gets SIGTERM",
    model: membership({ voters: 3, standbys: 1, spares: 2, zones: "xxyxzy", budget: { sigterm: 1 } }),
    worlds: 4_985,
    long: true,
  },
  {
    name: "autopilot/deploy",
    what: "Kubernetes' default rollout of three replicas",
    model: membership({ voters: 3, spares: 0, fresh: 3, deploy: { surge: 1, unavailable: 0 }, budget: {} }),
    worlds: 2_434,
  },
  {
    name: "autopilot/deploy-no-surge",
    what: "a rolling deploy of three replicas, each before its successor starts",
    model: membership({ voters: 3, spares: 0, fresh: 3, deploy: { surge: 0, unavailable: 1 }, budget: {} }),
    worlds: 4_698,
    long: true,
  },
  {
    name: "autopilot/deploy-two",
    what: "Kubernetes' default rollout of two replicas, of which one votes",
    model: membership({ voters: 1, spares: 1, fresh: 2, deploy: { surge: 1, unavailable: 0 }, budget: {} }),
    worlds: 1_030,
  },
  {
    name: "autopilot/deploy-four",
    what: "Kubernetes' default rollout of four replicas, the oldest first",
    model: membership({
      voters: 3,
      spares: 1,
      fresh: 4,
      deploy: { surge: 1, unavailable: 1, isInOrder: true },
      budget: {},
    }),
    worlds: 88_946,
    long: true,
  },
  {
    name: "autopilot/deploy-eager",
    what: "three new replicas start beside three voters, and the last voter goes when two of them are ready",
    model: membership({
      voters: 3,
      spares: 0,
      fresh: 3,
      deploy: { surge: 3, unavailable: 1, isInOrder: true },
      budget: {},
    }),
    worlds: 31_268,
    long: true,
  },
  {
    name: "autopilot/blue-green",
    what: "three new replicas start beside three voters, which may all get SIGTERM at once",
    model: membership({ voters: 3, spares: 0, fresh: 3, deploy: { surge: 3, unavailable: 0 }, budget: {} }),
    worlds: 37_640,
    long: true,
  },
  {
    name: "autopilot/replace-and-close",
    what: "three voters and a spare. One loses its disk, and one gets SIGTERM",
    model: membership({ voters: 3, spares: 1, budget: { wipe: 1, sigterm: 1 } }),
    worlds: 3_647,
    long: true,
  },
  {
    name: "autopilot/all",
    what: "three voters. One crashes, one loses its disk, one gets SIGTERM, and one starts again",
    model: membership({ voters: 3, spares: 0, budget: { crash: 1, wipe: 1, sigterm: 1, start: 1 } }),
    worlds: 16_101,
    long: true,
  },
  {
    name: "autopilot/request",
    what: "a request to recover, a survivor and an empty replica. A put arrives late, and the sender is killed",
    model: requests({ replicas: ["survivor", "empty"], options: {}, budget: { kill: 1, timeout: 1 } }),
    worlds: 159_824,
    long: true,
  },
  {
    name: "autopilot/request-alive",
    what: "the same faults and a restart, with a live leader and a survivor that does not reach it",
    model: requests({ replicas: ["leader", "survivor"], options: {}, budget: { kill: 1, timeout: 1, crash: 1 } }),
    worlds: 28_772,
  },
  {
    name: "autopilot/request-go-back",
    what: "a request to go back, a live leader, and a survivor that does not reach it. The sender pauses, or is killed",
    model: requests({ replicas: ["leader", "survivor"], options: { to: "1" }, budget: { kill: 1, pause: 2 } }),
    worlds: 18_976,
  },
  {
    name: "autopilot/request-superseded",
    what: "a request to recover, a superseded leader, and an empty replica",
    model: requests({ replicas: ["old leader", "empty"], options: {}, budget: { kill: 1 } }),
    worlds: 15_787,
  },
];

export function caseOf(name: string): Case {
  const found = CASES.find((one) => one.name === name);
  if (found === undefined)
    throw new Error(`unknown case "${name}". Choose from: ${CASES.map((one) => one.name).join(", ")}`);
  return found;
}
