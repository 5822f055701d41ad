/**
 * The lease requests that only the leader can serve, because only it has the deadlines: keep-alives, the time to live,
 * and the list with details. A follower forwards them.
 */
import { StoreError } from "../../base/errors.ts";
import { compareIds, type LeaseId } from "../../base/ids.ts";
import type { Lease } from "../../lease/lease.ts";
import type { Clock } from "../../platform/clock.ts";
import { ANONYMOUS, unauthenticated } from "../../protocol/identity.ts";
import type { LeaseKeepAliveRequest, LeasesRequest, LeaseTimeToLiveRequest } from "../../protocol/requests.ts";
import type {
  LeaseDetails,
  LeaseKeepAliveResult,
  LeasesResult,
  LeaseTimeToLiveResult,
  ResultOf,
} from "../../protocol/responses.ts";
import type { SoftState } from "../../raft/ready.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import { hasOnePlainKey } from "../../state-machine/lock-delay.ts";
import type { LeaseExpirer, Primary } from "../background/lease-expiry.ts";

/** How many slots and keys a scan visits per event loop iteration. */
const STEPS_PER_ITERATION = 2_000;
/** The maximum number of leases in one response that lists leases. */
const DETAILS_MAX = 1_000;
/** The approximate maximum bytes of keys in that response. Between members, a larger message would delay heartbeats. */
const DETAILS_BYTES_MAX = 1 << 20;
/** The backoff before a follower retries at the leader, as in etcd (etcd-semantics 5.5). */
const RETRY_MS = 50;

type LeaderRequest = LeaseKeepAliveRequest | LeaseTimeToLiveRequest | LeasesRequest;

export interface PrimaryLessorServiceOptions {
  readonly clock: Clock;
  readonly raftHost: Pick<RaftHost, "soft" | "machine" | "atBoundary" | "callPeer" | "linearizable">;
}

export class PrimaryLessorService implements RaftHostObserver {
  readonly #options: PrimaryLessorServiceOptions;
  readonly #expirer: LeaseExpirer;
  /** Fails every pending wait when the member stops. */
  readonly #waits = new Set<(error: StoreError) => void>();
  /** Wakes each request that waits for a leader. */
  readonly #leaderless = new Set<() => void>();
  #stopped = false;
  /** The number of keep-alives that renewed a lease while this member was the leader. */
  renewed = 0;
  /** The number of keep-alives from this member's clients that renewed nothing. */
  renewalsFailed = 0;

  constructor(options: PrimaryLessorServiceOptions, expirer: LeaseExpirer) {
    this.#options = options;
    this.#expirer = expirer;
  }

