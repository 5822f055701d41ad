/** Fails a job that this worker has claimed, together with the writes of the application's `onFailed`. */
import { onceAborted } from "../../../base/abort.ts";
import { StoreError } from "../../../base/errors.ts";
import { escapeControls } from "../../../base/printable.ts";
import type { Op } from "../../../client/txn.ts";
import { isRetryable } from "../../call-context.ts";
import { parsedOrUndefined } from "../../json.ts";
import { opsAtEnd } from "../add/add.ts";
import type { IndexedJob } from "../format.ts";
import { jobText, type WorkerHost } from "../host.ts";
import type { FailingJob, OnFailed } from "../job.ts";
import { reasonOf } from "../job-error.ts";
import { ERROR_CHARS_MAX, fail } from "./requeue.ts";

const TIMEOUT_MS = 30_000;

/** Whatever `onFailed` does, the job fails. Otherwise a bug in it would hold the job's group for ever. */
export async function failClaimed(host: WorkerHost, job: IndexedJob, error: string, data: string): Promise<void> {
  const [{ client, who, onFailed }, { id, group, priority, attempts }] = [host, job];
  if (onFailed === undefined) return await fail(host, job, error, data);
  let ops: readonly Op[] | undefined;
  try {
    ops = await call(host, onFailed, { id, group, priority, attempts, error, data: parsedOrUndefined(data) });
    await fail(host, job, error, data, [], opsAtEnd(host, id, ops));
  } catch (cause) {
    if (ops !== undefined && !isFaultOfOps(host, cause)) throw cause;
    const reason = `onFailed has failed: ${reasonOf(cause)}`;
    client.host.warn(`for ${jobText(host, id)}, ${escapeControls(reason)}`, "onFailed failed", who);
    await fail(host, job, `${error.slice(0, ERROR_CHARS_MAX.failed / 2)} (${reason})`, data);
  }
}

/** After an outage or in a full store, the job runs again, so that its failure does not lose these writes. */
function isFaultOfOps({ client }: WorkerHost, error: unknown): boolean {
  if (!StoreError.is(error)) return true;
  const isPassing = error.code === "NO_SPACE" || error.code === "CANCELLED" || isRetryable(error, client);
  return error.outcome === "rejected" && !isPassing;
}

async function call(host: WorkerHost, onFailed: OnFailed, job: FailingJob): Promise<readonly Op[]> {
  const { clock, onJobError } = host.client.host;
  const { promise, resolve, reject } = Promise.withResolvers<unknown>();
  const timer = clock.after(TIMEOUT_MS, () => reject(new Error(`it has timed out after ${TIMEOUT_MS} ms`)));
  const unsubscribe = onceAborted(host.abandoned, () => reject(new Error("it has outlasted the stop of its worker")));
  (async () => resolve(await onFailed(job)))().catch((error: unknown) => {
    onJobError?.(`onFailed for ${jobText(host, job.id)}`, error);
    reject(error);
  });
  try {
    const result = await promise;
    if (Array.isArray(result)) return result;
    // A function that only logs may return anything. But an operation without its list must not be dropped.
    return (result as Partial<Op> | undefined)?.request?.kind === undefined ? [] : [result as Op];
  } finally {
    timer.cancel();
    unsubscribe();
  }
}
