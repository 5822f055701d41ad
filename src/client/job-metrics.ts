/** The Prometheus metrics of a client's queue workers, by queue. */
import { hasSeries, metric, type Sample } from "../base/exposition.ts";
import { exponentialBuckets, Histogram } from "../base/histogram.ts";

const COUNTERS = {
  finished: ["quorate_client_jobs_finished_total", "jobs that this client has finished"],
  attemptsFailed: ["quorate_client_job_attempts_failed_total", "failed attempts of jobs"],
  failed: ["quorate_client_jobs_failed_total", "jobs that this client has moved to the failed jobs"],
  longRetries: ["quorate_client_job_long_retries_total", "retries that are due over six hours after the first failure"],
} as const;
/** An application may have a queue for each tenant. Further queues share one series, with an empty label. */
const QUEUES_MAX = 100;

export interface QueueMetrics extends Record<keyof typeof COUNTERS, number> {
  observeWait(ms: number): void;
}

export const labelOf = (name: string, value: string): string =>
  `${name}="${value.replace(/[\\"]/g, "\\$&").replaceAll("\n", "\\n")}"`;
export const queueLabel = (queue: string): string => labelOf("queue", queue);

export class JobMetrics {
  readonly #queues = new Map<string, QueueMetrics>();
  readonly #waits = new Histogram(
    "quorate_client_job_wait_seconds",
    "how long a job was due before it started",
    // From 4 ms to over an hour.
    exponentialBuckets(0.004, 4, 11),
    queueLabel,
  );

  of(name: string): QueueMetrics {
    const queue = this.#queues.has(name) || this.#queues.size < QUEUES_MAX ? name : "";
    const observeWait = (ms: number): void => this.#waits.observe(ms / 1_000, queue);
    const metrics = this.#queues.get(queue) ?? {
      finished: 0,
      attemptsFailed: 0,
      failed: 0,
      longRetries: 0,
      observeWait,
    };
    this.#queues.set(queue, metrics);
    return metrics;
  }

  text(): string {
    const counters = Object.entries(COUNTERS).map(([field, [name, help]]) => {
      const samples = [...this.#queues].map(
        ([queue, metrics]): Sample => [queueLabel(queue), metrics[field as keyof typeof COUNTERS]],
      );
      return metric("counter", name, help, samples);
    });
    return [...counters, this.#waits.text()].filter(hasSeries).join("");
  }
}
