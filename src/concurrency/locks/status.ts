import type { Revision } from "../../base/ids.ts";
import { printable } from "../../base/printable.ts";
import { check, count as countSchema, extended, flag, type Schema } from "../../base/validate.ts";
import { bytesOf, CALL, type RequestOptions, type StoredKeyValue } from "../../client/kv.ts";
import type { ClientView } from "../../client/namespace.ts";
import { hasOtherName, prefixOf } from "../../lock-queue/queue.ts";
import { countHolders, READERS, shareOf } from "../../lock-queue/sharing.ts";
import type { ResponseHeader } from "../../protocol/key-value.ts";
import { clientSchema } from "../call-context.ts";

export interface LockStatusOptions extends RequestOptions {
  /** Reads only this many of the oldest keys. Default: all. */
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
  /** How many permits of a semaphore the caller has, or waits for. Undefined for readers and exclusive callers. */
  readonly weight: number | undefined;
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
   * The largest weight that a new caller like the holders would get now: `Infinity` for readers, and 0 if somebody waits.
   * Undefined without a holder, because the cluster does not store the permits of a semaphore.
   */
  readonly freePermits: number | undefined;
}

const OPTIONS: Schema<LockStatusOptions> = extended(CALL, { limit: countSchema, serializable: flag });
const PROCESS = /^(?:\[[^\]]*\] )?(\d+)@(\S+)/;

/**
 * Returns the holders and the waiters of a lock, a semaphore or an election, all at one revision. Throws `INVALID_REQUEST` if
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
  const read = { ...options, prefix: true, sort: { by: "create" } } as const;
  const { header, kvs, count } = await client.get(prefix, read);
  const queue = kvs.map(entryOf);
  // Foreign keys are not listed, but they block the keys behind them.
  const holding = countHolders(kvs.map(({ value }) => shareOf(value)));
  const isListed = ({ kv }: LockQueueEntry): boolean => !hasOtherName({ prefix }, kv);
  const holders = queue.slice(0, holding).filter(isListed);
  let free = freePermitsOf(kvs, count);
  // Fewer keys than permits are left out, but their weights are unknown.
  if (count > kvs.length && free > 0 && free !== READERS) {
    const all = await client.get(prefix, { ...read, limit: undefined, revision: header.revision });
    free = freePermitsOf(all.kvs, count);
  }
  return printable({
    header,
    holders,
    waiters: queue.slice(holding).filter(isListed),
    omitted: count - kvs.length,
    freePermits: holders.length === 0 ? undefined : free,
  });
}

/** `kvs` are the oldest of the `count` keys in a queue. Each other key counts as one permit. */
function freePermitsOf(kvs: readonly StoredKeyValue[], count: number): number {
  const shares = kvs.map(({ value }) => shareOf(value));
  if (countHolders(shares) < shares.length) return 0;
  const taken = shares.reduce((sum, { weight }) => sum + weight, count - shares.length);
  return Math.max(0, (shares[0]?.permits ?? 0) - taken);
}

function entryOf(kv: StoredKeyValue): LockQueueEntry {
  const share = shareOf(kv.value);
  const { permits } = share;
  const weight = Number.isFinite(permits) ? share.weight : undefined;
  const [, pid, host] = PROCESS.exec(kv.text()) ?? [];
  const fencingToken = permits === undefined ? kv.createRevision : undefined;
  return { kv, pid: pid === undefined ? undefined : Number(pid), host, fencingToken, permits, weight };
}
