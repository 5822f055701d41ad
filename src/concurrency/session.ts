import { toHex } from "../base/bytes.ts";
import { deferred } from "../base/deferred.ts";
import { forCaller, malformedRequest, StoreError } from "../base/errors.ts";
import { type LeaseId, NO_LEASE } from "../base/ids.ts";
import { jsonOf } from "../base/printable.ts";
import { check, leading, object, type Shape, shape } from "../base/validate.ts";
import { CALL, leaseShape, type RequestOptions } from "../client/kv.ts";
import type { KeepAlive, KeepAliveAnswer } from "../client/lease.ts";
import { rejectYielding } from "../client/loops.ts";
import type { ClientView } from "../client/namespace.ts";
import { clientShape } from "./call-context.ts";

/** `signal` and `timeoutMs` apply to opening the session, not to its life. */
export interface SessionOptions extends RequestOptions {
  /**
   * If the process dies or is cut off, the session ends after this many seconds. Default 60, as in etcd. The server
   * raises a TTL that is too short.
   */
  readonly ttl?: number | undefined;
  /**
   * Uses this lease instead of a new one. `ttl` has no effect then. Processes that use the same lock or election each
   * need a lease of their own.
   */
  readonly lease?: LeaseId | undefined;
}

export const ttlShape: Shape<number> = shape(
  "a whole number of seconds from 1 on",
  (ttl) => Number.isSafeInteger(ttl) && Number(ttl) > 0,
);
const OPTIONS: Shape<SessionOptions> = object({ ...CALL, ttl: ttlShape, lease: leaseShape });
export const sessionShape: Shape<Session> = leading("a session", "assertHeld", "orphan");

const TTL = 60;

type SessionLease = Pick<KeepAliveAnswer, "id" | "ttl" | "deadline">;

const closing = (): StoreError => new StoreError("CANCELLED", { message: "quorate: the client is closed or closing" });

/**
 * A lease that is renewed until you close the session. Lost connections and new leaders do not end it. When the session
 * ends, its locks and leaderships end too, and keys that were put with `lease: session.lease` are deleted.
 *
 * A process that was suspended or cut off for longer than the TTL has lost its session. When the process continues,
 * `signal` aborts in the first turn of the event loop, and `assertHeld()` throws even before that. To keep late writes
 * out, put them in a transaction with the condition of the `Mutex` or `Election`.
 *
 * @example
 * await using session = await Session.open(client, { ttl: 10 });
 * await client.put("workers/7", "here", { lease: session.lease });
 * session.signal.addEventListener("abort", () => stopWork());
 */
export class Session implements AsyncDisposable {
  /** The client that the session was opened with. */
  readonly client: ClientView;
  /** The lease. Keys that are put on it are deleted when the lease ends. */
  readonly lease: LeaseId;
  /** Time to live in seconds, as the server granted it. */
  readonly ttl: number;
  /**
   * The value of the keys of this session's locks. It tells people who holds a lock.
   *
   * @internal
   */
  readonly holder: string;
  /**
   * A function of the application runs under this session, and the session is closed when the function ends.
   *
   * @internal
   */
  hasJob: boolean = false;
  readonly #keepAlive: KeepAlive;
  readonly #abort = new AbortController();
  /** Removes the session from the open sessions of its client. */
  readonly #unregister: () => void;
  readonly #closed = deferred<void>();
  #closing: Promise<void> | undefined;
  /** False for a lease that the caller gave, and after `orphan()`: such a lease is meant to outlive the client. */
  #endsWithClient: boolean;

