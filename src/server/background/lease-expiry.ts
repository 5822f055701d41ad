/**
 * Lease expiry and renewal. While this member is the leader, it acts as the primary lessor: it renews leases, and
 * proposes revokes and checkpoints when they are due. lease/expiry.ts holds the deadlines.
 *
 * Its proposals carry the leader's term and are never forwarded. Otherwise a deposed leader could revoke a lease that
 * the new leader has renewed (B49).
 */
import { deferred } from "../../base/deferred.ts";
import { StoreError } from "../../base/errors.ts";
import { type LeaseId, leaseId, NO_LEASE, type Term } from "../../base/ids.ts";
import { Expiry, type Renewal } from "../../lease/expiry.ts";
import type { Lease } from "../../lease/lease.ts";
import type { Lessor } from "../../lease/lessor.ts";
import { effectiveTtl } from "../../lease/ttl.ts";
import { type Clock, detach, type Timer } from "../../platform/clock.ts";
import type { Random } from "../../platform/random.ts";
import { ANONYMOUS, unauthenticated } from "../../protocol/identity.ts";
import type {
  LeaseGrantRequest,
  LeaseKeepAliveRequest,
  LeasesRequest,
  LeaseTimeToLiveRequest,
} from "../../protocol/requests.ts";
import type {
  LeaseDetails,
  LeaseKeepAliveResult,
  LeasesResult,
  LeaseTimeToLiveResult,
  ResultOf,
} from "../../protocol/responses.ts";
import { randomId } from "../../raft-host/bootstrap/initial-state.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { RaftHost } from "../../raft-host/raft-host.ts";
import type { LeaseGrantCommand } from "../../state-machine/command.ts";
import type { StateMachine } from "../../state-machine/state-machine.ts";

/** The shortest time between two checks of the deadlines, and so how late a lease may expire in a healthy cluster. */
const ROUND_MS = 250;
/** The read that confirms the leadership may wait for many entries that are not applied yet. */
const CONFIRM_TIMEOUT_MS = 10_000;
/** The maximum number of revokes in flight. This bounds memory. */
const REVOKES_MAX = 256;
/** The maximum number of leases in one checkpoint entry, as in etcd. */
const CHECKPOINTS_MAX = 1_000;
/** How many leases inherited from an earlier leader get their deadlines per event loop iteration. */
const LEASES_PER_ITERATION = 2_000;
/** The maximum number of leases in one response that lists leases. */
const DETAILS_MAX = 1_000;
/** The approximate maximum bytes of keys in that response. Between members, a larger message would delay heartbeats. */
const DETAILS_BYTES_MAX = 1 << 20;
/** The backoff before a follower retries at the leader, as in etcd (etcd-semantics 5.5). */
const RETRY_MS = 50;

/** Requests that only the leader can serve. */
type LeaderRequest = LeaseKeepAliveRequest | LeaseTimeToLiveRequest | LeasesRequest;

export interface LeaseExpirerOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly electionTimeoutMs: number;
  readonly heartbeatIntervalMs: number;
  readonly leaseCheckpointIntervalMs?: number | undefined;
  readonly raftHost: Pick<RaftHost, "soft" | "machine" | "atBoundary" | "callPeer" | "propose" | "linearizable">;
}

interface Clearing {
  readonly mark: number;
  readonly done: Promise<void>;
}

export class LeaseExpirer implements RaftHostObserver {
  readonly #options: LeaseExpirerOptions;
  readonly #expiry: Expiry;
  /**
   * The term in which this member is the primary lessor: from the first applied entry of that term, for as long as it
   * is the leader.
   */
  #term: Term | undefined;
  #lessor: Lessor | undefined;
  /** Undefined while no lease has a deadline here. */
  #nextRound: { readonly at: number; readonly timer: Timer } | undefined;
  #lastRoundAt = -Infinity;
  /** The last round up to which this member had run without a pause, since a quorum confirmed its leadership. */
  #confirmedAt = -Infinity;
  /** Callers that wait for a revoke: until it is applied or lost, or until this member loses leadership. */
  readonly #revokeWaiters = new Map<Lease, Set<() => void>>();
  readonly #clearing = new Map<Lease, Clearing>();
  #checkpointing = false;
  /** Fails every pending wait when the member stops. */
  readonly #waits = new Set<(error: StoreError) => void>();
  #stopped = false;
  /** The number of keep-alives that renewed a lease while this member was the leader. */
  renewed = 0;
  /** The number of keep-alives from this member's clients that renewed nothing. */
  renewalsFailed = 0;

  constructor(options: LeaseExpirerOptions) {
    this.#options = options;
    this.#expiry = new Expiry({ checkpointIntervalMs: options.leaseCheckpointIntervalMs });
  }

