/**
 * The Node.js disk: LevelDB databases and small files below one directory.
 *
 * While a database is open, LevelDB creates new log files without syncing their directory. Their directory entries
 * survive a power loss only where the first fsync of a file also persists its entry: on Linux, on ext4, xfs and btrfs
 * (docs/operations/platforms.md).
 */

import { close, constants, fdatasync, fstat, fsync, ftruncate, open, read, write } from "node:fs";
import {
  access,
  chmod,
  lchown,
  lstat,
  mkdir,
  readdir,
  readFile,
  rename,
  rm,
  rmdir,
  stat,
  statfs,
} from "node:fs/promises";
// Imported under another name, because some bundles declare `createRequire` themselves.
import { createRequire as requireFrom } from "node:module";
import { dirname, join, resolve } from "node:path";
import type * as level from "level";
import { concatBytes, EMPTY } from "../../base/bytes.ts";
import { isError, messageOf, StoreError } from "../../base/errors.ts";
import { shortLivedTuple } from "../../base/tuple.ts";
import type {
  Database,
  DatabaseIterator,
  DatabaseLog,
  DatabaseOp,
  DatabaseSnapshot,
  DatabaseWriter,
  Disk,
  DiskFile,
  DiskLock,
  OpenDatabaseOptions,
  RangeOptions,
} from "../disk.ts";
import { LARGEST_LIMITS } from "../limits.ts";
import { type Logger, silent } from "../log.ts";
import { type DirectoryLock, LOCK, lockDirectory } from "./directory-lock.ts";
import { DescriptorReserve, freeDescriptors, isOutOfDescriptors } from "./fd-limit.ts";
import { syncDirectory, syncFile } from "./files.ts";
import { LevelDbLog } from "./leveldb-log.ts";
import { TableScan } from "./leveldb-scan.ts";
import { IteratorSnapshot, type LevelIterator, type SeekableIterator, withBriefSnapshot } from "./leveldb-snapshot.ts";
import { findTableCorruption, readTables, type VerifyOptions } from "./leveldb-tables.ts";
import { isInContainer, requireMounted } from "./mounts.ts";
import { pinLevelAddon } from "./pin-addon.ts";
import { setImmediate } from "./real-time.ts";
import { isWindows, retryWhileInUse } from "./windows.ts";

/** Loads LevelDB lazily: no bundle can include its native code, and clients do not use it. */
async function loadLevel(): Promise<typeof level> {
  try {
    return await import("level");
  } catch (cause) {
    try {
      // In a single executable application, `import` finds only what is embedded in the file.
      return requireFrom(import.meta.url)("level");
    } catch {
      const advice = 'in a bundle: install it beside the bundle; in Next.js: set serverExternalPackages: ["quorate"]';
      throw new StoreError("BAD_CONFIG", {
        cause,
        message: `quorate: a member with a directory needs the package "level", which cannot be loaded (${advice}): ${messageOf(cause)}`,
      });
    }
  }
}

/** Methods that `level` has in Node.js, but that its types omit. */
type LevelStore = level.Level<Uint8Array, Uint8Array> & {
  approximateSize(start: Uint8Array, end: Uint8Array): Promise<number>;
  compactRange(start: Uint8Array, end: Uint8Array): Promise<void>;
};
interface StoreOptions {
  readonly createIfMissing: boolean;
  readonly multithreading?: boolean;
  readonly writeBufferBytes?: number | undefined;
}

async function openStore(directory: string, { writeBufferBytes, ...options }: StoreOptions): Promise<LevelStore> {
  const { Level } = await loadLevel();
  pinLevelAddon();
  const store = new Level<Uint8Array, Uint8Array>(directory, {
    ...VIEW,
    ...options,
    compression: false,
    writeBufferSize: writeBufferBytes ?? LARGEST_LIMITS.writeBufferBytes,
  } as object) as LevelStore;
  // Open the database now. Otherwise the library does so in the next event loop iteration. If a database is opened
  // twice, its lock can get lost (directory-lock.ts).
  await store.open();
  return store;
}

type StoreBatch = ReturnType<LevelStore["batch"]>;
interface StoreIterator {
  nextv(count: number): Promise<[Uint8Array, Uint8Array][]>;
  seek(key: Uint8Array): void;
  close(): Promise<void>;
}

