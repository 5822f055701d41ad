/** The load profiles of `check perf` and its pass criteria, as in etcdctl (etcd-semantics 14.6). */

export interface Load {
  /** Writes per second. */
  readonly rate: number;
  readonly clients: number;
}

const SMALL: Load = { rate: 150, clients: 50 };
const MEDIUM: Load = { rate: 1_000, clients: 200 };
const LARGE: Load = { rate: 8_000, clients: 500 };
const XLARGE: Load = { rate: 15_000, clients: 1_000 };

export const LOADS: Readonly<Record<string, Load>> = {
  s: SMALL,
  small: SMALL,
  m: MEDIUM,
  medium: MEDIUM,
  l: LARGE,
  large: LARGE,
  xl: XLARGE,
  xLarge: XLARGE,
};

/**
 * A token bucket that limits clients to the load's rate. Tokens accumulate while the cluster stalls, so that the
 * clients can catch up afterwards. As in etcdctl, the burst size is the number of clients.
 */
export class RateLimiter {
  readonly #perMs: number;
  readonly #burst: number;
  readonly #now: () => number;
  readonly #isRunning: (now: number) => boolean;
  readonly #waiting: ((isRunning: boolean) => void)[] = [];
  #tokens = 1;
  #at: number;

  constructor({ rate, clients }: Load, now: () => number, isRunning: (now: number) => boolean) {
    this.#perMs = rate / 1000;
    this.#burst = clients;
    this.#now = now;
    this.#isRunning = isRunning;
    this.#at = now();
  }

  /** Resolves with true when the client may write, and with false when the test is over. */
  acquire(): Promise<boolean> {
    return new Promise((resolve) => {
      this.#waiting.push(resolve);
      this.release();
    });
  }

  /** Refills the bucket and wakes one waiting client per token. Call this often. */
  release(): void {
    const now = this.#now();
    this.#tokens = Math.min(this.#burst, this.#tokens + (now - this.#at) * this.#perMs);
    this.#at = now;
    if (!this.#isRunning(now)) {
      this.stop();
      return;
    }
    while (this.#tokens >= 1 && this.#waiting.length > 0) {
      this.#tokens -= 1;
      this.#waiting.shift()!(true);
    }
  }

  stop(): void {
    for (const resolve of this.#waiting.splice(0)) resolve(false);
  }
}

export class Latencies {
  count = 0;
  slowest = 0;
  #sum = 0;
  #squares = 0;

  add(seconds: number): void {
    this.count += 1;
    this.slowest = Math.max(this.slowest, seconds);
    this.#sum += seconds;
    this.#squares += seconds * seconds;
  }

  get deviation(): number {
    if (this.count === 0) return 0;
    const mean = this.#sum / this.count;
    return Math.sqrt(Math.max(0, this.#squares / this.count - mean * mean));
  }
}

export interface LoadResults {
  readonly latencies: Latencies;
  /** The count of each error message. */
  readonly errors: ReadonlyMap<string, number>;
  readonly seconds: number;
}

const MAX_LATENCY_SECONDS = 0.5;
const MAX_STDDEV_SECONDS = 0.1;
/** The cluster must reach this fraction of the load's rate. */
const MIN_THROUGHPUT_RATIO = 0.9;

/** The lines to print, and whether the cluster passes. */
export function verdict(
  { latencies, errors, seconds }: LoadResults,
  rate: number,
): { lines: string[]; passed: boolean } {
  const lines: string[] = [];
  let passed = true;
  const judge = (good: boolean, pass: string, failure: string): void => {
    lines.push(good ? pass : failure);
    passed &&= good;
  };
  if (errors.size > 0) {
    passed = false;
    lines.push("FAIL: too many errors");
    for (const [text, count] of errors) lines.push(`FAIL: ERROR(${text}) -> ${count}`);
  }
  const throughput = seconds > 0 ? latencies.count / seconds : 0;
  const shown = `${Math.floor(throughput) + 1} writes/s`;
  judge(throughput / rate > MIN_THROUGHPUT_RATIO, `PASS: Throughput is ${shown}`, `FAIL: Throughput too low: ${shown}`);
  const slowest = `${latencies.slowest.toFixed(6)}s`;
  judge(
    latencies.slowest <= MAX_LATENCY_SECONDS,
    `PASS: Slowest request took ${slowest}`,
    `Slowest request took too long: ${slowest}`,
  );
  const deviation = `${latencies.deviation.toFixed(6)}s`;
  judge(latencies.deviation <= MAX_STDDEV_SECONDS, `PASS: Stddev is ${deviation}`, `Stddev too high: ${deviation}`);
  lines.push(passed ? "PASS" : "FAIL");
  return { lines, passed };
}
