/**
 * The disk as a simulated process sees it. Once the process is dead, its asynchronous calls neither start nor return.
 * Synchronous calls change nothing on the disk. A write that was already in flight still reaches the disk, as with a
 * real kernel.
 */
import type { Database, DatabaseIterator, DatabaseSnapshot, DatabaseWriter, Disk, DiskFile } from "../platform/disk.ts";
import type { Gate, HostClock } from "./virtual-clock.ts";

export function guardDisk(disk: Disk, clock: HostClock, life: Gate): Disk {
  /** The promise settles late if the process is paused, and never if it is dead. */
  function run<T>(begin: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      if (life.stopped) return;
      begin().then(
        (value) => clock.run(() => resolve(value)),
        (error) => clock.run(() => reject(error)),
      );
    });
  }

  function iterator(inner: DatabaseIterator): DatabaseIterator {
    return {
      next: (count) => run(() => inner.next(count)),
      close: () => run(() => inner.close()),
    };
  }

  function snapshot(inner: DatabaseSnapshot): DatabaseSnapshot {
    return {
      iterate: (range) => iterator(inner.iterate(range)),
      close: () => run(() => inner.close()),
    };
  }

  function writer(inner: DatabaseWriter): DatabaseWriter {
    return {
      put: (key, value) => inner.put(key, value),
      del: (key) => inner.del(key),
      yieldToEventLoop: () => run(() => inner.yieldToEventLoop()),
      write: (options) => run(() => inner.write(options)),
      abandon: () => run(() => inner.abandon()),
    };
  }

  function database(inner: Database): Database {
    return {
      batch: (ops, options) => run(() => inner.batch(ops, options)),
      writer: () => writer(inner.writer()),
      getSync: (key) => inner.getSync(key),
      iterate: (range) => iterator(inner.iterate(range)),
      snapshot: () => snapshot(inner.snapshot()),
      sizeBytes: () => run(() => inner.sizeBytes()),
      storedBytes: (gte, lt) => run(() => inner.storedBytes(gte, lt)),
      obsoleteBytes: () => run(() => inner.obsoleteBytes()),
      verify: (pace) => run(() => inner.verify(pace)),
      compact: (gte, lt) => run(() => inner.compact(gte, lt)),
      close: () => run(() => inner.close()),
    };
  }

  function file(inner: DiskFile): DiskFile {
    return {
      read: (part) => run(() => inner.read(part)),
      write: (position, bytes) => run(() => inner.write(position, bytes)),
      sync: () => run(() => inner.sync()),
      close: () => run(() => inner.close()),
    };
  }

  return {
    lock: () =>
      run(async () => {
        const lock = await disk.lock();
        return { close: () => run(() => lock.close()) };
      }),
    openDatabase: (path, options) => run(async () => database(await disk.openDatabase(path, options))),
    openLog: (path) => run(() => disk.openLog(path)),
    openFile: (path, options) => run(async () => file(await disk.openFile(path, options))),
    exists: (path) => run(() => disk.exists(path)),
    list: (path) => run(() => disk.list(path)),
    freeBytes: () => run(() => disk.freeBytes()),
    makeDirectory: (path) => run(() => disk.makeDirectory(path)),
    remove: (path) => run(() => disk.remove(path)),
    rename: (from, to) => run(() => disk.rename(from, to)),
  };
}
