/**
 * `npm run test:applications`: `simulate` must find each bug with its default settings, and shrink it to at most three
 * faults within a minute. Each corrected program must pass 200 seeds.
 */
import { parseArgs } from "node:util";
import { SimulationFailure, simulate } from "../../../src/testing/index.ts";
import { BUGS } from "./bugs.ts";

const { values } = parseArgs({
  options: {
    seeds: { type: "string", default: "200" },
    only: { type: "string", default: "" },
    /** Looks for each bug in these 20 seeds instead of the first ones, to show that they are not lucky. */
    from: { type: "string", default: "1" },
    stories: { type: "boolean", default: false },
  },
});

const seeds = Array.from({ length: 20 }, (_, i) => Number(values.from) + i);

for (const { name, check, scenario } of BUGS.filter((bug) => bug.name.includes(values.only))) {
  const before = process.cpuUsage();
  const failure: unknown = await simulate((sim) => scenario(sim, false), { seeds }).catch((error: unknown) => error);
  const { user, system } = process.cpuUsage(before);
  const seconds = (user + system) / 1e6;
  if (!(failure instanceof SimulationFailure)) throw new Error(`not found: ${name}`, { cause: failure });
  console.log(
    `${name}: found by seed ${failure.seed}, shrunk to ${failure.faults.length}, in ${seconds.toFixed(1)} s of CPU time`,
  );
  if (values.stories) console.log(`\n${failure.message}\n`);
  if (failure.check !== check || failure.faults.length > 3 || seconds > 60) throw failure;
  const runs = await simulate((sim) => scenario(sim, true), { seeds: Number(values.seeds) });
  console.log(`  corrected: ${runs.length} seeds pass, with ${runs.flatMap(({ faults }) => faults).length} faults`);
}