const VIEW = { keyEncoding: "view", valueEncoding: "view" } as const;
/** The library copies the options of a put unless they have all of these fields. */
const PUT = { ...VIEW, sync: false } as const;
const PUT_SYNCED = { ...VIEW, sync: true } as const;
/** Bytes that an iterator reads at a time. */
const READ_AHEAD_BYTES = 64 << 10;
/** The last key of a state. A seek beyond it would go back to the start, and skip all deleted records there. */
const LAST_KEY = Uint8Array.of(0x7f);
/** How many records to read at a time from there on. */
const END_RECORDS = 1_000;
/** A compaction opens a new log file, an old table, a new table and the directory. */
const COMPACTION_FDS = 4;

/** ext2 to ext4, xfs and btrfs. */
const TRUSTED_FILE_SYSTEMS: ReadonlySet<number> = new Set([0xef53, 0x58465342, 0x9123683e]);

/** Whether LevelDB's new log files survive a power loss on this file system. `type` comes from `statfs`. */
export function isTrustedFileSystem(type: number): boolean {
  return TRUSTED_FILE_SYSTEMS.has(type);
}

/** LevelDB returns Buffers, whose `slice` would share the memory. */
const plain = (bytes: Uint8Array): Uint8Array => new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.byteLength);

const ACCESS_ADVICE = isWindows
  ? "Check that the member's user may modify the data directory, and that no other application has its files open"
  : "Root can give the data directory to the member's user, with `chown -R`";

/**
 * `details.reason` of a new `DISK_FAILED` is "corrupt" or "failed". LevelDB passes on only the OS error message, and
 * Windows localizes it. An error in a language other than English counts as "failed".
 */
function diskError(error: unknown, what: string, path: string): StoreError {
  if (StoreError.is(error)) return error;
  if (isOutOfDescriptors(error)) return shortageError(error, what, path, true);
  let text = "";
  let isCorrupt = false;
  for (let cause: unknown = error; isError(cause); cause = cause.cause) {
    const code = (cause as NodeJS.ErrnoException).code;
    if (code === "LEVEL_LOCKED") {
      return new StoreError("DATA_DIR_IN_USE", {
        cause: error,
        message: `quorate: the data directory is in use: another process holds ${path}; stop that process first`,
        details: { path },
      });
    }
    if (code === "LEVEL_CORRUPTION") isCorrupt = true;
    text += `${code ?? ""} ${cause.message} `;
  }
  if (/EROFS|Read-only file system/i.test(text)) {
    return new StoreError("DISK_FAILED", {
      cause: error,
      outcome: "unknown",
      message:
        "quorate: the data directory is on a file system that is mounted read-only. Copy the directory to another disk, and use the copy",
      details: { path, reason: "failed" },
    });
  }
  if (/ENOSPC|EDQUOT|No space left|quota exceeded|not enough space on the disk/i.test(text)) {
    return new StoreError("DISK_FULL", {
      cause: error,
      outcome: "unknown",
      message: `quorate: the disk is full: ${what} ${path}`,
      details: { path },
    });
  }
  const advice = /EACCES|EPERM|Permission denied|Access is denied/i.test(text) ? `. ${ACCESS_ADVICE}` : "";
  // A missing file is corruption too, because LevelDB's manifest names it.
  if (/Corruption|No such file|does not exist|ENOENT|cannot find the (file|path)/.test(text)) isCorrupt = true;
  return new StoreError("DISK_FAILED", {
    cause: error,
    outcome: "unknown",
    message: `quorate: ${what} ${path} failed: ${text.trim()}${advice}`,
    details: { path, reason: isCorrupt ? "corrupt" : "failed" },
  });
}

function shortageError(cause: unknown, what: string, path: string, isRetryable: boolean): StoreError {
  return new StoreError("DISK_FAILED", {
    cause,
    outcome: "unknown",
    message: `quorate: ${what} ${path} failed: too many open files. Raise the limit of file descriptors (ulimit -n, LimitNOFILE, fs.file-max), or look for a leak`,
    details: { path, reason: "failed", isDescriptorShortage: isRetryable },
  });
}

/**
 * A write may be sent again only if LevelDB could not create its next log file. If the file exists, an append may have
 * failed. And an error about any other file comes from a compaction: LevelDB keeps it for good.
 */
async function writeError(error: unknown, path: string): Promise<StoreError> {
  if (!isOutOfDescriptors(error)) return diskError(error, "writing to", path);
  const log = /^IO error: (.*\.log): [^:]*$/s.exec(messageOf(error))?.[1];
  const isUnwritten = log !== undefined && !(await exists(log).catch(() => true));
  return shortageError(error, "writing to", path, isUnwritten);
}

