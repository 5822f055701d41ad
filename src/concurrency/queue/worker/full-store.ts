/**
 * A full store rejects claims and leases, so a backlog that has filled it could never drain. Registered workers then run jobs
 * without a claim, and finish them with deletes alone. Nothing records such a run, so these rules limit the repeats.
 */
import type { WaitingJob } from "./backlog.ts";
import { isSuspect } from "./suspects.ts";

/** The ids take memory. If this many jobs fail, the next ones would probably fail too. */
const UNFINISHED_MAX = 1_024;

export class UnclaimedRuns {
  /** Each job gets one try, because its attempts cannot be counted. */
  readonly #unfinished = new Set<string>();

  get areAllowed(): boolean {
    return this.#unfinished.size < UNFINISHED_MAX;
  }

  /**
   * `rank` is the worker's rank for the job. A loss cannot be counted either, so a job that
   * kills its process would do so for ever. And the job of a group could not hand over.
   */
  allows(job: WaitingJob, rank: number): boolean {
    const mayRun = !this.#unfinished.has(job.id) && !isSuspect(job) && job.group === undefined;
    return mayRun && rank === 0;
  }

  /** The job waits until the store has space. */
  skip(id: string): void {
    this.#unfinished.add(id);
  }

  /** Call this when a claim has succeeded. */
  reset(): void {
    this.#unfinished.clear();
  }
}
