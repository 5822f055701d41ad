/**
 * Gives ordinary code the time and the randomness of a simulated machine (docs/internals/design/code.md#simulator).
 * `AsyncLocalStorage` says which machine is calling. Code that runs on no machine gets the real functions.
 */
import { AsyncLocalStorage, AsyncResource, createHook } from "node:async_hooks";
import { ChildProcess } from "node:child_process";
import crypto from "node:crypto";
import channels from "node:diagnostics_channel";
import { EventEmitter } from "node:events";
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import os from "node:os";
import perfHooks, { type EventLoopUtilization, performance as nodePerformance } from "node:perf_hooks";
import timers from "node:timers";
import util, { format, stripVTControlCharacters } from "node:util";
import { runInThisContext } from "node:vm";
import type { Worker } from "node:worker_threads";
import { badConfig } from "../../base/errors.ts";
import { MAX_TIMER_MS } from "../../base/timer-limit.ts";
import type { Timer } from "../../platform/clock.ts";
import { clearTimeout, nextTick, setImmediate } from "../../platform/node/real-time.ts";
import type { Random } from "../../platform/random.ts";
import { nodeCall } from "./call-site.ts";
import { Globals } from "./globals.ts";
import { bypassProxies, NETWORK_PATCHES, type NetworkHost } from "./http.ts";

/** What a simulated machine provides to the code that runs on it. */
export interface SandboxHost extends NetworkHost {
  readonly identity: { readonly name: string; readonly pid: number; readonly hasEntryFile: boolean };
  /** True if the check `determinism` is off. */
  readonly allowsRealIo: boolean;
  now(): number;
  wallNow(): number;
  /** The Unix time at which `now()` was 0, in milliseconds. */
  readonly timeOrigin: number;
  readonly random: Random;
  /** Starts a timer of the application. `isActive` is false while the timer is cleared or unreferenced. */
  after(ms: number, callback: () => void, isActive: () => boolean): Timer;
  /** The application is starting a timer, other than an immediate. */
  onTimer(ms: number, isCleared: () => boolean): void;
  /** Returns true if the line should also be printed. */
  log(line: string): boolean;
  /** An exception or a rejection that the application has not handled. */
  onUncaught(error: unknown, isRejection?: boolean): void;
  /** The application has sent itself a signal. */
  kill(signal: string): void;
  /** The application has called `process.exit`. Throws, because the call must not return. */
  exit(code?: number): never;
  /** The application has started real I/O, such as "a file operation". */
  onRealIo(what: string): void;
}

/** The fields of Node's timers that say what to call, and when. */
interface NodeTimeout extends NodeJS.Timeout {
  _idleTimeout: number;
  _onTimeout(...args: unknown[]): void;
  readonly _timerArgs: unknown[] | undefined;
  readonly _repeat: number | null;
  readonly _destroyed: boolean;
}

interface NodeImmediate extends Omit<NodeJS.Immediate, "_onImmediate"> {
  _onImmediate: ((...args: unknown[]) => void) | null | undefined;
  readonly _argv: unknown[] | undefined;
}

interface NodeTick {
  callback: (...args: unknown[]) => void;
}

/** An immediate takes some time. Otherwise a loop that polls with immediates would stop the simulated clock. */
const IMMEDIATE_MS = 0.25;

const THREAD_POOL = "work in Node's thread pool";

/** By the types of Node's async resources. */
const REAL_IO: readonly (readonly [RegExp, string])[] = [
  [/^(FSREQ|FILEHANDLE)/, "a file operation"],
  [/^(TCP|PIPECONNECT|GETADDRINFO|QUERYWRAP|UDP|TLS)/, "a network request"],
  [/^WORKER$/, "a worker thread"],
  [/^(PROCESSWRAP|WORKER|MESSAGEPORT)/, "a process or thread"],
  [/^ZLIB|(?<!HTTPCLIENT)REQUEST$/, THREAD_POOL],
];

const current = new AsyncLocalStorage<Sandbox | undefined>();
/** Those that were cleared, or whose simulated run has begun. */
const endedImmediates = new WeakSet<object>();

