/**
 * Reads many records in the order of their revisions. The state stores neighbouring revisions together, in blocks. In key
 * order, each record would cost the read and the checksum of a whole block.
 */
import type { PackedKeyValue } from "../protocol/fast-path.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import { type Budget, type Slices, stepsFor } from "./time-slicing.ts";

/** A longer result is not cached. It would evict all other values, and then its own, before anybody reads them again. */
const CACHED_BYTES_MAX = 6 << 20;

/** The sort orders by one digit of this base at a time. */
const RADIX = 256;
/** One pass of the sort handles this many records in the time of one step. */
const RECORDS_PER_STEP = 64;

/** A part of `RecordStore`. */
interface Records {
  pack(main: number, sub: number, fillCache: boolean): PackedKeyValue;
}

/** The revisions of records. No compaction may remove them while the list is in use. */
export class RecordList {
  readonly mains: number[] = [];
  readonly subs: number[] = [];
  #bytes = 0;

  get length(): number {
    return this.mains.length;
  }

  /** `bytes` is about the size of the record. */
  add(main: number, sub: number, bytes: number): void {
    // The index computes them as floats. As arrays of small integers, V8 reads them without allocating.
    this.mains.push(Math.trunc(main));
    this.subs.push(Math.trunc(sub));
    this.#bytes += bytes;
  }

  /** Returns the records in the order of the list. They must be puts. At most the first `cachedMax` are cached. */
  readPacked(records: Records, budget: Budget, cachedMax: number): Slices<PackedKeyValue[]> {
    return this.#read(records, budget, cachedMax, (record) => record);
  }

  /** Like `readPacked`, and decodes the records. */
  readKeyValues(records: Records, budget: Budget): Slices<KeyValue[]> {
    return this.#read(records, budget, Infinity, (record) => record.unpack());
  }

  *#read<T>(records: Records, budget: Budget, cachedMax: number, convert: (record: PackedKeyValue) => T): Slices<T[]> {
    const { mains, subs } = this;
    const cached = this.#bytes > CACHED_BYTES_MAX ? 0 : cachedMax;
    const results = new Array<T>(this.length);
    const order = yield* this.storedOrder(budget);
    for (let i = 0; i < order.length; i++) {
      const at = order[i]!;
      const record = records.pack(mains[at]!, subs[at]!, at < cached);
      results[at] = convert(record);
      budget.left -= stepsFor(record.length);
      if (budget.left <= 0) yield;
    }
    return results;
  }

  /** The positions in the list, by ascending revision. */
  *storedOrder(budget: Budget): Slices<readonly number[]> {
    const { mains, subs } = this;
    const positions = subs.map(positionOf);
    // The tables of a radix sort would be larger than such a list, and one slice can sort it.
    if (this.length <= RADIX) return positions.sort((a, b) => mains[a]! - mains[b]! || subs[a]! - subs[b]!);
    return yield* radixSort(mains, yield* radixSort(subs, positions, budget), budget);
  }
}

const positionOf = (_: number, at: number): number => at;

/** A stable sort of `positions` by their `numbers`. Comparing the records would cost more than reading them. */
function* radixSort(numbers: readonly number[], positions: number[], budget: Budget): Slices<number[]> {
  const min = numbers.reduce((a, b) => Math.min(a, b), Infinity);
  const max = numbers.reduce((a, b) => Math.max(a, b), 0);
  let [from, to] = [positions, positions.slice()];
  for (let unit = 1; unit <= max - min; unit *= RADIX) {
    /** For each digit, where its next position goes. */
    const next = new Array<number>(RADIX + 1).fill(0);
    const digitAt = (at: number): number => ((numbers[at]! - min) / unit) & (RADIX - 1);
    yield* inRuns(from.length, budget, (start, end) => {
      for (let i = start; i < end; i++) next[digitAt(i) + 1]! += 1;
    });
    for (let digit = 1; digit < RADIX; digit++) next[digit]! += next[digit - 1]!;
    yield* inRuns(from.length, budget, (start, end) => {
      for (let i = start; i < end; i++) to[next[digitAt(from[i]!)]!++] = from[i]!;
    });
    [from, to] = [to, from];
  }
  return from;
}

function* inRuns(length: number, budget: Budget, run: (start: number, end: number) => void): Slices<void> {
  for (let start = 0; start < length; start += RECORDS_PER_STEP) {
    run(start, Math.min(length, start + RECORDS_PER_STEP));
    if (--budget.left <= 0) yield;
  }
}
