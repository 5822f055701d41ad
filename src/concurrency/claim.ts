/**
 * A claim: the keys of a lock or a leadership on a session of their own (docs/internals/decisions/0044). Nobody shares
 * the lease, so a claim takes two writes. One grants the lease and enters the queues. The other revokes the lease,
 * which deletes the keys.
 */
import { Cancellation, onceAborted } from "../base/abort.ts";
import { get32 } from "../base/bytes.ts";
import { forCaller, StoreError } from "../base/errors.ts";
import { type LeaseId, leaseId, type Revision } from "../base/ids.ts";
import { rejectYielding } from "../client/loops.ts";
import type { ClientView } from "../client/namespace.ts";
import { isUnsupported } from "../client/retry.ts";
import {
  countOf,
  createdAt,
  isQueueKeyLost,
  notHeld,
  type QueueKey,
  type QueueKind,
  queueKeyOf,
  sessionLost,
} from "../lock-queue/queue.ts";
import { CLEANUP_TIMEOUT_MS } from "../lock-queue/waiters.ts";
import type { RequestOp, TxnRequest } from "../protocol/requests.ts";
import type { PutResult, RangeResult } from "../protocol/responses.ts";
import { ClientCallContext } from "./call-context.ts";
import { type Confirmation, Ownership } from "./ownership.ts";
import { closing, Session } from "./session.ts";
import { awaitTurn, type Turn } from "./turn.ts";

const REVOKE_MS_MAX = 60_000;

/**
 * Waits until a key may hold its lock. `count` is the number of keys in the queue when the key entered, including
 * itself. Resolves with the latest confirmation of the key, or with `undefined` to give up.
 */
export type WaitForTurn = (turn: Turn & { readonly count: number }) => Promise<Confirmation | undefined>;

export interface ClaimOptions {
  readonly kind: QueueKind;
  /** All names enter their queues in one revision, so two claims cannot deadlock. */
  readonly names: readonly Uint8Array[];
  readonly value: Uint8Array;
  /** In seconds. */
  readonly ttl: number;
  /** Called for each key that is not alone in its queue. Default: waits until the key is first. */
  readonly wait?: WaitForTurn | undefined;
}

/**
 * Enters the queues, and waits until all keys hold their locks. If the session or a key is lost during the wait, starts
 * over with a new lease, because no work relies on the old one yet. Returns `undefined` if `wait` gives up.
 */
export async function claim(
  client: ClientView,
  context: ClientCallContext,
  options: ClaimOptions,
): Promise<Claim | undefined> {
  const { clock, sessions } = client.host;
  for (;;) {
    if (sessions.isClosing) return await rejectYielding(clock, closing());
    try {
      return await context.retryWithoutSignal(() => claimWithNewLease(client, context, options));
    } catch (error) {
      if (context.ended !== undefined) throw forCaller(context.ended);
      if (!isQueueKeyLost(error)) throw forCaller(error);
    }
  }
}

/** On failure, revokes the lease. */
async function claimWithNewLease(
  client: ClientView,
  context: ClientCallContext,
  options: ClaimOptions,
): Promise<Claim | undefined> {
  const bytes = client.host.random.bytes(8);
  // A `DataView` would move the bytes off the heap, which is slow.
  const lease = leaseId(((BigInt(get32(bytes, 0)) << 32n) | BigInt(get32(bytes, 4))) >> 1n || 1n);
  const queueKeys = options.names.map((name) => queueKeyOf(name, options.kind, lease));
  const entry = new QueueEntry(client, lease, queueKeys, options);
  let made: Claim | undefined;
  try {
    const { session, token, confirmation, counts } = await entry.enter(context);
    made = new Claim(session, queueKeys, token);
    if (await made.acquire(counts, confirmation, context, options.wait ?? awaitTurn)) return made;
    await made.close();
    return undefined;
  } catch (error) {
    await (made === undefined ? entry.undo() : made.close());
    throw error;
  }
}

