/** SHA-256 of a stream of bytes, such as a snapshot file. */
import { sha256 } from "@noble/hashes/sha2.js";

export interface Sha256 {
  update(bytes: Uint8Array): void;
  /** Call it once, after the last `update`. */
  digest(): Uint8Array;
}

let create = (): Sha256 => sha256.create();

/** Installs the platform's own implementation. It is several times as fast, and a leader hashes each backup twice. */
export function setSha256(make: () => Sha256): void {
  create = make;
}

export function createSha256(): Sha256 {
  return create();
}
