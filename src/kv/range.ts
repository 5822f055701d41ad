/** Reads of one key and of a range (etcd-semantics 2.1). */
import type { Revision } from "../base/ids.ts";
import { PackedRange } from "../protocol/fast-path.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import { following, type Span, spanOf } from "../protocol/range.ts";
import type { RangeRequest } from "../protocol/requests.ts";
import type { RangeResult } from "../protocol/responses.ts";
import { type KeyIndex, NO_KEY } from "./key-index.ts";
import { RecordList } from "./record-list.ts";
import type { ResultLimit } from "./result-limit.ts";
import { limitOf, SortedRecords } from "./sorted-records.ts";
import { endOf, type KeyWalker, type Store, sizeOf } from "./store.ts";
import type { Budget, Slices } from "./time-slicing.ts";

export interface ReadContext {
  /** The revision to read at. */
  readonly at: number;
  /** As in etcd, the result reports this revision, the newest one that the reader sees. */
  readonly current: Revision;
  /** No more key-values are added once this is exhausted. */
  readonly resultLimit: ResultLimit;
}

export interface RangeContext extends ReadContext {
  readonly budget: Budget;
  /** Default: the store. */
  readonly walker?: KeyWalker | undefined;
}

/** Reads one key. */
export function readOne(store: Store, request: RangeRequest, context: ReadContext): RangeResult {
  const { keys, records } = store;
  const { at, current, resultLimit } = context;
  const key = keys.find(request.key);
  const record = key === NO_KEY ? -1 : keys.findLive(key, at);
  const count = record < 0 ? 0 : 1;
  const kvs: KeyValue[] = [];
  if (count > 0 && !request.countOnly && filterOf(request, keys)?.(key, record) !== false) {
    const main = keys.mainOf(key, record);
    const sub = keys.subOf(key, record);
    if (resultLimit.isPacked && request.keysOnly !== true) {
      const one = records.pack(main, sub);
      return new PackedRange(current, resultLimit.take(one.length) ? [one] : [], false, 1);
    }
    const kv = request.keysOnly ? store.keyAt(key, record) : records.read(main, sub);
    if (resultLimit.take(sizeOf(kv))) kvs.push(kv);
  }
  return { kind: "range", revision: current, kvs, more: false, count };
}

/** Reads a range, or one key. */
export function* readRange(store: Store, request: RangeRequest, context: RangeContext): Slices<RangeResult> {
  const { current, budget, resultLimit } = context;
  if (!resultLimit.wanted) return { kind: "range", revision: current, kvs: [], more: false, count: 0 };
  const span = spanOf(request.key, request.rangeEnd);
  if (span.single) {
    budget.left -= 2;
    return readOne(store, request, context);
  }
  if (isInKeyOrder(request)) {
    if (request.keysOnly === true) return yield* readKeys(store, request, span, context);
    if (resultLimit.isPacked) return yield* readPacked(store, request, span, context);
  }
  const sorted = new SortedRecords(store, request, budget, resultLimit);
  const { count, more } = yield* scan(store, request, span, context, (key, record) => sorted.add(key, record));
  return { kind: "range", revision: current, kvs: yield* sorted.read(), more, count };
}

function* readKeys(store: Store, request: RangeRequest, span: Span, context: RangeContext): Slices<RangeResult> {
  const kvs: KeyValue[] = [];
  const { count, more } = yield* scan(store, request, span, context, (key, record) => {
    const kv = store.keyAt(key, record);
    if (!context.resultLimit.take(sizeOf(kv))) return false;
    kvs.push(kv);
    return true;
  });
  return { kind: "range", revision: context.current, kvs, more, count };
}

