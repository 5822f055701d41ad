/** HashKV: etcd's hash over the records of the store, used to compare members (etcd-semantics 3.5). */
import { encodeUtf8, writeCounter } from "../base/bytes.ts";
import { crc32c } from "../base/crc32c.ts";
import { StoreError } from "../base/errors.ts";
import { revision } from "../base/ids.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import { TOP } from "../protocol/range.ts";
import type { HashKvResult } from "../protocol/responses.ts";
import type { Store } from "./store.ts";
import { type Budget, type Slices, sortInSlices } from "./time-slicing.ts";

interface HashedRecord {
  readonly main: number;
  readonly sub: number;
  /**
   * The record is not above the compact revision, and a read at the hashed revision does not see it. As in etcd, such
   * records are hashed only if no key exists at the hashed revision.
   */
  readonly spare: boolean;
}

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
  const { compactRevision, revision: current, keys } = store;
  const found: HashedRecord[] = [];
  let keepsAny = false;
  yield* store.walk({ single: false, low: "", high: TOP }, budget, (key) => {
    const newest = keys.findRecord(key, at);
    const isKept = newest >= 0 && keys.versionOf(key, newest) !== 0;
    if (isKept) keepsAny = true;
    for (let record = keys.firstKept(key, compactRevision); record <= newest; record++) {
      const main = keys.mainOf(key, record);
      budget.left -= 1;
      // Older etcd servers remove the tombstone at the compact revision and newer ones keep it. Neither hashes it.
      if (main === compactRevision && keys.versionOf(key, record) === 0) continue;
      const spare = main <= compactRevision && !(isKept && record === newest);
      found.push({ main, sub: keys.subOf(key, record), spare });
    }
  });
  const records = yield* sortInSlices(found, (a, b) => a.main - b.main || a.sub - b.sub, budget);
  let hash = crc32c(encodeUtf8("key"));
  // One buffer, reused for all records.
  const tombstoneKey = recordKey(0, 0, true);
  const putKey = tombstoneKey.subarray(0, 17);
  cursor.next = records[0];
  if (cursor.next !== undefined) yield;
  for (let i = 0; i < records.length; i++) {
    const { main, sub, spare } = records[i]!;
    if (spare && keepsAny) continue;
    const kv = store.records.read(main, sub);
    writeCounter(tombstoneKey, 0, main);
    writeCounter(tombstoneKey, 9, sub);
    hash = crc32c(kv.version === 0 ? tombstoneKey : putKey, hash);
    // Concatenating the parts first would cost more than the hash.
    for (const part of partsOf(kv)) hash = crc32c(part, hash);
    budget.left -= 1;
    if (budget.left <= 0) {
      cursor.next = records[i + 1];
      yield;
    }
  }
  return { kind: "hashKv", revision: current, hash, compactRevision, hashRevision: revision(at) };
}

/** etcd's key of a stored record: main revision, `_`, sub revision, and for a tombstone `t`. */
export function recordKey(main: number, sub: number, isTombstone: boolean): Uint8Array {
  const bytes = new Uint8Array(isTombstone ? 18 : 17);
  writeCounter(bytes, 0, main);
  bytes[8] = 0x5f;
  writeCounter(bytes, 9, sub);
  if (isTombstone) bytes[17] = 0x74;
  return bytes;
}

/** The parts of mvccpb.KeyValue as protobuf. A tombstone has only the field `key`. */
export function partsOf(kv: KeyValue): Uint8Array[] {
  const head: number[] = [];
  if (kv.key.length > 0) varint(head, 0x0a, kv.key.length);
  if (kv.version === 0) return [Uint8Array.from(head), kv.key];
  const tail: number[] = [];
  if (kv.createRevision !== 0) varint(tail, 0x10, kv.createRevision);
  if (kv.modRevision !== 0) varint(tail, 0x18, kv.modRevision);
  varint(tail, 0x20, kv.version);
  if (kv.value.length > 0) varint(tail, 0x2a, kv.value.length);
  const parts = [Uint8Array.from(head), kv.key, Uint8Array.from(tail), kv.value];
  if (kv.lease !== 0n) {
    const lease = [0x30];
    // A negative int64 takes ten bytes.
    for (let rest = BigInt.asUintN(64, kv.lease); ; rest >>= 7n) {
      if (rest < 0x80n) {
        lease.push(Number(rest));
        break;
      }
      lease.push(Number(rest & 0x7fn) | 0x80);
    }
    parts.push(Uint8Array.from(lease));
  }
  return parts;
}

function varint(out: number[], tag: number, value: number): void {
  out.push(tag);
  let rest = value;
  while (rest >= 0x80) {
    out.push((rest % 0x80) | 0x80);
    rest = Math.floor(rest / 0x80);
  }
  out.push(rest);
}
