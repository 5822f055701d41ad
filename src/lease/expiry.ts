/**
 * Lease expiry: the leader's timers. They are not replicated: a new leader derives them from the `Lessor`. All times
 * are in milliseconds of a monotonic clock.
 *
 * The guarantee: no lease expires before its TTL has passed since its last acknowledged renewal, even if the leader
 * changes. So the caller must follow four rules:
 * - Create an `Expiry` only after applying an entry of the leader's own term. By then, all committed checkpoints are known.
 * - Acknowledge a renewal only after a ReadIndex round that began after the renewal arrived, because a deposed leader
 *   cannot complete such a round. Only "renewed" may be acknowledged.
 * - Put the leader's term into the proposals for `due`, `checkpointsDue` and `extraEntry`, and never forward them.
 *   Then an entry of a deposed leader is a no-op, and cannot revoke a lease that the new leader has renewed (B49).
 * - Name each lease by its `Grant` in these proposals. Then they cannot reach a later lease with the same id.
 *
 * A leader runs the lease clock on from the time that it finds in the state
 * (docs/internals/design/locks.md#lease-clock). It rounds the clock down, and a checkpoint up. So the next leader never
 * finds less time between them than the lease has left.
 */
import type { LeaseId } from "../base/ids.ts";
import { type Grant, type Lease, NO_CHECKPOINT } from "./lease.ts";
import type { Lessor } from "./lessor.ts";
import { Timers } from "./timers.ts";

/**
 * A lease that was not renewed for this long gets a checkpoint, as in etcd, and the lease clock advances this often. A
 * lease with less time left needs neither, because a new leader gives it this much.
 */
export const CHECKPOINT_INTERVAL_MS: number = 5 * 60_000;
/** A new leader rewrites a checkpoint only if the next leader would otherwise add more than this. */
const FORGOTTEN_MS_MAX = 3_000;
/** How many slots one call searches for a lease that needs the lease clock. That takes about a millisecond. */
const SEARCH_SLOTS = 50_000;

export type Renewal =
  /** The deadline has moved. Acknowledge the renewal after the ReadIndex round. */
  | "renewed"
  /**
   * The deadline has moved, but a new leader would start from an older lease checkpoint. So propose to remove it,
   * and renew again once that is applied.
   */
  | "checkpointed"
  /** A revoke of this lease is in flight. If it is applied, respond with TTL 0. If it fails, renew again. */
  | "revoking";

export interface Checkpoint extends Grant {
  /** Seconds. */
  readonly remainingTtl: number;
}

/** What one entry of the log says. Without checkpoints, it only advances the lease clock. */
export interface Checkpoints {
  /** The time of the lease clock from which the remaining TTLs count. */
  readonly clock: number;
  readonly checkpoints: readonly Checkpoint[];
}

export interface TimeToLive {
  /** Whole seconds left. 0 for an overdue lease, because a keep-alive may still renew it. -1 if there is no such lease. */
  readonly ttl: number;
  readonly grantedTtl: number;
}

/** What the TTL clock knows of a lease without a holder. */
export interface TimeUsed {
  /** From the lease's start to the last timestamp of earlier terms. Negative if its start is later, or unknown. */
  readonly ms: number;
  /** From that timestamp to the start of this term. Undefined if that time does not count for the lease. */
  readonly downtimeMs: number | undefined;
}

export interface ExpiryOptions {
  /** Whether a put with a `ttl` has granted the lease, and its key is the only one. */
  readonly isDedicated: (lease: Lease) => boolean;
  /** Seconds. A new leader gives a dedicated lease at least this long. */
  readonly minimumTtl: number;
  readonly checkpointIntervalMs?: number | undefined;
  readonly timeUsedBy?: ((lease: Lease) => TimeUsed | undefined) | undefined;
}

/** The timers of one leader, in one term. */
export class Expiry {
  readonly #lessor: Lessor;
  readonly #options: ExpiryOptions;
  readonly #checkpointIntervalMs: number;
  /** When the leader may revoke each lease. A lease has none if it is in `#revoking`, or its timers have not started. */
  readonly #deadlines = new Timers();
  /** When each lease needs its checkpoint. It needs only one until it is renewed. */
  readonly #checkpointTimes = new Timers();
  /** The leases whose revoke is in flight: their deadlines, by slot. */
  readonly #revoking = new Map<number, number>();
  /** The leases of the `Checkpoints` in flight, if there are any. */
  #checkpointing: Set<LeaseId> | undefined;
  /** The same for each `extraEntry`. These do not wait for each other. */
  readonly #extraEntries = new Map<Checkpoints, Set<LeaseId>>();
  /** The timers of leases from before this term count from here, however late they start. */
  readonly #promotedAt: number;
  /** The lease clock at `#promotedAt`. */
  readonly #promotedClock: number;
  /** When the lease clock must advance, unless no lease needs that by then. */
  #clockDueAt = Infinity;
  /** No lease up to this slot needs that. */
  #searched = 0;
  /** The leases up to this slot have their timers. */
  #adopted = 0;
  #isAdopted = false;
  #now: number;