/** Rethrows the errors of `run` as `diskError`s. */
async function withDiskErrors<T>(what: string, path: string, run: () => Promise<T>): Promise<T> {
  try {
    return await run();
  } catch (error) {
    throw diskError(error, what, path);
  }
}

/**
 * If root has opened another user's directory, chowns the new files to that user. Otherwise the member could not
 * restart as that user.
 */
async function restoreOwnership(directory: string): Promise<void> {
  if (process.geteuid?.() !== 0) return;
  const { uid, gid } = await stat(directory);
  if (uid === 0) return;
  for (const name of await readdir(directory, { recursive: true })) {
    const path = join(directory, name);
    if ((await lstat(path)).uid === 0) await lchown(path, uid, gid);
  }
}

/** Only the user that runs the member may read or list its data. */
const PRIVATE_DIR_MODE = 0o700;
const PRIVATE_FILE_MODE = 0o600;
const GROUP_AND_OTHERS_MASK = 0o077;
const STAT_CONCURRENCY = 8;

/** Windows controls access with ACLs, not with modes. Node.js reports every file there as open to all users. */
const isOpenToOthers = (mode: number): boolean => !isWindows && (mode & GROUP_AND_OTHERS_MASK) !== 0;

const removeTree = (path: string): Promise<void> => retryWhileInUse(() => rm(path, { recursive: true, force: true }));
const move = (from: string, to: string): Promise<void> => retryWhileInUse(() => rename(from, to));

/**
 * Returns the size of a database's directory, in bytes. Also makes its files private, because LevelDB does not set
 * their modes.
 */
async function measure(directory: string): Promise<number> {
  const sizeOf = async (name: string): Promise<number> => {
    const path = join(directory, name);
    // LevelDB may have deleted the file meanwhile.
    const found = await stat(path).catch(() => undefined);
    // A subdirectory is a separate database.
    if (!found?.isFile()) return 0;
    // A file of another user stays as it is.
    if (isOpenToOthers(found.mode)) await chmod(path, PRIVATE_FILE_MODE).catch(() => {});
    return found.size;
  };
  const names = await readdir(directory).catch(() => []);
  let total = 0;
  // A few at a time: the threads wake up less often, and a WAL write still waits only briefly.
  for (let at = 0; at < names.length; at += STAT_CONCURRENCY) {
    for (const size of await Promise.all(names.slice(at, at + STAT_CONCURRENCY).map(sizeOf))) total += size;
  }
  return total;
}

async function keepPrivate(directory: string): Promise<void> {
  await chmod(directory, PRIVATE_DIR_MODE).catch(() => {});
  await measure(directory);
}

/**
 * LevelDB would skip a log file that it cannot read, and then delete it
 * (findings/leveldb-deletes-a-log-that-it-cannot-open.sh).
 */
async function requireReadableLogs(directory: string): Promise<void> {
  for (const name of (await readdir(directory)).filter((each) => each.endsWith(".log"))) {
    await readFile(join(directory, name)).catch(async (error) => {
      // If the log file is gone, another process uses the database, and LevelDB reports that.
      if ((await readdir(directory)).includes(name)) throw error;
    });
  }
}

async function requireIntactTables(path: string, directory: string, options: VerifyOptions): Promise<void> {
  const corruption = await findTableCorruption(directory, options);
  if (corruption === undefined) return;
  throw new StoreError("DISK_FAILED", {
    message: `quorate: ${path} is corrupt: ${corruption}`,
    details: { path, reason: "corrupt" },
  });
}

/** Throws if the path is inaccessible, because it may exist. */
const exists = (path: string): Promise<boolean> =>
  access(path).then(
    () => true,
    (error: NodeJS.ErrnoException) => {
      if (error.code === "ENOENT" || error.code === "ENOTDIR") return false;
      throw error;
    },
  );

class NodeIterator implements LevelIterator {
  readonly #inner: StoreIterator;
  readonly #path: string;
  readonly #lastKey: Uint8Array;
  /** Resolves after the last read, and never rejects. */
  #reading: Promise<void> = Promise.resolve();
  /** The last read has not reached the end, which is the only place where the binding reports an error. */
  #isMidway = false;
  #shortage: StoreError | undefined;
  #closed: Promise<void> | undefined;

