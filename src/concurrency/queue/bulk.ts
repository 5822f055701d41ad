/** Writes for many jobs. Each is a nested transaction with its own conditions, and up to 100 of them share a commit. */
import { sizeOf } from "../../client/admission.ts";
import type { RequestOptions } from "../../client/kv.ts";
import type { TxnRequest } from "../../protocol/requests.ts";
import type { TxnResult } from "../../protocol/responses.ts";
import type { QueueHost } from "./host.ts";

const BYTES_MAX = 512 << 10;

export interface JobWrite {
  readonly id: string;
  readonly txn: TxnRequest;
}

export interface Progress {
  /** For each write that has a response, whether its conditions have held. */
  readonly results: boolean[];
  /** After an error, how many further writes were in the failed transaction. */
  sent: number;
}

/** Sends one transaction at a time. So the writes apply in their order, and an error leaves a prefix of them. */
export async function commitEach(
  { client, bulkJobs }: QueueHost,
  writes: readonly JobWrite[],
  call: RequestOptions,
  progress: Progress = { results: [], sent: 0 },
): Promise<readonly boolean[]> {
  const { results } = progress;
  while (results.length < writes.length) {
    const success = firstBatchOf(writes.slice(results.length, results.length + bulkJobs.max));
    progress.sent = success.length;
    try {
      const { result } = await client.send({ kind: "txn", compare: [], success, failure: [] } as const, call);
      for (const { succeeded } of result.results as readonly TxnResult[]) results.push(succeeded);
    } catch (error) {
      if (!bulkJobs.shrinkAfter(error, success.length)) throw error;
    }
  }
  return results;
}

function firstBatchOf(writes: readonly JobWrite[]): readonly TxnRequest[] {
  const batch = new Map<string, TxnRequest>();
  let bytes = 0;
  for (const { id, txn } of writes) {
    bytes += sizeOf(txn);
    // A transaction cannot put a key twice.
    if (batch.has(id) || (bytes > BYTES_MAX && batch.size > 0)) break;
    batch.set(id, txn);
  }
  return [...batch.values()];
}
