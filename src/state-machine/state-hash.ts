/**
 * The state hash: a chained hash of everything replicated. It is equal on all members at the same applied index, also
 * after restarts and compactions. It detects members that diverged, but does not protect against forged states.
 */

/** Up to this many bytes, reading without a `DataView` is faster. */
const SHORT = 128;

/** Two MurmurHash3 lanes. Each word goes into lane `a`, and then, mixed with the new `a`, into `b`. */
function mixA(a: number, word: number): number {
  let k = Math.imul(word, 0xcc9e2d51);
  k = Math.imul((k << 15) | (k >>> 17), 0x1b873593) ^ a;
  return (Math.imul((k << 13) | (k >>> 19), 5) + 0xe6546b64) | 0;
}

function mixB(b: number, word: number): number {
  let k = Math.imul(word, 0x85ebca6b);
  k = Math.imul((k << 16) | (k >>> 16), 0xc2b2ae35) ^ b;
  return (Math.imul((k << 11) | (k >>> 21), 5) + 0x561ccd1b) | 0;
}

const NOTHING = new DataView(new ArrayBuffer(0));

/** Hashing takes about 1 ns per byte. */
export class StateHash {
  /** The two halves of the hash, as signed 32-bit integers. */
  a: number;
  b: number;
  /** The buffer that was hashed last. Records share buffers, so most of them need no new view. */
  #memory: DataView = NOTHING;
  /** The buffer of `#memory`. Each read of the property `buffer` is a call into the engine. */
  #buffer: ArrayBufferLike = NOTHING.buffer;

  constructor(a = 0, b = 0) {
    this.a = a | 0;
    this.b = b | 0;
  }

  /** 16 hexadecimal digits. */
  toString(): string {
    const hex = (half: number): string => (half >>> 0).toString(16).padStart(8, "0");
    return hex(this.a) + hex(this.b);
  }

  word(word: number): void {
    const a = mixA(this.a, word);
    this.a = a;
    this.b = mixB(this.b, word ^ a);
  }

  /** Any safe integer, negative too. */
  number(value: number): void {
    this.word(Math.floor(value / 0x1_0000_0000) | 0);
    this.word(value >>> 0);
  }

  /**
   * Hashes the bytes from `from` on. The length goes first, so that no two sequences of byte strings give the same
   * input.
   */
  bytes(bytes: Uint8Array, from: number = 0): void {
    const length = bytes.length - from;
    this.word(length);
    const whole = from + (length & ~3);
    let i = length <= SHORT ? from : this.#long(bytes, from);
    for (; i < whole; i += 4) {
      this.word(bytes[i]! | (bytes[i + 1]! << 8) | (bytes[i + 2]! << 16) | (bytes[i + 3]! << 24));
    }
    let rest = 0;
    for (let shift = 0; i < bytes.length; i++, shift += 8) rest |= bytes[i]! << shift;
    if (whole < bytes.length) this.word(rest);
  }

  /** Hashes two words in each step. Returns the index of the first remaining byte: up to 7 remain. */
  #long(bytes: Uint8Array, from: number): number {
    const { buffer } = bytes;
    if (buffer !== this.#buffer) [this.#buffer, this.#memory] = [buffer, new DataView(buffer)];
    const memory = this.#memory;
    const end = bytes.byteOffset + bytes.length - 8;
    let at = bytes.byteOffset + from;
    let a = this.a;
    let b = this.b;
    for (; at <= end; at += 8) {
      const first = memory.getInt32(at, true);
      a = mixA(a, first);
      b = mixB(b, first ^ a);
      const second = memory.getInt32(at + 4, true);
      a = mixA(a, second);
      b = mixB(b, second ^ a);
    }
    this.a = a;
    this.b = b;
    return at - bytes.byteOffset;
  }
}
