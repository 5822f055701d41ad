/**
 * Request validation. Runs before a request is proposed, and in etcd's order, so that the caller gets the same error as
 * from etcd (etcd-semantics 2). Throws `StoreError` with outcome "rejected". These checks do not read the state.
 */

import { toByteString } from "../base/bytes.ts";
import { malformedRequest, StoreError } from "../base/errors.ts";
import { TXN_DEPTH_MAX } from "../protocol/msgpack.ts";
import { isOneKey, spanOf, TOP } from "../protocol/range.ts";
import { isReadOnlyTxn } from "../protocol/request-table.ts";
import type { ChildrenRequest, PutRequest, RangeRequest, RequestOp, TxnRequest } from "../protocol/requests.ts";
import { accessesOf } from "./txn-keys.ts";

const SORT_ORDERS: readonly unknown[] = [undefined, "none", "ascend", "descend"];
const SORT_TARGETS: readonly unknown[] = [undefined, "key", "version", "create", "mod", "value"];

export function checkRange(request: RangeRequest): void {
  checkKey(request.key);
  if (!SORT_ORDERS.includes(request.sortOrder) || !SORT_TARGETS.includes(request.sortTarget)) {
    throw new StoreError("INVALID_SORT_OPTION");
  }
  const { pageBytes, sortOrder, sortTarget = "key" } = request;
  if (pageBytes !== undefined && (sortOrder === "descend" || sortTarget !== "key")) {
    throw malformedRequest("pagination requires ascending order by key");
  }
}

/** etcd has no such request. */
export function checkChildren({ separator }: ChildrenRequest): void {
  if (separator.length === 0) throw malformedRequest("the separator is empty");
}

export function checkPut(request: PutRequest): void {
  checkKey(request.key);
  if (request.ignoreValue && request.value.length > 0) throw new StoreError("VALUE_PROVIDED");
  if (request.ignoreLease && (request.lease ?? 0n) !== 0n) throw new StoreError("LEASE_PROVIDED");
  if (request.ignoreLease && request.ttl !== undefined)
    throw malformedRequest("`ttl` cannot be set with `ignoreLease`");
}

/**
 * etcd limits only the length of each list, so nested transactions can add up to tens of thousands of operations. Here
 * the total is limited to this many times `maxOps`. A transaction without nesting has at most three times `maxOps`.
 */
const TXN_TOTAL_FACTOR = 8;
/**
 * The maximum number of revisions at which a writing transaction may read ranges. Each revision may cost every member
 * one scan of the whole index, even if no key was live then (txn-keys.ts).
 */
const TXN_REVISIONS_MAX = 8;

export function checkTxn(request: TxnRequest, maxOps: number): void {
  if (checkLists(request, maxOps, 1) > TXN_TOTAL_FACTOR * maxOps) throw new StoreError("TOO_MANY_OPS");
  checkDuplicates(request.success);
  checkDuplicates(request.failure);
  if (!isReadOnlyTxn(request) && revisionsOf(request) > TXN_REVISIONS_MAX) throw new StoreError("TOO_MANY_OPS");
}

function revisionsOf(txn: TxnRequest): number {
  let revisions: Set<number> | undefined;
  for (const access of accessesOf(txn)) {
    if (!("revision" in access) || isOneKey(access)) continue;
    const { revision = 0 } = access;
    if (revision > 0) revisions = (revisions ?? new Set()).add(revision);
  }
  return revisions?.size ?? 0;
}

/** Returns the number of compares and operations, in both branches and at all depths. */
function checkLists(txn: TxnRequest, maxOps: number, depth: number): number {
  const longest = Math.max(txn.compare.length, txn.success.length, txn.failure.length);
  if (longest > maxOps || depth > TXN_DEPTH_MAX) throw new StoreError("TOO_MANY_OPS");
  for (const { key } of txn.compare) checkKey(key);
  // As in etcd, the limit applies to a sum: the longest list of this transaction, and the longest of the nested ones.
  let total = txn.compare.length;
  for (const op of txn.success) total += 1 + checkOp(op, maxOps - longest, depth);
  for (const op of txn.failure) total += 1 + checkOp(op, maxOps - longest, depth);
  return total;
}

