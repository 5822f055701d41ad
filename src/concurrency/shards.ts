/** Shares out work among replicas. Each registers its list of shards, and campaigns for those that the hash gives it. */
import { onceAborted } from "../base/abort.ts";
import { concatBytes, decodeUtf8, encodeUtf8, toHex, unshared } from "../base/bytes.ts";
import { deferred } from "../base/deferred.ts";
import { forCaller, messageOf, StoreError } from "../base/errors.ts";
import { quoted } from "../base/printable.ts";
import { check, func, isObject, object, type Schema, seconds, signal, textOrBytes } from "../base/validate.ts";
import { bytesOf, type StoredKeyValue } from "../client/kv.ts";
import type { ClientView } from "../client/namespace.ts";
import { prefixOf } from "../lock-queue/queue.ts";
import { awaitCleanup } from "../lock-queue/waiter.ts";
import { TimeSlice } from "../platform/time-slice.ts";
import { ClientCallContext, clientSchema, type WaitOptions } from "./call-context.ts";
import { ConfigWatcher } from "./config-watcher.ts";
import { putEphemeral } from "./ephemeral-key.ts";
import { exclusiveValueOf, isAbortBy, type LeadershipOptions, type LockHandle, TTL, withLeadership } from "./lock.ts";
import { closing } from "./session.ts";
import {
  Assignment,
  decodeRegistration,
  encodeRegistration,
  REPLICA_ID_BYTES,
  type RegisteredReplica,
  shardsOf,
} from "./shard-assignment.ts";

type ShardsOptions = Omit<LeadershipOptions, "timeoutMs">;
type ShardLists = Iterable<string> | AsyncIterable<Iterable<string>>;
type ShardFunction = (shard: string, leadership: LockHandle) => unknown;

/** When a shard's function runs next. It outlives the leadership, so a function that keeps losing its lock backs off too. */
interface Schedule {
  pauseMs: number;
  runAt: number;
}

const OPTIONS: Schema<ShardsOptions> = object({ signal, ttl: seconds, value: textOrBytes });
/** No shard has this lock, because `encodeURIComponent` escapes "@". */
const REPLICAS = "@replicas/";
const PAUSE_MS = 1_000;
const PAUSE_MS_MAX = 60_000;

/**
 * Shares out work: runs `fn` for each shard, on one replica at a time. Each replica makes this call with the same `name`.
 * A shard has an owner while any running replica lists it. Its lock is `<name>/` and its `encodeURIComponent`, so
 * `lockStatus` shows the owner's `value`. Keep no data below `<name>/`.
 *
 * `shards` is a list of names, or an async iterable of such lists, each of which replaces the last one. If that iterable
 * ends, its last list stays. If it throws, so does this call. A list may be empty, and can have 4,096 names and 256 KiB.
 *
 * `fn` must stop when its `signal` aborts, and fence its writes with `isOwner()`. When it ends, it runs again after a
 * second, and the lock stays held. Its errors are logged as warnings, and each doubles that pause, up to a minute.
 *
 * A new replica gets its share after `ttl` seconds, so one that crashes sooner moves no shard. It does not wait for shards that
 * only new replicas list. The shards of a crashed replica move after `ttl` seconds.
 *
 * Resolves if `signal` aborts, and throws `CANCELLED` if the client closes. Waits out an outage and a full store, and throws
 * other errors, such as `PERMISSION_DENIED`. In each case, it first waits until all calls of `fn` have returned.
 *
 * Throws `INVALID_REQUEST` for a `value` that `acquireLock` rejects, and if the first list is a plain string, is too long,
 * or has an empty or malformed name. A later invalid list is only logged, and the last valid one stays.
 *
 * @example
 * await withShards(client, "locks/tenants", ["ada", "bob"], async (tenant, { isOwner, signal }) => {
 *   await client.txn().if(isOwner()).then(op.put(`cursors/${tenant}`, await poll(tenant, signal))).commit();
 * }, { signal });
 */
export async function withShards(
  client: ClientView,
  name: string | Uint8Array,
  shards: Iterable<string> | AsyncIterable<Iterable<string>>,
  fn: (shard: string, leadership: LockHandle) => unknown,
  options: Omit<LeadershipOptions, "timeoutMs"> = {},
): Promise<void> {
  check(clientSchema, client, "client");
  check(func(), fn, "the shard callback");
  check(OPTIONS, options);
  await new ShardReplica(client, bytesOf(name, "name of a lock"), fn, options).run(shards);
}

