/**
 * The write-ahead log (WAL) of a member. Each write to disk appends one record to the segments (wal-segments.ts). Then
 * the file `tail` gets the record's number. Entries are read from disk only at the start. While the member runs, the
 * Raft core has them in memory. But the state reads its large values from the segments (the value log, value-log.ts).
 *
 * An append does not wait until `tail` has its number, because that would make the put of a single caller a fifth
 * slower. It waits for the number of the previous record. So `tail` is at most one record behind. A sole voter has the
 * only copy of its entries, so it also awaits `tailWritten`.
 *
 * Every record has the whole hard state. So recovery starts at the record with the first entry that is still in the
 * log, or at the newest record if the log is empty. If a member that was seen with data (`seenMembers`) is listed only in
 * older records, the next record lists it again, unless it is forgotten.
 *
 * No record is ever changed. A segment is removed when a newer record on disk says that recovery does not need it, and
 * the synced `tail` names that record or a later one.
 */
import { fail } from "../base/assert.ts";
import { LARGE_VALUE } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import { type LogIndex, logIndex, type MemberId, type Term } from "../base/ids.ts";
import type { Checksum } from "../platform/checksum.ts";
import type { Clock } from "../platform/clock.ts";
import type { Database } from "../platform/disk.ts";
import type { Entry, EntryId } from "../raft/entry.ts";
import type { SnapshotMeta } from "../raft/membership-types.ts";
import type { HardState, PersistBatch } from "../raft/ready.ts";
import { asCorruption, otherFormat, walCorrupt } from "./corruption.ts";
import { firstPair } from "./read-ahead.ts";
import type { ValueLog } from "./value-log.ts";
import {
  decodeRecord,
  ENTRY_HEADER_BYTES,
  encodeRecord,
  type MemberIdentity,
  RECORD_VERSION,
  readRecordKey,
  recordKey,
  type WalRecord,
} from "./wal-record.ts";
import type { Segments } from "./wal-segments.ts";
import type { Tail, TailMark } from "./wal-tail.ts";

/** The maximum size of the buffer that is reused for the next record. 100 puts of 64 KiB make records of 1 to 3 MiB. */
const BUFFER_BYTES_MAX = 4 << 20;

/** The parts of a `PersistBatch` that go to disk. */
export type WalBatch = Pick<PersistBatch, "hardState" | "truncateFrom" | "entries" | "install">;

export interface AppendOptions {
  /** The number of the state that is live from this record on. An installed snapshot takes effect this way. */
  readonly stateNumber?: number | undefined;
  /** Members that were seen with data. This record lists them. */
  readonly seenMembers?: readonly MemberId[];
}

/** A new log for a new member, which keeps the state of the old one. */
export interface Rebase {
  readonly identity: MemberIdentity;
  /** The new log begins after this entry, which is beyond the state's last one. */
  readonly base: SnapshotMeta;
  /** The first entry of the new log. It is committed. */
  readonly entry: Entry;
}

/** The log that was found on disk at the start. */
export interface Recovered {
  readonly hardState: HardState;
  /** The entry before the first one in the log. Its term is needed to compare logs (K2). */
  readonly base: EntryId;
  /** The entries after `base`, without gaps. */
  readonly entries: readonly Entry[];
  readonly seenMembers: ReadonlySet<MemberId>;
  /** Set if the log has not been compacted since a rebase: the last entry that the state had applied before. */
  readonly rebasedFrom?: LogIndex | undefined;
}

/** Record `number` has the entries from `from` up to the next span. */
interface RecordSpan {
  readonly from: number;
  readonly number: number;
}

/** The state of the log. Recovery reads it from disk, and each append updates it. */
export interface WalState {
  identity: MemberIdentity;
  stateNumber: number;
  hardState: HardState;
  base: EntryId;
  last: EntryId;
  spans: RecordSpan[];
  /** Member -> the newest record that lists it as seen with data. */
  readonly seenMembers: Map<MemberId, number>;
  number: number;
  crc: number;
  oldest: number;
}

