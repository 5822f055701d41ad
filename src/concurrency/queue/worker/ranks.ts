/**
 * Which jobs a worker claims next. If all workers claimed each job at once, every job would cost a log entry for each worker.
 * So each job ranks the workers, and a worker waits longer the higher its rank is.
 */
import type { WaitingJob } from "./backlog.ts";
import { isSuspect } from "./suspects.ts";

export const RANK_MS = 25;
/** A job that was claimable for this long goes first. Otherwise the jobs of a busy worker would starve. */
const OVERDUE_MS = 1_000;
/**
 * In a long backlog, all jobs are overdue, and all workers would keep choosing the same ones. So after a collision, a worker
 * goes by rank alone for this long.
 */
const COLLISION_MS = 1_000;
/** Rank 0 may claim from a read of this age. Other ranks need a new read, because rank 0 has probably claimed the job. */
const PAGE_AGE_MS = 250;

/** `index` is the place of the worker among all `count` workers. */
export function rankOf({ hash }: Pick<WaitingJob, "hash">, index: number, count: number): number {
  return (index + count - (hash % count)) % count;
}

export interface Situation {
  readonly now: number;
  readonly wallNow: number;
  /** The age of the page in milliseconds, or "new" right after its read. */
  readonly pageAge: number | "new";
  /** When another worker last got a job that this one had chosen. */
  readonly collidedAt: number;
  readonly rankOf: (job: WaitingJob) => number;
  /** The jobs that this worker is running, by id. */
  readonly running: ReadonlyMap<string, unknown>;
  readonly count: number;
}

export interface Choice {
  readonly jobs: readonly WaitingJob[];
  /** When the first job becomes claimable. 0 or less if one is claimable now, though maybe only after a new read. */
  readonly waitMs: number;
}

/** Chooses up to `count` jobs, of which at most one is a suspect. */
export function choose(page: Iterable<WaitingJob>, situation: Situation): Choice {
  const { now, wallNow, pageAge, running, count } = situation;
  const overdueMs = now - situation.collidedAt < COLLISION_MS ? Infinity : OVERDUE_MS;
  let waitMs = Infinity;
  const claimable: { readonly job: WaitingJob; readonly priority: number }[] = [];
  for (const job of page) {
    // An id can come back while its last run still waits for a response.
    if (running.has(job.id)) continue;
    const rank = situation.rankOf(job);
    const dueInMs = job.folder === "delayed" ? job.time - wallNow : -Infinity;
    const claimableInMs = Math.max(job.seenAt - now, dueInMs) + rank * RANK_MS;
    waitMs = Math.min(waitMs, claimableInMs);
    const isPageUsable = pageAge === "new" || (rank === 0 && pageAge < PAGE_AGE_MS);
    if (claimableInMs > 0 || !isPageUsable) continue;
    claimable.push({ job, priority: -claimableInMs >= overdueMs ? -1 : rank });
  }
  claimable.sort((a, b) => a.priority - b.priority || a.job.time - b.job.time || a.job.order - b.job.order);
  const chosen = new Map<string, WaitingJob>();
  let hasSuspect = false;
  for (const { job } of claimable) {
    if (chosen.size === count) break;
    if (hasSuspect && isSuspect(job)) continue;
    hasSuspect ||= isSuspect(job);
    chosen.set(job.id, job);
  }
  return { jobs: [...chosen.values()], waitMs };
}
