/**
 * Lease expiry: the leader's timers. They are not replicated: a new leader derives them from the `Lessor`. All times
 * are in milliseconds of a monotonic clock.
 *
 * The guarantee: no lease expires before its TTL has passed since its last acknowledged renewal, even if the leader
 * changes. So the caller must follow three rules:
 * - Create an `Expiry` only after applying an entry of the leader's own term. By then, all committed checkpoints are known.
 * - Acknowledge a renewal only after a ReadIndex round that began after the renewal arrived, because a deposed leader
 *   cannot complete such a round. Only "renewed" may be acknowledged.
 * - Put the leader's term into the proposals for `due` and `checkpointsDue`, and never forward them. Then an entry of
 *   a deposed leader is a no-op, and cannot revoke a lease that the new leader has renewed (B49).
 */
import type { LeaseId } from "../base/ids.ts";
import type { Lease } from "./lease.ts";
import type { Lessor } from "./lessor.ts";
import { Timers } from "./timers.ts";

/** A lease that was not renewed for this long gets a checkpoint, as in etcd. A lease with less time left needs none. */
export const CHECKPOINT_INTERVAL_MS: number = 5 * 60_000;

export type Renewal =
  /** The deadline has moved. Acknowledge the renewal after the ReadIndex round. */
  | "renewed"
  /**
   * The deadline has moved, but a new leader would start from an older checkpoint. So propose a checkpoint of the full
   * TTL, and renew again once it is applied.
   */
  | "checkpointed"
  /** A revoke of this lease is in flight. If it is applied, respond with TTL 0. If it fails, renew again. */
  | "revoking";

export interface Checkpoint {
  readonly id: LeaseId;
  /** Seconds. */
  readonly remainingTtl: number;
}

export interface TimeToLive {
  /** Whole seconds left: 0 or less when overdue, -1 if there is no such lease. */
  readonly ttl: number;
  readonly grantedTtl: number;
}

/** The timers of one leader, in one term. */
export class Expiry {
  readonly #lessor: Lessor;
  readonly #checkpointIntervalMs: number;
  /** When the leader may revoke each lease. A lease has none if it is in `#revoking`, or its timers have not started. */
  readonly #deadlines = new Timers();
  /** When each lease needs a checkpoint. */
  readonly #checkpointTimes = new Timers();
  /** The leases whose revoke is in flight: their deadlines, by slot. */
  readonly #revoking = new Map<number, number>();
  /** The leases whose checkpoints are in flight. */
  readonly #checkpointing = new Set<LeaseId>();
  /** The timers of leases from before this term count from here, however late they start. */
  readonly #promotedAt: number;
  /** The leases up to this slot have their timers. */
  #adopted = 0;
  #now: number;

  /**
   * Each lease gets the remaining TTL of its checkpoint, or its full TTL. Call `adopt` until it returns true.
   *
   * Unlike etcd, this adds no election timeout to the deadlines. A leader acknowledges a renewal only after a quorum
   * has confirmed its leadership, so all acknowledged renewals are older than this member's election.
   */
  constructor(lessor: Lessor, now: number, checkpointIntervalMs: number = CHECKPOINT_INTERVAL_MS) {
    this.#lessor = lessor;
    this.#checkpointIntervalMs = checkpointIntervalMs;
    this.#promotedAt = now;
    this.#now = now;
  }

  /** Leases that wait for their revoke to be applied. */
  get pendingRevokes(): number {
    return this.#revoking.size;
  }

