/** One start of a program on a simulated machine, until it crashes or the run ends. */
import { type Abortable, onceAborted } from "../../base/abort.ts";
import { concatBytes, toByteString } from "../../base/bytes.ts";
import { messageOf, StoreError } from "../../base/errors.ts";
import { revision as toRevision } from "../../base/ids.ts";
import type { Client } from "../../client/client.ts";
import type { ConnectionOptions } from "../../client/connection.ts";
import type { AcquiredLock } from "../../client/keys.ts";
import type { RequestOptions } from "../../client/kv.ts";
import type { Watch } from "../../client/watch.ts";
import { permitsOf } from "../../lock-queue/sharing.ts";
import { sleep, type Timer } from "../../platform/clock.ts";
import type { Random } from "../../platform/random.ts";
import type { CallOptions, Channel } from "../../protocol/channel.ts";
import type { Span } from "../../protocol/range.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Response } from "../../protocol/responses.ts";
import { callSite } from "../sandbox/call-site.ts";
import type { HttpHost } from "../sandbox/http.ts";
import { currentHost, Sandbox, type SandboxHost } from "../sandbox/sandbox.ts";
import type { HostClock } from "../virtual-clock.ts";
import type { ProcessWorld, SimulatedWorld } from "../world.ts";
import { isAssertion } from "./errors.ts";
import { delayOf, type Fault, type Trigger } from "./faults.ts";
import { folderOf, type HeldLock, type Journal, keyText, nameOf, overlap, type Tenure, withoutIds } from "./journal.ts";
import {
  comparedKeys,
  deletesOnly,
  describe,
  describeOp,
  executed,
  hasWritten,
  type KeyOp,
  opsOf,
  queueEnteredBy,
  spanOfOp,
  withoutLastDeletes,
} from "./requests.ts";

/** What a process needs from its run. */
export interface ProcessOwner {
  readonly world: SimulatedWorld;
  readonly journal: Journal;
  /** The prefixes of the lock queues. Requests for these keys come from quorate, not from the application. */
  readonly queues: Set<string>;
  /** Opens a client over the simulated network. */
  connect(process: Process, options: ConnectionOptions): Promise<Client>;
  /** What `listen` and `http.request` do on a machine. */
  httpOf(process: Process): HttpHost;
  /** Faults may strike now. Returns the one that has struck. `timeoutMs` is that of the call. */
  reach(process: Process, moment: Trigger, key: string, timeoutMs?: number): Fault | undefined;
  /** Timers of at least this many milliseconds may outlast the run. */
  readonly longTimerMs: number;
  readonly allowsRealIo: boolean;
  /** The names of the members. */
  readonly members: readonly string[];
  /** A call of the process has failed with `COMPACTED`. */
  onCompacted(process: Process): void;
  /** The application relies on a lease with this TTL, in seconds. */
  onLease(ttl: number, isForLock: boolean): void;
  /** The keys that the programs have put with a lease, and not written since. Each has its machine and revision. */
  readonly leased: Map<string, { readonly machine: string; readonly revision: number }>;
  onAcquired(tenure: Tenure): void;
  onResponse(): void;
  /** An error has reached the top of the process. */
  onUncaught(process: Process, error: unknown): void;
  /** The function of a shard or of a job has thrown. `task` names the shard or the job. */
  onTaskError(process: Process, task: string, error: unknown): void;
  /** The application has called `process.exit`. */
  onExit(process: Process, code: number): void;
  /** The process has called a client that belongs to another run. */
  onForeignClient(process: Process): void;
  /** The process is running although no simulated event is. */
  onRealEvent(process: Process): void;
  /** The process is about to do something real. Returns true if it may. */
  allows(process: Process, what: string): boolean;
  /** Returns true if the line should be printed as it is. */
  onLog(process: Process, line: string): boolean;
}

/** What a process knows about its machine. */
export interface Identity {
  readonly name: string;
  readonly group: string;
  readonly pid: number;
  readonly hasEntryFile: boolean;
  /** Whether its code belongs to the test. */
  readonly isSpared: boolean;
}

