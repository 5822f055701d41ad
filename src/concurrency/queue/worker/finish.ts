/** The transaction that finishes a job: it deletes the job's keys, together with the application's writes. */
import { forCaller, StoreError } from "../../../base/errors.ts";
import { type Op, op } from "../../../client/txn.ts";
import type { Compare, RequestOp } from "../../../protocol/requests.ts";
import { isAddOp, opsAtEnd } from "../add/add.ts";
import { handOver } from "../groups/groups.ts";
import { jobText, resend, type WorkerHost } from "../host.ts";
import { deleteOf, hasHint, isUnchanged, type Write } from "../writes.ts";
import type { JobWithData } from "./claims.ts";
import type { Registration } from "./registration.ts";

/**
 * Returns false if a condition does not hold. Throws `SESSION_LOST` if the job is no longer this worker's. `claimant` is
 * undefined for a job that runs unclaimed. Only a hand-over has puts of its own, so a full store accepts the other finishes.
 */
export async function finish(
  host: WorkerHost,
  { job, data }: JobWithData,
  claimant: Registration | undefined,
  ops: readonly Op[],
  conditions: readonly (Compare | readonly Compare[])[],
  onSent: () => void,
): Promise<boolean> {
  const [{ client, format }, { id }] = [host, job];
  const writes = opsAtEnd(host, id, ops);
  const addsOwnId = writes.some((one, i) => one !== ops[i]);
  const fences = [isUnchanged(job)];
  const deletes = [deleteOf(job.key), deleteOf(format.dataKey(id))];
  if (hasHint(job)) deletes.push(deleteOf(format.hintKey(id)));
  if (claimant === undefined) {
    // No claim has deleted `next/`, and no running key protects the `next/` of a later add.
    fences.push(isUnchanged({ key: format.dataKey(id), modRevision: data?.modRevision ?? 0 }));
    if (!addsOwnId) deletes.push(deleteOf(format.nextKey(id)));
  }
  const compares = fences.concat(...conditions);
  const sendAlone = async () => {
    for (;;) {
      const next = job.group === undefined ? undefined : await handOver(host, job);
      const own = [...deletes, ...(next?.success ?? [])].map((request) => ({ request }));
      const response = await client
        .txn()
        .if(compares, next?.compare ?? [])
        .then(...own, ...writes)
        .else(op.get(job.key), op.get(format.workerKey(claimant?.worker ?? "")), op.txn(next?.compare ?? []))
        .commit();
      if (response.succeeded) return undefined;
      const [index, worker, isNextUnchanged] = response.results;
      const isOwn = index.kvs[0]?.modRevision === job.modRevision;
      if (!isOwn || isNextUnchanged.succeeded) return { isOwn, isRegistered: worker.kvs.length > 0 };
    }
  };
  const mayShare = conditions.length === 0 && !addsOwnId && job.group === undefined && claimant !== undefined;
  const shared = mayShare ? sharedWriteOf(host, { compare: fences, success: deletes }, writes) : undefined;
  if (shared === undefined) onSent();
  const send = async (isRepeat: boolean) =>
    shared !== undefined && !isRepeat && (await host.sharedWrites.attempt(shared, onSent))
      ? undefined
      : await sendAlone();
  // A put needs space, and a full etcd may reject even deletes in a transaction. Without the wait, the job would run again.
  const { response: refusal, uncertain } = await resend(host, send, true);
  if (refusal === undefined) return true;
  if (refusal.isOwn) {
    // The earlier attempt may still arrive, at a time when its conditions hold.
    if (uncertain !== undefined) throw forCaller(uncertain, "unknown");
    return false;
  }
  // Nobody else moves the claims of a registered worker. But a recovery, which ends the session, may have undone the claim.
  if (uncertain !== undefined && refusal.isRegistered && claimant?.session.isAlive === true) return true;
  throw new StoreError("SESSION_LOST", {
    outcome: uncertain === undefined ? "rejected" : "unknown",
    message: `quorate: ${jobText(host, id)} no longer belongs to this worker`,
  });
}

/** Undefined unless each operation is a plain put, or adds a job with a generated id. Others could see the writes beside them. */
function sharedWriteOf(host: WorkerHost, own: Write, ops: readonly Op[]): Write | undefined {
  const [compare, success]: [Compare[], RequestOp[]] = [[...own.compare], [...own.success]];
  for (const one of ops) {
    const write = isAddOp(one) ? one.sharedIn(host) : plainPutOf(one);
    if (write === undefined) return undefined;
    compare.push(...write.compare);
    success.push(...write.success);
  }
  return { compare, success };
}

function plainPutOf(one: Op | undefined): Write | undefined {
  const request = one?.request;
  if (request?.kind !== "put" || request.lease || request.ttl || request.ignoreValue || request.ignoreLease)
    return undefined;
  return { compare: [], success: [request] };
}
