/** Whole clusters whose members write checkpoints all the time. The scrub stops a member whose loaded index is wrong. */
import { expect, test } from "vitest";
import { budget } from "../../support/budget.ts";
import { simulate } from "./simulate.ts";

const WORKLOADS = ["kv", "watches", "lock"];
const SEEDS = Array.from({ length: budget(2, 150) }, (_, i) => i + 1);

/** Summed over all seeds: a single one may have neither. */
const seen = { starts: 0, snapshots: 0 };

test.each(SEEDS)(
  "members that start from checkpoints keep every guarantee, under all faults (seed %i)",
  async (seed) => {
    const workload = WORKLOADS[seed % WORKLOADS.length]!;
    const report = await simulate({ seed, workload, nodes: 3, seconds: 15, meanPauseMs: 1_000, checkpoints: true });
    expect(report.ok, JSON.stringify(report.verdicts)).toBe(true);
    seen.starts += report.rareEvents["start from a checkpoint"] ?? 0;
    seen.snapshots += report.rareEvents["snapshot with a checkpoint"] ?? 0;
  },
);

test("in those runs, members start from checkpoints, and snapshots include them", () => {
  expect(seen.starts).toBeGreaterThan(budget(0, 100));
  expect(seen.snapshots).toBeGreaterThanOrEqual(budget(0, 10));
});
