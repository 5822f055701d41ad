/**
 * The snapshot file format, for backups (docs/internals/file-format.md):
 *
 *    "QSNAP\r\n\x1a" | frames | fewer than 512 zeros | SHA-256 of everything before it
 *
 * Each frame is prefixed with its length, in 4 bytes. The first frame is a `SnapshotHead`. The others are the chunks of
 * a snapshot stream (snapshot-format.ts). quorate's client computes the SHA-256 of a file that it downloads, so that the
 * member does not spend time on it. For a backup, and for etcd's clients, the member computes it.
 */

import {
  concatBytes,
  decodeUtf8,
  EMPTY,
  encodeUtf8,
  equalBytes,
  put32,
  readCounter,
  viewOf,
  writeCounter,
} from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import {
  type ClusterId,
  clusterId,
  type LogIndex,
  logIndex,
  type MemberId,
  memberId,
  type Term,
  term,
} from "../base/ids.ts";
import { shortLivedTuple } from "../base/tuple.ts";
import type { Checksum } from "../platform/checksum.ts";
import { createSha256 } from "../platform/sha256.ts";
import { otherFormat } from "./corruption.ts";
import { CHUNK_BYTES } from "./snapshot-format.ts";
import { SnapshotReader } from "./snapshot-reader.ts";
import type { StateRecord, StateSnapshot } from "./state-backend.ts";

/** `etcdctl` accepts a snapshot file as complete if its length is a multiple of this, plus the digest. */
export const SNAPSHOT_PAGE_BYTES = 512;

/** The magic number. A transfer that treats the file as text changes these bytes, so the corruption shows at once. */
const MAGIC: Uint8Array = Uint8Array.of(0x51, 0x53, 0x4e, 0x41, 0x50, 0x0d, 0x0a, 0x1a);
const VERSION = 2;
const HEADER_BYTES = 49;
const DIGEST_BYTES = 32;
/** Each chunk carries the number of its stream. In a file it is always 0. */
const SESSION = 0;
/** The largest piece that `snapshotPieces` yields: four chunks, and room for their lengths and the head. */
const PIECE_BYTES: number = 4 * CHUNK_BYTES + 1_024;

export interface SnapshotHead {
  /** The id by which the members of the cluster recognise each other. It is not the id in response headers. */
  readonly peerClusterId: ClusterId;
  /** The member that took the snapshot. */
  readonly memberId: MemberId;
  /** The last entry of the Raft log that the snapshot includes. */
  readonly index: LogIndex;
  /** The term of that entry. */
  readonly term: Term;
  /** The store's revision. */
  readonly revision: number;
  /** The revision up to which the history was compacted. -1 if it never was. */
  readonly compactRevision: number;
  /** The version of quorate that the member ran. */
  readonly serverVersion: string;
}

/** The content of a snapshot file. */
export interface SnapshotSummary extends SnapshotHead {
  /** A CRC-32 of the state. */
  readonly hash: number;
  /** The number of records, most of them revisions of keys. */
  readonly records: number;
  /** The size of the file in bytes. */
  readonly bytes: number;
}

/** The source of a member's state: `StateBackend.snapshot()`. */
export type SnapshotSource = Pick<StateSnapshot, "stream">;

/**
 * The bytes of the file without the padding and the digest, in pieces of about 256 KiB. A piece is valid only until the caller
 * takes the next one. Smaller pieces would save a little memory. But an upload would take more iterations of a busy
 * event loop, and a stop may have to wait for that upload.
 */
export async function* snapshotPieces(
  head: SnapshotHead,
  source: SnapshotSource,
): AsyncGenerator<Uint8Array, void, undefined> {
  const piece = new Uint8Array(PIECE_BYTES);
  piece.set(MAGIC);
  let length = writeFrame(piece, MAGIC.length, encodeHead(head));
  for await (const chunk of source.stream(SESSION, false, true)) {
    if (length + 4 + chunk.length > PIECE_BYTES) {
      yield piece.subarray(0, length);
      length = 0;
    }
    length = writeFrame(piece, length, chunk);
  }
  yield piece.subarray(0, length);
}