/** The default of a client. */
const TIMEOUT_MS = 5_000;
/** A member that lags lacks only writes that are at most this old. */
const LAG_MAX_MS = 10_000;
/** Each response takes some time. Otherwise a loop that polls an embedded member would stop the simulated clock. */
const DELIVERY_MS = 0.5;
/** A program that reads the clock so often in one instant is waiting for it to advance. */
const CLOCK_READS_MAX = 1_000_000;

export class Process implements SandboxHost {
  readonly name: string;
  readonly identity: Identity;
  readonly http: HttpHost;
  readonly random: Random;
  readonly timeOrigin: number;
  /** The machine's network, clock and disk. */
  readonly booted: ProcessWorld;
  /** The locks that the application has acquired, and has not released. It may have lost them. */
  tenures: readonly Tenure[] = [];
  hasReturned = false;
  isStopped = false;
  /** Whether the program has ended itself with `process.exit`, and must not restart. */
  hasQuit = false;
  /** The application's `process.exitCode`. */
  exitCode: number | undefined;
  readsClock = false;
  watches = false;
  /** Run when the process stops. */
  readonly cleanUps: Set<() => void> = new Set();
  readonly owner: ProcessOwner;
  readonly #clock: HostClock;
  readonly #sandbox = new Sandbox(this);
  /** The timers, requests, watches and sessions of the application. Each says whether it keeps the process alive. */
  readonly #pending = new Set<() => boolean>();
  /**
   * The tenure that has led to the current event. Each timer and each response has an event of its own, and passes the
   * cause on. So this tells the leader's work from other tasks of the same machine.
   */
  #cause: Tenure | undefined;
  #lastKey = "";
  #clockReads = { atMs: 0, count: 0 };
  /** Its keys in the queues of semaphores and read locks. */
  readonly #sharedKeys = new Set<string>();
  /** The writes whose next attempt is slow, with the delay in milliseconds. */
  readonly #delays = new WeakMap<Request, number>();

  constructor(owner: ProcessOwner, identity: Identity, booted: ProcessWorld, random: Random) {
    const { clock } = booted;
    this.booted = booted;
    this.owner = owner;
    this.name = identity.name;
    this.identity = identity;
    this.#clock = clock;
    this.random = random;
    this.timeOrigin = Math.round(clock.wallNow() - clock.now());
    this.http = owner.httpOf(this);
    // The client calls the application too, for example the listeners of a lock's signal.
    clock.enter = (callback) => {
      this.#cause = undefined;
      this.#sandbox.run(callback);
    };
  }

  get allowsRealIo(): boolean {
    return this.owner.allowsRealIo;
  }

