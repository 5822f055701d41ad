import { type Abortable, Cancellation, onceAborted } from "../base/abort.ts";
import { unshared } from "../base/bytes.ts";
import { type Status, StoreError, throwForCaller } from "../base/errors.ts";
import type { LeaseId } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import { aboveZero, check, flag, integer, object, oneOf, type Schema, signal } from "../base/validate.ts";
import { type Clock, suspendedMsOf, type Timer } from "../platform/clock.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import type { Request } from "../protocol/requests.ts";
import type { LeaseDetails, Response, ResultOf } from "../protocol/responses.ts";
import { CALL, CALL_OPTIONS, leaseSchema, type RequestOptions, type SendOptions } from "./kv.ts";

/** The response of `client.lease.grant()`. */
export interface LeaseGrantResponse {
  readonly header: ResponseHeader;
  readonly id: LeaseId;
  /** The time to live in seconds. The server may have raised it above the requested TTL. */
  readonly ttl: number;
}

/** The response to one keep-alive. */
export interface LeaseKeepAliveResponse extends LeaseGrantResponse {
  /**
   * The lease is guaranteed to live until this time, in milliseconds of `performance.now()`. It is the time when the
   * keep-alive was sent, plus the TTL. That clock may pause while the machine is suspended.
   */
  readonly deadline: number;
}

export interface KeepAliveOptions {
  /** Stops the keep-alives. The lease then expires after its TTL. */
  readonly signal?: AbortSignal | undefined;
  /**
   * The TTL and deadline of the latest grant or keep-alive, if you know them. They apply until the first response
   * arrives.
   */
  readonly since?: Pick<LeaseKeepAliveResponse, "ttl" | "deadline"> | undefined;
}

const GRANT_OPTIONS: Schema<RequestOptions & { readonly id?: LeaseId | undefined }> = object({
  ...CALL,
  id: leaseSchema,
});
const TIME_TO_LIVE_OPTIONS: Schema<RequestOptions & { readonly keys?: boolean | undefined }> = object({
  ...CALL,
  keys: flag,
});
const KEEP_ALIVE_OPTIONS: Schema<KeepAliveOptions> = object({
  signal,
  since: object<NonNullable<KeepAliveOptions["since"]>>({ ttl: aboveZero, deadline: aboveZero }, "ttl", "deadline"),
});

/** The response of `client.lease.timeToLive()`. */
export interface LeaseTimeToLiveResponse extends LeaseGrantResponse {
  /** The remaining TTL in whole seconds. 0 if the lease is overdue, as a keep-alive may still renew it, and -1 if it does not exist. */
  readonly ttl: number;
  /** The granted TTL in seconds. 0 if the lease does not exist. */
  readonly grantedTtl: number;
  /** With `keys`: the keys attached to the lease, in ascending order. */
  readonly keys: readonly Uint8Array[];
}

/** The response of `client.lease.list()`. */
export interface LeaseListResponse {
  readonly header: ResponseHeader;
  /** The ids of all leases, in ascending order. */
  readonly leases: readonly LeaseId[];
}

export interface LeaseDetailsOptions {
  /** The sort order. Default `"id"`. With `"expiry"`, the leases that expire soonest come first. */
  readonly by?: "id" | "expiry" | undefined;
  /** Returns only leases with a higher id than this one. */
  readonly startAfter?: LeaseId | undefined;
  /** The maximum number of leases to return. Default and maximum: 1,000. */
  readonly limit?: number | undefined;
}

/** The response of `client.lease.details()`. */
export interface LeaseDetailsResponse {
  readonly header: ResponseHeader;
  readonly leases: readonly LeaseDetails[];
  /** True if there are more leases than this response contains. */
  readonly more: boolean;
}

const DETAILS_OPTIONS: Schema<LeaseDetailsOptions & RequestOptions> = object({
  ...CALL,
  by: oneOf({ id: true, expiry: true }),
  startAfter: leaseSchema,
  limit: integer,
});

/** The parts of a client that leases use. */
export interface LeaseHost {
  readonly clock: Clock;
  readonly send: <Q extends Request>(request: Q, options: SendOptions) => Promise<Response<ResultOf<Q>>>;
  /** Aborts when the client closes, with a `StoreError` as the reason. */
  readonly closed: Abortable;
}

/**
 * Grants, renews and revokes leases: `client.lease`. The keys attached to a lease exist only as long as the lease is
 * kept alive.
 */
