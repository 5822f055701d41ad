/**
 * Serializes the `stm` calls of one process on the keys that they write: the calls take turns. Without this, n calls on
 * one key run their functions n²/2 times. Turns are only an optimization: the compares of the commit keep a transaction
 * correct.
 */
import { deferred } from "../base/deferred.ts";
import type { Clock, Timer } from "../platform/clock.ts";

/**
 * For each key, a promise that resolves when the last turn in its FIFO queue is over, with true if that turn expired.
 */
type Tails = Map<string, Promise<boolean>>;

/** Keyed by clock, which stands for the process: namespaces, and all clients of an embedded member, share one clock. */
const tailsOf = new WeakMap<Clock, Tails>();

/** A place in the queues of some keys. A turn enters all its queues atomically, so two turns cannot deadlock. */
export class KeyTurn implements Disposable {
  /** Resolves when the turn starts. Undefined if the turn starts immediately. */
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
      // After an expiry, the whole queue is released. Otherwise, in an outage, the turns would have to expire one by
      // one.
      if (this.#isDisposed || expired.includes(true)) this.#leave(expired.includes(true));
    });
  }

  /** The function of an `stm` may hang, or wait for a later turn. So a turn that has started needs a timeout. */
  expireAfter(ms: number): void {
    this.#expiry = this.#clock.after(ms, () => this.#leave(true));
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
    this.#expiry?.cancel();
    if (!this.#isWaiting) this.#leave(false);
  }
}
