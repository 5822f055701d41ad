/**
 * The last timestamp of the log (lease/timestamp.ts). Members of earlier releases neither write nor update this record.
 * So it is no part of the state hash, and no entry's effect depends on it.
 */
import { ByteWriter } from "../base/binary.ts";
import { type Term, term } from "../base/ids.ts";
import type { LessorCounters } from "../lease/lessor.ts";
import type { Timestamp } from "../lease/timestamp.ts";
import { decode } from "./records.ts";
import { KEY_SPACE, type StateStore } from "./state-store.ts";

export const TIMESTAMP_KEY: Uint8Array = Uint8Array.of(KEY_SPACE.machine, 4);
const FORMAT = 1;

export class TimestampStore {
  readonly #store: StateStore;
  #saved: Timestamp | undefined;
  last: Timestamp | undefined;
  /** The timestamp that held when the term of the last applied entry began. Not persisted: only that term's leader needs it. */
  inherited: Timestamp | undefined;

  constructor(store: StateStore, saved: Timestamp | undefined) {
    this.#store = store;
    this.#saved = saved;
    this.last = saved;
  }

  /** Call this before each flush. */
  save(): void {
    if (this.last === this.#saved) return;
    if (this.last === undefined) this.#store.delete(TIMESTAMP_KEY);
    else this.#store.write(TIMESTAMP_KEY, encodeTimestamp(this.last));
    this.#saved = this.last;
  }

  /** `isCovered`: no lease is renewed in the term `next` without a timestamp. */
  beginTerm(next: Term, state: StateClocks, isCovered: boolean): void {
    this.inherited = carriedOver(this.last, state, next);
    if (isCovered && this.inherited !== undefined) this.last = this.inherited;
  }
}

/** The term of a state's last entry, and its lease clock. */
type StateClocks = Pick<Timestamp, "term" | "leaseClock">;

/**
 * The timestamp for the term `next`, if it holds for this state. After a leader of an earlier release, its term is too
 * low. After a member of that release has applied later timestamps, its lease clock is.
 */
function carriedOver(last: Timestamp | undefined, state: StateClocks, next: Term): Timestamp | undefined {
  return last?.term === state.term && last.leaseClock === state.leaseClock ? { ...last, term: next } : undefined;
}

/** A state from a snapshot file or a backup. */
interface Copy extends StateClocks, LessorCounters {
  /** When it was current, as Unix time in milliseconds. 0 if that is unknown. */
  readonly time: number;
  readonly timestamp: Timestamp | undefined;
}

/** The timestamp for a copy whose log goes on in the term `next`. A backup's own time also covers its newest leases. */
export function timestampOfCopy(copy: Copy, next: Term): Timestamp | undefined {
  const { time, lastSerial: serial, leaseClock } = copy;
  return time > 0 ? { time, serial, leaseClock, term: next } : carriedOver(copy.timestamp, copy, next);
}

/** version: 1 byte | time: 8 bytes | serial number: 4 bytes | lease clock: 8 bytes | term: 8 bytes */
export function encodeTimestamp({ time, serial, leaseClock, term }: Timestamp): Uint8Array {
  const writer = new ByteWriter(new Uint8Array(29));
  writer.u8(FORMAT);
  writer.counter(time);
  writer.u32(serial);
  writer.counter(leaseClock);
  writer.counter(term);
  return writer.finish();
}

export function decodeTimestamp(bytes: Uint8Array): Timestamp {
  return decode("timestamp", FORMAT, bytes, (reader) => ({
    time: reader.counter(),
    serial: reader.u32(),
    leaseClock: reader.counter(),
    term: term(reader.counter()),
  }));
}
