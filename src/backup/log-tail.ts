/**
 * The last entries that a member has applied, for the next log object. The Raft log cannot serve for this: it is compacted
 * within milliseconds under load, and must never wait for the target. It is pure.
 *
 * The entries are encoded, in a few large blocks. As objects, they would take twice the memory, and V8 lets its heap grow to
 * several times what it holds.
 */
import { fail } from "../base/assert.ts";
import { ByteReader, ByteWriter } from "../base/binary.ts";
import { logIndex } from "../base/ids.ts";
import { ENTRY_HEADER_BYTES, type LoggedEntry, readEntry, writeEntry } from "./log-object.ts";
import type { Position } from "./names.ts";

/** Each member keeps this much: a leader for merges, and a follower to continue the chain if it is elected. */
const KEPT_BYTES = 4 << 20;
/** What an entry counts for besides its data and its header. That covers its objects while it is uploaded. */
const OVERHEAD_BYTES = 256;
const BLOCK_BYTES = 64 << 10;

export interface TailEntry extends LoggedEntry {
  readonly isSealed: boolean;
}

interface Block {
  /** The index of its first entry. */
  readonly first: number;
  /** For each entry, the sum of the encoded bytes of all earlier entries, also of other blocks. */
  readonly offsets: number[];
  bytes: Uint8Array;
}

export class LogTail {
  readonly generation: number;
  readonly #maxBytes: number;
  /** Oldest first. The first one may begin with entries up to `#base`. */
  readonly #blocks: Block[] = [];
  /** Appends to the last block. */
  #writer: ByteWriter | undefined;
  /** The index of the entry before the first one. */
  #base: number;
  #last: number;
  /** The offset of the next entry. */
  #end = 0;
  /** The index of the first entry after which the state was sealed. */
  #sealedAt = Infinity;
  /** The first entry is the one that has lifted the seal of the previous generation. */
  #followsSeal: boolean;

  /** It keeps at most `maxBytes` that are not uploaded yet. Beyond that, a snapshot closes the gap. */
  constructor(generation: number, base: number, followsSeal: boolean, maxBytes: number) {
    this.#maxBytes = maxBytes;
    this.generation = generation;
    this.#base = base;
    this.#last = base;
    this.#followsSeal = followsSeal;
  }

  /** What counts against its limits. */
  get heldBytes(): number {
    return this.bytesAfter(0) + (this.#last - this.#base) * OVERHEAD_BYTES;
  }

  /** Copies the entry. The entries up to `uploaded` are no longer needed. */
  push(entry: TailEntry, uploaded: number): void {
    if (entry.index !== this.#last + 1) fail("backup", `entry ${entry.index} comes instead of ${this.#last + 1}`);
    const size = ENTRY_HEADER_BYTES + entry.data.length;
    this.#blockWithCapacity(size).offsets.push(this.#end);
    writeEntry(this.#writer!, entry);
    this.#last = entry.index;
    this.#end += size;
    if (entry.isSealed) this.#sealedAt = Math.min(this.#sealedAt, entry.index);
    while (this.heldBytes > (this.#base < uploaded ? KEPT_BYTES : this.#maxBytes)) {
      this.#base += 1;
      this.#followsSeal = false;
      const { first, offsets } = this.#blocks[0]!;
      if (first + offsets.length === this.#base + 1) this.#blocks.shift();
    }
  }

  #blockWithCapacity(size: number): Block {
    const last = this.#blocks.at(-1);
    if (last !== undefined) {
      const used = this.#end - last.offsets[0]!;
      if (used + size <= last.bytes.length) return last;
      // Otherwise small entries between large ones would each hold a whole block.
      if (used < 0.75 * last.bytes.length) last.bytes = last.bytes.slice(0, used);
    }
    const block = { first: this.#last + 1, offsets: [], bytes: new Uint8Array(Math.max(BLOCK_BYTES, size)) };
    this.#blocks.push(block);
    this.#writer = new ByteWriter(block.bytes);
    return block;
  }

  /** Whether it has all entries after this index. 0 stands for the seal of the previous generation. */
  reaches(after: number): boolean {
    return after === 0 ? this.#followsSeal : after >= this.#base;
  }

  /** Whether it has all entries after this state. */
  continues({ generation, index, isSealed }: Position): boolean {
    if (generation === this.generation) return this.reaches(index);
    return generation === this.generation - 1 && isSealed && this.reaches(0);
  }

  /** The encoded bytes of the entries that it has after this index. */
  bytesAfter(index: number): number {
    const next = Math.max(index, this.#base) + 1;
    if (next > this.#last) return 0;
    const { first, offsets } = this.#blockOf(next);
    return this.#end - offsets[next - first]!;
  }

  /** The entries that it has after this index, until they have `maxBytes` or more. Their data must not be changed. */
  entriesAfter(index: number, maxBytes: number): readonly TailEntry[] {
    const entries: TailEntry[] = [];
    let size = 0;
    for (let next = Math.max(index, this.#base) + 1; next <= this.#last && size < maxBytes; next++) {
      const { first, offsets, bytes } = this.#blockOf(next);
      const entry = readEntry(new ByteReader(bytes, offsets[next - first]! - offsets[0]!), logIndex(next));
      entries.push({ ...entry, isSealed: next >= this.#sealedAt });
      size += ENTRY_HEADER_BYTES + entry.data.length;
    }
    return entries;
  }

  /** A binary search for the last block that begins at or before this entry. */
  #blockOf(index: number): Block {
    let [low, high] = [0, this.#blocks.length - 1];
    while (low < high) {
      const middle = (low + high + 1) >>> 1;
      if (this.#blocks[middle]!.first <= index) low = middle;
      else high = middle - 1;
    }
    return this.#blocks[low]!;
  }
}
