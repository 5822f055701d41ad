import type { Revision } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import { check, count as countSchema, flag, object, type Schema } from "../base/validate.ts";
import { bytesOf, CALL, type RequestOptions, type StoredKeyValue } from "../client/kv.ts";
import type { ClientView } from "../client/namespace.ts";
import { hasOtherName, prefixOf } from "../lock-queue/queue.ts";
import { countHolders, permitsOf } from "../lock-queue/sharing.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import { clientSchema } from "./call-context.ts";

export interface LockStatusOptions extends RequestOptions {
  /** Reads only so many of the oldest keys. Default: all. */
  readonly limit?: number | undefined;
  /** Reads the member's own copy, which needs no quorum, but may be stale. Default false. */
  readonly serializable?: boolean | undefined;
}

/** A holder of a lock, or a waiter. */
export interface LockQueueEntry {
  /** The key in the queue, with its lease. `kv.text()` is the caller's `value`. */
  readonly kv: StoredKeyValue;
  /** The id of the process. Undefined if the value does not have it, as for browsers, etcd's clients and callers with their own value. */
  readonly pid: number | undefined;
  /** The host name of that process. */
  readonly host: string | undefined;
  /** The fencing token that the caller has, or will get. Undefined for readers and semaphores. */
  readonly fencingToken: Revision | undefined;
  /** The permits of a semaphore, `Infinity` for a reader, and undefined for an exclusive caller. */
  readonly permits: number | undefined;
}

/** The response of `lockStatus`. */
export interface LockStatus {
  readonly header: ResponseHeader;
  /** Oldest first. A caller with several names counts as a holder even while it waits for another name. */
  readonly holders: readonly LockQueueEntry[];
  /** In the order in which they get the lock. */
  readonly waiters: readonly LockQueueEntry[];
  /** The number of further keys, beyond the `limit`. */
  readonly omitted: number;
  /**
   * How many more callers like the holders would get the lock now: `Infinity` for readers, and 0 if somebody waits.
   * Undefined without a holder, because the cluster does not store the permits of a semaphore.
   */
  readonly freePermits: number | undefined;
}

const OPTIONS: Schema<LockStatusOptions> = object({ ...CALL, limit: countSchema, serializable: flag });
const PROCESS = /^(?:\[[^\]]*\] )?(\d+)@(\S+)/;

/**
 * Returns the holders and the waiters of a lock, a semaphore or an election, with one read. Throws `INVALID_REQUEST` if
 * the name is empty, and the errors of a read.
 *
 * @example
 * const { holders, waiters } = await lockStatus(client, "locks/nightly");
 * console.log(holders[0]?.host, "holds the lock, and", waiters.length, "wait");
 */
export async function lockStatus(
  client: ClientView,
  name: string | Uint8Array,
  options: LockStatusOptions = {},
): Promise<LockStatus> {
  check(clientSchema, client, "client");
  check(OPTIONS, options);
  const prefix = prefixOf(bytesOf(name, "name of a lock"), "lock");
  const { header, kvs, count } = await client.get(prefix, { ...options, prefix: true, sort: { by: "create" } });
  const queue = kvs.map(entryOf);
  // Foreign keys are not listed, but they block the keys behind them.
  const holding = countHolders(queue.map(({ permits }) => permits));
  const isListed = ({ kv }: LockQueueEntry): boolean => !hasOtherName({ prefix }, kv);
  const holders = queue.slice(0, holding).filter(isListed);
  const free = holding < queue.length ? 0 : Math.max(0, (holders[0]?.permits ?? 1) - count);
  return printable({
    header,
    holders,
    waiters: queue.slice(holding).filter(isListed),
    omitted: count - kvs.length,
    freePermits: holders.length === 0 ? undefined : free,
  });
}

function entryOf(kv: StoredKeyValue): LockQueueEntry {
  const permits = permitsOf(kv.value);
  const [, pid, host] = PROCESS.exec(kv.text()) ?? [];
  const fencingToken = permits === undefined ? kv.createRevision : undefined;
  return { kv, pid: pid === undefined ? undefined : Number(pid), host, fencingToken, permits };
}
