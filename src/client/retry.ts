/**
 * The retry policy and backoff. Reads are always safe to retry. So are writes with a sequence number (exactly-once.ts),
 * because the cluster deduplicates them. Other writes are retried only after the outcome "rejected".
 */

import { exponentialBackoff, withJitter } from "../base/backoff.ts";
import { type ErrorCode, StoreError } from "../base/errors.ts";
import { isBacklogged } from "../protocol/channel.ts";
import { OLD_AUTH_REVISION } from "../protocol/identity.ts";
import { failsWithoutLeader, ruleOf } from "../protocol/request-table.ts";
import type { Request } from "../protocol/requests.ts";
import { hasTtlPut } from "../protocol/ttl-puts.ts";

/**
 * Transient errors: a retry may succeed, even on the same member. `TOO_MANY_REQUESTS` is not one of them, because the
 * caller must slow down.
 */
const TRANSIENT: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "NO_LEADER",
  "LEADER_CHANGED",
  "TIMEOUT",
  "DEADLINE_EXCEEDED",
]);

/** After these errors, failing over to another member may help. */
const MEMBER_FAILURES: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "UNAVAILABLE",
  "STOPPED",
  "CONNECTION_LOST",
  "MEMBER_REMOVED",
  "DISK_FAILED",
  "DISK_FULL",
  "WAL_CORRUPT",
  "STATE_CORRUPT",
]);

/**
 * This member cannot serve the request, but another one can. The call fails only after all members have rejected it.
 */
const WRONG_MEMBER: ReadonlySet<ErrorCode> = new Set<ErrorCode>(["NOT_LEADER", "NOT_SUPPORTED_FOR_LEARNER"]);

export function isWrongMember(error: unknown): boolean {
  return StoreError.is(error) && WRONG_MEMBER.has(error.code);
}

/**
 * Whether the cluster is an etcd that lacks a feature of the request, and no attempt was applied. The caller may then
 * fall back to other requests.
 */
export function isUnsupported(error: unknown): boolean {
  return StoreError.is(error, "NOT_SUPPORTED_BY_ETCD") && error.outcome === "rejected";
}

/** Whether etcd has rejected the request only because its users or roles have changed meanwhile, perhaps those of others. */
export function isOldAuthRevision(error: unknown): boolean {
  return StoreError.is(error, "UNAUTHENTICATED") && error.message === OLD_AUTH_REVISION;
}

/** Whether the sender of this request falls back to other requests if the cluster does not support it. */
export function hasFallback(request: Request): boolean {
  if (request.kind === "leaseRevoke") return request.createRevision !== undefined;
  return request.kind === "enqueue" || request.kind === "awaitTurn" || hasTtlPut(request);
}

/**
 * Whether the next call should fail over to another member. After `LEADER_CHANGED`, the same member is as good as any
 * other.
 */
export function shouldFailOver(error: unknown): boolean {
  if (!StoreError.is(error) || error.code === "LEADER_CHANGED") return false;
  return MEMBER_FAILURES.has(error.code) || WRONG_MEMBER.has(error.code) || TRANSIENT.has(error.code);
}

/**
 * Whether later writes wait for the retry of a write that has failed with this error. These errors hit all writes in
 * flight, and a healthy cluster causes them too: a client reconnects when its auth token expires. After other errors, the
 * retry may take long, and must not hold up writes that could succeed.
 */
export function keepsOrder(error: unknown): boolean {
  return StoreError.is(error, "CONNECTION_LOST") || StoreError.is(error, "CLIENT_SESSION_EXPIRED");
}

/** Whether a member that has no leader would fail the request with this error. */
export function mayLackLeader(request: Request, error: unknown): boolean {
  if (!StoreError.is(error) || error.code === "LEADER_CHANGED") return false;
  return TRANSIENT.has(error.code) && failsWithoutLeader(request);
}

/** A long poll would show only after seconds that there is a leader again. Its caller polls again anyway. */
export function withoutWait<Q extends Request>(request: Q): Q {
  return request.kind === "awaitTurn" ? { ...request, waitMs: 0 } : request;
}

/**
 * Whether the request may be retried. `rejections` is the number of members that have rejected it (`isWrongMember`).
 * `members` is the number of members that the client can try, or 0 if it uses the embedded member.
 */
export function mayRetry(request: Request, error: unknown, rejections: number, members: number): boolean {
  if (!StoreError.is(error)) return false;
  if (error.outcome !== "rejected" && ruleOf(request, "changes") !== "nothing") return false;
  return isRetryable(error, rejections, members);
}

/** Whether a retry may succeed, on this member or another. */
function isRetryable(error: StoreError, rejections: number, members: number): boolean {
  if (WRONG_MEMBER.has(error.code)) return rejections < members;
  if (isBacklogged(error) || isOldAuthRevision(error)) return true;
  return TRANSIENT.has(error.code) || (members > 0 && MEMBER_FAILURES.has(error.code));
}

/**
 * Errors that arise when a write with a sequence number is applied. The cluster stores the error as the result, so
 * every retry would get the same one.
 */
const FINAL_ERRORS: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "COMPACTED",
  "FUTURE_REVISION",
  "KEY_NOT_FOUND",
  "LEASE_NOT_FOUND",
  "LEASE_EXISTS",
  "LEASE_TTL_TOO_LARGE",
  "TOO_MANY_KEYS",
]);

/** Whether the error is the final result of a write with a sequence number, whichever attempt received it. */
export function isFinal(error: StoreError): boolean {
  return error.outcome === "applied" || (error.outcome === "rejected" && FINAL_ERRORS.has(error.code));
}

/**
 * The next step after a failed attempt of a write with a sequence number.
 * - "retry": retry with the same number.
 * - "retryAsNew": retry with a new number. That is safe only if the write certainly was not applied.
 * - "fail": fail the call.
 */
export function nextStep(
  error: unknown,
  rejections: number,
  members: number,
  wasUnknown: boolean,
): "retry" | "retryAsNew" | "fail" {
  if (!StoreError.is(error) || isFinal(error)) return "fail";
  if (error.code === "CLIENT_SESSION_EXPIRED") return wasUnknown ? "fail" : "retryAsNew";
  return isRetryable(error, rejections, members) ? "retry" : "fail";
}

/**
 * The error for the caller of a write with a sequence number. Its outcome is "unknown" if any attempt had that outcome,
 * unless the error is final.
 */
export function finalError(error: unknown, wasUnknown: boolean): unknown {
  if (!wasUnknown || !StoreError.is(error) || error.outcome === "unknown" || isFinal(error)) return error;
  const { code, message, details, cause } = error;
  return new StoreError(code, { outcome: "unknown", message, details, cause: cause ?? error });
}

const INITIAL_BACKOFF_MS = 25;
const MAX_BACKOFF_MS = 500;

/**
 * Exponential backoff with jitter: the milliseconds before the next attempt. The client backs off only after it has
 * tried every member once. The delay doubles with each such round. `jitter`, a random number in [0, 1), keeps many
 * clients from retrying at the same moment.
 */
export function backoffMs(attempts: number, members: number, jitter: number): number {
  const ring = Math.max(1, members);
  if (attempts % ring !== 0) return 0;
  return withJitter(exponentialBackoff(INITIAL_BACKOFF_MS, attempts / ring - 1, MAX_BACKOFF_MS), jitter);
}
