/**
 * Notices for the waiters of locks and elections (docs/internals/decisions/0044). While callers wait for a queue, the
 * member keeps a view of it: its keys, in the order of their creation. One read fills the view, and one watch updates
 * it. So a release wakes the next waiter in constant time.
 *
 * A view may be stale. That is safe: a new key is never older than an existing one, so a key that is first stays first
 * until it is deleted.
 */
import { onceAborted } from "../base/abort.ts";
import { fromByteString, toByteString } from "../base/bytes.ts";
import { StoreError } from "../base/errors.ts";
import type { LeaseId, Revision } from "../base/ids.ts";
import { type Clock, sleep, type Timer } from "../platform/clock.ts";
import type { ServedWatch, WatchSender } from "../protocol/channel.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import type { RangeRequest } from "../protocol/requests.ts";
import type { AwaitTurnResult, RangeResult } from "../protocol/responses.ts";
import type { WireWatchResponse } from "../protocol/watch.ts";
import { first, type IsForeign, type QueueKey, queueOf } from "./queue.ts";

/** The memory for all views of a member. */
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
  readonly watch: (sender: WatchSender, user: number) => ServedWatch;
  /** Default: 64 MiB. */
  readonly maxBytes?: number | undefined;
}

export interface TurnWait {
  readonly queueKey: QueueKey;
  /** The key's create revision. This member must have applied it. */
  readonly token: Revision;
  /** The view reads and watches the queue with this user's permissions. */
  readonly user: number;
  readonly isForeign: IsForeign;
  /** Default: no limit. */
  readonly waitMs?: number | undefined;
  readonly signal: AbortSignal | undefined;
}

/** A key in a view. */
interface Entry {
  readonly key: string;
  readonly token: Revision;
  lease: LeaseId;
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
  readonly #o: QueueViewsOptions;
  /** By user and prefix. */
  readonly #views = new Map<string, QueueView>();
  readonly #memory: { free: number };

  constructor(options: QueueViewsOptions) {
    this.#o = options;
    this.#memory = { free: options.maxBytes ?? VIEWS_BYTES_MAX };
  }

