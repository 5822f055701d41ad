/** Keeps a URL that no shell has expanded from becoming a new, empty backup target. */
import { MARKERS } from "../backup/names.ts";
import { badConfig } from "../base/errors.ts";
import { directoryOf, openBackupUrl, relativePathOf } from "../platform/node/backup-url.ts";
import { NodeClock } from "../platform/node/clock.ts";
import { checkNewDir, SHELL_SYNTAX_CAUSE } from "../platform/node/unexpanded-path.ts";

const LIST_TIMEOUT_MS = 10_000;

/** For a URL that `hasShellSyntax`. Throws `BAD_CONFIG` if the target does not exist yet. */
export async function checkNewTarget(url: string, signal: AbortSignal | undefined): Promise<void> {
  const directory = directoryOf(url);
  if (directory !== undefined) return checkNewDir("backup.url", url, relativePathOf(url) ?? directory);
  const target = await openBackupUrl(url);
  const timeout = new AbortController();
  const timer = new NodeClock().after(LIST_TIMEOUT_MS, () => timeout.abort());
  const limit = signal === undefined ? timeout.signal : AbortSignal.any([timeout.signal, signal]);
  // A target that is down may well have backups, and must not keep their cluster from starting.
  const markers = await target.list(MARKERS, limit).catch(() => undefined);
  timer.cancel();
  // Not the URL itself, whose comment may be a password.
  if (markers?.length === 0)
    throw badConfig(`backup.url ${SHELL_SYNTAX_CAUSE}. Write the plain URL. If you mean this name, percent-encode it`);
}