export class Leases {
  readonly #host: LeaseHost;

  /** @internal */
  constructor(host: LeaseHost) {
    this.#host = host;
  }

  /**
   * Grants a new lease, which expires after `ttl` seconds unless it is renewed. The server raises a TTL that is too
   * short, so use the `ttl` of the response. The server also chooses the id, unless you pass one.
   *
   * Throws `LEASE_EXISTS`, `LEASE_TTL_TOO_LARGE`, and the errors of a write.
   *
   * @example
   * const { id } = await client.lease.grant(30);
   * await client.put("services/7", "10.0.0.7:80", { lease: id });
   */
  async grant(
    ttl: number,
    options: RequestOptions & { readonly id?: LeaseId | undefined } = {},
  ): Promise<LeaseGrantResponse> {
    check(GRANT_OPTIONS, options);
    check(integer, ttl, "ttl");
    const { header, result } = await this.#host.send({ kind: "leaseGrant", ttl, id: options.id }, options);
    return printable({ header, id: result.id, ttl: result.ttl });
  }

  /** Revokes a lease and deletes its keys, all in one revision. Throws `LEASE_NOT_FOUND`, and the errors of a write. */
  async revoke(id: LeaseId, options: RequestOptions = {}): Promise<{ readonly header: ResponseHeader }> {
    check(CALL_OPTIONS, options);
    check(leaseSchema, id, "id");
    const { header } = await this.#host.send({ kind: "leaseRevoke", id }, options);
    return { header };
  }

  /**
   * Renews a lease once, which restores its full TTL. Throws `LEASE_NOT_FOUND` if the lease has expired, was revoked, or
   * is from before a recovery or a restore of the cluster.
   */
  async keepAliveOnce(id: LeaseId, options: RequestOptions = {}): Promise<LeaseKeepAliveResponse> {
    check(CALL_OPTIONS, options);
    check(leaseSchema, id, "id");
    const { clock, send } = this.#host;
    const sentAt = clock.now();
    const { header, result } = await send({ kind: "leaseKeepAlive", id } as const, options);
    if (result.ttl <= 0) throw notFound(id);
    return printable({ header, id, ttl: result.ttl, deadline: sentAt + result.ttl * 1000 - suspendedMsOf(clock) });
  }

