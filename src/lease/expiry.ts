/**
 * Lease expiry: the leader's timers. They are not replicated: a new leader derives them from the `Lessor`. All times
 * are in milliseconds of a monotonic clock.
 *
 * The guarantee: no lease expires before its TTL has passed since its last acknowledged renewal, even if the leader
 * changes. So the caller must follow three rules:
 * - Call `promote` only after applying an entry of the leader's own term. By then, all committed checkpoints are known.
 * - Acknowledge a renewal only after a ReadIndex round that began after the renewal arrived, because a deposed leader
 *   cannot complete such a round. If `renew` returns "checkpointed", also wait for that checkpoint.
 * - Put the leader's term into the proposals for `due` and `checkpointsDue`, and never forward them. Then an entry of
 *   a deposed leader is a no-op, and cannot revoke a lease that the new leader has renewed (B49).
 */
import { NO_LEASE } from "../base/ids.ts";
import { Lease } from "./lease.ts";

/** A lease that was not renewed for this long gets a checkpoint, as in etcd. A lease with less time left needs none. */
export const CHECKPOINT_INTERVAL_MS: number = 5 * 60_000;

export type Renewal =
  /** The deadline has moved. Acknowledge the renewal after the ReadIndex round. */
  | { readonly kind: "renewed" }
  /**
   * The deadline has moved, but a new leader would start from an older checkpoint. So propose a checkpoint of the full
   * TTL, and pass `mark` to `cleared` once it is applied. Renewals with the same mark may share one proposal.
   */
  | { readonly kind: "checkpointed"; readonly mark: number }
  /** A revoke of this lease is in flight. If it is applied, respond with TTL 0. If it fails, renew again. */
  | { readonly kind: "revoking" }
  /** This member is not the leader. */
  | { readonly kind: "demoted" };

const RENEWED: Renewal = { kind: "renewed" };
const REVOKING: Renewal = { kind: "revoking" };
const DEMOTED: Renewal = { kind: "demoted" };

export interface Checkpoint {
  readonly lease: Lease;
  /** Seconds. */
  readonly remainingTtl: number;
}

export interface TimeToLive {
  /** Whole seconds left: 0 or less when overdue, -1 if there is no such lease. */
  readonly ttl: number;
  readonly grantedTtl: number;
}

export class Expiry {
  /** A binary min-heap by deadline. Each lease knows its index, so a renewal costs O(log n). */
  #heap: Lease[] = [];
  #revoking = new Set<Lease>();
  /**
   * The sentinel of a circular list of leases that may need a checkpoint, ordered by their last renewal or checkpoint.
   */
  #checkpointList = new Lease(NO_LEASE, 0, 0);
  readonly #checkpointIntervalMs: number;
  isPrimary: boolean = false;
  /** Changes with each leadership of this member. Timers from an earlier epoch are invalid. */
  #epoch = 1;
  /** Leases from before this leadership that have no timer yet. Their timers count from `#inheritedAt`. */
  #inherited: Iterator<Lease> | undefined = undefined;
  #inheritedAt = 0;
  #now = -Infinity;

  constructor(options: { readonly checkpointIntervalMs?: number | undefined } = {}) {
    this.#checkpointIntervalMs = options.checkpointIntervalMs ?? CHECKPOINT_INTERVAL_MS;
  }

  /** Leases that wait for their deadline. */
  get waiting(): number {
    return this.#heap.length;
  }

  /** Leases that wait for their revoke to be applied. */
  get pendingRevokes(): number {
    return this.#revoking.size;
  }

