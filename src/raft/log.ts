/** The Raft log in memory. It includes entries that are not persisted yet. */
import { fail } from "../base/assert.ts";
import type { LogIndex, Term } from "../base/ids.ts";
import { logIndex } from "../base/ids.ts";
import type { Entry, EntryId } from "./entry.ts";

/** Bytes of an entry in a message besides its data: kind, term, index and length. */
export const ENTRY_OVERHEAD = 21;

export function entryBytes(entry: Entry): number {
  return entry.data.length + ENTRY_OVERHEAD;
}

/** The next disk write truncates the log from `truncateFrom` on, then appends `entries`. */
export interface Unwritten {
  readonly truncateFrom: LogIndex | undefined;
  readonly entries: readonly Entry[];
}

const NONE: readonly Entry[] = [];

/**
 * An example, the log of a leader:
 *
 *    compacted ... 100 | 101   102       103   104       105      106
 *                  base        applied         on disk   commit   last
 *
 * The followers may have entry 105 before the leader's own disk has it (thesis 10.2.1). So it is committed, but the
 * leader applies only up to entry 104 (W10). Only the term of entry 100 is still known. So a follower whose log ends
 * with entry 100 gets entry 101, and a follower whose log ends with entry 99 needs a snapshot.
 */
export class RaftLog {
  /** The last entry that was compacted, or that a snapshot includes. The log begins after it. */
  base: EntryId;
  #entries: Entry[];
  /** The index of the first entry of each term in `#terms`. */
  #termFirst: number[] = [];
  /** The terms in the log. They are few, so searching them is fast (J5). */
  #terms: Term[] = [];
  /** Indexes of the configuration changes, ascending. */
  #confIndexes: number[] = [];
  /** The first entry that `takeUnwritten` has not returned yet. */
  #unwrittenFrom: number;
  /** Entries from this index on were truncated in memory, but are still on disk. */
  #truncatedFrom: number | undefined;

  constructor(base: EntryId, entries: readonly Entry[]) {
    this.base = { term: base.term, index: base.index };
    this.#entries = [];
    this.#termFirst.push(base.index);
    this.#terms.push(base.term);
    this.#unwrittenFrom = base.index + 1;
    for (const entry of entries) this.append(entry);
    this.#unwrittenFrom = this.lastIndex + 1;
  }

