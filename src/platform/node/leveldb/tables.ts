/**
 * Corruption detection: verifies the tables of a LevelDB database, at a start or in a scrub. LevelDB writes a checksum
 * for each block, but the binding cannot make it verify them. So corruption would go unnoticed.
 *
 * LevelDB verifies its logs itself. The formats are in its doc/log_format.md and doc/table_format.md.
 */
import { type FileHandle, open, readFile } from "node:fs/promises";
import { join } from "node:path";
import { compareBytes } from "../../../base/bytes.ts";
import { crc32c } from "../../../base/crc32c.ts";
import type { KeyRange } from "../../disk.ts";
import { isOutOfDescriptors } from "../fd-limit.ts";

const LOG_BLOCK_BYTES = 32_768;
const LOG_HEADER_BYTES = 7;
const FRAGMENT = { whole: 1, first: 2, middle: 3, last: 4 } as const;
const FOOTER_BYTES = 48;
const MAGIC = 0xdb4775248b80fb57n;
const MASK = 0xa282ead8;
/** The compression and the checksum that follow each block. */
const TRAILER_BYTES = 5;
const UNCOMPRESSED = 0;
/** The sequence number and the type that follow each key. */
export const KEY_SUFFIX_BYTES = 8;
/** How many bytes to read and verify at a time. In a scan, larger buffers survive minor GCs, and raise the peak memory. */
const SLICE_BYTES = 128 << 10;

export interface VerifyOptions {
  /** Skips the blocks that hold only keys of this range. */
  readonly unverified?: KeyRange | undefined;
  /** Gets the bytes of each slice. The next slice waits for the result. */
  readonly pace?: ((bytes: number) => Promise<void> | undefined) | undefined;
}

interface Verifying extends VerifyOptions {
  /** For all reads that fit into it. */
  readonly buffer: Buffer;
}

export interface Table {
  readonly name: string;
  readonly size: number;
  /** Its lowest and its highest key. */
  readonly first: Uint8Array;
  readonly last: Uint8Array;
}

/** The files of a database, as its manifest names them. */
interface Version {
  /** By their numbers. */
  readonly tables: Map<number, Table>;
  logNumber: number;
}

/** Describes the first corruption found, if any. The database may be open. */
export async function findTableCorruption(directory: string, options: VerifyOptions): Promise<string | undefined> {
  const manifest = await readManifest(directory);
  if (manifest === undefined) return undefined;
  // V8 would let dozens of megabytes of used buffers pile up, because this work allocates hardly any objects.
  const verifying = { ...options, buffer: Buffer.alloc(2 * SLICE_BYTES) };
  for (const [number, table] of versionOf(manifest).tables) {
    const corruption = await corruptionOf(directory, table, verifying);
    if (corruption === undefined) continue;
    // If the database is open, LevelDB may have deleted the table meanwhile.
    const again = await readManifest(directory);
    if (again !== undefined && versionOf(again).tables.has(number)) return corruption;
  }
  return undefined;
}

/** The tables that the database has now. Throws if its manifest cannot be read. */
export async function readTables(directory: string): Promise<Table[]> {
  const manifest = await readManifest(directory);
  if (manifest === undefined) throw new Error("the manifest cannot be read");
  const version: Version = { tables: new Map(), logNumber: 0 };
  for (const edit of logRecords(manifest)) applyEdit(edit, version);
  return [...version.tables.values()];
}

/** The number of the oldest log whose records are in no table. 0 if the manifest cannot be read: LevelDB then reports why. */
export async function readLogNumber(directory: string): Promise<number> {
  const manifest = await readManifest(directory);
  return manifest === undefined ? 0 : versionOf(manifest).logNumber;
}

export function fileName(number: number, extension: string): string {
  return `${String(number).padStart(6, "0")}.${extension}`;
}

async function readManifest(directory: string): Promise<Buffer | undefined> {
  try {
    const current = /^(MANIFEST-\d+)\n$/.exec(await readFile(join(directory, "CURRENT"), "latin1"));
    return current === null ? undefined : await readFile(join(directory, current[1]!));
  } catch (error) {
    // Otherwise the tables would count as verified.
    if (isOutOfDescriptors(error)) throw error;
    return undefined;
  }
}

/** Returns what the readable part of the manifest says. */
function versionOf(manifest: Uint8Array): Version {
  const version: Version = { tables: new Map(), logNumber: 0 };
  try {
    for (const edit of logRecords(manifest)) applyEdit(edit, version);
  } catch {
    // LevelDB itself rejects a corrupt manifest, and reports why.
  }
  return version;
}

