/** What an application or an operator does to stored jobs: retry, remove, and clear. */
import { StoreError } from "../../../base/errors.ts";
import type { RequestOptions } from "../../../client/kv.ts";
import { following } from "../../../protocol/range.ts";
import type { Compare } from "../../../protocol/requests.ts";
import { newJobWrites } from "../add/add.ts";
import { commitEach } from "../bulk.ts";
import { placeOf, placeValue, waitingValue } from "../format.ts";
import { handOver } from "../groups/groups.ts";
import { type QueueHost, wallNowOf } from "../host.ts";
import { inParallel } from "../in-parallel.ts";
import type { ClearOptions } from "../job.ts";
import {
  commitWrite,
  deleteOf,
  hasHint,
  hasValue,
  hintAt,
  isAbsent,
  isUnchanged,
  onlyIf,
  put,
  type Write,
} from "../writes.ts";
import { type Located, locate, settleWrite, shownOf } from "./find.ts";
import { list } from "./list.ts";
import { type Found, type Span, scan, stateOf, wholeFolder } from "./spans.ts";

export type Action = "retry" | "remove";

interface Changes extends ClearOptions {
  readonly call: RequestOptions;
  /** Called once for each job, also for those before an error. */
  readonly onResult: (job: Found, isDone: boolean) => void;
}

/**
 * Retries or removes jobs that were read before. Most of them share their writes, which keeps the retries of a group in
 * order. A job is not removed if it is no longer in the `state` or the `group`.
 */
async function changeAll(host: QueueHost, action: Action, jobs: readonly Found[], changes: Changes): Promise<void> {
  const { call, onResult } = changes;
  const alone: Found[] = [];
  const shared = jobs.flatMap((job) => {
    const write = writeAsRead(host, action, job);
    if (write === undefined) alone.push(job);
    return write === undefined ? [] : { id: job.id, txn: onlyIf(write.compare, write.success), job };
  });
  const results: boolean[] = [];
  try {
    await commitEach(host, shared, call, { results, sent: 0 });
  } finally {
    for (const [i, isDone] of results.entries()) {
      const { job } = shared[i]!;
      // Only a failed job cannot have moved.
      if (isDone || job.folder === "failed") onResult(job, isDone);
      else alone.push(job);
    }
  }
  let noSpace: unknown;
  await inParallel(alone, async (job) => {
    try {
      onResult(job, await (action === "retry" ? runNow(host, job, call) : removeWaiting(host, job, changes)));
    } catch (error) {
      // A hand-over needs space, and the removal of the other jobs may free some.
      if (!StoreError.is(error, "NO_SPACE") || job.group === undefined) throw error;
      noSpace = error;
    }
  });
  if (noSpace !== undefined) throw noSpace;
}

export async function change(host: QueueHost, action: Action, job: Found, call: RequestOptions): Promise<boolean> {
  let result = false;
  await changeAll(host, action, [job], { call, onResult: (_, isDone) => (result = isDone) });
  return result;
}

/** The write for a job that is still as it was read. Undefined if that takes further reads. */
function writeAsRead(host: QueueHost, action: Action, job: Found): Write | undefined {
  const [{ format }, { id, folder }] = [host, job];
  const [dataKey, hintKey, nextKey] = [format.dataKey(id), format.hintKey(id), format.nextKey(id)];
  if (folder === "failed") {
    const isOwnHint = hasValue(hintKey, placeValue({ time: job.time }));
    if (action === "remove") return leave(job, [], [onlyIf([isAbsent(dataKey), isOwnHint], [deleteOf(hintKey)])]);
    // Otherwise old data would undo the run of a later add.
    const isLastAdd = [isAbsent(dataKey), isAbsent(nextKey), ...(job.hinted ? [isOwnHint] : [])];
    return leave(job, isLastAdd, newJobWrites(host, id, { ...job, data: job.data ?? "" }));
  }
  if (action === "retry" || job.isReplaced || folder === "running" || isHead(job)) return undefined;
  // A repeated add puts both keys. A list may have missed it, or a worker may have dealt with it since.
  const isSameAdd: Compare = { key: dataKey, result: "less", target: "mod", modRevision: job.readAt + 1 };
  return leave(job, [isSameAdd, isAbsent(nextKey)], (hasHint(job) ? [dataKey, hintKey] : [dataKey]).map(deleteOf));
}