  get lastIndex(): LogIndex {
    return (this.base.index + this.#entries.length) as LogIndex;
  }

  get lastTerm(): Term {
    return this.#terms[this.#terms.length - 1]!;
  }

  get hasUnwritten(): boolean {
    return this.#truncatedFrom !== undefined || this.#unwrittenFrom <= this.lastIndex;
  }

  /** Undefined if the log does not hold the entry. */
  termAt(index: number): Term | undefined {
    const at = index - this.base.index;
    if (at === 0) return this.base.term;
    return at > 0 ? this.#entries[at - 1]?.term : undefined;
  }

  entryAt(index: number): Entry | undefined {
    const at = index - this.base.index - 1;
    return at < 0 ? undefined : this.#entries[at];
  }

  append(entry: Entry): void {
    if (entry.index !== this.lastIndex + 1) fail("V4", `entry ${entry.index} cannot follow ${this.lastIndex}`);
    if (entry.term < this.lastTerm) fail("V4", `term ${entry.term} at ${entry.index} is below ${this.lastTerm}`);
    if (entry.term !== this.lastTerm || this.#entries.length === 0) {
      // The base has an element of its own, even if the first entry has the same term.
      this.#termFirst.push(entry.index);
      this.#terms.push(entry.term);
    }
    this.#entries.push(entry);
    if (entry.kind === "confChange") this.#confIndexes.push(entry.index);
  }

  truncateFrom(index: number): void {
    if (index <= this.base.index) fail("V3", `truncation at ${index}, base ${this.base.index}`);
    if (index > this.lastIndex) return;
    this.#entries.length = index - this.base.index - 1;
    while (this.#termFirst.length > 1 && this.#termFirst[this.#termFirst.length - 1]! >= index) {
      this.#termFirst.pop();
      this.#terms.pop();
    }
    while (this.#confIndexes.length > 0 && this.#confIndexes[this.#confIndexes.length - 1]! >= index) {
      this.#confIndexes.pop();
    }
    if (index >= this.#unwrittenFrom) return;
    this.#unwrittenFrom = index;
    if (this.#truncatedFrom === undefined || index < this.#truncatedFrom) this.#truncatedFrom = index;
  }

  /** A snapshot replaces the whole log (N9). */
  reset(base: EntryId): void {
    this.base = { term: base.term, index: base.index };
    this.#entries = [];
    this.#termFirst = [base.index];
    this.#terms = [base.term];
    this.#confIndexes = [];
    this.#unwrittenFrom = base.index + 1;
    this.#truncatedFrom = undefined;
  }

  /** Log compaction: discards the entries up to `index`. The term of the last one stays known (thesis 5.1; K2). */
  compact(index: LogIndex): void {
    const term = this.termAt(index);
    if (term === undefined || index > this.lastIndex) fail("K1", `compaction of unknown entry ${index}`);
    this.#entries = this.#entries.slice(index - this.base.index);
    this.base = { term, index };
    let keep = 0;
    while (keep < this.#termFirst.length && this.#termFirst[keep]! <= index) keep += 1;
    const first = this.#entries[0];
    const splits = first !== undefined && this.#termFirst[keep] !== first.index;
    const termFirst: number[] = [index];
    const terms: Term[] = [term];
    if (splits) {
      termFirst.push(first.index);
      terms.push(first.term);
    }
    for (let i = keep; i < this.#termFirst.length; i++) {
      termFirst.push(this.#termFirst[i]!);
      terms.push(this.#terms[i]!);
    }
    this.#termFirst = termFirst;
    this.#terms = terms;
    let confs = 0;
    while (confs < this.#confIndexes.length && this.#confIndexes[confs]! <= index) confs += 1;
    if (confs > 0) this.#confIndexes = this.#confIndexes.slice(confs);
  }

  /**
   * Returns the last index, up to `index`, whose term is at most `term`. If another log has `term` at `index`, the two
   * logs cannot match above the returned index (A7, A9). So the leader need not probe one entry after the other. If
   * there is no such entry, the result is below the base, or 0. An example with the terms of two logs:
   *
   *     entry     1  2  3  4  5  6  7  8
   *     leader    1  1  1  4  4  5  5  6
   *     follower  1  1  1  2  2  2  3
   *
   * The leader sends entry 8, which follows entry 7 of term 5. The follower rejects it: its own entry 7 is of term 3.
   * All of the leader's entries after entry 3 have a term above 3, so next it sends entries 4 to 8, and the follower
   * accepts.
   */
  findConflictByTerm(index: number, term: number): number {
    let limit = Math.min(index, this.lastIndex);
    for (let run = this.#termFirst.length - 1; run >= 0; run--) {
      const first = this.#termFirst[run]!;
      if (first > limit) continue;
      if (this.#terms[run]! <= term) return limit;
      limit = first - 1;
    }
    return Math.max(0, Math.min(limit, this.base.index - 1));
  }

  /** Returns how many entries at the beginning of `entries` the log already has (A3). */
  countMatching(entries: readonly Entry[]): number {
    let i = 0;
    while (i < entries.length && this.termAt(entries[i]!.index) === entries[i]!.term) i += 1;
    return i;
  }

  hasConfChange(after: number, upTo: number): boolean {
    for (const index of this.#confIndexes) {
      if (index > upTo) return false;
      if (index > after) return true;
    }
    return false;
  }

  /** At most `maxBytes`, but at least one entry (F5). */
  entriesFrom(first: number, maxBytes: number): readonly Entry[] {
    const start = first - this.base.index - 1;
    if (start < 0) fail("F6", `read of compacted entry ${first}`);
    if (start >= this.#entries.length) return NONE;
    let end = start;
    let bytes = 0;
    while (end < this.#entries.length) {
      bytes += entryBytes(this.#entries[end]!);
      if (bytes > maxBytes && end > start) break;
      end += 1;
    }
    return this.#entries.slice(start, end);
  }

  /** Returns the changes since the last call, for the next disk write. */
  takeUnwritten(): Unwritten {
    const start = this.#unwrittenFrom - this.base.index - 1;
    const entries = start < this.#entries.length ? this.#entries.slice(start) : NONE;
    const truncateFrom = this.#truncatedFrom === undefined ? undefined : logIndex(this.#truncatedFrom);
    this.#truncatedFrom = undefined;
    this.#unwrittenFrom = this.lastIndex + 1;
    return { truncateFrom, entries };
  }
}
