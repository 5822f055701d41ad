/**
 * The last timestamp of the log (lease/timestamp.ts), and the TTL clock that follows from the timestamps. Members of
 * earlier releases do not update all these records. So they are no part of the state hash, and no entry's effect depends
 * on them.
 */
import { type Term, term } from "../base/ids.ts";
import type { Lessor } from "../lease/lessor.ts";
import type { LoggedTimestamp, Timestamp } from "../lease/timestamp.ts";
import { type Reading, TtlClock } from "../lease/ttl-clock.ts";
import {
  ChangedRecords,
  encodeReading,
  encodeTimestamp,
  type LoadedTimestamps,
  READING_KEY,
  type RecordWriter,
  TIMESTAMP_KEY,
} from "./timestamp-records.ts";

const NO_TERM = term(0);
/** The wall clock and the TTL clock may part by this much between two timestamps, as at an election. */
const STEP_MS = 2_000;
/** Grants are numbered from 2^32 on, so that one from before a wrap has no negative number. */
const FIRST_READING: Reading = {
  term: NO_TERM,
  offsetMs: 0,
  ttlClock: 0,
  termStart: undefined,
  serial: 0,
  grant: 2 ** 32,
};

export class TimestampStore {
  readonly ttlClock: TtlClock;
  /** Called while an entry with a timestamp is applied. */
  onTimestamp: (() => void) | undefined;
  /** The timestamp that held when the term of the last applied entry began. Not persisted: only that term's leader needs it. */
  inherited: Timestamp | undefined;
  readonly #store: RecordWriter;
  readonly #lessor: Lessor;
  readonly #changed = new ChangedRecords();
  #last: Timestamp | undefined;
  #isCopy = false;
  #isSaved = true;
  #hasStep = false;
  /** The records of the TTL clock are missing or outdated. They are replaced before their first use. */
  #needsReset: boolean;

  constructor(store: RecordWriter, lessor: Lessor, { last, reading, marks, starts }: LoadedTimestamps) {
    this.#store = store;
    this.#lessor = lessor;
    this.#last = last;
    const saved = reading?.time === last?.time ? reading : undefined;
    this.#isCopy = saved?.isCopy === true;
    this.ttlClock = new TtlClock(this.#changed, lessor, {
      reading: saved ?? FIRST_READING,
      marks,
      starts: starts.starts,
    });
    // A member of version 0.2.0 has revoked their leases.
    for (const serial of starts.orphans) this.#changed.writeStart(serial, undefined);
    this.#needsReset = saved === undefined;
  }

  get last(): Timestamp | undefined {
    return this.#last;
  }

  /** The last timestamp is from a snapshot file or a backup. No member has seen it, so only its wall clock tells its age. */
  get isCopy(): boolean {
    return this.#isCopy;
  }

  /**
   * Whether the wall clock was set between the last two timestamps. The backups then need the last one, because a recovery
   * counts from its time. Each step is reported once.
   */
  takeStep(): boolean {
    const hasStep = this.#hasStep;
    this.#hasStep = false;
    return hasStep;
  }

  /** Call this before each flush. */
  save(): void {
    const last = this.#last;
    this.#changed.save(this.#store);
    if (this.#isSaved || last === undefined) return;
    this.#store.write(TIMESTAMP_KEY, encodeTimestamp(last));
    this.#store.write(READING_KEY, encodeReading({ ...this.ttlClock.reading, time: last.time, isCopy: this.#isCopy }));
    this.#isSaved = true;
  }

  record(inTerm: Term, timestamp: LoggedTimestamp): void {
    const before = this.#wallOffset(this.#last);
    this.ttlClock.advance(inTerm, timestamp);
    this.#hasStep = Math.abs(this.#wallOffset(timestamp) - before) > STEP_MS;
    this.#needsReset = false;
    this.#set({ time: timestamp.time, serial: timestamp.serial, leaseClock: this.#lessor.clock, term: inTerm }, false);
    this.onTimestamp?.();
  }

  /** `isCovered`: no lease is renewed in the term `next` without a timestamp. */
  beginTerm(previous: Term, next: Term, isCovered: boolean): void {
    this.inherited = this.#carriedOver(previous, next);
    if (this.#last === undefined) return;
    const holds = isCovered && this.inherited !== undefined;
    this.#set(holds ? this.inherited! : this.#last, this.#isCopy);
    this.ttlClock.beginTerm(holds);
  }

  /**
   * For the copy of a state whose last entry has the term `previous`, and whose log goes on in the term `next`. `time` is
   * when the copy was current, as Unix time in milliseconds, or 0. A backup's own time also covers its newest leases.
   */
  continueCopy(previous: Term, next: Term, time: number): void {
    const carried = this.#carriedOver(previous, next);
    const { lastSerial: serial, leaseClock } = this.#lessor.counters;
    const first = time > 0 ? { time, serial, leaseClock, term: next } : carried;
    if (first === undefined) {
      // The terms of a restored cluster begin again, and may reach that of the outdated timestamp.
      if (this.#last !== undefined) this.#set({ ...this.#last, term: NO_TERM }, false);
      return;
    }
    this.#needsReset ||= carried === undefined;
    // The TTL clock stands at the last timestamp, so the age counts from there. Only newer leases start at the copy's time.
    const since = this.#needsReset ? first.time : Math.min(first.time, carried!.time);
    this.#set({ ...first, time: since }, true);
    this.ttlClock.mark(first.serial, first.time - since);
    this.ttlClock.reading = { ...this.ttlClock.reading, term: NO_TERM };
  }

  /** NaN without a timestamp. */
  #wallOffset(timestamp: Pick<Timestamp, "time"> | undefined): number {
    return (timestamp?.time ?? NaN) - this.ttlClock.reading.ttlClock;
  }

  #set(last: Timestamp, isCopy: boolean): void {
    if (this.#needsReset) this.ttlClock.reset(last.serial);
    [this.#last, this.#isCopy, this.#needsReset, this.#isSaved] = [last, isCopy, false, false];
  }

  /**
   * The timestamp for the term `next`, if it holds for this state. After a leader of version 0.1.0, its term is too
   * low. After a member of that release has applied later timestamps, its lease clock is.
   */
  #carriedOver(previous: Term, next: Term): Timestamp | undefined {
    const last = this.#last;
    return last?.term === previous && last.leaseClock === this.#lessor.clock ? { ...last, term: next } : undefined;
  }
}