function* logRecords(log: Uint8Array): Generator<Uint8Array> {
  const view = new DataView(log.buffer, log.byteOffset, log.byteLength);
  let parts: Uint8Array[] = [];
  for (let block = 0; block < log.length; block += LOG_BLOCK_BYTES) {
    const end = Math.min(block + LOG_BLOCK_BYTES, log.length);
    let at = block;
    while (at + LOG_HEADER_BYTES <= end) {
      const length = view.getUint16(at + 4, true);
      const type = log[at + 6]!;
      const from = at + LOG_HEADER_BYTES;
      // Zeros pad the end of a block. An incomplete record ends the log.
      if ((type === 0 && length === 0) || from + length > end) break;
      if (!matches(log.subarray(at + 6, from + length), view.getUint32(at, true))) throw new RangeError("checksum");
      if (type === FRAGMENT.whole || type === FRAGMENT.first) parts = [];
      parts.push(log.subarray(from, from + length));
      if (type === FRAGMENT.whole || type === FRAGMENT.last) yield Buffer.concat(parts);
      at = from + length;
    }
  }
}

function applyEdit(edit: Uint8Array, version: Version): void {
  const { tables } = version;
  const reader = new SliceReader(edit);
  while (!reader.ended) {
    const tag = reader.number();
    switch (tag) {
      case 1: // comparator
        reader.skip(reader.number());
        break;
      case 2:
        version.logNumber = reader.number();
        break;
      case 3: // next file number
      case 4: // last sequence
      case 9: // previous log number
        reader.number();
        break;
      case 5: // where a level's next compaction begins
        reader.number();
        reader.skip(reader.number());
        break;
      case 6: // deleted table
        reader.number();
        tables.delete(reader.number());
        break;
      case 7: {
        reader.number();
        const number = reader.number();
        const size = reader.number();
        const first = reader.take(reader.number()).subarray(0, -KEY_SUFFIX_BYTES);
        const last = reader.take(reader.number()).subarray(0, -KEY_SUFFIX_BYTES);
        tables.set(number, { name: fileName(number, "ldb"), size, first, last });
        break;
      }
      default:
        throw new RangeError("unknown tag");
    }
  }
}

async function corruptionOf(directory: string, { name, size }: Table, options: Verifying): Promise<string | undefined> {
  const file = await open(join(directory, name)).catch((error: NodeJS.ErrnoException) => {
    if (error.code === "ENOENT") return undefined;
    throw error;
  });
  if (file === undefined) return `its table ${name} is missing`;
  try {
    const found = (await file.stat()).size;
    if (found !== size) return `its table ${name} has ${found} bytes instead of ${size}`;
    const corruptAt = await firstCorruptBlock(file, size, options);
    return corruptAt === undefined ? undefined : `its table ${name} is corrupt at byte ${corruptAt}`;
  } finally {
    await file.close();
  }
}

/** The offset of the first block whose checksum does not match. */
async function firstCorruptBlock(
  file: FileHandle,
  size: number,
  { unverified, pace, buffer }: Verifying,
): Promise<number | undefined> {
  const isSkipped = (block: IndexEntry | undefined): boolean =>
    block !== undefined &&
    unverified !== undefined &&
    compareBytes(block.key, unverified.gte) >= 0 &&
    compareBytes(block.key, unverified.lt) < 0;
  try {
    const { data, meta } = await readIndex(file, size, buffer);
    // The keys of a block are between its key in the index and the one before.
    const blocks = data.filter((block, at) => !isSkipped(block) || !isSkipped(data[at - 1]));
    for await (const read of readBlocks(file, size, [...blocks, ...meta], buffer)) {
      for (const block of read.blocks) requireIntact(read.part, block);
      await pace?.(read.part.bytes.length);
    }
    return undefined;
  } catch (error) {
    if (error instanceof CorruptBlock) return error.offset;
    if (error instanceof RangeError) return Math.max(0, size - FOOTER_BYTES);
    throw error;
  }
}

class CorruptBlock extends RangeError {
  readonly offset: number;

  constructor(offset: number) {
    super(`the block at byte ${offset} is corrupt`);
    this.offset = offset;
  }
}

/** The blocks with the records of a table, and its other blocks. Throws a `RangeError` if the table is corrupt. */
export async function readIndex(
  file: FileHandle,
  size: number,
  buffer?: Buffer,
): Promise<{ readonly data: readonly IndexEntry[]; readonly meta: readonly IndexEntry[] }> {
  const footer = size - FOOTER_BYTES;
  const { bytes: last } = await readPart(file, size, footer, size, buffer);
  if (last.readBigUInt64LE(FOOTER_BYTES - 8) !== MAGIC) throw new CorruptBlock(size - 8);
  const reader = new SliceReader(last);
  const metaIndex = reader.handle();
  const index = reader.handle();
  const part = await readPart(file, size, metaIndex.offset, footer, buffer);
  requireIntact(part, index);
  requireIntact(part, metaIndex);
  return { data: indexEntries(entriesOf(part, index)), meta: indexEntries(entriesOf(part, metaIndex)) };
}

