/**
 * Model checking of locks: mutual exclusion, and every waiter eventually acquires the lock. Programs wait for a lock,
 * hold it, give up, lose responses, and exit. They run the real client locks or the real lock service, against a real
 * state machine. Each client has a member of its own for its notices: a real lock service, whose reads and watches
 * may be stale.
 */

import { type Abortable, onceAborted } from "../../src/base/abort.ts";
import { decodeUtf8, EMPTY, encodeUtf8 } from "../../src/base/bytes.ts";
import { StoreError } from "../../src/base/errors.ts";
import { clusterId, leaseId, logIndex, memberId, revision, term } from "../../src/base/ids.ts";
import { JobMetrics } from "../../src/client/job-metrics.ts";
import { Leases } from "../../src/client/lease.ts";
import { Namespace } from "../../src/client/namespace.ts";
import { OpenSessions } from "../../src/client/open-sessions.ts";
import { RetryQueue } from "../../src/client/retry-queue.ts";
import { Watch } from "../../src/client/watch.ts";
import { ClientCallContext } from "../../src/concurrency/call-context.ts";
import { Election } from "../../src/concurrency/locks/election.ts";
import { LockHandle } from "../../src/concurrency/locks/handle.ts";
import { Mutex } from "../../src/concurrency/locks/mutex.ts";
import { acquireOnOwnLease } from "../../src/concurrency/locks/own-lease.ts";
import { Session } from "../../src/concurrency/session.ts";
import { GRACE_MS } from "../../src/lock-queue/waiter.ts";
import type { Clock } from "../../src/platform/clock.ts";
import type { Channel } from "../../src/protocol/channel.ts";
import type { KeyValue } from "../../src/protocol/key-value.ts";
import { ruleOf } from "../../src/protocol/request-table.ts";
import type { Compare, RangeRequest, Request } from "../../src/protocol/requests.ts";
import type { RangeResult, Response, Result, ResultOf } from "../../src/protocol/responses.ts";
import type { WatchCreate, WireEvent, WireWatchResponse } from "../../src/protocol/watch.ts";
import { LockService } from "../../src/server/services/locks.ts";
import type { Command } from "../../src/state-machine/command.ts";
import { VirtualClock } from "../../src/testing/virtual-clock.ts";
import { envelopeOf, Member } from "../support/state.ts";
import { type Live, Part, print, whenKnown } from "./parts.ts";
import { type Model, Numbered, type World } from "./search.ts";

/** A request with a unique name. */
interface NamedRequest {
  readonly name: string;
  readonly request: Request;
}

/** A response with a unique name. */
interface NamedResponse {
  readonly name: string;
  readonly answer: Response | StoreError;
}

const asked = (request: Request): NamedRequest => ({ name: print(request), request });

// -- the state of the cluster ------------------------------------------------------------------------------------------

interface Key {
  readonly lease: number;
  readonly created: number;
}

/** The part of the state that the invariants need. */
interface Queue {
  /** The oldest key first. */
  readonly keys: readonly Key[];
  /** Leases that live. */
  readonly leases: readonly number[];
  readonly changes: readonly Change[];
  readonly revision: number;
}

/** A key was created or deleted. */
interface Change {
  readonly key: string;
  readonly revision: number;
  /** 0 for a deletion. */
  readonly lease: number;
}

interface FromStore {
  readonly answer: NamedResponse;
  readonly queue: Queue;
}

class LiveStore implements Live<Request, FromStore> {
  readonly #member = new Member();
  #kvs: readonly KeyValue[] = [];
  #changes: Queue["changes"] = [];

  constructor(leases: readonly number[], isTaken: boolean) {
    for (const id of new Set(leases)) this.#grant(id);
    if (!isTaken) return;
    this.#grant(OTHER);
    this.take({ kind: "put", key: encodeUtf8(keyOf(OTHER)), value: encodeUtf8("other"), lease: leaseId(OTHER) });
  }

  get #leases(): readonly number[] {
    return this.#member.machine.lessor.list().map(Number);
  }

  #grant(id: number): void {
    this.#member.apply({ kind: "leaseGrant", id: leaseId(id), ttl: TTL });
  }

  take(request: Request): FromStore {
    let answer: NamedResponse["answer"];
    try {
      const result = this.#ask(request);
      // A read at an older revision stands for a stale member.
      const at = (request.kind === "range" ? request.revision : undefined) ?? this.#member.machine.revision;
      answer = {
        header: headerOf(at),
        result: result.kind === "range" ? { ...result, revision: revision(at) } : result,
      };
    } catch (error) {
      if (!StoreError.is(error)) throw error;
      answer = error;
    }
    const before = this.#kvs;
    this.#kvs = (this.#member.ask(ALL) as RangeResult).kvs;
    const without = (all: readonly KeyValue[], some: readonly KeyValue[]): readonly KeyValue[] =>
      all.filter(({ createRevision }) => !some.some((kv) => kv.createRevision === createRevision));
    const at = this.#member.machine.revision;
    this.#changes = [
      ...this.#changes,
      ...without(before, this.#kvs).map(({ key }) => ({ key: decodeUtf8(key), revision: at, lease: 0 })),
      ...without(this.#kvs, before).map(({ key, lease }) => ({
        key: decodeUtf8(key),
        revision: at,
        lease: Number(lease),
      })),
    ];
    const name = answer instanceof StoreError ? answer.code : print(answer);
    return { answer: { name, answer }, queue: this.queue };
  }

  get queue(): Queue {
    const keys = this.#kvs.map(({ lease, createRevision }) => ({ lease: Number(lease), created: createRevision }));
    return { keys, leases: this.#leases, changes: this.#changes, revision: this.#member.machine.revision };
  }

  #ask(request: Request): Result {
    if (request.kind === "leaseTimeToLive") {
      const ttl = this.#leases.includes(Number(request.id)) ? TTL : -1;
      return { kind: "leaseTimeToLive", id: request.id, ttl, grantedTtl: Math.max(ttl, 0), keys: [] };
    }
    if (request.kind === "leaseRevoke") {
      const { outcome } = this.#member.apply(request);
      if (!outcome.ok) throw outcome.error;
      return outcome.result;
    }
    const result = this.#member.ask(request);
    // The keys are decoded lazily.
    return result.kind === "range" ? { ...result, kvs: result.kvs } : result;
  }

  state(): string {
    return `${this.#member.machine.revision} ${print([this.#kvs, this.#leases, this.#changes])}`;
  }
}