/** The code of one simulated process. */
export class Sandbox {
  readonly host: SandboxHost;
  /** The application's listeners for signals and other events of `process`. */
  readonly events: EventEmitter = new EventEmitter();
  /** The real timers that stand for simulated ones. */
  readonly #timeouts: NodeTimeout[] = [];
  /** Undefined after `close`. */
  #cleanUps: (() => void)[] | undefined = [];

  constructor(host: SandboxHost) {
    this.host = host;
  }

  /** Runs the callback, and all asynchronous work that it starts, on this machine. */
  run(callback: () => void): void {
    current.run(this, callback);
  }

  /** An exception in the callback would end the test's process. The result reports it to the machine instead. */
  guard(callback: NodeTick["callback"]): NodeTick["callback"] {
    return (...args) => {
      try {
        callback(...args);
      } catch (error) {
        this.host.onUncaught(error);
      }
    };
  }

  /**
   * Node.js also throws the errors of streams, and of the listeners of an `AbortSignal`, from a tick. A proxy for
   * `process.nextTick` would not do, because Vitest replaces that function.
   */
  adoptTick(tick: NodeTick): void {
    tick.callback = this.guard(tick.callback);
  }

  close(): void {
    for (const timeout of this.#timeouts.splice(0)) clearTimeout(timeout);
    for (const cleanUp of this.#cleanUps ?? []) outsideSandbox(cleanUp);
    this.#cleanUps = undefined;
  }

  /** Ends something real that would end with a real process. Not for a function, whose modules outlive it. */
  onClose(cleanUp: () => void): void {
    if (!this.host.identity.hasEntryFile) return;
    if (this.#cleanUps === undefined) outsideSandbox(cleanUp);
    else this.#cleanUps.push(cleanUp);
  }

  /**
   * All of Node's timer functions create this object, so it does not matter how or when the application imported them.
   * The real timer is postponed for good, and a simulated timer calls its callback.
   */
  adoptTimeout(timeout: NodeTimeout): void {
    const ms = timeout._idleTimeout;
    const context = new AsyncResource("SimulatedTimer");
    let timer: Timer | undefined;
    const fire = (): void => {
      if (timeout._destroyed) return;
      if (timeout._repeat) timeout.refresh();
      context.runInAsyncScope(() => timeout._onTimeout(...(timeout._timerArgs ?? [])));
    };
    timeout._idleTimeout = MAX_TIMER_MS;
    timeout.refresh = () => {
      timer?.cancel();
      this.host.onTimer(ms, () => timeout._destroyed);
      timer = this.host.after(ms, fire, () => !timeout._destroyed && timeout.hasRef());
      return timeout;
    };
    timeout.refresh();
    this.#timeouts.push(timeout);
  }

  /** The real immediate runs when it likes, before or after the simulated one. The application must not see a difference. */
  adoptImmediate(immediate: NodeImmediate): void {
    const { _onImmediate: callback, _argv: args = [] } = immediate;
    const context = new AsyncResource("SimulatedTimer");
    let hasRealRun = false;
    immediate._onImmediate = () => {
      hasRealRun = true;
    };
    // Node.js resets the callback and its arguments when the immediate is cleared, and also when it has run.
    const isActive = (): boolean => !endedImmediates.has(immediate) && (hasRealRun || Boolean(immediate._onImmediate));
    const fire = (): void => {
      if (!isActive()) return;
      endedImmediates.add(immediate);
      context.runInAsyncScope(() => callback?.apply(immediate, args));
    };
    let hasRef = true;
    const { ref, unref } = immediate;
    const setRef = (value: boolean) => (): unknown => {
      hasRef = value;
      return (value ? ref : unref).call(immediate);
    };
    Object.assign(immediate, {
      ref: setRef(true),
      unref: setRef(false),
      hasRef: () => hasRef && isActive(),
      [Symbol.dispose]: () => void endedImmediates.add(immediate),
    });
    this.host.after(IMMEDIATE_MS, fire, isActive);
  }
}

const callbacks = {
  // Node.js then skips the hook for promises, which is much faster.
  trackPromises: false,
  init(_id: number, type: string, _trigger: number, resource: object): void {
    if (type === "PROMISE" || type === "SimulatedTimer") return;
    const sandbox = current.getStore();
    if (sandbox === undefined) return;
    if (type === "Timeout") sandbox.adoptTimeout(resource as NodeTimeout);
    else if (type === "Immediate") sandbox.adoptImmediate(resource as NodeImmediate);
    else if (type === "TickObject") sandbox.adoptTick(resource as NodeTick);
    else {
      const what = REAL_IO.find(([pattern]) => pattern.test(type))?.[1];
      if (what === undefined) return;
      const call = what === THREAD_POOL ? outsideSandbox(nodeCall) : undefined;
      sandbox.host.onRealIo(call === undefined ? what : `${what}, with ${call}`);
    }
  },
};
const hook = createHook(callbacks);

type Simulated = (host: SandboxHost, args: unknown[], real: () => unknown, self: never) => unknown;

/** A simulated function returns this to let the call through, and keep its callbacks on the machine. */
const UNCHANGED = Symbol("unchanged");

/** Makes `owner[name]` call `simulated` on a machine. Returns a function that undoes this. */
function patch(owner: object, name: string, simulated: Simulated): () => void {
  // Some functions were added in a minor release, or lack one of the forms in `node:fs`.
  if (!(name in owner)) return () => {};
  const proxy = new Proxy(Reflect.get(owner, name), {
    apply(real, self, args) {
      const host = current.getStore()?.host;
      if (host === undefined) return Reflect.apply(real, self, args);
      const call = (): unknown => Reflect.apply(real, self, args);
      const result = simulated(host, args, () => current.run(undefined, call), self as never);
      return result === UNCHANGED ? call() : result;
    },
  });
  return replace(owner, name, proxy);
}

function replace(owner: object, name: string, value: unknown): () => void {
  const before = Object.getOwnPropertyDescriptor(owner, name);
  Object.defineProperty(owner, name, {
    value,
    configurable: true,
    writable: true,
    enumerable: before?.enumerable ?? false,
  });
  return () => {
    // Somebody else, such as a test's spy, may have replaced it since. The proxy is harmless outside a machine.
    if (Reflect.get(owner, name) !== value) return;
    if (before === undefined) Reflect.deleteProperty(owner, name);
    else Object.defineProperty(owner, name, before);
  };
}

function patchTimeOrigin(owner: { readonly timeOrigin: number }): () => void {
  const { timeOrigin } = owner;
  const get = (): number => current.getStore()?.host.timeOrigin ?? timeOrigin;
  Object.defineProperty(owner, "timeOrigin", { get, configurable: true });
  return () => void Reflect.deleteProperty(owner, "timeOrigin");
}

const wallNow = (host: SandboxHost): number => Math.floor(host.wallNow());

function patchTemporal(): (() => void)[] {
  // Node.js can be built without it.
  if (typeof Temporal === "undefined") return [];
  const { Instant, Now } = Temporal;
  const instant = (host: SandboxHost): Temporal.Instant => Instant.fromEpochMilliseconds(wallNow(host));
  const zoned = (host: SandboxHost, [zone = Now.timeZoneId()]: readonly unknown[]): Temporal.ZonedDateTime =>
    instant(host).toZonedDateTimeISO(zone as Temporal.TimeZoneLike);
  return [
    patch(Now, "instant", instant),
    patch(Now, "zonedDateTimeISO", zoned),
    patch(Now, "plainDateTimeISO", (host, args) => zoned(host, args).toPlainDateTime()),
    patch(Now, "plainDateISO", (host, args) => zoned(host, args).toPlainDate()),
    patch(Now, "plainTimeISO", (host, args) => zoned(host, args).toPlainTime()),
  ];
}

/** Without a date, these read the real clock. `format` is a getter, which returns a bound function. */
function patchIntl(): (() => void)[] {
  const { prototype } = Intl.DateTimeFormat;
  const { formatToParts } = prototype;
  const format = Object.getOwnPropertyDescriptor(prototype, "format")!;
  function get(this: Intl.DateTimeFormat): Intl.DateTimeFormat["format"] {
    const real = format.get!.call(this);
    return (date = Date.now()) => real(date);
  }
  Object.defineProperty(prototype, "format", { ...format, get });
  return [
    () => void Object.defineProperty(prototype, "format", format),
    patch(prototype, "formatToParts", (host, [date], _, self: Intl.DateTimeFormat) =>
      date === undefined ? formatToParts.call(self, wallNow(host)) : UNCHANGED,
    ),
  ];
}

function patchTime(): (() => void)[] {
  const RealDate = Date;
  const SimulatedDate = new Proxy(RealDate, {
    construct(real, args, target) {
      const host = args.length === 0 ? current.getStore()?.host : undefined;
      return Reflect.construct(real, host === undefined ? args : [wallNow(host)], target);
    },
    apply: (): string => new SimulatedDate().toString(),
  });
  const nanoseconds = (host: SandboxHost): number => Math.floor(host.now() * 1e6);
  const clear: Simulated = (_, [immediate], real) => {
    if (typeof immediate === "object" && immediate !== null) endedImmediates.add(immediate);
    return real();
  };
  return [
    patch(RealDate, "now", wallNow),
    replace(globalThis, "Date", SimulatedDate),
    replace(RealDate.prototype, "constructor", SimulatedDate),
    ...patchTemporal(),
    ...patchIntl(),
    ...[...new Set([performance, nodePerformance])].map((each) => patch(each, "now", (host) => host.now())),
    ...[...new Set([performance, nodePerformance])].map(patchTimeOrigin),
    patch(process.hrtime, "bigint", (host) => BigInt(nanoseconds(host))),
    patch(process, "hrtime", (host, [since]) => {
      const [seconds = 0, rest = 0] = (since ?? []) as number[];
      const elapsed = nanoseconds(host) - seconds * 1e9 - rest;
      return [Math.floor(elapsed / 1e9), elapsed % 1e9];
    }),
    patch(process, "uptime", (host) => host.now() / 1_000),
    // It reads the clock of libuv, which cannot be replaced. With simulated timers, it would hold back its calls.
    patch(util, "throttle", ({ identity }) => {
      throw new Error(`this is not simulated: ${identity.name} calls util.throttle`);
    }),
    patch(globalThis, "clearImmediate", clear),
    patch(timers, "clearImmediate", clear),
  ];
}

/** Synchronous code takes no simulated time, so the event loop of a machine is idle and never late. */
function patchEventLoop(): (() => void)[] {
  const utilization: Simulated = (host, args) => {
    const [first, second] = args as (EventLoopUtilization | undefined)[];
    const idle = first && second ? first.idle - second.idle : host.now() - (first?.idle ?? 0);
    return { idle, active: 0, utilization: 0 };
  };
  const monitor: Simulated = (_, [options], real) => {
    // The real function validates the options. Its histogram measures only after `enable`.
    real();
    const { resolution = 10 } = (options ?? {}) as perfHooks.EventLoopMonitorOptions;
    const histogram = perfHooks.createHistogram();
    const clear = histogram.reset.bind(histogram);
    let isEnabled = false;
    // Each sample is the time between two runs of a timer. Without a sample, the mean is NaN, which counts as overload.
    const sample = (): void => {
      if (isEnabled) histogram.record(resolution * 1e6);
    };
    const turn = (isOn: boolean): boolean => {
      const changes = isOn !== isEnabled;
      isEnabled = isOn;
      sample();
      return changes;
    };
    const reset = (): void => {
      clear();
      sample();
    };
    return Object.assign(histogram, { enable: () => turn(true), disable: () => turn(false), reset });
  };
  const owners = [...new Set([performance, nodePerformance, perfHooks])];
  return [
    ...owners.map((each) => patch(each, "eventLoopUtilization", utilization)),
    patch(perfHooks, "monitorEventLoopDelay", monitor),
  ];
}

function patchRandomness(): (() => void)[] {
  const uuid = (host: SandboxHost, version: 4 | 7): string => {
    const bytes = Buffer.from(host.random.bytes(16));
    if (version === 7) bytes.writeUIntBE(wallNow(host), 0, 6);
    bytes[6] = (bytes[6]! & 0x0f) | (version << 4);
    bytes[8] = (bytes[8]! & 0x3f) | 0x80;
    return bytes.toString("hex").replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  };
  /** The real function validates the arguments and creates the result. */
  const refill: Simulated = ({ random }, _, real) => {
    const view = real();
    if (ArrayBuffer.isView(view))
      new Uint8Array(view.buffer, view.byteOffset, view.byteLength).set(random.bytes(view.byteLength));
    return view;
  };
  const fill: Simulated = ({ random }, args, real) => {
    const [target, offset = 0, size] = args as [NodeJS.TypedArray | ArrayBuffer, number?, number?];
    real();
    const view = ArrayBuffer.isView(target) ? target : new Uint8Array(target);
    const unit = view.BYTES_PER_ELEMENT ?? 1;
    const length = size === undefined ? view.byteLength - offset * unit : size * unit;
    new Uint8Array(view.buffer, view.byteOffset + offset * unit, length).set(random.bytes(length));
    return target;
  };
  const randomInt: Simulated = ({ random }, args, real) => {
    const result = real();
    if (result === undefined) return result;
    const [min, max] = (args[1] === undefined ? [0, args[0]] : args) as [number, number];
    return min + Math.floor(random.next() * (max - min));
  };
  const webCryptos: object[] = [...new Set([crypto.webcrypto, globalThis.crypto ?? crypto.webcrypto])];
  return [
    patch(Math, "random", ({ random }) => random.next()),
    ...[crypto, ...webCryptos].map((each) => patch(each, "randomUUID", (host) => uuid(host, 4))),
    patch(crypto, "randomUUIDv7", (host) => uuid(host, 7)),
    ...webCryptos.map((each) => patch(each, "getRandomValues", refill)),
    patch(crypto, "randomBytes", refill),
    patch(crypto, "randomFillSync", fill),
    patch(crypto, "randomInt", randomInt),
  ];
}

/** Listeners for these events would pile up in the test's process, and change how it ends. */
const OWN_EVENTS =
  /^(SIG[A-Z0-9]+|exit|beforeExit|uncaughtException(Monitor)?|unhandledRejection|rejectionHandled|warning|message|disconnect)$/;

function patchListeners(owner: object): (() => void)[] {
  const names = ["on", "addListener", "prependListener", "off", "removeListener", "removeAllListeners"] as const;
  return [...names, "listeners" as const, "listenerCount" as const].map((name) =>
    patch(owner, name, (_, args, real) => {
      if (!OWN_EVENTS.test(String(args[0]))) return real();
      const { events } = current.getStore()!;
      const result: unknown = Reflect.apply(events[name], events, args);
      return result === events ? owner : result;
    }),
  );
}

function patchMicrotasks(): () => void {
  const real = globalThis.queueMicrotask;
  return replace(globalThis, "queueMicrotask", (callback: () => void) => {
    const sandbox = typeof callback === "function" ? current.getStore() : undefined;
    real(sandbox?.guard(callback) ?? callback);
  });
}

/** Loggers write to standard output without `console`. */
function patchOutput(): (() => void)[] {
  /** Returns the number of bytes, or undefined if they should be printed. */
  const log = (host: SandboxHost, data: unknown, callback: unknown): number | undefined => {
    const bytes = Buffer.from(data as string);
    if (host.log(stripVTControlCharacters(bytes.toString()).trimEnd())) return undefined;
    if (typeof callback === "function") nextTick(callback, null, bytes.length);
    return bytes.length;
  };
  const toDescriptor: Simulated = (host, args, real) =>
    (args[0] === 1 || args[0] === 2 ? log(host, args[1], args.at(-1)) : undefined) ?? real();
  return [
    ...[process.stdout, process.stderr].map((stream) =>
      patch(stream, "write", (host, args, real) => log(host, args[0], args.at(-1)) !== undefined || real()),
    ),
    patch(fs, "writeSync", toDescriptor),
    patch(fs, "write", toDescriptor),
  ];
}

const FILE_WRITES = [
  ..."writeFile appendFile truncate rename copyFile cp link symlink unlink rm rmdir".split(" "),
  ..."mkdtemp mkdtempDisposable mkstemp".split(" "),
];

/** An entry file must not change the test's computer. All machines, and all runs, would share the change. */
function patchSideEffects(): (() => void)[] {
  const forbid =
    (describe: (...args: never[]) => string | false): Simulated =>
    (host, args) => {
      const what = host.identity.hasEntryFile && describe(...(args as never[]));
      if (what === false || host.allows(what)) return UNCHANGED;
      throw new Error(`this is not simulated: ${host.identity.name} ${what}`);
    };
  const write = (path: unknown): string | false => typeof path !== "number" && `writes the file ${path}`;
  const open = (path: unknown, flags: unknown): string | false =>
    (typeof flags === "number"
      ? (flags & (fs.constants.O_WRONLY | fs.constants.O_RDWR)) !== 0
      : typeof flags === "string" && /[wa+]/.test(flags)) && write(path);
  /** Services create the `dir` of their node. Nothing can be written into it, so it need not exist. */
  const skip =
    (finish: (callback: never) => unknown): Simulated =>
    (host, args) =>
      host.identity.hasEntryFile && !host.allowsRealIo ? finish(args.at(-1) as never) : UNCHANGED;
  const inAllForms = (name: string, simulated: Simulated): (() => void)[] => [
    patch(fs, name, simulated),
    patch(fs, `${name}Sync`, simulated),
    patch(fs.promises, name, simulated),
  ];
  return [
    ...FILE_WRITES.flatMap((name) => inAllForms(name, forbid(write))),
    ...inAllForms("open", forbid(open)),
    patch(
      fs,
      "createWriteStream",
      forbid((path) => path !== null && write(path)),
    ),
    patch(
      fs,
      "mkdir",
      skip((callback) => nextTick(callback, null)),
    ),
    patch(
      fs,
      "mkdirSync",
      skip(() => undefined),
    ),
    patch(
      fs.promises,
      "mkdir",
      skip(async () => undefined),
    ),
    patch(
      process,
      "chdir",
      forbid((path) => `changes its directory to ${path}`),
    ),
    // `node:cluster` would start the test's file again.
    patch(
      ChildProcess.prototype,
      "spawn",
      forbid(({ file }: { file: string }) => `starts the process ${file}`),
    ),
  ];
}

const FILE_READS = "access stat lstat readFile readdir realpath".split(" ");

/**
 * An entry file reads files synchronously, and gets the result in an immediate, because Node's thread pool is not
 * deterministic. `express.static`, for one, looks for a file at each request.
 */
function patchFileReads(): (() => void)[] {
  const sync = (name: string, args: unknown[]): unknown => Reflect.get(fs, `${name}Sync`)(...args);
  const withCallback =
    (name: string): Simulated =>
    (host, args) => {
      const callback = args.at(-1);
      // A synchronous read of standard input would block.
      if (!host.identity.hasEntryFile || typeof callback !== "function" || args[0] === 0) return UNCHANGED;
      // The other forms of `read` have no synchronous equivalent, or return another buffer.
      if (name === "read" && !ArrayBuffer.isView(args[1])) return UNCHANGED;
      try {
        const result = sync(name, args.slice(0, -1));
        setImmediate(() => callback(null, result, ...(name === "read" ? [args[1]] : [])));
      } catch (error) {
        setImmediate(() => callback(error));
      }
      return undefined;
    };
  const withPromise =
    (name: string): Simulated =>
    (host, args) =>
      host.identity.hasEntryFile
        ? new Promise<void>((resolve) => setImmediate(resolve)).then(() => sync(name, args))
        : UNCHANGED;
  return [
    // `createReadStream` calls the last three.
    ...[...FILE_READS, "open", "read", "close"].map((name) => patch(fs, name, withCallback(name))),
    ...FILE_READS.map((name) => patch(fs.promises, name, withPromise(name))),
  ];
}

/** Without its listeners, because an application may restart a worker that exits. */
function endWorker(worker: Worker): void {
  for (const event of ["exit", "error", "message", "online"]) worker.removeAllListeners(event);
  void worker.on("error", () => {}).terminate();
}

function patchProcess(): (() => void)[] {
  // Jest gives tests a copy of `process`, which gets no events.
  const realProcess: object = runInThisContext("process");
  return [
    ...["log", "info", "debug", "warn", "error"].map((name) =>
      // The real function runs outside the machine, because a test runner's console has timers of its own.
      patch(console, name, (host, args, real) => (host.log(format(...args)) ? real() : undefined)),
    ),
    patch(realProcess, "emit", (host, [event, reason], real) => {
      if (event === "worker") current.getStore()!.onClose(() => endWorker(reason as Worker));
      if (event !== "unhandledRejection") return real();
      host.onUncaught(reason, true);
      return true;
    }),
    ...[...new Set([process, realProcess])].flatMap((each) => [
      ...patchListeners(each),
      patch(each, "exit", (host, [code]) => host.exit(code === undefined ? code : Number(code))),
      // NestJS, for one, ends its shutdown like this. The signal must not reach a real process.
      patch(each, "kill", (host, [pid, signal = "SIGTERM"]) => {
        if (pid !== process.pid && pid !== host.identity.pid)
          throw Object.assign(new Error("kill ESRCH"), { code: "ESRCH" });
        if (signal !== 0) host.kill(String(signal));
        return true;
      }),
    ]),
    // Monitoring libraries subscribe at each start.
    patch(channels, "subscribe", (_, args) => {
      const [name, listener] = args as Parameters<typeof channels.subscribe>;
      current.getStore()!.onClose(() => channels.unsubscribe(name, listener));
      return UNCHANGED;
    }),
    patch(os, "hostname", (host) => host.identity.name),
    patchMicrotasks(),
  ];
}

let users = 0;
let undo: (() => void)[] = [];
let globals: Globals | undefined;

/**
 * Call this before a run starts an entry file, and call the result after the run. It restores the global functions
 * that the entry files have replaced, and returns the names of all globals that they have shared.
 */
export function watchGlobals(): () => string[] {
  const watched = (globals ??= new Globals(currentHost));
  return () => {
    const { shared } = watched;
    // A concurrent test may be in the middle of a run.
    if (users === 1) watched.restore();
    return shared;
  };
}

/** The `globalThis` of a process that runs an entry file. Call `watchGlobals` first. */
export function globalThisOf(host: SandboxHost): object {
  return globals!.globalThisOf(host);
}

/** Sandboxes work only while `work` runs. Calls may overlap. Throws `BAD_CONFIG` if fake timers are installed. */
export async function withSandboxes<T>(work: () => Promise<T>): Promise<T> {
  if ("clock" in globalThis.setTimeout)
    throw badConfig("simulate() has its own timers: turn off fake timers first, for example with useRealTimers()");
  if (current.getStore() !== undefined) throw badConfig("simulate() cannot run inside a simulation");
  if (users++ === 0) {
    undo = [...patchTime(), ...patchRandomness(), ...patchProcess(), ...patchOutput(), ...patchSideEffects()];
    undo.push(...patchFileReads(), ...patchEventLoop(), bypassProxies(currentHost));
    for (const [owner, name, simulated] of NETWORK_PATCHES) if (name in owner) undo.push(patch(owner, name, simulated));
    syncBuiltinESMExports();
    hook.enable();
  }
  try {
    return await work();
  } finally {
    if (--users === 0) {
      hook.disable();
      current.disable();
      globals?.restore();
      globals = undefined;
      for (const restore of undo.reverse()) restore();
      syncBuiltinESMExports();
    }
  }
}

/** The machine of the calling code. */
export function currentHost(): SandboxHost | undefined {
  return current.getStore()?.host;
}

/** Runs the callback on no machine. */
export function outsideSandbox<T>(callback: () => T): T {
  return current.run(undefined, callback);
}
