/**
 * A waiter and a holder on a lease of their own: `withLock` and all calls like it. Nobody shares the lease, so a lock
 * takes two writes (docs/internals/design/locks.md#lock-engine). One grants the lease and enters the queues. The other
 * revokes the lease, which deletes the keys. With `commitAndRelease`, the holder's last transaction deletes them
 * instead (docs/internals/design/locks.md#commit-and-release).
 */

import type { Abortable } from "../../base/abort.ts";
import { get32 } from "../../base/bytes.ts";
import { forCaller, StoreError } from "../../base/errors.ts";
import { type LeaseId, leaseId, type Revision } from "../../base/ids.ts";
import { rejectYielding } from "../../client/loops.ts";
import type { ClientView } from "../../client/namespace.ts";
import { isUnsupported } from "../../client/retry.ts";
import {
  confirmKeys,
  isQueueKeyLost,
  nameOf,
  notHeld,
  type QueueKind,
  queueKeyOf,
  sessionLost,
  withRetries,
} from "../../lock-queue/queue.ts";
import type { CallContext } from "../../lock-queue/retry.ts";
import { isFree, type Permits, type QueuesRead, shareOf } from "../../lock-queue/sharing.ts";
import {
  awaitCleanup,
  CLEANUP_TIMEOUT_MS,
  DEADLOCK_TIMEOUT_MS,
  type Entry,
  type LockRequest,
  Waiter,
} from "../../lock-queue/waiter.ts";
import { ClientCallContext, isRetryable, queueText, warnOfFailure } from "../call-context.ts";
import { closing, Session, warnOfLongTtl } from "../session.ts";
import { revokeEmptyLease } from "./empty-lease.ts";
import { ClientLockHost, Holder } from "./holder.ts";
import { revokeLate } from "./late-revokes.ts";

const REVOKE_MS_MAX = 60_000;
/** A caller with several names fails when it has to yield this often. */
const YIELDS_MAX = 5;

export interface OwnLeaseRequest {
  readonly kind: QueueKind;
  readonly names: readonly Uint8Array[];
  readonly value: Uint8Array;
  /** In seconds. */
  readonly ttl: number;
  readonly permits: Permits;
  /** False for a caller that only tries. */
  readonly waits: boolean;
}

/**
 * Returns `undefined` if a caller that only tries finds the lock busy. If the session or a key is lost during the wait,
 * starts over with a new lease, because no work relies on the old one yet. So does a caller that has yielded.
 */
export async function acquireOnOwnLease(
  client: ClientView,
  context: CallContext,
  request: OwnLeaseRequest,
): Promise<OwnLeaseHolder | undefined> {
  const { clock, sessions, closed } = client.host;
  warnOfLongTtl(client, request.ttl);
  let seen: QueuesRead | undefined;
  let deadlockTimeoutMs = DEADLOCK_TIMEOUT_MS;
  for (let failures = 0, yields = 0; ;) {
    if (sessions.isClosing) return await rejectYielding(clock, closing());
    if (closed.aborted) return await rejectYielding(clock, closed.reason);
    const waiter = new OwnLeaseWaiter(client, request, { seen, deadlockTimeoutMs });
    try {
      const outcome = await waiter.acquire(context);
      if (outcome.kind === "refused") {
        // The conditions of the write are stricter than the rule for shared holders.
        seen = outcome.seen;
        if (seen === undefined || isFree(seen, shareOf(request.value), waiter.lease)) continue;
        return undefined;
      }
      const { token, header, sentAt } = outcome;
      const confirmed = { token, revision: header.revision, sentAt };
      const holder = new OwnLeaseHolder(waiter.session!, waiter.request.queueKeys, confirmed);
      // A late response may have used up the TTL. Then the lease may have expired, and the next waiter holds the lock.
      if (holder.isHeld) return holder;
      await awaitCleanup(client.host, holder.close(), context.cancellation);
    } catch (error) {
      if (waiter.left !== undefined) client.host.waitingLocks?.addCleanup(waiter.left);
      context.throwIfEnded();
      if (waiter.yieldedFor !== undefined && ++yields < YIELDS_MAX) {
        // Let the callers ahead finish, without blocking the other names. That also shows how long a wait without a
        // deadlock takes.
        const startedAt = clock.now();
        const alone = await acquireOnOwnLease(client, context, { ...request, names: [nameOf(waiter.yieldedFor)] });
        deadlockTimeoutMs = 2 * Math.max(deadlockTimeoutMs, clock.now() - startedAt);
        await awaitCleanup(client.host, alone!.close(), context.cancellation);
      } else if (!isQueueKeyLost(error)) await context.backoffAfter(error, ++failures);
    }
  }
}