  stop(): void {
    this.#stopped = true;
    for (const end of [...this.#waits]) end(new StoreError("STOPPED"));
  }

  onRoleChange({ leader }: SoftState): void {
    if (leader !== undefined) for (const wake of this.#leaderless) wake();
  }

  async keepAlive(
    request: LeaseKeepAliveRequest,
    deadline: number,
    isAnonymous: boolean = false,
  ): Promise<LeaseKeepAliveResult> {
    let ttl = 0;
    try {
      const response = await this.handle(request, deadline, isAnonymous);
      ttl = response.ttl;
      return response;
    } finally {
      if (ttl === 0) this.renewalsFailed += 1;
    }
  }

  /**
   * Serves the request as the leader, or forwards it to the leader. While there is no leader, waits for one until
   * the deadline.
   */
  async handle<Q extends LeaderRequest>(
    request: Q,
    deadline: number,
    isAnonymous: boolean = false,
  ): Promise<ResultOf<Q>> {
    const { clock, raftHost } = this.#options;
    for (;;) {
      try {
        const { role, leader } = raftHost.soft;
        if (role === "leader") return (await this.serve(request, deadline, isAnonymous)) as ResultOf<Q>;
        if (leader === undefined) throw new StoreError("NO_LEADER");
        return await raftHost.callPeer(leader, request, deadline, isAnonymous);
      } catch (error) {
        if (this.#stopped) throw new StoreError("STOPPED", { cause: error });
        if (!isRetryable(error)) throw error;
        if (clock.now() >= deadline - RETRY_MS) {
          throw StoreError.is(error, "NO_LEADER") ? error : new StoreError("TIMEOUT", { cause: error });
        }
      }
      await this.#backOff(deadline);
    }
  }

  /** Without a leader, a retry is useless. So this waits for one, but leaves the time for an error to reach the caller. */
  async #backOff(deadline: number): Promise<void> {
    const { clock, raftHost } = this.#options;
    const woken = Promise.withResolvers<void>();
    const hasLeader = raftHost.soft.leader !== undefined;
    if (!hasLeader) this.#leaderless.add(woken.resolve);
    await this.#withDeadline(woken.promise, hasLeader ? clock.now() + RETRY_MS : deadline - RETRY_MS).catch(() => {});
    this.#leaderless.delete(woken.resolve);
  }

  /** Serves the request as the leader. Throws `NOT_LEADER` if this member is not the leader. */
  serve(
    request: LeaderRequest,
    deadline: number,
    isAnonymous: boolean = false,
  ): Promise<LeaseKeepAliveResult | LeaseTimeToLiveResult | LeasesResult> {
    switch (request.kind) {
      case "leaseKeepAlive":
        return this.#keepAlive(request.id, deadline, isAnonymous);
      case "leaseTimeToLive":
        return this.#timeToLive(request.id, request.keys === true, deadline, isAnonymous);
      case "leases":
        return this.#details(request, deadline, isAnonymous);
    }
  }

  async #keepAlive(id: LeaseId, deadline: number, isAnonymous: boolean): Promise<LeaseKeepAliveResult> {
    const { clock, raftHost } = this.#options;
    const arrivedAt = clock.now();
    for (;;) {
      const primary = await this.#primary(deadline, isAnonymous);
      this.#requireCurrent(primary);
      const lease = this.#extendable(id);
      if (lease === undefined) {
        // The grant may be committed but not yet applied here.
        await raftHost.linearizable(deadline);
        if (this.#extendable(id) === undefined) return { kind: "leaseKeepAlive", id, ttl: 0 };
        continue;
      }
      switch (this.#expirer.renew(primary, lease, arrivedAt)) {
        case "revoking":
          await this.#waitForRevoke(primary, lease, deadline);
          break;
        case "checkpointed":
          await this.#withDeadline(primary.timestamps.renew(lease), deadline);
          break;
        case "renewed":
          await raftHost.linearizable(deadline, id);
          // If leadership has moved in the meantime, the read proves nothing about this member's deadlines.
          this.#requireCurrent(primary);
          this.renewed += 1;
          return { kind: "leaseKeepAlive", id, ttl: lease.exists && lease.isRenewable ? lease.grantedTtl : 0 };
      }
    }
  }

  /**
   * The keep-alive of a lease from before a recovery fails. A holder that ignores the failure is still at work. So its one
   * key stays while its keep-alives go on.
   */
  #extendable(id: LeaseId): Lease | undefined {
    const { lessor, store } = this.#options.raftHost.machine;
    const lease = lessor.lookup(id);
    return lease !== undefined && (lease.isRenewable || hasOnePlainKey(lease, store.keys)) ? lease : undefined;
  }

  async #timeToLive(
    id: LeaseId,
    keys: boolean,
    deadline: number,
    isAnonymous: boolean,
  ): Promise<LeaseTimeToLiveResult> {
    const { clock, raftHost } = this.#options;
    const primary = await this.#caughtUpPrimary(deadline, isAnonymous);
    // etcd skips this round trip. But a new leader may have revoked or renewed the lease already.
    await raftHost.linearizable(deadline);
    // Wait until no entry is half applied: a lease may have lost only some of its keys.
    await this.#withDeadline(new Promise<void>((resolve) => raftHost.atBoundary(resolve)), deadline);
    this.#requireCurrent(primary);
    const left = primary.expiry.timeToLive(raftHost.machine.lessor.lookup(id), clock.now());
    return { kind: "leaseTimeToLive", id, ...left, keys: keys ? raftHost.machine.leaseKeys(id) : [] };
  }

  /**
   * Scans all leases that the user may see, a slice per event loop iteration, and returns the first ones in the
   * requested order.
   */
  async #details(
    { by, startAfter, limit = 0, user = ANONYMOUS }: LeasesRequest,
    deadline: number,
    isAnonymous: boolean,
  ): Promise<LeasesResult> {
    const { clock, raftHost } = this.#options;
    const primary = await this.#caughtUpPrimary(deadline, isAnonymous);
    await raftHost.linearizable(deadline);
    this.#requireCurrent(primary);
    const most = limit <= 0 ? DETAILS_MAX : Math.min(limit, DETAILS_MAX);
    const { lessor, access } = raftHost.machine;
    let first: Lease[] = [];
    let more = false;
    const byDeadline = (a: Lease, b: Lease): number =>
      primary.expiry.deadlineOf(a) - primary.expiry.deadlineOf(b) || byId(a, b);
    const cut = (): void => {
      first = first.filter((lease) => lease.exists);
      first.sort(by === "expiry" ? byDeadline : byId);
      more ||= first.length > most;
      first.length = Math.min(first.length, most);
    };
    let left = STEPS_PER_ITERATION;
    for (let slot = 1; slot <= lessor.lastSlot; slot++) {
      if (--left <= 0) {
        left = STEPS_PER_ITERATION;
        await this.#withDeadline(new Promise<void>((resolve) => clock.defer(resolve)), deadline);
        this.#requireCurrent(primary);
      }
      const lease = lessor.at(slot);
      if (lease === undefined) continue;
      left -= lease.keyCount;
      if (by !== "expiry" && startAfter !== undefined && lease.id <= startAfter) continue;
      if (!access.maySeeLease(user, lease)) continue;
      if (first.push(lease) >= 2 * DETAILS_MAX) cut();
    }
    // Wait until no entry is half applied: a lease may have lost only some of its keys.
    await this.#withDeadline(new Promise<void>((resolve) => raftHost.atBoundary(resolve)), deadline);
    this.#requireCurrent(primary);
    cut();
    const { keys } = raftHost.machine.store;
    const leases: LeaseDetails[] = [];
    let capacity = DETAILS_BYTES_MAX;
    for (const lease of first) {
      if (capacity <= 0) break;
      const readable = access.readableKeys(user, lease);
      const [one] = readable.keys;
      const details = { id: lease.id, ...primary.expiry.timeToLive(lease, clock.now()), keys: readable.keyCount };
      const key = one === undefined ? undefined : keys.nameOf(one);
      leases.push(key === undefined ? details : { ...details, key });
      capacity -= key?.length ?? 0;
    }
    return { kind: "leases", leases, more: more || leases.length < first.length };
  }

