/** Which errors of an application fail a run. */
import { causesOf, errorChainOf, isError, StoreError } from "../../base/errors.ts";

/** These errors mean that the program's request is wrong, whatever the faults. */
const MISTAKES: readonly string[] = ["INVALID_ARGUMENT", "PERMISSION_DENIED", "UNAUTHENTICATED"];

const NETWORK_ERRORS: readonly unknown[] = ["ECONNRESET", "ECONNREFUSED", "ECONNABORTED", "ETIMEDOUT", "EPIPE"];

/** Whether a correct program may get this error under faults, or when it is asked to stop. */
export function isCausedByFault(error: unknown, depth = 0): boolean {
  if (StoreError.is(error)) return error.code === "KEY_NOT_FOUND" || !MISTAKES.includes(error.status);
  if (!isError(error) || depth > 8) return false;
  if (error.name === "AbortError" || error.name === "TimeoutError") return true;
  if ("code" in error && NETWORK_ERRORS.includes(error.code)) return true;
  return causesOf(error).every((cause) => isCausedByFault(cause, depth + 1));
}

/** Whether an assertion of `node:assert` or of a test runner has failed. */
export function isAssertion(error: unknown): boolean {
  return isError(error) && (error.name === "AssertionError" || "matcherResult" in error);
}

/** Not `SyntaxError`: `response.json()` throws it if a fault has truncated the body, or has caused an error page. */
const PROGRAMMING_ERRORS: readonly string[] = ["TypeError", "ReferenceError", "RangeError"];

/**
 * Whether the error or one of its causes is a failed assertion, a programming error, or a wrong request. This is for the
 * function of a shard or a job, which may throw any other error to run again later.
 */
export function isBug(error: unknown): boolean {
  return errorChainOf(error).some((each) => {
    if (isAssertion(each)) return true;
    const mayBeBug = StoreError.is(each) || (isError(each) && PROGRAMMING_ERRORS.includes(each.name));
    // `fetch` reports a network error as a `TypeError`.
    return mayBeBug && !isCausedByFault(each);
  });
}
