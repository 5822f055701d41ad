/**
 * Model checking: explores every interleaving of a small case, and prints its progress. Exits with 1 if an invariant is
 * violated.
 *
 * usage: npm run test:model -- [CASE...] [--seconds S] [--worlds N]
 *   CASE         default: all cases that `npm run test:all` runs
 *   --seconds S  CPU time for each case (default: 3600)
 *   --worlds N   stops a case after this many worlds. 100 million take about 10 GB (default: 100000000)
 */

import { count, flags, whole } from "../../scripts/arguments.ts";
import { CASES, caseOf } from "./cases.ts";
import { type Progress, search } from "./search.ts";

const { values, positionals } = flags({
  allowPositionals: true,
  options: { seconds: { type: "string", default: "3600" }, worlds: { type: "string", default: "100000000" } },
});
const seconds = count(values.seconds, "seconds");
const worlds = whole(values.worlds, "worlds", 1, 1_000_000_000);
const cases =
  positionals.length > 0 ? positionals.map(caseOf) : CASES.filter((one) => !one.long && one.worlds !== undefined);

const inWords = (found: Progress): string =>
  `depth ${found.depth}: ${found.worlds} worlds, ${found.events} events, ${found.seconds.toFixed(1)} s, ${Math.round(process.memoryUsage().rss / 2 ** 20)} MB`;

for (const { name, what, model } of cases) {
  console.log(`${name}: ${what}`);
  const found = await search(await model(), {
    seconds,
    worlds,
    onDepth: (progress) => console.log(`  ${inWords(progress)}`),
  });
  console.log(`  ${found.complete ? "complete" : "not complete"}, ${inWords(found)}`);
  if (found.violation === undefined) continue;
  console.log([`  VIOLATED ${found.violation.invariant}`, ...found.violation.trace].join("\n    "));
  process.exitCode = 1;
}
