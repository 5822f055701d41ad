/**
 * The lessor, the replicated part of leases: which leases exist, and which keys are attached to them. There are no
 * timers here: the leader's `Expiry` finds expired leases, and a log entry revokes them.
 *
 * Keys are identified by their numbers in the index (`kv/key-index.ts`).
 */
import { fail } from "../base/assert.ts";
import { StoreError } from "../base/errors.ts";
import { formatId, type LeaseId, NO_LEASE } from "../base/ids.ts";
import { TTL_MAX } from "../protocol/requests.ts";
import { type Grant, type Lease, type LeaseRecord, LeaseTable, NO_CHECKPOINT, NO_SERIAL } from "./lease.ts";
import { NO_SLOT } from "./slots.ts";

export interface LeaseRecords {
  /** `previous` has the values that were last written, if there is a record with this id. */
  write(record: LeaseRecord, previous: LeaseRecord | undefined): void;
  /** `record` has the values that were last written. */
  delete(record: LeaseRecord): void;
  clockAdvanced(clock: number): void;
}

/** The lessor's state besides its leases. */
export interface LessorCounters {
  /** See `Lessor.clock`. */
  readonly leaseClock: number;
  /** The serial number of the newest grant, or `NO_SERIAL`. */
  readonly lastSerial: number;
}

export const FIRST_COUNTERS: LessorCounters = { leaseClock: 0, lastSerial: NO_SERIAL };
const SERIAL_MAX = 0xffff_ffff;
export const serialAfter = (serial: number): number => (serial % SERIAL_MAX) + 1;

/** Called while a log entry is applied. An observer must not change the lessor. */
export interface LeaseObserver {
  granted(lease: Lease): void;
  /** Follows `granted`, if a put with a `ttl` has granted a lease that has no holder. */
  grantedToKey?(): void;
  /** The lease has no holder now, but may have been renewed while it had one. */
  lostHolder?(lease: Lease): void;
  /** The lease exists until this returns. */
  revoked(lease: Lease): void;
}

/** A lease, and the last key that has left it. */
export interface EmptiedLease {
  readonly lease: Lease;
  readonly key: number;
}

/**
 * What a lease counts: its rows in the table, and the leader's timers. Followers count the timers too, because each may
 * become the leader. docs/internals/design/memory.md#leases adds up the bytes.
 */
const LEASE_BYTES = 43;
/** What an attached key counts: its rows in `Attachments`. */
const ATTACHMENT_BYTES = 12;

/** The loader's table by key number has blocks of this many keys. It yields after each block. */
export const KEYS_PER_SLICE = 256;
const blockOf = (key: number): number => Math.floor(key / KEYS_PER_SLICE);
const rowOf = (key: number): number => key % KEYS_PER_SLICE;

export class Lessor {
  /** The leader's timers. */
  observer: LeaseObserver | undefined = undefined;
  /** A lease has come to have exactly one key, other than by the put that has granted it. */
  onOneKey: ((lease: Lease) => void) | undefined = undefined;
  onRevoke: ((lease: Lease) => void) | undefined = undefined;
  readonly #records: LeaseRecords;
  readonly #table: LeaseTable;
  #clock: number;
  #lastSerial: number;
  /** The slot and the key of each `EmptiedLease`. One command may empty all leases, so these are no objects. */
  #emptied: number[] | undefined;
  /** The slot of the lease that the current put has granted, until its key is attached. */
  #grantedByPut = NO_SLOT;

  constructor(records: LeaseRecords, table: LeaseTable, counters: LessorCounters = FIRST_COUNTERS) {
    this.#records = records;
    this.#table = table;
    this.#clock = counters.leaseClock;
    this.#lastSerial = counters.lastSerial;
  }

