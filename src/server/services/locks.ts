/**
 * etcd's lock and election services (etcd-semantics 6.6): the member waits in the queue on behalf of its clients. It
 * uses etcd's keys, so these clients, quorate's own locks and Go applications wait in the same queue.
 *
 * Each caller has a key in the queue, attached to its lease. A call that is cancelled or fails deletes its key, unless
 * another call with the same lease is waiting too.
 *
 * quorate's own clients manage their key themselves. They use `enqueue` and `awaitTurn`, after which nothing is cleaned up.
 */

import { fail } from "../../base/assert.ts";
import { EMPTY, toByteString } from "../../base/bytes.ts";
import { malformedRequest, StoreError } from "../../base/errors.ts";
import { type LeaseId, NO_LEASE, type Revision, revision } from "../../base/ids.ts";
import {
  createdAt,
  first,
  foreignKey,
  hasNoLease,
  hasOtherName,
  isNewLeader,
  prefixOf,
  type QueueKey,
  type QueueKind,
  queueKeyOf,
  queueOf,
} from "../../lock-queue/queue.ts";
import { CallContext, type ContextOptions } from "../../lock-queue/retry.ts";
import { SharedKeys, type SharedLease, SharedLeaseWaiter } from "../../lock-queue/shared-lease.ts";
import { type QueueReceiver, QueueViews } from "../../lock-queue/views.ts";
import { CLEANUP_TIMEOUT_MS, type LockHost } from "../../lock-queue/waiter.ts";
import type { Clock } from "../../platform/clock.ts";
import type { Limits } from "../../platform/limits.ts";
import type { CallOptions, ServedWatch, WatchSender, WatchStreamOptions } from "../../protocol/channel.ts";
import { type Identity, SYSTEM_USER } from "../../protocol/identity.ts";
import { Header, type KeyValue, type ResponseHeader } from "../../protocol/key-value.ts";
import type {
  AwaitTurnRequest,
  CampaignRequest,
  EnqueueRequest,
  LeaderKey,
  LockRequest,
  QueueRequest,
  RangeRequest,
  Request,
  RequestOp,
  TxnRequest,
} from "../../protocol/requests.ts";
import type {
  AwaitTurnResult,
  EnqueueResult,
  QueueResult,
  Response,
  ResultOf,
  TxnResult,
} from "../../protocol/responses.ts";
import type { WatchCreate } from "../../protocol/watch.ts";
import type { RaftHostObserver } from "../../raft-host/observer.ts";
import type { Envelope } from "../../state-machine/command.ts";
import type { Applied } from "../../state-machine/state-machine.ts";
import type { Call, Handlers } from "./handlers.ts";

/** In seconds. A call without a lease gets one with this TTL, which is not renewed. */
export const LEASE_TTL = 60;
/** The maximum number of concurrently waiting calls and observers, including the cleanups of finished calls. */
const WAITING_MAX = 16_384;
const RETRY_MS = 100;

export interface LockServiceOptions {
  readonly clock: Clock;
  readonly limits?: Pick<Limits, "queueViewsBytes">;
  /** The timeout of one attempt of a request. */
  readonly requestTimeoutMs: number;
  /** Whether this member has proposed the command since it started. */
  readonly isOwn: (envelope: Envelope) => boolean;
  /** Handles a request as if a client had sent it. */
  readonly call: (request: Request, options: CallOptions, user: Identity) => Promise<Response>;
  readonly watch: (sender: WatchSender, options: WatchStreamOptions, user: Identity) => ServedWatch;
}

interface QueueCallOptions extends CallOptions {
  readonly user: Identity;
}

/** The options of a call that the dispatcher has authorized. */
interface AuthorizedCallOptions extends QueueCallOptions {
  readonly user: number;
}

export interface QueueServiceResponse {
  readonly header: ResponseHeader;
  readonly result: QueueResult;
}

