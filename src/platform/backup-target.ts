/**
 * Where backups go: a store of named objects, which all replicas share. Names have slashes, as in "backups/...". A read
 * must see every write that has completed. Each method rejects if the store fails, and should stop when `signal` aborts.
 * The message of such an error is logged, so it must not contain credentials. An upload may take a minute without
 * progress, which is longer than a shutdown. So a target should retry its own requests that get no response.
 * A store that is full or read-only should reject a write with the `code` "ENOSPC" or "EROFS". After any other error, a
 * start retries its writes for two minutes.
 */
export interface BackupTarget {
  /** Stores an object atomically: nobody may see a part of it. If `chunks` throws, it stores nothing. */
  put(name: string, chunks: AsyncIterable<Uint8Array>, signal: AbortSignal): Promise<void>;
  /**
   * Create-if-absent: stores a small object atomically, and returns true. If one has this name, it returns false without
   * a change. Of overlapping calls, at most one returns true, and the others may reject.
   */
  create(name: string, bytes: Uint8Array, signal: AbortSignal): Promise<boolean>;
  /** The content of an object, or `undefined` if there is none. */
  get(name: string, signal: AbortSignal): Promise<AsyncIterable<Uint8Array> | undefined>;
  /**
   * The whole names of all objects that begin with `prefix`, in any order. The prefix ends with a slash. A listing fails
   * after eight seconds without progress. So if it has several pages, call `onProgress` after each.
   */
  list(prefix: string, signal: AbortSignal, onProgress?: () => void): Promise<readonly string[]>;
  /** Deletes an object. It need not exist. */
  delete(name: string, signal: AbortSignal): Promise<void>;
}
