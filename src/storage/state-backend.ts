/**
 * The state backend: the state machine's database. A flush persists all writes since the last flush in one atomic
 * batch, together with the index of the last applied entry. So the state on disk is always exactly the state after some
 * entry (B45). An example:
 *
 *                          buffer     flush in flight   on disk
 *     entry 8 is applied   entry 8    -                 the state after entry 7
 *     flush(8) begins      -          entry 8           the state after entry 7
 *     entry 9 is applied   entry 9    entry 8           the state after entry 7
 *     flush(8) completes   entry 9    -                 the state after entry 8
 *
 * After a power loss, the member starts with the state on disk, and replays the later entries of its log.
 *
 * A read checks the buffer, the flush in flight, the cache and the database, in this order. So it sees entry 9 at once.
 * Records from the database are verified by their checksums. Revisions have methods of their own: they are never
 * overwritten, so they can be stored more cheaply.
 */
import { fail } from "../base/assert.ts";
import { equalBytes, get32, LARGE_VALUE, toByteString } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import type { LogIndex, Term } from "../base/ids.ts";
import { bytesOf, LargeRecord, type RevisionRecord, releaseEntries } from "../base/large-record.ts";
import { Slab } from "../base/slab.ts";
import type { Checksum } from "../platform/checksum.ts";
import type { Database, DatabaseSnapshot, DatabaseWriter, Disk } from "../platform/disk.ts";
import { type Block, Blocks, forEachSlot, isInValueLog, LARGE_RECORD, Packer, recordIn, Unpacker } from "./blocks.ts";
import { asCorruption, stateCorrupt } from "./corruption.ts";
import { KeyspaceChecksum, mainOf, REVISION_KEY_BYTES, REVISION_SPACE } from "./keyspace-checksum.ts";
import { firstPair, readAhead } from "./read-ahead.ts";
import { SpaceTracker } from "./reclaim.ts";
import {
  nameOfRevision,
  putRevisionKey,
  type RecordName,
  RevisionList,
  revisionKey,
  revisionName,
} from "./revision-list.ts";
import { streamOf } from "./snapshot-format.ts";
import { corruptRecord, decodeMeta, encodeMeta, META_KEY, type StateMeta } from "./state-meta.ts";
import { openRecord, RECORD_CRC_BYTES, sealInPlace, sealRecord, withHeadroom } from "./state-record.ts";
import { ABSENT, ValueCache } from "./value-cache.ts";
import {
  POINTER_BYTES,
  pointerIn,
  putPointer,
  type ValueLog,
  type ValuePointer,
  type ValueSegment,
} from "./value-log.ts";

/** Memory for values that may be read again. */
const CACHE_BYTES = 16 << 20;
/**
 * How many bytes a flush handles before it yields to the event loop: a few hundred microseconds. A record that is not
 * in a block counts `RECORD_COST_BYTES` more.
 */
const SLICE_BYTES = 256 << 10;
const RECORD_COST_BYTES: number = SLICE_BYTES / 100;
/** The size of a write batch when a state is created. */
const CREATE_BATCH_BYTES = 1 << 20;
/** How many records `readAhead` reads at once. The iterator itself limits their bytes. */
const READ_AHEAD_RECORDS = 1_000;
/** The memory that a buffered write needs besides its key and value. */
const WRITE_OVERHEAD_BYTES = 64;

/** Key and payload, without the checksum. */
export type StateRecord = readonly [key: Uint8Array, payload: Uint8Array];

/** The writes of a flush. Records have headroom for their checksums. `ABSENT` means "delete". */
interface WriteBatch {
  /** New revisions. `ABSENT` replaces one that was dropped before this flush. */
  readonly block: RevisionList;
  /** All other records, by the byte strings of their keys. */
  readonly named: Map<string, Uint8Array>;
  /** For some of `named`: the record that earlier flushes have left, so that this flush need not read it. Not sealed. */
  readonly replaced: Map<string, Uint8Array>;
  /** Revisions that an earlier flush wrote, and that are removed now. */
  readonly drops: Drops;
}

interface Drops {
  readonly mains: number[];
  readonly subs: number[];
  /** The bytes of each record, with its key. */
  readonly sizes: number[];
}

function emptyBatch(): WriteBatch {
  return {
    block: new RevisionList(),
    named: new Map(),
    replaced: new Map(),
    drops: { mains: [], subs: [], sizes: [] },
  };
}

/** The changes that a flush makes in memory once it is durable. */
interface FlushEffects {
  /** By how many bytes the records grow. */
  grown: number;
  /** Bytes of dropped revisions that the database no longer holds. */
  freed: number;
  readonly added: readonly Block[];
  readonly gone: ReadonlySet<Block>;
}

/** The bytes that the database holds of a record, if `valueLogBytes` bytes of its value are in the value log. */
const storedLength = (length: number, valueLogBytes: number): number => length - valueLogBytes + POINTER_BYTES;

/** A point-in-time view of the last flushed state. Close it, because LevelDB frees no space until then. */
export interface StateSnapshot {
  readonly index: LogIndex;
  readonly term: Term;
  /** Chunks of at most 64 KiB, which all carry the number `session`. Throws `STATE_CORRUPT` if a record is corrupt. */
  stream(session: number, acceptsBlocks?: boolean): AsyncIterable<Uint8Array>;
  /** Reads one record. Data that must match the snapshot, such as the configuration, comes from here (N1). */
  read(key: Uint8Array): Promise<Uint8Array | undefined>;
  close(): Promise<void>;
}

