/** One start of a program on a simulated machine, until it crashes or the run ends. */
import { onceAborted } from "../../base/abort.ts";
import { concatBytes, toByteString } from "../../base/bytes.ts";
import { messageOf, StoreError } from "../../base/errors.ts";
import type { Client } from "../../client/client.ts";
import type { ConnectionOptions } from "../../client/connection.ts";
import type { AcquiredLock } from "../../client/keys.ts";
import type { Watch } from "../../client/watch.ts";
import { permitsOf } from "../../lock-queue/sharing.ts";
import type { Timer } from "../../platform/clock.ts";
import { currentHost, Sandbox, type SandboxHost } from "../../platform/node/sandbox.ts";
import type { Random } from "../../platform/random.ts";
import type { Span } from "../../protocol/range.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Response } from "../../protocol/responses.ts";
import type { HostClock } from "../virtual-clock.ts";
import type { ProcessWorld, SimulatedWorld } from "../world.ts";
import type { Moment } from "./faults.ts";
import { type Journal, keyText, nameOf, type Tenure } from "./journal.ts";
import {
  comparedKeys,
  describe,
  describeOp,
  executed,
  hasWritten,
  type KeyOp,
  opsOf,
  queueEnteredBy,
  spanOfOp,
} from "./requests.ts";

/** What a process needs from its run. */
export interface ProcessOwner {
  readonly world: SimulatedWorld;
  readonly journal: Journal;
  /** The prefixes of the lock queues. Requests for these keys come from quorate, not from the application. */
  readonly queues: Set<string>;
  /** Opens a client over the simulated network. */
  connect(process: Process, options: ConnectionOptions): Promise<Client>;
  /** Faults may strike now. Returns true if the write that has just been applied must be reported as "unknown". */
  reach(process: Process, moment: Moment, key: string): boolean;
  /** The application relies on a lease with this TTL, in seconds. */
  onLease(ttl: number, isForLock: boolean): void;
  /** The keys that the programs have put with a lease, and not written since. Each has its machine and revision. */
  readonly leased: Map<string, { readonly machine: string; readonly revision: number }>;
  onAcquired(tenure: Tenure): void;
  onResponse(): void;
  /** An error has reached the top of the process. */
  onUncaught(process: Process, error: unknown): void;
  /** The application has called `process.exit`. */
  onExit(process: Process, code: number): void;
  /** The process has called a client that belongs to another run. */
  onForeignClient(process: Process): void;
  /** The process is running although no simulated event is. */
  onRealEvent(process: Process): void;
  /** Returns true if the line should be printed as it is. */
  onLog(process: Process, line: string): boolean;
}

/** Each response takes some time. Otherwise a loop that polls an embedded member would stop the simulated clock. */
const DELIVERY_MS = 0.5;
/** A program that reads the clock so often in one instant is waiting for it to advance. */
const CLOCK_READS_MAX = 1_000_000;

export class Process implements SandboxHost {
  readonly name: string;
  readonly random: Random;
  /** The machine's network, clock and disk. */
  readonly booted: ProcessWorld;
  /** The locks that the application has acquired, and has not released. It may have lost them. */
  tenures: readonly Tenure[] = [];
  hasReturned = false;
  isStopped = false;
  /** Whether the program has ended itself with `process.exit`, and must not restart. */
  hasQuit = false;
  readonly #owner: ProcessOwner;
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
  /** Its keys in the queues of semaphores and read locks. These exclude no other writer, so they guard no key. */
  readonly #sharedKeys = new Set<string>();

  constructor(owner: ProcessOwner, name: string, booted: ProcessWorld, random: Random) {
    const { clock } = booted;
    this.booted = booted;
    this.#owner = owner;
    this.name = name;
    this.#clock = clock;
    this.random = random;
    // The client calls the application too, for example the listeners of a lock's signal.
    clock.enter = (callback) => {
      this.#cause = undefined;
      this.#sandbox.run(callback);
    };
  }

