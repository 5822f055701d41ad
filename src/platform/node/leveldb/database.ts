/** An open LevelDB as a `Database`. */

import { concatBytes, EMPTY } from "../../../base/bytes.ts";
import { messageOf, type StoreError } from "../../../base/errors.ts";
import { shortLivedTuple } from "../../../base/tuple.ts";
import type {
  Database,
  DatabaseIterator,
  DatabaseOp,
  DatabaseSnapshot,
  DatabaseWriter,
  RangeOptions,
} from "../../disk.ts";
import { exists } from "../data-files.ts";
import { diskError, shortageError, withDiskErrors } from "../disk-errors.ts";
import { canOpen, type DescriptorReserve, isOutOfDescriptors } from "../fd-limit.ts";
import { setImmediate } from "../real-time.ts";
import { measure, requireIntactTables } from "./directory.ts";
import { TableScan } from "./scan.ts";
import { IteratorSnapshot, type LevelIterator, type SeekableIterator, withBriefSnapshot } from "./snapshot.ts";
import { type LevelStore, VIEW } from "./store.ts";
import { readTables, type VerifyOptions } from "./tables.ts";

type StoreBatch = ReturnType<LevelStore["batch"]>;
interface StoreIterator {
  nextv(count: number): Promise<[Uint8Array, Uint8Array][]>;
  seek(key: Uint8Array): void;
  close(): Promise<void>;
}

/** The library copies the options of a put unless they have all of these fields. */
const PUT = { ...VIEW, sync: false } as const;
const PUT_SYNCED = { ...VIEW, sync: true } as const;
/** Bytes that an iterator reads at a time. */
const READ_AHEAD_BYTES = 64 << 10;
/** The last key of a state. A seek beyond it would go back to the start, and skip all deleted records there. */
const LAST_KEY = Uint8Array.of(0x7f);
/** How many records to read at a time from there on. */
const END_RECORDS = 1_000;
const ABOVE_ALL_KEYS = Uint8Array.of(0xff);
/** A compaction opens a new log file, an old table, a new table and the directory. */
const COMPACTION_FDS = 4;

/** LevelDB returns Buffers, whose `slice` would share the memory. */
const plain = (bytes: Uint8Array): Uint8Array => new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.byteLength);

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

  constructor(store: LevelStore, path: string, { gte, lt, reverse, batchBytes = READ_AHEAD_BYTES }: RangeOptions) {
    this.#path = path;
    this.#lastKey = reverse === true ? EMPTY : LAST_KEY;
    const options = {
      ...VIEW,
      ...(gte === undefined ? {} : { gte }),
      ...(lt === undefined ? {} : { lt }),
      reverse: reverse === true,
      highWaterMarkBytes: batchBytes,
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
    // biome-ignore lint/nursery/noMisusedPromises: `finally` waits for the promise of its callback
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

export class NodeDatabase implements Database {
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

  /** The tables that a compaction is still writing count too. */
  async obsoleteBytes(): Promise<number> {
    const tableBytes = await measure(this.#directory, ".ldb");
    return Math.max(0, tableBytes - (await this.storedBytes(EMPTY, ABOVE_ALL_KEYS)));
  }

  compact(gte: Uint8Array, lt: Uint8Array): Promise<void> {
    return withDiskErrors("compacting", this.#path, () => {
      this.#requireInPlace();
      return afterLongCalls(() => {
        // After a compaction that cannot open a file, LevelDB would reject all writes.
        if (!canOpen(COMPACTION_FDS)) throw shortageError(undefined, "compacting", this.#path, true);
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
