/**
 * The TTL clock: when the lease of each key with a `ttl` has started (docs/internals/design/locks.md#ttl-clock). It
 * counts milliseconds, and only timestamps advance it. Unlike the lease clock, it includes the time without a leader.
 *
 * The guarantee: no lease has an earlier start than its grant, or than an acknowledged renewal. Serial numbers rise, so
 * one mark has the start of all leases of a second. Only a renewed lease has a start of its own.
 */
import type { Term } from "../base/ids.ts";
import type { Lease } from "./lease.ts";
import type { Lessor } from "./lessor.ts";
import { type Start, type Starts, UNKNOWN } from "./starts.ts";
import { type LoggedTimestamp, TIMESTAMP_INTERVAL_MS } from "./timestamp.ts";

/** The start of the leases that were granted after the mark before it. */
export interface Mark extends Start {
  /** The number of the newest of these grants: it rises with the serial number, but does not wrap. */
  readonly grant: number;
}

/** Names a timestamp, and says how much later it is than the others of its term. */
export interface Position {
  /** The term of its entry. 0 if that is unknown. */
  readonly term: Term;
  readonly offsetMs: number;
}

/** The clock at the last timestamp. */
export interface Reading extends Position {
  readonly ttlClock: number;
  /** The clock at offset 0 of the current term. Undefined if this member cannot tell. */
  readonly termStart: number | undefined;
  /** The serial number of the newest grant, and its number. */
  readonly serial: number;
  readonly grant: number;
}

/** `undefined` deletes the record. */
export interface TtlClockRecords {
  writeMark(second: number, mark: Mark | undefined): void;
  writeStart(serial: number, start: Start | undefined): void;
}

export interface LoadedTtlClock {
  readonly reading: Reading;
  /** Ascending. */
  readonly marks: Mark[];
  /** By slot. */
  readonly starts: Starts;
}

type Leases = Pick<Lessor, "clock" | "counters" | "lastSlot" | "at">;

/** For each new mark, the sweep visits this many leases. So there are at most two unused marks for as many leases. */
const SWEEP_SLOTS = 500;
const secondOf = ({ ttlClock }: Start): number => Math.floor(ttlClock / 1_000);

export class TtlClock {
  reading: Reading;
  readonly #records: TtlClockRecords;
  readonly #leases: Leases;
  readonly #starts: Starts;
  #marks: Mark[];
  /** The search for marks without leases: its last slot, and which marks it has found in use, by position. */
  #sweep: { slot: number; readonly isUsed: Uint8Array } | undefined;

  constructor(records: TtlClockRecords, leases: Leases, { reading, marks, starts }: LoadedTtlClock) {
    this.#records = records;
    this.#leases = leases;
    this.reading = reading;
    this.#marks = marks;
    this.#starts = starts;
  }

  /** How many leases have a start of their own. Each has a record in the state. */
  get ownStarts(): number {
    return this.#starts.size;
  }

  /** Undefined if the lease is newer than the last timestamp. */
  startOf({ serial, slot }: Lease): Start | undefined {
    return this.#starts.get(slot) ?? this.#marks[this.#markOf(serial)];
  }

  /** Whether a timestamp of this term has named the lease, and covers a renewal at this offset. */
  covers({ slot }: Lease, { term, offsetMs }: Position): boolean {
    const { termStart = Infinity } = this.reading;
    const start = this.#starts.get(slot) ?? UNKNOWN;
    if (this.reading.term !== term || start === UNKNOWN) return false;
    return start.ttlClock - termStart >= Math.max(offsetMs, TIMESTAMP_INTERVAL_MS + 1);
  }

  /** `isValid`: the last timestamp holds for the new term. */
  beginTerm(isValid: boolean): void {
    this.reading = { ...this.reading, termStart: isValid ? this.reading.ttlClock : undefined };
  }

