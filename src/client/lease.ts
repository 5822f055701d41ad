import { onceAborted } from "../base/abort.ts";
import { unshared } from "../base/bytes.ts";
import { type Deferred, deferred } from "../base/deferred.ts";
import { type Status, StoreError, throwForCaller } from "../base/errors.ts";
import type { LeaseId } from "../base/ids.ts";
import { printable } from "../base/printable.ts";
import { aboveZero, check, flag, integer, object, oneOf, type Shape, signal } from "../base/validate.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import type { ResponseHeader } from "../protocol/key-value.ts";
import type { Request } from "../protocol/requests.ts";
import type { LeaseDetails, Response, ResultOf } from "../protocol/responses.ts";
import { CALL, CALL_OPTIONS, leaseShape, type RequestOptions } from "./kv.ts";

/** The result of `client.lease.grant()`. */
export interface LeaseAnswer {
  readonly header: ResponseHeader;
  readonly id: LeaseId;
  /** Time to live in seconds. The server may have raised it. */
  readonly ttl: number;
}

/** The result of one renewal. */
export interface KeepAliveAnswer extends LeaseAnswer {
  /**
   * The lease lives at least until this time, in milliseconds of the client's monotonic clock: the time at which the
   * renewal was sent, plus the TTL.
   */
  readonly deadline: number;
}

export interface KeepAliveOptions {
  /** Stops the renewals. The lease then ends after its TTL. */
  readonly signal?: AbortSignal | undefined;
  /**
   * The TTL and the deadline of the newest grant or renewal, if you know them. They count until the first answer comes.
   */
  readonly since?: Pick<KeepAliveAnswer, "ttl" | "deadline"> | undefined;
}

const GRANT_OPTIONS: Shape<RequestOptions & { readonly id?: LeaseId | undefined }> = object({
  ...CALL,
  id: leaseShape,
});
const TIME_TO_LIVE_OPTIONS: Shape<RequestOptions & { readonly keys?: boolean | undefined }> = object({
  ...CALL,
  keys: flag,
});
const KEEP_ALIVE_OPTIONS: Shape<KeepAliveOptions> = object({
  signal,
  since: object<NonNullable<KeepAliveOptions["since"]>>({ ttl: aboveZero, deadline: aboveZero }, "ttl", "deadline"),
});

/** The result of `client.lease.timeToLive()`. */
export interface TimeToLiveAnswer extends LeaseAnswer {
  /** The time left, in whole seconds. 0 or less if the lease is overdue, -1 if there is no such lease. */
  readonly ttl: number;
  /** The TTL that was granted, in seconds. 0 if there is no such lease. */
  readonly grantedTtl: number;
  /** With `keys`: the keys on the lease, ascending. */
  readonly keys: readonly Uint8Array[];
}

/** The result of `client.lease.list()`. */
export interface LeaseListAnswer {
  readonly header: ResponseHeader;
  /** The ids of all leases, ascending. */
  readonly leases: readonly LeaseId[];
}

export interface LeaseDetailsOptions {
  /** Default `id`. With `end` the leases that end first come first. */
  readonly by?: "id" | "end" | undefined;
  /** Only leases with a higher id than this one. */
  readonly after?: LeaseId | undefined;
  /** Default 1,000, which is also the most. */
  readonly limit?: number | undefined;
}

/** The result of `client.lease.details()`. */
export interface LeaseDetailsAnswer {
  readonly header: ResponseHeader;
  readonly leases: readonly LeaseDetails[];
  /** True if there are more leases than this answer has. */
  readonly more: boolean;
}

const DETAILS_OPTIONS: Shape<LeaseDetailsOptions & RequestOptions> = object({
  ...CALL,
  by: oneOf({ id: true, end: true }),
  after: leaseShape,
  limit: integer,
});

/** The parts of a client that leases use. */
export interface LeaseHost {
  readonly clock: Clock;
  readonly send: <Q extends Request>(request: Q, options: RequestOptions) => Promise<Response<ResultOf<Q>>>;
  /** Resolves after `ms`. Rejects with `CANCELLED` when the signal aborts or the client is closed. */
  readonly pause: (ms: number, signal: AbortSignal) => Promise<void>;
}

