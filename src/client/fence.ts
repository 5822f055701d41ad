/**
 * A fence is the condition that `isOwner()` returns. Its key is relative to the namespace of its lock. A transaction of
 * another namespace would look for the key in the wrong place, and the fence would always be false.
 */
import { concatBytes, equalBytes } from "../base/bytes.ts";
import { malformedRequest } from "../base/errors.ts";
import { quoted } from "../base/printable.ts";
import { TXN_DEPTH_MAX } from "../protocol/msgpack.ts";
import type { Compare, RequestOp, TxnRequest } from "../protocol/requests.ts";
import { strippedKey } from "./prefix.ts";

/** A global symbol, because `quorate` and `quorate/client` each have their own copy of this file. */
const LOCK_PREFIX: unique symbol = Symbol.for("quorate.fence");

/** The key has the mark, so that a copy of the condition is a fence too. */
type FenceKey = Uint8Array & { readonly [LOCK_PREFIX]?: Uint8Array };

/** Marks a condition as the fence of a lock in the namespace `prefix`. */
export function fenceIn(prefix: Uint8Array, condition: Compare): Compare {
  const key = Object.defineProperty(new Uint8Array(condition.key), LOCK_PREFIX, { value: prefix });
  return { ...condition, key };
}

/** Makes the keys of all fences relative to the namespace `prefix`. Throws `INVALID_REQUEST` if one is outside it. */
export function resolveFences(prefix: Uint8Array, txn: TxnRequest, depth = 0): TxnRequest {
  // The encoder rejects this transaction. Its depth must not overflow the stack before that.
  if (depth > TXN_DEPTH_MAX) return txn;
  const resolveOp = (op: RequestOp): RequestOp => (op.kind === "txn" ? resolveFences(prefix, op, depth + 1) : op);
  return {
    ...txn,
    compare: txn.compare.map((condition) => resolveFence(prefix, condition)),
    success: txn.success.map(resolveOp),
    failure: txn.failure.map(resolveOp),
  };
}

function resolveFence(prefix: Uint8Array, condition: Compare): Compare {
  const lockPrefix = (condition.key as FenceKey)[LOCK_PREFIX];
  if (lockPrefix === undefined || equalBytes(lockPrefix, prefix)) return condition;
  const fullKey = concatBytes([lockPrefix, condition.key]);
  const key = strippedKey(prefix, fullKey);
  if (key !== undefined) return { ...condition, key };
  throw malformedRequest(
    `the lock's key ${quoted(fullKey)} is outside the namespace ${quoted(prefix)} of this transaction: ` +
      "use the client's txn(), with whole keys",
  );
}
