import library from "crc-32";

/**
 * CRC-32 with the IEEE polynomial, as `zlib.crc32` computes it. Members on Node.js use zlib for long inputs.
 * `crc32(b, crc32(a))` equals `crc32(ab)`.
 */
export function crc32(bytes: Uint8Array, previous: number = 0): number {
  return library.buf(bytes, previous) >>> 0;
}
