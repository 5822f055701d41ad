/**
 * The real timers. Tests may replace the global timers with fake ones that do not advance. A member in the same process
 * must still respond and renew its leases, so it takes its timers from here.
 */
import { performance as measured } from "node:perf_hooks";
import currentTimers, * as timers from "node:timers";
import { runInNewContext } from "node:vm";
import { badConfig } from "../../base/errors.ts";

/** The fake timers of vitest, jest and sinon keep the real ones in `clock`. */
function realOf<T>(found: T, name: string): T {
  const { clock } = found as { readonly clock?: Readonly<Record<string, T | undefined>> };
  return clock?.[`_${name}`] ?? found;
}

type TimerName = "setTimeout" | "clearTimeout" | "setImmediate" | "clearImmediate";

/** The `mock.timers` of `node:test` do not give the real ones away. They are bound private methods. */
const isMock = ({ name }: { readonly name: string }): boolean => name.startsWith("bound #");

/** The real timers, after an import under `mock.timers`. Undefined until the test has reset these. */
let later: Pick<typeof timers, TimerName> | undefined;
const isImportedUnderMock = [timers.setTimeout, timers.setImmediate].some(isMock);

/** Throws `BAD_CONFIG` if this module has seen only mock timers so far. With those, each call would hang. */
export function requireRealTimers(): void {
  if (!isImportedUnderMock || later !== undefined) return;
  // Only the default export follows a reset.
  const { setTimeout, clearTimeout, setImmediate, clearImmediate } = currentTimers;
  if ([setTimeout, setImmediate].some(isMock)) {
    throw badConfig(
      "this package was imported under mock.timers of node:test, and needs the real timers. Import it before mock.timers.enable()",
    );
  }
  later = { setTimeout, clearTimeout, setImmediate, clearImmediate };
}

function realTimer<Name extends TimerName>(name: Name): (typeof timers)[Name] {
  if (!isImportedUnderMock) return realOf(timers[name], name);
  return ((...args: unknown[]): unknown => {
    requireRealTimers();
    return Reflect.apply(later![name], undefined, args);
  }) as (typeof timers)[Name];
}

export const setTimeout: typeof timers.setTimeout = realTimer("setTimeout");
export const clearTimeout: typeof timers.clearTimeout = realTimer("clearTimeout");
export const setImmediate: typeof timers.setImmediate = realTimer("setImmediate");
export const clearImmediate: typeof timers.clearImmediate = realTimer("clearImmediate");
export const nextTick: typeof process.nextTick = realOf(process.nextTick, "nextTick").bind(process);
/** Monotonic time in milliseconds, from an arbitrary origin. */
export const now: () => number = measured.now.bind(measured);
/** When this process started, as Unix time in milliseconds. */
export const startedAt: number = measured.timeOrigin;
/** Unix time in milliseconds. Under `mock.timers`, only a new context has the real `Date`. */
export const wallNow: () => number = "isMock" in Date ? runInNewContext("Date.now") : realOf(Date, "Date").now;
