import { onceAborted } from "../base/abort.ts";
import { forCaller, StoreError } from "../base/errors.ts";
import type { Revision } from "../base/ids.ts";
import { check, type Fields, func, object, type Shape, textOrBytes } from "../base/validate.ts";
import { bytesOf, CALL } from "../client/kv.ts";
import type { ClientView } from "../client/namespace.ts";
import { createdAt, isQueueKeyLost } from "../lock-queue/queue.ts";
import type { Compare } from "../protocol/requests.ts";
import { Bounds, clientShape, isTemporary, type WaitOptions } from "./call-context.ts";
import { Election } from "./election.ts";
import { Mutex } from "./mutex.ts";
import { Session, ttlShape } from "./session.ts";

/**
 * `timeoutMs` limits the wait. If `signal` aborts during the wait, the wait ends. If it aborts later, the `signal` of the
 * lock or leadership aborts too.
 */
export interface HoldOptions extends WaitOptions {
  /** If this process dies or is cut off, another one takes over after this many seconds. Default 10. */
  readonly ttl?: number | undefined;
}

export interface LeadOptions extends HoldOptions {
  /** The value that observers of the election read while this process leads. Default: empty. */
  readonly value?: string | Uint8Array | undefined;
}

export const HOLD: Fields<HoldOptions> = { ...CALL, ttl: ttlShape };
export const HOLD_OPTIONS: Shape<HoldOptions> = object(HOLD);
const LEAD_OPTIONS: Shape<LeadOptions> = object({ ...HOLD, value: textOrBytes });
export const TTL = 10;
/** `lead` waits this long before it runs a job again that has failed. */
const LOST_PAUSE_MS = 100;

const waitOf = ({ signal, timeoutMs }: HoldOptions): WaitOptions => ({ signal, timeoutMs });

/** The outcome "rejected" would tell the caller that its function has not run. */
export function throwAfterJob(error: unknown): never {
  throw forCaller(error, "unknown");
}

/** A lock or a leadership, with a session of its own. */
export class Held implements AsyncDisposable {
  /**
   * Aborts when you must stop the work that needs the lock or the leadership:
   * - When the session ends, and when `release` begins. That is before another process can take over.
   * - When the `signal` that you gave aborts.
   * - When somebody else deletes the key or revokes the lease. The next process then takes over at once. The signal aborts
   *   when this process hears of it, at the latest after `ttl` seconds. Until then, only `isOwner()` and the fencing
   *   token protect you.
   *
   * A signal aborts only while the event loop runs. After long synchronous work, call `assertHeld()`.
   */
  readonly signal: AbortSignal;
  /** The fencing token. Each holder has a higher token than all holders before. */
  readonly token: Revision;
  /** @internal */
  readonly session: Session;
  /**
   * True if the lock or the leadership was still held when the holder gave it up.
   *
   * @internal
   */
  isReleased: boolean = false;
  readonly #turn: Mutex | Election;
  readonly #abort = new AbortController();
  #isGivenUp = false;
  #isLost = false;

