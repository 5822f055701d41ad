/**
 * Time slicing: splits long work into slices, so that the event loop can run between them. A slice is measured in
 * steps, never in time, so that a simulation stays deterministic (docs/internals/spec/member.md#loops).
 */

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
  let from: T[] = [];
  for (let at = 0; at < items.length; at += run) {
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
