/**
 * The leases of a restored cluster. With a bump, writes may be lost, so locks are treated as after a recovery
 * (docs/internals/design/backups.md#after-a-recovery).
 */
import { toHex } from "../../base/bytes.ts";
import { NO_LEASE, type Term } from "../../base/ids.ts";
import { KeyIndex } from "../../kv/key-index.ts";
import { type LeaseRecord, NO_CHECKPOINT } from "../../lease/lease.ts";
import { type Lessor, type LessorCounters, LessorLoader } from "../../lease/lessor.ts";
import { hasOnePlainKey, LOCK_TIMER } from "../../state-machine/lock-delay.ts";
import { isDedicatedToOnlyKey } from "../../state-machine/put-leases.ts";
import { decodeHead, decodeLease, encodeLease, leaseKey } from "../../state-machine/records.ts";
import { KEY_SPACE } from "../../state-machine/state-store.ts";
import { TimestampStore } from "../../state-machine/timestamp.ts";
import { LoadedTimestamps } from "../../state-machine/timestamp-records.ts";
import type { StateRecord } from "../../storage/state-backend.ts";

const RECORDS_PER_BATCH = 1_000;

const recordOf = (lease: LeaseRecord): StateRecord => [leaseKey(lease.id), encodeLease(lease)];

export interface Restore {
  /** Those of the snapshot. */
  readonly counters: LessorCounters;
  /** The term of the snapshot's last entry, and that in which the new log begins. */
  readonly term: Term;
  readonly firstTerm: Term;
  /** See `TimestampStore.continueCopy`. */
  readonly time: number;
  /** Set if writes may be lost. A new lock delay then begins, and its timer has this serial number. */
  readonly timerSerial: number | undefined;
}

export class RestoredLeases {
  readonly #keys: KeyIndex;
  readonly #leases: LessorLoader;
  readonly #timestamps = new LoadedTimestamps();
  /** By key, in hexadecimal. */
  readonly #timestampRecords = new Map<string, StateRecord>();

  /** `seed`: 8 random bytes for the hash tables. */
  constructor(seed: Uint8Array) {
    this.#keys = new KeyIndex(seed);
    this.#leases = new LessorLoader(seed);
  }

  /** Call this with each record, in key order. Returns true for a lease or a timestamp, whose record then comes from `records`. */
  takes(key: Uint8Array, payload: Uint8Array): boolean {
    if (key[0] === KEY_SPACE.revision) {
      const { key: name, main, sub, create, version, lease } = decodeHead(key, payload);
      this.#leases.key(this.#keys.restore(name, main, sub, create, version, payload.length, lease !== NO_LEASE), lease);
    } else if (key[0] === KEY_SPACE.lease) this.#leases.lease(decodeLease(key, payload));
    else if (this.#timestamps.takes(key, payload)) {
      this.#timestampRecords.set(toHex(key), [key.slice(), payload.slice()]);
      return true;
    }
    return key[0] === KEY_SPACE.lease;
  }

  *records(restore: Restore): Generator<readonly StateRecord[], void, undefined> {
    const { timerSerial, counters } = restore;
    const lessor = this.#leases.finish(UNSAVED, counters);
    const isWhole = timerSerial === undefined;
    const batch = isWhole
      ? []
      : [recordOf({ ...LOCK_TIMER, serial: timerSerial, expiresAt: NO_CHECKPOINT, isRenewable: false })];
    for (const lease of lessor.leases()) {
      const isTimer = lease.id === LOCK_TIMER.id;
      if (isTimer && !isWhole) continue;
      // A holder could not renew its lease after the snapshot was taken, so that lease gets its full TTL again.
      const keepsCheckpoint = isTimer || isDedicatedToOnlyKey({ keys: this.#keys }, lease);
      const expiresAt = keepsCheckpoint ? lease.expiresAt : NO_CHECKPOINT;
      // A lost write may have taken a lock with any lease, and only a failed keep-alive tells its holder. But one plain
      // key may be a lock whose holder ignores that failure, and must keep its lock.
      const isRenewable = lease.isRenewable && (isWhole || hasOnePlainKey(lease, this.#keys));
      const record = recordOf({ ...lease.toRecord(), expiresAt, isRenewable });
      if (batch.push(record) === RECORDS_PER_BATCH) yield batch.splice(0);
    }
    yield batch;
    yield this.#timestampsOf(lessor, restore);
  }

  #timestampsOf(lessor: Lessor, { term, firstTerm, time }: Restore): StateRecord[] {
    const records = this.#timestampRecords;
    const writer = {
      write: (key: Uint8Array, value: Uint8Array): void => void records.set(toHex(key), [key, value]),
      delete: (key: Uint8Array): void => void records.delete(toHex(key)),
    };
    Array.from(this.#timestamps.starts.place(lessor.lastSlot, (slot) => lessor.at(slot)));
    const timestamps = new TimestampStore(writer, lessor, this.#timestamps);
    timestamps.continueCopy(term, firstTerm, time);
    timestamps.save();
    return [...records.values()];
  }
}

/** The lessor is only read. */
const UNSAVED = { write() {}, delete() {}, clockAdvanced() {} };
