/**
 * The memory budget for the lock calls of a process that wait (docs/internals/design/memory.md#waiting-locks). A call
 * beyond it is rejected, and not queued: it may come from a holder, for which the admitted calls wait.
 * The budget does not measure the heap, because the heap also has the application's data, and garbage.
 */
import { StoreError } from "../base/errors.ts";

/** Estimates of the heap, in bytes. They include the member's share, because it may run in this process. */
export const LOCK_CALL_BYTES: number = 28 << 10;
/** Each further name of a call has a long poll of its own. */
const NAME_BYTES = 12 << 10;
/** A name is copied into keys and requests, and so is the value of each key. */
const NAME_COPIES = 8;
const CLEANUP_BYTES = LOCK_CALL_BYTES / 2;

export class WaitingLocks {
  readonly #maxBytes: number;
  #bytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /** Counts a call until the result is disposed. Returns the error for a call that does not fit. A single call always fits. */
  admit(names: readonly Uint8Array[], valueBytes = 0): Disposable | StoreError {
    const nameBytes = names.reduce(
      (sum, name) => sum + NAME_COPIES * (name.length + valueBytes),
      (names.length - 1) * NAME_BYTES,
    );
    const bytes = LOCK_CALL_BYTES + nameBytes;
    if (this.#bytes > 0 && this.#bytes + bytes > this.#maxBytes) {
      const message =
        `quorate: too many lock calls are waiting in this process: it has memory for about ${Math.floor(this.#maxBytes / bytes)}. ` +
        "Retry later. To avoid this, give each call a timeoutMs, start fewer at once, or raise the memory limit";
      return new StoreError("TOO_MANY_REQUESTS", { message });
    }
    this.#bytes += bytes;
    return { [Symbol.dispose]: () => void (this.#bytes -= bytes) };
  }

  /** Counts a call that has failed until it has left its queues. In an outage, that can take much longer than its timeout. */
  addCleanup(cleanup: Promise<unknown>): void {
    this.#bytes += CLEANUP_BYTES;
    const remove = (): void => void (this.#bytes -= CLEANUP_BYTES);
    cleanup.then(remove, remove);
  }
}
