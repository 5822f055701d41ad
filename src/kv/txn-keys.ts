/**
 * The key limit of transactions: bounds the keys that a transaction in the log visits
 * (docs/internals/design/storage.md#transaction-limit). Every member must reach the same decision, even when a later
 * release replays the log. So the counting rule is frozen, and it depends only on replicated data:
 *
 * - All compares of each transaction that is reached count, and the operations of the branches that are taken.
 * - Each of them counts the keys in its range that are live before the transaction. A range with a revision
 *   counts the keys that are live at that revision. A limit, a filter or a compare that fails early makes no
 *   difference.
 * - If it may read more bytes than it returns (`readsContent`), a key counts once more for each full 1,024
 *   bytes of its name and value.
 */
import { toByteString } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import { isOneKey, type Span, spanOf } from "../protocol/range.ts";
import type { Compare, RequestOp, TxnRequest } from "../protocol/requests.ts";
import { endOf, type KeyWalker, type Store } from "./store.ts";
import type { Budget, Slices } from "./time-slicing.ts";

/** This many bytes count as one more key. Part of the counting rule: never change it. */
const BYTES_PER_KEY = 1_024;

/** A compare, or an operation that is not a nested transaction. */
type KeyAccess = Compare | Exclude<RequestOp, TxnRequest>;

/** Part of the counting rule: never change it. Other operations read only what fits into the size limit of a result. */
function readsContent(access: KeyAccess): boolean {
  if ("target" in access) return access.target === "value";
  if (access.kind === "put") return access.ignoreValue === true;
  return access.kind === "range" && (access.sortTarget === "value" || access.keysOnly === true);
}

const rangeEndOf = (access: KeyAccess): Uint8Array | undefined => ("rangeEnd" in access ? access.rangeEnd : undefined);

/** The B+ tree counts the current keys of a range in O(log n). Each waiter of a lock counts its queue like this. */
export function isPlainCount(access: KeyAccess): boolean {
  if (!("kind" in access) || access.kind !== "range" || access.countOnly !== true) return false;
  return !isOneKey(access) && !readsContent(access) && (access.revision ?? 0) <= 0;
}

/** The compares and operations of both branches, at all depths. */
export function accessesOf(txn: TxnRequest, into: KeyAccess[] = []): KeyAccess[] {
  for (const compare of txn.compare) into.push(compare);
  for (const ops of [txn.success, txn.failure]) {
    for (const op of ops) {
      if (op.kind === "txn") accessesOf(op, into);
      else into.push(op);
    }
  }
  return into;
}

/** False if the transaction stays within `maxKeys` in every state. Its log entry then needs no limit. */
export function mayExceed(txn: TxnRequest, maxKeys: number): boolean {
  const accesses = accessesOf(txn);
  return (
    accesses.length > maxKeys || accesses.some((one) => !isOneKey({ rangeEnd: rangeEndOf(one) }) || readsContent(one))
  );
}

/** Counts the keys of one transaction. Use it only inside that transaction's open write. */
export class TxnKeys {
  readonly #store: Store;
  readonly #txn: TxnRequest;
  readonly #limit: number;
  readonly #byRevision = new Map<number, LiveKeys>();
  #segments: Segments | undefined;
  #counted = 0;

  constructor(store: Store, txn: TxnRequest, limit: number) {
    this.#store = store;
    this.#txn = txn;
    this.#limit = limit;
  }

