/** The clock of browsers, Deno, Bun and edge runtimes. */

import { MAX_TIMER_MS } from "../../base/timer-limit.ts";
import { type Clock, fixedRateTimer, type Timer } from "../clock.ts";

/**
 * Angular (zone.js) patches the global timers, and keeps the native ones under other names. It defers some work until
 * no timer is pending, and a client always has one. So the client uses the native timers.
 */
function unpatched<T>(name: string, found: T): T {
  return Reflect.get(globalThis, `__zone_symbol__${name}`) ?? found;
}
const setTimeout = unpatched("setTimeout", globalThis.setTimeout);
const clearTimeout = unpatched("clearTimeout", globalThis.clearTimeout);

/**
 * If the wall clock jumps ahead by more than this, the computer has probably slept: clock corrections are usually
 * smaller.
 */
const PAUSE_MS = 1_000;

export class WebClock implements Clock {
  readonly #defer = deferrer();
  /** How far the wall clock was ahead of `performance.now()` at the last call of `now`. */
  #ahead = Date.now() - performance.now();
  #pausedMs = 0;

  /**
   * In most browsers `performance.now()` pauses while the computer sleeps, but leases keep expiring. So forward jumps
   * of the wall clock count too.
   */
  now(): number {
    const now = performance.now();
    const ahead = Date.now() - now;
    if (ahead - this.#ahead > PAUSE_MS) this.#pausedMs += ahead - this.#ahead;
    this.#ahead = ahead;
    return now + this.#pausedMs;
  }

  wallNow(): number {
    return Date.now();
  }

  after(ms: number, callback: () => void): Timer {
    const due = this.now() + ms;
    let isCancelled = false;
    let handle: ReturnType<typeof setTimeout>;
    const arm = (): void => {
      const left = due - this.now();
      if (left > 0) handle = setTimeout(arm, Math.min(Math.ceil(left), MAX_TIMER_MS));
      else this.defer(() => !isCancelled && callback());
    };
    arm();
    return {
      cancel: () => {
        isCancelled = true;
        clearTimeout(handle);
      },
    };
  }

  every(ms: number, callback: () => void): Timer {
    return fixedRateTimer(this, Math.max(1, ms), callback);
  }

  defer(callback: () => void): void {
    this.#defer(callback);
  }
}

/**
 * Browsers have no `setImmediate`, and may clamp timers of 0 ms to 4 ms. A message is delivered at once, also in hidden
 * tabs.
 */
function deferrer(): (callback: () => void) => void {
  if (typeof setImmediate === "function") return (callback) => void setImmediate(callback);
  if (typeof MessageChannel !== "function") return (callback) => void setTimeout(callback, 0);
  const { port1, port2 } = new MessageChannel();
  const waiting: (() => void)[] = [];
  port1.addEventListener("message", () => waiting.shift()?.());
  port1.start();
  return (callback) => {
    waiting.push(callback);
    port2.postMessage(0);
  };
}