export class LockService implements RaftHostObserver {
  readonly #options: LockServiceOptions;
  readonly #keys = new SharedKeys();
  readonly #views: QueueViews;
  /** The waiting calls and observers. */
  readonly #waiting = new Set<CallContext>();
  /** The cleanups of finished calls. */
  readonly #detached = new Set<CallContext>();
  /**
   * By queue key: the call whose request to create the key got no response. If the request is applied later, `token` is
   * the key's create revision. With another create revision, the key belongs to another call with the same lease.
   */
  readonly #unconfirmed = new Map<string, { token: Revision | undefined }>();
  /** Unset while `#unconfirmed` is empty, so that other writes pay nothing for it. */
  onApplied: RaftHostObserver["onApplied"] = undefined;
  #isStopped = false;

  constructor(options: LockServiceOptions) {
    this.#options = options;
    this.#views = new QueueViews({
      clock: options.clock,
      maxBytes: options.limits?.queueViewsBytes,
      read: async (request, user) => {
        // A long queue is a large read, but no lock is granted without it.
        const call = { ...this.#attempt(user), isUrgent: true };
        return (await this.#call({ ...request, keysOnly: true, serializable: true }, call)).result;
      },
      watch: (prefix, startRevision, user, receiver) =>
        this.#watch({ ...queueOf(prefix), startRevision }, user, receiver),
    });
  }

  get handlers(): Pick<Handlers, QueueRequest["kind"] | "enqueue" | "awaitTurn"> {
    const handle = async (request: QueueRequest, call: Call): Promise<Response> => this.handle(request, call);
    const queue = { lock: handle, unlock: handle, campaign: handle, proclaim: handle, resign: handle, leader: handle };
    return {
      ...queue,
      enqueue: (request, call) => this.enqueue(request, call),
      awaitTurn: (request, call) => this.awaitTurn(request, call),
    };
  }

  /** Only a put enters the log. So the other members do not read the queue, as they would for a transaction. */
  async enqueue(request: EnqueueRequest, options: AuthorizedCallOptions): Promise<Response<EnqueueResult>> {
    const { name, lease, ttl, value } = request;
    const { prefix, key } = queueKeyOf(name, "lock", lease);
    if (lease === NO_LEASE) throw malformedRequest("the key of a lock needs a lease id");
    const { header, result } = await this.#call(
      { kind: "put", key, value, lease, ttl } as const,
      options,
      options.operation,
    );
    const { rangeEnd } = queueOf(prefix);
    // A page of one key. Unlike a `limit`, it does not count the other keys, which takes linear time while they change.
    const read = { kind: "range", key: prefix, rangeEnd, pageBytes: 1, keysOnly: true, serializable: true } as const;
    // The put is applied, so the call must not fail any more. Without the read, the caller asks with `awaitTurn`.
    const queue = (await this.#call(read, options).catch(() => undefined))?.result;
    const only = queue?.more === false ? queue.kvs[0] : undefined;
    const isAlone = only?.lease === lease && only.createRevision === header.revision;
    return { header, result: { kind: "enqueue", revision: header.revision, ttl: result.ttl ?? ttl, isAlone } };
  }

