/**
 * HalfSipHash-1-3: a keyed 32-bit hash that prevents hash flooding. Without the secret, an attacker cannot find many
 * colliding names, which would make a hash table as slow as a list.
 */
import { viewOf } from "./bytes.ts";

export class HalfSipHash {
  readonly #k0: number;
  readonly #k1: number;

  /** `seed`: 8 random bytes. */
  constructor(seed: Uint8Array) {
    this.#k0 = viewOf(seed).getInt32(0, true);
    this.#k1 = viewOf(seed).getInt32(4, true);
  }

  of(bytes: Uint8Array): number {
    const { length } = bytes;
    const whole = length & ~3;
    let last = length << 24;
    for (let at = whole; at < length; at++) last |= bytes[at]! << (8 * (at - whole));
    // Without `| 0`, the hash takes half as long again.
    let v0 = this.#k0 | 0;
    let v1 = this.#k1 | 0;
    let v2 = v0 ^ 0x6c79_6765;
    let v3 = v1 ^ 0x7465_6462;
    // A round for each 4 bytes, one for the remaining bytes and the length, and three without input.
    for (let at = 0; at < whole + 16; at += 4) {
      let word = 0;
      if (at < whole) word = bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24);
      else if (at === whole) word = last;
      else if (at === whole + 4) v2 ^= 0xff;
      v3 ^= word;
      v0 = (v0 + v1) | 0;
      v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0;
      v0 = (v0 << 16) | (v0 >>> 16);
      v2 = (v2 + v3) | 0;
      v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2;
      v0 = (v0 + v3) | 0;
      v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0;
      v2 = (v2 + v1) | 0;
      v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2;
      v2 = (v2 << 16) | (v2 >>> 16);
      v0 ^= word;
    }
    return (v1 ^ v3) >>> 0;
  }
}