  /** True if Node.js would have exited by now. */
  get hasExited(): boolean {
    if (this.hasQuit) return true;
    if (!this.hasReturned) return false;
    for (const isActive of this.#pending) if (isActive()) return false;
    return true;
  }

  /** Runs code of the application in a new event, unless the process has stopped by then. */
  run(callback: () => void, afterMs: number = 0): void {
    this.#clock.after(afterMs, () => this.#call(callback, undefined));
  }

  /** No code of the application runs after this. */
  stop(): void {
    this.isStopped = true;
    this.#release(() => true, false);
    this.#sandbox.close();
  }

  /** Calls the application's listeners for SIGTERM. */
  terminate(): void {
    this.#sandbox.events.emit("SIGTERM", "SIGTERM");
  }

  exit(code: number): never {
    if (!this.isStopped) this.#owner.onExit(this, code);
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
    return this.#clock.wallNow();
  }

  log(line: string): boolean {
    return this.#owner.onLog(this, line);
  }

  onUncaught(error: unknown): void {
    if (!this.isStopped) this.#owner.onUncaught(this, error);
  }

  onRealIo(what: string): void {
    this.#owner.journal.realIo = `${this.name} has started ${what}`;
  }

  after(ms: number, callback: () => void, isActive: () => boolean): Timer {
    this.#requireEvent();
    // Real I/O may still finish after the run. Its timers must not keep the test's process alive.
    if (this.isStopped) void Promise.resolve().then(() => this.#sandbox.close());
    const [cause, key] = [this.#cause, this.#lastKey];
    let isCancelled = false;
    const isWaiting = (): boolean => !isCancelled && isActive();
    this.#pending.add(isWaiting);
    this.#clock.after(ms, () => {
      const isStep = isWaiting() && !this.isStopped;
      if (isStep) this.#owner.reach(this, "timer", key);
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
  readonly connect = (options: ConnectionOptions): Promise<Client> => this.#owner.connect(this, options);

  /** Routes the client's requests, watches and locks through this process. */
  attach(client: Client): Client {
    const seams = client as Pick<Client, never> as ClientSeams;
    const [send, openWatch] = [seams.send.bind(client), seams.openWatch.bind(client)];
    seams.send = (request, ...rest) => this.#send(request, async () => send(request, ...rest));
    seams.openWatch = (...args) => this.#watch(openWatch(...args), args[0], args[2]);
    // Synchronous reads of an embedded member would bypass `send`.
    seams.handleNow = () => undefined;
    this.#pending.add(() => !client.host.sessions.isEmpty);
    Object.assign(client.host, { onAcquired: (lock: AcquiredLock) => this.#acquired(lock) });
    return client;
  }

  #requireEvent(): void {
    if (!this.#owner.world.isInEvent && !this.isStopped) this.#owner.onRealEvent(this);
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
      cause.lateSteps.push(this.#owner.journal.now());
  }

  /**
   * Settles like the promise of `begin`, in an event of its own. `inspect` runs first, and may throw another error.
   * Faults that strike in it delay or prevent the delivery.
   */
  #deliver<T>(begin: () => Promise<T>, inspect: (value: T) => void): Promise<T> {
    const caller = currentHost();
    if (caller instanceof Process && caller.#owner !== this.#owner) caller.#owner.onForeignClient(caller);
    const cause = this.#cause;
    const isWaiting = (): boolean => true;
    this.#pending.add(isWaiting);
    return new Promise((resolve, reject) => {
      const finish = (settle: () => void): void =>
        this.#clock.run(() => {
          this.#pending.delete(isWaiting);
          this.#call(settle, cause);
        });
      const arrive = (value: T): void => {
        try {
          if (!this.isStopped) inspect(value);
          finish(() => resolve(value));
        } catch (error) {
          finish(() => reject(error));
        }
      };
      this.#clock.run(() => {
        if (this.isStopped) return;
        begin().then(
          (value) => this.#clock.after(DELIVERY_MS, () => arrive(value)),
          (error) => this.#clock.after(DELIVERY_MS, () => finish(() => reject(error))),
        );
      });
      this.#cause = cause;
    });
  }

  #send(request: Request, forward: () => Promise<Response>): Promise<Response> {
    this.#requireEvent();
    const owner = this.#owner;
    const ops = opsOf(request);
    if (request.kind === "leaseGrant") owner.onLease(request.ttl, false);
    for (const op of ops) if (op.kind === "put" && op.ttl !== undefined) owner.onLease(op.ttl, false);
    if (request.kind === "leaseRevoke") this.#release(({ lease }) => lease === request.id, true);
    if (this.isStopped || ops.length === 0 || this.#isForLock(request, ops))
      return this.#deliver(forward, () => owner.onResponse());

    const under = this.tenures.filter(({ key }) => !this.#sharedKeys.has(toByteString(key)));
    const compared = comparedKeys(request);
    for (const tenure of under) {
      if (!compared.some(({ low }) => low === toByteString(tenure.key))) continue;
      tenure.isFencing = true;
      if (tenure !== this.#cause) this.#step(tenure);
    }
    this.#step(this.#cause);
    const write = ops.find(({ kind }) => kind !== "range");
    const key = keyText(toByteString((write ?? ops[0]!).key));
    this.#lastKey = key;
    for (const op of ops) if (op.kind !== "range") this.#forgetLeased(spanOfOp(op));
    if (write !== undefined) owner.reach(this, "before write", key);
    const begin = (): Promise<Response> =>
      forward().catch((error: unknown) => {
        const why = StoreError.is(error) ? `${error.code}, outcome "${error.outcome}"` : messageOf(error);
        owner.journal.add(this.name, write ? "write" : "read", `${describeOp(write ?? ops[0]!)}, which fails: ${why}`);
        throw error;
      });
    return this.#deliver(begin, ({ header, result }) => {
      owner.onResponse();
      const done = executed(request, result);
      const writes = done.filter(hasWritten).map(([op]) => spanOfOp(op));
      const reads = [...compared, ...done.filter(([op]) => op.kind === "range").map(([op]) => spanOfOp(op))];
      const hasPut = done.some(([op]) => op.kind === "put");
      const access = { reads, writes, hasPut, isBlind: compared.length === 0, revision: header.revision, under };
      owner.journal.add(this.name, writes.length > 0 ? "write" : "read", describe(request, result), access);
      owner.journal.operations += 1;
      for (const [op] of done)
        if (op.kind === "put" && op.lease !== undefined && op.ttl === undefined)
          owner.leased.set(toByteString(op.key), { machine: this.name, revision: header.revision });
      if (owner.reach(this, writes.length > 0 ? "after write" : "after read", key))
        throw new StoreError("TIMEOUT", { outcome: "unknown" });
    });
  }

  #forgetLeased(span: Span): void {
    const { leased } = this.#owner;
    if (span.single) leased.delete(span.low);
    else for (const key of leased.keys()) if (key >= span.low && key < span.high) leased.delete(key);
  }

  /** Whether quorate has sent these operations for a lock. Also notes the locks that they give up. */
  #isForLock(request: Request, ops: readonly KeyOp[]): boolean {
    const entered =
      request.kind === "txn" || request.kind === "enqueue" ? ops.flatMap((op) => queueEnteredBy(op) ?? []) : [];
    for (const queue of entered) this.#owner.queues.add(queue);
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
    return this.#owner.queues.has(key.replace(/[0-9a-f]*$/, ""));
  }

  #watch(watch: Watch, given: string | Uint8Array, prefix: Uint8Array | undefined): Watch {
    this.#requireEvent();
    const { journal } = this.#owner;
    const text = (key: string | Uint8Array): string => (typeof key === "string" ? key : keyText(toByteString(key)));
    const key = text(prefix ?? "") + text(given);
    // The application may observe an election, but only quorate waits for the key of one holder.
    if (this.#isInQueue(key) && !key.endsWith("/")) return watch;
    journal.add(this.name, "watch", `starts to watch ${key}`);
    journal.operations += 1;
    const next = watch.next.bind(watch);
    watch.next = () => {
      const cause = this.#cause;
      return this.#deliver(next, ({ value }) => {
        const [event, ...others] = value?.events ?? [];
        if (event === undefined) return;
        const more = others.length > 0 ? `, and ${others.length} more` : "";
        journal.add(this.name, "watch", `sees a ${event.type} of ${text(prefix ?? "")}${text(event.kv.key)}${more}`);
        journal.operations += 1;
        this.#step(cause);
        this.#owner.reach(this, "watch event", key);
      });
    };
    return watch;
  }

  #acquired({ kind, key: relative, session, signal }: AcquiredLock): void {
    if (this.isStopped) return;
    const owner = this.#owner;
    const { journal } = owner;
    const key = concatBytes([session.client.host.prefix, relative]);
    const queue = toByteString(key).replace(/[^/]*$/, "");
    const name = keyText(queue.slice(0, -1));
    const acquired = journal.add(this.name, "lock", `acquires ${nameOf({ kind, name })}`);
    const tenure: Tenure = { machine: this.name, kind, name, key, lease: session.lease, acquired, lateSteps: [] };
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
    const { journal } = this.#owner;
    this.tenures = this.tenures.filter((tenure) => {
      if (!isReleased(tenure)) return true;
      tenure.endedAtMs = journal.now();
      if (isByApplication) journal.add(this.name, "lock", `releases ${nameOf(tenure)}`);
      return false;
    });
  }
}

/** The protected methods through which all calls of a `Client` pass. */
interface ClientSeams {
  send(request: Request, ...rest: unknown[]): Promise<Response>;
  openWatch(key: string | Uint8Array, options: unknown, prefix?: Uint8Array): Watch;
  handleNow(): undefined;
}