  /** True if Node.js would have exited by now. */
  get hasExited(): boolean {
    if (this.hasQuit) return true;
    if (!this.hasReturned) return false;
    for (const isActive of this.#pending) if (isActive()) return false;
    return true;
  }

  /** The lock whose code is running. Otherwise the newest one, because any task may rely on a lock of its process. */
  get heldLock(): HeldLock | undefined {
    const tenure = this.tenures.find((each) => each === this.#cause) ?? this.tenures.at(-1);
    return tenure && { tenure, isCause: tenure === this.#cause };
  }

  /** Runs code of the application in a new event, unless the process has stopped by then. */
  run(callback: () => void, afterMs: number = 0): void {
    this.#clock.after(afterMs, () => this.#call(callback, undefined));
  }

  /** Keeps the process from exiting, while `isActive` says so, until the result is called. */
  keepAlive(isActive: () => boolean = () => true): () => void {
    this.#pending.add(isActive);
    return () => void this.#pending.delete(isActive);
  }

  /** Returns a function that runs callbacks on behalf of the code that is running now, as soon as no pause holds them. */
  continuation(): (callback: () => void) => void {
    const cause = this.#cause;
    return (callback) => this.#clock.run(() => this.#call(callback, cause));
  }

  /** No code of the application runs after this. */
  stop(): void {
    this.isStopped = true;
    this.#release(() => true, false);
    this.#sandbox.close();
    for (const cleanUp of this.cleanUps) cleanUp();
    this.cleanUps.clear();
  }

  /** Calls the application's listeners for a signal. Returns false if it has none. */
  signal(name: string): boolean {
    return this.#sandbox.events.emit(name, name);
  }

  kill(name: string): void {
    this.run(() => this.signal(name) || this.owner.onExit(this, 1));
  }

  exit(code: number = this.exitCode ?? 0): never {
    if (!this.isStopped) this.owner.onExit(this, code);
    throw new Error(`process.exit(${code}) was called`);
  }

  now(): number {
    const atMs = this.#clock.now();
    if (atMs !== this.#clockReads.atMs) this.#clockReads = { atMs, count: 0 };
    if (++this.#clockReads.count > CLOCK_READS_MAX)
      throw new RangeError("a loop waits for the clock. Synchronous code takes no simulated time, so await a timer");
    return atMs;
  }

  wallNow(): number {
    this.now();
    this.readsClock = true;
    return this.#clock.wallNow();
  }

  log(line: string): boolean {
    return this.owner.onLog(this, line);
  }

  onUncaught(error: unknown, isRejection = false): void {
    if (this.isStopped) return;
    const { events } = this.#sandbox;
    const event =
      isRejection && events.listenerCount("unhandledRejection") > 0 ? "unhandledRejection" : "uncaughtException";
    // The application must not swallow the assertions of the test.
    if (isAssertion(error) || events.listenerCount(event) === 0) {
      this.owner.onUncaught(this, error);
      return;
    }
    this.log(`${event}: ${messageOf(error)}`);
    try {
      events.emit(event, error);
    } catch (next) {
      if (!this.isStopped) this.owner.onUncaught(this, next);
    }
  }

  allows(what: string): boolean {
    return this.owner.allows(this, what);
  }

  onTimer(ms: number, isCleared: () => boolean, placeOf: () => string | undefined = callSite): void {
    const { journal, longTimerMs } = this.owner;
    const place = ms < longTimerMs ? undefined : placeOf();
    if (place === undefined) return;
    const site = `${this.identity.group} at ${place}`;
    journal.timers.push({ site, ms, dueAtMs: journal.now() + ms, dueAtWall: this.#clock.wallNow() + ms, isCleared });
  }

  onRealIo(what: string): void {
    const { journal } = this.owner;
    journal.realIo = `${this.name} has started ${what}`;
    if (what === "a worker thread") journal.notSimulated.add(`the worker threads of ${this.identity.group} are real`);
  }

  after(ms: number, callback: () => void, isActive: () => boolean): Timer {
    this.requireEvent();
    // Real I/O may still finish after the run. Its timers must not keep the test's process alive.
    if (this.isStopped) void Promise.resolve().then(() => this.#sandbox.close());
    const [cause, key] = [this.#cause, this.#lastKey];
    let isCancelled = false;
    const isWaiting = (): boolean => !isCancelled && isActive();
    this.#pending.add(isWaiting);
    this.#clock.after(ms, () => {
      const isStep = isWaiting() && !this.isStopped;
      if (isStep) this.owner.reach(this, "timer", key);
      this.#clock.run(() => {
        this.#pending.delete(isWaiting);
        if (isStep) this.#step(cause);
        if (!isCancelled) this.#call(callback, cause);
      });
    });
    return {
      cancel() {
        isCancelled = true;
      },
    };
  }

  /** What `connect()` does on this machine. */
  readonly connect = (options: ConnectionOptions): Promise<Client> => this.owner.connect(this, options);

  /** What `sim.point` does on this machine. */
  point(name: string): Promise<void> {
    this.noteRequest("point", name);
    const cause = this.#cause;
    const resume = this.continuation();
    const release = this.keepAlive();
    return new Promise<void>((resolve) =>
      this.#clock.after(DELIVERY_MS, () => {
        this.owner.journal.add(this.name, "request", `reaches the point "${name}"`);
        this.owner.journal.operations += 1;
        this.#cause = cause;
        this.noteOutsideCall();
        this.#clock.after(delayOf(this.owner.reach(this, "point", name)), () => resume(resolve));
      }),
    ).then(release);
  }

  /** Notes on whose behalf the application sends a request, for the check `twoLeaders`. */
  noteRequest(verb: string, key: string): void {
    this.requireEvent();
    const { journal } = this.owner;
    const cause = this.#cause;
    this.#lastKey = key;
    this.#step(cause);
    if (cause?.kind === "lock") return;
    const site = `${this.identity.group} ${verb} ${withoutIds(folderOf(key))}`;
    if (cause?.endedAtMs !== undefined) cause.leftovers.push({ atMs: journal.now(), site });
    else if (cause === undefined || !journal.isLeadersWork.has(site))
      journal.isLeadersWork.set(site, cause !== undefined);
  }

  /** The application sends an HTTP request, or passes a point. The check `unfencedWrite` cannot see what that does. */
  noteOutsideCall(): void {
    if (this.#cause !== undefined && this.tenures.includes(this.#cause)) this.#cause.callsOutside = true;
  }

  /**
   * Routes the client's requests, watches and locks through this process. `options` are those of `connect()`. This wraps
   * the methods of one client, so that clients outside a simulation pay nothing.
   */
  attach(client: Client, options?: ConnectionOptions): Client {
    const seams = client as Pick<Client, never> as ClientSeams;
    const [send, openWatch] = [seams.send.bind(client), seams.openWatch.bind(client)];
    // A client of an embedded member stays with that member, so its reads never go back in time.
    const canFailOver = options !== undefined && this.owner.members.length > 1;
    seams.send = (request, call, ...rest) => {
      const limits = { signal: call.signal, timeoutMs: call.timeoutMs ?? options?.timeoutMs ?? TIMEOUT_MS };
      return this.#send(request, limits, canFailOver, async (sent) => send(sent, call, ...rest));
    };
    seams.attempt = (channel, request, call) => this.#attempt(channel, request, call);
    seams.openWatch = (...args) => this.#watch(openWatch(...args), args[0], args[2]);
    // Synchronous reads of an embedded member would bypass `send`.
    seams.handleNow = () => undefined;
    this.#pending.add(() => !client.host.sessions.isEmpty);
    Object.assign(client.host, {
      onAcquired: (lock: AcquiredLock) => this.#acquired(lock),
      onWaitForTick: (schedule: string, ms: number) =>
        this.onTimer(
          ms,
          () => false,
          () => schedule,
        ),
      onShardError: (shard: string, error: unknown) =>
        this.isStopped || this.owner.onTaskError(this, `the shard ${JSON.stringify(shard)}`, error),
      onJobError: (job: string, error: unknown) => this.isStopped || this.owner.onTaskError(this, job, error),
    });
    return client;
  }

  /** Call this when the application starts something. It must not have waited for real I/O. */
  requireEvent(): void {
    if (!this.owner.world.isInEvent && !this.isStopped) this.owner.onRealEvent(this);
  }

  #call(callback: () => void, cause: Tenure | undefined): void {
    if (this.isStopped) return;
    this.#cause = cause;
    try {
      callback();
    } catch (error) {
      this.onUncaught(error);
    }
  }

  #step(cause: Tenure | undefined): void {
    if (cause?.abortedAtMs !== undefined && cause.endedAtMs === undefined)
      cause.lateSteps.push(this.owner.journal.now());
  }

  /**
   * Settles like the promise of `begin`, in an event of its own. `inspect` runs first, and may throw another error.
   * Faults that strike in it delay or prevent the delivery. If it returns a promise, the delivery waits for that.
   */
  #deliver<T>(begin: () => Promise<T>, inspect: (value: T) => Promise<unknown> | undefined): Promise<T> {
    const caller = currentHost();
    if (caller instanceof Process && caller.owner !== this.owner) caller.owner.onForeignClient(caller);
    const cause = this.#cause;
    const isWaiting = (): boolean => true;
    this.#pending.add(isWaiting);
    return new Promise((resolve, reject) => {
      const finish = (settle: () => void): void =>
        this.#clock.run(() => {
          this.#pending.delete(isWaiting);
          this.#call(settle, cause);
        });
      const fail = (error: unknown): void => {
        if (StoreError.is(error, "COMPACTED")) this.owner.onCompacted(this);
        finish(() => reject(error));
      };
      const arrive = (value: T): void => {
        const succeed = (): void => finish(() => resolve(value));
        try {
          const delay = this.isStopped ? undefined : inspect(value);
          if (delay === undefined) succeed();
          else delay.then(succeed, fail);
        } catch (error) {
          fail(error);
        }
      };
      this.#clock.run(() => {
        if (this.isStopped) return;
        begin().then(
          (value) => this.#clock.after(DELIVERY_MS, () => arrive(value)),
          (error) => this.#clock.after(DELIVERY_MS, () => fail(error)),
        );
      });
      this.#cause = cause;
    });
  }

  /** Calls `next` after `ms`, even if the call has failed by then, as it does when its timeout or its signal says so. */
  #slowly<T>(ms: number, { timeoutMs, signal }: Limits, isWrite: boolean, next: () => Promise<T>): Promise<T> {
    const outcome = isWrite ? "unknown" : "rejected";
    return new Promise((resolve, reject) => {
      const timer = this.#clock.after(timeoutMs, () => reject(new StoreError("DEADLINE_EXCEEDED", { outcome })));
      const unsubscribe = onceAborted(signal, () =>
        reject(new StoreError("CANCELLED", { outcome, cause: signal?.reason })),
      );
      const end = (): void => {
        timer.cancel();
        unsubscribe();
      };
      this.#clock.after(ms, () => void next().then(resolve, reject).finally(end));
    });
  }

  /** A slow write keeps its sequence number. So the members decide whether it may still be applied, as they would. */
  #attempt(channel: Channel, request: Request, call: CallOptions): Promise<Response> {
    const ms = this.#delays.get(request);
    if (ms === undefined) return channel.call(request, call);
    this.#delays.delete(request);
    const { timeoutMs } = call;
    return this.#slowly(ms, { signal: call.signal, timeoutMs }, true, async () => {
      const response = await channel.call(request, { ...call, signal: undefined });
      if (ms >= timeoutMs || call.signal?.aborted)
        this.owner.journal.add(this.name, "write", `${describe(request, response.result)}, after its call has failed`);
      return response;
    });
  }

  /**
   * If a fault says so: the revision before the last write to the keys of a serializable read. A member that really lags
   * would return the same, but a seed would rarely send the client there in time.
   */
  #staleRevision(request: Request, key: string): number | undefined {
    if (request.kind !== "range" || !request.serializable || Number(request.revision ?? 0) > 0) return undefined;
    const { entries, now } = this.owner.journal;
    const span = spanOfOp(request);
    const last = entries.findLast(
      ({ atMs, access }) => atMs < now() - LAG_MAX_MS || access?.writes.some((each) => overlap(each, span)),
    );
    if (last?.access === undefined || last.atMs < now() - LAG_MAX_MS) return undefined;
    return this.owner.reach(this, "serializable read", key) && last.access.revision - 1;
  }

  #send(
    request: Request,
    limits: Limits,
    canFailOver: boolean,
    send: (request: Request) => Promise<Response>,
  ): Promise<Response> {
    this.requireEvent();
    const owner = this.owner;
    const ops = opsOf(request);
    if (request.kind === "leaseGrant") owner.onLease(request.ttl, false);
    for (const op of ops) if (op.kind === "put" && op.ttl !== undefined) owner.onLease(op.ttl, false);
    if (request.kind === "leaseRevoke") this.#release(({ lease }) => lease === request.id, true);
    if (this.isStopped || ops.length === 0 || this.#isForLock(request, ops))
      return this.#deliver(
        () => send(request),
        () => void owner.onResponse(),
      );

    const under = this.tenures.filter(({ isShared, isCommitting }) => !isShared && !isCommitting);
    // `commitAndRelease` also deletes the keys of its lock. Those deletes are no writes of the application.
    const ending = under.filter(({ key }) => ops.some((op) => deletesOnly(op, key)));
    for (const tenure of ending) tenure.isCommitting = true;
    const own = withoutLastDeletes(
      request,
      ending.map(({ key }) => key),
    );
    const compared = comparedKeys(request);
    for (const tenure of under) {
      if (!compared.some(({ low }) => low === toByteString(tenure.key))) continue;
      tenure.isFencing = true;
      if (tenure !== this.#cause) this.#step(tenure);
    }
    const write = ops.find(({ kind }) => kind !== "range");
    const key = keyText(toByteString((write ?? ops[0]!).key));
    const [cause, sentAt] = [this.#cause, this.#clock.now()];
    this.noteRequest(write === undefined ? "read" : "write", key);
    for (const op of ops) if (op.kind !== "range") this.#forgetLeased(spanOfOp(op));
    const delay = write && delayOf(owner.reach(this, "before write", key, limits.timeoutMs));
    if (delay) this.#delays.set(request, delay);
    const stale = canFailOver ? this.#staleRevision(request, key) : undefined;
    const begin = (): Promise<Response> =>
      (stale === undefined ? send(request) : readAt(stale, request, send)).catch((error: unknown) => {
        const why = StoreError.is(error) ? `${error.code}, outcome "${error.outcome}"` : messageOf(error);
        owner.journal.add(this.name, write ? "write" : "read", `${describeOp(write ?? ops[0]!)}, which fails: ${why}`);
        throw error;
      });
    return this.#deliver(begin, ({ header, result }) => {
      owner.onResponse();
      const done = executed(own, result);
      const written = done.filter(hasWritten).map(([op]) => op);
      const writes = written.map(spanOfOp);
      const reads = [...compared, ...done.filter(([op]) => op.kind === "range").map(([op]) => spanOfOp(op))];
      const values = written.map((op) => (op.kind === "put" ? op.value : undefined));
      const access = { reads, writes, values, isBlind: compared.length === 0, revision: header.revision, under, cause };
      owner.journal.add(this.name, writes.length > 0 ? "write" : "read", describe(own, result), access);
      if (result.kind === "txn" && result.succeeded) this.#release((tenure) => ending.includes(tenure), true);
      owner.journal.operations += 1;
      for (const [op] of done)
        if (op.kind === "put" && op.lease !== undefined && op.ttl === undefined)
          owner.leased.set(toByteString(op.key), { machine: this.name, revision: header.revision });
      const timeoutMs = limits.timeoutMs - (this.#clock.now() - sentAt);
      const fault = owner.reach(this, writes.length > 0 ? "after write" : "after read", key, Math.max(1, timeoutMs));
      if (fault?.kind === "unknown") throw new StoreError("TIMEOUT", { outcome: "unknown" });
      if (fault?.kind !== "slow") return undefined;
      return this.#slowly(delayOf(fault), { ...limits, timeoutMs }, write !== undefined, async () => {});
    });
  }

  #forgetLeased(span: Span): void {
    const { leased } = this.owner;
    if (span.single) leased.delete(span.low);
    else for (const key of leased.keys()) if (key >= span.low && key < span.high) leased.delete(key);
  }

  /** Whether quorate has sent these operations for a lock. Also notes the locks that they give up. */
  #isForLock(request: Request, ops: readonly KeyOp[]): boolean {
    const entered =
      request.kind === "txn" || request.kind === "enqueue" ? ops.flatMap((op) => queueEnteredBy(op) ?? []) : [];
    for (const queue of entered) this.owner.queues.add(queue);
    for (const op of entered.length > 0 ? ops : [])
      if (op.kind === "put" && (permitsOf(op.value) ?? 1) > 1) this.#sharedKeys.add(toByteString(op.key));
    if (entered.length === 0 && !ops.every(({ key }) => this.#isInQueue(toByteString(key)))) return false;
    const deleted = ops.filter(({ kind }) => kind === "deleteRange").map(({ key }) => toByteString(key));
    this.#release(({ key, abortedAtMs }) => {
      const own = toByteString(key);
      // An application that queues again has noticed its loss, even if it never releases the old lock.
      return deleted.includes(own) || (abortedAtMs !== undefined && entered.some((queue) => own.startsWith(queue)));
    }, true);
    return true;
  }

  #isInQueue(key: string): boolean {
    return this.owner.queues.has(key.replace(/[0-9a-f]*$/, ""));
  }

  #watch(watch: Watch, given: string | Uint8Array, prefix: Uint8Array | undefined): Watch {
    this.requireEvent();
    const { journal } = this.owner;
    const text = (key: string | Uint8Array): string => (typeof key === "string" ? key : keyText(toByteString(key)));
    const key = text(prefix ?? "") + text(given);
    // The application may observe an election, but only quorate waits for the key of one holder.
    if (this.#isInQueue(key) && !key.endsWith("/")) return watch;
    this.watches = true;
    journal.add(this.name, "watch", `starts to watch ${key}`);
    journal.operations += 1;
    const next = watch.next.bind(watch);
    watch.next = () => {
      const cause = this.#cause;
      return this.#deliver(next, ({ value }) => {
        const [event, ...others] = value?.events ?? [];
        if (event === undefined) return undefined;
        const more = others.length > 0 ? `, and ${others.length} more` : "";
        journal.add(this.name, "watch", `sees a ${event.type} of ${text(prefix ?? "")}${text(event.kv.key)}${more}`);
        journal.operations += 1;
        this.#step(cause);
        const ms = delayOf(this.owner.reach(this, "watch event", key));
        return ms === 0 ? undefined : sleep(this.#clock, ms);
      });
    };
    return watch;
  }

  #acquired({ kind, key: relative, session, signal }: AcquiredLock): void {
    if (this.isStopped) return;
    const owner = this.owner;
    const { journal } = owner;
    const key = concatBytes([session.client.host.prefix, relative]);
    const queue = toByteString(key).replace(/[^/]*$/, "");
    const name = keyText(queue.slice(0, -1));
    const acquired = journal.add(this.name, "lock", `acquires ${nameOf({ kind, name })}`);
    const isShared = this.#sharedKeys.has(toByteString(key));
    const own = { machine: this.name, kind, name, key, lease: session.lease, isShared, acquired };
    const tenure: Tenure = { ...own, lateSteps: [], leftovers: [] };
    this.tenures = [...this.tenures, tenure];
    this.#cause = tenure;
    this.#lastKey = name;
    onceAborted(signal, () => {
      tenure.abortedAtMs = journal.now();
    });
    journal.operations += 1;
    owner.onLease(session.ttl, true);
    owner.onAcquired(tenure);
    owner.reach(this, "lock acquired", name);
  }

  #release(isReleased: (tenure: Tenure) => boolean, isByApplication: boolean): void {
    const { journal } = this.owner;
    this.tenures = this.tenures.filter((tenure) => {
      if (!isReleased(tenure)) return true;
      tenure.endedAtMs = journal.now();
      // What the releasing code does next is not the leader's work. The timers that it has left behind still are.
      if (tenure === this.#cause && tenure.kind === "election") this.#cause = undefined;
      if (isByApplication) journal.add(this.name, "lock", `releases ${nameOf(tenure)}`);
      return false;
    });
  }
}

interface Limits {
  readonly timeoutMs: number;
  readonly signal: Abortable | undefined;
}

/** Responds to a read as a member would that has applied only this revision. */
async function readAt(at: number, request: Request, send: (request: Request) => Promise<Response>): Promise<Response> {
  const revision = toRevision(at);
  try {
    const { header, result } = await send({ ...request, revision } as Request);
    return { header: { ...header, revision }, result: { ...result, revision } } as Response;
  } catch (error) {
    // The lagging member would have neither error.
    if (StoreError.is(error, "COMPACTED") || StoreError.is(error, "FUTURE_REVISION")) return send(request);
    throw error;
  }
}

/** The protected methods through which all calls of a `Client` pass. */
interface ClientSeams {
  send(request: Request, options: RequestOptions, ...rest: unknown[]): Promise<Response>;
  attempt(channel: Channel, request: Request, options: CallOptions): Promise<Response>;
  openWatch(key: string | Uint8Array, options: unknown, prefix?: Uint8Array): Watch;
  handleNow(): undefined;
}
