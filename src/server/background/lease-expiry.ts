/**
 * Lease expiry. While this member is the leader, it acts as the primary lessor: it proposes revokes and checkpoints when
 * they are due. lease/expiry.ts holds the deadlines, and services/primary-lessor.ts renews them.
 *
 * Its proposals carry the leader's term and are never forwarded. Otherwise a deposed leader could revoke a lease that
 * the new leader has renewed (B49).
 */
import { StoreError } from "../../base/errors.ts";
import type { Term } from "../../base/ids.ts";
import { type Checkpoints, Expiry, type Renewal, type TimeUsed } from "../../lease/expiry.ts";
import type { Lease } from "../../lease/lease.ts";
import type { Lessor } from "../../lease/lessor.ts";
import { UNKNOWN } from "../../lease/starts.ts";
import { minimumTtl } from "../../lease/ttl.ts";
import { type Clock, detach, type Timer } from "../../platform/clock.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { endOf } from "../../state-machine/generation-errors.ts";
import { hasNoHolder, isDedicatedToOnlyKey } from "../../state-machine/put-leases.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";
import { AGE_ERROR_MS, type TimestampAge } from "./timestamp-age.ts";
import { CHECKPOINTS_MAX, Timestamps } from "./timestamps.ts";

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
/** How many leases inherited from an earlier leader get their deadlines per event loop iteration. */
const LEASES_PER_ITERATION = 2_000;

export interface LeaseExpirerOptions {
  readonly clock: Clock;
  readonly heartbeatIntervalMs: number;
  readonly electionTimeoutMs: number;
  readonly leaseCheckpointIntervalMs?: number | undefined;
  readonly raftHost: Pick<RaftHost, "soft" | "machine" | "propose" | "linearizable">;
  readonly timestampAge: Pick<TimestampAge, "agreed">;
}

/** This member as the primary lessor of one term: from the first applied entry of that term, while it is the leader. */
export interface Primary {
  readonly term: Term;
  readonly expiry: Expiry;
  readonly timestamps: Timestamps;
  /** By slot, the callers that wait for a revoke. */
  readonly revokeWaiters: Map<number, Set<() => void>>;
  /** How many keys the revokes in flight delete, as counted when each was proposed. */
  keysInFlight: number;
  /** Set until the keys that have expired before this term are deleted, or this member is no longer the primary lessor. */
  catchingUp: PromiseWithResolvers<void> | undefined;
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

  constructor(options: LeaseExpirerOptions) {
    this.#options = options;
  }

  get primary(): Primary | undefined {
    return this.#primary;
  }

