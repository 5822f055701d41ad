/**
 * Puts with a `ttl`, each of which grants the lease of its key (docs/internals/design/locks.md#puts-with-a-ttl).
 * Clients and members share this.
 */
import { crc32 } from "../base/crc32.ts";
import { type LeaseId, NO_LEASE } from "../base/ids.ts";
import type { PutRequest, Request, RequestOp, TxnRequest } from "./requests.ts";

export type TtlPut = PutRequest & { readonly ttl: number };

/** Whether the request is a put with a `ttl`, or a transaction that has one in any branch. */
export function hasTtlPut(request: Request): request is PutRequest | TxnRequest {
  if (request.kind === "put") return request.ttl !== undefined;
  return request.kind === "txn" && (request.success.some(hasTtlPut) || request.failure.some(hasTtlPut));
}

/** The puts with a `ttl`, in all branches. */
export function ttlPutsOf(op: RequestOp, found: TtlPut[] = []): TtlPut[] {
  if (op.kind === "put" && op.ttl !== undefined) found.push(op as TtlPut);
  else if (op.kind === "txn") {
    for (const each of op.success) ttlPutsOf(each, found);
    for (const each of op.failure) ttlPutsOf(each, found);
  }
  return found;
}

/** A copy in which each put with a `ttl` is replaced. */
export function replaceTtlPuts<O extends RequestOp>(op: O, replace: (put: TtlPut) => PutRequest): O {
  if (op.kind === "put") return op.ttl === undefined ? op : (replace(op as TtlPut) as O);
  if (op.kind !== "txn") return op;
  const within = (ops: readonly RequestOp[]): RequestOp[] => ops.map((each) => replaceTtlPuts(each, replace));
  return { ...op, success: within(op.success), failure: within(op.failure) };
}

/** The id that a put with a `ttl` has chosen for its lease. Undefined if it gets a dedicated lease. */
export function namedLease({ lease }: PutRequest): LeaseId | undefined {
  return lease === NO_LEASE ? undefined : lease;
}

/** The number of ids for the dedicated leases of one key. */
export const DEDICATED_IDS: number = 2 ** 31;

/**
 * The ids of a key's dedicated leases start with the key's checksum (32 bits), and end with 31 other bits. So the id
 * alone says whether a put with a `ttl` granted the lease for this key. One in four billion other leases matches by
 * chance. The state machine depends on this, so never change it.
 * A flag in the lease's record would not do: a lease that a client grants in a separate request would lack the flag.
 */
export function dedicatedPrefix(key: Uint8Array): bigint {
  return BigInt(crc32(key));
}

/** `suffix` is an integer below `DEDICATED_IDS`. */
export function dedicatedLease(prefix: bigint, suffix: number): LeaseId {
  return ((prefix << 31n) | BigInt(suffix)) as LeaseId;
}

/**
 * The prefix for the leases of `initializeOnce`'s records, instead of the key's. A stop of the cluster does not count for
 * them, because a half-done job must resume after it.
 */
export const RECORD_PREFIX: bigint = 0x6f6e_6365n;

/** Whether the lease only lets this key expire: a put with a `ttl` has granted it, or `initializeOnce` has, for a record. */
export function isTtlOf(key: Uint8Array, lease: LeaseId): boolean {
  return isDedicated(lease, dedicatedPrefix(key)) || isDedicated(lease, RECORD_PREFIX);
}

export function isDedicated(lease: LeaseId, prefix: bigint): boolean {
  return lease !== NO_LEASE && lease >> 31n === prefix;
}
