/**
 * Which jobs of one priority a worker claims next. If all workers claimed each job at once, every job would cost a log entry
 * for each worker. So each job ranks the workers, and a worker waits longer the higher its rank is.
 */
import { isRetry } from "../format.ts";
import type { WaitingJob } from "./backlog.ts";
import type { RetryLimits } from "./places.ts";
import { isSuspect } from "./suspects.ts";

const RANK_MS_MIN = 25;
const RANK_MS_MAX = 250;
/** The worker before this one may have to end its claim in flight, and to read, before it claims the job. */
const CLAIMS_PER_RANK = 3;
/** The weight of the last claim in the mean. */
const SMOOTHING = 0.25;
/** A job that was claimable for this long goes first. Otherwise the jobs of a busy worker would starve. */
const OVERDUE_MS = 1_000;
/**
 * In a long backlog, all jobs are overdue, and all workers would keep choosing the same ones. So after a collision, a worker
 * goes by rank alone for this long.
 */
const COLLISION_MS = 1_000;
/** Rank 0 may claim from a view of this age. Other ranks need a new read, because rank 0 has probably claimed the job. */
const VIEW_AGE_MS = 250;

/** `index` is the place of the worker among all `count` workers. */
export function rankOf({ hash }: Pick<WaitingJob, "hash">, index: number, count: number): number {
  return (index + count - (hash % count)) % count;
}

/** The wait for each rank, after a claim that has taken `claimMs`. */
export function rankMsAfter(claimMs: number, rankMs: number = RANK_MS_MIN): number {
  const wanted = Math.min(Math.max(CLAIMS_PER_RANK * claimMs, RANK_MS_MIN), RANK_MS_MAX);
  return rankMs + SMOOTHING * (wanted - rankMs);
}

export interface Situation {
  readonly now: number;
  readonly wallNow: number;
  /** When another worker last got a job that this one had chosen. */
  readonly collidedAt: number;
  readonly rankOf: (job: WaitingJob) => number;
  readonly rankMs: number;
  readonly isAllowed: (job: WaitingJob) => boolean;
  /** The jobs that this worker is running, by id. */
  readonly running: ReadonlyMap<string, unknown>;
  readonly count: number;
  readonly retries: RetryLimits;
}

export interface Choice {
  readonly jobs: readonly WaitingJob[];
  /** When the first job becomes claimable. 0 or less if one is claimable now, though maybe only after a new read. */
  readonly waitMs: number;
}

/** Chooses up to `count` jobs, of which at most one is a suspect. `viewAge` is in milliseconds, or "new" right after a read. */
export function choose(
  view: Iterable<WaitingJob>,
  situation: Situation,
  viewAge: number | "new",
  rankMs: number,
): Choice {
  const { now, wallNow, running, count, retries } = situation;
  // An id can come back while its last run still waits for a response.
  const candidates = [...view].filter((job) => situation.isAllowed(job) && !running.has(job.id));
  const dueInMs = (job: WaitingJob): number => (job.folder === "delayed" ? job.time - wallNow : -Infinity);
  let retriesLeft = candidates.some((job) => !isRetry(job) && dueInMs(job) <= 0) ? retries.share : retries.max;
  const overdueMs = now - situation.collidedAt < COLLISION_MS ? Infinity : OVERDUE_MS;
  let waitMs = Infinity;
  const claimable: { readonly job: WaitingJob; readonly turn: number }[] = [];
  for (const job of candidates) {
    if (retriesLeft <= 0 && isRetry(job)) continue;
    const rank = situation.rankOf(job);
    const claimableInMs = Math.max(job.seenAt - now, dueInMs(job)) + rank * rankMs;
    waitMs = Math.min(waitMs, claimableInMs);
    const isViewUsable = viewAge === "new" || (rank === 0 && viewAge < VIEW_AGE_MS);
    if (claimableInMs > 0 || !isViewUsable) continue;
    claimable.push({ job, turn: -claimableInMs >= overdueMs ? -1 : rank });
  }
  claimable.sort((a, b) => a.turn - b.turn || a.job.time - b.job.time || a.job.order - b.job.order);
  const chosen = new Map<string, WaitingJob>();
  let hasSuspect = false;
  for (const { job } of claimable) {
    if (chosen.size === count) break;
    if ((hasSuspect && isSuspect(job)) || (isRetry(job) && retriesLeft-- <= 0)) continue;
    hasSuspect ||= isSuspect(job);
    chosen.set(job.id, job);
  }
  return { jobs: [...chosen.values()], waitMs };
}
