/** Corruption errors: what is corrupt, and where. raft-host/bootstrap/initial-state.ts adds the recovery instructions. */
import { type ErrorDetails, StoreError } from "../base/errors.ts";

export function walCorrupt(what: string, details: ErrorDetails = {}, cause?: unknown): StoreError {
  return new StoreError("WAL_CORRUPT", {
    message: `quorate: the write-ahead log is corrupt: ${what}`,
    details,
    cause,
  });
}

export function stateCorrupt(what: string, details: ErrorDetails = {}, cause?: unknown): StoreError {
  return new StoreError("STATE_CORRUPT", {
    message: `quorate: the state database is corrupt: ${what}`,
    details,
    cause,
  });
}

/** `FORMAT_TOO_NEW` or `FORMAT_TOO_OLD`, for a `version` that differs from the `known` one. */
export function otherFormat(what: string, version: number, known: number): StoreError {
  const [code, age] = version > known ? (["FORMAT_TOO_NEW", "newer"] as const) : (["FORMAT_TOO_OLD", "older"] as const);
  return new StoreError(code, {
    explanation: `${what} has format ${version}, this version reads format ${known}. Start the ${age} version again`,
    details: { version, known },
  });
}

/** If a disk error reports missing or corrupt files, returns `corrupt(...)` instead. Returns other errors unchanged. */
export function asCorruption(error: unknown, corrupt: typeof walCorrupt, where: string): unknown {
  if (!StoreError.is(error, "DISK_FAILED")) return error;
  const reason = error.details.reason;
  return reason === "missing" || reason === "corrupt" ? corrupt(`${where}: ${error.message}`, {}, error) : error;
}
