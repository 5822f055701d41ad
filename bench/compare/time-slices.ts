/**
 * Time slices: several contenders run side by side, and all but one are paused (SIGSTOP) at any moment. The speed of a
 * shared machine changes within seconds. With slices of a tenth of a second, each change affects all contenders alike.
 */

/** A child process, or a member across its restarts. */
interface Pausable {
  kill(signal: NodeJS.Signals): unknown;
}

/** One contender's share of the time. */
export class TimeShare {
  /** The wall-clock time that passes for each unit of this share's own time. */
  readonly stretch: number;
  readonly #processes = new Set<Pausable>();
  #pausedAt: number | undefined;
  #pausedMs = 0;

  constructor(stretch: number = 1) {
    this.stretch = stretch;
  }

  /** From now on, the process runs only in this share's slices. */
  add(process: Pausable): void {
    this.#processes.add(process);
    if (this.#pausedAt !== undefined) process.kill("SIGSTOP");
  }

  /** A clock in milliseconds that advances only in this share's slices. */
  now(): number {
    return (this.#pausedAt ?? performance.now()) - this.#pausedMs;
  }

  pause(): void {
    this.#pausedAt ??= performance.now();
    for (const process of this.#processes) process.kill("SIGSTOP");
  }

  resume(): void {
    if (this.#pausedAt !== undefined) this.#pausedMs += performance.now() - this.#pausedAt;
    this.#pausedAt = undefined;
    for (const process of this.#processes) process.kill("SIGCONT");
  }
}

/** Runs `part` for all items at once. A part that has finished keeps its slices, so that the shares stay equal. */
export async function inTimeSlices<T>(
  sliceMs: number,
  items: readonly T[],
  part: (item: T, share: TimeShare) => Promise<unknown>,
): Promise<void> {
  const shares = items.map(() => new TimeShare(items.length));
  for (const share of shares.slice(1)) share.pause();
  let current = 0;
  const timer = setInterval(() => {
    shares[current]!.pause();
    current = (current + 1) % shares.length;
    shares[current]!.resume();
  }, sliceMs);
  const results = await Promise.allSettled(items.map((item, i) => part(item, shares[i]!)));
  clearInterval(timer);
  for (const share of shares) share.resume();
  for (const result of results) if (result.status === "rejected") throw result.reason;
}
