/**
 * Compacted tombstones: remembers the deleted keys whose tombstones a compaction has removed. This tells a watch that
 * resumes at a compacted revision whether it has missed a deletion. Memory is limited, so the oldest deletions are
 * evicted first.
 */
import { holds, type Span } from "../protocol/range.ts";
import type { Budget, Slices } from "./time-slicing.ts";

/** The memory overhead per key, in bytes, on top of its name. */
const OVERHEAD = 100;
/** This many keys count as one step of the budget, because looking at a key here is cheap. */
const KEYS_PER_STEP = 16;
/** An iterator that does not advance keeps each table alive that its `Map` has had since. So it is replaced this often. */
const ADDS_PER_ITERATOR = 4_096;

export class CompactedTombstones {
  readonly #budget: number;
  /** The revision of each key's last deletion, in the order in which the deletions were compacted. */
  readonly #deletedAt = new Map<string, number>();
  /** Points at the oldest key. A new iterator would first have to skip the gaps of removed keys. */
  #oldest = this.#deletedAt.entries();
  #adds = 0;
  #bytes = 0;
  #evictedUpTo: number;

  /** Deletions up to the revision `forgotten` are unknown. */
  constructor(budgetBytes: number, forgotten: number) {
    this.#budget = budgetBytes;
    this.#evictedUpTo = forgotten;
  }

  add(key: string, deletedAt: number): void {
    if (++this.#adds % ADDS_PER_ITERATOR === 0) this.#oldest = this.#deletedAt.entries();
    if (!this.#deletedAt.delete(key)) this.#bytes += key.length + OVERHEAD;
    this.#deletedAt.set(key, deletedAt);
    while (this.#bytes > this.#budget) {
      const [name, revision] = this.#oldest.next().value!;
      this.#deletedAt.delete(name);
      this.#bytes -= name.length + OVERHEAD;
      this.#evictedUpTo = Math.max(this.#evictedUpTo, revision);
    }
  }

  /** True if no key of the span was deleted at revision `from` or later. False if one was, or may have been. */
  *noneSince(span: Span, from: number, budget: Budget): Slices<boolean> {
    if (span.single) return this.#evictedUpTo < from && (this.#deletedAt.get(span.low) ?? 0) < from;
    // The work may pause here: a `Map` allows changes while it is iterated.
    for (const [key, deletedAt] of this.#deletedAt) {
      if (deletedAt >= from && holds(span, key)) return false;
      budget.left -= 1 / KEYS_PER_STEP;
      if (budget.left <= 0) yield;
    }
    return this.#evictedUpTo < from;
  }
}