/** Deletes the job's key, if that is unchanged. */
function leave(job: Found, compare: Write["compare"], success: Write["success"]): Write {
  return { compare: [isUnchanged(job), ...compare], success: [deleteOf(job.key), ...success] };
}

function isHead({ group, folder }: Found): boolean {
  return group !== undefined && (folder === "ready" || folder === "delayed");
}

/** Where the job is now. Undefined if it has ended, or if its id was added again since `first` was read. */
async function follow(
  host: QueueHost,
  first: Found,
  call: RequestOptions,
): Promise<(Located & { readonly shown: Found }) | undefined> {
  const located = await locate(host, first.id, call);
  const [shown, addedAt] = [shownOf(host, located), (located.next ?? located.data)?.modRevision ?? Infinity];
  return shown !== undefined && addedAt <= first.readAt ? { ...located, shown } : undefined;
}

async function runNow(host: QueueHost, first: Found, call: RequestOptions): Promise<boolean> {
  const [{ format }, { id }] = [host, first];
  for (;;) {
    const found = await follow(host, first, call);
    if (found?.shown.folder !== "delayed") return found?.shown.folder === "ready";
    const [{ job, next }, time] = [found, wallNowOf(host)];
    if (next === undefined) {
      const writes = [
        put(format.waitingKey("ready", job!.priority, time, id), waitingValue(job!)),
        hintAt(host, id, time),
      ];
      if (await commitWrite(host, leave(job!, [isAbsent(format.nextKey(id))], writes), call)) return true;
    } else if (job !== undefined) await commitWrite(host, settleWrite(host, found, next), call);
    else if (await commitWrite(host, settleWrite(host, found, { ...next, dueAt: undefined }), call)) return true;
  }
}

async function removeWaiting(host: QueueHost, first: Found, { state, group, call }: Changes): Promise<boolean> {
  const [{ format }, { id }] = [host, first];
  for (;;) {
    const found = await follow(host, first, call);
    // Also for a repeated add behind a run. It has replaced the job's data, which a retry would need.
    if (found === undefined || found.shown.folder === "running") return false;
    const { data, job, next, shown } = found;
    if (state !== undefined && stateOf(host, shown) !== state) return false;
    if (group !== undefined && shown.group !== group) return false;
    const isSameAdd = isUnchanged({ key: format.dataKey(id), modRevision: data?.modRevision ?? 0 });
    const deletes = [format.dataKey(id), format.hintKey(id), ...(job ? [format.nextKey(id)] : [])].map(deleteOf);
    const { compare, success } = await handOver(host, job && isHead(job) ? job : {}, call);
    if (await commitWrite(host, leave(job ?? next!, [isSameAdd, ...compare], [...deletes, ...success]), call))
      return true;
  }
}

interface FailedChanges extends Pick<Changes, "call" | "onResult"> {
  /** Default: all failed jobs. */
  readonly isWanted?: (job: Found) => boolean;
  /** Leaves the jobs that have failed after this revision. Default: the present one. */
  readonly revision?: number;
}

