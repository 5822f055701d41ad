/**
 * The upkeep of the value log during one flush (value-log.ts): stores the new large values, releases those of dropped
 * revisions, and relocates the live values of one segment.
 */
import { LARGE_VALUE } from "../base/bytes.ts";
import type { LargeRecord } from "../base/large-record.ts";
import { type Block, type Blocks, forEachSlot, isInValueLog } from "./blocks.ts";
import type { StateReader } from "./state-reader.ts";
import { RECORD_CRC_BYTES } from "./state-record.ts";
import { POINTER_BYTES, pointerIn, putPointer, type ValueSegment } from "./value-log.ts";

/** Counts work. Returns a promise if it is time to yield to the event loop. */
export type Pace = (bytes: number) => Promise<void> | undefined;

export class ValueUpkeep {
  readonly #reader: StateReader;
  /** The segment whose values this flush relocates. */
  readonly #due: ValueSegment | undefined;
  #isWriting = false;

  constructor(reader: StateReader) {
    this.#reader = reader;
    this.#due = reader.values?.nextToCollect();
  }

  /** Call this first. */
  async begin(): Promise<void> {
    if (this.#due !== undefined) await this.#beginWriting();
  }

  /** Await the result, if there is one, before you `store` this record. */
  prepare({ value }: LargeRecord): Promise<void> | undefined {
    return this.#isWriting || this.#reader.values!.find(value) !== undefined ? undefined : this.#beginWriting();
  }

  /**
   * Stores the value of a record in the value log, unless the WAL already has it. Returns the record with a pointer
   * instead of the value.
   */
  store(main: number, { head, value, crc }: LargeRecord): Uint8Array {
    const values = this.#reader.values!;
    const logged = values.find(value);
    const pointer = logged === undefined ? values.put(value, crc) : { ...logged, crc };
    values.retain(pointer, main);
    const short = new Uint8Array(head.length + POINTER_BYTES);
    short.set(head);
    putPointer(short, head.length, pointer);
    return short;
  }

  /**
   * Releases the value of a dropped revision of `size` bytes, if it is in the value log. Returns how many bytes the
   * database itself holds of the revision.
   */
  release(block: Block, slot: number, size: number): number {
    const record = size < LARGE_VALUE ? undefined : this.#reader.recordIn(block, slot);
    if (record === undefined || !isInValueLog(record)) return size;
    const pointer = pointerIn(record);
    this.#reader.values?.drop(pointer);
    return size - pointer.length + POINTER_BYTES;
  }

  /**
   * Call this last. Resolves when all values are durable, with the blocks whose values were relocated. Their records
   * have the new pointers, and no CRC yet.
   */
  async finish(blocks: Blocks, pace: Pace): Promise<ReadonlyMap<Block, Uint8Array>> {
    const moved =
      this.#due === undefined ? new Map<Block, Uint8Array>() : await this.#relocate(this.#due, blocks, pace);
    if (this.#isWriting) await this.#reader.values!.write();
    return moved;
  }

  #beginWriting(): Promise<void> {
    this.#isWriting = true;
    return this.#reader.values!.begin();
  }

  /** Garbage collection: copies the live values out of a segment. */
  async #relocate(from: ValueSegment, blocks: Blocks, pace: Pace): Promise<Map<Block, Uint8Array>> {
    const values = this.#reader.values!;
    const moved = new Map<Block, Uint8Array>();
    for (const block of blocks.between(from.first, from.last)) {
      const stored = block.hasPointers && block.live > 0 ? this.#reader.stored(block.key)?.slice() : undefined;
      if (stored === undefined) continue;
      await pace(stored.length);
      const moving: (readonly [place: number, record: Uint8Array])[] = [];
      forEachSlot(stored, (slot, at, end) => {
        const record = stored.subarray(at, end);
        if (record.length <= RECORD_CRC_BYTES || !isInValueLog(record) || block.isDropped(slot)) return;
        if (pointerIn(record).segment === from.name) moving.push([slot, record]);
      });
      for (const [slot, record] of moving) {
        const old = pointerIn(record);
        const value = values.read(old);
        const main = block.mainAt(slot);
        if (value === undefined) throw this.#reader.corruptRevision(main, block.subAt(slot));
        const next = values.put(value, old.crc);
        values.drop(old);
        values.retain(next, main);
        putPointer(record, record.length - POINTER_BYTES, next);
        moved.set(block, stored);
        await pace(value.length);
      }
    }
    return moved;
  }
}
