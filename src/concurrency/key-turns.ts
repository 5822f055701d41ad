/**
 * Lets the `stm` calls of one process take turns on the keys that they write. Without this, n calls on one key run
 * their functions n²/2 times. Turns only save work: the compares of the commit keep a transaction correct.
 */
import { deferred } from "../base/deferred.ts";
import type { Clock, Timer } from "../platform/clock.ts";

/**
 * For each key, a promise that resolves when the last turn in its FIFO queue is over: with true if that turn expired.
 */
type Tails = Map<string, Promise<boolean>>;

/** The clock stands for the process: namespaces, and all clients of an embedded member, share one. */
const tailsOf = new WeakMap<Clock, Tails>();

/** A place in the queues of some keys. A turn enters all its queues at once, so two turns cannot deadlock. */
export class KeyTurn implements Disposable {
  /** Undefined if the turn begins at once. Else it resolves when the turn begins. */
  readonly ready: Promise<void> | undefined;
  readonly #clock: Clock;
  readonly #leave: (hasExpired: boolean) => void;
  #expiry: Timer | undefined;
  #isWaiting: boolean;
  #isDisposed = false;

  constructor(clock: Clock, keys: readonly string[]) {
    const tails: Tails = tailsOf.get(clock) ?? new Map();
    tailsOf.set(clock, tails);
    const before = new Set(keys.flatMap((key) => tails.get(key) ?? []));
    const over = deferred<boolean>();
    for (const key of keys) tails.set(key, over.promise);
    this.#clock = clock;
    this.#leave = (hasExpired) => {
      for (const key of keys) if (tails.get(key) === over.promise) tails.delete(key);
      over.resolve(hasExpired);
    };
    this.#isWaiting = before.size > 0;
    if (!this.#isWaiting) return;
    this.ready = Promise.all(before).then((expired) => {
      this.#isWaiting = false;
      // After an expiry the whole queue goes on. Otherwise, in an outage, each turn would have to expire in turn.
      if (this.#isDisposed || expired.includes(true)) this.#leave(expired.includes(true));
    });
  }

  /** The function of an `stm` may hang, or wait for a later turn. So a turn that has begun needs a time limit. */
  expireAfter(ms: number): void {
    this.#expiry = this.#clock.after(ms, () => this.#leave(true));
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
    this.#expiry?.cancel();
    if (!this.#isWaiting) this.#leave(false);
  }
}
