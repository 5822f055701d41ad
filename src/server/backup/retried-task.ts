/** Background work that runs when it is due, one run at a time, and is retried after a failure. It has no timer while nothing is due. */
import { type Clock, detach, type Timer } from "../../platform/clock.ts";

export interface RetriedTaskOptions {
  readonly clock: Clock;
  /** When the next run is due, by `clock.now()`. Infinity if there is nothing to do. */
  readonly dueAt: () => number;
  readonly run: () => Promise<void>;
  /** Returns the milliseconds to wait after this many failures in a row. */
  readonly backoffMs: (failures: number) => number;
  /** Called when a run has ended. It must call `update`, or no further run is scheduled. */
  readonly onEnd: (failure: { readonly error: unknown } | undefined) => void;
}

export class RetriedTask {
  /** How many runs in a row have failed. 0 while nothing is due. */
  failures = 0;
  readonly #options: RetriedTaskOptions;
  #isRunning = false;
  #next: { readonly at: number; readonly timer: Timer } | undefined;
  #retryAt = 0;

  constructor(options: RetriedTaskOptions) {
    this.#options = options;
  }

  /** Schedules the next run. Call this whenever `dueAt` may have changed. */
  update(): void {
    if (this.#isRunning) return;
    const { clock, dueAt } = this.#options;
    const at = Math.max(dueAt(), this.#retryAt);
    if (this.#next?.at === at) return;
    this.#next?.timer.cancel();
    this.#next = undefined;
    if (at === Infinity) this.failures = 0;
    else this.#next = { at, timer: clock.after(Math.max(0, at - clock.now()), () => detach(clock, this.#run())) };
  }

  /** Cancels the backoff after a failure. This takes effect at the next `update`. */
  hurry(): void {
    this.#retryAt = 0;
  }

  async #run(): Promise<void> {
    const { clock, dueAt, run, backoffMs, onEnd } = this.#options;
    this.#next = undefined;
    if (dueAt() === Infinity) return;
    this.#isRunning = true;
    const failure = await run().then(
      () => undefined,
      (error: unknown) => ({ error }),
    );
    this.#isRunning = false;
    this.failures = failure === undefined ? 0 : this.failures + 1;
    this.#retryAt = failure === undefined ? 0 : clock.now() + backoffMs(this.failures);
    onEnd(failure);
  }
}
