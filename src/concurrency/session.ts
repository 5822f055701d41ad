import { Cancellation, onceAborted } from "../base/abort.ts";
import { toHex } from "../base/bytes.ts";
import { forCaller, malformedRequest, StoreError } from "../base/errors.ts";
import { type LeaseId, NO_LEASE } from "../base/ids.ts";
import { jsonOf } from "../base/printable.ts";
import { check, extended, firstArgument, type Schema, seconds } from "../base/validate.ts";
import { warnOfIgnoredOptions } from "../client/ignored-options.ts";
import { CALL, leaseSchema, type RequestOptions } from "../client/kv.ts";
import type { KeepAlive, LeaseKeepAliveResponse } from "../client/lease.ts";
import { rejectYielding } from "../client/loops.ts";
import type { ClientView } from "../client/namespace.ts";
import type { Job } from "../client/open-sessions.ts";
import { suspendedMsOf, type Timer } from "../platform/clock.ts";
import { clientSchema } from "./call-context.ts";

/** `signal` and `timeoutMs` apply to opening the session, not to its lifetime. */
export interface SessionOptions extends RequestOptions {
  /**
   * The TTL in seconds. If the process crashes or is partitioned from the cluster, the session expires after this time.
   * Default 60, as in etcd. The server raises a TTL that is too short. From 1,000 on, the client warns once.
   */
  readonly ttl?: number | undefined;
  /**
   * Uses this lease instead of granting a new one. `ttl` then has no effect. Processes that use the same lock or
   * election each need their own lease.
   */
  readonly lease?: LeaseId | undefined;
}

const OPTIONS: Schema<SessionOptions> = extended(CALL, { ttl: seconds, lease: leaseSchema });
export const sessionSchema: Schema<Session> = firstArgument("a session", "assertHeld", "orphan");

const TTL = 60;
/** From this TTL on, the caller has probably meant milliseconds. */
const LONG_TTL = 1_000;
const CLIENT_CLOSING = "quorate: the session is closed because its client is closing";

/** Without a warning, the mistake would show only after a crash. */
export function warnOfLongTtl(client: ClientView, ttl: number): void {
  if (ttl < LONG_TTL) return;
  const time = ttl < 7_200 ? `${Math.round(ttl / 60)} minutes` : `${Math.round(ttl / 3_600)} hours`;
  client.host.warnOnce(
    `ttl is in seconds, not milliseconds: with ttl ${ttl}, a lock, a leadership or an ephemeral key outlives a crashed process by up to ${time}`,
    "long ttl",
  );
}

/** `deadline` is on the client's clock. */
type SessionLease = Pick<LeaseKeepAliveResponse, "id" | "ttl" | "deadline">;

export const closing = (): StoreError =>
  new StoreError("CANCELLED", { message: "quorate: the client is closed or closing" });

/** Why the signal of a lock aborts at `close()`. The work has begun, so the outcome is unknown. */
export const interrupted = (cause?: unknown): StoreError =>
  new StoreError("CANCELLED", { outcome: "unknown", message: "quorate: the client is closing", cause });

/**
 * A lease that is kept alive until you close the session. It survives lost connections and leader changes. When the
 * session expires or is closed, its locks and leaderships are released, and keys that were put with `lease:
 * session.lease` are deleted.
 *
 * A process that was paused, suspended or partitioned from the cluster for longer than the TTL has lost its session. When the
 * process resumes, `signal` aborts in the first iteration of the event loop, or within a second after a suspend.
 * `assertHeld()` throws even before that. To fence off late writes, put them in a transaction with the condition of the `Mutex` or `Election`.
 *
 * @example
 * await using session = await Session.open(client, { ttl: 10 });
 * await client.put("workers/7", "here", { lease: session.lease });
 * session.signal.addEventListener("abort", () => stopWork());
 */
export class Session implements AsyncDisposable {
  /** The client that the session was opened with. */
  readonly client: ClientView;
  /** The session's lease. Keys attached to it are deleted when it expires or is revoked. */
  readonly lease: LeaseId;
  /** The time to live in seconds, as granted by the server. */
  readonly ttl: number;
  /**
   * The value stored in this session's lock keys. It shows operators which process holds a lock.
   *
   * @internal
   */
  readonly holder: string;
  /**
   * Aborts when the session is lost or closed. It does not check the clock.
   *
   * @internal
   */
  readonly ended: Cancellation = new Cancellation();
  /** The deadline until the first renewal. */
  readonly #firstDeadline: number;
  /** Starts the keep-alives after a third of the TTL. Most locks are released sooner, and never need one. */
  #firstRenewal: Timer | undefined;
  #keepAlive: KeepAlive | undefined;
  readonly #unsubscribeClient: (() => void) | undefined;
  /** Removes the session from the open sessions of its client. */
  #unregister: () => void;
  #closing: Promise<void> | undefined;
  #hasJob = false;
  #stopping: Cancellation | undefined;
  /** Set while a `Mutex` of this session holds its lock. */
  #locks: { count: number; readonly released: PromiseWithResolvers<void> } | undefined;
  /** False for a lease that the caller passed in, and after `orphan()`: such a lease is meant to outlive the client. */
  #endsWithClient: boolean;

