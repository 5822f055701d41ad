/** The transactions that give jobs to a worker. */
import { compare } from "../../../client/txn.ts";
import type { KeyValue } from "../../../protocol/key-value.ts";
import type { RangeRequest, TxnRequest } from "../../../protocol/requests.ts";
import type { RangeResult, TxnResult } from "../../../protocol/responses.ts";
import type { ClientCallContext } from "../../call-context.ts";
import { type IndexedJob, jobAt, runningValue } from "../format.ts";
import { resend, type WorkerHost } from "../host.ts";
import { deleteOf, isUnchanged, put } from "../writes.ts";
import { requeue } from "./requeue.ts";

/** So many jobs fit into one transaction, with the default limits of etcd. */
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
      // This run has the data of the last add, so `next/` is done.
      const move = [deleteOf(job.key), put(key, runningValue(job)), deleteOf(format.nextKey(job.id)), getData];
      // If a response was lost, the resent transaction finds its own claim.
      const failure: RangeRequest[] = isRepeat ? [{ kind: "range", key }, getData] : [];
      return { kind: "txn", compare: [isUnchanged(job)], success: move, failure };
    });
    // `client.txn()` would copy the request and the response.
    return client.send({ kind: "txn", compare: [isRegistered], success, failure: [] } as const, {});
  };
  const { result } = (await resend(host, send)).response;
  if (!result.succeeded) return undefined;
  const claimed: JobWithData[] = [];
  for (const [i, { succeeded, results }] of (result.results as readonly TxnResult[]).entries()) {
    if (results.length === 0) continue;
    const [data] = (results.at(-1) as RangeResult).kvs;
    const [running] = succeeded ? [] : (results[0] as RangeResult).kvs;
    const job = succeeded
      ? jobAt(keys[i]!, result.revision, jobs[i]!, jobs[i]!)
      : running && format.runningJobOf(running);
    if (job === undefined) continue;
    // The `next/` of an add since the lost claim is still there, so this data would run twice.
    if (data !== undefined && data.modRevision > job.modRevision) await requeue(host, job).catch(() => {});
    else claimed.push({ job, data });
  }
  return claimed;
}

/** For a full store, which rejects claims: only reads the data of the jobs that are still waiting. */
export async function readUnclaimed(
  { client, format }: WorkerHost,
  jobs: readonly IndexedJob[],
  context: ClientCallContext,
): Promise<readonly JobWithData[]> {
  const get = async (key: Uint8Array) => (await context.retry((call) => client.get(key, call))).kvs[0];
  const read = async (job: IndexedJob): Promise<readonly JobWithData[]> => {
    // In this order, an unchanged index key shows that the data belongs to this job.
    const data = await get(format.dataKey(job.id));
    return (await get(job.key))?.modRevision === job.modRevision ? [{ job, data }] : [];
  };
  return (await Promise.all(jobs.map(read))).flat();
}
