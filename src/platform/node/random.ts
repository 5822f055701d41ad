/** Fetches many random bytes at a time, to save system calls. */
import { createHmac, randomBytes } from "node:crypto";
import type { Random } from "../random.ts";

const POOL_BYTES = 4096;

export class NodeRandom implements Random {
  #pool: Uint8Array = new Uint8Array(0);
  #at = 0;

  next(): number {
    const bytes = this.#take(4);
    return (((bytes[0]! << 24) | (bytes[1]! << 16) | (bytes[2]! << 8) | bytes[3]!) >>> 0) / 0x1_0000_0000;
  }

  bytes(length: number): Uint8Array {
    return length > POOL_BYTES / 4 ? new Uint8Array(randomBytes(length)) : this.#take(length).slice();
  }

  #take(length: number): Uint8Array {
    if (this.#at + length > this.#pool.length) {
      this.#pool = randomBytes(POOL_BYTES);
      this.#at = 0;
    }
    this.#at += length;
    // Not a `Buffer`, whose `slice` would share the pool.
    return new Uint8Array(this.#pool.buffer, this.#pool.byteOffset + this.#at - length, length);
  }
}

/** HMAC-SHA256, with which a handshake proves the secret for a random challenge. */
export const hmac = (key: Uint8Array, data: Uint8Array): Uint8Array =>
  new Uint8Array(createHmac("sha256", key).update(data).digest());
