/**
 * Lease expiry. While this member is the leader, it acts as the primary lessor: it proposes revokes and checkpoints when
 * they are due. lease/expiry.ts holds the deadlines, and services/primary-lessor.ts renews them.
 *
 * Its proposals carry the leader's term and are never forwarded. Otherwise a deposed leader could revoke a lease that
 * the new leader has renewed (B49).
 */
import { StoreError } from "../../base/errors.ts";
import type { Term } from "../../base/ids.ts";
import { type Checkpoint, type Checkpoints, Expiry, type Renewal } from "../../lease/expiry.ts";
import { handoverBatches } from "../../lease/handover.ts";
import type { Lease } from "../../lease/lease.ts";
import type { Lessor } from "../../lease/lessor.ts";
import { downtimeSince } from "../../lease/timestamp.ts";
import { minimumTtl } from "../../lease/ttl.ts";
import { type Clock, detach, type Timer } from "../../platform/clock.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { endOf } from "../../state-machine/generation-errors.ts";
import { hasNoHolder, isDedicatedToOnlyKey } from "../../state-machine/put-leases.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";
import { Timestamps } from "./timestamps.ts";

/** The shortest time between two checks of the deadlines, and so how late a lease may expire in a healthy cluster. */
const ROUND_MS = 250;
/** The read that confirms the leadership may wait for many entries that are not applied yet. */
const CONFIRM_TIMEOUT_MS = 10_000;
/** The maximum number of revokes in flight, and so of leases that expire in one round trip. This bounds memory. */
const REVOKES_MAX = 2_048;
/** Each write waits for the revokes before it. So no more are proposed once those in flight delete this many keys. */
const REVOKED_KEYS_MAX = 8_192;
/** This many revokes may be in flight with any number of keys, so that large leases share a round trip too. */
const REVOKES_MIN = 256;
/** The maximum number of leases in one checkpoint entry, as in etcd. */
const CHECKPOINTS_MAX = 1_000;
/** How many leases inherited from an earlier leader get their deadlines per event loop iteration. */
const LEASES_PER_ITERATION = 2_000;
/** The maximum number of entries that a leadership handover has in flight. Each write waits for those before it. */
const HANDOVER_ENTRIES_MAX = 4;

export interface LeaseExpirerOptions {
  readonly clock: Clock;
  readonly heartbeatIntervalMs: number;
  readonly electionTimeoutMs: number;
  readonly leaseCheckpointIntervalMs?: number | undefined;
  readonly raftHost: Pick<RaftHost, "soft" | "machine" | "lastIndexAtStart" | "propose" | "linearizable">;
}

/** This member as the primary lessor of one term: from the first applied entry of that term, while it is the leader. */
export interface Primary {
  readonly term: Term;
  readonly expiry: Expiry;
  readonly timestamps: Timestamps;
  /** By slot, the callers that wait for a revoke. */
  readonly revokeWaiters: Map<number, Set<() => void>>;
  /** By slot, the removals of lease checkpoints that are in flight. */
  readonly clearing: Map<number, Promise<void>>;
  /** How many keys the revokes in flight delete, as counted when each was proposed. */
  keysInFlight: number;
  /** Set until all entries of a leadership handover are settled. */
  handover: Promise<void> | undefined;
}

export class LeaseExpirer implements RaftHostObserver {
  readonly #options: LeaseExpirerOptions;
  #primary: Primary | undefined;
  #lessor: Lessor | undefined;
  /** Undefined while no lease has a deadline here. */
  #nextRound: { readonly at: number; readonly timer: Timer } | undefined;
  #lastRoundAt = -Infinity;
  /** The last round up to which this member had run without a pause, since a quorum confirmed its leadership. */
  #confirmedAt = -Infinity;
  #stopped = false;
  /** Then the cluster has run since this member's start, and no later election ends a stop. */
  #hasSeenLeader = false;
  /** Set from `catchUp` until the keys that have expired during the stop are gone. */
  #catchingUp: PromiseWithResolvers<void> | undefined;

  constructor(options: LeaseExpirerOptions) {
    this.#options = options;
  }

  get primary(): Primary | undefined {
    return this.#primary;
  }

  get isCatchingUp(): boolean {
    return this.#catchingUp !== undefined;
  }

