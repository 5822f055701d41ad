/** Semaphores and read locks: locks with several holders (docs/internals/design/locks.md#shared-locks). */
import { check, func, positive } from "../../base/validate.ts";
import type { ClientView } from "../../client/namespace.ts";
import { READERS } from "../../lock-queue/sharing.ts";
import { clientSchema } from "../call-context.ts";
import { SharedLockHandle } from "./handle.ts";
import { acquireHolder, handOut, type LockOptions, runHolding, type SemaphoreOptions } from "./lock.ts";
import type { LockNames, OwnerCondition } from "./names.ts";

async function acquire<N extends LockNames>(
  client: ClientView,
  name: N,
  permits: number,
  waits: boolean,
  options: SemaphoreOptions,
): Promise<SharedLockHandle<OwnerCondition<N>> | undefined> {
  const holder = await acquireHolder(client, name, { permits, waits }, options);
  return (
    holder && (await handOut(new SharedLockHandle<OwnerCondition<N>>(holder, options.signal, Array.isArray(name))))
  );
}

/**
 * Acquires one of the `permits` of a distributed semaphore, and returns a handle to it. At most `permits` callers hold
 * the semaphore at a time, and the others wait in a FIFO queue. `acquireLock` on the same name waits for all permits.
 *
 * With the option `weight`, a caller takes that many permits at once.
 *
 * All callers must pass the same `permits`, a positive integer. Throws `INVALID_REQUEST` if the current holders have
 * another number, or are readers, and if `weight` exceeds `permits`. Also throws the errors of `acquireLock`.
 *
 * @example
 * await using permit = await acquireSemaphore(client, "locks/exports", 3);
 */
export async function acquireSemaphore<N extends LockNames>(
  client: ClientView,
  name: N,
  permits: number,
  options: SemaphoreOptions = {},
): Promise<SharedLockHandle<OwnerCondition<N>>> {
  check(clientSchema, client, "client");
  check(positive, permits, "permits");
  return (await acquire(client, name, permits, true, options))!;
}

/**
 * Like `acquireSemaphore`, but returns `undefined` if too few permits are free, or if another caller already waits. It times
 * out like `tryAcquireLock`.
 */
export async function tryAcquireSemaphore<N extends LockNames>(
  client: ClientView,
  name: N,
  permits: number,
  options: SemaphoreOptions = {},
): Promise<SharedLockHandle<OwnerCondition<N>> | undefined> {
  check(clientSchema, client, "client");
  check(positive, permits, "permits");
  return await acquire(client, name, permits, false, options);
}

/**
 * Runs `fn` while this process holds one of the `permits` of a distributed semaphore, or `weight` of them, and returns the
 * result of `fn`. Throws the errors of `acquireSemaphore` before `fn` runs. Afterwards, it behaves like `withLock`.
 *
 * @example
 * await withSemaphore(client, "locks/exports", 3, ({ signal }) => exportReport(signal));
 * await withSemaphore(client, "locks/api", 10, exportAll, { weight: 8 });
 */
export async function withSemaphore<T, N extends LockNames = string | Uint8Array>(
  client: ClientView,
  name: N,
  permits: number,
  fn: (permit: SharedLockHandle<OwnerCondition<N>>) => Promise<T> | T,
  options: SemaphoreOptions = {},
): Promise<T> {
  check(clientSchema, client, "client");
  check(positive, permits, "permits");
  check(func(), fn, "the semaphore callback");
  return await runHolding(await acquireSemaphore(client, name, permits, options), fn);
}

/**
 * Acquires the read side of a distributed read-write lock, and returns a handle to it. The write side is `acquireLock`
 * or `withLock` on the same name. Any number of readers hold the lock together. A reader waits for the writers that came
 * before it, even if they still wait themselves.
 *
 * A reader that acquires the write lock of the same name deadlocks. Throws `INVALID_REQUEST` if the name is held as a
 * semaphore. Also throws the errors of `acquireLock`.
 *
 * @example
 * await using lock = await acquireReadLock(client, "locks/catalog");
 */
export async function acquireReadLock<N extends LockNames>(
  client: ClientView,
  name: N,
  options: LockOptions = {},
): Promise<SharedLockHandle<OwnerCondition<N>>> {
  return (await acquire(client, name, READERS, true, options))!;
}

/**
 * Like `acquireReadLock`, but returns `undefined` if a writer holds the lock, or waits for it. It times out like
 * `tryAcquireLock`.
 */
export async function tryAcquireReadLock<N extends LockNames>(
  client: ClientView,
  name: N,
  options: LockOptions = {},
): Promise<SharedLockHandle<OwnerCondition<N>> | undefined> {
  return await acquire(client, name, READERS, false, options);
}

/**
 * Runs `fn` while this process holds the read side of a distributed read-write lock, and returns the result of `fn`.
 * Writers call `withLock` with the same name. Throws the errors of `acquireReadLock` before `fn` runs. Afterwards, it
 * behaves like `withLock`.
 *
 * @example
 * const catalog = await withReadLock(client, "locks/catalog", () => readCatalog());
 */
export async function withReadLock<T, N extends LockNames = string | Uint8Array>(
  client: ClientView,
  name: N,
  fn: (lock: SharedLockHandle<OwnerCondition<N>>) => Promise<T> | T,
  options: LockOptions = {},
): Promise<T> {
  check(clientSchema, client, "client");
  check(func(), fn, "the lock callback");
  return await runHolding(await acquireReadLock(client, name, options), fn);
}
