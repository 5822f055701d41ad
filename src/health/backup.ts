import { shellWord } from "../base/shell-word.ts";
import type { MemberStats } from "./stats.ts";

/**
 * The automatic backups in words, for `quorate status`, `quorate doctor` and the web UI. Such as "to s3://bucket/app, every
 * 5 s. All writes are backed up. You can go back 12 days, and to any moment of the last 25 h, with `quorate recover
 * s3://bucket/app --to TIME`". Undefined if the cluster has none.
 */
export function describeBackups(members: readonly MemberStats[]): string | undefined {
  const all = members.flatMap(({ now, backupUrl }) =>
    now !== undefined && now.backupIntervalMs > 0 ? [{ ...now, backupUrl }] : [],
  );
  const [newest] = all.sort((a, b) => b.lastBackupAt - a.lastBackupAt);
  if (newest === undefined) return undefined;
  const { time, lastBackupAt, backupIntervalMs, backupUrl } = newest;
  const target = backupUrl === undefined ? "" : `to ${backupUrl}, `;
  const failure = all.some(({ backupFailures }) => backupFailures > 0) ? ", and the last upload has failed" : "";
  const schedule = `${target}every ${backupIntervalMs / 1_000} s`;
  if (lastBackupAt === 0 && !all.some(({ isLeader }) => isLeader === 1)) {
    return `${schedule}. Only a leader knows their state, and none responds. \`quorate snapshot list ${shellWord(backupUrl ?? "URL")}\` lists them`;
  }
  const state = `${schedule}. ${coverage(lastBackupAt, time)}${failure}`;
  const leader = all.find(({ lastUploadAt, oldestBackupAt }) => lastUploadAt > 0 && oldestBackupAt > 0);
  if (leader === undefined) return state;
  // Rounded down, so that it promises no more than there is.
  const age = (at: number): string => duration(leader.time - at, Math.floor);
  const daily = leader.oldestBackupAt < leader.backupsGaplessSince ? `${age(leader.oldestBackupAt)}, and ` : "";
  const command = `quorate recover ${shellWord(backupUrl ?? "URL")} --to TIME`;
  return `${state}. You can go back ${daily}to any moment of the last ${age(leader.backupsGaplessSince)}, with \`${command}\``;
}

/** A shell would act on the "?" and "&" of a URL. Double quotes work in every shell. */

/** While the target has all writes, the leader sets `lastBackupAt` to the time of its stats. */
function coverage(lastBackupAt: number, time: number): string {
  if (lastBackupAt === 0) return "No backup is known yet";
  if (lastBackupAt >= time) return "All writes are backed up";
  return `Writes of the last ${duration(time - lastBackupAt, Math.ceil)} may not be backed up yet`;
}

function duration(ms: number, round: (amount: number) => number): string {
  const seconds = Math.max(0, round(ms / 1_000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7_200) return `${round(seconds / 60)} min`;
  return seconds < 172_800 ? `${round(seconds / 3_600)} h` : `${round(seconds / 86_400)} days`;
}
