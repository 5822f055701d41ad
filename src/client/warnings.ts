import type { Clock, Timer } from "../platform/clock.ts";

const INTERVAL_MS = 10_000;
/** So many keys or names get a warning of their own, for each kind and interval. */
const SUBJECTS_MAX = 10;

/** Prints a warning. `omitted` is the number of other warnings that it stands for. */
type Print = (omitted: number) => void;

/** The key or the name that a warning is about. */
type Subject = string | undefined;

interface Kind {
  printedAt: number;
  /** The subjects of the warnings that were printed then, and since. */
  subjects: Subject[];
  /** The other warnings since then. The timer prints the newest one. */
  pending?: { count: number; print: Print; subject: Subject; readonly timer: Timer } | undefined;
}

/**
 * Prints one warning of a kind and a subject in ten seconds. In an outage, each failed call would otherwise print its own.
 */
export class WarningThrottle {
  readonly #clock: Clock;
  readonly #kinds = new Map<string, Kind>();
  #isClosed = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** `name` names the kind, and must be a constant. */
  add(name: string, print: Print, subject?: string): void {
    const kind = this.#kinds.get(name) ?? { printedAt: -Infinity, subjects: [] };
    this.#kinds.set(name, kind);
    const waitMs = kind.printedAt + INTERVAL_MS - this.#clock.now();
    if (kind.pending === undefined && waitMs <= 0) {
      this.#startInterval(kind, subject);
      print(0);
    } else if (kind.subjects.length < SUBJECTS_MAX && !kind.subjects.includes(subject)) {
      kind.subjects.push(subject);
      print(0);
    } else if (kind.pending !== undefined) {
      kind.pending.count += 1;
      kind.pending.print = print;
      kind.pending.subject = subject;
    } else {
      // The calls that `close` cancels fail after it, all at once. One warning stands for them, without a long timer.
      const timer = this.#clock.after(this.#isClosed ? 0 : waitMs, () => this.#flush(kind));
      kind.pending = { count: 1, print, subject, timer };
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
    this.#startInterval(kind, pending.subject);
    pending.print(pending.count - 1);
  }

  #startInterval(kind: Kind, subject: Subject): void {
    kind.printedAt = this.#clock.now();
    kind.subjects = [subject];
  }
}

/** The count ends the first line, because a stack may follow. */
export function withOmitted(message: string, omitted: number): string {
  return omitted === 0 ? message : message.replace(/$/m, ` (and ${omitted} more of this kind)`);
}
