/** The transaction that finishes a job: it deletes the job's keys, together with the application's writes. */
import { forCaller, StoreError } from "../../base/errors.ts";
import { type Op, op } from "../../client/txn.ts";
import type { Compare } from "../../protocol/requests.ts";
import { isUnchanged } from "./claims.ts";
import type { IndexedJob } from "./format.ts";
import { resend, type WorkerHost } from "./host.ts";
import type { Registration } from "./registration.ts";

/**
 * Returns false if a condition does not hold. Throws `SESSION_LOST` if the job is no longer this worker's. `claimant` is
 * undefined for a job that runs unclaimed. The transaction has no put of its own, so a full store accepts it.
 */
export async function finish(
  host: WorkerHost,
  job: IndexedJob,
  claimant: Registration | undefined,
  ops: readonly Op[],
  conditions: readonly (Compare | readonly Compare[])[],
): Promise<boolean> {
  const { client, format, who } = host;
  const txn = client
    .txn()
    .if(isUnchanged(job), ...conditions)
    .then(op.delete(job.key), op.delete(format.dataKey(job.id)), ...ops)
    .else(op.get(job.key), op.get(format.workerKey(claimant?.worker ?? "")));
  // A full etcd rejects even deletes in a transaction. Without the wait, the job would run again and again.
  const { response, uncertain } = await resend(host, () => txn.commit(), ops.length === 0);
  if (response.succeeded) return true;
  const [index, worker] = response.results;
  if (index.kvs[0]?.modRevision === job.modRevision) {
    // The earlier attempt may still arrive, at a time when its conditions hold.
    if (uncertain !== undefined) throw forCaller(uncertain, "unknown");
    return false;
  }
  // Nobody else moves the claims of a registered worker. But a recovery, which ends the session, may have undone the claim.
  if (uncertain !== undefined && worker.kvs.length > 0 && claimant?.session.isAlive === true) return true;
  throw new StoreError("SESSION_LOST", {
    outcome: uncertain === undefined ? "rejected" : "unknown",
    message: `quorate: the job ${JSON.stringify(job.id)} of ${who} no longer belongs to this worker`,
  });
}
