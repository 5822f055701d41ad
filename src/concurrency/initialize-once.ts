import { onceAborted } from "../base/abort.ts";
import { concatBytes, encodeUtf8, toByteString, unshared } from "../base/bytes.ts";
import { malformedRequest, StoreError } from "../base/errors.ts";
import type { LeaseId } from "../base/ids.ts";
import { quoted } from "../base/printable.ts";
import { check, extended, func, type Schema, seconds, textOrBytes } from "../base/validate.ts";
import { bytesOf } from "../client/kv.ts";
import type { ClientView } from "../client/namespace.ts";
import { compare, type Op, op } from "../client/txn.ts";
import { createdAt } from "../lock-queue/queue.ts";
import type { CallContext } from "../lock-queue/retry.ts";
import { awaitCleanup } from "../lock-queue/waiter.ts";
import { type Compare, TTL_MAX } from "../protocol/requests.ts";
import { DEDICATED_IDS, dedicatedLease, RECORD_PREFIX } from "../protocol/ttl-puts.ts";
import { ClientCallContext, clientSchema, type WaitOptions } from "./call-context.ts";
import type { LockHandle } from "./locks/handle.ts";
import { throwAfterJob } from "./locks/leadership.ts";
import { acquireWithin, LOCK_FIELDS, type LockOptions } from "./locks/lock.ts";
import { lockStatus } from "./locks/status.ts";
import { closing } from "./session.ts";

export interface InitializeOptions extends LockOptions {
  /**
   * Seconds after which the key `name` expires, so that a later call runs `fn` again. Default: the key never expires.
   * For scheduled jobs, put the scheduled time into `name`, and set this option.
   */
  readonly expireAfter?: number | undefined;
  /**
   * For scheduled jobs: the name of a lock that all runs of the job share, such as `locks/import`. Runs then never
   * overlap. If another run holds this lock and renews its lease, this run is skipped: the key `name` gets the value
   * `skipped`, and the call returns false. Finding that out takes about a third of the `ttl`. A crashed run renews
   * nothing, so it causes no skip. Nor is it skipped itself: the key `<name>/started` records its start. All callers must
   * pass the same lock. Default: runs with different names may overlap.
   */
  readonly skipIfRunning?: string | Uint8Array | undefined;
}

const OPTIONS: Schema<InitializeOptions> = extended(LOCK_FIELDS, {
  expireAfter: seconds,
  skipIfRunning: textOrBytes,
});
/** Remaining TTLs are whole seconds. After this time, the TTL of a lease is lower, unless it was renewed. */
const PROBE_MS = 1_100;

/** The key that records a run. */
interface Marker {
  readonly key: Uint8Array;
  /** In seconds. */
  readonly ttl: number | undefined;
  /** With `skipIfRunning`: the key that exists from the start of the run until it is recorded. */
  readonly started: Uint8Array | undefined;
}

/**
 * Runs `fn` once for the whole cluster, however many processes call this. Calls that arrive while `fn` runs wait until
 * it has finished. Later calls return immediately. Returns true if this call ran `fn` and marked it as done. The
 * result of `fn` is ignored.
 *
 * After `fn` has finished, the key `name` is written, with the fencing token of the run as its value. The lock
 * `<name>/.lock`, or the lock `skipIfRunning`, ensures that only one process runs `fn` at a time. So `fn` may write other
 * keys below `name`.
 *
 * If a process crashes midway, another one runs `fn` from the start. So `fn` must be idempotent, and its writes need
 * the condition `isOwner()`. If `fn` throws, this call throws the same error, and another process may try. Throws
 * `SESSION_LOST` with the outcome "unknown" if `fn` has run, but another process may have taken over before the key was
 * written, or if `timeoutMs` has passed and the write still gets no response when the session ends.
 *
 * If `fn` has read the `signal` of its argument, and that aborts before `fn` returns, the job may be half done. So the key
 * is not written, and this call throws `CANCELLED`, or `SESSION_LOST` if the lock was lost. Otherwise returning means that
 * the job is finished, and neither `timeoutMs` nor `signal` prevents the write of the key. Errors after `fn` has returned
 * have the outcome "unknown".
 *
 * @example
 * await initializeOnce(client, "setup/v1", async ({ isOwner }) => {
 *   await client.txn().if(isOwner()).then(op.put("config/limit", "100")).commit();
 * });
 * // In a cron job. `date` is the scheduled time.
 * const options = { expireAfter: 3_600, skipIfRunning: "locks/report" };
 * await initializeOnce(client, `reports/${date.toISOString()}`, () => sendReport(date), options);
 */
