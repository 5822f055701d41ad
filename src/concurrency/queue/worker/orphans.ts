/**
 * Requeues the claims that nobody runs: orphans, whose worker is gone, and this worker's unused claims. Every worker does
 * this, because a single one could be stopping or stuck.
 */
import { StoreError } from "../../../base/errors.ts";
import { compare } from "../../../client/txn.ts";
import { following, prefixEnd } from "../../../protocol/range.ts";
import type { ClientCallContext } from "../../call-context.ts";
import type { RunningJob } from "../format.ts";
import { type WorkerHost, warnOfUnreadable } from "../host.ts";
import { requeue, requeueLost } from "./requeue.ts";

const PAGE_KEYS = 256;

/**
 * Returns the names of all workers, in the order of their keys. `running` has the ids of this worker's runs. The worker
 * must claim nothing meanwhile. `hasMetOutage` says whether an outage may have ended the session of a claim.
 */
export async function requeueOrphans(
  host: WorkerHost,
  own: string | undefined,
  running: ReadonlySet<string>,
  hasMetOutage: (claim: RunningJob) => boolean,
  context: ClientCallContext,
): Promise<readonly string[]> {
  const { client, format } = host;
  const start = format.folder("running");
  const requeueOne = (job: RunningJob): Promise<void> => {
    if (job.worker === own) return requeue(host, job);
    const isGone = [compare.version(format.workerKey(job.worker), "=", 0)];
    return hasMetOutage(job) ? requeue(host, job, 0, isGone) : requeueLost(host, job, isGone);
  };
  for (let from = start; ;) {
    const page = { rangeEnd: prefixEnd(start), limit: PAGE_KEYS };
    const { kvs, more } = await context.retry((call) => client.get(from, { ...page, ...call }));
    // Second, because a worker registers before it claims.
    const registered = await context.retry((call) => client.get(format.folder("workers"), { prefix: true, ...call }));
    const workers = registered.kvs.flatMap((kv) => format.workerOf(kv) ?? []);
    const idle = kvs.flatMap((kv) => {
      const job = format.runningJobOf(kv);
      if (job === undefined) warnOfUnreadable(host, kv);
      return job && !running.has(job.id) && (job.worker === own || !workers.includes(job.worker)) ? [job] : [];
    });
    const errors = (await Promise.allSettled(idle.map(requeueOne))).filter((one) => one.status === "rejected");
    // In a full store, the claims stay until a later call.
    for (const { reason } of errors) if (!StoreError.is(reason, "NO_SPACE")) throw reason;
    if (!more || errors.length > 0) return workers;
    from = following(kvs.at(-1)!.key);
  }
}