  private constructor(client: ClientView, { id: lease, ttl, deadline }: SessionLease, isGranted: boolean) {
    const { random, holder, sessions } = client.host;
    if (sessions.isClosing) throw closing();
    this.client = client;
    this.lease = lease;
    this.ttl = ttl;
    // Another session may have the same lease. After a lost answer, the value shows whose key is in the queue.
    this.holder = isGranted ? holder : `${holder} ${toHex(random.bytes(3))}`;
    this.#endsWithClient = isGranted;
    this.#unregister = sessions.add({
      abort: () => this.#end(this.#lost("quorate: the session ends because its client closes")),
      revoke: async (graceOver) => {
        if (this.hasJob) await Promise.race([this.#closed.promise, graceOver]);
        if (this.#endsWithClient || this.#closing !== undefined) await this[Symbol.asyncDispose]();
      },
    });
    this.#keepAlive = client.lease.keepAlive(lease, { since: { ttl, deadline } });
    void this.#keepAlive.ended.then((reason) => this.#lose(reason));
  }

  /**
   * Grants a lease, or uses the one given, and begins to renew it. Throws `INVALID_REQUEST` if the TTL is not a whole
   * number of seconds above 0, `LEASE_TTL_TOO_LARGE`, `LEASE_NOT_FOUND` for the lease given, and the errors of a write.
   */
  static async open(client: ClientView, options: SessionOptions = {}): Promise<Session> {
    check(clientShape, client, "client");
    check(OPTIONS, options);
    const { ttl = TTL, lease, signal, timeoutMs } = options;
    const call = { signal, timeoutMs };
    const { clock, sessions } = client.host;
    if (sessions.isClosing) return await rejectYielding(clock, closing());
    if (lease === undefined) {
      const sentAt = clock.now();
      const granted = await client.lease.grant(ttl, call);
      return new Session(client, { ...granted, deadline: sentAt + granted.ttl * 1000 }, true);
    }
    if (lease === NO_LEASE) throw malformedRequest("the lease of a session must be a lease's id");
    return new Session(client, await client.lease.keepAliveOnce(lease, call), false);
  }

  toJSON(): unknown {
    return jsonOf({ lease: this.lease, ttl: this.ttl });
  }

  /**
   * Aborts when the session has ended, whether it was lost or closed. The reason is a `StoreError` with the code
   * `SESSION_LOST`.
   */
  get signal(): AbortSignal {
    this.#look();
    return this.#abort.signal;
  }

  /** The session lives at least until this time, in milliseconds of the client's monotonic clock. */
  get deadline(): number {
    return this.#keepAlive.deadline ?? 0;
  }

  /**
   * Throws `SESSION_LOST` if the session may have ended. It only looks at the clock, so it is cheap: call it right
   * before work that relies on the session.
   */
  assertHeld(): void {
    this.#look();
    if (this.#abort.signal.aborted) throw forCaller(this.#abort.signal.reason);
  }

  /** Stops renewing the lease, but does not revoke it. Keys on the lease live on for up to one TTL. */
  orphan(): void {
    this.#endsWithClient = false;
    this.#end(this.#lost("quorate: the session is orphaned"));
  }

  /**
   * Ends the lease and deletes its keys, all in one revision. If no member can be reached, rejects, and the lease ends
   * by itself within one TTL. If the lease has ended already, resolves. Safe to call twice.
   */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /** Like `close`, but never rejects. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close().catch(() => {});
  }

  async #close(): Promise<void> {
    // The lease ends by itself, and Docker kills a program ten seconds after SIGTERM. So do not wait long for an answer.
    const timeoutMs = Math.min(this.ttl * 1000, this.#abort.signal.aborted ? 2_000 : 5_000);
    this.#end(this.#lost("quorate: the session is closed"));
    try {
      await this.client.lease.revoke(this.lease, { timeoutMs });
    } catch (error) {
      if (!StoreError.is(error, "LEASE_NOT_FOUND")) throw error;
    } finally {
      this.#unregister();
      this.#closed.resolve();
    }
  }

  /** Compares the deadline with the clock, because after a pause of this process the timers may not have run yet. */
  #look(): void {
    if (this.client.host.clock.now() >= this.deadline) this.#lose(undefined);
  }

  #lose(cause: unknown): void {
    if (this.#closing === undefined) this.#unregister();
    if (!this.#abort.signal.aborted) this.#end(this.#lost(undefined, cause));
  }

  #lost(message?: string, cause?: unknown): StoreError {
    return new StoreError("SESSION_LOST", { details: { leaseId: this.lease }, message, cause });
  }

  #end(reason: StoreError): void {
    if (this.#abort.signal.aborted) return;
    this.#abort.abort(reason);
    void this.#keepAlive.return();
  }
}
