/** Lists, retries and removes the failed jobs of a queue. */
import { check } from "../../base/validate.ts";
import { CALL_OPTIONS, type RequestOptions } from "../../client/kv.ts";
import { iterate } from "../../client/loops.ts";
import { compare, op } from "../../client/txn.ts";
import { parsedOrUndefined } from "../json.ts";
import { isUnchanged } from "./claims.ts";
import { type StoredFailure, waitingValue } from "./format.ts";
import { type QueueHost, warnOfUnreadable } from "./host.ts";

/** A job that has used up its attempts, or has lost its worker five times in a row. `Queue.failed` lists them. */
export interface FailedJob {
  readonly id: string;
  /** The data as it was added. The schema has not checked it, because invalid data may be why the job has failed. */
  readonly data: unknown;
  /** The message of the last error, cut to 2,000 characters. */
  readonly error: string;
  /** The number of failed attempts. */
  readonly attempts: number;
  /** When the job failed, in Unix milliseconds. */
  readonly failedAt: number;
  /**
   * Makes the job ready, with all its attempts. Returns false and changes nothing if somebody has retried or removed it, or
   * if another job with its id is in the queue. Throws the errors of a write.
   */
  readonly retry: (options?: RequestOptions) => Promise<boolean>;
  /** Deletes the job. Returns false if somebody has retried or removed it. Throws the errors of a write. */
  readonly remove: (options?: RequestOptions) => Promise<boolean>;
}

export function failedJobs(
  host: QueueHost,
  { signal, timeoutMs }: RequestOptions,
): AsyncGenerator<FailedJob, void, undefined> {
  const { client, format } = host;
  return iterate(client.host.clock, signal, async function* (signal) {
    for await (const kv of client.list(format.folder("failed"), { signal, timeoutMs })) {
      const failure = format.failureOf(kv);
      if (failure === undefined) warnOfUnreadable(host, kv);
      else yield [failedJobOf(host, failure)];
    }
  });
}

function failedJobOf({ client, format }: QueueHost, failure: StoredFailure): FailedJob {
  const { key, id, data, error, attempts, time } = failure;
  return {
    id,
    data: parsedOrUndefined(data),
    error,
    attempts,
    failedAt: time,
    async retry(options = {}) {
      check(CALL_OPTIONS, options);
      const [dataKey, readyKey] = [format.dataKey(id), format.timedKey("ready", client.host.clock.wallNow(), id)];
      const txn = client
        .txn()
        .if(isUnchanged(failure), compare.version(dataKey, "=", 0))
        .then(op.delete(key), op.put(dataKey, data), op.put(readyKey, waitingValue({ attempts: 0, losses: 0 })));
      return (await txn.commit(options)).succeeded;
    },
    async remove(options = {}) {
      check(CALL_OPTIONS, options);
      return (await client.txn().if(isUnchanged(failure)).then(op.delete(key)).commit(options)).succeeded;
    },
  };
}
