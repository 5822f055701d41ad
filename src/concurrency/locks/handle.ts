/** What the holder of a lock or a leadership gets: its signal, its fence, and the release. */

import { Cancellation, onceAborted } from "../../base/abort.ts";
import { malformedRequest, StoreError } from "../../base/errors.ts";
import type { Revision } from "../../base/ids.ts";
import { printable } from "../../base/printable.ts";
import { boundTo } from "../../client/bound-keys.ts";
import { warnOfIgnoredOptions } from "../../client/ignored-options.ts";
import { type Op, op, type TxnResponse } from "../../client/txn.ts";
import { createdAt, nameOf } from "../../lock-queue/queue.ts";
import { awaitCleanup } from "../../lock-queue/waiter.ts";
import type { Compare } from "../../protocol/requests.ts";
import { queueText } from "../call-context.ts";
import { interrupted, type Session } from "../session.ts";
import type { CommitOutcome, OwnLeaseHolder } from "./own-lease.ts";

/**
 * A handle to a read lock or to permits of a semaphore, with its own session. It has no fencing token, because several
 * holders are valid at a time. `Condition` is the result of `isOwner()`: an array if the lock has an array of names.
 */
export class SharedLockHandle<Condition = Compare> implements AsyncDisposable {
  /**
   * Aborts when you must stop the work that needs the lock or the leadership:
   * - When the session ends, and when `release` starts. That is before another process can take over.
   * - When the `signal` that you passed aborts.
   * - When the client or its node begins to close. You still hold the lock, and can write. `close()` waits for the release.
   * - When another client deletes the key or revokes the lease. The next process then takes over immediately.
   *   The signal aborts when this process detects it, after `ttl` seconds at the latest. Until then, only
   *   `isOwner()` and the fencing token protect you.
   *
   * A signal can abort only while the event loop runs. After long synchronous work, call `assertHeld()`.
   */
  get signal(): AbortSignal {
    this.#isSignalRead = true;
    return this.#stopWork.signal;
  }
  /**
   * The create revision of the keys.
   *
   * @internal
   */
  readonly token: Revision;
  /** @internal */
  readonly session: Session;
  /**
   * True if the lock or the leadership was still held when the holder released it.
   *
   * @internal
   */
  isReleased: boolean = false;
  /**
   * If set, `commitAndRelease` throws `INVALID_REQUEST` with this text.
   *
   * @internal
   */
  whyNoCommit: string | undefined;
  readonly #holder: OwnLeaseHolder;
  readonly #callerSignal: AbortSignal | undefined;
  readonly #hasNameArray: boolean;
  readonly #stopWork = new Cancellation();
  #isSignalRead = false;
  #isGivenUp = false;
  #isLost = false;

