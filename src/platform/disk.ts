/**
 * The disk interface of a member: LevelDB-style databases, and small files. Paths are relative and use "/".
 * test/unit/conformance/disk.ts tests both the Node.js and the in-memory implementation.
 *
 * A failed write rejects with `DISK_FULL` or `DISK_FAILED`. Any part of it may have reached the disk. Do not write to
 * that database again: LevelDB may acknowledge later writes, and lose them when it opens
 * (findings/leveldb-loses-synced-writes-after-a-failed-write.sh). The one exception is `isDescriptorShortage`.
 */
import { StoreError } from "../base/errors.ts";

/**
 * Whether a call has failed only because no file descriptor was free. A write to a database has then written nothing,
 * and may be sent again. A creation, a rename or a removal may have happened in part.
 */
export function isDescriptorShortage(error: unknown): boolean {
  return StoreError.is(error, "DISK_FAILED") && error.details.isDescriptorShortage === true;
}

export type DatabaseOp =
  | { readonly kind: "put"; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly kind: "del"; readonly key: Uint8Array };

export interface RangeOptions {
  readonly gte?: Uint8Array;
  readonly lt?: Uint8Array;
  readonly reverse?: boolean;
  /** A hint that the caller reads all records from `gte` on. Not with `lt` or `reverse`. */
  readonly isScan?: boolean;
  /** A hint of how many bytes one `next` should return. Each call has to wake another thread. A snapshot may ignore it. */
  readonly batchBytes?: number;
}

export interface DatabaseIterator {
  /** Resolves with up to `count` copied pairs in key order: fewer if they are large, none at the end. */
  next(count: number): Promise<readonly (readonly [Uint8Array, Uint8Array])[]>;
  /**
   * In a descriptor shortage, LevelDB skips the tables that it cannot open, so pairs may be missing or stale. Then the
   * last `next` rejects, and so does each call of this. Draw no conclusion from the pairs before one of them resolves.
   */
  close(): Promise<void>;
}

export interface DatabaseSnapshot {
  iterate(range: Pick<RangeOptions, "gte" | "isScan" | "batchBytes">): DatabaseIterator;
  close(): Promise<void>;
}

export interface DatabaseWriter {
  /** Copies key and value, so the caller may reuse the arrays. */
  put(key: Uint8Array, value: Uint8Array): void;
  del(key: Uint8Array): void;
  /** Yields to the event loop. Await it regularly while you add thousands of operations. */
  yieldToEventLoop(): Promise<void>;
  /** Writes all operations atomically, and closes the writer. With `sync`, resolves once they are on stable storage. */
  write(options: { readonly sync: boolean }): Promise<void>;
  /** Closes the writer without writing. */
  abandon(): Promise<void>;
}

export interface Database {
  /** Writes `ops` atomically. With `sync`, resolves once they are on stable storage. */
  batch(ops: readonly DatabaseOp[], options: { readonly sync: boolean }): Promise<void>;
  /** For a batch that is built in slices. LevelDB frees its memory only after a garbage collection. */
  writer(): DatabaseWriter;
  getSync(key: Uint8Array): Uint8Array | undefined;
  /**
   * Sees no later write. Do not call it while a write is in flight: LevelDB could corrupt that write
   * (docs/internals/design/storage.md#leveldb-snapshots).
   */
  iterate(range: RangeOptions): DatabaseIterator;
  /** Like `iterate`, for any number of readers. It keeps its tables on the disk until it is closed. */
  snapshot(): DatabaseSnapshot;
  /** The approximate size on disk, in bytes. */
  sizeBytes(): Promise<number>;
  /** The approximate size on disk of a key range, in bytes. Deleted records count until LevelDB has compacted them. */
  storedBytes(gte: Uint8Array, lt: Uint8Array): Promise<number>;
  /**
   * The approximate size of the tables that a compaction has replaced, and that are still on the disk. LevelDB deletes
   * such a table after the first compaction at which no reader has it.
   */
  obsoleteBytes(): Promise<number>;
  /**
   * Rewrites the records of a key range, and drops deleted and overwritten ones. Compactions run one at a time, across
   * all databases of the process. Readers see no change.
   */
  compact(gte: Uint8Array, lt: Uint8Array): Promise<void>;
  /**
   * Verifies the checksums of all files, as `openDatabase` does. Rejects with `DISK_FAILED` (`details.reason` is
   * "corrupt"). Reports its progress in bytes to `pace`, and awaits the result.
   */
  verify(pace?: (bytes: number) => Promise<void> | undefined): Promise<void>;
  close(): Promise<void>;
}