export async function initializeOnce(
  client: ClientView,
  name: string | Uint8Array,
  fn: (run: LockHandle) => unknown,
  options: InitializeOptions = {},
): Promise<boolean> {
  check(clientSchema, client, "client");
  check(func(), fn, "the initialization callback");
  check(OPTIONS, options);
  const { signal, timeoutMs, expireAfter: ttl, skipIfRunning } = options;
  const key = unshared(bytesOf(name, "name of an initialization"));
  const jobLock = skipIfRunning === undefined ? undefined : unshared(bytesOf(skipIfRunning, "name of a lock"));
  // Not the name itself, because a lock owns all keys below its name, and `fn` may write there.
  const ownLock = concatBytes([key, encodeUtf8("/.lock")]);
  const marker: Marker = { key, ttl, started: jobLock && concatBytes([key, encodeUtf8("/started")]) };
  if (key.length === 0) throw malformedRequest("an initialization needs a name");
  if (jobLock?.length === 0) throw malformedRequest("a lock needs a name");
  if (jobLock !== undefined && `${toByteString(key)}/`.startsWith(`${toByteString(jobLock)}/`)) {
    throw malformedRequest(
      'the name of a run must not be in the queue of skipIfRunning: start that lock with "locks/"',
    );
  }
  // Fail early. Otherwise only the write of the marker would fail, and each call would run the job again.
  if (ttl !== undefined && ttl > TTL_MAX) throw new StoreError("LEASE_TTL_TOO_LARGE");
  const what = (): string => `the wait for the initialization ${quoted(key)}`;
  using context = new ClientCallContext(client, { signal, timeoutMs, what });
  const value = unshared(encodeUtf8(client.host.holder));
  const acquire = (name: Uint8Array, within: CallContext): Promise<LockHandle> =>
    acquireWithin(client, within, { kind: "lock", names: [name], value }, options);

  if (await exists(client, key, context)) return false;
  for (;;) {
    const lock = await (jobLock === undefined
      ? acquire(ownLock, context)
      : acquireOrSkip(client, jobLock, marker, context, acquire));
    if (lock === undefined) return false;
    let recording: Promise<boolean> | undefined;
    try {
      if (!lock.startJob()) throw closing();
      const state = await start(client, marker, lock, context);
      if (state === "recorded") return false;
      // That request may have outlasted the lock. Then another process may be running the job.
      if (state === "lost" || lock.isLost) continue;
      // `fn` would begin with an aborted signal, and delay the close.
      if (client.host.sessions.isClosing) throw closing();
      lock.whyNoCommit = "initializeOnce needs its lock to record the run: use isOwner(), not commitAndRelease";
      await fn(lock);
      if (lock.isInterrupted) throw unfinished(key, lock);
      // The caller's timeout and signal limit only the wait. They must not cancel the write of the marker, or the
      // finished job would run again.
      recording = recordRun(client, marker, lock).finally(() => lock[Symbol.asyncDispose]());
    } finally {
      if (recording === undefined) await awaitCleanup(client.host, lock[Symbol.asyncDispose](), context.cancellation);
    }
    // In an outage, a caller that has given up waits only while the session is alive. The marker write is retried in
    // the background.
    const outage = abortOf(lock.session.signal).then(() => (lock.isLost ? context.until(recording) : recording));
    return await Promise.race([recording, outage]).catch(throwAfterJob);
  }
}

function unfinished(key: Uint8Array, { isLost, signal }: LockHandle): StoreError {
  const message = `quorate: the signal aborted before the function returned, so ${quoted(key)} is not recorded as done`;
  return new StoreError(isLost ? "SESSION_LOST" : "CANCELLED", { outcome: "unknown", message, cause: signal.reason });
}

function abortOf(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => onceAborted(signal, resolve));
}

async function exists(client: ClientView, key: Uint8Array, context: CallContext): Promise<boolean> {
  const read = { kind: "range", key, countOnly: true } as const;
  return (await context.retry((call) => client.request(read, call, "lock"))).result.count > 0;
}

/** Checks, as the holder of the lock, that the run is not recorded yet. */
async function start(
  client: ClientView,
  { key, ttl, started }: Marker,
  lock: LockHandle,
  context: CallContext,
): Promise<"started" | "recorded" | "lost"> {
  if (started === undefined) return (await exists(client, key, context)) ? "recorded" : "started";
  const found = await unlessRecorded(client, key, [lock.isOwner()], () => [record(client, started, "", ttl)], context);
  if (found === true) return "started";
  return found === undefined ? "lost" : "recorded";
}

