import type { MemberStats } from "./stats.ts";

/**
 * The automatic backups in words, for `quorate status`, `quorate doctor` and the web UI. Such as "to s3://bucket/app, every
 * 5 s, the last was current 2 s ago. The last upload was 3 min ago. You can go back 12 days, and to any moment of the last
 * 25 h". Undefined if the cluster has none.
 */
export function describeBackups(members: readonly MemberStats[]): string | undefined {
  const all = members.flatMap(({ now, backupUrl }) =>
    now !== undefined && now.backupIntervalMs > 0 ? [{ ...now, backupUrl }] : [],
  );
  const [newest] = all.sort((a, b) => b.lastBackupAt - a.lastBackupAt);
  if (newest === undefined) return undefined;
  const { time, lastBackupAt, backupIntervalMs, backupUrl } = newest;
  const target = backupUrl === undefined ? "" : `to ${backupUrl}, `;
  const last = lastBackupAt === 0 ? "none is known yet" : `the last was current ${duration(time - lastBackupAt)} ago`;
  const failure = all.some(({ backupFailures }) => backupFailures > 0) ? ", and the last attempt has failed" : "";
  const state = `${target}every ${backupIntervalMs / 1_000} s, ${last}${failure}`;
  const leader = all.find(({ lastUploadAt, oldestBackupAt }) => lastUploadAt > 0 && oldestBackupAt > 0);
  if (leader === undefined) return state;
  const age = (at: number): string => duration(leader.time - at);
  const daily = leader.oldestBackupAt < leader.backupsGaplessSince ? `${age(leader.oldestBackupAt)}, and ` : "";
  return `${state}. The last upload was ${age(leader.lastUploadAt)} ago. You can go back ${daily}to any moment of the last ${age(leader.backupsGaplessSince)}`;
}

/** Rounded down, so that it promises no more than there is. */
function duration(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1_000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7_200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3_600)} h` : `${Math.floor(seconds / 86_400)} days`;
}