class OwnLeaseWaiter extends Waiter {
  /** The client chooses the id, because the keys contain it. */
  readonly lease: LeaseId;
  /** Set once the keys are in the queues. */
  session: Session | undefined;
  readonly #client: ClientView;
  readonly #name: Uint8Array;
  readonly #ttl: number;
  #entering: Promise<unknown> | undefined;
  /** An attempt has granted the lease, or may have. */
  #mayExist = false;
  #leaving: Promise<boolean> | undefined;
  #unregister: (() => void) | undefined;

  constructor(
    client: ClientView,
    { kind, names, value, ttl, permits, waits }: OwnLeaseRequest,
    { seen, deadlockTimeoutMs }: Pick<LockRequest, "seen" | "deadlockTimeoutMs">,
  ) {
    const bytes = client.host.random.bytes(8);
    // A `DataView` would move the bytes off the heap, which is slow.
    const lease = leaseId(((BigInt(get32(bytes, 0)) << 32n) | BigInt(get32(bytes, 4))) >> 1n || 1n);
    const queueKeys = names.map((name) => queueKeyOf(name, kind, lease));
    super(new ClientLockHost(client, ttl), { queueKeys, value, permits, waits, seen, deadlockTimeoutMs });
    this.lease = lease;
    this.#client = client;
    this.#name = names[0]!;
    this.#ttl = ttl;
  }

