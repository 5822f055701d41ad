/**
 * CRC-32. Records use the IEEE polynomial. etcd's hashKV and LevelDB's tables use the Castagnoli polynomial. For the
 * IEEE polynomial, members on Node.js use zlib instead, which is faster.
 */

/** Slicing-by-8: eight tables process eight bytes per step, which is three times as fast as one table. */
function tablesOf(polynomial: number): Uint32Array {
  const tables = new Uint32Array(8 * 256);
  for (let n = 0; n < 256; n++) {
    let c = n;
    for (let k = 0; k < 8; k++) c = c & 1 ? polynomial ^ (c >>> 1) : c >>> 1;
    tables[n] = c;
  }
  // Each further table says what a byte contributes to the checksum if one more byte follows it.
  for (let n = 256; n < tables.length; n++) tables[n] = tables[tables[n - 256]! & 0xff]! ^ (tables[n - 256]! >>> 8);
  return tables;
}

function checksum(polynomial: number): (bytes: Uint8Array, previous?: number) => number {
  let tables: Uint32Array | undefined;
  return (bytes, previous = 0) => {
    // Built lazily: many applications never need the tables, and should not pay for them at startup.
    const t = (tables ??= tablesOf(polynomial));
    let c = ~previous;
    let i = 0;
    for (const end = bytes.length - 7; i < end; i += 8) {
      c ^= bytes[i]! | (bytes[i + 1]! << 8) | (bytes[i + 2]! << 16) | (bytes[i + 3]! << 24);
      c =
        t[0x700 + (c & 0xff)]! ^
        t[0x600 + ((c >>> 8) & 0xff)]! ^
        t[0x500 + ((c >>> 16) & 0xff)]! ^
        t[0x400 + (c >>> 24)]! ^
        t[0x300 + bytes[i + 4]!]! ^
        t[0x200 + bytes[i + 5]!]! ^
        t[0x100 + bytes[i + 6]!]! ^
        t[bytes[i + 7]!]!;
    }
    for (; i < bytes.length; i++) c = t[(c ^ bytes[i]!) & 0xff]! ^ (c >>> 8);
    return ~c >>> 0;
  };
}

/** `crc32(b, crc32(a))` equals `crc32(ab)`. The values are those of `zlib.crc32`. */
export const crc32: (bytes: Uint8Array, previous?: number) => number = /* @__PURE__ */ checksum(0xedb88320);
export const crc32c: (bytes: Uint8Array, previous?: number) => number = /* @__PURE__ */ checksum(0x82f63b78);