  start(): void {
    this.onSnapshotInstalled(this.#options.raftHost.machine);
  }

  stop(): void {
    this.#stopped = true;
    this.#demote();
    this.#endCatchUp();
  }

  /**
   * For a sole voter at its start. Resolves once the keys that have expired during the stop are gone, because the first
   * request may be for one of them. It waits for this member to lead only if `isCandidate`, and for at most an election
   * timeout. `isCatchingUp` outlasts that.
   */
  async catchUp(isCandidate: boolean): Promise<void> {
    const { clock, raftHost, electionTimeoutMs } = this.#options;
    const { timestamps, lessor, applied } = raftHost.machine;
    // After a crash, the only timestamp may be among the entries that are not applied yet.
    const mayHaveTimestamp = timestamps.last !== undefined || applied.index < raftHost.lastIndexAtStart;
    if (this.#stopped || !mayHaveTimestamp || lessor.size === 0) return;
    const { promise } = (this.#catchingUp = Promise.withResolvers<void>());
    if (this.#primary !== undefined) this.#checkCaughtUp(this.#primary);
    else if (!isCandidate) return;
    const noLeader = Promise.withResolvers<void>();
    const timer = clock.after(electionTimeoutMs, () => this.#primary === undefined && noLeader.resolve());
    await Promise.race([promise, noLeader.promise]).finally(() => timer.cancel());
  }

  /** All lease checkpoints of earlier leaders are applied now. */
  onTermApplied(): void {
    this.onRoleChange();
  }

  onSnapshotInstalled(machine: StateMachine): void {
    // The timers are by slot, so they fit only one lessor. Only a follower installs a snapshot.
    this.#demote();
    if (this.#lessor !== undefined) this.#lessor.observer = undefined;
    this.#lessor = machine.lessor;
    this.#lessor.observer = {
      granted: (lease) => {
        this.#primary?.expiry.granted(lease, this.#options.clock.now());
        this.#scheduleRound();
      },
      grantedToKey: () => this.#primary?.timestamps.schedule(),
      revoked: (lease) => {
        if (this.#primary === undefined) return;
        this.#primary.expiry.revoked(lease);
        wakeRevokeWaiters(this.#primary, lease.slot);
      },
    };
  }

  /** Promotes this member to primary lessor if it is now the leader, and demotes it if it no longer is. */
  onRoleChange(): void {
    if (this.#stopped) return;
    const { clock, raftHost, electionTimeoutMs, leaseCheckpointIntervalMs } = this.#options;
    const { machine, soft } = raftHost;
    const { role, term } = soft;
    if (this.#primary !== undefined && !this.isCurrent(this.#primary)) this.#demote();
    if (role !== "leader" && soft.leader !== undefined) {
      this.#hasSeenLeader = true;
      this.#endCatchUp();
    }
    if (this.#primary !== undefined || role !== "leader") return;
    // All lease checkpoints of earlier leaders come before the first entry of this term.
    if (machine.applied.term !== term) return;
    const expiry = new Expiry(machine.lessor, clock.now(), {
      isDedicated: (lease) => hasNoHolder(machine.store, lease),
      downtimeOf: this.#hasSeenLeader ? undefined : downtimeOfLeases(machine, clock.wallNow()),
      minimumTtl: minimumTtl(electionTimeoutMs),
      checkpointIntervalMs: leaseCheckpointIntervalMs,
    });
    this.#hasSeenLeader = true;
    const primary: Primary = {
      term,
      expiry,
      timestamps: new Timestamps(clock, machine.lessor, async () => {
        if (!this.#hasEnded) await this.#commitTimestamp(primary, []);
      }),
      revokeWaiters: new Map(),
      clearing: new Map(),
      keysInFlight: 0,
      handover: undefined,
    };
    this.#primary = primary;
    // The last timestamp is from another clock, which this leader cannot watch for steps.
    if (machine.timestamps.last !== undefined) primary.timestamps.schedule();
    this.#adopt(primary);
  }

  /** Checkpoints the keys with a `ttl`, so that the next leader does not start them again. Concurrent callers share this. */
  async beforeLeadershipHandover(isOver: () => boolean): Promise<void> {
    const primary = this.#primary;
    if (primary === undefined || !this.isCurrent(primary)) return;
    primary.handover ??= this.#checkpointDedicated(primary, isOver).finally(() => {
      primary.handover = undefined;
    });
    await primary.handover;
  }

  /** Proposes a checkpoint of the lease now, if this member is the primary lessor. */
  checkpoint(lease: Lease): void {
    const primary = this.#primary;
    if (primary !== undefined && this.isCurrent(primary)) void this.#proposeHandoverEntry(primary, [lease]);
  }

  /** Whether this member is still the primary lessor of that term. Check it after each `await`. */
  isCurrent(primary: Primary): boolean {
    const { role, term } = this.#options.raftHost.soft;
    return this.#primary === primary && role === "leader" && term === primary.term;
  }

  /**
   * Calls back when the lease's revoke is applied or rejected, or when this member loses leadership. Returns a function
   * that cancels the call.
   */
  onRevokeEnded({ revokeWaiters }: Primary, { slot }: Lease, callback: () => void): () => void {
    const waiting = revokeWaiters.get(slot) ?? new Set();
    revokeWaiters.set(slot, waiting.add(callback));
    return () => waiting.delete(callback);
  }

  /** Moves the lease's deadline. If the log must know of that first, returns "checkpointed": call `clearCheckpoint`. */
  renew({ expiry, timestamps }: Primary, lease: Lease, arrivedAt: number): Renewal {
    const renewal = expiry.renew(lease, arrivedAt);
    if (renewal !== "renewed" || timestamps.covers(arrivedAt)) return renewal;
    return isDedicatedToOnlyKey(this.#options.raftHost.machine.store, lease) ? "checkpointed" : renewal;
  }

  /** Proposes to remove the lease's checkpoint. Concurrent callers share one proposal. */
  clearCheckpoint(primary: Primary, { id, serial, slot }: Lease): Promise<void> {
    const { clearing, timestamps } = primary;
    const pending = clearing.get(slot);
    if (pending !== undefined) return pending;
    const commit = () => this.#commitTimestamp(primary, [{ id, serial, remainingTtl: 0 }]);
    const done = timestamps.forRenewal(commit).finally(() => clearing.delete(slot));
    clearing.set(slot, done);
    return done;
  }

  #commitTimestamp(primary: Primary, checkpoints: readonly Checkpoint[]): Promise<void> {
    return this.#commit(primary, { clock: primary.expiry.clockAt(this.#options.clock.now()), checkpoints });
  }

  /** Each entry has a timestamp, because the last one must be of the same moment as the lease clock. */
  #commit({ term, timestamps }: Primary, { clock, checkpoints }: Checkpoints): Promise<void> {
    return timestamps.write(async (timestamp) => {
      const command = { kind: "leaseCheckpoint", term, clock, checkpoints: [...checkpoints, timestamp] } as const;
      const { outcome } = await this.#options.raftHost.propose(command, Infinity, { onlyInTerm: term });
      if (!outcome.ok) throw outcome.error;
    });
  }

  /** Sleeps until the next deadline. Call this whenever that may have become earlier. */
  #scheduleRound(): void {
    const { clock } = this.#options;
    const primary = this.#primary;
    if (primary === undefined) return;
    const at = Math.max(primary.expiry.nextDueAt, this.#lastRoundAt + ROUND_MS);
    if (at >= (this.#nextRound?.at ?? Infinity)) return;
    this.#nextRound?.timer.cancel();
    const timer = clock.after(Math.max(0, at - clock.now()), () => {
      this.#nextRound = undefined;
      this.#round(primary);
      this.#scheduleRound();
    });
    this.#nextRound = { at, timer };
  }

  #round(primary: Primary): void {
    const { clock, heartbeatIntervalMs, raftHost } = this.#options;
    const now = clock.now();
    // An overdue lease may have ended without its revoke, or the generation may have.
    this.#checkCaughtUp(primary);
    // Keep-alives have moved the deadline.
    if (primary.expiry.nextDueAt > now) return;
    this.#lastRoundAt = now;
    const propose = (): void => {
      this.#confirmedAt = Math.max(this.#confirmedAt, now);
      this.#propose(primary);
    };
    const late = now - this.#confirmedAt > ROUND_MS + 3 * heartbeatIntervalMs;
    if (!late) {
      propose();
      return;
    }
    // This process was paused, or has slept and would not have noticed a pause. So another member may be the leader, and
    // keep-alives may be waiting in the sockets. A completed linearizable read proves that this member is still the
    // leader. By then it has also received the keep-alives.
    raftHost.linearizable(now + CONFIRM_TIMEOUT_MS).then(
      propose,
      () => {}, // The next round retries.
    );
  }

  #propose(primary: Primary): void {
    if (!this.isCurrent(primary) || this.#hasEnded) return;
    this.#revokeDue(primary);
    this.#checkpointDue(primary);
  }

  #revokeDue(primary: Primary): void {
    const { expiry } = primary;
    const { clock } = this.#options;
    const now = clock.now();
    const due: Lease[] = [];
    let keys = primary.keysInFlight;
    while (expiry.pendingRevokes < (keys < REVOKED_KEYS_MAX ? REVOKES_MAX : REVOKES_MIN)) {
      const [lease] = expiry.due(now, 1);
      if (lease === undefined) break;
      due.push(lease);
      keys += lease.keyCount;
    }
    for (const lease of due) detach(clock, this.#revoke(primary, lease));
  }

  async #revoke(primary: Primary, lease: Lease): Promise<void> {
    const { term } = primary;
    const command = { kind: "leaseExpire", term, id: lease.id, serial: lease.serial } as const;
    const { keyCount } = lease;
    primary.keysInFlight += keyCount;
    try {
      // No deadline: the entry is in this leader's log, and can be lost only if the leader changes.
      await this.#options.raftHost.propose(command, Infinity, { onlyInTerm: term });
    } catch (error) {
      if (!this.isCurrent(primary) || !isRejected(error)) return;
      primary.expiry.revokeRejected(lease);
      // A retry at once would be rejected again.
      this.#lastRoundAt = this.#options.clock.now();
      this.#scheduleRound();
      if (lease.exists) wakeRevokeWaiters(primary, lease.slot);
      return;
    } finally {
      primary.keysInFlight -= keyCount;
    }
    if (!this.isCurrent(primary)) return;
    this.#revokeDue(primary);
    this.#checkCaughtUp(primary);
  }

  /** A generation that has ended rejects each entry. Its members may run for days, so retries would fill the log. */
  get #hasEnded(): boolean {
    return endOf(this.#options.raftHost.machine.generation) !== undefined;
  }

  #checkCaughtUp({ expiry }: Primary): void {
    if (expiry.isCaughtUp() || this.#hasEnded) this.#endCatchUp();
  }

  #endCatchUp(): void {
    this.#catchingUp?.resolve();
    this.#catchingUp = undefined;
  }

  #checkpointDue(primary: Primary): void {
    const { expiry } = primary;
    const { clock } = this.#options;
    const due = expiry.checkpointsDue(clock.now(), CHECKPOINTS_MAX);
    if (due === undefined) return;
    const settled = (outcome: "applied" | "rejected"): void => {
      if (!this.isCurrent(primary)) return;
      expiry.checkpointsSettled(outcome);
      this.#scheduleRound();
    };
    // If the proposal is lost, a later round proposes the checkpoints again. If it is applied after the lease was
    // renewed, the keep-alive undoes it (`clearCheckpoint`). Only the end of the term makes its outcome unknown.
    this.#commit(primary, due).then(
      () => settled("applied"),
      (error) => {
        if (isRejected(error)) settled("rejected");
      },
    );
  }

  async #checkpointDedicated(primary: Primary, isOver: () => boolean): Promise<void> {
    const { clock, raftHost } = this.#options;
    const { lessor, store } = raftHost.machine;
    const inFlight: Promise<void>[] = [];
    for (const batch of handoverBatches(lessor, (lease) => hasNoHolder(store, lease), CHECKPOINTS_MAX)) {
      if (batch === "pause") await new Promise<void>((resolve) => clock.defer(resolve));
      else inFlight.push(this.#proposeHandoverEntry(primary, batch));
      if (inFlight.length === HANDOVER_ENTRIES_MAX) await inFlight.shift();
      if (isOver() || !this.isCurrent(primary)) break;
    }
    await Promise.all(inFlight);
  }

  /** Never rejects. The leases of a rejected entry get no checkpoint. */
  async #proposeHandoverEntry(primary: Primary, leases: readonly Lease[]): Promise<void> {
    const { expiry } = primary;
    const entry = expiry.handoverEntry(leases, this.#options.clock.now());
    try {
      await this.#commit(primary, entry);
    } catch (error) {
      if (!isRejected(error)) return;
    }
    expiry.handoverEntrySettled(entry);
  }

  #adopt(primary: Primary): void {
    if (this.#primary !== primary) return;
    if (!primary.expiry.adopt(LEASES_PER_ITERATION)) this.#options.clock.defer(() => this.#adopt(primary));
    this.#checkCaughtUp(primary);
    this.#scheduleRound();
  }

  #demote(): void {
    const primary = this.#primary;
    if (primary === undefined) return;
    this.#primary = undefined;
    primary.timestamps.stop();
    this.#endCatchUp();
    this.#nextRound?.timer.cancel();
    this.#nextRound = undefined;
    for (const slot of primary.revokeWaiters.keys()) wakeRevokeWaiters(primary, slot);
  }
}

/** For the first leader after a stop. Only a key with a `ttl` loses time: other leases have a holder, who could not renew them. */
function downtimeOfLeases(machine: StateMachine, wallNow: number): ((lease: Lease) => number) | undefined {
  const { timestamps, lessor, store } = machine;
  const downtime = timestamps.inherited && downtimeSince(timestamps.inherited, wallNow, lessor.counters.lastSerial);
  return downtime && ((lease) => (downtime.covers(lease) && isDedicatedToOnlyKey(store, lease) ? downtime.ms : 0));
}

function wakeRevokeWaiters({ revokeWaiters }: Primary, slot: number): void {
  const waiting = revokeWaiters.get(slot);
  if (waiting === undefined) return;
  revokeWaiters.delete(slot);
  for (const wake of waiting) wake();
}

/** Whether the proposal is certainly not in the log. */
const isRejected = (error: unknown): boolean => StoreError.is(error) && error.outcome === "rejected";