/** Waits for the lock that all runs of a job share. Returns `undefined` if the run is recorded as skipped, or as done. */
async function acquireOrSkip(
  client: ClientView,
  jobLock: Uint8Array,
  marker: Marker,
  caller: CallContext,
  acquire: (name: Uint8Array, within: CallContext) => Promise<LockHandle>,
): Promise<LockHandle | undefined> {
  using context = caller.child();
  const [{ key, ttl }, started] = [marker, marker.started!];
  let isRecorded = false;
  const skip = async (): Promise<void> => {
    do {
      // A run that has started is never skipped. If it crashes, it must run again, whatever starts in between.
      const holder = (await exists(client, started, context))
        ? undefined
        : (await context.retry((call) => lockStatus(client, jobLock, { limit: 1, ...call }))).holders[0]?.kv;
      if (holder === undefined) await context.pause(PROBE_MS);
      else if (await isRenewed(client, holder.lease, context)) {
        const conditions = [createdAt(holder.key, holder.createRevision), createdAt(started, 0)];
        await unlessRecorded(client, key, conditions, () => [record(client, key, "skipped", ttl)], context);
      }
      // The marker may have expired by the time that this caller gets the lock.
    } while (!(await exists(client, key, context)));
    isRecorded = true;
    throw new StoreError("CANCELLED");
  };
  skip().catch((error: StoreError) => context.end(error));
  try {
    return await acquire(jobLock, context);
  } catch (error) {
    if (isRecorded) return undefined;
    throw error;
  } finally {
    context.end(new StoreError("CANCELLED"));
  }
}

/** Whether the lease is renewed within the next second. The key of a crashed holder stays until its lease expires. */
async function isRenewed(client: ClientView, lease: LeaseId, context: CallContext): Promise<boolean> {
  const read = () => context.retry((call) => client.lease.timeToLive(lease, call));
  const before = await read();
  await context.pause(PROBE_MS);
  const after = await read();
  // A new leader extends all leases.
  return after.ttl > 0 && after.ttl >= before.ttl && after.header.raftTerm === before.header.raftTerm;
}

/** Retries until a member responds or the client closes. Returns whether the marker is from this run. */
async function recordRun(client: ClientView, { key, ttl, started }: Marker, lock: LockHandle): Promise<boolean> {
  using context = new ClientCallContext(client, {});
  const mine = String(lock.fencingToken);
  const writes = (): Op[] => [record(client, key, mine, ttl), ...(started === undefined ? [] : [op.delete(started)])];
  const found = await unlessRecorded(client, key, [lock.isOwner()], writes, context);
  if (found !== undefined) return found === true || found === mine;
  throw new StoreError("SESSION_LOST", {
    message: "quorate: the session was lost while initializing: another process may have taken over",
  });
}

/** Each call chooses another lease. */
function record(client: ClientView, key: Uint8Array, value: string, ttl: number | undefined): Op {
  if (ttl === undefined) return op.put(key, value);
  const lease = dedicatedLease(RECORD_PREFIX, Math.floor(client.host.random.next() * DEDICATED_IDS));
  return { request: { kind: "put", key, value: encodeUtf8(value), ttl, lease } };
}

/**
 * Applies `writes` and returns true, if the marker `key` does not exist and `conditions` hold. Otherwise returns the
 * marker's value, if it exists.
 */
async function unlessRecorded(
  client: ClientView,
  key: Uint8Array,
  conditions: readonly Compare[],
  writes: () => readonly Op[],
  context: CallContext,
): Promise<true | string | undefined> {
  const write = (call: WaitOptions) =>
    client
      .txn(call)
      .if(...conditions, compare.createRevision(key, "=", 0))
      .then(...writes())
      // An earlier attempt may have written the key, but its response was lost.
      .else(op.get(key))
      .commit();
  for (;;) {
    const written = await context.retry(write).catch((error: unknown) => {
      // On etcd, the new lease has expired during an outage. Or another record has its id.
      if (!StoreError.is(error, "LEASE_NOT_FOUND") && !StoreError.is(error, "LEASE_EXISTS")) throw error;
    });
    if (written !== undefined) return written.succeeded || written.results[0].kvs[0]?.text();
  }
}
