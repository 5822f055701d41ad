/**
 * Applies each command to the state machine. This must be deterministic, so there is no clock and no randomness here. A
 * rejected command throws before anything has changed.
 */
import { StoreError } from "../base/errors.ts";
import { type ClusterId, type LeaseId, type LogIndex, revision, type Term } from "../base/ids.ts";
import type { ResultLimit } from "../kv/result-limit.ts";
import type { Store } from "../kv/store.ts";
import { type Budget, type Slices, sortInSlices } from "../kv/time-slicing.ts";
import { precheckPut, runDeleteRange, runPut, runTxn } from "../kv/txn.ts";
import type { Lessor } from "../lease/lessor.ts";
import { timestampIn } from "../lease/timestamp.ts";
import { ANONYMOUS, SYSTEM_USER } from "../protocol/identity.ts";
import type { Member } from "../protocol/key-value.ts";
import { endsWithLease } from "../protocol/lock-keys.ts";
import { addedBy } from "../protocol/request-table.ts";
import type { DeleteRangeRequest } from "../protocol/requests.ts";
import type { LeaseListResult, OpResult, Result } from "../protocol/responses.ts";
import type { AlarmStore } from "./alarms.ts";
import type { Users } from "./auth-store.ts";
import type { ClientSessions } from "./client-sessions.ts";
import type {
  ClientExpireCommand,
  Envelope,
  FoundCommand,
  FoundRecovery,
  LeaseCheckpointCommand,
  LeaseExpireCommand,
  LeaseRevokeCommand,
  TxnCommand,
} from "./command.ts";
import { LOCK_TIMER, lockDelayLease } from "./lock-delay.ts";
import type { MemberStore } from "./members.ts";
import { CommandLeases, hasNoHolder, revokeDedicated, revokeIfDedicated } from "./put-leases.ts";
import type { Generation } from "./records.ts";
import type { TimestampStore } from "./timestamp.ts";

export interface ApplyContext {
  readonly store: Store;
  readonly members: MemberStore;
  readonly alarms: AlarmStore;
  readonly lessor: Lessor;
  readonly timestamps: TimestampStore;
  readonly clientSessions: ClientSessions;
  readonly users: Users;
  readonly bootstrap: (id: ClusterId, initialMembers: readonly Member[]) => void;
  readonly setClusterId: (id: ClusterId) => void;
  readonly generation: () => Generation;
  readonly setGeneration: (generation: Generation) => void;
  readonly counts: OperationCounts;
}

/** Counted since this process opened the state. */
export interface OperationCounts {
  puts: number;
  deletes: number;
  txns: number;
  ranges: number;
  leasesGranted: number;
  leasesRevoked: number;
  leasesExpired: number;
}

/**
 * Starts a command. Long commands return time slices, and all others finish at once. If the result exceeds `resultLimit`, a
 * put omits it. A delete or a transaction is applied, and then throws `RESULT_TOO_LARGE`.
 */
export function startCommand(
  context: ApplyContext,
  envelope: Envelope,
  index: LogIndex,
  term: Term,
  resultLimit: ResultLimit,
  budget: Budget,
): { readonly result: Result } | { readonly slices: Slices<Result> } {
  const { store, members, alarms, counts } = context;
  const { command, user } = envelope;
  // As in etcd, this check comes before those of the command (etcd-semantics 0.1).
  if (alarms.noSpace && addedBy(command) > 0) throw new StoreError("NO_SPACE");
  switch (command.kind) {
    case "put": {
      const leases = new CommandLeases(context, envelope);
      precheckPut(store, command, store.revision, leases);
      store.beginWrite();
      const result = runPut(store, command, leases, resultLimit);
      const emptied = context.lessor.takeEmptied();
      if (emptied !== undefined) for (const one of emptied) revokeIfDedicated(context, one);
      store.endWrite();
      counts.puts += 1;
      return { result };
    }
    case "deleteRange":
      return { slices: applyDeleteRange(context, command, budget, resultLimit) };
    case "txn":
      return { slices: applyTxn(context, command, new CommandLeases(context, envelope), budget, resultLimit) };
    case "compact":
      store.compact(command.revision);
      return { result: { kind: "compact", revision: revision(store.revision) } };
    case "leaseGrant": {
      const { id, grantedTtl } = context.lessor.grant(command.id, command.ttl, user);
      counts.leasesGranted += 1;
      return { result: { kind: "leaseGrant", revision: store.revision, id, ttl: grantedTtl } };
    }
    case "leaseRevoke":
    case "leaseExpire":
      return { slices: applyLeaseRevoke(context, command, term, budget) };
    case "leaseCheckpoint":
      return { result: applyLeaseCheckpoint(context, command, term) };
    case "alarm": {
      // The member was removed after it had proposed this, so its alarm would never be cleared.
      const isRemoved = command.action === "activate" && members.removed.has(command.member);
      return { result: { kind: "alarm", alarms: isRemoved ? [] : alarms.apply(command) } };
    }
    case "clientRegister": {
      const { id: clientId = index } = command;
      context.clientSessions.register(index, user, clientId);
      return { result: { kind: "register", clientId } };
    }
    case "clusterBootstrap":
      context.bootstrap(command.id, command.members ?? []);
      return { result: { kind: "members", members: members.list() } };
    case "clusterSeal": {
      // The only member has no rival, so it may change its target.
      const markerTime = members.list().length > 1 ? command.markerTime : 0;
      context.setGeneration({ ...context.generation(), isSealed: true, markerTime });
      return { result: { kind: "members", members: members.list() } };
    }
    case "clusterTarget":
      context.setGeneration({ ...context.generation(), targetId: command.targetId });
      return { result: { kind: "members", members: members.list() } };
    case "clusterRolledBack":
      context.setGeneration({ ...context.generation(), rolledBackTo: command.revision });
      return { result: { kind: "members", members: members.list() } };
    case "clusterFound":
      return { slices: applyFound(context, command, term, budget) };
    case "clientExpire":
      applyClientExpire(context, command, term);
      return { result: { kind: "members", members: members.list() } };
    case "memberAdd":
    case "memberRemove":
    case "memberUpdate":
    case "memberPromote":
    case "memberReconfigure":
    case "memberPublish": {
      const member = members.apply(command);
      if (command.kind === "memberRemove") alarms.memberRemoved(command.id);
      if (command.kind === "memberReconfigure") for (const id of command.remove) alarms.memberRemoved(id);
      return { result: { kind: "members", member, members: members.list() } };
    }
    default:
      context.users.apply(command);
      return { result: { kind: "users", revision: store.revision } };
  }
}

