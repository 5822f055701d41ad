/** The jobs as `Queue.get` and `Queue.jobs` return them. */
import { check } from "../../../base/validate.ts";
import { CALL_OPTIONS, type RequestOptions } from "../../../client/kv.ts";
import { iterate } from "../../../client/loops.ts";
import { parsedOrUndefined } from "../../json.ts";
import type { QueueHost } from "../host.ts";
import { PARALLEL } from "../in-parallel.ts";
import type { GetJobOptions, JobState, StoredJob } from "../job.ts";
import { type Action, change } from "./changes.ts";
import { findFailed, locate, shownOf } from "./find.ts";
import { list, type Selection } from "./list.ts";
import { type Found, foundOf, stateOf } from "./spans.ts";

function storedJobOf(host: QueueHost, job: Found, state: JobState = stateOf(host, job)): StoredJob {
  const { id, group, priority, error, attempts, time } = job;
  const methodOf =
    (action: Action) =>
    async (options: RequestOptions = {}): Promise<boolean> => {
      check(CALL_OPTIONS, options);
      return await change(host, action, job, { signal: options.signal, timeoutMs: options.timeoutMs });
    };
  return {
    id,
    state,
    group,
    priority,
    data: parsedOrUndefined(job.data ?? ""),
    attempts,
    error,
    dueAt: state === "held" || state === "failed" ? undefined : time,
    failedAt: state === "failed" ? time : undefined,
    cursor: host.format.restOf(job.key),
    retry: methodOf("retry"),
    remove: methodOf("remove"),
  };
}

export async function storedJob(
  host: QueueHost,
  id: string,
  { scanFailed, signal, timeoutMs }: GetJobOptions & RequestOptions,
): Promise<StoredJob | undefined> {
  const call = { signal, timeoutMs };
  const job =
    shownOf(host, await locate(host, id, call)) ?? (scanFailed ? await findFailed(host, id, call) : undefined);
  return job && storedJobOf(host, job);
}

/** Several failed jobs may have one id. This reads the one that has failed at this time. */
export async function storedFailure(
  host: QueueHost,
  id: string,
  failedAt: number,
  call: RequestOptions,
): Promise<StoredJob | undefined> {
  const { kvs, revision } = await host.client.get(host.format.failedKey(failedAt, id), call);
  const job = kvs[0] && foundOf(host, { folder: "failed" }, kvs[0], revision);
  return job && storedJobOf(host, job);
}

export function storedJobs(
  host: QueueHost,
  selection: Selection,
  { signal, timeoutMs }: RequestOptions,
): AsyncGenerator<StoredJob, void, undefined> {
  const { client, format } = host;
  return iterate(client.host.clock, signal, async function* (signal) {
    const call = { signal, timeoutMs };
    const withData = async (job: Found): Promise<StoredJob> => {
      const data = job.data ?? (await client.getText(format.dataKey(job.id), { revision: job.readAt, ...call }));
      return storedJobOf(host, { ...job, data }, selection.state);
    };
    for await (const jobs of list(host, selection, call)) {
      for (let from = 0; from < jobs.length; from += PARALLEL)
        yield await Promise.all(jobs.slice(from, from + PARALLEL).map(withData));
    }
  });
}
