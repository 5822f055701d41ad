/**
 * Like an array literal, for the short-lived records of a long scan. If a GC happens to find most objects of a literal
 * alive, V8 allocates all later ones in the old generation (pretenuring). Only a major GC frees them there, and the
 * buffers that they refer to. V8 keeps no such statistics for rest parameters
 * (docs/internals/design/storage.md#table-scan).
 */
export function shortLivedTuple<T extends unknown[]>(...items: T): T {
  return items;
}
