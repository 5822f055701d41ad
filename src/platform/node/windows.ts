/** Workarounds for Windows. docs/operations/platforms.md has the consequences for users. */

import { exponentialBackoff } from "../../base/backoff.ts";
import { setTimeout } from "./real-time.ts";

export const isWindows: boolean = process.platform === "win32";

/** The errors with which Windows rejects a rename or a removal while a file is open. */
const IN_USE: ReadonlySet<string | undefined> = new Set(["EPERM", "EACCES", "EBUSY", "ENOTEMPTY"]);
/** The backoff doubles from the first value to the last, five seconds in total. */
const FIRST_BACKOFF_MS = 10;
const LAST_BACKOFF_MS = 2_560;

/**
 * Runs a rename or a removal. Windows rejects these while any process has a file in the directory open, and virus
 * scanners open each new file for a moment. So on Windows, this retries for five seconds. Then it throws the last error.
 */
export async function retryWhileInUse(change: () => Promise<void>): Promise<void> {
  for (let failures = 0; ; failures++) {
    const backoffMs = exponentialBackoff(FIRST_BACKOFF_MS, failures);
    try {
      return await change();
    } catch (error) {
      if (!isWindows || backoffMs > LAST_BACKOFF_MS || !IN_USE.has((error as NodeJS.ErrnoException).code)) throw error;
    }
    await new Promise<void>((resolve) => setTimeout(resolve, backoffMs));
  }
}
