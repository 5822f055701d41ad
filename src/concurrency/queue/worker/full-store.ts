/**
 * A full store rejects claims and leases, so a backlog that has filled it could never drain. Registered workers then run jobs
 * without a claim, and finish them with deletes alone. Nothing records such a run, so these rules limit the repeats.
 */
import type { WaitingJob } from "./backlog.ts";
import type { RunOutcome } from "./job-run.ts";
import { rankOf } from "./ranks.ts";
import { isSuspect } from "./suspects.ts";

/** The ids take memory. If so many jobs fail, the next ones would probably fail too. */
const UNFINISHED_MAX = 1_024;

export class UnclaimedRuns {
  /** Each job gets one try, because its attempts cannot be counted. */
  readonly #unfinished = new Set<string>();
  /** True if the jobs need space to commit. Each run would then only repeat an effect in another system. */
  #needSpace = false;

  get areAllowed(): boolean {
    return !this.#needSpace && this.#unfinished.size < UNFINISHED_MAX;
  }

  /**
   * `index` is the worker's place among the `count` registered workers. A loss cannot be counted either, so a job that
   * kills its process would do so for ever. And the job of a group could not hand over.
   */
  allows(job: WaitingJob, index: number, count: number): boolean {
    const mayRun = !this.#unfinished.has(job.id) && !isSuspect(job) && job.group === undefined;
    return mayRun && rankOf(job, index, count) === 0;
  }

  noteRun(id: string, outcome: RunOutcome, wasClaimed: boolean): void {
    if (outcome === "no space") this.#needSpace = true;
    if (outcome !== "finished" && !wasClaimed) this.#unfinished.add(id);
  }

  /** Call this when a claim has succeeded. */
  reset(): void {
    this.#unfinished.clear();
    this.#needSpace = false;
  }
}
