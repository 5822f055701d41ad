/**
 * Compares the keys of two clusters while clients may write to them. Keys that differ are read again a little later,
 * because a mirror always lags slightly.
 */
import { setTimeout as delay } from "node:timers/promises";
import { compareBytes, equalBytes } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import type { Client } from "../../client/client.ts";
import { type GetOpResult, rangeRequest } from "../../client/kv.ts";
import { op } from "../../client/txn.ts";
import { isRetryable } from "../../concurrency/call-context.ts";
import type { KeyValue } from "../../protocol/key-value.ts";
import { endsWithLease } from "../../protocol/lock-keys.ts";
import type { RangeResult, Response } from "../../protocol/responses.ts";
import { pagesOf } from "../../transport/pagination.ts";
import type { CallLimits } from "../connection.ts";
import { textOf } from "../exit.ts";
import { isMarker, isMarkerKey, type MarkerKeys, markerKeysOf } from "./marker.ts";
import type { RetryOptions } from "./retry.ts";

/**
 * How the second cluster differs from the first. "missing": it does not have the key. "extra": only it has the key.
 * "lease": the key is attached to a lease in only one cluster. A mirror leaves out the keys of locks and elections, so
 * such a key is "lease" too, and not "missing" or "extra".
 */
type Difference = "missing" | "extra" | "value" | "lease";

interface KeyDifference {
  readonly key: Uint8Array;
  readonly difference: Difference;
}

interface KeyCounts {
  readonly keys: number;
  /** Keys that are attached to a lease. */
  readonly leased: number;
}

export interface Comparison {
  readonly from: KeyCounts;
  readonly to: KeyCounts;
  readonly counts: Readonly<Record<Difference, number>>;
  /** The first keys that differ, at most `MAX_LISTED`. */
  readonly found: readonly KeyDifference[];
}

export interface PairsOptions {
  /** Compare only keys with this prefix. */
  readonly prefix: Uint8Array;
  readonly call: CallLimits;
  readonly onProgress: (compared: number, estimatedTotal: number) => void;
}

export interface ComparisonOptions extends PairsOptions {
  /** How long a difference may last before it counts. */
  readonly settleMs: number;
}

/** With this many differences, the clusters are clearly not copies of each other, so no key is rechecked. */
export const MAX_LISTED = 10_000;
const POLL_MS = 200;
const RETRY_TIMEOUT_MS = 60_000;
/** How many keys are rechecked in one request. */
const RECHECK_BATCH = 32;

/**
 * A cursor over the keys of one cluster, without the markers of mirrors. It prefetches the next page while the caller
 * consumes the current one.
 */
class KeyCursor {
  readonly #pages: AsyncGenerator<Response<RangeResult>, void, undefined>;
  #nextPage: Promise<IteratorResult<Response<RangeResult>, void>>;
  #page: readonly KeyValue[] = [];
  #at = 0;
  readonly #markerKeys: MarkerKeys;
  keys = 0;
  leased = 0;

  constructor(client: Client, { prefix, call, onRetry }: PairsOptions & Partial<RetryOptions>) {
    this.#markerKeys = markerKeysOf(prefix);
    // Read each page at the latest revision, because the first page's revision may be compacted during a long
    // comparison.
    this.#pages = pagesOf(rangeRequest(prefix, { prefix: true }), (page) =>
      withRetry(client, call, () => client.request({ ...page, revision: undefined }, call), onRetry),
    );
    this.#nextPage = this.#read();
  }

  /** Returns the next key-value without advancing. `take` advances. */
  async peek(): Promise<KeyValue | undefined> {
    while (this.#at === this.#page.length) {
      const { value } = await this.#nextPage;
      if (value === undefined) return undefined;
      this.#page = value.result.kvs.filter((kv) => !isMarker(kv) && !isMarkerKey(kv.key, this.#markerKeys));
      this.#at = 0;
      this.#nextPage = this.#read();
    }
    return this.#page[this.#at];
  }

  take(): void {
    const kv = this.#page[this.#at++]!;
    this.keys += 1;
    if (kv.lease !== 0n) this.leased += 1;
  }

  #read(): Promise<IteratorResult<Response<RangeResult>, void>> {
    const nextPage = this.#pages.next();
    nextPage.catch(() => {}); // `peek` reports the error.
    return nextPage;
  }
}

/** Whether the prefix has any key other than a marker. */
export async function hasData(client: Client, options: PairsOptions): Promise<boolean> {
  return (await new KeyCursor(client, options).peek()) !== undefined;
}

/** The keys of the prefix, each page at the latest revision. */
export async function* keysOf(client: Client, options: PairsOptions & RetryOptions): AsyncGenerator<KeyValue> {
  const cursor = new KeyCursor(client, options);
  for (let kv = await cursor.peek(); kv !== undefined; kv = await cursor.peek()) {
    cursor.take();
    yield kv;
  }
}

function differenceOf(from: KeyValue | undefined, to: KeyValue | undefined): Difference | undefined {
  if (from === undefined) return to && (endsWithLease(to) ? "lease" : "extra");
  if (to === undefined) return endsWithLease(from) ? "lease" : "missing";
  if (!equalBytes(from.value, to.value)) return "value";
  return (from.lease === 0n) === (to.lease === 0n) ? undefined : "lease";
}

