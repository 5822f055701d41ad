/** The mirror's writes to the destination: in batches, exactly once, and with the source's transactions whole. */
import { setTimeout as delay } from "node:timers/promises";
import { decodeUtf8, equalBytes, toByteString } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import { type LeaseId, NO_LEASE } from "../../base/ids.ts";
import type { Client } from "../../client/client.ts";
import { compare, type Op, op } from "../../client/txn.ts";
import { Session } from "../../concurrency/session.ts";
import type { KeyValue } from "../../protocol/key-value.ts";
import { endsWithLease } from "../../protocol/lock-keys.ts";
import type { Compare, TxnRequest } from "../../protocol/requests.ts";
import type { TxnResult } from "../../protocol/responses.ts";
import { isTtlOf } from "../../protocol/ttl-puts.ts";
import type { CallLimits } from "../connection.ts";
import { fail } from "../exit.ts";
import { type PairsOptions, readKeys } from "./diff.ts";
import type { Expiries } from "./expiries.ts";
import { BatchedJobs } from "./inboxes.ts";
import { isMarker, isMarkerKey, type MarkerKeys, markerKeysOf } from "./marker.ts";
import { RETRY_DELAY_MS, type RetryOptions, withRetry } from "./retry.ts";

/**
 * etcd allows 128 operations in a transaction, and as many conditions. The marker takes one operation and two
 * conditions, and `skipsLeased` needs one operation for its nesting.
 */
export const MAX_BATCH_CHANGES = 126;
export const MAX_BATCH_BYTES: number = 1 << 20;
/** If a mirror is killed, its marker key expires after this many seconds. */
const TTL = 10;
const ANOTHER_MIRROR = "another mirror is writing to --to, or did a few seconds ago";

export interface WriterOptions extends PairsOptions, RetryOptions {
  /**
   * A put does nothing if its key has a lease in the destination at that moment. Otherwise the writer changes only keys
   * whose lease is dedicated, as those of its copies are, and throws at any other lease: somebody may hold that key.
   */
  readonly skipsLeased: boolean;
  /** With `skipsLeased`: a put does nothing if its key exists at all. */
  readonly skipsExisting?: boolean;
  /** Called if the user may not write the marker outside the prefix, so that applications see this key among their own. */
  readonly onMarkerInside?: (key: Uint8Array) => void;
}

export interface Change {
  readonly key: Uint8Array;
  /** The key as the source has it. Undefined deletes the key. */
  readonly source: KeyValue | undefined;
  /** The TTL of a copy that is never extended. Without it, the writer asks the source, and records the copy. */
  readonly ttl?: number | undefined;
}

/** A change, and the operation that makes it. */
interface Write {
  readonly key: Uint8Array;
  /** Without a condition. */
  readonly op: Op;
  readonly hasTtl: boolean;
  /** The lease that the key is expected to have in the destination. The transaction has that as a condition. */
  readonly lease: LeaseId;
}

/**
 * Writes changes to the destination. Each transaction also does a compare-and-swap on the marker key. So a retried
 * transaction is applied only once, and a second mirror is fenced off.
 *
 * A mirror whose marker is inside the prefix cannot see a marker outside of it. So the mirror with the outside marker
 * yields: it writes only while the inside key does not exist, and starts over if that key has existed meanwhile.
 */
export class MirrorWriter implements AsyncDisposable {
  readonly #to: Client;
  readonly #expiries: Expiries;
  readonly #options: WriterOptions;
  readonly #session: Session;
  readonly #markerKeys: MarkerKeys;
  /** One of `#markerKeys`. */
  #markerKey: Uint8Array;
  /** The mod revision of the marker key. */
  #markerRevision = 0;
  readonly #closed = new AbortController();
  /** Set once a mirror with the inside marker may have written. */
  #isDisplaced = false;
  /** The source's transactions that are not written yet, and their size. */
  #batch = { transactions: [] as (readonly Change[])[], changes: 0, bytes: 0 };
  readonly #jobs = new BatchedJobs();
  /** With `skipsLeased`: how many puts have done nothing, because an application has written their key meanwhile. */
  overtaken = 0;
  /** With `skipsExisting`: the keys that were not written, because their value leaves no room for a condition. */
  readonly tooLarge: Uint8Array[] = [];

  private constructor(to: Client, expiries: Expiries, options: WriterOptions, session: Session) {
    this.#to = to;
    this.#expiries = expiries;
    this.#options = options;
    this.#session = session;
    this.#markerKeys = markerKeysOf(options.prefix);
    this.#markerKey = this.#markerKeys.outside;
  }

