/** The transactions that move an unfinished job out of `running/`. Each does nothing if somebody else has moved the job. */
import { escapeControls } from "../../../base/printable.ts";
import { type Op, op } from "../../../client/txn.ts";
import type { Compare, RequestOp } from "../../../protocol/requests.ts";
import { LOSSES_MAX } from "../add/replace.ts";
import { failedValue, type IndexedJob, storedTime, waitingValue } from "../format.ts";
import { handOver } from "../groups/groups.ts";
import { jobText, resend, type WorkerHost, wallNowOf } from "../host.ts";
import { deleteOf, hintAt, isAbsent, isUnchanged, put } from "../writes.ts";

/** After this many further losses, a job fails without `onFailed`, which may be what kills the process. */
const ON_FAILED_LOSSES = 2;
/** Workers read the values of waiting jobs in pages, so their errors are shorter. */
export const ERROR_CHARS_MAX = { waiting: 200, failed: 2_000 } as const;

/** Without `delayMs`, the job gets its old place back. With `isStillRunning`, no repeated add shortens the delay. */
export async function requeue(
  host: WorkerHost,
  job: IndexedJob,
  delayMs: number = 0,
  conditions: readonly Compare[] = [],
  isStillRunning: boolean = false,
): Promise<void> {
  const [{ format }, { id, priority }] = [host, job];
  const error = job.error?.slice(0, ERROR_CHARS_MAX.waiting).toWellFormed();
  const time = storedTime(Math.ceil(wallNowOf(host) + delayMs));
  const [order, notBefore] = [delayMs > 0 ? undefined : job.order, isStillRunning ? time : undefined];
  const value = waitingValue({ ...job, error, order, notBefore });
  const writes =
    delayMs > 0
      ? [put(format.waitingKey("delayed", priority, time, id), value), hintAt(host, id, time)]
      : [put(format.waitingKey("ready", priority, job.time, id), value)];
  await move(host, job, conditions, writes, false);
}

/** A loss is no attempt, because the job is usually not the reason for it. */
export async function requeueLost(
  host: WorkerHost,
  job: IndexedJob,
  conditions: readonly Compare[] = [],
): Promise<void> {
  const losses = job.losses + 1;
  // Each worker finds an orphan. Only the one that claims it next may call `onFailed`.
  if (losses < LOSSES_MAX + (host.onFailed === undefined ? 0 : ON_FAILED_LOSSES))
    return await requeue(host, { ...job, losses }, 0, conditions);
  const { response: data = "" } = await resend(host, () => host.client.getText(host.format.dataKey(job.id)));
  await fail(host, job, lossText(losses), data, conditions);
}

export function lossText(losses: number): string {
  return `the job has lost its worker ${losses} times in a row`;
}

/** The data moves too, so that the id is free again. The job's group goes on. */
export async function fail(
  host: WorkerHost,
  job: IndexedJob,
  reason: string,
  data: string,
  conditions: readonly Compare[] = [],
  ops: readonly Op[] = [],
): Promise<void> {
  const [{ client, format, who, metrics }, { id }, time] = [host, job, wallNowOf(host)];
  const [key, error] = [format.failedKey(time, id), reason.slice(0, ERROR_CHARS_MAX.failed).toWellFormed()];
  const hint = hintAt(host, id, time);
  const value = failedValue({ ...job, data, error, hinted: hint.kind === "put" });
  const writes = [deleteOf(format.dataKey(id)), put(key, value), hint];
  // An earlier job with this id may have failed in the same millisecond, by another clock.
  const isNew = isAbsent(key);
  if (!(await move(host, job, [isNew, ...conditions], writes, true, ops))) return;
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
  ops: readonly Op[] = [],
): Promise<boolean> {
  const own = [isUnchanged(job), ...conditions];
  const send = async (): Promise<boolean> => {
    for (;;) {
      const next = await handOver(host, endsJob ? job : {});
      const moves = [deleteOf(job.key), ...writes, ...next.success].map((request) => ({ request }));
      const response = await host.client
        .txn()
        .if(own, next.compare)
        .then(...moves, ...ops)
        .else(op.txn(own))
        .commit();
      // Otherwise only the group has changed.
      if (response.succeeded || !response.results[0].succeeded) return response.succeeded;
    }
  };
  return (await resend(host, send)).response;
}