/** Reads the synced records of a database that may be closed. Their keys must be consecutive numbers. */
export interface DatabaseLog {
  /** The database's approximate size on disk. */
  readonly bytes: number;
  /**
   * Reads `length` bytes of a record, beginning at offset `from`. `undefined` if they are not there. They are not
   * verified, so the caller must check them against its own checksum.
   */
  getSync(key: Uint8Array, from: number, length: number): Uint8Array | undefined;
  /** Closes the file until the next read. Each read leaves it open. */
  closeFile(): void;
}

export interface OpenDatabaseOptions {
  readonly create: boolean;
  readonly writeBufferBytes?: number;
  /** This process has just written all files, so they are not verified. */
  readonly isNew?: boolean;
  /** The parts of the files that hold only records of this range are not verified. The caller verifies what it reads. */
  readonly unverified?: KeyRange | undefined;
}

export type KeyRange = Required<Pick<RangeOptions, "gte" | "lt">>;

/** A file that is written in place. */
export interface DiskFile {
  /** Set if a database's synced writes stay in the drive's cache until this file's `sync` flushes that cache, as on macOS. */
  readonly mustFlushDrive?: boolean;
  /** The whole file, or a part of it, in a new buffer. It is shorter than `length` if the file ends before. */
  read(part?: { readonly position: number; readonly length: number }): Promise<Uint8Array>;
  write(position: number, bytes: Uint8Array): Promise<void>;
  sync(): Promise<void>;
  close(): Promise<void>;
}

/** Held until it is closed or its process exits. */
export interface DiskLock {
  close(): Promise<void>;
}

export interface Disk {
  /**
   * Locks the disk for one member. Rejects with `DATA_DIR_IN_USE` while another member holds the lock, in any process.
   * `list` omits the lock's files.
   */
  lock(): Promise<DiskLock>;
  /**
   * Creation is atomic: after a crash, a new database exists completely or not at all. Opening also makes durable the
   * writes that an earlier process left unsynced.
   *
   * Rejects with `DATA_DIR_IN_USE` if another process has the database open. Without `create`, rejects with
   * `DISK_FAILED` (`details.reason` is "missing") if it does not exist.
   */
  openDatabase(path: string, options: OpenDatabaseOptions): Promise<Database>;
  /**
   * Reads a database without opening it, because opening rewrites all records as tables. `undefined` if it already has
   * tables: then open it.
   */
  openLog(path: string): Promise<DatabaseLog | undefined>;
  /** `create` creates the file with its size, and fsyncs it and its directory. */
  openFile(path: string, options: { readonly create: boolean; readonly sizeBytes?: number }): Promise<DiskFile>;
  exists(path: string): Promise<boolean>;
  /** The names directly below `path`. Empty if it does not exist. */
  list(path: string): Promise<readonly string[]>;
  /** How many more bytes this process may write. */
  freeBytes(): Promise<number>;
  makeDirectory(path: string): Promise<void>;
  /** Removes the file, or the directory with everything in it. `path` need not exist. */
  remove(path: string): Promise<void>;
  /** Atomic, and durable once it resolves. */
  rename(from: string, to: string): Promise<void>;
}

/** The disk for a member whose replica already holds the lock. With `directory`, it has only that part. */
export function withoutLock(disk: Disk, directory?: string): Disk {
  const at = (path: string): string => [directory, path].filter(Boolean).join("/");
  return {
    lock: async () => ({ close: async () => {} }),
    openDatabase: (path, options) => disk.openDatabase(at(path), options),
    openLog: (path) => disk.openLog(at(path)),
    openFile: (path, options) => disk.openFile(at(path), options),
    exists: (path) => disk.exists(at(path)),
    list: (path) => disk.list(at(path)),
    freeBytes: () => disk.freeBytes(),
    makeDirectory: (path) => disk.makeDirectory(at(path)),
    remove: (path) => disk.remove(at(path)),
    rename: (from, to) => disk.rename(at(from), at(to)),
  };
}
