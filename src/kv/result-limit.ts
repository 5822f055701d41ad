/**
 * Limits the size of a result. A request of a few bytes can ask for gigabytes, and every member applies those in the
 * log. So only the member whose caller waits builds the result, up to a limit.
 */

/** Bytes that a key-value takes besides its key and value (measured). */
const OVERHEAD = 500;

/**
 * The most bytes of keys and values in one answer. A connection ends if more than 256 MiB wait in it
 * (`BACKLOG_BYTES_MAX`), and other answers need room too.
 */
export const ANSWER_BYTES_MAX: number = 192 << 20;

export class ResultRoom {
  /**
   * The result leaves at once, so only the bytes to send count. It can be written from the stored records, without an
   * object for each key-value.
   */
  readonly isPacked: boolean;
  #left: number;
  /** The result was larger than the limit, and is not complete. */
  exceeded: boolean = false;
  /** The memory of the result so far, and of what a sort keeps. */
  heldBytes: number = 0;
  readonly #limit: number;

  /** `bytes` is the limit, or 0 if no caller waits for the result. */
  constructor(bytes: number, isPacked: boolean = false) {
    this.isPacked = isPacked;
    this.#left = bytes;
    this.#limit = bytes;
  }

  /** If this is false, the operations run but return nothing. */
  get wanted(): boolean {
    return this.#left > 0;
  }

  /**
   * Reserves space for one more key-value, whose key and value have so many `bytes`. Once this returns false, it returns
   * false for all later ones too. Call it only while `wanted`.
   */
  take(bytes: number): boolean {
    this.#left -= this.isPacked ? bytes : bytes + OVERHEAD;
    this.heldBytes += bytes + OVERHEAD;
    if (this.#left > 0) return true;
    this.exceeded = true;
    return false;
  }

  /** Whether a sort may keep so many bytes of keys and values. If not, the result counts as too large. */
  maySort(bytes: number): boolean {
    if (bytes <= this.#limit) return true;
    this.#left = 0;
    this.exceeded = true;
    return false;
  }
}

/** For a request for one key, outside of a transaction. */
export const UNBOUNDED: ResultRoom = new ResultRoom(Number.POSITIVE_INFINITY, true);

/** For results that nobody waits for. */
export const NOTHING: ResultRoom = new ResultRoom(0);
