import { exponentialBackoff } from "../base/backoff.ts";
import { decodeUtf8, fromByteString, toByteString } from "../base/bytes.ts";
import { forCaller, malformedRequest, StoreError, throwForCaller } from "../base/errors.ts";
import { check, extended, func, listOf, oneOf, positive, type Schema, textOrBytes } from "../base/validate.ts";
import { warnOfIgnoredOptions } from "../client/ignored-options.ts";
import {
  bytesOf,
  CALL,
  deleteRequest,
  type GetOpResult,
  type GetOptions,
  PUT_OP_OPTIONS,
  putRequest,
  type RequestOptions,
  type StoredKeyValue,
} from "../client/kv.ts";
import { rejectYielding } from "../client/loops.ts";
import type { ClientView } from "../client/namespace.ts";
import { compare, type Op, op } from "../client/txn.ts";
import { GRACE_MS } from "../lock-queue/waiter.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import type { Compare, DeleteRangeRequest, PutRequest } from "../protocol/requests.ts";
import { ClientCallContext, clientSchema, type WaitOptions } from "./call-context.ts";
import { KeyMutex } from "./key-mutex.ts";

/**
 * The isolation level: what a successful commit guarantees.
 * - `SerializableSnapshot`: no key that was read or written has changed since the reads. All reads are at one revision.
 * - `Serializable`: no key that was read has changed since the reads. All reads are at one revision.
 * - `RepeatableReads`: no key that was read has changed since. The reads may be at different revisions.
 * - `ReadCommitted`: nothing. Keys may have changed after they were read.
 */
export type Isolation = "SerializableSnapshot" | "Serializable" | "RepeatableReads" | "ReadCommitted";

const isolation: Schema<Isolation> = oneOf({
  SerializableSnapshot: true,
  Serializable: true,
  RepeatableReads: true,
  ReadCommitted: true,
});

export interface StmOptions extends WaitOptions {
  /** Default `SerializableSnapshot`, as in etcd. */
  readonly isolation?: Isolation | undefined;
  /** Keys to read in one round trip before the function runs. */
  readonly prefetch?: readonly (string | Uint8Array)[] | undefined;
  /**
   * The maximum number of times that the function runs. After that, the call fails with `TOO_MANY_CONFLICTS`. Default
   * 50.
   */
  readonly maxAttempts?: number | undefined;
}

const OPTIONS: Schema<StmOptions> = extended(CALL, {
  isolation,
  prefetch: listOf(textOrBytes),
  maxAttempts: positive,
});

const MAX_ATTEMPTS = 50;
const BACKOFF_MAX_MS = 500;
/** A call's mutex on its keys (key-mutex.ts) expires after this time, plus twice the duration of the first run. */
const HOLD_MS = 1_000;
/** A failed commit rereads the keys only if their values total at most this size, because members cache its result. */
const REREAD_BYTES_MAX = 64 << 10;

/**
 * The transaction object through which the function of an `stm` reads and writes keys. `get` sees the function's own
 * earlier writes. Reads may run concurrently, for example in `Promise.all`.
 */
export interface Stm {
  /** The value, or `undefined` if the key does not exist. */
  get(key: string | Uint8Array): Promise<Uint8Array | undefined>;
  /** The value as a string. */
  getText(key: string | Uint8Array): Promise<string | undefined>;
  /** The `modRevision` of the key, or 0 if it does not exist. */
  revision(key: string | Uint8Array): Promise<number>;
  /** Writes the key on commit. The options are those of `op.put`. */
  put(key: string | Uint8Array, value: string | Uint8Array, options?: Parameters<typeof op.put>[2]): void;
  /** Deletes the key on commit. */
  delete(key: string | Uint8Array): void;
}

/** The result of `stm`. */
export interface StmResponse<T> {
  /** The header of the commit. Its revision is that of the writes, if there were any. */
  readonly header: ResponseHeader;
  /** The function's result in the run that was committed. */
  readonly result: T;
  /** How many times the function ran. */
  readonly attempts: number;
}

