import { Cancellation, onceAborted } from "../base/abort.ts";
import { unshared } from "../base/bytes.ts";
import { forCaller, malformedRequest, messageOf, StoreError, throwForCaller } from "../base/errors.ts";
import type { Revision } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import {
  check,
  extended,
  type Fields,
  func,
  object,
  positive,
  type Schema,
  seconds,
  textOrBytes,
} from "../base/validate.ts";
import { boundTo } from "../client/bound-keys.ts";
import { warnOfIgnoredOptions } from "../client/ignored-options.ts";
import { bytesOf, CALL } from "../client/kv.ts";
import { rejectYielding } from "../client/loops.ts";
import type { ClientView } from "../client/namespace.ts";
import { type Op, op, type TxnResponse } from "../client/txn.ts";
import { createdAt, nameOf, type QueueKind } from "../lock-queue/queue.ts";
import type { CallContext, ContextOptions } from "../lock-queue/retry.ts";
import { beginsLikeMark, type Permits, queueValueOf, READERS } from "../lock-queue/sharing.ts";
import { awaitCleanup } from "../lock-queue/waiter.ts";
import type { Compare } from "../protocol/requests.ts";
import {
  ClientCallContext,
  clientSchema,
  isRetryable,
  queueText,
  timeoutOf,
  type WaitOptions,
} from "./call-context.ts";
import { type LockNames, namesOf, type OwnerCondition } from "./lock-names.ts";
import { acquireOnOwnLease, type CommitOutcome, type OwnLeaseHolder, type OwnLeaseRequest } from "./own-lease.ts";
import { closing, interrupted, type Session } from "./session.ts";

/**
 * `timeoutMs` limits the wait. If `signal` aborts during the wait, it cancels the wait. If it aborts later, the
 * `signal` of the lock or leadership aborts too. A cancelled call leaves the queue. If that takes more than 200 ms, the
 * call ends, and its keys are deleted in the background.
 */
export interface LockOptions extends WaitOptions {
  /**
   * The session's TTL in seconds. If this process crashes or is partitioned from the cluster, another one takes over
   * after this time. Default 10. From 1,000 on, the client warns once, because that looks like milliseconds.
   */
  readonly ttl?: number | undefined;
}

/** The options of `withLock`, `acquireLock` and `tryAcquireLock`. */
export interface ExclusiveLockOptions extends LockOptions {
  /**
   * What `lockStatus` shows for this caller, such as its address. Default: `pid@host`. A value that begins with `[read]` or
   * `[semaphore` gets `INVALID_REQUEST`, because these mark the keys of shared locks.
   */
  readonly value?: string | Uint8Array | undefined;
}

/** The options of `withSemaphore`, `acquireSemaphore` and `tryAcquireSemaphore`. */
export interface SemaphoreOptions extends LockOptions {
  /**
   * How many of the permits the caller takes, all at once. Later callers wait behind it, even if their own weight would fit.
   * An integer from 1 to `permits`. Default 1.
   */
  readonly weight?: number | undefined;
}

export interface LeadershipOptions extends LockOptions {
  /** The value that observers of the election see while this process is the leader. Default: `pid@host`, as for a lock. */
  readonly value?: string | Uint8Array | undefined;
}

export const LOCK_FIELDS: Fields<LockOptions> = { ...CALL, ttl: seconds };
export const LOCK_OPTIONS: Schema<LockOptions> = object(LOCK_FIELDS);
const OPTIONS_WITH_VALUE: Schema<ExclusiveLockOptions | LeadershipOptions> = extended(LOCK_FIELDS, {
  value: textOrBytes,
});
const SEMAPHORE_OPTIONS: Schema<SemaphoreOptions> = extended(LOCK_FIELDS, { weight: positive });
export const TTL = 10;
const EXCLUSIVE = { permits: undefined, waits: true } as const;
/** The backoff before `withLeadership` reruns a job that has failed. */
const RERUN_BACKOFF_MS = 100;
/** If a leader's function runs this long before a `NO_SPACE`, the store has had space in between. */
const HAD_SPACE_MS = 60_000;
/**
 * A function may delete its own key while it cleans up after an error. That looks like a loss which a fence has shown first.
 * But real losses rarely end this many short runs in a row.
 */
