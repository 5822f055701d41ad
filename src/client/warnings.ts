import type { Clock, Timer } from "../platform/clock.ts";

const INTERVAL_MS = 10_000;

/** Prints a warning. `omitted` is the number of other warnings that it stands for. */
type Print = (omitted: number) => void;

interface Kind {
  printedAt: number;
  /** The warnings since then. The timer prints the newest one. */
  pending?: { count: number; print: Print; readonly timer: Timer } | undefined;
}

/** Prints one warning of a kind in ten seconds. In an outage, each failed call would otherwise print its own. */
export class WarningThrottle {
  readonly #clock: Clock;
  readonly #kinds = new Map<string, Kind>();
  #isClosed = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** `name` names the kind, and must be a constant. */
  add(name: string, print: Print): void {
    const kind = this.#kinds.get(name) ?? { printedAt: -Infinity };
    this.#kinds.set(name, kind);
    const waitMs = kind.printedAt + INTERVAL_MS - this.#clock.now();
    if (kind.pending !== undefined) {
      kind.pending.count += 1;
      kind.pending.print = print;
    } else if (waitMs > 0) {
      // The calls that `close` cancels fail after it, all at once. One warning stands for them, without a long timer.
      const timer = this.#clock.after(this.#isClosed ? 0 : waitMs, () => this.#flush(kind));
      kind.pending = { count: 1, print, timer };
    } else {
      kind.printedAt = this.#clock.now();
      print(0);
    }
  }

  /** Prints the pending warnings, because their timers would keep the process alive. */
  close(): void {
    this.#isClosed = true;
    for (const kind of this.#kinds.values()) this.#flush(kind);
  }

  #flush(kind: Kind): void {
    const { pending } = kind;
    if (pending === undefined) return;
    pending.timer.cancel();
    kind.pending = undefined;
    kind.printedAt = this.#clock.now();
    pending.print(pending.count - 1);
  }
}

export function withOmitted(message: string, omitted: number): string {
  return omitted === 0 ? message : `${message} (and ${omitted} more of this kind)`;
}
