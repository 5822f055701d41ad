/**
 * Protobuf's wire format. A message is written from its end to its beginning. So a nested message is already complete
 * when its length must be written.
 *
 * Ids are exact, as bigints. Other integers are numbers. Integers above 2^53 - 1 are read as 2^53 - 1, which no
 * counter of a store reaches.
 */
import { copyBytes, decodeUtf8, encodeUtf8 } from "../../base/bytes.ts";

/** Wire types. Groups (3 and 4) were deprecated before etcd existed. */
export const VARINT = 0;
export const FIXED_64 = 1;
export const LENGTH = 2;
export const FIXED_32 = 5;

/** A field's number and wire type, in one integer. */
export const tagOf = (number: number, wire: number): number => number * 8 + wire;

const TWO_32 = 0x1_0000_0000;
/** The upper 32 bits of 2^53 - 1. */
const HIGH_MAX = 0x1f_ffff;
const id = new DataView(new ArrayBuffer(8));

/** Nested transactions are the deepest messages: up to 256 of them (`TXN_DEPTH_MAX`), with two messages each. */
const DEPTH_MAX = 520;

const SCRATCH_BYTES = 64 << 10;
/** Messages share this buffer: each is written and copied without a pause. Longer ones get an array of their own. */
const scratch = new Uint8Array(SCRATCH_BYTES);

export class ProtobufWriter {
  #bytes = scratch;
  /** The next byte is written before this index. */
  #at = SCRATCH_BYTES;

  get length(): number {
    return this.#bytes.length - this.#at;
  }

  /** A copy of the bytes written since `this.length` was `length`. */
  since(length: number): Uint8Array {
    return this.#bytes.slice(this.#at, this.#bytes.length - length);
  }

  byte(value: number): void {
    this.#room(1);
    this.#bytes[--this.#at] = value;
  }

  /** As int64: negative integers take ten bytes. */
  varint(value: number): void {
    if (value < 0x80 && value >= 0) {
      this.byte(value);
    } else if (value < 0x4000 && value >= 0) {
      this.#room(2);
      this.#bytes[--this.#at] = value >>> 7;
      this.#bytes[--this.#at] = (value & 0x7f) | 0x80;
    } else {
      this.#halves(Math.floor(value / TWO_32) >>> 0, value >>> 0);
    }
  }

  id(value: bigint): void {
    id.setBigInt64(0, value);
    this.#halves(id.getUint32(0), id.getUint32(4));
  }

  /** Writes the bytes without their length. */
  raw(value: Uint8Array): void {
    const { length } = value;
    this.#room(length);
    this.#at -= length;
    if (length > 32) this.#bytes.set(value, this.#at);
    else for (let i = 0; i < length; i++) this.#bytes[this.#at + i] = value[i]!;
  }

  bytes(value: Uint8Array): void {
    this.raw(value);
    this.varint(value.length);
  }

  text(value: string): void {
    this.bytes(encodeUtf8(value));
  }

  /** The message in an array of its own, after `front` free bytes. */
  finish(front: number = 0): Uint8Array {
    this.#room(front);
    this.#at -= front;
    const bytes = this.#bytes;
    return bytes === scratch ? copyBytes(bytes, this.#at, SCRATCH_BYTES) : bytes.subarray(this.#at);
  }

  #halves(high: number, low: number): void {
    const size = Math.ceil((high > 0 ? 64 - Math.clz32(high) : 32 - Math.clz32(low)) / 7);
    this.#room(size);
    this.#at -= size;
    const bytes = this.#bytes;
    let at = this.#at;
    for (let left = size; left > 1; left--) {
      bytes[at++] = (low & 0x7f) | 0x80;
      low = (low >>> 7) | ((high & 0x7f) << 25);
      high >>>= 7;
    }
    bytes[at] = low;
  }