  /**
   * Keeps a lease alive in the background, with three renewals per TTL, across reconnects and leader changes. You do
   * not have to read the responses. If you read them slowly, you get the latest one.
   *
   * The renewals stop when `signal` aborts or you leave the loop. The iteration throws `LEASE_NOT_FOUND` if the lease
   * has expired or was revoked. It throws `TIMEOUT` if the deadline passes without a response. The lease may then have
   * expired, so stop the work that relies on it.
   *
   * @example
   * for await (const { ttl } of client.lease.keepAlive(id, { signal })) console.log(`${ttl} s more`);
   */
  keepAlive(id: LeaseId, options: KeepAliveOptions = {}): KeepAlive {
    check(KEEP_ALIVE_OPTIONS, options);
    check(leaseSchema, id, "id");
    return new KeepAlive(this.#host, id, options);
  }

  /**
   * Returns the remaining TTL of a lease in seconds, and with `keys` its attached keys. If the lease does not exist,
   * `ttl` is -1, and no error is thrown. This is a linearizable read, so it needs a quorum.
   */
  async timeToLive(
    id: LeaseId,
    options: RequestOptions & { readonly keys?: boolean | undefined } = {},
  ): Promise<LeaseTimeToLiveResponse> {
    check(TIME_TO_LIVE_OPTIONS, options);
    check(leaseSchema, id, "id");
    const { header, result } = await this.#host.send({ kind: "leaseTimeToLive", id, keys: options.keys }, options);
    return printable({ header, id, ttl: result.ttl, grantedTtl: result.grantedTtl, keys: result.keys.map(unshared) });
  }

  /**
   * Lists leases with their remaining TTL and their number of attached keys. One call returns at most 1,000 leases,
   * sorted by id. For the next page, pass the last id as `startAfter`. With `by: "expiry"`, the leases that expire soonest come
   * first, and `startAfter` is not supported. A user sees its own leases, and those with a key that it has permission to
   * read.
   *
   * @example
   * const { leases } = await client.lease.details({ by: "expiry", limit: 10 });
   * for (const { id, ttl, keys } of leases) console.log(id, ttl, keys);
   */
  async details(options: LeaseDetailsOptions & RequestOptions = {}): Promise<LeaseDetailsResponse> {
    check(DETAILS_OPTIONS, options);
    const { by, startAfter, limit } = options;
    const { header, result } = await this.#host.send({ kind: "leases", by, startAfter, limit }, options);
    return { header, leases: result.leases.map(printable), more: result.more };
  }

  /**
   * Lists all leases known to the responding member. A user sees its own leases, and those with a key that it has
   * permission to read. All ids come in one response, so with very many leases, read them in pages with `details`.
   */
  async list(options: RequestOptions = {}): Promise<LeaseListResponse> {
    check(CALL_OPTIONS, options);
    const { header, result } = await this.#host.send({ kind: "leaseList", onlyReadable: true }, options);
    return printable({ header, leases: result.leases });
  }
}

/** The timeout of the first attempt, while the TTL is still unknown. */
const FIRST_ATTEMPT_MS = 5_000;
/**
 * An attempt times out after a third of the TTL, clamped to these limits, so that there is time to try another member.
 */
const ATTEMPT_MS_MIN = 500;
const ATTEMPT_MS_MAX = 5_000;
const RETRY_MS = 500;

/**
 * A running keep-alive of a lease, returned by `client.lease.keepAlive()`. Read its responses with `for await`. Leaving
 * the loop, `close()` and `await using` stop the renewals.
 */
export class KeepAlive implements AsyncIterableIterator<LeaseKeepAliveResponse>, AsyncDisposable {
  readonly id: LeaseId;
  /**
   * Resolves when the renewals have stopped: with the error (`CANCELLED` if `signal` aborted), or with `undefined` if
   * you left the loop.
   */
  readonly ended: Promise<unknown>;
  readonly #host: LeaseHost;
  readonly #ended = Promise.withResolvers<unknown>();
  /** Aborts when the renewals stop. The reason is that of `ended`. */
  readonly #stop = new Cancellation();
  readonly #unsubscribeClient: (() => void) | undefined;
  #deadline: number | undefined;
  #attemptMs: number;
  /**
   * Starts the next renewal. While a renewal is in flight, it fires at the deadline. This is no loop, because each
   * waiting lock call has a keep-alive, and a paused loop takes much more memory.
   */
  #timer: Timer | undefined;
  /** The latest response, until `next()` returns it. */
  #latest: LeaseKeepAliveResponse | undefined;
  readonly #readers: PromiseWithResolvers<IteratorResult<LeaseKeepAliveResponse, undefined>>[] = [];
  #reported = false;

