/**
 * Adaptive LIFO, for a line of requests with deadlines. If more arrive than can be served, first in, first out starts each just
 * before its deadline, and none finishes. So the newest request goes first while the oldest is late.
 */

/** When a request that has this much time becomes late. */
export const lateAfter = (now: number, timeoutMs: number): number => now + timeoutMs / 2;

/** `line` has the oldest request first. One without `lateAt` is never late. */
export function nextInLine<T extends { readonly lateAt?: number | undefined }>(
  line: Iterable<T>,
  now: number,
): T | undefined {
  let next: T | undefined;
  for (const each of line) {
    if (next === undefined && now < (each.lateAt ?? Infinity)) return each;
    next = each;
  }
  return next;
}