  #room(size: number): void {
    if (size <= this.#at) return;
    const { length } = this;
    const larger = new Uint8Array(Math.max(2 * this.#bytes.length, length + size + SCRATCH_BYTES));
    const at = larger.length - length;
    larger.set(this.#bytes.subarray(this.#at), at);
    this.#bytes = larger;
    this.#at = at;
  }
}

/** Throws `RangeError` if the message is malformed. Returned bytes are views of the message. */
export class ProtobufReader {
  readonly #bytes: Uint8Array;
  #at = 0;
  #end: number;
  #depth = 0;
  #high = 0;
  #low = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
    this.#end = bytes.length;
  }

  /** A second reader of the remaining bytes. */
  again(): ProtobufReader {
    return new ProtobufReader(this.#bytes.subarray(this.#at, this.#end));
  }

  get isAtEnd(): boolean {
    return this.#at >= this.#end;
  }

  tag(): number {
    this.#varint();
    if (this.#high !== 0 || this.#low < 8) throw new RangeError("not a field");
    return this.#low;
  }

  /** An int64. */
  integer(): number {
    this.#varint();
    const high = this.#high | 0;
    if (high > HIGH_MAX) return Number.MAX_SAFE_INTEGER;
    return high < ~HIGH_MAX ? Number.MIN_SAFE_INTEGER : Math.max(Number.MIN_SAFE_INTEGER, high * TWO_32 + this.#low);
  }

  /** An int32, or an enum. */
  int32(): number {
    this.#varint();
    return this.#low | 0;
  }

  /** A uint64. */
  count(): number {
    this.#varint();
    return this.#high > HIGH_MAX ? Number.MAX_SAFE_INTEGER : this.#high * TWO_32 + this.#low;
  }

  boolean(): boolean {
    this.#varint();
    return (this.#low | this.#high) !== 0;
  }

  unsignedId(): bigint {
    this.#id();
    return id.getBigUint64(0);
  }

  signedId(): bigint {
    this.#id();
    return id.getBigInt64(0);
  }

  bytes(): Uint8Array {
    const end = this.#lengthEnd();
    const view = this.#bytes.subarray(this.#at, end);
    this.#at = end;
    return view;
  }

  text(): string {
    return decodeUtf8(this.bytes());
  }

  /** Reads a nested message. `read` cannot go beyond its end. */
  within<T>(read: () => T): T {
    const outer = this.#end;
    this.#end = this.#lengthEnd();
    this.#depth += 1;
    if (this.#depth > DEPTH_MAX) throw new RangeError("nested too deeply");
    const value = read();
    this.#depth -= 1;
    this.#end = outer;
    return value;
  }

  /** Skips an unknown field. */
  skip(tag: number): void {
    switch (tag & 7) {
      case VARINT:
        this.#varint();
        return;
      case FIXED_64:
        this.#take(8);
        return;
      case LENGTH:
        this.#at = this.#lengthEnd();
        return;
      case FIXED_32:
        this.#take(4);
        return;
      default:
        throw new RangeError(`unknown wire type: ${tag & 7}`);
    }
  }

  #id(): void {
    this.#varint();
    id.setUint32(0, this.#high);
    id.setUint32(4, this.#low);
  }

  #lengthEnd(): number {
    this.#varint();
    if (this.#high !== 0 || this.#low > this.#end - this.#at) throw truncated();
    return this.#at + this.#low;
  }

  #take(size: number): void {
    if (size > this.#end - this.#at) throw truncated();
    this.#at += size;
  }

  #varint(): void {
    const bytes = this.#bytes;
    let byte = this.#next(bytes);
    this.#high = 0;
    if (byte < 0x80) {
      this.#low = byte;
      return;
    }
    let low = byte & 0x7f;
    let high = 0;
    for (let shift = 7; shift < 70; shift += 7) {
      byte = this.#next(bytes);
      const seven = byte & 0x7f;
      if (shift < 28) low |= seven << shift;
      else if (shift > 28) high |= seven << (shift - 32);
      else {
        low |= seven << 28;
        high = seven >>> 4;
      }
      if (byte >= 0x80) continue;
      this.#low = low >>> 0;
      this.#high = high >>> 0;
      return;
    }
    throw new RangeError("a number of more than ten bytes");
  }

  #next(bytes: Uint8Array): number {
    if (this.#at >= this.#end) throw truncated();
    return bytes[this.#at++]!;
  }
}

function truncated(): RangeError {
  return new RangeError("the message ends too early");
}
