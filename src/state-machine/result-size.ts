/**
 * The size of a cached response, as 0.1.0 encodes it. The size decides whether a client session caches the response,
 * and the state hash covers it. So it must be the same in every release. Do not change it when a response gets a new
 * field or another encoding: the state hashes of members of two releases would then diverge permanently.
 */
import { NO_LEASE } from "../base/ids.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import type { Result } from "../protocol/responses.ts";

/** The length of the array, and the number of the result's kind. */
const HEAD = 2;
const BOOLEAN = 1;
const ID = 9;

/** In bytes. 0 for the results of requests that have no sequence number. */
export function resultSize(result: Result): number {
  switch (result.kind) {
    case "put":
      return HEAD + integer(result.revision) + (result.prevKv === undefined ? 0 : keyValue(result.prevKv));
    case "range":
      return HEAD + integer(result.revision) + integer(result.count) + BOOLEAN + list(result.kvs, keyValue);
    case "deleteRange":
      return HEAD + integer(result.revision) + integer(result.deleted) + list(result.prevKvs, keyValue);
    case "txn":
      return HEAD + integer(result.revision) + BOOLEAN + list(result.results, resultSize);
    case "leaseGrant":
      return HEAD + integer(result.revision) + ID + integer(result.ttl);
    case "compact":
    case "leaseRevoke":
    case "users":
      return HEAD + integer(result.revision);
    default:
      return 0;
  }
}

function keyValue({ key, createRevision, modRevision, version, value, lease }: KeyValue): number {
  const numbers = integer(createRevision) + integer(modRevision) + integer(version);
  return 1 + bytes(key) + numbers + bytes(value) + (lease === NO_LEASE ? 0 : ID);
}

function list<T>(items: readonly T[], sizeOf: (item: T) => number): number {
  let size = items.length < 0x10 ? 1 : items.length <= 0xffff ? 3 : 5;
  for (const item of items) size += sizeOf(item);
  return size;
}

function bytes({ length }: Uint8Array): number {
  return length + (length <= 0xff ? 2 : length <= 0xffff ? 3 : 5);
}

/** No number in these results is negative. */
function integer(value: number): number {
  return value < 0x80 ? 1 : value <= 0xff ? 2 : value <= 0xffff ? 3 : value <= 0xffff_ffff ? 5 : 9;
}