  /**
   * Each lease gets its full TTL, or what its checkpoint has left, but at least the checkpoint interval. For a dedicated
   * lease, that floor is the minimum TTL. A key with a `ttl` gets only what it has left. Call `adopt` until it returns true.
   *
   * Unlike etcd, this adds no election timeout to the deadlines. A leader acknowledges a renewal only after a quorum
   * has confirmed its leadership, so all acknowledged renewals are older than this member's election.
   */
  constructor(lessor: Lessor, now: number, options: ExpiryOptions) {
    this.#lessor = lessor;
    this.#options = options;
    this.#checkpointIntervalMs = options.checkpointIntervalMs ?? CHECKPOINT_INTERVAL_MS;
    this.#promotedAt = now;
    this.#promotedClock = lessor.clock;
    this.#now = now;
  }

  /** Leases that wait for their revoke to be applied. */
  get pendingRevokes(): number {
    return this.#revoking.size;
  }

  /** Whether the leases that were overdue at the start of this term are revoked. */
  isCaughtUp(): boolean {
    const isLater = (deadline: number): boolean => deadline > this.#promotedAt;
    return this.#isAdopted && isLater(this.#deadlines.earliest) && this.#revoking.values().every(isLater);
  }

  /** When `due` or `checkpointsDue` has work next. Infinity if no lease has a timer. */
  get nextDueAt(): number {
    return Math.min(this.#deadlines.earliest, this.#checkpointTimes.earliest, this.#clockDueAt);
  }

  /** Starts the timers of the leases in the next `count` slots. Returns true once all leases have theirs. */
  adopt(count: number): boolean {
    const last = Math.min(this.#adopted + count, this.#lessor.lastSlot);
    while (this.#adopted < last) {
      const lease = this.#lessor.at(++this.#adopted);
      if (lease !== undefined) this.deadlineOf(lease);
    }
    this.#isAdopted = this.#adopted === this.#lessor.lastSlot;
    return this.#isAdopted;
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
    const ttlMs = lease.grantedTtl * 1000;
    const checkpointMs = lease.expiresAt === NO_CHECKPOINT ? Infinity : (lease.expiresAt - this.#promotedClock) * 1000;
    const { ms: usedMs = -Infinity, downtimeMs } = this.#options.timeUsedBy?.(lease) ?? {};
    const knownMs = Math.min(checkpointMs, ttlMs - usedMs);
    const leftMs = downtimeMs === undefined ? this.#withFloor(lease, knownMs) : Math.max(0, knownMs - downtimeMs);
    const deadline = this.#promotedAt + Math.min(leftMs, ttlMs);
    if (lease.expiresAt === NO_CHECKPOINT) this.#setDeadline(lease, deadline);
    else {
      this.#deadlines.set(lease.slot, deadline);
      // The TTL clock keeps the downtime for the next leader, but it has too late a start for a lease from before a reset.
      const forgottenMs = Math.min(downtimeMs ?? 0, ttlMs - usedMs - checkpointMs);
      if (leftMs > 0 && forgottenMs > FORGOTTEN_MS_MAX) this.#checkpointTimes.set(lease.slot, this.#promotedAt);
      // Also restarts a search that has passed this slot before its timer had started.
      this.#scheduleClock(Math.min(this.#clockDueAt, this.#promotedAt + this.#checkpointIntervalMs));
    }
    return this.#deadlines.get(lease.slot);
  }

  /**
   * Handles a keep-alive that arrived at `now`. Keep-alives may be handled in any order. A late keep-alive still renews
   * the lease, unless a revoke is already proposed.
   */
  renew(lease: Lease, now: number): Renewal {
    this.#tick(now);
    if (this.#revoking.has(lease.slot)) return "revoking";
    this.#setDeadline(lease, Math.max(this.deadlineOf(lease), now + lease.grantedTtl * 1000));
    const hasCheckpoint = lease.expiresAt !== NO_CHECKPOINT || this.#isCheckpointInFlight(lease);
    return hasCheckpoint ? "checkpointed" : "renewed";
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
   * Returns the entry to propose, if one is due, so that a new leader does not give leases their full TTL again. It has
   * at most `limit` checkpoints. Returns no other until `checkpointsSettled` is called.
   */
  checkpointsDue(now: number, limit: number): Checkpoints | undefined {
    const at = this.#tick(now);
    if (this.#checkpointing !== undefined) return undefined;
    const clock = this.clockAt(at);
    const checkpoints: Checkpoint[] = [];
    for (let left = limit; left > 0 && this.#checkpointTimes.earliest <= at; left--) {
      const lease = this.#lessor.at(this.#checkpointTimes.first())!;
      this.#checkpointTimes.set(lease.slot, Infinity);
      const isNeeded = this.#isFarAway(this.deadlineOf(lease), at) || lease.expiresAt !== NO_CHECKPOINT;
      if (isNeeded) checkpoints.push(this.#checkpointOf(lease, clock));
    }
    if (checkpoints.length === 0 && !this.#isClockDue(at)) return undefined;
    this.#checkpointing = new Set(checkpoints.map(({ id }) => id));
    this.#scheduleClock(at + this.#checkpointIntervalMs);
    return { clock, checkpoints };
  }

  /** Call this once the entry in flight is applied, or is certainly not in the log. A rejected entry is due again at once. */
  checkpointsSettled(outcome: "applied" | "rejected"): void {
    if (outcome === "rejected") this.#scheduleClock(this.#now);
    for (const id of this.#checkpointing ?? []) {
      const lease = this.#lessor.lookup(id);
      // A lease that was renewed meanwhile has its next time already.
      if (lease?.expiresAt !== NO_CHECKPOINT || this.#checkpointTimes.get(lease.slot) < Infinity) continue;
      // An applied entry leaves no lease checkpoint if the remaining TTL was rounded up to the full TTL.
      if (outcome === "rejected") this.#checkpointTimes.set(lease.slot, this.#now);
      else this.#scheduleCheckpoint(lease.slot, this.deadlineOf(lease));
    }
    this.#checkpointing = undefined;
  }

  /**
   * Returns an entry to propose beside those that are due. It advances the lease clock, and has checkpoints of these leases,
   * however little time they have left.
   */
  extraEntry(leases: readonly Lease[], now: number): Checkpoints {
    const clock = this.clockAt(this.#tick(now));
    const checkpoints = leases.filter(({ exists }) => exists).map((lease) => this.#checkpointOf(lease, clock));
    const entry = { clock, checkpoints };
    this.#extraEntries.set(entry, new Set(checkpoints.map(({ id }) => id)));
    return entry;
  }

  /** Call this once that entry is applied, or is certainly not in the log. */
  extraEntrySettled(entry: Checkpoints): void {
    this.#extraEntries.delete(entry);
  }

  timeToLive(lease: Lease | undefined, now: number): TimeToLive {
    const at = this.#tick(now);
    if (lease === undefined) return { ttl: -1, grantedTtl: 0 };
    return { ttl: Math.max(0, Math.floor((this.deadlineOf(lease) - at) / 1000)), grantedTtl: lease.grantedTtl };
  }

  /** The lease clock at this time. */
  clockAt(time: number): number {
    return this.#promotedClock + Math.floor(this.#secondsUntil(time));
  }

  /** Returns the highest time seen so far, so that time never goes backwards. */
  #tick(now: number): number {
    if (now > this.#now) this.#now = now;
    return this.#now;
  }

  /**
   * The holder may have been unable to renew the lease during the election, so it needs time for that. A dedicated
   * lease usually has no holder, and would never expire if deploys came more often than the interval.
   */
  #withFloor(lease: Lease, leftMs: number): number {
    if (leftMs >= this.#checkpointIntervalMs) return leftMs;
    const { isDedicated, minimumTtl } = this.#options;
    return isDedicated(lease) ? Math.max(leftMs, minimumTtl * 1000) : this.#checkpointIntervalMs;
  }

  #checkpointOf(lease: Lease, clock: number): Checkpoint {
    const expiresAt = this.#promotedClock + Math.ceil(this.#secondsUntil(this.deadlineOf(lease)));
    // With 0 or less, an overdue lease would get its full TTL again.
    return { id: lease.id, serial: lease.serial, remainingTtl: Math.max(1, expiresAt - clock) };
  }

  #isCheckpointInFlight({ id }: Lease): boolean {
    for (const ids of this.#extraEntries.values()) if (ids.has(id)) return true;
    return this.#checkpointing?.has(id) === true;
  }

  #setDeadline({ slot }: Lease, deadline: number): void {
    this.#deadlines.set(slot, deadline);
    this.#scheduleCheckpoint(slot, deadline);
  }

  #scheduleCheckpoint(slot: number, deadline: number): void {
    const at = this.#now + this.#checkpointIntervalMs;
    this.#checkpointTimes.set(slot, this.#isFarAway(deadline, at) ? at : Infinity);
  }

  #scheduleClock(at: number): void {
    this.#clockDueAt = at;
    this.#searched = 0;
  }

  /** Searches for a checkpoint that the lease clock would shorten. Without one, the clock stops and the store is idle. */
  #isClockDue(at: number): boolean {
    if (this.#clockDueAt > at) return false;
    const last = Math.min(this.#searched + SEARCH_SLOTS, this.#lessor.lastSlot);
    while (this.#searched < last) {
      const deadline = this.#deadlines.get(++this.#searched);
      if (deadline === Infinity || !this.#isFarAway(deadline, at)) continue;
      if (this.#lessor.at(this.#searched)!.expiresAt !== NO_CHECKPOINT) return true;
    }
    if (this.#searched === this.#lessor.lastSlot) this.#scheduleClock(Infinity);
    return false;
  }

  /** Whether the lease has more time left than a new leader gives it anyway. */
  #isFarAway(deadline: number, at: number): boolean {
    return deadline - at > this.#checkpointIntervalMs;
  }

  /** From the start of this term. */
  #secondsUntil(time: number): number {
    return (time - this.#promotedAt) / 1000;
  }
}
