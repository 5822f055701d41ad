/**
 * WAL segments: the LevelDB databases `wal/1`, `wal/2` and so on, which hold the WAL records. New records go into the
 * last segment until it is full. LevelDB's write buffer is larger than a segment. So until the next start, LevelDB only
 * appends to its own log file, and writes no table. A segment is removed as a whole when none of its records is needed.
 */
import { StoreError } from "../base/errors.ts";
import type { Database, Disk } from "../platform/disk.ts";
import type { Logger } from "../platform/log.ts";
import { DescriptorRetry } from "./descriptor-retry.ts";
import { firstPair } from "./read-ahead.ts";
import { readRecordKey } from "./wal-record.ts";

/** The size of a segment. The WAL may retain about this many bytes more than it needs. */
export const SEGMENT_BYTES: number = 16 << 20;
/**
 * A segment is also full with this many records. LevelDB keeps the current segment in memory. Under load, group commit makes the
 * records large, and the size comes first. Without load, that size would only keep hours of old records in memory.
 */
const SEGMENT_RECORDS = 16_384;
/** A start merges the files of a segment that has this many, besides one for each `TABLE_BYTES`. */
const FILES_MAX = 16;
const TABLE_BYTES = 1 << 20;
/** LevelDB's write buffer, as a multiple of a segment's size. */
const BUFFER_SEGMENTS = 4;
/**
 * When a start opens a segment, LevelDB rewrites its records as tables. So the WAL uses this segment only until it has
 * grown by this fraction of a segment.
 */
const REOPENED_GROWTH_FRACTION = 1 / 16;
/**
 * The current segment may grow to this multiple of its size while the next one opens. After that, writes wait for the
 * next segment, and fail if it cannot be created. A segment must not outgrow `BUFFER_SEGMENTS`: LevelDB would replace
 * its log file with a table, and the state reads its large values from that file.
 */
const OVERSIZE_FACTOR = 2;

const SEGMENT = /^\d+$/;
/** A segment whose creation or removal was interrupted. */
const LEFTOVER = /^\d+\.(new|gone)$/;
/** The files that LevelDB creates in a directory before it looks for a database there. */
const WITHOUT_RECORDS = /^(LOCK|LOG|LOG\.old)$/;

const NOT_CREATED = "could not create the next WAL segment: the member retries, and stops if the current one gets full";
const NOT_REMOVED = "could not remove a WAL segment: the member retries";

interface Segment {
  readonly name: number;
  readonly database: Database;
  bytes: number;
}

/** A full segment. */
interface FullSegment {
  readonly name: number;
  /** The number of its last record. */
  readonly last: number;
  readonly bytes: number;
  /** Resolves when the database is closed. If it stays open for its values, resolves with the database. */
  readonly closed: Promise<Database | undefined>;
}

/**
 * Takes over segments that the WAL no longer needs, but whose values are in use. The value log (`ValueLog`) implements
 * this.
 */
export interface SegmentObserver {
  /** The WAL starts a new segment. */
  onCreated(name: number, database: Database): void;
  /** A WAL segment is full. Resolves with true if the WAL may close it. */
  onFull(name: number, bytes: number): Promise<boolean>;
  /**
   * The WAL no longer needs this segment. Returns true if no value in it was ever in use. Then the WAL removes the
   * segment. Otherwise the value log removes it later, and also closes `database`, if it is still open.
   */
  onReleased(name: number, database: Database | undefined): boolean;
}

export interface SegmentsOptions {
  readonly disk: Disk;
  /** The directory of the WAL. */
  readonly path: string;
  /** `SEGMENT_BYTES`, or less in a small pod. */
  readonly segmentBytes: number;
  /** Takes over the segments with values in use. Without it, the WAL removes all segments that it no longer needs. */
  readonly values?: SegmentObserver | undefined;
  /** Gets a warning when a segment cannot be created or removed. */
  readonly log?: Logger | undefined;
  /** Default: a descriptor shortage is not retried. */
  readonly retry?: DescriptorRetry;
}

export class Segments {
  readonly #options: SegmentsOptions;
  readonly #full: FullSegment[] = [];
  #current: Segment;
  /** When the current segment has this many bytes, the next one is opened. */
  #openAt: number;
  /** The records that this run has appended to the current segment. */
  #records = 0;
  #opening: Promise<void> | undefined;
  #next: Database | undefined;
  /** An attempt to create the next segment has failed. */
  #hasFailed = false;
  /** The last segment whose failed removal was logged. The removal is retried with each record. */
  #unremoved: number | undefined;

