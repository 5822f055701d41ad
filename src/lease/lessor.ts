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
import { Lease } from "./lease.ts";

export interface LeaseRecord {
  readonly id: LeaseId;
  /** Seconds, at least 1. */
  readonly grantedTtl: number;
  /** Seconds, at least 1. Less than `grantedTtl` only after a checkpoint. */
  readonly remainingTtl: number;
  /** The number of the user who was granted the lease. */
  readonly owner: number;
  /** False for a lease from before a recovery, which only keeps its keys until it expires. */
  readonly isRenewable: boolean;
}

export interface LeaseRecords {
  /** `isNew`: there is no record with this id yet. */
  write(record: LeaseRecord, isNew: boolean): void;
  /** `record` has the values that were last written. */
  delete(record: LeaseRecord): void;
}

/** Called while a log entry is applied. An observer must not change the lessor. */
export interface LeaseObserver {
  granted(lease: Lease): void;
  revoked(lease: Lease): void;
}

/** A lease, and the last key that has left it. */
export interface EmptiedLease {
  readonly lease: Lease;
  readonly key: number;
}

/**
 * The heap for a lease, measured on Node.js 20 and 24: the `Lease`, its id, its entry in the map, and the leader's timer.
 * Followers count the timer too, because each may become the leader.
 */
const LEASE_BYTES = 256;
/** The heap for an attached key: its entries in `Attachments`, and in the set of its lease. */
const ATTACHMENT_BYTES = 48;

/** Tables by key number have blocks of this many keys. The loader yields after each block. */
export const KEYS_PER_SLICE = 256;
const blockOf = (key: number): number => Math.floor(key / KEYS_PER_SLICE);
const rowOf = (key: number): number => key % KEYS_PER_SLICE;

/** The lease of each key. The index numbers its keys densely, so arrays take a fraction of a `Map`'s memory. */
class Attachments {
  size = 0;
  readonly #blocks: ((Lease | undefined)[] | undefined)[] = [];

  leaseOf(key: number): Lease | undefined {
    return this.#blocks[blockOf(key)]?.[rowOf(key)];
  }

  /** The key must have no lease. */
  add(key: number, lease: Lease): void {
    (this.#blocks[blockOf(key)] ??= new Array(KEYS_PER_SLICE))[rowOf(key)] = lease;
    lease.addKey(key);
    this.size += 1;
  }

  /** The key must have this lease. */
  delete(key: number, lease: Lease): void {
    this.#blocks[blockOf(key)]![rowOf(key)] = undefined;
    lease.deleteKey(key);
    this.size -= 1;
  }
}

export interface LoadedLeases {
  readonly leases: Map<LeaseId, Lease>;
  readonly attachments: Attachments;
}

export class Lessor {
  /** The leader's timers. */
  observer: LeaseObserver | undefined = undefined;
  readonly #records: LeaseRecords;
  readonly #leases: Map<LeaseId, Lease>;
  readonly #attachments: Attachments;
  #emptied: EmptiedLease[] | undefined;

  constructor(records: LeaseRecords, loaded?: LoadedLeases) {
    this.#records = records;
    this.#leases = loaded?.leases ?? new Map();
    this.#attachments = loaded?.attachments ?? new Attachments();
  }

  get size(): number {
    return this.#leases.size;
  }

  /** The number of keys that have a lease. */
  get attached(): number {
    return this.#attachments.size;
  }

  /** An estimate of the heap that the leases and their attachments take. It is the same on all members. */
  get leaseBytes(): number {
    return LEASE_BYTES * this.size + ATTACHMENT_BYTES * this.attached;
  }

  lookup(id: LeaseId): Lease | undefined {
    return this.#leases.get(id);
  }

  /** The order differs between members, so the effect of a log entry must not depend on it. */
  leases(): IterableIterator<Lease> {
    return this.#leases.values();
  }