  /** Responds when the caller's key is first in its queue, or after `waitMs`. */
  async awaitTurn(request: AwaitTurnRequest, options: AuthorizedCallOptions): Promise<Response<AwaitTurnResult>> {
    const { name, lease, serializable } = request;
    const { user, signal, timeoutMs } = options;
    const queueKey = queueKeyOf(name, "lock", lease);
    const token = revision(request.token);
    const own: RangeRequest = { kind: "range", key: queueKey.key, keysOnly: true };
    let read = await this.#call({ ...own, serializable }, options);
    // After a failover, this member may not have applied the key yet.
    if (serializable === true && read.header.revision < token) read = await this.#call(own, options);
    const { header, result } = read;
    if (result.kvs[0]?.createRevision !== token) {
      return { header, result: { kind: "awaitTurn", revision: header.revision, state: "deleted" } };
    }
    if (this.#isStopped) throw stopped();
    const waitMs = Math.min(request.waitMs, timeoutMs);
    // Not `await`, which would keep the read in memory during the wait.
    return this.#views
      .wait({ queueKey, token, user, isForeign: hasOtherName, waitMs, signal })
      .then((turn) => turnResponse(header, turn));
  }

  async handle(request: QueueRequest, options: AuthorizedCallOptions): Promise<QueueServiceResponse> {
    switch (request.kind) {
      case "lock": {
        const { queueKey, token, header } = await this.#acquire(request, EMPTY, "lock", options);
        return { header, result: { kind: "lock", key: queueKey.key, token } };
      }
      case "unlock": {
        const { header } = await this.#call({ kind: "deleteRange", key: request.key } as const, options);
        return { header, result: { kind: "unlock" } };
      }
      case "campaign": {
        const { queueKey, token, header } = await this.#acquire(request, request.value, "election", options);
        const leader = { name: request.name, key: queueKey.key, revision: token, lease: queueKey.lease };
        return { header, result: { kind: "campaign", leader } };
      }
      case "proclaim": {
        const { key, lease, ...leader } = requireLeaderKey(request.leader);
        const put: RequestOp = { kind: "put", key, value: request.value, lease };
        const { header, result } = await this.#txn([createdAt(key, leader.revision)], [put], options);
        if (!result.succeeded) throw new StoreError("ELECTION_NOT_LEADER");
        return { header, result: { kind: "proclaim" } };
      }
      case "resign": {
        const { key, revision: token } = requireLeaderKey(request.leader);
        const { header } = await this.#txn([createdAt(key, token)], [{ kind: "deleteRange", key }], options);
        return { header, result: { kind: "resign" } };
      }
      case "leader": {
        const prefix = prefixOf(request.name, "election");
        const { header, result } = await this.#call(first(prefix), options);
        const kv = leaderAmong(prefix, result.kvs);
        if (kv === undefined) throw new StoreError("ELECTION_NO_LEADER");
        return { header, result: { kind: "leader", kv } };
      }
    }
  }

  /**
   * Streams the leaders of an election to `sender`. A slow consumer may miss some leaders, but always gets the latest.
   */
  observe(name: Uint8Array, sender: WatchSender, user: Identity): Pick<ServedWatch, "resume" | "close"> {
    const isFull = this.#isFull;
    const context = this.#newContext(this.#waiting, {});
    // Do not throw: the request may have been queued on the stream, where no caller would catch the error.
    if (isFull) context.end(new StoreError("TOO_MANY_REQUESTS"));
    let resumed = (): void => {};
    const sendLeaders = async (): Promise<void> => {
      using _ = context;
      const prefix = prefixOf(name, "election");
      let sent: KeyValue | undefined;
      for (;;) {
        await context.until(
          new Promise<void>((resolve) => {
            resumed = () => {
              if (sender.writable) resolve();
            };
            resumed();
          }),
        );
        const { header, result } = await context.retry((call) => this.#call(first(prefix), this.#attempt(user, call)));
        const kv = leaderAmong(prefix, result.kvs);
        if (kv !== undefined && isNewLeader(sent, kv)) {
          sender.send(leaderUpdate(header, kv));
          sent = kv;
        }
        // Read the leader again after any change to its key. If there is no leader, wait for any change in the queue.
        const watched = kv === undefined ? queueOf(prefix) : { key: kv.key };
        const change = Promise.withResolvers<void>();
        const close = this.#watch({ ...watched, startRevision: header.revision + 1 }, user, {
          changed: () => change.resolve(),
          ended: (error) => (error === undefined ? change.resolve() : change.reject(error)),
        });
        await context.until(change.promise).finally(close);
      }
    };
    sendLeaders().catch((error) =>
      sender.ended(StoreError.is(error) ? error : new StoreError("INTERNAL", { cause: error })),
    );
    return { resume: () => resumed(), close: () => context.end(new StoreError("CANCELLED")) };
  }

  /** Detects that the request of a call in `#unconfirmed` was applied late. */
  #recordLateApply({ envelope, outcome }: Applied): void {
    if (envelope?.command.kind !== "txn") return;
    // The lock service's writes have no sequence numbers, unlike those of clients.
    if (envelope.clientId !== 0 || !this.#options.isOwn(envelope)) return;
    const [put] = envelope.command.success;
    if (put?.kind !== "put" || !outcome.ok || outcome.result.kind !== "txn" || !outcome.result.succeeded) return;
    const call = this.#unconfirmed.get(toByteString(put.key));
    if (call !== undefined) call.token = outcome.result.revision;
  }

