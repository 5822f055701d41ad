/** Finds a job by its id. */
import { decodeUtf8 } from "../../../base/bytes.ts";
import type { RequestOptions } from "../../../client/kv.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import { newJobWrites } from "../add/add.ts";
import { replaced, replaceWrite } from "../add/replace.ts";
import { type JobFolder, PRIORITIES, placeOf, type RepeatedAdd, timeOfId, WAITING_FOLDERS } from "../format.ts";
import type { QueueHost } from "../host.ts";
import type { Priority } from "../job.ts";
import { deleteOf, isUnchanged, type Write } from "../writes.ts";
import { type Found, foundOf, scan, spansOf, wholeFolder } from "./spans.ts";

/** The keys of an id, all at one revision. */
export interface Located {
  readonly id: string;
  readonly readAt: number;
  readonly data: KeyValue | undefined;
  /** The index key. A failed job only if the id has no other keys. */
  readonly job: Found | undefined;
  readonly next: (Found & RepeatedAdd) | undefined;
}

/** Takes a few reads of single keys. If the job is running, or its hint is wrong, the result `lacksIndex`. */
export async function locateByHint(host: QueueHost, id: string, call: RequestOptions, at?: number): Promise<Located> {
  const { client, format } = host;
  const first = await client.get(format.dataKey(id), { revision: at, ...call });
  const [[data], readAt] = [first.kvs, at ?? first.revision];
  const get = async (key: Uint8Array) => (await client.get(key, { revision: readAt, ...call })).kvs[0];
  const read = async (folder: JobFolder, key: Uint8Array, priority?: Priority): Promise<Found | undefined> => {
    const kv = await get(key);
    const job = kv && foundOf(host, { folder, priority }, kv, readAt);
    return job?.id === id ? job : undefined;
  };
  const [hint, repeated] = await Promise.all([get(format.hintKey(id)).then(placeOf), read("next", format.nextKey(id))]);
  const [{ group, tick, number }, next] = [hint, repeated as Located["next"]];
  const head = group === undefined ? {} : placeOf(await get(format.headKey(group)));
  const time = hint.time ?? head.time ?? timeOfId(id);
  if (data === undefined)
    return { id, readAt, data, next, job: next ? undefined : await read("failed", format.failedKey(time, id)) };

  const waiting = (priority: Priority) =>
    WAITING_FOLDERS.map((folder) => read(folder, format.waitingKey(folder, priority, time, id), priority));
  const among = async (reads: readonly Promise<Found | undefined>[]) => (await Promise.all(reads)).find(Boolean);
  const likely = next?.priority ?? "normal";
  const reads = waiting(likely);
  if (group !== undefined && tick !== undefined) reads.push(read("inbox", format.inboxKey(group, tick, id)));
  if (group !== undefined && number !== undefined) reads.push(read("held", format.heldKey(group, number)));
  const job = (await among(reads)) ?? (await among(PRIORITIES.filter((each) => each !== likely).flatMap(waiting)));
  return { id, readAt, data, next, job };
}

export function lacksIndex({ data, job }: Located): boolean {
  return data !== undefined && job === undefined;
}

/**
 * Completes results of `locateByHint` that have one revision. One that still `lacksIndex` has none, because somebody has
 * deleted that key.
 */
export async function searchIndexes(
  host: QueueHost,
  all: readonly Located[],
  call: RequestOptions,
): Promise<readonly Located[]> {
  const [wanted, jobs] = [new Set(all.filter(lacksIndex).map(({ id }) => id)), new Map<string, Found>()];
  if (wanted.size === 0) return all;
  // `running/` is short. The others are needed only for a job that release 0.2.0 has written, or after a delete by hand.
  const waiting = PRIORITIES.flatMap((priority) => WAITING_FOLDERS.map((each) => wholeFolder(host, each, priority)));
  const spans = [wholeFolder(host, "running"), ...waiting, ...spansOf(host, "held", 0)];
  for await (const found of scan(host, spans, call, all[0]!.readAt)) {
    for (const job of found) if (wanted.has(job.id)) jobs.set(job.id, job);
    if (jobs.size === wanted.size) break;
  }
  return all.map((located) => ({ ...located, job: located.job ?? jobs.get(located.id) }));
}

export async function locate(host: QueueHost, id: string, call: RequestOptions): Promise<Located> {
  return (await searchIndexes(host, [await locateByHint(host, id, call)], call))[0]!;
}

/** The job that an add of its id has asked for: held behind a run, or else in the place of the stored job. */
export function repeatedJobOf(host: QueueHost, job: Found | undefined, next: Found & RepeatedAdd): Found {
  if (job?.folder === "running") return { ...next, isReplaced: true };
  const { id, key, modRevision, readAt, data } = next;
  return { ...replaced(host, job, next), id, key, modRevision, readAt, data, isReplaced: true };
}

/** The job as the application sees it. */
export function shownOf(host: QueueHost, { data, job, next }: Located): Found | undefined {
  if (next !== undefined && job?.folder !== "running") return repeatedJobOf(host, job, next);
  return job && data ? { ...job, data: decodeUtf8(data.value) } : job;
}

/** Makes the stored keys what the repeated add asks for. The job must not be running. */
export function settleWrite(host: QueueHost, { id, data, job }: Located, next: RepeatedAdd): Write {
  if (job !== undefined) return replaceWrite(host, job, next);
  const isSameData = isUnchanged({ key: host.format.dataKey(id), modRevision: data?.modRevision ?? 0 });
  return { compare: [isUnchanged(next), isSameData], success: [deleteOf(next.key), ...newJobWrites(host, id, next)] };
}

/** The failed job with this id that has failed last. */
export async function findFailed(host: QueueHost, id: string, call: RequestOptions): Promise<Found | undefined> {
  let last: Found | undefined;
  for await (const jobs of scan(host, [wholeFolder(host, "failed")], call))
    last = jobs.findLast((job) => job.id === id) ?? last;
  return last;
}
