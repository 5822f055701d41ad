/**
 * A list of revisions and their records, in ascending order. A revision is written only once, so a few arrays can hold
 * the list. They are cheaper than a `Map`, because most records are never looked up here.
 */
import { fail } from "../base/assert.ts";
import { put32, toByteString, writeCounter } from "../base/bytes.ts";
import { Column } from "../base/column.ts";
import { LargeRecord, type RevisionRecord } from "../base/large-record.ts";
import { REVISION_KEY_BYTES, REVISION_SPACE } from "./keyspace-checksum.ts";

/**
 * From this sub revision on, the list keeps a record's buffer and its place there, not the `Uint8Array`. That object takes
 * more memory than a tombstone, and one write may delete all keys.
 */
const LARGE_WRITE = 1_024;

export class RevisionList {
  readonly #mains: number[] = [];
  readonly #records: (RevisionRecord | ArrayBufferLike)[] = [];
  /** This column and those below are 0 for most revisions, and then take no memory. */
  readonly #subs = new Column();
  /** Where a record is in its buffer. The length is 0 if `#records` has the record itself. */
  readonly #offsets = new Column();
  readonly #lengths = new Column();
  #hasLarge = false;
  /** The length of all records. A pass over them would block the event loop after a large delete. */
  bytes: number = 0;

  get length(): number {
    return this.#records.length;
  }

  get largeRecords(): LargeRecord[] {
    return this.#hasLarge ? this.#records.filter((record) => record instanceof LargeRecord) : [];
  }

  /** Adds a revision, which must be higher than all others. */
  push(main: number, sub: number, record: RevisionRecord): void {
    const last = this.#mains.length - 1;
    if (last >= 0 && (main < this.#mains[last]! || (main === this.#mains[last] && sub <= this.#subs.get(last)))) {
      fail("state", `revision ${main}.${sub} after ${this.#mains[last]}.${this.#subs.get(last)}`);
    }
    this.#mains.push(main);
    this.bytes += record.length;
    this.#hasLarge ||= record instanceof LargeRecord;
    this.#subs.set(last + 1, sub);
    const isPlace = sub >= LARGE_WRITE && record instanceof Uint8Array && record.length > 0;
    this.#records.push(isPlace ? record.buffer : record);
    this.#offsets.set(last + 1, isPlace ? record.byteOffset : 0);
    this.#lengths.set(last + 1, isPlace ? record.length : 0);
  }

  /** Adds all revisions of `block`, which must be higher than those in this list. */
  append(block: RevisionList): void {
    for (let i = 0; i < block.length; i++) this.push(block.#mains[i]!, block.#subs.get(i), block.recordAt(i));
  }

  /** The position of a revision in this list. -1 if it is not in the list. */
  find(main: number, sub: number): number {
    const mains = this.#mains;
    let high = mains.length;
    if (high === 0 || main < mains[0]! || main > mains[high - 1]!) return -1;
    // Most main revisions have a single change, so this guess is often right.
    const guess = main - mains[0]!;
    if (mains[guess] === main && this.#subs.get(guess) === sub) return guess;
    let low = 0;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const at = mains[middle]!;
      if (at < main || (at === main && this.#subs.get(middle) < sub)) low = middle + 1;
      else high = middle;
    }
    return mains[low] === main && this.#subs.get(low) === sub ? low : -1;
  }

  recordAt(position: number): RevisionRecord {
    const record = this.#records[position];
    const length = this.#lengths.get(position);
    if (length === 0) return record as RevisionRecord;
    return new Uint8Array(record as ArrayBufferLike, this.#offsets.get(position), length);
  }

  replace(position: number, record: Uint8Array): void {
    this.bytes += record.length - this.recordAt(position).length;
    this.#records[position] = record;
    this.#lengths.set(position, 0);
  }

  mainAt(position: number): number {
    return this.#mains[position]!;
  }

  subAt(position: number): number {
    return this.#subs.get(position);
  }
}

/** The key of a revision's record: its key space (1 byte), main (8 bytes) and sub (4 bytes). */
export function revisionKey(main: number, sub: number): Uint8Array {
  const key = new Uint8Array(REVISION_KEY_BYTES);
  putRevisionKey(key, main, sub);
  return key;
}

/** Writes a revision's key into the first bytes of `key`. */
export function putRevisionKey(key: Uint8Array, main: number, sub: number): void {
  key[0] = REVISION_SPACE;
  writeCounter(key, 1, main);
  put32(key, 9, sub);
}

/** The key of a revision in a `Map`. It is a number whenever that is exact, because making a string is slow. */
export type RecordName = string | number;

const NAMED_SUBS = 1_024;

export function revisionName(main: number, sub: number): RecordName {
  if (sub === 0) return main;
  const name = -(main * NAMED_SUBS + sub);
  return sub < NAMED_SUBS && Number.isSafeInteger(name) ? name : toByteString(revisionKey(main, sub));
}
