/**
 * How waiters learn that it is their turn (docs/internals/design/locks.md#lock-engine). While callers wait for a queue,
 * their member or their client keeps a view of it: its keys, in the order of their creation. One read fills the view,
 * and one watch updates it. So a release wakes the next waiter in constant time.
 *
 * A view may be stale. That is safe: a new key is never older than an existing one, so a key that may hold the lock may
 * do so until it is deleted.
 */
import { type Abortable, onceAborted } from "../base/abort.ts";
import { EMPTY, fromByteString, toByteString, unshared } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import type { LeaseId, Revision } from "../base/ids.ts";
import { type Clock, sleep, type Timer } from "../platform/clock.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import type { RangeRequest } from "../protocol/requests.ts";
import type { AwaitTurnResult, RangeResult } from "../protocol/responses.ts";
import type { WireEvent } from "../protocol/watch.ts";
import { first, type IsForeign, type QueueKey, violated } from "./queue.ts";
import { EXCLUSIVE_SHARE, mayHold, type Permits, type Share, shareOf } from "./sharing.ts";

/** The memory for all views of a member or a client. Beyond it, a view has only the oldest keys of its queue. */
const VIEWS_BYTES_MAX = 64 << 20;
/** The memory of an entry, without its key. */
const ENTRY_BYTES = 256;
/** Loading a view yields to the event loop after this many keys. */
const KEYS_PER_SLICE = 2_048;
/** A waiter whose time is up sends its request again. The view stays this long, so that it need not be loaded again. */
const LINGER_MS = 1_000;

export interface QueueViewsOptions {
  readonly clock: Clock;
  readonly read: (request: RangeRequest, user: number) => Promise<RangeResult>;
  /** Watches the keys with this prefix. Returns a function that closes the watch. */
  readonly watch: (prefix: Uint8Array, startRevision: number, user: number, receiver: QueueReceiver) => () => void;
  /** A view is read again after this time. Default: never. */
  readonly maxAgeMs?: number | undefined;
  /** Default: 64 MiB. */
  readonly maxBytes?: number | undefined;
}

export interface QueueReceiver {
  changed(events: readonly Pick<WireEvent, "type" | "kv">[]): void;
  /** Without an error, the watch has missed events. */
  ended(error?: unknown): void;
}

export interface TurnWait {
  readonly queueKey: QueueKey;
  /** The key's create revision. */
  readonly token: Revision;
  /** Only for a shared waiter. It needs a view with values. */
  readonly permits?: Permits;
  /** The view reads and watches the queue with this user's permissions. */
  readonly user: number;
  readonly isForeign: IsForeign;
  /** Called with the value of the oldest key, which is empty unless it has a mark. If it throws, the wait fails. */
  readonly checkOldest?: ((value: Uint8Array) => void) | undefined;
  /** Default: no limit. */
  readonly waitMs?: number | undefined;
  readonly signal: Abortable | undefined;
}

/** A key in a view. */
interface Entry extends Share {
  readonly key: string;
  readonly token: Revision;
  /** Empty for an exclusive key. */
  readonly value: Uint8Array;
  lease: LeaseId;
  holds: boolean;
  older: Entry | undefined;
  newer: Entry | undefined;
}

interface ViewWaiter {
  readonly wait: TurnWait;
  /** Called once the view is loaded, so that even a short wait learns whether its key is first. */
  readonly startTimer: () => void;
  readonly resolve: (turn: AwaitTurnResult) => void;
  readonly reject: (error: unknown) => void;
}

export class QueueViews {
  readonly #options: QueueViewsOptions;
  /** By user and prefix. */
  readonly #views = new Map<string, QueueView>();
  readonly #memory: { free: number };

  constructor(options: QueueViewsOptions) {
    this.#options = options;
    this.#memory = { free: options.maxBytes ?? VIEWS_BYTES_MAX };
  }

