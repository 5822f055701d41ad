/** The state machine's part of a checkpoint: the key index, and the leases of its keys (raft-host/state/checkpoint.ts). */
import { ByteReader, type ByteWriter, encode } from "../base/binary.ts";
import { type LeaseId, NO_LEASE } from "../base/ids.ts";
import { type KeyIndex, NO_KEY } from "../kv/key-index.ts";
import type { Store } from "../kv/store.ts";
import type { Budget, Slices } from "../kv/time-slicing.ts";
import type { LessorLoader } from "../lease/lessor.ts";
import { decodeHead, type StateMachineMeta } from "./records.ts";
import { HEADROOM } from "./state-store.ts";

export interface IndexPart {
  readonly kind: "keys" | "leases";
  /** Valid until the next part. */
  readonly bytes: Uint8Array;
}

/** The number that a key gets when the index checkpoint is loaded, and its lease. */
type Attachment = readonly [key: number, lease: LeaseId];

/** Copies the key index as of revision `upTo`, in parts, and returns the number of records. `undefined` is a place to pause. */
export function* saveIndex(store: Store, upTo: number): Generator<IndexPart | undefined, number> {
  const attachments: Attachment[] = [];
  let keys = 0;
  let records = 0;
  const copied = (key: number, count: number): void => {
    keys += 1;
    records += count;
    const lease = store.leaseOf(key, count - 1);
    if (lease !== NO_LEASE) attachments.push([keys, lease]);
  };
  for (const slab of store.keys.save(upTo, copied)) {
    yield slab && { kind: "keys", bytes: new Uint8Array(slab.buffer, slab.byteOffset, slab.byteLength) };
    if (slab === undefined || attachments.length === 0) continue;
    yield { kind: "leases", bytes: encode(writeAttachments, attachments.splice(0)) };
  }
  return records;
}

function writeAttachments(writer: ByteWriter, attachments: readonly Attachment[]): void {
  writer.u32(attachments.length);
  for (const [key, lease] of attachments) {
    writer.u32(key);
    writer.i64(lease);
  }
}

export function loadLeases(bytes: Uint8Array, loader: LessorLoader): void {
  const reader = new ByteReader(bytes);
  for (let left = reader.u32(); left > 0; left--) loader.key(reader.u32(), reader.lease());
  reader.end();
}

/**
 * The highest sub revision of each revision after the last compaction, the newest first. A watch reads the records of a
 * revision until it finds none. So before the scrub has verified the state, it would not notice that the last one is
 * lost. No key may have been removed from `keys` yet.
 */
export function* lastSubsOf(keys: KeyIndex, meta: StateMachineMeta, budget: Budget): Slices<Uint32Array> {
  const subs = new Uint32Array(meta.revision - meta.compactRevision);
  for (let key = 1; key <= keys.size;) {
    for (; key <= keys.size && budget.left > 0; key++) budget.left -= addSubs(keys, key, meta.revision, subs);
    if (key <= keys.size) yield;
  }
  return subs;
}

/** Returns the number of the key's records. */
function addSubs(keys: KeyIndex, key: number, newest: number, subs: Uint32Array): number {
  const count = keys.countOf(key);
  for (let record = 0; record < count; record++) {
    const sub = keys.subOf(key, record);
    if (sub === 0) continue;
    const age = newest - keys.mainOf(key, record);
    if (age < subs.length && sub > subs[age]!) subs[age] = sub;
  }
  return count;
}

/** Compares the stored record of a revision with what the key index and the lessor have of it. */
export function compareWithIndex(
  store: Store,
  recordKey: Uint8Array,
  value: Uint8Array,
): "equal" | "different" | "missing" {
  const { key: name, main, sub, create, version, lease } = decodeHead(recordKey, value);
  const { keys } = store;
  const key = keys.find(name);
  if (key === NO_KEY) return "missing";
  // A transaction may write a key more than once.
  let record = keys.findRecord(key, main);
  while (record >= 0 && keys.mainOf(key, record) === main && keys.subOf(key, record) > sub) record -= 1;
  if (record < 0 || keys.mainOf(key, record) !== main || keys.subOf(key, record) !== sub) return "missing";
  const isEqual =
    keys.createOf(key, record) === create &&
    keys.versionOf(key, record) === version &&
    keys.bytesOf(key, record) === HEADROOM + value.length &&
    keys.isLeased(key, record) === (lease !== NO_LEASE) &&
    (record < keys.countOf(key) - 1 || store.records.currentLease(key) === lease);
  return isEqual ? "equal" : "different";
}