/** A key that at least one of the clusters has. */
export interface Pair {
  readonly key: Uint8Array;
  readonly from: KeyValue | undefined;
  readonly to: KeyValue | undefined;
}

/** A merge join of the keys of both clusters, in key order. */
export class Pairs {
  readonly #options: PairsOptions;
  readonly #from: Client;
  readonly #to: Client;
  readonly from: KeyCursor;
  readonly to: KeyCursor;

  constructor(from: Client, to: Client, options: PairsOptions & Partial<RetryOptions>) {
    this.#options = options;
    this.#from = from;
    this.#to = to;
    this.from = new KeyCursor(from, options);
    this.to = new KeyCursor(to, options);
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Pair> {
    const { prefix, call, onProgress } = this.#options;
    const counts = [this.#from, this.#to].map((client) =>
      client.get(prefix, { ...call, prefix: true, countOnly: true }),
    );
    const estimatedTotal = (await Promise.all(counts))[0]!.count;
    for (;;) {
      const [mine, theirs] = [await this.from.peek(), await this.to.peek()];
      if (mine === undefined && theirs === undefined) return;
      const order = mine === undefined ? 1 : theirs === undefined ? -1 : compareBytes(mine.key, theirs.key);
      if (order <= 0) this.from.take();
      if (order >= 0) this.to.take();
      onProgress(this.from.keys, Math.max(estimatedTotal, this.from.keys));
      const { key } = (order <= 0 ? mine : theirs)!;
      yield { key, from: order <= 0 ? mine : undefined, to: order >= 0 ? theirs : undefined };
    }
  }
}

export async function compareClusters(from: Client, to: Client, options: ComparisonOptions): Promise<Comparison> {
  const { call, settleMs } = options;
  const pairs = new Pairs(from, to, options);
  const counts = { missing: 0, extra: 0, value: 0, lease: 0 };
  let found: KeyDifference[] = [];
  for await (const pair of pairs) {
    const difference = differenceOf(pair.from, pair.to);
    if (difference === undefined) continue;
    if (found.length < MAX_LISTED) found.push({ key: pair.key, difference });
    else counts[difference] += 1;
  }
  const until = performance.now() + settleMs;
  while (found.length > 0 && found.length < MAX_LISTED && performance.now() < until) {
    await delay(POLL_MS, undefined, { signal: call.signal }).catch(() => {});
    found = await stillDifferent(from, to, found, call);
  }
  for (const { difference } of found) counts[difference] += 1;
  return {
    from: { keys: pairs.from.keys, leased: pairs.from.leased },
    to: { keys: pairs.to.keys, leased: pairs.to.leased },
    counts,
    found,
  };
}

async function stillDifferent(
  from: Client,
  to: Client,
  found: readonly KeyDifference[],
  call: CallLimits,
): Promise<KeyDifference[]> {
  const left: KeyDifference[] = [];
  for (let i = 0; i < found.length; i += RECHECK_BATCH) {
    const keys = found.slice(i, i + RECHECK_BATCH).map(({ key }) => key);
    // A write between the two reads looks like a difference. The caller rechecks such keys.
    const theirs = await readKeys(to, keys, call);
    const mine = await readKeys(from, keys, call);
    keys.forEach((key, at) => {
      const difference = differenceOf(mine[at], theirs[at]);
      if (difference !== undefined) left.push({ key, difference });
    });
  }
  return left;
}

/** The key-value of each key, if it exists. */
export async function readKeys(
  client: Client,
  keys: readonly Uint8Array[],
  call: CallLimits,
  revision?: number,
): Promise<readonly (KeyValue | undefined)[]> {
  const gets = keys.map((key) => op.get(key, { revision }));
  try {
    const { results } = await withRetry(client, call, () =>
      client
        .txn(call)
        .then(...gets)
        .commit(),
    );
    return (results as readonly GetOpResult[]).map(({ kvs }) => kvs[0]);
  } catch (error) {
    const isTooLarge = StoreError.is(error, "RESPONSE_TOO_LARGE") || StoreError.is(error, "TOO_MANY_OPS");
    if (keys.length === 1 || !isTooLarge) throw error;
    const half = keys.length >>> 1;
    return [
      ...(await readKeys(client, keys.slice(0, half), call, revision)),
      ...(await readKeys(client, keys.slice(half), call, revision)),
    ];
  }
}

/** Retries a read, so that a transient error does not abort a long comparison. */
async function withRetry<T>(
  client: Client,
  { signal }: CallLimits,
  read: () => Promise<T>,
  onRetry?: RetryOptions["onRetry"],
): Promise<T> {
  const until = performance.now() + RETRY_TIMEOUT_MS;
  for (;;) {
    try {
      return await read();
    } catch (error) {
      if (signal.aborted || !isRetryable(error, client) || performance.now() > until) throw error;
      onRetry?.(textOf(error));
      await delay(POLL_MS, undefined, { signal });
    }
  }
}
