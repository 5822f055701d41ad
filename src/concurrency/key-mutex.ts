/**
 * Serializes the `stm` calls of one process on the keys that they write. Without this mutex, n calls on
 * one key run their functions n²/2 times. It is only an optimization: the compares of the commit keep a transaction
 * correct.
 */
import type { Clock, Timer } from "../platform/clock.ts";

/**
 * For each key, a promise that resolves when the last call in its FIFO queue is done, with true if its hold expired.
 */
type Tails = Map<string, Promise<boolean>>;

/** Keyed by clock, which stands for the process: namespaces, and all clients of an embedded member, share one clock. */
const tailsOf = new WeakMap<Clock, Tails>();

/** One call's hold on some keys. A call enters the queues of all its keys atomically, so two calls cannot deadlock. */
export class KeyMutex implements Disposable {
  /** Resolves when the call holds the keys. Undefined if it holds them immediately. */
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
    const over = Promise.withResolvers<boolean>();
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
      // After an expiry, the whole queue is released. Otherwise, in an outage, the holds would have to expire one by
      // one.
      if (this.#isDisposed || expired.includes(true)) this.#leave(expired.includes(true));
    });
  }

  /** The function of an `stm` may hang, or wait for a later call. So a hold needs a timeout. */
  expireAfter(ms: number): void {
    this.#expiry = this.#clock.after(ms, () => this.#leave(true));
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
    this.#expiry?.cancel();
    if (!this.#isWaiting) this.#leave(false);
  }
}