  constructor(store: LevelStore, path: string, { gte, lt, reverse }: RangeOptions) {
    this.#path = path;
    this.#lastKey = reverse === true ? EMPTY : LAST_KEY;
    const options = {
      ...VIEW,
      ...(gte === undefined ? {} : { gte }),
      ...(lt === undefined ? {} : { lt }),
      reverse: reverse === true,
      highWaterMarkBytes: READ_AHEAD_BYTES,
      fillCache: false,
    };
    try {
      this.#inner = withBriefSnapshot(store, (snapshot) => store.iterator({ ...options, snapshot } as object));
    } catch (error) {
      throw diskError(error, "reading", path);
    }
  }

  async next(count: number): Promise<readonly (readonly [Uint8Array, Uint8Array])[]> {
    try {
      if (this.#closed !== undefined) throw new Error("the iterator is closed");
      const pairs = await this.#read(count);
      return pairs.map(([key, value]) => shortLivedTuple(plain(key), plain(value)));
    } catch (error) {
      throw diskError(error, "reading", this.#path);
    }
  }

  seek(gte: Uint8Array): void {
    if (this.#closed === undefined) this.#inner.seek(gte);
  }

  async requireNoSkips(): Promise<void> {
    await this.#reading;
    if (this.#isMidway) this.#inner.seek(this.#lastKey);
    while (this.#isMidway) await this.#read(END_RECORDS).catch(() => {});
    if (this.#shortage !== undefined) throw this.#shortage;
  }

  close(): Promise<void> {
    this.#closed ??= this.requireNoSkips().finally(() => this.#inner.close());
    return this.#closed;
  }

  #read(count: number): ReturnType<StoreIterator["nextv"]> {
    const read = this.#inner.nextv(count);
    this.#reading = read.then(
      (pairs) => {
        this.#isMidway = pairs.length > 0;
      },
      (error) => {
        this.#isMidway = false;
        if (isOutOfDescriptors(error)) this.#shortage = diskError(error, "reading", this.#path);
      },
    );
    return read;
  }
}

/** Reads the tables while that works, and otherwise continues with LevelDB's iterator. */
class ScanIterator implements DatabaseIterator {
  /** While it is open, LevelDB deletes none of the tables that it had at its creation. */
  readonly #fallback: SeekableIterator;
  #scan: Promise<TableScan | undefined>;
  #lastKey: Uint8Array | undefined;
  /** The call of `next` in flight. It may still open a table. */
  #reading: Promise<unknown> = Promise.resolve();

  constructor(fallback: SeekableIterator, scan: Promise<TableScan | undefined>) {
    this.#fallback = fallback;
    this.#scan = scan;
  }

  next(count: number): ReturnType<DatabaseIterator["next"]> {
    const pairs = this.#next(count);
    this.#reading = pairs.catch(() => {}); // the caller gets the error
    return pairs;
  }

  async #next(count: number): ReturnType<DatabaseIterator["next"]> {
    const scan = await this.#scan;
    if (scan === undefined) return this.#fallback.next(count);
    try {
      const pairs = await scan.next(count, READ_AHEAD_BYTES);
      this.#lastKey = pairs.at(-1)?.[0] ?? this.#lastKey;
      return pairs;
    } catch {
      // LevelDB reads the same records, or reports why it cannot.
      this.#scan = Promise.resolve(undefined);
      await scan.close();
      if (this.#lastKey !== undefined) this.#fallback.seek(concatBytes([this.#lastKey, Uint8Array.of(0)]));
      return this.#fallback.next(count);
    }
  }

  async close(): Promise<void> {
    await this.#reading;
    const scan = await this.#scan;
    await Promise.all([this.#fallback.close(), scan?.close()]);
  }
}

class NodeWriter implements DatabaseWriter {
  readonly #batch: StoreBatch;
  readonly #path: string;

  constructor(batch: StoreBatch, path: string) {
    this.#batch = batch;
    this.#path = path;
  }

  put(key: Uint8Array, value: Uint8Array): void {
    try {
      this.#batch.put(key, value);
    } catch (error) {
      throw diskError(error, "writing to", this.#path);
    }
  }

  del(key: Uint8Array): void {
    try {
      this.#batch.del(key);
    } catch (error) {
      throw diskError(error, "writing to", this.#path);
    }
  }

  yieldToEventLoop(): Promise<void> {
    return new Promise((resolve) => setImmediate(resolve));
  }

  async write({ sync }: { readonly sync: boolean }): Promise<void> {
    try {
      await this.#batch.write({ sync } as object);
    } catch (error) {
      throw await writeError(error, this.#path);
    }
  }

  async abandon(): Promise<void> {
    await this.#batch.close();
  }
}

/** Long calls run one at a time: Node.js has only four threads for disk I/O, and a write must find a free one. */
let longCalls: Promise<unknown> = Promise.resolve();

function afterLongCalls<T>(run: () => Promise<T>): Promise<T> {
  const result = longCalls.then(run);
  longCalls = result.catch(() => {}); // the caller gets the error
  return result;
}

class NodeDatabase implements Database {
  readonly #store: LevelStore;
  readonly #path: string;
  readonly #directory: string;
  readonly #requireInPlace: () => void;
  readonly #reserve: DescriptorReserve;
  /** LevelDB turns its log into a table when it opens. So the tables have all records, until the first write. */
  #isWritten = false;

  constructor(
    store: LevelStore,
    path: string,
    directory: string,
    requireInPlace: () => void,
    reserve: DescriptorReserve,
  ) {
    this.#store = store;
    this.#path = path;
    this.#directory = directory;
    this.#requireInPlace = requireInPlace;
    this.#reserve = reserve;
  }

  async batch(ops: readonly DatabaseOp[], { sync }: { readonly sync: boolean }): Promise<void> {
    this.#isWritten = true;
    try {
      const first = ops[0];
      if (ops.length === 1 && first?.kind === "put") {
        await this.#store.put(first.key, first.value, sync ? PUT_SYNCED : PUT);
        return;
      }
      this.#requireInPlace();
      // Unlike a chained batch, this frees LevelDB's copy of the records at once, and not at the next major GC.
      await this.#store.batch(
        ops.map((op) =>
          op.kind === "put" ? { type: "put", key: op.key, value: op.value } : { type: "del", key: op.key },
        ),
        { sync } as object,
      );
    } catch (error) {
      throw await writeError(error, this.#path);
    }
  }

  writer(): DatabaseWriter {
    this.#requireInPlace();
    this.#isWritten = true;
    try {
      return new NodeWriter(this.#store.batch(), this.#path);
    } catch (error) {
      throw diskError(error, "writing to", this.#path);
    }
  }

  getSync(key: Uint8Array): Uint8Array | undefined {
    try {
      const value = this.#reserve.lend(() => this.#store.getSync(key));
      return value === undefined ? undefined : plain(value);
    } catch (error) {
      throw diskError(error, "reading", this.#path);
    }
  }

  iterate(range: RangeOptions): DatabaseIterator {
    return this.#withScan(new NodeIterator(this.#store, this.#path, range), range);
  }

  #withScan(iterator: SeekableIterator, range: RangeOptions): DatabaseIterator {
    if (range.isScan !== true) return iterator;
    const scan = readTables(this.#directory).then(
      (tables) => (this.#isWritten ? undefined : new TableScan(this.#directory, tables, range.gte ?? EMPTY)),
      () => undefined,
    );
    return new ScanIterator(iterator, scan);
  }

  snapshot(): DatabaseSnapshot {
    const taken = new IteratorSnapshot(() => new NodeIterator(this.#store, this.#path, {}));
    return {
      iterate: (range) => this.#withScan(taken.iterate(range.gte), range),
      close: () => taken.close(),
    };
  }

  async sizeBytes(): Promise<number> {
    return measure(this.#directory);
  }

  storedBytes(gte: Uint8Array, lt: Uint8Array): Promise<number> {
    return withDiskErrors("reading", this.#path, () => this.#store.approximateSize(gte, lt));
  }

  compact(gte: Uint8Array, lt: Uint8Array): Promise<void> {
    return withDiskErrors("compacting", this.#path, () => {
      this.#requireInPlace();
      return afterLongCalls(() => {
        // After a compaction that cannot open a file, LevelDB would reject all writes.
        if (freeDescriptors(0) < COMPACTION_FDS) throw shortageError(undefined, "compacting", this.#path, true);
        return this.#store.compactRange(gte, lt);
      });
    });
  }

  verify(pace?: VerifyOptions["pace"]): Promise<void> {
    return withDiskErrors("reading", this.#path, () => requireIntactTables(this.#path, this.#directory, { pace }));
  }

  close(): Promise<void> {
    return withDiskErrors("closing", this.#path, async () => {
      await this.#store.close();
      await measure(this.#directory);
    });
  }
}

class NodeFile implements DiskFile {
  readonly #fd: number;
  readonly #path: string;
  #closed = false;

  constructor(fd: number, path: string) {
    this.#fd = fd;
    this.#path = path;
  }

  async read(part?: { readonly position: number; readonly length: number }): Promise<Uint8Array> {
    const { position, length } = part ?? { position: 0, length: await this.#size() };
    return this.#run("reading", (done) => {
      const bytes = new Uint8Array(length);
      const more = (at: number): void => {
        if (at === length) {
          done(null, bytes);
          return;
        }
        read(this.#fd, bytes, at, length - at, position + at, (error, count) => {
          if (error) done(error);
          else if (count === 0) done(null, bytes.subarray(0, at));
          else more(at + count);
        });
      };
      more(0);
    });
  }

  #size(): Promise<number> {
    return this.#run("reading", (done) => fstat(this.#fd, (error, stats) => done(error, stats?.size)));
  }

  write(position: number, bytes: Uint8Array): Promise<void> {
    return this.#run("writing to", (done) => {
      const more = (at: number): void => {
        if (at === bytes.length) {
          done(null);
          return;
        }
        write(this.#fd, bytes, at, bytes.length - at, position + at, (error, count) => {
          if (error) done(error);
          else more(at + count);
        });
      };
      more(0);
    });
  }

  sync(): Promise<void> {
    // fdatasync also persists a new size of the file.
    return this.#run("syncing", (done) => fdatasync(this.#fd, done));
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    await new Promise<void>((resolve, reject) => {
      close(this.#fd, (error) => (error ? reject(diskError(error, "closing", this.#path)) : resolve()));
    });
  }

  #run<T>(what: string, begin: (done: (error: Error | null, value?: T) => void) => void): Promise<T> {
    return new Promise((resolve, reject) => {
      // The descriptor of a closed file may have been reused for another file.
      if (this.#closed) {
        reject(diskError(new Error("the file is closed"), what, this.#path));
        return;
      }
      begin((error, value) => (error ? reject(diskError(error, what, this.#path)) : resolve(value as T)));
    });
  }
}

export class NodeDisk implements Disk {
  #root: string;
  #lock: DirectoryLock | undefined;
  readonly #log: Logger;
  readonly #writeBufferBytes: number | undefined;
  #isRootChecked = false;
  /** Open while the disk is locked. */
  readonly #reserve = new DescriptorReserve();
  /** New directories whose parents are not fsynced yet. If that fails, the next attempt must not skip it. */
  readonly #unsynced = new Set<string>();

  /** Touches nothing on disk. The first write creates the directory. */
  /** `writeBufferBytes` is for the databases that choose no size of their own. */
  constructor(root: string, log: Logger = silent, writeBufferBytes?: number) {
    // The application may change its working directory.
    this.#root = resolve(root);
    this.#log = log;
    this.#writeBufferBytes = writeBufferBytes;
  }

  lock(): Promise<DiskLock> {
    return withDiskErrors("locking", "the data directory", async () => {
      // If LevelDB cannot be loaded, fail before anything is written.
      await loadLevel();
      if (!(await exists(join(this.#root, "wal")))) await this.#create();
      const lock = await lockDirectory(this.#root, async (directory, options) => {
        await this.#makeDirectories(directory);
        const store = await withDiskErrors("opening", LOCK, () =>
          openStore(directory, { ...options, createIfMissing: true }),
        );
        await keepPrivate(directory);
        return store;
      });
      this.#root = lock.directory;
      this.#lock = lock;
      this.#reserve.open();
      return {
        close: async () => {
          this.#lock = undefined;
          this.#reserve.close();
          // Some file systems do not support ownership.
          if (lock.isInPlace()) await restoreOwnership(lock.directory).catch(() => {});
          await lock.close();
        },
      };
    });
  }

  openDatabase(path: string, options: OpenDatabaseOptions): Promise<Database> {
    return withDiskErrors("opening", path, async () => {
      const directory = this.#fullPath(path);
      if (options.create) await this.#createDatabase(path, directory);
      // Check this first, because LevelDB would report a missing CURRENT file as corruption.
      if (!(await exists(join(directory, "CURRENT")))) {
        throw new StoreError("DISK_FAILED", {
          message: `quorate: ${path} holds no database (its CURRENT file is missing)`,
          details: { path, reason: "missing" },
        });
      }
      if (!options.create && options.isNew !== true) await requireIntactTables(path, directory, options);
      if (!options.create) await requireReadableLogs(directory);
      const { writeBufferBytes = this.#writeBufferBytes } = options;
      const store = await openStore(directory, { createIfMissing: false, writeBufferBytes });
      try {
        await keepPrivate(directory);
        // The data directory itself may be shared on purpose.
        if (path.includes("/")) await chmod(dirname(directory), PRIVATE_DIR_MODE).catch(() => {});
        await syncDirectory(directory);
        await syncDirectory(dirname(directory));
      } catch (error) {
        await store.close();
        throw error;
      }
      await this.#warnAboutRoot();
      return new NodeDatabase(store, path, directory, this.#requireInPlace, this.#reserve);
    });
  }

  openLog(path: string): Promise<DatabaseLog | undefined> {
    return withDiskErrors("reading", path, async () => {
      const directory = this.#fullPath(path);
      const names = await readdir(directory);
      if (names.some((name) => name.endsWith(".ldb"))) return undefined;
      // As long as there is no table, the newest log file has all records.
      const log = names
        .filter((name) => name.endsWith(".log"))
        .sort()
        .at(-1);
      if (log === undefined) throw new Error("its log does not exist");
      const file = join(directory, log);
      const records = new LevelDbLog(file, (await stat(file)).size);
      try {
        while (records.indexMore()) await new Promise<void>((resolve) => setImmediate(resolve));
      } finally {
        records.closeFile();
      }
      return {
        bytes: records.bytes,
        getSync: (key, from, length) => {
          try {
            return this.#reserve.lend(() => records.getSync(key, from, length));
          } catch (error) {
            throw diskError(error, "reading", path);
          }
        },
        closeFile: () => records.closeFile(),
      };
    });
  }

  openFile(path: string, options: { readonly create: boolean; readonly sizeBytes?: number }): Promise<DiskFile> {
    return withDiskErrors("opening", path, async () => {
      const full = this.#fullPath(path);
      if (!options.create) {
        if (!(await exists(full))) {
          throw new StoreError("DISK_FAILED", {
            message: `quorate: ${path} is missing`,
            details: { path, reason: "missing" },
          });
        }
        await chmod(full, PRIVATE_FILE_MODE).catch(() => {});
        return new NodeFile(await openDescriptor(full, constants.O_RDWR), path);
      }
      await this.#makeDirectories(dirname(full));
      const fd = await openDescriptor(full, constants.O_RDWR | constants.O_CREAT | constants.O_EXCL);
      try {
        await new Promise<void>((resolve, reject) => {
          ftruncate(fd, options.sizeBytes ?? 0, (error) => {
            if (error) reject(error);
            else fsync(fd, (failed) => (failed ? reject(failed) : resolve()));
          });
        });
        await syncDirectory(dirname(full));
      } catch (error) {
        close(fd, () => {});
        throw error;
      }
      return new NodeFile(fd, path);
    });
  }

  exists(path: string): Promise<boolean> {
    return withDiskErrors("inspecting", path, () => exists(this.#fullPath(path)));
  }

  async list(path: string): Promise<readonly string[]> {
    try {
      return (await readdir(this.#fullPath(path))).filter((name) => path !== "" || name !== LOCK).sort();
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === "ENOENT") return [];
      throw diskError(error, "listing", path === "" ? "the data directory" : path);
    }
  }

  async freeBytes(): Promise<number> {
    const { bavail, bsize } = await withDiskErrors("inspecting", "the data directory", () => statfs(this.#root));
    return bavail * bsize;
  }

  makeDirectory(path: string): Promise<void> {
    return withDiskErrors("creating", path, () => this.#makeDirectories(this.#fullPath(path)));
  }

  /** Durable once it resolves. */
  remove(path: string): Promise<void> {
    return withDiskErrors("removing", path, async () => {
      const full = this.#fullPath(path);
      if (!(await exists(full))) return;
      await removeTree(full);
      await syncDirectory(dirname(full));
    });
  }

  rename(from: string, to: string): Promise<void> {
    return withDiskErrors("renaming", from, async () => {
      await move(this.#fullPath(from), this.#fullPath(to));
      await syncDirectory(dirname(this.#fullPath(to)));
      if (dirname(from) !== dirname(to)) await syncDirectory(dirname(this.#fullPath(from)));
    });
  }

  #fullPath(path: string): string {
    this.#requireInPlace();
    return path === "" ? this.#root : join(this.#root, ...path.split("/"));
  }

  /**
   * Throws if the data directory was moved or deleted. LevelDB would still write to the old path, which another member
   * may use by now.
   */
  readonly #requireInPlace = (): void => {
    if (this.#lock === undefined || this.#lock.isInPlace()) return;
    throw new StoreError("DISK_FAILED", {
      message: `quorate: the data directory ${this.#root} was moved or deleted while its member was running`,
      details: { reason: "failed" },
    });
  };

  async #warnAboutRoot(): Promise<void> {
    if (this.#isRootChecked) return;
    this.#isRootChecked = true;
    const mode = (await stat(this.#root).catch(() => undefined))?.mode ?? 0;
    if (isOpenToOthers(mode)) {
      // Only warn, like etcd: the directory may be shared on purpose.
      this.#log.warn({ path: this.#root }, "other users can access the data directory: restrict it with chmod 700");
    }
    // Node.js cannot detect the file system type on Windows.
    if (isWindows) return;
    if (process.platform === "darwin") {
      const risk =
        "on macOS, fsync does not flush the drive's cache: acknowledged writes may be missing after a power loss (docs/operations/platforms.md)";
      this.#log.warn({ path: this.#root }, risk);
      return;
    }
    if (isInContainer(this.#root, await readFile("/proc/self/mountinfo", "utf8").catch(() => ""))) {
      const advice = "the data is deleted with this container: put the data directory on a named volume";
      this.#log.warn({ path: this.#root }, advice);
      return;
    }
    const found = await statfs(this.#root).catch(() => undefined);
    if (found === undefined || isTrustedFileSystem(found.type)) return;
    this.#log.warn(
      { path: this.#root, type: `0x${found.type.toString(16)}` },
      "the data directory is not on ext4, xfs or btrfs: acknowledged writes may be missing after a power loss (docs/operations/platforms.md)",
    );
  }

  async #createDatabase(path: string, directory: string): Promise<void> {
    if (await exists(directory)) {
      throw new StoreError("DISK_FAILED", { message: `quorate: ${path} exists`, details: { path, reason: "exists" } });
    }
    await this.#makeDirectories(dirname(directory));
    const building = `${directory}.new`;
    await removeTree(building);
    await mkdir(building, PRIVATE_DIR_MODE);
    const store = await openStore(building, { createIfMissing: true });
    await store.close();
    if (this.#lock?.isInPlace() === false) await this.#removeStray(building);
    this.#requireInPlace();
    // LevelDB does not sync all of these files, nor the directory.
    await measure(building);
    for (const name of await readdir(building)) await syncFile(join(building, name));
    await syncDirectory(building);
    await move(building, directory);
    await syncDirectory(dirname(directory));
  }

  /** If the data directory has just been moved, `level` has created all parents of the new database at the old path. */
  async #removeStray(building: string): Promise<void> {
    await removeTree(building);
    for (let parent = dirname(building); parent !== dirname(this.#root); parent = dirname(parent)) {
      await rmdir(parent).catch(() => {}); // Another member may use it by now.
    }
  }

  /** Creates the missing directories from the top, and fsyncs the parent of each. */
  /** Creates the directory of a new member. On a read-only disk, there is no data to copy yet. */
  async #create(): Promise<void> {
    const path = this.#root;
    await requireMounted(path);
    await this.#makeDirectories(join(path, LOCK)).catch((cause: NodeJS.ErrnoException) => {
      if (cause.code !== "EROFS") throw cause;
      const message = `quorate: cannot create the data directory ${path}: its file system is mounted read-only. Mount a writable volume there, or choose a directory on one`;
      throw new StoreError("DISK_FAILED", { message, cause, details: { path, reason: "failed" } });
    });
  }

  async #makeDirectories(full: string): Promise<void> {
    if ((await exists(full)) && !this.#unsynced.has(full)) return;
    // The data directory was moved since this call began. Do not create a new one at the old path.
    if (full === this.#root) this.#requireInPlace();
    const parent = dirname(full);
    if (parent !== full) await this.#makeDirectories(parent);
    await mkdir(full, PRIVATE_DIR_MODE).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== "EEXIST") throw error;
    });
    this.#unsynced.add(full);
    await syncDirectory(parent);
    this.#unsynced.delete(full);
  }
}

function openDescriptor(path: string, flags: number): Promise<number> {
  return new Promise((resolve, reject) => {
    open(path, flags, PRIVATE_FILE_MODE, (error, fd) => (error ? reject(error) : resolve(fd)));
  });
}
