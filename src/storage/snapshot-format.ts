/**
 * The snapshot stream format: a state as chunks of at most 64 KiB. Each chunk has a checksum, the number of the stream
 * (`session`) and its offset (N13, docs/internals/file-format.md). The chunks have all records of the state database.
 * The last record describes the database itself (state-meta.ts). The last chunk has the length and the checksum of the
 * whole stream.
 */
import { detachBuffer, put32, readCounter, viewOf, writeCounter } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import { shortLivedTuple } from "../base/tuple.ts";
import type { Checksum } from "../platform/checksum.ts";
import type { DatabaseSnapshot } from "../platform/disk.ts";
import { isInValueLog, Unpacker } from "./blocks.ts";
import { asCorruption, otherFormat, stateCorrupt } from "./corruption.ts";
import { KeyspaceChecksum, REVISION_KEY_BYTES, REVISION_SPACE } from "./keyspace-checksum.ts";
import { readAhead } from "./read-ahead.ts";
import { putRevisionKey } from "./revision-list.ts";
import { corruptRecord, decodeMeta, encodeMeta, META_KEY } from "./state-meta.ts";
import { openRecord, writeRecordCrc } from "./state-record.ts";

const CHUNK_VERSION = 1;
export const CHUNK_BYTES: number = 64 << 10;
const HEADER_BYTES = 24;
const KIND = { data: 0, end: 1 } as const;

export type Chunk =
  | { readonly kind: "data"; readonly session: number; readonly offset: number; readonly bytes: Uint8Array }
  | { readonly kind: "end"; readonly session: number; readonly length: number; readonly crc: number };