  start(): void {
    this.onSnapshotInstalled(this.#options.raftHost.machine);
  }

  stop(): void {
    this.#stopped = true;
    for (const end of [...this.#waits]) end(new StoreError("STOPPED"));
    this.#demote();
  }

  /** All checkpoints of earlier leaders are applied now. */
  onTermApplied(): void {
    this.onRoleChange();
  }

  onSnapshotInstalled(machine: StateMachine): void {
    if (this.#lessor !== undefined) this.#lessor.observer = undefined;
    this.#lessor = machine.lessor;
    this.#lessor.observer = {
      granted: (lease) => {
        this.#expiry.granted(lease, this.#options.clock.now());
        this.#scheduleRound();
      },
      revoked: (lease) => {
        this.#expiry.revoked(lease);
        this.#wakeRevokeWaiters(lease);
      },
    };
  }

  /** Promotes this member to primary lessor if it is now the leader, and demotes it if it no longer is. */
  onRoleChange(): void {
    if (this.#stopped) return;
    const { machine, soft } = this.#options.raftHost;
    const { role, term } = soft;
    if (this.#term !== undefined && (role !== "leader" || term !== this.#term)) this.#demote();
    if (this.#term !== undefined || role !== "leader") return;
    // All checkpoints of earlier leaders come before the first entry of this term.
    if (machine.applied.term !== term) return;
    this.#term = term;
    this.#expiry.promote(machine.lessor.leases(), this.#options.clock.now());
    this.#adopt(term);
  }

  /** Throws `LEASE_TTL_TOO_LARGE`. */
  grantCommand(request: LeaseGrantRequest): LeaseGrantCommand {
    const ttl = effectiveTtl(request.ttl, this.#options.electionTimeoutMs);
    let id = request.id ?? NO_LEASE;
    const isChosenHere = id === NO_LEASE;
    while (id === NO_LEASE || (isChosenHere && this.#options.raftHost.machine.lessor.lookup(id) !== undefined)) {
      id = leaseId(BigInt.asUintN(63, randomId(this.#options.random)));
    }
    return { kind: "leaseGrant", id, ttl };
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
   * Serves the request as the leader, or forwards it to the leader. While there is no leader, retries until the
   * deadline.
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
        if (clock.now() + RETRY_MS >= deadline) {
          throw StoreError.is(error, "NO_LEADER") ? error : new StoreError("TIMEOUT", { cause: error });
        }
      }
      await this.#withDeadline(new Promise<void>(() => {}), clock.now() + RETRY_MS).catch(() => {});
    }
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
      const term = await this.#primaryTerm(deadline, isAnonymous);
      const lease = this.#renewable(id);
      if (lease === undefined) {
        // The grant may be committed but not yet applied here.
        await raftHost.linearizable(deadline);
        if (this.#renewable(id) === undefined) return { kind: "leaseKeepAlive", id, ttl: 0 };
        continue;
      }
      const renewal: Renewal = this.#expiry.renew(lease, arrivedAt);
      switch (renewal.kind) {
        case "demoted":
          throw new StoreError("NOT_LEADER");
        case "revoking":
          await this.#waitForRevoke(lease, deadline);
          break;
        case "checkpointed":
          await this.#withDeadline(this.#clearCheckpoint(lease, renewal.mark, term), deadline);
          break;
        case "renewed":
          await raftHost.linearizable(deadline, id);
          // If leadership has moved in the meantime, the read proves nothing about this member's deadlines.
          if (!this.#isPrimary(term)) throw new StoreError("NOT_LEADER");
          this.renewed += 1;
          return {
            kind: "leaseKeepAlive",
            id,
            ttl: raftHost.machine.lessor.lookup(id) === lease ? lease.grantedTtl : 0,
          };
      }
    }
  }

  #renewable(id: LeaseId): Lease | undefined {
    const lease = this.#options.raftHost.machine.lessor.lookup(id);
    return lease?.isRenewable === true ? lease : undefined;
  }

  async #timeToLive(
    id: LeaseId,
    keys: boolean,
    deadline: number,
    isAnonymous: boolean,
  ): Promise<LeaseTimeToLiveResult> {
    const { clock, raftHost } = this.#options;
    const term = await this.#primaryTerm(deadline, isAnonymous);
    // etcd skips this round trip. But a new leader may have revoked or renewed the lease already.
    await raftHost.linearizable(deadline);
    // Wait until no entry is half applied: a lease may have lost only some of its keys.
    await this.#withDeadline(new Promise<void>((resolve) => raftHost.atBoundary(resolve)), deadline);
    if (!this.#isPrimary(term)) throw new StoreError("NOT_LEADER");
    const left = this.#expiry.timeToLive(raftHost.machine.lessor.lookup(id), clock.now());
    if (left === undefined) throw new StoreError("NOT_LEADER");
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
    const term = await this.#primaryTerm(deadline, isAnonymous);
    await raftHost.linearizable(deadline);
    const most = limit <= 0 ? DETAILS_MAX : Math.min(limit, DETAILS_MAX);
    const { lessor, access } = raftHost.machine;
    let first: Lease[] = [];
    let more = false;
    const cut = (): void => {
      first = first.filter((lease) => lessor.lookup(lease.id) === lease);
      first.sort(by === "expiry" ? byDeadline : byId);
      more ||= first.length > most;
      first.length = Math.min(first.length, most);
    };
    let left = LEASES_PER_ITERATION;
    for (const lease of lessor.leases()) {
      left -= 1 + lease.keyCount;
      if (left <= 0) {
        left = LEASES_PER_ITERATION;
        await this.#withDeadline(new Promise<void>((resolve) => clock.defer(resolve)), deadline);
        if (!this.#isPrimary(term)) throw new StoreError("NOT_LEADER");
      }
      if (by !== "expiry" && startAfter !== undefined && lease.id <= startAfter) continue;
      if (!access.maySeeLease(user, lease)) continue;
      // This starts the timer of a lease that has none yet.
      this.#expiry.timeToLive(lease, clock.now());
      if (first.push(lease) >= 2 * DETAILS_MAX) cut();
    }
    // Wait until no entry is half applied: a lease may have lost only some of its keys.
    await this.#withDeadline(new Promise<void>((resolve) => raftHost.atBoundary(resolve)), deadline);
    if (!this.#isPrimary(term)) throw new StoreError("NOT_LEADER");
    cut();
    const { keys } = raftHost.machine.store;
    const leases: LeaseDetails[] = [];
    let capacity = DETAILS_BYTES_MAX;
    for (const lease of first) {
      if (capacity <= 0) break;
      const readable = access.readableKeys(user, lease);
      const [one] = readable.keys;
      const details = { id: lease.id, ...this.#expiry.timeToLive(lease, clock.now())!, keys: readable.keyCount };
      const key = one === undefined ? undefined : keys.nameOf(one);
      leases.push(key === undefined ? details : { ...details, key });
      capacity -= key?.length ?? 0;
    }
    return { kind: "leases", leases, more: more || leases.length < first.length };
  }

  /**
   * Returns the term in which this member is the primary lessor. Throws `NOT_LEADER` if it is not. Rejects an anonymous
   * caller if authentication is enabled: a follower or a new leader may have admitted it with outdated users.
   */
  async #primaryTerm(deadline: number, isAnonymous: boolean): Promise<Term> {
    const isRejected = (): boolean => isAnonymous && this.#options.raftHost.machine.users.isEnabled;
    const { role, term } = this.#options.raftHost.soft;
    if (role !== "leader") throw new StoreError("NOT_LEADER");
    // A new leader becomes the primary lessor once the first entry of its term is applied. The read waits for that
    // entry. A rejection needs the read too, because authentication may just have been disabled.
    if (this.#term !== term || isRejected()) await this.#options.raftHost.linearizable(deadline);
    if (isRejected()) throw unauthenticated(ANONYMOUS);
    if (!this.#isPrimary(term)) throw new StoreError("NOT_LEADER");
    return term;
  }

  #isPrimary(term: Term): boolean {
    const soft = this.#options.raftHost.soft;
    return !this.#stopped && this.#term === term && soft.role === "leader" && soft.term === term;
  }

  /** Sleeps until the next deadline. Call this whenever that may have become earlier. */
  #scheduleRound(): void {
    const { clock } = this.#options;
    const term = this.#term;
    const at = Math.max(this.#expiry.nextDueAt, this.#lastRoundAt + ROUND_MS);
    if (term === undefined || at >= (this.#nextRound?.at ?? Infinity)) return;
    this.#nextRound?.timer.cancel();
    const timer = clock.after(Math.max(0, at - clock.now()), () => {
      this.#nextRound = undefined;
      this.#round(term);
      this.#scheduleRound();
    });
    this.#nextRound = { at, timer };
  }

  #round(term: Term): void {
    const { clock, heartbeatIntervalMs, raftHost } = this.#options;
    const now = clock.now();
    // Keep-alives have moved the deadline.
    if (this.#expiry.nextDueAt > now) return;
    this.#lastRoundAt = now;
    const propose = (): void => {
      this.#confirmedAt = Math.max(this.#confirmedAt, now);
      this.#propose(term);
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

  #propose(term: Term): void {
    if (!this.#isPrimary(term)) return;
    this.#revokeDue(term);
    this.#checkpointDue(term);
  }

  #revokeDue(term: Term): void {
    const capacity = REVOKES_MAX - this.#expiry.pendingRevokes;
    if (capacity <= 0) return;
    const { clock } = this.#options;
    for (const lease of this.#expiry.due(clock.now(), capacity)) detach(clock, this.#revoke(lease, term));
  }

  async #revoke(lease: Lease, term: Term): Promise<void> {
    try {
      // No deadline: the entry is in this leader's log, and can be lost only if the leader changes.
      await this.#options.raftHost.propose({ kind: "leaseRevoke", id: lease.id, term }, Infinity, { onlyInTerm: term });
    } catch (error) {
      if (!this.#isPrimary(term) || !StoreError.is(error) || error.outcome !== "rejected") return;
      this.#expiry.revokeRejected(lease);
      // A retry at once would be rejected again.
      this.#lastRoundAt = this.#options.clock.now();
      this.#scheduleRound();
      this.#wakeRevokeWaiters(lease);
      return;
    }
    if (this.#isPrimary(term)) this.#revokeDue(term);
  }

  #checkpointDue(term: Term): void {
    if (this.#checkpointing) return;
    const due = this.#expiry.checkpointsDue(this.#options.clock.now(), CHECKPOINTS_MAX);
    if (due.length === 0) return;
    const checkpoints = due.map(({ lease, remainingTtl }) => ({ id: lease.id, remainingTtl }));
    this.#checkpointing = true;
    const done = (): void => {
      this.#checkpointing = false;
    };
    // If the proposal is lost, a later round proposes the checkpoints again. If it is applied after the lease was
    // renewed, the next keep-alive undoes it (`#clearCheckpoint`).
    this.#options.raftHost
      .propose({ kind: "leaseCheckpoint", term, checkpoints }, Infinity, { onlyInTerm: term })
      .then(done, done);
  }

  /** Proposes a checkpoint with the full TTL, which replaces the old one. Concurrent callers share one proposal. */
  #clearCheckpoint(lease: Lease, mark: number, term: Term): Promise<void> {
    const pending = this.#clearing.get(lease);
    if (pending !== undefined && pending.mark >= mark) return pending.done;
    const checkpoints = [{ id: lease.id, remainingTtl: lease.grantedTtl }];
    const done = this.#options.raftHost
      .propose({ kind: "leaseCheckpoint", term, checkpoints }, Infinity, { onlyInTerm: term })
      .then(({ outcome }) => {
        if (!outcome.ok) throw outcome.error;
        this.#expiry.cleared(lease, mark);
      })
      .finally(() => {
        if (this.#clearing.get(lease)?.done === done) this.#clearing.delete(lease);
      });
    this.#clearing.set(lease, { mark, done });
    return done;
  }

  #adopt(term: Term): void {
    if (this.#term !== term) return;
    if (!this.#expiry.adopt(LEASES_PER_ITERATION)) this.#options.clock.defer(() => this.#adopt(term));
    this.#scheduleRound();
  }

  #demote(): void {
    if (this.#term === undefined) return;
    this.#term = undefined;
    this.#expiry.demote();
    this.#nextRound?.timer.cancel();
    this.#nextRound = undefined;
    this.#clearing.clear();
    for (const lease of [...this.#revokeWaiters.keys()]) this.#wakeRevokeWaiters(lease);
  }

  #waitForRevoke(lease: Lease, deadline: number): Promise<void> {
    const ended = deferred<void>();
    let waiting = this.#revokeWaiters.get(lease);
    if (waiting === undefined) this.#revokeWaiters.set(lease, (waiting = new Set()));
    waiting.add(ended.resolve);
    return this.#withDeadline(ended.promise, deadline).finally(() => waiting.delete(ended.resolve));
  }

  #wakeRevokeWaiters(lease: Lease): void {
    const waiting = this.#revokeWaiters.get(lease);
    if (waiting === undefined) return;
    this.#revokeWaiters.delete(lease);
    for (const end of waiting) end();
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

const byId = (a: Lease, b: Lease): number => (a.id < b.id ? -1 : 1);
const byDeadline = (a: Lease, b: Lease): number => a.deadline - b.deadline || byId(a, b);

/** Whether a retry may succeed. These requests are safe to retry. */
function isRetryable(error: unknown): boolean {
  return (
    StoreError.is(error, "NOT_LEADER") ||
    StoreError.is(error, "NO_LEADER") ||
    StoreError.is(error, "LEADER_CHANGED") ||
    StoreError.is(error, "CONNECTION_LOST")
  );
}