/** Grants, renews and revokes leases: `client.lease`. The keys on a lease live only as long as somebody renews it. */
export class Leases {
  readonly #host: LeaseHost;

  /** @internal */
  constructor(host: LeaseHost) {
    this.#host = host;
  }

  /**
   * Grants a new lease. It ends after `ttl` seconds unless it is renewed. The server raises a TTL that is too short, so
   * use the `ttl` of the answer. The server also chooses the id, unless you give one.
   *
   * Throws `LEASE_EXISTS`, `LEASE_TTL_TOO_LARGE`, and the errors of a write.
   *
   * @example
   * const { id } = await client.lease.grant(30);
   * await client.put("services/7", "10.0.0.7:80", { lease: id });
   */
  async grant(ttl: number, options: RequestOptions & { readonly id?: LeaseId | undefined } = {}): Promise<LeaseAnswer> {
    check(GRANT_OPTIONS, options);
    check(integer, ttl, "ttl");
    const { header, result } = await this.#host.send({ kind: "leaseGrant", ttl, id: options.id }, options);
    return printable({ header, id: result.id, ttl: result.ttl });
  }

  /** Ends a lease and deletes its keys, all in one revision. Throws `LEASE_NOT_FOUND`, and the errors of a write. */
  async revoke(id: LeaseId, options: RequestOptions = {}): Promise<{ readonly header: ResponseHeader }> {
    check(CALL_OPTIONS, options);
    check(leaseShape, id, "id");
    const { header } = await this.#host.send({ kind: "leaseRevoke", id }, options);
    return { header };
  }

  /** Renews a lease once: it has its full TTL again. Throws `LEASE_NOT_FOUND` if it has ended. */
  async keepAliveOnce(id: LeaseId, options: RequestOptions = {}): Promise<KeepAliveAnswer> {
    check(CALL_OPTIONS, options);
    check(leaseShape, id, "id");
    const sentAt = this.#host.clock.now();
    const { header, result } = await this.#host.send({ kind: "leaseKeepAlive", id }, options);
    if (result.ttl <= 0) throw notFound(id);
    return printable({ header, id, ttl: result.ttl, deadline: sentAt + result.ttl * 1000 });
  }

