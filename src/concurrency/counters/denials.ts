/**
 * The windows that have denied a call lately. A window only fills up, so it can deny further calls without a request.
 * That is wrong only after a put or a delete of the key. This client's own writes are noticed at once, and others when the
 * windows are forgotten.
 */
import type { ClientHost } from "../../client/keys.ts";
import { type Clock, sleep } from "../../platform/clock.ts";
import { holds, spanOf } from "../../protocol/range.ts";
import type { Request } from "../../protocol/requests.ts";
import { BoundedCache } from "./bounded-cache.ts";
import type { Windows } from "./windows.ts";

/** All windows are forgotten this often. */
const DENIAL_MS = 1_000;
/** An estimate of the heap that the windows of a key take. */
const WINDOWS_BYTES = 200;
const DENIALS_PER_PAUSE = 1_000;

export interface Denial {
  /** Undefined until a call is denied. */
  windows?: Windows | undefined;
}

export class Denials {
  readonly #clock: Clock;
  readonly #byKey = new BoundedCache<Denial>();
  #forgetAt = -Infinity;
  #sincePause = 0;
  #pause: Promise<void> | undefined;

  constructor(host: ClientHost) {
    this.#clock = host.clock;
    host.observeRequests((request) => {
      if (!this.#byKey.isEmpty) this.#forgetWritten(request);
    });
  }

  /**
   * Call this before the key is read. If the key is forgotten during the read, the caller stores its outdated windows in an
   * entry that no later call gets.
   */
  of(wholeKey: string): Denial {
    this.#forgetIfDue();
    let denial = this.#byKey.get(wholeKey);
    if (denial === undefined) {
      denial = { windows: undefined };
      this.#byKey.set(wholeKey, denial, WINDOWS_BYTES);
    }
    return denial;
  }

  /**
   * Counts a denial from memory, and returns what it must wait for. Otherwise a caller that retries in a loop would block the
   * event loop. The pause is a timer, because simulated time would not advance without one.
   */
  pause(): Promise<void> | undefined {
    if (++this.#sincePause < DENIALS_PER_PAUSE) return undefined;
    this.#pause ??= sleep(this.#clock, 1).then(() => {
      [this.#sincePause, this.#pause] = [0, undefined];
    });
    return this.#pause;
  }

  #forgetIfDue(): void {
    const now = this.#clock.now();
    if (now < this.#forgetAt) return;
    this.#byKey.clear();
    this.#forgetAt = now + DENIAL_MS;
  }

  /** Forgets each key that the request may have changed, in any branch. */
  #forgetWritten(request: Request): void {
    if (request.kind === "txn") {
      for (const op of request.success) this.#forgetWritten(op);
      for (const op of request.failure) this.#forgetWritten(op);
    } else if (request.kind === "put" || request.kind === "deleteRange") {
      this.#forgetIfDue();
      const span = spanOf(request.key, request.kind === "put" ? undefined : request.rangeEnd);
      for (const key of span.single ? [span.low] : this.#byKey.names()) if (holds(span, key)) this.#byKey.delete(key);
    }
  }
}
