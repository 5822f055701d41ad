/**
 * The performance regression check (`npm run bench:guard`): fails if a hot path is clearly slower or allocates clearly
 * more than bench/micro/limits.json says. It is part of `npm run test:all`, on any machine and under any load, so it
 * uses no absolute times (see bench/micro/measure.ts). `-- --record` rewrites the limits after an intended change.
 */
import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import Table from "cli-table3";
import { flags } from "../../scripts/arguments.ts";
import { formatNumber } from "../support/statistics.ts";
import { hotPaths } from "./hot-paths.ts";
import { type Costs, exceeded, type Limits } from "./judge.ts";
import { allocated, timed } from "./measure.ts";

const LIMITS = new URL("./limits.json", import.meta.url);
/** The JIT sometimes optimizes a path less well, so a path fails only if it is too slow in all three processes. */
const ATTEMPTS = 3;

/**
 * Each measurement with its Node.js flags. Bytes can be counted only between garbage collections, so these are made
 * rare.
 */
const MEASURES = {
  bytes: { measure: allocated, flags: ["--no-opt", "--no-maglev", "--max-semi-space-size=64"] },
  ratio: { measure: timed, flags: ["--max-semi-space-size=64"] },
} as const;
type Measure = keyof typeof MEASURES;

const { values } = flags({
  options: {
    record: { type: "boolean", default: false },
    json: { type: "string" },
    /** For the processes that this one starts. */
    measure: { type: "string" },
  },
});

if (values.measure !== undefined) {
  process.stdout.write(JSON.stringify(await measured(MEASURES[values.measure as Measure].measure)));
  process.exit(0);
}

const limits = (): Limits => JSON.parse(readFileSync(LIMITS, "utf8")) as Limits;
const bytes = inProcess("bytes");
let ratios = inProcess("ratio");
const costs = (): Costs =>
  Object.fromEntries(Object.entries(ratios).map(([name, ratio]) => [name, { bytes: bytes[name]!, ratio }]));
for (let attempt = 2; attempt <= ATTEMPTS && (values.record || exceeded(costs(), limits()).length > 0); attempt++) {
  const others = inProcess("ratio");
  ratios = Object.fromEntries(Object.entries(ratios).map(([name, ratio]) => [name, Math.min(ratio, others[name]!)]));
}
if (values.record) writeFileSync(LIMITS, `${JSON.stringify(costs(), undefined, 2)}\n`);

const table = new Table({
  head: ["hot path", "bytes", "was", "time", "was"],
  style: { head: [], border: [], compact: true },
});
for (const [name, cost] of Object.entries(costs())) {
  const was = limits()[name];
  const [wasBytes, wasRatio] = was === undefined ? ["-", "-"] : [formatNumber(was.bytes), formatNumber(was.ratio)];
  table.push([name, formatNumber(cost.bytes), wasBytes, formatNumber(cost.ratio), wasRatio]);
}
console.log(table.toString());
console.log("bytes: allocated for each call; time: as a multiple of the reference");
if (values.json !== undefined) {
  writeFileSync(values.json, `${JSON.stringify({ costs: costs(), limits: limits() }, undefined, 1)}\n`);
}
const failures = exceeded(costs(), limits());
for (const failure of failures) console.log(`FAILED: ${failure}`);
process.exit(failures.length === 0 ? 0 : 1);

function inProcess(measure: Measure): Record<string, number> {
  const args = [...MEASURES[measure].flags, fileURLToPath(import.meta.url), "--measure", measure];
  const ran = spawnSync(process.execPath, args, { encoding: "utf8", stdio: ["ignore", "pipe", "inherit"] });
  if (ran.status !== 0) throw new Error(`the measuring process exited with ${ran.status ?? ran.signal}`);
  return JSON.parse(ran.stdout) as Record<string, number>;
}

async function measured(measure: (call: () => unknown) => Promise<number>): Promise<Record<string, number>> {
  const found: Record<string, number> = {};
  for await (const { name, once, operations = 1 } of hotPaths()) found[name] = (await measure(once)) / operations;
  return Object.fromEntries(Object.entries(found).map(([name, cost]) => [name, Number(cost.toPrecision(3))]));
}