/**
 * Software transactional memory (STM), with optimistic concurrency. Runs `apply`, and commits all its writes in one
 * transaction. If another client has made a conflicting change in the meantime, nothing is written, and `apply` runs
 * again after a short random backoff. Calls of one client that write the same keys are serialized instead.
 *
 * `apply` may run many times, so it must have no side effects except through its `Stm`. If it throws, nothing is
 * written, and `stm` rejects with its error. A call may starve if others write its keys faster than it can read and
 * commit them: after `maxAttempts` runs, `stm` throws `TOO_MANY_CONFLICTS`, and nothing is written. Use a lock for such
 * keys.
 *
 * `apply` may use up to 128 distinct keys, and may both read and write each of them. With more, `stm` throws
 * `TOO_MANY_OPS`. It also throws the other errors of a transaction. `timeoutMs` covers all attempts, but does not
 * interrupt `apply`. After an error with the outcome "unknown", the commit may have been applied.
 *
 * @example
 * await stm(client, async (tx) => {
 *   const balance = Number(await tx.getText("accounts/a"));
 *   tx.put("accounts/a", String(balance - 10));
 *   tx.put("accounts/b", String(Number(await tx.getText("accounts/b")) + 10));
 * });
 */
export async function stm<T>(
  client: ClientView,
  apply: (tx: Stm) => Promise<T> | T,
  options: StmOptions = {},
): Promise<StmResponse<T>> {
  check(clientSchema, client, "client");
  check(func(), apply, "the STM callback");
  check(OPTIONS, options);
  const { isolation = "SerializableSnapshot", prefetch = [], maxAttempts = MAX_ATTEMPTS, timeoutMs } = options;
  const { clock, random, prefix, closed } = client.host;
  if (closed.aborted) return await rejectYielding(clock, closed.reason);
  const first = [...new Set(prefetch.map((key) => keyName(key)))];
  const mutexOn = (names: readonly string[]) =>
    new KeyMutex(
      clock,
      names.map((name) => toByteString(prefix) + name),
    );
  using context = new ClientCallContext(client, { ...options, what: () => "the STM transaction" });
  // A request outlasts the timeout briefly, because a member may report a lost quorum only then.
  using requests = new ClientCallContext(client, {
    signal: options.signal,
    timeoutMs: timeoutMs && timeoutMs + GRACE_MS,
  });
  const call = { signal: requests.signal, timeoutMs };
  let known: Reads = new Map();
  let holdMs: number | undefined;
  let conflicts = 0;
  let mutex: KeyMutex | undefined;
  try {
    for (let attempts = 1; attempts <= maxAttempts; attempts++) {
      if (mutex?.ready !== undefined) {
        await context.until(mutex.ready).catch(throwForCaller);
        known = new Map();
      }
      mutex?.expireAfter(holdMs!);
      context.throwIfEnded();
      const startedAt = clock.now();
      const attempt = new Attempt(client, isolation, call, known);
      const run = await attempt.run(first, apply).catch((error: unknown) => {
        context.throwIfEnded();
        throw error;
      });
      context.throwIfEnded();
      holdMs ??= HOLD_MS + 2 * (clock.now() - startedAt);
      known = new Map();
      if (run !== undefined) {
        if (mutex === undefined && attempt.mayConflict) {
          mutex = mutexOn(attempt.written);
          if (mutex.ready === undefined) mutex.expireAfter(holdMs);
          // Another call of this process is about to change these keys, so this commit would fail, or make that one fail.
          else if (attempts < maxAttempts) continue;
        }
        const committed = await attempt.commit().catch((error: unknown) => throwCommitError(error, context));
        if (committed.succeeded) return { header: committed.header, result: run.result, attempts };
        // The first retry starts immediately, with the keys that the failed commit has read.
        if (conflicts === 0) known = committed.read;
      }
      mutex?.[Symbol.dispose]();
      if (conflicts > 0 && attempts < maxAttempts) {
        await context.pause(random.next() * exponentialBackoff(clock.now() - startedAt + 1, conflicts, BACKOFF_MAX_MS));
      }
      conflicts += 1;
      mutex = mutexOn(attempt.keys);
    }
  } finally {
    mutex?.[Symbol.dispose]();
  }
  throw tooManyConflicts(maxAttempts);
}

function throwCommitError(error: unknown, context: ClientCallContext): never {
  if (!StoreError.is(error)) throw error;
  // "applied" says that the transaction ran, but its conditions may have failed. Then nothing was written.
  const outcome = error.outcome === "applied" ? "unknown" : error.outcome;
  const ended = context.explained(context.ended);
  if (ended === undefined) throw forCaller(error, outcome);
  // Only the error of the commit says whether something may have been written, so keep its outcome.
  throw new StoreError(ended.code, { message: ended.message, outcome, details: ended.details, cause: error });
}

function tooManyConflicts(attempts: number): StoreError {
  const explanation = `other writes conflicted with each of ${attempts} attempts: use a lock, or raise maxAttempts`;
  return new StoreError("TOO_MANY_CONFLICTS", { explanation, details: { attempts } });
}

