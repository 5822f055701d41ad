/**
 * How readers and the waiters of a semaphore wait. They cannot watch one predecessor, as an exclusive waiter does,
 * because the release of any holder may admit them. So a client keeps a copy of the queue while it has such waiters:
 * one read and one watch, however many there are.
 */
import { toByteString } from "../base/bytes.ts";
import { type Deferred, deferred } from "../base/deferred.ts";
import { forCaller, StoreError } from "../base/errors.ts";
import type { ClientView } from "../client/namespace.ts";
import { first, hasOtherName, type QueueKey, requireSameName, throwKeyLost, withRetries } from "../lock-queue/queue.ts";
import type { CallContext } from "../lock-queue/retry.ts";
import { countHolders, type Permits, permitsOf, requireSamePermits } from "../lock-queue/sharing.ts";
import type { KeyValue } from "../protocol/key-value.ts";
import type { RangeRequest } from "../protocol/requests.ts";
import { ClientCallContext } from "./call-context.ts";
import type { Confirmation } from "./ownership.ts";
import type { Turn } from "./turn.ts";

/** A watch can stall without an error, for example on a partitioned member. So the queue is read again this often. */
const REFRESH_MS = 5_000;

/** How a caller wants to hold a lock. */
export interface LockMode {
  readonly permits: Permits;
  /** False for a caller that only tries. */
  readonly waits: boolean;
}

/** "busy" is only for a caller that does not wait. */
type Standing = "holds" | "deleted" | "busy";

interface Waiter extends LockMode, Pick<Turn, "queueKey" | "token"> {
  readonly outcome: Deferred<Standing>;
}

/** By the prefix of the queue. */
const views = new WeakMap<ClientView, Map<string, QueueView>>();

/**
 * Resolves when the key holds the lock. Resolves with `undefined` if the lock is busy, and the caller does not wait.
 * Throws the errors of `requireSameName`, `requireSamePermits` and `throwKeyLost`.
 */
export async function awaitPermit(turn: Turn, mode: LockMode): Promise<Confirmation | undefined> {
  const { session, queueKey, token, context } = turn;
  const { client } = session;
  const standing = await awaitStanding(turn, mode);
  if (standing === "busy") return undefined;
  let sentAt = 0;
  const send = withRetries(context, (request, call) => {
    sentAt = client.host.clock.now();
    return client.request(request, call);
  });
  if (standing === "deleted") await throwKeyLost(queueKey, send);
  // The copy may be stale. If the key has been deleted since, the next waiter may already have its permit.
  const { header, result } = await send<RangeRequest>({ kind: "range", key: queueKey.key });
  if (result.kvs[0]?.createRevision !== token) await throwKeyLost(queueKey, send);
  return { revision: header.revision, sentAt };
}

async function awaitStanding({ session, queueKey, token, context }: Turn, mode: LockMode): Promise<Standing> {
  const { client } = session;
  const open = views.get(client) ?? new Map<string, QueueView>();
  views.set(client, open);
  const name = toByteString(queueKey.prefix);
  const view = open.get(name) ?? new QueueView(client, queueKey, () => open.delete(name));
  open.set(name, view);
  const waiter: Waiter = { ...mode, queueKey, token, outcome: deferred() };
  try {
    view.add(waiter);
    return await context.until(waiter.outcome.promise);
  } finally {
    view.remove(waiter);
  }
}

class QueueView {
  readonly #context: CallContext;
  /** Any key of the queue. */
  readonly #queueKey: QueueKey;
  readonly #onClosed: () => void;
  /** The queue at `#revision`, with the oldest key first. */
  readonly #keys = new Map<string, { readonly kv: KeyValue; readonly permits: Permits }>();
  /** Those of `#keys` that are data, or belong to a lock with a longer name. */
  readonly #foreign = new Map<string, KeyValue>();
  #revision = 0;
  /** By their keys. Each has its own lease, so no two have the same key. */
  readonly #waiters = new Map<string, Waiter>();
  /** Waiters that have not been compared with the queue yet, because their keys are newer than `#revision`. */
  readonly #arriving = new Set<Waiter>();

