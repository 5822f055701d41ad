/**
 * The scheduler for long reads: runs them in slices. Limits their total time per event loop iteration, and their total
 * memory.
 */
import type { Abortable } from "../../base/abort.ts";
import { StoreError } from "../../base/errors.ts";
import type { Clock } from "../../platform/clock.ts";
import type { MemoryBudget } from "../../transport/memory-budget.ts";

/** How many keys a read visits before it yields to other requests: about a millisecond's work. */
export const READ_STEPS_PER_SLICE = 1_000;
/** The steps of all reads together in one event loop iteration. */
const ALL_STEPS_PER_ITERATION = 8_000;

export interface Steps<R> {
  step(budget: number): R | undefined;
  /** The steps that the last slice took. Default: all that it was given. */
  readonly usedSteps?: number;
  /** The memory of the partial result. Default 0. */
  readonly heldBytes?: number;
  close(): void;
}

/** The fields of a call that abort a long read. */
export interface ReadCall {
  readonly callerDeadline: number;
  readonly signal?: Abortable | undefined;
}

export class ReadScheduler {
  readonly #clock: Clock;
  readonly #budget: MemoryBudget;
  /** Reads that hold memory, oldest first. */
  readonly #holding = new Set<object>();
  /** Reads that wait for their next slice. Each one wakes the next after its slice. */
  readonly #waiting = new Set<() => void>();
  /**
   * Steps since the last pause. Counting across iterations needs no timer, and costs only an occasional short pause.
   */
  #steps = 0;
  #isPaused = false;

  constructor(clock: Clock, budget: MemoryBudget) {
    this.#clock = clock;
    this.#budget = budget;
  }

  /** `prepare` returns the number of steps for the next slice. Throws `CANCELLED`, `TIMEOUT` or `TOO_MANY_REQUESTS`. */
  async run<R>(steps: Steps<R>, call: ReadCall, prepare?: () => Promise<number>): Promise<R> {
    let heldBytes = 0;
    try {
      for (;;) {
        const given = prepare === undefined ? READ_STEPS_PER_SLICE : await prepare();
        const mustWait = this.#isPaused || this.#waiting.size > 0;
        if (mustWait) await new Promise<void>((resolve) => this.#waiting.add(resolve));
        try {
          if (mustWait) this.#check(call);
          const result = steps.step(given);
          this.#steps += steps.usedSteps ?? given;
          if (result !== undefined) return result;
        } finally {
          this.#next();
        }
        this.#budget.holdRead((steps.heldBytes ?? 0) - heldBytes);
        heldBytes = steps.heldBytes ?? 0;
        if (heldBytes > 0) this.#admit(steps);
        this.#check(call);
        await new Promise<void>((resolve) => this.#clock.defer(resolve));
      }
    } finally {
      this.#budget.holdRead(-heldBytes);
      this.#holding.delete(steps);
      steps.close();
    }
  }

  #check({ signal, callerDeadline }: ReadCall): void {
    if (signal?.aborted === true) throw new StoreError("CANCELLED", { cause: signal.reason });
    if (this.#clock.now() >= callerDeadline) throw new StoreError("TIMEOUT");
  }

  /**
   * The oldest read always continues. Otherwise many large reads could get each other rejected, and none would finish.
   */
  #admit(read: object): void {
    this.#holding.add(read);
    if (this.#budget.hasCapacityForReads || this.#holding.values().next().value === read) return;
    throw new StoreError("TOO_MANY_REQUESTS");
  }

  #next(): void {
    if (this.#isPaused) return;
    if (this.#steps >= ALL_STEPS_PER_ITERATION) {
      this.#isPaused = true;
      this.#clock.defer(() => {
        this.#isPaused = false;
        this.#steps = 0;
        this.#next();
      });
      return;
    }
    for (const wake of this.#waiting) {
      this.#waiting.delete(wake);
      wake();
      return;
    }
  }
}
