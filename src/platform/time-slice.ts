/**
 * Time slicing. An `await` of a settled promise does not yield to the event loop. So a loop over buffered results, or a
 * loop that polls an embedded member, would starve timers and sockets: leases expire, and the member misses its
 * heartbeats. Code that can return a result without I/O first checks the time slice:
 *
 *    if (slice.isOver()) await slice.next();
 */
import type { Clock } from "./clock.ts";

const SLICE_MS = 5;

/** One for each clock, because a loop may create a new client or iterator in each iteration. */
const slices = new WeakMap<Clock, TimeSlice>();

export class TimeSlice {
  readonly #clock: Clock;
  /** Undefined if the event loop has run since the last check. */
  #endsAt: number | undefined;
  #next: PromiseWithResolvers<void> | undefined;

  private constructor(clock: Clock) {
    this.#clock = clock;
  }

  static of(clock: Clock): TimeSlice {
    const slice = slices.get(clock) ?? new TimeSlice(clock);
    slices.set(clock, slice);
    return slice;
  }

  /** True if the event loop has not run for 5 ms since an earlier check. */
  isOver(): boolean {
    if (this.#endsAt !== undefined) return this.#clock.now() >= this.#endsAt;
    this.#begin();
    return false;
  }

  /** Resolves when the event loop has run. Call it only right after `isOver()` has returned true. */
  next(): Promise<void> {
    this.#next ??= Promise.withResolvers();
    return this.#next.promise;
  }

  #begin(): void {
    this.#endsAt = this.#clock.now() + SLICE_MS;
    this.#clock.defer(() => {
      const waiting = this.#next;
      this.#endsAt = undefined;
      this.#next = undefined;
      if (waiting === undefined) return;
      // The work that resumes now counts toward the new slice.
      this.#begin();
      waiting.resolve();
    });
  }
}
