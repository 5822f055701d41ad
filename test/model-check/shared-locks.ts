/**
 * Model checking of semaphores, read-write locks and locks with several names. Clients run the real code against a real
 * state machine. Their watches may lag by any number of revisions. Lost responses are the subject of lock-queue.ts.
 */

import { type Abortable, onceAborted } from "../../src/base/abort.ts";
import { decodeUtf8, EMPTY, encodeUtf8 } from "../../src/base/bytes.ts";
import { StoreError } from "../../src/base/errors.ts";
import { clusterId, leaseId, memberId, revision, term } from "../../src/base/ids.ts";
import { JobMetrics } from "../../src/client/job-metrics.ts";
import { Leases } from "../../src/client/lease.ts";
import { Namespace } from "../../src/client/namespace.ts";
import { OpenSessions } from "../../src/client/open-sessions.ts";
import { RetryQueue } from "../../src/client/retry-queue.ts";
import { Watch } from "../../src/client/watch.ts";
import type { Holder } from "../../src/concurrency/locks/holder.ts";
import { acquireHolder } from "../../src/concurrency/locks/lock.ts";
import { queueKeyOf } from "../../src/lock-queue/queue.ts";
import type { Channel } from "../../src/protocol/channel.ts";
import type { KeyValue } from "../../src/protocol/key-value.ts";
import type { Request } from "../../src/protocol/requests.ts";
import type { RangeResult, Response, Result, ResultOf } from "../../src/protocol/responses.ts";
import type { WatchCreate, WireWatchResponse } from "../../src/protocol/watch.ts";
import { VirtualClock } from "../../src/testing/virtual-clock.ts";
import { Member } from "../support/state.ts";
import { type Live, Part, print, whenKnown } from "./parts.ts";
import type { Model, World } from "./search.ts";

export interface Options {
  /**
   * The calls of each client. A call is `MODE:NAMES`, with one letter for each name. The mode is "write", "read" or a
   * number of permits, optionally after "try ". "3x2" takes two of three permits.
   */
  readonly clients: readonly (readonly string[])[];
  /** Exclusive waiters use reads and watches, as Go's `Mutex` does. Otherwise a member notifies them. */
  readonly isEtcd?: boolean;
  /** How often a caller cancels, a lease expires or is revoked, and a watch finds its history compacted. */
  readonly budget: { readonly giveUp?: number; readonly revoke?: number; readonly compact?: number };
}

function parse(call: string) {
  const [, tries, mode, weight, names] = /^(try )?(\w+?)(?:x(\d))?:(\w+)$/.exec(call)!;
  const permits = mode === "write" ? undefined : mode === "read" ? Infinity : Number(mode);
  return {
    names: [...names!],
    permits,
    weight: weight === undefined ? undefined : Number(weight),
    waits: tries === undefined,
  };
}

const TTL = 1_000;
const headerOf = (at: number): Response["header"] => ({
  clusterId: clusterId(1),
  memberId: memberId(1),
  revision: revision(at),
  raftTerm: term(1),
});

// -- the state of the cluster ------------------------------------------------------------------------------------------

interface Change {
  readonly type: "put" | "delete";
  readonly kv: KeyValue;
}

interface StoreView {
  /** The oldest key first. */
  readonly kvs: readonly KeyValue[];
  readonly changes: readonly Change[];
  readonly revision: number;
}

type Reply = Response | StoreError;

class LiveStore implements Live<Request, { readonly reply: Reply; readonly view: StoreView }> {
  readonly #member = new Member();
  #view: StoreView = { kvs: [], changes: [], revision: 1 };

