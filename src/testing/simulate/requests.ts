/** Says what a request does, in terms of keys and in words. */
import { decodeUtf8, equalBytes, toByteString } from "../../base/bytes.ts";
import { queueKeyOf } from "../../lock-queue/queue.ts";
import { prefixEnd, type Span, spanOf } from "../../protocol/range.ts";
import type { Request, RequestOp } from "../../protocol/requests.ts";
import type { Result } from "../../protocol/responses.ts";
import { keyText } from "./journal.ts";

export type KeyOp = Exclude<RequestOp, { readonly kind: "txn" }>;

/** The reads and writes of keys in a request, from all branches. */
export function opsOf(request: Request): KeyOp[] {
  switch (request.kind) {
    case "txn":
      return [...request.success, ...request.failure].flatMap(opsOf);
    case "children":
      return [{ kind: "range", key: request.prefix, rangeEnd: prefixEnd(request.prefix) }];
    case "enqueue": {
      const { name, lease, value, ttl } = request;
      return [{ kind: "put", key: queueKeyOf(name, "lock", lease).key, value, lease, ttl }];
    }
    case "range":
    case "put":
    case "deleteRange":
      return [request];
    default:
      return [];
  }
}

/** If the request is a transaction that ends with deletes of these keys, a copy without those deletes. */
export function withoutLastDeletes(request: Request, keys: readonly Uint8Array[]): Request {
  if (request.kind !== "txn") return request;
  const length = 1 + request.success.findLastIndex((op) => !keys.some((key) => deletesOnly(op, key)));
  return length === request.success.length ? request : { ...request, success: request.success.slice(0, length) };
}

export const deletesOnly = (op: RequestOp, key: Uint8Array): boolean =>
  op.kind === "deleteRange" && op.rangeEnd === undefined && equalBytes(op.key, key);

export const spanOfOp = (op: KeyOp): Span => spanOf(op.key, op.kind === "put" ? undefined : op.rangeEnd);

/** The keys in the conditions of a request. */
export function comparedKeys(request: Request): Span[] {
  if (request.kind !== "txn") return [];
  const nested = [...request.success, ...request.failure].flatMap(comparedKeys);
  return [...request.compare.map(({ key, rangeEnd }) => spanOf(key, rangeEnd)), ...nested];
}

/** The operations that have run, each with its result. */
export function executed(request: Request, result: Result): (readonly [KeyOp, Result])[] {
  if (request.kind !== "txn" || result.kind !== "txn") return opsOf(request).map((op) => [op, result]);
  return (result.succeeded ? request.success : request.failure).flatMap((op, i) => executed(op, result.results[i]!));
}

export function hasWritten([op, result]: readonly [KeyOp, Result]): boolean {
  return op.kind === "put" || (result.kind === "deleteRange" && result.deleted > 0);
}

/** If the operation enters the queue of a lock, the queue's prefix. */
export function queueEnteredBy(op: KeyOp): string | undefined {
  if (op.kind !== "put" || op.lease === undefined) return undefined;
  const [key, id] = [toByteString(op.key), op.lease.toString(16)];
  return key.endsWith(`/${id}`) ? key.slice(0, -id.length) : undefined;
}

const VALUE_BYTES = 40;

function valueText(value: Uint8Array): string {
  const text = decodeUtf8(value.subarray(0, VALUE_BYTES)).replace(/\p{Cc}/gu, " ");
  return `"${text}${value.length > VALUE_BYTES ? "..." : ""}"`;
}

export const spanText = ({ single, low }: Span): string => `${keyText(low)}${single ? "" : "*"}`;

export function describeOp(op: KeyOp, result?: Result): string {
  const keys = spanText(spanOfOp(op));
  if (op.kind === "put") return `puts ${keys} = ${valueText(op.value)}`;
  if (op.kind === "deleteRange") return `deletes ${keys}`;
  if (result?.kind !== "range") return `reads ${keys}`;
  if (op.rangeEnd !== undefined) return `reads ${keys}: ${result.count} ${result.count === 1 ? "key" : "keys"}`;
  return `reads ${keys}: ${result.kvs[0] === undefined ? "nothing" : valueText(result.kvs[0].value)}`;
}

export function describe(request: Request, result: Result): string {
  const ops = executed(request, result);
  const text =
    ops
      .slice(0, 3)
      .map(([op, each]) => describeOp(op, each))
      .join(", ") + (ops.length > 3 ? ", ..." : "");
  if (result.kind !== "txn" || comparedKeys(request).length === 0) return text;
  if (!result.succeeded) return "runs a transaction whose condition fails";
  return ops.length === 0 ? "runs a transaction whose condition holds" : `${text} (its condition holds)`;
}
