/** `exitOnSignals`: the only code of the library that listens for signals, or ends the process. */
import { badConfig, messageOf, StoreError } from "../base/errors.ts";
import { check, count, func, listOf, object, type Schema, schema } from "../base/validate.ts";
import type { Clock } from "../platform/clock.ts";
import { drainOf, type HttpServer } from "../platform/node/drain.ts";

export type { HttpServer };

/** Options of `exitOnSignals`. */
export interface ExitOptions {
  /**
   * A server of `node:http` or `node:https`, or a function that ends your open requests. The store works meanwhile. After the
   * grace, the server's connections are cut, or the function's `signal` aborts.
   */
  readonly drain?: HttpServer | ((signal: AbortSignal) => unknown) | undefined;
  /** Runs after the jobs have ended and the store is closed, for example to close a database. It gets another grace. */
  readonly cleanUp?: ((signal: AbortSignal) => unknown) | undefined;
  /**
   * The milliseconds that requests and jobs get to finish. Then their signals abort, and they have two more seconds. With the
   * autopilot, set `autopilot.graceMs` instead. Default 5,000.
   */
  readonly graceMs?: number | undefined;
  /** Default: SIGINT, SIGTERM, and nodemon's SIGUSR2. */
  readonly signals?: readonly string[] | undefined;
}

/** A node, or a client that has only connected. */
export interface Stoppable {
  readonly clock: Clock;
  /** Resolves when it has stopped, with the error if that was fatal. */
  readonly closed: Promise<StoreError | undefined>;
  /** Resolves at a fatal error, if calls can fail with that before `closed` resolves. */
  readonly failed?: Promise<StoreError> | undefined;
  /** Returns the grace, which is `graceMs` if that is given. */
  setGrace(graceMs: number | undefined): number;
  /** Stops the workers, schedules and background tasks, and resolves when they have ended. Calls work until `close`. */
  stop(): Promise<unknown>;
  close(): Promise<void>;
}

const OPTIONS: Schema<ExitOptions> = object<ExitOptions>({
  drain: schema(
    "an HTTP server, such as the result of app.listen(), or a function",
    // An application of Express is a function too, and would be called as a request handler.
    (value) => (typeof value === "function" ? !("listen" in value) : "closeAllConnections" in Object(value)),
  ),
  cleanUp: func(),
  graceMs: count,
  signals: listOf(
    schema('the name of a signal, such as "SIGTERM"', (name) => /^SIG(?!KILL|STOP)[A-Z\d]+$/.test(`${name}`)),
  ),
});

/** The terminal signals the whole process group, and npm and `node --watch` pass the signal on once more. */
const SAME_INTERRUPT_MS = 1_000;
/** Marks our listeners. A variable would be shared by all machines of `simulate()`. */
const OURS = Symbol.for("quorate.exitOnSignals");

export function exitOnSignals(target: Stoppable, options: ExitOptions): void {
  check(OPTIONS, options);
  const [{ drain: given, cleanUp }, { clock }] = [options, target];
  const signals = (options.signals ?? ["SIGINT", "SIGTERM", "SIGUSR2"]) as readonly NodeJS.Signals[];
  // The first stop that ends would exit in the middle of the other.
  if (signals.some((signal) => process.listeners(signal).some((listener) => OURS in listener)))
    throw badConfig("call exitOnSignals only once in a process. Close any other node or client in its cleanUp");
  const graceMs = target.setGrace(options.graceMs);
  const drain = typeof given === "object" ? drainOf(given) : given;
  const printed = new Set<string>();
  let stoppedAt: number | undefined;

  function fail(error: unknown): void {
    // A fatal error also rejects the calls that nobody catches.
    if (!printed.has(messageOf(error))) console.error(error);
    printed.add(messageOf(error));
  }

  /** Returns false if the grace has ended first. An error of `hook` ends neither the wait for `others` nor the stop. */
  async function withinGrace(hook: ExitOptions["cleanUp"], others?: Promise<unknown>): Promise<boolean> {
    const [overdue, over] = [new AbortController(), Promise.withResolvers<boolean>()];
    const timer = clock.after(graceMs, () => over.resolve(false));
    void Promise.all([Promise.try(() => hook?.(overdue.signal)).catch(fail), others]).then(() => over.resolve(true));
    const isInTime = await over.promise;
    timer.cancel();
    if (!isInTime) overdue.abort(new StoreError("CANCELLED", { message: "quorate: the grace of the stop is over" }));
    return isInTime;
  }

  async function stop(isFatal: boolean): Promise<void> {
    stoppedAt = clock.now();
    // The stop rejects calls such as `await node.ready()` in the entry file. They must not cut it short.
    process.on("uncaughtException", (error) => {
      if (!StoreError.is(error, "STOPPED") && !StoreError.is(error, "CANCELLED")) fail(error);
    });
    await (isFatal ? target.closed : withinGrace(drain, target.stop()));
    const closing = target.close().catch(fail);
    const error = await target.closed;
    // After a fatal error, a thread may hang.
    if (error === undefined) await closing;
    else fail(error);
    if (cleanUp !== undefined && !(await withinGrace(cleanUp))) fail(`quorate: cleanUp has not ended in ${graceMs} ms`);
    process.exit(printed.size > 0 ? 1 : undefined);
  }

  function onSignal(signal: string): void {
    if (stoppedAt === undefined) void stop(false);
    else if (signal === "SIGINT" && clock.now() - stoppedAt > SAME_INTERRUPT_MS) process.exit(130);
  }

  for (const signal of signals) process.on(signal, Object.assign(onSignal, { [OURS]: true }));
  void Promise.race([target.closed, target.failed ?? target.closed]).then((error) => {
    if (stoppedAt !== undefined) return;
    if (error !== undefined) void stop(true);
    // The application has closed it, as a test does.
    else for (const signal of signals) process.off(signal, onSignal);
  });
}
