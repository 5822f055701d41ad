/** What `Mutex` and `Election` share: an object that acquires and releases one key on the caller's session, again and again. */
import { Cancellation, onceAborted } from "../../base/abort.ts";
import { EMPTY, toByteString } from "../../base/bytes.ts";
import { forCaller, malformedRequest, StoreError } from "../../base/errors.ts";
import type { Revision } from "../../base/ids.ts";
import { bytesOf } from "../../client/kv.ts";
import { rejectYielding } from "../../client/loops.ts";
import {
  confirmKeys,
  isQueueKeyLost,
  NAMED,
  nameOf,
  notHeld,
  type QueueKey,
  type QueueKind,
  queueKeyOf,
  type RetryingSend,
  sessionLost,
  violated,
  withRetries,
} from "../../lock-queue/queue.ts";
import type { WaitOptions } from "../../lock-queue/retry.ts";
import { SharedKeys, type SharedLease, SharedLeaseWaiter } from "../../lock-queue/shared-lease.ts";
import { awaitCleanup, CLEANUP_TIMEOUT_MS } from "../../lock-queue/waiter.ts";
import type { ResponseHeader } from "../../protocol/key-value.ts";
import { ClientCallContext, queueText, timeoutOf } from "../call-context.ts";
import { interrupted, type Session } from "../session.ts";
import { ClientLockHost, Holder } from "./holder.ts";

/** What the `Mutex` and `Election` objects of one session have in common. */
interface SessionKeys {
  /** Several `Election` objects may have the same key. So may a call, and the cleanup of an earlier one. */
  readonly keys: SharedKeys;
  /** By key, the one `Mutex` that holds the lock or waits for it. */
  readonly mutexes: Map<string, Contender>;
}

const keysOf = new WeakMap<Session, SessionKeys>();

/** A `lock()` or `campaign()` in flight. */
interface Entering {
  readonly context: ClientCallContext;
  readonly waiter: SharedLeaseWaiter;
  /** Resolves when the call completes. */
  readonly ended: PromiseWithResolvers<void>;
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
  /** Aborts when the latest holder ends, or earlier if the client closes. */
  #stopWork: Cancellation | undefined;
  /** The latest `leave` of a holder. */
  #left: { readonly holder: Holder | undefined; readonly done: Promise<unknown> } | undefined;
  #entering: Entering | undefined;
  #acquired:
    | { readonly waiter: SharedLeaseWaiter; readonly token: Revision; readonly header?: ResponseHeader }
    | undefined;
  #leaving: { readonly waiter: SharedLeaseWaiter; readonly done: Promise<boolean> } | undefined;

  /** Throws `INVALID_REQUEST` for an empty name. */
  constructor(session: Session, name: string | Uint8Array, kind: QueueKind) {
    this.session = session;
    this.queueKey = queueKeyOf(bytesOf(name, `name of ${NAMED[kind]}`), kind, session.lease);
    if (!keysOf.has(session)) keysOf.set(session, { keys: new SharedKeys(), mutexes: new Map() });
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
    void this.#holder?.isHeld;
    return this.#stopWork?.signal ?? AbortSignal.abort(this.#notHeld());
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
    if (!this.isEntering) this.#vacate();
    this.#holder?.deleted();
  }

  #hold(token: Revision, revision: number, sentAt: number): void {
    const holder = new Holder(this.session, [this.queueKey], { token, revision, sentAt });
    const stopWork = new Cancellation();
    [this.#holder, this.#stopWork] = [holder, stopWork];
    onceAborted(holder.ended, () => stopWork.abort(() => holder.ended.reason));
    if (holder.ended.aborted) return;
    if (this.queueKey.kind === "lock") this.#keepAtClose(holder, stopWork);
    else this.#resignAtClose(holder);
  }

  /** The work under the lock may go on after its signal has aborted. So `close()` waits for `unlock`. */
  #keepAtClose(holder: Holder, stopWork: Cancellation): void {
    const remove = this.session.addLock({
      describe: () => this.#text,
      interrupt: () => stopWork.abort(interrupted),
      isReleasing: () => holder.ended.aborted,
    });
    onceAborted(holder.ended, () => {
      if (this.#left?.holder !== holder) remove();
      else void awaitCleanup(this.session.client.host, this.#left.done).then(remove);
    });
  }

  /** The session outlives the start of `close()` if it also has a lock. That must not delay the next leader. */
  #resignAtClose(holder: Holder): void {
    const { stopping, ended, client } = this.session;
    const unsubscribe = onceAborted(stopping, () => {
      if (ended.aborted) return;
      holder.end(() => stopping.reason);
      client.host.sessions.addCleanup(this.leave({}).catch(() => {}));
    });
    onceAborted(holder.ended, unsubscribe);
  }

