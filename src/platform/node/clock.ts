import { MAX_TIMER_MS } from "../../base/timer-limit.ts";
import { type Clock, fixedRateTimer, type Timer } from "../clock.ts";
import { clearImmediate, clearTimeout, now, setImmediate, setTimeout, wallNow } from "./real-time.ts";

/** If a callback is later than this, sockets are read first. */
const LATE_MS = 5;
/** A timer of this length gets one more millisecond. If it fired early, the process would have to wake up twice. */
const LONG_MS = 50;

/** A class, because each lock sets four timers, and closures would take several times the memory. */
export class NodeTimer implements Timer {
  readonly due: number;
  readonly #clock: Pick<Clock, "now">;
  /** The timer is in this array while it waits. A `Set` would double what a lock costs the garbage collector. */
  readonly #pending: NodeTimer[] | undefined;
  /** Its index there, or -1. */
  #index = -1;
  readonly #callback: () => void;
  #timeout: NodeJS.Timeout;
  #afterIo: NodeJS.Immediate | undefined;
  #isUnref = false;

  constructor(clock: Pick<Clock, "now">, ms: number, callback: () => void, pending?: NodeTimer[]) {
    this.due = clock.now() + ms;
    this.#clock = clock;
    this.#pending = pending;
    this.#callback = callback;
    this.#timeout = this.#arm(ms);
  }

  cancel(): void {
    this.#leavePending();
    clearTimeout(this.#timeout);
    clearImmediate(this.#afterIo);
  }

  unref(): void {
    this.#isUnref = true;
    this.#timeout.unref();
  }

  /** For a timer that waits, after its clock has jumped ahead to `time`. */
  rearm(time: number): void {
    clearTimeout(this.#timeout);
    this.#timeout = this.#arm(Math.max(1, this.due - time));
  }

  #leavePending(): void {
    if (this.#pending === undefined || this.#index < 0) return;
    const last = this.#pending.pop()!;
    if (last !== this) {
      this.#pending[this.#index] = last;
      last.#index = this.#index;
    }
    this.#index = -1;
  }

  #arm(ms: number): NodeJS.Timeout {
    if (this.#pending !== undefined && this.#index < 0) this.#index = this.#pending.push(this) - 1;
    const timeout = setTimeout(() => this.#fire(), Math.min(Math.ceil(ms) + (ms >= LONG_MS ? 1 : 0), MAX_TIMER_MS));
    return this.#isUnref ? timeout.unref() : timeout;
  }

  #fire(): void {
    this.#leavePending();
    // Node's timers may fire up to a millisecond early.
    const left = this.due - this.#clock.now();
    const callback = this.#callback;
    if (left > 0) this.#timeout = this.#arm(left);
    else if (left > -LATE_MS) callback();
    // Node.js runs timers before it reads sockets, and the response that the callback waits for may already have
    // arrived.
    else this.#afterIo = setImmediate(callback);
  }
}

export class NodeClock implements Clock {
  now(): number {
    return now();
  }

  wallNow(): number {
    return wallNow();
  }

  after(ms: number, callback: () => void): Timer {
    if (ms <= 0) {
      // Node.js would wait a millisecond.
      const soon = setImmediate(callback);
      return { cancel: () => clearImmediate(soon) };
    }
    return new NodeTimer(this, ms, callback);
  }

  every(ms: number, callback: () => void): Timer {
    return fixedRateTimer(this, Math.max(1, ms), callback);
  }

  defer(callback: () => void): void {
    setImmediate(callback);
  }
}
