/**
 * `npm run bench:compare`: benchmarks quorate and etcd, three nodes each, on this machine and disk, in interleaved
 * rounds. Prints medians, ratios and budgets. Only ratios within one run are meaningful, because a machine's speed
 * drifts.
 *
 * --only put,get    only these benchmarks (`--list` names them)
 * --rounds, --seconds    rounds per case; duration of one round's load
 * --contenders quorate,etcd    leave one out, or add quorate-tls (TLS on every port)
 * --baseline DIR    another checkout's build as one more contender, in the same rounds
 * --repeats N    runs each benchmark N times, with new clusters, and with the contenders in alternating order
 * --slice-ms 100    contenders take turns in time slices: more exact throughput, but no latencies
 * --seed N, --features range,large-list, --interfaces thread,grpc    the input, rows and columns of `features`
 * --json FILE    the same results as JSON
 */
import { writeFileSync } from "node:fs";
import { flags } from "../../scripts/arguments.ts";
import { built } from "../../test/support/build.ts";
import { machineLine } from "../support/machine.ts";
import { duration, Progress } from "../support/progress.ts";
import { Scratch } from "../support/scratch.ts";
import { verdicts } from "./budgets.ts";
import { bulkJobs } from "./bulk-jobs.ts";
import type { Contender } from "./cluster.ts";
import { coldStart } from "./cold-start.ts";
import { type Benchmark, Comparison, type Sizes } from "./comparison.ts";
import { embedded } from "./embedded.ts";
import { etcd } from "./etcd.ts";
import { failOver } from "./fail-over.ts";
import { features } from "./features/benchmark.ts";
import { follower } from "./follower.ts";
import { growth } from "./growth.ts";
import { idle } from "./idle.ts";
import { jobBenchmarks } from "./jobs.ts";
import { kubernetes } from "./kubernetes.ts";
import { largeRange } from "./large-range.ts";
import { largeStore } from "./large-store.ts";
import { loadBenchmarks } from "./loads.ts";
import { lockBenchmarks } from "./locks.ts";
import { memory } from "./memory.ts";
import { baseline, encrypted, QUORATE } from "./quorate.ts";
import { rateLimits } from "./rate-limits.ts";
import { report } from "./report.ts";
import { start } from "./start.ts";

const BENCHMARKS: readonly Benchmark[] = [
  ...loadBenchmarks,
  ...lockBenchmarks,
  ...jobBenchmarks,
  bulkJobs,
  rateLimits,
  follower,
  kubernetes,
  coldStart,
  start,
  embedded,
  memory,
  idle,
  failOver,
  growth,
  largeRange,
  largeStore,
  features,
];

const { values } = flags({
  options: {
    only: { type: "string" },
    contenders: { type: "string", default: "quorate,etcd" },
    baseline: { type: "string" },
    repeats: { type: "string", default: "1" },
    "slice-ms": { type: "string", default: "0" },
    rounds: { type: "string", default: "5" },
    seconds: { type: "string", default: "5" },
    warmup: { type: "string", default: "1" },
    keys: { type: "string", default: "10000,100000,1000000" },
    "large-keys": { type: "string", default: "100000,1000000,5000000" },
    watchers: { type: "string", default: "1000,10000" },
    leases: { type: "string", default: "10000" },
    waiters: { type: "string", default: "10000" },
    "idle-seconds": { type: "string", default: "30" },
    seed: { type: "string", default: "1" },
    features: { type: "string" },
    interfaces: { type: "string" },
    json: { type: "string" },
    list: { type: "boolean", default: false },
  },
});

if (values.list) {
  for (const { name, title } of BENCHMARKS) console.log(`${name.padEnd(18)}${title}`);
  process.exit(0);
}

const numbers = (text: string): number[] => text.split(",").map(Number);
const [watchOne = 1, watchMany = watchOne] = numbers(values.watchers);
const sizes: Sizes = {
  repeats: Number(values.repeats),
  sliceMs: Number(values["slice-ms"]),
  rounds: Number(values.rounds),
  seconds: Number(values.seconds),
  warmup: Number(values.warmup),
  keys: numbers(values.keys),
  largeKeys: numbers(values["large-keys"]),
  watchers: [watchOne, watchMany],
  leases: Number(values.leases),
  waiters: Number(values.waiters),
  idleSeconds: Number(values["idle-seconds"]),
  seed: Number(values.seed),
  features: values.features?.split(","),
  interfaces: values.interfaces?.split(","),
};
const benchmarks = chosen(values.only);

built();
const failed: string[] = [];
{
  await using scratch = new Scratch("compare");
  const missing: string[] = [];
  const contenders = contendersOf(scratch, missing);
  const comparison = new Comparison(scratch, contenders, sizes);
  for (const what of missing) comparison.notes.add(what);
  const seconds = sizes.repeats * benchmarks.reduce((sum, benchmark) => sum + benchmark.seconds(comparison), 0);
  const progress = new Progress(seconds);
  comparison.progress = progress;
  progress.say(`${machineLine()}: about ${duration(seconds)}`);
  for (const note of comparison.notes) progress.say(note);
  for (const benchmark of benchmarks) {
    for (let repeat = 0; repeat < sizes.repeats; repeat++) {
      comparison.contenders = repeat % 2 === 0 ? contenders : [...contenders].reverse();
      await comparison.attempt(benchmark.name, () => benchmark.run(comparison));
    }
  }
  progress.end();
  const budgets = verdicts(comparison.samples, sizes);
  console.log(machineLine());
  const turns = sizes.sliceMs === 0 ? "one contender after the other" : `in time slices of ${sizes.sliceMs} ms`;
  console.log(`${sizes.repeats * sizes.rounds} rounds of ${sizes.seconds} s, ${turns}`);
  console.log(report(comparison, benchmarks, budgets));
  const { samples, notes, failures } = comparison;
  failed.push(...failures);
  if (values.json !== undefined) {
    const found = {
      machine: machineLine(),
      sizes,
      contenders: contenders.map(({ name, note }) => ({ name, note })),
      samples,
      notes: [...notes],
      budgets,
      failures,
    };
    writeFileSync(values.json, `${JSON.stringify(found, undefined, 1)}\n`);
  }
}
for (const what of failed) console.log(`FAILED: ${what}`);
process.exit(failed.length === 0 ? 0 : 1);

function chosen(only: string | undefined): readonly Benchmark[] {
  if (only === undefined) return BENCHMARKS;
  return only.split(",").map((name) => {
    const found = BENCHMARKS.find((benchmark) => benchmark.name === name);
    if (found === undefined) throw new Error(`unknown benchmark ${name} (see --list)`);
    return found;
  });
}

/** A contender that cannot run here is reported, and the others continue. */
function contendersOf(scratch: Scratch, missing: string[]): Contender[] {
  const all: Readonly<Record<string, () => Contender>> = {
    quorate: () => QUORATE,
    "quorate-tls": () => encrypted(scratch),
    etcd: () => etcd(scratch),
  };
  // A missing baseline is an error, because it would be noticed only in the final table.
  const before = values.baseline === undefined ? [] : [baseline(values.baseline)];
  const chosen = values.contenders.split(",").flatMap((name) => {
    const make = all[name];
    if (make === undefined) throw new Error(`unknown contender ${name}`);
    try {
      return [make()];
    } catch (error) {
      missing.push(`skipped ${name}: ${(error as Error).message}`);
      return [];
    }
  });
  return [...chosen, ...before];
}