  /**
   * Renews a lease from now on, three times within each TTL, also while connections or leaders change. You need not
   * read the answers. If you read them slowly, you get the newest.
   *
   * The renewals stop when `signal` aborts or you leave the iteration. The iteration ends with `LEASE_NOT_FOUND` if the
   * lease has ended. It ends with `TIMEOUT` if the deadline passed without an answer: the lease may have ended, so stop
   * the work that relied on it.
   *
   * @example
   * for await (const { ttl } of client.lease.keepAlive(id, { signal })) console.log(`${ttl} s more`);
   */
  keepAlive(id: LeaseId, options: KeepAliveOptions = {}): KeepAlive {
    check(KEEP_ALIVE_OPTIONS, options);
    check(leaseShape, id, "id");
    return new KeepAlive(this.#host, id, options);
  }

  /**
   * Says how many seconds a lease has left, and with `keys` which keys are on it. If there is no such lease, `ttl` is
   * -1; that is no error. This is a linearizable read, so it needs a quorum.
   */
  async timeToLive(
    id: LeaseId,
    options: RequestOptions & { readonly keys?: boolean | undefined } = {},
  ): Promise<TimeToLiveAnswer> {
    check(TIME_TO_LIVE_OPTIONS, options);
    check(leaseShape, id, "id");
    const { header, result } = await this.#host.send({ kind: "leaseTimeToLive", id, keys: options.keys }, options);
    return printable({ header, id, ttl: result.ttl, grantedTtl: result.grantedTtl, keys: result.keys.map(unshared) });
  }

  /**
   * Returns the time that each lease has left, and how many keys are on it. One call returns at most 1,000 leases. They
   * are sorted by id, and for the next ones, pass the last id as `after`. With `by: "end"`, the leases that end first
   * come first, and `after` does not work. A user sees its own leases, and those with a key that it may read.
   *
   * @example
   * const { leases } = await client.lease.details({ by: "end", limit: 10 });
   * for (const { id, ttl, keys } of leases) console.log(id, ttl, keys);
   */
  async details(options: LeaseDetailsOptions & RequestOptions = {}): Promise<LeaseDetailsAnswer> {
    check(DETAILS_OPTIONS, options);
    const { by, after, limit } = options;
    const { header, result } = await this.#host.send({ kind: "leases", by, after, limit }, options);
    return { header, leases: result.leases.map(printable), more: result.more };
  }

  /**
   * Lists all leases that the answering member knows. A user sees its own leases, and those with a key that it may read.
   */
  async list(options: RequestOptions = {}): Promise<LeaseListAnswer> {
    check(CALL_OPTIONS, options);
    const { header, result } = await this.#host.send({ kind: "leaseList", onlyReadable: true }, options);
    return printable({ header, leases: result.leases });
  }
}

/** The time limit of the first attempt, while the TTL is still unknown. */
const FIRST_MS = 5_000;
/** An attempt may take a third of the TTL within these limits, so that another member can still be asked. */
const ATTEMPT_MS_MIN = 500;
const ATTEMPT_MS_MAX = 5_000;
const RETRY_MS = 500;

/**
 * A lease that is being renewed, as `client.lease.keepAlive()` returns it. Each renewal can be read with `for await`.
 * Leaving the loop, `close()` and `await using` stop the renewals.
 */
export class KeepAlive implements AsyncIterableIterator<KeepAliveAnswer>, AsyncDisposable {
  readonly id: LeaseId;
  /**
   * Resolves when the renewals have stopped: with the error (`CANCELLED` if `signal` aborted), or with `undefined` if
   * you left the loop.
   */
  readonly ended: Promise<unknown>;
  readonly #host: LeaseHost;
  readonly #stop = new AbortController();
  #deadline: number | undefined;
  /** Fires at the deadline. */
  #overdue: Timer | undefined;
  /** The newest answer, until `next()` returns it. */
  #newest: KeepAliveAnswer | undefined;
  readonly #takers: Deferred<IteratorResult<KeepAliveAnswer, undefined>>[] = [];
  #end: { readonly reason: unknown } | undefined;
  #reported = false;