  constructor(client: ClientView, queueKey: QueueKey, onClosed: () => void) {
    this.#queueKey = queueKey;
    this.#context = new ClientCallContext(client, {});
    this.#onClosed = onClosed;
    this.#follow(client, queueKey.prefix).catch((error: unknown) => {
      for (const waiter of this.#waiters.values()) this.#fail(waiter, forCaller(error));
    });
  }

  add(waiter: Waiter): void {
    this.#waiters.set(toByteString(waiter.queueKey.key), waiter);
    this.#arriving.add(waiter);
    if (waiter.token <= this.#revision) this.#update([]);
  }

  /** The last waiter closes the view. */
  remove(waiter: Waiter): void {
    this.#arriving.delete(waiter);
    if (!this.#waiters.delete(toByteString(waiter.queueKey.key)) || this.#waiters.size > 0) return;
    this.#onClosed();
    this.#context.end(new StoreError("CANCELLED"));
  }

  async #follow(client: ClientView, prefix: Uint8Array): Promise<void> {
    using context = this.#context;
    // `retry` throws once the view or the client is closed.
    for (;;) {
      await context.retry(async ({ signal }) => {
        const { header, result } = await client.request({ ...first(prefix), limit: 0 }, { signal });
        this.#keys.clear();
        this.#foreign.clear();
        for (const kv of result.kvs) this.#put(kv);
        this.#revision = header.revision;
        this.#update([...this.#waiters.keys()]);
        if (!signal.aborted) await this.#watch(client, prefix);
      });
    }
  }

  /** Returns when the queue must be read again. */
  async #watch(client: ClientView, prefix: Uint8Array): Promise<void> {
    using period = new ClientCallContext(client, { timeoutMs: REFRESH_MS }, this.#context.cancellation);
    const { signal } = period;
    try {
      for await (const { events } of client.watch(prefix, {
        prefix: true,
        startRevision: this.#revision + 1,
        signal,
      })) {
        for (const { type, kv } of events) {
          if (type === "put") this.#put(kv);
          else this.#delete(kv);
          this.#revision = kv.modRevision;
        }
        this.#update(events.map(({ kv }) => toByteString(kv.key)));
      }
    } catch (error) {
      if (!signal.aborted && !StoreError.is(error, "COMPACTED")) throw error;
    }
  }

  #put(kv: KeyValue): void {
    const key = toByteString(kv.key);
    this.#keys.set(key, { kv, permits: permitsOf(kv.value) });
    if (hasOtherName(this.#queueKey, kv)) this.#foreign.set(key, kv);
    else this.#foreign.delete(key);
  }

  #delete(kv: KeyValue): void {
    const key = toByteString(kv.key);
    this.#keys.delete(key);
    this.#foreign.delete(key);
  }

  /** Wakes the waiters whose standing is decided. `changed` has the keys that may have been deleted. */
  #update(changed: readonly string[]): void {
    const arrived = [...this.#arriving].filter(({ token }) => token <= this.#revision);
    for (const key of [...changed, ...arrived.map(({ queueKey }) => toByteString(queueKey.key))]) {
      const waiter = this.#waiters.get(key);
      if (waiter === undefined || waiter.token > this.#revision) continue;
      if (this.#keys.get(key)?.kv.createRevision !== waiter.token) this.#wake(waiter, "deleted");
    }

    const [oldest] = this.#keys.values();
    const [foreign] = this.#foreign.values();
    // Only new waiters are checked. A caller with a wrong number must not evict those that were waiting before it.
    for (const waiter of arrived) {
      // The caller may itself hold that lock, behind other holders.
      if (foreign !== undefined && foreign.createRevision < waiter.token) {
        this.#require(waiter, () => requireSameName(waiter.queueKey, foreign));
      }
      this.#require(waiter, () => requireSamePermits(waiter.queueKey.prefix, waiter.permits, oldest?.kv));
    }
    // This check has the same result for all waiters, so stop at the first that passes.
    for (const waiter of this.#waiters.values()) {
      if (waiter.token > this.#revision) continue;
      if (this.#require(waiter, () => requireSameName(waiter.queueKey, oldest?.kv))) break;
    }

    let holders = countHolders(this.#keys.values());
    for (const key of this.#keys.keys()) {
      if (holders-- === 0) break;
      const waiter = this.#waiters.get(key);
      if (waiter !== undefined) this.#wake(waiter, "holds");
    }
    for (const waiter of arrived) {
      this.#arriving.delete(waiter);
      if (!waiter.waits) this.#wake(waiter, "busy");
    }
  }

  /** Fails the waiter if `check` throws. Returns whether it passed. */
  #require(waiter: Waiter, check: () => void): boolean {
    try {
      check();
      return true;
    } catch (error) {
      this.#fail(waiter, error);
      return false;
    }
  }

  /** Only the first outcome of a waiter counts. */
  #wake(waiter: Waiter, standing: Standing): void {
    this.remove(waiter);
    waiter.outcome.resolve(standing);
  }

  #fail(waiter: Waiter, error: unknown): void {
    this.remove(waiter);
    waiter.outcome.reject(error);
  }
}
