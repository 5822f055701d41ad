/**
 * The size limit of a result. A request of a few bytes can select gigabytes, and every member applies the requests in
 * the log. So only the member with the waiting caller builds the result, and only up to a limit.
 */

/** The memory overhead per key-value, in bytes (measured). */
const OVERHEAD = 500;

/**
 * The maximum bytes of keys and values in one response. A connection is closed if more than 256 MiB are queued on it
 * (`BACKLOG_BYTES_MAX`), and other responses need space too.
 */
export const RESPONSE_BYTES_MAX: number = 192 << 20;

export class ResultLimit {
  /** Only the bytes to send count against `bytes`. Otherwise each key-value also counts with its overhead. */
  readonly #countsOnlyBytes: boolean;
  #left: number;
  /** The result exceeded the limit, and is incomplete. */
  exceeded: boolean = false;
  /** The memory held by the result so far, and by sorting. */
  heldBytes: number = 0;
  readonly bytes: number;
  #memoryLeft: number;

  /**
   * `bytes` is the limit, or 0 if no caller waits for the result. `heldBytesMax` is a second limit, in which each
   * key-value counts with its overhead even in a chunk: an embedded client makes objects of them.
   */
  constructor(bytes: number, countsOnlyBytes: boolean = false, heldBytesMax: number = Infinity) {
    this.#countsOnlyBytes = countsOnlyBytes;
    this.#left = bytes;
    this.bytes = bytes;
    this.#memoryLeft = heldBytesMax;
  }

  /** If this is false, the operations run but return nothing. */
  get wanted(): boolean {
    return this.#left > 0;
  }

  /** Whether the result has exceeded `heldBytesMax`. */
  get lacksMemory(): boolean {
    return this.#memoryLeft < 0;
  }

  /**
   * Reserves space for one more key-value, whose key and value total `bytes`. Once this returns false, it returns false
   * for all later calls too. Call it only while `wanted`.
   */
  take(bytes: number): boolean {
    this.#left -= this.#countsOnlyBytes ? bytes : bytes + OVERHEAD;
    this.heldBytes += bytes + OVERHEAD;
    this.#memoryLeft -= bytes + OVERHEAD;
    if (this.lacksMemory) this.#left = 0;
    if (this.#left > 0) return true;
    this.exceeded = true;
    return false;
  }

  /** Whether a read may hold `bytes` of memory before it has its result. If not, the result counts as too large. */
  mayHold(bytes: number): boolean {
    if (bytes <= this.#memoryLeft) return true;
    this.#memoryLeft = -1;
    return this.#exceed();
  }

  /** Like `mayHold`, for the keys and values of a sort. They must also fit into a response. */
  maySort(bytes: number): boolean {
    return this.mayHold(bytes) && (bytes <= this.bytes || this.#exceed());
  }

  #exceed(): false {
    this.#left = 0;
    this.exceeded = true;
    return false;
  }
}

/** For a single-key request outside a transaction. */
export const UNBOUNDED: ResultLimit = new ResultLimit(Number.POSITIVE_INFINITY, true);

/** For results that no caller waits for. */
export const NO_RESULT: ResultLimit = new ResultLimit(0);
