/** The jobs as `Queue.get` and `Queue.jobs` return them. */
import { check } from "../../../base/validate.ts";
import { CALL_OPTIONS, type RequestOptions } from "../../../client/kv.ts";
import { iterate } from "../../../client/loops.ts";
import { parsedOrUndefined } from "../../json.ts";
import type { QueueHost } from "../host.ts";
import { PARALLEL } from "../in-parallel.ts";
import type { JobState, StoredJob } from "../job.ts";
import { remove, retry } from "./changes.ts";
import { type FoundWithData, list, type Selection, stateOf, withData } from "./find.ts";

export function storedJobOf(host: QueueHost, job: FoundWithData, state: JobState = stateOf(host, job)): StoredJob {
  const { id, group, error, attempts, time } = job;
  const checked = (options: RequestOptions): RequestOptions => {
    check(CALL_OPTIONS, options);
    return { signal: options.signal, timeoutMs: options.timeoutMs };
  };
  return {
    id,
    state,
    group,
    data: parsedOrUndefined(job.data),
    attempts,
    error,
    dueAt: state === "held" || state === "failed" ? undefined : time,
    failedAt: state === "failed" ? time : undefined,
    cursor: host.format.restOf(job.key),
    retry: async (options = {}) => await retry(host, job, checked(options)),
    remove: async (options = {}) => await remove(host, job, checked(options)),
  };
}

export function storedJobs(
  host: QueueHost,
  selection: Selection,
  { signal, timeoutMs }: RequestOptions,
): AsyncGenerator<StoredJob, void, undefined> {
  return iterate(host.client.host.clock, signal, async function* (signal) {
    const call = { signal, timeoutMs };
    for await (const jobs of list(host, selection, call)) {
      for (let from = 0; from < jobs.length; from += PARALLEL) {
        const read = await Promise.all(jobs.slice(from, from + PARALLEL).map((job) => withData(host, job, call)));
        yield read.map((job) => storedJobOf(host, job, selection.state));
      }
    }
  });
}
