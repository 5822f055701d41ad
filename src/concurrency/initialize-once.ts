import { onceAborted } from "../base/abort.ts";
import { malformedRequest, StoreError } from "../base/errors.ts";
import type { LeaseId } from "../base/ids.ts";
import { check, func, object, positive, type Schema } from "../base/validate.ts";
import { bytesOf } from "../client/kv.ts";
import type { ClientView } from "../client/namespace.ts";
import { compare, op } from "../client/txn.ts";
import { awaitCleanup } from "../lock-queue/waiter.ts";
import { TTL_MAX } from "../protocol/requests.ts";
import { ClientCallContext, clientSchema, type WaitOptions } from "./call-context.ts";
import { acquireLockWithin, LOCK_FIELDS, type LockHandle, type LockOptions, throwAfterJob } from "./lock.ts";

export interface InitializeOptions extends LockOptions {
  /**
   * Seconds after which the key `name` expires, so that a later call runs `fn` again. Default: the key never expires.
   * For scheduled jobs, put the scheduled time into `name`, and set this option.
   */
  readonly expireAfter?: number | undefined;
}

const OPTIONS: Schema<InitializeOptions> = object({ ...LOCK_FIELDS, expireAfter: positive });

/**
 * Runs `fn` once for the whole cluster, however many processes call this. Calls that arrive while `fn` runs wait until
 * it has finished. Later calls return immediately. Returns true if this call ran `fn` and marked it as done.
 *
 * After `fn` has finished, the key `name` is written, with the fencing token of the run as its value. A `Mutex` of the
 * same name ensures that only one process runs `fn` at a time.
 *
 * If a process crashes midway, another one runs `fn` from the start. So `fn` must be idempotent, and its writes need
 * the condition `isOwner()`. If `fn` throws, this call throws the same error, and another process may try. Throws
 * `SESSION_LOST` with the outcome "unknown" if `fn` has run, but another process may have taken over before the key was
 * written.
 *
 * `timeoutMs` and `signal` limit the wait for other processes. Once `fn` has returned, they do not prevent the write of
 * the key. So **returning means that the job is finished**: if `fn` stops early because its `signal` has aborted, it
 * must throw. Errors after `fn` has returned have the outcome "unknown".
 *
 * @example
 * await initializeOnce(client, "setup/v1", async ({ isOwner }) => {
 *   await client.txn().if(isOwner()).then(op.put("config/limit", "100")).commit();
 * });
 * const today = new Date().toISOString().slice(0, 10);
 * await initializeOnce(client, `reports/${today}`, () => sendReport(today), { expireAfter: 86_400 });
 */
export async function initializeOnce(
  client: ClientView,
  name: string | Uint8Array,
  fn: (run: LockHandle) => Promise<void> | void,
  options: InitializeOptions = {},
): Promise<boolean> {
  check(clientSchema, client, "client");
  check(func(), fn, "the initialization callback");
  check(OPTIONS, options);
  const { signal, timeoutMs, expireAfter: ttl } = options;
  const marker = bytesOf(name, "name of an initialization");
  if (marker.length === 0) throw malformedRequest("an initialization needs a name");
  // Fail early. Otherwise only the write of the marker would fail, and each call would run the job again.
  if (ttl !== undefined && ttl > TTL_MAX) throw new StoreError("LEASE_TTL_TOO_LARGE");
  using context = new ClientCallContext(client, { signal, timeoutMs });
  const isDone = async (): Promise<boolean> =>
    (await context.retry((call) => client.get(marker, { countOnly: true, ...call }))).count > 0;

  if (await isDone()) return false;
  for (;;) {
    const lock = await acquireLockWithin(client, marker, context, options);
    lock.session.hasJob = true;
    let recording: Promise<boolean> | undefined;
    try {
      if (await isDone()) return false;
      // That read may have outlasted the lock. Then another process may be running the job.
      if (lock.isLost) continue;
      await fn(lock);
      // The caller's timeout and signal limit only the wait. They must not cancel the write of the marker, or the
      // finished job would run again.
      recording = record(client, marker, lock, ttl).finally(() => lock[Symbol.asyncDispose]());
    } finally {
      if (recording === undefined)
        await awaitCleanup(client.host.clock, lock[Symbol.asyncDispose](), context.cancellation);
    }
    // In an outage, a caller that has given up waits only while the session is alive. The marker write is retried in
    // the background.
    const outage = abortOf(lock.session.signal).then(() => (lock.isLost ? context.until(recording) : recording));
    return await Promise.race([recording, outage]).catch(throwAfterJob);
  }
}

function abortOf(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => onceAborted(signal, resolve));
}

/**
 * Writes the marker, and retries until a member responds or the client closes. Returns whether the marker is from this
 * run.
 */
async function record(
  client: ClientView,
  marker: Uint8Array,
  lock: LockHandle,
  ttl: number | undefined,
): Promise<boolean> {
  using context = new ClientCallContext(client, {});
  const mine = String(lock.fencingToken);
  const write = (lease: LeaseId | undefined) => (call: WaitOptions) =>
    client
      .txn(call)
      .if(lock.isOwner(), compare.createRevision(marker, "=", 0))
      .then(op.put(marker, mine, { lease }))
      .else(op.get(marker))
      .commit();
  for (;;) {
    const lease = ttl === undefined ? ttl : (await context.retry((call) => client.lease.grant(ttl, call))).id;
    const written = await context.retry(write(lease)).catch((error: unknown) => {
      // The new lease has expired during an outage.
      if (!StoreError.is(error, "LEASE_NOT_FOUND")) throw error;
    });
    if (written === undefined) continue;
    if (written.succeeded) return true;
    // An earlier attempt may have written the key, but its response was lost. Otherwise another process has taken over.
    const [found] = written.results[0].kvs;
    if (lease !== undefined && found?.lease !== lease) await client.lease.revoke(lease).catch(() => {});
    if (found !== undefined) return found.text() === mine;
    throw new StoreError("SESSION_LOST", {
      message: "quorate: the session was lost while initializing: another process may have taken over",
    });
  }
}