  /** @internal */
  constructor(held: OwnLeaseHolder, signal: AbortSignal | undefined, hasNameArray = false) {
    this.#holder = held;
    this.#callerSignal = signal;
    this.#hasNameArray = hasNameArray;
    this.session = held.session;
    this.token = held.token;
    const unsubscribe = onceAborted(signal, () => this.#stopWork.abort(() => signal?.reason));
    onceAborted(held.ended, () => {
      unsubscribe();
      this.#isLost = !this.#isGivenUp;
      this.#stopWork.abort(() => held.ended.reason);
    });
  }

  /**
   * True if the lock or the leadership may have been lost before the holder released it.
   *
   * @internal
   */
  get isLost(): boolean {
    return !this.#holder.isHeld && (this.#isLost || this.#holder.isDeleted);
  }

  /**
   * True if the holder has read `signal`, and it has aborted. The holder may then have stopped its work halfway.
   *
   * @internal
   */
  get isInterrupted(): boolean {
    return this.#isSignalRead && this.#stopWork.aborted;
  }

  /**
   * See `Session.startJob`.
   *
   * @internal
   */
  startJob(): boolean {
    const { queueKeys } = this.#holder;
    return this.session.startJob({
      describe: () => queueText(queueKeys[0]!.kind, queueKeys.map(nameOf)),
      interrupt: () => this.#stopWork.abort(interrupted),
    });
  }

  /**
   * Returns a condition for `txn().if()`. It is false once another process may have taken over, so it fences off late
   * writes. For an array of names, returns one condition for each name. In a namespace that does not contain the lock's
   * key, `commit()` throws `INVALID_REQUEST`.
   */
  readonly isOwner = (): Condition => {
    const { prefix } = this.session.client.host;
    const conditions = this.#holder.queueKeys.map(({ key }) => boundTo(prefix, createdAt(key, this.token)));
    return (this.#hasNameArray ? conditions : conditions[0]) as Condition;
  };

  /**
   * Throws `SESSION_LOST` if the lock or the leadership may be lost. It also throws after `release`. It checks the
   * clock and sends no request, so it is cheap, and it is correct even if the event loop was blocked. Call it before
   * each step of long work.
   */
  readonly assertHeld = (): void => this.#holder.assertHeld();

  /**
   * Releases the lock or the leadership. Returns whether it was still held. Throws the errors of a write. Without a
   * response, throws `DEADLINE_EXCEEDED` after 5 seconds. While the client is open, it then retries in the background for
   * about ten minutes, and warns after one TTL. Otherwise the session's lease expires by itself.
   */
  release(): Promise<boolean>;
  async release(ignored?: unknown): Promise<boolean> {
    warnOfIgnoredOptions("lock.release", ignored, this.session.client.host.warnOnce);
    const wasHeld = this.#giveUp();
    try {
      const hadKey = await this.#holder.release();
      this.isReleased ||= hadKey;
      return hadKey;
    } catch (error) {
      this.isReleased ||= wasHeld && !this.isLost;
      throw error;
    }
  }

  /**
   * Like `release`. Once the caller's signal has aborted, it waits only 200 ms, and then relies on what this process knows.
   *
   * @internal
   */
  releaseInTime(): Promise<boolean> {
    return this.#awaitRelease(this.release());
  }

  #awaitRelease(releasing: Promise<boolean>): Promise<boolean> {
    const signal = this.#callerSignal;
    if (signal === undefined) return releasing;
    return awaitCleanup(this.session.client.host, Promise.allSettled([releasing]), signal).then((settled) =>
      settled === undefined && signal.aborted ? !this.isLost : releasing,
    );
  }

  /**
   * See `LockHandle.commitAndRelease`.
   *
   * @internal
   */
  protected async commit(ops: readonly Op[]): Promise<Committed<readonly Op[]>> {
    // This may abort the signal, whose listeners may release the lock. So it comes first.
    const { isHeld, ended } = this.#holder;
    if (this.#isGivenUp) throw malformedRequest("commitAndRelease needs a lock that is not released yet");
    const outcome = Promise.withResolvers<CommitOutcome>();
    this.#holder.delayRelease(outcome.promise);
    const releasing = this.release();
    try {
      const response = isHeld ? await this.#commitIfOwner(ops) : undefined;
      outcome.resolve(response === undefined ? "lost" : "committed");
      if (response !== undefined) return response;
      if (isHeld) this.#holder.deleted();
    } catch (error) {
      outcome.resolve(StoreError.is(error) && error.outcome !== "rejected" ? "unknown" : "rejected");
      throw commitErrorOf(error);
    } finally {
      // The caller needs the outcome of its write. A failed release goes on in the background.
      await this.#awaitRelease(releasing).catch(() => {});
    }
    throw new StoreError("SESSION_LOST", {
      message: "quorate: the lock was lost, so nothing was written: another process may have taken over",
      details: { leaseId: this.session.lease },
      cause: isHeld ? undefined : ended.reason,
    });
  }

  /**
   * Applies `ops`, and deletes the keys of the lock. Returns `undefined` if a key is gone. An earlier attempt cannot be
   * the reason: the client retries a write only if it was rejected, or if the cluster deduplicates it.
   */
  async #commitIfOwner(ops: readonly Op[]): Promise<Committed<readonly Op[]> | undefined> {
    if (this.whyNoCommit !== undefined) throw malformedRequest(this.whyNoCommit);
    const keys = this.#holder.queueKeys.map(({ key }) => key);
    const response = await this.session.client
      .txn()
      .if(keys.map((key) => createdAt(key, this.token)))
      .then(...ops, ...keys.map((key) => op.delete(key)))
      .commit();
    return response.succeeded ? printable({ ...response, results: response.results.slice(0, ops.length) }) : undefined;
  }

  /** Like `release`, but never rejects. Once the `signal` that you passed has aborted, it waits only 200 ms for a response. */
  async [Symbol.asyncDispose](): Promise<void> {
    const [hasWaited, signal] = [this.#isGivenUp, this.#callerSignal];
    if (this.#giveUp()) this.isReleased = true;
    const closing = this.#holder.close();
    if (signal === undefined) await closing;
    else if (!hasWaited || !signal.aborted) await awaitCleanup(this.session.client.host, closing, signal);
  }

  /** Returns whether the lock or the leadership was held until now, as far as this process knows. */
  #giveUp(): boolean {
    const wasHeld = this.#holder.isHeld;
    this.#isGivenUp = true;
    // Another process takes over as soon as the key is deleted, so stop the work before that.
    this.#stopWork.abort(released);
    return wasHeld;
  }
}

/** A handle to an exclusive lock or a leadership, with its own session. */
export class LockHandle<Condition = Compare> extends SharedLockHandle<Condition> {
  /**
   * The fencing token. Each holder has a higher token than all earlier holders of the same name. In another database,
   * store it with each read and each write, and reject lower tokens (docs/guide/fencing.md). It needs 64 bits there.
   */
  readonly fencingToken: Revision = this.token;

  /**
   * Applies the operations if the lock is still held, and releases it, in one transaction. That saves the commit of the
   * release. Returns the response of the transaction, with one result for each operation. The keys are relative to the
   * client or namespace that has acquired the lock. Each name of the lock counts towards the 128 operations.
   *
   * **It always ends the lock or the leadership**, also if it throws. `signal` aborts before anything is sent. After an
   * error, it releases as `release` does.
   *
   * If the lock was lost, it writes nothing, and throws `SESSION_LOST` with the outcome "rejected". It has the timeout, the
   * retries and the errors of `Txn.commit`: if the operations may have been applied, the outcome is "unknown". Throws
   * `INVALID_REQUEST` at a second call, after `release`, and in `initializeOnce`.
   *
   * @example
   * await withLock(client, "locks/ada", async ({ commitAndRelease }) => {
   *   const balance = Number((await client.getText("balances/ada")) ?? 0);
   *   await commitAndRelease(op.put("balances/ada", `${balance + 1}`));
   * });
   */
  readonly commitAndRelease = <const T extends readonly Op[]>(
    ...ops: T
  ): Promise<TxnResponse<T, readonly []> & { readonly succeeded: true }> => this.commit(ops) as Promise<Committed<T>>;
}

type Committed<T extends readonly Op[]> = TxnResponse<T, readonly []> & { readonly succeeded: true };

/**
 * The outcome "applied" says that the transaction has run, but its condition may have failed. Only large results show
 * that it has not, because a failed condition has no results.
 */
function commitErrorOf(error: unknown): unknown {
  if (!StoreError.is(error) || error.outcome !== "applied") return error;
  const { code, details } = error;
  if (code === "RESULT_TOO_LARGE" || code === "RESPONSE_TOO_LARGE") return error;
  const message = "quorate: the result of the commit is lost: read the keys to see whether they were written";
  return new StoreError(code, { outcome: "unknown", message, details, cause: error });
}

export const released = (): StoreError =>
  new StoreError("CANCELLED", { message: "quorate: the lock or the leadership is released" });
