/** The Prometheus metrics of what queues hold. A worker's own metrics cannot show that no worker runs. */
import { hasSeries, metric, type Sample } from "../../base/exposition.ts";
import { check, listOf, text } from "../../base/validate.ts";
import { queueLabel } from "../../client/job-metrics.ts";
import { CALL_OPTIONS, type RequestOptions } from "../../client/kv.ts";
import type { ClientView } from "../../client/namespace.ts";
import { clientSchema, warnOfFailure } from "../call-context.ts";
import { type QueueHost, queueHost, queueName, wallNowOf } from "./host.ts";
import { countsOf, oldestHeads, readyAgesOf } from "./inspect/list.ts";

/** Well below Prometheus's scrape timeout of ten seconds. */
const TIMEOUT_MS = 2_000;

const GAUGES = {
  up: "whether the queue could be read",
  jobs: "jobs in the queue, by state",
  workers: "workers of the queue that have a session",
  ready_age_seconds: "how long the oldest ready job has been due, by priority",
  group_age_seconds: "the longest time for which a job has been the first of its group",
} as const;

/** The samples of one queue. Their labels follow that of the queue. */
type Samples = { readonly [gauge in keyof typeof GAUGES]?: readonly Sample[] };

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
  const hosts = [...new Set(names)].map((name) => queueHost(client, queueName(name)));
  const queues = await Promise.all(
    hosts.map(async (host) => ({ label: queueLabel(host.wholeName), samples: await samplesOf(host, call) })),
  );
  const gauges = Object.entries(GAUGES).map(([gauge, help]) => {
    const all = queues.flatMap(({ label, samples }) =>
      (samples[gauge as keyof Samples] ?? []).map(([labels, value]): Sample => [label + labels, value]),
    );
    return metric("gauge", `quorate_queue_${gauge}`, help, all);
  });
  return gauges.filter(hasSeries).join("");
}

async function samplesOf(host: QueueHost, call: RequestOptions): Promise<Samples> {
  try {
    const [{ workers, ...jobs }, ages, [head]] = await Promise.all([
      countsOf(host, call),
      readyAgesOf(host, call),
      oldestHeads(host, 1, call),
    ]);
    return {
      up: [["", 1]],
      jobs: Object.entries(jobs).map(([state, count]) => [`,state="${state}"`, count]),
      workers: [["", workers]],
      ready_age_seconds: Object.entries(ages).map(([priority, ms]) => [`,priority="${priority}"`, ms / 1_000]),
      group_age_seconds: [["", Math.max(0, wallNowOf(host) - (head?.time ?? Infinity)) / 1_000]],
    };
  } catch (error) {
    warnOfFailure(host.client, "queue metrics", "cannot read the metrics of a queue", error);
    return { up: [["", 0]] };
  }
}
