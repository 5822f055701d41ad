/**
 * A record with a large value, held in two parts: the head, and a value of 1 KiB or more (`LARGE_VALUE`). The value may
 * be a view of a log entry. Copying each large value would cost more than the rest of its put, mostly in garbage
 * collection.
 */
import { concatBytes } from "./bytes.ts";

export class LargeRecord {
  readonly head: Uint8Array;
  value: Uint8Array;
  /** The checksum of `value`. */
  readonly crc: number;
  /** The total length of both parts. */
  readonly length: number;

  constructor(head: Uint8Array, value: Uint8Array, crc: number) {
    this.head = head;
    this.value = value;
    this.crc = crc;
    this.length = head.length + value.length;
  }

  /** Returns a copy, like `slice` of an array. */
  slice(): LargeRecord {
    return new LargeRecord(this.head.slice(), this.value.slice(), this.crc);
  }
}

/** The record of a revision in memory. */
export type RevisionRecord = Uint8Array | LargeRecord;

export function bytesOf(record: RevisionRecord): Uint8Array {
  return record instanceof LargeRecord ? concatBytes([record.head, record.value]) : record;
}

/** Large values are copied if their buffers exceed their own size by more than this factor. */
const MAX_WASTE_FACTOR = 4;

/**
 * Copies the large values if they would pin much more memory than their own size. For example, if a hundred callers try
 * to change the same key at once, their values share one log entry, but only one of them becomes a record.
 */
export function releaseEntries(large: readonly LargeRecord[]): void {
  let used = 0;
  let kept = 0;
  for (const { length } of large) used += length;
  for (const { byteLength } of new Set(large.map(({ value }) => value.buffer))) kept += byteLength;
  if (kept > MAX_WASTE_FACTOR * used) for (const record of large) record.value = record.value.slice();
}
