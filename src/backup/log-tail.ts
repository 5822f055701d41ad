/**
 * The last entries that a member has applied, for the next log object. The Raft log cannot serve for this: it is compacted
 * within milliseconds under load, and must never wait for the target. It is pure.
 */
import { fail } from "../base/assert.ts";
import { ENTRY_HEADER_BYTES, type LoggedEntry } from "./log-object.ts";
import type { Position } from "./names.ts";

/** Each member keeps this much: a leader for merges, and a follower to continue the chain if it is elected. */
const KEPT_BYTES = 4 << 20;
/** A leader keeps at most this much that is not uploaded yet. Beyond that, a snapshot closes the gap. */
const TAIL_BYTES_MAX = 32 << 20;
/** The memory of an entry, besides its data and its header. */
const OVERHEAD_BYTES = 256;

export interface TailEntry extends LoggedEntry {
  readonly isSealed: boolean;
}

export class LogTail {
  readonly generation: number;
  /** By index. `offset` is the sum of the encoded bytes of all earlier entries. */
  readonly #entries = new Map<number, { readonly entry: TailEntry; readonly offset: number }>();
  /** The index of the entry before the first one. */
  #base: number;
  #end = 0;
  /** The first entry is the one that has lifted the seal of the previous generation. */
  #followsSeal: boolean;

  constructor(generation: number, base: number, followsSeal: boolean) {
    this.generation = generation;
    this.#base = base;
    this.#followsSeal = followsSeal;
  }

  /** The memory that it holds. */
  get heldBytes(): number {
    return this.bytesAfter(0) + this.#entries.size * OVERHEAD_BYTES;
  }

  /** The entries up to `uploaded` are no longer needed. */
  push(entry: TailEntry, uploaded: number): void {
    const expected = this.#base + this.#entries.size + 1;
    if (entry.index !== expected) fail("backup", `entry ${entry.index} comes instead of ${expected}`);
    this.#entries.set(entry.index, { entry, offset: this.#end });
    this.#end += ENTRY_HEADER_BYTES + entry.data.length;
    while (this.heldBytes > (this.#base < uploaded ? KEPT_BYTES : TAIL_BYTES_MAX)) {
      this.#entries.delete(++this.#base);
      this.#followsSeal = false;
    }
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
    return this.#end - (this.#entries.get(Math.max(index, this.#base) + 1)?.offset ?? this.#end);
  }

  /** The entries that it has after this index, until they have `maxBytes` or more. */
  entriesAfter(index: number, maxBytes: number): readonly TailEntry[] {
    const entries: TailEntry[] = [];
    const first = Math.max(index, this.#base) + 1;
    const limit = this.#end - this.bytesAfter(index) + maxBytes;
    for (let next = this.#entries.get(first); next !== undefined && next.offset < limit; ) {
      entries.push(next.entry);
      next = this.#entries.get(first + entries.length);
    }
    return entries;
  }
}
