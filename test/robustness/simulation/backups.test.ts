/** Automatic backups, on virtual time. */
import { expect, test } from "vitest";
import { nameOf } from "../../../src/backup/names.ts";
import { describeBackups } from "../../../src/health/backup.ts";
import { checkHealth } from "../../../src/health/checks.ts";
import { backupsOf, corrupt, INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { type Rig, started, THREE } from "../../support/replica-scenario.ts";

const statsOf = async ({ world, replicas }: Rig) => (await world.settle(replicas.get("a").client.stats())).members;

async function backedUp(rig: Rig, value: string, limitMs = INTERVAL_MS + 1_100): Promise<void> {
  const { header } = await rig.put("a", value);
  await rig.until(() => backupsOf(rig)[0]?.revision === header.revision, limitMs);
  await rig.world.runFor(200);
}

test("a write is in the target after one interval, and an idle cluster uploads nothing", async () => {
  const rig = await started(1, THREE, withBackup());
  await backedUp(rig, "2");
  const before = backupsOf(rig);
  await rig.world.runFor(4 * INTERVAL_MS);
  expect(backupsOf(rig)).toEqual(before);
  expect(describeBackups(await statsOf(rig))).toMatch(/^every 5 s, the last was current [0-5] s ago$/);
  expect(rig.warnings).toEqual([]);
});

test("new leaders keep the schedule, and retention thins out", async () => {
  const rig = await started(2, THREE, withBackup({ keepLast: 2 }));
  const seen = new Set<string>();
  for (let second = 0; second < 30; second++) {
    await rig.put("a", String(second));
    void rig.replicas.get(rig.replicas.leader!).autopilot.member!.replica.transferLeadership();
    await rig.world.runFor(1_000);
    for (const backup of backupsOf(rig)) seen.add(nameOf(backup));
  }
  expect(seen.size).toBeGreaterThanOrEqual(5);
  expect(seen.size).toBeLessThanOrEqual(8);
  expect(backupsOf(rig).map(nameOf)).toEqual([...seen].slice(-2).reverse());
});

test.each(["down", "hanging", "full", "lossy"] as const)(
  "a target that is %s stops no write, is reported, and is used again",
  async (fault) => {
    const rig = await started(3, THREE, withBackup());
    await backedUp(rig, "2");
    rig.world.backupTarget.fault = fault;
    for (let second = 0; second < 40; second++) {
      await rig.world.settle(rig.replicas.get("b").client.put("key", "3"), 100);
      await rig.world.runFor(1_000);
    }
    expect(checkHealth(await statsOf(rig)).map(({ id }) => id)).toContain("BackupsFail");
    expect(rig.warnings.filter((line) => line.includes("the backup has failed"))).toHaveLength(1);
    rig.world.backupTarget.fault = undefined;
    await backedUp(rig, "4", 15_000);
    expect(checkHealth(await statsOf(rig)).map(({ id }) => id)).not.toContain("BackupsFail");
  },
);

test("an upload that is corrupt when it is read back is deleted, and no older one is", async () => {
  const rig = await started(4, THREE, withBackup({ keepLast: 1 }));
  await backedUp(rig, "2");
  const before = backupsOf(rig);
  await rig.put("a", "3");
  await rig.until(() => backupsOf(rig).length > before.length, 2 * INTERVAL_MS);
  corrupt(rig, nameOf(backupsOf(rig)[0]!));
  await rig.world.runFor(200);
  expect(backupsOf(rig)).toEqual(before);
  expect(rig.warnings.join()).toContain("the snapshot cannot be used");
});

test("a cluster writes nothing to the target of another one", async () => {
  const other = await started(5, ["a"], withBackup());
  await backedUp(other, "2");
  const rig = await started(6, ["a"], withBackup({ keepLast: 1 }));
  const { objects } = rig.world.backupTarget;
  await backedUp(rig, "2");
  objects.clear();
  for (const entry of other.world.backupTarget.objects) objects.set(...entry);
  await rig.put("a", "3");
  await rig.world.runFor(3 * INTERVAL_MS);
  expect(objects).toEqual(other.world.backupTarget.objects);
  expect(rig.warnings.join()).toContain("give each cluster a backup URL of its own");
});