export class Wal {
  /** Called with the duration of each fsynced write in seconds, if there is a clock. */
  onFsync: ((seconds: number) => void) | undefined;

  readonly #segments: Segments;
  readonly #tail: Tail;
  readonly #values: ValueLog;
  readonly #checksum: Checksum;
  readonly #clock: Clock | undefined;
  /** Includes the record that is being written. */
  readonly #state: WalState;
  #durableHardState: HardState;
  #durableIndex: LogIndex;
  /** The buffer for the next record. Allocating one for each record would cost more than filling it. */
  #buffer: Uint8Array = new Uint8Array(0);
  #compactTo: EntryId | undefined;
  /** Seen member -> the entry with whose compaction it is forgotten. */
  readonly #forgetAt = new Map<MemberId, LogIndex>();
  #writing: Promise<void> | undefined;
  #tailWritten: Promise<void> = Promise.resolve();
  #collecting: Promise<void> | undefined;
  #failure: unknown;
  #closed: Promise<void> | undefined;

  /** Only for `data-dir.ts`, which has verified everything. */
  constructor(
    segments: Segments,
    tail: Tail,
    values: ValueLog,
    state: WalState,
    checksum: Checksum,
    clock: Clock | undefined,
  ) {
    this.#segments = segments;
    this.#values = values;
    this.#tail = tail;
    this.#state = state;
    this.#durableHardState = state.hardState;
    this.#durableIndex = state.last.index;
    this.#checksum = checksum;
    this.#clock = clock;
  }

  get stateNumber(): number {
    return this.#state.stateNumber;
  }

  /** The hard state in the newest record whose fsync has completed. */
  get durableHardState(): HardState {
    return this.#durableHardState;
  }

  /** The last entry of the log, as of the same record. */
  get durableIndex(): LogIndex {
    return this.#durableIndex;
  }

  /** Resolves when `tail` names the newest record. From then on, a start after a crash detects the loss of that record. */
  get tailWritten(): Promise<void> {
    return this.#tailWritten;
  }

  /**
   * Writes a batch atomically. Resolves when it is durable. One call at a time. If it rejects, the end of the log is
   * unknown: every later call rejects, and the member must stop.
   */
  append(batch: WalBatch, options: AppendOptions = {}): Promise<void> {
    return this.#append(batch, options, undefined);
  }

  #append(batch: WalBatch, options: AppendOptions, rebasedFrom: LogIndex | undefined): Promise<void> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    if (this.#closed !== undefined) return Promise.reject(new StoreError("STOPPED"));
    if (this.#writing !== undefined) fail("W4", "an append began before the one before it ended");
    const writing = this.#write(batch, options, rebasedFrom);
    this.#writing = writing;
    return writing;
  }