  /** @internal */
  constructor(turn: Mutex | Election, signal: AbortSignal | undefined) {
    this.#turn = turn;
    this.session = turn.session;
    this.token = turn.token!;
    this.signal = this.#abort.signal;
    // Not `AbortSignal.any`: in Node.js 20, a long-lived `signal` would keep a record of each lock.
    const forget = onceAborted(signal, () => this.#abort.abort(signal?.reason));
    const held = turn.signal;
    onceAborted(held, () => {
      forget();
      this.#isLost = !this.#isGivenUp;
      this.#abort.abort(held.reason);
    });
  }

  /**
   * True if the lock or the leadership may have ended before the holder gave it up.
   *
   * @internal
   */
  get isLost(): boolean {
    return this.#turn.signal.aborted && this.#isLost;
  }

  /**
   * Makes a condition for `txn().if()`. It is false once another process may have taken over, so it keeps late writes
   * out.
   */
  readonly isOwner = (): Compare => createdAt(this.#turn.key, this.token);

  /**
   * Throws `SESSION_LOST` if the lock or the leadership may be lost. After `release`, it throws too. It checks the clock
   * and sends no request, so it is cheap, and it is right even if the event loop was blocked. Call it before each step
   * of long work.
   */
  readonly assertHeld = (): void => this.#turn.assertHeld();

  /** Gives up the lock or the leadership. Returns whether it was still held. Throws the errors of `Mutex.unlock`. */
  async release(): Promise<boolean> {
    const wasHeld = this.#giveUp();
    try {
      const hadKey = await (this.#turn instanceof Mutex ? this.#turn.unlock() : this.#turn.resign());
      this.isReleased ||= hadKey;
      return hadKey;
    } catch (error) {
      if (isQueueKeyLost(error)) return false;
      this.isReleased ||= wasHeld;
      // Perhaps no member can be reached. So orphan the session: disposing of it then waits only briefly for an answer.
      this.session.orphan();
      throw error;
    } finally {
      await this.session[Symbol.asyncDispose]();
    }
  }

  /** Like `release`, but never rejects: if no member answers, the session's lease ends by itself. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#giveUp()) this.isReleased = true;
    await this.session[Symbol.asyncDispose]();
  }

  /** Returns whether the lock or the leadership was held until now, as far as this process knows. */
  #giveUp(): boolean {
    const wasHeld = !this.#turn.signal.aborted;
    this.#isGivenUp = true;
    // Another process takes over as soon as the key is deleted, so stop the work before that.
    this.#abort.abort(new StoreError("CANCELLED", { message: "quorate: the lock or the leadership is released" }));
    return wasHeld;
  }
}

/**
 * Opens a session, and waits for the lock or the leadership. If the session or its key is lost during the wait, `take`
 * begins again with a new session, because no work relies on the old one yet.
 */
async function take(
  client: ClientView,
  bounds: Bounds,
  { ttl = TTL, signal }: HoldOptions,
  enter: (session: Session, wait: WaitOptions) => Promise<Mutex | Election>,
): Promise<Held> {
  for (;;) {
    // A lost answer may leave a lease behind. Nobody renews it, so it ends by itself.
    const session = await bounds.persist((call) => Session.open(client, { ttl, ...call }));
    try {
      const turn = await enter(session, { signal: bounds.signal });
      // A slow response may have used up the TTL.
      turn.assertHeld();
      return new Held(turn, signal);
    } catch (error) {
      // If the caller has given up, orphan the session, so that disposing of it waits only briefly for an answer.
      if (bounds.ended !== undefined) session.orphan();
      await session[Symbol.asyncDispose]();
      if (bounds.ended !== undefined) throw forCaller(bounds.ended);
      if (!isQueueKeyLost(error)) throw forCaller(error);
    }
  }
}

/** Like `takeLock`, for use inside another call, whose `bounds` limit the wait. */
export function takeLockWithin(
  client: ClientView,
  name: string | Uint8Array,
  bounds: Bounds,
  options: HoldOptions,
): Promise<Held> {
  // The caller may change its bytes before the session is open.
  const own = bytesOf(name, "name of a lock");
  return take(client, bounds, options, async (session, wait) => {
    const mutex = new Mutex(session, own);
    await mutex.lock(wait);
    return mutex;
  });
}

/**
 * Waits for a lock, with a session of its own, and returns it. `Mutex` says more about locks.
 *
 * The lock is not reentrant. If its holder waits for the same name again, it waits for itself: that cannot be told from
 * another task of the same process.
 *
 * Throws `INVALID_REQUEST` if the name is empty, or if the queue below `<name>/` has data or a lock `<name>/<more>`.
 * Throws `CANCELLED` if `signal` aborts, `DEADLINE_EXCEEDED` after `timeoutMs`, and the errors of a write.
 *
 * @example
 * await using lock = await takeLock(client, "jobs/nightly");
 * await client.txn().if(lock.isOwner()).then(op.put("report", "...")).commit();
 */
export async function takeLock(
  client: ClientView,
  name: string | Uint8Array,
  options: HoldOptions = {},
): Promise<Held> {
  check(clientShape, client, "client");
  check(HOLD_OPTIONS, options);
  using bounds = new Bounds(client, waitOf(options));
  return await takeLockWithin(client, name, bounds, options);
}

/**
 * Runs `fn` while this process holds a lock, and returns the result of `fn`. If `fn` throws, this call throws the same
 * error. In both cases the lock is released.
 *
 * Throws the errors of `takeLock` before `fn` runs. Errors after `fn` has run have the outcome "unknown": `SESSION_LOST`
 * if the lock was lost before `fn` had finished, and the errors of `Held.release`.
 *
 * @example
 * await withLock(client, "jobs/nightly", async ({ isOwner, signal }) => {
 *   await client.txn().if(isOwner()).then(op.put("report", "...")).commit();
 * });
 */
export async function withLock<T>(
  client: ClientView,
  name: string | Uint8Array,
  fn: (lock: Held) => Promise<T> | T,
  options: HoldOptions = {},
): Promise<T> {
  check(clientShape, client, "client");
  check(func(), fn, "the function under a lock");
  await using lock = await takeLock(client, name, options);
  lock.session.hasJob = true;
  const result = await fn(lock);
  // `fn` may have released the lock itself.
  if (lock.isReleased || (await lock.release().catch(throwAfterJob))) return result;
  throw new StoreError("SESSION_LOST", {
    outcome: "unknown",
    message: "quorate: the lock was lost before the function ended: another process may have taken over",
  });
}

/**
 * Runs `fn` while this process leads an election, and returns the result of `fn`. One process leads at a time, and the
 * others wait.
 *
 * If the leadership is lost, its `signal` aborts. Once `fn` has ended after such a loss, this process enters the
 * election again, and `fn` runs again. The same happens if a call to the cluster fails in `fn` because no majority
 * answered in time. Any other error of `fn` ends this call, and the next process leads. Also throws the errors of
 * `takeLock`. Their outcome is "unknown" if `fn` has run before.
 *
 * @example
 * await lead(client, "scheduler", async ({ signal }) => {
 *   while (!signal.aborted) await runDueJobs(signal);
 * });
 */
export async function lead<T>(
  client: ClientView,
  name: string | Uint8Array,
  fn: (leadership: Held) => Promise<T> | T,
  options: LeadOptions = {},
): Promise<T> {
  check(clientShape, client, "client");
  check(func(), fn, "the function of a leader");
  check(LEAD_OPTIONS, options);
  const { signal } = options;
  const [own, value] = [bytesOf(name, "name of an election"), bytesOf(options.value ?? "", "value")];
  const campaign = async (): Promise<Held> => {
    using bounds = new Bounds(client, waitOf(options));
    return await take(client, bounds, options, async (session, wait) => {
      const election = new Election(session, own);
      await election.campaign(value, wait);
      return election;
    });
  };
  using outages = new Bounds(client, { signal });
  for (let hasRun = false; ; hasRun = true) {
    await using leadership = await (hasRun ? campaign().catch(throwAfterJob) : campaign());
    leadership.session.hasJob = true;
    try {
      const result = await fn(leadership);
      // If no member answers, the leadership ends with its lease.
      await leadership.release().catch(() => {});
      // `fn` has finished as the leader, so it must not run again. After a loss, it may have stopped halfway.
      if (leadership.isReleased && !leadership.isLost) return result;
    } catch (error) {
      if (signal?.aborted === true) throw error;
      const isLost = leadership.isLost || StoreError.is(error, "SESSION_LOST");
      const mayRunAgain = (isLost && !leadership.isReleased) || isTemporary(error, client);
      if (!mayRunAgain) throw error;
      // `fn` may need another session that is lost for good. Then it fails again at once.
      await outages.pause(LOST_PAUSE_MS);
    }
  }
}
