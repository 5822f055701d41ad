/** The Prometheus metrics of what queues hold. A worker's own metrics cannot show that no worker runs. */
import { concatBytes, decodeUtf8, encodeUtf8 } from "../../base/bytes.ts";
import { hasSeries, metric, type Sample } from "../../base/exposition.ts";
import { check, listOf, text } from "../../base/validate.ts";
import { queueLabel } from "../../client/job-metrics.ts";
import { CALL_OPTIONS, type RequestOptions } from "../../client/kv.ts";
import type { ClientView } from "../../client/namespace.ts";
import { clientSchema, warnOfFailure } from "../call-context.ts";
import { Queue } from "./queue.ts";

/** Well below Prometheus's scrape timeout of ten seconds. */
const TIMEOUT_MS = 2_000;

/**
 * Reads the jobs and the workers of these queues, and returns them in Prometheus's text format. `timeoutMs` is 2,000 by
 * default.
 *
 * If a queue cannot be read, it warns, and the queue has only `quorate_queue_up` 0. So an outage does not fail the scrape
 * of your other metrics. Throws `INVALID_REQUEST` for a bad argument.
 *
 * @example
 * response.end(client.metrics() + (await queueMetrics(client, ["queues/mail"])));
 */
export async function queueMetrics(
  client: ClientView,
  names: readonly string[],
  options: RequestOptions = {},
): Promise<string> {
  check(clientSchema, client, "client");
  check(listOf(text), names, "names");
  check(CALL_OPTIONS, options);
  const call = { signal: options.signal, timeoutMs: options.timeoutMs ?? TIMEOUT_MS };
  const queues = [...new Set(names)].map((name) => ({
    queue: new Queue(client, name),
    label: queueLabel(decodeUtf8(concatBytes([client.host.prefix, encodeUtf8(name)]))),
  }));
  const found = await Promise.all(
    queues.map(async ({ queue, label }) => {
      try {
        const [{ workers, ...jobs }, ageMs] = await Promise.all([queue.counts(call), queue.readyAgeMs(call)]);
        return { label, read: { workers, jobs, ageMs } };
      } catch (error) {
        warnOfFailure(client, "queue metrics", "cannot read the metrics of a queue", error);
        return { label };
      }
    }),
  );
  const read = found.flatMap(({ label, read }) => (read === undefined ? [] : { label, ...read }));
  const up = found.map(({ label, read }): Sample => [label, Number(read !== undefined)]);
  const jobs = read.flatMap(({ label, jobs }) =>
    Object.entries(jobs).map(([state, count]): Sample => [`${label},state="${state}"`, count]),
  );
  const workers = read.map(({ label, workers }): Sample => [label, workers]);
  const ages = read.map(({ label, ageMs }): Sample => [label, ageMs / 1_000]);
  return [
    metric("gauge", "quorate_queue_up", "whether the queue could be read", up),
    metric("gauge", "quorate_queue_jobs", "jobs in the queue, by state", jobs),
    metric("gauge", "quorate_queue_workers", "workers of the queue that have a session", workers),
    metric("gauge", "quorate_queue_ready_age_seconds", "how long the oldest ready job has been due", ages),
  ]
    .filter(hasSeries)
    .join("");
}