/** Retries or removes failed jobs, oldest first. A compaction does not end it, although it may take long. */
export async function changeFailed(
  host: QueueHost,
  action: Action,
  changes: FailedChanges,
  { key, ...span }: Span = wholeFolder(host, "failed"),
): Promise<void> {
  const { call, isWanted = () => true } = changes;
  let { revision } = changes;
  for (;;) {
    try {
      for await (const jobs of scan(host, [{ ...span, key }], call)) {
        if (jobs.length === 0) continue;
        // A retried job may fail again meanwhile.
        const last = (revision ??= jobs[0]!.readAt);
        const wanted = jobs.filter((job) => job.modRevision <= last && isWanted(job));
        // The keys have the times of several clocks, so only the revisions keep the order of a group.
        wanted.sort((a, b) => a.modRevision - b.modRevision);
        await changeAll(host, action, wanted, changes);
        key = following(jobs.at(-1)!.key);
      }
      return;
    } catch (error) {
      if (!StoreError.is(error, "COMPACTED")) throw error;
    }
  }
}

/** Counts the failed jobs, or those of a group. With this `revision`, `changeFailed` takes no others. */
export async function countFailed(
  host: QueueHost,
  group: string | undefined,
  call: RequestOptions,
): Promise<{ readonly count: number; readonly revision: number }> {
  const span = wholeFolder(host, "failed");
  const { count, revision } = await host.client.get(span.key, { rangeEnd: span.rangeEnd, countOnly: true, ...call });
  if (group === undefined) return { count, revision };
  let inGroup = 0;
  for await (const jobs of scan(host, [span], call, revision))
    inGroup += jobs.filter((job) => job.group === group).length;
  return { count: inGroup, revision };
}

/** Removes the jobs that failed more than `keepMs` ago. */
export async function removeOldFailures(host: QueueHost, keepMs: number, call: RequestOptions): Promise<void> {
  const old = { ...wholeFolder(host, "failed"), rangeEnd: host.format.failedKey(wallNowOf(host) - keepMs) };
  await changeFailed(host, "remove", { call, onResult() {} }, old);
}

/** Returns how many jobs it has removed. */
export async function clear(host: QueueHost, { state, group }: ClearOptions, call: RequestOptions): Promise<number> {
  let removed = 0;
  let noSpace: StoreError | undefined;
  const remove = async (jobs: readonly Found[]): Promise<void> => {
    try {
      await changeAll(host, "remove", jobs, { state, group, call, onResult: (_, isDone) => (removed += +isDone) });
    } catch (error) {
      if (!StoreError.is(error, "NO_SPACE") || !jobs.some(isHead)) throw error;
      noSpace = error;
    }
  };
  for (let isDone = false; !isDone;) {
    try {
      for await (const jobs of list(host, { state: state ?? "held", group }, call)) await remove(jobs);
      // Last, because the head then has nothing to hand over.
      if (state === undefined && group !== undefined) await remove(await headOf(host, group, call));
      isDone = true;
    } catch (error) {
      // A full store compacts its history as soon as that frees space.
      if (!StoreError.is(error, "COMPACTED")) throw error;
    }
  }
  if (noSpace === undefined) return removed;
  throw new StoreError("NO_SPACE", {
    outcome: removed > 0 ? "unknown" : "rejected",
    explanation: `removed ${removed} jobs, but the first job of a group needs space to hand over. Clear its whole group, or the held jobs first`,
    cause: noSpace,
  });
}

/** If somebody has deleted the index key of the head, this frees its group, which would otherwise wait for ever. */
async function headOf(host: QueueHost, group: string, call: RequestOptions): Promise<readonly Found[]> {
  const { client, format } = host;
  const [kv] = (await client.get(format.headKey(group), call)).kvs;
  const { id, number } = placeOf(kv);
  if (kv === undefined || id === undefined) return [];
  const located = await locate(host, id, call);
  if (located.job?.group === group && located.job.folder !== "failed") return [shownOf(host, located)!];
  const { compare, success } = await handOver(host, { group, number }, call);
  const leftovers = located.job || located.next ? [] : [format.dataKey(id), format.hintKey(id)];
  const isSame = [kv, { key: format.dataKey(id), modRevision: located.data?.modRevision ?? 0 }].map(isUnchanged);
  await commitWrite(
    host,
    { compare: [...isSame, ...compare], success: [...leftovers.map(deleteOf), ...success] },
    call,
  );
  return [];
}