type Reads = ReadonlyMap<string, GetOpResult>;

/** One run of the function. Its calls may overlap, and may still be in flight when it returns. */
class Attempt implements Stm {
  readonly #client: ClientView;
  readonly #isolation: Isolation;
  /** Whether all reads must be at one revision. */
  readonly #isSnapshot: boolean;
  readonly #call: RequestOptions;
  /** The keys that the last failed commit reread. This attempt reuses these results if it reads the same keys. */
  readonly #known: Reads;
  /** The reads that have started. Each key is read once, so that the function never sees two versions of it. */
  readonly #reading = new Map<string, Promise<void>>();
  readonly #reads = new Map<string, GetOpResult>();
  readonly #writes = new Map<string, PutRequest | DeleteRangeRequest>();
  /** The revision of the snapshot. The first read sets it. */
  #revision: number | undefined;
  /** Settles when the read that sets `#revision` completes. */
  #pinning: Promise<unknown> | undefined;
  #isCompacted = false;
  #isOver = false;

  constructor(client: ClientView, isolation: Isolation, call: RequestOptions, known: Reads) {
    this.#client = client;
    this.#isolation = isolation;
    this.#isSnapshot = isolation === "SerializableSnapshot" || isolation === "Serializable";
    this.#call = call;
    this.#known = known;
  }

