/**
 * Adapts the reader and the writer of protobufjs to quorate's types.
 *
 * Ids are exact, as bigints. Other integers are numbers. Integers above 2^53 - 1 are read as 2^53 - 1, which no
 * counter of a store reaches.
 *
 * The application may use the same protobufjs, and change its global settings. So use no method that depends on one.
 */
import protobuf from "protobufjs/minimal.js";
import { copyBytes, decodeUtf8, encodeUtf8 } from "../../base/bytes.ts";

/** Wire types. */
export const VARINT = 0;
export const LENGTH = 2;
const GROUP = 3;

/** A field's number and wire type, in one integer. */
export const tagOf = (number: number, wire: number): number => number * 8 + wire;

const TWO_32 = 0x1_0000_0000;
/** The 64-bit integer that is being read or written. */
const eight = new DataView(new ArrayBuffer(8));
const VARINT_BYTES_MAX = 10;

/** Nested transactions are the deepest messages: up to 256 of them (`TXN_DEPTH_MAX`), with two messages each. */
const DEPTH_MAX = 520;
/** Beyond this depth, a length always takes five bytes. So the writer need not move a message to make room for its length. */
const MOVED_DEPTH_MAX = 8;
const PADDED_ZERO = Uint8Array.of(0x80, 0x80, 0x80, 0x80, 0);
/** A writer whose buffer has at most this size is used again. */
const REUSED_BYTES_MAX = 64 << 10;

export class ProtobufWriter extends protobuf.Writer {
  static #idle: ProtobufWriter | undefined;
  #depth = 0;

  /** The inherited allocator, and its pool, belong to the application too. */
  static override alloc(size: number): Uint8Array {
    return new Uint8Array(size);
  }

  /** Returns what `write` writes, after `front` bytes that the caller may overwrite. */
  static encode<T>(layout: { write(to: ProtobufWriter, value: T): void }, value: T, front: number = 0): Uint8Array {
    const writer = ProtobufWriter.#idle ?? new ProtobufWriter();
    ProtobufWriter.#idle = undefined;
    for (let i = 0; i < front; i++) writer.uint32(0);
    layout.write(writer, value);
    if (writer.buf.length > REUSED_BYTES_MAX) return writer.finish(true);
    const bytes = copyBytes(writer.buf, 0, writer.pos);
    writer.reset();
    ProtobufWriter.#idle = writer;
    return bytes;
  }

  /** For a large value, protobufjs allocates the exact size. The next field would then copy the value once more. */
  override bytes(value: Uint8Array): this {
    const end = this.pos + value.length;
    if (end > this.buf.length && end > REUSED_BYTES_MAX) {
      const written = this.finish(true);
      this.buf = new Uint8Array(Math.max(2 * this.buf.length, end + REUSED_BYTES_MAX));
      this.buf.set(written);
    }
    super.bytes(value);
    return this;
  }

  id(value: bigint): void {
    eight.setBigInt64(0, value);
    this.int64({ high: eight.getInt32(0), low: eight.getInt32(4), unsigned: false });
  }

  text(value: string): void {
    this.bytes(encodeUtf8(value));
  }

  /** Writes a message with its length. */
  nested<T>(layout: { write(to: ProtobufWriter, value: T): void }, value: T): void {
    this.#depth += 1;
    if (this.#depth <= MOVED_DEPTH_MAX) {
      this.fork();
      layout.write(this, value);
      this.ldelim();
    } else {
      const start = this.pos;
      this.raw(PADDED_ZERO);
      layout.write(this, value);
      const length = this.pos - start - PADDED_ZERO.length;
      for (let i = 0; i < PADDED_ZERO.length; i++) this.buf[start + i]! |= (length >>> (7 * i)) & 0x7f;
    }
    this.#depth -= 1;
  }

  /** A copy of the bytes written since `this.pos` was `pos`. */
  since(pos: number): Uint8Array {
    return this.buf.slice(pos, this.pos);
  }
}

/** Throws if the message is malformed. Returned bytes are views of the message. */
export class ProtobufReader extends protobuf.Reader {
  #depth = 0;

  /** A second reader of the remaining bytes. */
  again(): ProtobufReader {
    return new ProtobufReader(this.buf.subarray(this.pos, this.len));
  }

  get isAtEnd(): boolean {
    return this.pos >= this.len;
  }

  override tag(): number {
    const tag = super.tag();
    if (tag < 8) throw new RangeError("not a field");
    return tag;
  }

  /** An int64. */
  integer(): number {
    const bits = this.#varint64();
    const value = bits.getInt32(0) * TWO_32 + bits.getUint32(4);
    return Math.max(Number.MIN_SAFE_INTEGER, Math.min(Number.MAX_SAFE_INTEGER, value));
  }

  /** A uint64. */
  count(): number {
    const bits = this.#varint64();
    return Math.min(Number.MAX_SAFE_INTEGER, bits.getUint32(0) * TWO_32 + bits.getUint32(4));
  }

  signedId(): bigint {
    return this.#varint64().getBigInt64(0);
  }

  /**
   * The result is valid until the next call. The inherited `int64()` returns a rounded number in place of a `Long` if
   * the application has unset `util.Long`.
   */
  #varint64(): DataView {
    let high = 0;
    let low = 0;
    for (let shift = 0; shift < 7 * VARINT_BYTES_MAX; shift += 7) {
      if (this.isAtEnd) throw new RangeError("the message is truncated");
      const byte = this.buf[this.pos++]!;
      const bits = byte & 0x7f;
      if (shift < 32) low |= bits << shift;
      else high |= bits << (shift - 32);
      // The fifth byte has bits of both halves.
      if (shift === 28) high = bits >>> 4;
      if (byte < 0x80) {
        eight.setInt32(0, high);
        eight.setInt32(4, low);
        return eight;
      }
    }
    throw new RangeError("a varint is too long");
  }

  text(): string {
    return decodeUtf8(this.bytes());
  }

  /** Reads a nested message. `read` cannot go beyond its end. */
  within<T>(read: () => T): T {
    const outer = this.len;
    const end = this.size() + this.pos;
    if (end > outer) throw new RangeError("the message is truncated");
    this.len = end;
    this.#depth += 1;
    if (this.#depth > DEPTH_MAX) throw new RangeError("nested too deeply");
    const value = read();
    this.#depth -= 1;
    this.len = outer;
    return value;
  }

  /** Skips an unknown field. Groups were deprecated before etcd existed, and a varint has at most ten bytes. */
  skipField(tag: number): void {
    const wire = tag & 7;
    if (wire === GROUP) throw new RangeError(`unknown wire type: ${wire}`);
    if (wire === VARINT) this.bool();
    else this.skipType(wire);
  }
}
