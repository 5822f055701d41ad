/** Property tests of the concurrency API. `QUORATE_RUNS=2000 QUORATE_SEED=7` runs more programs, or other ones. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { checkProperty, type PropertyName } from "./properties/run.ts";
import { PROGRAMS } from "./properties/steps.ts";

test.each(Object.keys(PROGRAMS) as PropertyName[])("generated programs keep the guarantees: %s", async (name) => {
  const { failed, errorInstance, seed, counterexample } = await checkProperty(name);
  if (failed) expect.fail(`${errorInstance}\nSeed: ${seed}\nCounterexample: ${fc.stringify(counterexample)}`);
});