/** The whole file, for a member that stores it by itself. */
export async function* snapshotFile(
  head: SnapshotHead,
  source: SnapshotSource,
): AsyncGenerator<Uint8Array, void, undefined> {
  const digest = createSha256();
  for await (const piece of snapshotPieces(head, source)) {
    digest.update(piece);
    yield piece.slice();
  }
  yield digest.digest();
}

/** Returns the end of the frame. */
function writeFrame(to: Uint8Array, at: number, bytes: Uint8Array): number {
  put32(to, at, bytes.length);
  to.set(bytes, at + 4);
  return at + 4 + bytes.length;
}

function encodeHead(head: SnapshotHead): Uint8Array {
  const version = encodeUtf8(head.serverVersion);
  const bytes = new Uint8Array(HEADER_BYTES + version.length);
  const view = viewOf(bytes);
  bytes[0] = VERSION;
  view.setBigUint64(1, head.peerClusterId);
  view.setBigUint64(9, head.memberId);
  writeCounter(bytes, 17, head.index);
  writeCounter(bytes, 25, head.term);
  writeCounter(bytes, 33, head.revision);
  writeCounter(bytes, 41, head.compactRevision + 1);
  bytes.set(version, HEADER_BYTES);
  return bytes;
}

function decodeHead(bytes: Uint8Array): SnapshotHead {
  if (bytes.length < HEADER_BYTES) throw corrupt("its header is malformed");
  const view = viewOf(bytes);
  try {
    return {
      peerClusterId: clusterId(view.getBigUint64(1)),
      memberId: memberId(view.getBigUint64(9)),
      index: logIndex(readCounter(view, 17)),
      term: term(readCounter(view, 25)),
      revision: readCounter(view, 33),
      compactRevision: readCounter(view, 41) - 1,
      serverVersion: decodeUtf8(bytes.subarray(HEADER_BYTES)),
    };
  } catch (cause) {
    throw corrupt("its header is malformed", cause);
  }
}

function corrupt(what: string, cause?: unknown): StoreError {
  return new StoreError("SNAPSHOT_CORRUPT", { message: `quorate: the snapshot cannot be used: ${what}`, cause });
}

/**
 * Yields the records of a file in key order, and returns its summary. The digest is verified last, so do not rely on
 * any record before the end. Throws `SNAPSHOT_CORRUPT`, `FORMAT_TOO_NEW`, `FORMAT_TOO_OLD`, and the errors of `source`. Without
 * `yieldsRecords`, it only verifies them: lists of records survive minor GCs, and make the heap grow.
 */
