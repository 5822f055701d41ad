import { expect, test } from "vitest";
import { describeBackups } from "../../../src/health/backup.ts";
import type { MemberStats, Stats } from "../../../src/health/stats.ts";

const NOW = 1e12;
const HOUR = 3_600_000;
const CURRENT = { time: NOW, backupIntervalMs: 5_000, backupFailures: 0, lastBackupAt: NOW };
const REACH = { lastUploadAt: NOW - 9_000, oldestBackupAt: NOW - 300 * HOUR, backupsGaplessSince: NOW - 25.9 * HOUR };

test.each<[Partial<Stats>, string]>([
  [{}, "All writes are backed up"],
  [{ lastBackupAt: 0, isLeader: 1 }, "No backup is known yet"],
  [
    { lastBackupAt: 0, isLeader: 0 },
    "Only a leader knows their state, and none responds. `quorate snapshot list s3://b` lists them",
  ],
  [{ lastBackupAt: NOW - 200 }, "Writes of the last 1 s may not be backed up yet"],
  [
    { lastBackupAt: NOW - 130_000, backupFailures: 3 },
    "Writes of the last 3 min may not be backed up yet, and the last upload has failed",
  ],
  [
    REACH,
    "All writes are backed up. You can go back 12 days, and to any moment of the last 25 h, with `quorate recover s3://b --to TIME`",
  ],
])("%o reads: %s", (stats, text) => {
  const member = { backupUrl: "s3://b", now: { ...CURRENT, ...stats } } as MemberStats;
  expect(describeBackups([member])).toBe(`to s3://b, every 5 s. ${text}`);
});

test("a command has its URL in quotes if a shell would act on it", () => {
  const member = { backupUrl: "az://c?account=a&endpoint=e", now: { ...CURRENT, ...REACH } } as MemberStats;
  expect(describeBackups([member])).toContain('`quorate recover "az://c?account=a&endpoint=e" --to TIME`');
});