  /** Returns undefined if the snapshot was compacted in the meantime, even if the function caught that error. */
  async run<T>(prefetch: readonly string[], apply: (tx: Stm) => Promise<T> | T): Promise<{ result: T } | undefined> {
    try {
      if (prefetch.length > 0) await this.#startRead(prefetch);
      const result = await apply(this);
      if (!this.#isCompacted) return { result };
    } catch (error) {
      if (!this.#isCompacted) throw error;
    } finally {
      this.#isOver = true;
    }
    return undefined;
  }

  get written(): readonly string[] {
    return [...this.#writes.keys()];
  }

  get keys(): readonly string[] {
    return [...new Set([...this.#reads.keys(), ...this.#writes.keys()])];
  }

  get mayConflict(): boolean {
    return this.#isolation !== "ReadCommitted" && this.#reads.size > 0;
  }

  async get(key: string | Uint8Array, ignored?: unknown): Promise<Uint8Array | undefined> {
    warnOfIgnoredOptions("tx.get", ignored, this.#client.host.warnOnce);
    this.#check();
    const name = keyName(key);
    const written = this.#writes.get(name);
    if (written?.kind === "deleteRange") return undefined;
    const value = written === undefined || written.ignoreValue ? (await this.#read(name))?.value : written.value;
    // Return a copy: the function may modify these bytes, and then read the key again.
    return value === undefined ? undefined : new Uint8Array(value);
  }

  async getText(key: string | Uint8Array, ignored?: unknown): Promise<string | undefined> {
    warnOfIgnoredOptions("tx.getText", ignored, this.#client.host.warnOnce);
    const value = await this.get(key);
    return value === undefined ? undefined : decodeUtf8(value);
  }

  async revision(key: string | Uint8Array, ignored?: unknown): Promise<number> {
    warnOfIgnoredOptions("tx.revision", ignored, this.#client.host.warnOnce);
    this.#check();
    return (await this.#read(keyName(key)))?.modRevision ?? 0;
  }

  put(key: string | Uint8Array, value: string | Uint8Array, options: Parameters<typeof op.put>[2] = {}): void {
    this.#check();
    check(PUT_OP_OPTIONS, options);
    const name = keyName(key);
    this.#writes.set(name, merged(this.#writes.get(name), putRequest(key, value, options)));
  }

  delete(key: string | Uint8Array): void {
    this.#check();
    this.#writes.set(keyName(key), deleteRequest(key, {}));
  }

  async #read(name: string): Promise<StoredKeyValue | undefined> {
    await (this.#reading.get(name) ?? this.#startRead([name]));
    return this.#reads.get(name)!.kvs[0];
  }

  /** Reads keys in one round trip. */
  #startRead(names: readonly string[]): Promise<void> {
    const reading = this.#load(names).catch((error: unknown) => {
      for (const name of names) this.#reading.delete(name);
      this.#isCompacted ||= StoreError.is(error, "COMPACTED");
      throw error;
    });
    for (const name of names) this.#reading.set(name, reading);
    return reading;
  }

  async #load(names: readonly string[]): Promise<void> {
    if (!this.#isSnapshot) return this.#keep(names, await this.#fetch(names, { serializable: true }));
    // The response to the first read pins the revision for the others. If it fails, the next read takes its place.
    while (this.#pinning !== undefined) await this.#pinning;
    // The failed commit has read all its keys at one revision. Use these results, unless this attempt already reads at
    // another revision.
    const known = names.flatMap((name) => this.#known.get(name) ?? []);
    if (known.length === names.length && known[0]!.revision === (this.#revision ?? known[0]!.revision)) {
      return this.#keep(names, known);
    }
    if (this.#revision !== undefined) return this.#keep(names, await this.#fetchAt(names, this.#revision));
    const pinned = Promise.withResolvers<void>();
    this.#pinning = pinned.promise;
    try {
      this.#keep(names, await this.#fetch(names, {}));
    } finally {
      this.#pinning = undefined;
      pinned.resolve();
    }
  }

  async #fetchAt(names: readonly string[], revision: number): Promise<readonly GetOpResult[]> {
    try {
      return await this.#fetch(names, { revision, serializable: true });
    } catch (error) {
      // This member does not have the revision yet. A linearizable read waits until it does.
      if (!StoreError.is(error, "FUTURE_REVISION")) throw error;
      return await this.#fetch(names, { revision, serializable: false });
    }
  }

  async #fetch(names: readonly string[], options: GetOptions): Promise<readonly GetOpResult[]> {
    const gets = names.map((name) => op.get(fromByteString(name), options));
    const { results } = await this.#client
      .txn(this.#call)
      .then(...gets)
      .commit();
    return results;
  }

  #keep(names: readonly string[], results: readonly GetOpResult[]): void {
    names.forEach((name, i) => {
      this.#reads.set(name, results[i]!);
    });
    this.#revision ??= results[0]!.revision;
  }

  /**
   * Commits all writes, unless another client has made a conflicting change. In that case, rereads the keys for the
   * next attempt.
   */
  async commit(): Promise<
    { readonly succeeded: true; readonly header: ResponseHeader } | { readonly succeeded: false; readonly read: Reads }
  > {
    const bytes = [...this.#reads.values()].reduce((sum, { kvs }) => sum + (kvs[0]?.value.length ?? 0), 0);
    const names = this.#isSnapshot && bytes <= REREAD_BYTES_MAX ? [...this.#reads.keys()] : [];
    const { succeeded, header, results } = await this.#client
      .txn(this.#call)
      .if(...this.#conflicts())
      .then(...[...this.#writes.values()].map((request): Op => ({ request })))
      .else(...names.map((name) => op.get(fromByteString(name))))
      .commit();
    if (succeeded) return { succeeded, header };
    return { succeeded, read: new Map(results.map((result, i) => [names[i]!, result])) };
  }

  #conflicts(): readonly Compare[] {
    if (this.#isolation === "ReadCommitted") return [];
    const compares = [...this.#reads].map(([name, { kvs }]) =>
      compare.modRevision(fromByteString(name), "=", kvs[0]?.modRevision ?? 0),
    );
    if (this.#isolation !== "SerializableSnapshot") return compares;
    // If nothing was read, no change conflicts: the writes cannot depend on an old value.
    const after = this.#revision === undefined ? Number.MAX_SAFE_INTEGER : this.#revision + 1;
    for (const [name, { key }] of this.#writes) {
      // A key that was read has the stronger compare already. A second one would halve the number of keys that fit.
      if (!this.#reads.has(name)) compares.push(compare.modRevision(key, "<", after));
    }
    return compares;
  }

  #check(): void {
    if (this.#isOver) throw malformedRequest("this attempt has finished: the STM callback must await all its requests");
  }
}

/** The commit has one write for each key. So `ignoreValue` and `ignoreLease` must keep what the earlier write has set. */
function merged(earlier: PutRequest | DeleteRangeRequest | undefined, put: PutRequest): PutRequest {
  if (earlier === undefined || !(put.ignoreValue || put.ignoreLease)) return put;
  if (earlier.kind === "deleteRange") throw new StoreError("KEY_NOT_FOUND");
  const { value, ignoreValue } = put.ignoreValue ? earlier : put;
  const { lease, ignoreLease, ttl } = put.ignoreLease ? earlier : put;
  return { ...put, value, ignoreValue, lease, ignoreLease, ttl };
}

/** Identifies a key by its bytes. */
function keyName(key: string | Uint8Array): string {
  const bytes = bytesOf(key, "key");
  if (bytes.length === 0) throw new StoreError("EMPTY_KEY");
  return toByteString(bytes);
}
