/** When the leader of one term writes its wall clock into the log (lease/timestamp.ts). */
import type { Checkpoint } from "../../lease/expiry.ts";
import type { Lessor } from "../../lease/lessor.ts";
import { asCheckpoint, TIMESTAMP_INTERVAL_MS } from "../../lease/timestamp.ts";
import type { Clock, Timer } from "../../platform/clock.ts";

/** How often the leader checks whether its wall clock was set. A crash before the check counts that step as downtime. */
const STEP_CHECK_MS = 5_000;

export class Timestamps {
  readonly #clock: Clock;
  readonly #lessor: Lessor;
  readonly #propose: () => Promise<void>;
  /** How far the wall clock was ahead of the monotonic one at the last timestamp that was applied. */
  #offset = 0;
  /** The monotonic time of the last renewal that was applied. Other timestamps cause no upload, so a backup may lack them. */
  #renewedAt = -Infinity;
  #due: Timer | undefined;
  #stepCheck: Timer | undefined;
  #isStopped = false;

  /** `propose` commits an entry that has a timestamp. */
  constructor(clock: Clock, lessor: Lessor, propose: () => Promise<void>) {
    this.#clock = clock;
    this.#lessor = lessor;
    this.#propose = propose;
  }

  /** Whether a stop would cost a renewal that arrived at this time nothing of its TTL. */
  covers(arrivedAt: number): boolean {
    return arrivedAt <= this.#renewedAt + TIMESTAMP_INTERVAL_MS;
  }

  /** Calls `commit`, whose entry has a renewal and a timestamp. That entry also covers the renewals right after it. */
  async forRenewal(commit: () => Promise<void>): Promise<void> {
    const at = this.#clock.now();
    await commit();
    this.#renewedAt = Math.max(this.#renewedAt, at);
  }

  /** Asks for a timestamp. All calls of one interval share it. */
  schedule(): void {
    if (this.#isStopped) return;
    this.#due ??= this.#clock.after(TIMESTAMP_INTERVAL_MS, () => {
      this.#due = undefined;
      if (this.#lessor.size > 0) this.#propose().catch(() => this.schedule());
    });
  }

  /** Calls `commit` with a new timestamp, which counts once that call has resolved. */
  async write(commit: (timestamp: Checkpoint) => Promise<void>): Promise<void> {
    const [at, wallNow] = [this.#clock.now(), this.#clock.wallNow()];
    await commit(asCheckpoint(wallNow, this.#lessor.counters.lastSerial));
    this.#offset = wallNow - at;
    this.#checkStepsLater();
  }

  stop(): void {
    this.#isStopped = true;
    this.#due?.cancel();
    this.#stepCheck?.cancel();
  }

  #checkStepsLater(): void {
    if (this.#isStopped || this.#lessor.size === 0) return;
    this.#stepCheck ??= this.#clock.after(STEP_CHECK_MS, () => {
      this.#stepCheck = undefined;
      const step = this.#clock.wallNow() - this.#clock.now() - this.#offset;
      if (Math.abs(step) > TIMESTAMP_INTERVAL_MS) this.schedule();
      else this.#checkStepsLater();
    });
  }
}
