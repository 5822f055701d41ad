/** Shares out work among replicas. Each registers its list of shards, and campaigns for those that it is assigned. */
import { Cancellation, onceAborted } from "../../base/abort.ts";
import { exponentialBackoff } from "../../base/backoff.ts";
import { concatBytes, decodeUtf8, encodeUtf8, toHex, unshared } from "../../base/bytes.ts";
import { forCaller, messageOf, StoreError, stackOf } from "../../base/errors.ts";
import { quoted } from "../../base/printable.ts";
import { check, func, isObject, object, type Schema, seconds, signal, textOrBytes } from "../../base/validate.ts";
import { bytesOf, type StoredKeyValue } from "../../client/kv.ts";
import type { ShardMetrics } from "../../client/metrics.ts";
import type { ClientView } from "../../client/namespace.ts";
import { prefixOf } from "../../lock-queue/queue.ts";
import { awaitCleanup } from "../../lock-queue/waiter.ts";
import { TimeSlice } from "../../platform/time-slice.ts";
import { ClientCallContext, clientSchema, type WaitOptions } from "../call-context.ts";
import { ConfigWatcher } from "../config-watcher.ts";
import { putEphemeral } from "../ephemeral-key.ts";
import type { LockHandle } from "../locks/handle.ts";
import { isAbortBy, type LeadershipOptions, withLeadership } from "../locks/leadership.ts";
import { exclusiveValueOf, TTL } from "../locks/lock.ts";
import { closing } from "../session.ts";
import {
  assign,
  decodeRegistration,
  encodeRegistration,
  haveSameReplicas,
  REPLICA_ID_BYTES,
  type RegisteredReplica,
  settlesEarly,
  settlingWith,
} from "./assignment.ts";
import { awaitSuccessor } from "./handover.ts";
import { shardsOf, type UnreadList, unreadListOf, usableShardsOf } from "./list.ts";

type ShardsOptions = Omit<LeadershipOptions, "timeoutMs">;
type ShardLists = Iterable<string> | AsyncIterable<Iterable<string>>;
type ShardFunction = (shard: string, leadership: LockHandle) => unknown;

/** When a shard's function runs next. It outlives the leadership, so a function that keeps losing its lock backs off too. */
interface Schedule {
  pauseMs: number;
  runAt: number;
}

/** A shard for which this replica waits, or which it holds. */
interface Campaign {
  readonly stop: AbortController;
  isLeading: boolean;
  /** Set while the shard is assigned to another replica, but still runs here. */
  handover: Cancellation | undefined;
}

const OPTIONS: Schema<ShardsOptions> = object({ signal, ttl: seconds, value: textOrBytes });
/** No shard has this lock, because `encodeURIComponent` escapes "@". */
const REPLICAS = "@replicas/";
const PAUSE_MS = 1_000;
const PAUSE_MS_MAX = 60_000;
/** Each change writes the whole list. So the next write waits for a time that grows with the list, and takes all changes. */
const WRITTEN_CHARACTERS_PER_MS = 10;
const WRITE_PAUSE_MS_MAX = 3_000;