  take(request: Request) {
    let reply: Reply;
    try {
      const result = this.#ask(request);
      reply = { result, header: headerOf(this.#member.machine.revision) };
    } catch (error) {
      if (!StoreError.is(error)) throw error;
      reply = error;
    }
    const before = this.#view.kvs;
    const all = { kind: "range", key: encodeUtf8("a"), rangeEnd: encodeUtf8("z"), sortTarget: "create" } as const;
    const { kvs } = this.#member.ask({ ...all, sortOrder: "ascend" }) as RangeResult;
    const at = this.#member.machine.revision;
    const deleted = before.filter(({ lease }) => !kvs.some((kv) => kv.lease === lease));
    const changes: Change[] = [
      ...this.#view.changes,
      ...deleted.map((kv): Change => ({ type: "delete", kv: { ...kv, modRevision: at } })),
      ...kvs.filter((kv) => kv.createRevision > this.#view.revision).map((kv): Change => ({ type: "put", kv })),
    ];
    this.#view = { kvs, changes, revision: at };
    return { reply, view: this.#view };
  }

  #ask(request: Request): Result {
    const { kvs, revision: now } = this.#view;
    switch (request.kind) {
      case "leaseTimeToLive":
        return { kind: "leaseTimeToLive", id: request.id, ttl: -1, grantedTtl: 0, keys: [] };
      case "leaseRevoke": {
        const matched = kvs.filter(({ lease }) => lease === request.id).length;
        if (matched === 0) throw new StoreError("LEASE_NOT_FOUND");
        this.#member.apply({ kind: "leaseRevoke", id: request.id });
        return { kind: "leaseRevoke", revision: this.#member.machine.revision, matched };
      }
      case "enqueue": {
        const { name, lease, value, ttl } = request;
        this.#member.ask({ kind: "put", key: queueKeyOf(name, "lock", lease).key, value, lease, ttl });
        const isAlone = kvs.every((kv) => nameOf(kv) !== decodeUtf8(name));
        return { kind: "enqueue", revision: this.#member.machine.revision, ttl, isAlone };
      }
      case "awaitTurn":
        return { kind: "awaitTurn", revision: revision(now), state: turnOf(kvs, request) };
      default: {
        const result = this.#member.ask(request);
        // The keys are decoded lazily.
        return result.kind === "range" ? { ...result, kvs: result.kvs } : result;
      }
    }
  }

  state(): string {
    return print(this.#view.changes);
  }
}

const nameOf = ({ key }: KeyValue): string => decodeUtf8(key).split("/")[0]!;

function turnOf(kvs: readonly KeyValue[], { name, token }: Extract<Request, { kind: "awaitTurn" }>) {
  const at = kvs.filter((kv) => nameOf(kv) === decodeUtf8(name)).findIndex((kv) => kv.createRevision === token);
  return at < 0 ? "deleted" : at === 0 ? "first" : "waiting";
}

/** Whether the keys with this create revision may hold their locks. It shares no code with the implementation. */
function mayHold(kvs: readonly KeyValue[], token: number): boolean {
  const markOf = ({ value }: KeyValue): string =>
    /^\[(.*?)(?: weight \d)?\]/.exec(decodeUtf8(value))?.[1] ?? "exclusive 1";
  const weightOf = ({ value }: KeyValue): number => Number(/ weight (\d)\]/.exec(decodeUtf8(value))?.[1] ?? 1);
  const own = kvs.filter(({ createRevision }) => createRevision === token);
  return own.every((kv) => {
    const older = kvs.filter((other) => nameOf(other) === nameOf(kv) && other.createRevision < token);
    const permits = Number(markOf(kv).split(" ")[1] ?? Infinity);
    const taken = [...older, kv].reduce((sum, each) => sum + weightOf(each), 0);
    return taken <= permits && older.every((other) => markOf(other) === markOf(kv));
  });
}

// -- a client ----------------------------------------------------------------------------------------------------------

type ToClient =
  | { readonly kind: "start" | "giveUp" | "release"; readonly at: number }
  | { readonly kind: "reply"; readonly at: number; readonly reply: Reply }
  | { readonly kind: "notify"; readonly at: number; readonly response: Partial<WireWatchResponse> };

/** A number is the token of a holder. "done" also stands for a caller that is still cleaning up. */
type CallState = "new" | "waiting" | "done" | number;

interface ClientState {
  readonly calls: readonly CallState[];
  readonly requests: readonly Request[];
  readonly watches: readonly WatchCreate[];
  /** The error codes of the calls that have failed. */
  readonly errors: readonly string[];
}

class LiveClient implements Live<ToClient, ClientState> {
  readonly #clock = new VirtualClock();
  readonly #client: Namespace;
  readonly #calls: { readonly call: string; readonly abort: AbortController; state: CallState; held?: Holder }[];
  readonly #requests: { readonly request: Request; readonly settle: (reply: Reply) => void }[] = [];
  readonly #watches: { create: WatchCreate; readonly send: (response: Partial<WireWatchResponse>) => void }[] = [];
  readonly #errors: string[] = [];
  #leases = 0;
  /** The state of waiting functions is hidden in closures, so record the inputs that led there. */
  #inputs: string[] = [];

  constructor(number: number, { clients, isEtcd = false }: Options) {
    this.#calls = clients[number]!.map((call) => ({ call, abort: new AbortController(), state: "new" }));
    const clock = this.#clock;
    const random = { next: () => 0, bytes: () => Uint8Array.of(0, 0, 0, 0, 0, 0, number * 2, ++this.#leases * 2) };
    const channel: Pick<Channel, "watch"> = {
      watch: (receiver) => {
        const send = (about: Partial<WireWatchResponse>): void => receiver.receive({ ...WATCH_RESPONSE, ...about }, 0);
        return {
          request: (create) => {
            if (create.kind !== "create") return;
            this.#watches.push({ create, send });
            send({ created: true });
          },
          consumed: () => {},
          close: () => remove(this.#watches, (watch) => watch.send === send),
        };
      },
    };
    const watchHost = { clock, random, members: () => 3, channel: async () => channel as Channel, failed: () => {} };
    const never = () => new Promise<never>(() => {});
    const leases = new Leases({
      clock,
      closed: new AbortController().signal,
      send: (request, options) => (request.kind === "leaseKeepAlive" ? never() : this.#request(request, options)),
    });
    const sessions = new OpenSessions(clock);
    sessions.locks.isOnEtcd = isEtcd;
    this.#client = new Namespace(
      {
        host: {
          clock,
          random,
          sessions,
          timeoutMs: 5_000,
          holder: "4312@web-7",
          isInProcess: false,
          prefix: EMPTY,
          closed: new AbortController().signal,
          isFallingBack: () => isEtcd,
          observeRequests() {},
          canFailOver: () => true,
          warn: () => {},
          warnOnce: () => {},
          shardMetrics: () => ({ held: 0, failedRuns: 0 }),
          addMetrics() {},
          queueMetrics: (queue) => new JobMetrics().of(queue),
        },
        request: this.#request,
        watch: (key, options, prefix) =>
          new Watch(
            { ...watchHost, prefix, retries: new RetryQueue(clock), findAnother: async () => false, ended: () => {} },
            key,
            options,
          ),
        leases: () => leases,
      },
      "",
    );
  }

  readonly #request = <Q extends Request>(
    request: Q,
    { signal }: { readonly signal?: Abortable | undefined } = {},
  ): Promise<Response<ResultOf<Q>>> =>
    new Promise((resolve, reject) => {
      const settle = (reply: Reply): void => {
        remove(this.#requests, (each) => each.settle === settle);
        if (reply instanceof StoreError) reject(reply);
        else resolve(reply as Response<ResultOf<Q>>);
      };
      this.#requests.push({ request, settle });
      onceAborted(signal, () => settle(new StoreError("CANCELLED")));
    });

  async take(input: ToClient): Promise<ClientState> {
    this.#take(input);
    do await new Promise(setImmediate);
    while ((this.#clock.nextTime() ?? Infinity) <= this.#clock.now() && this.#clock.runNext());
    const calls = this.#calls.map(({ state }) => state);
    const isIdle = this.#requests.length === 0 && this.#watches.length === 0 && !calls.includes("waiting");
    this.#inputs = isIdle ? [] : [...this.#inputs, print(input)];
    const requests = this.#requests.map(({ request }) => request);
    return { calls, requests, watches: this.#watches.map(({ create }) => create), errors: [...this.#errors] };
  }

  #take(input: ToClient): void {
    if (input.kind === "reply") this.#requests[input.at]!.settle(input.reply);
    else if (input.kind === "notify") {
      const watch = this.#watches[input.at]!;
      watch.create = { ...watch.create, startRevision: (input.response.header?.revision ?? 0) + 1 };
      watch.send(input.response);
    } else if (input.kind === "start") void this.#acquire(input.at);
    else {
      const call = this.#calls[input.at]!;
      if (input.kind === "giveUp") call.abort.abort();
      else void call.held!.session[Symbol.asyncDispose]();
      call.state = "done";
    }
  }

  async #acquire(at: number): Promise<void> {
    const call = this.#calls[at]!;
    const { names, weight, ...mode } = parse(call.call);
    call.state = "waiting";
    try {
      const held = await acquireHolder(this.#client, names, mode, {
        ttl: TTL,
        signal: call.abort.signal,
        weight,
      });
      Object.assign(call, { held, state: held?.token ?? "done" });
    } catch (error) {
      call.state = "done";
      if (!call.abort.signal.aborted) this.#errors.push(StoreError.is(error) ? error.code : String(error));
    }
  }

  state(): string {
    const calls = this.#calls.map(({ state, held }) =>
      typeof state === "number" ? [state, held!.session.lease] : state,
    );
    const leases = calls.every((call) => call === "done") ? 0 : this.#leases;
    const requests = this.#requests.map(({ request }) => request);
    return print([calls, leases, requests, this.#errors, this.#inputs]);
  }
}

const WATCH_RESPONSE: WireWatchResponse = {
  watchId: 1,
  created: false,
  canceled: false,
  compactRevision: 0,
  cancelReason: "",
  fragment: false,
  header: headerOf(1),
  events: [],
};

function remove<T>(list: T[], is: (each: T) => boolean): void {
  const at = list.findIndex(is);
  if (at >= 0) list.splice(at, 1);
}

/** The changes of the next revision that this watch reports. */
function nextChanges({ changes }: StoreView, { key, rangeEnd, startRevision = 0, noPut }: WatchCreate): Change[] {
  const isWatched = ({ type, kv }: Change): boolean =>
    kv.modRevision >= startRevision &&
    (type === "delete" || noPut !== true) &&
    (rangeEnd?.length ? `${nameOf(kv)}/` : decodeUtf8(kv.key)) === decodeUtf8(key);
  const watched = changes.filter(isWatched);
  return watched.filter(({ kv }) => kv.modRevision === watched[0]!.kv.modRevision);
}

// -- the search --------------------------------------------------------------------------------------------------------

/** The first three have a budget. */
const EVENTS = ["giveUp", "revoke", "compact", "start", "release", "reply", "notify"] as const;
type EventKind = (typeof EVENTS)[number];
/** The layout of a world: the state of the store, the used budgets, and the state of each client. */
const [STORE, USED, CLIENTS] = [0, 1, 4];

const eventOf = (kind: EventKind, client: number, at: number): number => at * 32 + client * 8 + EVENTS.indexOf(kind);
const partsOf = (event: number) => [EVENTS[event % 8]!, (event >> 3) % 4, event >> 5] as const;

export class SharedLocksModel implements Model {
  readonly start: World;
  readonly #options: Options;
  readonly #store = new Part(() => new LiveStore());
  readonly #stores: StoreView[] = [{ kvs: [], changes: [], revision: 1 }];
  readonly #clients: readonly Part<ToClient, ClientState>[];
  readonly #states: ClientState[][];
  /** Some calls have different numbers of permits. */
  readonly #mayDisagree: boolean;

  constructor(options: Options) {
    const { clients } = options;
    this.#options = options;
    this.#clients = clients.map((_, i) => new Part(() => new LiveClient(i, options)));
    this.#states = clients.map((calls) => [{ calls: calls.map(() => "new"), requests: [], watches: [], errors: [] }]);
    this.#mayDisagree = new Set(clients.flat().flatMap((call) => parse(call).permits ?? [])).size > 1;
    this.start = [0, 0, 0, 0, ...clients.map(() => 0)];
  }

  #all(world: World): readonly ClientState[] {
    return this.#states.map((states, i) => states[world[CLIENTS + i]!]!);
  }

  events(world: World): number[] {
    const store = this.#stores[world[STORE]!]!;
    const events: number[] = [];
    const add = (kind: EventKind, client: number, at: number): void => {
      const used = EVENTS.indexOf(kind);
      const hasBudget = used >= CLIENTS - USED || world[USED + used]! < (this.#options.budget[kind as "revoke"] ?? 0);
      if (hasBudget) events.push(eventOf(kind, client, at));
    };
    for (const [i, { calls, requests, watches }] of this.#all(world).entries()) {
      for (const [at, call] of calls.entries()) {
        if (call !== "done") add(call === "new" ? "start" : call === "waiting" ? "giveUp" : "release", i, at);
      }
      for (const [at, request] of requests.entries()) {
        if (request.kind !== "awaitTurn" || turnOf(store.kvs, request) !== "waiting") add("reply", i, at);
      }
      for (const [at, watch] of watches.entries()) {
        if (nextChanges(store, watch).length === 0) continue;
        add("notify", i, at);
        add("compact", i, at);
      }
    }
    for (const at of store.kvs.keys()) add("revoke", 0, at);
    return events;
  }

  after(world: World, event: number): number[] | Promise<number[]> {
    return whenKnown(() => this.#after(world, event));
  }

  #after(before: World, event: number): number[] {
    const [kind, i, at] = partsOf(event);
    const world = [...before];
    if (event % 8 < CLIENTS - USED) world[USED + (event % 8)]! += 1;
    const store = this.#stores[world[STORE]!]!;
    const { requests, watches } = this.#all(world)[i]!;
    if (kind === "revoke") this.#toStore(world, { kind: "leaseRevoke", id: leaseId(store.kvs[at]!.lease) });
    else if (kind === "reply") this.#toClient(world, i, { kind, at, reply: this.#toStore(world, requests[at]!) });
    else if (kind === "notify" || kind === "compact") {
      const events = nextChanges(store, watches[at]!);
      const { modRevision } = events[0]!.kv;
      const response =
        kind === "notify"
          ? { header: headerOf(modRevision), events }
          : { canceled: true, compactRevision: modRevision };
      this.#toClient(world, i, { kind: "notify", at, response });
    } else this.#toClient(world, i, { kind, at });
    this.#checkInvariants(before, world);
    return world;
  }

  #toStore(world: number[], request: Request): Reply {
    const { next, out } = this.#store.step(world[STORE]!, print(request), () => request);
    world[STORE] = next;
    this.#stores[next] = out.view;
    return out.reply;
  }

  #toClient(world: number[], i: number, input: ToClient): void {
    const { next, out } = this.#clients[i]!.step(world[CLIENTS + i]!, print(input), () => input);
    world[CLIENTS + i] = next;
    this.#states[i]![next] = out;
  }

  #checkInvariants(before: World, world: World): void {
    const { kvs } = this.#stores[world[STORE]!]!;
    const clients = this.#all(world);
    const calls = clients.flatMap((client) => client.calls);
    const earlier = this.#all(before).flatMap((client) => client.calls);
    const specs = this.#options.clients.flat();
    for (const [i, token] of calls.entries()) {
      if (typeof token !== "number") continue;
      if (!mayHold(kvs, token)) throw new Error(`shared-holder: ${specs[i]} holds, and an older key forbids it`);
      // A holder learns late that its lease is revoked. But a waiter must not become a holder without its keys.
      const keys = kvs.filter(({ createRevision }) => createRevision === token).length;
      if (earlier[i] !== token && keys !== parse(specs[i]!).names.length)
        throw new Error(`shared-key: ${specs[i]} acquires the lock without its keys`);
    }
    const error = clients
      .flatMap(({ errors }) => errors)
      .find((code) => code !== "INVALID_REQUEST" || !this.#mayDisagree);
    if (error !== undefined) throw new Error(`shared-error: a call fails with ${error}`);

    // The rest applies when nothing happens by itself any more.
    if (this.events(world).some((event) => ["reply", "notify"].includes(partsOf(event)[0]))) return;
    for (const { createRevision: token } of kvs) {
      if (mayHold(kvs, token) && !calls.includes(token))
        throw new Error(`shared-free: the key of revision ${token} may hold the lock, and nobody uses it`);
    }
    const waiting = specs.filter((_, i) => calls[i] === "waiting");
    if (waiting.some((call) => !parse(call).waits)) throw new Error("shared-try: a caller that only tries is waiting");
    const tokens = new Set(kvs.map(({ createRevision }) => createRevision));
    const waitingKeys = [...tokens].filter((token) => !calls.includes(token)).length;
    if (waitingKeys !== waiting.length)
      throw new Error(`shared-queue: ${waiting.length} callers wait, with ${waitingKeys} places in the queues`);
    if (waiting.length > 0 && ![...tokens].some((token) => calls.includes(token)))
      throw new Error(`shared-deadlock: ${waiting.join(" and ")} wait, and nobody holds a lock`);
    if (waiting.length === 0 && clients.some(({ watches }) => watches.length > 0))
      throw new Error("shared-watch: a watch is left although nobody waits");
  }

  describe(world: World, event: number): string {
    const [kind, i, at] = partsOf(event);
    const client = `client ${i}`;
    switch (kind) {
      case "revoke":
        return `the lease of ${decodeUtf8(this.#stores[world[STORE]!]!.kvs[at]!.key)} is revoked`;
      case "reply":
        return `${client} gets the response to its ${this.#all(world)[i]!.requests[at]!.kind}`;
      case "notify":
        return `${client} gets the next event of a watch`;
      case "compact":
        return `${client} learns that the history is compacted`;
      default:
        return `${client}: ${kind} ${this.#options.clients[i]![at]}`;
    }
  }

  async check(most: number): Promise<void> {
    for (const client of this.#clients) await client.check(most);
  }
}