  static async open(to: Client, expiries: Expiries, options: WriterOptions): Promise<MirrorWriter> {
    // If the grant's response is lost, the lease expires by itself.
    const session = await withRetry(to, options, (call) => Session.open(to, { ttl: TTL, ...call }));
    const writer = new MirrorWriter(to, expiries, options, session);
    try {
      await writer.#putMarker();
      if (writer.#isMarkerOutside) void writer.#watchInsideMarker();
      return writer;
    } catch (error) {
      await writer[Symbol.asyncDispose]();
      throw error;
    }
  }

  async #putMarker(): Promise<void> {
    try {
      await this.#commit([]);
    } catch (error) {
      if (!StoreError.is(error, "PERMISSION_DENIED") || !this.#isMarkerOutside) throw error;
      this.#markerKey = this.#markerKeys.inside;
      await this.#commit([]);
      this.#options.onMarkerInside?.(this.#markerKey);
    }
  }

  /** The other mirror may come and go while this one is idle. A watch that fails may have missed it. */
  async #watchInsideMarker(): Promise<void> {
    try {
      const options = { startRevision: this.#markerRevision + 1, signal: this.#closed.signal };
      for await (const { events } of this.#to.watch(this.#markerKeys.inside, options)) if (events.length > 0) break;
    } catch {}
    this.#isDisplaced = true;
  }

  /** Throws `SESSION_LOST` if another mirror may have written. The mirror then waits for its turn, and compares all keys again. */
  requireAlone(): void {
    if (this.#isDisplaced) throw new StoreError("SESSION_LOST", { message: ANOTHER_MIRROR });
  }

  get #isMarkerOutside(): boolean {
    return !equalBytes(this.#markerKey, this.#markerKeys.inside);
  }

  /** The lease of the marker. */
  get lease(): LeaseId {
    return this.#session.lease;
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#closed.abort();
    return this.#session[Symbol.asyncDispose]();
  }

  /** Adds up to `MAX_BATCH_CHANGES` to the batch. They are written together, unless they exceed a limit of the destination. */
  async add(transaction: readonly Change[]): Promise<void> {
    const changes = transaction.filter(({ key }) => !isMarkerKey(key, this.#markerKeys));
    if (changes.length === 0) return;
    const bytes = changes.reduce((sum, { key, source }) => sum + key.length + (source?.value.length ?? 0), 0);
    const isFull =
      this.#batch.changes + changes.length > MAX_BATCH_CHANGES || this.#batch.bytes + bytes > MAX_BATCH_BYTES;
    if (isFull || this.#jobs.wouldReorder(changes)) await this.flush();
    this.#jobs.add(changes);
    this.#batch.transactions.push(changes);
    this.#batch.changes += changes.length;
    this.#batch.bytes += bytes;
  }

  /**
   * For a transaction with more changes than a batch, which the destination may allow. Returns false if it has rejected
   * the size. The caller then adds the changes one by one, and can extend copies in between.
   */
  async writeWhole(transaction: readonly Change[]): Promise<boolean> {
    await this.flush();
    try {
      await this.add(transaction);
      await this.flush();
      return true;
    } catch (error) {
      if (isTooLarge(error)) return false;
      throw error;
    }
  }

  /**
   * Writes transactions that have their own conditions, each of which puts its `key`. Returns whether each has succeeded,
   * or undefined if the destination has rejected the size of several.
   */
  async writeEach(txns: readonly Pick<Write, "key" | "op">[]): Promise<readonly boolean[] | undefined> {
    let results: TxnResult["results"] | undefined;
    try {
      results = await this.#commit(txns.map((txn) => ({ ...txn, hasTtl: false, lease: NO_LEASE })));
    } catch (error) {
      if (isTooLarge(error) && txns.length > 1) return undefined;
      throw error;
    }
    if (results !== undefined) return results.map((result) => (result as TxnResult).succeeded);
    const [keys, revision] = [txns.map(({ key }) => key), this.#markerRevision];
    const found = await withRetry(this.#to, this.#options, (call) => readKeys(this.#to, keys, call, revision));
    return found.map((kv) => kv?.modRevision === revision);
  }

  /** Writes the batch. */
  async flush(): Promise<void> {
    const { transactions } = this.#batch;
    if (transactions.length === 0) return;
    this.#batch = { transactions: [], changes: 0, bytes: 0 };
    this.#jobs.clear();
    const changes = transactions.flat();
    const sources = changes.flatMap(({ source, ttl }) => (source === undefined || ttl !== undefined ? [] : source));
    const expiries = await this.#expiries.of(sources, this.#options);
    const writeOf = ({ key, source, ttl }: Change): Write => {
      if (source === undefined) return { key, op: op.delete(key), hasTtl: false, lease: NO_LEASE };
      const put = op.put(key, source.value, { ttl: ttl ?? expiries.get(source)?.ttl });
      return { key, op: put, hasTtl: source.lease !== NO_LEASE, lease: NO_LEASE };
    };
    await this.#write(transactions.map((each) => each.map(writeOf)));
    for (const { key, source } of changes) {
      const expiry = source && expiries.get(source);
      if (source === undefined || expiry === undefined) this.#expiries.forget(key);
      else this.#expiries.record(source, expiry);
    }
  }

  /** If the destination rejects the size, splits between transactions first, and within one only as the last resort. */
  async #write(transactions: readonly (readonly Write[])[]): Promise<void> {
    // Only the latest change of each key is written.
    const writes = [...new Map(transactions.flat().map((write) => [toByteString(write.key), write])).values()];
    try {
      return void (await this.#commit(writes));
    } catch (error) {
      if (!isTooLarge(error)) throw error;
    }
    if (transactions.length > 1) {
      for (const half of halvesOf(transactions)) await this.#write(half);
      return;
    }
    try {
      return await this.#commitWithoutMarker(writes);
    } catch (error) {
      if (!isTooLarge(error) || writes.length === 1 || writes.length > MAX_BATCH_CHANGES) throw error;
    }
    for (const half of halvesOf(transactions[0]!)) await this.#write([half]);
  }

  /**
   * For operations that fit into a request of their own, but not beside the put of the marker key. The transactions before
   * and after them prove that no other mirror has written meanwhile.
   */
  async #commitWithoutMarker(writes: readonly Write[]): Promise<void> {
    await this.#commit([]);
    await withRetry(this.#to, this.#options, async (call) => {
      let guarded = writes;
      while (!(await this.#sendAlone(guarded, call))) {
        await this.#commit([]);
        guarded = await this.#withLeases(guarded, call);
      }
    });
    await this.#commit([]);
  }

  /** Sends the writes with as many of their conditions as fit. Returns false if one of these has failed. */
  async #sendAlone(writes: readonly Write[], call: CallLimits): Promise<boolean> {
    const guards = this.#guardsOf(writes);
    const ops = writes.map((write) => this.#opOf(write));
    try {
      return (await this.#send([...this.#markerConditions(), ...guards], ops, call)).succeeded;
    } catch (error) {
      // The conditions of a full transaction leave no room for those of the marker.
      const isFull = guards.length > 0 && StoreError.is(error, "TOO_MANY_OPS");
      if (isFull) return (await this.#send(guards, ops, call)).succeeded;
      if (!isTooLarge(error) || writes.length > 1) throw error;
    }
    // The largest values do not even fit into a transaction. So only a read can protect their keys.
    if (this.#options.skipsLeased) await this.#putLargest(writes[0]!, call);
    else for (const { op } of await this.#withLeases(writes, call)) await this.#sendPlain(op, call);
    return true;
  }

  /** With `skipsLeased`: writes a value that does not fit into a transaction, and so cannot have a condition. */
  async #putLargest({ key, op, hasTtl }: Write, call: CallLimits): Promise<void> {
    // An application could create the key between a read and the put.
    if (this.#options.skipsExisting === true) return void this.tooLarge.push(key);
    const [found] = await readKeys(this.#to, [key], call);
    if (found !== undefined && (hasTtl || found.lease !== NO_LEASE)) this.overtaken += 1;
    else await this.#sendPlain(op, call);
  }

  async #sendPlain({ request }: Op, call: CallLimits): Promise<void> {
    this.#session.assertHeld();
    await this.#to.request(request, call);
  }

  /** With `skipsLeased`, each put has a condition of its own, so that a key that is skipped does not fail the batch. */
  #opOf({ key, op: plain, hasTtl }: Write): Op {
    const { skipsLeased, skipsExisting } = this.#options;
    if (!skipsLeased || plain.request.kind === "txn") return plain;
    // With a TTL, an existing key would expire.
    const mustBeNew = skipsExisting === true || hasTtl;
    return op.txn([mustBeNew ? compare.modRevision(key, "=", 0) : compare.lease(key, "=", NO_LEASE)], [plain]);
  }

  /** These hold while no other mirror of the prefix writes. */
  #markerConditions(): readonly Compare[] {
    const isUnchanged = compare.modRevision(this.#markerKey, "=", this.#markerRevision);
    return this.#isMarkerOutside ? [isUnchanged, compare.modRevision(this.#markerKeys.inside, "=", 0)] : [isUnchanged];
  }

  #guardsOf(writes: readonly Write[]): readonly Compare[] {
    return this.#options.skipsLeased ? [] : writes.map(({ key, lease }) => compare.lease(key, "=", lease));
  }

  /** Reads which leases the keys have in the destination. Leaves out markers and the keys of queues, and throws if another key is held. */
  async #withLeases(writes: readonly Write[], call: CallLimits): Promise<readonly Write[]> {
    if (this.#options.skipsLeased || writes.length === 0) return writes;
    const keys = writes.map(({ key }) => key);
    const found = await readKeys(this.#to, keys, call);
    return writes.flatMap((write, at) => {
      const { key } = write;
      if (isMarker(found[at])) return [];
      const lease = found[at]?.lease ?? NO_LEASE;
      if (lease === NO_LEASE || isTtlOf(key, lease)) return { ...write, lease };
      return endsWithLease({ key, lease }) ? [] : failAtHeldKey(key);
    });
  }

  async #send(conditions: readonly Compare[], ops: readonly Op[], call: CallLimits): Promise<TxnResult> {
    this.#session.assertHeld();
    // The delete of a prefix may have more changes than a function can have arguments.
    const { result } = await this.#to.request(op.txn(conditions, ops).request as TxnRequest, call);
    this.overtaken += result.results.filter((each) => each.kind === "txn" && !each.succeeded).length;
    return result;
  }

  /** Returns the results of the writes, or undefined if their response was lost. */
  async #commit(writes: readonly Write[]): Promise<TxnResult["results"] | undefined> {
    const { onRetry } = this.#options;
    const putMarker = op.put(this.#markerKey, "", { lease: this.#session.lease });
    return await withRetry(this.#to, this.#options, async (call) => {
      // The key of such a put often has a lease already. And on etcd, a failed attempt would grant leases in vain.
      let guarded = writes.some(({ hasTtl }) => hasTtl) ? await this.#withLeases(writes, call) : writes;
      for (;;) {
        const conditions = [...this.#markerConditions(), ...this.#guardsOf(guarded)];
        const written = await this.#send(conditions, [putMarker, ...guarded.map((write) => this.#opOf(write))], call);
        // An earlier attempt may have been applied, and only its response was lost.
        const marker = written.succeeded ? written.revision : await this.#ownMarkerRevision(call);
        if (marker === undefined) {
          onRetry(ANOTHER_MIRROR);
          await delay(RETRY_DELAY_MS, undefined, call);
        } else if (marker === this.#markerRevision) {
          // Nothing was written, so another mirror has started, or a key has another lease than expected.
          await this.#yieldToInsideMarker(call);
          guarded = await this.#withLeases(guarded, call);
        } else {
          this.#markerRevision = marker;
          return written.succeeded ? written.results.slice(1) : undefined;
        }
      }
    });
  }

  /** Throws `SESSION_LOST` if there is one. The mirror then waits for its turn, and compares all keys again. */
  async #yieldToInsideMarker(call: CallLimits): Promise<void> {
    if (!this.#isMarkerOutside) return;
    const { count } = await this.#to.get(this.#markerKeys.inside, call);
    if (count > 0) throw new StoreError("SESSION_LOST", { message: ANOTHER_MIRROR });
  }

  /**
   * The revision at which this mirror wrote the marker key, or `undefined` if it has not written it yet. Throws
   * `SESSION_LOST` if the key has expired, or now belongs to another mirror.
   */
  async #ownMarkerRevision(call: CallLimits): Promise<number | undefined> {
    const [marker] = (await this.#to.get(this.#markerKey, call)).kvs;
    if (marker?.lease === this.#session.lease) return marker.modRevision;
    if (this.#markerRevision > 0) throw new StoreError("SESSION_LOST");
    return undefined;
  }
}

function failAtHeldKey(key: Uint8Array): never {
  const held = `the key ${JSON.stringify(decodeUtf8(key))} has a lease in --to, so an application may hold it as a lock`;
  const advice = "Stop that application, wait until the key is gone, and run the mirror again with --replace";
  return fail("error", `${held}. The mirror has not changed it, and stops. ${advice}`);
}

function isTooLarge(error: unknown): boolean {
  return StoreError.is(error, "REQUEST_TOO_LARGE") || StoreError.is(error, "TOO_MANY_OPS");
}

function halvesOf<T>(items: readonly T[]): readonly (readonly T[])[] {
  const half = items.length >>> 1;
  return [items.slice(0, half), items.slice(half)];
}
