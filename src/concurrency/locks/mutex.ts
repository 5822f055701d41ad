import { encodeUtf8, unshared } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import type { Revision } from "../../base/ids.ts";
import { Printable } from "../../base/printable.ts";
import { check } from "../../base/validate.ts";
import { boundTo } from "../../client/bound-keys.ts";
import { CALL_OPTIONS } from "../../client/kv.ts";
import { createdAt } from "../../lock-queue/queue.ts";
import type { ResponseHeader } from "../../protocol/key-value.ts";
import type { Compare } from "../../protocol/requests.ts";
import type { WaitOptions } from "../call-context.ts";
import { type Session, sessionSchema } from "../session.ts";
import { Contender } from "./contender.ts";

/**
 * A distributed lock, identified by its name. Sessions wait for it in a FIFO queue, and the first session holds it. If
 * the holder crashes or is partitioned from the cluster, it loses the lock when its session expires.
 *
 * A session has one place in the queue. So while it holds the lock or waits for it, a second `lock()` on that session
 * throws. If several tasks of one process take turns, use `withLock`.
 *
 * `close()` of the client or its node aborts `signal`, and waits for `unlock`, as it waits for the function of `withLock`.
 *
 * **After a process pause, a holder may not know yet that it has lost the lock.** To fence off its late writes, put
 * them in a transaction with the condition `isOwner()`. In another database, store `fencingToken` with each read and
 * each write, and reject lower tokens (docs/guide/fencing.md).
 *
 * @example
 * await using session = await Session.open(client, { ttl: 10 });
 * const mutex = new Mutex(session, "locks/nightly");
 * await mutex.lock({ signal });
 * try {
 *   await client.txn().if(mutex.isOwner()).then(op.put("report", "...")).commit();
 * } finally {
 *   await mutex.unlock();
 * }
 */
export class Mutex extends Printable {
  /** The holder's session. The lock is released when the session expires or is closed. */
  readonly session: Session;
  /**
   * The key in the queue: `<name>/<lease in hexadecimal>`. Its value names the process and its host, such as
   * `4312@web-7`.
   */
  readonly key: Uint8Array;
  readonly #contender: Contender;

  /** Writes nothing yet: `lock()` acquires the lock. Throws `INVALID_REQUEST` if the name is empty. */
  constructor(session: Session, name: string | Uint8Array) {
    super();
    check(sessionSchema, session, "session");
    this.session = session;
    this.#contender = new Contender(session, name, "lock");
    this.key = this.#contender.queueKey.key;
  }

  /**
   * The fencing token: the create revision of `key`. `undefined` before `lock()` and after `unlock()`. Use `signal` to
   * detect a lost lock.
   */
  get fencingToken(): Revision | undefined {
    return this.#contender.fencingToken;
  }

  /** The header of the response that confirmed that this session holds the lock. */
  get header(): ResponseHeader | undefined {
    return this.#contender.header;
  }

  /**
   * Aborts when this `Mutex` no longer holds the lock: with `LOCK_RELEASED` when `unlock` starts, and with
   * `SESSION_LOST` when the session ends or another client deletes `key`. `LockHandle.signal` says how soon. Each new
   * acquisition has a new signal, so read it after `lock()`. While the lock is not held, the signal is aborted.
   *
   * It also aborts with `CANCELLED` when the client or its node begins to close. The lock is then still held.
   */
  get signal(): AbortSignal {
    return this.#contender.signal;
  }

  /** Throws if the lock may be lost, or is released. It checks the clock, and sends no request. */
  assertHeld(): void {
    this.#contender.assertHeld();
  }

  /**
   * Acquires the lock, and waits while another session holds it. The wait survives lost connections and leader changes.
   *
   * Throws `SESSION_LOST` if the session expires or is closed during the wait. Throws `LOCK_RELEASED` if another client
   * deletes `key`. The session is then still alive, so you can lock again. Throws `CANCELLED` if `signal` aborts, and
   * `DEADLINE_EXCEEDED` after `timeoutMs`. The session then leaves the queue. If that takes more than 200 ms, it goes on
   * in the background, and the outcome is "unknown". Throws `INVALID_REQUEST` if a key under `<name>/` is data and not a
   * lock, or if it belongs to a lock `<name>/<more>`. Also throws it if this session already holds the lock, or
   * waits for it. Throws `TOO_MANY_REQUESTS` like `acquireLock`.
   */
  async lock(options: WaitOptions = {}): Promise<void> {
    check(CALL_OPTIONS, options);
    await this.#enter(options, true);
  }

  /**
   * Acquires the lock only if it is free. Returns false if any session holds it or waits for it, even this one. Throws the
   * other errors of `lock`. `timeoutMs` defaults to that of the client.
   */
  async tryLock(options: WaitOptions = {}): Promise<boolean> {
    check(CALL_OPTIONS, options);
    return this.#enter(options, false);
  }

  /**
   * Releases the lock, and returns whether it was still held. Throws `LOCK_RELEASED` if this `Mutex` has not acquired
   * the lock. Also throws the errors of a write. Without a response, throws `DEADLINE_EXCEEDED` after `timeoutMs`, by
   * default 5 seconds. The lock is then released as soon as a member is reachable. Call `unlock` again to wait for
   * that.
   */
  async unlock(options: WaitOptions = {}): Promise<boolean> {
    check(CALL_OPTIONS, options);
    if (this.#contender.isEntering) throw new StoreError("LOCK_RELEASED");
    const had = await this.#contender.leave(options);
    if (had === undefined) throw new StoreError("LOCK_RELEASED");
    return had;
  }

  /**
   * Returns a condition for `txn().if()` that is true while this session holds the lock. Throws `LOCK_RELEASED` if this
   * `Mutex` has not acquired the lock.
   */
  isOwner(): Compare {
    const { fencingToken } = this;
    if (fencingToken === undefined) throw new StoreError("LOCK_RELEASED");
    return boundTo(this.session.client.host.prefix, createdAt(this.key, fencingToken));
  }

  #enter(options: WaitOptions, waits: boolean): Promise<boolean> {
    return this.#contender.enter(unshared(encodeUtf8(this.session.holder)), options, waits);
  }
}
