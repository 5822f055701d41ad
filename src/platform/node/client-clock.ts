/**
 * The clock of clients. Node.js's monotonic clock and its timers pause while the machine is suspended, but leases
 * keep expiring. So this clock counts that time too (docs/internals/design/locks.md#suspends).
 */
import { uptime } from "node:os";
import type { Timer } from "../clock.ts";
import { NodeClock, NodeTimer } from "./clock.ts";
import { now, requireRealTimers, setTimeout, wallNow } from "./real-time.ts";

/** Once the wall clock has gained this much on the monotonic one, the machine may have been suspended. */
const GAP_MS = 1_000;
/**
 * The wall clock is read at most this often, or it would cost a get 5 % of its time. No suspend is missed: the monotonic clock
 * runs for much longer while the system stops and resumes its processes.
 */
const COMPARE_MS = 0.02;
/** After a resume, a timer that is due fires within this time. */
const CHECK_MS = 1_000;

/** The clocks of a machine, in milliseconds. */
export interface SystemClocks {
  readonly monotonic: () => number;
  readonly wall: () => number;
  /** Counts a suspend, but no step of the wall clock. It is too slow for each call, and may throw. */
  readonly uptime: () => number;
}

export class ClientClock extends NodeClock {
  readonly #system: SystemClocks;
  /** Those that are longer than `CHECK_MS`. */
  readonly #timers: NodeTimer[] = [];
  #isChecking = false;
  #suspendedMs = 0;
  #comparedAt = -Infinity;
  /** The least that the wall clock has been ahead of the monotonic one, since the uptime was last read. */
  #wallAhead: number;
  /** How far the uptime was ahead of the monotonic clock then. Undefined if it could not be read. */
  #uptimeAhead: number | undefined;

  constructor(system: SystemClocks) {
    super();
    this.#system = system;
    this.#wallAhead = system.wall() - system.monotonic();
    this.#uptimeAhead = this.#readUptimeAhead()?.most;
  }

  override now(): number {
    const monotonic = this.#system.monotonic();
    if (Math.abs(monotonic - this.#comparedAt) >= COMPARE_MS) this.#compare();
    return monotonic + this.#suspendedMs;
  }

  suspendedMs(): number {
    this.#compare();
    return this.#suspendedMs;
  }

  override after(ms: number, callback: () => void): Timer {
    if (ms <= CHECK_MS) return super.after(ms, callback);
    this.#keepChecking();
    return new NodeTimer(this, ms, callback, this.#timers);
  }

  #compare(): void {
    // In this order, a pause between the two reads does not look like a suspend.
    const wall = this.#system.wall();
    const monotonic = (this.#comparedAt = this.#system.monotonic());
    const wallGap = wall - monotonic - this.#wallAhead;
    if (wallGap < 0 || wallGap > GAP_MS) this.#wallAhead += wallGap;
    if (wallGap > GAP_MS) this.#countSuspend(wallGap, monotonic);
  }

  /** A step of the wall clock must cost no lock. So only as much of its gap counts as the uptime confirms. */
  #countSuspend(wallGap: number, monotonic: number): void {
    const [before, ahead] = [this.#uptimeAhead, this.#readUptimeAhead()];
    this.#uptimeAhead = ahead?.most;
    if (before === undefined || ahead === undefined || ahead.least <= before) return;
    this.#suspendedMs += Math.min(wallGap, ahead.least - before);
    for (const timer of [...this.#timers].sort((a, b) => a.due - b.due)) timer.rearm(monotonic + this.#suspendedMs);
  }

  /** Two bounds, because the process may be paused between the reads. */
  #readUptimeAhead(): { readonly least: number; readonly most: number } | undefined {
    const { monotonic, uptime } = this.#system;
    try {
      const [before, up, after] = [monotonic(), uptime(), monotonic()];
      return { least: up - after, most: up - before };
    } catch {
      return undefined;
    }
  }

  /** Nothing tells a process that it has resumed. So one timer reads the clock for all others. */
  #keepChecking(): void {
    if (this.#isChecking) return;
    this.#isChecking = true;
    const check = (): void => {
      this.#isChecking = false;
      this.now();
      if (this.#timers.length > 0) this.#keepChecking();
    };
    setTimeout(check, CHECK_MS).unref();
  }
}

export function clientClock(): ClientClock {
  requireRealTimers();
  return new ClientClock({ monotonic: now, wall: wallNow, uptime: () => uptime() * 1_000 });
}