/** The generations of the state that this process has open, for each disk. They must not be removed or rebuilt. */
const openGenerations = new WeakMap<Disk, Set<number>>();

export function generationsInUse(disk: Disk): ReadonlySet<number> {
  return openGenerations.get(disk) ?? new Set();
}

export const statePath = (generation: number): string => `state-${generation}`;

/** The error for a call that needs the state while a received snapshot replaces it. */
export function installingSnapshot(): StoreError {
  return new StoreError("UNAVAILABLE", {
    message: "quorate: this member is installing a snapshot from another member: retry, or use another member",
  });
}

export interface OpenStateOptions {
  readonly disk: Disk;
  readonly generation: number;
  readonly checksum: Checksum;
  /** The value log, for large values. Without it, they stay in the database. */
  readonly values?: ValueLog;
  /** The size of all records. Absent: `StateBackend.scan` finds it. */
  readonly recordBytes?: number;
  /** The sizes of the records by range. Absent: `StateBackend.scan` finds them. */
  readonly space?: SpaceTracker;
  /** The blocks of the records, if they were just written. Absent: `StateBackend.scan` finds them. */
  readonly blocks?: Blocks;
}

export class StateBackend {
  readonly generation: number;
  readonly #disk: Disk;
  readonly #database: Database;
  readonly #checksum: Checksum;
  #values: ValueLog | undefined;
  readonly #cache = new ValueCache(CACHE_BYTES);
  /**
   * Records prefetched by `readAhead`. Each is removed when it is read. In the cache, they would evict more useful
   * values.
   */
  #prefetched = new Map<RecordName, RevisionRecord>();
  readonly #slab = new Slab();
  #meta: StateMeta;
  #buffer: WriteBatch = emptyBatch();
  /** Bytes written to the buffer since the last flush began. */
  bufferedBytes: number = 0;
  /** Bytes that the flush in flight writes. 0 if there is none. */
  #flushingBufferBytes = 0;
  /** The highest revision ever written. */
  #lastMain: number;
  #lastSub: number;
  #flushing: WriteBatch | undefined;
  /** The bytes of the records on disk. */
  #recordBytes = 0;
  /** The bytes of the records in the buffer. */
  #newBytes = 0;
  /** The bytes of the records in the flush in flight. */
  #flushingBytes = 0;
  /** The sizes of all revisions by range. Includes buffered revisions, and dropped revisions that blocks still hold. */
  #space: SpaceTracker;
  /** `undefined` until the first scan, unless `open` got them. */
  #blocks: Blocks | undefined;
  /** The block that was read last: neighbours are often read together. */
  #opened: { readonly block: Block; readonly stored: Uint8Array } | undefined;
  /** Bytes of dropped revisions that blocks still hold. */
  #deadBytes = 0;
  /** Bytes of the records that were removed since the last `reclaim`. */
  droppedBytes: number = 0;
  /** The number of open snapshots. */
  #readers = 0;
  /** The last flushed state, while the next flush is in flight. */
  #pinned: Pin | undefined;
  #flushed: Promise<void> = Promise.resolve();
  #failure: unknown;
  #closed: Promise<void> | undefined;
  #isReplaced = false;

  private constructor(
    { disk, generation, checksum, values, recordBytes = 0, space = new SpaceTracker(), blocks }: OpenStateOptions,
    database: Database,
    meta: StateMeta,
  ) {
    this.generation = generation;
    this.#disk = disk;
    this.#database = database;
    this.#checksum = checksum;
    this.#values = values;
    this.#meta = meta;
    this.#recordBytes = recordBytes;
    this.#space = space;
    this.#blocks = blocks;
    this.#lastMain = meta.tally.highestMain;
    this.#lastSub = meta.tally.highestSub;
    let used = openGenerations.get(disk);
    if (used === undefined) openGenerations.set(disk, (used = new Set()));
    used.add(generation);
  }

  /**
   * Opens `state-<generation>`. A record is verified when it is read, and `scan` verifies all records. Without
   * `blocks`, call `scan` before you read or drop revisions.
   */
  static async open(options: OpenStateOptions): Promise<StateBackend> {
    const path = statePath(options.generation);
    let database: Database;
    try {
      database = await options.disk.openDatabase(path, { create: false, isNew: options.blocks !== undefined });
    } catch (error) {
      throw asCorruption(error, stateCorrupt, path);
    }
    try {
      return new StateBackend(options, database, readMeta(database, path, options.checksum));
    } catch (error) {
      await database.close();
      throw asCorruption(error, stateCorrupt, path);
    }
  }

  /** The last entry that the flushed state includes. A restart continues after it. */
  get appliedIndex(): LogIndex {
    return this.#meta.index;
  }

  get appliedTerm(): Term {
    return this.#meta.term;
  }

  /** True if a flush should relocate large values to free disk space, even if nothing else was written. */
  get wantsFlush(): boolean {
    return this.#values?.nextToCollect() !== undefined;
  }