/**
 * Retries the revoke for up to one TTL, and for at most a minute. A new leader renews all leases, so after an outage the
 * keys would block their queues for a whole TTL. A late revoke is safe, because no claim reuses a lease. Never rejects.
 */
async function keepRevoking(client: ClientView, lease: LeaseId, ttl: number): Promise<void> {
  const timeoutMs = Math.max(CLEANUP_TIMEOUT_MS, Math.min(ttl * 1_000, REVOKE_MS_MAX));
  using context = new ClientCallContext(client, { timeoutMs });
  await context.retry((call) => client.lease.revoke(lease, call)).catch(() => {});
}

interface Entered {
  readonly session: Session;
  readonly token: Revision;
  readonly confirmation: Confirmation;
  /** The number of keys in each queue. `Infinity` if it is only known that the key is not alone. */
  readonly counts: readonly number[];
}

interface Enqueued extends Pick<Entered, "token" | "counts"> {
  /** The keys existed at this revision. */
  readonly revision: number;
  /** In seconds. The member may have raised the TTL. Undefined if an earlier attempt granted the lease. */
  readonly grantedTtl: number | undefined;
}

/** The write that grants a lease and enters the queues. The client chooses the lease, because the keys contain its id. */
class QueueEntry {
  readonly #client: ClientView;
  readonly #lease: LeaseId;
  readonly #queueKeys: readonly QueueKey[];
  readonly #options: ClaimOptions;
  #inFlight: Promise<unknown> | undefined;
  /** An attempt was applied, or may have been. */
  #mayExist = false;
  #undoing: Promise<void> | undefined;

  constructor(client: ClientView, lease: LeaseId, queueKeys: readonly QueueKey[], options: ClaimOptions) {
    this.#client = client;
    this.#lease = lease;
    this.#queueKeys = queueKeys;
    this.#options = options;
  }

