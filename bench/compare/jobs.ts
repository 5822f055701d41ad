/** `Queue` and `increment` on one durable member: against the same code on etcd, against BullMQ, and against `stm`. */
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { fileURLToPath } from "node:url";
import { RUN_TS } from "../../scripts/run-ts-flags.ts";
import { freeBlock } from "../../src/platform/node/ports.ts";
import { installed } from "../../test/support/registry.ts";
import { logFile, Member, startAll } from "./cluster.ts";
import type { Benchmark, Comparison, Running } from "./comparison.ts";
import { QUORATE } from "./quorate.ts";

const LOADER = fileURLToPath(new URL("../load/jobs.ts", import.meta.url));
const BULLMQ_PACKAGES = ["bullmq@6.9.0", "ioredis@5.9.2"];
const BACKLOGS = [100, 100_000];
const WORKERS = [1, 12];
const COUNTER_PROCESSES = 3;
/** Only for the estimate of the duration: the start of a load generator, and the fill of the large backlog. */
const [START_SECONDS, FILL_SECONDS] = [1, 20];

export const BULLMQ = "BullMQ";
export const STM = "stm";
export const COUNTER_CASE = "300 callers in three processes";

const workersText = (workers: number): string => (workers === 1 ? "1 worker" : `${workers} workers`);
const jobsCase = (place: string, backlog: number, workers: number): string =>
  `${place}, backlog ${backlog.toLocaleString("en-US")}, ${workersText(workers)}`;
export const JOBS_CASES: readonly string[] = ["remote", "embedded"].flatMap((place) =>
  BACKLOGS.flatMap((backlog) => WORKERS.map((workers) => jobsCase(place, backlog, workers))),
);
const loneCase = (workers: number): string => `a lone job, ${workersText(workers)}`;
export const LONE_CASES: readonly string[] = WORKERS.map(loneCase);

type Flags = Readonly<Record<string, string | number>>;

async function runLoader({ scratch, sizes }: Comparison, flags: Flags): Promise<Record<string, number>> {
  const all = { library: QUORATE.library!, seconds: sizes.seconds, warmup: sizes.warmup, ...flags };
  const args = Object.entries(all).flatMap(([name, value]) => [`--${name}`, String(value)]);
  const child = scratch.run(process.execPath, [...RUN_TS, LOADER, ...args], { stdio: ["ignore", "pipe", "inherit"] });
  const [output, [code]] = await Promise.all([text(child.stdout!), once(child, "exit")]);
  if (code !== 0) throw new Error(`the load generator exited with ${code}`);
  return JSON.parse(output);
}

const roundSeconds = ({ sizes }: Comparison): number => sizes.seconds + sizes.warmup + START_SECONDS;
const endpointOf = ({ cluster }: Running): string => cluster.members[0]!.endpoint;

/** A baseline may lack these calls. */
function withSingleMembers(comparison: Comparison, use: (running: readonly Running[]) => Promise<void>): Promise<void> {
  const contenders = comparison.contenders.filter(({ name }) => name === "quorate" || name === "etcd");
  return comparison.withClusters(contenders, 1, use);
}

/** A Redis that syncs each write, as the members do. Undefined if Redis or BullMQ is missing. */
async function startBullMq({ scratch, notes }: Comparison): Promise<(AsyncDisposable & { flags: Flags }) | undefined> {
  const hasRedis = spawnSync("redis-server", ["--version"]).status === 0;
  const bullmq = hasRedis ? await installed(...BULLMQ_PACKAGES) : undefined;
  if (bullmq === undefined) {
    notes.add(`skipped ${BULLMQ}: it needs redis-server and redis-cli in the PATH, and npm's registry`);
    return undefined;
  }
  const [port, dir] = [String(await freeBlock(1)), join(scratch.dir, "redis")];
  mkdirSync(dir);
  const settings = { bind: "127.0.0.1", port, dir, save: "", appendonly: "yes", appendfsync: "always" };
  const redis = new Member(scratch, "redis", {
    endpoint: `127.0.0.1:${port}`,
    isReady: async () => spawnSync("redis-cli", ["-p", port, "ping"], { encoding: "utf8" }).stdout?.trim() === "PONG",
    logFile: logFile(scratch, "redis"),
    command: ["redis-server", ...Object.entries(settings).flatMap(([name, value]) => [`--${name}`, value])],
  });
  await startAll([redis]);
  return { flags: { bullmq, endpoint: redis.endpoint }, [Symbol.asyncDispose]: () => redis.stop("SIGKILL") };
}

