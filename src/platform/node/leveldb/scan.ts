/**
 * Reads the records of a LevelDB database from its table files, for the scan at a start. The binding's iterator
 * allocates two buffers for each record, which was half of a start with many leases
 * (docs/internals/design/storage.md#table-scan). The format is in LevelDB's doc/table_format.md.
 *
 * Like that iterator, it does not verify the blocks. The open has done so, or the scrub will (leveldb/tables.ts).
 */
import { open } from "node:fs/promises";
import { join } from "node:path";
import { compareBytes, copyBytes, EMPTY, equalBytes } from "../../../base/bytes.ts";
import { shortLivedTuple } from "../../../base/tuple.ts";
import { entriesOf, KEY_SUFFIX_BYTES, readBlocks, readIndex, SliceReader, type Table } from "./tables.ts";

/** The type of an entry that is no deletion. */
const PUT = 1;

type Pair = readonly [key: Uint8Array, value: Uint8Array];

/** Merges the tables, as LevelDB's iterator does. One call at a time. */
export class TableScan {
  readonly #directory: string;
  readonly #gte: Uint8Array;
  /** The tables that the scan has not reached, the next one last. So only tables that overlap are open at once. */
  readonly #waiting: Table[];
  /** Each is at an entry. */
  readonly #cursors: Cursor[] = [];
  #previousKey: Uint8Array | undefined;

  constructor(directory: string, tables: readonly Table[], gte: Uint8Array) {
    this.#directory = directory;
    this.#gte = gte;
    this.#waiting = tables
      .filter(({ last }) => compareBytes(last, gte) >= 0)
      .sort((a, b) => compareBytes(b.first, a.first));
  }

  /** The next `count` pairs, or about `bytes` of them. None at the end. Throws if a table is malformed or missing. */
  async next(count: number, bytes: number): Promise<Pair[]> {
    const pairs: Pair[] = [];
    while (pairs.length < count && bytes > 0) {
      const cursor = this.#lowest();
      const table = this.#waiting.at(-1);
      if (table !== undefined && (cursor === undefined || compareBytes(table.first, cursor.key) <= 0)) {
        const opened = new Cursor(blocksOf(this.#directory, this.#waiting.pop()!, this.#gte));
        this.#cursors.push(opened);
        await this.#load(opened);
        continue;
      }
      if (cursor === undefined) break;
      const { key, value } = cursor;
      const isCurrent = this.#previousKey === undefined || !equalBytes(key, this.#previousKey);
      this.#previousKey = key;
      if (isCurrent && value !== undefined && compareBytes(key, this.#gte) >= 0) {
        pairs.push(shortLivedTuple(key, value));
        bytes -= key.length + value.length;
      }
      if (!cursor.step()) await this.#load(cursor);
    }
    return pairs;
  }

  async close(): Promise<void> {
    for (const cursor of this.#cursors.splice(0)) await cursor.close();
  }

  /** The cursor at the newest version of the lowest key. */
  #lowest(): Cursor | undefined {
    let lowest: Cursor | undefined;
    for (const cursor of this.#cursors) {
      if (lowest === undefined || compareEntries(cursor, lowest) < 0) lowest = cursor;
    }
    return lowest;
  }

  async #load(cursor: Cursor): Promise<void> {
    if (!(await cursor.load())) this.#cursors.splice(this.#cursors.indexOf(cursor), 1);
  }
}

function compareEntries(a: Cursor, b: Cursor): number {
  return compareBytes(a.key, b.key) || b.sequence - a.sequence;
}

/** The blocks of a table that may have keys from `gte` on. Each list has the next one last. */
async function* blocksOf(directory: string, { name, size }: Table, gte: Uint8Array): AsyncGenerator<SliceReader[]> {
  const file = await open(join(directory, name));
  try {
    const wanted = (await readIndex(file, size)).data.filter(({ key }) => compareBytes(key, gte) >= 0);
    for await (const { part, blocks } of readBlocks(file, size, wanted)) {
      yield blocks.map((block) => entriesOf(part, block)).reverse();
    }
  } finally {
    await file.close();
  }
}

/** A position in one table, at one version of a record. */
class Cursor {
  key: Uint8Array = EMPTY;
  /** Undefined for a deletion. */
  value: Uint8Array | undefined;
  /** The version with the highest number is the current one. */
  sequence = 0;
  readonly #blocks: AsyncGenerator<SliceReader[]>;
  #block = new SliceReader(EMPTY);
  /** The other blocks of the last read, the next one last. */
  #loaded: SliceReader[] = [];
  /** The last key with its suffix. An entry stores only the bytes in which its key differs. */
  #internalKey = new Uint8Array(0);

  constructor(blocks: AsyncGenerator<SliceReader[]>) {
    this.#blocks = blocks;
  }

  /** Moves to the first entry of the next read. Returns false at the end of the table, which closes it. */
  async load(): Promise<boolean> {
    const { done, value } = await this.#blocks.next();
    if (done === true) return false;
    this.#loaded = value;
    return this.step() || this.load();
  }

  /** Moves to the next entry. Returns false at the end of the loaded blocks. */
  step(): boolean {
    while (this.#block.ended) {
      if (this.#loaded.length === 0) return false;
      this.#block = this.#loaded.pop()!;
    }
    const block = this.#block;
    const shared = block.number();
    const length = shared + block.number();
    const valueBytes = block.number();
    // A corrupt length must not take gigabytes.
    if (length < KEY_SUFFIX_BYTES || length > block.length) throw new RangeError("a malformed entry");
    if (length > this.#internalKey.length) {
      const longer = new Uint8Array(length);
      longer.set(this.#internalKey);
      this.#internalKey = longer;
    }
    const key = this.#internalKey;
    for (let at = shared; at < length; at++) key[at] = block.byte();
    const value = block.take(valueBytes);
    // The suffix is the type, and then the sequence number, little-endian.
    const suffix = length - KEY_SUFFIX_BYTES;
    let sequence = 0;
    for (let at = length - 1; at > suffix; at--) sequence = 256 * sequence + key[at]!;
    this.key = copyBytes(key, 0, suffix);
    this.value = key[suffix] === PUT ? value : undefined;
    this.sequence = sequence;
    return true;
  }

  async close(): Promise<void> {
    await this.#blocks.return(undefined);
  }
}