  advance(term: Term, { serial, offsetMs }: LoggedTimestamp): void {
    const { termStart, ttlClock } = this.reading;
    if (offsetMs === undefined) {
      this.reset(serial);
      // Such a leader's lease clock tells how far apart its timestamps are.
      this.reading = { ...this.reading, term, offsetMs: 1_000 * this.#leases.clock };
      return;
    }
    const now = { term, offsetMs, termStart: termStart ?? ttlClock };
    this.reading = { ...this.reading, ...now, ttlClock: now.termStart + offsetMs };
    if (termStart === undefined) {
      this.reset(serial, now.termStart);
      return;
    }
    // The time of a copy may be ahead of the clock that has restored it. Its mark must not delay all later ones.
    const last = this.#marks.at(-1);
    if (last !== undefined && last.ttlClock > this.reading.ttlClock + TIMESTAMP_INTERVAL_MS) {
      this.#records.writeMark(secondOf(this.#marks.pop()!), undefined);
      this.#sweep = undefined;
    }
    this.mark(serial);
  }

  /** Gives the leases up to this serial number a start, unless they have one. */
  mark(serial: number, delayMs: number = 0): void {
    const grant = this.#numberOf(serial);
    const last = this.#marks.at(-1);
    if (last !== undefined && grant <= last.grant) return;
    this.reading = { ...this.reading, serial, grant };
    const ttlClock = Math.max(this.reading.ttlClock + delayMs, last?.ttlClock ?? 0);
    const mark = { grant, ttlClock, leaseClock: this.#leases.clock };
    this.#records.writeMark(secondOf(mark), mark);
    if (last !== undefined && secondOf(last) === secondOf(mark)) this.#marks[this.#marks.length - 1] = mark;
    else {
      this.#marks.push(mark);
      this.#sweepSome();
    }
  }

  /** Starts all leases up to this serial number again, because any of them may have been renewed. */
  reset(serial: number, termStart: number | undefined = undefined): void {
    for (const mark of this.#marks.splice(0)) this.#records.writeMark(secondOf(mark), undefined);
    for (let slot = 1; this.#starts.size > 0 && slot <= this.#leases.lastSlot; slot++) {
      const lease = this.#leases.at(slot);
      if (lease !== undefined) this.revoked(lease);
    }
    this.#sweep = undefined;
    this.reading = { ...this.reading, termStart };
    this.mark(serial, TIMESTAMP_INTERVAL_MS);
  }

  /** The last timestamp has named the lease. */
  renewed(lease: Lease): void {
    this.#setStart(lease, { ttlClock: this.reading.ttlClock + TIMESTAMP_INTERVAL_MS, leaseClock: this.#leases.clock });
  }

  /** The lease has no start until a timestamp names it. */
  forget(lease: Lease): void {
    this.#setStart(lease, UNKNOWN);
  }

  revoked({ serial, slot }: Lease): void {
    if (this.#starts.delete(slot)) this.#records.writeStart(serial, undefined);
  }

  #setStart({ serial, slot }: Lease, start: Start): void {
    this.#starts.set(slot, start);
    this.#records.writeStart(serial, start);
  }

  /** A lease from before a whole wrap gets too high a number, and so too late a start. */
  #numberOf(serial: number): number {
    const { lastSerial } = this.#leases.counters;
    return this.reading.grant + ((lastSerial - this.reading.serial) >>> 0) - ((lastSerial - serial) >>> 0);
  }

  /** The position of the first mark that covers the lease, or the number of marks. */
  #markOf(serial: number): number {
    const grant = this.#numberOf(serial);
    let [low, high] = [0, this.#marks.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#marks[middle]!.grant < grant) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** A count of each mark's leases would cost each revoke a search and a write. */
  #sweepSome(): void {
    // The last mark may still get leases.
    const sweep = (this.#sweep ??= { slot: 0, isUsed: new Uint8Array(this.#marks.length - 1) });
    const { lastSlot } = this.#leases;
    for (const end = Math.min(sweep.slot + SWEEP_SLOTS, lastSlot); sweep.slot < end;) {
      const lease = this.#leases.at(++sweep.slot);
      if (lease !== undefined) sweep.isUsed[this.#markOf(lease.serial)] = 1;
    }
    if (sweep.slot < lastSlot) return;
    this.#sweep = undefined;
    this.#marks = this.#marks.filter((mark, position) => {
      const isUnused = sweep.isUsed[position] === 0;
      if (isUnused) this.#records.writeMark(secondOf(mark), undefined);
      return !isUnused;
    });
  }
}
