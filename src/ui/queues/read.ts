/** What the Queues view reads. */
import type { Client } from "../../client/client.ts";
import { QueueFormat } from "../../concurrency/queue/format.ts";
import type { JobState, QueueCounts, StoredJob } from "../../concurrency/queue/job.ts";
import { Queue } from "../../concurrency/queue/queue.ts";
import { prefixEnd } from "../../protocol/range.ts";
import { workerOf } from "../leased-prefixes.ts";
import { linkTo } from "../location.ts";
import { fromAddress, readableBytes } from "../text.ts";

export const REFRESH_MS = 5_000;
export const STATES: readonly JobState[] = ["ready", "delayed", "held", "running", "failed"];
const MAX_WORKERS = 20;
/** A loop over `Queue.jobs` reads so many keys first, and then thousands. So a page takes several short loops. */
const JOBS_PER_LOOP = 10;

export const queueAt = (client: Client, address: string): Queue => new Queue(client, fromAddress(address));

/** The range of all keys of a queue. */
export function keysOf(address: string): { readonly name: Uint8Array; readonly rangeEnd: Uint8Array } {
  const name = fromAddress(`${address}/`);
  return { name, rangeEnd: prefixEnd(name) };
}

export interface QueueSummary {
  readonly address: string;
  readonly counts: QueueCounts;
  readonly readyAgeMs: number;
}

export const isUnused = ({ counts }: QueueSummary): boolean => Object.values(counts).every((count) => count === 0);

export async function readSummary(client: Client, address: string, signal: AbortSignal): Promise<QueueSummary> {
  const queue = queueAt(client, address);
  // `counts` gets no signal, because older releases of etcd cannot cancel a transaction that only reads.
  const [counts, readyAgeMs] = await Promise.all([queue.counts(), queue.readyAgeMs({ signal })]);
  return { address, counts, readyAgeMs };
}

/** The processes of the first workers. */
export async function readWorkers(client: Client, address: string, signal: AbortSignal): Promise<readonly string[]> {
  const folder = new QueueFormat(fromAddress(address)).folder("workers");
  const { kvs } = await client.get(folder, { prefix: true, limit: MAX_WORKERS, signal });
  return kvs.flatMap(({ value }) => workerOf(value) ?? []).sort();
}

/** Reads at most `count` jobs. */
export async function readJobs(
  queue: Queue,
  count: number,
  options: { readonly state: JobState; readonly after: string | undefined; readonly signal: AbortSignal },
): Promise<readonly StoredJob[]> {
  const jobs: StoredJob[] = [];
  for (let end = 0; jobs.length === end && end < count;) {
    end = Math.min(count, end + JOBS_PER_LOOP);
    const after = jobs.at(-1)?.cursor ?? options.after;
    for await (const job of queue.jobs({ ...options, after })) if (jobs.push(job) === end) break;
  }
  return jobs;
}

/** Several failed jobs and a waiting one may have the same id. So the link to a failed job also has its time. */
export const linkToJob = (address: string, { id, state, failedAt }: StoredJob): string =>
  linkTo(`queues/${address}`, { state, job: id, failed: failedAt?.toString() });

/** The job that has failed at `failedAt`. If that one is gone, or without `failedAt`, the current job with this id. */
export async function readJob(
  client: Client,
  address: string,
  {
    id,
    failedAt,
    signal,
  }: { readonly id: string; readonly failedAt: number | undefined; readonly signal: AbortSignal },
): Promise<StoredJob | undefined> {
  const queue = queueAt(client, address);
  if (failedAt !== undefined) {
    const format = new QueueFormat(fromAddress(address));
    const after = format.restOf(format.failedKey(failedAt));
    for await (const job of queue.jobs({ state: "failed", after, signal })) {
      if (job.failedAt !== failedAt) break;
      if (job.id === id) return job;
    }
  }
  return await queue.get(id, { signal });
}

/** A job's data as the store has it. */
export const storedData = ({ data }: StoredJob): Uint8Array =>
  readableBytes(JSON.stringify(data) ?? "(not valid JSON)");