const KEYLESS_RUNS_MAX = 3;
const SHORT_RUN_MS = 60_000;
/** A leader's function gets a warning if it still runs this long after its signal has aborted. */
const STUCK_MS = 30_000;

function waitOf({ signal, timeoutMs }: LockOptions, kind: QueueKind, names: readonly Uint8Array[]): ContextOptions {
  return { signal, timeoutMs, what: () => `the wait for ${queueText(kind, names)}` };
}

/** The outcome "rejected" would tell the caller that its function has not run. So would the code of a timed-out wait. */
export function throwAfterJob(error: unknown): never {
  if (!StoreError.is(error, "DEADLINE_EXCEEDED")) throw forCaller(error, "unknown");
  const message = `${error.message}. The function has run, and its session has ended`;
  throw new StoreError("SESSION_LOST", { outcome: "unknown", message, cause: error });
}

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

const released = (): StoreError =>
  new StoreError("CANCELLED", { message: "quorate: the lock or the leadership is released" });

/** Acquires an exclusive lock or a leadership inside another call, whose context limits the wait. */
export async function acquireWithin(
  client: ClientView,
  context: CallContext,
  request: Pick<OwnLeaseRequest, "kind" | "names" | "value">,
  { ttl = TTL, signal }: LockOptions,
): Promise<LockHandle> {
  const own = { ...request, ttl, permits: undefined, waits: true };
  return new LockHandle((await acquireOnOwnLease(client, context, own).catch(throwForCaller))!, signal);
}

/** Copies the value. Throws `INVALID_REQUEST` if a reader or a semaphore could mistake it for its own kind, and join the holder. */
export function exclusiveValueOf(value: string | Uint8Array): Uint8Array {
  const bytes = unshared(bytesOf(value, "value"));
  if (beginsLikeMark(bytes)) throw malformedRequest('the value of a lock must not begin with "[read]" or "[semaphore"');
  return bytes;
}

/** Throws `INVALID_REQUEST` for a weight that would wait forever, and for the options of another kind of lock. */
function checkOptions(permits: Permits, options: ExclusiveLockOptions & SemaphoreOptions): void {
  if (permits === undefined) check(OPTIONS_WITH_VALUE, options);
  else check(permits === READERS ? LOCK_OPTIONS : SEMAPHORE_OPTIONS, options);
  const { weight = 1 } = options;
  if (weight > (permits ?? 1)) throw malformedRequest(`the weight ${weight} exceeds the number of permits, ${permits}`);
}

/** Validates the arguments, and acquires a lock of any mode. Returns `undefined` if a caller that does not wait finds it busy. */
export async function acquireHolder(
  client: ClientView,
  name: LockNames,
  { permits, waits }: Pick<OwnLeaseRequest, "permits" | "waits">,
  options: ExclusiveLockOptions & SemaphoreOptions,
): Promise<OwnLeaseHolder | undefined> {
  check(clientSchema, client, "client");
  checkOptions(permits, options);
  const names = namesOf(name);
  const given = permits === undefined && options.value !== undefined ? exclusiveValueOf(options.value) : undefined;
  const admitted = client.host.waitingLocks?.admit(names, given?.length);
  if (StoreError.is(admitted)) return await rejectYielding(client.host.clock, admitted);
  const timeoutMs = timeoutOf(client, options, waits);
  const context = new ClientCallContext(client, waitOf({ signal: options.signal, timeoutMs }, "lock", names));
  try {
    const value = given ?? unshared(queueValueOf(client.host.holder, permits, options.weight));
    const request = { kind: "lock", names, value, ttl: options.ttl ?? TTL, permits, waits } as const;
    return await acquireOnOwnLease(client, context, request);
  } catch (error) {
    // A stack has only 10 frames, and those of the engine would push the caller out.
    throw forCaller(error);
  } finally {
    // Not `using`, which would take more memory while the call waits.
    context[Symbol.dispose]();
    admitted?.[Symbol.dispose]();
  }
}

/** Call this before the application gets the handle. `close()` of the client then waits for its release. */
export async function handOut<H extends SharedLockHandle<unknown>>(handle: H): Promise<H> {
  if (handle.startJob()) return handle;
  await handle[Symbol.asyncDispose]();
  throw closing();
}

