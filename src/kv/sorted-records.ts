/** Collects the records of a range, and returns them in the order of its request. */
import { EMPTY } from "../base/bytes.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import type { RangeRequest, SortTarget } from "../protocol/requests.ts";
import type { ChunkedRead } from "./chunked-read.ts";
import { RecordList } from "./record-list.ts";
import type { ResultLimit } from "./result-limit.ts";
import { type Store, sizeOf } from "./store.ts";
import { type Budget, type Slices, sortByBytes, sortInSlices } from "./time-slicing.ts";

/** One result of a range. If possible, its record is read after the sort. */
interface RankedRecord {
  /** The number to sort by. */
  readonly rank: number;
  /** The key's number in the index. It stays valid between slices, because the key is live at the revision of the read. */
  readonly key: number;
  readonly main: number;
  readonly sub: number;
  /** `sizeOf` the key-value, with its value. */
  readonly bytes: number;
  /** The result itself, if a sort by value has read it. */
  readonly kv: KeyValue | undefined;
}

/** The memory of a `RankedRecord`. */
const RANKED_BYTES = 128;
/** Discarding sorts the records without yielding, so it is only for a `limit` up to this. */
const DISCARDING_LIMIT_MAX = 512;
/** A read collects at least this many records before it discards any. */
const DISCARD_AT_MIN = 256;

export class SortedRecords {
  readonly #store: Store;
  /** The revision of the read. */
  readonly #at: number;
  readonly #budget: Budget;
  readonly #resultLimit: ResultLimit;
  readonly #target: SortTarget;
  readonly #sign: 1 | -1;
  readonly #limit: number;
  readonly #keysOnly: boolean;
  /** With this many records, those beyond the limit are discarded. So a small limit needs little memory. */
  readonly #discardAt: number;
  /** Records of equal rank are in the order of their keys. */
  readonly #records: RankedRecord[] = [];
  /** The memory of `#records`. */
  #bytes = 0;

  constructor(store: Store, request: RangeRequest, at: number, budget: Budget, resultLimit: ResultLimit) {
    this.#store = store;
    this.#at = at;
    this.#budget = budget;
    this.#resultLimit = resultLimit;
    this.#target = request.sortTarget ?? "key";
    this.#sign = request.sortOrder === "descend" ? -1 : 1;
    this.#limit = limitOf(request);
    this.#keysOnly = request.keysOnly === true;
    const mayDiscard = this.#target !== "value" && this.#limit <= DISCARDING_LIMIT_MAX;
    this.#discardAt = mayDiscard ? Math.max(DISCARD_AT_MIN, 2 * this.#limit) : Infinity;
  }

