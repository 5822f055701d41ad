/**
 * A clock that is ahead gives its window an end that is too late for the other clocks. The expiry of the key ends such a
 * window, unless a longer one keeps the key. So a client also ends a window that it has seen for the window's whole length.
 * It must not move the stored end to its own time instead: a clock that is behind would then reset the limit with each call.
 */
import { BoundedCache } from "./bounded-cache.ts";

export class WindowAges {
  /** When this client first saw the window with this end, by its monotonic clock. */
  readonly #firstSeen = new BoundedCache<{ readonly until: number; readonly at: number }>();

  /** The milliseconds until the window ends, at most `windowMs`. `wallNow` is Unix time, and `now` is monotonic. */
  msLeft(wholeKey: string, windowMs: number, until: number, wallNow: number, now: number): number {
    const left = until - wallNow;
    // A window that opens now has this end too. It would be taken for the old one, and each call would open it again.
    if (left === windowMs || (left < windowMs && this.#firstSeen.isEmpty)) return left;
    const name = `${windowMs} ${wholeKey}`;
    const seen = this.#firstSeen.get(name);
    if (seen?.until === until) return Math.min(left, windowMs - Math.floor(now - seen.at));
    if (left > windowMs) this.#firstSeen.set(name, { until, at: now });
    return Math.min(left, windowMs);
  }
}