  /** Bytes that are not on disk yet, including those being flushed. */
  get unflushedBytes(): number {
    return this.bufferedBytes + this.#flushingBufferBytes;
  }

  /**
   * Bytes of all records, with keys and checksums. Records that were overwritten or deleted count until the flush, so
   * this is never too low. It is not the size of LevelDB on disk.
   */
  get recordBytes(): number {
    return this.#recordBytes + this.#newBytes + this.#flushingBytes;
  }

  /** `recordBytes` plus the dropped revisions that blocks and value log segments still hold. */
  get keptBytes(): number {
    const { bytes = 0, liveBytes = 0 } = this.#values ?? {};
    return this.recordBytes + this.#deadBytes + bytes - liveBytes;
  }

  /** This state, which came as a snapshot, replaces `old`. It has its large values in its own database. */
  replaces(old: StateBackend): void {
    old.#isReplaced = true;
    this.#values = old.#values;
    this.#values?.resetLiveCounts();
  }

  read(key: Uint8Array): Uint8Array | undefined {
    const name = toByteString(key);
    let record = this.#buffer.named.get(name) ?? this.#flushing?.named.get(name) ?? this.#cache.get(name);
    if (record === undefined) {
      record = this.#stored(key) ?? ABSENT;
      this.#cache.set(name, record);
    }
    // Return a copy, because the caller may change it.
    return record === ABSENT ? undefined : record.slice(RECORD_CRC_BYTES);
  }

