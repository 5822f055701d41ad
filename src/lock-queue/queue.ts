/**
 * The wait queue of a lock or an election, with the same keys as etcd's: `<name>/<lease in hexadecimal>`
 * (etcd-semantics 6.2 and 6.3). The lease with the oldest key holds the lock, or is the leader. The key's create
 * revision is the fencing token.
 *
 * Both the client's concurrency primitives and a member's lock and election services run this code.
 */

import { concatBytes, decodeUtf8, encodeUtf8, equalBytes, isBytes } from "../base/bytes.ts";
import { malformedRequest, StoreError } from "../base/errors.ts";
import { type LeaseId, NO_LEASE, type Revision } from "../base/ids.ts";
import type { KeyValue, ResponseHeader } from "../protocol/key-value.ts";
import type { Compare, RangeRequest, Request } from "../protocol/requests.ts";
import type { KeyAhead, OpResult, RangeResult, Response, ResultOf } from "../protocol/responses.ts";
import type { CallContext } from "./retry.ts";

/** Retries an idempotent request until it gets a response or a non-retryable error, or until the call is cancelled. */
export type RetryingSend = <Q extends Request>(request: Q) => Promise<QueueResponse<Q>>;

export type QueueResponse<Q extends Request> = Response<ResultOf<Q>> & {
  /** True if an earlier attempt got no response, and may have been applied. */
  readonly isRetried: boolean;
};

/** Sends a request once. */
export type Send = <Q extends Request>(
  request: Q,
  call: { readonly signal: AbortSignal },
) => Promise<Response<ResultOf<Q>>>;

export function withRetries(context: CallContext, send: Send): RetryingSend {
  return (request) => {
    let isRetried = false;
    return context.retry(async (call) => {
      try {
        return { ...(await send(request, call)), isRetried };
      } catch (error) {
        isRetried ||= StoreError.is(error) && error.outcome !== "rejected";
        throw error;
      }
    });
  };
}

/** A key whose deletion is awaited, at revision `from` or later. */
export interface AwaitedKey {
  readonly key: Uint8Array;
  readonly from: number;
}

/**
 * Resolves with the first of these keys that is deleted. Resolves with `undefined` if a compaction has removed the
 * events. The caller must then read the keys again.
 */
export type WaitForDeletion = (awaited: readonly AwaitedKey[]) => Promise<Uint8Array | undefined>;

const SLASH = 0x2f;

export type QueueKind = "lock" | "election";

export const NAMED: Readonly<Record<QueueKind, string>> = { lock: "a lock", election: "an election" };

export interface QueueKey {
  readonly kind: QueueKind;
  /**
   * All keys of the queue start with this prefix. As in etcd, the queue `a` also contains the keys of the queue `a/b`.
   */
  readonly prefix: Uint8Array;
  readonly key: Uint8Array;
  readonly lease: LeaseId;
}

/** Throws `INVALID_REQUEST` for an empty name. */
export function prefixOf(name: Uint8Array, kind: QueueKind): Uint8Array {
  if (!isBytes(name) || name.length === 0) throw malformedRequest(`${NAMED[kind]} needs a name`);
  return concatBytes([name, encodeUtf8("/")]);
}

export function queueKeyOf(name: Uint8Array, kind: QueueKind, lease: LeaseId): QueueKey {
  const prefix = prefixOf(name, kind);
  // Without padding, as etcd's Go client prints a lease (%x).
  return { kind, prefix, key: concatBytes([prefix, encodeUtf8(lease.toString(16))]), lease };
}

export function nameOf({ prefix }: QueueKey): Uint8Array {
  return prefix.subarray(0, -1);
}

export function queueOf(prefix: Uint8Array): { readonly key: Uint8Array; readonly rangeEnd: Uint8Array } {
  const rangeEnd = prefix.slice();
  // The last byte is a slash, so it cannot overflow.
  rangeEnd[rangeEnd.length - 1]! += 1;
  return { key: prefix, rangeEnd };
}

/** Reads the oldest key. Its lease holds the lock, or is the leader. */
export function first(prefix: Uint8Array): RangeRequest {
  return { kind: "range", ...queueOf(prefix), limit: 1, sortOrder: "ascend", sortTarget: "create" };
}

/** Counts the keys of the queue, in O(log n). A key that is alone holds the lock, or is the leader. */
export function countOf(prefix: Uint8Array): RangeRequest {
  const { key, rangeEnd } = queueOf(prefix);
  return { kind: "range", key, rangeEnd, countOnly: true };
}

export function firstOf(result: OpResult | undefined): KeyValue | undefined {
  return (result as RangeResult | undefined)?.kvs[0];
}

export function createdAt(key: Uint8Array, createRevision: number): Compare {
  return { key, result: "equal", target: "create", createRevision };
}

/** Whether there is a new leader, or a new value of the leader, since an observer got `sent`. */
export function isNewLeader(sent: Pick<KeyValue, "key" | "modRevision"> | undefined, kv: KeyValue): boolean {
  // One transaction may write several candidates in one revision, so compare the keys too.
  return sent === undefined || sent.modRevision !== kv.modRevision || !equalBytes(sent.key, kv.key);
}

/** Whether a caller must not wait for the key `before`, which is ahead of it in the queue. */
export type IsForeign = (queueKey: QueueKey, before: KeyAhead) => boolean;