  /** Ascending. */
  list(): LeaseId[] {
    return [...this.#leases.keys()].sort((a, b) => (a < b ? -1 : a > b ? 1 : 0));
  }

  leaseOf(key: number): LeaseId {
    return this.#attachments.leaseOf(key)?.id ?? NO_LEASE;
  }

  /** Not sorted. Do not call this while an entry is applied, because it would show only some of the entry's changes. */
  keys(id: LeaseId): number[] {
    return [...(this.#leases.get(id)?.keys ?? [])];
  }

  /**
   * `ttl` comes from `effectiveTtl` (ttl.ts). Throws `LEASE_TTL_TOO_LARGE`, `LEASE_EXISTS`, or `LEASE_NOT_FOUND` for
   * the id 0.
   */
  grant(id: LeaseId, ttl: number, owner: number = 0): Lease {
    if (id === NO_LEASE) throw notFound(id);
    if (ttl > TTL_MAX) throw new StoreError("LEASE_TTL_TOO_LARGE");
    if (this.#leases.has(id)) throw new StoreError("LEASE_EXISTS", { details: { leaseId: id } });
    const effective = Math.max(1, ttl);
    const lease = new Lease(id, effective, effective, owner);
    this.#leases.set(id, lease);
    this.#write(lease, true);
    this.observer?.granted(lease);
    return lease;
  }

  /** The caller has already deleted the attached keys, in etcd's order (by name). Throws `LEASE_NOT_FOUND`. */
  revoke(id: LeaseId): void {
    const lease = this.#require(id);
    for (const key of lease.keys) this.#attachments.delete(key, lease);
    this.#leases.delete(id);
    this.#records.delete(lease);
    this.observer?.revoked(lease);
  }

  /** Detaches `key` from its previous lease, and attaches it to this one. The lease must exist. */
  attach(key: number, id: LeaseId): void {
    const lease = this.#leases.get(id);
    if (lease === undefined) fail("lease-attach", `no lease ${formatId(id)}`);
    if (this.#attachments.leaseOf(key) === lease) return;
    this.detach(key);
    this.#attachments.add(key, lease);
  }

  detach(key: number): void {
    const lease = this.#attachments.leaseOf(key);
    if (lease === undefined) return;
    this.#attachments.delete(key, lease);
    if (lease.keyCount === 0) (this.#emptied ??= []).push({ lease, key });
  }

  /** The leases that have lost their last key since the last call. They may have got another one since. */
  takeEmptied(): EmptiedLease[] | undefined {
    const emptied = this.#emptied;
    this.#emptied = undefined;
    return emptied;
  }

  /**
   * Records how many seconds a new leader gives this lease. 0 or less means the full TTL. Returns false if the lease
   * was revoked after the checkpoint was proposed.
   */
  checkpoint(id: LeaseId, remainingTtl: number): boolean {
    const lease = this.#leases.get(id);
    if (lease === undefined) return false;
    const remaining = remainingTtl <= 0 ? lease.grantedTtl : Math.min(remainingTtl, lease.grantedTtl);
    if (remaining !== lease.remainingTtl) {
      lease.remainingTtl = remaining;
      this.#write(lease, false);
    }
    return true;
  }

  /** From now on, a keep-alive reports the lease as lost. It expires as before. Throws `LEASE_NOT_FOUND`. */
  endRenewals(id: LeaseId): void {
    const lease = this.#require(id);
    if (!lease.isRenewable) return;
    lease.isRenewable = false;
    this.#write(lease, false);
  }

  #require(id: LeaseId): Lease {
    const lease = this.#leases.get(id);
    if (lease === undefined) throw notFound(id);
    return lease;
  }

  #write({ id, grantedTtl, remainingTtl, owner, isRenewable }: Lease, isNew: boolean): void {
    this.#records.write({ id, grantedTtl, remainingTtl, owner, isRenewable }, isNew);
  }
}

/** Rebuilds the lessor from the persisted state. Leases and keys may come in any order (B50). */
export class LessorLoader {
  readonly #granted = new Map<LeaseId, Lease>();
  /** The lease in the newest record of each key. The history may name millions of other leases, which are gone. */
  readonly #ids: (BigInt64Array | undefined)[] = [];

  /** Throws `STATE_CORRUPT` for values that no lessor writes. */
  lease({ id, grantedTtl, remainingTtl, owner, isRenewable }: LeaseRecord): void {
    const isTtl = (ttl: number): boolean => Number.isSafeInteger(ttl) && ttl >= 1 && ttl <= TTL_MAX;
    if (id === NO_LEASE || !isTtl(grantedTtl) || !isTtl(remainingTtl) || remainingTtl > grantedTtl) {
      throw corrupt(`lease ${formatId(id)} is granted for ${grantedTtl} s and has ${remainingTtl} s left`);
    }
    if (this.#granted.has(id)) throw corrupt(`lease ${formatId(id)} appears twice`);
    const lease = new Lease(id, grantedTtl, remainingTtl, owner);
    lease.isRenewable = isRenewable;
    this.#granted.set(id, lease);
  }

  /**
   * Call this for each record of a key, from the oldest to the newest. The newest record wins. For a tombstone or a
   * record without a lease, `id` is `NO_LEASE`.
   */
  key(key: number, id: LeaseId): void {
    if (id === NO_LEASE && this.#ids[blockOf(key)] === undefined) return;
    (this.#ids[blockOf(key)] ??= new BigInt64Array(KEYS_PER_SLICE))[rowOf(key)] = id;
  }

  /** Throws `STATE_CORRUPT` if a key is attached to a lease that does not exist. */
  finish(records: LeaseRecords): Lessor {
    for (const work = this.finishInSlices(); ; ) {
      const { done, value } = work.next();
      if (done === true) return new Lessor(records, value);
    }
  }

  /** The time-sliced form of `finish`: it yields after every `KEYS_PER_SLICE` keys. */
  *finishInSlices(): Generator<undefined, LoadedLeases, undefined> {
    const attachments = new Attachments();
    let lease: Lease | undefined;
    for (const [block, ids] of this.#ids.entries()) {
      if (ids === undefined) continue;
      for (let row = 0; row < KEYS_PER_SLICE; row++) {
        const id = ids[row] as LeaseId;
        if (id === NO_LEASE) continue;
        // Consecutive keys often have the same lease, and looking up a bigint is expensive.
        if (lease?.id !== id) lease = this.#granted.get(id);
        if (lease === undefined) throw corrupt(`a key has lease ${formatId(id)}, which does not exist`);
        attachments.add(block * KEYS_PER_SLICE + row, lease);
      }
      yield;
    }
    return { leases: this.#granted, attachments };
  }
}

function notFound(id: LeaseId): StoreError {
  return new StoreError("LEASE_NOT_FOUND", { details: { leaseId: id } });
}

function corrupt(what: string): StoreError {
  return new StoreError("STATE_CORRUPT", { message: `quorate: the state database is corrupt: ${what}` });
}
