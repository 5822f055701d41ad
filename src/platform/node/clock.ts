import { type Clock, fixedRateTimer, type Timer } from "../clock.ts";
import { clearImmediate, clearTimeout, now, setImmediate, setTimeout, wallNow } from "./real-time.ts";

/** Node.js fires timers with a longer delay at once, so such a delay is split. */
export const MAX_TIMER_MS: number = 2 ** 31 - 1;
/** If a callback is later than this, sockets are read first. */
const LATE_MS = 5;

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
    const due = this.now() + ms;
    let handle: NodeJS.Timeout;
    let afterIo: NodeJS.Immediate | undefined;
    const arm = (left: number): void => {
      handle = setTimeout(fire, Math.min(Math.max(0, Math.ceil(left)), MAX_TIMER_MS));
    };
    const fire = (): void => {
      // Node's timers may fire up to a millisecond early.
      const left = due - this.now();
      if (left > 0) arm(left);
      else if (left > -LATE_MS) callback();
      // Node.js runs timers before it reads sockets, and the response that the callback waits for may already have
      // arrived.
      else afterIo = setImmediate(callback);
    };
    arm(ms);
    return {
      cancel: () => {
        clearTimeout(handle);
        clearImmediate(afterIo);
      },
    };
  }

  every(ms: number, callback: () => void): Timer {
    return fixedRateTimer(this, Math.max(1, ms), callback);
  }

  defer(callback: () => void): void {
    setImmediate(callback);
  }
}
