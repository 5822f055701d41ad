/** Ephemeral keys, for service discovery: keeps a key registered for as long as its process is alive. */

import { onceAborted } from "../base/abort.ts";
import { unshared } from "../base/bytes.ts";
import { forCaller, StoreError } from "../base/errors.ts";
import { type LeaseId, NO_LEASE } from "../base/ids.ts";
import { quoted } from "../base/printable.ts";
import { check } from "../base/validate.ts";
import { warnOfIgnoredOptions } from "../client/ignored-options.ts";
import { bytesOf, CALL_OPTIONS, type RequestOptions } from "../client/kv.ts";
import type { ClientView } from "../client/namespace.ts";
import { compare, op } from "../client/txn.ts";
import { awaitCleanup } from "../lock-queue/waiter.ts";
import { ClientCallContext, clientSchema, type WaitOptions, warnOfFailure } from "./call-context.ts";
import { followKey } from "./follow-key.ts";
import { LOCK_OPTIONS, type LockOptions, TTL } from "./locks/lock.ts";
import { Session } from "./session.ts";

/** One call of `set`. */
interface Change {
  readonly value: Uint8Array;
  readonly written: PromiseWithResolvers<void>;
  /** True once the caller has stopped waiting. */
  isAbandoned: boolean;
  /** True once an attempt may have been applied. No later error may then say "rejected". */
  isUncertain: boolean;
}

/** An ephemeral key: it exists while its process is running. `putEphemeral` creates it, and `close` deletes it. */
export class EphemeralKey implements AsyncDisposable {
  readonly #client: ClientView;
  readonly #key: Uint8Array;
  readonly #ttl: number;
  readonly #closed = new AbortController();
  #lost = new AbortController();
  #value: Uint8Array;
  #session: Session | undefined;
  /** Resolves when the key is registered. Rejects if that is impossible. */
  #registered: Promise<Session> | undefined;
  /** The changes that are not written yet. They are written in this order, so that the last one wins. */
  readonly #changes = new Set<Change>();
  #newest: Change | undefined;
  #isWriting = false;

  /** @internal */
  constructor(client: ClientView, key: Uint8Array, value: Uint8Array, ttl: number) {
    this.#client = client;
    this.#key = unshared(key);
    this.#value = unshared(value);
    this.#ttl = ttl;
  }

