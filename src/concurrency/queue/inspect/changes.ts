/** What an application or an operator does to stored jobs: retry, remove, and clear. */
import { StoreError } from "../../../base/errors.ts";
import type { RequestOptions } from "../../../client/kv.ts";
import { compare } from "../../../client/txn.ts";
import { newJobWrites, wallNowOf } from "../add/add.ts";
import { placeOf, placeValue, waitingValue } from "../format.ts";
import { handOver } from "../groups/groups.ts";
import type { QueueHost } from "../host.ts";
import { inParallel } from "../in-parallel.ts";
import type { ClearOptions } from "../job.ts";
import { commitWrite, deleteOf, hintAt, isAbsent, isUnchanged, onlyIf, put, type Write } from "../writes.ts";
import { type Found, find, list, stateOf } from "./find.ts";

/** Deletes the job's key, if that is unchanged. */
function leave(host: QueueHost, job: Found, write: Write, call: RequestOptions): Promise<boolean> {
  const [compare, success] = [
    [isUnchanged(job), ...write.compare],
    [deleteOf(job.key), ...write.success],
  ];
  return commitWrite(host, { compare, success }, call);
}

/** Where the job is now. Undefined if it has ended, even if a later job has its id. */
async function follow(host: QueueHost, first: Found, call: RequestOptions): Promise<Found | undefined> {
  const job = await find(host, first.id, call);
  if (job === undefined || job.folder === "failed") return undefined;
  // A worker makes a new job from a repeated add.
  return first.folder === "next" || (job.addedAt ?? Infinity) <= first.readAt ? job : undefined;
}

export async function retry(host: QueueHost, first: Found, call: RequestOptions): Promise<boolean> {
  const [{ format }, { id }] = [host, first];
  if (first.folder === "failed") {
    const isFree = [isAbsent(format.dataKey(id)), isAbsent(format.nextKey(id))];
    const success = newJobWrites(host, id, { data: first.data ?? "", group: first.group });
    return await leave(host, first, { compare: isFree, success }, call);
  }
  for (;;) {
    const job = await follow(host, first, call);
    if (job?.folder !== "delayed") return job?.folder === "ready";
    const time = wallNowOf(host);
    const success = [put(format.timedKey("ready", time, id), waitingValue(job)), hintAt(host, id, time)];
    if (await leave(host, job, { compare: [], success }, call)) return true;
  }
}

/** A job stays if it is not in the `state` or the `group`. A repeated add may name another group than its job has. */
export async function remove(
  host: QueueHost,
  first: Found,
  call: RequestOptions,
  { state, group }: ClearOptions = {},
): Promise<boolean> {
  const [{ format }, { id }] = [host, first];
  const [dataKey, hintKey, nextKey] = [format.dataKey(id), format.hintKey(id), format.nextKey(id)];
  if (first.folder === "failed") {
    // The hint may belong to a later job with this id.
    const isOwn = [isAbsent(dataKey), compare.value(hintKey, "=", placeValue({ time: first.time }))];
    return await leave(host, first, { compare: [], success: [onlyIf(isOwn, [deleteOf(hintKey)])] }, call);
  }
  for (let isFirst = true; ; isFirst = false) {
    // These two keys do not show whether the job is waiting now.
    const isKnown = isFirst && first.folder !== "next" && first.folder !== "running";
    const job = isKnown ? first : await follow(host, first, call);
    // Also for a repeated add. It has replaced the job's data, which a retry would run.
    if (job === undefined || job.folder === "running") return false;
    if (!isKnown && state !== undefined && stateOf(host, job) !== state) return false;
    if (group !== undefined && job.group !== group) return false;
    const isHead = job.folder === "ready" || job.folder === "delayed";
    const { compare, success } = await handOver(host, isHead ? job : {}, call);
    // The hint beside a repeated add belongs to a failed job.
    const deletes = job.folder === "next" ? [] : [dataKey, hintKey, nextKey].map(deleteOf);
    if (await leave(host, job, { compare, success: [...deletes, ...success] }, call)) return true;
  }
}

/** Returns how many jobs it has removed. */
export async function clear(host: QueueHost, { state, group }: ClearOptions, call: RequestOptions): Promise<number> {
  const { client, format } = host;
  let removed = 0;
  let noSpace: StoreError | undefined;
  const removeOne = async (job: Found): Promise<void> => {
    try {
      if (await remove(host, job, call, { state, group })) removed += 1;
    } catch (error) {
      // Only a hand-over needs space. The other jobs may free some.
      if (!StoreError.is(error, "NO_SPACE") || job.group === undefined) throw error;
      noSpace = error;
    }
  };
  for (let isDone = false; !isDone;) {
    try {
      for await (const jobs of list(host, { state: state ?? "held", group }, call)) await inParallel(jobs, removeOne);
      isDone = true;
    } catch (error) {
      // A full store compacts its history as soon as that frees space.
      if (!StoreError.is(error, "COMPACTED")) throw error;
    }
  }
  if (state === undefined && group !== undefined) {
    // Last, because the head then has nothing to hand over.
    const { id } = placeOf((await client.get(format.headKey(group), call)).kvs[0]);
    const head = id === undefined ? undefined : await find(host, id, call);
    if (head?.group === group && head.folder !== "failed") await removeOne(head);
  }
  if (noSpace === undefined) return removed;
  throw new StoreError("NO_SPACE", {
    outcome: removed > 0 ? "unknown" : "rejected",
    explanation: `removed ${removed} jobs, but the first job of a group needs space to hand over. Clear its whole group, or the held jobs first`,
    cause: noSpace,
  });
}
