/**
 * A minimal msgpack encoder, with a thirtieth of msgpackr's code. It writes the same bytes for quorate's messages. The
 * browser build uses it in place of "msgpackr/pack" (scripts/rolldown.config.mjs). On Node.js, msgpackr is faster.
 */
import { encodeUtf8 } from "../base/bytes.ts";

export class Packr {
  #bytes = new Uint8Array(1 << 10);
  #view = new DataView(this.#bytes.buffer);
  #at = 0;

  pack(value: unknown): Uint8Array {
    this.#at = 0;
    this.#write(value);
    return this.#bytes.slice(0, this.#at);
  }

  #write(value: unknown): void {
    if (Array.isArray(value)) {
      if (value.length < 0x10) this.#byte(0x90 | value.length);
      else this.#sized(0xdb, value.length, 1);
      for (const each of value) this.#write(each);
    } else if (typeof value === "string") {
      const text = encodeUtf8(value);
      if (text.length < 0x20) this.#byte(0xa0 | text.length);
      else this.#sized(0xd9, text.length);
      this.#append(text);
    } else if (value instanceof Uint8Array) {
      this.#sized(0xc4, value.length);
      this.#append(value);
    } else if (typeof value === "number") this.#number(value);
    else if (typeof value === "bigint") {
      const isSigned = BigInt.asIntN(64, value) === value;
      this.#byte(isSigned ? 0xd3 : 0xcf);
      const at = this.#take(8);
      this.#view.setBigUint64(at, BigInt.asUintN(64, value));
    } else this.#byte(value === true ? 0xc3 : value === false ? 0xc2 : 0xc0);
  }

  #number(value: number): void {
    if (value >>> 0 === value) {
      if (value < 0x80) this.#byte(value);
      else this.#sized(0xcc, value);
    } else if (value >> 0 === value) {
      if (value >= -0x20) this.#byte(value + 0x100);
      else this.#sized(0xd0, value, value >= -0x80 ? 0 : value >= -0x8000 ? 1 : 2);
    } else {
      this.#byte(0xcb);
      const at = this.#take(8);
      this.#view.setFloat64(at, value);
    }
  }

  /** Writes a token and a number. `token` stands for a number of 1 byte, the next two tokens for 2 and 4 bytes. */
  #sized(token: number, value: number, least = 0): void {
    const power = Math.max(least, value > 0xffff ? 2 : value > 0xff ? 1 : 0);
    this.#byte(token + power);
    for (let shift = (8 << power) - 8; shift >= 0; shift -= 8) this.#byte(value >> shift);
  }

  #byte(value: number): void {
    const at = this.#take(1);
    this.#bytes[at] = value;
  }

  #append(bytes: Uint8Array): void {
    const at = this.#take(bytes.length);
    this.#bytes.set(bytes, at);
  }

  /**
   * Reserves `length` bytes, and returns their offset. May replace `#bytes` and `#view`, so call this before using
   * them.
   */
  #take(length: number): number {
    const at = this.#at;
    this.#at += length;
    if (this.#at > this.#bytes.length) {
      const larger = new Uint8Array(2 * this.#at);
      larger.set(this.#bytes);
      this.#bytes = larger;
      this.#view = new DataView(larger.buffer);
    }
    return at;
  }
}