  private constructor(client: ClientView, { id: lease, ttl, deadline }: SessionLease, isGranted: boolean) {
    const { clock, random, holder, sessions, closed } = client.host;
    if (sessions.isClosing) throw closing();
    this.client = client;
    this.lease = lease;
    this.ttl = ttl;
    // Another session may have the same lease. After a lost response, the value shows whose key is in the queue.
    this.holder = isGranted ? holder : `${holder} ${toHex(random.bytes(3))}`;
    this.#endsWithClient = isGranted;
    this.#unregister = sessions.add({
      abort: (cause) => (cause === undefined && this.#locks !== undefined ? this.#interrupt() : this.#abort(cause)),
      discard: () => void (this.#endsWithClient && this[Symbol.asyncDispose]()),
      revoke: async () => {
        if (this.#locks !== undefined) await this.#locks.released.promise;
        if (this.#endsWithClient || this.#closing !== undefined) await this[Symbol.asyncDispose]();
      },
    });
    this.#firstDeadline = deadline;
    this.#firstRenewal = clock.after(Math.max(0, deadline - (2 * ttl * 1000) / 3 - clock.now()), () => {
      this.#firstRenewal = undefined;
      if (!this.isAlive) return;
      this.#keepAlive = client.lease.keepAlive(lease, { since: { ttl, deadline: this.deadline } });
      void this.#keepAlive.ended.then((reason) => this.#lose(reason));
    });
    this.#unsubscribeClient = onceAborted(closed, () => this.#lose(closed.reason));
  }

  /**
   * A session on a lease that the caller has just granted.
   *
   * @internal
   */
  static granted(client: ClientView, lease: SessionLease): Session {
    return new Session(client, lease, true);
  }

  /**
   * Grants a lease, or uses the given one, and starts keeping it alive. Throws `INVALID_REQUEST` if the TTL is not a
   * positive integer, `LEASE_TTL_TOO_LARGE`, `LEASE_NOT_FOUND` if the given lease does not exist, and the errors of a
   * write.
   */
  static async open(client: ClientView, options: SessionOptions = {}): Promise<Session> {
    check(clientSchema, client, "client");
    check(OPTIONS, options);
    const { ttl = TTL, lease, signal, timeoutMs } = options;
    const call = { signal, timeoutMs };
    const { clock, sessions } = client.host;
    if (sessions.isClosing) return await rejectYielding(clock, closing());
    const sentAt = clock.now();
    if (lease === undefined) {
      warnOfLongTtl(client, ttl);
      const granted = await client.lease.grant(ttl, call);
      return new Session(client, { ...granted, deadline: sentAt + granted.ttl * 1000 }, true);
    }
    if (lease === NO_LEASE) throw malformedRequest("the lease of a session must be a lease id");
    const renewed = await client.lease.keepAliveOnce(lease, call);
    return new Session(client, { ...renewed, deadline: sentAt + renewed.ttl * 1000 }, false);
  }

