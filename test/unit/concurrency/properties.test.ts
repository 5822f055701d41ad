/** Property tests of the concurrency API. `QUORATE_RUNS=2000 QUORATE_SEED=7` runs more programs, or other ones. */
import fc from "fast-check";
import { expect, test } from "vitest";
import { checkProperty, type PropertyName } from "./properties/run.ts";
import { PROGRAMS } from "./properties/steps.ts";

test.each(Object.keys(PROGRAMS) as PropertyName[])("generated programs keep the guarantees: %s", async (name) => {
  const details = await checkProperty(name);
  if (details.failed) expect.fail(`${details.errorInstance}\n${fc.defaultReportMessage(details)}`);
});