  /**
   * Resolves when the key is first, when it is deleted, or when a foreign key is ahead of it. Resolves with "waiting"
   * after `waitMs`, and if the view has missed events. Rejects with `TOO_MANY_KEYS` if the view does not fit into
   * memory.
   */
  wait(wait: TurnWait): Promise<AwaitTurnResult> {
    const { user, queueKey } = wait;
    const name = `${user} ${toByteString(queueKey.prefix)}`;
    let view = this.#views.get(name);
    if (view === undefined) {
      view = new QueueView(this.#o, this.#memory, () => this.#views.delete(name));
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
  readonly #o: QueueViewsOptions;
  readonly #memory: { free: number };
  readonly #onClose: () => void;
  readonly #entries = new Map<string, Entry>();
  #oldest: Entry | undefined;
  #newest: Entry | undefined;
  /** By their key. */
  readonly #waiters = new Map<string, Set<ViewWaiter>>();
  /** The view shows the queue at this revision. 0 while it is loading. */
  #revision = 0 as Revision;
  #bytes = 0;
  #stream: ServedWatch | undefined;
  #linger: Timer | undefined;
  #isClosed = false;

  constructor(options: QueueViewsOptions, memory: { free: number }, onClose: () => void) {
    this.#o = options;
    this.#memory = memory;
    this.#onClose = onClose;
  }

  /** Never rejects. */
  async open(prefix: Uint8Array, user: number): Promise<void> {
    const { clock, read, watch } = this.#o;
    try {
      const limit = Math.max(1, Math.floor(this.#memory.free / ENTRY_BYTES));
      const { kvs, more, revision } = await read({ ...first(prefix), limit, keysOnly: true, serializable: true }, user);
      if (more) throw tooLarge();
      for (let i = 0; i < kvs.length && !this.#isClosed; i++) {
        this.#append(kvs[i]!);
        if (i % KEYS_PER_SLICE === KEYS_PER_SLICE - 1) await sleep(clock, 0);
      }
      if (this.#isClosed) return;
      this.#revision = revision;
      for (const key of [...this.#waiters.keys()]) this.#notify(key);
      if (this.#isClosed) return;
      for (const waiter of this.#allWaiters) waiter.startTimer();
      this.#stream = watch(
        { writable: true, send: (response) => this.#update(response), ended: (error) => this.close(error) },
        user,
      );
      this.#stream.request({ kind: "create", ...queueOf(prefix), startRevision: revision + 1 });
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
        if (willReturn) this.#linger = this.#o.clock.after(LINGER_MS, () => this.close());
        else this.close();
      };
      const waiter: ViewWaiter = {
        wait,
        startTimer: () => {
          if (waitMs !== undefined) timer = this.#o.clock.after(waitMs, () => waiter.resolve(this.#turn("waiting")));
        },
        resolve: (turn) => {
          leave(turn.state === "waiting");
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
    this.#stream?.close();
    this.#onClose();
    for (const waiter of this.#allWaiters) {
      if (error === undefined) waiter.resolve(this.#turn("waiting"));
      else waiter.reject(error);
    }
  }

  get #allWaiters(): readonly ViewWaiter[] {
    return [...this.#waiters.values()].flatMap((waiters) => [...waiters]);
  }

  #update({ events, canceled }: WireWatchResponse): void {
    if (this.#isClosed) return;
    // The history is compacted, or the user has lost a permission. The next read shows which.
    if (canceled) {
      this.close();
      return;
    }
    const affected: string[] = [];
    const head = this.#oldest?.token;
    try {
      for (const { type, kv } of events) {
        const key = toByteString(kv.key);
        const entry = this.#entries.get(key);
        affected.push(key);
        if (entry?.newer !== undefined) affected.push(entry.newer.key);
        if (entry === undefined) this.#append(kv);
        else if (type === "delete") this.#remove(entry);
        else entry.lease = kv.lease;
        this.#revision = kv.modRevision;
      }
    } catch (error) {
      this.close(error);
      return;
    }
    // Keys of one transaction have the same create revision, so they become first together.
    const token = this.#oldest?.token;
    for (
      let entry = this.#oldest;
      token !== head && entry !== undefined && entry.token === token;
      entry = entry.newer
    ) {
      affected.push(entry.key);
    }
    // Only now, because one revision may delete both the holder's key and the next one.
    for (const key of affected) this.#notify(key);
  }

  #notify(key: string): void {
    for (const waiter of this.#waiters.get(key) ?? []) {
      const turn = this.#turnOf(this.#entries.get(key), waiter.wait);
      if (turn !== undefined) waiter.resolve(turn);
    }
  }

  /** Returns `undefined` if the waiter must keep waiting. */
  #turnOf(entry: Entry | undefined, { queueKey, token, isForeign }: TurnWait): AwaitTurnResult | undefined {
    if (this.#revision < token) return undefined;
    // A key that was deleted and written again has another place in the queue.
    if (entry?.token !== token) return this.#turn("deleted");
    if (this.#oldest!.token === token) return this.#turn("first");
    for (const { key, lease } of [this.#oldest!, entry.older!]) {
      const foreign = { key: fromByteString(key), lease };
      if (isForeign(queueKey, foreign)) return { ...this.#turn("waiting"), foreign };
    }
    return undefined;
  }

  #turn(state: AwaitTurnResult["state"]): AwaitTurnResult {
    return { kind: "awaitTurn", revision: this.#revision, state };
  }

  #append({ key, createRevision, lease }: KeyValue): void {
    this.#take(ENTRY_BYTES + key.length);
    if (this.#memory.free < 0) throw tooLarge();
    const older = this.#newest;
    const entry: Entry = { key: toByteString(key), token: createRevision, lease, older, newer: undefined };
    if (older === undefined) this.#oldest = entry;
    else older.newer = entry;
    this.#newest = entry;
    this.#entries.set(entry.key, entry);
  }

  #remove({ key, older, newer }: Entry): void {
    this.#take(-(ENTRY_BYTES + key.length));
    if (older === undefined) this.#oldest = newer;
    else older.newer = newer;
    if (newer === undefined) this.#newest = older;
    else newer.older = older;
    this.#entries.delete(key);
  }

  #take(bytes: number): void {
    this.#bytes += bytes;
    this.#memory.free -= bytes;
  }
}

function tooLarge(): StoreError {
  return new StoreError("TOO_MANY_KEYS", { message: "quorate: the queues of locks have too many keys for notices" });
}