function* applyDeleteRange(
  context: ApplyContext,
  request: DeleteRangeRequest,
  budget: Budget,
  resultLimit: ResultLimit,
): Slices<Result> {
  const { store, counts } = context;
  store.beginWrite();
  const result = yield* runDeleteRange(store, request, budget, resultLimit);
  yield* revokeDedicated(context, budget);
  store.endWrite();
  counts.deletes += 1;
  if (resultLimit.exceeded) throw new StoreError("RESULT_TOO_LARGE", { outcome: "applied" });
  return result;
}

function* applyTxn(
  context: ApplyContext,
  txn: TxnCommand,
  leases: CommandLeases,
  budget: Budget,
  resultLimit: ResultLimit,
): Slices<Result> {
  const { store, counts } = context;
  store.beginWrite();
  try {
    const result = yield* runTxn(store, txn, { kind: "write", maxKeys: txn.maxKeys }, leases, budget, resultLimit);
    yield* revokeDedicated(context, budget);
    counts.txns += 1;
    countResults(counts, result.results);
    if (resultLimit.exceeded) throw new StoreError("RESULT_TOO_LARGE", { outcome: "applied" });
    return result;
  } finally {
    // A transaction whose result is too large throws, but it has changed the store.
    store.endWrite();
  }
}

/**
 * Deletes all keys of a lease in one revision, in byte order, and then the lease. `lease.keys` has the numbers of the
 * keys in the index. A key keeps its number while it exists, so the numbers stay valid between slices.
 */
function* applyLeaseRevoke(
  context: ApplyContext,
  command: LeaseRevokeCommand | LeaseExpireCommand,
  term: Term,
  budget: Budget,
): Slices<Result> {
  const { store, lessor, counts } = context;
  const { id } = command;
  const expired = command.kind === "leaseExpire";
  const lease = expired ? lessor.lookupGrant(command) : lessor.lookup(id);
  if (lease === undefined) throw new StoreError("LEASE_NOT_FOUND", { details: { leaseId: id } });
  if (expired && command.term !== term) throw new StoreError("LEADER_CHANGED");
  const createRevision = expired ? undefined : command.createRevision;
  const keys = yield* sortInSlices([...lease.keys], (a, b) => store.keys.compare(a, b), budget);
  let matched = 0;
  store.beginWrite();
  for (const key of keys) {
    if (store.keys.createOf(key, store.keys.countOf(key) - 1) === createRevision) matched += 1;
    store.delete(key, expired);
    counts.deletes += 1;
    budget.left -= 1;
    if (budget.left <= 0) yield;
  }
  lessor.takeEmptied();
  lessor.revoke(id);
  counts.leasesRevoked += 1;
  if (expired) counts.leasesExpired += 1;
  store.endWrite();
  if (createRevision === undefined) return { kind: "leaseRevoke", revision: store.revision };
  return { kind: "leaseRevoke", revision: store.revision, matched };
}

