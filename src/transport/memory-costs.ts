/** Estimates of the memory that requests and results take, for the memory budget. */
import type { KeyValue } from "../protocol/key-value.ts";
import type { Request, TxnRequest } from "../protocol/requests.ts";

/** The memory of a request in flight, besides its own bytes. */
export const REQUEST_OVERHEAD = 1_024;
/**
 * A lease keep-alive up to this size is admitted even if the budget is exhausted, unless its connection is
 * unauthenticated. Otherwise other clients could make a lease expire. It is still charged.
 */
export const KEEP_ALIVE_BYTES = 64;
/** The memory of a decoded operation or key-value, besides its own bytes. */
const OBJECT_OVERHEAD = 256;
/**
 * At most this many key-values are charged their overhead, so that the largest range still fits into the default
 * budget.
 */
const OBJECTS_MAX = 1 << 20;

/** `bytes` is the size of the encoded request. A member keeps it twice: decoded, and in the log entry. */
export function requestCost(request: Request | undefined, bytes: number): number {
  return REQUEST_OVERHEAD + 2 * bytes + (request?.kind === "txn" ? OBJECT_OVERHEAD * objectsOf(request) : 0);
}

function objectsOf({ compare, success, failure }: TxnRequest): number {
  let count = compare.length + success.length + failure.length;
  for (const op of success) if (op.kind === "txn") count += objectsOf(op);
  for (const op of failure) if (op.kind === "txn") count += objectsOf(op);
  return count;
}

export function rangeCost(kvs: readonly KeyValue[]): number {
  let bytes = OBJECT_OVERHEAD * Math.min(kvs.length, OBJECTS_MAX);
  for (const { key, value } of kvs) bytes += key.length + value.length;
  return bytes;
}
