/** The starts of renewed leases on the TTL clock (ttl-clock.ts). Each key with a `ttl` may have one, so they are in columns. */
import { Column, WideColumn } from "../base/column.ts";
import type { Lease } from "./lease.ts";

/** A moment on both clocks. */
export interface Start {
  readonly ttlClock: number;
  readonly leaseClock: number;
}

/** The start of a lease that may have been renewed without a timestamp. */
export const UNKNOWN: Start = { ttlClock: Number.MAX_SAFE_INTEGER, leaseClock: Number.MAX_SAFE_INTEGER };

/** What the column of the TTL clock has in a row without a start, for `UNKNOWN`, and for the time 0. */
const [NO_CODE, UNKNOWN_CODE, ZERO_CODE] = [0, 1, 2];

/** At most one start in each row. */
export class Starts {
  size: number = 0;
  readonly #ttlClocks = new WideColumn();
  readonly #leaseClocks = new WideColumn();

  get(row: number): Start | undefined {
    const code = this.#ttlClocks.get(row);
    if (code < ZERO_CODE) return code === NO_CODE ? undefined : UNKNOWN;
    return { ttlClock: code - ZERO_CODE, leaseClock: this.#leaseClocks.get(row) };
  }

  set(row: number, start: Start): void {
    if (this.#ttlClocks.get(row) === NO_CODE) this.size += 1;
    this.#ttlClocks.set(row, start === UNKNOWN ? UNKNOWN_CODE : start.ttlClock + ZERO_CODE);
    if (start !== UNKNOWN) this.#leaseClocks.set(row, start.leaseClock);
  }

  /** Returns whether the row had a start. */
  delete(row: number): boolean {
    if (this.#ttlClocks.get(row) === NO_CODE) return false;
    this.#ttlClocks.set(row, NO_CODE);
    this.size -= 1;
    return true;
  }
}

/** `StartsLoader.place` yields after this many leases. */
export const LEASES_PER_SLICE = 256;

/** The state has the starts by serial number, because slots differ between members. This moves them to their leases' slots. */
export class StartsLoader {
  /** By slot. Complete after `place`. */
  readonly starts: Starts = new Starts();
  /** The serial numbers of the starts without a lease. Complete after `place`. */
  readonly orphans: number[] = [];
  readonly #serials = new Column();
  readonly #loaded = new Starts();
  #count = 0;

  /** Call this with ascending serial numbers. */
  add(serial: number, start: Start): void {
    this.#serials.set(this.#count, serial);
    this.#loaded.set(this.#count++, start);
  }

  *place(lastSlot: number, leaseAt: (slot: number) => Lease | undefined): Generator<undefined, void, undefined> {
    for (let slot = 1; slot <= lastSlot && this.#loaded.size > 0; slot++) {
      const lease = leaseAt(slot);
      if (lease !== undefined) this.#move(lease);
      if (slot % LEASES_PER_SLICE === 0) yield;
    }
    for (let row = 0; this.#loaded.size > 0; row++) {
      if (this.#loaded.delete(row)) this.orphans.push(this.#serials.get(row));
    }
  }

  #move({ serial, slot }: Lease): void {
    let [low, high] = [0, this.#count];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#serials.get(middle) < serial) low = middle + 1;
      else high = middle;
    }
    const start = this.#serials.get(low) === serial ? this.#loaded.get(low) : undefined;
    if (start === undefined) return;
    this.starts.set(slot, start);
    this.#loaded.delete(low);
  }
}