/** The programs' leases start at 1. This is the lease of the initial holder. */
const OTHER = 9;
/** Each new lease of a claim is this much higher than the one before. */
const LEASE_STEP = 16;
const TTL = 1_000;
const keyOf = (lease: number): string => `q/${lease}`;
const ALL: RangeRequest = {
  kind: "range",
  key: encodeUtf8("q/"),
  rangeEnd: encodeUtf8("q0"),
  sortOrder: "ascend",
  sortTarget: "create",
};
const headerOf = (at: number): Response["header"] => ({
  clusterId: clusterId(1),
  memberId: memberId(1),
  revision: revision(at),
  raftTerm: term(1),
});

// -- a program ---------------------------------------------------------------------------------------------------------

type ToProgram =
  | { readonly kind: "lock" | "tryLock" | "giveUp" | "unlock" | "pass" | "oversleep" | "pause" }
  | { readonly kind: "answer"; readonly at: number; readonly answer: NamedResponse }
  | { readonly kind: "tell"; readonly at: number; readonly response: Partial<WireWatchResponse> }
  | { readonly kind: "applied"; readonly asked: NamedRequest; readonly answer: NamedResponse };

/** What the search needs to know of a program. */
interface View {
  /** The requests in flight. */
  readonly calls: readonly { readonly id: number; readonly asked: NamedRequest; readonly writes: boolean }[];
  readonly sent: number;
  readonly watches: readonly Watched[];
  /** The lease that the program uses now. */
  readonly lease: number;
  /** The program still needs the lease, and less than a TTL has passed since it was granted. */
  readonly isLeaseSafe: boolean;
  /** The fencing token, from acquiring the lock until unlocking has aborted the signal. Otherwise 0. */
  readonly token: number;
  /** What the program waits for. */
  readonly waitsFor: "lock" | "unlock" | undefined;
  /**
   * The outcome of the error, if the program did not get the lock. With "unknown", its lease may hold the lock anyway.
   */
  readonly outcome: StoreError["outcome"] | undefined;
  /** The session lives, as far as the program knows. */
  readonly isAlive: boolean;
  /** The program also waits for a timeout. */
  readonly hasLimit: boolean;
}

interface Watched {
  /** Undefined if the whole queue is watched. */
  readonly key: string | undefined;
  readonly from: number;
}

/** The changes that a watch reports next. A watch of one key waits only for its deletion. */
function nextChanges({ changes }: Queue, { key, from }: Watched): readonly Change[] {
  const matching = changes.filter(
    (one) => one.revision >= from && (key === undefined || (one.key === key && one.lease === 0)),
  );
  return matching.filter((one) => one.revision === matching[0]!.revision);
}

const DEAD = -1;
const DEAD_VIEW: View = {
  calls: [],
  sent: 0,
  watches: [],
  token: 0,
  waitsFor: undefined,
  outcome: undefined,
  isAlive: false,
  hasLimit: false,
  lease: 0,
  isLeaseSafe: false,
};

interface Call {
  readonly id: number;
  readonly asked: NamedRequest;
  readonly writes: boolean;
  readonly resolve: (answer: Response) => void;
  readonly reject: (error: StoreError) => void;
}

interface Watching extends Watched {
  from: number;
  readonly tell: (response: WireWatchResponse) => void;
}

/** The code that the program runs. */
interface Lock {
  /** Resolves with the fencing token if the program has the lock now. */
  take(how: "lock" | "tryLock", signal: AbortSignal): Promise<number | undefined>;
  unlock(): Promise<unknown>;
  readonly isAlive: boolean;
  /** Only if the code grants its own leases. */
  readonly own?: { readonly lease: number; readonly grantedAt: number };
  /** The signal has not aborted yet. Default: it aborts before `unlock` returns. */
  readonly isSignalling?: boolean;
  /** A request was applied although its response was lost. */
  applied?(request: Request, answer: NamedResponse["answer"]): void;
  /** Everything that decides what happens next while the program waits for nothing. */
  state(): string;
}

/** The maximum backoff before a retry. Such waits end at once here. */
const MAX_BACKOFF_MS = 1_000;

