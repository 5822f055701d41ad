/** The calls on keys, which clients and namespaces share. */

import { unshared } from "../base/bytes.ts";
import { crc32 } from "../base/crc32.ts";
import { forCaller, malformedRequest, StoreError } from "../base/errors.ts";
import { type LeaseId, leaseId, NO_LEASE } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import { check } from "../base/validate.ts";
import type { Clock } from "../platform/clock.ts";
import type { Random } from "../platform/random.ts";
import type { RangeRequest, Request } from "../protocol/requests.ts";
import type { PutResult, RangeResult, Response, ResultOf } from "../protocol/responses.ts";
import { pagesOf } from "../transport/pagination.ts";
import { Admission, type AdmissionLimits } from "./admission.ts";
import {
  bytesOf,
  CALL_OPTIONS,
  DELETE_OPTIONS,
  type DeleteOptions,
  type DeleteResult,
  deleteRequest,
  deleteResult,
  GET_OPTIONS,
  type GetOptions,
  type GetResult,
  LEVEL_OPTIONS,
  type LevelAnswer,
  type LevelOptions,
  LIST_OPTIONS,
  type ListOptions,
  levelRequest,
  PUT_OPTIONS,
  type PutOptions,
  type PutOutcome,
  putOutcome,
  putRequest,
  READ_OPTIONS,
  type ReadOptions,
  type RequestOptions,
  rangeRequest,
  type StoredKeyValue,
  selection,
  stampedGet,
  storedKeyValues,
  type TtlOptions,
} from "./kv.ts";
import type { Leases } from "./lease.ts";
import { iterate } from "./loops.ts";
import type { OpenSessions } from "./open-sessions.ts";
import { op, Txn } from "./txn.ts";
import { reader, type Validator } from "./value-schema.ts";
import {
  GET_AND_WATCH_OPTIONS,
  type GetAndWatchOptions,
  WATCH_OPTIONS,
  type Watch,
  type WatchOptions,
} from "./watch.ts";

/** Puts with a `ttl` take several requests each. If all were begun at once, their leases could end before the puts. */
const EXPIRING: AdmissionLimits = { calls: 512, bytes: 8 << 20, waitingCalls: 65_536, waitingBytes: 64 << 20 };

/** The parts of a client that recipes use. */
export interface ClientHost {
  readonly timeoutMs: number;
  /** The value of the keys of this client's locks. It tells people who holds a lock. */
  readonly holder: string;
  readonly clock: Clock;
  readonly random: Random;
  /** The client uses only the member in its own process. */
  readonly isInProcess: boolean;
  /** The prefix of the namespace. Empty for the client itself. */
  readonly prefix: Uint8Array;
  /** Aborts when the client closes, with a `StoreError` as the reason. */
  readonly closed: AbortSignal;
  readonly sessions: OpenSessions;
}

/** An urgent request does not queue behind the application's other requests, because a lock depends on it. */
export type Priority = "urgent" | undefined;

export abstract class Keys {
  #expiring: Admission | undefined;
  abstract readonly lease: Leases;
  /** @internal */
  abstract readonly host: ClientHost;

  /** @internal Sends any request. The caller may change it as soon as this has returned. */
  abstract request<Q extends Request>(
    request: Q,
    options?: RequestOptions,
    priority?: Priority,
  ): Promise<Response<ResultOf<Q>>>;

  /** @internal Like `request`, but does not copy the request. Nobody may change it afterwards. */
  protected abstract send<Q extends Request>(request: Q, options: RequestOptions): Promise<Response<ResultOf<Q>>>;

  /** @internal */
  protected abstract follow(key: string | Uint8Array, options: WatchOptions): Watch;

  /** @internal Answers a serializable read at once if the member runs in this process. `undefined`: use `send`. */
  protected answerNow(_request: RangeRequest, _options: RequestOptions): Response<RangeResult> | undefined {
    return undefined;
  }

