/**
 * The adds and finishes of one iteration of the event loop first try one flat transaction together. If that is rejected, or
 * one of its conditions fails, it has changed nothing, and each write is sent alone. So a write can delay the others, but
 * it cannot make them fail.
 */
import { forCaller, StoreError } from "../../base/errors.ts";
import { sizeOf } from "../../client/admission.ts";
import type { ClientView } from "../../client/namespace.ts";
import type { Compare, RequestOp, TxnRequest } from "../../protocol/requests.ts";
import { isRetryable } from "../call-context.ts";
import { BatchSize } from "./batch-size.ts";

/** The default limit of etcd. */
const OPS_MAX = 128;
const BYTES_MAX = 64 << 10;

type Write = Pick<TxnRequest, "compare" | "success">;

interface Batch {
  readonly compare: Compare[];
  readonly success: RequestOp[];
  readonly onSent: (() => void)[];
  readonly result: PromiseWithResolvers<boolean>;
  bytes: number;
}

export class SharedWrites {
  readonly #client: ClientView;
  #open: Batch | undefined;
  readonly #ops = new BatchSize(OPS_MAX);

  constructor(client: ClientView) {
    this.#client = client;
  }

  /**
   * Returns false if nothing was written, and the caller must send its write alone. The conditions must be on keys that no
   * other shared write changes. The writes then act as if they ran one after the other.
   */
  attempt({ compare, success }: Write, onSent?: () => void): Promise<boolean> {
    let bytes = 0;
    for (const op of success) bytes += sizeOf(op);
    const open = this.#open;
    // At once, so that the client can refuse a flood of adds before all of them are in memory.
    if (open !== undefined && (open.success.length + success.length > this.#ops.max || open.bytes + bytes > BYTES_MAX))
      this.#flush(open);
    const batch = (this.#open ??= this.#newBatch());
    batch.compare.push(...compare);
    batch.success.push(...success);
    if (onSent !== undefined) batch.onSent.push(onSent);
    batch.bytes += bytes;
    return batch.result.promise;
  }

  #newBatch(): Batch {
    const batch: Batch = { compare: [], success: [], onSent: [], result: Promise.withResolvers(), bytes: 0 };
    this.#client.host.clock.defer(() => this.#flush(batch));
    return batch;
  }

  #flush(batch: Batch): void {
    if (this.#open !== batch) return;
    this.#open = undefined;
    // The timer keeps the batch, but must not keep the requests of a flood.
    batch.result.resolve(this.#send({ compare: batch.compare.splice(0), success: batch.success.splice(0) }));
    for (const callback of batch.onSent) callback();
  }

  async #send({ compare, success }: Write): Promise<boolean> {
    try {
      return (await this.#client.send({ kind: "txn", compare, success, failure: [] } as const, {})).result.succeeded;
    } catch (error) {
      if (!StoreError.is(error) || error.outcome !== "rejected" || isRetryable(error, this.#client))
        throw forCaller(error);
      this.#ops.shrinkAfter(error, success.length);
      return false;
    }
  }
}