  onRemoved(): void {
    this.end(new StoreError("MEMBER_REMOVED", { outcome: "unknown" }));
  }

  /** Cancels all waiting calls. They can still delete their keys. */
  end(error: StoreError): void {
    for (const context of [...this.#waiting]) context.end(error);
    this.#views.end(error);
  }

  /** Call this when no more writes are possible. */
  stop(): void {
    this.#isStopped = true;
    for (const context of [...this.#waiting, ...this.#detached]) context.end(stopped());
    this.#views.end(stopped());
  }

  /** Enters the queue, and waits for the lock or the leadership. */
  async #acquire(
    { name, lease: givenLease = NO_LEASE }: LockRequest | CampaignRequest,
    value: Uint8Array,
    kind: QueueKind,
    options: AuthorizedCallOptions,
  ): Promise<{ readonly queueKey: QueueKey; readonly token: Revision; readonly header: ResponseHeader }> {
    prefixOf(name, kind);
    const { user } = options;
    if (this.#isFull) throw new StoreError("TOO_MANY_REQUESTS");
    using context = this.#newContext(this.#waiting, options);
    const queueKey = queueKeyOf(name, kind, givenLease === NO_LEASE ? await this.#grant(user) : givenLease);
    // Limit the time until the call's key is in the queue: if this member cannot serve the call, another member may.
    const enterTimer = this.#options.clock.after(this.#retryTimeoutMs, () => context.end(new StoreError("TIMEOUT")));
    const created: { token: Revision | undefined } = { token: undefined };
    const host: LockHost = {
      send: async (request, call) => {
        try {
          return await this.#call(request, this.#attempt(user, call));
        } catch (error) {
          const isLost = request.kind === "txn" && StoreError.is(error) && error.outcome !== "rejected";
          if (isLost) {
            this.#unconfirmed.set(toByteString(queueKey.key), created);
            this.onApplied = (applied) => this.#recordLateApply(applied);
          }
          throw error;
        }
      },
      isForeign: hasNoLease,
      // A member that stops must first delete the keys of its waiters.
      graceMs: CLEANUP_TIMEOUT_MS,
      // A view confirms nothing, so the waiter reads its key. It must, because etcd's clients do not check their lease's deadline.
      awaitTurn: ({ token }, signal) => this.#views.wait({ queueKey, token, user, isForeign: hasNoLease, signal }),
    };
    const lease: SharedLease = {
      keys: this.#keys,
      detached: () => this.#newContext(this.#detached, {}),
      entered: () => enterTimer.cancel(),
      hasCreated: (token) => token === created.token,
      sendCleanup: (request, call) => this.#call(request, this.#attempt(SYSTEM_USER, call)),
      revoke: givenLease === NO_LEASE ? () => this.#revoke(queueKey.lease) : undefined,
    };
    const waiter = new SharedLeaseWaiter(host, lease, queueKey, value, true);
    try {
      const outcome = await waiter.acquire(context);
      if (outcome.kind === "refused") fail("lock-wait", "a caller that waits was refused");
      waiter.keep();
      return { queueKey, token: outcome.token, header: outcome.header };
    } finally {
      enterTimer.cancel();
    }
  }

  async #grant(user: Identity): Promise<LeaseId> {
    // Never retry this: if the response is lost, a lease with an unknown id may exist.
    const { result } = await this.#call({ kind: "leaseGrant", ttl: LEASE_TTL } as const, this.#attempt(user));
    return result.id;
  }

  async #revoke(id: LeaseId): Promise<boolean> {
    try {
      await this.#call({ kind: "leaseRevoke", id } as const, { timeoutMs: CLEANUP_TIMEOUT_MS, user: SYSTEM_USER });
      return true;
    } catch (error) {
      if (!StoreError.is(error)) throw error;
      return error.code === "LEASE_NOT_FOUND";
    }
  }

  /** Returns a function that closes the watch. */
  #watch(create: WatchCreate, user: Identity, receiver: QueueReceiver): () => void {
    const send: WatchSender["send"] = ({ events, canceled }) => {
      // The history is compacted, or the user has lost a permission. The next read shows which.
      if (canceled) receiver.ended();
      else if (events.length > 0) receiver.changed(events);
    };
    const stream = this.#options.watch({ writable: true, send, ended: (error) => receiver.ended(error) }, {}, user);
    stream.request({ kind: "create", ...create });
    return () => stream.close();
  }

  get #isFull(): boolean {
    return this.#waiting.size + this.#detached.size >= WAITING_MAX;
  }

  get #retryTimeoutMs(): number {
    return 3 * this.#options.requestTimeoutMs;
  }