class LiveProgram implements Live<ToProgram, View> {
  readonly #timers = new VirtualClock();
  /** A pause advances the clock, but the timers have not fired yet. */
  #pausedMs = 0;
  readonly #clock: Clock = {
    now: () => this.#timers.now() + this.#pausedMs,
    wallNow: () => this.#timers.wallNow(),
    // The wait for a cleanup is a timeout, not a backoff. So it ends only with the event "pass".
    after: (ms, callback) => this.#timers.after(ms === GRACE_MS ? 2 * MAX_BACKOFF_MS : ms, callback),
    every: (ms, callback) => this.#timers.every(ms, callback),
    defer: (callback) => this.#timers.defer(callback),
  };
  readonly #lease: number;
  #lock!: Lock;
  #calls: Call[] = [];
  #watches: Watching[] = [];
  #sent = 0;
  #token = 0;
  #lastToken = 0;
  #waitsFor: View["waitsFor"];
  #told: View["outcome"];
  #abort = new AbortController();
  /** The state of waiting functions is hidden in closures, so record the inputs that led there. */
  #inputs: string[] = [];

  constructor(lease: number) {
    this.#lease = lease;
  }

  async open(kind: Code, number: number): Promise<this> {
    if (kind === "service") this.#lock = this.#service();
    else if (kind === "claim" || kind === "etcd claim") this.#lock = this.#claim(kind === "etcd claim");
    else this.#lock = await this.#contender(kind, number);
    return this;
  }

  async take(input: ToProgram): Promise<View> {
    this.#take(input);
    do await new Promise(setImmediate);
    while ((this.#timers.nextTime() ?? Infinity) <= this.#timers.now() + MAX_BACKOFF_MS && this.#timers.runNext());
    const isIdle = this.#calls.length === 0 && this.#watches.length === 0 && this.#waitsFor === undefined;
    this.#inputs = isIdle ? [] : [...this.#inputs, nameOf(input)];
    if (isIdle) this.#sent = 0;
    return this.view;
  }

  get view(): View {
    const { own, isAlive, isSignalling } = this.#lock;
    const isNeeded = this.#waitsFor !== undefined || this.#token > 0;
    return {
      lease: own?.lease ?? this.#lease,
      isLeaseSafe: own === undefined ? isAlive : isNeeded && this.#clock.now() < own.grantedAt + TTL * 1_000,
      calls: this.#calls.map(({ id, asked, writes }) => ({ id, asked, writes })),
      watches: this.#watches.map(({ key, from }) => ({ key, from })),

      sent: this.#sent,
      token: isSignalling === true ? this.#lastToken : this.#token,
      waitsFor: this.#waitsFor,
      outcome: this.#told,
      isAlive,
      // The timers of a session are later.
      hasLimit: (this.#timers.nextTime() ?? Infinity) < this.#timers.now() + TTL * 250,
    };
  }

  state(): string {
    return `${this.#lock.isAlive} ${this.#token} ${this.#told} ${this.#lock.state()} ${this.#inputs.join(" ")}`;
  }

  #take(input: ToProgram): void {
    switch (input.kind) {
      case "lock":
      case "tryLock":
        this.#abort = new AbortController();
        this.#wait("lock", this.#lock.take(input.kind, this.#abort.signal));
        break;
      case "giveUp":
        this.#abort.abort();
        break;
      case "unlock":
        this.#token = 0;
        this.#wait("unlock", this.#lock.unlock());
        break;
      case "pass":
        this.#timers.runNext();
        break;
      case "pause":
        this.#pausedMs += TTL * 1_000;
        break;
      case "oversleep": {
        const until = this.#timers.now() + TTL * 1_000;
        while ((this.#timers.nextTime() ?? Infinity) <= until) this.#timers.runNext();
        this.#timers.advanceTo(until);
        break;
      }
      case "answer": {
        const [call] = this.#calls.splice(input.at, 1);
        const { answer } = input.answer;
        if (answer instanceof StoreError) call!.reject(answer);
        else call!.resolve(answer);
        break;
      }
      case "tell": {
        const watching = this.#watches[input.at]!;
        if (watching.key === undefined) watching.from = (input.response.header?.revision ?? 0) + 1;
        watching.tell(watchResponse(input.response));
        break;
      }
      case "applied":
        this.#lock.applied?.(input.asked.request, input.answer.answer);
    }
  }

  #wait(what: "lock" | "unlock", done: Promise<unknown>): void {
    this.#waitsFor = what;
    this.#told = undefined;
    done.then(
      (token) => {
        this.#waitsFor = undefined;
        if (what === "lock") this.#token = this.#lastToken = Number(token ?? 0);
      },
      (error) => {
        this.#waitsFor = undefined;
        if (what === "lock") this.#told = error.outcome;
      },
    );
  }

  readonly #ask = <Q extends Request>(
    request: Q,
    { signal }: { readonly signal?: Abortable | undefined },
  ): Promise<Response<ResultOf<Q>>> =>
    new Promise((resolve, reject) => {
      const id = this.#sent++;
      const writes = ruleOf(request, "changes") !== "nothing";
      const end =
        <T>(how: (value: T) => void) =>
        (value: T): void => {
          forget();
          how(value);
        };
      const answered = { resolve: end(resolve as (answer: Response) => void), reject: end(reject) };
      this.#calls.push({ id, asked: asked(request), writes, ...answered });
      const forget = onceAborted(signal, () => {
        this.#calls = this.#calls.filter((call) => call.id !== id);
        reject(new StoreError("CANCELLED", { outcome: writes ? "unknown" : "rejected" }));
      });
    });

  /** Returns a function that ends the watch. */
  #watch({ key, rangeEnd, startRevision = 0 }: WatchCreate, tell: Watching["tell"]): () => void {
    const watching = { key: rangeEnd === undefined ? decodeUtf8(key) : undefined, from: startRevision, tell };
    this.#watches.push(watching);
    tell(watchResponse({ created: true }));
    return () => {
      this.#watches = this.#watches.filter((each) => each !== watching);
    };
  }

  /** On etcd, the client gets no notices, and a revoke does not report the keys. */
  #client(isOnEtcd: boolean, bytes: (length: number) => Uint8Array, send = this.#ask): Namespace {
    const clock = this.#clock;
    const random = { next: () => 0.5, bytes };
    const member = this.#member();
    const request = async <Q extends Request>(
      one: Q,
      call: { readonly signal?: Abortable | undefined },
    ): Promise<Response<ResultOf<Q>>> => {
      const sent: Request = one;
      if (sent.kind !== "enqueue" && sent.kind !== "awaitTurn") return send(one, call);
      if (isOnEtcd) throw new StoreError("NOT_SUPPORTED_BY_ETCD");
      const options = { signal: call.signal, timeoutMs: 1e9, user: 0 };
      const response: Response = await (sent.kind === "enqueue"
        ? member.enqueue(sent, options)
        : member.awaitTurn(sent, options));
      return response as Response<ResultOf<Q>>;
    };
    const channel: Pick<Channel, "watch"> = {
      watch: (receiver) => {
        let close = (): void => {};
        const request = (create: { readonly kind: string }): void => {
          if (create.kind !== "create") return;
          close = this.#watch(create as unknown as WatchCreate, (response) => receiver.receive(response, 0));
        };
        return { request, consumed: () => {}, close: () => close() };
      },
    };
    const host = { clock, random, members: () => 3, channel: async () => channel as Channel, failed: () => {} };
    const id = leaseId(this.#lease);
    const renewed = { header: headerOf(1), result: { kind: "leaseKeepAlive", id, ttl: TTL } };
    let renewals = 0;
    const leases = new Leases({
      clock,
      // The first renewal opens the session. Later ones get no response.
      send: async (one, call) => {
        if (one.kind !== "leaseKeepAlive") return send(one, call);
        return renewals++ === 0 && send === this.#ask ? (renewed as never) : new Promise<never>(() => {});
      },
      closed: new AbortController().signal,
    });
    return new Namespace(
      {
        host: {
          clock,
          random,
          timeoutMs: 5_000,
          holder: "4312@web-7",
          isInProcess: false,
          canFailOver: () => true,
          prefix: EMPTY,
          closed: new AbortController().signal,
          sessions: new OpenSessions(clock),
          isFallingBack: () => isOnEtcd,
          observeRequests() {},
          warn: () => {},
          warnOnce: () => {},
          shardMetrics: () => ({ held: 0, failedRuns: 0 }),
          addMetrics() {},
          queueMetrics: (queue) => new JobMetrics().of(queue),
        },
        request,
        watch: (key, options, prefix) =>
          new Watch(
            { ...host, prefix, retries: new RetryQueue(clock), findAnother: async () => false, ended: () => {} },
            key,
            options,
          ),
        leases: () => leases,
      },
      "",
    );
  }

  async #contender(kind: "mutex" | "etcd mutex" | "election", number: number): Promise<Lock> {
    const client = this.#client(kind === "etcd mutex", (length) => new Uint8Array(length).fill(number));
    const session = await Session.open(client, { lease: leaseId(this.#lease) });
    const lock = kind === "election" ? new Election(session, "q") : new Mutex(session, "q");
    return {
      take: async (how, signal) => {
        await (lock instanceof Mutex ? lock[how]({ signal }) : lock.campaign(`${number}`, { signal }));
        return lock.fencingToken;
      },
      unlock: () => (lock instanceof Mutex ? lock.unlock() : lock.resign()),
      get isAlive() {
        return !session.signal.aborted;
      },
      state: () => `${print(lock, ["session", "client", "header"])} ${client.host.sessions.locks.isOnEtcd}`,
    };
  }

  /** The lock of `withLock` and `withLeadership`. */
  #claim(isOnEtcd: boolean): Lock {
    const own = { lease: this.#lease - LEASE_STEP, grantedAt: 0 };
    let chosenAt = 0;
    const nextLease = (): Uint8Array => {
      own.lease += LEASE_STEP;
      own.grantedAt = chosenAt = this.#clock.now();
      // The lowest bit is not part of the id.
      return Uint8Array.of(0, 0, 0, 0, 0, 0, 0, 2 * own.lease);
    };
    const client = this.#client(isOnEtcd, nextLease, async (request, call) => {
      if (request.kind !== "txn" || request.success[0]?.kind !== "put") return this.#ask(request, call);
      own.grantedAt = this.#clock.now();
      const response = await this.#ask(request, call);
      const { result }: Response = response;
      if (result.kind === "txn" && !result.succeeded) own.grantedAt = chosenAt;
      return response;
    });
    let handle: LockHandle | undefined;
    const isHeld = (): boolean => this.#token === 0 || handle?.isLost === false;
    return {
      take: async (_, signal) => {
        using context = new ClientCallContext(client, { signal });
        const request = { kind: "lock", names: [encodeUtf8("q")], value: EMPTY, ttl: TTL, permits: undefined } as const;
        const held = await acquireOnOwnLease(client, context, { ...request, waits: true });
        handle = new LockHandle(held!, undefined);
        return handle.fencingToken;
      },
      unlock: () => handle!.release(),
      own,
      get isAlive() {
        return isHeld();
      },
      get isSignalling() {
        return handle?.signal.aborted === false;
      },
      state: () => `${own.lease} ${client.host.sessions.locks.isOnEtcd}`,
    };
  }

  #member(): LockService {
    return new LockService({
      clock: this.#clock,
      requestTimeoutMs: 5_000,
      isOwn: () => true,
      call: (request, { signal }) => this.#ask(request, { signal }),
      watch: (outlet) => {
        const ends: (() => void)[] = [];
        return {
          request: (request) => {
            if (request.kind === "create") ends.push(this.#watch(request, (response) => outlet.send(response)));
          },
          resume: () => {},
          close: () => {
            for (const end of ends) end();
          },
        };
      },
    });
  }

  #service(): Lock {
    const queues = this.#member();
    const call = { timeoutMs: 1e9, user: 0 };
    const lock = { kind: "lock", name: encodeUtf8("q"), lease: leaseId(this.#lease) } as const;
    const unlock = { kind: "unlock", key: encodeUtf8(keyOf(this.#lease)) } as const;
    return {
      take: async (_, signal) => {
        const { result } = await queues.handle(lock, { ...call, signal });
        return result.kind === "lock" ? result.token : undefined;
      },
      // The caller retries until it gets a response.
      unlock: async () => {
        for (;;) {
          const error = await queues.handle(unlock, call).then(
            () => undefined,
            (error) => error,
          );
          if (error?.outcome !== "unknown") return;
        }
      },
      isAlive: true,
      applied: (request, answer) => {
        const outcome =
          answer instanceof StoreError
            ? ({ ok: false, error: answer } as const)
            : ({ ok: true, result: answer.result as Result } as const);
        const envelope = envelopeOf(request as Command);
        const id = { index: logIndex(1), term: term(1) };
        const entry = { ...id, kind: "normal", data: new Uint8Array() } as const;
        queues.onApplied?.({ ...id, position: 0, isLast: true, envelope, outcome }, entry);
      },
      state: () => print(queues, ["_options_"]),
    };
  }
}

const watchResponse = (about: Partial<WireWatchResponse>): WireWatchResponse => ({
  watchId: 1,
  created: false,
  canceled: false,
  compactRevision: 0,
  cancelReason: "",
  fragment: false,
  header: headerOf(1),
  events: [],
  ...about,
});

function nameOf(input: ToProgram): string {
  if (input.kind === "answer") return `${input.at}${input.answer.name}`;
  if (input.kind === "applied") return `applied${input.answer.name}`;
  if (input.kind !== "tell") return input.kind;
  return `tell${input.at}${print(input.response)}`;
}

// -- the search --------------------------------------------------------------------------------------------------------

/**
 * The code that a program runs. "claim" is `withLock` and `withLeadership`. "service" is the member's lock service.
 * With "etcd", the program waits by etcd's protocol: with reads, and a watch of the key before its own.
 */
export type Code = "mutex" | "election" | "claim" | "service" | "etcd mutex" | "etcd claim";

export interface Options {
  /** The code of all programs, or of each one. */
  readonly kind: Code | readonly Code[];
  /** The lease of each program, from 1 on. Programs may share one. */
  readonly leases: readonly number[];
  /** Another client holds the lock at first, and may release it at any time. */
  readonly isTaken?: boolean;
  readonly budget: Budget;
}

/** How often each event may happen, in all programs together. At most 3. */
export interface Budget {
  /** A program begins to wait for the lock. */
  readonly lock: number;
  /** A program takes the lock if it is free. */
  readonly tryLock?: number;
  readonly giveUp?: number;
  /** A write gets no response, and may still be applied until the program's next write is. */
  readonly lose?: number;
  /** A response is delayed. */
  readonly delay?: number;
  /** A program waits until its next timeout. */
  readonly pass?: number;
  /** A program is partitioned or paused until its session expires. */
  readonly oversleep?: number;
  readonly kill?: number;
  /** The history is compacted before a watch has reported a deletion. */
  readonly compact?: number;
  /** Like `oversleep`, but the program's next events come before its timers. */
  readonly pause?: number;
  /** A member serves a serializable read before it has applied the latest revision. */
  readonly stale?: number;
}

const DESCRIPTIONS: Readonly<Record<keyof Budget, string>> = {
  lock: "starts to wait for the lock",
  tryLock: "tries to acquire the lock",
  giveUp: "cancels",
  lose: "gets no response",
  delay: "waits for its response",
  pass: "waits for a timeout",
  oversleep: "is partitioned until its session expires",
  kill: "is killed",
  compact: "learns that the history is compacted",
  pause: "is paused for a whole TTL",
  stale: "reads from a stale member",
};

const KINDS = [
  "lock",
  "tryLock",
  "giveUp",
  "lose",
  "delay",
  "pass",
  "oversleep",
  "kill",
  "compact",
  "pause",
  "stale",
] as const;
const [LOCK, TRY_LOCK, GIVE_UP, LOSE, DELAY, PASS, OVERSLEEP, KILL, COMPACT, PAUSE, STALE] = KINDS.keys();
/** The events without a budget. */
const [UNLOCK, ASK, TELL, ARRIVE, EXPIRE] = [11, 12, 13, 14, 15] as const;

/** A delayed response, or a write that its program no longer waits for. */
type Packet =
  | { readonly program: number; readonly id: number; readonly answer: NamedResponse }
  | { readonly program: number; readonly before: number; readonly asked: NamedRequest };

/** The layout of a world. The packets follow the programs. */
const [STORE, HIGHEST, USED, PROGRAMS] = [0, 1, 2, 3];
const NAMES = ["A", "B", "C"];

export class LockQueueModel implements Model {
  readonly start: World;
  readonly #options: Options;
  readonly #codes: readonly Code[];
  readonly #packets = new Numbered<Packet>();
  readonly #store: Part<Request, FromStore>;
  readonly #queues: Queue[];
  readonly #programs: readonly Part<ToProgram, View>[];
  readonly #views: View[][];
  readonly #end: number;

  constructor(options: Options) {
    const { kind, leases, isTaken = false } = options;
    this.#options = options;
    this.#end = PROGRAMS + leases.length;
    const codes = typeof kind === "string" ? leases.map(() => kind) : kind;
    this.#codes = codes;
    const granted = leases.filter((_, i) => !isClaim(codes[i]!));
    this.#store = new Part(() => new LiveStore(granted, isTaken));
    this.#queues = [new LiveStore(granted, isTaken).queue];
    this.#programs = leases.map((lease, i) => new Part(() => new LiveProgram(lease).open(codes[i]!, i)));
    this.#views = leases.map((lease, i) => [{ ...DEAD_VIEW, isAlive: true, lease, isLeaseSafe: !isClaim(codes[i]!) }]);
    this.start = [0, 0, 0, ...leases.map(() => 0)];
  }

  events(world: World): number[] {
    const { leases, isTaken } = this.#options;
    const queue = this.#queues[world[STORE]!]!;
    const programs = this.#all(world);
    const late = new Set<number>();
    const events: number[] = [];
    for (let i = this.#end; i < world.length; i++) {
      const packet = this.#packets.all[world[i]!]!;
      if ("id" in packet) late.add(packet.program * 64 + packet.id);
      events.push(eventOf(ARRIVE, 0, i - this.#end));
    }
    for (const [i, { calls, watches, waitsFor, token, isAlive, isLeaseSafe, hasLimit }] of programs.entries()) {
      if (world[PROGRAMS + i] === DEAD) continue;
      const kind = this.#codes[i]!;
      const may = (event: number, argument = 0): void => {
        if (event >= KINDS.length || this.#has(world, event)) events.push(eventOf(event, i, argument));
      };
      // If a program unlocks, the others with its lease lose the lock too (docs/reference/locks.md).
      const others = programs.filter((_, j) => j !== i && leases[j] === leases[i]);
      if (waitsFor === undefined && token === 0 && isAlive && others.every((other) => other.waitsFor !== "unlock")) {
        may(LOCK!);
        if (kind === "mutex") may(TRY_LOCK!);
      }
      if (
        token > 0 &&
        waitsFor === undefined &&
        others.every((other) => other.waitsFor === undefined && other.token === 0)
      )
        may(UNLOCK);
      if (waitsFor === "lock") may(GIVE_UP!);
      for (const [at, { id, asked, writes }] of calls.entries()) {
        if (late.has(i * 64 + id)) continue;
        may(ASK, at);
        may(DELAY!, at);
        if (writes) may(LOSE!, at);
        if (asked.request.kind === "range" && asked.request.serializable === true) may(STALE!, at);
      }
      for (const [at, watched] of watches.entries()) {
        if (nextChanges(queue, watched).length === 0) continue;
        may(TELL, at);
        may(COMPACT!, at);
      }
      if (hasLimit) may(PASS!);
      if (isLeaseSafe && kind !== "service") for (const event of [OVERSLEEP!, PAUSE!]) may(event);
      may(KILL!);
    }
    for (const lease of queue.leases) {
      const isUsed = programs.some((program) => program.isLeaseSafe && program.lease === lease);
      if (!isUsed && (lease !== OTHER || isTaken)) events.push(eventOf(EXPIRE, 0, lease));
    }
    return events;
  }

  after(world: World, event: number): number[] | undefined | Promise<number[] | undefined> {
    return whenKnown(() => this.#after(world, event));
  }

  #after(before: World, event: number): number[] {
    const [kind, i, argument] = partsOf(event);
    const world = [...before];
    if (kind < KINDS.length) world[USED]! += 1 << (2 * kind);
    const view = this.#view(world, i);
    switch (kind) {
      case ASK:
        this.#toProgram(world, i, { kind: "answer", at: argument, answer: this.#request(world, i, argument) });
        break;
      case DELAY: {
        const { id } = view.calls[argument]!;
        const answer = this.#request(world, i, argument);
        this.#send(world, `${i} ${id} ${answer.name}`, { program: i, id, answer });
        break;
      }
      case STALE: {
        const at = Math.max(1, this.#queues[world[STORE]!]!.revision - 1);
        const request = { ...(view.calls[argument]!.asked.request as RangeRequest), revision: at };
        this.#toProgram(world, i, { kind: "answer", at: argument, answer: this.#toStore(world, asked(request)) });
        break;
      }
      case LOSE:
        this.#toProgram(world, i, { kind: "answer", at: argument, answer: LOST });
        break;
      case ARRIVE:
        this.#arrive(world, this.#end + argument);
        break;
      case TELL:
      case COMPACT: {
        const changes = nextChanges(this.#queues[world[STORE]!]!, view.watches[argument]!);
        const at = changes[0]!.revision;
        const response =
          kind === TELL
            ? { header: headerOf(at), events: changes.map(watchEventOf) }
            : { canceled: true, compactRevision: at };
        this.#toProgram(world, i, { kind: "tell", at: argument, response });
        break;
      }
      case EXPIRE:
        this.#toStore(world, asked({ kind: "leaseRevoke", id: leaseId(argument) }));
        break;
      case KILL:
        this.#gone(world, i, view, DEAD_VIEW);
        world[PROGRAMS + i] = DEAD;
        break;
      default:
        this.#toProgram(world, i, { kind: kind === UNLOCK ? "unlock" : (KINDS[kind] as "lock") });
    }
    world.push(...world.splice(this.#end).sort((a, b) => a - b));
    this.#checkInvariants(world);
    return world;
  }

  /** Whether the event has budget left. */
  #has(world: World, kind: number): boolean {
    return this.#used(world, kind) < (this.#options.budget[KINDS[kind]!] ?? 0);
  }

  #used(world: World, kind: number): number {
    return (world[USED]! >> (2 * kind)) & 3;
  }

  #view(world: World, i: number): View {
    const state = world[PROGRAMS + i]!;
    return state === DEAD ? DEAD_VIEW : this.#views[i]![state]!;
  }

  #all(world: World): readonly View[] {
    return this.#options.leases.map((_, i) => this.#view(world, i));
  }

  #send(world: number[], name: string, packet: Packet): void {
    world.push(this.#packets.of(name, () => packet));
  }

  #toStore(world: number[], { name, request }: NamedRequest): NamedResponse {
    const { next, out } = this.#store.step(world[STORE]!, name, () => request);
    world[STORE] = next;
    this.#queues[next] = out.queue;
    return out.answer;
  }

  /** Applies a program's request. Its earlier writes can no longer arrive. */
  #request(world: number[], i: number, at: number): NamedResponse {
    const { id, asked, writes } = this.#view(world, i).calls[at]!;
    if (writes) {
      const left = world.splice(this.#end).filter((number) => {
        const packet = this.#packets.all[number]!;
        return packet.program !== i || "id" in packet || packet.before > id;
      });
      world.push(...left);
    }
    return this.#toStore(world, asked);
  }

  #toProgram(world: number[], i: number, input: ToProgram): void {
    const before = this.#view(world, i);
    const { next, out } = this.#programs[i]!.step(world[PROGRAMS + i]!, nameOf(input), () => input);
    world[PROGRAMS + i] = next;
    this.#views[i]![next] = out;
    const isAnswered = input.kind === "answer" && input.answer !== LOST;
    this.#gone(world, i, before, out, isAnswered ? before.calls[input.at]!.id : -1);
    const { token, waitsFor, outcome: told } = out;
    // A waiter asks for its lease's TTL only if it believes that its key is deleted.
    const isKeyLost = ({ calls }: View): boolean => calls.some(({ asked }) => asked.request.kind === "leaseTimeToLive");
    const isOwn = this.#options.leases.every((lease, j) => j === i || lease !== this.#options.leases[i]);
    if (isOwn && isKeyLost(out) && this.#queues[world[STORE]!]!.keys.some(({ lease }) => lease === out.lease))
      throw new Error(`lock-place: ${NAMES[i]} gives up its place, and its key still exists`);
    if (token !== 0 && before.token === 0) {
      if (token < world[HIGHEST]!)
        throw new Error(`lock-token: ${NAMES[i]} gets the token ${token} after ${world[HIGHEST]}`);
      world[HIGHEST] = token;
      if (!out.isAlive) throw new Error(`lock-holder: ${NAMES[i]} acquires the lock with an expired session`);
    }
    const { leases } = this.#options;
    // The outcome of a claim is about the caller's function. After a fault, its key may stay until its lease expires.
    if (isClaim(this.#codes[i]!) && [LOSE!, PASS!, OVERSLEEP!].some((fault) => this.#used(world, fault) > 0)) return;
    // Another call of the lease may still clean up.
    const isAlone = out.calls.length === 0 && leases.every((lease, j) => j === i || lease !== leases[i]);
    const isLeft = this.#queues[world[STORE]!]!.keys.some(({ lease }) => lease === out.lease);
    if (before.waitsFor === "lock" && waitsFor === undefined && told === "rejected" && isAlone && isLeft && out.isAlive)
      throw new Error(`lock-outcome: ${NAMES[i]} gets the outcome "rejected", but its key is in the queue`);
  }

  /** What happens to the calls that a program no longer waits for. */
  #gone(world: number[], i: number, before: View, after: View, answered = -1): void {
    const isGone = (id: number): boolean => after.calls.every((call) => call.id !== id);
    const isIdle = after.calls.length === 0 && after.sent === 0;
    const late = new Set<number>();
    for (const number of world.splice(this.#end)) {
      const packet = this.#packets.all[number]!;
      if (packet.program !== i) world.push(number);
      else if ("id" in packet) {
        late.add(packet.id);
        if (!isGone(packet.id)) world.push(number);
      } else this.#leave(world, i, isIdle ? 0 : packet.before, packet.asked);
    }
    for (const { id, asked, writes } of before.calls) {
      if (writes && id !== answered && isGone(id) && !late.has(id))
        this.#leave(world, i, isIdle ? 0 : before.sent, asked);
    }
  }

  #leave(world: number[], program: number, before: number, asked: NamedRequest): void {
    this.#send(world, `late ${program} ${before} ${asked.name}`, { program, before, asked });
  }

  #arrive(world: number[], place: number): void {
    const packet = this.#packets.all[world[place]!]!;
    const { program } = packet;
    if ("id" in packet) {
      const at = this.#view(world, program).calls.findIndex(({ id }) => id === packet.id);
      this.#toProgram(world, program, { kind: "answer", at, answer: packet.answer });
      return;
    }
    world.splice(place, 1);
    const answer = this.#toStore(world, packet.asked);
    // A member applies its own writes, also those that it no longer waits for.
    if (this.#codes[program] === "service" && world[PROGRAMS + program] !== DEAD)
      this.#toProgram(world, program, { kind: "applied", asked: packet.asked, answer });
  }

  #checkInvariants(world: World): void {
    const queue = this.#queues[world[STORE]!]!;
    const { keys } = queue;
    const [first] = keys;
    const programs = this.#all(world);
    for (const [i, { token, isAlive, lease }] of programs.entries()) {
      if (token > 0 && isAlive && (first?.created !== token || first.lease !== lease))
        throw new Error(`lock-holder: ${NAMES[i]} has the lock, and its key is not the first one`);
    }
    // Does anything still happen by itself?
    for (const { calls, watches } of programs) {
      if (calls.length > 0) return;
      if (watches.some((watched) => nextChanges(queue, watched).length > 0)) return;
    }
    for (const { lease, created } of keys) {
      const users = programs.filter((program) => program.isLeaseSafe && program.lease === lease);
      // The lease will expire soon. So will that of a program that does not know whether it has the lock.
      if (users.length === 0 || users.some(({ outcome: told }) => told === "unknown")) return;
      if (users.every(({ token, waitsFor }) => token !== created && waitsFor === undefined))
        throw new Error(`lock-free: nobody needs the key of lease ${lease}, and it stays in the queue`);
    }
    for (const [i, { waitsFor, lease }] of programs.entries()) {
      if (waitsFor === "unlock" || (waitsFor === "lock" && (first === undefined || first.lease === lease)))
        throw new Error(`lock-free: ${NAMES[i]} waits forever`);
    }
  }

  describe(world: World, event: number): string {
    const [kind, i, argument] = partsOf(event);
    const name = NAMES[i];
    const { calls, watches } = this.#view(world, i);
    switch (kind) {
      case ASK:
        return `${name} asks: ${show(calls[argument]!.asked.request)}`;
      case DELAY:
        return `${name} sends a request whose response is delayed: ${show(calls[argument]!.asked.request)}`;
      case LOSE:
        return `${name} gets no response: ${show(calls[argument]!.asked.request)}`;
      case TELL:
        return `${name} learns of a change of ${watches[argument]!.key ?? "the queue"}`;
      case EXPIRE:
        return `lease ${argument} ends`;
      case ARRIVE: {
        const packet = this.#packets.all[world[this.#end + argument]!]!;
        if ("id" in packet) return `${NAMES[packet.program]} receives its response`;
        return `a late request of ${NAMES[packet.program]}: ${show(packet.asked.request)}`;
      }
      case UNLOCK:
        return `${name} unlocks`;
      default:
        return `${name} ${DESCRIPTIONS[KINDS[kind]!]}`;
    }
  }
}

const isClaim = (code: Code): boolean => code === "claim" || code === "etcd claim";
const LOST: NamedResponse = { name: "lost", answer: new StoreError("TIMEOUT", { outcome: "unknown" }) };
const eventOf = (kind: number, program: number, argument: number): number => argument * 64 + program * 16 + kind;
const partsOf = (event: number): [kind: number, program: number, argument: number] => [
  event % 16,
  (event >> 4) % 4,
  event >> 6,
];

function watchEventOf({ key, revision: at, lease }: Change): WireEvent {
  const version = lease === 0 ? 0 : 1;
  const revisions = { createRevision: revision(version * at), modRevision: revision(at) };
  const kv = { key: encodeUtf8(key), ...revisions, version, value: EMPTY, lease: leaseId(lease) };
  return { type: lease === 0 ? "delete" : "put", kv };
}

/** Describes a request in words. */
function show(request: Request): string {
  switch (request.kind) {
    case "txn": {
      const { compare, success, failure } = request;
      const all = (operations: readonly Request[]): string => operations.map(show).join(" and ") || "do nothing";
      return `if ${compare.map(showCompare).join(" and ")}, ${all(success)}, else ${all(failure)}`;
    }
    case "put":
      return `put ${decodeUtf8(request.key)}`;
    case "deleteRange":
      return `delete ${decodeUtf8(request.key)}`;
    case "range": {
      const { key, maxCreateRevision: most } = request;
      return `get ${decodeUtf8(key)}${most === undefined ? "" : ` created up to ${most}`}`;
    }
    default:
      return request.kind;
  }
}

function showCompare(compare: Compare): string {
  const { key, result, target, ...value } = compare;
  const sign = { equal: "=", notEqual: "!=", greater: ">", less: "<" }[result];
  return `${target} of ${decodeUtf8(key)} ${sign} ${Object.values(value).at(-1)}`;
}