  protected enqueue(context: CallContext): Promise<Entry> {
    const { host } = this.#client;
    // An embedded member that closes before there is a session must revoke this lease too.
    this.#unregister = host.sessions.add({
      abort() {},
      revoke: async () => void (await awaitCleanup(host, this.leave())),
    });
    return (this.#entering = this.#grant(context));
  }

  async #grant(context: CallContext): Promise<Entry> {
    const { lease, request } = this;
    const startedAt = this.#client.host.clock.now();
    const entry = await context.retryWithoutSignal(() => this.#attempt());
    if (!("holds" in entry)) {
      // An earlier attempt has granted the lease, but the key is missing. Or the lease has expired on the way.
      const isLost = StoreError.is(entry, "LEASE_EXISTS") || StoreError.is(entry, "LEASE_NOT_FOUND");
      throw isLost ? sessionLost(request.queueKeys[0]!.kind, lease, entry) : entry;
    }
    if (entry.token === undefined) return entry;
    const { grantedTtl, sentAt } = entry;
    // If an earlier attempt granted the lease, the TTL runs from that attempt.
    const deadline = grantedTtl === undefined ? startedAt + this.#ttl * 1_000 : sentAt + grantedTtl * 1_000;
    this.session = Session.granted(this.#client, { id: lease, ttl: grantedTtl ?? this.#ttl, deadline });
    this.#unregister!();
    this.#unregister = undefined;
    return entry;
  }

  /**
   * Returns a rejection instead of throwing it, so that it is not retried with this lease. On etcd, the client has
   * revoked the unused lease by then. That revoke may still be in flight, and would hit the lease of the retry.
   */
  async #attempt(): Promise<(Entry & { readonly grantedTtl?: number | undefined }) | StoreError> {
    if (this.#leaving !== undefined) return closing();
    const [client, lease, ttl] = [this.#client, this.lease, this.#ttl];
    const { queueKeys, value, waits } = this.request;
    const sentAt = client.host.clock.now();
    try {
      if (waits && queueKeys.length === 1 && !this.#mayExist && !client.host.isFallingBack()) {
        try {
          // This costs the members much less CPU time than the transaction.
          const request = { kind: "enqueue", name: this.#name, lease, ttl, value } as const;
          const { header, result } = await client.send(request, {});
          this.#mayExist = true;
          return { header, sentAt, token: result.revision, holds: [result.isAlone], grantedTtl: result.ttl };
        } catch (error) {
          if (!isUnsupported(forCaller(error, "rejected"))) throw error;
          this.#mayExist = !isUnsupported(error);
        }
      }
      // Urgent, because the TTL already runs while the request waits in the client's queue.
      const { header, result } = await client.request(this.enqueueRequest(ttl), {}, "urgent");
      const entry = this.entryOf({ header, sentAt }, result);
      this.#mayExist ||= entry.token !== undefined;
      return entry;
    } catch (error) {
      if (StoreError.is(error) && error.outcome === "rejected") return error;
      this.#mayExist = true;
      throw error;
    }
  }

  protected entered(): Abortable {
    return this.session!.ended;
  }

  protected leave(): Promise<boolean> {
    const leave = async (): Promise<boolean> => {
      // Otherwise the revoke could overtake the grant.
      await this.#entering!.catch(() => {});
      if (this.session !== undefined) await closeSession(this.session);
      else if (this.#mayExist) await revokeOrWarn(this.#client, this.lease, this.#ttl);
      this.#unregister?.();
      return true;
    };
    return (this.#leaving ??= leave());
  }
}

/** Never rejects: if no member responds, the revoke goes on in the background. */
function closeSession(session: Session): Promise<void> {
  return session.close().catch(() => void keepRevoking(session));
}

/** Only a granted lease gets the late retries. An outage can leave any number of grants without a response. */
async function keepRevoking({ client, lease, ttl }: Session): Promise<void> {
  if (isRetryable(await revokeOrWarn(client, lease, ttl), client)) revokeLate(client, lease);
}

/** Retries the revoke for up to one TTL, and for at most a minute. Returns the error if that fails. Never rejects. */
async function revokeOrWarn(client: ClientView, lease: LeaseId, ttl: number): Promise<unknown> {
  const timeoutMs = Math.max(CLEANUP_TIMEOUT_MS, Math.min(ttl * 1_000, REVOKE_MS_MAX));
  using context = new ClientCallContext(client, { timeoutMs, what: () => "the revoke" });
  try {
    await context.retry((call) => client.lease.revoke(lease, call));
    return undefined;
  } catch (error) {
    if (StoreError.is(error, "LEASE_NOT_FOUND")) return undefined;
    const problem = "the lease of a lock was not revoked, and blocks its queue until it expires";
    warnOfFailure(client, "not revoked", problem, error);
    return error;
  }
}

/**
 * How the transaction of `commitAndRelease` has ended:
 * - "committed": it has deleted the keys.
 * - "lost": the lock was lost before.
 * - "rejected": it has failed, and has deleted nothing.
 * - "unknown": it has failed, and may have deleted the keys.
 */
export type CommitOutcome = "committed" | "lost" | "rejected" | "unknown";

export class OwnLeaseHolder extends Holder {
  #commit: Promise<CommitOutcome> | undefined;
  #releasing: Promise<boolean> | undefined;
  #revoking: Promise<void> | undefined;
  #isReleased = false;

  /** `release` and `close` wait for `commit`, so that no revoke overtakes it. Until then, the session renews its lease. */
  delayRelease(commit: Promise<CommitOutcome>): void {
    this.#commit = commit;
  }

  /**
   * Closes the session. Returns whether all keys still existed, and false if the lock was released before. Without a
   * response, throws `DEADLINE_EXCEEDED` after 5 seconds. The revoke then goes on in the background.
   */
  async release(): Promise<boolean> {
    if (this.#isReleased) return false;
    const { session } = this;
    if (this.#releasing === undefined) {
      const wasHeld = this.isHeld;
      // Another process takes over as soon as the keys are deleted, so the signals abort before that.
      this.end(() => notHeld(this.queueKeys[0]!.kind));
      this.#releasing ??=
        this.#commit?.then((outcome) => session.closeWith(() => this.#revokeAfter(outcome))) ??
        session.closeWith(() => this.#revoke(wasHeld));
    }
    try {
      const hadKeys = await this.#releasing;
      this.#isReleased = true;
      return hadKeys;
    } catch (error) {
      this.#revoking ??= keepRevoking(session);
      throw error;
    } finally {
      this.#releasing = undefined;
    }
  }

  /** Like `release`, but does not check the keys, and never rejects. */
  close(): Promise<void> {
    return this.#commit?.then(() => closeSession(this.session)) ?? closeSession(this.session);
  }

  /** Returns whether the lock was held until the commit, or until this revoke. */
  async #revokeAfter(outcome: CommitOutcome): Promise<boolean> {
    if (outcome === "rejected") return await this.#revoke(true);
    // In these cases, missing keys tell nothing new.
    const { client, lease } = this.session;
    if (outcome === "committed") await revokeEmptyLease(client, lease);
    else await this.#revoke(false, false);
    return outcome !== "lost";
  }

  async #revoke(wasHeld: boolean, checksKeys = true): Promise<boolean> {
    const { session, queueKeys, token } = this;
    const { client, lease: id } = session;
    const what = (): string => `leaving ${queueText(queueKeys[0]!.kind, queueKeys.map(nameOf))}`;
    using context = new ClientCallContext(client, { timeoutMs: CLEANUP_TIMEOUT_MS, what });
    let isUncertain = false;
    /** Resolves with the number of deleted keys of this holder, or with `undefined` if the lease is gone. */
    const revoke = (createRevision?: Revision): Promise<number | undefined> =>
      context.retryWithoutSignal(async () => {
        try {
          return (await client.send({ kind: "leaseRevoke", id, createRevision } as const, {})).result.matched;
        } catch (error) {
          if (StoreError.is(error, "LEASE_NOT_FOUND")) return undefined;
          isUncertain ||= StoreError.is(error) && error.outcome !== "rejected";
          throw error;
        }
      });
    // The keys may be gone because of this release: an earlier attempt has revoked the lease, or it has expired since.
    const wereRemoved = (): boolean => wasHeld && (isUncertain || client.host.clock.now() >= session.expiresAt);
    const run = async (): Promise<boolean> => {
      if (!checksKeys) return (await revoke()) !== undefined;
      try {
        if (!client.host.isFallingBack()) {
          const matched = await revoke(token);
          return matched === undefined ? wereRemoved() : matched === queueKeys.length;
        }
      } catch (error) {
        // `isUncertain` covers the earlier attempts.
        if (!isUnsupported(forCaller(error, "rejected"))) throw error;
      }
      try {
        // Keys that exist now have existed all the time.
        const send = withRetries(context, (request, call) => client.request(request, call, "lock"));
        const hadKeys = (await confirmKeys(queueKeys, token, send)) !== undefined || wereRemoved();
        // The loss must be known even if the revoke then gets no response.
        if (!hadKeys) this.isDeleted = true;
        return hadKeys;
      } finally {
        await revoke();
      }
    };
    context.throwIfEnded();
    try {
      return await context.until(run());
    } catch (error) {
      throw context.ended === undefined ? error : forCaller(context.ended, "unknown");
    }
  }
}
