/** The writes that add a job. They touch only the job's own keys, so one transaction can add several jobs to a group. */

import { concatBytes, equalBytes } from "../../../base/bytes.ts";
import { boundTo } from "../../../client/bound-keys.ts";
import type { Op } from "../../../client/txn.ts";
import type { PutRequest, RequestOp, TxnRequest } from "../../../protocol/requests.ts";
import { perClient } from "../../per-client.ts";
import { heldValue, NEW_JOB_VALUE, type NewJob, nextValue, placeValue } from "../format.ts";
import { type QueueHost, wallNowOf } from "../host.ts";
import { deleteOf, hasHint, hintAt, isAbsent, put, type Write } from "../writes.ts";

const ticksOf = perClient(() => ({ last: 0 }));

/** The time in microseconds. It never repeats in a client, so it orders the adds of one transaction. */
function newTick({ client }: QueueHost, now: number): number {
  const ticks = ticksOf(client);
  ticks.last = Math.max(now * 1_000, ticks.last + 1);
  return ticks.last;
}

/** The id must be free. */
export function newJobWrites(
  host: QueueHost,
  id: string,
  { data, dueAt, group, priority }: Omit<NewJob, "data"> & { readonly data: string | Uint8Array },
  now: number = wallNowOf(host),
): RequestOp[] {
  const { format } = host;
  const putData = put(format.dataKey(id), data);
  if (group !== undefined) {
    const tick = newTick(host, now);
    const hint = put(format.hintKey(id), placeValue({ group, tick }));
    return [putData, put(format.inboxKey(group, tick, id), heldValue(id, group, priority)), hint];
  }
  const time = dueAt ?? now;
  const index = put(format.waitingKey(dueAt === undefined ? "ready" : "delayed", priority, time, id), NEW_JOB_VALUE);
  return hasHint({ id, time }) ? [putData, index, hintAt(host, id, time)] : [putData, index];
}

/** The transaction of an add, and the operation that `op.add` returns. */
export class AddOp implements Op<{ readonly succeeded: boolean }> {
  readonly id: string;
  /** Its keys are relative to the namespace of the queue. */
  readonly txn: TxnRequest;
  readonly #prefix: Uint8Array;
  readonly #dataKey: Uint8Array;
  /** Undefined if the id is never in the queue, as a generated one. */
  readonly #putNext: PutRequest | undefined;

  /** `job` is undefined for such an id. */
  constructor(host: QueueHost, id: string, writes: RequestOp[], job: NewJob | undefined) {
    const putData = writes[0] as PutRequest;
    const compare = [isAbsent(putData.key)];
    this.id = id;
    this.#prefix = host.client.host.prefix;
    this.#dataKey = putData.key;
    this.#putNext = job && put(host.format.nextKey(id), nextValue(id, job));
    if (this.#putNext === undefined) this.txn = { kind: "txn", compare, success: writes, failure: [] };
    else {
      // An earlier add may have left `next/`, which would run last, with older data.
      const success = [...writes, deleteOf(this.#putNext.key)];
      this.txn = { kind: "txn", compare, success, failure: [putData, this.#putNext] };
    }
  }

  /** Binding the keys costs more than the rest of an add, and `Queue.add` does not need it. */
  get request(): RequestOp {
    const { compare, success, failure } = this.txn;
    const bind = (op: RequestOp): RequestOp => (op.kind === "txn" ? op : boundTo(this.#prefix, op));
    const bound = compare.map((condition) => boundTo(this.#prefix, condition));
    return { kind: "txn", compare: bound, success: success.map(bind), failure: failure.map(bind) };
  }

  /** The add as a part of a shared write. Undefined if its id may be taken, or if its queue is in another namespace. */
  sharedIn({ client }: QueueHost): Write | undefined {
    return this.#putNext === undefined && equalBytes(this.#prefix, client.host.prefix) ? this.txn : undefined;
  }

  /**
   * If this adds the id of that job: what the transaction that ends the job sends instead. It deletes the job's data, so it
   * must not put the same key.
   */
  repeatOf({ client, format }: QueueHost, id: string): Op | undefined {
    if (this.#putNext === undefined) return undefined;
    const wholeKey = concatBytes([client.host.prefix, format.dataKey(id)]);
    const isSame = equalBytes(wholeKey, concatBytes([this.#prefix, this.#dataKey]));
    return isSame ? { request: boundTo(this.#prefix, this.#putNext) } : undefined;
  }
}

/** Not `instanceof`: `quorate` and `quorate/client` each have their own copy of the class. */
export function isAddOp(op: unknown): op is AddOp {
  return typeof (op as Partial<AddOp> | undefined)?.repeatOf === "function";
}

/** The operations of an application, as the transaction that ends the job `id` can send them. */
export function opsAtEnd(host: QueueHost, id: string, ops: readonly Op[]): readonly Op[] {
  return ops.map((one) => (isAddOp(one) && one.repeatOf(host, id)) || one);
}
