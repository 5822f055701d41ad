/** What the Queues view reads. */
import { EMPTY, encodeUtf8 } from "../../base/bytes.ts";
import type { Client } from "../../client/client.ts";
import { holderOf } from "../../concurrency/queue/format.ts";
import { type QueueHost, queueHost } from "../../concurrency/queue/host.ts";
import { headJob, type WaitingGroup, waitingGroups } from "../../concurrency/queue/inspect/heads.ts";
import { readyAgesOf } from "../../concurrency/queue/inspect/list.ts";
import { storedJobs } from "../../concurrency/queue/inspect/stored-jobs.ts";
import type { JobState, QueueCounts, StoredJob } from "../../concurrency/queue/job.ts";
import { prefixEnd } from "../../protocol/range.ts";
import { linkTo } from "../location.ts";
import { displayValue, fromAddress, keyName, readableBytes, truncate } from "../text.ts";

export const REFRESH_MS = 5_000;
const MAX_WORKERS = 20;
const MAX_GROUPS = 5;
/** A loop over `storedJobs` reads a few more keys than this first, and then hundreds. So a page takes several short loops. */
const JOBS_PER_LOOP = 10;

export const hostAt = (client: Client, address: string): QueueHost => queueHost(client, fromAddress(address));

/** The range of all keys of a queue. */
export function keysOf(address: string): { readonly name: Uint8Array; readonly rangeEnd: Uint8Array } {
  const name = fromAddress(`${address}/`);
  return { name, rangeEnd: prefixEnd(name) };
}

export interface QueueSummary {
  readonly address: string;
  readonly counts: QueueCounts;
  readonly readyAgeMs: number;
  readonly groups: readonly WaitingGroup[];
}

export async function readSummary(
  client: Client,
  address: string,
  counts: QueueCounts,
  signal: AbortSignal,
): Promise<QueueSummary> {
  const [ages, groups] = await Promise.all([
    counts.ready > 0 ? readyAgesOf(hostAt(client, address), { signal }) : {},
    counts.held > 0 ? waitingGroups(client, fromAddress(address), MAX_GROUPS, { signal }) : [],
  ]);
  return { address, counts, readyAgeMs: Math.max(0, ...Object.values<number>(ages)), groups };
}

/** The processes of the first workers. */
export async function readWorkers({ client, format }: QueueHost, signal: AbortSignal): Promise<readonly string[]> {
  const { kvs } = await client.get(format.folder("workers"), { prefix: true, limit: MAX_WORKERS, signal });
  return kvs.flatMap((kv) => holderOf(kv) ?? []).sort();
}

export interface JobFilter {
  readonly state: JobState;
  readonly group: string | undefined;
  /** The cursor of the last job on the previous page. */
  readonly after: string | undefined;
}

/** Reads at most `count` jobs. */
export async function readJobs(
  host: QueueHost,
  { state, group, after }: JobFilter,
  count: number,
  signal: AbortSignal,
): Promise<readonly StoredJob[]> {
  // A list would read all jobs of the state, to find at most this one.
  if (group !== undefined && state !== "held" && state !== "failed") {
    const head = await headJob(host, group, { signal });
    return head?.state === state ? [head] : [];
  }
  const jobs: StoredJob[] = [];
  for (let end = 0; jobs.length === end && end < count;) {
    end = Math.min(count, end + JOBS_PER_LOOP);
    const cursor = jobs.at(-1)?.cursor ?? after;
    const selection = { state, group, after: cursor === undefined ? undefined : host.format.key(cursor) };
    for await (const job of storedJobs(host, selection, { signal })) if (jobs.push(job) === end) break;
  }
  return jobs;
}

/** Several failed jobs and a waiting one may have the same id. So the link to a failed job also has its time. */
export const linkToJob = (address: string, { id, failedAt }: Pick<StoredJob, "id"> & Partial<StoredJob>): string =>
  linkTo(`queues/${address}`, { job: id, failed: failedAt?.toString() });

export const linkToList = (address: string, filter: Partial<JobFilter>): string => linkTo(`queues/${address}`, filter);

/** A job's id, or the name of a group or a schedule. */
export const nameText = (name: string): string => keyName(encodeUtf8(name));

/** A job's error for one row, with its secrets masked. */
export const errorText = (error: string): string => truncate(displayValue(EMPTY, readableBytes(error)).text);

/** A job's data as the store has it. */
export const storedData = ({ data }: StoredJob): Uint8Array =>
  readableBytes(JSON.stringify(data) ?? "(not valid JSON)");
