/**
 * A write batch that can be sent again. LevelDB's binding discards a batch whose write has failed, and a flush cannot
 * build it twice, because that changes the inventory.
 */
import { ByteReader, ByteWriter } from "../base/binary.ts";
import { EMPTY } from "../base/bytes.ts";
import type { Database, DatabaseWriter } from "../platform/disk.ts";

const PAGE_BYTES = 128 << 10;
/** Whether it is a put, and two lengths. */
const OP_HEADER_BYTES = 9;

/** Operations are packed, because an object for each would take more memory than most records. */
interface Page {
  readonly bytes: Uint8Array;
  readonly writer: ByteWriter;
  freeBytes: number;
  ops: number;
}

export class RecordingWriter implements DatabaseWriter {
  readonly #database: Database;
  readonly #first: DatabaseWriter;
  readonly #pages: Page[] = [];
  readonly #spare: Uint8Array[];

  /** Overwrites the pages of `previous`. New ones for each flush would cause more major GCs. */
  constructor(database: Database, previous: RecordingWriter | undefined) {
    this.#spare = previous === undefined ? [] : previous.#pages.map(({ bytes }) => bytes);
    this.#database = database;
    this.#first = database.writer();
  }

  put(key: Uint8Array, value: Uint8Array): void {
    this.#first.put(key, value);
    this.#record(true, key, value);
  }

  del(key: Uint8Array): void {
    this.#first.del(key);
    this.#record(false, key, EMPTY);
  }

  yieldToEventLoop(): Promise<void> {
    return this.#first.yieldToEventLoop();
  }

  write(options: { readonly sync: boolean }): Promise<void> {
    return this.#first.write(options);
  }

  abandon(): Promise<void> {
    return this.#first.abandon();
  }

  /** Writes the same operations in a new batch. */
  async writeAgain(options: { readonly sync: boolean }): Promise<void> {
    const writer = this.#database.writer();
    for (const { bytes, ops } of this.#pages) {
      const reader = new ByteReader(bytes);
      for (let i = 0; i < ops; i++) {
        const [isPut, key, value] = [reader.flag(), reader.bytes(), reader.bytes()];
        if (isPut) writer.put(key, value);
        else writer.del(key);
      }
      await writer.yieldToEventLoop();
    }
    await writer.write(options);
  }

  #record(isPut: boolean, key: Uint8Array, value: Uint8Array): void {
    const size = OP_HEADER_BYTES + key.length + value.length;
    let page = this.#pages.at(-1);
    if (page === undefined || page.freeBytes < size) {
      const bytes = size > PAGE_BYTES ? new Uint8Array(size) : (this.#spare.pop() ?? new Uint8Array(PAGE_BYTES));
      page = { bytes, writer: new ByteWriter(bytes), freeBytes: bytes.length, ops: 0 };
      this.#pages.push(page);
    }
    page.writer.flag(isPut);
    page.writer.bytes(key);
    page.writer.bytes(value);
    page.freeBytes -= size;
    page.ops += 1;
  }
}