  /** Call it in key order. Returns false if the records need more memory than the result limit allows. */
  add(key: number, record: number): boolean {
    const store = this.#store;
    const { keys } = store;
    const [main, sub] = [keys.mainOf(key, record), keys.subOf(key, record)];
    const one = { rank: this.#rankOf(key, record), key, main, sub, bytes: store.sizeAt(key, record), kv: undefined };
    this.#hold(RANKED_BYTES);
    if (this.#records.push(one) === this.#discardAt) this.#discard();
    return this.#resultLimit.mayHold(this.#bytes);
  }

  /** Adds the first `limit` records to `read`, as far as the result limit allows. Call it once, after the last `add`. */
  *addTo(read: ChunkedRead): Slices<void> {
    const [{ keys }, budget] = [this.#store, this.#budget];
    const sorted = this.#resultLimit.wanted ? yield* this.#sort() : [];
    // Each record is freed as the chunks grow, so that the values of a sort are not in memory twice.
    sorted.splice(this.#limit);
    for (sorted.reverse(); sorted.length > 0;) {
      const { key, kv } = sorted.pop()!;
      this.#hold(-RANKED_BYTES);
      if (!read.add(key, keys.findLive(key, this.#at), kv?.value)) break;
      if (--budget.left <= 0) yield;
    }
    this.#hold(-this.#bytes);
  }

  /** Like `addTo`, but returns the key-values as objects. */
  *read(): Slices<KeyValue[]> {
    const kvs: KeyValue[] = [];
    const budget = this.#budget;
    const unread = new RecordList();
    const hasAll = this.#keysOnly || this.#target === "value";
    for (const one of this.#resultLimit.wanted ? yield* this.#sort() : []) {
      if (kvs.length + unread.length === this.#limit) break;
      const kv = hasAll ? this.#keyValueOf(one) : undefined;
      if (!this.#resultLimit.take(kv === undefined ? one.bytes : sizeOf(kv))) break;
      if (kv === undefined) unread.add(one.main, one.sub, one.bytes);
      else kvs.push(kv);
      if (--budget.left <= 0) yield;
    }
    const result = hasAll ? kvs : yield* unread.readKeyValues(this.#store.records, budget);
    this.#hold(-this.#bytes);
    return result;
  }

  #hold(bytes: number): void {
    this.#bytes += bytes;
    this.#resultLimit.heldBytes += bytes;
  }

  /** It has no effect for `key` and `value`: keys are already in order, and values are compared as bytes. */
  #rankOf(key: number, record: number): number {
    const { keys } = this.#store;
    if (this.#target === "version") return keys.versionOf(key, record);
    return this.#target === "create" ? keys.createOf(key, record) : keys.mainOf(key, record);
  }

  readonly #byRank = (a: RankedRecord, b: RankedRecord): number => this.#sign * (a.rank - b.rank);

  #discard(): void {
    const records = this.#records;
    // By key, only a descending read collects more than its limit. The other sort is stable.
    const discarded =
      this.#target === "key"
        ? records.splice(0, records.length - this.#limit)
        : records.sort(this.#byRank).splice(this.#limit);
    this.#hold(-RANKED_BYTES * discarded.length);
  }

  *#sort(): Slices<RankedRecord[]> {
    if (this.#target === "value") return yield* this.#sortByValue();
    if (this.#target === "key") return this.#sign < 0 ? this.#records.reverse() : this.#records;
    return yield* sortInSlices(this.#records, this.#byRank, this.#budget);
  }

  /**
   * Returns no record if the values need more memory than the result limit allows. Discards the values beyond the limit
   * as it goes.
   */
  *#sortByValue(): Slices<RankedRecord[]> {
    const [budget, resultLimit, limit] = [this.#budget, this.#resultLimit, this.#limit];
    let kept: RankedRecord[] = [];
    let bytes = 0;
    for (let start = 0; start < this.#records.length;) {
      const unread = new RecordList();
      const batch = this.#records.slice(start, start + 2 * limit - kept.length);
      for (const one of batch) {
        unread.add(one.main, one.sub, one.bytes);
        bytes += one.bytes;
        resultLimit.heldBytes += one.bytes;
        if (--budget.left <= 0) yield;
      }
      // The last value may be discarded at once. If not, it counts below.
      if (!resultLimit.maySort(bytes - batch.at(-1)!.bytes)) return [];
      start += batch.length;
      const kvs = yield* unread.readKeyValues(this.#store.records, budget);
      for (let at = 0; at < batch.length; at++) {
        const { rank, key, main, sub, bytes } = batch[at]!;
        kept.push({ rank, key, main, sub, bytes, kv: kvs[at] });
        if (--budget.left <= 0) yield;
      }
      if (kept.length >= 2 * limit) {
        kept = yield* sortByBytes(kept, valueIn, this.#sign, budget);
        for (const dropped of kept.splice(limit)) {
          bytes -= dropped.bytes;
          resultLimit.heldBytes -= dropped.bytes;
        }
      }
      if (!resultLimit.maySort(bytes)) return [];
    }
    kept = yield* sortByBytes(kept, valueIn, this.#sign, budget);
    // The caller counts the values again, as part of the result.
    resultLimit.heldBytes -= bytes;
    return kept;
  }

  /** Only if the record was read for the sort, or the request wants no values. */
  #keyValueOf({ key, kv }: RankedRecord): KeyValue {
    if (kv !== undefined) return this.#keysOnly ? { ...kv, value: EMPTY } : kv;
    return this.#store.keyAt(key, this.#store.keys.findLive(key, this.#at));
  }
}

/** The most key-values that the request asks for. */
export function limitOf({ limit = 0 }: RangeRequest): number {
  return limit > 0 ? limit : Infinity;
}

const valueIn = ({ kv }: RankedRecord): Uint8Array => kv!.value;
