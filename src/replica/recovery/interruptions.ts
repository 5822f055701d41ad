/** The errors of a `recover` that a stop or a lost connection has cut short. */
import { bareMessageOf, ERRORS, messageOf, type Outcome, StoreError } from "../../base/errors.ts";

/** A sentence that tells the operator whether an interrupted recovery may have happened. */
export function effectOfRecovery(outcome: Outcome): string {
  return outcome === "rejected"
    ? "Nothing was changed"
    : "The recovery may have happened: the replicas' status and logs show whether it has";
}

/**
 * Gives a `STOPPED` error of `recover` a message that names the cause, and says whether the recovery may have happened.
 * This applies only to an error with etcd's default message, which may come from the member's storage, or from a worker
 * thread. Returns any other error unchanged.
 */
export function explainStop(error: unknown, what: string = "a replica has stopped"): unknown {
  if (!StoreError.is(error, "STOPPED") || error.message !== ERRORS.STOPPED.message) return error;
  const { outcome, cause } = error;
  const isKnown = cause !== undefined && messageOf(cause) !== error.message;
  const detail = isKnown ? ` (${bareMessageOf(cause)})` : "";
  // The message asks to restart the stopped replica, because without it, the next recovery could take an older state.
  const message = `quorate: the recovery was cut short, because ${what}${detail}. ${effectOfRecovery(outcome)}. That replica may have the newest data, so run it again on its disk before the next try`;
  return new StoreError("STOPPED", { outcome, message, cause });
}