  /**
   * Reads one key, or all keys of a range. By default the read is linearizable: it sees every write that was confirmed
   * before the call. If nothing is found, `kvs` is empty.
   *
   * Throws `EMPTY_KEY`, `COMPACTED`, `FUTURE_REVISION`, `TIMEOUT`, `UNAVAILABLE`. It is safe to repeat a read.
   *
   * @example
   * const { kvs } = await client.get("jobs/", { prefix: true, limit: 10 });
   * for (const kv of kvs) console.log(kv.keyText(), kv.json());
   */
  async get(key: string | Uint8Array, options: GetOptions & RequestOptions = {}): Promise<GetResult> {
    check(GET_OPTIONS, options);
    const request = rangeRequest(key, options);
    const { header, result } = this.answerNow(request, options) ?? (await this.send(request, options));
    return stampedGet(header, result);
  }

  /**
   * Reads the folders and keys directly below `prefix`. The separator (default `/`) ends the name of a folder. A folder
   * with a million keys costs no more than one with a thousand. For the next page, pass the last entry's key as
   * `after`.
   *
   * While authentication is on, the answer leaves out everything that the user may not read. Throws `COMPACTED`,
   * `FUTURE_REVISION`, `INVALID_REQUEST`, `TIMEOUT`, `UNAVAILABLE`.
   *
   * @example
   * const { entries } = await client.level("jobs/");
   * for (const { key, isFolder, count } of entries) console.log(new TextDecoder().decode(key), isFolder ? count : "");
   */
  async level(prefix: string | Uint8Array, options: LevelOptions & RequestOptions = {}): Promise<LevelAnswer> {
    check(LEVEL_OPTIONS, options);
    const { header, result } = await this.send(levelRequest(prefix, options), options);
    return {
      header,
      entries: result.entries.map((entry) => printable({ ...entry, key: unshared(entry.key) })),
      more: result.more,
    };
  }

  /**
   * Reads the value of one key as text. `undefined` if the key does not exist. Throws the same errors as `get`.
   *
   * @example
   * const greeting = (await client.getText("greeting")) ?? "hello";
   */
  async getText(key: string | Uint8Array, options: ReadOptions = {}): Promise<string | undefined> {
    check(READ_OPTIONS, options);
    return (await this.get(key, options)).kvs[0]?.text();
  }

  /**
   * Reads the value of one key as JSON. `undefined` if the key does not exist. `validator` gives the result its type: a
   * schema of zod, valibot or another library that follows Standard Schema, or a function. Throws `INVALID_VALUE` if
   * the value does not fit, and the same errors as `get`.
   *
   * @example
   * const user = await client.getJson("users/7", v.object({ name: v.string() }));
   * console.log(user?.name);
   */
  async getJson<T = unknown>(
    key: string | Uint8Array,
    validator: Validator<T> = (value) => value as T,
    options: ReadOptions = {},
  ): Promise<T | undefined> {
    check(READ_OPTIONS, options);
    const read = reader(validator, (kv) => kv.json());
    const [kv] = (await this.get(key, options)).kvs;
    if (kv === undefined) return undefined;
    const result = await read(kv);
    if ("value" in result) return result.value;
    throw result.error;
  }

  /**
   * Iterates over all keys that begin with `prefix`, in their order, however many there are. It reads them in pages.
   * All pages show the store at the same revision. The loop yields to the event loop every few milliseconds.
   *
   * Throws the same errors as `get`. It throws `COMPACTED` if that revision is compacted before the last page was read:
   * begin again then.
   *
   * @example
   * for await (const kv of client.list("jobs/")) console.log(kv.keyText(), kv.json());
   */
  list(prefix: string | Uint8Array, options: ListOptions = {}): AsyncGenerator<StoredKeyValue, void, undefined> {
    check(LIST_OPTIONS, options);
    const { timeoutMs, revision, keysOnly } = options;
    const request = rangeRequest(prefix, { prefix: true, revision, keysOnly });
    const read = (page: RangeRequest, signal: AbortSignal) => this.request(page, { signal, timeoutMs });
    return iterate(this.host.clock, options.signal, async function* (signal) {
      for await (const { result } of pagesOf(request, (page) => read(page, signal))) yield storedKeyValues(result.kvs);
    });
  }