  /**
   * Log compaction: discards the entries up to `base` with the next record. The flushed state must include them (thesis
   * 5.1; K1).
   */
  compact(base: { readonly index: LogIndex; readonly term: Term }): void {
    if (base.index > (this.#compactTo ?? this.#state.base).index)
      this.#compactTo = { index: base.index, term: base.term };
  }

  /**
   * Stops listing a seen member, whose removal is complete at `index`, once the log is compacted up to there. Until then,
   * a restart may begin with a state in which it is still a member.
   */
  forgetSeenMember(id: MemberId, index: LogIndex): void {
    this.#forgetAt.set(id, index);
  }

  /** Whether the next record would free a segment. If the log is idle, the caller must write a record for that. */
  get wantsRecord(): boolean {
    if (this.#compactTo === undefined) return false;
    const { spans, number } = this.#state;
    return this.#segments.mayRelease(spans[this.#spansBelow(this.#compactTo)]?.number ?? number + 1);
  }

  /**
   * Fsyncs `tail`, so that it survives a power loss, and the next start detects if any record up to now is missing.
   * Call this after each flush of the state. If it fails, the WAL accepts no more records.
   */
  async syncTail(): Promise<void> {
    if (this.#failure === undefined && this.#closed === undefined) await this.#syncTail();
  }

  async #syncTail(): Promise<void> {
    try {
      await this.#tail.sync();
    } catch (error) {
      this.#failure ??= error;
      throw error;
    }
  }

  sizeBytes(): Promise<number> {
    return this.#segments.sizeBytes();
  }

  /** Only for `data-dir.ts`. Writes the first record of a new incarnation. */
  async begin(incarnation: number): Promise<void> {
    this.#state.identity = { ...this.#state.identity, incarnation };
    const { hardState } = this.#state;
    await this.append({ hardState, truncateFrom: undefined, entries: [], install: undefined });
  }

  /**
   * Only for `data-dir.ts`. One record replaces the identity, the hard state and the log. Recovery reads no earlier record,
   * but their segments stay for the large values. `applied` is the last entry of the state.
   */
  async rebase({ identity, base, entry }: Rebase, applied: LogIndex): Promise<Recovered> {
    const state = this.#state;
    const hardState = { term: entry.term, votedFor: undefined, commit: entry.index };
    state.identity = identity;
    state.hardState = hardState;
    state.seenMembers.clear();
    const batch = { hardState, truncateFrom: undefined, entries: [entry], install: base };
    await this.#append(batch, { stateNumber: state.stateNumber }, applied);
    return { hardState, base: state.base, entries: [entry], seenMembers: new Set(), rebasedFrom: applied };
  }

  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    // The caller of `append` gets the error.
    await this.#writing?.catch(() => {});
    await this.#collecting;
    const results = await Promise.allSettled([this.#tail.close(), this.#segments.close()]);
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }

  /** Updates `WalState`, and returns the record that makes the change durable. */
  #next(batch: WalBatch, options: AppendOptions, rebasedFrom: LogIndex | undefined): WalRecord {
    const state = this.#state;
    const number = state.number + 1;
    const { hardState, install, truncateFrom, entries } = batch;
    if (hardState.term < state.hardState.term) {
      fail("V1", `term ${hardState.term} follows term ${state.hardState.term}`);
    }
    // One record must switch the log and the state: a log that begins after a snapshot fits only that snapshot's state.
    if ((install === undefined) !== (options.stateNumber === undefined)) fail("N10", "a snapshot without its state");
    state.hardState = hardState;
    if (install !== undefined) {
      state.base = { index: install.index, term: install.term };
      state.last = state.base;
      state.spans = [];
      if (this.#compactTo !== undefined && this.#compactTo.index <= install.index) this.#compactTo = undefined;
    }
    if (options.stateNumber !== undefined) state.stateNumber = options.stateNumber;
    const first = entries[0]?.index;
    const truncateAt = Math.min(truncateFrom ?? Infinity, first ?? Infinity);
    if (truncateAt <= state.last.index) this.#truncateFrom(truncateAt);
    if (first !== undefined) {
      if (first !== state.last.index + 1) fail("W3", `entry ${first} follows entry ${state.last.index}`);
      let previous: EntryId = state.last;
      for (let i = 0; i < entries.length; i++) {
        const entry = entries[i]!;
        if (entry.index !== first + i || entry.term < previous.term) {
          fail("V4", `entry (${entry.index}, ${entry.term}) follows (${previous.index}, ${previous.term})`);
        }
        previous = entry;
      }
      state.last = { index: previous.index, term: previous.term };
      state.spans.push({ from: first, number });
    }
    if (this.#compactTo !== undefined) {
      if (this.#compactTo.index > state.last.index) fail("K1", `compaction past the log's end ${state.last.index}`);
      state.base = this.#compactTo;
      this.#compactTo = undefined;
      const gone = this.#spansBelow(state.base);
      if (gone > 0) state.spans = state.spans.slice(gone);
    }
    state.oldest = state.spans[0]?.number ?? number;
    state.number = number;
    const seenMembers: MemberId[] = [];
    for (const id of options.seenMembers ?? []) if (!state.seenMembers.has(id)) state.seenMembers.set(id, 0);
    for (const [id, at] of state.seenMembers) {
      if (at >= state.oldest) continue;
      if ((this.#forgetAt.get(id) ?? Infinity) <= state.base.index) {
        this.#forgetAt.delete(id);
        state.seenMembers.delete(id);
        continue;
      }
      seenMembers.push(id);
      state.seenMembers.set(id, number);
    }
    return {
      identity: state.identity,
      stateNumber: state.stateNumber,
      compacted: state.base,
      oldest: state.oldest,
      hardState,
      truncateFrom,
      install,
      rebasedFrom,
      seenMembers,
      entries,
    };
  }

  /** How many spans have no entry after `base`. */
  #spansBelow(base: EntryId): number {
    const { spans, last } = this.#state;
    let gone = 0;
    while (gone < spans.length && (spans[gone + 1]?.from ?? last.index + 1) <= base.index + 1) gone++;
    return gone;
  }

  #truncateFrom(from: number): void {
    const { state, base } = { state: this.#state, base: this.#state.base };
    if (from <= base.index) fail("V3", `a truncation at ${from} is not above the base ${base.index}`);
    while (state.spans.length > 0 && state.spans.at(-1)!.from >= from) state.spans.pop();
    // The term of the new last entry is not known here, so use the base's. The core and recovery check the terms.
    state.last = from - 1 === base.index ? base : { index: logIndex(from - 1), term: base.term };
  }

  async #write(batch: WalBatch, options: AppendOptions, rebasedFrom: LogIndex | undefined): Promise<void> {
    try {
      const record = this.#next(batch, options, rebasedFrom);
      const state = this.#state;
      const key = recordKey(state.number);
      const { bytes, crc, entriesAt } = encodeRecord(key, record, state.crc, this.#checksum, this.#buffer);
      if (bytes.length > this.#buffer.length && bytes.length <= BUFFER_BYTES_MAX) this.#buffer = bytes;
      state.crc = crc;
      const startedAt = this.#clock?.now() ?? 0;
      const segment = await this.#segments.append(state.number, key, bytes);
      // Flush before `tail` names the record. Otherwise a power loss could keep only the mark, and the next start would fail.
      if (this.#tail.mustFlushDrive) await this.#tail.flushDrive();
      this.#durableHardState = record.hardState;
      this.#durableIndex = state.last.index;
      if (this.#clock !== undefined) this.onFsync?.((this.#clock.now() - startedAt) / 1000);
      await this.#tailWritten;
      this.#tailWritten = this.#tail.write({ number: state.number, crc });
      let at = entriesAt;
      for (const { data } of batch.entries) {
        at += ENTRY_HEADER_BYTES;
        if (data.length >= LARGE_VALUE) this.#values.onEntryWritten(data, segment, state.number, at);
        at += data.length;
      }
      // The next `append` may follow at once, so clear this first.
      this.#writing = undefined;
      if (this.#collecting === undefined && this.#segments.mayRelease(state.oldest)) this.#collect(state.oldest);
    } catch (error) {
      this.#failure ??= error;
      throw error;
    }
  }

  /** Removes segments that are no longer needed, in the background. */
  #collect(oldest: number): void {
    this.#collecting = this.#syncTail()
      .then(() => this.#segments.release(oldest))
      .catch(() => {}) // `tail` has failed, and the next append reports that
      .finally(() => {
        this.#collecting = undefined;
      });
  }
}

interface Recovery {
  readonly state: WalState;
  readonly recovered: Recovered;
  /** The bytes of each record that was read. The entries are views of them. */
  readonly records: ReadonlyMap<number, Uint8Array>;
}

/** Given the newest record, returns the number of the oldest one that recovery reads. 0 if that is unknown. */
export function neededFrom(mark: TailMark, checksum: Checksum): (key: Uint8Array, value: Uint8Array) => number {
  return (key, value) => {
    const found = decodeRecord(key, value, checksum);
    return found.kind === "record" ? Math.min(found.record.oldest, mark.number) : 0;
  };
}

/** WAL recovery: reads and verifies all records that are still needed. Throws `WAL_CORRUPT` if anything is missing. */
export async function recoverWal(
  databases: readonly Database[],
  mark: TailMark,
  checksum: Checksum,
): Promise<Recovery> {
  try {
    return await recover(databases, mark, checksum);
  } catch (error) {
    throw asCorruption(error, walCorrupt, "wal");
  }
}

async function recover(databases: readonly Database[], mark: TailMark, checksum: Checksum): Promise<Recovery> {
  const newest = await newestRecord(databases, checksum);
  if (mark.number > newest.number) {
    throw walCorrupt(`it ends at record ${newest.number}, but record ${mark.number} was written`, {
      record: mark.number,
    });
  }
  if (mark.number < newest.record.oldest) {
    const key = recordKey(mark.number);
    const bytes = databases.map((database) => database.getSync(key)).find((found) => found !== undefined);
    const found = bytes === undefined ? undefined : decodeRecord(key, bytes, checksum);
    if (found?.kind !== "record" || found.crc !== mark.crc) {
      throw walCorrupt(`record ${mark.number}, which tail names, is missing or was changed`, {
        record: mark.number,
      });
    }
  }

  const { oldest, compacted: base } = newest.record;
  const records = new Map<number, Uint8Array>();
  const replay = new Replay(oldest, base);
  for (const database of databases) {
    const iterator = database.iterate({ gte: recordKey(oldest) });
    try {
      // Read only a few at a time: a record may have megabytes.
      for (let pairs = await iterator.next(64); pairs.length > 0; pairs = await iterator.next(64)) {
        for (const [key, value] of pairs) {
          const { number, record, crc, previousCrc } = decodeOrThrow(key, value, checksum);
          if (number === mark.number && crc !== mark.crc) {
            throw walCorrupt(`record ${number} is not the one that tail names`, { record: number });
          }
          replay.record(number, record, crc, previousCrc);
          records.set(number, value);
        }
      }
    } finally {
      await iterator.close();
    }
  }
  return { ...replay.finish(newest.number), records };
}

interface ScannedRecord {
  readonly number: number;
  readonly record: WalRecord;
  readonly crc: number;
  readonly previousCrc: number;
}

function decodeOrThrow(key: Uint8Array, value: Uint8Array, checksum: Checksum): ScannedRecord {
  const number = readRecordKey(key);
  if (number === undefined) throw walCorrupt("wal has a key that is not the number of a record");
  const found = decodeRecord(key, value, checksum);
  switch (found.kind) {
    case "record":
      return { number, record: found.record, crc: found.crc, previousCrc: found.previousCrc };
    case "newer":
      throw otherFormat(`record ${number} of wal`, found.version, RECORD_VERSION);
    case "corrupt":
      throw walCorrupt(`record ${number}: ${found.why}`, { record: number });
  }
}

async function newestRecord(databases: readonly Database[], checksum: Checksum): Promise<ScannedRecord> {
  // The last segment may still be empty.
  for (const database of [...databases].reverse()) {
    const pair = await firstPair(database.iterate({ reverse: true }));
    if (pair !== undefined) return decodeOrThrow(...pair, checksum);
  }
  throw walCorrupt("wal holds no record");
}

/** Replays records in order. Throws `WAL_CORRUPT` if they are inconsistent. */
class Replay {
  readonly #base: EntryId;
  readonly #oldest: number;
  #number: number;
  #crc: number | undefined;
  #newest: WalRecord | undefined;
  #entries: Entry[] = [];
  #rebasedFrom: LogIndex | undefined;
  #spans: RecordSpan[] = [];
  readonly #seenMembers = new Map<MemberId, number>();

  constructor(oldest: number, base: EntryId) {
    this.#oldest = oldest;
    this.#number = oldest - 1;
    this.#base = base;
  }

  record(number: number, record: WalRecord, crc: number, previousCrc: number): void {
    if (number !== this.#number + 1) {
      throw walCorrupt(`record ${this.#number + 1} is missing`, { record: this.#number + 1 });
    }
    if (this.#crc !== undefined && previousCrc !== this.#crc) {
      throw walCorrupt(`record ${number} was written after another record ${number - 1} than this one`, {
        record: number,
      });
    }
    const before = this.#newest;
    if (before !== undefined) {
      this.#failIf(number, record.hardState.term < before.hardState.term, "its term decreases");
      this.#failIf(number, record.identity.incarnation < before.identity.incarnation, "its incarnation decreases");
      this.#failIf(number, record.compacted.index < before.compacted.index, "its compaction index decreases");
      this.#failIf(number, record.oldest < before.oldest, "it needs an older record than the previous record did");
      const same =
        record.identity.memberId === before.identity.memberId &&
        record.identity.clusterId === before.identity.clusterId;
      this.#failIf(number, !same, "it was written by another member");
    }
    this.#failIf(number, record.oldest > number, "it needs a record that comes later");
    if (record.install !== undefined) {
      this.#entries = [];
      this.#spans = [];
      this.#rebasedFrom = record.install.index === this.#base.index ? record.rebasedFrom : undefined;
    }
    if (record.truncateFrom !== undefined) this.#truncateFrom(record.truncateFrom);
    this.#append(number, record.entries);
    for (const id of record.seenMembers) this.#seenMembers.set(id, number);
    this.#newest = record;
    this.#number = number;
    this.#crc = crc;
  }

  finish(newest: number): { readonly state: WalState; readonly recovered: Recovered } {
    const record = this.#newest;
    if (record === undefined || this.#crc === undefined || this.#number !== newest) {
      throw walCorrupt(`record ${this.#number + 1} is missing`, { record: this.#number + 1 });
    }
    const last = this.#entries.at(-1) ?? this.#base;
    if (record.hardState.commit > last.index) {
      throw walCorrupt(`entry ${record.hardState.commit} was committed, but the log ends at entry ${last.index}`, {
        index: last.index,
      });
    }
    return {
      state: {
        identity: record.identity,
        stateNumber: record.stateNumber,
        hardState: record.hardState,
        base: this.#base,
        last: { index: last.index, term: last.term },
        spans: this.#spans,
        seenMembers: this.#seenMembers,
        number: this.#number,
        crc: this.#crc,
        oldest: this.#oldest,
      },
      recovered: {
        hardState: record.hardState,
        base: this.#base,
        entries: this.#entries,
        seenMembers: new Set(this.#seenMembers.keys()),
        rebasedFrom: this.#rebasedFrom,
      },
    };
  }

  #failIf(number: number, broken: boolean, what: string): void {
    if (broken) throw walCorrupt(`record ${number}: ${what}`, { record: number });
  }

  #truncateFrom(from: number): void {
    const keep = Math.max(0, from - this.#base.index - 1);
    if (keep < this.#entries.length) this.#entries.length = keep;
    while (this.#spans.length > 0 && this.#spans.at(-1)!.from >= from) this.#spans.pop();
  }

  #append(number: number, entries: readonly Entry[]): void {
    const first = entries[0]?.index;
    if (first === undefined) return;
    this.#truncateFrom(first);
    const above = entries.filter(({ index }) => index > this.#base.index);
    if (above.length === 0) return;
    let previous: EntryId = this.#entries.at(-1) ?? this.#base;
    for (const entry of above) {
      this.#failIf(number, entry.index !== previous.index + 1, `entry ${entry.index} follows entry ${previous.index}`);
      this.#failIf(number, entry.term < previous.term, `the term of entry ${entry.index} decreases`);
      this.#entries.push(entry);
      previous = entry;
    }
    this.#spans.push({ from: above[0]!.index, number });
  }
}