function* readPacked(store: Store, request: RangeRequest, span: Span, context: RangeContext): Slices<RangeResult> {
  const { keys, records } = store;
  const { current, budget, resultLimit } = context;
  const list = new RecordList();
  const { count, more } = yield* scan(store, request, span, context, (key, record) => {
    const bytes = keys.bytesOf(key, record);
    if (!resultLimit.take(bytes)) return false;
    list.add(keys.mainOf(key, record), keys.subOf(key, record), bytes);
    return true;
  });
  // Two long lists side by side would evict all other values.
  const mayCache = request.pageBytes === undefined || !more;
  const packed = resultLimit.exceeded ? [] : yield* list.readPacked(records, budget, mayCache);
  return new PackedRange(current, packed, more, count);
}

/**
 * Passes the records that may belong to the result to `collect`, in key order, and counts the live keys of the span.
 * Stops when `collect` returns false.
 */
function* scan(
  store: Store,
  request: RangeRequest,
  span: Span,
  { at, budget, walker = store }: RangeContext,
  collect: (key: number, record: number) => boolean,
): Slices<Pick<RangeResult, "count" | "more">> {
  const { keys } = store;
  const { countOnly = false, pageBytes } = request;
  const passes = countOnly ? undefined : filterOf(request, keys);
  const isPage = !countOnly && pageBytes !== undefined;
  let collectedMax = countOnly ? 0 : candidatesOf(request, passes !== undefined);
  let count = 0;
  let passed = 0;
  let bytes = 0;
  /** The last key that was visited, if the keys after it are only counted. */
  let last: Uint8Array | undefined;
  const visit = (key: number): boolean => {
    const record = keys.findLive(key, at);
    if (record < 0) return true;
    count += 1;
    if (passes?.(key, record) === false) return true;
    passed += 1;
    if (passed <= collectedMax) {
      if (isPage) {
        bytes += request.keysOnly ? keys.nameOf(key).length : keys.bytesOf(key, record);
        if (bytes >= pageBytes) collectedMax = passed;
      }
      return collect(key, record);
    }
    // A transaction's walker has cached the live keys, which bounds the work of many ranges at an old revision.
    if (!isPage && walker !== store) return true;
    // This key starts the next page, and a page counts only its own keys.
    if (isPage) count -= 1;
    else last = keys.nameOf(key);
    return false;
  };
  yield* walker.walk(span, budget, visit, at);
  if (last !== undefined) count += yield* keys.countLive(following(last), endOf(span), at, budget);
  return { count, more: !countOnly && passed > (isInKeyOrder(request) ? collectedMax : limitOf(request)) };
}

/** How many records, from the first key on, may belong to the result. */
function candidatesOf(request: RangeRequest, hasFilter: boolean): number {
  if (isInKeyOrder(request)) return limitOf(request);
  // As in etcd, the order `none` sorts only the first `limit + 1` keys by the target, unless there is a filter.
  return (request.sortOrder ?? "none") === "none" && !hasFilter ? limitOf(request) + 1 : Infinity;
}

function isInKeyOrder({ sortTarget = "key", sortOrder }: RangeRequest): boolean {
  return sortTarget === "key" && sortOrder !== "descend";
}

/**
 * Returns a predicate that checks a record against the request's revision filters, or `undefined` if there are none. 0
 * means no limit. Any other number is a limit, even a negative one.
 */
function filterOf(request: RangeRequest, keys: KeyIndex): ((key: number, record: number) => boolean) | undefined {
  const minMod = request.minModRevision ?? 0;
  const maxMod = request.maxModRevision ?? 0;
  const minCreate = request.minCreateRevision ?? 0;
  const maxCreate = request.maxCreateRevision ?? 0;
  if (minMod === 0 && maxMod === 0 && minCreate === 0 && maxCreate === 0) return undefined;
  return (key, record) => {
    const main = keys.mainOf(key, record);
    const create = keys.createOf(key, record);
    return (
      (maxMod === 0 || main <= maxMod) &&
      (minMod === 0 || main >= minMod) &&
      (maxCreate === 0 || create <= maxCreate) &&
      (minCreate === 0 || create >= minCreate)
    );
  };
}