/** Writes the header into `chunk`, which has its payload already. */
function encodeChunk(chunk: Uint8Array, kind: number, session: number, offset: number, checksum: Checksum): Uint8Array {
  chunk[4] = CHUNK_VERSION;
  chunk[5] = kind;
  writeCounter(chunk, 8, session);
  writeCounter(chunk, 16, offset);
  put32(chunk, 0, checksum(chunk.subarray(4)));
  return chunk;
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

/** Cuts records into chunks. */
class ChunkWriter {
  readonly #complete: Uint8Array[] = [];
  /** V8 runs a major GC after every few megabytes of new buffers. That costs more than to fill them. */
  readonly #spare: Uint8Array[] = [];
  readonly #reusesChunks: boolean;
  readonly #session: number;
  readonly #checksum: Checksum;
  #chunk: Uint8Array = new Uint8Array(CHUNK_BYTES);
  #filled = HEADER_BYTES;
  #offset = 0;
  #crc = 0;

  constructor(session: number, checksum: Checksum, reusesChunks: boolean) {
    this.#reusesChunks = reusesChunks;
    this.#session = session;
    this.#checksum = checksum;
  }

  add(key: Uint8Array, stored: Uint8Array): void {
    put32(recordHeader, 0, key.length);
    put32(recordHeader, 4, stored.length);
    this.#write(recordHeader);
    this.#write(key);
    this.#write(stored);
  }

  end(): void {
    if (this.#filled > HEADER_BYTES) this.#endChunk();
    const last = new Uint8Array(HEADER_BYTES + 4);
    put32(last, HEADER_BYTES, this.#crc);
    this.#complete.push(encodeChunk(last, KIND.end, this.#session, this.#offset, this.#checksum));
  }

  /** Removes and yields the chunks that are complete. */
  *take(): Generator<Uint8Array, void, undefined> {
    for (const chunk of this.#complete.splice(0)) {
      yield chunk;
      if (this.#reusesChunks && chunk.length === CHUNK_BYTES) this.#spare.push(chunk);
    }
  }

  #write(bytes: Uint8Array): void {
    let rest = bytes;
    while (this.#filled + rest.length >= CHUNK_BYTES) {
      const room = CHUNK_BYTES - this.#filled;
      this.#chunk.set(rest.subarray(0, room), this.#filled);
      this.#filled = CHUNK_BYTES;
      this.#endChunk();
      rest = rest.subarray(room);
    }
    this.#chunk.set(rest, this.#filled);
    this.#filled += rest.length;
  }

  #endChunk(): void {
    const chunk = this.#chunk.subarray(0, this.#filled);
    this.#crc = this.#checksum(chunk.subarray(HEADER_BYTES), this.#crc);
    this.#complete.push(encodeChunk(chunk, KIND.data, this.#session, this.#offset, this.#checksum));
    this.#offset += this.#filled - HEADER_BYTES;
    this.#chunk = this.#spare.pop() ?? new Uint8Array(CHUNK_BYTES);
    this.#filled = HEADER_BYTES;
  }
}

const recordHeader = new Uint8Array(RECORD_HEADER_BYTES);

/**
 * Yields the chunks of a state. Splits blocks into single revisions, which every release of quorate can read, unless
 * the receiver accepts whole blocks. Verifies all records, so that corruption does not spread to other members.
 *
 * `inlineValue` replaces the pointer in a record with the value. It returns `undefined` if the value is corrupt.
 */
export async function* streamOf(
  snapshot: DatabaseSnapshot,
  path: string,
  session: number,
  checksum: Checksum,
  inlineValue: (record: Uint8Array) => Uint8Array | undefined,
  acceptsBlocks: boolean = false,
  reusesChunks: boolean = false,
): AsyncGenerator<Uint8Array, void, undefined> {
  const writer = new ChunkWriter(session, checksum, reusesChunks);
  const unpacker = new Unpacker();
  const found = new KeyspaceChecksum();
  const sent = new KeyspaceChecksum();
  const reusedKey = new Uint8Array(REVISION_KEY_BYTES);
  /** The revisions of a block from its first large value on. They are read one at a time, because they may have many megabytes. */
  const unread: (readonly [main: number, sub: number, record: Uint8Array])[] = [];

  function send(key: Uint8Array, stored: Uint8Array): void {
    sent.add(key, stored);
    writer.add(key, stored);
  }

  function sendRevision(main: number, sub: number, record: Uint8Array): void {
    putRevisionKey(reusedKey, main, sub);
    const stored = isInValueLog(record) ? inlineValue(record) : record;
    if (stored === undefined) throw corruptRecord(path, reusedKey);
    writeRecordCrc(reusedKey, stored, checksum);
    send(reusedKey, stored);
  }

  function unpacked(main: number, sub: number, record: Uint8Array, isDropped: boolean): void {
    if (isDropped) return;
    if (unread.length > 0 || isInValueLog(record)) unread.push(shortLivedTuple(main, sub, record));
    else sendRevision(main, sub, record);
  }

  function sendMeta(key: Uint8Array, stored: Uint8Array): void {
    const meta = decodeMeta(stored, path, checksum);
    const difference = meta.tally.describeMismatch(found);
    if (difference !== undefined) throw stateCorrupt(`${path}: ${difference}`);
    sent.highestMain = meta.tally.highestMain;
    sent.highestSub = meta.tally.highestSub;
    writer.add(key, encodeMeta({ ...meta, tally: sent }, checksum));
  }

  function sendRecord(key: Uint8Array, stored: Uint8Array): void {
    if (openRecord(key, stored, checksum) === undefined) throw corruptRecord(path, key);
    if (key[0] === META_KEY[0]) {
      sendMeta(key, stored);
      return;
    }
    found.add(key, stored);
    if ((acceptsBlocks && unpacker.isWhole(key)) || !unpacker.take(key, stored, unpacked)) send(key, stored);
  }

  const iterator = snapshot.iterate({});
  try {
    for await (const pairs of readAhead(iterator, 256)) {
      for (const [key, stored] of pairs) {
        sendRecord(key, stored);
        for (const revision of unread.splice(0)) {
          sendRevision(...revision);
          yield* writer.take();
        }
        if (key[0] === REVISION_SPACE) detachBuffer(stored);
      }
      // The unpacker collects them for an inventory, which a stream does not need.
      unpacker.blocks.length = 0;
      yield* writer.take();
    }
    writer.end();
    yield* writer.take();
  } catch (error) {
    // Records that were skipped in a descriptor shortage look like corruption. Then this throws the real cause.
    await iterator.close();
    throw asCorruption(error, stateCorrupt, path);
  }
}
