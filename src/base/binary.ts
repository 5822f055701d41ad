/**
 * Binary encoding and decoding, written by hand because generic codecs are too slow here. Integers are big endian, and
 * lengths take 4 bytes. Malformed input throws a `RangeError`.
 */
import { decodeUtf8, EMPTY, encodeUtf8, get32, put32 } from "./bytes.ts";
import { type LeaseId, leaseId, type MemberId, memberId } from "./ids.ts";
import type { Slab } from "./slab.ts";

/** Scratch space for all 64-bit conversions. Creating a `DataView` for each would cost more than writing the number. */
const id = new DataView(new ArrayBuffer(8));

/** Avoids a `DataView` for each record. */
export function getInt64(bytes: Uint8Array, at: number): bigint {
  id.setUint32(0, get32(bytes, at));
  id.setUint32(4, get32(bytes, at + 4));
  return id.getBigInt64(0);
}

export function putInt64(bytes: Uint8Array, at: number, value: bigint): void {
  id.setBigInt64(0, value);
  put32(bytes, at, id.getInt32(0));
  put32(bytes, at + 4, id.getInt32(4));
}

/** Runs `write` twice. The first pass only counts bytes, so that the array is allocated once, with the exact size. */
export function encode<T>(write: (writer: ByteWriter, value: T) => void, value: T, slab?: Slab): Uint8Array {
  const counter = new Counter();
  write(counter, value);
  const bytes = slab === undefined ? new Uint8Array(counter.size) : slab.allocate(counter.size);
  const writer = new ByteWriter(bytes);
  write(writer, value);
  return writer.finish();
}

/** The value must not change before `write` is called. */
export interface PendingBytes {
  readonly length: number;
  write(writer: ByteWriter): void;
}

export function measure<T>(write: (writer: ByteWriter, value: T) => void, value: T): PendingBytes {
  const counter = new Counter();
  write(counter, value);
  return { length: counter.size, write: (writer) => write(writer, value) };
}

export class ByteWriter {
  readonly #bytes: Uint8Array;
  #at = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  u8(value: number): void {
    this.#bytes[this.#at++] = value;
  }

  flag(value: boolean): void {
    this.u8(value ? 1 : 0);
  }

  u16(value: number): void {
    this.#bytes[this.#at++] = value >>> 8;
    this.#bytes[this.#at++] = value;
  }

  u32(value: number): void {
    put32(this.#bytes, this.#at, value);
    this.#at += 4;
  }

  u64(value: bigint): void {
    id.setBigUint64(0, value);
    this.u32(id.getUint32(0));
    this.u32(id.getUint32(4));
  }

  i64(value: bigint): void {
    putInt64(this.#bytes, this.#at, value);
    this.#at += 8;
  }

  counter(value: number): void {
    if (!Number.isSafeInteger(value) || value < 0) throw new RangeError(`not a counter: ${value}`);
    this.u32(Math.floor(value / 0x1_0000_0000));
    this.u32(value);
  }

  /** A signed `counter`, because a caller may request a negative revision. */
  integer(value: number): void {
    if (!Number.isSafeInteger(value)) throw new RangeError(`not an integer: ${value}`);
    this.u32(Math.floor(value / 0x1_0000_0000));
    this.u32(value);
  }

  /** One byte: the value's index in the list. */
  choice<T>(choices: readonly T[], value: T): void {
    const at = choices.indexOf(value);
    if (at < 0) throw new RangeError(`not a choice: ${String(value)}`);
    this.u8(at);
  }

  bytes(value: Uint8Array): void {
    this.u32(value.length);
    this.#bytes.set(value, this.#at);
    this.#at += value.length;
  }

  text(value: string): void {
    this.bytes(encodeUtf8(value));
  }

  texts(values: readonly string[]): void {
    this.u32(values.length);
    for (const value of values) this.text(value);
  }

  finish(): Uint8Array {
    if (this.#at !== this.#bytes.length) throw new RangeError(`wrote ${this.#at} of ${this.#bytes.length} bytes`);
    return this.#bytes;
  }
}

class Counter extends ByteWriter {
  size = 0;

  constructor() {
    super(EMPTY);
  }

  override u8(): void {
    this.size += 1;
  }

  override u16(): void {
    this.size += 2;
  }

  override u32(): void {
    this.size += 4;
  }

  override u64(): void {
    this.size += 8;
  }

  override i64(): void {
    this.size += 8;
  }

  override counter(): void {
    this.size += 8;
  }

  override bytes(value: Uint8Array): void {
    this.size += 4 + value.length;
  }
}

export class ByteReader {
  readonly #bytes: Uint8Array;
  #at: number;

  constructor(bytes: Uint8Array, start: number = 0) {
    this.#bytes = bytes;
    this.#at = start;
  }

  u8(): number {
    return this.#bytes[this.#take(1)]!;
  }

  flag(): boolean {
    const flag = this.u8();
    if (flag > 1) throw new RangeError(`unknown flags: ${flag}`);
    return flag === 1;
  }

  choice<T>(choices: readonly (T | undefined)[], what: string): T {
    const at = this.u8();
    const value = choices[at];
    if (value === undefined) throw new RangeError(`unknown ${what}: ${at}`);
    return value;
  }

  u16(): number {
    const at = this.#take(2);
    return (this.#bytes[at]! << 8) | this.#bytes[at + 1]!;
  }

  u32(): number {
    return get32(this.#bytes, this.#take(4));
  }

  /** `T` is the type of the counter: a term, an index or a revision. */
  counter<T extends number = number>(): T {
    const at = this.#take(8);
    const high = get32(this.#bytes, at);
    if (high > 0x1f_ffff) throw new RangeError("counter above 2^53 - 1");
    return (high * 0x1_0000_0000 + get32(this.#bytes, at + 4)) as T;
  }

  integer(): number {
    const at = this.#take(8);
    const value = (get32(this.#bytes, at) | 0) * 0x1_0000_0000 + get32(this.#bytes, at + 4);
    if (!Number.isSafeInteger(value)) throw new RangeError("integer beyond 2^53 - 1");
    return value;
  }

  u64(): bigint {
    this.#takeId();
    return id.getBigUint64(0);
  }

  lease(): LeaseId {
    this.#takeId();
    return leaseId(id.getBigInt64(0));
  }

  member(): MemberId {
    return memberId(this.u64());
  }

  /** Reads an item count. Rejects a count that the remaining bytes cannot hold, before memory is allocated for it. */
  count(itemBytes: number): number {
    const count = this.u32();
    const left = this.#bytes.length - this.#at;
    if (count * itemBytes > left) throw new RangeError(`${count} items in ${left} bytes`);
    return count;
  }

  /** Returns a view of the input. Copy it to retain it. */
  bytes(): Uint8Array {
    const length = this.u32();
    const at = this.#take(length);
    return this.#bytes.subarray(at, at + length);
  }

  text(): string {
    return decodeUtf8(this.bytes());
  }

  texts(): string[] {
    const texts: string[] = [];
    for (let left = this.count(4); left > 0; left--) texts.push(this.text());
    return texts;
  }

  end(): void {
    const left = this.#bytes.length - this.#at;
    if (left > 0) throw new RangeError(`${left} trailing bytes`);
  }

  #takeId(): void {
    id.setUint32(0, this.u32());
    id.setUint32(4, this.u32());
  }

  #take(size: number): number {
    const at = this.#at;
    const left = this.#bytes.length - at;
    if (size > left) throw new RangeError(`truncated: ${size} bytes expected, ${left} left`);
    this.#at = at + size;
    return at;
  }
}