async function runBacklog(comparison: Comparison, running: readonly Running[], backlog: number): Promise<void> {
  const { scratch, sizes, progress } = comparison;
  await using bullMq = await startBullMq(comparison);
  // Only quorate can be embedded. So the others' results count for both places.
  const both = ["remote", "embedded"];
  const turns: { name: string; places: readonly string[]; flags: Flags }[] = running.flatMap((one) => {
    const [{ name }, flags] = [one.contender, { endpoint: endpointOf(one) }];
    const embedded = { name, places: ["embedded"], flags: { dir: join(scratch.dir, "embedded") } };
    return name === "quorate" ? [{ name, places: ["remote"], flags }, embedded] : [{ name, places: both, flags }];
  });
  if (bullMq !== undefined) turns.push({ name: BULLMQ, places: both, flags: bullMq.flags });
  for (const workers of WORKERS) {
    for (let round = 0; round < sizes.rounds; round++) {
      for (const { name, places, flags } of turns) {
        const metrics = await runLoader(comparison, { ...flags, backlog, workers });
        const cases = places.map((place) => jobsCase(place, backlog, workers));
        for (const of of cases) comparison.add("jobs", of, name, metrics);
        progress?.done(roundSeconds(comparison), `${name}, ${cases[0]}: ${Math.round(metrics.opsPerSecond!)} jobs/s`);
      }
    }
  }
}

const jobs: Benchmark = {
  name: "jobs",
  title: "Queue on one member: each worker runs 8 jobs at a time, and each job adds another",
  columns: [
    { metric: "opsPerSecond", title: "jobs/s" },
    { metric: "entries", title: "log entries" },
  ],
  seconds: (comparison) =>
    (comparison.contenders.length + 2) *
    (BACKLOGS.length * WORKERS.length * comparison.sizes.rounds * roundSeconds(comparison) + FILL_SECONDS),
  async run(comparison) {
    for (const backlog of BACKLOGS)
      await withSingleMembers(comparison, (running) => runBacklog(comparison, running, backlog));
    await withSingleMembers(comparison, async (running) => {
      for (const workers of WORKERS) {
        for (const one of running) {
          const metrics = await runLoader(comparison, { kind: "lone", endpoint: endpointOf(one), workers });
          comparison.add("jobs", loneCase(workers), one.contender.name, metrics);
        }
      }
    });
  },
};

const counter: Benchmark = {
  name: "counter",
  title: "increment of one key on one member, and the same with stm on quorate",
  columns: [
    { metric: "opsPerSecond", title: "ops/s" },
    { metric: "errors", title: "errors" },
  ],
  seconds: (comparison) => (comparison.contenders.length + 1) * comparison.sizes.rounds * roundSeconds(comparison),
  run: (comparison) =>
    withSingleMembers(comparison, async (running) => {
      const turns = running.flatMap((one) => {
        const own = { name: one.contender.name, kind: "increment", endpoint: endpointOf(one) };
        return own.name === "quorate" ? [own, { ...own, name: STM, kind: "stm" }] : [own];
      });
      for (let round = 0; round < comparison.sizes.rounds; round++) {
        for (const { name, ...flags } of turns) {
          const parts = await Promise.all(
            Array.from({ length: COUNTER_PROCESSES }, () => runLoader(comparison, flags)),
          );
          const sumOf = (metric: string): number => parts.reduce((sum, part) => sum + part[metric]!, 0);
          comparison.add("counter", COUNTER_CASE, name, {
            opsPerSecond: sumOf("opsPerSecond"),
            errors: sumOf("errors"),
          });
          comparison.progress?.done(
            roundSeconds(comparison),
            `${name}: ${Math.round(sumOf("opsPerSecond"))} increments/s`,
          );
        }
      }
    }),
};

export const jobBenchmarks: readonly Benchmark[] = [jobs, counter];