  /** The `Mutex` of this session that holds this lock or waits for it. That may be this object. Undefined for an election. */
  get #occupant(): Contender | undefined {
    if (this.queueKey.kind !== "lock") return undefined;
    return keysOf.get(this.session)!.mutexes.get(toByteString(this.queueKey.key));
  }

  #occupy(): void {
    if (this.queueKey.kind === "lock") keysOf.get(this.session)!.mutexes.set(toByteString(this.queueKey.key), this);
  }

  #vacate(): void {
    if (this.#occupant === this) keysOf.get(this.session)!.mutexes.delete(toByteString(this.queueKey.key));
  }

  /** Whether `caller` must not enter. If this returns false, the occupant may have changed. */
  async #excludes(caller: Contender, context: ClientCallContext): Promise<boolean> {
    const acquired = this.#acquired;
    if (acquired === undefined || this.isEntering) return true;
    // After its signal has reported a loss, a `Mutex` may lock again. Another one must not get the same fencing token.
    if (caller === this && !this.#holder!.isHeld) this.#vacate();
    // The holder may not know yet that its key was deleted.
    else if (await confirmKeys([this.queueKey], acquired.token, this.#sendIn(context))) return this.#occupant === this;
    else if (this.#acquired === acquired) this.lose();
    return false;
  }

  #sendIn(context: ClientCallContext): RetryingSend {
    return withRetries(context, (request, call) => this.session.client.request(request, call, "lock"));
  }

  #newWaiter(value: Uint8Array, waits: boolean): SharedLeaseWaiter {
    const { client, ttl, ended } = this.session;
    const lease: SharedLease = {
      keys: keysOf.get(this.session)!.keys,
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
   * Acquires the lock or the leadership. Unless the caller `waits`, returns false if it is busy. The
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
    using context = new ClientCallContext(session.client, { ...options, timeoutMs, what }, session.stopping);
    // All callers on one session have the same key, so the queue would let them hold the lock together.
    for (let occupant = this.#occupant; occupant !== undefined; occupant = this.#occupant) {
      if (!(await occupant.#excludes(this, context))) continue;
      // A caller may poll in a loop, which must let the occupant go on.
      await context.pause(0);
      if (!waits) return false;
      throw malformedRequest(
        `this session already holds ${this.#text}, or waits for it: use withLock, or give each task its own Session`,
      );
    }
    this.#occupy();
    const waiter = this.#newWaiter(value, waits);
    const entering: Entering = { context, waiter, ended: Promise.withResolvers() };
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
      // A second `campaign()` by the leader changes only the value.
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
      if (this.#acquired?.waiter !== waiter) this.#vacate();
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
    const { client, isAlive: wasAlive } = this.session;
    const timeoutMs = options.timeoutMs ?? CLEANUP_TIMEOUT_MS;
    using context = new ClientCallContext(client, { ...options, timeoutMs, what: () => `leaving ${this.#text}` });
    context.throwIfEnded();
    const wasDeleted = this.#holder?.isDeleted === true;
    const done = Promise.withResolvers<void>();
    this.#left = { holder: this.#holder, done: done.promise };
    // Another process takes over as soon as the key is deleted, so the signal aborts before that.
    this.#holder?.end(() => this.#notHeld());
    if (entering === undefined) {
      const deleting = this.#delete(held!, context, wasAlive);
      // The next caller on this session enters after the deletion.
      this.#vacate();
      return (await deleting.finally(done.resolve)) && !wasDeleted;
    }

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
    const { client, ended } = this.session;
    const leaving = this.#leaving?.waiter === waiter ? this.#leaving.done : this.#leave(waiter);
    this.#leaving = { waiter, done: leaving };
    try {
      return await context.until(leaving);
    } catch (error) {
      if (context.ended !== undefined) throw forCaller(context.ended, "unknown");
      this.#leaving = undefined;
      if (!ended.aborted) throw error;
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
    const { client, ended } = this.session;
    using sessionContext = new ClientCallContext(client, {}, ended);
    const existed = await waiter.release(this.#sendIn(context ?? sessionContext), context === undefined);
    if (this.#acquired?.waiter === waiter) this.#acquired = undefined;
    return existed;
  }
}

function resigned(cause: StoreError): StoreError {
  const message = "election: the candidate has resigned";
  return new StoreError("ELECTION_NOT_LEADER", { message, outcome: cause.outcome, cause });
}
