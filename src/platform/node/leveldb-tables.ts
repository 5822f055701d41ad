/**
 * Corruption detection: verifies the tables of a LevelDB database before LevelDB opens it. LevelDB writes a checksum
 * for each block, but the binding cannot make it verify them. So corruption would go unnoticed.
 *
 * LevelDB verifies its logs itself. The formats are in its doc/log_format.md and doc/table_format.md.
 */
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { crc32c } from "../../base/crc32c.ts";
import { setImmediate } from "./real-time.ts";

const LOG_BLOCK_BYTES = 32_768;
const LOG_HEADER_BYTES = 7;
const FRAGMENT = { whole: 1, first: 2, middle: 3, last: 4 } as const;
const FOOTER_BYTES = 48;
const MAGIC = 0xdb4775248b80fb57n;
const MASK = 0xa282ead8;
/** How many bytes to verify per event loop iteration. That takes about a millisecond. */
const SLICE_BYTES = 1 << 20;

const yieldToEventLoop = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

/** The size of each table, by its number. */
type Tables = ReadonlyMap<number, number>;

/** Describes the first corruption found, if any. */
export async function findTableCorruption(directory: string): Promise<string | undefined> {
  const manifest = await readManifest(directory);
  if (manifest === undefined) return undefined;
  const corruption = await corruptionOf(directory, tablesOf(manifest));
  if (corruption === undefined) return undefined;
  // If the manifest has changed, another process uses the database and may have deleted the table.
  const again = await readManifest(directory);
  return again?.equals(manifest) ? corruption : undefined;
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

async function corruptionOf(directory: string, tables: Tables): Promise<string | undefined> {
  for (const [number, size] of tables) {
    const name = `${String(number).padStart(6, "0")}.ldb`;
    const bytes = await readFile(join(directory, name)).catch((error: NodeJS.ErrnoException) => {
      if (error.code === "ENOENT") return undefined;
      throw error;
    });
    if (bytes === undefined) return `its table ${name} is missing`;
    if (bytes.length !== size) return `its table ${name} has ${bytes.length} bytes instead of ${size}`;
    const corruptAt = await firstCorruptBlock(bytes);
    if (corruptAt !== undefined) return `its table ${name} is corrupt at byte ${corruptAt}`;
  }
  return undefined;
}

/** The offset of the first block whose checksum does not match. */
async function firstCorruptBlock(table: Uint8Array): Promise<number | undefined> {
  const footer = table.length - FOOTER_BYTES;
  if (footer < 0) return 0;
  const view = new DataView(table.buffer, table.byteOffset, table.byteLength);
  if (view.getBigUint64(table.length - 8, true) !== MAGIC) return table.length - 8;
  try {
    const reader = new SliceReader(table.subarray(footer));
    const metaIndex = reader.handle();
    const index = reader.handle();
    if (!isIntact(table, view, index)) return index.offset;
    if (!isIntact(table, view, metaIndex)) return metaIndex.offset;
    let slice = 0;
    for (const block of [metaIndex, index].flatMap((one) => handlesIn(table, view, one))) {
      if (!isIntact(table, view, block)) return block.offset;
      slice += block.size;
      if (slice < SLICE_BYTES) continue;
      slice = 0;
      await yieldToEventLoop();
    }
    return undefined;
  } catch (error) {
    if (error instanceof RangeError) return footer;
    throw error;
  }
}

interface BlockHandle {
  readonly offset: number;
  readonly size: number;
}

function isIntact(table: Uint8Array, view: DataView, { offset, size }: BlockHandle): boolean {
  const end = offset + size + 1;
  if (end + 4 > table.length) return false;
  return matches(table.subarray(offset, end), view.getUint32(end, true));
}

function handlesIn(table: Uint8Array, view: DataView, { offset, size }: BlockHandle): BlockHandle[] {
  const restarts = view.getUint32(offset + size - 4, true);
  const reader = new SliceReader(table.subarray(offset, offset + size - 4 - 4 * restarts));
  const found: BlockHandle[] = [];
  while (!reader.ended) {
    reader.number();
    const keyBytes = reader.number();
    reader.number();
    reader.skip(keyBytes);
    found.push(reader.handle());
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

  skip(count: number): void {
    this.#at += count;
    if (this.#at > this.#bytes.length) throw new RangeError("it is truncated");
  }
}
