/** A set of key ranges. Adjacent and overlapping ranges are merged, so that `covers` needs only one binary search. */
import { compareBytes, fromByteString } from "../base/bytes.ts";
import { isOneKey, type Span, spanOf, TOP } from "../protocol/range.ts";

export class Ranges {
  /** Sorted, with gaps between the ranges. */
  readonly #lows: string[] = [];
  readonly #highs: string[] = [];
  /** The same bounds as bytes, because comparing a key with a string takes twice as long. */
  readonly #from: readonly Uint8Array[];
  /** Undefined if the range has no end. */
  readonly #to: readonly (Uint8Array | undefined)[];

  constructor(spans: readonly Span[]) {
    const sorted = [...spans].sort((a, b) => (a.low < b.low ? -1 : a.low > b.low ? 1 : 0));
    for (const { single, low, high } of sorted) {
      // The next key after `low` is `low` with a zero byte appended.
      const end = single ? `${low}\0` : high;
      const last = this.#highs.length - 1;
      if (last < 0 || low > this.#highs[last]!) {
        this.#lows.push(low);
        this.#highs.push(end);
      } else if (end > this.#highs[last]!) this.#highs[last] = end;
    }
    this.#from = this.#lows.map(fromByteString);
    this.#to = this.#highs.map((high) => (high === TOP ? undefined : fromByteString(high)));
  }

  /**
   * Whether the set contains every key from `key` to `rangeEnd`. If that range is empty, `key` must still be in the
   * set.
   */
  covers(key: Uint8Array, rangeEnd?: Uint8Array): boolean {
    const at = this.#floorIndex(key);
    if (at < 0) return false;
    const to = this.#to[at];
    if (to !== undefined && compareBytes(key, to) >= 0) return false;
    return isOneKey({ rangeEnd }) || spanOf(key, rangeEnd).high <= this.#highs[at]!;
  }

  /** The parts of a span that are in the set, ascending. */
  intersect({ low, high }: Span): Span[] {
    const parts: Span[] = [];
    for (
      let at = Math.max(0, this.#floorIndex(fromByteString(low)));
      at < this.#lows.length && this.#lows[at]! < high;
      at++
    ) {
      const [from, to] = [this.#lows[at]!, this.#highs[at]!];
      const part = { single: false, low: from > low ? from : low, high: to < high ? to : high };
      if (part.low < part.high) parts.push(part);
    }
    return parts;
  }

  /** The index of the last range that begins at or before `key`; -1 if there is none. */
  #floorIndex(key: Uint8Array): number {
    let from = 0;
    let to = this.#from.length;
    while (from < to) {
      const middle = (from + to) >>> 1;
      if (compareBytes(this.#from[middle]!, key) <= 0) from = middle + 1;
      else to = middle;
    }
    return from - 1;
  }
}
