import type { StoreError } from "../base/errors.ts";
import type { Clock } from "../platform/clock.ts";
import type { Logger } from "../platform/log.ts";

/** Within this time, each reason is logged as a warning only once. */
const WINDOW_MS = 10_000;

/**
 * The maximum number of warnings within that time. A reason may quote an unauthenticated caller, which could send a new text
 * each time.
 */
const WARNINGS_MAX = 16;

/**
 * A rate-limited log of rejected connections. Any client may connect, so a thousand rejections must not flood the log.
 */
export class RejectionLog {
  readonly #log: Logger;
  readonly #clock: Clock;
  /** The latest warnings with their times, oldest first. */
  readonly #warned = new Map<string, number>();

  constructor(log: Logger, clock: Clock) {
    this.#log = log;
    this.#clock = clock;
  }

  /** `by` says which side rejected the connection. */
  record(remote: string, { code, message }: StoreError, by: string): void {
    const text = `${code} ${message}`;
    const now = this.#clock.now();
    for (const [former, at] of this.#warned) {
      if (now - at < WINDOW_MS) break;
      this.#warned.delete(former);
    }
    const fields = { remote, code, reason: message, by };
    if (this.#warned.has(text) || this.#warned.size >= WARNINGS_MAX) {
      this.#log.debug(fields, "rejected a connection again");
      return;
    }
    this.#warned.set(text, now);
    // Every `member replace` causes this rejection, and the removed member itself logs why. So it is not a warning
    // here.
    const level = code === "MEMBER_REMOVED" && by === "this side" ? "info" : "warn";
    this.#log[level](fields, "rejected a connection");
  }
}
