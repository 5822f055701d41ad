/**
 * MVCC compaction: removes the records that no read needs any more (etcd-semantics 3.2, 3.3). Each member does this at
 * its own pace, and the work may stop at any point. A key's records are removed oldest first: if the tombstone went
 * first, a crash would resurrect a deleted key.
 */
import { EMPTY, toByteString } from "../base/bytes.ts";
import { following } from "../protocol/range.ts";
import type { Store } from "./store.ts";

/** Keys read from the index at a time. */
const PAGE = 256;

export class Compactor {
  readonly #store: Store;
  readonly #onFinished: (revision: number) => void;
  finished: number;
  /** This pass removes records up to this revision. `#next` is the first key that it has not finished. */
  #target: number;
  #next: Uint8Array = EMPTY;
  /** How many records of the key `#next` have been removed so far. */
  #removedRecords = 0;
  #keptTombstoneBytes = 0;

  /** `finished` is the revision of the last completed compaction; -1 if there was none. */
  constructor(store: Store, finished: number, onFinished: (revision: number) => void) {
    this.#store = store;
    this.finished = finished;
    this.#target = finished;
    this.#onFinished = onFinished;
  }

  get pending(): boolean {
    return this.finished < this.#store.compactRevision;
  }

  /**
   * Visits about `budget` keys and records. Returns true if nothing is left to remove. If a read still needs some of
   * the records (`Store.pin`), returns false: try again later.
   */
  step(budget: number): boolean {
    if (!this.pending) return true;
    if (this.#target <= this.finished) {
      // Start a new pass. Reads below the compact revision are rejected, so no later read needs the records that this
      // pass removes.
      this.#target = this.#store.compactableRevision;
      if (this.#target <= this.finished) return false;
      this.#next = EMPTY;
      this.#removedRecords = 0;
      this.#keptTombstoneBytes = 0;
    }
    const { keys, usage } = this.#store;
    let left = Math.max(1, budget);
    while (left > 0) {
      const max = Math.min(PAGE, left);
      const page = keys.page(this.#next, undefined, max);
      left -= 1;
      for (const key of page) {
        const name = keys.nameOf(key);
        this.#next = name;
        left = this.#compactKey(key, name, left - 1);
        if (this.#removedRecords > 0) return false;
        this.#next = following(name);
        if (left <= 0) return false;
      }
      if (page.length < max) {
        this.finished = this.#target;
        usage.keptTombstoneBytes = this.#keptTombstoneBytes;
        this.#onFinished(this.finished);
        return !this.pending;
      }
    }
    return false;
  }

  /** If a step has stopped within a key, the index still lists the records that it has removed. This updates the index. */
  settle(): void {
    if (this.#removedRecords > 0) this.#removeFromIndex(this.#store.keys.find(this.#next));
  }

  /**
   * Removes the records of one key, and returns the remaining budget. To finish the key, it may exceed the budget by up
   * to `PAGE` records. If even more are left, it stops midway, and `#removedRecords` stays above 0.
   */
  #compactKey(key: number, name: Uint8Array, left: number): number {
    const { keys, records, dropped, usage } = this.#store;
    const end = keys.firstKept(key, this.#target);
    while (this.#removedRecords < end) {
      const record = this.#removedRecords;
      records.drop(keys.mainOf(key, record), keys.subOf(key, record), keys.bytesOf(key, record));
      usage.dropped(key, record);
      this.#removedRecords += 1;
      left -= 1;
      if (left <= -PAGE && this.#removedRecords < end) return left;
    }
    if (end > 0 && keys.versionOf(key, end - 1) === 0) dropped.add(toByteString(name), keys.mainOf(key, end - 1));
    const isKept = end < keys.countOf(key);
    this.#removeFromIndex(key);
    if (isKept) this.#keptTombstoneBytes += usage.keptTombstoneBytesOf(key, this.#target);
    return left;
  }

  #removeFromIndex(key: number): void {
    const { keys, usage } = this.#store;
    const before = keys.memoryBytes;
    if (this.#removedRecords === keys.countOf(key)) keys.remove(key);
    else keys.dropBefore(key, this.#removedRecords);
    usage.compacted.indexBytes += before - keys.memoryBytes;
    this.#removedRecords = 0;
  }
}
