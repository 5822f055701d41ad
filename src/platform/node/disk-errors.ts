/** Turns the errors of the operating system, and of the databases, into those of a `Disk`. */

import { isError, StoreError } from "../../base/errors.ts";
import { isOutOfDescriptors } from "./fd-limit.ts";
import { isWindows } from "./windows.ts";

const ACCESS_ADVICE = isWindows
  ? "Check that the member's user may modify the data directory, and that no other application has its files open"
  : "Root can give the data directory to the member's user, with `chown -R`";
/** LevelDB deletes its obsolete tables only after it has opened, and that writes a table. Their names do not tell them apart. */
const FULL_ADVICE =
  "A start needs some free space, and then frees what the member no longer uses. Delete other files on the volume, grow it, " +
  "or move the data directory to a larger one. Do not delete files in the data directory";

/**
 * `details.reason` of a new `DISK_FAILED` is "corrupt" or "failed". LevelDB passes on only the OS error message, and
 * Windows localizes it. An error in a language other than English counts as "failed".
 */
export function diskError(error: unknown, what: string, path: string): StoreError {
  if (StoreError.is(error)) return error;
  if (isOutOfDescriptors(error)) return shortageError(error, what, path, true);
  let text = "";
  let isCorrupt = false;
  for (let cause: unknown = error; isError(cause); cause = cause.cause) {
    const code = (cause as NodeJS.ErrnoException).code;
    if (code === "LEVEL_LOCKED") {
      return new StoreError("DATA_DIR_IN_USE", {
        cause: error,
        message: `quorate: the data directory is in use: another process holds ${path}; stop that process first`,
        details: { path },
      });
    }
    if (code === "LEVEL_CORRUPTION") isCorrupt = true;
    text += `${code ?? ""} ${cause.message} `;
  }
  if (/EROFS|Read-only file system/i.test(text)) {
    return new StoreError("DISK_FAILED", {
      cause: error,
      outcome: "unknown",
      message:
        "quorate: the data directory is on a file system that is mounted read-only. Copy the directory to another disk, and use the copy",
      details: { path, reason: "failed" },
    });
  }
  if (/ENOSPC|EDQUOT|No space left|quota exceeded|not enough space on the disk/i.test(text)) {
    return new StoreError("DISK_FULL", {
      cause: error,
      outcome: "unknown",
      message: `quorate: the disk is full: ${what} ${path}. ${FULL_ADVICE}`,
      details: { path },
    });
  }
  const advice = /EACCES|EPERM|Permission denied|Access is denied/i.test(text) ? `. ${ACCESS_ADVICE}` : "";
  // A missing file is corruption too, because LevelDB's manifest names it.
  if (/Corruption|No such file|does not exist|ENOENT|cannot find the (file|path)/.test(text)) isCorrupt = true;
  return new StoreError("DISK_FAILED", {
    cause: error,
    outcome: "unknown",
    message: `quorate: ${what} ${path} failed: ${text.trim()}${advice}`,
    details: { path, reason: isCorrupt ? "corrupt" : "failed" },
  });
}

export function shortageError(cause: unknown, what: string, path: string, isRetryable: boolean): StoreError {
  return new StoreError("DISK_FAILED", {
    cause,
    outcome: "unknown",
    message: `quorate: ${what} ${path} failed: too many open files. Raise the limit of file descriptors (ulimit -n, LimitNOFILE, fs.file-max), or look for a leak`,
    details: { path, reason: "failed", isDescriptorShortage: isRetryable },
  });
}

/** Rethrows the errors of `run` as `diskError`s. */
export async function withDiskErrors<T>(what: string, path: string, run: () => Promise<T>): Promise<T> {
  try {
    return await run();
  } catch (error) {
    throw diskError(error, what, path);
  }
}
