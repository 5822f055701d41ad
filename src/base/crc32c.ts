// A file of its own, so that the browser bundle leaves it out.
import library from "crc-32/crc32c.js";

/** Like `crc32`, with the Castagnoli polynomial. etcd's hashKV and LevelDB's tables use it. */
export function crc32c(bytes: Uint8Array, previous: number = 0): number {
  return library.buf(bytes, previous) >>> 0;
}
