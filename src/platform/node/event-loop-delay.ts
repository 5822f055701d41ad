/**
 * Measures the delay of the event loop, without keeping an idle process awake
 * (docs/internals/design/replication.md#idle-members). A busy or stalling loop is sampled by how late a short timer
 * fires, as `monitorEventLoopDelay` does. A quiet loop has only a long timer, which shows pauses of the process. Its
 * stalls show in the length of each iteration that runs anyway.
 */
import { performance } from "node:perf_hooks";
import { clearImmediate, clearTimeout, now, setImmediate, setTimeout } from "./real-time.ts";

const SAMPLE_MS = 20;
const QUIET_SAMPLE_MS = 1_000;
/** The loop is quiet if it has slept for this fraction of the last second, and has not stalled lately. */
const QUIET_IDLE_FRACTION = 0.9;
/** The limit of the health check `EventLoopLag`. */
const STALL_MS = 100;
/** The short timer runs for this long after a stall, so that it sees how often stalls come. */
const AFTER_STALL_MS = 10_000;
/** Five minutes of samples. */
const SAMPLES_MAX = 15_000;

/** For how many milliseconds the loop has slept so far. Not every runtime knows that: its loop is then never quiet. */
const idleMs = (): number => performance.nodeTiming?.idleTime ?? 0;

/** Delays in milliseconds. All are 0 without a sample. */
export interface Delays {
  readonly mean: number;
  readonly max: number;
  /** With 99, the result is the p99. */
  percentile(percent: number): number;
}

export class EventLoopDelay {
  /** The samples that each reader has not taken yet. */
  readonly #unread: number[][] = [];
  #timer: NodeJS.Timeout;
  /** Runs in the next iteration, but does not cause one. Set while the loop is quiet. */
  #afterIteration: NodeJS.Immediate | undefined;
  /** For how long the loop had been awake in total, when this iteration began. */
  #activeMs = 0;
  /** The longest iteration since the last sample. */
  #longestMs = 0;
  #stalledAt = -Infinity;
  #period = { since: now(), idleMs: idleMs() };

  constructor() {
    this.#timer = this.#startTimer(SAMPLE_MS);
  }

  /** Returns a function, each call of which returns the delays since its last call. */
  reader(): () => Delays {
    const unread: number[] = [];
    this.#unread.push(unread);
    return () => {
      const sorted = Float64Array.from(unread.splice(0)).sort();
      return {
        mean: sorted.reduce((sum, ms) => sum + ms, 0) / Math.max(1, sorted.length),
        max: sorted.at(-1) ?? 0,
        percentile: (percent) => sorted[Math.ceil((percent * sorted.length) / 100) - 1] ?? 0,
      };
    };
  }

  close(): void {
    clearTimeout(this.#timer);
    clearImmediate(this.#afterIteration);
  }

  #startTimer(ms: number): NodeJS.Timeout {
    const due = now() + ms;
    return setTimeout(() => {
      this.#record(Math.max(0, now() - due, this.#longestMs, this.#takeIterationMs()));
      this.#continue(this.#isQuiet());
    }, ms).unref();
  }

  #isQuiet(): boolean {
    const before = this.#period;
    const at = now();
    if (this.#afterIteration === undefined && at - before.since < QUIET_SAMPLE_MS) return false;
    this.#period = { since: at, idleMs: idleMs() };
    const hasSlept = this.#period.idleMs - before.idleMs >= QUIET_IDLE_FRACTION * (at - before.since);
    return hasSlept && at - this.#stalledAt >= AFTER_STALL_MS;
  }

  #continue(isQuiet: boolean): void {
    this.close();
    this.#timer = this.#startTimer(isQuiet ? QUIET_SAMPLE_MS : SAMPLE_MS);
    this.#afterIteration = undefined;
    this.#activeMs = now() - idleMs();
    if (isQuiet) this.#measureIteration();
  }

  /** For how long the loop has been awake since the last call. 0 unless it is quiet. */
  #takeIterationMs(): number {
    if (this.#afterIteration === undefined) return 0;
    const before = this.#activeMs;
    this.#activeMs = now() - idleMs();
    return this.#activeMs - before;
  }

  #measureIteration(): void {
    this.#afterIteration = setImmediate(() => {
      this.#longestMs = Math.max(this.#longestMs, this.#takeIterationMs());
      if (this.#longestMs < STALL_MS) return this.#measureIteration();
      this.#record(this.#longestMs);
      this.#continue(false);
    }).unref();
  }

  #record(ms: number): void {
    this.#longestMs = 0;
    if (ms >= STALL_MS) this.#stalledAt = now();
    for (const unread of this.#unread) if (unread.push(ms) > SAMPLES_MAX) unread.splice(0, SAMPLES_MAX / 10);
  }
}
