/**
 * A checksummed record of the state: a CRC-32 of key and payload, then the payload. LevelDB alone would return a
 * corrupt record without an error.
 */
import { get32, put32 } from "../base/bytes.ts";
import type { Slab } from "../base/slab.ts";
import type { Checksum } from "../platform/checksum.ts";

export const RECORD_CRC_BYTES = 4;

export function recordCrc(key: Uint8Array, payload: Uint8Array, checksum: Checksum): number {
  return checksum(payload, checksum(key));
}

export function withRecordCrc(key: Uint8Array, payload: Uint8Array, checksum: Checksum): Uint8Array {
  const stored = withHeadroom(payload);
  writeRecordCrc(key, stored, checksum);
  return stored;
}

/** A copy of the payload, with headroom for the checksum in front of it. */
export function withHeadroom(payload: Uint8Array, slab?: Slab): Uint8Array {
  const length = RECORD_CRC_BYTES + payload.length;
  const record = slab === undefined ? new Uint8Array(length) : slab.allocate(length);
  record.set(payload, RECORD_CRC_BYTES);
  return record;
}

export function writeRecordCrc(key: Uint8Array, record: Uint8Array, checksum: Checksum): void {
  put32(record, 0, recordCrc(key, record.subarray(RECORD_CRC_BYTES), checksum));
}

/** The payload as a view of `stored`; `undefined` if the checksum does not match. */
export function openRecord(key: Uint8Array, stored: Uint8Array, checksum: Checksum): Uint8Array | undefined {
  if (stored.length < RECORD_CRC_BYTES) return undefined;
  const payload = stored.subarray(RECORD_CRC_BYTES);
  return recordCrc(key, payload, checksum) === get32(stored, 0) ? payload : undefined;
}
