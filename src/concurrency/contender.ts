/** What `Mutex` and `Election` share: an object that acquires and releases one key on the caller's session, again and again. */
import { EMPTY } from "../base/bytes.ts";
import { type Deferred, deferred } from "../base/deferred.ts";
import { forCaller, StoreError } from "../base/errors.ts";
import type { Revision } from "../base/ids.ts";
import { bytesOf } from "../client/kv.ts";
import { rejectYielding } from "../client/loops.ts";
import {
  isQueueKeyLost,
  NAMED,
  nameOf,
  notHeld,
  type QueueKey,
  type QueueKind,
  queueKeyOf,
  sessionLost,
  violated,
  withRetries,
} from "../lock-queue/queue.ts";
import type { WaitOptions } from "../lock-queue/retry.ts";
import { SharedKeys, type SharedLease, SharedLeaseWaiter } from "../lock-queue/shared-lease.ts";
import { CLEANUP_TIMEOUT_MS } from "../lock-queue/waiter.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import { ClientCallContext, queueText, timeoutOf } from "./call-context.ts";
import { ClientLockHost, Holder } from "./holder.ts";
import type { Session } from "./session.ts";

/** The `Mutex` and `Election` objects of one session may have the same key. */
const keysOf = new WeakMap<Session, SharedKeys>();

/** A `lock()` or `campaign()` in flight. */
interface Entering {
  readonly context: ClientCallContext;
  readonly waiter: SharedLeaseWaiter;
  /** Resolves when the call completes. */
  readonly ended: Deferred<void>;
  /** Set once the call's key is in the queue. */
  isInQueue?: true;
  /** Set if `leave` has cancelled the call. */
  isResigned?: true;
}

export class Contender {
  readonly session: Session;
  readonly queueKey: QueueKey;
  /** The latest holder. It may already be released or lost. */
  #holder: Holder | undefined;
  #entering: Entering | undefined;
  #acquired:
    | { readonly waiter: SharedLeaseWaiter; readonly token: Revision; readonly header?: ResponseHeader }
    | undefined;
  #leaving: { readonly waiter: SharedLeaseWaiter; readonly done: Promise<boolean> } | undefined;

  /** Throws `INVALID_REQUEST` for an empty name. */
  constructor(session: Session, name: string | Uint8Array, kind: QueueKind) {
    this.session = session;
    this.queueKey = queueKeyOf(bytesOf(name, `name of ${NAMED[kind]}`), kind, session.lease);
    if (!keysOf.has(session)) keysOf.set(session, new SharedKeys());
  }

  /** The fencing token: the key's create revision, while this object holds the lock or the leadership. */
  get fencingToken(): Revision | undefined {
    return this.#acquired?.token;
  }

  /** The header of the response that confirmed that this object holds the lock or the leadership. */
  get header(): ResponseHeader | undefined {
    return this.#acquired?.header;
  }

  get isEntering(): boolean {
    return this.#entering !== undefined;
  }

  get signal(): AbortSignal {
    return this.#holder?.signal ?? AbortSignal.abort(this.#notHeld());
  }

  assertHeld(): void {
    if (this.#holder === undefined) throw this.#notHeld();
    this.#holder.assertHeld();
  }

  get #text(): string {
    return queueText(this.queueKey.kind, [nameOf(this.queueKey)]);
  }

