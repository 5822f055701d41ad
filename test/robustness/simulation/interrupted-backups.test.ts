/** A replica stops at each step of a backup, on virtual time. No part of an object may get a name in the target. */
import { expect, test } from "vitest";
import { Catalog } from "../../../src/backup/catalog.ts";
import { nameOf } from "../../../src/backup/names.ts";
import { StoreError } from "../../../src/base/errors.ts";
import type { BackupTarget } from "../../../src/platform/backup-target.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { backupsOf, withBackup } from "../../support/backup-scenario.ts";
import { type Rig, started } from "../../support/replica-scenario.ts";

const DAY_MS = 86_400_000;
/** Longer than a stop needs to abort the calls in flight. */
const STEP_MS = 1_000;

/** Awaits `step` before each call and each chunk. Like a disk, it goes on although the signal has aborted. */
function stepwise(inner: BackupTarget, step: (what: string) => Promise<void>): BackupTarget {
  async function* stepped(what: string, chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    await step(what);
    for await (const chunk of chunks) {
      yield chunk;
      await step(what);
    }
  }
  return {
    put: (name, chunks, signal) => inner.put(name, stepped(`put ${name}`, chunks), signal),
    create: inner.create,
    get: async (name, signal) => {
      await step(`get ${name}`);
      const chunks = await inner.get(name, signal);
      return chunks && name.startsWith("backups/") ? stepped(`read ${name}`, chunks) : chunks;
    },
    list: (prefix, signal) => step(`list ${prefix}`).then(() => inner.list(prefix, signal)),
    delete: (name, signal) => step(`delete ${name}`).then(() => inner.delete(name, signal)),
  };
}

/**
 * Runs a backup: a log object, a snapshot, their verification, and retention. Calls `stop` during the step with this number,
 * which then takes long. `step` is undefined if the backup has fewer steps.
 */
async function stoppedAt(number: number, stop: (rig: Rig) => void): Promise<{ rig: Rig; step: string | undefined }> {
  let stepsLeft = Infinity;
  let step: string | undefined;
  const rig: Rig = await started(1, ["a"], (replicas) => {
    const { backupTarget, clock } = replicas.world;
    const target = stepwise(backupTarget.through(clock), async (what) => {
      if (stepsLeft-- !== 0) return;
      step = what;
      stop(rig);
      await sleep(clock, STEP_MS);
    });
    return withBackup({ target, intervalMs: 100, keepLast: 1, keepHourly: 0, keepDaily: 0 })(replicas);
  });
  await rig.world.runFor(500);
  const first = nameOf(backupsOf(rig).at(-1)!);
  await rig.put("a", "2");
  rig.world.host("a").drift.jumpWall(DAY_MS);
  stepsLeft = number;
  await rig.until(() => step !== undefined || !rig.world.backupTarget.objects.has(first), 5_000);
  if (step !== undefined) await rig.until(() => !rig.replicas.running.has("a"), 20_000);
  await rig.world.runFor(2 * STEP_MS);
  return { rig, step };
}

test.each<[string, (rig: Rig) => void]>([
  ["closes", ({ replicas }) => void replicas.close("a")],
  ["fails", ({ replicas }) => replicas.get("a").autopilot.member!.fail(new StoreError("DISK_FAILED"))],
  ["is killed", ({ replicas }) => replicas.kill("a")],
])("each object verifies after a replica %s, at each step of a backup", async (how, stop) => {
  const steps: string[] = [];
  for (;;) {
    const { rig, step } = await stoppedAt(steps.length, stop);
    if (step === undefined) break;
    steps.push(step);
    const { world } = rig;
    const catalog = new Catalog(world.host("reader").boot(), world.backupTarget.through(world.clock));
    await world.settle(catalog.areIntact(backupsOf(rig)));
    expect([...catalog.corrupt], step).toEqual([]);
    const [newest] = (await world.settle(catalog.contents())).backups;
    expect(newest, step).toBeDefined();
    if (how !== "closes") continue;
    expect([newest, rig.replicas.failures], step).toMatchObject([{ isSealed: true, revision: 3 }, []]);
  }
  for (const kind of [/^put .*\.log$/, /^read .*\.log$/, /^put .*\.snap$/, /^read .*\.snap$/, /^delete /]) {
    expect(steps).toContainEqual(expect.stringMatching(kind));
  }
});