  /**
   * Writes one key. Resolves once a majority of the members has the write on disk.
   *
   * Throws `EMPTY_KEY`, `LEASE_NOT_FOUND`, `KEY_NOT_FOUND`, `VALUE_PROVIDED`, `LEASE_PROVIDED`, `REQUEST_TOO_LARGE`,
   * `NO_SPACE`, `TOO_MANY_REQUESTS`: nothing was written. If time runs out or the signal aborts before an answer came,
   * the error is `TIMEOUT`, `LEADER_CHANGED`, `CONNECTION_LOST`, `CANCELLED` or another with outcome "unknown": read
   * the key to see whether it was written. `RESULT_NOT_KEPT` has outcome "applied": it was written, but its result is
   * lost.
   *
   * @example
   * const { revision } = await client.put("jobs/7", JSON.stringify({ state: "running" }));
   * await client.put("logins/ada", token, { ttl: 3_600 });
   */
  put(
    key: string | Uint8Array,
    value: string | Uint8Array,
    options: PutOptions & TtlOptions & RequestOptions = {},
  ): Promise<PutOutcome> {
    // Not `async`, to save time: programs start hundreds of thousands of puts.
    let sending: Promise<Response<PutResult>>;
    try {
      check(PUT_OPTIONS, options);
      if (options.ttl !== undefined)
        return this.#putFor(options.ttl, bytesOf(key, "key"), bytesOf(value, "value"), options);
      sending = this.send(putRequest(key, value, options), options);
    } catch (error) {
      return Promise.reject(error);
    }
    return sending.then(putOutcome);
  }

