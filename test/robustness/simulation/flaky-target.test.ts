/**
 * Copies and reboots, while calls of the backup target fail (docs/internals/design/backups.md#restored-disks).
 */
import { expect, test } from "vitest";
import { INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { budget } from "../../support/budget.ts";
import { copyOf, IS_COPY } from "../../support/copies.ts";
import { type Rig, started, THREE } from "../../support/replica-scenario.ts";

const ONE = ["a"];
const SEEDS = Array.from({ length: budget(4, 100) }, (_, i) => i + 1);

/** The seed also chooses the moment between two polls of the leader. */
async function backedUp(seed: number, hosts: readonly string[]): Promise<Rig> {
  const rig = await started(seed, hosts, withBackup());
  await rig.world.runFor(2 * INTERVAL_MS + ((370 * seed) % 5_000));
  return rig;
}

function oneInFive({ world }: Rig): () => boolean {
  const random = world.random("flaky target");
  return () => random() < 0.2;
}

async function expectRefusal(rig: Rig, copy: ReturnType<typeof copyOf>, limitMs = 90_000): Promise<void> {
  for (let ms = 0; ms < limitMs && !copy.reasons().every((reason) => reason.includes(IS_COPY)); ms += 1_000) {
    await rig.world.runFor(1_000);
    expect(copy.replicas.leader).toBeUndefined();
  }
  expect(copy.reasons()).toEqual(copy.reasons().map(() => expect.stringContaining(IS_COPY)));
  expect(await rig.get("a")).toBe("1");
}

test.for(SEEDS)("a copy is refused although one in five of its original's calls fails (seed %i)", async (seed) => {
  const rig = await backedUp(seed, seed % 4 === 0 ? THREE : ONE);
  const copy = copyOf(rig);
  rig.replicas.failsCall = oneInFive(rig);
  await copy.start();
  await expectRefusal(rig, copy);
});

test("a leader answers although its regular polls of the target fail", async () => {
  const rig = await backedUp(1, ONE);
  const copy = copyOf(rig);
  let [failedAt, calledAt] = [0, 0];
  rig.replicas.failsCall = () => {
    const now = rig.world.clock.now();
    if (now - calledAt > 1_500) failedAt = now;
    calledAt = now;
    return now - failedAt < 1_000;
  };
  await copy.start();
  await expectRefusal(rig, copy);
});
