/**
 * Since when a schedule has missed its ticks: because it could not add them, or because their jobs do not finish. Only a
 * process that calls the schedule reports this, so a schedule that a release has removed raises no alert.
 */
import { metric, type Sample } from "../../../base/exposition.ts";
import { labelOf, queueLabel } from "../../../client/job-metrics.ts";
import type { RequestOptions } from "../../../client/kv.ts";
import { perClient } from "../../per-client.ts";
import { placeOf } from "../format.ts";
import type { QueueHost } from "../host.ts";
import { locate } from "../inspect/find.ts";
import type { NextTick } from "./cron.ts";

const CHECK_MS = 60_000;

const schedulesOf = perClient(({ host }) => {
  const all = new Set<Overdue>();
  host.addMetrics(() => {
    const samples = new Map(all.values().map((each): Sample => [each.labels, each.ms / 1_000]));
    const help = "the time since the first tick that was not added, or whose job has not finished in time";
    return metric("gauge", "quorate_client_schedule_overdue_seconds", help, [...samples]);
  });
  return all;
});

export class Overdue implements Disposable {
  readonly labels: string;
  /** The first tick that no process has added. It may be still to come. */
  firstNotAdded: number = Infinity;
  readonly #host: QueueHost;
  readonly #next: NextTick;
  /** When the first of the latest runs failed. */
  #failingSince = Infinity;
  /** The due time of a job that had neither finished nor failed at the last check. */
  #unfinishedAt: number | undefined;
  /** The first tick that has come since. */
  #overtakenAt = Infinity;
  #checkedAt = -Infinity;
  /** The id of the last tick's job, until a check has found it finished. */
  #lastId: string | undefined;

  constructor(host: QueueHost, name: string, next: NextTick) {
    this.labels = `${queueLabel(host.wholeName)},${labelOf("schedule", name)}`;
    this.#host = host;
    this.#next = next;
    schedulesOf(host.client).add(this);
  }

  get ms(): number {
    const since = Math.min(this.firstNotAdded, this.#failingSince, this.#overtakenAt);
    return Math.max(0, this.#host.client.host.clock.wallNow() - since);
  }

  noteAdded(id: string): void {
    this.#lastId = id;
  }

  /** Reads the oldest unfinished job, at most once a minute. `group` is that of the jobs, if they have one. */
  async check(group: string | undefined, call: RequestOptions): Promise<void> {
    const [host, { client, format }, now] = [this.#host, this.#host, this.#host.client.host.clock.now()];
    if (this.#lastId === undefined || now - this.#checkedAt < CHECK_MS) return;
    const head = group === undefined ? {} : placeOf((await client.get(format.headKey(group), call)).kvs[0]);
    const { job, next } = await locate(host, head.id ?? this.#lastId, call);
    this.#checkedAt = now;
    // No worker has dealt with the job yet, which has its own alert.
    if (job === undefined ? next !== undefined : job.folder === "inbox") return;
    const failedAt = job?.folder === "failed" ? job.time : job?.retryingSince;
    const unfinishedAt = failedAt === undefined ? job?.time : undefined;
    // After a failure, the next tick makes a fresh job. Only its end shows that the failures are over.
    const hasSucceeded = job === undefined || (this.#unfinishedAt ?? unfinishedAt) !== unfinishedAt;
    if (failedAt !== undefined) this.#failingSince = Math.min(this.#failingSince, failedAt);
    else if (hasSucceeded) this.#failingSince = Infinity;
    this.#unfinishedAt = unfinishedAt;
    this.#overtakenAt = unfinishedAt === undefined ? Infinity : this.#next(unfinishedAt);
    if (job === undefined) this.#lastId = undefined;
  }

  [Symbol.dispose](): void {
    schedulesOf(this.#host.client).delete(this);
  }
}
