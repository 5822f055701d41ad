/**
 * A contender for a lock or a leadership: the logic that `Mutex` and `Election` share. Each contender has a key in the
 * queue. The session with the oldest key holds the lock, or is the leader.
 */
import { type Deferred, deferred } from "../base/deferred.ts";
import { forCaller, StoreError } from "../base/errors.ts";
import type { Revision } from "../base/ids.ts";
import { bytesOf } from "../client/kv.ts";
import {
  isQueueKeyLost,
  NAMED,
  notHeld,
  type QueueKey,
  type QueueKind,
  queueKeyOf,
  requireSameName,
  sessionLost,
  withRetries,
} from "../lock-queue/queue.ts";
import type { WaitOptions } from "../lock-queue/retry.ts";
import { CLEANUP_TIMEOUT_MS, type QueueWaiter, resumed, Waiters } from "../lock-queue/waiters.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import { ClientCallContext } from "./call-context.ts";
import { type Confirmation, Ownership } from "./ownership.ts";
import type { Session } from "./session.ts";
import { awaitTurn } from "./turn.ts";

/** The `Mutex` and `Election` objects of one session may have the same key, so they share one `Waiters`. */
const waiters = new WeakMap<Session, Waiters>();

/** A `lock()` or `campaign()` in flight. */
interface Entering {
  readonly context: ClientCallContext;
  /** Resolves when the call completes, with its error if it failed. */
  readonly ended: Deferred<unknown>;
  /** The call's key, once it is in the queue. */
  waiter?: QueueWaiter;
  /** Set if `leave` has cancelled the call. */
  isResigned?: true;
}

export class Contender {
  readonly session: Session;
  readonly queueKey: QueueKey;
  /** The latest ownership. It may already be released or lost. */
  ownership: Ownership | undefined;
  readonly #waiters: Waiters;
  #entering: Entering | undefined;
  #acquisition: { readonly waiter: QueueWaiter; readonly header: ResponseHeader | undefined } | undefined;
  #leaving: { readonly waiter: QueueWaiter; readonly done: Promise<boolean> } | undefined;

