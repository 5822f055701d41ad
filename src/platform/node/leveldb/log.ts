/**
 * Reads the records of a LevelDB database directly from its log file. Opening the database instead would first rewrite
 * all records as tables. The format is LevelDB's (doc/log_format.md): batches of records, split into fragments so that
 * none crosses a block boundary. Each fragment has a header. This file does not verify LevelDB's checksums, so the
 * caller must check the bytes against its own checksum.
 */
import { closeSync, openSync, readSync } from "node:fs";
import { EMPTY, get32 } from "../../../base/bytes.ts";
import type { DatabaseLog } from "../../disk.ts";

const BLOCK_BYTES = 32_768;
const FRAGMENT_HEADER_BYTES = 7;
/** Each batch begins with its sequence number and the count of its operations. */
const BATCH_HEADER_BYTES = 12;
const PUT = 1;
/** Enough bytes for the start of any record: its type, its key, and the lengths of key and value. */
const PEEK_BYTES = 64;
/** A scan reads this many bytes at a time, because they may contain many short records. */
const PAGE_BYTES = 16 << 10;
/** About how many records one call of `indexMore` indexes. That takes a few milliseconds. */
const STEP_RECORDS = 1_000;

export class LevelDbLog implements DatabaseLog {
  readonly bytes: number;
  readonly #file: string;
  #fd: number | undefined;
  #firstKey: Uint8Array = EMPTY;
  /** For each record, in key order: the file offset of its value, and the value's length. */
  #positions = new Uint32Array(64);
  #count = 0;
  /** The offset of the first batch that is not in `#positions` yet. */
  #next = FRAGMENT_HEADER_BYTES;

  constructor(file: string, bytes: number) {
    this.bytes = bytes;
    this.#file = file;
  }