  /** @internal */
  constructor(host: LeaseHost, id: LeaseId, { signal, since }: KeepAliveOptions) {
    this.#host = host;
    this.id = id;
    this.ended = this.#ended.promise;
    this.#deadline = since && since.deadline + suspendedMsOf(host.clock);
    this.#attemptMs = since === undefined ? FIRST_ATTEMPT_MS : attemptMs(since.ttl);
    if (signal !== undefined) {
      const cancel = (): void => this.#end(new StoreError("CANCELLED", { cause: signal.reason }));
      onceAborted(this.#stop, onceAborted(signal, cancel));
    }
    this.#unsubscribeClient = onceAborted(host.closed, () => this.#end(host.closed.reason));
    if (this.#stop.aborted) this.#unsubscribeClient();
    else void this.#renew();
  }

  /**
   * The lease is guaranteed to live until this time, in milliseconds of `performance.now()`. `undefined` before the
   * first response. After a suspend of the machine, it is that much earlier.
   */
  get deadline(): number | undefined {
    return this.#deadline === undefined ? undefined : this.#deadline - suspendedMsOf(this.#host.clock);
  }

  /**
   * `deadline` on the client's clock.
   *
   * @internal
   */
  get expiresAt(): number | undefined {
    return this.#deadline;
  }

  /** Waits for the next renewal. */
  next(): Promise<IteratorResult<LeaseKeepAliveResponse, undefined>> {
    const reader = Promise.withResolvers<IteratorResult<LeaseKeepAliveResponse, undefined>>();
    const value = this.#latest;
    this.#latest = undefined;
    if (value !== undefined) reader.resolve({ done: false, value });
    else if (this.#stop.aborted) this.#notifyEnd(reader);
    else this.#readers.push(reader);
    return reader.promise.catch(throwForCaller);
  }

  /** Called when a `for await` loop exits. Stops the renewals. */
  async return(): Promise<IteratorResult<LeaseKeepAliveResponse, undefined>> {
    this.#end(undefined);
    this.#reported = true;
    this.#latest = undefined;
    return { done: true, value: undefined };
  }

  /** Returns this object, for `for await`. */
  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Stops the renewals. The lease then expires after its TTL. Safe to call twice. */
  async close(): Promise<void> {
    await this.return();
  }

  /** Like `close`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }

  /** The first `next()` after the renewals stop rejects with the error. Later calls return `done`. */
  #notifyEnd(reader: PromiseWithResolvers<IteratorResult<LeaseKeepAliveResponse, undefined>>): void {
    const { reason } = this.#stop;
    if (this.#reported || reason === undefined) {
      reader.resolve({ done: true, value: undefined });
      return;
    }
    this.#reported = true;
    reader.reject(reason);
  }

  #deliver(response: LeaseKeepAliveResponse): void {
    const reader = this.#readers.shift();
    if (reader === undefined) this.#latest = response;
    else reader.resolve({ done: false, value: response });
  }

  /** Only the first call has an effect. It does not wait for a renewal in flight. */
  #end(reason: unknown): void {
    if (this.#stop.aborted) return;
    this.#stop.abort(() => reason);
    this.#timer?.cancel();
    this.#unsubscribeClient?.();
    this.#ended.resolve(reason);
    for (const reader of this.#readers.splice(0)) this.#notifyEnd(reader);
  }

  #setTimer(at: number, callback: () => void): void {
    const { clock } = this.#host;
    this.#timer?.cancel();
    this.#timer = clock.after(Math.max(0, at - clock.now()), callback);
  }

  #renewAt(at: number): void {
    this.#setTimer(Math.min(at, this.#deadline!), () => void this.#renew());
  }

  /** Sends one renewal, and schedules the next. Never rejects. */
  async #renew(): Promise<void> {
    const { clock, send } = this.#host;
    const [id, before, sentAt] = [this.id, this.#deadline, clock.now()];
    if (before !== undefined && before <= sentAt) return this.#end(deadlineMissed());
    if (before !== undefined) this.#setTimer(before, () => this.#end(deadlineMissed()));
    try {
      const timeoutMs = Math.min(this.#attemptMs, Math.max(1, (before ?? Infinity) - sentAt));
      const { header, result } = await send({ kind: "leaseKeepAlive", id } as const, { signal: this.#stop, timeoutMs });
      const { ttl } = result;
      if (this.#stop.aborted) return;
      if (ttl <= 0) return this.#end(notFound(id));
      const deadline = sentAt + ttl * 1000;
      // The response was handled after the deadline, for example because this process was paused.
      if (deadline <= clock.now()) return this.#end(deadlineMissed());
      this.#deadline = deadline;
      this.#attemptMs = attemptMs(ttl);
      this.#deliver(printable({ header, id, ttl, deadline: this.deadline! }));
      this.#renewAt(sentAt + (ttl * 1000) / 3);
    } catch (error) {
      if (before === undefined || !StoreError.is(error) || isNonRetryable(error)) this.#end(error);
      else if (!this.#stop.aborted) this.#renewAt(clock.now() + RETRY_MS);
    }
  }
}

/** The non-retryable statuses: a retry would get the same error. */
const NON_RETRYABLE: ReadonlySet<Status> = new Set<Status>([
  "CANCELLED",
  "INVALID_ARGUMENT",
  "NOT_FOUND",
  "PERMISSION_DENIED",
  "UNAUTHENTICATED",
]);

function isNonRetryable({ status, code }: StoreError): boolean {
  return NON_RETRYABLE.has(status) || code === "CLUSTER_MISMATCH";
}

function attemptMs(ttl: number): number {
  return Math.min(ATTEMPT_MS_MAX, Math.max(ATTEMPT_MS_MIN, (ttl * 1000) / 3));
}

function notFound(id: LeaseId): StoreError {
  return new StoreError("LEASE_NOT_FOUND", { details: { leaseId: id } });
}

function deadlineMissed(): StoreError {
  return new StoreError("TIMEOUT", {
    outcome: "unknown",
    message: "quorate: the lease was not renewed before its deadline",
  });
}
