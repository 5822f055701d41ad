/**
 * The last add of an id wins. An add cannot know the job's index key, so it overwrites the data, and puts `next/<id>`. From
 * then on, the job counts as `replaced` says: for a claim, for `get`, and for `counts`. A worker soon moves the index key.
 */
import { equalBytes } from "../../../base/bytes.ts";
import type { Compare, RequestOp } from "../../../protocol/requests.ts";
import { type IndexedJob, isRetry, type JobFields, type JobFolder, type RepeatedAdd, waitingValue } from "../format.ts";
import { type QueueHost, wallNowOf } from "../host.ts";
import { deleteOf, hintAt, isUnchanged, onlyIf, put, type Write } from "../writes.ts";

/** A job fails when it has lost its worker this often in a row. */
export const LOSSES_MAX = 5;

/** All that a repeated add can change. */
interface Placed extends JobFields, Pick<IndexedJob, "time" | "priority"> {
  readonly folder: JobFolder;
}

/** What the job is after the add. `job` is undefined if it has ended. */
export function replaced(host: QueueHost, job: Placed | undefined, next: RepeatedAdd): Placed {
  const [{ priority, group }, now] = [next, wallNowOf(host)];
  const notBefore = (job?.notBefore ?? 0) > now ? job?.notBefore : undefined;
  const dueAt = notBefore === undefined ? next.dueAt : Math.max(notBefore, next.dueAt ?? 0);
  // The new data gets at least one run. But a job that kills its process must stay a suspect.
  const losses = Math.min(job?.losses ?? 0, LOSSES_MAX - 1);
  // A job of a group keeps its place in the order.
  if (job?.group !== undefined) return { ...job, losses };
  if (job !== undefined && next.keepDueTime) return { ...job, losses, priority };
  const fresh = { attempts: 0, losses, priority, notBefore, retryingSince: job && retryingSinceOf(job, now, dueAt) };
  if (job === undefined && group !== undefined) return { ...fresh, group, folder: "inbox", time: 0 };
  if (dueAt !== undefined) return { ...fresh, folder: "delayed", time: dueAt };
  // Otherwise an id that is added again and again would never reach the front of a backlog.
  const isDue = job !== undefined && (job.folder !== "delayed" || job.time <= now);
  if (isDue) return { ...fresh, folder: job.folder, time: job.time, order: job.order };
  return { ...fresh, folder: "ready", time: now };
}

/**
 * An id that is added again and again never uses up its attempts, so only this time shows that it always fails. The delay
 * of an add does not count, because no run is tried during it.
 */
function retryingSinceOf(job: Placed, now: number, dueAt: number = now): number | undefined {
  if (job.retryingSince === undefined) return undefined;
  const delayLeftMs = isRetry(job) ? 0 : Math.max(0, job.time - now);
  return Math.max(0, job.retryingSince - delayLeftMs + Math.max(0, dueAt - now));
}

/** Whether the add has postponed a job that is due by its index key. */
export function isPostponed(host: QueueHost, job: IndexedJob, next: RepeatedAdd): boolean {
  const { folder, time } = replaced(host, { ...job, folder: "running" }, next);
  return folder === "delayed" && time > wallNowOf(host);
}

/** Deletes the key, unless a later add has changed it. */
export function consume(next: RepeatedAdd): RequestOp {
  return onlyIf([isUnchanged(next)], [deleteOf(next.key)]);
}

/** Moves the job's index key. A later add does not make this fail, or a stream of adds would keep it from ever succeeding. */
export function replaceWrite(host: QueueHost, job: IndexedJob & Placed, next: RepeatedAdd): Write {
  const isPending: Compare = { key: next.key, result: "equal", target: "create", createRevision: next.createRevision };
  const [compare, success, to] = [[isUnchanged(job), isPending], [consume(next)], replaced(host, job, next)];
  if (to.folder !== "ready" && to.folder !== "delayed") return { compare, success };
  const [key, value] = [host.format.waitingKey(to.folder, to.priority, to.time, job.id), waitingValue(to)];
  if (!equalBytes(key, job.key)) success.push(deleteOf(job.key), put(key, value), hintAt(host, job.id, to.time));
  // Each put makes the claims of the job fail.
  else if (value !== waitingValue(job)) success.push(put(key, value));
  return { compare, success };
}
