/** The transactions that move an unfinished job out of `running/`. Each does nothing if somebody else has moved the job. */
import { compare, type Op, op } from "../../client/txn.ts";
import type { Compare } from "../../protocol/requests.ts";
import { isUnchanged } from "./claims.ts";
import { failedValue, type IndexedJob, waitingValue } from "./format.ts";
import { resend, type WorkerHost } from "./host.ts";

/** A job fails when it has lost its worker this often in a row. */
const LOSSES_MAX = 5;
const ERROR_CHARS_MAX = 2_000;

/** Without `delayMs`, the job gets its old place back. */
export async function requeue(
  host: WorkerHost,
  job: IndexedJob,
  delayMs: number = 0,
  conditions: readonly Compare[] = [],
): Promise<void> {
  const { format, client } = host;
  const key =
    delayMs > 0
      ? format.timedKey("delayed", client.host.clock.wallNow() + delayMs, job.id)
      : format.timedKey("ready", job.time, job.id);
  await move(host, job, conditions, op.put(key, waitingValue(job)));
}

/** A loss is no attempt, because the job is usually not the reason for it. */
export async function requeueLost(
  host: WorkerHost,
  job: IndexedJob,
  conditions: readonly Compare[] = [],
): Promise<void> {
  const losses = job.losses + 1;
  if (losses < LOSSES_MAX) await requeue(host, { ...job, losses }, 0, conditions);
  else await fail(host, job, `the job has lost its worker ${losses} times in a row`, conditions);
}

/** The data moves too, so that the id is free again. */
export async function fail(
  host: WorkerHost,
  job: IndexedJob,
  error: string,
  conditions: readonly Compare[] = [],
): Promise<void> {
  const { client, format, who, metrics } = host;
  const [dataKey, key] = [format.dataKey(job.id), format.timedKey("failed", client.host.clock.wallNow(), job.id)];
  const { response: data = "" } = await resend(host, () => client.getText(dataKey));
  const put = op.put(key, failedValue({ data, error: error.slice(0, ERROR_CHARS_MAX), attempts: job.attempts }));
  // An earlier job with this id may have failed in the same millisecond, by another clock.
  const isNew = compare.version(key, "=", 0);
  if (!(await move(host, job, [isNew, ...conditions], op.delete(dataKey), put))) return;
  metrics.failed += 1;
  const message = `the job ${JSON.stringify(job.id)} of ${who} is now among the failed jobs: ${JSON.stringify(error)}`;
  client.host.warn(message, "job failed", who);
}

async function move(host: WorkerHost, job: IndexedJob, conditions: readonly Compare[], ...ops: Op[]): Promise<boolean> {
  const txn = host.client
    .txn()
    .if(isUnchanged(job), conditions)
    .then(op.delete(job.key), ...ops);
  return (await resend(host, () => txn.commit())).response.succeeded;
}
