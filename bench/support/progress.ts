/** A benchmark's progress: one line per step on stderr, a bar on a terminal, and the remaining time. */
import { ProgressBar } from "../../src/cli/output/progress.ts";

export class Progress {
  readonly #total: number;
  readonly #begun = performance.now();
  readonly #bar = new ProgressBar(duration);
  #expected = 0;

  /** Seconds that all steps are expected to take. */
  constructor(totalSeconds: number) {
    this.#total = totalSeconds;
  }

  /** Completes a step. The remaining time is scaled by the error of the estimates so far. */
  done(expectedSeconds: number, what: string): void {
    this.#expected = Math.min(this.#total, this.#expected + expectedSeconds);
    const took = (performance.now() - this.#begun) / 1000;
    const left = (this.#total - this.#expected) * (took / Math.max(1, this.#expected));
    this.#clear();
    const share = Math.round((100 * this.#expected) / this.#total);
    process.stderr.write(`${`${share} %`.padStart(5)}  ${what}  (${duration(left)} left)\n`);
    this.#bar.show(this.#expected, this.#total);
  }

  /** Prints a message that is not a step. */
  say(what: string): void {
    this.#clear();
    process.stderr.write(`       ${what}\n`);
  }

  end(): void {
    this.#clear();
  }

  #clear(): void {
    if (process.stderr.isTTY) process.stderr.write("\r\x1b[K");
  }
}

export function duration(seconds: number): string {
  return seconds < 90 ? `${Math.ceil(seconds)} s` : `${Math.round(seconds / 60)} min`;
}
