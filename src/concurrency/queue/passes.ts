/** A task that every worker repeats, and that one worker could do alone. Conditions keep it safe if several do it at once. */
import { Cancellation } from "../../base/abort.ts";
import { StoreError } from "../../base/errors.ts";
import type { ClientCallContext } from "../call-context.ts";
import { type QueueHost, warnOfFullStore } from "./host.ts";

/** A worker reads everything again this often, because a watch can stall without an error. */
export const RESCAN_MS = 5_000;
/** Before a pass, a worker waits this long for each worker before it, and after a collision longer. */
const TURN_MS = 25;
const COLLISION_MS = 1_000;

export class Passes {
  /** True from a collision until the next pass. */
  hasCollided: boolean = false;
  readonly #host: QueueHost;
  readonly #context: ClientCallContext;
  #woken = new Cancellation();

  constructor(host: QueueHost, context: ClientCallContext) {
    this.#host = host;
    this.#context = context;
  }

  wake(): void {
    this.#woken.abort(() => undefined);
  }

  /** Call this if a condition has failed. Another worker is probably doing the same. */
  noteCollision(): void {
    this.hasCollided = true;
    this.wake();
  }

  /** Runs until the context ends. `index` returns the place of this worker among all workers. */
  async run(index: () => number, pass: () => Promise<void>): Promise<void> {
    const context = this.#context;
    while (context.ended === undefined) {
      const waitMs = index() * (this.hasCollided ? COLLISION_MS : TURN_MS);
      if (waitMs > 0) await context.pause(waitMs);
      this.#woken = new Cancellation();
      this.hasCollided = false;
      await this.attempt(pass);
      await context.pause(RESCAN_MS, this.#woken);
    }
  }

  /** Waits out an outage. After a compaction, and in a full store, it leaves the work to a later pass. */
  async attempt(work: () => Promise<void>): Promise<void> {
    try {
      await this.#context.retryWithoutSignal(work);
    } catch (error) {
      if (StoreError.is(error, "COMPACTED")) this.wake();
      else if (StoreError.is(error, "NO_SPACE")) warnOfFullStore(this.#host);
      else throw error;
    }
  }
}
