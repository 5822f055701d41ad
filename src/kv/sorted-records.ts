/** Collects the records of a range, and returns them in the order of its request. */
import { compareBytes, EMPTY } from "../base/bytes.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import type { RangeRequest, SortTarget } from "../protocol/requests.ts";
import type { ResultLimit } from "./result-limit.ts";
import { type Store, sizeOf, stepsFor } from "./store.ts";
import { type Budget, type Slices, sortInSlices } from "./time-slicing.ts";

/** One result of a range. If possible, its record is read after the sort. */
interface RankedRecord {
  /** The number to sort by. */
  readonly rank: number;
  readonly main: number;
  readonly sub: number;
  /** The result itself, if it is known already. */
  readonly kv: KeyValue | undefined;
}

/** The memory of a `RankedRecord`, or the overhead of a key-value. */
const RANKED_BYTES = 128;
/** Discarding sorts the records without yielding, so it is only for a `limit` up to this. */
const DISCARDING_LIMIT_MAX = 512;
/** A read collects at least this many records before it discards any. */
const DISCARD_AT_MIN = 256;

export class SortedRecords {
  readonly #store: Store;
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

  constructor(store: Store, request: RangeRequest, budget: Budget, resultLimit: ResultLimit) {
    this.#store = store;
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
    const kv = this.#keysOnly && this.#target !== "value" ? store.keyInMemory(key, record) : undefined;
    const { keys } = store;
    const one = { rank: this.#rankOf(key, record), main: keys.mainOf(key, record), sub: keys.subOf(key, record), kv };
    this.#hold(memoryOf(one));
    if (this.#records.push(one) === this.#discardAt) this.#discard();
    return this.#resultLimit.mayHold(this.#bytes);
  }

  /** The first `limit` key-values, as far as the result limit allows. Call it once, after the last `add`. */
  *read(): Slices<KeyValue[]> {
    const kvs: KeyValue[] = [];
    const budget = this.#budget;
    for (const one of this.#resultLimit.wanted ? yield* this.#sort() : []) {
      if (kvs.length === this.#limit) break;
      const kv = this.#keyValueOf(one);
      if (!this.#resultLimit.take(sizeOf(kv))) break;
      kvs.push(kv);
      budget.left -= stepsFor(kv.value.length);
      if (budget.left <= 0) yield;
    }
    this.#hold(-this.#bytes);
    return kvs;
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
    for (const one of discarded) this.#hold(-memoryOf(one));
  }

  *#sort(): Slices<readonly RankedRecord[]> {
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
    const compare = (a: RankedRecord, b: RankedRecord): number => {
      budget.left -= Math.min(a.kv!.value.length, b.kv!.value.length) >>> 12;
      return this.#sign * compareBytes(a.kv!.value, b.kv!.value);
    };
    let kept: RankedRecord[] = [];
    let bytes = 0;
    for (const one of this.#records) {
      const kv = this.#store.records.read(one.main, one.sub);
      kept.push({ ...one, kv });
      bytes += sizeOf(kv);
      resultLimit.heldBytes += sizeOf(kv);
      budget.left -= stepsFor(kv.value.length);
      if (kept.length >= 2 * limit) {
        kept = yield* sortInSlices(kept, compare, budget, 1);
        for (const dropped of kept.splice(limit)) {
          bytes -= sizeOf(dropped.kv!);
          resultLimit.heldBytes -= sizeOf(dropped.kv!);
        }
      }
      if (!resultLimit.maySort(bytes)) return [];
      if (budget.left <= 0) yield;
    }
    kept = yield* sortInSlices(kept, compare, budget, 1);
    // The caller counts the values again, as part of the result.
    resultLimit.heldBytes -= bytes;
    return kept;
  }

  #keyValueOf({ main, sub, kv }: RankedRecord): KeyValue {
    if (kv !== undefined) return this.#keysOnly ? { ...kv, value: EMPTY } : kv;
    const { records } = this.#store;
    return this.#keysOnly ? records.readWithoutValue(main, sub) : records.read(main, sub);
  }
}

/** The most key-values that the request asks for. */
export function limitOf({ limit = 0 }: RangeRequest): number {
  return limit > 0 ? limit : Infinity;
}

function memoryOf({ kv }: RankedRecord): number {
  return RANKED_BYTES + (kv === undefined ? 0 : RANKED_BYTES + sizeOf(kv));
}
