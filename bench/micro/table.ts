/**
 * `npm run bench -- [FILTER] [--json FILE]`: times each hot path with tinybench, and prints a table. With FILTER, only the paths whose name
 * contains it. Compare only results from the same machine.
 */
import { writeFileSync } from "node:fs";
import Table from "cli-table3";
import { flags } from "../../scripts/arguments.ts";
import { formatNumber } from "../support/statistics.ts";
import { hotPaths } from "./hot-paths.ts";
import { batchOf, latencyOf } from "./measure.ts";

const RUN = { iterations: 64, time: 500 };

const { values, positionals } = flags({ allowPositionals: true, options: { json: { type: "string" } } });
const filter = positionals.join(" ");

const rows = [];
for await (const { name, once, operations = 1 } of hotPaths()) {
  if (!name.includes(filter)) continue;
  const batch = await batchOf(once);
  const { min, p50, mean, rme, samplesCount } = await latencyOf(batch, RUN);
  const ns = (batchMs: number): number => (batchMs * 1e6) / batch.calls / operations;
  const times = { minNs: ns(min), medianNs: ns(p50), meanNs: ns(mean) };
  rows.push({ name, ...times, marginPercent: rme, opsPerSecond: 1e9 / times.meanNs, samples: samplesCount });
}
if (rows.length === 0) {
  console.error(`no hot path has "${filter}" in its name`);
  process.exit(2);
}

const table = new Table({
  head: ["hot path", "min ns", "median ns", "mean ns", "± %", "ops/s", "samples"],
  colAligns: ["left", "right", "right", "right", "right", "right", "right"],
  style: { head: [], border: [], compact: true },
});
for (const { name, minNs, medianNs, meanNs, marginPercent, opsPerSecond, samples } of rows) {
  table.push([name, ...[minNs, medianNs, meanNs, marginPercent, opsPerSecond].map(formatNumber), samples]);
}
console.log(table.toString());
console.log("Times are per operation. A sample is a batch of about 1 ms. ± is the 95 % margin of error of the mean.");
if (values.json !== undefined)
  writeFileSync(values.json, `${JSON.stringify({ node: process.version, rows }, undefined, 1)}\n`);