  /** Throws `INVALID_REQUEST` for an empty name. */
  constructor(session: Session, name: string | Uint8Array, kind: QueueKind) {
    this.session = session;
    this.queueKey = queueKeyOf(bytesOf(name, `name of ${NAMED[kind]}`), kind, session.lease);
    this.#waiters = waiters.get(session) ?? new Waiters();
    waiters.set(session, this.#waiters);
  }

  /** The fencing token: the key's create revision, while this object holds the lock or the leadership. */
  get fencingToken(): Revision | undefined {
    return this.#acquisition?.waiter.sharedKey.token;
  }

  /** The header of the response that confirmed that this object holds the lock or the leadership. */
  get header(): ResponseHeader | undefined {
    return this.#acquisition?.header;
  }

  get isEntering(): boolean {
    return this.#entering !== undefined;
  }

  get signal(): AbortSignal {
    return this.ownership?.signal ?? AbortSignal.abort(this.#notHeld());
  }

  assertHeld(): void {
    if (this.ownership === undefined) throw this.#notHeld();
    this.ownership.assertHeld();
  }

  #notHeld(): StoreError {
    return notHeld(this.queueKey.kind);
  }

  /**
   * Takes over the leadership of an earlier `Election` object, without checking that its key is still the leader's.
   * `fencingToken` is the key's create revision.
   */
  resume(fencingToken: Revision): void {
    this.#acquisition = { waiter: resumed(this.queueKey, fencingToken), header: undefined };
    this.#own(fencingToken, { revision: fencingToken, sentAt: this.session.client.host.clock.now() });
  }

  /** Called when the lock or the leadership is known to be lost. */
  lose(): void {
    if (this.#acquisition === undefined) return;
    this.#acquisition = undefined;
    this.ownership?.deleted();
  }

  #own(fencingToken: Revision, confirmation: Confirmation): void {
    // A second `lock()` by the holder changes nothing.
    if (this.ownership?.token === fencingToken && this.ownership.isHeld) return;
    this.ownership = new Ownership(this.session, this.queueKey.key, fencingToken, confirmation);
    const { session, queueKey } = this;
    session.client.host.onAcquired?.({ ...queueKey, session, signal: this.ownership.signal });
  }

  /** `take` waits for the lock or the leadership. `tryTake` returns false if another session holds it. */
  async enter(value: Uint8Array, options: WaitOptions, how: "take" | "tryTake"): Promise<boolean> {
    const { session, queueKey } = this;
    const { client, ended } = session;
    session.assertHeld();
    using context = new ClientCallContext(client, options, ended);
    const entering: Entering = { context, ended: deferred() };
    this.#entering = entering;
    // When the last request that confirmed the key was sent.
    let sentAt = 0;
    try {
      const acquisition = await this.#waiters[how](queueKey, value, {
        context,
        detached: (cleanupOptions = {}) => new ClientCallContext(client, cleanupOptions, ended),
        send: (request, call) => {
          sentAt = client.host.clock.now();
          return client.request(request, call);
        },
        awaitTurn: async (token, { revision }) => {
          const notice = await awaitTurn({ session, queueKey, token, confirmation: { revision, sentAt }, context });
          sentAt = notice.sentAt;
          return notice.header;
        },
        mayWaitFor: requireSameName,
        entered: (waiter) => {
          entering.waiter = waiter;
          // If the key was deleted and written again, this object has lost the lock or the leadership that it had.
          if (this.fencingToken !== waiter.sharedKey.token) this.lose();
        },
      });
      session.assertHeld();
      if (acquisition === undefined) {
        this.lose();
        return false;
      }
      const before = this.#acquisition;
      this.#acquisition = acquisition;
      if (before !== undefined) this.#waiters.drop(before.waiter);
      if (entering.isResigned) throw new StoreError("ELECTION_NOT_LEADER");
      this.#own(acquisition.waiter.sharedKey.token, { revision: acquisition.header.revision, sentAt });
      return true;
    } catch (error) {
      entering.ended.resolve(error);
      if (entering.isResigned && StoreError.is(error)) throw resigned(error);
      if (isQueueKeyLost(error)) this.lose();
      if (StoreError.is(error, "LEASE_NOT_FOUND")) throw sessionLost(queueKey.kind, queueKey.lease, error);
      throw error;
    } finally {
      entering.ended.resolve(undefined);
      this.#entering = undefined;
    }
  }

  /**
   * Deletes the key, and cancels a call that is still waiting. Returns whether the key still existed when this call
   * started, or `undefined` if this object had no key. If the timeout or signal in `options` fires first, throws with
   * the outcome "unknown". The deletion is then retried until a member responds or the session ends.
   */
  async leave(options: WaitOptions): Promise<boolean | undefined> {
    const entering = this.#entering;
    const held = this.#acquisition?.waiter;
    if (held === undefined && entering === undefined) return undefined;
    const { client, signal } = this.session;
    const wasAlive = !signal.aborted;
    using context = new ClientCallContext(client, { ...options, timeoutMs: options.timeoutMs ?? CLEANUP_TIMEOUT_MS });
    context.throwIfEnded();
    const wasDeleted = this.ownership?.isDeleted === true;
    // Another process takes over as soon as the key is deleted, so the signal aborts before that.
    this.ownership?.end(() => this.#notHeld());
    if (entering === undefined) return (await this.#delete(held!, context, wasAlive)) && !wasDeleted;

    entering.isResigned = true;
    entering.context.end(new StoreError("CANCELLED"));
    // The call may have won at the last moment. Its key must be deleted even if this caller stops waiting.
    const left = entering.ended.promise.then(async (error) => {
      const waiter = this.#acquisition?.waiter ?? entering.waiter;
      if (waiter !== undefined) await this.#delete(waiter, context, wasAlive);
      else if (StoreError.is(error) && error.outcome === "unknown") throw error;
    });
    await context.until(left).catch((error: unknown) => {
      throw forCaller(error, "unknown");
    });
    return true;
  }

  async #delete(waiter: QueueWaiter, context: ClientCallContext, wasAlive: boolean): Promise<boolean> {
    const { client, signal } = this.session;
    const leaving = this.#leaving?.waiter === waiter ? this.#leaving.done : this.#leave(waiter);
    this.#leaving = { waiter, done: leaving };
    try {
      return await context.until(leaving);
    } catch (error) {
      if (context.ended !== undefined) throw forCaller(context.ended, "unknown");
      this.#leaving = undefined;
      if (!signal.aborted) throw error;
    }
    // The session has ended, but its lease may still hold the key, so delete the key now.
    const existed = await this.#leave(waiter, context).catch((error: unknown) => {
      // The first attempts may have deleted it.
      throw forCaller(error, "unknown");
    });
    // If the lease expired because no member responded in time, the key existed until then.
    return existed || (wasAlive && client.host.clock.now() >= this.session.deadline);
  }

  /** Without a context from the caller, retries the deletion for as long as the session is alive. */
  async #leave(waiter: QueueWaiter, context?: ClientCallContext): Promise<boolean> {
    const { client, signal } = this.session;
    using sessionContext = new ClientCallContext(client, {}, signal);
    const sendWithRetries = withRetries(context ?? sessionContext, (request, call) => client.request(request, call));
    const existed = await this.#waiters.leave(waiter, sendWithRetries, context === undefined);
    if (this.#acquisition?.waiter === waiter) this.#acquisition = undefined;
    return existed;
  }
}

function resigned(cause: StoreError): StoreError {
  const message = "election: the candidate has resigned";
  return new StoreError("ELECTION_NOT_LEADER", { message, outcome: cause.outcome, cause });
}