  async enter(context: ClientCallContext): Promise<Entered> {
    const [client, lease] = [this.#client, this.#lease];
    const { kind, ttl } = this.#options;
    const { clock, sessions } = client.host;
    const startedAt = clock.now();
    let sentAt = startedAt;
    const attempt = (): Promise<Enqueued | StoreError> => {
      if (this.#undoing !== undefined) throw closing();
      sentAt = clock.now();
      return (this.#inFlight = this.#send());
    };
    // An embedded member that closes now must revoke this lease too.
    const unregister = sessions.add({ abort() {}, revoke: () => this.undo() });
    try {
      const enqueued = await context.until(context.retryWithoutSignal(attempt));
      if (!("token" in enqueued)) throw enqueued;
      const { token, revision, grantedTtl, counts } = enqueued;
      // If an earlier attempt granted the lease, the TTL runs from that attempt.
      const deadline = grantedTtl === undefined ? startedAt + ttl * 1_000 : sentAt + grantedTtl * 1_000;
      const session = Session.granted(client, { id: lease, ttl: grantedTtl ?? ttl, deadline });
      return { session, token, confirmation: { revision, sentAt }, counts };
    } catch (error) {
      // An earlier attempt has granted the lease, but the key is missing. Or the lease has expired on the way.
      const isLost = StoreError.is(error, "LEASE_EXISTS") || StoreError.is(error, "LEASE_NOT_FOUND");
      throw isLost ? sessionLost(kind, lease, error) : error;
    } finally {
      unregister();
    }
  }

  /**
   * Returns a rejection instead of throwing it, so that it is not retried with this lease. On etcd, the client has
   * revoked the unused lease by then. That revoke may still be in flight, and would hit the lease of the retry.
   */
  async #send(): Promise<Enqueued | StoreError> {
    // A custom wait needs the number of keys.
    const isPlain = !this.#mayExist && this.#queueKeys.length === 1 && this.#options.wait === undefined;
    try {
      const enqueued = await (isPlain && !this.#client.host.isFallingBack() ? this.#enqueue() : this.#transact());
      this.#mayExist = true;
      return enqueued;
    } catch (error) {
      if (StoreError.is(error) && error.outcome === "rejected") return error;
      this.#mayExist = true;
      throw error;
    }
  }

  /** Costs the members much less CPU time than the transaction. */
  async #enqueue(): Promise<Enqueued> {
    const { names, value, ttl } = this.#options;
    try {
      const request = { kind: "enqueue", name: names[0]!, lease: this.#lease, ttl, value } as const;
      const { revision, ttl: grantedTtl, isAlone } = (await this.#client.send(request, {})).result;
      return { token: revision, revision, grantedTtl, counts: [isAlone ? 1 : Infinity] };
    } catch (error) {
      if (!isUnsupported(forCaller(error, "rejected"))) throw error;
      this.#mayExist = !isUnsupported(error);
      return await this.#transact();
    }
  }

  async #transact(): Promise<Enqueued> {
    const [lease, queueKeys, { kind, value, ttl }] = [this.#lease, this.#queueKeys, this.#options];
    const counting = queueKeys.map(({ prefix }) => countOf(prefix));
    const puts = queueKeys.map(({ key }, i): RequestOp => {
      return i === 0 ? { kind: "put", key, value, lease, ttl } : { kind: "put", key, value, lease };
    });
    const request: TxnRequest = {
      kind: "txn",
      compare: [createdAt(queueKeys[0]!.key, 0)],
      success: [...puts, ...counting],
      // An earlier attempt was applied, but its response was lost.
      failure: [...queueKeys.map(({ key }): RequestOp => ({ kind: "range", key })), ...counting],
    };
    // Urgent, because the TTL already runs while the request waits in the client's queue.
    const { header, result } = await this.#client.request(request, {}, "urgent");
    const { revision } = header;
    const own = result.results.slice(0, queueKeys.length);
    const counts = result.results.slice(queueKeys.length).map((one) => (one as RangeResult).count);
    if (result.succeeded) return { token: revision, revision, grantedTtl: (own[0] as PutResult).ttl ?? ttl, counts };
    const found = own.map((one) => (one as RangeResult).kvs[0]);
    const token = found[0]!.createRevision;
    if (found.some((kv) => kv?.lease !== lease || kv.createRevision !== token)) throw sessionLost(kind, lease);
    return { token, revision, grantedTtl: undefined, counts };
  }

  /** Revokes the lease, if it may exist. Never rejects: if no member responds, the revoke goes on in the background. */
  undo(): Promise<void> {
    this.#undoing ??= this.#undo();
    return this.#undoing;
  }

  async #undo(): Promise<void> {
    const revoke = async (): Promise<void> => {
      // Otherwise the revoke could overtake the grant.
      await this.#inFlight?.catch(() => {});
      if (this.#mayExist) await keepRevoking(this.#client, this.#lease, this.#options.ttl);
    };
    using timeout = new ClientCallContext(this.#client, { timeoutMs: CLEANUP_TIMEOUT_MS });
    await timeout.until(revoke()).catch(() => {});
  }
}

export class Claim {
  readonly session: Session;
  readonly queueKeys: readonly QueueKey[];
  /** The fencing token: the create revision of all keys. */
  readonly token: Revision;
  /** Aborts when a key is lost, when the session ends, and when `release` starts. */
  readonly ended: Cancellation = new Cancellation();
  /** The latest revision at which a key was confirmed when it got its lock. */
  revision: number = 0;
  readonly #ownerships: Ownership[] = [];
  #releasing: Promise<boolean> | undefined;
  #revoking: Promise<void> | undefined;
  #isReleased = false;

  constructor(session: Session, queueKeys: readonly QueueKey[], token: Revision) {
    this.session = session;
    this.queueKeys = queueKeys;
    this.token = token;
    this.#endWith(session.ended);
  }

  /** Also checks the clock, because after a process pause the timers may not have fired yet. */
  get isHeld(): boolean {
    return this.session.isAlive && this.#ownerships.every(({ isHeld }) => isHeld) && !this.ended.aborted;
  }

  assertHeld(): void {
    if (!this.isHeld) throw forCaller(this.ended.reason);
  }

  /** Waits until all keys hold their locks. Returns false if `wait` gives up. */
  async acquire(
    counts: readonly number[],
    confirmation: Confirmation,
    caller: ClientCallContext,
    wait: WaitForTurn,
  ): Promise<boolean> {
    const { session, queueKeys, token } = this;
    for (const [i, queueKey] of queueKeys.entries()) if (counts[i] === 1) this.#own(queueKey, confirmation);
    for (const [i, queueKey] of queueKeys.entries()) {
      const count = counts[i]!;
      if (count === 1) continue;
      using context = new ClientCallContext(session.client, {}, caller.cancellation, this.ended);
      const confirmed = await wait({ session, queueKey, token, count, confirmation, context });
      if (confirmed === undefined) return false;
      this.#own(queueKey, confirmed);
    }
    // A late response may have used up the TTL. Then the lease may have expired, and the next waiter holds the lock.
    this.assertHeld();
    for (const queueKey of queueKeys)
      session.client.host.onAcquired?.({ ...queueKey, session, signal: this.ended.signal });
    return true;
  }

  #own({ key }: QueueKey, confirmation: Confirmation): void {
    const ownership = new Ownership(this.session, key, this.token, confirmation);
    this.#ownerships.push(ownership);
    this.revision = Math.max(this.revision, confirmation.revision);
    this.#endWith(ownership.ended);
  }

  #endWith(part: Cancellation): void {
    onceAborted(part, () => this.ended.abort(() => part.reason));
  }

  /**
   * Closes the session. Returns whether all keys still existed, and false if the claim was released before. Without a
   * response, throws `DEADLINE_EXCEEDED` after 5 seconds. The revoke then goes on in the background.
   */
  async release(): Promise<boolean> {
    if (this.#isReleased) return false;
    if (this.#releasing === undefined) {
      const wasHeld = this.isHeld;
      // Another process takes over as soon as the keys are deleted, so the signals abort before that.
      this.ended.abort(() => notHeld(this.queueKeys[0]!.kind));
      this.#releasing ??= this.session.closeWith(() => this.#revoke(wasHeld));
    }
    try {
      const hadKeys = await this.#releasing;
      this.#isReleased = true;
      return hadKeys;
    } catch (error) {
      this.#revokeInBackground();
      throw error;
    } finally {
      this.#releasing = undefined;
    }
  }

  /** Like `release`, but does not check the keys, and never rejects. */
  close(): Promise<void> {
    return this.session.close().catch(() => this.#revokeInBackground());
  }

  #revokeInBackground(): void {
    const { client, lease, ttl } = this.session;
    this.#revoking ??= keepRevoking(client, lease, ttl);
  }

  async #revoke(wasHeld: boolean): Promise<boolean> {
    const { session, queueKeys, token } = this;
    const { client, lease: id } = session;
    using context = new ClientCallContext(client, { timeoutMs: CLEANUP_TIMEOUT_MS });
    let isUncertain = false;
    /** Resolves with the number of deleted keys of this claim, or with `undefined` if the lease is gone. */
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
    const wereRemoved = (): boolean => wasHeld && (isUncertain || client.host.clock.now() >= session.deadline);
    const run = async (): Promise<boolean> => {
      try {
        if (!client.host.isFallingBack()) {
          const matched = await revoke(token);
          return matched === undefined ? wereRemoved() : matched === queueKeys.length;
        }
      } catch (error) {
        // `isUncertain` covers the earlier attempts.
        if (!isUnsupported(forCaller(error, "rejected"))) throw error;
      }
      // Keys that exist now have existed all the time. Without an operation, the transaction would be serializable.
      const read: readonly RequestOp[] = [{ kind: "range", key: queueKeys[0]!.key, countOnly: true }];
      const compare = queueKeys.map(({ key }) => createdAt(key, token));
      const check: TxnRequest = { kind: "txn", compare, success: read, failure: read };
      try {
        return (await context.retry((call) => client.request(check, call))).result.succeeded || wereRemoved();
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