  /** Returns a revision's record. Ignore its first `RECORD_CRC_BYTES`. It is not a copy: do not change it. */
  readRevision(main: number, sub: number): RevisionRecord | undefined {
    // A revision that is not written yet must not be cached as missing.
    if (main > this.#lastMain || (main === this.#lastMain && sub > this.#lastSub)) return undefined;
    let record =
      bufferedRevision(this.#buffer, main, sub) ?? (this.#flushing && bufferedRevision(this.#flushing, main, sub));
    if (record === undefined && this.#prefetched.size > 0) {
      const name = revisionName(main, sub);
      const ahead = this.#prefetched.get(name);
      if (ahead !== undefined) {
        this.#prefetched.delete(name);
        return ahead;
      }
    }
    record ??= this.#cache.getRevision(main, sub);
    if (record === undefined) {
      record = this.#storedRevision(main, sub) ?? ABSENT;
      this.#cache.setRevision(main, sub, record);
    }
    return record === ABSENT ? undefined : record;
  }

  readRevisionHead(main: number, sub: number): Uint8Array | undefined {
    this.#requireOpen();
    const block = this.#blockOf(main, sub);
    if (block?.hasPointers === true) {
      const record = this.#recordIn(block, main, sub);
      return record?.slice(0, isInValueLog(record) ? -POINTER_BYTES : record.length);
    }
    const record = this.readRevision(main, sub);
    return record instanceof LargeRecord ? record.head : record;
  }

  /**
   * Prefetches flushed revisions in bulk, beginning with this one, so that the next reads find them in memory. Returns
   * their number. A corrupt revision is skipped, and the caller that reads it gets the error.
   */
  async readAhead(main: number, sub: number): Promise<number> {
    const ahead = new Map<RecordName, RevisionRecord>();
    if (this.#closed !== undefined) return 0;
    const gte = this.#blockOf(main, sub)?.key ?? revisionKey(main, sub);
    const iterator = this.#database.iterate({ gte, lt: Uint8Array.of(REVISION_SPACE + 1) });
    const unpacker = new Unpacker();
    try {
      for (const [at, stored] of await iterator.next(READ_AHEAD_RECORDS)) {
        // The caller handles everything found in memory as one slice, so keep that short.
        if (ahead.size >= READ_AHEAD_RECORDS) break;
        if (openRecord(at, stored, this.#checksum) === undefined) continue;
        const isPacked = unpacker.take(at, stored, (main, sub, record, isDropped) => {
          // A flush may have relocated the value since the iterator was created. Then skip it: the reader looks it up
          // again.
          const whole = isDropped ? undefined : this.#withValue(record);
          if (whole !== undefined) ahead.set(revisionName(main, sub), whole);
        });
        if (!isPacked) ahead.set(nameOfRevision(at), stored);
      }
    } finally {
      await iterator.close();
    }
    this.#prefetched = ahead;
    return ahead.size;
  }

  write(key: Uint8Array, value: Uint8Array): void {
    this.#put(key, withHeadroom(value));
  }

  delete(key: Uint8Array): void {
    this.#put(key, ABSENT);
  }

  /**
   * Like `write` or `delete`, with the record's current value. Undefined means "no record". A record that is created
   * and deleted between two flushes never reaches the database.
   */
  replace(key: Uint8Array, current: Uint8Array | undefined, value: Uint8Array | undefined): void {
    const name = toByteString(key);
    const { named, replaced } = this.#buffer;
    const buffered = named.get(name);
    if (buffered === undefined) replaced.set(name, this.#shortLived(current));
    else if (value === undefined && replaced.get(name) === ABSENT) {
      named.delete(name);
      replaced.delete(name);
      this.#newBytes -= sizeOf(name, buffered);
      this.bufferedBytes -= name.length + buffered.length + WRITE_OVERHEAD_BYTES;
      return;
    }
    this.#put(key, this.#shortLived(value), name);
  }

  /** A record with headroom, which must not outlive its flush. A small array of its own is slow to pass to LevelDB. */
  #shortLived(value: Uint8Array | undefined): Uint8Array {
    if (value === undefined) return ABSENT;
    const record = this.#slab.allocate(RECORD_CRC_BYTES + value.length);
    record.set(value, RECORD_CRC_BYTES);
    return record;
  }

  checksum(bytes: Uint8Array): number {
    return this.#checksum(bytes);
  }

  /**
   * Writes a revision, which must be higher than all earlier ones. `record` begins with headroom for its checksum, and
   * is not copied. If the value of a `LargeRecord` is part of a log entry, the database stores only a pointer into the
   * WAL.
   */
  writeRevision(main: number, sub: number, record: RevisionRecord): void {
    const bytes = REVISION_KEY_BYTES + record.length;
    let stored = bytes;
    let kept = record;
    if (record instanceof LargeRecord) {
      const inValueLog = this.#values !== undefined && record.head.length + POINTER_BYTES <= LARGE_RECORD;
      if (inValueLog) stored = storedLength(bytes, record.value.length);
      else kept = bytesOf(record);
    }
    this.#buffer.block.push(main, sub, kept);
    this.#lastMain = main;
    this.#lastSub = sub;
    this.#space.add(main, stored);
    this.#newBytes += bytes;
    this.bufferedBytes += bytes + WRITE_OVERHEAD_BYTES;
  }

  /**
   * Removes a revision that was written and not dropped yet. `bytes` is the length of its record. The record is not
   * read, because that would be most of the cost of a compaction. The buffers and the cache may still have it, so do
   * not read a revision after you have dropped it.
   */
  dropRevision(main: number, sub: number, bytes: number): void {
    const size = REVISION_KEY_BYTES + bytes;
    const { block, drops } = this.#buffer;
    const slot = block.find(main, sub);
    if (slot >= 0) {
      const record = block.records[slot]!;
      this.#space.drop(main, record instanceof LargeRecord ? storedLength(size, record.value.length) : size);
      if (record !== ABSENT) this.#newBytes -= size;
      block.records[slot] = ABSENT;
      return;
    }
    drops.mains.push(main);
    drops.subs.push(sub);
    drops.sizes.push(size);
    this.bufferedBytes += REVISION_KEY_BYTES + WRITE_OVERHEAD_BYTES;
  }

  /**
   * Persists everything that was written as the state after entry `at`. Call it between two entries. Later writes
   * belong to the next flush. One call at a time. If it rejects, the member must stop.
   */
  flush(at: { readonly index: LogIndex; readonly term: Term }): Promise<void> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    if (this.#closed !== undefined) return Promise.reject(new StoreError("STOPPED"));
    if (this.#flushing !== undefined) fail("B45", "a flush began before the one before it ended");
    if (at.index < this.#meta.index) fail("V3", `flushed ${at.index} after ${this.#meta.index}`);
    if (this.#isClean && at.index === this.#meta.index && !this.wantsFlush) return Promise.resolve();
    const writes = this.#buffer;
    this.#buffer = emptyBatch();
    this.#flushingBufferBytes = this.bufferedBytes;
    this.bufferedBytes = 0;
    this.#flushingBytes = this.#newBytes;
    this.#newBytes = 0;
    this.#flushing = writes;
    this.#pinned = new Pin(this.#database.snapshot(), this.#meta);
    const flushed = this.#flush(writes, { index: at.index, term: at.term }).catch((error) => {
      // It is unknown what has reached the disk, so later flushes fail too. Reads still work.
      this.#failure = asCorruption(error, stateCorrupt, statePath(this.generation));
      throw this.#failure;
    });
    this.#flushed = flushed.catch(() => {});
    return flushed;
  }

  /**
   * Passes every record of the flushed state to `visit`, in key order. Verifies each record, and the count and checksum
   * of each key space. Throws `STATE_CORRUPT` if anything differs. The visitor may keep the bytes.
   */
  async scan(visit: (key: Uint8Array, value: Uint8Array) => void): Promise<void> {
    const pin = this.#pin();
    const path = statePath(this.generation);
    const found = new KeyspaceChecksum();
    const space = new SpaceTracker();
    const unpacker = new Unpacker();
    let bytes = 0;
    let deadBytes = 0;
    const pointers: (readonly [ValuePointer, number])[] = [];
    const count = (main: number, size: number, isDropped: boolean): void => {
      space.add(main, size);
      if (isDropped) deadBytes += size;
      else bytes += size;
    };
    try {
      let metaSeen = false;
      for await (const pairs of readAhead(pin.snapshot.iterate({}), 1000)) {
        for (const [key, stored] of pairs) {
          const value = openRecord(key, stored, this.#checksum);
          if (value === undefined || key.length === 0) throw corruptRecord(path, key);
          if (key[0] === META_KEY[0]) {
            if (key.length !== META_KEY.length) throw corruptRecord(path, key);
            metaSeen = true;
            continue;
          }
          found.add(key, stored);
          const isPacked = unpacker.take(key, stored, (main, sub, record, isDropped) => {
            count(main, REVISION_KEY_BYTES + record.length, isDropped);
            if (isDropped) return;
            const whole = this.#withValue(record);
            if (whole === undefined) throw corruptRecord(path, revisionKey(main, sub));
            bytes += whole.length - record.length;
            if (whole instanceof LargeRecord) pointers.push([pointerIn(record), main]);
            visit(revisionKey(main, sub), bytesOf(whole).subarray(RECORD_CRC_BYTES));
          });
          if (isPacked) continue;
          if (key[0] === REVISION_SPACE) count(mainOf(key), key.length + stored.length, false);
          else bytes += key.length + stored.length;
          visit(key, value);
        }
      }
      const difference = metaSeen ? pin.meta.tally.describeMismatch(found) : "its metadata record is missing";
      if (difference !== undefined) throw stateCorrupt(`${path}: ${difference}`);
      if (pin.meta !== this.#meta) return;
      this.#recordBytes = bytes;
      this.#deadBytes = deadBytes;
      // A flush in flight changes the known blocks, so keep those.
      if (this.#flushing === undefined) {
        this.#blocks = new Blocks(unpacker.blocks);
        this.#values?.resetLiveCounts();
        for (const [pointer, main] of pointers) this.#values?.retain(pointer, main);
      }
      if (this.#isClean) this.#space = space;
    } catch (error) {
      throw asCorruption(error, stateCorrupt, path);
    } finally {
      await pin.drop();
    }
  }

  snapshot(): StateSnapshot {
    const pin = this.#pin();
    this.#readers += 1;
    const path = statePath(this.generation);
    const checksum = this.#checksum;
    const whole = (record: Uint8Array): Uint8Array | undefined => {
      const found = this.#withValue(record);
      return found && bytesOf(found);
    };
    let closed: Promise<void> | undefined;
    return {
      index: pin.meta.index,
      term: pin.meta.term,
      stream: (session, acceptsBlocks) =>
        this.#streamWhileOpen(streamOf(pin.snapshot, path, session, checksum, whole, acceptsBlocks)),
      read: async (key) => {
        const pair = await this.#whileOpen(() => firstPair(pin.snapshot.iterate({ gte: key })));
        if (pair === undefined || !equalBytes(pair[0], key)) return undefined;
        const value = openRecord(key, pair[1], checksum);
        if (value === undefined) throw corruptRecord(path, key);
        return value;
      },
      close: () => {
        closed ??= pin.drop().finally(() => {
          this.#readers -= 1;
        });
        return closed;
      },
    };
  }

  async sizeBytes(): Promise<number> {
    return (await this.#whileOpen(() => this.#database.sizeBytes())) + (this.#values?.bytes ?? 0);
  }

  /**
   * Reclaims the disk space of removed revisions. Returns false if a snapshot is open, because LevelDB then frees
   * nothing: retry later. One call at a time.
   */
  async reclaim(): Promise<boolean> {
    const shouldContinue = (): boolean => this.#closed === undefined && this.#readers === 0;
    if (!shouldContinue()) return false;
    this.droppedBytes = 0;
    await this.sweep();
    try {
      return await this.#space.reclaim(this.#database, this.#meta.tally.highestMain + 1, shouldContinue);
    } catch (error) {
      if (this.#closed === undefined) throw error;
      return false;
    }
  }

  /** Closes without a flush. Open snapshots fail with `STOPPED`, or `UNAVAILABLE` after `replaces`. Idempotent. */
  close(): Promise<void> {
    this.#closed ??= this.#flushed
      .then(() => this.#database.close())
      .finally(() => openGenerations.get(this.#disk)?.delete(this.generation));
    return this.#closed;
  }

  #put(key: Uint8Array, record: Uint8Array, name: string = toByteString(key)): void {
    if (!(key[0]! < META_KEY[0]!) || key[0] === REVISION_SPACE)
      fail("state", `no record may have the key ${key.join(".")}`);
    const { named } = this.#buffer;
    this.#newBytes += sizeOf(name, record) - sizeOf(name, named.get(name));
    named.set(name, record);
    this.bufferedBytes += name.length + record.length + WRITE_OVERHEAD_BYTES;
  }

  #blockOf(main: number, sub: number): Block | undefined {
    if (this.#blocks === undefined) fail("state", `revision ${main}.${sub} was read or dropped before a scan`);
    return this.#blocks.find(main, sub);
  }

  /**
   * A received snapshot may replace this state during a read. Then the state is closed, and its large values are
   * removed.
   */
  #requireOpen(): void {
    if (this.#closed !== undefined) throw this.#isReplaced ? installingSnapshot() : new StoreError("STOPPED");
  }

  /** If the state is closed during a read, the database's result or error says nothing about the data or the disk. */
  async #whileOpen<T>(read: () => Promise<T>): Promise<T> {
    try {
      return await read();
    } finally {
      this.#requireOpen();
    }
  }

  async *#streamWhileOpen(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      yield* chunks;
    } catch (error) {
      this.#requireOpen();
      throw error;
    }
    this.#requireOpen();
  }

  #storedRevision(main: number, sub: number): RevisionRecord | undefined {
    this.#requireOpen();
    const block = this.#blockOf(main, sub);
    if (block === undefined) return this.#stored(revisionKey(main, sub));
    const record = this.#recordIn(block, main, sub);
    if (record === undefined) return undefined;
    const whole = this.#withValue(record);
    if (whole === undefined) throw corruptRecord(statePath(this.generation), revisionKey(main, sub));
    // Return a copy. A view would keep the whole block in memory.
    return whole === record ? record.slice() : whole;
  }

  /** A view of the block. */
  #recordIn(block: Block, main: number, sub: number): Uint8Array | undefined {
    const slot = block.slotOf(main, sub);
    if (block.isDropped(slot)) return undefined;
    const opened = this.#open(block);
    return opened && recordIn(opened, slot);
  }

  #open(block: Block): Uint8Array | undefined {
    if (this.#opened?.block !== block) {
      const stored = this.#stored(block.key);
      if (stored === undefined) return undefined;
      this.#opened = { block, stored };
    }
    return this.#opened.stored;
  }

  /** Returns a record of a block together with its value. `undefined` if the value is corrupt or missing. */
  #withValue(record: Uint8Array): RevisionRecord | undefined {
    this.#requireOpen();
    if (!isInValueLog(record)) return record;
    const pointer = pointerIn(record);
    const value = this.#values?.read(pointer);
    return value && new LargeRecord(record.slice(0, -POINTER_BYTES), value, pointer.crc);
  }

  /** Removes value log segments that nothing points to, neither the database nor a snapshot of it. */
  async sweep(): Promise<void> {
    // During a flush, values are counted for the new state, which is not on disk yet.
    if (this.#closed !== undefined || this.#blocks === undefined) return;
    if (this.#flushing !== undefined || this.#readers > 0) return;
    await this.#values?.sweep();
  }

  #stored(key: Uint8Array): Uint8Array | undefined {
    const path = statePath(this.generation);
    let stored: Uint8Array | undefined;
    try {
      stored = this.#database.getSync(key);
    } catch (error) {
      throw asCorruption(error, stateCorrupt, path);
    }
    if (stored === undefined) return undefined;
    if (openRecord(key, stored, this.#checksum) === undefined) throw corruptRecord(path, key);
    return stored;
  }

  get #isClean(): boolean {
    const { block, named, drops } = this.#buffer;
    return block.length + named.size + drops.mains.length === 0;
  }

  /** Pins the last flushed state, also while the next flush is in flight. */
  #pin(): Pin {
    if (this.#pinned !== undefined) return this.#pinned.take();
    return new Pin(this.#database.snapshot(), this.#meta);
  }

  async #flush(writes: WriteBatch, at: { readonly index: LogIndex; readonly term: Term }): Promise<void> {
    const { block, named, replaced } = writes;
    const meta: StateMeta = { ...at, tally: this.#meta.tally.clone() };
    const writer = this.#database.writer();
    let effects: FlushEffects;
    try {
      effects = await this.#buildBatch(writes, meta.tally, writer);
      writer.put(META_KEY, encodeMeta(meta, this.#checksum));
    } catch (error) {
      await writer.abandon();
      throw error;
    }
    await writer.write({ sync: true });
    this.#meta = meta;
    this.#recordBytes += effects.grown;
    this.droppedBytes += effects.freed;
    this.#blocks?.change(effects.added, effects.gone);
    this.#flushingBytes = 0;
    this.#flushingBufferBytes = 0;
    this.#flushing = undefined;
    // The log may be compacted from now on, but the cache and the history keep these records.
    releaseEntries(block.records);
    // Update the cache only now: LevelDB must have the new records before the cache may evict them.
    // The caller of `replace` knows its records, so only those that are cached already need an update.
    const cached = new Map<string, Uint8Array>();
    for (const [name, record] of named) {
      if (!replaced.has(name)) cached.set(name, record);
      else if (this.#cache.get(name) !== undefined) cached.set(name, record === ABSENT ? ABSENT : record.slice());
    }
    this.#cache.addFlushed(cached, block);
    this.#opened = undefined;
    const pinned = this.#pinned;
    this.#pinned = undefined;
    await pinned?.drop();
    await this.sweep();
  }

  /** Builds the write batch of a flush, without the metadata record. */
  async #buildBatch(
    { block, named, replaced, drops }: WriteBatch,
    tally: KeyspaceChecksum,
    writer: DatabaseWriter,
  ): Promise<FlushEffects> {
    let grown = 0;
    let freed = 0;
    let bytes = 0;
    const endsSlice = (cost: number): boolean => {
      bytes += cost;
      if (bytes < SLICE_BYTES) return false;
      bytes = 0;
      return true;
    };
    const put = (key: Uint8Array, stored: Uint8Array): void => {
      tally.add(key, stored);
      writer.put(key, stored);
    };
    const packer = new Packer(this.#checksum, put);
    const due = this.#values?.nextToCollect();
    let writesValues = due !== undefined;
    if (writesValues) await this.#values?.begin();
    for (let slot = 0; slot < block.length; slot++) {
      const record = block.records[slot]!;
      if (record === ABSENT) continue;
      const main = block.mainAt(slot);
      const sub = block.subAt(slot);
      if (!tally.advanceHighest(main, sub)) {
        fail("state", `revision ${main}.${sub} is not above all that were written`);
      }
      if (record instanceof LargeRecord) {
        const logged = this.#values!.find(record.value);
        if (logged === undefined && !writesValues) {
          writesValues = true;
          await this.#values!.begin();
        }
        packer.add(main, sub, this.#storeInValueLog(main, record, logged), true);
      } else packer.add(main, sub, record);
      grown += REVISION_KEY_BYTES + record.length;
      if (endsSlice(record.length)) await writer.yieldToEventLoop();
    }
    packer.end();
    const shrunk = new Set<Block>();
    const key = new Uint8Array(REVISION_KEY_BYTES);
    for (let i = 0; i < drops.mains.length; i++) {
      const [main, sub] = [drops.mains[i]!, drops.subs[i]!];
      let size = drops.sizes[i]!;
      grown -= size;
      const holder = this.#blockOf(main, sub);
      if (holder === undefined) {
        putRevisionKey(key, main, sub);
        tally.subtract(key, ABSENT);
        writer.del(key);
        this.#space.drop(main, size);
        freed += size;
      } else {
        const slot = holder.slotOf(main, sub);
        if (size >= LARGE_VALUE) size = this.#dropFromValueLog(holder, slot, size);
        holder.drop(slot, size);
        this.#deadBytes += size;
        shrunk.add(holder);
      }
      if (endsSlice(RECORD_COST_BYTES)) await writer.yieldToEventLoop();
    }
    const moved = due === undefined ? new Map<Block, Uint8Array>() : await this.#relocateValues(due, writer, endsSlice);
    if (writesValues) await this.#values?.write();
    for (const [moving, record] of moved) {
      if (shrunk.has(moving)) continue;
      tally.subtractSealed(moving.key, moving.crc);
      moving.crc = this.#add(moving.key, record, tally, writer);
    }
    const gone = new Set<Block>();
    for (const shrunkBlock of shrunk) {
      if (shrunkBlock.live === 0) gone.add(shrunkBlock);
      if (shrunkBlock.live <= shrunkBlock.dead) {
        this.#space.drop(shrunkBlock.main, shrunkBlock.deadBytes);
        this.#deadBytes -= shrunkBlock.deadBytes;
        freed += shrunkBlock.deadBytes;
      }
      this.#persistDrops(shrunkBlock, moved.get(shrunkBlock), tally, writer);
      if (endsSlice(RECORD_COST_BYTES)) await writer.yieldToEventLoop();
    }
    for (const [name, record] of named) {
      const key = this.#slab.allocate(name.length);
      for (let i = 0; i < name.length; i++) key[i] = name.charCodeAt(i);
      grown += this.#replace(key, replaced.get(name), record, tally, writer);
      if (endsSlice(RECORD_COST_BYTES + record.length)) await writer.yieldToEventLoop();
    }
    return { grown, freed, added: packer.blocks, gone };
  }

  /**
   * Stores the value of a record in the value log, unless the WAL already has it at `logged`. Returns the record with a
   * pointer instead of the value.
   */
  #storeInValueLog(main: number, { head, value, crc }: LargeRecord, logged: ReturnType<ValueLog["find"]>): Uint8Array {
    const pointer = logged === undefined ? this.#values!.put(value, crc) : { ...logged, crc };
    this.#values!.retain(pointer, main);
    const short = new Uint8Array(head.length + POINTER_BYTES);
    short.set(head);
    putPointer(short, head.length, pointer);
    return short;
  }

  /**
   * Releases the value of a dropped revision, if it is in the value log. Returns how many bytes the database itself
   * holds of the revision.
   */
  #dropFromValueLog(block: Block, slot: number, size: number): number {
    const stored = this.#open(block);
    const record = stored === undefined ? undefined : recordIn(stored, slot);
    if (record === undefined || !isInValueLog(record)) return size;
    const value = pointerIn(record);
    this.#values?.drop(value);
    return storedLength(size, value.length);
  }

  /**
   * Value log garbage collection: copies the live values out of a segment. Returns the blocks that point to them, with
   * the new pointers.
   */
  async #relocateValues(
    from: ValueSegment,
    writer: DatabaseWriter,
    endsSlice: (cost: number) => boolean,
  ): Promise<Map<Block, Uint8Array>> {
    const moved = new Map<Block, Uint8Array>();
    for (const block of this.#blocks!.between(from.first, from.last)) {
      const stored = block.hasPointers && block.live > 0 ? this.#stored(block.key)?.slice() : undefined;
      if (stored === undefined) continue;
      if (endsSlice(stored.length)) await writer.yieldToEventLoop();
      const moving: (readonly [place: number, record: Uint8Array])[] = [];
      forEachSlot(stored, (slot, at, end) => {
        const record = stored.subarray(at, end);
        if (record.length <= RECORD_CRC_BYTES || !isInValueLog(record) || block.isDropped(slot)) return;
        if (pointerIn(record).segment === from.name) moving.push([slot, record]);
      });
      for (const [slot, record] of moving) {
        const old = pointerIn(record);
        const value = this.#values!.read(old);
        const main = block.mainAt(slot);
        if (value === undefined) throw corruptRecord(statePath(this.generation), revisionKey(main, block.subAt(slot)));
        const next = this.#values!.put(value, old.crc);
        this.#values!.drop(old);
        this.#values!.retain(next, main);
        putPointer(record, record.length - POINTER_BYTES, next);
        moved.set(block, stored);
        if (endsSlice(value.length)) await writer.yieldToEventLoop();
      }
    }
    return moved;
  }

  /**
   * Persists that revisions of a block were dropped: removes the block, rewrites it, or writes its note. `moved` is the
   * block with the new pointers to its values, if some were relocated.
   */
  #persistDrops(block: Block, moved: Uint8Array | undefined, tally: KeyspaceChecksum, writer: DatabaseWriter): void {
    const { key, noteKey } = block;
    const isNoted = block.live > block.dead;
    if (!isNoted || moved !== undefined) {
      let record = moved;
      if (!isNoted && block.live > 0) {
        const stored = moved ?? this.#stored(key);
        if (stored === undefined) {
          throw stateCorrupt(`${statePath(this.generation)}: record ${key.join(".")} is missing`);
        }
        record = block.rewritten(stored);
      }
      tally.subtractSealed(key, block.crc);
      if (record === undefined) writer.del(key);
      else block.crc = this.#add(key, record, tally, writer);
    }
    if (block.noteCrc !== undefined) tally.subtractSealed(noteKey, block.noteCrc);
    if (isNoted) block.noteCrc = this.#add(noteKey, block.note, tally, writer);
    else if (block.noteCrc !== undefined) {
      writer.del(noteKey);
      block.noteCrc = undefined;
    }
  }

  /** Writes or deletes a record, and updates the key space checksums. Returns by how many bytes the records grow. */
  #replace(
    key: Uint8Array,
    known: Uint8Array | undefined,
    record: Uint8Array,
    tally: KeyspaceChecksum,
    writer: DatabaseWriter,
  ): number {
    const old = known ?? this.#database.getSync(key);
    let grown = 0;
    if (old !== undefined && old !== ABSENT) {
      if (old === known) sealInPlace(key, old, this.#checksum);
      else if (openRecord(key, old, this.#checksum) === undefined) throw corruptRecord(statePath(this.generation), key);
      tally.subtract(key, old);
      grown -= key.length + old.length;
    }
    if (record !== ABSENT) {
      this.#add(key, record, tally, writer);
      return grown + key.length + record.length;
    }
    // Delete the key even if no record was found. If LevelDB has lost the record, the key space checksums still count
    // it, and the next start detects the loss.
    writer.del(key);
    return grown;
  }

  /** Writes a record and returns its checksum. */
  #add(key: Uint8Array, record: Uint8Array, tally: KeyspaceChecksum, writer: DatabaseWriter): number {
    sealInPlace(key, record, this.#checksum);
    tally.add(key, record);
    writer.put(key, record);
    return get32(record, 0);
  }
}

function bufferedRevision({ block }: WriteBatch, main: number, sub: number): RevisionRecord | undefined {
  const slot = block.find(main, sub);
  return slot < 0 ? undefined : block.records[slot];
}

/** The size of a record with its key. 0 for a delete. */
function sizeOf(name: string, record: Uint8Array | undefined): number {
  return record === undefined || record === ABSENT ? 0 : name.length + record.length;
}

/** A reference-counted LevelDB snapshot. The last user releases it. */
class Pin {
  readonly snapshot: DatabaseSnapshot;
  readonly meta: StateMeta;
  #users = 1;

  constructor(snapshot: DatabaseSnapshot, meta: StateMeta) {
    this.snapshot = snapshot;
    this.meta = meta;
  }

  take(): this {
    this.#users++;
    return this;
  }

  async drop(): Promise<void> {
    if (--this.#users === 0) await this.snapshot.close();
  }
}

/** Writes the initial records of a new state. `META_KEY` comes last: without it, the database does not open. */
export async function createState(
  disk: Disk,
  path: string,
  at: { readonly index: LogIndex; readonly term: Term },
  records: Iterable<StateRecord> | AsyncIterable<StateRecord>,
  checksum: Checksum,
): Promise<void> {
  const database = await disk.openDatabase(path, { create: true });
  const tally = new KeyspaceChecksum();
  let writer = database.writer();
  let bytes = 0;
  const put = (key: Uint8Array, stored: Uint8Array): void => {
    tally.add(key, stored);
    writer.put(key, stored);
    bytes += key.length + stored.length;
  };
  const packer = new Packer(checksum, put);
  try {
    for await (const [key, value] of records) {
      if (!(key[0]! < META_KEY[0]!)) fail("state", `no record may have the key ${key.join(".")}`);
      if (key[0] === REVISION_SPACE) {
        const [main, sub] = [mainOf(key), get32(key, 9)];
        tally.advanceHighest(main, sub);
        packer.add(main, sub, withHeadroom(value));
      } else put(key, sealRecord(key, value, checksum));
      if (bytes < CREATE_BATCH_BYTES) continue;
      // Fsync every batch, because LevelDB does not sync the log file that it leaves behind.
      await writer.write({ sync: true });
      writer = database.writer();
      bytes = 0;
    }
    packer.end();
    writer.put(META_KEY, encodeMeta({ ...at, tally }, checksum));
    await writer.write({ sync: true });
  } finally {
    await database.close();
  }
}

function readMeta(database: Database, path: string, checksum: Checksum): StateMeta {
  const stored = database.getSync(META_KEY);
  if (stored === undefined) throw stateCorrupt(`${path}: its metadata record is missing`);
  return decodeMeta(stored, path, checksum);
}
