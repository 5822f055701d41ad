/** HashKV: etcd's hash over the records of the store, used to compare members (etcd-semantics 3.5). */
import { encodeUtf8, writeCounter } from "../base/bytes.ts";
import { BitColumn } from "../base/column.ts";
import { crc32c } from "../base/crc32c.ts";
import { StoreError } from "../base/errors.ts";
import { revision } from "../base/ids.ts";
import { varintOf, writeField } from "../base/varint.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import type { HashKvResult } from "../protocol/responses.ts";
import { RecordList } from "./record-list.ts";
import type { Store } from "./store.ts";
import type { Budget, Slices } from "./time-slicing.ts";

/** The most bytes that `writeRecordKey` writes. */
const RECORD_KEY_BYTES = 18;
/** The most bytes that `writeKeyValue` adds to a key and a value: six tags, each with a varint. */
const FIELDS_BYTES = 66;
const BUFFER_BYTES = 16 << 10;
/** The steps of a slice count the prefetched records, and a prefetch does not see how long the values in the value log are. */
const SLICE_BYTES = 1 << 20;

/** Throws `FUTURE_REVISION` or `COMPACTED`. */
export function hashRevision(store: Store, requested: number): number {
  const at = requested <= 0 ? store.revision : requested;
  if (at < store.compactRevision) throw store.compacted();
  if (at > store.revision) throw new StoreError("FUTURE_REVISION");
  return at;
}

/** Lets callers prefetch records in bulk before the hash needs them. */
export interface HashCursor {
  /** The next record to read. Undefined until the records are sorted. */
  next: { readonly main: number; readonly sub: number } | undefined;
}

/**
 * Hashes only the records that the last compaction keeps. Others may still be stored, because each member removes them
 * at its own pace. The caller must pin `compactRevision` (`Store.pin`).
 */
export function* hashKv(
  store: Store,
  at: number,
  budget: Budget,
  cursor: HashCursor = { next: undefined },
): Slices<HashKvResult> {
  const { compactRevision, revision: current } = store;
  const hash = new StoreHash(store, at, budget);
  yield* store.keys.visitAll(budget, (key) => hash.collect(key));
  const order = yield* hash.found.storedOrder(budget);
  for (let done = 0; done < order.length; done = hash.addSlice(order, done)) {
    cursor.next = { main: hash.found.mains[order[done]!]!, sub: hash.found.subs[order[done]!]! };
    yield;
  }
  return { kind: "hashKv", revision: current, hash: hash.digest(), compactRevision, hashRevision: revision(at) };
}

/** A class, because V8 would compile closures again for each hash, and a member rarely computes one. */
class StoreHash {
  readonly found = new RecordList();
  readonly #store: Store;
  readonly #at: number;
  readonly #compactRevision: number;
  readonly #budget: Budget;
  /**
   * For each record: it is not above the compact revision, and a read at the hashed revision does not see
   * it. As in etcd, such records are hashed only if no key exists at the hashed revision.
   */
  readonly #isSpare = new BitColumn();
  #keepsAny = false;
  #crc = crc32c(encodeUtf8("key"));
  /** Collects records, because each call of the checksum costs as much as a short record. */
  #bytes = new Uint8Array(BUFFER_BYTES);
  #length = 0;

  constructor(store: Store, at: number, budget: Budget) {
    this.#store = store;
    this.#at = at;
    this.#compactRevision = store.compactRevision;
    this.#budget = budget;
  }

  /** Adds the records of a key to `found`. */
  collect(key: number): void {
    const { keys } = this.#store;
    const compactRevision = this.#compactRevision;
    const newest = keys.findRecord(key, this.#at);
    const isKept = newest >= 0 && keys.versionOf(key, newest) !== 0;
    if (isKept) this.#keepsAny = true;
    for (let record = keys.firstKept(key, compactRevision); record <= newest; record++) {
      const main = keys.mainOf(key, record);
      this.#budget.left -= 1;
      // Older etcd servers remove the tombstone at the compact revision and newer ones keep it. Neither hashes it.
      if (main === compactRevision && keys.versionOf(key, record) === 0) continue;
      if (main <= compactRevision && !(isKept && record === newest)) this.#isSpare.set(this.found.length, true);
      this.found.add(main, keys.subOf(key, record), keys.bytesOf(key, record));
    }
  }

  /** Hashes the records from `order[from]` on. Returns where the next slice begins. */
  addSlice(order: ArrayLike<number>, from: number): number {
    const { mains, subs } = this.found;
    let done = from;
    for (let bytes = 0; done < order.length && this.#budget.left > 0 && bytes < SLICE_BYTES; done++) {
      const at = order[done]!;
      if (this.#keepsAny && this.#isSpare.get(at)) continue;
      const kv = this.#store.records.peek(mains[at]!, subs[at]!);
      this.#add(mains[at]!, subs[at]!, kv);
      bytes += kv.value.length;
      this.#budget.left -= 1;
    }
    return done;
  }

  #add(main: number, sub: number, kv: KeyValue): void {
    const maxBytes = RECORD_KEY_BYTES + FIELDS_BYTES + kv.key.length + kv.value.length;
    if (this.#length + maxBytes > this.#bytes.length) {
      this.digest();
      if (maxBytes > this.#bytes.length) this.#bytes = new Uint8Array(2 * maxBytes);
    }
    const keyEnd = writeRecordKey(this.#bytes, this.#length, main, sub, kv.version === 0);
    this.#length = writeKeyValue(this.#bytes, keyEnd, kv);
  }

  /** The hash of all records so far. */
  digest(): number {
    this.#crc = crc32c(this.#bytes.subarray(0, this.#length), this.#crc);
    this.#length = 0;
    return this.#crc;
  }
}

/** Writes etcd's key of a stored record: main revision, `_`, sub revision, and for a tombstone `t`. Returns its end. */
export function writeRecordKey(to: Uint8Array, start: number, main: number, sub: number, isTombstone: boolean): number {
  writeCounter(to, start, main);
  to[start + 8] = 0x5f;
  writeCounter(to, start + 9, sub);
  if (!isTombstone) return start + RECORD_KEY_BYTES - 1;
  to[start + 17] = 0x74;
  return start + RECORD_KEY_BYTES;
}

/** Writes mvccpb.KeyValue as protobuf, and returns its end. A tombstone has only the field `key`. */
export function writeKeyValue(to: Uint8Array, start: number, kv: KeyValue): number {
  let at = writeBytes(to, start, 0x0a, kv.key);
  if (kv.version === 0) return at;
  at = writeField(to, at, 0x10, kv.createRevision);
  at = writeField(to, at, 0x18, kv.modRevision);
  at = writeField(to, at, 0x20, kv.version);
  at = writeBytes(to, at, 0x2a, kv.value);
  if (kv.lease === 0n) return at;
  to[at++] = 0x30;
  for (const byte of varintOf(kv.lease)) to[at++] = byte;
  return at;
}

function writeBytes(to: Uint8Array, start: number, tag: number, bytes: Uint8Array): number {
  const at = writeField(to, start, tag, bytes.length);
  to.set(bytes, at);
  return at + bytes.length;
}