  get counters(): LessorCounters {
    return { leaseClock: this.#clock, lastSerial: this.#lastSerial };
  }

  /**
   * The lease clock, in seconds (docs/internals/design/locks.md#lease-clock). Checkpoints expire by this clock, so one
   * entry that advances it shortens them all. It is never ahead of the time that the leaders have seen pass.
   */
  get clock(): number {
    return this.#clock;
  }

  get size(): number {
    return this.#table.slots.size;
  }

  /** The number of keys that have a lease. */
  get attached(): number {
    return this.#table.attachments.size;
  }

  /** An estimate of the memory that the leases and their attachments take. It is the same on all members. */
  get leaseBytes(): number {
    return LEASE_BYTES * this.size + ATTACHMENT_BYTES * this.attached;
  }

  /** The slots from 1 to this one have all leases. A lease keeps its slot, so a scan may yield between two slots. */
  get lastSlot(): number {
    return this.#table.slots.last;
  }

  lookup(id: LeaseId): Lease | undefined {
    return this.#table.lookup(id);
  }

  /** Undefined if that lease was revoked, even if another one has its id now. */
  lookupGrant({ id, serial }: Grant): Lease | undefined {
    const lease = this.lookup(id);
    return lease?.serial === serial ? lease : undefined;
  }

  /** Undefined if the slot is free. */
  at(slot: number): Lease | undefined {
    return this.#table.at(slot);
  }

  /** The order differs between members, so the effect of a log entry must not depend on it. */
  *leases(): Generator<Lease, void, undefined> {
    for (let slot = 1; slot <= this.lastSlot; slot++) {
      const lease = this.at(slot);
      if (lease !== undefined) yield lease;
    }
  }

  /** Ascending. */
  list(): LeaseId[] {
    return [...this.sortedIds()];
  }

  /** Like `list`, but the copy is off the heap. */
  sortedIds(): Iterable<LeaseId> {
    const ids = new BigInt64Array(this.size);
    let count = 0;
    for (const { id } of this.leases()) ids[count++] = id;
    return ids.sort() as Iterable<bigint> as Iterable<LeaseId>;
  }

  leaseOf(key: number): LeaseId {
    const slot = this.#table.attachments.slotOf(key);
    return slot === NO_SLOT ? NO_LEASE : this.#table.slots.idOf(slot);
  }

  /** Not sorted. Do not call this while an entry is applied, because it would show only some of the entry's changes. */
  keys(id: LeaseId): number[] {
    return [...(this.lookup(id)?.keys ?? [])];
  }

  /**
   * `ttl` comes from `effectiveTtl` (ttl.ts). Throws `LEASE_TTL_TOO_LARGE`, `LEASE_EXISTS`, or `LEASE_NOT_FOUND` for
   * the id 0.
   */
  grant(id: LeaseId, ttl: number, owner: number = 0): Lease {
    if (id === NO_LEASE) throw notFound(id);
    if (ttl > TTL_MAX) throw new StoreError("LEASE_TTL_TOO_LARGE");
    if (this.lookup(id) !== undefined) throw new StoreError("LEASE_EXISTS", { details: { leaseId: id } });
    const serial = serialAfter(this.#lastSerial);
    this.#lastSerial = serial;
    const record = { id, serial, grantedTtl: Math.max(1, ttl), expiresAt: NO_CHECKPOINT, owner, isRenewable: true };
    const lease = this.#table.add(record);
    this.#records.write(record, undefined);
    this.observer?.granted(lease);
    return lease;
  }

  /** Like `grant`, for a put that attaches its key next. */
  grantByPut(id: LeaseId, ttl: number, owner: number): Lease {
    const lease = this.grant(id, ttl, owner);
    this.#grantedByPut = lease.slot;
    return lease;
  }

  /** The caller has already deleted the attached keys, in etcd's order (by name). Throws `LEASE_NOT_FOUND`. */
  revoke(id: LeaseId): void {
    const lease = this.#require(id);
    if (lease.keyCount > 0) for (const key of lease.keys) this.#table.attachments.delete(key);
    this.#records.delete(lease.toRecord());
    this.onRevoke?.(lease);
    this.observer?.revoked(lease);
    this.#table.remove(lease.slot);
  }

  /** Detaches `key` from its previous lease, and attaches it to this one. The lease must exist. */
  attach(key: number, id: LeaseId): void {
    const { slots, attachments } = this.#table;
    const slot = slots.find(id);
    if (slot === NO_SLOT) fail("lease-attach", `no lease ${formatId(id)}`);
    if (attachments.slotOf(key) === slot) return;
    this.detach(key);
    attachments.add(key, slot);
    if (slot !== this.#grantedByPut && attachments.countOf(slot) === 1) this.onOneKey?.(this.at(slot)!);
    this.#grantedByPut = NO_SLOT;
  }

  detach(key: number): void {
    const { attachments } = this.#table;
    const slot = attachments.slotOf(key);
    if (slot === NO_SLOT) return;
    attachments.delete(key);
    const left = attachments.countOf(slot);
    if (left === 0) (this.#emptied ??= []).push(slot, key);
    else if (left === 1) this.onOneKey?.(this.at(slot)!);
  }

  /**
   * The leases that have lost their last key since the last call. They may have got another one since. A lease that is
   * revoked meanwhile is left out. No lease may be granted before the iteration has ended.
   */
  takeEmptied(): Iterable<EmptiedLease> | undefined {
    const emptied = this.#emptied;
    this.#emptied = undefined;
    return emptied && this.#existing(emptied);
  }

  *#existing(emptied: readonly number[]): Generator<EmptiedLease, void, undefined> {
    for (let at = 0; at < emptied.length; at += 2) {
      const lease = this.at(emptied[at]!);
      if (lease !== undefined) yield { lease, key: emptied[at + 1]! };
    }
  }

  advanceClock(clock: number): void {
    if (clock <= this.#clock) return;
    this.#clock = clock;
    this.#records.clockAdvanced(clock);
  }

  /**
   * Records how many seconds the lease has left at the current time of the lease clock. The full TTL, 0 or less removes
   * the checkpoint. Returns false if the lease was revoked after the checkpoint was proposed.
   */
  checkpoint(grant: Grant, remainingTtl: number): boolean {
    const lease = this.lookupGrant(grant);
    if (lease === undefined) return false;
    const isFull = remainingTtl <= 0 || remainingTtl >= lease.grantedTtl;
    const expiresAt = isFull ? NO_CHECKPOINT : this.#clock + remainingTtl;
    if (expiresAt !== lease.expiresAt) {
      const previous = lease.toRecord();
      this.#table.expiryTimes.set(lease.slot, expiresAt);
      this.#records.write(lease.toRecord(), previous);
    }
    return true;
  }

  /** From now on, a keep-alive reports the lease as lost. It expires as before. Throws `LEASE_NOT_FOUND`. */
  endRenewals(id: LeaseId): void {
    const lease = this.#require(id);
    if (!lease.isRenewable) return;
    const previous = lease.toRecord();
    this.#table.areLost.set(lease.slot, true);
    this.#records.write(lease.toRecord(), previous);
  }

  #require(id: LeaseId): Lease {
    const lease = this.lookup(id);
    if (lease === undefined) throw notFound(id);
    return lease;
  }
}

/** Rebuilds the lessor from the persisted state. Leases and keys may come in any order (B50). */
export class LessorLoader {
  readonly #table: LeaseTable;
  /** The lease in the newest record of each key. The history may name millions of other leases, which are gone. */
  readonly #ids: (BigInt64Array | undefined)[] = [];
  /** Then no id can appear twice, which saves a lookup for each. The state has positive ids in this order. */
  #isAscending = true;
  #lastId: LeaseId = NO_LEASE;

  /** `seed`: 8 random bytes for the hash table of ids. */
  constructor(seed: Uint8Array) {
    this.#table = new LeaseTable(seed);
  }

  /** Throws `STATE_CORRUPT` for values that no lessor writes. */
  lease(record: LeaseRecord): void {
    const { id, serial, grantedTtl } = record;
    if (serial === NO_SERIAL) throw corrupt(`lease ${formatId(id)} has no serial number`);
    if (id === NO_LEASE || grantedTtl < 1 || grantedTtl > TTL_MAX) {
      throw corrupt(`lease ${formatId(id)} is granted for ${grantedTtl} s`);
    }
    this.#isAscending &&= id > this.#lastId;
    this.#lastId = id;
    this.#table.fill(this.#table.slots.addUnlinked(id), record);
  }

  /**
   * Call this for each record of a key, from the oldest to the newest. The newest record wins. For a tombstone or a
   * record without a lease, `id` is `NO_LEASE`.
   */
  key(key: number, id: LeaseId): void {
    if (id === NO_LEASE && this.#ids[blockOf(key)] === undefined) return;
    (this.#ids[blockOf(key)] ??= new BigInt64Array(KEYS_PER_SLICE))[rowOf(key)] = id;
  }

  /** Throws `STATE_CORRUPT` if a lease appears twice, or a key is attached to a lease that does not exist. */
  finish(records: LeaseRecords, counters?: LessorCounters): Lessor {
    for (const work = this.finishInSlices(); ;) {
      const { done, value } = work.next();
      if (done === true) return new Lessor(records, value, counters);
    }
  }

  /** The time-sliced form of `finish`: it yields after every `KEYS_PER_SLICE` leases or keys. */
  *finishInSlices(): Generator<undefined, LeaseTable, undefined> {
    const { last } = this.#table.slots;
    // The inner loops are methods, because V8 optimizes a loop in a generator badly.
    for (let first = 1; first <= last; first += KEYS_PER_SLICE) {
      this.#link(first, Math.min(first + KEYS_PER_SLICE - 1, last));
      yield;
    }
    for (const [block, ids] of this.#ids.entries()) {
      if (ids === undefined) continue;
      this.#attach(block, ids);
      this.#ids[block] = undefined;
      yield;
    }
    return this.#table;
  }

  #link(first: number, last: number): void {
    const { slots } = this.#table;
    for (let slot = first; slot <= last; slot++) {
      if (!this.#isAscending && slots.find(slots.idOf(slot)) !== NO_SLOT) {
        throw corrupt(`lease ${formatId(slots.idOf(slot))} appears twice`);
      }
      slots.link(slot);
    }
  }

  #attach(block: number, ids: BigInt64Array): void {
    const { slots, attachments } = this.#table;
    const found = slots.findAll(ids);
    for (let row = 0; row < KEYS_PER_SLICE; row++) {
      const slot = found[row]!;
      if (slot !== NO_SLOT) attachments.add(block * KEYS_PER_SLICE + row, slot);
      else if (ids[row] !== NO_LEASE)
        throw corrupt(`a key has lease ${formatId(ids[row] as LeaseId)}, which does not exist`);
    }
  }
}

function notFound(id: LeaseId): StoreError {
  return new StoreError("LEASE_NOT_FOUND", { details: { leaseId: id } });
}

function corrupt(what: string): StoreError {
  return new StoreError("STATE_CORRUPT", { message: `quorate: the state database is corrupt: ${what}` });
}
