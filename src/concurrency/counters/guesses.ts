/**
 * Guesses the value of a key, so that a compare-and-swap needs no read before it. The guess is the value that this client
 * saw last, or else that the key is absent. The swap compares the value, so a wrong guess changes nothing.
 */
import { decodeUtf8, encodeUtf8 } from "../../base/bytes.ts";
import { BoundedCache } from "./bounded-cache.ts";

/** A wrong guess costs a log entry, and a read is much cheaper. So a client guesses only while four in five are right. */
const WRONG_GUESS_PENALTY = 4;
const SCORE_MAX = 8;

interface Seen {
  /** Text, because the bytes may be a view that keeps a large buffer alive. */
  readonly value: string;
  /** When the lease that this client has granted expires, by its monotonic clock. */
  readonly expiresAt: number;
}

export class Guesses {
  readonly #seen = new BoundedCache<Seen>();
  #score = 0;

  get areMostlyRight(): boolean {
    return this.#score > 0;
  }

  /** Undefined if the key is probably absent. */
  valueOf(name: string, now: number): Uint8Array | undefined {
    const seen = this.#seen.get(name);
    return seen === undefined || now >= seen.expiresAt ? undefined : encodeUtf8(seen.value);
  }

  /** Call this also for a guess that was not sent, or a client would never begin to guess. */
  score(wasRight: boolean): void {
    this.#score = Math.max(-SCORE_MAX, Math.min(SCORE_MAX, this.#score + (wasRight ? 1 : -WRONG_GUESS_PENALTY)));
  }

  /** During an outage, a read fails with the outcome "rejected", but a write with "unknown". So the next call reads. */
  noteFailure(): void {
    this.#score = Math.min(this.#score, 0);
  }

  /** `ttl` is that of the write which has stored the value. Without it, the key has kept its lease. */
  remember(name: string, value: Uint8Array | undefined, now: number, ttl?: number): void {
    if (value === undefined) {
      this.#seen.delete(name);
      return;
    }
    const kept = this.#seen.get(name)?.expiresAt ?? Infinity;
    const expiresAt = ttl !== undefined ? now + 1_000 * ttl : kept > now ? kept : Infinity;
    this.#seen.set(name, { value: decodeUtf8(value), expiresAt }, value.length);
  }
}
