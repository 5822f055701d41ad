/**
 * The keys of `isOwner()` and of a queue's `op.add` are *bound* to the namespace of their lock or queue. Otherwise a
 * transaction of another namespace would use them in the wrong place: the fence would always be false, and no worker would
 * find the job.
 */
import { concatBytes, equalBytes } from "../base/bytes.ts";
import { malformedRequest } from "../base/errors.ts";
import { quoted } from "../base/printable.ts";
import { TXN_DEPTH_MAX } from "../protocol/msgpack.ts";
import type { RequestOp, TxnRequest } from "../protocol/requests.ts";
import { strippedKey } from "./prefix.ts";

/** A global symbol, because `quorate` and `quorate/client` each have their own copy of this file. */
const OWN_PREFIX: unique symbol = Symbol.for("quorate.fence");

/** The key has the mark, so that a copy of the condition is bound too. */
type BoundKey = Uint8Array & { readonly [OWN_PREFIX]?: Uint8Array };

/** Binds the key of a condition, or of an operation on one key, to the namespace `prefix`. */
export function boundTo<P extends { readonly key: Uint8Array }>(prefix: Uint8Array, part: P): P {
  const key = Object.defineProperty(new Uint8Array(part.key), OWN_PREFIX, { value: prefix });
  return { ...part, key };
}

/** Makes all bound keys relative to the namespace `prefix`. Throws `INVALID_REQUEST` if one is outside it. */
export function resolveKeys(prefix: Uint8Array, txn: TxnRequest, depth = 0): TxnRequest {
  // The encoder rejects this transaction. Its depth must not overflow the stack before that.
  if (depth > TXN_DEPTH_MAX) return txn;
  const resolveOp = (op: RequestOp): RequestOp =>
    op.kind === "txn" ? resolveKeys(prefix, op, depth + 1) : resolveKey(prefix, op);
  return {
    ...txn,
    compare: txn.compare.map((condition) => resolveKey(prefix, condition)),
    success: txn.success.map(resolveOp),
    failure: txn.failure.map(resolveOp),
  };
}

function resolveKey<P extends { readonly key: BoundKey }>(prefix: Uint8Array, part: P): P {
  const ownPrefix = part.key[OWN_PREFIX];
  if (ownPrefix === undefined || equalBytes(ownPrefix, prefix)) return part;
  const fullKey = concatBytes([ownPrefix, part.key]);
  const key = strippedKey(prefix, fullKey);
  if (key !== undefined) return { ...part, key };
  throw malformedRequest(
    `the key ${quoted(fullKey)} is outside the namespace ${quoted(prefix)} of this transaction: ` +
      "use the client's txn(), with whole keys",
  );
}
