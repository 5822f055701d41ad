/**
 * Corruption detection: verifies the tables of a LevelDB database before LevelDB opens it. LevelDB writes a checksum
 * for each block, but the binding cannot make it verify them. So corruption would go unnoticed.
 *
 * LevelDB verifies its logs itself. The formats are in its doc/log_format.md and doc/table_format.md.
 */
import { type FileHandle, open, readFile } from "node:fs/promises";
import { join } from "node:path";
import { compareBytes } from "../../base/bytes.ts";
import { crc32c } from "../../base/crc32c.ts";
import type { KeyRange } from "../disk.ts";

const LOG_BLOCK_BYTES = 32_768;
const LOG_HEADER_BYTES = 7;
const FRAGMENT = { whole: 1, first: 2, middle: 3, last: 4 } as const;
const FOOTER_BYTES = 48;
const MAGIC = 0xdb4775248b80fb57n;
const MASK = 0xa282ead8;
/** The compression and the checksum that follow each block. */
const TRAILER_BYTES = 5;
/** The sequence number and the type that follow each key. */
const KEY_SUFFIX_BYTES = 8;
/** How many bytes to read and verify at a time. That takes less than a millisecond. */
const SLICE_BYTES = 256 << 10;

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

/** The size of each table, by its number. */
type Tables = ReadonlyMap<number, number>;

/** Describes the first corruption found, if any. The database may be open. */
export async function findTableCorruption(directory: string, options: VerifyOptions): Promise<string | undefined> {
  const manifest = await readManifest(directory);
  if (manifest === undefined) return undefined;
  // V8 would let dozens of megabytes of used buffers pile up, because this work allocates hardly any objects.
  const verifying = { ...options, buffer: Buffer.alloc(2 * SLICE_BYTES) };
  for (const [number, size] of tablesOf(manifest)) {
    const corruption = await corruptionOf(directory, number, size, verifying);
    if (corruption === undefined) continue;
    // If the database is open, LevelDB may have deleted the table meanwhile.
    const again = await readManifest(directory);
    if (again !== undefined && tablesOf(again).has(number)) return corruption;
  }
  return undefined;
}

async function readManifest(directory: string): Promise<Buffer | undefined> {
  try {
    const current = /^(MANIFEST-\d+)\n$/.exec(await readFile(join(directory, "CURRENT"), "latin1"));
    return current === null ? undefined : await readFile(join(directory, current[1]!));
  } catch {
    return undefined;
  }
}

/** Returns the tables that the readable part of the manifest names. */
function tablesOf(manifest: Uint8Array): Tables {
  const tables = new Map<number, number>();
  try {
    for (const edit of logRecords(manifest)) applyEdit(edit, tables);
  } catch {
    // LevelDB itself rejects a corrupt manifest, and reports why.
  }
  return tables;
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

function applyEdit(edit: Uint8Array, tables: Map<number, number>): void {
  const reader = new SliceReader(edit);
  while (!reader.ended) {
    const tag = reader.number();
    switch (tag) {
      case 1: // comparator
        reader.skip(reader.number());
        break;
      case 2: // log number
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
        tables.set(number, reader.number());
        reader.skip(reader.number());
        reader.skip(reader.number());
        break;
      }
      default:
        throw new RangeError("unknown tag");
    }
  }
}

async function corruptionOf(
  directory: string,
  number: number,
  size: number,
  options: Verifying,
): Promise<string | undefined> {
  const name = `${String(number).padStart(6, "0")}.ldb`;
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
  const footer = size - FOOTER_BYTES;
  if (footer < 0) return 0;
  /** Reads neighbouring blocks at once. The result is valid until the next read. */
  const read = async (from: number, to: number): Promise<TablePart> => {
    if (from > to || to > size) throw new RangeError("outside of the table");
    const bytes = to - from > buffer.length ? Buffer.alloc(to - from) : buffer;
    const { bytesRead } = await file.read(bytes, 0, to - from, from);
    return { from, bytes: bytes.subarray(0, bytesRead) };
  };
  const { bytes: last } = await read(footer, size);
  if (last.readBigUInt64LE(FOOTER_BYTES - 8) !== MAGIC) return size - 8;
  try {
    const reader = new SliceReader(last);
    const metaIndex = reader.handle();
    const index = reader.handle();
    const indexes = await read(metaIndex.offset, footer);
    if (!isIntact(indexes, index)) return index.offset;
    if (!isIntact(indexes, metaIndex)) return metaIndex.offset;
    const blocks = [...handlesIn(indexes, index, unverified), ...handlesIn(indexes, metaIndex, undefined)];
    for (let first = 0, end = 1; first < blocks.length; first = end++) {
      const { offset } = blocks[first]!;
      while (blocks[end]?.offset === endOf(blocks[end - 1]!) && blocks[end]!.offset - offset < SLICE_BYTES) end += 1;
      const part = await read(offset, endOf(blocks[end - 1]!));
      const corrupt = blocks.slice(first, end).find((block) => !isIntact(part, block));
      if (corrupt !== undefined) return corrupt.offset;
      await pace?.(part.bytes.length);
    }
    return undefined;
  } catch (error) {
    if (error instanceof RangeError) return footer;
    throw error;
  }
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

const endOf = ({ offset, size }: BlockHandle): number => offset + size + TRAILER_BYTES;

function isIntact({ from, bytes }: TablePart, block: BlockHandle): boolean {
  const end = endOf(block) - from;
  if (block.offset < from || end > bytes.length) return false;
  return matches(bytes.subarray(block.offset - from, end - 4), bytes.readUInt32LE(end - 4));
}

/** The blocks that an index names. It has a whole key for each, which is between that block and the next one. */
function handlesIn(
  { from, bytes }: TablePart,
  { offset, size }: BlockHandle,
  skip: KeyRange | undefined,
): BlockHandle[] {
  const end = offset - from + size - 4;
  const reader = new SliceReader(bytes.subarray(offset - from, end - 4 * bytes.readUInt32LE(end)));
  const found: BlockHandle[] = [];
  for (let beginsWithin = false; !reader.ended; ) {
    reader.number();
    const keyBytes = reader.number();
    reader.number();
    const key = reader.take(keyBytes).subarray(0, -KEY_SUFFIX_BYTES);
    const endsWithin = skip !== undefined && compareBytes(key, skip.gte) >= 0 && compareBytes(key, skip.lt) < 0;
    const handle = reader.handle();
    if (!beginsWithin || !endsWithin) found.push(handle);
    beginsWithin = endsWithin;
  }
  return found;
}

/** LevelDB stores its checksums masked. */
function matches(bytes: Uint8Array, masked: number): boolean {
  const crc = crc32c(bytes);
  return (((crc >>> 15) | (crc << 17)) + MASK) >>> 0 === masked;
}

/** Throws `RangeError` at the end of the bytes. */
class SliceReader {
  readonly #bytes: Uint8Array;
  #at = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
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