/** One call of `withShards`. Its tasks run until the first of them fails, the caller aborts, or the client closes. */
class ShardReplica {
  readonly #client: ClientView;
  readonly #prefix: Uint8Array;
  readonly #who: string;
  readonly #id: string;
  readonly #fn: ShardFunction;
  readonly #ttl: number;
  readonly #value: Uint8Array;
  readonly #slice: TimeSlice;
  readonly #context: ClientCallContext;
  readonly #tasks = new Set<Promise<void>>();
  /** Why the call throws. Undefined after an abort. */
  #failure: { readonly error: unknown } | undefined;
  #hasRun = false;
  #shards: ReadonlySet<string> = new Set();
  #settled: readonly string[] = [];
  #assignment = new Assignment([]);
  /** Resolves at the next change of these three, and is then replaced. */
  #changed = deferred<void>();
  /** A stopped shard stays here until its function has returned, so that it never runs twice in this call. */
  readonly #campaigns = new Map<string, AbortController>();

  constructor(client: ClientView, name: Uint8Array, fn: ShardFunction, { ttl = TTL, value, signal }: ShardsOptions) {
    this.#client = client;
    this.#prefix = unshared(prefixOf(name, "lock"));
    this.#who = `withShards(${quoted(name)})`;
    this.#id = toHex(client.host.random.bytes(REPLICA_ID_BYTES));
    this.#fn = fn;
    this.#ttl = ttl;
    this.#value = exclusiveValueOf(value ?? client.host.holder);
    this.#slice = TimeSlice.of(client.host.clock);
    this.#context = new ClientCallContext(client, { signal });
    onceAborted(this.#context.cancellation, () => {
      if (signal?.aborted !== true) this.#failure ??= { error: forCaller(this.#context.ended, "unknown") };
      for (const campaign of this.#campaigns.values()) campaign.abort();
    });
  }

  async run(lists: ShardLists): Promise<void> {
    using context = this.#context;
    if (!isAsync(lists)) this.#begin(lists);
    else this.#spawn(() => this.#followLists(lists));
    await new Promise<void>((resolve) => onceAborted(context.cancellation, resolve));
    await Promise.all(this.#tasks);
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  #begin(list: Iterable<string>): void {
    this.#shards = shardsOf(list);
    this.#spawn(() => this.#keepRegistered());
    this.#spawn(() => this.#followReplicas());
    this.#spawn(() => this.#atEachChange(() => this.#rebalance()));
  }

  #spawn(work: () => Promise<void>): void {
    if (this.#context.ended !== undefined) return;
    const task = work().catch((error: unknown) => this.#fail(error));
    this.#tasks.add(task);
    void task.then(() => this.#tasks.delete(task));
  }

  #fail(error: unknown): void {
    if (this.#context.ended !== undefined) return;
    const cause = this.#client.host.sessions.isClosing ? closing() : error;
    // The outcome "rejected" would say that no function has run.
    this.#failure = { error: this.#hasRun ? forCaller(cause, "unknown") : cause };
    this.#context.end(new StoreError("CANCELLED", { cause }));
  }

  /** Runs `step` now, and again after any number of changes. */
  async #atEachChange(step: () => Promise<void>): Promise<void> {
    for (;;) {
      const { promise } = this.#changed;
      await step();
      await this.#context.until(promise);
    }
  }

  #notify(): void {
    this.#changed.resolve();
    this.#changed = deferred();
  }

  async #followLists(lists: AsyncIterable<Iterable<string>>): Promise<void> {
    const iterator = lists[Symbol.asyncIterator]();
    const next = () => this.#context.until(Promise.resolve(iterator.next()));
    try {
      const first = await next();
      if (first.done) return;
      this.#begin(first.value);
      for (let list = await next(); !list.done; list = await next()) {
        this.#replaceList(list.value);
        if (this.#slice.isOver()) await this.#slice.next();
      }
    } catch (error) {
      // Not awaited: a generator returns only after its pending `next()`.
      Promise.resolve(iterator.return?.()).catch(() => {});
      throw error;
    }
  }

  #replaceList(list: Iterable<string>): void {
    try {
      this.#shards = shardsOf(list);
      this.#notify();
    } catch (error) {
      this.#client.host.warn(`${this.#who} keeps its last valid list: ${messageOf(error)}`, "invalid list", this.#who);
    }
  }

