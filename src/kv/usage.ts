/**
 * Counts how much of the store is live data, and how much is history. The quotas read these counts
 * (docs/internals/design/memory.md#quotas).
 */
import type { KeyIndex } from "./key-index.ts";
import type { Budget, Slices } from "./time-slicing.ts";

/** The state database stores each record under its revision. */
const REVISION_BYTES = 13;

export interface Size {
  /** Memory in the key index. */
  indexBytes: number;
  /** Stored records, with their keys and values. */
  recordBytes: number;
}

export class KeyUsage {
  readonly #keys: KeyIndex;
  /** All records in the index. */
  recordBytes = 0;
  /** The keys that exist, with only their newest records. */
  readonly live: Size = { indexBytes: 0, recordBytes: 0 };
  /** What compactions have removed since the store was loaded. */
  readonly compacted: Size = { indexBytes: 0, recordBytes: 0 };
  /** The tombstones that the last finished compaction had to keep, because they are at its own revision. */
  keptTombstoneBytes = 0;

  constructor(keys: KeyIndex) {
    this.#keys = keys;
  }

  get indexBytes(): number {
    return this.#keys.memoryBytes;
  }

  /** Counts a loaded index, from which no key was removed yet. `finished` is the revision of its last compaction. */
  *load(finished: number, budget: Budget): Slices<void> {
    const next = { key: 1, record: 0 };
    while (!this.#loadSlice(next, finished, budget)) yield;
  }

  /** Returns true after the last key. It may stop within a key, which can have millions of records. */
  #loadSlice(next: { key: number; record: number }, finished: number, budget: Budget): boolean {
    const keys = this.#keys;
    for (; next.key <= keys.size; next.key++, next.record = 0) {
      const count = keys.countOf(next.key);
      for (; next.record < count; next.record++, budget.left--) {
        if (budget.left <= 0) return false;
        this.recordBytes += this.#bytesOf(next.key, next.record);
      }
      if (keys.isLive(next.key)) this.#addLive(next.key, count - 1, 1);
      this.keptTombstoneBytes += this.keptTombstoneBytesOf(next.key, finished);
    }
    return true;
  }

  /** Call this after each `append` to the index. */
  appended(key: number): void {
    const keys = this.#keys;
    const newest = keys.countOf(key) - 1;
    this.recordBytes += this.#bytesOf(key, newest);
    if (newest > 0 && keys.versionOf(key, newest - 1) !== 0) this.#addLive(key, newest - 1, -1);
    if (keys.versionOf(key, newest) !== 0) this.#addLive(key, newest, 1);
  }

  /** Call this before a compaction removes the record from the index. */
  dropped(key: number, record: number): void {
    const bytes = this.#bytesOf(key, record);
    this.recordBytes -= bytes;
    this.compacted.recordBytes += bytes;
  }

  /** For a key that a compaction at `revision` has visited. 0 unless the key was deleted at this revision. */
  keptTombstoneBytesOf(key: number, revision: number): number {
    const keys = this.#keys;
    return keys.versionOf(key, 0) === 0 && keys.mainOf(key, 0) === revision ? this.#bytesOf(key, 0) : 0;
  }

  #addLive(key: number, record: number, sign: 1 | -1): void {
    this.live.indexBytes += sign * this.#keys.leastBytesOf(key);
    this.live.recordBytes += sign * this.#bytesOf(key, record);
  }

  #bytesOf(key: number, record: number): number {
    return REVISION_BYTES + this.#keys.bytesOf(key, record);
  }
}
