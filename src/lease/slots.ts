/**
 * Gives each lease a slot, which is its row in all columns (docs/internals/design/memory.md#leases). A hash table finds
 * the slot by the lease's id. It grows by one bucket at a time (linear hashing), as that of the key index does.
 */
import { Column } from "../base/column.ts";
import { HalfSipHash } from "../base/half-sip-hash.ts";
import { type LeaseId, NO_LEASE } from "../base/ids.ts";

/** Slots are numbered from 1. */
export const NO_SLOT = 0;

/** Converts between an id and its two halves, without allocating. */
const ID = new BigInt64Array(1);
const HALVES = new Uint32Array(ID.buffer);
const BYTES = new Uint8Array(ID.buffer);

export class Slots {
  size: number = 0;
  /** The highest slot so far. */
  last: number = NO_SLOT;
  /** Clients may choose ids, so the hash has a secret seed. */
  readonly #hash: HalfSipHash;
  /** Two rows for each slot: the halves of its id. A free slot has `NO_LEASE`. */
  readonly #ids = new Column();
  /** The first slot of each bucket. There is a bucket for every two slots. */
  readonly #first = new Column();
  /** The next slot in the same bucket, or the next free slot. */
  readonly #next = new Column();
  #lastBucket = 0;
  #free = NO_SLOT;
  /** The id that was hashed last. A put with a `ttl` needs the bucket of its lease four times. */
  readonly #hashed = { low: 0, high: 0, hash: 0 };

  /** `seed`: 8 random bytes. They affect only which bucket a slot is in. */
  constructor(seed: Uint8Array) {
    this.#hash = new HalfSipHash(seed);
    this.#hashed.hash = this.#hash.of(new Uint8Array(BYTES.length)) | 0;
  }

  /** `NO_LEASE` if the slot is free. */
  idOf(slot: number): LeaseId {
    this.#load(slot);
    return ID[0] as LeaseId;
  }

  /** `NO_SLOT` if no slot has the id. */
  find(id: LeaseId): number {
    ID[0] = id;
    return this.#search(this.#first.get(this.#bucket()));
  }

  /** Like `find` for each id. It takes one step for all ids at a time, so that their CPU cache misses overlap. */
  findAll(ids: BigInt64Array): Uint32Array {
    const found = new Uint32Array(ids.length);
    for (let at = 0; at < ids.length; at++) {
      ID[0] = ids[at]!;
      found[at] = this.#bucket();
    }
    for (let at = 0; at < ids.length; at++) found[at] = this.#first.get(found[at]!);
    for (let at = 0; at < ids.length; at++) {
      ID[0] = ids[at]!;
      found[at] = this.#search(found[at]!);
    }
    return found;
  }

  /** Follows a bucket from this slot on, to the id in `ID`. */
  #search(slot: number): number {
    while (slot !== NO_SLOT && (this.#ids.get(2 * slot) !== HALVES[0] || this.#ids.get(2 * slot + 1) !== HALVES[1])) {
      slot = this.#next.get(slot);
    }
    return slot;
  }

  /** The id must be new, and not `NO_LEASE`. */
  add(id: LeaseId): number {
    let slot = this.#free;
    if (slot !== NO_SLOT) this.#free = this.#next.get(slot);
    else {
      slot = ++this.last;
      if (slot % 2 === 0) this.#addBucket();
    }
    this.#store(slot, id);
    this.link(slot);
    this.size += 1;
    return slot;
  }

  /**
   * Like `add`, for a new table. `link` each slot after the last call, and before any other. That is faster, because no
   * bucket is split.
   */
  addUnlinked(id: LeaseId): number {
    this.size = ++this.last;
    this.#lastBucket = this.last >>> 1;
    this.#store(this.last, id);
    return this.last;
  }

  link(slot: number): void {
    this.#load(slot);
    const bucket = this.#bucket();
    this.#next.set(slot, this.#first.get(bucket));
    this.#first.set(bucket, slot);
  }

  remove(slot: number): void {
    this.#load(slot);
    const bucket = this.#bucket();
    const next = this.#next.get(slot);
    let before = this.#first.get(bucket);
    if (before === slot) this.#first.set(bucket, next);
    else {
      while (this.#next.get(before) !== slot) before = this.#next.get(before);
      this.#next.set(before, next);
    }
    this.#store(slot, NO_LEASE);
    this.#next.set(slot, this.#free);
    this.#free = slot;
    this.size -= 1;
  }

  /** Copies the slot's id to `ID`. */
  #load(slot: number): void {
    HALVES[0] = this.#ids.get(2 * slot);
    HALVES[1] = this.#ids.get(2 * slot + 1);
  }

  #store(slot: number, id: LeaseId): void {
    ID[0] = id;
    this.#ids.set(2 * slot, HALVES[0]!);
    this.#ids.set(2 * slot + 1, HALVES[1]!);
  }

  /** The bucket of the id in `ID`. The low bits of its hash select it. If that bucket does not exist yet, one bit less. */
  #bucket(): number {
    const mask = (1 << (32 - Math.clz32(this.#lastBucket))) - 1;
    const bucket = this.#hashOfId() & mask;
    return bucket <= this.#lastBucket ? bucket : bucket & (mask >>> 1);
  }

  #hashOfId(): number {
    const hashed = this.#hashed;
    if (hashed.low !== HALVES[0] || hashed.high !== HALVES[1]) {
      hashed.low = HALVES[0]!;
      hashed.high = HALVES[1]!;
      hashed.hash = this.#hash.of(BYTES) | 0;
    }
    return hashed.hash;
  }

  /** Splits the bucket whose number lacks the highest bit of the new one. */
  #addBucket(): void {
    const bucket = ++this.#lastBucket;
    const from = bucket & (0x7fff_ffff >>> Math.clz32(bucket));
    let slot = this.#first.get(from);
    this.#first.set(from, NO_SLOT);
    while (slot !== NO_SLOT) {
      const next = this.#next.get(slot);
      this.link(slot);
      slot = next;
    }
  }
}
