/** The public types of jobs and workers. */
import type { RequestOptions } from "../../client/kv.ts";
import type { Op } from "../../client/txn.ts";
import type { Compare } from "../../protocol/requests.ts";

/** A worker starts a job only if no job of a higher priority is due. It never interrupts a run. */
export type Priority = "high" | "normal" | "low";

/** Options of a new job. */
export interface AddOptions {
  /**
   * The id of the job, of at most 256 bytes. The last add of an id wins: it replaces the data, the due time, the priority and
   * the attempts of a waiting job. If the job is running, it runs once more afterwards. A job of a group cannot have one.
   * Default: a random id.
   */
  readonly id?: string | undefined;
  /** The job is due after this many milliseconds, by the wall clock. With 0 or less, it is ready at once. Default 0. */
  readonly delayMs?: number | undefined;
  /** A waiting job with this `id` gets the new data and priority, but keeps its due time and its attempts. Default false. */
  readonly keepDueTime?: boolean | undefined;
  /**
   * A name of at most 256 bytes. The jobs of a group run one at a time, in the order in which their adds have committed.
   * Such a job cannot have an `id` or a `delayMs`.
   */
  readonly group?: string | undefined;
  /** In a group, it counts only once the job is the first one. Default "normal". */
  readonly priority?: Priority | undefined;
}

/** The result of `Queue.add`. */
export interface AddResult {
  /** The given id, or the generated one. */
  readonly id: string;
  /** False if a job with this id was waiting or running. */
  readonly added: boolean;
}

/** The result of `Queue.counts`. */
export interface QueueCounts {
  /** Jobs that are due, and wait for a worker. */
  readonly ready: number;
  /** Jobs that wait for their `delayMs`, or for their next attempt. */
  readonly delayed: number;
  /** Jobs that wait for the earlier jobs of their group, or for the end of a run with their id. */
  readonly held: number;
  /** Jobs that a worker has claimed. */
  readonly running: number;
  /** Jobs that wait until somebody retries or removes them. */
  readonly failed: number;
  /** Calls of `work` that have a session. */
  readonly workers: number;
}

/** One attempt of a job, as the function of `Queue.work` gets it. */
export interface Job<T = unknown> {
  /** The same in each attempt. It is an idempotency key for other systems, unless you add it again with other data. */
  readonly id: string;
  /** The data, as the queue's schema has returned it. */
  readonly data: T;
  /** Undefined if the job was added without a group. */
  readonly group: string | undefined;
  /** The priority of its last add. */
  readonly priority: Priority;
  /** The number of this attempt, from 1. A run that was interrupted does not count. */
  readonly attempt: number;
  /**
   * The milliseconds since a run of this id first failed or was postponed, or 0. Unlike `attempt`, it also grows with each
   * `retryAfterMs`, and no repeated add resets it. So a function can give up by it.
   */
  readonly retryingMs: number;
  /**
   * Aborts at the timeout, if the worker has lost its session, and five seconds (the *grace*) after the worker began to stop. If the
   * function has read this field, a return after the abort does not finish the job, because it may have returned early.
   * It is not enumerable, so a logger does not read it, and `{ ...job }` lacks it.
   */
  readonly signal: AbortSignal;
  /**
   * Finishes the job and applies `ops`, in one transaction. So these writes happen exactly once. It waits out an outage
   * and a full store.
   *
   * Returns false and writes nothing if a condition does not hold. You may then call it again. If the function ends after
   * a `commit` that was false or has thrown, the attempt has failed.
   *
   * Throws `SESSION_LOST` if another worker may have the job, `DEADLINE_EXCEEDED` after the timeout, `INVALID_REQUEST` if the
   * job is finished, and the errors of a transaction. An `op.add` of this job's id must not be in a nested transaction.
   */
  readonly commit: (ops?: readonly Op[], conditions?: readonly (Compare | readonly Compare[])[]) => Promise<boolean>;
}

/** A job that is about to fail for good. */
export type FailingJob = Pick<FailedJob, "id" | "group" | "priority" | "data" | "attempts" | "error">;

/** The option `onFailed` of `Queue.work`. It returns the operations that commit with the failure, or nothing. */
export type OnFailed = ((job: FailingJob) => readonly Op[] | Promise<readonly Op[]>) | ((job: FailingJob) => void);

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
  /**
   * Called when a job is about to fail for good, also after timeouts and lost workers. The operations that it returns commit
   * with the failure, exactly once. After a crash, the call itself can repeat, and the job may even succeed. If it throws, takes
   * 30 seconds, or its writes are rejected, the job fails without them, and its error says so.
   */
  readonly onFailed?: OnFailed | undefined;
  /** Removes the jobs that failed more than this many milliseconds ago. Give all workers the same value. Default: they stay. */
  readonly keepFailedMs?: number | undefined;
  /** Stops only this worker. It claims no more jobs, and aborts the signals of the running ones after the grace. */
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
  /** The priority of its last add. */
  readonly priority: Priority;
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
   * changes nothing if the job is held, running or gone, or if its id was added again since. Throws the errors of a write.
   */
  readonly retry: (options?: RequestOptions) => Promise<boolean>;
  /**
   * Deletes the job, even if it waits in another state by now. Returns false if it is running or gone, or if its id was
   * added again since it was read. Throws the errors of a write.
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
   * If no job is found, reads all failed jobs. Only this finds a job that release 0.2.0 has failed, or whose id a later job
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
