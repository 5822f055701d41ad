/** The transactions that move an unfinished job out of `running/`. Each does nothing if somebody else has moved the job. */
import { escapeControls } from "../../../base/printable.ts";
import type { Compare, RequestOp } from "../../../protocol/requests.ts";
import type { TxnResult } from "../../../protocol/responses.ts";
import { wallNowOf } from "../add/add.ts";
import { failedValue, type IndexedJob, storedTime, waitingValue } from "../format.ts";
import { handOver } from "../groups/groups.ts";
import { jobText, resend, type WorkerHost } from "../host.ts";
import { deleteOf, hintAt, isAbsent, isUnchanged, onlyIf, put } from "../writes.ts";

/** A job fails when it has lost its worker this often in a row. */
const LOSSES_MAX = 5;
/** Workers read the values of waiting jobs in pages, so their errors are shorter. */
const ERROR_CHARS_MAX = { waiting: 200, failed: 2_000 };

/** Without `delayMs`, the job gets its old place back. */
export async function requeue(
  host: WorkerHost,
  job: IndexedJob,
  delayMs: number = 0,
  conditions: readonly Compare[] = [],
): Promise<void> {
  const [{ format }, { id }] = [host, job];
  const error = job.error?.slice(0, ERROR_CHARS_MAX.waiting).toWellFormed();
  const value = waitingValue({ ...job, error, order: delayMs > 0 ? undefined : job.order });
  const time = storedTime(Math.ceil(wallNowOf(host) + delayMs));
  const writes =
    delayMs > 0
      ? [put(format.timedKey("delayed", time, id), value), hintAt(host, id, time)]
      : [put(format.timedKey("ready", job.time, id), value)];
  await move(host, job, conditions, writes, false);
}

/** A loss is no attempt, because the job is usually not the reason for it. */
export async function requeueLost(
  host: WorkerHost,
  job: IndexedJob,
  conditions: readonly Compare[] = [],
): Promise<void> {
  const losses = job.losses + 1;
  if (losses < LOSSES_MAX) return await requeue(host, { ...job, losses }, 0, conditions);
  const { response: data = "" } = await resend(host, () => host.client.getText(host.format.dataKey(job.id)));
  await fail(host, job, `the job has lost its worker ${losses} times in a row`, data, conditions);
}

/** The data moves too, so that the id is free again. The job's group goes on. */
export async function fail(
  host: WorkerHost,
  job: IndexedJob,
  reason: string,
  data: string,
  conditions: readonly Compare[] = [],
): Promise<void> {
  const [{ client, format, who, metrics }, { id }, time] = [host, job, wallNowOf(host)];
  const [key, error] = [format.timedKey("failed", time, id), reason.slice(0, ERROR_CHARS_MAX.failed).toWellFormed()];
  const writes = [deleteOf(format.dataKey(id)), put(key, failedValue({ ...job, data, error })), hintAt(host, id, time)];
  // An earlier job with this id may have failed in the same millisecond, by another clock.
  const isNew = isAbsent(key);
  if (!(await move(host, job, [isNew, ...conditions], writes, true))) return;
  metrics.failed += 1;
  const message = `${jobText(host, id)} is now among the failed jobs: ${escapeControls(JSON.stringify(error))}`;
  client.host.warn(message, "job failed", who);
}

async function move(
  host: WorkerHost,
  job: IndexedJob,
  conditions: readonly Compare[],
  writes: readonly RequestOp[],
  endsJob: boolean,
): Promise<boolean> {
  const own = [isUnchanged(job), ...conditions];
  const send = async (): Promise<boolean> => {
    for (;;) {
      const next = await handOver(host, endsJob ? job : {});
      const [compare, success] = [
        [...own, ...next.compare],
        [deleteOf(job.key), ...writes, ...next.success],
      ];
      const { result } = await host.client.send({ kind: "txn", compare, success, failure: [onlyIf(own, [])] }, {});
      // Otherwise only the group has changed.
      if (result.succeeded || !(result.results[0] as TxnResult).succeeded) return result.succeeded;
    }
  };
  return (await resend(host, send)).response;
}
