/** `Queue.addMany`. */
import { StoreError } from "../../../base/errors.ts";
import type { RequestOptions } from "../../../client/kv.ts";
import { TimeSlice } from "../../../platform/time-slice.ts";
import { commitEach, type Progress } from "../bulk.ts";
import type { QueueHost } from "../host.ts";
import type { AddResult } from "../job.ts";
import type { AddOp } from "./add.ts";

/** Prepares all jobs first, so that an invalid one adds none. */
export async function addMany<T>(
  host: QueueHost,
  jobs: readonly T[],
  prepare: (job: T) => AddOp | Promise<AddOp>,
  call: RequestOptions,
): Promise<readonly AddResult[]> {
  const slice = TimeSlice.of(host.client.host.clock);
  const adds: AddOp[] = [];
  // A copy, because the application may change its list meanwhile. It ends with the first hole, since a sparse list may be huge.
  const hole = jobs.findIndex((job) => !job);
  for (const job of jobs.slice(0, hole < 0 ? jobs.length : hole + 1)) {
    if (slice.isOver()) await slice.next();
    if (call.signal?.aborted)
      throw explained(new StoreError("CANCELLED", { cause: call.signal.reason }), "No job was added", 0, 0);
    try {
      const add = prepare(job);
      adds.push("then" in add ? await add : add);
    } catch (error) {
      throw explained(error, `This is jobs[${adds.length}], and no job was added`, 0, 0);
    }
  }
  const progress: Progress = { results: [], sent: 0 };
  try {
    return (await commitEach(host, adds, call, progress)).map((added, i) => ({ id: adds[i]!.id, added }));
  } catch (error) {
    const [added, isRejected] = [progress.results.length, StoreError.is(error) && error.outcome === "rejected"];
    const uncertain = isRejected ? 0 : progress.sent;
    const rest = uncertain > 0 ? `, and the next ${uncertain} may be` : "";
    throw explained(error, `The first ${added} jobs were added${rest}`, added, uncertain);
  }
}

function explained(cause: unknown, text: string, added: number, uncertain: number): unknown {
  if (!StoreError.is(cause)) return cause;
  return new StoreError(cause.code, {
    outcome: added + uncertain > 0 ? "unknown" : "rejected",
    message: `${cause.message}. ${text}`,
    details: { ...cause.details, added, uncertain },
    cause,
  });
}
