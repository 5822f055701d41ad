import type { Edit } from "../../support/mutate.ts";
import { CRASHES, LEASE, LEASES_QUIET, type Mutant, PARTED, recovered, sim } from "../mutant.ts";

const LEASES = sim(10, { seconds: 25, workload: "leases", faults: PARTED });
const LEASES_CRASH = sim(8, { seconds: 25, workload: "leases", faults: CRASHES });

const UNIT = "test/unit/server/lease-expiry.test.ts";
const SIMULATED = "test/robustness/simulation/ttl-handovers.test.ts";
/** Breaks a rule for keys with a `ttl` at a handover. */
const handover = (id: string, what: string, edit: Edit, file: string, name: string): Mutant => ({
  id: `l-handover-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file, name },
});

export const LEASE_MUTANTS: readonly Mutant[] = [
  {
    id: "l-short-renewal",
    what: "a renewal gives less than the TTL",
    edits: [{ in: "Expiry.renew", find: "lease.grantedTtl * 1000", replace: "lease.grantedTtl * 600" }],
    probe: LEASES_QUIET,
  },
  {
    id: "l-short-inheritance",
    what: "a new leader gives the leases it finds only a part of their TTL",
    edits: [{ in: "Expiry.deadlineOf", find: "lease.grantedTtl * 1000", replace: "lease.grantedTtl * 300 - 1000" }],
    probe: LEASES,
  },
  {
    id: "l-stale-handle",
    what: "the handle of a revoked lease shows the next lease in its slot",
    edits: [{ in: "Lease.exists", find: "=== this.serial", replace: "!== NO_SERIAL" }],
    probe: { kind: "rule", file: "test/unit/lease/lessor.test.ts", name: "notices the revoke of its lease" },
  },
  {
    id: "l-stale-timer",
    what: "the next lease in a slot inherits the pending revoke of the last one",
    edits: [{ in: "Expiry.revoked", find: "this.#revoking.delete(slot);", replace: "" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "makes keep-alives wait until it is applied" },
  },
  {
    id: "l-attachments-lost",
    catalogue: ["B50"],
    what: "a restarted member has forgotten which keys belong to which lease",
    edits: [{ in: "LessorLoader.finishInSlices", find: "this.#attach(block, ids);", replace: "" }],
    probe: LEASES_CRASH,
  },
  {
    id: "l-renewed-too-late",
    what: "a keep-alive renews a lease whose revoke is already proposed",
    edits: [{ in: "Expiry.renew", find: 'return "revoking";', replace: "this.revokeRejected(lease, now);" }],
    probe: LEASE,
  },
  {
    id: "l-checkpoint-stays",
    what: "a new leader counts from a checkpoint that is older than the last renewal",
    edits: [{ in: "Expiry.#isCheckpointInFlight", find: "this.#checkpointing?.has(id) === true", replace: "false" }],
    probe: LEASE,
  },
  {
    id: "l-clock-charges-renewal",
    what: "a renewal between two entries leaves the checkpoint, which the lease clock then shortens",
    edits: [{ in: "Expiry.renew", find: "lease.expiresAt !== NO_CHECKPOINT", replace: "false" }],
    probe: { kind: "small", cases: ["leases/clock-holder"] },
  },
  {
    id: "l-inherits-checkpoint",
    what: "a lease gets the checkpoint of an earlier lease with its id",
    edits: [{ in: "Lessor.checkpoint", find: "this.lookupGrant(grant)", replace: "this.lookup(grant.id)" }],
    probe: { kind: "small", cases: ["leases/grant-again-election"] },
  },
  {
    id: "l-serial-wraps-to-none",
    what: "a lease gets the serial number of a free slot",
    edits: [{ in: "Lessor.grant", find: "serialAfter(this.#lastSerial)", replace: "(this.#lastSerial + 1) >>> 0" }],
    probe: { kind: "rule", file: "test/unit/lease/lessor.test.ts", name: "serial numbers wrap" },
  },
  {
    id: "l-negative-ttl",
    what: "a lease that a keep-alive still renews reports a negative TTL",
    edits: [{ in: "Expiry.timeToLive", find: "Math.max(0,", replace: "Math.max(-Infinity," }],
    probe: { kind: "rule", file: "test/unit/server/lease-expiry.test.ts", name: "an overdue lease has a TTL of 0" },
  },
  {
    id: "l-clock-adds-up",
    what: "the times of entries add up, so the same time is charged twice",
    edits: [{ in: "Lessor.advanceClock", find: "this.#clock = clock;", replace: "this.#clock += clock;" }],
    probe: { kind: "small", cases: ["leases/clock-pause"] },
  },
  {
    id: "l-clock-entries-queue",
    what: "entries queue up in a pause, and a renewal overlooks the checkpoints of the first",
    edits: [{ in: "Expiry.checkpointsDue", find: "this.#checkpointing !== undefined", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "wait for the entry in flight" },
  },
  {
    id: "l-clock-first-entry",
    what: "the first entry of a new leader charges an interval more than it has led",
    edits: [
      {
        in: "Expiry.checkpointsDue",
        find: "this.clockAt(at)",
        replace: "this.clockAt(at + this.#checkpointIntervalMs)",
      },
    ],
    probe: { kind: "small", cases: ["leases/clock-leaders"] },
  },
  {
    id: "l-clock-lazy-timer",
    what: "a timer that starts late is charged for the time since the election twice",
    edits: [{ in: "Expiry.deadlineOf", find: "this.#promotedClock", replace: "this.#lessor.clock" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "is not charged twice" },
  },
  {
    id: "l-clock-rounds-up",
    what: "the lease clock is ahead of the time that has passed",
    edits: [{ in: "Expiry.clockAt", find: "Math.floor", replace: "Math.ceil" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "round the lease clock down" },
  },
  {
    id: "l-stop-any-lease",
    what: "a stop counts for a record of initializeOnce",
    edits: [{ in: "LeaseExpirer.#timeUsed", find: "!isDedicatedToOnlyKey(store, lease)", replace: "false" }],
    probe: { kind: "rule", file: "test/robustness/simulation/ttl-stops.test.ts", name: "a clean stop counts" },
  },
  {
    id: "l-stop-newer-lease",
    what: "a stop counts for a key that is newer than the timestamp",
    edits: [{ in: "LeaseExpirer.#timeUsed", find: "found ?? UNKNOWN", replace: "found ?? last" }],
    probe: { kind: "rule", file: "test/robustness/simulation/ttl-stops.test.ts", name: "a crash counts too" },
  },
  {
    id: "l-stop-one-clock",
    what: "one voter's measure counts without a quorum",
    edits: [{ in: "TimestampAge.agreed", find: 'vote(age) === "won"', replace: "age > 0" }],
    probe: { kind: "rule", file: "test/robustness/simulation/ttl-clocks.test.ts", name: "is ahead at a boot" },
  },
  {
    id: "l-stop-measure-stays",
    what: "a measure from a wrong clock outlasts the next timestamp",
    edits: [{ in: "TimestampAge.#measure", find: "isCurrent || ", replace: "" }],
    probe: { kind: "rule", file: "test/robustness/simulation/ttl-clocks.test.ts", name: "one after the other" },
  },
  {
    id: "l-stop-step",
    what: "a member does not notice a step of its wall clock",
    edits: [{ in: "TimestampAge.#saveIfChanged", find: "Math.abs(next.at - this.#saved.at)", replace: "0" }],
    probe: { kind: "rule", file: "test/robustness/simulation/ttl-stops.test.ts", name: "a step of the wall clocks" },
  },
  {
    id: "l-stop-renewal",
    what: "a renewal needs no timestamp",
    edits: [{ in: "LeaseExpirer.renew", find: "isCovered ? ", replace: "true ? " }],
    probe: { kind: "small", cases: ["leases/handover-renew"] },
  },
  {
    id: "l-stop-second-key",
    what: "a lease keeps its start, although it was renewed while it had a second key",
    edits: [{ in: "TtlClock.forget", find: "this.#setStart(lease, UNKNOWN);", replace: "" }],
    probe: { kind: "rule", file: UNIT, name: "starts again when it is the only one again" },
  },
  {
    id: "l-stop-renewal-backup",
    what: "the backups lack a renewal",
    edits: [{ in: "StateMachine.#noteChange", find: " || isRenewal(command)", replace: "" }],
    probe: { kind: "rule", file: "test/robustness/simulation/ttl-stops.test.ts", name: "a recovery counts the age" },
  },
  {
    id: "l-recovery-age",
    what: "a recovery forgets the time between the last timestamp and the backup",
    edits: [{ in: "TimestampStore.continueCopy", find: "Math.min(first.time, carried!.time)", replace: "first.time" }],
    probe: {
      kind: "rule",
      file: "test/robustness/simulation/ttl-stops.test.ts",
      name: "counts from the last timestamp",
    },
  },
  {
    id: "l-recovery-newer-key",
    what: "after a recovery, a key that is newer than the last timestamp ends early",
    edits: [{ in: "TimestampStore.continueCopy", find: "first.time - since", replace: "0" }],
    probe: {
      kind: "rule",
      file: "test/robustness/simulation/ttl-stops.test.ts",
      name: "counts from the last timestamp",
    },
  },
  {
    id: "l-ready-while-holding",
    what: "a spare is ready while the voters hold its calls",
    edits: [{ in: "ownViewOf", find: "leader === member.id && member.awaitsExpiry", replace: "false" }],
    probe: { kind: "rule", file: "test/robustness/simulation/ttl-stops.test.ts", name: "none is ready before" },
  },
  {
    id: "l-stop-first-request",
    what: "a replica serves a key that has expired during a crash",
    edits: [{ in: "ExpiryDelay.delays", find: "SEES_KEYS.has(request.kind)", replace: "false" }],
    probe: { kind: "rule", file: "test/robustness/simulation/ttl-clocks.test.ts", name: "on any member" },
  },
  {
    id: "l-stop-held-permissions",
    what: "a held read is served by the permissions from before the member has caught up",
    edits: [{ in: "Dispatcher.#runAfter", find: "caller, permissions);", replace: "caller);" }],
    probe: { kind: "rule", file: "test/robustness/simulation/ttl-clocks.test.ts", name: "permissions of a held read" },
  },
  {
    id: "l-stop-sealed-retries",
    what: "a sealed leader retries its timestamp for ever",
    edits: [{ in: "LeaseExpirer.scheduleTimestamp", find: "this.#hasEnded", replace: "false" }],
    probe: { kind: "rule", file: "test/robustness/simulation/ttl-stops.test.ts", name: "does not fill its log" },
  },
  {
    id: "l-stop-forgotten",
    what: "the next leader forgets the stop",
    edits: [{ in: "Expiry.deadlineOf", find: "leftMs > 0", replace: "false" }],
    probe: { kind: "rule", file: UNIT, name: "keeps a stop over the next election" },
  },
  {
    id: "l-stop-older-leader",
    what: "a timestamp outlasts a leader of an earlier release",
    edits: [{ in: "TimestampStore.beginTerm", find: "isCovered && ", replace: "" }],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/timestamp.test.ts",
      name: "before a leader of an earlier release",
    },
  },
  {
    id: "l-stop-older-member",
    what: "a timestamp outlasts a later one that was skipped",
    edits: [{ in: "TimestampStore.#carriedOver", find: " && last.leaseClock === this.#lessor.clock", replace: "" }],
    probe: { kind: "rule", file: "test/unit/state-machine/timestamp.test.ts", name: "has skipped a later one" },
  },
  {
    id: "l-clock-no-minimum",
    what: "a new leader gives a lease less than five minutes",
    edits: [{ in: "Expiry.#withFloor", find: "isDedicated(lease)", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "gets five minutes" },
  },
  {
    id: "l-clock-never-idle",
    what: "the lease clock advances although no lease has a checkpoint",
    edits: [{ in: "Expiry.#isClockDue", find: ".expiresAt !== NO_CHECKPOINT", replace: ".exists" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "leave the store idle" },
  },
  {
    id: "l-nobody-counts",
    what: "a new leader starts no timer for the leases that it finds",
    edits: [{ in: "Expiry.adopt", find: "this.deadlineOf(lease)", replace: "void lease" }],
    probe: LEASE,
  },
  {
    id: "l-handover-overlooked",
    what: "a renewal overlooks an extra checkpoint that is in flight",
    edits: [{ in: "Expiry.#isCheckpointInFlight", find: "ids.has(id)", replace: "false" }],
    probe: { kind: "rule", file: UNIT, name: "but not one with an unknown outcome" },
  },
  {
    id: "l-handover-high-floor",
    what: "a new leader gives a record of initializeOnce five minutes, whatever it has left",
    edits: [{ in: "Expiry.#withFloor", find: "isDedicated(lease)", replace: "false" }],
    probe: { kind: "rule", file: UNIT, name: "counts for a record of initializeOnce" },
  },
  handover(
    "rounds-down",
    "a checkpoint is before the deadline",
    { in: "Expiry.#checkpointOf", find: "Math.ceil", replace: "Math.floor" },
    UNIT,
    "has the time that the lease has left, rounded up",
  ),
  handover(
    "overdue",
    "an overdue key gets its whole ttl again",
    { in: "Expiry.#checkpointOf", find: "Math.max(1,", replace: "Math.max(0," },
    UNIT,
    "does not give an overdue lease its whole TTL again",
  ),
  handover(
    "shared-lease",
    "a lease with a second key counts as dedicated",
    { in: "isDedicatedToOnlyKey", find: "lease.keyCount !== 1", replace: "lease.keyCount === 0" },
    UNIT,
    "whose lease has a second key loses no time",
  ),
  handover(
    "unknown-outcome",
    "a renewal passes a checkpoint that may still be committed",
    { in: "LeaseExpirer.#proposeExtraEntry", find: "!isRejected(error)", replace: "false" },
    UNIT,
    "but not one with an unknown outcome",
  ),
  handover(
    "swap",
    "a leader that removes itself prepares no handover",
    { in: "Executor.#decide", find: "({ isLeader }) => isLeader", replace: "() => false" },
    SIMULATED,
    "after the only voter was swapped",
  ),
  handover(
    "slow-leader",
    "a slow leader waits for its checkpoints",
    { in: "RaftHost.prepareLeadershipHandover", find: "detector.isSlow(this.id)", replace: "false" },
    SIMULATED,
    "does not delay a leader whose disk is slow",
  ),
  handover(
    "without-quorum",
    "a leader waits for checkpoints that no quorum can commit",
    { in: "RaftHost.prepareLeadershipHandover", find: "!this.#mayCommit()", replace: "false" },
    SIMULATED,
    "all members close together",
  ),
  handover(
    "drains-own-proposals",
    "a member without a quorum waits for its own proposals",
    { in: "RaftHost.drain", find: "proposals.own.count", replace: "0" },
    SIMULATED,
    "all members close together",
  ),
  handover(
    "drops-client-writes",
    "a member without a quorum does not wait for the writes of clients",
    { in: "RaftHost.drain", find: "proposals.own.count", replace: "proposals.count" },
    SIMULATED,
    "still gives a client's write",
  ),
  recovered(
    "forgets-old-leases",
    "a lease from before a recovery can be renewed again after a restart",
    {
      in: "LessorLoader.lease",
      find: "addUnlinked(id), record);",
      replace: "addUnlinked(id), { ...record, isRenewable: true });",
    },
    "stays lost over a clean restart",
  ),
];
