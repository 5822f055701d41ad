/**
 * The deduplication window: detects duplicate frames by their sequence numbers. If a proposal arrived twice, it would
 * be applied twice. Gaps are allowed, because Raft tolerates lost frames.
 */

/** When more frames are skipped, missing ones that are more than this many numbers back count as lost. */
const WINDOW = 1_024;

export class DedupWindow {
  #newest = 0;
  /** Numbers below `#newest` whose frames have not arrived yet. */
  readonly #missing = new Set<number>();

  /** Returns false if the frame is a duplicate, or counts as lost. Numbers start at 1. */
  isFirst(number: number): boolean {
    if (number <= this.#newest) return this.#missing.delete(number);
    if (number > this.#newest + 1) this.#skipTo(number);
    this.#newest = number;
    return true;
  }

  #skipTo(number: number): void {
    for (let n = Math.max(this.#newest + 1, number - WINDOW); n < number; n++) this.#missing.add(n);
    for (const n of this.#missing) {
      // The set has the lowest numbers first.
      if (n >= number - WINDOW) break;
      this.#missing.delete(n);
    }
  }
}