/** Returns the number of compares and operations within `op`. */
function checkOp(op: RequestOp, maxOps: number, depth: number): number {
  switch (op.kind) {
    case "range":
      checkRange(op);
      return 0;
    case "put":
      checkPut(op);
      return 0;
    case "deleteRange":
      checkKey(op.key);
      return 0;
    case "txn":
      return checkLists(op, maxOps, depth + 1);
  }
}

interface TxnWrites {
  readonly puts: Set<string>;
  readonly deletes: Intervals;
}

/**
 * etcd's algorithm. It misses two kinds of conflict, and so does this code, because quorate must accept every
 * transaction that etcd accepts (etcd-semantics 2.5): a nested transaction may put a key that a *later* nested one
 * deletes, and a delete "to the end" conflicts with nothing.
 */
function checkDuplicates(ops: readonly RequestOp[]): TxnWrites {
  let deletes = new Intervals();
  for (const op of ops) {
    if (op.kind !== "deleteRange") continue;
    const { single, low, high } = spanOf(op.key, op.rangeEnd);
    if (high !== TOP) deletes.add(low, single ? low + "\0" : high);
  }
  let puts = new Set<string>();
  for (const op of ops) {
    if (op.kind !== "txn") continue;
    const success = checkDuplicates(op.success);
    const failure = checkDuplicates(op.failure);
    // Only one of the two branches will run, so they cannot conflict with each other.
    const nested = union(success.puts, failure.puts);
    if (overlap(puts, nested)) throw new StoreError("DUPLICATE_KEY");
    if (!deletes.isEmpty) for (const key of nested) rejectIfDeleted(deletes, key);
    puts = union(puts, nested);
    deletes = Intervals.union(deletes, Intervals.union(success.deletes, failure.deletes));
  }
  for (const op of ops) {
    if (op.kind !== "put") continue;
    const key = toByteString(op.key);
    if (puts.has(key)) throw new StoreError("DUPLICATE_KEY");
    rejectIfDeleted(deletes, key);
    puts.add(key);
  }
  return { puts, deletes };
}

function rejectIfDeleted(deletes: Intervals, key: string): void {
  if (deletes.has(key)) throw new StoreError("DUPLICATE_KEY");
}

/**
 * Adds the smaller set to the larger one, so that deeply nested requests stay cheap. Afterwards, use only the result.
 */
function union(a: Set<string>, b: Set<string>): Set<string> {
  if (a.size < b.size) return union(b, a);
  for (const key of b) a.add(key);
  return a;
}

function overlap(a: ReadonlySet<string>, b: ReadonlySet<string>): boolean {
  if (a.size > b.size) return overlap(b, a);
  for (const key of a) if (b.has(key)) return true;
  return false;
}

/** A set of keys as sorted intervals, so that checking a large transaction does not take quadratic time. */
class Intervals {
  readonly #lows: string[] = [];
  readonly #highs: string[] = [];

  /** Afterwards, use only the result. */
  static union(a: Intervals, b: Intervals): Intervals {
    if (a.#lows.length < b.#lows.length) return Intervals.union(b, a);
    for (let i = 0; i < b.#lows.length; i++) a.add(b.#lows[i]!, b.#highs[i]!);
    return a;
  }

  get isEmpty(): boolean {
    return this.#lows.length === 0;
  }

  add(low: string, high: string): void {
    if (high <= low) return;
    // Merge all intervals that touch the new one.
    const start = firstIndex(this.#highs, (end) => end >= low);
    const end = firstIndex(this.#lows, (begin) => begin > high);
    const mergedLow = start < end && this.#lows[start]! < low ? this.#lows[start]! : low;
    const mergedHigh = start < end && this.#highs[end - 1]! > high ? this.#highs[end - 1]! : high;
    this.#lows.splice(start, end - start, mergedLow);
    this.#highs.splice(start, end - start, mergedHigh);
  }

  has(key: string): boolean {
    const at = firstIndex(this.#highs, (end) => end > key);
    return at < this.#lows.length && this.#lows[at]! <= key;
  }
}

/** Binary search for the first item that `matches`. All later items must match too. */
function firstIndex(items: readonly string[], matches: (item: string) => boolean): number {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (matches(items[middle]!)) high = middle;
    else low = middle + 1;
  }
  return low;
}

export function checkKey(key: Uint8Array): void {
  if (key.length === 0) throw new StoreError("EMPTY_KEY");
}
