/**
 * When a client that has more calls for a key pauses after a write. The client nearest to the leader would otherwise win each
 * compare-and-swap, and starve the others. A swap that fails leaves no trace, so a winner cannot know that it has no rival.
 */

const WINS_PER_PAUSE = 8;
/** The same, until another client has written. */
const LONE_WINS_PER_PAUSE = 64;
const PAUSE_MS_MAX = 100;
/** After this time without a conflict, a client takes the longest pause. So a distant one gets its turn within a second. */
const STREAK_MS_MAX = 800;

export class Pauses {
  /** The writes since the last conflict or the longest pause, and when the first of them was sent. */
  #wins = 0;
  #streakSince = 0;
  #hasWon = false;
  #hasRival = false;

  /** Another client has written the key. A wrong guess shows a rival only if this client was writing too. */
  noteConflict(isGuess: boolean): void {
    if (isGuess && !this.#hasWon) return;
    this.#wins = 0;
    this.#hasRival = true;
  }

  /**
   * The pause after a write: 2 commit times after each 8 wins, 4 after each 16, and so on. Some pause is then long enough for a
   * rival's round trip. The first win after a conflict pauses too, so that the losers of that conflict come next.
   */
  msAfterWin(sentAt: number, now: number): number {
    this.#hasWon = true;
    if (this.#wins++ === 0) this.#streakSince = sentAt;
    else if (now - this.#streakSince >= STREAK_MS_MAX) {
      this.#wins = 0;
      this.#hasRival = false;
      return PAUSE_MS_MAX;
    }
    const perPause = this.#hasRival ? WINS_PER_PAUSE : LONE_WINS_PER_PAUSE;
    const rounds = this.#hasRival && this.#wins === 1 ? 1 : this.#wins / perPause;
    if (!Number.isInteger(rounds)) return 0;
    const largestPowerOfTwo = rounds & -rounds;
    return Math.min(PAUSE_MS_MAX, 2 * largestPowerOfTwo * (now - sentAt));
  }
}
