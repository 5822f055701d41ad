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
import type { KeyValue } from "../protocol/key-value.ts";
import { endsWithLease, SLASH } from "../protocol/lock-keys.ts";
import type { Compare, RangeRequest, Request, TxnRequest } from "../protocol/requests.ts";
import type { KeyAhead, Response, ResultOf } from "../protocol/responses.ts";
import type { CallContext } from "./retry.ts";

/** Retries an idempotent request until it gets a response or a non-retryable error, or until the call is cancelled. */
export type RetryingSend = <Q extends Request>(request: Q) => Promise<QueueResponse<Q>>;

export type QueueResponse<Q extends Request> = Response<ResultOf<Q>> & {
  /** True if an earlier attempt got no response, and may have been applied. */
  readonly isRetried: boolean;
  /** When the attempt was sent that got the response. */
  readonly sentAt: number;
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
      const sentAt = context.clock.now();
      try {
        const { header, result } = await send(request, call);
        return { header, result, isRetried, sentAt };
      } catch (error) {
        isRetried ||= StoreError.is(error) && error.outcome !== "rejected";
        throw error;
      }
    });
  };
}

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

export function nameOf({ prefix }: Pick<QueueKey, "prefix">): Uint8Array {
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

export function createdAt(key: Uint8Array, createRevision: number): Compare {
  return { key, result: "equal", target: "create", createRevision };
}

/** Whether there is a new leader, or a new value of the leader, since an observer got `sent`. */
export function isNewLeader(sent: Pick<KeyValue, "key" | "modRevision"> | undefined, kv: KeyValue): boolean {
  // One transaction may write several candidates in one revision, so compare the keys too.
  return sent === undefined || sent.modRevision !== kv.modRevision || !equalBytes(sent.key, kv.key);
}

/** Whether a caller must not wait for the key `before`, which is ahead of it in the queue. */
export type IsForeign = (queueKey: Pick<QueueKey, "prefix">, before: KeyAhead) => boolean;

export const hasNoLease: IsForeign = (_, { lease }) => lease === NO_LEASE;

export const hasOtherName: IsForeign = (queueKey, before) =>
  before.key.lastIndexOf(SLASH) >= queueKey.prefix.length || !endsWithLease(before);

/**
 * The error for a caller that would wait for a foreign key. Data may never be deleted. And the caller itself may hold
 * the lock with the longer name, such as `a/b` in the queue of `a`.
 */
export function foreignKey(queueKey: Pick<QueueKey, "kind" | "prefix">, before: KeyAhead): StoreError {
  const { kind } = queueKey;
  const [name, key] = [nameOf(queueKey), before.key].map(decodeUtf8);
  if (!endsWithLease(before)) {
    return malformedRequest(
      `the queue of "${name}" is at "${name}/", and the key "${key}" is there too: use "${kind}s/${name}"`,
    );
  }
  return malformedRequest(
    `the ${kind} "${name}" would wait for "${key!.replace(/\/[^/]*$/, "")}", whose keys are in its queue: ` +
      `give it a name that no other name begins with, such as "${name}/all"`,
  );
}

/** The error for a caller with several names that keeps blocking one queue while it waits in another. */
export function deadlock(waitsFor: QueueKey, blocks: QueueKey): StoreError {
  const [a, b] = [waitsFor, blocks].map((queueKey) => decodeUtf8(nameOf(queueKey)));
  const message =
    `quorate: probable deadlock: this call waited for "${a}" and blocked "${b}", again and again. ` +
    `If holders of "${a}" acquire "${b}", nest the locks here too, or acquire both in one call everywhere`;
  return new StoreError("TOO_MANY_CONFLICTS", { message });
}

/** A linearizable read. Returns its response if all keys exist with the create revision `token`. */
export async function confirmKeys(
  queueKeys: readonly QueueKey[],
  token: Revision,
  send: RetryingSend,
): Promise<Pick<QueueResponse<Request>, "header" | "sentAt"> | undefined> {
  const read: RangeRequest = { kind: "range", key: queueKeys[0]!.key };
  if (queueKeys.length === 1) {
    const response = await send(read);
    return response.result.kvs[0]?.createRevision === token ? response : undefined;
  }
  const compare = queueKeys.map(({ key }) => createdAt(key, token));
  // Without an operation, the transaction would be serializable.
  const response = await send<TxnRequest>({ kind: "txn", compare, success: [read], failure: [read] });
  return response.result.succeeded ? response : undefined;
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

/**
 * The error for a violated invariant of mutual exclusion (docs/internals/spec/locks.md#invariants). It must fail only
 * the call, so never let it escape from a timer or a callback.
 */
export function violated(invariant: string): StoreError {
  return new StoreError("INTERNAL", {
    outcome: "unknown",
    message: `quorate: an invariant was violated: ${invariant}`,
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