function* applyFound(context: ApplyContext, command: FoundCommand, term: Term, budget: Budget): Slices<Result> {
  const { store, members, alarms } = context;
  const { id, generation: number, member, recovery } = command;
  for (const old of members.list()) members.apply({ kind: "memberRemove", id: old.id });
  for (const alarm of alarms.list) alarms.memberRemoved(alarm.member);
  members.apply({ kind: "memberAdd", ...member });
  if (recovery !== undefined) {
    yield* recoverLeases(context, recovery, term, budget);
    // A session may lack writes that were applied. Without it, the client reports them as unknown, and never repeats them.
    context.clientSessions.clear();
    store.skipTo(recovery.revision);
  }
  const old = context.generation();
  // Only a member that keeps its sealed state in place has measured the last timestamp.
  if (!old.isSealed || recovery !== undefined) context.timestamps.continueCopy(term, term, 0);
  const recoveryRevision = recovery?.revision ?? old.recoveryRevision;
  context.setGeneration({ ...old, number, isSealed: false, markerTime: 0, recoveryRevision, rolledBackTo: 0 });
  context.setClusterId(id);
  return { kind: "members", members: members.list() };
}

/**
 * Ends the leases from before a recovery, and starts the lock delay
 * (docs/internals/design/backups.md#after-a-recovery).
 */
function* recoverLeases(context: ApplyContext, recovery: FoundRecovery, term: Term, budget: Budget): Slices<void> {
  const { store, lessor } = context;
  const { delaysByTtl = false, liveLeases = [] } = recovery;
  function* revoke(id: LeaseId): Slices<void> {
    if (lessor.lookup(id) !== undefined) yield* applyLeaseRevoke(context, { kind: "leaseRevoke", id }, term, budget);
  }
  const delay = lockDelayLease(recovery.revision);
  if (recovery.lockDelay > 0 && lessor.lookup(delay) === undefined)
    lessor.grant(delay, recovery.lockDelay, SYSTEM_USER);
  if (delaysByTtl) {
    yield* revoke(LOCK_TIMER.id);
    lessor.grant(LOCK_TIMER.id, LOCK_TIMER.grantedTtl, LOCK_TIMER.owner);
  }
  for (const lease of lessor.sortedIds()) {
    const keys = lessor.keys(lease);
    budget.left -= 1 + keys.length;
    const hasLock = keys.some((key) => endsWithLease({ key: store.keys.nameOf(key), lease }));
    // An operator who sets the delay expects each lock to be free after it.
    if (hasLock && !delaysByTtl) yield* revoke(lease);
    else {
      // A lost write may have taken a lock with this lease. Only a failed keep-alive tells its holder.
      lessor.endRenewals(lease);
      // A lost write may also have removed the checkpoint, so the holder may count on the full TTL.
      if (hasLock) lessor.checkpoint(lessor.lookup(lease)!, 0);
    }
    if (budget.left <= 0) yield;
  }
  for (const { id, ttl, owner, isRenewable } of liveLeases) {
    // A key that the holder has given up must not come back on a lease that lasts.
    if (isRenewable) yield* revoke(id);
    // A later user may get the number of an owner that this state does not have.
    const knownOwner = context.users.userByNumber(owner) === undefined ? ANONYMOUS : owner;
    if (lessor.lookup(id) === undefined) lessor.grant(id, ttl, knownOwner);
    if (!isRenewable) lessor.endRenewals(id);
    if (--budget.left <= 0) yield;
  }
}

/** Returns the leases that still exist. */
function applyLeaseCheckpoint(context: ApplyContext, command: LeaseCheckpointCommand, term: Term): LeaseListResult {
  const { store, lessor, timestamps } = context;
  if (command.term !== term) throw new StoreError("LEADER_CHANGED");
  lessor.advanceClock(command.clock);
  const timestamp = timestampIn(command.checkpoints);
  if (timestamp !== undefined) timestamps.record(term, timestamp);
  const found = command.checkpoints.filter((checkpoint) => lessor.checkpoint(checkpoint, checkpoint.remainingTtl));
  for (const each of found) {
    const lease = lessor.lookup(each.id)!;
    if (each.remainingTtl === 0 && hasNoHolder(store, lease)) timestamps.ttlClock.renewed(lease);
  }
  return { kind: "leaseList", leases: found.map(({ id }) => id) };
}

function applyClientExpire({ clientSessions }: ApplyContext, command: ClientExpireCommand, term: Term): void {
  if (command.term !== term) throw new StoreError("LEADER_CHANGED");
  for (const { id, lastSequence } of command.clients) clientSessions.expire(id, lastSequence);
}

function countResults(counts: OperationCounts, results: readonly OpResult[]): void {
  for (const result of results) {
    if (result.kind === "put") counts.puts += 1;
    else if (result.kind === "deleteRange") counts.deletes += 1;
    else if (result.kind === "range") counts.ranges += 1;
    else countResults(counts, result.results);
  }
}