  /**
   * Aborts with `SESSION_LOST` if another process has registered the key. When that key is gone, this process registers
   * again, and `signal` is then a new one. It also aborts if the key cannot be registered any more, for example with
   * `PERMISSION_DENIED`.
   */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  get #text(): string {
    return `the ephemeral key ${quoted(this.#key)}`;
  }

  /**
   * Changes the value. Throws `SESSION_LOST` while another process has the key, and the errors of a write. If the write
   * was rejected, the key keeps its old value.
   *
   * `timeoutMs` defaults to that of the client. It and `signal` end only the wait, with the outcome "unknown". The value
   * is still written when the cluster is back, unless a later call has replaced it.
   */
  async set(value: string | Uint8Array, options: RequestOptions = {}): Promise<void> {
    check(CALL_OPTIONS, options);
    const bytes = unshared(bytesOf(value, "value"));
    const change: Change = { value: bytes, written: Promise.withResolvers(), isAbandoned: false, isUncertain: false };
    const { signal, timeoutMs = this.#client.host.timeoutMs } = options;
    const what = (): string => `the change of ${this.#text}`;
    using context = new ClientCallContext(this.#client, { signal, timeoutMs, what });
    context.throwIfEnded();
    // A change that is abandoned and replaced is dropped. Otherwise the changes would pile up during an outage.
    if (this.#newest?.isAbandoned === true) this.#changes.delete(this.#newest);
    this.#newest = change;
    this.#changes.add(change);
    if (!this.#isWriting) void this.#writeChanges();
    try {
      await context.until(change.written.promise);
    } catch (error) {
      if (error !== context.ended) throw forCaller(error, change.isUncertain ? "unknown" : undefined);
      change.isAbandoned = true;
      if (change !== this.#newest) this.#changes.delete(change);
      throw forCaller(error, "unknown");
    }
  }

  /** Never rejects. */
  async #writeChanges(): Promise<void> {
    this.#isWriting = true;
    // The loop also visits the changes that are added meanwhile.
    for (const change of this.#changes) {
      await this.#change(change).then(change.written.resolve, (error: unknown) => {
        if (change.isAbandoned)
          warnOfFailure(this.#client, "set failed", `${this.#text} did not get its new value`, error, this.#text);
        else change.written.reject(error);
      });
      this.#changes.delete(change);
    }
    this.#isWriting = false;
  }

  async #change(change: Change): Promise<void> {
    const { value } = change;
    const noteFailure = (error: unknown): never => {
      change.isUncertain ||= StoreError.is(error) && error.outcome !== "rejected";
      throw error;
    };
    using closing = new ClientCallContext(this.#client, {}, this.#closed.signal);
    for (;;) {
      const session = await closing.until(this.#registered!);
      // The lease of a lost session may still exist. Do not attach the key to it, because the key would expire with it.
      using context = new ClientCallContext(this.#client, { signal: closing.signal }, session.signal);
      try {
        const isOurs = compare.lease(this.#key, "=", session.lease);
        const put = op.put(this.#key, value, { lease: session.lease });
        const attempt = (call: WaitOptions) => this.#client.txn(call).if(isOurs).then(put).commit().catch(noteFailure);
        if ((await context.retry(attempt)).succeeded) {
          this.#value = value;
          return;
        }
      } catch (error) {
        if (!StoreError.is(error, "LEASE_NOT_FOUND") && !StoreError.is(error, "SESSION_LOST")) throw error;
      }
      // The key or the lease is gone, or another process has registered the key. Ending the session triggers the next
      // registration, which finds out which.
      session.orphan();
    }
  }

  /**
   * Deletes the key and stops keeping it alive. Never rejects: if no member responds, the key expires after `ttl`
   * seconds. Safe to call twice.
   */
  close(): Promise<void>;
  async close(ignored?: unknown): Promise<void> {
    warnOfIgnoredOptions("ephemeralKey.close", ignored, this.#client.host.warnOnce);
    this.#closed.abort(new StoreError("CANCELLED"));
    await this.#session?.[Symbol.asyncDispose]();
  }

  /** Like `close`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /**
   * `before` is the lease of the lost session.
   *
   * @internal
   */
  register(context: ClientCallContext, before?: LeaseId): Promise<Session> {
    this.#registered = this.#register(context, before);
    return this.#registered;
  }

  async #register(context: ClientCallContext, before?: LeaseId): Promise<Session> {
    // Only the first registration has a caller that can handle a full store.
    const write = <T>(step: () => Promise<T>): Promise<T> =>
      before === undefined ? step() : context.retryWhileFull(this.#text, step);
    const open = (call: WaitOptions) => Session.open(this.#client, { ttl: this.#ttl, ...call });
    for (;;) {
      const session = await write(() => context.retry(open));
      this.#session = session;
      let revision: number;
      try {
        this.#closed.signal.throwIfAborted();
        revision = await write(() => this.#put(session.lease, context, before));
      } catch (error) {
        await awaitCleanup(session.client.host, session.close(), context.cancellation);
        if (StoreError.is(error, "LEASE_NOT_FOUND")) continue;
        throw error;
      }
      void followKey(session, session.ended, {
        key: this.#key,
        revision,
        isOurs: ({ lease }) => lease === session.lease,
        // The lease no longer has a key. Closing its session triggers the next registration.
        lost: () => void session[Symbol.asyncDispose](),
      });
      if (this.#lost.signal.aborted) this.#lost = new AbortController();
      onceAborted(session.signal, () => void this.#reregister(session.lease));
      return session;
    }
  }

  /** Never rejects. */
  async #reregister(before: LeaseId): Promise<void> {
    if (this.#closed.signal.aborted) return;
    using context = new ClientCallContext(this.#client, {}, this.#closed.signal);
    try {
      if (await this.#tryRegister(context, before)) {
        // Not earlier: a session also ends if the client closes, or if another process takes the key over.
        const message = `${this.#text} or its session was lost. The key is registered again`;
        this.#client.host.warn(message, "registered again", this.#text);
        return;
      }
      do await this.#waitUntilGone(context);
      while (!(await this.#tryRegister(context, before)));
    } catch (error) {
      if (this.#closed.signal.aborted) return;
      this.#lost.abort(error);
      warnOfFailure(this.#client, "not registered", `${this.#text} is no longer registered`, error, this.#text);
    }
  }

  /** Returns false if another process has the key. */
  async #tryRegister(context: ClientCallContext, before: LeaseId): Promise<boolean> {
    try {
      await this.register(context, before);
      return true;
    } catch (error) {
      context.throwIfEnded();
      if (!StoreError.is(error, "SESSION_LOST")) throw error;
      this.#lost.abort(error);
      this.#client.host.warn(
        `another process has registered ${this.#text}. This one waits until that key is gone`,
        "displaced",
        this.#text,
      );
      return false;
    }
  }

  /** Only reads. A registration would renew the other lease, which would then outlive its process. */
  async #waitUntilGone(context: ClientCallContext): Promise<void> {
    const [client, key, timeoutMs] = [this.#client, this.#key, this.#ttl * 1_000];
    const read = { kind: "range", key, countOnly: true } as const;
    for (;;) {
      const { header, result } = await context.retry((call) => client.request(read, call, "lock"));
      if (result.count === 0) return;
      // A watch can stall without an error, so read again after one TTL.
      using watching = new ClientCallContext(client, { timeoutMs }, context.cancellation);
      const options = { startRevision: header.revision + 1, noPut: true, signal: watching.signal };
      try {
        for await (const { events } of client.watch(key, options)) if (events.length > 0) break;
      } catch (error) {
        if (!StoreError.is(error, "COMPACTED")) await watching.pause(timeoutMs);
      }
    }
  }

  /**
   * The first registration overwrites an existing key. Later ones do not overwrite the key of another process. Returns
   * a revision at which the key was attached to the lease.
   */
  async #put(lease: LeaseId, context: ClientCallContext, before: LeaseId | undefined): Promise<number> {
    const [client, key, value] = [this.#client, this.#key, this.#value];
    if (before === undefined)
      return (await context.retry((call) => client.put(key, value, { lease, ...call }))).revision;
    for (;;) {
      const [found] = (await context.retry((call) => client.request({ kind: "range", key }, call, "lock"))).result.kvs;
      const isForeign = found !== undefined && found.lease !== before && found.lease !== lease;
      if (isForeign && (await this.#mayBeAlive(found.lease, context))) {
        throw new StoreError("SESSION_LOST", { message: "quorate: another process has registered the key" });
      }
      const isSame = compare.modRevision(key, "=", found?.modRevision ?? 0);
      const put = op.put(key, value, { lease });
      const { succeeded, revision } = await context.retry((call) => client.txn(call).if(isSame).then(put).commit());
      if (succeeded) return revision;
    }
  }

  /**
   * A recovery can bring the key back on the lease of an earlier process. Nobody can renew such a lease, and only a
   * keep-alive shows that. Any other lease is thereby renewed once.
   */
  async #mayBeAlive(lease: LeaseId, context: ClientCallContext): Promise<boolean> {
    if (lease === NO_LEASE) return true;
    try {
      await context.retry((call) => this.#client.lease.keepAliveOnce(lease, call));
    } catch (error) {
      if (StoreError.is(error, "LEASE_NOT_FOUND")) return false;
      // The lease may also have keys that this user cannot write.
      if (!StoreError.is(error, "PERMISSION_DENIED")) throw error;
    }
    return true;
  }
}

/**
 * Puts an ephemeral key, for service discovery. The key stays registered until you call `close()` on the result, or
 * until this process dies.
 *
 * The first registration takes the key over, even from a running process.
 *
 * `putEphemeral` opens its own session for the key. The session is lost if the process is paused or partitioned from the
 * cluster for longer than `ttl`. `putEphemeral` then opens a new session, puts the key again, and warns. It does the same if
 * another client deletes the key. If another process has registered the key, it logs a warning, waits until that key is
 * gone, and then registers again. For these checks, which `set` makes too, the user needs permission to read the key. It
 * does not yield to a key that a recovery has brought back on an old lease. If the store is full, it logs a warning, and
 * retries with a backoff until `close()`.
 *
 * `signal` and `timeoutMs` apply to the first registration. Throws `INVALID_REQUEST`, `CANCELLED`, `DEADLINE_EXCEEDED`,
 * and the errors of a write.
 *
 * @example
 * await using instance = await putEphemeral(client, "services/web/7", "10.0.0.7:8080");
 * await instance.set("10.0.0.7:8081");
 */
export async function putEphemeral(
  client: ClientView,
  key: string | Uint8Array,
  value: string | Uint8Array,
  options: LockOptions = {},
): Promise<EphemeralKey> {
  check(clientSchema, client, "client");
  check(LOCK_OPTIONS, options);
  const { ttl = TTL, signal, timeoutMs } = options;
  // The context outlives this call, and must pin no slab.
  const bytes = unshared(bytesOf(key, "key"));
  const ephemeral = new EphemeralKey(client, bytes, bytesOf(value, "value"), ttl);
  using context = new ClientCallContext(client, { signal, timeoutMs, what: () => `the put of ${quoted(bytes)}` });
  await ephemeral.register(context);
  return ephemeral;
}
