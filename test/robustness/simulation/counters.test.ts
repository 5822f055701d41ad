/** Faults around counters and rate limits. `QUORATE_RUNS=500 QUORATE_SEED=7` runs more, or other ones. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { budget } from "../../support/budget.ts";
import { COUNTER_SCRIPT, CounterService } from "../../support/counter-service.ts";
import { runService, strikesWith } from "../../support/job-programs.ts";
import { testSeed } from "../../support/seed.ts";
import { onSimulatedCluster, SIMULATED_FAULTS } from "./fault-target.ts";

const RUNS = Number(process.env.QUORATE_RUNS || budget(3, 120));

test("guesses and denials from memory repeat no number, exceed no limit, and outlast no delete", async () => {
  const scripted = new CounterService();
  await onSimulatedCluster(1, (target) => runService(target, COUNTER_SCRIPT, scripted));
  expect(Object.values(scripted.reached)).not.toContain(0);
  await fc.assert(
    fc.property(strikesWith(SIMULATED_FAULTS), fc.nat(1_000), (strikes, seed) =>
      onSimulatedCluster(seed, (target) => runService(target, strikes, new CounterService())),
    ),
    { seed: testSeed(), numRuns: RUNS, plugins: [fc.unbiased()], endOnFailure: true },
  );
}, 900_000);
