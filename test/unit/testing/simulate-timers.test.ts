/**
 * `simulate` relies on private fields of Node's timers, which any release may change. So each use of a timer here runs for
 * real and on a machine, and must give the same result.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import timers from "node:timers";
import { setInterval as every, setImmediate as later, scheduler, setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { expect, onTestFinished, test } from "vitest";
import { simulate } from "../../../src/testing/index.ts";
import { withOwnSeeds } from "../../support/simulation.ts";

withOwnSeeds();

type Callback = (...args: unknown[]) => void;
type Handle = NodeJS.Timeout | NodeJS.Immediate;
type Use = () => Promise<unknown>;

interface Kind {
  start(callback: Callback, ...args: unknown[]): Handle;
  clear(handle: never): void;
}

const KINDS: Readonly<Record<string, Kind>> = {
  setImmediate: { start: (...args) => setImmediate(...args), clear: (handle) => clearImmediate(handle) },
  "timers.setImmediate": {
    start: (...args) => timers.setImmediate(...args),
    clear: (handle) => timers.clearImmediate(handle),
  },
  setTimeout: {
    start: (callback, ...args) => setTimeout(callback, 1, ...args),
    clear: (handle) => clearTimeout(handle),
  },
  setInterval: {
    start: (callback, ...args) => setInterval(callback, 1, ...args),
    clear: (handle) => clearInterval(handle),
  },
};

const storage = new AsyncLocalStorage<string>();

function usesOf({ start, clear }: Kind): Record<string, Use> {
  /** Resolves with what `look` returns in the first run of the callback. */
  const once = (look: (self: unknown, handle: Handle, args: unknown[]) => unknown, ...given: unknown[]) =>
    new Promise((resolve) => {
      const handle = start(
        function (this: unknown, ...args) {
          resolve(look(this, handle, args));
          clear(handle as never);
        },
        ...given,
      );
    });
  /** Whether a timer runs that is ended at once, and one that an earlier timer ends. */
  const runsAfter = (end: (handle: Handle) => void) => async () => {
    const ran: string[] = [];
    end(start(() => ran.push("ended at once")));
    const first = once(() => end(second));
    const second = start(() => ran.push("ended later"));
    await first;
    await once(() => {});
    return ran;
  };
  return {
    "without arguments": () => once((_, __, args) => args),
    "with arguments": () => once((_, __, args) => args, 1, undefined, "three"),
    "with its object as this": () => once((self, handle) => self === handle),
    "in an async context": () => storage.run("context", () => once(() => storage.getStore())),
    "with hasRef in its callback": () => once((_, handle) => handle.hasRef()),
    cleared: runsAfter((handle) => clear(handle as never)),
    disposed: runsAfter((handle) => handle[Symbol.dispose]()),
    async "with unref and ref"() {
      const first = once(() => [second.hasRef(), second.unref().hasRef(), second.ref().hasRef()]);
      const second = start(() => {});
      const refs = await first;
      clear(second as never);
      return [refs, second.hasRef()];
    },
  };
}

const codeOf = (promise: Promise<unknown>): Promise<unknown> => promise.catch(({ name, code }) => [name, code]);

const USES: Readonly<Record<string, Use>> = {
  ...Object.fromEntries(
    Object.entries(KINDS).flatMap(([kind, timer]) =>
      Object.entries(usesOf(timer)).map(([name, use]) => [`${kind} ${name}`, use]),
    ),
  ),
  async "a timeout that is closed, or cleared by its number"() {
    let runs = 0;
    setTimeout(() => runs++, 1).close();
    clearTimeout(Number(setTimeout(() => runs++, 1)));
    await sleep(1);
    return runs;
  },
  async "a timeout that is refreshed after its run, and after it was cleared"() {
    const seen: unknown[] = [];
    const timeout = setTimeout((word) => seen.push(word), 1, "argument");
    await sleep(1);
    timeout.refresh();
    await sleep(1);
    clearTimeout(timeout);
    timeout.refresh();
    await sleep(1);
    return seen;
  },
  "an interval's later runs": () =>
    new Promise((resolve) => {
      const seen: unknown[] = [];
      const interval = setInterval((word) => seen.push(word) === 3 && resolve(interval.close() && seen), 1, "argument");
    }),
  "promises with values": () =>
    Promise.all([later(1), sleep(1, 2), promisify(setImmediate)(3), promisify(setTimeout)(1, 4), scheduler.yield()]),
  async "an interval's iterator"() {
    const seen: unknown[] = [];
    for await (const value of every(1, "value")) if (seen.push(value) === 2) break;
    return seen;
  },
  "aborted promises"() {
    const stop = new AbortController();
    const { signal } = stop;
    const waits = [later(1, { signal }), sleep(1, 2, { signal }), scheduler.wait(1, { signal })].map(codeOf);
    stop.abort();
    return Promise.all(waits);
  },
  "AbortSignal.timeout": () => codeOf(sleep(60_000, 1, { signal: AbortSignal.timeout(1) })),
};

/** The simulator lets Node's event loop run only now and then. With so many runs, that happens in the middle of each use. */
const RUNS = 200;

test.each(Object.entries(USES))("%s is the same on a machine", async (_, use) => {
  onTestFinished(() => storage.disable());
  const real = JSON.stringify(await use());
  const simulated = new Set<string>();
  const program = async (): Promise<void> => {
    for (let run = 0; run < RUNS; run++) simulated.add(JSON.stringify(await use()));
  };
  const checks = { idle: false, determinism: false };
  await simulate((sim) => sim.machine("app", program), { seeds: 1, members: 1, faults: [], quiet: true, checks });
  expect([...simulated]).toEqual([real]);
});
