/**
 * Decides whether the client sends a request again after an error. A read may always be repeated, and so may a numbered
 * write (exactly-once.ts) with the same number. Any other write may be repeated only if it certainly was not applied.
 */
import { type ErrorCode, StoreError } from "../base/errors.ts";
import { ruleOf } from "../protocol/request-table.ts";
import type { Request } from "../protocol/requests.ts";

/** Another attempt may succeed, even at the same member. `TOO_MANY_REQUESTS` is not here: the caller must slow down. */
const TEMPORARY: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "NO_LEADER",
  "LEADER_CHANGED",
  "TIMEOUT",
  "DEADLINE_EXCEEDED",
]);

/** After these errors, another member may serve the request. */
const MEMBER_TROUBLE: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "UNAVAILABLE",
  "STOPPED",
  "CONNECTION_LOST",
  "MEMBER_REMOVED",
  "DISK_FAILED",
  "DISK_FULL",
  "WAL_CORRUPT",
  "STATE_CORRUPT",
]);

/** The member cannot serve the request, but another one can. The call fails only after all members have refused. */
const NOT_HERE: ReadonlySet<ErrorCode> = new Set<ErrorCode>(["NOT_LEADER", "NOT_SUPPORTED_FOR_LEARNER"]);

export function isRefusedHere(error: unknown): boolean {
  return StoreError.is(error) && NOT_HERE.has(error.code);
}

/**
 * Whether the next call should go to another member. After `LEADER_CHANGED`, the same member is as good as any other.
 */
export function isMemberTrouble(error: unknown): boolean {
  if (!StoreError.is(error) || error.code === "LEADER_CHANGED") return false;
  return MEMBER_TROUBLE.has(error.code) || NOT_HERE.has(error.code) || TEMPORARY.has(error.code);
}

/**
 * Whether the request may be sent again. `refusals` is how many members have refused it (`isRefusedHere`). `members` is
 * how many the client can ask, 0 if it uses the member in its own process.
 */
export function mayRetry(request: Request, error: unknown, refusals: number, members: number): boolean {
  if (!StoreError.is(error)) return false;
  if (error.outcome !== "rejected" && ruleOf(request, "changes") !== "nothing") return false;
  return mayHelp(error, refusals, members);
}

/** Another attempt, here or at another member, may succeed. */
function mayHelp(error: StoreError, refusals: number, members: number): boolean {
  if (NOT_HERE.has(error.code)) return refusals < members;
  return TEMPORARY.has(error.code) || (members > 0 && MEMBER_TROUBLE.has(error.code));
}

/**
 * Errors that a numbered write gets when it is applied. The cluster keeps the error, so every further attempt would get
 * the same one.
 */
const SETTLING: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "COMPACTED",
  "FUTURE_REVISION",
  "KEY_NOT_FOUND",
  "LEASE_NOT_FOUND",
  "LEASE_EXISTS",
  "LEASE_TTL_TOO_LARGE",
  "TOO_MANY_KEYS",
]);

/** The error is the final answer to a numbered write, whichever attempt got it. */
export function settles(error: StoreError): boolean {
  return error.outcome === "applied" || (error.outcome === "rejected" && SETTLING.has(error.code));
}

/**
 * What to do after a failed attempt of a numbered write: send it "again" with the same number, "anew" with a new one,
 * or "end" the call. A new number is safe only if the write certainly was not applied.
 */
export function nextStep(
  error: unknown,
  refusals: number,
  members: number,
  wasUnknown: boolean,
): "again" | "anew" | "end" {
  if (!StoreError.is(error) || settles(error)) return "end";
  if (error.code === "CLIENT_EXPIRED") return wasUnknown ? "end" : "anew";
  return mayHelp(error, refusals, members) ? "again" : "end";
}

/**
 * The error that the caller of a numbered write gets. Its outcome is "unknown" if any attempt ended that way, unless
 * the error is final.
 */
export function endOf(error: unknown, wasUnknown: boolean): unknown {
  if (!wasUnknown || !StoreError.is(error) || error.outcome === "unknown" || settles(error)) return error;
  const { code, message, details, cause } = error;
  return new StoreError(code, { outcome: "unknown", message, details, cause: cause ?? error });
}

const FIRST_PAUSE_MS = 25;
const LONGEST_PAUSE_MS = 500;

/**
 * Milliseconds before the next attempt. The client pauses only after it has asked every member once. The pause doubles
 * with each such round. `chance`, a random number in [0, 1), keeps many clients from coming back at the same moment.
 */
export function pauseMs(attempts: number, members: number, chance: number): number {
  const ring = Math.max(1, members);
  if (attempts % ring !== 0) return 0;
  const doublings = Math.min(attempts / ring - 1, 10);
  return Math.min(LONGEST_PAUSE_MS, FIRST_PAUSE_MS * 2 ** doublings) * (0.5 + chance / 2);
}
