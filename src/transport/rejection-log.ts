import type { StoreError } from "../base/errors.ts";
import type { Clock } from "../platform/clock.ts";
import type { Logger } from "../platform/log.ts";

/** Within this time, each reason is logged as a warning only once. */
const REPEATED_MS = 10_000;

/** The most warnings within that time. A reason may quote a stranger, who could send a new text each time. */
const WARNINGS_MAX = 16;

/** Logs why connections are refused. Anybody may connect, so a thousand refusals must not fill the log. */
export class RefusalLog {
  readonly #log: Logger;
  readonly #clock: Clock;
  /** The latest warnings with their times, oldest first. */
  readonly #warned = new Map<string, number>();

  constructor(log: Logger, clock: Clock) {
    this.#log = log;
    this.#clock = clock;
  }

  /** `by` says which side refused. */
  note(remote: string, { code, message }: StoreError, by: string): void {
    const text = `${code} ${message}`;
    const now = this.#clock.now();
    for (const [former, at] of this.#warned) {
      if (now - at < REPEATED_MS) break;
      this.#warned.delete(former);
    }
    const fields = { remote, code, reason: message, by };
    if (this.#warned.has(text) || this.#warned.size >= WARNINGS_MAX) {
      this.#log.debug(fields, "a connection was refused again");
      return;
    }
    this.#warned.set(text, now);
    // Every `member replace` causes this refusal, and the removed member itself logs why. So it is no warning here.
    const level = code === "MEMBER_REMOVED" && by === "this side" ? "info" : "warn";
    this.#log[level](fields, "a connection was refused");
  }
}
