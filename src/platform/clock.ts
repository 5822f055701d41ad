/** A pending timer of a `Clock`. */
export interface Timer {
  /** Cancels the timer. Safe to call twice. */
  cancel(): void;
  /** Lets the process exit while the timer is pending. Absent if the timer keeps no process alive, or fires at once. */
  unref?(): void;
}

/** A source of time and timers. In a simulation, this is the `VirtualClock`. */
export interface Clock {
  /** Monotonic time in milliseconds, from an arbitrary origin. It includes pauses of the process. */
  now(): number;
  /**
   * Only on a clock that counts the time for which the machine was suspended: that part of `now()`. `performance.now()`
   * lacks it, and so do the deadlines that an application sees.
   */
  suspendedMs?(): number;
  /** Unix time in milliseconds, which may jump. Only for logs, ids, the age of tokens and backups, and the length of a stop. */
  wallNow(): number;
  /** If the timer fires late, data that has already arrived is handled before `callback`. */
  after(ms: number, callback: () => void): Timer;
  /** Calls `callback` every `ms` milliseconds, until the timer is cancelled. */
  every(ms: number, callback: () => void): Timer;
  /**
   * Runs `callback` after the data that has already arrived is handled. Long work calls this to yield between its
   * slices.
   */
  defer(callback: () => void): void;
}

export function suspendedMsOf(clock: Clock): number {
  return clock.suspendedMs?.() ?? 0;
}

export function sleep(clock: Clock, ms: number): Promise<void> {
  return new Promise((resolve) => clock.after(ms, resolve));
}

/**
 * Implements `Clock.every` at a fixed rate. After a late call, the next wait is shorter. Missed calls are coalesced
 * into one.
 */
export function fixedRateTimer(clock: Pick<Clock, "now" | "after">, ms: number, callback: () => void): Timer {
  let due = clock.now() + ms;
  let isCancelled = false;
  let timer: Timer;
  const beat = (): void => {
    if (isCancelled) return;
    const late = clock.now() - due;
    due += ms * (1 + Math.max(0, Math.floor(late / ms)));
    timer = clock.after(due - clock.now(), beat);
    callback();
  };
  timer = clock.after(ms, beat);
  return {
    cancel: () => {
      isCancelled = true;
      timer.cancel();
    },
  };
}

/** A power of two, so that the steps add up without rounding errors. */
const TIMEOUT_STEPS = 8;

/**
 * A timeout that does not count long pauses of this process. Use it to wait for responses, because a paused process
 * cannot receive any. For deadlines use `after`.
 */
export function pauseAwareTimeout(clock: Clock, ms: number, callback: () => void): Timer {
  let steps = 0;
  const timer = clock.every(ms / TIMEOUT_STEPS, () => {
    steps += 1;
    if (steps < TIMEOUT_STEPS) return;
    timer.cancel();
    callback();
  });
  return timer;
}

/** For work that a timer starts, and nobody awaits. Its error counts as one of a timer, and is no unhandled rejection. */
export function detach(clock: Clock, work: Promise<unknown>): void {
  work.catch((error: unknown) =>
    clock.defer(() => {
      throw error;
    }),
  );
}

/** A clock whose timers are all cancelled when its owner closes. */
export class OwnedClock implements Clock {
  /** Gets what a callback throws. An owner stops itself here, because an uncaught exception would end the application. */
  onError: (error: unknown) => void = (error) => {
    throw error;
  };
  readonly #clock: Clock;
  readonly #timers = new Set<Timer>();
  #ended = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  now(): number {
    return this.#clock.now();
  }

  wallNow(): number {
    return this.#clock.wallNow();
  }

  after(ms: number, callback: () => void): Timer {
    if (this.#ended) return NOOP_TIMER;
    const timer = this.#owned(
      this.#clock.after(ms, () => {
        this.#timers.delete(timer);
        this.#call(callback);
      }),
    );
    return timer;
  }

  every(ms: number, callback: () => void): Timer {
    return this.#ended ? NOOP_TIMER : this.#owned(this.#clock.every(ms, () => this.#call(callback)));
  }

  defer(callback: () => void): void {
    this.#clock.defer(() => this.#call(callback));
  }

  /** Cancels all timers. Timers that are started later never fire. */
  end(): void {
    this.#ended = true;
    for (const timer of [...this.#timers]) timer.cancel();
  }

  #call(callback: () => void): void {
    try {
      callback();
    } catch (error) {
      this.onError(error);
    }
  }

  #owned(inner: Timer): Timer {
    const timer: Timer = {
      cancel: () => {
        this.#timers.delete(timer);
        inner.cancel();
      },
    };
    this.#timers.add(timer);
    return timer;
  }
}

const NOOP_TIMER: Timer = { cancel() {} };