  /**
   * Resolves when the key may hold the lock ("first"), when it is deleted, or when a foreign key is ahead of it.
   * Resolves with "waiting" after `waitMs`, and if the view must be read again.
   */
  wait(wait: TurnWait): Promise<AwaitTurnResult> {
    const { user, queueKey } = wait;
    const name = `${user} ${toByteString(queueKey.prefix)}`;
    let view = this.#views.get(name);
    if (view === undefined) {
      view = new QueueView(this.#options, this.#memory, () => this.#views.delete(name));
      this.#views.set(name, view);
      void view.open(queueKey.prefix, user);
    }
    return view.wait(wait);
  }

  /** Fails all waits. */
  end(error: StoreError): void {
    for (const view of [...this.#views.values()]) view.close(error);
  }
}

class QueueView {
  readonly #options: QueueViewsOptions;
  readonly #memory: { free: number };
  readonly #onClose: () => void;
  readonly #entries = new Map<string, Entry>();
  #oldest: Entry | undefined;
  #newest: Entry | undefined;
  /** The oldest key that does not hold the lock. */
  #firstWaiter: Entry | undefined;
  /** The sum of the holders' weights. */
  #taken = 0;
  /** The view lacks keys with this create revision or a higher one, because the memory was full. */
  #missingFrom = Infinity;
  /** By their key. */
  readonly #waiters = new Map<string, Set<ViewWaiter>>();
  /** The view shows the queue at this revision. 0 while it is loading. */
  #revision = 0 as Revision;
  #bytes = 0;
  #closeWatch: (() => void) | undefined;
  #maxAge: Timer | undefined;
  #linger: Timer | undefined;
  #isClosed = false;

  constructor(options: QueueViewsOptions, memory: { free: number }, onClose: () => void) {
    this.#options = options;
    this.#memory = memory;
    this.#onClose = onClose;
  }

  /** Never rejects. */
  async open(prefix: Uint8Array, user: number): Promise<void> {
    const { clock, read, watch, maxAgeMs } = this.#options;
    try {
      const limit = Math.max(1, Math.floor(this.#memory.free / ENTRY_BYTES));
      const { kvs, more, revision } = await read({ ...first(prefix), limit }, user);
      for (let i = 0; i < kvs.length && !this.#isClosed; i++) {
        this.#append(kvs[i]!);
        this.#admit([]);
        if (i % KEYS_PER_SLICE === KEYS_PER_SLICE - 1) await sleep(clock, 0);
      }
      if (this.#isClosed) return;
      if (more) this.#missingFrom = Math.min(this.#missingFrom, this.#newest!.token);
      this.#revision = revision;
      for (const key of [...this.#waiters.keys()]) this.#notify(key);
      if (this.#isClosed) return;
      for (const waiter of this.#allWaiters) waiter.startTimer();
      if (maxAgeMs !== undefined) this.#maxAge = clock.after(maxAgeMs, () => this.close());
      const receiver: QueueReceiver = {
        changed: (events) => {
          try {
            this.#update(events);
          } catch (error) {
            // In a member, an error in a watch's callback would stop the member.
            this.close(error);
          }
        },
        ended: (error) => this.close(error),
      };
      this.#closeWatch = watch(prefix, revision + 1, user, receiver);
      if (this.#isClosed) this.#closeWatch();
    } catch (error) {
      this.close(error);
    }
  }

  wait(wait: TurnWait): Promise<AwaitTurnResult> {
    const { queueKey, waitMs, signal } = wait;
    const key = toByteString(queueKey.key);
    this.#linger?.cancel();
    return new Promise((resolve, reject) => {
      const waiters = this.#waiters.get(key) ?? new Set();
      let timer: Timer | undefined;
      let unsubscribe: (() => void) | undefined;
      const leave = (willReturn: boolean): void => {
        timer?.cancel();
        unsubscribe?.();
        if (!waiters.delete(waiter) || waiters.size > 0) return;
        this.#waiters.delete(key);
        if (this.#waiters.size > 0 || this.#isClosed) return;
        if (willReturn) this.#linger = this.#options.clock.after(LINGER_MS, () => this.close());
        else this.close();
      };
      const waiter: ViewWaiter = {
        wait,
        startTimer: () => {
          if (waitMs !== undefined)
            timer = this.#options.clock.after(waitMs, () => waiter.resolve(this.#turn("waiting")));
        },
        resolve: (turn) => {
          leave(turn.state === "waiting" && turn.foreign === undefined);
          resolve(turn);
        },
        reject: (error) => {
          leave(false);
          reject(error);
        },
      };
      this.#waiters.set(key, waiters.add(waiter));
      this.#notify(key);
      if (!waiters.has(waiter)) return;
      if (this.#revision > 0) waiter.startTimer();
      unsubscribe = onceAborted(signal, () => waiter.reject(new StoreError("CANCELLED", { cause: signal?.reason })));
    });
  }

  /** Without an error, the waiters must ask again. */
  close(error?: unknown): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#memory.free += this.#bytes;
    this.#linger?.cancel();
    this.#maxAge?.cancel();
    this.#closeWatch?.();
    this.#onClose();
    for (const waiter of this.#allWaiters) {
      if (error === undefined) waiter.resolve(this.#turn("waiting"));
      else waiter.reject(error);
    }
  }

  get #allWaiters(): readonly ViewWaiter[] {
    return [...this.#waiters.values()].flatMap((waiters) => [...waiters]);
  }

  #update(events: Parameters<QueueReceiver["changed"]>[0]): void {
    if (this.#isClosed) return;
    const affected: string[] = [];
    let hasRemoved = false;
    for (const { type, kv } of events) {
      const key = toByteString(kv.key);
      const entry = this.#entries.get(key);
      affected.push(key);
      if (entry?.newer !== undefined) affected.push(entry.newer.key);
      if (entry === undefined) this.#append(kv);
      else if (type === "delete") this.#remove(entry);
      else entry.lease = kv.lease;
      hasRemoved ||= entry !== undefined && type === "delete";
      this.#revision = kv.modRevision;
    }
    // Only now, because one revision may delete both the holder's key and the next one.
    this.#admit(affected);
    for (const key of affected) this.#notify(key);
    // The next holder may be among the missing keys.
    if (hasRemoved && this.#firstWaiter === undefined && this.#missingFrom < Infinity) this.close();
  }

  /** Finds the keys that hold the lock from now on, and adds them to `admitted`. */
  #admit(admitted: string[]): void {
    for (let entry = this.#firstWaiter; entry !== undefined; entry = this.#firstWaiter = entry.newer) {
      const oldest = this.#oldest!;
      // Keys of one transaction have the same create revision, so they become first together, as in etcd.
      if (entry.token !== oldest.token && !mayHold(entry, this.#taken, oldest.permits)) return;
      entry.holds = true;
      this.#taken += entry.weight;
      admitted.push(entry.key);
    }
  }

  #notify(key: string): void {
    for (const waiter of this.#waiters.get(key) ?? []) {
      try {
        const turn = this.#turnOf(this.#entries.get(key), waiter.wait);
        if (turn !== undefined) waiter.resolve(turn);
      } catch (error) {
        waiter.reject(error);
      }
    }
  }

  /** Returns `undefined` if the waiter must keep waiting. */
  #turnOf(entry: Entry | undefined, wait: TurnWait): AwaitTurnResult | undefined {
    const { queueKey, token, permits, isForeign } = wait;
    if (this.#revision < token) return undefined;
    // A key that was deleted and written again has another place in the queue.
    const own = entry?.token === token ? entry : undefined;
    if (own === undefined && token < this.#missingFrom) return this.#turn("deleted");
    const oldest = this.#oldest;
    if (oldest === undefined) return undefined;
    if (own !== undefined && oldest.token === token) return this.#turn("first");
    for (const { key, lease } of [oldest, own?.older ?? oldest]) {
      const foreign = { key: fromByteString(key), lease };
      if (isForeign(queueKey, foreign)) return { ...this.#turn("waiting"), foreign };
    }
    wait.checkOldest?.(oldest.value);
    return permits !== undefined && own?.holds === true ? this.#turn("first") : undefined;
  }

  #turn(state: AwaitTurnResult["state"]): AwaitTurnResult {
    return { kind: "awaitTurn", revision: this.#revision, state };
  }

  #append({ key, value, createRevision: token, lease }: KeyValue): void {
    if (this.#missingFrom < Infinity) return;
    const { permits, weight } = value.length === 0 ? EXCLUSIVE_SHARE : shareOf(value);
    const kept = permits === undefined ? EMPTY : unshared(value);
    const bytes = ENTRY_BYTES + key.length + kept.length;
    const older = this.#newest;
    // No key is older than one ahead of it. A deletion has no create revision, so this also finds one of an unknown key.
    if (token < (older?.token ?? 1)) throw violated("lock-order");
    if (older !== undefined && bytes > this.#memory.free) {
      this.#missingFrom = token;
      return;
    }
    this.#take(bytes);
    const entry: Entry = {
      key: toByteString(key),
      token,
      permits,
      weight,
      value: kept,
      lease,
      holds: false,
      older,
      newer: undefined,
    };
    if (older === undefined) this.#oldest = entry;
    else older.newer = entry;
    this.#newest = entry;
    this.#firstWaiter ??= entry;
    this.#entries.set(entry.key, entry);
  }

  #remove(entry: Entry): void {
    const { key, value, older, newer } = entry;
    this.#take(-(ENTRY_BYTES + key.length + value.length));
    if (entry.holds) this.#taken -= entry.weight;
    if (entry === this.#firstWaiter) this.#firstWaiter = newer;
    if (older === undefined) this.#oldest = newer;
    else older.newer = newer;
    if (newer === undefined) this.#newest = older;
    else newer.older = older;
    this.#entries.delete(key);
    // The holders are the oldest keys. If they were not counted, the next waiter would join them.
    if (this.#oldest?.holds === true && this.#taken < 1) throw violated("lock-holders");
  }

  #take(bytes: number): void {
    this.#bytes += bytes;
    this.#memory.free -= bytes;
  }
}
