/**
 * Decides whether a short wait for more work is worth it. After a wait in vain, the next 3 waits are skipped. If the
 * wait after these is in vain too, 15 waits are skipped, then 63, and at most 255. Each useful wait halves that number.
 */
export class TriedWait {
  #skipped = 0;
  #left = 0;

  isWorthIt(): boolean {
    if (this.#left === 0) return true;
    this.#left -= 1;
    return false;
  }

  ended(wasWorthIt: boolean): void {
    if (wasWorthIt) {
      this.#skipped >>= 1;
      return;
    }
    this.#skipped = Math.min(4 * this.#skipped + 3, 255);
    this.#left = this.#skipped;
  }
}
