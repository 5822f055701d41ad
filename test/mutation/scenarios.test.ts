/** The scenarios of `npm test` alone kill the mutants of `decide.ts`, although the probes of these mutants are slower tests. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { load } from "../model-check/open.ts";
import { applyMutant, readSources } from "../support/mutate.ts";
import { parseScenarios } from "../unit/autopilot/scenario.ts";
import { AUTOPILOT_MUTANTS } from "./mutants/autopilot.ts";

const TESTDATA = "test/unit/autopilot/testdata";
const scenarios = readdirSync(TESTDATA).flatMap((file) => parseScenarios(readFileSync(join(TESTDATA, file), "utf8")));
const sources = readSources(process.cwd());
const mutants = AUTOPILOT_MUTANTS.map((mutant) => ({ id: mutant.id, changed: applyMutant(mutant, sources) }));

test.each(mutants.filter(({ changed }) => changed.has(join("src/autopilot/decide.ts"))))(
  "a scenario kills $id",
  async ({ changed }) => {
    const { decisionText } = await load<typeof import("../unit/autopilot/scenario.ts")>(
      "../unit/autopilot/scenario.ts",
      changed,
    );
    expect(scenarios.some(({ input, expected }) => decisionText(input) !== expected)).toBe(true);
  },
);