/**
 * Shares out work: runs `fn` for each shard, on one replica at a time. Each replica makes this call with the same `name`.
 * A shard has an owner while any running replica lists it. Its lock is `<name>/` and its `encodeURIComponent`, so
 * `lockStatus` shows the owner's `value`. Keep no data below `<name>/`.
 *
 * `shards` is a list of names, or an async iterable of such lists, each of which replaces the last one. If that iterable
 * ends, its last list stays. If it throws, so does this call. A list may be empty, and can have 4,096 names and 256 KiB.
 * With equal lists, no replica gets over 1.2 times the average, or the average rounded up if that is more.
 *
 * `fn` must stop when its `signal` aborts, and fence its writes with `isOwner()`. When it ends, it runs again after a
 * second, and the lock stays held. Each run has its own `signal`, which also aborts when the run ends. Errors of `fn` are
 * logged as warnings, and each doubles that pause, up to a minute.
 *
 * A new replica gets its share after `ttl` seconds, so one that crashes sooner moves no shard. It stops waiting if a replica
 * leaves that has run for `ttl` seconds. It does not wait for shards that only new replicas list. The shards of a crashed
 * replica move after `ttl` seconds. A replica gives up a shard that it still lists only when the next owner waits for it. If
 * only lists have changed, it first keeps the shard for `ttl` seconds.
 *
 * Resolves if `signal` aborts, and throws `CANCELLED` if the client closes. Waits out an outage and a full store, and throws
 * other errors, such as `PERMISSION_DENIED`. In each case, it first waits until all calls of `fn` have returned.
 *
 * Throws `INVALID_REQUEST` for a `value` that `acquireLock` rejects, if the first list is a plain string, and if a fixed list
 * is too long, or has an empty or malformed name. A list from an async iterable only loses such names, with a warning. If it
 * is too long, its shortest names stay. If a later list is a plain string, the call warns, and keeps the previous one.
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
  readonly #metrics: ShardMetrics;
  /** All runs share this reason, because a stack trace for each would cost more than the rest of a run. */
  readonly #runEnded = new StoreError("CANCELLED", { message: "quorate: this run of the shard's function has ended" });
  readonly #tasks = new Set<Promise<void>>();
  /** Why the call throws. Undefined after an abort. */
  #failure: { readonly error: unknown } | undefined;
  #hasRun = false;
  #hasList = false;
  /** The newest list of the async iterable, until its names are checked. */
  #unreadList: UnreadList | undefined;
  #shards: ReadonlySet<string> = new Set();
  #settled: readonly string[] = [];
  #hasRunForTtl = false;
  #replicas: readonly RegisteredReplica[] = [];
  /** Resolves at the next change of these four, and is then replaced. */
  #changed = Promise.withResolvers<void>();
  /** The owner of each shard, and the registrations from which that follows. These may be older than `#replicas`. */
  #assignment = { replicas: this.#replicas, owners: new Map() as ReadonlyMap<string, string> };
  /** Aborted, unless the latest assignment differs from the one before it only in the lists. */
  #replicasChanged = new Cancellation();
  /** A stopped shard stays here until its function has returned, so that it never runs twice in this call. */
  readonly #campaigns = new Map<string, Campaign>();

  constructor(client: ClientView, name: Uint8Array, fn: ShardFunction, { ttl = TTL, value, signal }: ShardsOptions) {
    this.#client = client;
    this.#prefix = unshared(prefixOf(name, "lock"));
    this.#who = `withShards(${quoted(name)})`;
    this.#id = toHex(client.host.random.bytes(REPLICA_ID_BYTES));
    this.#fn = fn;
    this.#ttl = ttl;
    this.#value = exclusiveValueOf(value ?? client.host.holder);
    this.#slice = TimeSlice.of(client.host.clock);
    this.#metrics = client.host.shardMetrics();
    this.#context = new ClientCallContext(client, { signal });
    onceAborted(this.#context.cancellation, () => {
      if (signal?.aborted !== true) this.#failure ??= { error: forCaller(this.#context.ended, "unknown") };
      for (const { stop } of this.#campaigns.values()) stop.abort();
    });
  }

  async run(lists: ShardLists): Promise<void> {
    using context = this.#context;
    if (!isAsync(lists)) this.#setShards(shardsOf(lists));
    else this.#spawn(() => this.#followLists(lists));
    await new Promise<void>((resolve) => onceAborted(context.cancellation, resolve));
    await Promise.all(this.#tasks);
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  /** The replica registers once it has its first list. */
  #setShards(shards: ReadonlySet<string>): void {
    this.#shards = shards;
    this.#notify();
    if (this.#hasList) return;
    this.#hasList = true;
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
    this.#changed = Promise.withResolvers();
  }

  async #inSlices<T>(steps: Generator<void, T>): Promise<T> {
    for (;;) {
      if (this.#slice.isOver()) await this.#context.until(this.#slice.next());
      const step = steps.next();
      if (step.done) return step.value;
    }
  }

  async #followLists(lists: AsyncIterable<Iterable<string>>): Promise<void> {
    const iterator = lists[Symbol.asyncIterator]();
    const next = () => this.#context.until(Promise.resolve(iterator.next()));
    try {
      const first = await next();
      if (first.done) return;
      this.#unreadList = unreadListOf(first.value, undefined);
      this.#spawn(() => this.#readLists());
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
    const isReading = this.#unreadList !== undefined;
    try {
      this.#unreadList = unreadListOf(list, this.#unreadList);
    } catch (error) {
      this.#client.host.warn(`${this.#who} keeps its last valid list: ${messageOf(error)}`, "invalid list", this.#who);
      return;
    }
    if (!isReading) this.#spawn(() => this.#readLists());
  }

  /** Checks only the last list of a burst. A `ConfigWatcher` begins with one update for each key. */
  async #readLists(): Promise<void> {
    const { clock, warn } = this.#client.host;
    const who = this.#who;
    while (this.#unreadList !== undefined) {
      await this.#context.until(new Promise<void>((resolve) => clock.defer(resolve)));
      const list = this.#unreadList;
      const { shards, invalidName, exceeded } = await this.#inSlices(usableShardsOf([...list.names]));
      if (this.#unreadList === list) this.#unreadList = undefined;
      if (invalidName !== undefined) warn(`${who} skips invalid names: ${invalidName}`, "invalid name", who);
      if (exceeded !== undefined) warn(`${who} runs only ${shards.size} of its shards: ${exceeded}`, "long list", who);
      this.#setShards(shards);
    }
  }

  async #keepRegistered(): Promise<void> {
    const [client, context] = [this.#client, this.#context];
    const encode = (): string =>
      encodeRegistration({ shards: this.#shards, settled: this.#settled, hasRunForTtl: this.#hasRunForTtl });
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
      this.#hasRunForTtl = true;
      this.#settle();
      this.#notify();
    });
    try {
      await this.#atEachChange(async () => {
        if (encode() === written) return;
        await write((value, call) => registration.set(value, call));
        await context.pause(Math.min(written!.length / WRITTEN_CHARACTERS_PER_MS, WRITE_PAUSE_MS_MAX));
      });
    } catch (error) {
      this.#fail(error);
    }
    settling.cancel();
    // This does not wait for the functions, so each successor is in its queue when the lock is released.
    await awaitCleanup(client.host, registration.close(), context.cancellation);
  }

  #settle(): void {
    if (this.#settled.length === 0) this.#settled = settlingWith(this.#replicas, this.#id, this.#shards);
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
      const before = this.#replicas;
      this.#replicas = [...replicas.current.values()].flat();
      if (settlesEarly(before, this.#replicas)) this.#settle();
      this.#notify();
    }
  }

  /** Acts on its result even if the registrations have changed meanwhile. Otherwise steady changes would starve it. */
  async #rebalance(): Promise<void> {
    const replicas = this.#replicas;
    const before = this.#assignment.replicas;
    if (replicas !== before) {
      this.#assignment = { replicas, owners: await this.#inSlices(assign(replicas)) };
      if (!haveSameReplicas(before, replicas)) this.#replicasChanged.abort(() => undefined);
      else if (this.#replicasChanged.aborted) this.#replicasChanged = new Cancellation();
    }
    for (const shard of new Set([...this.#campaigns.keys(), ...this.#shards])) {
      if (this.#slice.isOver()) await this.#slice.next();
      this.#startOrStop(shard);
    }
  }

  #startOrStop(shard: string): void {
    const campaign = this.#campaigns.get(shard);
    // In a full store, the registration may still have a shard that was removed here.
    const isListed = this.#shards.has(shard);
    const isOurs = isListed && this.#assignment.owners.get(shard) === this.#id;
    if (campaign === undefined) {
      if (isOurs) this.#spawn(() => this.#campaign(shard));
    } else if (isOurs) {
      campaign.handover?.abort(() => undefined);
      campaign.handover = undefined;
    } else if (!isListed || !campaign.isLeading) campaign.stop.abort();
    else if (campaign.handover === undefined) this.#spawn(() => this.#handOver(shard, campaign));
  }

  async #handOver(shard: string, campaign: Campaign): Promise<void> {
    campaign.handover = new Cancellation();
    using context = new ClientCallContext(this.#client, {}, campaign.handover, campaign.stop.signal);
    const handover = { name: this.#lockOf(shard), ttlMs: this.#ttl * 1_000, replicasChanged: this.#replicasChanged };
    try {
      await awaitSuccessor(this.#client, context, handover);
    } catch (error) {
      if (context.ended === undefined) throw error;
    }
    if (context.ended === undefined) campaign.stop.abort();
  }

  async #campaign(shard: string): Promise<void> {
    const stop = new AbortController();
    const campaign: Campaign = { stop, isLeading: false, handover: undefined };
    this.#campaigns.set(shard, campaign);
    const name = this.#lockOf(shard);
    const options = { ttl: this.#ttl, value: this.#value, signal: stop.signal };
    const schedule = { pauseMs: PAUSE_MS, runAt: -Infinity };
    const lead = (leadership: LockHandle): Promise<void> => {
      this.#metrics.held += 1;
      campaign.isLeading = true;
      return this.#repeat(shard, leadership, schedule).finally(() => {
        this.#metrics.held -= 1;
        campaign.isLeading = false;
        // The lock is lost or released. Only the assigned replica campaigns again.
        if (campaign.handover !== undefined) stop.abort();
      });
    };
    // The function may release its lock.
    while (!stop.signal.aborted) {
      try {
        await withLeadership(this.#client, name, lead, options);
      } catch (error) {
        if (stop.signal.aborted) break;
        // Data in the queue of one shard would end the call of each owner in turn.
        if (!StoreError.is(error, "INVALID_REQUEST")) throw error;
        this.#backOff(shard, schedule, messageOf(error));
        await this.#context.pause(schedule.pauseMs, stop.signal);
      }
    }
    this.#campaigns.delete(shard);
    // The shard may have come back while its function was stopping.
    this.#startOrStop(shard);
  }

  async #repeat(shard: string, leadership: LockHandle, schedule: Schedule): Promise<void> {
    const { clock, onShardError } = this.#client.host;
    const { signal, session } = leadership;
    // Each run and each pause subscribes, which is cheaper on a `Cancellation` than on an `AbortSignal`.
    const stopped = new Cancellation();
    onceAborted(signal, () => stopped.abort(() => signal.reason));
    for (;;) {
      const waitMs = schedule.runAt - clock.now();
      if (waitMs > 0) await this.#context.pause(waitMs, stopped);
      // After a pause of the process, this timer may fire before that of the session.
      if (!session.isAlive || stopped.aborted) return;
      this.#hasRun = true;
      try {
        await this.#runOnce(shard, leadership, stopped);
        schedule.pauseMs = PAUSE_MS;
      } catch (error) {
        if (!isAbortBy(signal, error)) {
          this.#metrics.failedRuns += 1;
          this.#backOff(shard, schedule, stackOf(error));
          onShardError?.(shard, error);
        }
      }
      schedule.runAt = clock.now() + schedule.pauseMs;
    }
  }

  /** A lock can last for months. Its signal would keep the listeners of all runs, and a record of each `AbortSignal.any`. */
  async #runOnce(shard: string, leadership: LockHandle, stopped: Cancellation): Promise<void> {
    const [fn, run] = [this.#fn, new Cancellation()];
    const unsubscribe = onceAborted(stopped, () => run.abort(() => stopped.reason));
    try {
      await fn(shard, withSignalOf(run, leadership));
    } finally {
      unsubscribe();
      run.abort(() => this.#runEnded);
    }
  }

  #backOff(shard: string, schedule: Schedule, why: string): void {
    schedule.pauseMs = exponentialBackoff(schedule.pauseMs, 1, PAUSE_MS_MAX);
    const what = `the shard ${JSON.stringify(shard)} of ${this.#who}`;
    this.#client.host.warn(`${what} has failed: ${why}`, "shard failed", what);
  }

  #lockOf(shard: string): Uint8Array {
    return this.#keyOf(encodeURIComponent(shard));
  }

  #keyOf(suffix: string): Uint8Array {
    return unshared(concatBytes([this.#prefix, encodeUtf8(suffix)]));
  }
}

/** A view of the handle with another `signal`. Not a second handle: `withLeadership` would take its release for a loss. */
function withSignalOf(run: Cancellation, leadership: LockHandle): LockHandle {
  return new Proxy(leadership, {
    get(target, key) {
      if (key === "signal") return run.signal;
      const value: unknown = Reflect.get(target, key);
      // A proxy lacks the private fields that the methods use.
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}

function isAsync(lists: ShardLists): lists is AsyncIterable<Iterable<string>> {
  return isObject(lists) && Symbol.asyncIterator in lists;
}