  start(): void {
    this.onSnapshotInstalled(this.#options.raftHost.machine);
  }

  stop(): void {
    this.#stopped = true;
    this.#demote();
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
      lostHolder: (lease) => this.#restartClockOf(lease),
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
    const { clock, raftHost, electionTimeoutMs, leaseCheckpointIntervalMs, timestampAge } = this.#options;
    const { machine, soft } = raftHost;
    const { role, term } = soft;
    if (this.#primary !== undefined && !this.isCurrent(this.#primary)) this.#demote();
    if (this.#primary !== undefined || role !== "leader") return;
    // All lease checkpoints of earlier leaders come before the first entry of this term.
    if (machine.applied.term !== term) return;
    const { lessor, store } = machine;
    const inherits = machine.timestamps.inherited !== undefined && lessor.size > 0;
    const timestamps = new Timestamps({
      clock,
      lessor,
      age: inherits ? timestampAge.agreed() : undefined,
      commit: (checkpoints) => this.#commit(primary, { clock: expiry.clockAt(clock.now()), checkpoints }),
    });
    const expiry = new Expiry(lessor, clock.now(), {
      isDedicated: (lease) => hasNoHolder(store, lease),
      timeUsedBy: inherits ? this.#timeUsed(timestamps) : undefined,
      minimumTtl: minimumTtl(electionTimeoutMs),
      checkpointIntervalMs: leaseCheckpointIntervalMs,
    });
    const catchingUp = inherits ? Promise.withResolvers<void>() : undefined;
    const primary: Primary = { term, expiry, timestamps, revokeWaiters: new Map(), keysInFlight: 0, catchingUp };
    this.#primary = primary;
    this.scheduleTimestamp();
    if (timestamps.aging === undefined) this.#adopt(primary);
    else
      detach(
        clock,
        timestamps.aging.then(() => this.#adopt(primary)),
      );
  }

  /** A member that has joined, or has been away, has measured too little of the last timestamp's age. */
  onMembersChanged(): void {
    this.scheduleTimestamp();
  }

  onPeerConnected(): void {
    this.scheduleTimestamp();
  }

  /** Replaces the last timestamp soon, if there is one. */
  scheduleTimestamp(): void {
    if (this.#hasEnded) this.#primary?.timestamps.stop();
    if (this.#options.raftHost.machine.timestamps.last !== undefined) this.#primary?.timestamps.schedule();
  }

  /** Writes a last timestamp. It covers the newest keys, and advances the lease clock for the records of `initializeOnce`. */
  async beforeLeadershipHandover(): Promise<void> {
    const primary = this.#primary;
    const { timestamps, lessor } = this.#options.raftHost.machine;
    if (primary === undefined || !this.isCurrent(primary) || lessor.size === 0) return;
    if (timestamps.last !== undefined || primary.timestamps.isNeeded) await this.#proposeExtraEntry(primary, []);
  }

  /** Proposes a checkpoint of the lease now, if this member is the primary lessor. */
  checkpoint(lease: Lease): void {
    const primary = this.#primary;
    if (primary !== undefined && this.isCurrent(primary)) void this.#proposeExtraEntry(primary, [lease]);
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

  /** Moves the lease's deadline. If the log must know of that first, returns "checkpointed": call `Timestamps.renew`. */
  renew({ term, expiry, timestamps }: Primary, lease: Lease, arrivedAt: number): Renewal {
    const { machine } = this.#options.raftHost;
    const renewal = expiry.renew(lease, arrivedAt);
    if (renewal !== "renewed" || !hasNoHolder(machine.store, lease)) return renewal;
    const isCovered = machine.timestamps.ttlClock.covers(lease, { term, offsetMs: timestamps.offsetAt(arrivedAt) });
    return isCovered ? renewal : "checkpointed";
  }

  /** Call this at the start of the term. */
  #timeUsed(timestamps: Timestamps): (lease: Lease) => TimeUsed | undefined {
    const { store, lessor, timestamps: stored } = this.#options.raftHost.machine;
    const last = { ttlClock: stored.ttlClock.reading.ttlClock, leaseClock: lessor.clock };
    return (lease) => {
      if (!hasNoHolder(store, lease)) return undefined;
      const found = stored.ttlClock.startOf(lease);
      if (found === UNKNOWN) this.#restartClockOf(lease);
      const start = found ?? UNKNOWN;
      // A half-done job of `initializeOnce` must resume after a stop. The lease clock is rounded down.
      if (!isDedicatedToOnlyKey(store, lease))
        return { ms: 1_000 * (last.leaseClock - start.leaseClock - 1), downtimeMs: undefined };
      return { ms: last.ttlClock - start.ttlClock, downtimeMs: Math.max(0, timestamps.inheritedAgeMs - AGE_ERROR_MS) };
    };
  }

  /** Gives the lease a start on the TTL clock. If that fails, the next leader tries again. */
  #restartClockOf(lease: Lease): void {
    this.#primary?.timestamps.renew(lease).catch(() => {});
  }

  /** Each entry has a timestamp, because the last one must not be older than the lease clock. */
  async #commit({ term, timestamps }: Primary, { clock, checkpoints }: Checkpoints): Promise<void> {
    if (timestamps.aging !== undefined) await timestamps.aging;
    const all = [...checkpoints, ...timestamps.now()];
    const command = { kind: "leaseCheckpoint", term, clock, checkpoints: all } as const;
    const { outcome } = await this.#options.raftHost.propose(command, Infinity, { onlyInTerm: term });
    if (!outcome.ok) throw outcome.error;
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

  #checkCaughtUp(primary: Primary): void {
    if (primary.catchingUp !== undefined && (primary.expiry.isCaughtUp() || this.#hasEnded)) endCatchUp(primary);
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
    // renewed, the keep-alive undoes it (`Timestamps.renew`). Only the end of the term makes its outcome unknown.
    this.#commit(primary, due).then(
      () => settled("applied"),
      (error) => {
        if (isRejected(error)) settled("rejected");
      },
    );
  }

  /** Never rejects. The leases of a rejected entry get no checkpoint. */
  async #proposeExtraEntry(primary: Primary, leases: readonly Lease[]): Promise<void> {
    const { expiry } = primary;
    const entry = expiry.extraEntry(leases, this.#options.clock.now());
    try {
      await this.#commit(primary, entry);
    } catch (error) {
      if (!isRejected(error)) return;
    }
    expiry.extraEntrySettled(entry);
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
    endCatchUp(primary);
    this.#nextRound?.timer.cancel();
    this.#nextRound = undefined;
    for (const slot of primary.revokeWaiters.keys()) wakeRevokeWaiters(primary, slot);
  }
}

function endCatchUp(primary: Primary): void {
  primary.catchingUp?.resolve();
  primary.catchingUp = undefined;
}

function wakeRevokeWaiters({ revokeWaiters }: Primary, slot: number): void {
  const waiting = revokeWaiters.get(slot);
  if (waiting === undefined) return;
  revokeWaiters.delete(slot);
  for (const wake of waiting) wake();
}

/** Whether the proposal is certainly not in the log. */
const isRejected = (error: unknown): boolean => StoreError.is(error) && error.outcome === "rejected";
