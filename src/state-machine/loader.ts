import { StoreError } from "../base/errors.ts";
import { type ClusterId, NO_CLUSTER, NO_LEASE } from "../base/ids.ts";
import { KeyIndex } from "../kv/key-index.ts";
import type { Budget, Slices } from "../kv/time-slicing.ts";
import { KeyUsage } from "../kv/usage.ts";
import type { LeaseTable } from "../lease/lease.ts";
import { KEYS_PER_SLICE, LessorLoader } from "../lease/lessor.ts";
import { LEASES_PER_SLICE } from "../lease/starts.ts";
import type { Alarm } from "../protocol/responses.ts";
import { decodeUsersRecord, type UsersRecord } from "./auth-records.ts";
import { loadClientSessions } from "./client-sessions.ts";
import { type IndexPart, lastSubsOf, loadLeases } from "./index-checkpoint.ts";
import {
  CLUSTER_KEY,
  type ClientRecord,
  COMPACTED_KEY,
  decodeAlarm,
  decodeClient,
  decodeCluster,
  decodeCompacted,
  decodeGeneration,
  decodeHead,
  decodeLease,
  decodeMember,
  decodeMeta,
  EMPTY_META,
  FIRST_GENERATION,
  GENERATION_KEY,
  type Generation,
  META_KEY,
  type MemberRecord,
  type StateMachineMeta,
} from "./records.ts";
import { type Indexes, StateMachine, type StateMachineOptions } from "./state-machine.ts";
import { HEADROOM, KEY_SPACE } from "./state-store.ts";
import { LoadedTimestamps } from "./timestamp-records.ts";

export class StateMachineLoader {
  readonly #keys: KeyIndex;
  readonly #members: MemberRecord[] = [];
  readonly #alarms: Alarm[] = [];
  readonly #leases: LessorLoader;
  readonly #clients: ClientRecord[] = [];
  readonly #users: UsersRecord[] = [];
  #meta: StateMachineMeta = EMPTY_META;
  #compacted = -1;
  #clusterId: ClusterId = NO_CLUSTER;
  #generation: Generation = FIRST_GENERATION;
  readonly #timestamps = new LoadedTimestamps();
  #highestRevision = 0;
  #isFromCheckpoint = false;

  /** `seed`: 8 random bytes for the hash tables of keys and leases. */
  constructor(seed: Uint8Array) {
    this.#keys = new KeyIndex(seed);
    this.#leases = new LessorLoader(seed);
  }

  /** Loads the next part from `StateMachine.saveIndex`, and may keep its bytes. The seed must be that of the index. */
  loadIndex({ kind, bytes }: IndexPart): void {
    if (kind === "leases") loadLeases(bytes, this.#leases);
    else this.#keys.load(new Uint32Array(bytes.buffer, bytes.byteOffset, bytes.length / 4));
  }

  /** Run this after the last `loadIndex`, and before the first `record`. */
  *finishIndex(budget: Budget): Slices<true> {
    this.#isFromCheckpoint = true;
    yield* this.#keys.finishLoading(budget);
    return true;
  }

  /**
   * Loads one record, and copies what it needs. Ignores records of other parts of the state. Throws `STATE_CORRUPT` or
   * `FORMAT_TOO_NEW`.
   */
  record(key: Uint8Array, value: Uint8Array): void {
    switch (key[0]) {
      case KEY_SPACE.revision: {
        const { key: name, main, sub, create, version, lease } = decodeHead(key, value);
        const bytes = HEADROOM + value.length;
        const number = this.#keys.restore(name, main, sub, create, version, bytes, lease !== NO_LEASE);
        if (main > this.#highestRevision) this.#highestRevision = main;
        this.#leases.key(number, lease);
        break;
      }
      case KEY_SPACE.lease:
        this.#leases.lease(decodeLease(key, value));
        break;
      case KEY_SPACE.member:
        this.#members.push(decodeMember(key, value));
        break;
      case KEY_SPACE.alarm:
        this.#alarms.push(decodeAlarm(key, value));
        break;
      case KEY_SPACE.clientSessions:
        this.#clients.push(decodeClient(key, value));
        break;
      case KEY_SPACE.users:
        this.#users.push(decodeUsersRecord(key, value));
        break;
      case KEY_SPACE.machine:
        if (key[1] === META_KEY[1]) this.#meta = decodeMeta(value);
        else if (key[1] === COMPACTED_KEY[1]) this.#compacted = decodeCompacted(value);
        else if (key[1] === CLUSTER_KEY[1]) this.#clusterId = decodeCluster(value);
        else if (key[1] === GENERATION_KEY[1]) this.#generation = decodeGeneration(value);
        else this.#timestamps.takes(key, value);
        break;
    }
  }

  finish(options: StateMachineOptions): StateMachine {
    return this.finishInSlices(options, { left: Infinity }).next().value as StateMachine;
  }

  /** Time-sliced, because a million keys take seconds. With `known`, the loader needs no revision and no lease. */
  *finishInSlices(options: StateMachineOptions, budget: Budget, known?: Indexes): Slices<StateMachine> {
    const indexes = known ?? (yield* this.#finishIndexes(budget));
    const { leases } = indexes;
    for (const _ of this.#timestamps.starts.place(leases.slots.last, (slot) => leases.at(slot))) {
      budget.left -= LEASES_PER_SLICE;
      if (budget.left <= 0) yield;
    }
    const clientSessions = yield* loadClientSessions(this.#clients, budget);
    if (this.#highestRevision > this.#meta.revision) {
      throw new StoreError("STATE_CORRUPT", {
        message: `quorate: the state database is corrupt: it has revision ${this.#highestRevision}, but should end at ${this.#meta.revision}`,
      });
    }
    return new StateMachine(options, {
      indexes,
      lastSubs: this.#isFromCheckpoint ? yield* lastSubsOf(this.#keys, this.#meta, budget) : new Uint32Array(0),
      meta: this.#meta,
      compacted: this.#compacted,
      clusterId: this.#clusterId,
      generation: this.#generation,
      timestamps: this.#timestamps,
      members: this.#members,
      alarms: this.#alarms,
      clientSessions,
      users: this.#users,
    });
  }

  *#finishIndexes(budget: Budget): Slices<Indexes> {
    // The leases come first, because that frees memory, and the B+ tree needs more.
    const leases = yield* this.#attachLeases(budget);
    yield* this.#keys.finishRestoring(budget);
    const usage = new KeyUsage(this.#keys);
    yield* usage.load(this.#compacted, budget);
    return { keys: this.#keys, usage, leases };
  }

  *#attachLeases(budget: Budget): Slices<LeaseTable> {
    const work = this.#leases.finishInSlices();
    for (;;) {
      const { done, value } = work.next();
      if (done === true) return value;
      budget.left -= KEYS_PER_SLICE;
      if (budget.left <= 0) yield;
    }
  }
}
