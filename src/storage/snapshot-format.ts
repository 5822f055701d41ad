/**
 * The snapshot stream format: a state as chunks of at most 64 KiB. Each chunk has a checksum, the number of the stream
 * (`session`) and its offset (N13, docs/internals/file-format.md). The chunks have all records of the state database.
 * The last record describes the database itself (state-meta.ts). The last chunk has the length and the checksum of the
 * whole stream.
 */
import { put32, readCounter, viewOf, writeCounter } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import { shortLivedTuple } from "../base/tuple.ts";
import type { Checksum } from "../platform/checksum.ts";
import type { DatabaseIterator, DatabaseSnapshot } from "../platform/disk.ts";
import { isInValueLog, Unpacker } from "./blocks.ts";
import { asCorruption, otherFormat, stateCorrupt } from "./corruption.ts";
import { KeyspaceChecksum } from "./keyspace-checksum.ts";
import { readAhead, type StoredPairs } from "./read-ahead.ts";
import { revisionKey } from "./revision-list.ts";
import { corruptRecord, decodeMeta, encodeMeta, META_KEY } from "./state-meta.ts";
import { openRecord, writeRecordCrc } from "./state-record.ts";

const CHUNK_VERSION = 1;
export const CHUNK_BYTES: number = 64 << 10;
const HEADER_BYTES = 24;
const KIND = { data: 0, end: 1 } as const;

export type Chunk =
  | { readonly kind: "data"; readonly session: number; readonly offset: number; readonly bytes: Uint8Array }
  | { readonly kind: "end"; readonly session: number; readonly length: number; readonly crc: number };

function encodeChunk(
  kind: number,
  session: number,
  offset: number,
  payload: Uint8Array,
  checksum: Checksum,
): Uint8Array {
  const bytes = new Uint8Array(HEADER_BYTES + payload.length);
  const view = viewOf(bytes);
  bytes[4] = CHUNK_VERSION;
  bytes[5] = kind;
  writeCounter(bytes, 8, session);
  writeCounter(bytes, 16, offset);
  bytes.set(payload, HEADER_BYTES);
  view.setUint32(0, checksum(bytes.subarray(4)));
  return bytes;
}

/** Decodes a chunk, as a view of `bytes`. Throws `INVALID_REQUEST` if it is corrupt: the sender must start again. */
export function decodeChunk(bytes: Uint8Array, checksum: Checksum): Chunk {
  const view = viewOf(bytes);
  if (bytes.length < HEADER_BYTES || checksum(bytes.subarray(4)) !== view.getUint32(0)) {
    throw badStream("a chunk's checksum does not match");
  }
  if (bytes[4]! > CHUNK_VERSION) throw otherFormat("the snapshot", bytes[4]!, CHUNK_VERSION);
  try {
    const session = readCounter(view, 8);
    const offset = readCounter(view, 16);
    if (bytes[5] === KIND.data) return { kind: "data", session, offset, bytes: bytes.subarray(HEADER_BYTES) };
    if (bytes[5] === KIND.end && bytes.length === HEADER_BYTES + 4) {
      return { kind: "end", session, length: offset, crc: view.getUint32(HEADER_BYTES) };
    }
  } catch {
    // Falls through: a counter is out of range.
  }
  throw badStream("a chunk is malformed");
}

export function badStream(what: string): StoreError {
  return new StoreError("INVALID_REQUEST", { message: `quorate: the snapshot cannot be used: ${what}` });
}

/** A record of the stream begins with the lengths of its key and its stored value. */
export const RECORD_HEADER_BYTES = 8;

/**
 * With `hasPointer`, the record has a pointer into the value log (value-log.ts) instead of the value. The value and the
 * checksum are added when the record is sent.
 */
type FoundRecord = readonly [key: Uint8Array, stored: Uint8Array, hasPointer?: boolean];

/**
 * Yields the records of a state. Splits blocks into single revisions, which every release of quorate can read, unless
 * the receiver accepts whole blocks. Verifies all records, so that corruption does not spread to other members.
 *
 * Each batch is lazy: finish it before you take the next. A list of its thousands of records would survive minor GCs, and V8 would
 * then allocate all later records in the old generation.
 */