  /** Throws `TOO_MANY_KEYS`. A range's revision must be readable. */
  *count(access: KeyAccess, budget: Budget): Slices<void> {
    const { keys, records } = this.#store;
    const at = this.#revisionOf(access);
    const isRead = readsContent(access);
    const span = spanOf(access.key, rangeEndOf(access));
    if (isPlainCount(access)) {
      // The same number as below, without visiting the keys.
      this.#counted += yield* keys.countLive(access.key, endOf(span), at, budget);
      if (this.#counted > this.#limit) throw tooManyKeys(this.#limit);
      if (budget.left <= 0) yield;
      return;
    }
    yield* this.walkerFor(access).walk(span, budget, (key) => {
      const record = keys.findLive(key, at);
      if (record < 0) return;
      const bytes = isRead ? records.contentBytes(keys.bytesOf(key, record), keys.isLeased(key, record)) : 0;
      this.#counted += 1 + Math.floor(bytes / BYTES_PER_KEY);
      if (this.#counted > this.#limit) throw tooManyKeys(this.#limit);
    });
    if (budget.left <= 0) yield;
  }

  /** Finds the keys of a compare or an operation. */
  walkerFor(access: KeyAccess): KeyWalker {
    if (isOneKey({ rangeEnd: rangeEndOf(access) }) || isPlainCount(access)) return this.#store;
    const at = this.#revisionOf(access);
    let live = this.#byRevision.get(at);
    if (live === undefined) {
      this.#segments ??= segmentsOf(this.#txn);
      live = new LiveKeys(this.#store, this.#segments, at);
      this.#byRevision.set(at, live);
    }
    return live;
  }

  #revisionOf(access: KeyAccess): number {
    const wanted = "revision" in access ? (access.revision ?? 0) : 0;
    return wanted > 0 ? wanted : this.#store.revision;
  }
}

/**
 * Reports only the limit: client sessions store this error, and a later release may stop counting at another number.
 */
function tooManyKeys(limit: number): StoreError {
  const explanation = `at most ${limit} are allowed (maxTxnKeys)`;
  return new StoreError("TOO_MANY_KEYS", { explanation, details: { limit } });
}

/** The key space, split into segments at both ends of each range of a transaction, and around each key that it puts. */
interface Segments {
  /** Ascending. Segment `i` has the keys from `bounds[i]` up to `bounds[i + 1]`. */
  readonly bounds: readonly string[];
  readonly puts: ReadonlySet<string>;
}

function segmentsOf(txn: TxnRequest): Segments {
  const bounds = new Set<string>();
  const puts = new Set<string>();
  for (const access of accessesOf(txn)) {
    if ("kind" in access && access.kind === "put") {
      const key = toByteString(access.key);
      puts.add(key);
      bounds.add(key).add(`${key}\0`);
    } else if (!isOneKey(access)) {
      const { low, high } = spanOf(access.key, access.rangeEnd);
      bounds.add(low).add(high);
    }
  }
  return { bounds: [...bounds].sort(), puts };
}

/**
 * The index keeps deleted keys until a compaction. They cannot count, because each member removes them at a different
 * time. But a thousand ranges must not each scan past a million of them. So the first scan of a segment caches the keys
 * that are live at one revision, and later scans visit only these. A live key keeps its number between slices.
 */
class LiveKeys implements KeyWalker {
  readonly #store: Store;
  readonly #segments: Segments;
  readonly #at: number;
  /** The cached live keys of each segment, ascending. */
  readonly #known = new Map<number, readonly number[]>();

  constructor(store: Store, segments: Segments, at: number) {
    this.#store = store;
    this.#segments = segments;
    this.#at = at;
  }

  *walk({ low, high }: Span, budget: Budget, visit: (key: number) => unknown): Slices<void> {
    const { bounds, puts } = this.#segments;
    for (let i = bounds.indexOf(low); bounds[i]! < high; i++) {
      const known = this.#known.get(i);
      for (const key of known ?? []) {
        if (visit(key) === false) return;
        if (--budget.left <= 0) yield;
      }
      if (known === undefined) {
        const live: number[] = [];
        let isStopped = false;
        yield* this.#store.walk({ single: false, low: bounds[i]!, high: bounds[i + 1]! }, budget, (key) => {
          if (this.#store.keys.findLive(key, this.#at) >= 0) live.push(key);
          isStopped = visit(key) === false;
          return !isStopped;
        });
        if (isStopped) return;
        // A key that the transaction puts may become live later. It has a segment of its own.
        if (!puts.has(bounds[i]!)) this.#known.set(i, live);
      }
      if (--budget.left <= 0) yield;
    }
  }
}