  /**
   * Waits until this member is the primary lessor. Throws `NOT_LEADER` if it is not the leader. Rejects an anonymous
   * caller if authentication is enabled: a follower or a new leader may have admitted it with outdated users.
   */
  async #primary(deadline: number, isAnonymous: boolean): Promise<Primary> {
    const isRejected = (): boolean => isAnonymous && this.#options.raftHost.machine.users.isEnabled;
    const { role, term } = this.#options.raftHost.soft;
    if (role !== "leader") throw new StoreError("NOT_LEADER");
    // A new leader becomes the primary lessor once the first entry of its term is applied. The read waits for that
    // entry. A rejection needs the read too, because authentication may just have been disabled.
    if (this.#expirer.primary?.term !== term || isRejected()) await this.#options.raftHost.linearizable(deadline);
    if (isRejected()) throw unauthenticated(ANONYMOUS);
    const { primary } = this.#expirer;
    if (primary?.term !== term) throw new StoreError("NOT_LEADER");
    return primary;
  }

  /** Like `#primary`, but also waits until the keys that have expired before its term are deleted. */
  async #caughtUpPrimary(deadline: number, isAnonymous: boolean): Promise<Primary> {
    const primary = await this.#primary(deadline, isAnonymous);
    if (primary.catchingUp !== undefined) await this.#withDeadline(primary.catchingUp.promise, deadline);
    return primary;
  }

  #requireCurrent(primary: Primary): void {
    if (!this.#expirer.isCurrent(primary)) throw new StoreError("NOT_LEADER");
  }

  #waitForRevoke(primary: Primary, lease: Lease, deadline: number): Promise<void> {
    const ended = Promise.withResolvers<void>();
    const cancel = this.#expirer.onRevokeEnded(primary, lease, ended.resolve);
    return this.#withDeadline(ended.promise, deadline).finally(cancel);
  }

  /** Rejects with `TIMEOUT` at the deadline, and with `STOPPED` when the member stops. */
  #withDeadline<T>(promise: Promise<T>, deadline: number): Promise<T> {
    const { clock } = this.#options;
    return new Promise((resolve, reject) => {
      const end = (error: unknown): void => {
        done();
        reject(error);
      };
      const timer = clock.after(Math.max(0, deadline - clock.now()), () => end(new StoreError("TIMEOUT")));
      const done = (): void => {
        this.#waits.delete(end);
        timer.cancel();
      };
      this.#waits.add(end);
      promise.then((value) => {
        done();
        resolve(value);
      }, end);
    });
  }
}

const byId = (a: Lease, b: Lease): number => compareIds(a.id, b.id);

/** Whether a retry may succeed. These requests are safe to retry. */
function isRetryable(error: unknown): boolean {
  return (
    StoreError.is(error, "NOT_LEADER") ||
    StoreError.is(error, "NO_LEADER") ||
    StoreError.is(error, "LEADER_CHANGED") ||
    StoreError.is(error, "CONNECTION_LOST")
  );
}