  /** @internal */
  constructor(host: LeaseHost, id: LeaseId, { signal, since }: KeepAliveOptions) {
    this.#host = host;
    this.id = id;
    if (since !== undefined) this.#renewed(since.deadline);
    const forget = onceAborted(signal, () => this.#stop.abort(new StoreError("CANCELLED", { cause: signal?.reason })));
    const stopped = new Promise<unknown>((resolve) => {
      const { signal: stop } = this.#stop;
      onceAborted(stop, () => resolve(reasonOf(stop)));
    });
    // `ended` resolves at once, even if a renewal is still waiting for its answer.
    this.ended = Promise.race([stopped, this.#run(since === undefined ? FIRST_MS : attemptMs(since.ttl))]).then(
      (reason) => {
        forget();
        this.#overdue?.cancel();
        this.#stop.abort();
        this.#end = { reason };
        for (const taker of this.#takers.splice(0)) this.#tellEnd(taker);
        return reason;
      },
    );
  }

  /**
   * The lease lives at least until this time, in milliseconds of the client's monotonic clock. `undefined` before the
   * first answer.
   */
  get deadline(): number | undefined {
    return this.#deadline;
  }

  /** Waits for the next renewal. */
  next(): Promise<IteratorResult<KeepAliveAnswer, undefined>> {
    const taker = deferred<IteratorResult<KeepAliveAnswer, undefined>>();
    const value = this.#newest;
    this.#newest = undefined;
    if (value !== undefined) taker.resolve({ done: false, value });
    else if (this.#end !== undefined) this.#tellEnd(taker);
    else this.#takers.push(taker);
    return taker.promise.catch(throwForCaller);
  }

  async return(): Promise<IteratorResult<KeepAliveAnswer, undefined>> {
    this.#stop.abort();
    await this.ended;
    this.#reported = true;
    this.#newest = undefined;
    return { done: true, value: undefined };
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Stops the renewals. The lease then ends after its TTL. Safe to call twice. */
  async close(): Promise<void> {
    await this.return();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }

  /** The first `next()` after the end rejects with the error. Later ones return `done`. */
  #tellEnd(taker: Deferred<IteratorResult<KeepAliveAnswer, undefined>>): void {
    const reason = this.#end?.reason;
    if (this.#reported || reason === undefined) {
      taker.resolve({ done: true, value: undefined });
      return;
    }
    this.#reported = true;
    taker.reject(reason);
  }

  #deliver(answer: KeepAliveAnswer): void {
    const taker = this.#takers.shift();
    if (taker === undefined) this.#newest = answer;
    else taker.resolve({ done: false, value: answer });
  }

  #renewed(deadline: number): void {
    const { clock } = this.#host;
    this.#deadline = deadline;
    this.#overdue?.cancel();
    this.#overdue = clock.after(deadline - clock.now(), () => this.#stop.abort(tooLate()));
  }

  /** Renews the lease until the end, and resolves with the reason. Never rejects. */
  async #run(firstMs: number): Promise<unknown> {
    const { clock, send, pause } = this.#host;
    const { signal } = this.#stop;
    const request = { kind: "leaseKeepAlive", id: this.id } as const;
    let mostMs = firstMs;
    for (;;) {
      let wait: number;
      const sentAt = clock.now();
      try {
        const left = this.#deadline === undefined ? FIRST_MS : Math.max(1, this.#deadline - sentAt);
        const { header, result } = await send(request, { signal, timeoutMs: Math.min(mostMs, left) });
        const { ttl } = result;
        if (signal.aborted) return reasonOf(signal);
        if (ttl <= 0) return notFound(this.id);
        const deadline = sentAt + ttl * 1000;
        const now = clock.now();
        // The answer was handled only after the deadline, for example because this process was suspended.
        if (deadline <= now) return tooLate();
        this.#renewed(deadline);
        this.#deliver(printable({ header, id: this.id, ttl, deadline }));
        mostMs = attemptMs(ttl);
        wait = Math.max(0, sentAt + (ttl * 1000) / 3 - now);
      } catch (error) {
        if (signal.aborted) return reasonOf(signal);
        if (this.#deadline === undefined || !StoreError.is(error) || isFinal(error)) return error;
        wait = RETRY_MS;
      }
      try {
        if (!signal.aborted) await pause(wait, signal);
      } catch (error) {
        if (!signal.aborted) return error;
      }
      if (signal.aborted) return reasonOf(signal);
      // After a suspension, this code may run before the timer that fires at the deadline.
      if (this.#deadline !== undefined && this.#deadline <= clock.now()) return tooLate();
    }
  }
}

/** After these errors, a further attempt would get the same error. */
const FINAL: ReadonlySet<Status> = new Set<Status>([
  "CANCELLED",
  "INVALID_ARGUMENT",
  "NOT_FOUND",
  "PERMISSION_DENIED",
  "UNAUTHENTICATED",
]);

function isFinal({ status, code }: StoreError): boolean {
  return FINAL.has(status) || code === "CLUSTER_MISMATCH";
}

function attemptMs(ttl: number): number {
  return Math.min(ATTEMPT_MS_MAX, Math.max(ATTEMPT_MS_MIN, (ttl * 1000) / 3));
}

function notFound(id: LeaseId): StoreError {
  return new StoreError("LEASE_NOT_FOUND", { details: { leaseId: id } });
}

/** Undefined if the caller left the iteration. */
function reasonOf(stop: AbortSignal): unknown {
  return stop.reason instanceof StoreError ? stop.reason : undefined;
}

function tooLate(): StoreError {
  return new StoreError("TIMEOUT", {
    outcome: "unknown",
    message: "quorate: the lease was not renewed before its deadline",
  });
}