export const hasNoLease: IsForeign = (_, { lease }) => lease === NO_LEASE;

export const hasOtherName: IsForeign = (queueKey, before) =>
  hasNoLease(queueKey, before) || before.key.lastIndexOf(SLASH) >= queueKey.prefix.length;

/**
 * Throws `INVALID_REQUEST` if `before` has no lease. Such a key is application data, not a lock or a candidate, and
 * waiting for its deletion would block forever.
 */
export function requireLease(queueKey: QueueKey, before: KeyAhead | undefined): void {
  if (before === undefined || !hasNoLease(queueKey, before)) return;
  const { kind, prefix } = queueKey;
  const [name, key] = [prefix.subarray(0, -1), before.key].map(decodeUtf8);
  throw malformedRequest(
    `the queue of "${name}" is at "${name}/", and the key "${key}" is there too: use "${kind}s/${name}"`,
  );
}

/** Throws if a caller must not wait for the key `before`, which is ahead of it in the queue. */
export type MayWaitFor = (queueKey: QueueKey, before: KeyAhead | undefined) => void;

/**
 * Like `requireLease`, but also throws `INVALID_REQUEST` if `before` belongs to a lock with a longer name, such as
 * `a/b` in the queue of `a`. The caller itself may hold that lock, and would then deadlock.
 */
export function requireSameName(queueKey: QueueKey, before: KeyAhead | undefined): void {
  requireLease(queueKey, before);
  const { kind, prefix } = queueKey;
  if (before === undefined || !hasOtherName(queueKey, before)) return;
  const end = before.key.lastIndexOf(SLASH);
  const [name, other] = [prefix.subarray(0, -1), before.key.subarray(0, end)].map(decodeUtf8);
  throw malformedRequest(
    `the ${kind} "${name}" would wait for "${other}", whose keys are in its queue: ` +
      `give it a name that no other name begins with, such as "${name}/all"`,
  );
}

/**
 * Waits until `key` is the oldest in the queue, with reads and watches only, as on etcd.
 *
 * `token` is its create revision. If the key is deleted, rejects with
 * `SESSION_LOST` if its lease is gone, and otherwise with `LOCK_RELEASED` or `ELECTION_NOT_LEADER`. Also throws the
 * error of `mayWaitFor`.
 */
export async function waitUntilFirst(
  queueKey: QueueKey,
  token: Revision,
  sendWithRetries: RetryingSend,
  deletion: WaitForDeletion,
  mayWaitFor: MayWaitFor,
): Promise<ResponseHeader> {
  const { prefix, key } = queueKey;
  mayWaitFor(queueKey, (await sendWithRetries({ ...first(prefix), maxCreateRevision: token - 1 })).result.kvs[0]);
  const predecessor: RangeRequest = { ...first(prefix), sortOrder: "descend", maxCreateRevision: token - 1 };
  /** The newest revision at which `key` is known to exist. */
  let seen: number = token;
  for (;;) {
    const { header, result } = await sendWithRetries(predecessor);
    const before = result.kvs[0];
    mayWaitFor(queueKey, before);
    if (before !== undefined) {
      // Watch only the predecessor, so that its deletion wakes one waiter and not all of them (no thundering herd).
      const gone = await deletion([
        { key, from: seen + 1 },
        { key: before.key, from: header.revision + 1 },
      ]);
      if (gone !== undefined && equalBytes(gone, key)) break;
      if (gone !== undefined) continue;
    }
    const mine = await sendWithRetries<RangeRequest>({ kind: "range", key });
    if (mine.result.kvs[0]?.createRevision !== token) break;
    if (before === undefined) return mine.header;
    seen = mine.header.revision;
  }
  return await throwKeyLost(queueKey, sendWithRetries);
}

/** Throws the error for a waiter whose key is deleted. It depends on whether the lease is gone too. */
export async function throwKeyLost({ kind, lease }: QueueKey, sendWithRetries: RetryingSend): Promise<never> {
  const { result } = await sendWithRetries({ kind: "leaseTimeToLive", id: lease } as const);
  throw result.ttl === -1 ? sessionLost(kind, lease) : queueKeyLost(kind);
}

/** True if the error says that the key was deleted, so that nothing is left to clean up. */
export function isQueueKeyLost(error: unknown): boolean {
  if (!StoreError.is(error)) return false;
  return error.code === "SESSION_LOST" || error.code === "LOCK_RELEASED" || error.code === "ELECTION_NOT_LEADER";
}

/** For a lock, the message is the one that etcd's clients show. */
export function sessionLost(kind: QueueKind, leaseId: LeaseId, cause?: unknown): StoreError {
  return new StoreError("SESSION_LOST", {
    message: `${kind === "lock" ? "mutex" : "election"}: session is expired`,
    details: { leaseId },
    cause,
  });
}

export function notHeld(kind: QueueKind): StoreError {
  return new StoreError(kind === "lock" ? "LOCK_RELEASED" : "ELECTION_NOT_LEADER");
}

function queueKeyLost(kind: QueueKind): StoreError {
  return kind === "lock"
    ? new StoreError("LOCK_RELEASED", { message: "mutex: the waiter's key was deleted" })
    : new StoreError("ELECTION_NOT_LEADER", { message: "election: the key of the candidate was deleted" });
}
