/**
 * Point-in-time reads that hold no snapshot of LevelDB (docs/internals/design/storage.md#leveldb-snapshots). Under a
 * snapshot, a compaction of LevelDB 1.20 can split the versions of a key between two tables, and an old version then
 * comes back (findings/leveldb-brings-back-an-old-version-after-a-snapshot.sh). An iterator needs no snapshot once it
 * exists, because it keeps its own tables and memtables.
 */
import { EMPTY } from "../../../base/bytes.ts";
import type { DatabaseIterator } from "../../disk.ts";

export interface SeekableIterator extends DatabaseIterator {
  /** Continues with the first key from this one on, also after the end. Not during a read. */
  seek(gte: Uint8Array): void;
}

export interface LevelIterator extends SeekableIterator {
  /**
   * Rejects if a read has skipped a table for lack of descriptors. It moves the iterator to the end, because only there
   * does LevelDB report that (findings/leveldb-iterator-skips-a-table-that-it-cannot-open.sh).
   */
  requireNoSkips(): Promise<void>;
}

/**
 * Lets `create` pass a snapshot to new iterators, and releases it before it returns. The binding would otherwise give
 * each iterator a snapshot of its own, until the iterator is closed. Do not keep the snapshot: its memory is freed.
 */
export function withBriefSnapshot<T>(
  store: { snapshot(): { close(): Promise<void> } },
  create: (snapshot: object) => T,
): T {
  const snapshot = store.snapshot();
  try {
    // A private API: abstract-level calls these around each read, and the real `ref` throws after `close`.
    return create(Object.assign(Object.create(snapshot), { ref() {}, unref() {} }));
  } finally {
    // Nothing has referenced it, so this releases it synchronously.
    void snapshot.close();
  }
}

/** Gives any number of readers the state that two iterators over all keys have kept. */
export class IteratorSnapshot {
  /**
   * For the first reader of all keys, which then needs no seek. A seek blocks the event loop while it skips deleted
   * records, and the compacted revisions are at the start of the state.
   */
  readonly #first: SeekableIterator;
  #isFirstTaken = false;
  /** All other readers take turns with this one. */
  readonly #shared: LevelIterator;
  /** Resolves after the last read of `#shared`, and never rejects. */
  #reads: Promise<unknown> = Promise.resolve();

  constructor(open: () => LevelIterator) {
    this.#first = open();
    this.#shared = open();
  }

  iterate(gte: Uint8Array | undefined): SeekableIterator {
    if (gte !== undefined || this.#isFirstTaken) return this.#takeTurns(gte ?? EMPTY);
    this.#isFirstTaken = true;
    return this.#first;
  }

  /** Reads that have begun complete. Later ones reject. */
  async close(): Promise<void> {
    // Each reader gets the error from its own `close`.
    await this.#inTurn(() => Promise.allSettled([this.#first.close(), this.#shared.close()]));
  }

  #takeTurns(position: Uint8Array): SeekableIterator {
    let hasReadPosition = false;
    const read: DatabaseIterator["next"] = async (count) => {
      // A seek to the last key finds it at once. One beyond it may have to skip deleted records.
      this.#shared.seek(position);
      if (hasReadPosition) await this.#shared.next(1);
      const pairs = await this.#shared.next(count);
      const last = pairs.at(-1);
      if (last !== undefined) [position, hasReadPosition] = [last[0].slice(), true];
      return pairs;
    };
    return {
      next: (count) => this.#inTurn(() => read(count)),
      seek: (gte) => {
        [position, hasReadPosition] = [gte, false];
      },
      close: () => this.#inTurn(() => this.#shared.requireNoSkips()),
    };
  }

  #inTurn<T>(read: () => Promise<T>): Promise<T> {
    const result = this.#reads.then(read);
    this.#reads = result.catch(() => {}); // the caller gets the error
    return result;
  }
}
