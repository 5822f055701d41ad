import type { MemberStats } from "./stats.ts";

/**
 * The automatic backups in words, for `quorate status`, `quorate doctor` and the web UI. Such as "every 60 s, the last
 * was current 12 s ago". Undefined if the cluster has none.
 */
export function describeBackups(members: readonly MemberStats[]): string | undefined {
  const all = members.flatMap(({ now }) => (now !== undefined && now.backupIntervalMs > 0 ? [now] : []));
  const [newest] = all.sort((a, b) => b.lastBackupAt - a.lastBackupAt);
  if (newest === undefined) return undefined;
  const { time, lastBackupAt, backupIntervalMs } = newest;
  const age = Math.max(0, Math.round((time - lastBackupAt) / 1_000));
  const last = lastBackupAt === 0 ? "none is known yet" : `the last was current ${age} s ago`;
  const isFailing = all.some(({ backupFailures }) => backupFailures > 0);
  return `every ${backupIntervalMs / 1_000} s, ${last}${isFailing ? ", and the last attempt has failed" : ""}`;
}