  /** When `due` or `checkpointsDue` has work next. Infinity if no lease has a timer. */
  get nextDueAt(): number {
    return Math.min(this.#deadlines.earliest, this.#checkpointTimes.earliest);
  }

  /** Starts the timers of the leases in the next `count` slots. Returns true once all leases have theirs. */
  adopt(count: number): boolean {
    const last = Math.min(this.#adopted + count, this.#lessor.lastSlot);
    while (this.#adopted < last) {
      const lease = this.#lessor.at(++this.#adopted);
      if (lease !== undefined) this.deadlineOf(lease);
    }
    return this.#adopted === this.#lessor.lastSlot;
  }

  granted(lease: Lease, now: number): void {
    this.#setDeadline(lease, this.#tick(now) + lease.grantedTtl * 1000);
  }

  revoked({ slot }: Lease): void {
    this.#deadlines.set(slot, Infinity);
    this.#checkpointTimes.set(slot, Infinity);
    this.#revoking.delete(slot);
  }

  /** Starts the lease's timers if it has none yet. */
  deadlineOf(lease: Lease): number {
    const running = this.#revoking.get(lease.slot) ?? this.#deadlines.get(lease.slot);
    if (running < Infinity) return running;
    const inherited = this.#promotedAt + lease.remainingTtl * 1000;
    this.#setDeadline(lease, inherited);
    return inherited;
  }

  /**
   * Handles a keep-alive that arrived at `now`. Keep-alives may be handled in any order. A late keep-alive still renews
   * the lease, unless a revoke is already proposed.
   */
  renew(lease: Lease, now: number): Renewal {
    this.#tick(now);
    if (this.#revoking.has(lease.slot)) return "revoking";
    this.#setDeadline(lease, Math.max(this.deadlineOf(lease), now + lease.grantedTtl * 1000));
    return lease.remainingTtl < lease.grantedTtl || this.#checkpointing.has(lease.id) ? "checkpointed" : "renewed";
  }

  /**
   * Returns at most `limit` expired leases, the earliest deadline first. Propose to revoke them, then call `revoked` or
   * `revokeRejected` for each.
   */
  due(now: number, limit: number): Lease[] {
    const at = this.#tick(now);
    const due: Lease[] = [];
    while (due.length < limit && this.#deadlines.earliest <= at) {
      const slot = this.#deadlines.first();
      this.#revoking.set(slot, this.#deadlines.earliest);
      this.#deadlines.set(slot, Infinity);
      due.push(this.#lessor.at(slot)!);
    }
    return due;
  }

  /**
   * Call this if the revoke was rejected, so that it is not in the log. Do not call this after a timeout: the revoke
   * may still be committed, and would remove a lease that was renewed meanwhile.
   */
  revokeRejected(lease: Lease): void {
    if (!lease.exists) return;
    this.#deadlines.set(lease.slot, this.deadlineOf(lease));
    this.#revoking.delete(lease.slot);
  }

  /**
   * Returns at most `limit` checkpoints to propose, so that a new leader does not give these leases their full TTL
   * again. Returns no more until `checkpointsSettled` is called.
   */
  checkpointsDue(now: number, limit: number): Checkpoint[] {
    const at = this.#tick(now);
    const due: Checkpoint[] = [];
    if (this.#checkpointing.size > 0) return due;
    for (let left = limit; left > 0 && this.#checkpointTimes.earliest <= at; left--) {
      const lease = this.#lessor.at(this.#checkpointTimes.first())!;
      const remainingMs = this.deadlineOf(lease) - at;
      // Round up: a lease may live longer than its TTL, never shorter.
      const remainingTtl = Math.ceil(remainingMs / 1000);
      this.#scheduleCheckpoint(lease);
      if (remainingMs <= this.#checkpointIntervalMs || remainingTtl >= lease.remainingTtl) continue;
      this.#checkpointing.add(lease.id);
      due.push({ id: lease.id, remainingTtl });
    }
    return due;
  }

  /** Call this once the checkpoints in flight are applied, or are certainly not in the log. */
  checkpointsSettled(): void {
    this.#checkpointing.clear();
  }

  timeToLive(lease: Lease | undefined, now: number): TimeToLive {
    const at = this.#tick(now);
    if (lease === undefined) return { ttl: -1, grantedTtl: 0 };
    return { ttl: Math.trunc((this.deadlineOf(lease) - at) / 1000) + 0, grantedTtl: lease.grantedTtl };
  }

  /** Returns the highest time seen so far, so that time never goes backwards. */
  #tick(now: number): number {
    if (now > this.#now) this.#now = now;
    return this.#now;
  }

  #setDeadline(lease: Lease, deadline: number): void {
    this.#deadlines.set(lease.slot, deadline);
    this.#scheduleCheckpoint(lease);
  }

  /** One interval from now, if the lease then has more than an interval left. */
  #scheduleCheckpoint(lease: Lease): void {
    const at = this.#now + this.#checkpointIntervalMs;
    const isNeeded = this.deadlineOf(lease) - at > this.#checkpointIntervalMs;
    this.#checkpointTimes.set(lease.slot, isNeeded ? at : Infinity);
  }
}
