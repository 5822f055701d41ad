/** `withLock` and the calls like it: acquire a lock on a lease of its own, and hand out its handle. */

import { unshared } from "../../base/bytes.ts";
import { forCaller, malformedRequest, StoreError, throwForCaller } from "../../base/errors.ts";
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
} from "../../base/validate.ts";
import { bytesOf, CALL } from "../../client/kv.ts";
import { rejectYielding } from "../../client/loops.ts";
import type { ClientView } from "../../client/namespace.ts";
import type { QueueKind } from "../../lock-queue/queue.ts";
import type { CallContext, ContextOptions } from "../../lock-queue/retry.ts";
import { beginsLikeMark, type Permits, queueValueOf, READERS } from "../../lock-queue/sharing.ts";
import { ClientCallContext, clientSchema, queueText, timeoutOf, type WaitOptions } from "../call-context.ts";
import { closing } from "../session.ts";
import { LockHandle, type SharedLockHandle } from "./handle.ts";
import { type LockNames, namesOf, type OwnerCondition } from "./names.ts";
import { acquireOnOwnLease, type OwnLeaseHolder, type OwnLeaseRequest } from "./own-lease.ts";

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

export const LOCK_FIELDS: Fields<LockOptions> = { ...CALL, ttl: seconds };
export const LOCK_OPTIONS: Schema<LockOptions> = object(LOCK_FIELDS);
export const OPTIONS_WITH_VALUE: Schema<ExclusiveLockOptions> = extended(LOCK_FIELDS, {
  value: textOrBytes,
});
const SEMAPHORE_OPTIONS: Schema<SemaphoreOptions> = extended(LOCK_FIELDS, { weight: positive });
export const TTL = 10;
const EXCLUSIVE = { permits: undefined, waits: true } as const;

export function waitOf(
  { signal, timeoutMs }: LockOptions,
  kind: QueueKind,
  names: readonly Uint8Array[],
): ContextOptions {
  return { signal, timeoutMs, what: () => `the wait for ${queueText(kind, names)}` };
}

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