/**
 * Acquires a distributed lock with its own session, and returns a handle to it. Waits while another session holds the
 * lock. See `Mutex` for more about locks.
 *
 * `name` may be an array of up to 64 names. The caller enters all their queues in one transaction, so such calls cannot
 * deadlock each other. If it blocks one name while the holder of another does not change, it yields: it leaves the
 * queues, and enters them again. It throws `TOO_MANY_CONFLICTS` at its fifth yield. The lock is also the write lock for
 * `acquireReadLock`.
 *
 * `close()` of the client or its node aborts the lock's `signal`, and waits for the release, as it waits for the function
 * of `withLock`. So release a long-held lock before `close()`, or when its `signal` aborts.
 *
 * The lock is not reentrant. If its holder acquires the same name again, it deadlocks, because that call cannot be
 * distinguished from another task of the same process. After about 10 seconds, the client logs a warning.
 *
 * Throws `INVALID_REQUEST` if the name is empty, or if the queue under `<name>/` contains data or a lock
 * `<name>/<more>`. Throws `CANCELLED` if `signal` aborts, `DEADLINE_EXCEEDED` after `timeoutMs`, and the errors of a
 * write. In Node.js, throws `TOO_MANY_REQUESTS` at once if the waiting lock calls of this process already take an eighth
 * of its memory limit (docs/reference/limits.md).
 *
 * @example
 * await using lock = await acquireLock(client, "locks/nightly");
 * await lock.commitAndRelease(op.put("report", "..."));
 */
export async function acquireLock<N extends LockNames>(
  client: ClientView,
  name: N,
  options: ExclusiveLockOptions = {},
): Promise<LockHandle<OwnerCondition<N>>> {
  const held = await acquireHolder(client, name, EXCLUSIVE, options);
  return await handOut(new LockHandle<OwnerCondition<N>>(held!, options.signal, Array.isArray(name)));
}

/**
 * Like `acquireLock`, but returns `undefined` instead of waiting if the lock is busy. With several names, it acquires
 * all of them or none.
 *
 * `timeoutMs` defaults to that of the client. So if the cluster is unreachable, this throws `DEADLINE_EXCEEDED` after
 * 5 seconds.
 *
 * @example
 * await using lock = await tryAcquireLock(client, "locks/nightly");
 * if (lock !== undefined) await runNightlyJob(lock.signal);
 */
export async function tryAcquireLock<N extends LockNames>(
  client: ClientView,
  name: N,
  options: ExclusiveLockOptions = {},
): Promise<LockHandle<OwnerCondition<N>> | undefined> {
  const held = await acquireHolder(client, name, { permits: undefined, waits: false }, options);
  return held && (await handOut(new LockHandle<OwnerCondition<N>>(held, options.signal, Array.isArray(name))));
}

/**
 * Runs `fn` while this process holds a distributed lock, and returns the result of `fn`. If `fn` throws, this call
 * throws the same error. In both cases the lock is released.
 *
 * Throws the errors of `acquireLock` before `fn` runs. Throws `SESSION_LOST` with the outcome "unknown" if `fn` has
 * returned, but the lock is known to be lost. If only the release gets no response, the call returns the result after 5
 * seconds, or after 200 ms once `signal` has aborted. The release then goes on in the background.
 *
 * `close()` of the client or its node aborts the lock's `signal`, and waits for `fn`: up to 10 seconds, or 5 with the
 * autopilot. It never releases the lock while `fn` runs.
 *
 * @example
 * await withLock(client, "locks/nightly", async ({ commitAndRelease, signal }) => {
 *   await commitAndRelease(op.put("report", await buildReport(signal)));
 * });
 */
export async function withLock<T, N extends LockNames = string | Uint8Array>(
  client: ClientView,
  name: N,
  fn: (lock: LockHandle<OwnerCondition<N>>) => Promise<T> | T,
  options: ExclusiveLockOptions = {},
): Promise<T> {
  check(clientSchema, client, "client");
  check(func(), fn, "the lock callback");
  const held = await acquireHolder(client, name, EXCLUSIVE, options);
  return await runHolding(new LockHandle<OwnerCondition<N>>(held!, options.signal, Array.isArray(name)), fn);
}

