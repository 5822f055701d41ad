/** The transactions that give jobs to a worker. */
import { compare } from "../../../client/txn.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import type { RangeRequest, TxnRequest } from "../../../protocol/requests.ts";
import type { RangeResult, TxnResult } from "../../../protocol/responses.ts";
import type { ClientCallContext } from "../../call-context.ts";
import { consume, isPostponed, replaced, replaceWrite } from "../add/replace.ts";
import { type IndexedJob, jobAt, type RepeatedAdd, runningValue } from "../format.ts";
import { resend, type WorkerHost } from "../host.ts";
import { commitWrite, deleteOf, isUnchanged, put } from "../writes.ts";

/** This many jobs fit into one transaction, with the default limits of etcd. */
export const CLAIM_JOBS_MAX = 32;

export interface JobWithData {
  /** Its index key fences each write of the run. */
  readonly job: IndexedJob;
  /** Undefined if somebody has deleted the key. */
  readonly data: KeyValue | undefined;
}

/**
 * Moves the jobs to `running/`, and returns those that no other worker has taken. Returns undefined if the worker's key is
 * gone. The running keys have no lease, because the jobs must outlive their worker.
 */
export async function claim(
  host: WorkerHost,
  worker: string,
  jobs: readonly IndexedJob[],
): Promise<readonly JobWithData[] | undefined> {
  const { client, format } = host;
  const keys = jobs.map(({ id }) => format.runningKey(worker, id));
  const isRegistered = compare.version(format.workerKey(worker), ">", 0);
  const send = (isRepeat: boolean) => {
    const success = jobs.map((job, i): TxnRequest => {
      const key = keys[i]!;
      const getData: RangeRequest = { kind: "range", key: format.dataKey(job.id) };
      // If the claim deleted `next/`, a crash could lose the due time of that add.
      const getNext: RangeRequest = { kind: "range", key: format.nextKey(job.id) };
      const move = [deleteOf(job.key), put(key, runningValue(job)), getNext, getData];
      // If a response was lost, the resent transaction finds its own claim.
      const failure: RangeRequest[] = isRepeat ? [{ kind: "range", key }, getNext, getData] : [];
      return { kind: "txn", compare: [isUnchanged(job)], success: move, failure };
    });
    // `client.txn()` would copy the request and the response.
    return client.send({ kind: "txn", compare: [isRegistered], success, failure: [] } as const, {});
  };
  const { result } = (await resend(host, send)).response;
  if (!result.succeeded) return undefined;
  const claimed: (JobWithData | Promise<JobWithData | undefined>)[] = [];
  for (const [i, { succeeded, results }] of (result.results as readonly TxnResult[]).entries()) {
    if (results.length === 0) continue;
    const [data] = (results.at(-1) as RangeResult).kvs;
    const [running] = succeeded ? [] : (results[0] as RangeResult).kvs;
    const job = succeeded
      ? jobAt(keys[i]!, result.revision, jobs[i]!, jobs[i]!, jobs[i]!.priority)
      : running && format.runningJobOf(running);
    if (job === undefined) continue;
    const [kv] = (results.at(-2) as RangeResult).kvs;
    const next = kv && format.repeatedAddOf(kv);
    // After an error, the claim stays until `requeueOrphans` finds it.
    claimed.push(
      next === undefined ? { job, data } : applyRepeatedAdd(host, { job, data }, next).catch(() => undefined),
    );
  }
  return (await Promise.all(claimed)).filter((one) => one !== undefined);
}

/** The claim has the data of a repeated add. Returns the job as that add has made it, or gives it back if it is not due. */
async function applyRepeatedAdd(
  host: WorkerHost,
  { job, data }: JobWithData,
  next: RepeatedAdd,
): Promise<JobWithData | undefined> {
  const running = { ...job, folder: "running" } as const;
  if (isPostponed(host, job, next))
    return void (await resend(host, () => commitWrite(host, replaceWrite(host, running, next), {})));
  const fields = replaced(host, running, next);
  // The stored claim changes too, or a crash would bring the old priority and attempts back.
  const success = [put(job.key, runningValue(jobAt(job.key, 0, job, fields, fields.priority))), consume(next)];
  // Only this worker puts the key. So if a response was lost, the resent transaction finds its own put.
  const txn = {
    kind: "txn",
    compare: [isUnchanged(job)],
    success,
    failure: [{ kind: "range", key: job.key }],
  } as const;
  const { result } = (await resend(host, () => host.client.send(txn, {}))).response;
  const revision = result.succeeded ? result.revision : (result.results[0] as RangeResult).kvs[0]?.modRevision;
  return revision === undefined ? undefined : { job: jobAt(job.key, revision, job, fields, fields.priority), data };
}

/** For a full store, which rejects claims: only reads the data of the jobs that are still waiting. */
export async function readUnclaimed(
  host: WorkerHost,
  jobs: readonly IndexedJob[],
  context: ClientCallContext,
  onPostponed: (id: string) => void,
): Promise<readonly JobWithData[]> {
  const { client, format } = host;
  const get = async (key: Uint8Array) => (await context.retry((call) => client.get(key, call))).kvs[0];
  const read = async (job: IndexedJob): Promise<JobWithData | undefined> => {
    // In this order, an unchanged index key shows that the data belongs to this job, and that the data is due.
    const data = await get(format.dataKey(job.id));
    const kv = await get(format.nextKey(job.id));
    const next = kv && format.repeatedAddOf(kv);
    if (next !== undefined && isPostponed(host, job, next)) return void onPostponed(job.id);
    return (await get(job.key))?.modRevision === job.modRevision ? { job, data } : undefined;
  };
  return (await Promise.all(jobs.map(read))).filter((one) => one !== undefined);
}