  /**
   * Puts the key on a new lease of its own, in a transaction that also reads the key's old lease. If an earlier put
   * with a `ttl` has made the old lease, it is revoked, unless a program has put other keys on it. A lease that is not
   * revoked ends by itself. With an etcd, none is revoked, because etcd does not know `ifEmpty`.
   */
  async #putFor(
    ttl: number,
    key: Uint8Array,
    value: Uint8Array,
    { ttl: _, signal, timeoutMs, ...options }: PutOptions & TtlOptions & RequestOptions,
  ): Promise<PutOutcome> {
    if (options.lease !== undefined || options.ignoreLease === true) {
      throw malformedRequest("`ttl` cannot be set with `lease` or `ignoreLease`");
    }
    const { clock, random, timeoutMs: usual } = this.host;
    let deadline = clock.now() + (timeoutMs ?? usual);
    this.#expiring ??= new Admission(clock, EXPIRING);
    const size = key.length + value.length;
    const entered = this.#expiring.enter(size);
    if (typeof entered === "object") throw entered.error;
    if (!entered) deadline = await this.#expiring.wait(size, deadline, signal);
    const call = (): RequestOptions => ({ signal, timeoutMs: Math.max(1, deadline - clock.now()) });
    let id = leaseOf(key, random);
    try {
      await this.lease.grant(ttl, { ...call(), id }).catch((error: unknown) => {
        if (StoreError.is(error) && error.outcome === "rejected") id = NO_LEASE;
        // Whatever became of the lease, the key was not written.
        throw forCaller(error, "rejected");
      });
      const put = op.put(key, value, { ...options, lease: id });
      const { header, results } = await this.txn(call())
        .then(op.get(key, { keysOnly: true }), put)
        .commit()
        .catch(async (error: unknown) => {
          // The user may write the key, but perhaps not read it. Then the old lease ends by itself.
          if (!StoreError.is(error, "PERMISSION_DENIED")) throw error;
          const alone = await this.txn(call()).then(put).commit();
          return { header: alone.header, results: [undefined, alone.results[0]] as const };
        });
      const before = results[0]?.kvs[0]?.lease ?? NO_LEASE;
      if (isLeaseOf(before, key)) {
        await this.request({ kind: "leaseRevoke", id: before, ifEmpty: true }, call()).catch(() => {});
      }
      return { header, ...results[1] };
    } catch (error) {
      if (id !== NO_LEASE && StoreError.is(error) && error.outcome === "rejected") {
        // Revoke the lease even if the caller has given up: its TTL may be days. But do not make that caller wait.
        if (signal?.aborted === true || clock.now() >= deadline) void this.lease.revoke(id).catch(() => {});
        else await this.lease.revoke(id, call()).catch(() => {});
      }
      throw error;
    } finally {
      this.#expiring.leave(size);
    }
  }

  /**
   * Deletes one key, or all keys of a range, in one revision. If there is nothing to delete, `deleted` is 0. Throws the
   * same errors as `put`.
   *
   * @example
   * const { deleted } = await client.delete("jobs/", { prefix: true });
   */
  async delete(key: string | Uint8Array, options: DeleteOptions & RequestOptions = {}): Promise<DeleteResult> {
    check(DELETE_OPTIONS, options);
    const { header, result } = await this.send(deleteRequest(key, options), options);
    return { header, ...deleteResult(result) };
  }

  /**
   * Begins a transaction. If all conditions of `if` hold, the operations of `then` run, otherwise those of `else`.
   * All changes get the same revision. The compiler knows the type of each result from its operation.
   *
   * @example
   * const created = await client
   *   .txn()
   *   .if(compare.version("lock", "=", 0))
   *   .then(op.put("lock", "mine"))
   *   .else(op.get("lock"))
   *   .commit();
   * if (!created.succeeded) console.log("held by", created.results[0].kvs[0]?.text());
   */
  txn(options: RequestOptions = {}): Txn {
    check(CALL_OPTIONS, options);
    return new Txn((request) => this.request(request, options));
  }

  /**
   * Watches one key, or all keys of a range. Each batch holds all changes of one or more whole revisions, in order. No
   * change is missed and none comes twice.
   *
   * If a connection, the leader or a member is lost, the watch continues on another member. If the next changes have
   * been compacted, it ends with `COMPACTED`. It also ends with `close()`, with `signal`, and when you leave a `for
   * await` loop. A slow reader does not fill the server's memory. Throws `INVALID_REQUEST`.
   *
   * @example
   * for await (const { revision, events } of client.watch("jobs/", { prefix: true })) {
   *   for (const { type, kv } of events) console.log(revision, type, kv.keyText());
   * }
   */
  watch(key: string | Uint8Array, options: WatchOptions = {}): Watch {
    check(WATCH_OPTIONS, options);
    return this.follow(key, options);
  }

  /**
   * Reads what is there now, and watches every change after it, with no gap between the two. Throws the same errors as
   * `get` and `watch`.
   *
   * @example
   * const { kvs, watch } = await client.getAndWatch("config/", { prefix: true });
   */
  async getAndWatch(
    key: string | Uint8Array,
    options: GetAndWatchOptions = {},
  ): Promise<GetResult & { readonly watch: Watch }> {
    check(GET_AND_WATCH_OPTIONS, options);
    const { prefix: _, fromKey: __, timeoutMs, ...watching } = options;
    const { signal } = options;
    // The caller may change its bytes during the read, so both calls use this copy.
    const { key: first, rangeEnd } = selection(key, options);
    const now = await this.get(first, { rangeEnd, signal, timeoutMs });
    return { ...now, watch: this.watch(first, { ...watching, rangeEnd, startRevision: now.header.revision + 1 }) };
  }
}

/**
 * The id of the lease for a put with a `ttl`: the checksum of the key (32 bits), and 31 random bits. So every client
 * can see whether a lease was made for this key alone. By chance, one in four billion other leases looks the same.
 */
function leaseOf(key: Uint8Array, random: Random): LeaseId {
  return leaseId((BigInt(crc32(key)) << 31n) | BigInt(Math.floor(random.next() * 2 ** 31)));
}

function isLeaseOf(lease: LeaseId, key: Uint8Array): boolean {
  return lease !== NO_LEASE && lease >> 31n === BigInt(crc32(key));
}