export async function* readSnapshotFile(
  source: AsyncIterable<Uint8Array>,
  checksum: Checksum,
  { yieldsRecords = true }: { readonly yieldsRecords?: boolean } = {},
): AsyncGenerator<readonly StateRecord[], SnapshotSummary, undefined> {
  const digest = createSha256();
  let records: StateRecord[] = [];
  let count = 0;
  const reader = new SnapshotReader({
    session: SESSION,
    path: "the snapshot",
    checksum,
    onRecord: (key, stored, payload) => {
      if (yieldsRecords) records.push(shortLivedTuple(key, payload, stored));
      count += 1;
    },
  });
  let buffered: Uint8Array = EMPTY;
  /** The memory of `buffered`. It is reused unless the caller gets records, which are views of it. */
  let space: Uint8Array = EMPTY;
  let bytes = 0;
  let hasMagic = false;
  let head: SnapshotHead | undefined;
  /** Set if the head names another version. Only the digest tells that from a flipped byte, so it reads on to the end. */
  let otherVersion: number | undefined;
  /** Takes the next `length` bytes off the buffer. Undefined if it has fewer. */
  const take = (length: number): Uint8Array | undefined => {
    if (buffered.length < length) return undefined;
    const taken = buffered.subarray(0, length);
    buffered = buffered.subarray(length);
    return taken;
  };
  /** Takes the next frame. Undefined if it has not arrived in full. */
  const frame = (): Uint8Array | undefined => {
    if (buffered.length < 4) return undefined;
    const length = viewOf(buffered).getUint32(0);
    if (length > CHUNK_BYTES) throw corrupt("a frame has an invalid length");
    const taken = take(4 + length);
    if (taken === undefined) return undefined;
    digest.update(taken);
    return taken.subarray(4);
  };
  for await (const piece of source) {
    bytes += piece.length;
    // Copy the piece, because the source may reuse its memory.
    const length = buffered.length + piece.length;
    if (yieldsRecords || length > space.length) space = new Uint8Array(length + (yieldsRecords ? 0 : CHUNK_BYTES));
    space.set(buffered);
    space.set(piece, buffered.length);
    buffered = space.subarray(0, length);
    if (!hasMagic) {
      const known = Math.min(buffered.length, MAGIC.length);
      if (!equalBytes(buffered.subarray(0, known), MAGIC.subarray(0, known))) {
        throw corrupt("it is not a quorate snapshot");
      }
      const magic = take(MAGIC.length);
      if (magic === undefined) continue;
      digest.update(magic);
      hasMagic = true;
    }
    while (!reader.ended && otherVersion === undefined) {
      const next = frame();
      if (next === undefined) break;
      if (head !== undefined) asCorrupt(() => reader.chunk(next));
      else if (next.length > 0 && next[0] !== VERSION) otherVersion = next[0];
      else head = decodeHead(next);
      // One list for each chunk. The list of a whole piece would survive minor GCs.
      if (records.length === 0) continue;
      yield records;
      records = [];
    }
    if (otherVersion !== undefined) digest.update(take(Math.max(0, buffered.length - DIGEST_BYTES))!);
    if (reader.ended && buffered.length >= SNAPSHOT_PAGE_BYTES + DIGEST_BYTES)
      throw corrupt("there are bytes after its end");
  }
  if (otherVersion !== undefined) {
    if (!equalBytes(buffered, digest.digest())) throw corrupt("its digest does not match");
    throw otherFormat("the snapshot", otherVersion, VERSION);
  }
  if (!reader.ended || head === undefined || buffered.length < DIGEST_BYTES) {
    throw corrupt(`it is truncated, after ${bytes} bytes`);
  }
  const padding = buffered.subarray(0, -DIGEST_BYTES);
  if (padding.some((byte) => byte !== 0)) throw corrupt("there are bytes after its end");
  digest.update(padding);
  if (!equalBytes(buffered.subarray(-DIGEST_BYTES), digest.digest())) throw corrupt("its digest does not match");
  const meta = asCorrupt(() => reader.finish());
  if (meta.index !== head.index || meta.term !== head.term)
    throw corrupt("its header and its state refer to different entries");
  return { ...head, hash: reader.crc, records: count, bytes };
}

/** Verifies a whole file and returns its summary. Throws the same errors as `readSnapshotFile`. */
export async function inspectSnapshot(source: AsyncIterable<Uint8Array>, checksum: Checksum): Promise<SnapshotSummary> {
  const reading = readSnapshotFile(source, checksum, { yieldsRecords: false });
  for (;;) {
    const next = await reading.next();
    if (next.done === true) return next.value;
  }
}

/** The version of quorate that has written a file. It reads only the head, and verifies nothing. Undefined if that is malformed. */
export async function serverVersionOf(source: AsyncIterable<Uint8Array>): Promise<string | undefined> {
  const headAt = MAGIC.length + 4;
  let bytes: Uint8Array = EMPTY;
  for await (const piece of source) {
    bytes = concatBytes([bytes, piece]);
    if (bytes.length < headAt) continue;
    const length = viewOf(bytes).getUint32(MAGIC.length);
    if (length > CHUNK_BYTES) break;
    if (bytes.length >= headAt + length) return decodeUtf8(bytes.subarray(headAt + HEADER_BYTES, headAt + length));
  }
  return undefined;
}

/** `SnapshotReader` throws `INVALID_REQUEST` for a bad chunk. In a file that is corruption: `SNAPSHOT_CORRUPT`. */
function asCorrupt<T>(read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (!StoreError.is(error, "INVALID_REQUEST")) throw error;
    throw new StoreError("SNAPSHOT_CORRUPT", { message: error.message, cause: error });
  }
}