  getSync(key: Uint8Array, from: number, length: number): Uint8Array | undefined {
    let mayFind = true;
    while (mayFind && this.#indexOf(key) >= this.#count) mayFind = this.indexMore();
    const index = this.#indexOf(key);
    if (index >= this.#count || from + length > this.#positions[2 * index + 1]!) return undefined;
    const bytes = this.#read(skip(this.#positions[2 * index]!, from), length);
    return bytes.length === length ? bytes : undefined;
  }

  closeFile(): void {
    if (this.#fd !== undefined) closeSync(this.#fd);
    this.#fd = undefined;
  }

  /** Indexes the next records, so that a later read need not scan for them. Returns false at the end of the log. */
  indexMore(): boolean {
    let page: Uint8Array = EMPTY;
    let pageAt = 0;
    const peek = (at: number, length: number): Uint8Array => {
      if (at < pageAt || at + length + FRAGMENT_HEADER_BYTES > pageAt + page.length) {
        page = this.#readRaw(at, PAGE_BYTES);
        pageAt = at;
      }
      return withoutHeaders(page.subarray(at - pageAt), at, length);
    };
    for (const end = this.#count + STEP_RECORDS; this.#count < end;) {
      const before = this.#count;
      const header = peek(this.#next, BATCH_HEADER_BYTES);
      if (header.length < BATCH_HEADER_BYTES) return false;
      let left = header[8]! + (header[9]! << 8) + (header[10]! << 16) + header[11]! * 2 ** 24;
      if (left === 0) return false;
      let last = skip(this.#next, BATCH_HEADER_BYTES - 1);
      for (; left > 0; left--) {
        const start = skip(last, 1);
        const length = this.#add(peek(start, PEEK_BYTES), start);
        if (length === undefined) {
          // The end of this batch is not written yet.
          this.#count = before;
          return false;
        }
        last = skip(start, length - 1);
      }
      this.#next = nextBatch(last);
    }
    return true;
  }

  /** Records the position of a record's value. Returns the length of the record, or `undefined` if it is incomplete. */
  #add(record: Uint8Array, start: number): number | undefined {
    const keyLength = varintAt(record, 1);
    const valueLength = keyLength && varintAt(record, keyLength.end + keyLength.value);
    if (record[0] !== PUT || valueLength === undefined) return undefined;
    const key = record.subarray(keyLength!.end, keyLength!.end + keyLength!.value);
    if (this.#count === 0) this.#firstKey = key.slice();
    if (this.#indexOf(key) !== this.#count) return undefined;
    if (2 * this.#count === this.#positions.length) {
      const more = new Uint32Array(2 * this.#positions.length);
      more.set(this.#positions);
      this.#positions = more;
    }
    this.#positions[2 * this.#count] = skip(start, valueLength.end);
    this.#positions[2 * this.#count + 1] = valueLength.value;
    this.#count += 1;
    return valueLength.end + valueLength.value;
  }

  /** Keys are consecutive numbers, so a record's index is its distance from the first key. */
  #indexOf(key: Uint8Array): number {
    const { length } = this.#firstKey;
    if (key.length !== length) return Infinity;
    return (get32(key, length - 4) - get32(this.#firstKey, length - 4)) >>> 0;
  }

  /** Up to `length` bytes of a batch, without the fragment headers in between. Fewer if the file ends. */
  #read(at: number, length: number): Uint8Array {
    if (length === 0) return EMPTY;
    return withoutHeaders(this.#readRaw(at, skip(at, length - 1) + 1 - at), at, length);
  }

  #readRaw(at: number, length: number): Uint8Array {
    this.#fd ??= openSync(this.#file, "r");
    const raw = new Uint8Array(length);
    let size = 0;
    for (let count = -1; count !== 0 && size < length; size += count) {
      count = readSync(this.#fd, raw, size, length - size, at + size);
    }
    return raw.subarray(0, size);
  }
}

/** The position `count` bytes later, skipping the fragment headers in between. Neither position is within a header. */
function skip(at: number, count: number): number {
  for (;;) {
    const space = BLOCK_BYTES - (at % BLOCK_BYTES);
    if (count < space) return at + count;
    count -= space;
    at += space + FRAGMENT_HEADER_BYTES;
  }
}

/** The offset of the next batch, if the last byte of the previous one is at `last`. */
function nextBatch(last: number): number {
  const end = last + 1;
  const space = BLOCK_BYTES - (end % BLOCK_BYTES);
  // LevelDB pads the end of a block if no header fits. If only a header fits, it writes an empty fragment.
  const header = space < FRAGMENT_HEADER_BYTES ? end + space : end;
  return skip(header + FRAGMENT_HEADER_BYTES - 1, 1);
}

/** Up to `length` bytes of a batch from `raw`, which was read at file offset `at`. */
function withoutHeaders(raw: Uint8Array, at: number, length: number): Uint8Array {
  const firstSpace = BLOCK_BYTES - (at % BLOCK_BYTES);
  if (Math.min(raw.length, length) <= firstSpace) return raw.subarray(0, length);
  const bytes = new Uint8Array(length);
  let filled = 0;
  for (let from = 0, space = firstSpace; from < raw.length && filled < length;) {
    const part = raw.subarray(from, Math.min(from + space, from + length - filled));
    bytes.set(part, filled);
    filled += part.length;
    from += space + FRAGMENT_HEADER_BYTES;
    space = BLOCK_BYTES - FRAGMENT_HEADER_BYTES;
  }
  return bytes.subarray(0, filled);
}

/** A varint, as LevelDB encodes lengths: 7 bits per byte, the lowest first. */
function varintAt(bytes: Uint8Array, at: number): { readonly value: number; readonly end: number } | undefined {
  let value = 0;
  for (let place = 0; place < 5; place++) {
    const byte = bytes[at + place];
    if (byte === undefined) return undefined;
    value += (byte & 0x7f) * 2 ** (7 * place);
    if (byte < 0x80) return { value, end: at + place + 1 };
  }
  return undefined;
}
