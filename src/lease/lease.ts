/**
 * The replicated fields of all leases, in columns by slot, and the handle of one lease
 * (docs/internals/design/memory.md#leases).
 */
import { fail } from "../base/assert.ts";
import { BitColumn, Column, WideColumn } from "../base/column.ts";
import { formatId, type LeaseId } from "../base/ids.ts";
import { Attachments } from "./attachments.ts";
import { NO_SLOT, Slots } from "./slots.ts";

export const NO_CHECKPOINT = 0;
/** No lease has this serial number. */
export const NO_SERIAL = 0;

/**
 * Names one lease. Its id alone does not, because a client may revoke a lease and grant the id again
 * (docs/internals/design/locks.md#serial-numbers).
 */
export interface Grant {
  readonly id: LeaseId;
  /** From the lessor's counter, which wraps after 2^32 - 1 grants. So compare serial numbers only for equality. */
  readonly serial: number;
}

export interface LeaseRecord extends Grant {
  /** Seconds, at least 1. */
  readonly grantedTtl: number;
  /** The time of the lease clock (`Lessor.clock`) at which the lease's checkpoint expires, or `NO_CHECKPOINT`. */
  readonly expiresAt: number;
  /** The number of the user who was granted the lease; 0 if authentication was disabled. */
  readonly owner: number;
  /**
   * False for a lease from before a recovery. It only keeps its keys until it expires
   * (docs/internals/design/backups.md#after-a-recovery).
   */
  readonly isRenewable: boolean;
}

/** Only the lessor and its loader change the table. */
export class LeaseTable {
  readonly slots: Slots;
  readonly attachments: Attachments = new Attachments();
  /** `NO_SERIAL` in a free slot. */
  readonly serials: Column = new Column();
  readonly grantedTtls: WideColumn = new WideColumn();
  readonly expiryTimes: WideColumn = new WideColumn();
  readonly owners: WideColumn = new WideColumn();
  /** The opposite of `isRenewable`, because zeros take no memory. */
  readonly areLost: BitColumn = new BitColumn();

  /** `seed`: 8 random bytes for the hash table of ids. */
  constructor(seed: Uint8Array) {
    this.slots = new Slots(seed);
  }

  lookup(id: LeaseId): Lease | undefined {
    const slot = this.slots.find(id);
    return slot === NO_SLOT ? undefined : new Lease(this, slot, id);
  }

  /** Undefined if the slot is free. */
  at(slot: number): Lease | undefined {
    return this.serials.get(slot) === NO_SERIAL ? undefined : new Lease(this, slot, this.slots.idOf(slot));
  }

  /** The id must be new. */
  add(record: LeaseRecord): Lease {
    const slot = this.slots.add(record.id);
    this.fill(slot, record);
    return new Lease(this, slot, record.id);
  }

  fill(slot: number, { serial, grantedTtl, expiresAt, owner, isRenewable }: LeaseRecord): void {
    this.serials.set(slot, serial);
    this.grantedTtls.set(slot, grantedTtl);
    this.expiryTimes.set(slot, expiresAt);
    this.owners.set(slot, owner);
    this.areLost.set(slot, !isRenewable);
  }

  remove(slot: number): void {
    this.serials.set(slot, NO_SERIAL);
    this.slots.remove(slot);
  }
}

/**
 * A handle of a lease. Each lookup returns a new one, so do not compare handles. After a revoke, another lease may get
 * the slot, the id, or both. So check `exists` after an `await` or a `yield`: without the lease, only its `Grant` can be read.
 */
export class Lease implements LeaseRecord {
  readonly id: LeaseId;
  readonly serial: number;
  readonly #table: LeaseTable;
  readonly #slot: number;

  constructor(table: LeaseTable, slot: number, id: LeaseId) {
    this.id = id;
    this.serial = table.serials.get(slot);
    this.#table = table;
    this.#slot = slot;
  }

  /** False for ever once the lease is revoked. */
  get exists(): boolean {
    return this.#table.serials.get(this.#slot) === this.serial;
  }

  /** Slots differ between members, so the effect of a log entry must not depend on them. */
  get slot(): number {
    if (!this.exists) fail("lease-handle", `lease ${formatId(this.id)} is used after its revoke`);
    return this.#slot;
  }

  get grantedTtl(): number {
    return this.#table.grantedTtls.get(this.slot);
  }

  get expiresAt(): number {
    return this.#table.expiryTimes.get(this.slot);
  }

  get owner(): number {
    return this.#table.owners.get(this.slot);
  }

  get isRenewable(): boolean {
    return !this.#table.areLost.get(this.slot);
  }

  /** The attached keys, by their numbers in the index. Not sorted. */
  get keys(): Iterable<number> {
    return this.#table.attachments.keysOf(this.slot);
  }

  get keyCount(): number {
    return this.#table.attachments.countOf(this.slot);
  }

  /** A copy, which does not change with the lease. */
  toRecord(): LeaseRecord {
    const { id, serial, slot } = this;
    const { grantedTtls, expiryTimes, owners, areLost } = this.#table;
    return {
      id,
      serial,
      grantedTtl: grantedTtls.get(slot),
      expiresAt: expiryTimes.get(slot),
      owner: owners.get(slot),
      isRenewable: !areLost.get(slot),
    };
  }
}
