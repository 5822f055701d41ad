/** Recognises the requests that may take a lock. For etcd's clients, a lock is a transaction like any other. */
import { equalBytes } from "../../base/bytes.ts";
import { NO_LEASE } from "../../base/ids.ts";
import { endsWithLease } from "../../protocol/lock-keys.ts";
import type { Compare, PutRequest, Request, RequestOp } from "../../protocol/requests.ts";
import { dedicatedPrefix, isDedicated, RECORD_PREFIX } from "../../protocol/ttl-puts.ts";

/** With a `ttl`, the request grants the lease. Without a lease, the member grants one. */
export type LockLease = Pick<PutRequest, "lease" | "ttl">;

/** A condition, and the result that it has if an operation runs. */
type Known = readonly [condition: Compare, isTrue: boolean];

const NO_LOCKS: readonly LockLease[] = [];

/** The lease of each lock in the request. A plain put does not count: services register as `NAME/LEASE-ID` too. */
export function locksIn(request: Request): readonly LockLease[] {
  if (request.kind === "txn") return lockPutsIn(request, []);
  return request.kind === "enqueue" || request.kind === "lock" || request.kind === "campaign" ? [request] : NO_LOCKS;
}

function lockPutsIn(op: RequestOp, known: readonly Known[]): readonly LockLease[] {
  if (op.kind !== "txn") return op.kind === "put" && isLockPut(op, known) ? [op] : NO_LOCKS;
  const knownIf = (isTrue: boolean): Known[] => [...known, ...op.compare.map((each): Known => [each, isTrue])];
  // After a failure, nobody knows which of several conditions was false.
  const [onSuccess, onFailure] = [knownIf(true), op.compare.length === 1 ? knownIf(false) : known];
  return [
    ...op.success.flatMap((each) => lockPutsIn(each, onSuccess)),
    ...op.failure.flatMap((each) => lockPutsIn(each, onFailure)),
  ];
}

function isLockPut({ key, lease = NO_LEASE, ttl }: PutRequest, known: readonly Known[]): boolean {
  if (lease === NO_LEASE) return false;
  const existence = known.map((each) => existenceOf(key, each));
  // A former leader that proclaims a value must learn at once that its key is gone.
  if (endsWithLease({ key, lease })) return !existence.includes(true);
  // A put with a `ttl` is data. On etcd's API, our client names a lease of its own making instead.
  if (ttl !== undefined || isDedicated(lease, RECORD_PREFIX)) return false;
  return existence.includes(false) && !isDedicated(lease, dedicatedPrefix(key));
}

/** Whether the key exists. Undefined if the condition does not say so by the create revision. */
function existenceOf(key: Uint8Array, [condition, isTrue]: Known): boolean | undefined {
  if (condition.target !== "create" || condition.rangeEnd !== undefined || !equalBytes(condition.key, key)) return;
  const { result, createRevision } = condition;
  if (createRevision === 0 && result !== "less") return result === "equal" ? !isTrue : isTrue;
  return result === "equal" && isTrue ? true : undefined;
}
