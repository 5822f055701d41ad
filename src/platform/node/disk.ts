/** The Node.js disk: databases and small files below one directory. `leveldb/` implements the databases. */

import { close, constants, fdatasync, fstat, fsync, ftruncate, open, read, write } from "node:fs";
import { chmod, lchown, lstat, mkdir, readdir, readFile, rmdir, stat, statfs } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { StoreError } from "../../base/errors.ts";
import type { Database, DatabaseLog, Disk, DiskFile, DiskLock, OpenDatabaseOptions } from "../disk.ts";
import { type Logger, silent } from "../log.ts";
import { exists, isOpenToOthers, move, PRIVATE_DIR_MODE, PRIVATE_FILE_MODE, removeTree } from "./data-files.ts";
import { type DirectoryLock, LOCK, lockDirectory } from "./directory-lock.ts";
import { diskError, withDiskErrors } from "./disk-errors.ts";
import { DescriptorReserve } from "./fd-limit.ts";
import { syncDirectory } from "./files.ts";
import { NodeDatabase } from "./leveldb/database.ts";
import { isTrustedFileSystem, keepPrivate, openLog, openVerified, syncNewDatabase } from "./leveldb/directory.ts";
import { loadLevel, openStore } from "./leveldb/store.ts";
import { isInContainer, requireMounted } from "./mounts.ts";
import { isWindows } from "./windows.ts";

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

class NodeFile implements DiskFile {
  /** On macOS, Node.js syncs with `F_FULLFSYNC`, and LevelDB only with `fsync`. */
  readonly mustFlushDrive: boolean = process.platform === "darwin";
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

  /** Touches nothing on disk. The first write creates the directory. `writeBufferBytes` is for the databases that choose no size of their own. */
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
      const { writeBufferBytes = this.#writeBufferBytes } = options;
      const store = await openVerified(path, directory, options, writeBufferBytes);
      await this.#warnAboutRoot();
      return new NodeDatabase(store, path, directory, this.#requireInPlace, this.#reserve);
    });
  }

  openLog(path: string): Promise<DatabaseLog | undefined> {
    return withDiskErrors("reading", path, () => openLog(path, this.#fullPath(path), this.#reserve));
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
    // Node.js cannot detect the file system type on Windows and macOS.
    if (isWindows || process.platform === "darwin") return;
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
    await syncNewDatabase(building);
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

  /** Creates the missing directories from the top, and fsyncs the parent of each. */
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
