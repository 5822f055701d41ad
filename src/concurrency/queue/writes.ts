/** The parts of a queue's transactions. They are plain requests, because `op` would check and copy each key. */
import { encodeUtf8 } from "../../base/bytes.ts";
import type { SendOptions } from "../../client/kv.ts";
import type { Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest } from "../../protocol/requests.ts";
import { type IndexedJob, type JobKey, placeValue, timeOfId } from "./format.ts";
import type { QueueHost } from "./host.ts";

/** Operations, and the conditions that they need. */
export interface Write {
  readonly compare: readonly Compare[];
  readonly success: readonly RequestOp[];
}

export function put(key: Uint8Array, value: string | Uint8Array): PutRequest {
  return { kind: "put", key, value: typeof value === "string" ? encodeUtf8(value) : value };
}

export function deleteOf(key: Uint8Array): DeleteRangeRequest {
  return { kind: "deleteRange", key };
}

export function isUnchanged({ key, modRevision }: Pick<JobKey, "key" | "modRevision">): Compare {
  return { key, result: "equal", target: "mod", modRevision };
}

export function isAbsent(key: Uint8Array): Compare {
  return { key, result: "equal", target: "version", version: 0 };
}

export function hasValue(key: Uint8Array, value: string): Compare {
  return { key, result: "equal", target: "value", value: encodeUtf8(value) };
}

/** A nested transaction. */
export function onlyIf(compare: readonly Compare[], success: readonly RequestOp[]): TxnRequest {
  return { kind: "txn", compare, success, failure: [] };
}

/** A generated id has the time of its first index key. So most jobs save the hint's two writes. */
export function hasHint({ id, time, group }: Pick<IndexedJob, "id" | "time" | "group">): boolean {
  return group !== undefined || time !== timeOfId(id);
}

/** Tells `Queue.get` the time in the job's new index key. */
export function hintAt({ format }: QueueHost, id: string, time: number): PutRequest | DeleteRangeRequest {
  const key = format.hintKey(id);
  return time === timeOfId(id) ? deleteOf(key) : put(key, placeValue({ time }));
}

/** Returns whether the conditions have held. */
export async function commitWrite({ client }: QueueHost, write: Write, call: SendOptions): Promise<boolean> {
  const { compare, success } = write;
  return (await client.send({ kind: "txn", compare, success, failure: [] } as const, call)).result.succeeded;
}