/** Runs `fn`, and releases the lock. Throws `SESSION_LOST` if the lock was lost before that. */
export async function runHolding<H extends SharedLockHandle<unknown>, T>(
  handle: H,
  fn: (lock: H) => Promise<T> | T,
): Promise<T> {
  await using lock = handle;
  if (!lock.startJob()) throw closing();
  const result = await fn(lock);
  // `fn` may have released the lock itself.
  if (lock.isReleased) return result;
  // A caller that gets an error may do the work again. So a failed release counts only if it shows a loss.
  const wasHeld = await lock
    .releaseInTime()
    .catch((error) => lock.isReleased && !StoreError.is(error, "CLUSTER_MISMATCH"));
  if (wasHeld) return result;
  throw new StoreError("SESSION_LOST", {
    outcome: "unknown",
    message: "quorate: the lock was lost before the callback returned: another process may have taken over",
  });
}

/**
 * Leader election: runs `fn` while this process is the leader, and returns the result of `fn`. One process is the
 * leader at a time, and the others wait.
 *
 * If the leadership is lost, its `signal` aborts. Once `fn` has finished after such a loss, this process campaigns
 * again, and `fn` runs again. The same happens if `fn` throws an error that an outage can cause, such as `NO_LEADER`,
 * `SESSION_LOST`, `TOO_MANY_REQUESTS` or `DEADLINE_EXCEEDED`. That includes the timeout of a wait for a busy lock.
 * It also happens if `fn` throws because a fence has shown the loss first. The client logs a warning with the cause.
 * If three runs in a row end that way, each within a minute, `fn` probably deletes its own key. This call then throws its error.
 *
 * If the campaign or `fn` fails with `NO_SPACE`, this logs a warning, and campaigns again with a backoff. `timeoutMs`
 * limits each wait, for the leadership or for space.
 *
 * Any other error of `fn` fails this call, and the next process becomes the leader. Also throws the other errors of
 * `acquireLock`, except `TOO_MANY_REQUESTS`. If `fn` has run before, their outcome is "unknown", and a timeout has the code `SESSION_LOST`.
 *
 * The leadership is never released while `fn` runs. If `fn` ignores its aborted `signal` for 30 seconds, the client warns.
 * `close()` waits for `fn`, as with `withLock`. If `fn` then throws, this call throws `CANCELLED`, with that error as its `cause`.
 *
 * @example
 * await withLeadership(client, "locks/scheduler", async ({ signal }) => {
 *   while (!signal.aborted) await runDueJobs(signal);
 * });
 */
export async function withLeadership<T>(
  client: ClientView,
  name: string | Uint8Array,
  fn: (leadership: LockHandle) => Promise<T> | T,
  options: LeadershipOptions = {},
): Promise<T> {
  check(clientSchema, client, "client");
  check(func(), fn, "the leadership callback");
  check(OPTIONS_WITH_VALUE, options);
  const [own, value] = [
    unshared(bytesOf(name, "name of an election")),
    unshared(bytesOf(options.value ?? client.host.holder, "value")),
  ];
  const request = { kind: "election", names: [own], value } as const;
  const who = `a candidate in ${queueText("election", [own])}`;
  let last: Run<T> | undefined;
  const campaign = async (context: ClientCallContext): Promise<LockHandle> => {
    if (last?.kind === "noSpace") await context.waitForSpace(who, last.error);
    return await context.retryWhileFull(who, () => acquireWithin(client, context, request, options));
  };
  while (last?.kind !== "finished") {
    // Each wait has its own timeout and backoff. Runs that soon find the store full again are part of one wait.
    using context = new ClientCallContext(client, waitOf(options, "election", [own]));
    const waitsForSpace = last?.kind === "noSpace";
    do {
      const hasRun = last !== undefined;
      await using leadership: LockHandle = await campaign(context).catch(hasRun ? throwAfterJob : throwForCaller);
      if (!leadership.startJob()) throw forCaller(closing(), hasRun ? "unknown" : "rejected");
      last = await runAsLeader(leadership, fn, options.signal, who, last);
    } while (waitsForSpace && last.kind === "noSpace" && last.durationMs < HAD_SPACE_MS);
  }
  return last.result;
}

/** How a run of a leader's function has ended. Unless it has finished, the function runs again. */
type Run<T> =
  | { readonly kind: "finished"; readonly result: T }
  /** `keylessRuns`: how many short runs in a row have thrown an error that only the missing key at the release explains. */
  | { readonly kind: "interrupted"; readonly keylessRuns: number }
  | { readonly kind: "noSpace"; readonly error: StoreError; readonly durationMs: number };

