/** Whole clusters whose members write checkpoints all the time. The scrub stops a member whose loaded index is wrong. */
import { expect, test } from "vitest";
import { budget } from "../../support/budget.ts";
import { simulate } from "./simulate.ts";

const WORKLOADS = ["kv", "watches", "lock"];

test("members that start from checkpoints keep every guarantee, under all faults", async () => {
  let [starts, snapshots] = [0, 0];
  for (let seed = 1; seed <= budget(2, 150); seed++) {
    const workload = WORKLOADS[seed % WORKLOADS.length]!;
    const report = await simulate({ seed, workload, nodes: 3, seconds: 15, meanPauseMs: 1_000, checkpoints: true });
    expect(report.ok, `seed ${seed}: ${JSON.stringify(report.verdicts)}`).toBe(true);
    starts += report.rareEvents["start from a checkpoint"] ?? 0;
    snapshots += report.rareEvents["snapshot with a checkpoint"] ?? 0;
  }
  expect(starts).toBeGreaterThan(budget(0, 100));
  expect(snapshots).toBeGreaterThanOrEqual(budget(0, 10));
});
