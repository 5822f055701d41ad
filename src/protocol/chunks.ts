/**
 * Chunks: key-values in a row, encoded as on the wire. The store writes them, each channel passes them on, and the client
 * decodes them once. So no key-value of a long result is an object before the application gets it
 * (docs/internals/design/memory.md#large-reads).
 */
import { detachBuffer, put32, SHORT_COPY, viewOf } from "../base/bytes.ts";
import { NO_LEASE } from "../base/ids.ts";
import { TOKEN } from "./msgpack.ts";

/** Only a chunk with one large key-value is longer. */
const CHUNK_BYTES = 64 << 10;
/** Decoding this many key-values takes a few milliseconds. */
export const CHUNK_KEYS = 1_024;
/** Most results are short, so their first chunk begins with this size. */
const FIRST_BYTES = 1 << 10;
/** A channel writes its header before the key-values, so that it need not copy them. */
export const CHUNK_HEADROOM = 13;
/** The maximum encoded size of a key-value, excluding its key and value. */
export const KEY_VALUE_BYTES_MAX = 55;

export class Chunk {
  /** The headroom, the key-values up to `end`, and unused bytes. */
  bytes: Uint8Array<ArrayBuffer>;
  end: number = CHUNK_HEADROOM;
  count: number = 0;

  constructor(capacity: number) {
    this.bytes = new Uint8Array(capacity);
  }

  get size(): number {
    return this.end - CHUNK_HEADROOM;
  }

  /** Throws `TypeError` if the chunk was freed or transferred. */
  get keyValues(): Uint8Array<ArrayBuffer> {
    return new Uint8Array(this.bytes.buffer, CHUNK_HEADROOM, this.size);
  }

  resize(capacity: number): void {
    this.bytes = new Uint8Array(this.bytes.buffer.transfer(capacity));
  }

  /** A chunk that is never freed is only garbage. */
  free(): void {
    detachBuffer(this.bytes);
  }
}

/** A key-value without its value and its lease. The key is a part of `bytes`. */
export interface KeyValueHead {
  readonly bytes: Uint8Array;
  readonly keyAt: number;
  readonly keyLength: number;
  readonly create: number;
  readonly main: number;
  readonly version: number;
}

export class ChunkWriter {
  /** The chunks before `chunk`. The caller may remove them. */
  readonly full: Chunk[] = [];
  /** The chunk of the last key-value. Its `bytes` may be replaced by each later one. */
  chunk: Chunk | undefined;

  /** Returns the place of the value in `chunk`, which the caller must fill. */
  add(head: KeyValueHead, valueLength: number, lease: bigint): number {
    const { bytes: from, keyAt, keyLength } = head;
    const chunk = this.#reserve(KEY_VALUE_BYTES_MAX + keyLength + valueLength);
    const to = chunk.bytes;
    const isLeased = lease !== NO_LEASE;
    to[chunk.end] = TOKEN.array | (isLeased ? 6 : 5);
    let at = writeSized(to, chunk.end + 1, TOKEN.bytes, keyLength);
    if (keyLength > SHORT_COPY) to.set(from.subarray(keyAt, keyAt + keyLength), at);
    else for (let i = 0; i < keyLength; i++) to[at + i] = from[keyAt + i]!;
    at = writeCounter(to, at + keyLength, head.create);
    at = writeCounter(to, at, head.main);
    at = writeCounter(to, at, head.version);
    at = writeSized(to, at, TOKEN.bytes, valueLength);
    chunk.end = at + valueLength;
    if (isLeased) {
      to[chunk.end] = TOKEN.int64;
      viewOf(to).setBigInt64(chunk.end + 1, lease);
      chunk.end += 9;
    }
    return at;
  }

  /** Ends the last chunk, and returns `full`. */
  finish(): Chunk[] {
    const { chunk } = this;
    if (chunk === undefined) return this.full;
    // A result that waits counts with its size, so it must not hold much more memory than that.
    if (chunk.bytes.length - chunk.end > Math.max(FIRST_BYTES, chunk.end / 4)) chunk.resize(chunk.end);
    this.full.push(chunk);
    this.chunk = undefined;
    return this.full;
  }

  #reserve(maxBytes: number): Chunk {
    let { chunk } = this;
    if (chunk === undefined || chunk.end + maxBytes > CHUNK_BYTES || chunk.count === CHUNK_KEYS) {
      const capacity = Math.max(CHUNK_HEADROOM + maxBytes, chunk === undefined ? FIRST_BYTES : CHUNK_BYTES);
      this.finish();
      chunk = this.chunk = new Chunk(capacity);
    } else if (chunk.end + maxBytes > chunk.bytes.length)
      chunk.resize(Math.min(CHUNK_BYTES, 8 * (chunk.end + maxBytes)));
    chunk.count += 1;
    return chunk;
  }
}

/** Writes a number in 1, 2 or 4 bytes. `token` stands for 1 byte, and the next two tokens for 2 and 4. Returns its end. */
export function writeSized(to: Uint8Array, at: number, token: number, n: number): number {
  if (n < 0x100) {
    to[at] = token;
    to[at + 1] = n;
    return at + 2;
  }
  if (n < 0x1_0000) {
    to[at] = token + 1;
    to[at + 1] = n >>> 8;
    to[at + 2] = n;
    return at + 3;
  }
  to[at] = token + 2;
  put32(to, at + 1, n);
  return at + 5;
}

export function writeCounter(to: Uint8Array, at: number, n: number): number {
  if (n < 0x80) {
    to[at] = n;
    return at + 1;
  }
  if (n <= 0xffff_ffff) return writeSized(to, at, TOKEN.uint, n);
  to[at] = TOKEN.double;
  viewOf(to).setFloat64(at + 1, n);
  return at + 9;
}

/** Finds the fields of each key-value in a chunk, without allocating. It validates nothing. */
export class ChunkCursor {
  readonly bytes: Uint8Array;
  /** The key-value spans `start` to `end`. */
  start: number = 0;
  end: number = 0;
  keyAt: number = 0;
  keyLength: number = 0;
  create: number = 0;
  main: number = 0;
  version: number = 0;
  valueAt: number = 0;
  valueLength: number = 0;

  constructor(keyValues: Uint8Array) {
    this.bytes = keyValues;
  }

  get lease(): bigint {
    const at = this.valueAt + this.valueLength;
    return at === this.end ? NO_LEASE : viewOf(this.bytes).getBigInt64(at + 1);
  }

  next(): boolean {
    if (!(this.end < this.bytes.length)) return false;
    this.start = this.end++;
    this.keyLength = this.#number();
    this.keyAt = this.end;
    this.end += this.keyLength;
    this.create = this.#number();
    this.main = this.#number();
    this.version = this.#number();
    this.valueLength = this.#number();
    this.valueAt = this.end;
    this.end += this.valueLength + (this.bytes[this.start] === (TOKEN.array | 6) ? 9 : 0);
    return true;
  }

  #number(): number {
    const { bytes } = this;
    const token = bytes[this.end++]!;
    if (token < 0x80) return token;
    if (token === TOKEN.double) return viewOf(bytes).getFloat64((this.end += 8) - 8);
    let n = 0;
    // The two low bits of `TOKEN.bytes` and of `TOKEN.uint` are 0.
    for (let left = 1 << (token & 3); left > 0; left--) n = 256 * n + bytes[this.end++]!;
    return n;
  }
}