  /** When `due` or `checkpointsDue` has work next. Infinity if no lease has a timer. */
  get nextDueAt(): number {
    const oldest = this.#checkpointList.newer;
    const checkpointAt = oldest === this.#checkpointList ? Infinity : oldest.touchedAt + this.#checkpointIntervalMs;
    return Math.min(this.#heap[0]?.deadline ?? Infinity, checkpointAt);
  }

  /**
   * Call this when the member has become the leader. Each lease gets the remaining TTL of its checkpoint, or its full
   * TTL. Then call `adopt` until it returns true.
   *
   * Unlike etcd, this adds no election timeout to the deadlines. A leader acknowledges a renewal only after a quorum
   * has confirmed its leadership, so all acknowledged renewals are older than this member's election.
   */
  promote(leases: Iterable<Lease>, now: number): void {
    this.demote();
    this.isPrimary = true;
    this.#inheritedAt = this.#tick(now);
    this.#inherited = leases[Symbol.iterator]();
  }

  /** Starts the timers of at most `count` leases from before this leadership. Returns true once all have one. */
  adopt(count: number): boolean {
    for (let i = 0; i < count && this.#inherited !== undefined; i++) {
      const next = this.#inherited.next();
      if (next.done === true) this.#inherited = undefined;
      else this.#ensureTimer(next.value);
    }
    return this.#inherited === undefined;
  }

  demote(): void {
    this.isPrimary = false;
    this.#epoch += 1;
    this.#inherited = undefined;
    this.#heap = [];
    this.#revoking = new Set();
    this.#checkpointList = new Lease(NO_LEASE, 0, 0);
  }

  granted(lease: Lease, now: number): void {
    const at = this.#tick(now);
    if (this.isPrimary) this.#start(lease, at + lease.grantedTtl * 1000, at);
  }

  /** Call this on every member, leader or not. */
  revoked(lease: Lease): void {
    if (lease.epoch === this.#epoch) this.#remove(lease);
    this.#revoking.delete(lease);
    unlink(lease);
    // With the current epoch, `#ensureTimer` starts no new timer for the lease.
    lease.epoch = this.#epoch;
    lease.heapIndex = -1;
    lease.revoking = true;
  }

  /**
   * Call this when a checkpoint of the full TTL is applied. `mark` is the one that `renew` returned before the
   * checkpoint was proposed.
   */
  cleared(lease: Lease, mark: number): void {
    if (lease.epoch === this.#epoch && mark > lease.cleared) lease.cleared = mark;
  }

  /**
   * Handles a keep-alive that arrived at `now`. Keep-alives may be handled in any order. A late keep-alive still renews
   * the lease, unless a revoke is already proposed.
   */
  renew(lease: Lease, now: number): Renewal {
    this.#tick(now);
    if (!this.isPrimary) return DEMOTED;
    this.#ensureTimer(lease);
    if (lease.revoking) return REVOKING;
    const deadline = now + lease.grantedTtl * 1000;
    if (deadline > lease.deadline) {
      lease.deadline = deadline;
      this.#siftDown(lease.heapIndex);
    }
    this.#touch(lease, this.#now);
    // A checkpoint with less than the full TTL was applied, or may still be in flight.
    return lease.remainingTtl < lease.grantedTtl || lease.checkpoints > lease.cleared
      ? { kind: "checkpointed", mark: lease.checkpoints }
      : RENEWED;
  }

  /**
   * Returns at most `limit` expired leases, the earliest deadline first. Propose to revoke them, then call `revoked` or
   * `revokeRejected` for each.
   */
  due(now: number, limit: number): Lease[] {
    const at = this.#tick(now);
    const due: Lease[] = [];
    while (due.length < limit) {
      const first = this.#heap[0];
      if (first === undefined || first.deadline > at) break;
      this.#remove(first);
      first.revoking = true;
      this.#revoking.add(first);
      due.push(first);
    }
    return due;
  }

  /**
   * Call this if the revoke was rejected, so that it is not in the log. Do not call this after a timeout: the revoke
   * may still be committed, and would remove a lease that was renewed meanwhile.
   */
  revokeRejected(lease: Lease): void {
    if (!this.#revoking.delete(lease)) return;
    lease.revoking = false;
    this.#insert(lease);
  }

  /**
   * Returns at most `limit` checkpoints to propose, so that a new leader does not give these leases their full TTL
   * again.
   */
  checkpointsDue(now: number, limit: number): Checkpoint[] {
    const at = this.#tick(now);
    const due: Checkpoint[] = [];
    while (due.length < limit) {
      const lease = this.#checkpointList.newer;
      if (lease === this.#checkpointList || at - lease.touchedAt < this.#checkpointIntervalMs) break;
      // Round up: a lease may live longer than its TTL, never shorter.
      const remainingTtl = Math.ceil((lease.deadline - at) / 1000);
      this.#touch(lease, at);
      if (lease.newer === lease || remainingTtl >= lease.remainingTtl) continue;
      lease.checkpoints += 1;
      due.push({ lease, remainingTtl });
    }
    return due;
  }

  /** Undefined if this member is not the leader: only the leader has timers. */
  timeToLive(lease: Lease | undefined, now: number): TimeToLive | undefined {
    const at = this.#tick(now);
    if (!this.isPrimary) return undefined;
    if (lease === undefined) return { ttl: -1, grantedTtl: 0 };
    this.#ensureTimer(lease);
    return { ttl: Math.trunc((lease.deadline - at) / 1000) + 0, grantedTtl: lease.grantedTtl };
  }

  /** Returns the highest time seen so far, so that time never goes backwards. */
  #tick(now: number): number {
    if (now > this.#now) this.#now = now;
    return this.#now;
  }

  #ensureTimer(lease: Lease): void {
    if (lease.epoch === this.#epoch) return;
    this.#start(lease, this.#inheritedAt + lease.remainingTtl * 1000, this.#now);
  }

  #start(lease: Lease, deadline: number, at: number): void {
    unlink(lease);
    lease.epoch = this.#epoch;
    lease.deadline = deadline;
    lease.revoking = false;
    lease.checkpoints = 0;
    lease.cleared = 0;
    this.#insert(lease);
    this.#touch(lease, at);
  }

  /** Moves a lease to the end of the checkpoint list, or removes it from the list if it has too little time left. */
  #touch(lease: Lease, at: number): void {
    lease.touchedAt = at;
    unlink(lease);
    if (lease.deadline - at <= this.#checkpointIntervalMs) return;
    const head = this.#checkpointList;
    lease.newer = head;
    lease.older = head.older;
    head.older.newer = lease;
    head.older = lease;
  }

  #insert(lease: Lease): void {
    lease.heapIndex = this.#heap.length;
    this.#heap.push(lease);
    this.#siftUp(lease.heapIndex);
  }

  #remove(lease: Lease): void {
    const at = lease.heapIndex;
    if (at < 0) return;
    lease.heapIndex = -1;
    const last = this.#heap.pop()!;
    if (last === lease) return;
    this.#heap[at] = last;
    last.heapIndex = at;
    this.#siftUp(at);
    this.#siftDown(last.heapIndex);
  }

  #siftUp(at: number): void {
    const heap = this.#heap;
    const lease = heap[at]!;
    while (at > 0) {
      const above = (at - 1) >>> 1;
      const parent = heap[above]!;
      if (!comesBefore(lease, parent)) break;
      heap[at] = parent;
      parent.heapIndex = at;
      at = above;
    }
    heap[at] = lease;
    lease.heapIndex = at;
  }

  #siftDown(at: number): void {
    const heap = this.#heap;
    const lease = heap[at]!;
    for (;;) {
      let below = 2 * at + 1;
      if (below >= heap.length) break;
      if (below + 1 < heap.length && comesBefore(heap[below + 1]!, heap[below]!)) below += 1;
      const child = heap[below]!;
      if (!comesBefore(child, lease)) break;
      heap[at] = child;
      child.heapIndex = at;
      at = below;
    }
    heap[at] = lease;
    lease.heapIndex = at;
  }
}

function comesBefore(a: Lease, b: Lease): boolean {
  return a.deadline < b.deadline || (a.deadline === b.deadline && a.id < b.id);
}

function unlink(lease: Lease): void {
  lease.older.newer = lease.newer;
  lease.newer.older = lease.older;
  lease.older = lease;
  lease.newer = lease;
}
