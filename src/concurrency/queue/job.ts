/** The public types of a worker. */
import type { Op } from "../../client/txn.ts";
import type { Compare } from "../../protocol/requests.ts";

/** One attempt of a job, as the function of `Queue.work` gets it. */
export interface Job<T = unknown> {
  /** The same in each attempt. Pass it to other systems as an idempotency key. */
  readonly id: string;
  /** The data, as the queue's schema has returned it. */
  readonly data: T;
  /** The number of this attempt, from 1. A run that was interrupted does not count. */
  readonly attempt: number;
  /**
   * Aborts if the worker has lost its session, and five seconds after the worker was told to stop. After that, only `commit`
   * finishes the job. Otherwise the job runs again.
   */
  readonly signal: AbortSignal;
  /**
   * Finishes the job and applies `ops`, in one transaction. So these writes happen exactly once. It waits out an outage.
   *
   * Returns false and writes nothing if a condition does not hold. You may then call it again. If the function ends after
   * a `commit` that was false or has thrown, the attempt has failed.
   *
   * Throws `SESSION_LOST` if another worker may have the job, `INVALID_REQUEST` if the job is finished, and the errors of a
   * transaction. Adding a job with this job's id is a `DUPLICATE_KEY`.
   */
  readonly commit: (ops?: readonly Op[], conditions?: readonly (Compare | readonly Compare[])[]) => Promise<boolean>;
}

/** Options of `Queue.work`. */
export interface WorkOptions {
  /** How many jobs this call runs at a time. Default 1. */
  readonly concurrency?: number | undefined;
  /** After this many failed attempts, a job moves to the failed jobs. Default 20, which takes about six hours. */
  readonly attempts?: number | undefined;
  /**
   * The wait after the first failed attempt, in milliseconds. It doubles with each attempt, up to an hour. Jitter shortens
   * it by up to a half. Default 1,000.
   */
  readonly backoffMs?: number | undefined;
  /** The jobs of a crashed worker run again after this many seconds. It does not limit how long a job takes. Default 10. */
  readonly ttl?: number | undefined;
  /** Stops the worker. It claims no more jobs, and aborts the signals of the running ones after five seconds. */
  readonly signal?: AbortSignal | undefined;
}