  #newContext(among: Set<CallContext>, options: ContextOptions): CallContext {
    const { clock } = this.#options;
    // Each call that is entering a queue is in `#detached`, so no call needs these entries any more.
    if (this.#detached.size === 0) {
      this.#unconfirmed.clear();
      this.onApplied = undefined;
    }
    const retryTimeoutMs = among === this.#waiting ? this.#retryTimeoutMs : undefined;
    const context = new TrackedContext(
      among,
      { clock, isRetryable, backoffMs: () => RETRY_MS, retryTimeoutMs },
      options,
    );
    if (this.#isStopped) context.end(stopped());
    return context;
  }

  #attempt(user: Identity, call?: { readonly signal: AbortSignal }): QueueCallOptions {
    return { timeoutMs: this.#options.requestTimeoutMs, signal: call?.signal, user };
  }

  #txn(
    compare: TxnRequest["compare"],
    success: readonly RequestOp[],
    options: QueueCallOptions,
  ): Promise<Response<TxnResult>> {
    return this.#call({ kind: "txn", compare, success, failure: [] }, options);
  }

  #call<Q extends Request>(
    request: Q,
    { timeoutMs, signal, isUrgent, user }: QueueCallOptions,
    operation?: CallOptions["operation"],
  ): Promise<Response<ResultOf<Q>>> {
    const call = { timeoutMs, signal, operation, isUrgent };
    return this.#options.call(request, call, user) as Promise<Response<ResultOf<Q>>>;
  }
}

/** A call context that removes itself from its set when it is disposed. */
class TrackedContext extends CallContext {
  readonly #among: Set<CallContext>;

  constructor(among: Set<CallContext>, ...how: ConstructorParameters<typeof CallContext>) {
    super(...how);
    this.#among = among;
    among.add(this);
  }

  override [Symbol.dispose](): void {
    super[Symbol.dispose]();
    this.#among.delete(this);
  }
}

function stopped(): StoreError {
  return new StoreError("STOPPED", { outcome: "unknown" });
}

function requireLeaderKey(leader: LeaderKey | undefined): LeaderKey {
  if (leader === undefined || leader === null) throw new StoreError("ELECTION_LEADER_MISSING");
  return leader;
}

/** The oldest key under the prefix may be data. Candidates behind it get the same error. */
function leaderAmong(prefix: Uint8Array, [oldest]: readonly KeyValue[]): KeyValue | undefined {
  if (oldest !== undefined && hasNoLease({ prefix }, oldest)) throw foreignKey({ kind: "election", prefix }, oldest);
  return oldest;
}

function leaderUpdate(header: ResponseHeader, kv: KeyValue): Parameters<WatchSender["send"]>[0] {
  const none = { watchId: 0, created: false, canceled: false, compactRevision: 0, cancelReason: "", fragment: false };
  return { ...none, header, events: [{ type: "put", kv }] };
}

/** Whether a retry of the same step may succeed. */
function isRetryable(error: unknown): boolean {
  if (!StoreError.is(error)) return false;
  switch (error.code) {
    case "NO_LEADER":
    case "LEADER_CHANGED":
    case "TIMEOUT":
    case "TOO_MANY_REQUESTS":
      return true;
    default:
      return false;
  }
}

/** The view may be behind the read that has this header. The key existed at both revisions, unless the view says otherwise. */
function turnResponse(header: ResponseHeader, turn: AwaitTurnResult): Response<AwaitTurnResult> {
  const at = revision(Math.max(turn.revision, header.revision));
  return {
    header: new Header(header.clusterId, header.memberId, at, header.raftTerm),
    result: { ...turn, revision: at },
  };
}
