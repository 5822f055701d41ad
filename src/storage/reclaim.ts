/**
 * Space reclamation in LevelDB: frees the disk space of dropped revisions. LevelDB frees that space only when it
 * compacts (rewrites) the key range around them. New revisions sort after all old ones, so LevelDB may never rewrite an
 * old range by itself. This file counts the live bytes in each range, compares them with LevelDB's files, and triggers
 * a manual compaction of the wasteful ranges. No snapshot of LevelDB may exist meanwhile, because no later compaction
 * frees what it has held (findings/leveldb-compact-range-under-a-snapshot.sh).
 */
import type { ByteReader, ByteWriter } from "../base/binary.ts";
import type { Database } from "../platform/disk.ts";
import { revisionKey } from "./revision-list.ts";

/** When a range has revisions of this many bytes, the next revision begins a new range. */
const RANGE_BYTES = 16 << 20;
/** About how many bytes one compaction rewrites. That takes a few tenths of a second. */
const SLICE_BYTES = 32 << 20;
/** Nothing is rewritten while LevelDB takes at most this multiple of the records' bytes, plus `TOLERATED_BYTES`. */
const TOLERATED_RATIO = 1.5;
const TOLERATED_BYTES = 20 << 20;
/** Replaces `TOLERATED_BYTES` when a single range is checked: half of a LevelDB table. */
const RANGE_TOLERATED_BYTES = 1 << 20;

/** Whether a database is so much larger than its records (space amplification) that `SpaceTracker.reclaim` should scan it. */
export function isWasteful(diskBytes: number, recordBytes: number): boolean {
  return diskBytes > TOLERATED_RATIO * recordBytes + TOLERATED_BYTES;
}

export class SpaceTracker {
  /** The first revision of each range, ascending. */
  readonly #from: number[] = [0];
  /** For each range, the bytes of its live revisions. */
  readonly #bytes: number[] = [0];

  /** Reads what `write` has written. */
  static read(reader: ByteReader): SpaceTracker {
    const space = new SpaceTracker();
    for (let i = 0, count = reader.u32(); i < count; i++) {
      [space.#from[i], space.#bytes[i]] = [reader.counter(), reader.integer()];
    }
    return space;
  }

  /** For an index checkpoint. */
  write(writer: ByteWriter): void {
    writer.u32(this.#from.length);
    for (const [i, from] of this.#from.entries()) {
      writer.counter(from);
      writer.integer(this.#bytes[i]!);
    }
  }

  /** Counts a new revision. Revisions must come in ascending order. */
  add(main: number, bytes: number): void {
    const last = this.#from.length - 1;
    if (this.#bytes[last]! < RANGE_BYTES || main === this.#from[last]) this.#bytes[last]! += bytes;
    else {
      this.#from.push(main);
      this.#bytes.push(bytes);
    }
  }

  drop(main: number, bytes: number): void {
    let low = 0;
    let high = this.#from.length;
    while (high - low > 1) {
      const middle = (low + high) >>> 1;
      if (this.#from[middle]! <= main) low = middle;
      else high = middle;
    }
    this.#bytes[low]! -= bytes;
  }

  /**
   * Rewrites the wasteful ranges below revision `end`, slice by slice. Stops and returns false as soon as `shouldContinue`
   * returns false. One call at a time.
   */
  async reclaim(database: Database, end: number, shouldContinue: () => boolean): Promise<boolean> {
    // `storedBytes` counts only tables.
    await flushMemtable(database);
    for (let i = 0; i < this.#from.length; i++) {
      const to = Math.min(end, this.#from[i + 1] ?? end);
      for (let from = this.#from[i]!; from < to;) {
        const stored = await storedIn(database, from, to);
        if (stored <= TOLERATED_RATIO * this.#bytes[i]! + RANGE_TOLERATED_BYTES) break;
        const next = stored <= SLICE_BYTES ? to : await sliceEnd(database, from, to);
        if (!shouldContinue()) return false;
        await database.compact(revisionKey(from, 0), revisionKey(next, 0));
        from = next;
      }
    }
    this.#mergeRanges();
    return true;
  }

  /** Merges neighbouring ranges that hold little, so that the number of ranges does not grow without bound. */
  #mergeRanges(): void {
    let kept = 0;
    for (let i = 1; i < this.#from.length; i++) {
      if (this.#bytes[kept]! + this.#bytes[i]! <= RANGE_BYTES) {
        this.#bytes[kept]! += this.#bytes[i]!;
        continue;
      }
      kept += 1;
      this.#from[kept] = this.#from[i]!;
      this.#bytes[kept] = this.#bytes[i]!;
    }
    this.#from.length = kept + 1;
    this.#bytes.length = kept + 1;
  }
}

/** Compacting an empty range makes LevelDB flush its memtable, and delete the tables that nothing uses any more. */
export function flushMemtable(database: Database): Promise<void> {
  return database.compact(revisionKey(0, 0), revisionKey(0, 0));
}

function storedIn(database: Database, from: number, to: number): Promise<number> {
  return database.storedBytes(revisionKey(from, 0), revisionKey(to, 0));
}

/** The end of a slice that begins at revision `from` and has about `SLICE_BYTES` on disk. */
async function sliceEnd(database: Database, from: number, to: number): Promise<number> {
  let low = from + 1;
  let high = to;
  while (low < high) {
    const middle = low + Math.floor((high - low) / 2);
    if ((await storedIn(database, from, middle)) < SLICE_BYTES) low = middle + 1;
    else high = middle;
  }
  return low;
}
