/** The public types of jobs and workers. */
import type { RequestOptions } from "../../client/kv.ts";
import type { Op } from "../../client/txn.ts";
import type { Compare } from "../../protocol/requests.ts";

/** One attempt of a job, as the function of `Queue.work` gets it. */
export interface Job<T = unknown> {
  /** The same in each attempt. It is an idempotency key for other systems, unless you add it again with other data. */
  readonly id: string;
  /** The data, as the queue's schema has returned it. */
  readonly data: T;
  /** Undefined if the job was added without a group. */
  readonly group: string | undefined;
  /** The number of this attempt, from 1. A run that was interrupted does not count. */
  readonly attempt: number;
  /**
   * Aborts at the timeout, if the worker has lost its session, and five seconds after the worker was told to stop. If the
   * function has read this field, a return after the abort does not finish the job, because it may have returned early.
   */
  readonly signal: AbortSignal;
  /**
   * Finishes the job and applies `ops`, in one transaction. So these writes happen exactly once. It waits out an outage.
   *
   * Returns false and writes nothing if a condition does not hold. You may then call it again. If the function ends after
   * a `commit` that was false or has thrown, the attempt has failed.
   *
   * Throws `SESSION_LOST` if another worker may have the job, `DEADLINE_EXCEEDED` after the timeout, `INVALID_REQUEST` if the
   * job is finished, and the errors of a transaction. An `op.add` of this job's id must not be in a nested transaction.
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
  /**
   * After this many milliseconds, a run's signal aborts, its attempt has failed, and its place is free. `Infinity` ends no
   * run. The default of an hour ends only a run that has read its `signal`. Any other run just gives up its place.
   */
  readonly timeoutMs?: number | undefined;
  /** The jobs of a crashed worker run again after this many seconds. It does not limit how long a job takes. Default 10. */
  readonly ttl?: number | undefined;
  /** Stops the worker. It claims no more jobs, and aborts the signals of the running ones after five seconds. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * - "ready": due, and waiting for a worker.
 * - "delayed": waiting for its `delayMs`, or for its next attempt.
 * - "held": waiting for the earlier jobs of its group, or for the end of a run with its id.
 * - "running": claimed by a worker.
 * - "failed": waiting until somebody retries or removes it.
 */
export type JobState = "ready" | "delayed" | "held" | "running" | "failed";

/** A job as `Queue.get` or `Queue.jobs` has read it. */
export interface StoredJob {
  readonly id: string;
  readonly state: JobState;
  /** Undefined if the job was added without a group. */
  readonly group: string | undefined;
  /** The data as it was added. The schema has not checked it, because invalid data may be why the job has failed. */
  readonly data: unknown;
  /** The number of failed attempts. */
  readonly attempts: number;
  /** The messages of the last error and of its causes, cut to 200 characters, or to 2,000 in a failed job. */
  readonly error: string | undefined;
  /** When the job is or was due, in Unix milliseconds. Undefined for a held or a failed job. */
  readonly dueAt: number | undefined;
  /** When the job failed, in Unix milliseconds. */
  readonly failedAt: number | undefined;
  /** Pass this as `after` to `Queue.jobs`, to get the next page. */
  readonly cursor: string;
  /**
   * Makes a delayed job ready now. A failed job gets all its attempts, and goes to the end of its group. Returns false and
   * changes nothing if the job is held, running or gone, or if another job has the id of a failed one. Throws the errors of
   * a write.
   */
  readonly retry: (options?: RequestOptions) => Promise<boolean>;
  /**
   * Deletes the job, even if it waits in another state by now. Returns false if it is running or gone. Throws the errors of
   * a write.
   */
  readonly remove: (options?: RequestOptions) => Promise<boolean>;
}

/** A job that has used up its attempts, has refused a retry, or has lost its worker five times in a row. */
export interface FailedJob extends StoredJob {
  /** The messages of the last error and of its causes, cut to 2,000 characters. */
  readonly error: string;
  /** When the job failed, in Unix milliseconds. */
  readonly failedAt: number;
}

/** Options of `Queue.get`. */
export interface GetJobOptions {
  /**
   * If no job is found, reads all failed jobs. Only this finds a job that release 0.2 has failed, or whose id a later job
   * has had. Default false.
   */
  readonly scanFailed?: boolean | undefined;
}

/** Options of `Queue.jobs`. */
export interface JobsOptions {
  /** The state of the jobs. */
  readonly state: JobState;
  /** Only the jobs of this group. For other states than "held", the call still reads the keys of all jobs in that state. */
  readonly group?: string | undefined;
  /** The `cursor` of a job. The list begins after that job. */
  readonly after?: string | undefined;
}

/** Options of `Queue.clear`. Set one of them, or both. */
export interface ClearOptions {
  /** Default: all waiting jobs of the `group`, but not its failed jobs. */
  readonly state?: Exclude<JobState, "running"> | undefined;
  /** Default: the jobs of all groups, and those without a group. */
  readonly group?: string | undefined;
}
