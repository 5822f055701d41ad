/**
 * Groups of three and five through loss, duplication, reordering, partitions, crashes, slow disks, transfers, snapshots
 * and changes of membership. A failure names its seed: QUORATE_SEED=<seed> npx vitest run test/unit/raft/chaos.test.ts
 */

import { describe, expect, test } from "vitest";
import { budget } from "../../support/budget.ts";
import { chaos } from "./chaos.ts";
import type { Group } from "./group.ts";
import type { Counts } from "./oracle.ts";

const STEPS = 3_000;
const fixed = process.env.QUORATE_SEED;
const count = Number(process.env.QUORATE_SEEDS ?? budget(50, 500));
const seeds = fixed === undefined ? Array.from({ length: count }, (_, i) => i + 1) : [Number(fixed)];

function run(seed: number): Group {
  try {
    return chaos(seed, STEPS);
  } catch (error) {
    const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
    throw new Error(`seed ${seed} (replay: QUORATE_SEED=${seed}): ${text}`, { cause: error });
  }
}

/**
 * The minimum coverage of 500 seeds, far below the real counts. It reveals a harness that no longer injects its
 * faults.
 */
const AT_LEAST: Counts = {
  elections: 2_000,
  commits: 10_000,
  truncations: 400,
  installs: 300,
  confChanges: 500,
  jointEntered: 50,
  jointLeft: 50,
  transfers: 80,
  readsServed: 3_000,
  crashes: 5_000,
  writesForgotten: 1_000,
};

describe("chaos", () => {
  test("the invariants hold for every seed (O1-O9, O11, O13, U3-U6)", () => {
    const total: Counts = { ...AT_LEAST };
    const names = Object.keys(AT_LEAST) as (keyof Counts)[];
    for (const name of names) total[name] = 0;
    for (const seed of seeds) {
      const { counts } = run(seed).oracle;
      for (const name of names) total[name] += counts[name];
    }
    if (process.env.QUORATE_COUNTS !== undefined) console.log(total);
    if (fixed !== undefined || count < 50) return;
    for (const name of names) expect(total[name], name).toBeGreaterThanOrEqual((AT_LEAST[name] * count) / 500);
  }, 300_000);

  test("the same seed gives the same run (O12)", () => {
    const a = chaos(7, 800);
    const b = chaos(7, 800);
    expect(a.summary()).toBe(b.summary());
    expect(a.oracle.committedTerms).toEqual(b.oracle.committedTerms);
    expect(a.oracle.counts).toEqual(b.oracle.counts);
  });
});
