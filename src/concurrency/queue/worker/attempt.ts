/** The argument of a job's function. */
import type { IndexedJob } from "../format.ts";
import type { Job, Priority } from "../job.ts";

/** A read of `signal` changes what a return means. So it is a getter of the class, which a logger does not enumerate. */
export class Attempt<T> implements Job<T> {
  readonly id: string;
  readonly data: T;
  readonly group: string | undefined;
  readonly priority: Priority;
  readonly attempt: number;
  readonly retryingMs: number;
  readonly commit: Job["commit"];
  readonly #readSignal: () => AbortSignal;

  constructor(job: IndexedJob, data: T, wallNow: number, commit: Job["commit"], readSignal: () => AbortSignal) {
    this.id = job.id;
    this.data = data;
    this.group = job.group;
    this.priority = job.priority;
    this.attempt = job.attempts + 1;
    this.retryingMs = Math.max(0, wallNow - (job.retryingSince ?? wallNow));
    this.commit = commit;
    this.#readSignal = readSignal;
  }

  get signal(): AbortSignal {
    return this.#readSignal();
  }
}