async function* recordsOf(
  iterator: DatabaseIterator,
  path: string,
  checksum: Checksum,
  acceptsBlocks: boolean,
): AsyncGenerator<Iterable<FoundRecord>, void, undefined> {
  const unpacker = new Unpacker();
  const found = new KeyspaceChecksum();
  const sent = new KeyspaceChecksum();

  function metaRecord(key: Uint8Array, stored: Uint8Array): FoundRecord {
    const meta = decodeMeta(stored, path, checksum);
    const difference = meta.tally.describeMismatch(found);
    if (difference !== undefined) throw stateCorrupt(`${path}: ${difference}`);
    sent.highestMain = meta.tally.highestMain;
    sent.highestSub = meta.tally.highestSub;
    return [key, encodeMeta({ ...meta, tally: sent }, checksum)];
  }

  function unpack(key: Uint8Array, stored: Uint8Array): readonly FoundRecord[] {
    if (acceptsBlocks && unpacker.isWhole(key)) return [[key, stored]];
    const revisions: FoundRecord[] = [];
    const isPacked = unpacker.take(key, stored, (main, sub, record, isDropped) => {
      if (isDropped) return;
      const own = revisionKey(main, sub);
      const hasPointer = isInValueLog(record);
      if (!hasPointer) writeRecordCrc(own, record, checksum);
      revisions.push(shortLivedTuple(own, record, hasPointer));
    });
    return isPacked ? revisions : [[key, stored]];
  }

  function* recordsIn(pairs: StoredPairs): Generator<FoundRecord, void, undefined> {
    for (const [key, stored] of pairs) {
      if (openRecord(key, stored, checksum) === undefined) throw corruptRecord(path, key);
      if (key[0] === META_KEY[0]) {
        yield metaRecord(key, stored);
        continue;
      }
      found.add(key, stored);
      for (const record of unpack(key, stored)) {
        sent.add(record[0], record[1]);
        yield record;
      }
    }
  }

  for await (const pairs of readAhead(iterator, 256)) yield recordsIn(pairs);
}

/** `inlineValue` replaces the pointer in a record with the value. It returns `undefined` if the value is corrupt. */
export async function* streamOf(
  snapshot: DatabaseSnapshot,
  path: string,
  session: number,
  checksum: Checksum,
  inlineValue: (record: Uint8Array) => Uint8Array | undefined,
  acceptsBlocks: boolean = false,
): AsyncGenerator<Uint8Array, void, undefined> {
  const payloadBytes = CHUNK_BYTES - HEADER_BYTES;
  const chunk = new Uint8Array(payloadBytes);
  let filled = 0;
  let offset = 0;
  let crc = 0;
  const head = new Uint8Array(RECORD_HEADER_BYTES);
  const iterator = snapshot.iterate({});
  try {
    for await (const records of recordsOf(iterator, path, checksum, acceptsBlocks)) {
      for (const [key, found, hasPointer] of records) {
        const stored = hasPointer === true ? inlineValue(found) : found;
        if (stored === undefined) throw corruptRecord(path, key);
        if (hasPointer === true) writeRecordCrc(key, stored, checksum);
        const end = filled + RECORD_HEADER_BYTES + key.length + stored.length;
        // Most records end within their chunk.
        if (end < payloadBytes) {
          put32(chunk, filled, key.length);
          put32(chunk, filled + 4, stored.length);
          chunk.set(key, filled + RECORD_HEADER_BYTES);
          chunk.set(stored, end - stored.length);
          filled = end;
          continue;
        }
        put32(head, 0, key.length);
        put32(head, 4, stored.length);
        for (const part of [head, key, stored]) {
          for (let at = 0; at < part.length; ) {
            const count = Math.min(part.length - at, payloadBytes - filled);
            chunk.set(part.subarray(at, at + count), filled);
            filled += count;
            at += count;
            if (filled < payloadBytes) continue;
            crc = checksum(chunk, crc);
            yield encodeChunk(KIND.data, session, offset, chunk, checksum);
            offset += filled;
            filled = 0;
          }
        }
      }
    }
    if (filled > 0) {
      const rest = chunk.subarray(0, filled);
      crc = checksum(rest, crc);
      yield encodeChunk(KIND.data, session, offset, rest, checksum);
      offset += filled;
    }
    const sum = new Uint8Array(4);
    viewOf(sum).setUint32(0, crc);
    yield encodeChunk(KIND.end, session, offset, sum, checksum);
  } catch (error) {
    // Records that were skipped in a descriptor shortage look like corruption. Then this throws the real cause.
    await iterator.close();
    throw asCorruption(error, stateCorrupt, path);
  }
}
