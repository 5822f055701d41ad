/** Fills and drains the queues of a real store. */
import { expect } from "vitest";
import type { Job, Queue, WorkOptions } from "../../src/index.ts";
import { upTo } from "./queues.ts";

export const HOUR_MS = 3_600_000;

/** The data of jobs, such as "a0" and "a1". `byGroup` sorts them by their first letter. */
export const named = (letter: string, count: number) => upTo(count).map((i) => `${letter}${i}`);
export const byGroup = (ran: readonly string[]) => ({ ...Object.groupBy(ran, (data) => data[0]!) });
export const fails = () => Promise.reject(new Error("HTTP 503"));

export async function workUntil(
  queue: Queue,
  isDone: () => Promise<boolean>,
  fn: (job: Job) => unknown,
  options?: WorkOptions,
) {
  const stop = new AbortController();
  const working = queue.work(fn, { ...options, signal: stop.signal });
  await expect.poll(isDone, { interval: 5, timeout: 30_000 }).toBe(true);
  stop.abort();
  await working;
}

/** Afterwards the head of each group waits for a retry, and a worker has numbered the other jobs. */
export async function addBacklog(queue: Queue, groups: Record<string, readonly string[]>): Promise<void> {
  const delayed = (await queue.counts()).delayed + Object.keys(groups).length;
  await queue.addMany(Object.entries(groups).flatMap(([group, all]) => all.map((data) => ({ data, group }))));
  const isSorted = async () =>
    (await queue.host.client.get(queue.host.format.folder("inbox"), { prefix: true })).count === 0;
  const isDone = async () => (await queue.counts()).delayed === delayed && (await isSorted());
  await workUntil(queue, isDone, fails, { backoffMs: HOUR_MS });
}

/** Runs all jobs, also the delayed ones, and returns their data. */
export async function drain(queue: Queue): Promise<string[]> {
  const ran: string[] = [];
  const isEmpty = async () => {
    for await (const job of queue.jobs({ state: "delayed" })) await job.retry();
    const { ready, delayed, held, running } = await queue.counts();
    return ready + delayed + held + running === 0;
  };
  await workUntil(queue, isEmpty, ({ data }) => void ran.push(data as string), { concurrency: 4 });
  return ran;
}
