/**
 * Limits how often the calls and watches of one client retry for lack of a leader
 * (docs/internals/design/locks.md#after-an-outage). A member that has long had none rejects them quickly, so hundreds
 * of them would keep both sides busy.
 */
import type { Clock, Timer } from "../platform/clock.ts";

/** About 30 retries a second. */
const TURN_MS = 34;
/** Unused turns of this period are saved up. So a client with few calls never waits for a turn. */
const BURST_MS = 1_000;

export class RetryQueue {
  readonly #clock: Clock;
  /** Oldest first. */
  readonly #waiting = new Set<() => void>();
  #isLimited = false;
  #nextTurnAt = -Infinity;
  /** Runs only while a retry waits. */
  #timer: Timer | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** True from a failure until the next success. */
  get isLimited(): boolean {
    return this.#isLimited;
  }

  /** Call this after a failure. Runs `retry` after its own backoff, and then in its turn. That may be at once. */
  add(backoffMs: number, retry: () => void): Timer {
    this.#isLimited = true;
    const enter = (): void => {
      this.#waiting.add(retry);
      if (!this.#isLimited) this.release();
      else if (this.#timer === undefined) this.#takeTurns();
    };
    const backoff = backoffMs > 0 ? this.#clock.after(backoffMs, enter) : undefined;
    if (backoff === undefined) enter();
    return {
      cancel: () => {
        backoff?.cancel();
        this.#waiting.delete(retry);
        if (this.#waiting.size === 0) this.#stopTimer();
      },
    };
  }

  /** Call this after a success. The other retries will probably succeed too, so they no longer wait. */
  release(): void {
    this.#isLimited = false;
    this.#stopTimer();
    const retries = [...this.#waiting];
    this.#waiting.clear();
    for (const retry of retries) retry();
  }

  /** The newest retry goes first. The oldest call is about to time out, so it would fail even with a leader. */
  #takeTurns(): void {
    this.#timer = undefined;
    const now = this.#clock.now();
    while (this.#waiting.size > 0 && this.#nextTurnAt <= now) {
      this.#nextTurnAt = Math.max(this.#nextTurnAt, now - BURST_MS) + TURN_MS;
      const newest = [...this.#waiting].at(-1)!;
      this.#waiting.delete(newest);
      newest();
    }
    if (this.#waiting.size > 0) this.#timer = this.#clock.after(this.#nextTurnAt - now, () => this.#takeTurns());
  }

  #stopTimer(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }
}
