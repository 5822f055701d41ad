/**
 * The format of a log object in a backup target (docs/internals/file-format.md). Integers are big endian.
 *
 *    object   preamble | generation: 8 bytes | last index: 8 bytes | length: 4 bytes | `verifiedFrom`
 *             | length: 4 bytes | `snapshotVersion` | length: 4 bytes | `previousHash` | number of entries: 4 bytes | entries
 *             | CRC-32 of everything before it: 4 bytes
 *    preamble "QLOG\r\n\x1a" | version: 1 byte | CRC-32 of these 8 bytes: 4 bytes
 *    entry    term: 8 bytes | revision: 8 bytes | time: 8 bytes | state hash: 8 bytes | length: 4 bytes | data
 */
import { ByteReader, type ByteWriter, encode } from "../base/binary.ts";
import { get32, put32 } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import { type LogIndex, logIndex, type Term } from "../base/ids.ts";
import type { Checksum } from "../platform/checksum.ts";
import { otherFormat } from "../storage/corruption.ts";
import { type Backup, nameOf } from "./names.ts";

const MAGIC = [0x51, 0x4c, 0x4f, 0x47, 0x0d, 0x0a, 0x1a];
const VERSION = 2;
const CRC_BYTES = 4;
/** A later version may change everything but the preamble. Its checksum tells such a version from a flipped byte. */
const PREAMBLE_BYTES = MAGIC.length + 1 + CRC_BYTES;
export const ENTRY_HEADER_BYTES = 36;

/** A committed entry, and the state after it. */
export interface LoggedEntry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly revision: number;
  /** When the uploader applied it, as Unix time in milliseconds. So it was committed by then. 0 if it was in the WAL at a start. */
  readonly time: number;
  readonly stateHash: string;
  /** What the state machine applies. Of a configuration change, that is only its command. */
  readonly data: Uint8Array;
}

export interface LogObject {
  /** The name of a snapshot. The leaders have read back the chain from there up to this object. Empty if there is none. */
  readonly verifiedFrom: string;
  /** The version of quorate that has written that snapshot, so that a new leader need not read it. Empty if it is unknown. */
  readonly snapshotVersion: string;
  /** The state hash before the first entry, which tells the two sides of a copy apart. Empty if it is unknown. */
  readonly previousHash: string;
  /** Their indexes have no gap. */
  readonly entries: readonly LoggedEntry[];
}

export function encodeLogObject(
  { generation, index }: Pick<Backup, "generation" | "index">,
  { verifiedFrom, snapshotVersion, previousHash, entries }: LogObject,
  checksum: Checksum,
): Uint8Array {
  const bytes = encode((writer: ByteWriter) => {
    for (const byte of [...MAGIC, VERSION]) writer.u8(byte);
    writer.u32(checksum(Uint8Array.of(...MAGIC, VERSION)) >>> 0);
    writer.counter(generation);
    writer.counter(index);
    writer.text(verifiedFrom);
    writer.text(snapshotVersion);
    writer.text(previousHash);
    writer.u32(entries.length);
    for (const entry of entries) writeEntry(writer, entry);
    writer.u32(0);
  }, undefined);
  put32(bytes, bytes.length - CRC_BYTES, checksum(bytes.subarray(0, -CRC_BYTES)));
  return bytes;
}

/** The entries are views of `bytes`. Throws `SNAPSHOT_CORRUPT`, also if the name does not fit, and `FORMAT_TOO_NEW`. */
export function decodeLogObject(backup: Backup, bytes: Uint8Array, checksum: Checksum): LogObject {
  const corrupt = (what: string): StoreError =>
    new StoreError("SNAPSHOT_CORRUPT", { message: `quorate: ${nameOf(backup)} cannot be used: ${what}` });
  const endsWithChecksum = (part: Uint8Array): boolean =>
    get32(part, part.length - CRC_BYTES) === checksum(part.subarray(0, -CRC_BYTES)) >>> 0;
  if (bytes.length < PREAMBLE_BYTES) throw corrupt("it has the wrong length");
  if (!MAGIC.every((byte, at) => bytes[at] === byte)) throw corrupt("it is not a log object");
  if (!endsWithChecksum(bytes.subarray(0, PREAMBLE_BYTES))) throw corrupt("the checksum of its version does not match");
  const version = bytes[MAGIC.length]!;
  if (version !== VERSION) throw otherFormat(nameOf(backup), version, VERSION);
  if (bytes.length !== backup.log?.bytes) throw corrupt("it has the wrong length");
  if (!endsWithChecksum(bytes)) throw corrupt("its checksum does not match");
  try {
    return read(backup, new ByteReader(bytes.subarray(PREAMBLE_BYTES, -CRC_BYTES)));
  } catch (error) {
    throw error instanceof RangeError ? corrupt(error.message) : error;
  }
}

function read(backup: Backup, reader: ByteReader): LogObject {
  const [generation, index, verifiedFrom] = [reader.counter(), reader.counter(), reader.text()];
  const [snapshotVersion, previousHash] = [reader.text(), reader.text()];
  const count = reader.count(ENTRY_HEADER_BYTES);
  const { after } = backup.log!;
  const hasLength = after === 0 ? count > 0 && count < index : count === index - after;
  const misnamed = new RangeError("it is not the object that its name says");
  if (generation !== backup.generation || index !== backup.index || !hasLength) throw misnamed;
  const entries = Array.from({ length: count }, (_, at) => readEntry(reader, logIndex(index - count + 1 + at)));
  reader.end();
  const last = entries.at(-1) ?? backup;
  if (last.term !== backup.term || last.revision !== backup.revision) throw misnamed;
  return { verifiedFrom, snapshotVersion, previousHash, entries };
}

/** The state hash after the entry at this index. Undefined if the object does not have it. */
export function stateHashIn({ log }: Backup, { previousHash, entries }: LogObject, index: number): string | undefined {
  if (index === log!.after) return previousHash === "" ? undefined : previousHash;
  return entries.find((entry) => entry.index === index)?.stateHash;
}

/** Writes `ENTRY_HEADER_BYTES` and the data. */
export function writeEntry(writer: ByteWriter, entry: LoggedEntry): void {
  writer.counter(entry.term);
  writer.counter(entry.revision);
  writer.counter(entry.time);
  writer.u64(BigInt(`0x${entry.stateHash}`));
  writer.bytes(entry.data);
}

/** The data is a view of the reader's bytes. */
export function readEntry(reader: ByteReader, index: LogIndex): LoggedEntry {
  return {
    index,
    term: reader.counter<Term>(),
    revision: reader.counter(),
    time: reader.counter(),
    stateHash: reader.u64().toString(16).padStart(16, "0"),
    data: reader.bytes(),
  };
}
