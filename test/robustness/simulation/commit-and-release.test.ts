/** Faults around `commitAndRelease`. `QUORATE_RUNS=2000 QUORATE_SEED=7` runs more programs, or other ones. */
import * as fc from "fast-check";
import { test } from "vitest";
import { budget } from "../../support/budget.ts";
import { programsWith, runProgram } from "../../support/commit-programs.ts";
import { testSeed } from "../../support/seed.ts";
import { onSimulatedCluster, SIMULATED_FAULTS } from "./fault-target.ts";

const RUNS = Number(process.env.QUORATE_RUNS || budget(40, 400));

test("each success counts once, each rejection not at all, and each holder sees its predecessor's write", () =>
  fc.assert(
    fc.property(programsWith(SIMULATED_FAULTS), fc.noShrink(fc.nat(1_000)), (program, seed) =>
      onSimulatedCluster(seed, (target) => runProgram(target, program)),
    ),
    {
      seed: testSeed(),
      numRuns: RUNS,
      plugins: [fc.unbiased()],
    },
  ));
