/** Retries calls of the backup target, and decides when to give up. */
import { isRefusedWrite } from "../../backup/catalog.ts";
import { unlessAborted } from "../../base/abort.ts";
import { StoreError } from "../../base/errors.ts";
import { type Clock, sleep } from "../../platform/clock.ts";
import { retryPauseMs } from "./request-rules.ts";

/**
 * How long writes have failed since one has last succeeded. Only the writes and their pauses count. So an outage counts
 * little, if the caller reads before each write.
 */
export interface WriteFailures {
  readonly failedMs: number;
  /** The part of `failedMs` since when the target has refused each write. */
  readonly refusedMs: number;
}

export const NO_FAILURES: WriteFailures = { failedMs: 0, refusedMs: 0 };

export interface RetriesOptions {
  readonly clock: Clock;
  readonly signal: AbortSignal;
  /** A call throws its error once one of these is reached. `readMs` is the time for which one read may fail. */
  readonly limits: WriteFailures & { readonly readMs: number };
  /** The failures before the first call. Default: none. */
  readonly failures?: WriteFailures | undefined;
  readonly onFailures?: (failures: WriteFailures) => void;
}

/** Each method throws `CANCELLED` after an abort of the signal. */
export class Retries {
  /** Whether any call has failed. */
  hasFailed = false;
  readonly #options: RetriesOptions;
  #failures: WriteFailures;

  constructor(options: RetriesOptions) {
    this.#options = options;
    this.#failures = options.failures ?? NO_FAILURES;
  }

  /** Retries until the call succeeds. */
  async read<T>(call: () => Promise<T>): Promise<T> {
    const { clock, limits } = this.#options;
    for (const startedAt = clock.now(); ; await this.pause(retryPauseMs(clock.now() - startedAt))) {
      try {
        return await this.#unlessAborted(call);
      } catch (error) {
        this.#noteFailure(error);
        if (clock.now() - startedAt >= limits.readMs) throw error;
      }
    }
  }

  /**
   * Makes one attempt, and returns undefined after a pause if it fails. The write may then have taken effect, so the
   * caller reads before it tries again.
   */
  async write<T>(call: () => Promise<T>): Promise<{ readonly result: T } | undefined> {
    const { clock, limits } = this.#options;
    const [startedAt, { failedMs, refusedMs }] = [clock.now(), this.#failures];
    try {
      const result = await this.#unlessAborted(call);
      if (failedMs > 0) this.#setFailures(NO_FAILURES);
      return { result };
    } catch (error) {
      this.#noteFailure(error);
      const isRefused = isRefusedWrite(error);
      if (failedMs >= limits.failedMs || (isRefused && refusedMs >= limits.refusedMs)) throw error;
      await this.pause(retryPauseMs(failedMs));
      const ms = clock.now() - startedAt;
      this.#setFailures({ failedMs: failedMs + ms, refusedMs: isRefused ? refusedMs + ms : 0 });
      return undefined;
    }
  }

  pause(ms: number): Promise<void> {
    return this.#unlessAborted(() => sleep(this.#options.clock, ms));
  }

  async #unlessAborted<T>(call: () => Promise<T>): Promise<T> {
    const { signal } = this.#options;
    if (signal.aborted) throw withdrawn();
    return unlessAborted(call(), signal, withdrawn);
  }

  /** Throws an error that no retry can mend. */
  #noteFailure(error: unknown): void {
    if (!StoreError.is(error, "UNAVAILABLE")) throw error;
    this.hasFailed = true;
  }

  #setFailures(failures: WriteFailures): void {
    this.#failures = failures;
    this.#options.onFailures?.(failures);
  }
}

export function withdrawn(): StoreError {
  return new StoreError("CANCELLED", { message: "quorate: the request was withdrawn, so nothing was changed" });
}