async function runAsLeader<T>(
  leadership: LockHandle,
  fn: (leadership: LockHandle) => Promise<T> | T,
  signal: AbortSignal | undefined,
  who: string,
  previous: Run<T> | undefined,
): Promise<Run<T>> {
  const { client } = leadership.session;
  const { clock, sessions } = client.host;
  const startedAt = clock.now();
  let keylessRuns = 0;
  const warnOfRerun = (why: string): void => {
    const isEnding = signal?.aborted === true || sessions.isClosing || client.host.closed.aborted;
    if (!isEnding) client.host.warn(`${who} campaigns again, because ${why}`, "rerun", who);
  };
  try {
    const result = await runAndWarnIfStuck(leadership, fn, who);
    // If no member responds, the leadership expires with its lease.
    const hadKey = await awaitCleanup(client.host, leadership.release(), signal);
    // `fn` finished as the leader, so it must not run again. After a lost leadership, it may have stopped halfway.
    if ((leadership.isReleased || hadKey === undefined) && !leadership.isLost) return { kind: "finished", result };
    warnOfRerun(lossText(leadership));
  } catch (error) {
    if (signal?.aborted === true) throw error;
    if (sessions.isClosing && !leadership.isReleased) throw interrupted(error);
    const durationMs = clock.now() - startedAt;
    if (StoreError.is(error, "NO_SPACE")) return { kind: "noSpace", error, durationMs };
    const isLost = leadership.isLost || StoreError.is(error, "SESSION_LOST");
    const mayRunAgain = (isLost && !leadership.isReleased) || isRetryable(error, client);
    if (!mayRunAgain) {
      if (durationMs < SHORT_RUN_MS) keylessRuns = 1 + (previous?.kind === "interrupted" ? previous.keylessRuns : 0);
      if (keylessRuns === KEYLESS_RUNS_MAX || !(await releaseShowsLoss(leadership, signal))) throw error;
    }
    const hasFailed = !isAbortBy(leadership.signal, error);
    warnOfRerun(hasFailed ? `its function has failed: ${messageOf(error)}` : lossText(leadership));
    // Back off: `fn` may depend on another session that is permanently lost, and would then fail again immediately.
    using context = new ClientCallContext(client, { signal });
    await context.pause(RERUN_BACKOFF_MS);
  }
  return { kind: "interrupted", keylessRuns };
}

/** The lock stays, because a release would let two functions run. So only the log can explain why the work has stopped. */
async function runAndWarnIfStuck<T>(
  leadership: LockHandle,
  fn: (leadership: LockHandle) => Promise<T> | T,
  who: string,
): Promise<T> {
  const { client } = leadership.session;
  const returned = new Cancellation();
  const warnIfStuck = async (): Promise<void> => {
    using context = new ClientCallContext(client, {});
    await context.pause(STUCK_MS, returned);
    if (returned.aborted || context.ended !== undefined || leadership.isReleased) return;
    const effect = leadership.isLost ? "It campaigns again" : "A successor takes over";
    const problem = `the function of ${who} has ignored its aborted signal for ${STUCK_MS / 1_000} s`;
    client.host.warn(`${problem}. ${effect} only when the function has returned`, "stuck", who);
  };
  const unsubscribe = onceAborted(leadership.signal, () => void warnIfStuck());
  try {
    return await fn(leadership);
  } finally {
    unsubscribe();
    returned.abort(released);
  }
}

/** A fence can tell the function of a loss before the handle knows of it. The release finds out whether the key was gone. */
async function releaseShowsLoss(leadership: LockHandle, signal: AbortSignal | undefined): Promise<boolean> {
  if (leadership.isReleased) return false;
  const hadKey = await awaitCleanup(leadership.session.client.host, leadership.release(), signal);
  return hadKey === false || leadership.isLost;
}

function lossText({ signal: { reason } }: LockHandle): string {
  return `it has lost the leadership: ${StoreError.is(reason, "SESSION_LOST") ? reason.message : "its key is gone"}`;
}

/** A cancelled call throws the reason of its signal, or an error with that `cause`. */
export function isAbortBy({ aborted, reason }: AbortSignal, error: unknown): boolean {
  return aborted && (error === reason || (error instanceof Error && error.cause === reason));
}