  /**
   * Call this before the application works under this session, and close the session when that work has finished. Returns
   * false if the client is closing: the lease may then be revoked already, so the work must not begin.
   *
   * @internal
   */
  startJob({ describe, interrupt, abandon }: Pick<Job, "describe" | "interrupt" | "abandon">): boolean {
    const { sessions } = this.client.host;
    if (sessions.isClosing) return false;
    if (this.ended.aborted || this.#hasJob) return true;
    this.#hasJob = true;
    this.#unregister();
    this.#unregister = sessions.addJob({
      describe,
      interrupt,
      abandon,
      isReleasing: () => this.#closing !== undefined,
      abort: (cause) => this.#abort(cause),
      discard: () => void this[Symbol.asyncDispose](),
    });
    return true;
  }

  /**
   * Like `startJob`, for one of several locks on a session that the application closes. The session must be alive.
   * Returns a function to call once, when the lock is released or lost.
   *
   * @internal
   */
  addLock(job: Pick<Job, "describe" | "interrupt" | "isReleasing">): () => void {
    const { sessions } = this.client.host;
    const locks = (this.#locks ??= { count: 0, released: Promise.withResolvers() });
    locks.count += 1;
    const remove = sessions.addJob({
      ...job,
      abort: (cause) => {
        // `close()` has stopped waiting. The work may go on, so the lease must expire.
        if (cause === undefined) this.#endsWithClient = false;
        this.#abort(cause);
      },
    });
    if (sessions.isClosing) job.interrupt();
    return () => {
      remove();
      if (--locks.count > 0) return;
      this.#locks = undefined;
      if (sessions.isClosing) this.#abort(undefined);
      locks.released.resolve();
    };
  }

  /** Returns the lease id, as a decimal string, and the TTL. */
  toJSON(): unknown {
    return jsonOf({ lease: this.lease, ttl: this.ttl });
  }

  /**
   * Aborts when the session is lost or closed, and when its client or its node begins to close. The reason is a
   * `StoreError` with the code `SESSION_LOST`.
   */
  get signal(): AbortSignal {
    this.#checkDeadline();
    return this.stopping.signal;
  }

  /**
   * Aborts like `signal`, but does not check the clock. It aborts before `ended` if `close()` waits for a `Mutex`.
   *
   * @internal
   */
  get stopping(): Cancellation {
    // Created late, because most sessions belong to one lock call, and never need it.
    this.#stopping ??= new Cancellation();
    if (this.ended.aborted) this.#stopping.abort(() => this.ended.reason);
    return this.#stopping;
  }

  /**
   * False once the session may have expired, or is closed.
   *
   * @internal
   */
  get isAlive(): boolean {
    this.#checkDeadline();
    return !this.ended.aborted;
  }

  /**
   * The session is guaranteed to live until this time, in milliseconds of `performance.now()`. After a suspend of the
   * machine, it is that much earlier.
   */
  get deadline(): number {
    return this.expiresAt - suspendedMsOf(this.client.host.clock);
  }

  /**
   * `deadline` on the client's clock.
   *
   * @internal
   */
  get expiresAt(): number {
    return this.#keepAlive?.expiresAt ?? this.#firstDeadline;
  }

  /**
   * Throws `SESSION_LOST` if the session may have expired, or is closed. It only checks the clock, so it is cheap: call
   * it right before work that relies on the session.
   */
  assertHeld(): void {
    if (!this.isAlive) throw forCaller(this.ended.reason);
  }

  /** Stops renewing the lease, but does not revoke it. Its keys remain for up to one TTL. */
  orphan(): void {
    this.#endsWithClient = false;
    this.#end("quorate: the session is orphaned");
  }

  /**
   * Revokes the lease and deletes its keys, all in one revision. If no member is reachable, this rejects, and the lease
   * expires by itself within one TTL. If the lease is already gone, this resolves. Safe to call twice.
   */
  close(): Promise<void>;
  close(ignored?: unknown): Promise<void> {
    warnOfIgnoredOptions("session.close", ignored, this.client.host.warnOnce);
    // The lease expires by itself, and Docker kills a process ten seconds after SIGTERM. So do not wait long for a
    // response.
    const timeoutMs = Math.min(this.ttl * 1000, this.ended.aborted ? 2_000 : 5_000);
    const hadLocks = this.#locks !== undefined;
    this.#closing ??= this.#close(() => this.#revoke(timeoutMs));
    // `close()` of the client waits for the locks. It must not cancel the revoke that releases them.
    if (hadLocks) this.client.host.sessions.addCleanup(this.#closing.catch(() => {}));
    return this.#closing;
  }

  /** Like `close`, but never rejects. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close().catch(() => {});
  }

  /**
   * Like `close`, but `revoke` revokes the lease. A later `close` waits for it, and sends nothing.
   *
   * @internal
   */
  closeWith<T>(revoke: () => Promise<T>): Promise<T> {
    const closed = this.#close(revoke);
    const ignore = (): void => {};
    this.#closing ??= closed.then(ignore, ignore);
    return closed;
  }

  async #close<T>(revoke: () => Promise<T>): Promise<T> {
    this.#end("quorate: the session is closed");
    try {
      return await revoke();
    } finally {
      this.#unregister();
    }
  }

  async #revoke(timeoutMs: number): Promise<void> {
    try {
      await this.client.lease.revoke(this.lease, { timeoutMs });
    } catch (error) {
      if (!StoreError.is(error, "LEASE_NOT_FOUND")) throw error;
    }
  }

  /** Compares the deadline with the clock, because after a process pause the timers may not have fired yet. */
  #checkDeadline(): void {
    if (this.client.host.clock.now() >= this.expiresAt) this.#lose(undefined);
  }

  #interrupt(): void {
    this.stopping.abort(() => this.#lostError(CLIENT_CLOSING));
  }

  #abort(cause: unknown): void {
    this.#lose(cause, cause === undefined ? CLIENT_CLOSING : undefined);
  }

  #lose(cause: unknown, message?: string): void {
    if (this.#closing === undefined) this.#unregister();
    this.#end(message, cause);
  }

  #end(message: string | undefined, cause?: unknown): void {
    if (this.ended.aborted) return;
    this.#firstRenewal?.cancel();
    this.#unsubscribeClient?.();
    this.ended.abort(() => this.#lostError(message, cause));
    this.#stopping?.abort(() => this.ended.reason);
    void this.#keepAlive?.return();
  }

  #lostError(message: string | undefined, cause?: unknown): StoreError {
    return new StoreError("SESSION_LOST", { details: { leaseId: this.lease }, message, cause });
  }
}
