/** SHA-256 of a stream of bytes, such as a snapshot file. Browsers do not get this file. */
import { createHash } from "node:crypto";

export interface Sha256 {
  update(bytes: Uint8Array): void;
  /** Call it once, after the last `update`. */
  digest(): Uint8Array;
}

export function createSha256(): Sha256 {
  const hash = createHash("sha256");
  return { update: (bytes) => void hash.update(bytes), digest: () => new Uint8Array(hash.digest()) };
}
