/**
 * The browser build uses this in place of number-map.ts (scripts/rolldown.config.mjs). A page sends few requests, so a
 * hash map of our own is not worth its download.
 */
export class NumberMap<V> extends Map<number, V> {
  /** A built-in map shrinks by itself. */
  trim(): void {}
}
