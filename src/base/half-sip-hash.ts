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
    const whole = length >>> 2;
    let v0 = this.#k0;
    let v1 = this.#k1;
    let v2 = v0 ^ 0x6c79_6765;
    let v3 = v1 ^ 0x7465_6462;
    // A round for each 4 bytes, one for the remaining bytes and the length, and three without input.
    for (let i = 0; i < whole + 4; i++) {
      const at = 4 * i;
      let word = 0;
      if (i < whole) word = bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24);
      else if (i === whole) {
        word = length << 24;
        for (let rest = at; rest < length; rest++) word |= bytes[rest]! << (8 * (rest - at));
      } else if (i === whole + 1) v2 ^= 0xff;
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
