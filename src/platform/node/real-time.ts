/**
 * The real timers. Tests may replace the global timers with fake ones that do not advance. A member in the same process
 * must still respond and renew its leases, so it takes its timers from here.
 */
import { performance as measured } from "node:perf_hooks";
import * as timers from "node:timers";

/** The fake timers of vitest, jest and sinon keep the real ones in `clock`. */
function realOf<T>(found: T, name: string): T {
  const { clock } = found as { readonly clock?: Readonly<Record<string, T | undefined>> };
  return clock?.[`_${name}`] ?? found;
}

export const setTimeout: typeof timers.setTimeout = realOf(timers.setTimeout, "setTimeout");
export const clearTimeout: typeof timers.clearTimeout = realOf(timers.clearTimeout, "clearTimeout");
export const setImmediate: typeof timers.setImmediate = realOf(timers.setImmediate, "setImmediate");
export const clearImmediate: typeof timers.clearImmediate = realOf(timers.clearImmediate, "clearImmediate");
export const nextTick: typeof process.nextTick = realOf(process.nextTick, "nextTick").bind(process);
/** Monotonic time in milliseconds, from an arbitrary origin. */
export const now: () => number = measured.now.bind(measured);
/** When this process started, as Unix time in milliseconds. */
export const startedAt: number = measured.timeOrigin;
/** Unix time in milliseconds. */
export const wallNow: () => number = realOf(Date, "Date").now;
