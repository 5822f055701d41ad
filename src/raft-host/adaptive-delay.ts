/**
 * An adaptive delay, with exponential backoff: decides whether a short delay for more work is worth it. After a useless
 * delay, the next 3 delays are skipped. If the delay after these is useless too, 15 are skipped, then 63, and at most
 * 255. Each useful delay halves that number.
 */
export class AdaptiveDelay {
  #skipped = 0;
  #left = 0;

  isWorthIt(): boolean {
    if (this.#left === 0) return true;
    this.#left -= 1;
    return false;
  }

  report(wasWorthIt: boolean): void {
    if (wasWorthIt) {
      this.#skipped >>= 1;
      return;
    }
    this.#skipped = Math.min(4 * this.#skipped + 3, 255);
    this.#left = this.#skipped;
  }
}
