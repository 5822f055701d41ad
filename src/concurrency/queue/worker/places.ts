/** The runs of a worker, and how many more it may start. `concurrency` is the number of its *places*. */
import { type IndexedJob, isRetry } from "../format.ts";

/** From this many places on, retries leave one for a fresh job. */
const RESERVE_FROM = 4;

/** How many more retries may start while fresh jobs wait, and how many otherwise. */
export interface RetryLimits {
  readonly share: number;
  readonly max: number;
}

export class Places {
  /** The ends of the runs, by the id of the job. They never reject. */
  readonly runs: Map<string, Promise<void>> = new Map();
  readonly #concurrency: number;
  /** The runs that have sent their finish. The claims for their places do not wait, so that both share a commit. */
  readonly #finishing = new Set<string>();
  /** The runs that have given up their places. */
  readonly #overdue = new Set<string>();
  /** The retries that still need their places. */
  readonly #retries = new Set<string>();
  #wasLastRetry = false;

  constructor(concurrency: number) {
    this.#concurrency = concurrency;
  }

  get free(): number {
    return this.#concurrency - this.runs.size + this.#overdue.size;
  }

  get finishing(): number {
    return this.#finishing.size;
  }

  /** Retries often hang as their first attempts did. Without these limits, a few dead endpoints would take all places. */
  get retryLimits(): RetryLimits {
    const [places, running] = [this.#concurrency, this.#retries.size];
    if (places === 1) return { share: this.#wasLastRetry ? 0 : 1, max: 1 };
    return { share: Math.floor(places / 2) - running, max: places - (places >= RESERVE_FROM ? 1 : 0) - running };
  }

  /** Call this before the run begins, and put its end into `runs`. */
  noteStart(job: IndexedJob): void {
    this.#wasLastRetry = isRetry(job);
    if (this.#wasLastRetry) this.#retries.add(job.id);
  }

  noteFinishing(id: string): void {
    if (!this.#overdue.has(id)) this.#finishing.add(id);
    this.#retries.delete(id);
  }

  /** Call this if a place was not free soon after its finish. */
  forgetFinishing(): void {
    this.#finishing.clear();
  }

  noteOverdue(id: string): void {
    this.#overdue.add(id);
    this.#finishing.delete(id);
    this.#retries.delete(id);
  }

  noteEnd(id: string): void {
    for (const ids of [this.runs, this.#finishing, this.#overdue, this.#retries]) ids.delete(id);
  }
}