  #notHeld(): StoreError {
    return notHeld(this.queueKey.kind);
  }

  /**
   * Takes over the leadership of an earlier `Election` object, without checking that its key is still the leader's.
   * `fencingToken` is the key's create revision.
   */
  resume(token: Revision): void {
    const waiter = this.#newWaiter(EMPTY, true);
    waiter.resume(token);
    this.#acquired = { waiter, token };
    this.#hold(token, token, this.session.client.host.clock.now());
  }

  /** Called when the lock or the leadership is known to be lost. */
  lose(): void {
    if (this.#acquired === undefined) return;
    this.#acquired = undefined;
    this.#holder?.deleted();
  }

  #hold(token: Revision, revision: number, sentAt: number): void {
    this.#holder = new Holder(this.session, [this.queueKey], { token, revision, sentAt });
  }

  #newWaiter(value: Uint8Array, waits: boolean): SharedLeaseWaiter {
    const { client, ttl, ended } = this.session;
    const lease: SharedLease = {
      keys: keysOf.get(this.session)!,
      detached: () => new ClientCallContext(client, {}, ended),
      entered: (token) => {
        this.#entering!.isInQueue = true;
        // If the key was deleted and written again, this object has lost the lock or the leadership that it had.
        if (this.fencingToken !== token) this.lose();
      },
    };
    return new SharedLeaseWaiter(new ClientLockHost(client, ttl), lease, this.queueKey, value, waits);
  }

  /**
   * Acquires the lock or the leadership. Unless the caller `waits`, returns false if another session holds it. The
   * caller keeps `value` alive during the wait, so it must be `unshared`.
   */
  async enter(value: Uint8Array, options: WaitOptions, waits: boolean): Promise<boolean> {
    const { session, queueKey } = this;
    session.assertHeld();
    const { clock, waitingLocks } = session.client.host;
    // A process has few candidates, and a burst of lock calls must not end them.
    const admitted = queueKey.kind === "lock" ? waitingLocks?.admit([nameOf(queueKey)]) : undefined;
    if (StoreError.is(admitted)) return await rejectYielding(clock, admitted);
    using _ = admitted;
    const what = (): string => `the wait for ${this.#text}`;
    const timeoutMs = timeoutOf(session.client, options, waits);
    using context = new ClientCallContext(session.client, { ...options, timeoutMs, what }, session.ended);
    const waiter = this.#newWaiter(value, waits);
    const entering: Entering = { context, waiter, ended: deferred() };
    this.#entering = entering;
    try {
      const outcome = await waiter.acquire(context);
      session.assertHeld();
      if (outcome.kind === "refused") {
        this.lose();
        return false;
      }
      const { token, header, sentAt } = outcome;
      this.#acquired?.waiter.drop();
      this.#acquired = { waiter, token, header };
      // After a pause, `isHeld` aborts the old signal, and a listener may resign. So it comes first.
      const isStillHeld = this.#holder?.token === token && this.#holder.isHeld;
      if (entering.isResigned) throw new StoreError("ELECTION_NOT_LEADER");
      // A second `lock()` by the holder changes nothing.
      if (!isStillHeld) this.#hold(token, header.revision, sentAt);
      return true;
    } catch (error) {
      if (waiter.left !== undefined) waitingLocks?.addCleanup(waiter.left);
      if (entering.isResigned && StoreError.is(error)) throw resigned(error);
      if (isQueueKeyLost(error)) this.lose();
      if (StoreError.is(error, "LEASE_NOT_FOUND")) throw sessionLost(queueKey.kind, queueKey.lease, error);
      throw error;
    } finally {
      entering.ended.resolve();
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
    const held = this.#acquired?.waiter;
    if (held === undefined && entering === undefined) return undefined;
    const { client, signal } = this.session;
    const wasAlive = !signal.aborted;
    const timeoutMs = options.timeoutMs ?? CLEANUP_TIMEOUT_MS;
    using context = new ClientCallContext(client, { ...options, timeoutMs, what: () => `leaving ${this.#text}` });
    context.throwIfEnded();
    const wasDeleted = this.#holder?.isDeleted === true;
    // Another process takes over as soon as the key is deleted, so the signal aborts before that.
    this.#holder?.end(() => this.#notHeld());
    if (entering === undefined) return (await this.#delete(held!, context, wasAlive)) && !wasDeleted;

    entering.isResigned = true;
    entering.context.end(new StoreError("CANCELLED"));
    // The call may have won at the last moment. Its key must be deleted even if this caller stops waiting.
    const left = entering.ended.promise.then(async () => {
      const waiter = this.#acquired?.waiter ?? (entering.isInQueue && entering.waiter);
      if (waiter !== undefined) await this.#delete(waiter, context, wasAlive);
      else if ((await entering.waiter.left) === false) throw new StoreError("CANCELLED");
    });
    await context.until(left).catch((error: unknown) => {
      throw forCaller(error, "unknown");
    });
    return true;
  }

  async #delete(waiter: SharedLeaseWaiter, context: ClientCallContext, wasAlive: boolean): Promise<boolean> {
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
    return existed || (wasAlive && client.host.clock.now() >= this.session.expiresAt);
  }

  /** Without a context from the caller, retries the deletion for as long as the session is alive. */
  async #leave(waiter: SharedLeaseWaiter, context?: ClientCallContext): Promise<boolean> {
    // The holder's signal has aborted before the next process can take over.
    if (this.#holder?.ended.aborted === false) throw violated("lock-signal");
    const { client, signal } = this.session;
    using sessionContext = new ClientCallContext(client, {}, signal);
    const sendWithRetries = withRetries(context ?? sessionContext, (request, call) =>
      client.request(request, call, "lock"),
    );
    const existed = await waiter.release(sendWithRetries, context === undefined);
    if (this.#acquired?.waiter === waiter) this.#acquired = undefined;
    return existed;
  }
}

function resigned(cause: StoreError): StoreError {
  const message = "election: the candidate has resigned";
  return new StoreError("ELECTION_NOT_LEADER", { message, outcome: cause.outcome, cause });
}