  async #keepRegistered(): Promise<void> {
    const [client, context] = [this.#client, this.#context];
    const encode = (): string => encodeRegistration({ shards: this.#shards, settled: this.#settled });
    let written: string | undefined;
    // Each attempt writes the newest list.
    const write = async <T>(attempt: (value: string, call: WaitOptions) => Promise<T>): Promise<T> => {
      using waiting = new ClientCallContext(client, {}, context.cancellation);
      const attemptNewest = (call: WaitOptions): Promise<T> => {
        written = encode();
        return attempt(written, call);
      };
      return await waiting.retryWhileFull(this.#who, () => waiting.retry(attemptNewest));
    };
    const key = this.#keyOf(REPLICAS + this.#id);
    const registration = await write((value, call) => putEphemeral(client, key, value, { ...call, ttl: this.#ttl }));
    const lost = registration.signal;
    onceAborted(lost, () => this.#fail(lost.reason));
    const settling = client.host.clock.after(this.#ttl * 1_000, () => {
      this.#settled = this.#assignment.settlingWith(this.#id, this.#shards);
      this.#notify();
    });
    try {
      await this.#atEachChange(async () => {
        if (encode() !== written) await write((value, call) => registration.set(value, call));
      });
    } catch (error) {
      this.#fail(error);
    }
    settling.cancel();
    // This does not wait for the functions, so each successor is in its queue when the lock is released.
    await awaitCleanup(client.host, registration.close(), context.cancellation);
  }

  async #followReplicas(): Promise<void> {
    const [client, context, prefix] = [this.#client, this.#context, this.#keyOf(REPLICAS)];
    const parse = (kv: StoredKeyValue): readonly RegisteredReplica[] => {
      const replica = decodeRegistration(decodeUtf8(kv.key.subarray(prefix.length)), kv.text());
      if (replica !== undefined) return [replica];
      const key = quoted(kv.key);
      client.host.warn(`${this.#who} ignores ${key}, which is no registration that it can read`, "registration", key);
      return [];
    };
    const parsed = (value: unknown) => value as ReturnType<typeof parse>;
    const open = (call: WaitOptions) => ConfigWatcher.open(client, prefix, parsed, { ...call, prefix: true, parse });
    await using replicas = await context.retry(open);
    for await (const _ of replicas.updates({ signal: context.signal })) {
      this.#assignment = new Assignment([...replicas.current.values()].flat());
      this.#notify();
    }
  }

  async #rebalance(): Promise<void> {
    for (const shard of new Set([...this.#campaigns.keys(), ...this.#shards])) {
      if (this.#slice.isOver()) await this.#slice.next();
      this.#startOrStop(shard);
    }
  }

  #startOrStop(shard: string): void {
    // In a full store, the registration may still have a shard that was removed here.
    const isOurs = this.#shards.has(shard) && this.#assignment.ownerOf(shard) === this.#id;
    if (!isOurs) this.#campaigns.get(shard)?.abort();
    else if (!this.#campaigns.has(shard)) this.#spawn(() => this.#campaign(shard));
  }

  async #campaign(shard: string): Promise<void> {
    const stop = new AbortController();
    this.#campaigns.set(shard, stop);
    const name = this.#keyOf(encodeURIComponent(shard));
    const options = { ttl: this.#ttl, value: this.#value, signal: stop.signal };
    const schedule = { pauseMs: PAUSE_MS, runAt: -Infinity };
    const lead = (leadership: LockHandle): Promise<void> => this.#repeat(shard, leadership, schedule);
    // The function may release its lock.
    while (!stop.signal.aborted) {
      try {
        await withLeadership(this.#client, name, lead, options);
      } catch (error) {
        if (stop.signal.aborted) break;
        // Data in the queue of one shard would end the call of each owner in turn.
        if (!StoreError.is(error, "INVALID_REQUEST")) throw error;
        this.#backOff(shard, schedule, error);
        await this.#context.pause(schedule.pauseMs, stop.signal);
      }
    }
    this.#campaigns.delete(shard);
    // The shard may have come back while its function was stopping.
    this.#startOrStop(shard);
  }

  async #repeat(shard: string, leadership: LockHandle, schedule: Schedule): Promise<void> {
    const { clock } = this.#client.host;
    const [fn, { signal, session }] = [this.#fn, leadership];
    for (;;) {
      const waitMs = schedule.runAt - clock.now();
      if (waitMs > 0) await this.#context.pause(waitMs, signal);
      // After a pause of the process, this timer may fire before that of the session.
      if (!session.isAlive || signal.aborted) return;
      this.#hasRun = true;
      try {
        await fn(shard, leadership);
        schedule.pauseMs = PAUSE_MS;
      } catch (error) {
        if (!isAbortBy(signal, error)) this.#backOff(shard, schedule, error);
      }
      schedule.runAt = clock.now() + schedule.pauseMs;
    }
  }

  #backOff(shard: string, schedule: Schedule, error: unknown): void {
    schedule.pauseMs = Math.min(2 * schedule.pauseMs, PAUSE_MS_MAX);
    const what = `the shard ${JSON.stringify(shard)} of ${this.#who}`;
    this.#client.host.warn(`${what} has failed: ${messageOf(error)}`, "shard failed", what);
  }

  #keyOf(suffix: string): Uint8Array {
    return unshared(concatBytes([this.#prefix, encodeUtf8(suffix)]));
  }
}

function isAsync(lists: ShardLists): lists is AsyncIterable<Iterable<string>> {
  return isObject(lists) && Symbol.asyncIterator in lists;
}
