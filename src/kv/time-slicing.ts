/**
 * Time slicing: splits long work into slices, so that the event loop can run between them. A slice is measured in
 * steps, never in time, so that a simulation stays deterministic (docs/internals/spec/member.md#loops).
 */
import { compareBytes } from "../base/bytes.ts";

/** Steps left in this slice. A step is one key visited, or one record read or written. */
export interface Budget {
  left: number;
}

/** Reading a large record takes as long as reading many small ones. */
export const stepsFor = (bytes: number): number => 1 + (bytes >>> 12);

/** Yields when the budget is used up. The next slice refills the budget and continues. */
export type Slices<T> = Generator<undefined, T, undefined>;

/** Runs one slice. Returns `undefined` if the work is not finished. */
export function runSlice<T>(work: Slices<T>, budget: Budget, steps: number): T | undefined {
  budget.left = Math.max(1, steps);
  const { done, value } = work.next();
  return done === true ? value : undefined;
}

/** How many items are sorted without yielding. */
const RUN = 256;

/**
 * A stable merge sort in slices: sorting a million results at once would block the event loop. `items` must not be used
 * afterwards. If a comparison can be slow, `compare` charges its steps to the budget, and `run` is 1.
 */
export function* sortInSlices<T>(
  items: T[],
  compare: (a: T, b: T) => number,
  budget: Budget,
  run: number = RUN,
): Slices<T[]> {
  if (items.length <= run) {
    budget.left -= items.length;
    return items.sort(compare);
  }
  let from: T[] = run === 1 ? items : [];
  for (let at = from.length; at < items.length; at += run) {
    for (const item of items.slice(at, at + run).sort(compare)) from.push(item);
    budget.left -= run;
    if (budget.left <= 0) yield;
  }
  let to: T[] = new Array(items.length);
  for (let width = run; width < from.length; width *= 2) {
    for (let start = 0; start < from.length; start += 2 * width) {
      const middle = Math.min(start + width, from.length);
      const end = Math.min(start + 2 * width, from.length);
      let left = start;
      let right = middle;
      for (let at = start; at < end; at++) {
        // With equal items, the left one comes first: that makes the sort stable.
        const takeLeft = left < middle && (right >= end || compare(from[left]!, from[right]!) <= 0);
        to[at] = takeLeft ? from[left++]! : from[right++]!;
        budget.left -= 1;
        if (budget.left <= 0) yield;
      }
    }
    [from, to] = [to, from];
  }
  return from;
}

/** So many bytes fit into a number exactly. */
const RANK_BYTES = 6;

/**
 * Like `sortInSlices`, by the bytes of each item. The bytes are spread over the heap, so each look at them misses the CPU's
 * cache. Most comparisons need only a number: the first bytes after the prefix that all items share.
 */
export function* sortByBytes<T>(
  items: readonly T[],
  bytesOf: (item: T) => Uint8Array,
  sign: 1 | -1,
  budget: Budget,
): Slices<T[]> {
  if (items.length === 0) return [];
  const first = bytesOf(items[0]!);
  let shared = first.length;
  for (const item of items) {
    const bytes = bytesOf(item);
    let at = 0;
    while (at < shared && bytes[at] === first[at]) at++;
    shared = at;
    budget.left -= stepsFor(shared);
    if (budget.left <= 0) yield;
  }
  const ranks = new Float64Array(items.length);
  const positions: number[] = [];
  for (const item of items) {
    const bytes = bytesOf(item);
    let rank = 0;
    for (let at = shared; at < shared + RANK_BYTES; at++) rank = 256 * rank + (at < bytes.length ? bytes[at]! : 0);
    ranks[positions.length] = rank;
    positions.push(positions.length);
    if (--budget.left <= 0) yield;
  }
  const compare = (a: number, b: number): number => {
    if (ranks[a] !== ranks[b]) return ranks[a]! < ranks[b]! ? -sign : sign;
    const left = bytesOf(items[a]!);
    const right = bytesOf(items[b]!);
    budget.left -= Math.min(left.length, right.length) >>> 12;
    return sign * compareBytes(left, right);
  };
  const sorted: T[] = [];
  for (const at of yield* sortInSlices(positions, compare, budget, 1)) {
    sorted.push(items[at]!);
    if (--budget.left <= 0) yield;
  }
  return sorted;
}
