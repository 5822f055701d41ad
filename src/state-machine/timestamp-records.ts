/** The records of the last timestamp and of the TTL clock (docs/internals/file-format.md). */
import { ByteReader, ByteWriter } from "../base/binary.ts";
import { term } from "../base/ids.ts";
import { type Start, StartsLoader, UNKNOWN } from "../lease/starts.ts";
import type { Timestamp } from "../lease/timestamp.ts";
import type { Mark, Reading, TtlClockRecords } from "../lease/ttl-clock.ts";
import { decode } from "./records.ts";
import { KEY_SPACE, type StateStore } from "./state-store.ts";

const [TIMESTAMP, READING, MARK, START] = [4, 5, 6, 7] as const;
export const TIMESTAMP_KEY: Uint8Array = Uint8Array.of(KEY_SPACE.machine, TIMESTAMP);
export const READING_KEY: Uint8Array = Uint8Array.of(KEY_SPACE.machine, READING);
const FORMAT = 1;

export type RecordWriter = Pick<StateStore, "write" | "delete">;

export interface SavedReading extends Reading {
  /** That of its timestamp. A member of an earlier release passes the reading on unchanged, so it may be outdated. */
  readonly time: number;
  /** See `TimestampStore.isCopy`. */
  readonly isCopy: boolean;
}

/** Collects these records from a state. */
export class LoadedTimestamps {
  last: Timestamp | undefined;
  reading: SavedReading | undefined;
  readonly marks: Mark[] = [];
  /** Run its `place` once the leases are loaded. */
  readonly starts: StartsLoader = new StartsLoader();

  /** Call this in key order. Returns false for other records. Throws `STATE_CORRUPT` or `FORMAT_TOO_NEW`. */
  takes(key: Uint8Array, value: Uint8Array): boolean {
    if (key[0] !== KEY_SPACE.machine) return false;
    if (key[1] === TIMESTAMP) this.last = decodeTimestamp(value);
    else if (key[1] === READING) this.reading = decodeReading(value);
    else if (key[1] === MARK) this.marks.push(decodeMark(value));
    else if (key[1] === START) this.starts.add(new ByteReader(key, 2).counter(), decodeStart(value));
    else return false;
    return true;
  }
}

/** Keeps the changes until a flush. A sealed state begins its next term before it may be written to. */
export class ChangedRecords implements TtlClockRecords {
  readonly #marks = new Map<number, Mark | undefined>();
  readonly #starts = new Map<number, Start | undefined>();

  writeMark(second: number, mark: Mark | undefined): void {
    this.#marks.set(second, mark);
  }

  writeStart(serial: number, start: Start | undefined): void {
    this.#starts.set(serial, start);
  }

  save(store: RecordWriter): void {
    const set = (kind: number, number: number, fields: readonly number[] | undefined): void => {
      const key = encode([KEY_SPACE.machine, kind], [number]);
      if (fields === undefined) store.delete(key);
      else store.write(key, encode([FORMAT], fields));
    };
    for (const [second, mark] of this.#marks) set(MARK, second, mark && [mark.ttlClock, mark.leaseClock, mark.grant]);
    for (const [serial, start] of this.#starts) set(START, serial, start && [start.ttlClock, start.leaseClock]);
    this.#marks.clear();
    this.#starts.clear();
  }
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

export function encodeReading(reading: SavedReading): Uint8Array {
  const { isCopy, time, term, offsetMs, ttlClock, serial, grant, termStart = -1 } = reading;
  return encode([FORMAT, Number(isCopy)], [time, term, offsetMs, ttlClock, serial, grant, termStart + 1]);
}

function decodeReading(bytes: Uint8Array): SavedReading {
  return decode("TTL clock", FORMAT, bytes, (reader) => {
    const reading = {
      isCopy: reader.u8() === 1,
      time: reader.counter(),
      term: term(reader.counter()),
      offsetMs: reader.counter(),
      ttlClock: reader.counter(),
      serial: reader.counter(),
      grant: reader.counter(),
    };
    const termStart = reader.counter() - 1;
    return { ...reading, termStart: termStart < 0 ? undefined : termStart };
  });
}

const readStart = (reader: ByteReader): Start => ({ ttlClock: reader.counter(), leaseClock: reader.counter() });

function decodeMark(bytes: Uint8Array): Mark {
  return decode("TTL clock", FORMAT, bytes, (reader) => ({ ...readStart(reader), grant: reader.counter() }));
}

function decodeStart(bytes: Uint8Array): Start {
  const start = decode("TTL clock", FORMAT, bytes, readStart);
  return start.ttlClock === UNKNOWN.ttlClock ? UNKNOWN : start;
}

function encode(bytes: readonly number[], counters: readonly number[]): Uint8Array {
  const writer = new ByteWriter(new Uint8Array(bytes.length + 8 * counters.length));
  for (const byte of bytes) writer.u8(byte);
  for (const counter of counters) writer.counter(counter);
  return writer.finish();
}
