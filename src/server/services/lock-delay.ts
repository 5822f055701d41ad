/**
 * Holds the requests for a lock, until their lock delay after a recovery or a restore is over
 * (docs/internals/design/backups.md#after-a-recovery).
 */

import { StoreError } from "../../base/errors.ts";
import { type LeaseId, NO_LEASE } from "../../base/ids.ts";
import type { Waiter } from "../../base/waiter.ts";
import type { Timer } from "../../platform/clock.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { isInLockDelay, lockDelayFor, lockTimerOf, timeUsedBy } from "../../state-machine/lock-delay.ts";
import type { LeaseExpirer } from "../background/lease-expiry.ts";
import type { Call } from "./handlers.ts";
import { type Delay, HeldRequests, type HeldRequestsOptions } from "./held-requests.ts";
import { locksIn } from "./lock-requests.ts";
import { LEASE_TTL } from "./locks.ts";

const DELAYED = "quorate: no lock is granted so soon after a recovery or a restore";
/** The leader checkpoints the timer after this time, or after this share of its term if that is longer. A restart loses no more. */
const CHECKPOINT_MS_MIN = 2_000;
const CHECKPOINT_SHARE = 1 / 8;

export interface LockDelayOptions extends HeldRequestsOptions {
  readonly raftHost: Pick<RaftHost, "machine" | "rejection" | "soft" | "linearizable">;
}

/** What a request for a lock depends on. */
interface Locks {
  /** The longest known TTL of its leases. */
  readonly ttl: number;
  /** A lease from before the recovery. */
  readonly lost: LeaseId | undefined;
  /** This member does not have one of the leases. */
  readonly lacksLease: boolean;
}

export class LockDelay implements Delay, RaftHostObserver {
  readonly #options: LockDelayOptions;
  readonly #expirer: LeaseExpirer;
  readonly #held: HeldRequests;
  /** The requests that have waited for a linearizable read. A lease that is still missing does not exist. */
  readonly #caughtUp = new WeakSet<Request>();
  /** By this member's clock, the timer with this serial number has started at this time, or earlier. */
  #started: { readonly serial: number; readonly at: number } | undefined;
  #nextCheckpoint: Timer | undefined;

  constructor(options: LockDelayOptions, expirer: LeaseExpirer) {
    this.#options = options;
    this.#expirer = expirer;
    // A short TTL must not wait behind a long one.
    this.#held = new HeldRequests(options, DELAYED, "any order");
  }

  start(): void {
    this.#elapsedMs();
  }

  onTermApplied(): void {
    this.#elapsedMs();
    this.#nextCheckpoint?.cancel();
    this.#scheduleCheckpoint(this.#options.clock.now());
  }

  onSnapshotInstalled(): void {
    this.#elapsedMs();
  }

  delays(request: Request): boolean {
    // Most members are in no delay, and must not pay for looking into each transaction.
    if (request.kind === "put" || request.kind === "range" || !this.#mustWait(Infinity)) return false;
    const locks = this.#locksOf(request);
    return locks !== undefined && (locks.lacksLease || this.#mustWait(locks.ttl));
  }

  /** Also throws `LEASE_NOT_FOUND` for a lost lease, and `LEADER_CHANGED` if the caller had better retry than wait. */
  hold(request: Request, call: Call, waiter: Waiter<void>): void {
    const { ttl, lost, lacksLease } = this.#locksOf(request)!;
    // The lease may still have the key of a lock that a lost write has released. The request would take that for its own.
    if (lost !== undefined) throw new StoreError("LEASE_NOT_FOUND", { details: { leaseId: lost } });
    if (lacksLease) {
      // Another member may have granted the lease a moment ago.
      const resolve = (): void => {
        this.#caughtUp.add(request);
        waiter.resolve();
      };
      this.#options.raftHost.linearizable(call.deadline).then(resolve, (error) => waiter.reject(error));
      return;
    }
    // Our own locks retry after this code. They count their TTL from the request, so a hold would use it up.
    if (call.asEtcd !== true && !ruleOf(request, "waits")) throw new StoreError("LEADER_CHANGED", { message: DELAYED });
    this.#held.hold(call, () => !this.#mustWait(ttl), waiter);
  }

  stop(): void {
    this.#nextCheckpoint?.cancel();
    this.#held.stop();
  }

  #mustWait(ttl: number): boolean {
    return isInLockDelay(this.#options.raftHost.machine) || this.#elapsedMs() < 1_000 * lockDelayFor(ttl);
  }

  /**
   * A lower bound of the time since the recovery or the restore. Infinity without a timer. This member counts on from each
   * call, so the first one should come early.
   */
  #elapsedMs(): number {
    const { clock, raftHost } = this.#options;
    const { lessor } = raftHost.machine;
    const timer = lockTimerOf(lessor);
    if (timer === undefined) return Infinity;
    const at = clock.now() - 1_000 * timeUsedBy(timer, lessor);
    if (this.#started?.serial !== timer.serial || at < this.#started.at) this.#started = { serial: timer.serial, at };
    return clock.now() - this.#started.at;
  }

  /** Undefined if the request takes no lock. */
  #locksOf(request: Request): Locks | undefined {
    const locks = locksIn(request);
    if (locks.length === 0) return undefined;
    const granted = new Set(locks.flatMap(({ lease, ttl }) => (ttl === undefined ? [] : lease)));
    let [ttl, lost, lacksLease] = [0, undefined as LeaseId | undefined, false];
    for (const { lease: id = NO_LEASE, ttl: own } of locks) {
      const lease = this.#options.raftHost.machine.lessor.lookup(id);
      ttl = Math.max(ttl, own ?? lease?.grantedTtl ?? (id === NO_LEASE ? LEASE_TTL : 0));
      if (granted.has(id) || id === NO_LEASE) continue;
      if (lease === undefined) lacksLease = !this.#caughtUp.has(request);
      else if (!lease.isRenewable) lost = id;
    }
    return { ttl, lost, lacksLease };
  }

  /** Without these checkpoints, each restart in the first five minutes would begin the delay again. */
  #scheduleCheckpoint(termBeganAt: number): void {
    const { clock, raftHost } = this.#options;
    if (raftHost.soft.role !== "leader" || lockTimerOf(raftHost.machine.lessor) === undefined) return;
    const waitMs = Math.max(CHECKPOINT_MS_MIN, CHECKPOINT_SHARE * (clock.now() - termBeganAt));
    this.#nextCheckpoint = clock.after(waitMs, () => {
      const timer = lockTimerOf(raftHost.machine.lessor);
      if (timer !== undefined && raftHost.rejection === undefined) this.#expirer.checkpoint(timer);
      this.#scheduleCheckpoint(termBeganAt);
    });
  }
}
