/**
 * Reads the records from the chunks of a snapshot. Verifies each chunk and each record, their order, and their count.
 * The snapshot comes from another member (snapshot-stream.ts) or from a file (snapshot-file.ts).
 */
import { compareBytes, concatBytes, EMPTY, viewOf } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import type { Checksum } from "../platform/checksum.ts";
import { BLOCK_KEY_BYTES, KeyspaceChecksum, REVISION_KEY_BYTES, REVISION_SPACE } from "./keyspace-checksum.ts";
import { badStream, decodeChunk, RECORD_HEADER_BYTES } from "./snapshot-format.ts";
import { decodeMeta, META_KEY, type StateMeta } from "./state-meta.ts";
import { openRecord } from "./state-record.ts";

/** No key or value can be this long. */
const PART_BYTES_MAX = 1 << 28;

export interface SnapshotReaderOptions {
  /** The number of the stream. Chunks of other streams are rejected (N13). */
  readonly session: number;
  /** Names the snapshot in error messages. */
  readonly path: string;
  readonly checksum: Checksum;
  /** The snapshot may have whole blocks of revisions (blocks.ts). Default: such a snapshot is rejected. */
  readonly acceptsBlocks?: boolean;
  /**
   * Gets each record except the last one, which describes the database itself. The records come in key order. `value`
   * is `stored` without its checksum. All three may be views of a chunk.
   */
  readonly onRecord: (key: Uint8Array, stored: Uint8Array, value: Uint8Array) => void;
}

export class SnapshotReader {
  readonly #session: number;
  readonly #path: string;
  readonly #checksum: Checksum;
  readonly #onRecord: SnapshotReaderOptions["onRecord"];
  readonly #longestKey: number;
  #parts: Uint8Array[] = [];
  #held = 0;
  /** The number of bytes that the next record needs. */
  #needed = RECORD_HEADER_BYTES;
  #offset = 0;
  /** CRC-32 of the data in all chunks read so far. */
  crc: number = 0;
  /** The end chunk was read. */
  ended: boolean = false;
  #previousKey: Uint8Array = EMPTY;
  readonly #found = new KeyspaceChecksum();
  #meta: StateMeta | undefined;

  constructor({ session, path, checksum, acceptsBlocks = false, onRecord }: SnapshotReaderOptions) {
    this.#session = session;
    this.#path = path;
    this.#checksum = checksum;
    this.#onRecord = onRecord;
    this.#longestKey = acceptsBlocks ? BLOCK_KEY_BYTES : REVISION_KEY_BYTES;
  }

  /** Reads the next chunk, and keeps no view of it. Throws `INVALID_REQUEST` if it is corrupt or out of order. */
  chunk(bytes: Uint8Array): void {
    const chunk = decodeChunk(bytes, this.#checksum);
    if (chunk.session !== this.#session)
      throw badStream(`a chunk of session ${chunk.session} arrived in session ${this.#session}`);
    if (this.ended) throw badStream("a chunk follows the end");
    if (chunk.kind === "end") {
      if (chunk.length !== this.#offset) throw badStream(`it has ${this.#offset} of ${chunk.length} bytes`);
      if (chunk.crc !== this.crc) throw badStream("the overall checksum does not match");
      if (this.#held > 0) throw badStream("it ends within a record");
      this.ended = true;
      return;
    }
    if (chunk.offset !== this.#offset)
      throw badStream(`a chunk for offset ${chunk.offset} arrived at offset ${this.#offset}`);
    this.#offset += chunk.bytes.length;
    this.crc = this.#checksum(chunk.bytes, this.crc);
    for (let rest = chunk.bytes; rest.length > 0;) {
      // Complete the record that the last chunk has begun on its own, so that the others are not copied.
      const part = this.#held > 0 ? rest.subarray(0, this.#needed - this.#held) : rest;
      rest = rest.subarray(part.length);
      this.#held += part.length;
      const isComplete = this.#held >= this.#needed;
      this.#parts.push(isComplete ? part : part.slice());
      if (isComplete) this.#parse();
    }
    this.#previousKey = this.#previousKey.slice();
  }

  /** Returns the record that describes the database. Throws `INVALID_REQUEST` if the snapshot is not complete. */
  finish(): StateMeta {
    if (!this.ended) throw badStream("it has no end");
    if (this.#meta === undefined) throw badStream("the database's metadata record is missing");
    const difference = this.#meta.tally.describeMismatch(this.#found);
    if (difference !== undefined) throw badStream(difference);
    return this.#meta;
  }

  #parse(): void {
    const bytes = this.#parts.length === 1 ? this.#parts[0]! : concatBytes(this.#parts);
    const view = viewOf(bytes);
    let at = 0;
    this.#needed = RECORD_HEADER_BYTES;
    while (bytes.length - at >= RECORD_HEADER_BYTES) {
      const keyBytes = view.getUint32(at);
      const storedBytes = view.getUint32(at + 4);
      if (keyBytes === 0 || keyBytes > PART_BYTES_MAX || storedBytes > PART_BYTES_MAX) {
        throw badStream("a record has an invalid length");
      }
      const length = RECORD_HEADER_BYTES + keyBytes + storedBytes;
      if (bytes.length - at < length) {
        this.#needed = length;
        break;
      }
      const keyAt = at + RECORD_HEADER_BYTES;
      this.#record(bytes.subarray(keyAt, keyAt + keyBytes), bytes.subarray(keyAt + keyBytes, at + length));
      at += length;
    }
    this.#parts = at === bytes.length ? [] : [bytes.slice(at)];
    this.#held = bytes.length - at;
  }

  #record(key: Uint8Array, stored: Uint8Array): void {
    if (this.#meta !== undefined) throw badStream("a record follows the last one");
    const value = openRecord(key, stored, this.#checksum);
    if (value === undefined) throw badStream("a record's checksum does not match");
    if (compareBytes(key, this.#previousKey) <= 0) throw badStream("its records are not in order");
    this.#previousKey = key;
    if (key[0] === META_KEY[0]) {
      if (key.length !== META_KEY.length) throw badStream("it has a record of an unknown kind");
      this.#meta = this.#decodeMeta(stored);
      return;
    }
    if (key[0] === REVISION_SPACE && (key.length < REVISION_KEY_BYTES || key.length > this.#longestKey)) {
      throw badStream("a revision's key has the wrong length");
    }
    this.#found.add(key, stored);
    this.#onRecord(key, stored, value);
  }

  #decodeMeta(stored: Uint8Array): StateMeta {
    try {
      return decodeMeta(stored, this.#path, this.#checksum);
    } catch (error) {
      // The checksum matched, so the sender wrote the record like this. Our own data is not corrupt.
      if (StoreError.is(error, "STATE_CORRUPT")) throw badStream("the database's metadata record is malformed");
      throw error;
    }
  }
}
