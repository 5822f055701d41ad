/** CRC-32 (IEEE). `previous` is the checksum of the preceding bytes. */
export type Checksum = (bytes: Uint8Array, previous?: number) => number;
