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

export function tooNew(what: string, version: number, known: number): StoreError {
  return new StoreError("FORMAT_TOO_NEW", {
    message: `quorate: the data was written by a newer version: ${what} has format ${version}, this version supports up to ${known}. Start the newer version again`,
    details: { version, known },
  });
}

/** If a disk error reports missing or corrupt files, returns `corrupt(...)` instead. Returns other errors unchanged. */
export function asCorruption(error: unknown, corrupt: typeof walCorrupt, where: string): unknown {
  if (!StoreError.is(error, "DISK_FAILED")) return error;
  const reason = error.details.reason;
  return reason === "missing" || reason === "corrupt" ? corrupt(`${where}: ${error.message}`, {}, error) : error;
}