  /** `found` has at least one segment, in ascending order. */
  constructor(options: SegmentsOptions, found: readonly FoundSegment[]) {
    this.#options = options;
    this.#current = found.at(-1)!;
    this.#openAt = Math.min(
      options.segmentBytes,
      this.#current.bytes + REOPENED_GROWTH_FRACTION * options.segmentBytes,
    );
    for (const { name, database, bytes, last } of found.slice(0, -1)) this.#finish({ name, database, bytes }, last);
  }

  /**
   * Writes and fsyncs one record. Resolves with its segment when it is durable. One call at a time, in the order of the
   * records. Rejects with the disk's error if the record needs a new segment that cannot be created.
   */
  async append(number: number, key: Uint8Array, value: Uint8Array): Promise<number> {
    if (this.#current.bytes >= OVERSIZE_FACTOR * this.#options.segmentBytes) {
      await this.#opening;
      const { retry = new DescriptorRetry() } = this.#options;
      if (this.#hasFailed) this.#next ??= await retry.run(() => makeSegment(this.#options, this.#current.name + 1));
    }
    if (this.#next !== undefined) {
      this.#finish(this.#current, number - 1);
      this.#current = { name: this.#current.name + 1, database: this.#next, bytes: 0 };
      this.#options.values?.onCreated(this.#current.name, this.#next);
      this.#next = undefined;
      this.#hasFailed = false;
      this.#openAt = this.#options.segmentBytes;
      this.#records = 0;
    }
    const current = this.#current;
    current.bytes += value.length;
    this.#records += 1;
    if (this.#records === SEGMENT_RECORDS) this.#openAt = 0;
    if (current.bytes >= this.#openAt && this.#opening === undefined) this.#opening = this.#open(current.name + 1);
    await current.database.batch([{ kind: "put", key, value }], { sync: true });
    return current.name;
  }

  /** Whether some segment has only records older than `oldest`. */
  mayRelease(oldest: number): boolean {
    return this.#full.length > 0 && this.#full[0]!.last < oldest;
  }

  /**
   * Removes the segments that have only records older than `oldest`. One call at a time. Never rejects: if a segment
   * cannot be removed, the next call retries.
   */
  async release(oldest: number): Promise<void> {
    const { disk, path, values, log } = this.#options;
    while (this.mayRelease(oldest)) {
      const { name, closed } = this.#full[0]!;
      const database = await closed;
      try {
        if (values?.onReleased(name, database) !== false) {
          await database?.close();
          await removeSegment(disk, `${path}/${name}`);
        }
      } catch (error) {
        if (this.#unremoved !== name) log?.warn({ segment: name, error: String(error) }, NOT_REMOVED);
        this.#unremoved = name;
        return;
      }
      this.#full.shift();
    }
  }

  async sizeBytes(): Promise<number> {
    let bytes = await this.#current.database.sizeBytes();
    for (const full of this.#full) bytes += full.bytes;
    return bytes;
  }

  async close(): Promise<void> {
    await this.#opening;
    for (const { closed } of this.#full) await (await closed)?.close();
    await this.#next?.close();
    await this.#current.database.close();
  }

  #finish({ name, database, bytes }: Segment, last: number): void {
    const close = async (): Promise<Database | undefined> => {
      if ((await this.#options.values?.onFull(name, bytes)) === false) return database;
      await database.close();
      return undefined;
    };
    // An error does no harm here, because all records of the segment are durable.
    this.#full.push({ name, last, bytes, closed: close().catch(() => undefined) });
  }

  /** Opens the next segment. Until it is open, records go into the current one. */
  async #open(name: number): Promise<void> {
    try {
      this.#next = await makeSegment(this.#options, name);
    } catch (error) {
      if (!this.#hasFailed) this.#options.log?.warn({ segment: name, error: String(error) }, NOT_CREATED);
      this.#hasFailed = true;
      // The cause may be temporary, such as too many open files. Retry after another quarter of a segment.
      this.#openAt = this.#current.bytes + this.#options.segmentBytes / 4;
    } finally {
      this.#opening = undefined;
    }
  }
}

/** A segment that an earlier run has left. */
export interface FoundSegment extends Segment {
  /** The number of its last record; 0 if it has none. */
  readonly last: number;
}

/**
 * Opens the segments that recovery needs, and returns them in order. `neededFrom` gets the newest record, and returns
 * the number of the oldest record that recovery needs. Older segments stay closed, because LevelDB would rewrite their
 * records.
 */
export async function openSegments(
  options: SegmentsOptions,
  neededFrom: (key: Uint8Array, value: Uint8Array) => number,
): Promise<FoundSegment[]> {
  const { disk, path } = options;
  const names = (await disk.list(path)).filter((name) => SEGMENT.test(name)).map(Number);
  const found: FoundSegment[] = [];
  let needed: number | undefined;
  try {
    for (const name of names.sort((a, b) => b - a)) {
      const database = await openSegment(options, `${path}/${name}`);
      if (database === undefined) continue;
      found.unshift({ name, database, bytes: 0, last: 0 });
      const newest = await firstPair(database.iterate({ reverse: true }));
      const last = newest === undefined ? 0 : (readRecordKey(newest[0]) ?? 0);
      found[0] = { name, database, bytes: await database.sizeBytes(), last };
      if (newest === undefined) continue;
      needed ??= neededFrom(...newest);
      const oldest = await firstPair(database.iterate({}));
      if (oldest !== undefined && (readRecordKey(oldest[0]) ?? Infinity) <= needed) break;
    }
  } catch (error) {
    await Promise.allSettled(found.map(({ database }) => database.close()));
    throw error;
  }
  return found;
}

/**
 * Each start turns LevelDB's log into one more table, and each later start reads them all. LevelDB never merges them by itself,
 * because their keys do not overlap. So this deletes a key on either side of all records: that table overlaps all others.
 */
export async function mergeTables(
  { disk, path }: SegmentsOptions,
  { name, database, bytes }: FoundSegment,
): Promise<void> {
  if ((await disk.list(`${path}/${name}`)).length <= FILES_MAX + bytes / TABLE_BYTES) return;
  // A merge that fills the disk would fail this start. Leave room for the member's first writes too.
  if ((await disk.freeBytes()) < 2 * bytes + TABLE_BYTES) return;
  const [low, high] = [Uint8Array.of(0), Uint8Array.of(0xff)];
  await database.batch(
    [
      { kind: "del", key: low },
      { kind: "del", key: high },
    ],
    { sync: false },
  );
  await database.compact(low, high);
}

/** `undefined` for a directory in which no database was ever created. */
async function openSegment(options: SegmentsOptions, path: string): Promise<Database | undefined> {
  try {
    return await options.disk.openDatabase(path, { create: false, ...bufferOf(options) });
  } catch (error) {
    const isMissing = StoreError.is(error, "DISK_FAILED") && error.details.reason === "missing";
    if (isMissing && (await options.disk.list(path)).every((name) => WITHOUT_RECORDS.test(name))) return undefined;
    throw error;
  }
}

/** Renames the segment first, so that a crash never leaves a part of it under its name. */
export async function removeSegment(disk: Disk, path: string): Promise<void> {
  const gone = `${path}.gone`;
  // An earlier attempt may have got this far.
  await disk.remove(gone);
  if (!(await disk.exists(path))) return;
  await disk.rename(path, gone);
  await disk.remove(gone);
}

/** Creates an empty segment, and removes what a failed attempt has left under its name. */
export async function makeSegment(options: SegmentsOptions, name: number): Promise<Database> {
  const path = `${options.path}/${name}`;
  await removeSegment(options.disk, path);
  return options.disk.openDatabase(path, { create: true, ...bufferOf(options) });
}

const bufferOf = ({ segmentBytes }: SegmentsOptions): { readonly writeBufferBytes: number } => ({
  writeBufferBytes: BUFFER_SEGMENTS * segmentBytes,
});

/**
 * Removes segments whose creation or removal was interrupted, and directories that never held a record. Segments older
 * than those in `found` stay, because their values may be in use.
 */
export async function clearLeftovers({ disk, path }: SegmentsOptions, found: readonly FoundSegment[]): Promise<void> {
  for (const name of await disk.list(path)) {
    const isStray =
      SEGMENT.test(name) && Number(name) > found[0]!.name && !found.some((segment) => segment.name === Number(name));
    if (isStray || LEFTOVER.test(name)) await disk.remove(`${path}/${name}`);
  }
}