/** Reads the blocks, and neighbouring ones at once. It does not verify them. */
export async function* readBlocks(
  file: FileHandle,
  size: number,
  all: readonly BlockHandle[],
  buffer?: Buffer,
): AsyncGenerator<{ readonly part: TablePart; readonly blocks: readonly BlockHandle[] }, void, undefined> {
  for (let first = 0, end = 1; first < all.length; first = end++) {
    const { offset } = all[first]!;
    while (all[end]?.offset === endOf(all[end - 1]!) && all[end]!.offset - offset < SLICE_BYTES) end += 1;
    const part = await readPart(file, size, offset, endOf(all[end - 1]!), buffer);
    yield { part, blocks: all.slice(first, end) };
  }
}

/** With `buffer`, the result is valid until the next read. */
async function readPart(file: FileHandle, size: number, from: number, to: number, buffer?: Buffer): Promise<TablePart> {
  if (from < 0 || from > to || to > size) throw new RangeError("outside of the table");
  const bytes = buffer === undefined || to - from > buffer.length ? Buffer.alloc(to - from) : buffer;
  const { bytesRead } = await file.read(bytes, 0, to - from, from);
  return { from, bytes: bytes.subarray(0, bytesRead) };
}

/** The bytes of a table from the offset `from` on. */
interface TablePart {
  readonly from: number;
  readonly bytes: Buffer;
}

interface BlockHandle {
  readonly offset: number;
  readonly size: number;
}

interface IndexEntry extends BlockHandle {
  /** No key of the block is above it, and all keys of the next block are at least this one. It is a view of the index. */
  readonly key: Uint8Array;
}

const endOf = ({ offset, size }: BlockHandle): number => offset + size + TRAILER_BYTES;

function requireIntact({ from, bytes }: TablePart, block: BlockHandle): void {
  const end = endOf(block) - from;
  const isWithin = block.offset >= from && end <= bytes.length;
  if (isWithin && matches(bytes.subarray(block.offset - from, end - 4), bytes.readUInt32LE(end - 4))) return;
  throw new CorruptBlock(block.offset);
}

/** Reads the entries of a block. Offsets into them follow, which only a search needs. */
export function entriesOf({ from, bytes }: TablePart, { offset, size }: BlockHandle): SliceReader {
  const end = offset - from + size;
  if (bytes[end] !== UNCOMPRESSED) throw new RangeError("a compressed block");
  const length = size - 4 - 4 * bytes.readUInt32LE(end - 4);
  // Not a Buffer, whose `slice` would share the memory.
  return new SliceReader(new Uint8Array(bytes.buffer, bytes.byteOffset + offset - from, length));
}

/** An index shares no prefixes between its keys. */
function indexEntries(reader: SliceReader): IndexEntry[] {
  const found: IndexEntry[] = [];
  while (!reader.ended) {
    reader.number();
    const keyBytes = reader.number();
    reader.number();
    const key = reader.take(keyBytes).subarray(0, -KEY_SUFFIX_BYTES);
    found.push({ key, offset: reader.number(), size: reader.number() });
  }
  return found;
}

/** LevelDB stores its checksums masked. */
function matches(bytes: Uint8Array, masked: number): boolean {
  const crc = crc32c(bytes);
  return (((crc >>> 15) | (crc << 17)) + MASK) >>> 0 === masked;
}

/** Throws `RangeError` at the end of the bytes. */
export class SliceReader {
  readonly #bytes: Uint8Array;
  #at = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  get length(): number {
    return this.#bytes.length;
  }

  get ended(): boolean {
    return this.#at >= this.#bytes.length;
  }

  /** A varint: seven bits in each byte, the low ones first. */
  number(): number {
    let value = 0;
    for (let scale = 1; scale < 2 ** 56; scale *= 128) {
      const byte = this.#bytes[this.#at++];
      if (byte === undefined) break;
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) return value;
    }
    throw new RangeError("not a number");
  }

  byte(): number {
    this.skip(1);
    return this.#bytes[this.#at - 1]!;
  }

  handle(): BlockHandle {
    return { offset: this.number(), size: this.number() };
  }

  take(count: number): Uint8Array {
    this.skip(count);
    return this.#bytes.subarray(this.#at - count, this.#at);
  }

  skip(count: number): void {
    this.#at += count;
    if (this.#at > this.#bytes.length) throw new RangeError("it is truncated");
  }
}
