/** The benchmarks that use a load generator: throughput and latency of one kind of call. */
import { residentMb } from "../../test/support/process-stats.ts";
import { formatNumber, median } from "../support/statistics.ts";
import { type Contender, stopAll } from "./cluster.ts";
import type { Benchmark, Column, Comparison, Running, Sizes } from "./comparison.ts";
import { isSaturated, type Load, type LoadResult, runLoad } from "./load.ts";
import type { TimeShare } from "./time-slices.ts";

export const LOAD_COLUMNS: readonly Column[] = [
  { metric: "opsPerSecond", title: "ops/s" },
  { metric: "p50Ms", title: "p50 ms" },
  { metric: "p99Ms", title: "p99 ms" },
  { metric: "p999Ms", title: "p99.9 ms" },
  { metric: "maxMs", title: "max ms" },
  { metric: "membersCpuUsPerOp", title: "members µs/op" },
  { metric: "writtenPerByte", title: "write amplification" },
  { metric: "cpuUsPerOp", title: "load µs/op" },
  { metric: "cpuShare", title: "load CPU %" },
  { metric: "mbPerNode", title: "MB/node" },
  { metric: "errors", title: "errors" },
];
const START_SECONDS = 5;
/** The generator's startup time. */
const LOADER_SECONDS = 1;
export const KEYS = 10_000;
/** On a busy machine, a tenth of a second may pass without any response. */
const SILENCE_SECONDS = 1;

export interface Case {
  readonly of: string;
  readonly load: (sizes: Sizes) => Load;
}

interface LoadBenchmark {
  readonly name: string;
  readonly title: string;
  readonly cases: readonly Case[];
  /** Default: `LOAD_COLUMNS`. */
  readonly columns?: readonly Column[];
  /** Run once on each cluster before the rounds. */
  readonly fill?: "fill" | "fill-directories";
  /** The contenders that take part. Default: all. */
  readonly among?: (comparison: Comparison) => readonly Contender[];
}

const at = (clients: number, load: Omit<Load, "clients">): Case => ({
  of: `${clients.toLocaleString("en-US")} client${clients === 1 ? "" : "s"}`,
  load: () => ({ ...load, clients }),
});

/** etcd and quorate, both driven by etcd's Go client, so that only the servers differ. */
function calledByGo({ contenders, notes }: Comparison): readonly Contender[] {
  const loader = contenders.find(({ name }) => name === "etcd")?.loader;
  if (loader !== undefined) return contenders.map((each) => ({ ...each, loader }));
  notes.add("etcd's Go client: skipped, because its load generator needs the contender etcd");
  return [];
}

/** A case of the watch benchmark. */
export const LAST_WATCHER = "put until the last watcher gets the event";
/** The cases of the benchmark `watch-prefix`. */
export const PREFIX_CASES = {
  live: "100 watchers, 16 writers",
  replay: "10 watchers replay 10,000 revisions",
} as const;
/** One connection for the writers, and ten for the watchers. */
const PREFIX_LOAD = { clients: 16, connections: 11, valueBytes: 256, atLeader: true } as const;
const named = (of: string, load: (sizes: Sizes) => Load): Case => ({ of, load });

const LOADS: readonly LoadBenchmark[] = [
  {
    name: "put",
    title: "put, 256 B",
    cases: [1, 10, 100, 1_000].map((clients) => at(clients, { kind: "put", valueBytes: 256 })),
  },
  {
    name: "put-rare",
    title: "put, 256 B, at a low rate",
    cases: [named("10 a second", () => ({ kind: "put", clients: 1, valueBytes: 256, everyMs: 100 }))],
  },
  { name: "put-4k", title: "put, 4 KiB", cases: [at(100, { kind: "put", valueBytes: 4_096 })] },
  { name: "put-64k", title: "put, 64 KiB", cases: [at(100, { kind: "put", valueBytes: 65_536 })] },
  { name: "get", title: "linearizable get", fill: "fill", cases: [at(100, { kind: "get", keys: KEYS })] },
  {
    name: "get-serializable",
    title: "serializable get",
    fill: "fill",
    cases: [at(100, { kind: "get-serializable", keys: KEYS })],
  },
  {
    name: "mixed",
    title: "80 % linearizable get, 20 % put",
    fill: "fill",
    cases: [at(100, { kind: "mixed", keys: KEYS })],
  },
  { name: "cas", title: "txn: compare-and-swap", cases: [at(100, { kind: "cas" })] },
  {
    name: "range",
    title: "range of 100 keys",
    fill: "fill-directories",
    cases: [at(100, { kind: "range", keys: KEYS })],
  },
  {
    name: "watch-one",
    title: "one key, many watchers: from a put until the last watcher gets the event",
    cases: [
      {
        of: "1 writer",
        load: ({ watchers }) => ({ kind: "watch-one", clients: 1, watchers: watchers[0] }),
      },
    ],
  },
  {
    name: "watch-many",
    title: "many watchers, one key each: from a put until its watcher gets the event",
    cases: [
      {
        of: "100 clients",
        load: ({ watchers }) => ({ kind: "watch-many", clients: Math.min(100, watchers[1]), watchers: watchers[1] }),
      },
    ],
  },
  {
    name: "lease",
    title: "keep-alive of one of many leases",
    cases: [{ of: "100 clients", load: ({ leases }) => ({ kind: "lease", clients: 100, leases }) }],
  },
  {
    name: "clientv3",
    title: "etcd's Go client (clientv3) against both stores",
    fill: "fill",
    among: calledByGo,
    cases: [
      named("get, 100 clients", () => ({ kind: "get", clients: 100, keys: KEYS })),
      named("serializable get, 100 clients", () => ({ kind: "get-serializable", clients: 100, keys: KEYS })),
      named(LAST_WATCHER, ({ watchers }) => ({ kind: "watch-one", clients: 1, watchers: watchers[0] })),
      named("put 256 B, 100 clients", () => ({ kind: "put", clients: 100, valueBytes: 256 })),
      named("put 256 B, 1,000 clients", () => ({ kind: "put", clients: 1_000, valueBytes: 256 })),
    ],
  },
  {
    name: "watch-prefix",
    title: "etcd's Go client (clientv3): busy watchers of one prefix",
    among: calledByGo,
    columns: [
      { metric: "opsPerSecond", title: "events/s" },
      { metric: "eventsPerResponse", title: "events/response" },
      { metric: "membersCpuUsPerOp", title: "members µs/event" },
      { metric: "cpuUsPerOp", title: "load µs/event" },
      { metric: "mbPerNode", title: "MB/node" },
    ],
    cases: [
      named(PREFIX_CASES.live, () => ({ ...PREFIX_LOAD, kind: "watch-prefix", watchers: 100, keys: 2_000 })),
      named(PREFIX_CASES.replay, () => ({ ...PREFIX_LOAD, kind: "watch-replay", watchers: 10, keys: 10_000 })),
    ],
  },
];

const everybody = ({ contenders }: Comparison): readonly Contender[] => contenders;

export const loadBenchmark = ({ name, title, cases, columns, fill, among = everybody }: LoadBenchmark): Benchmark => ({
  name,
  title,
  columns: columns ?? LOAD_COLUMNS,
  seconds: (comparison) => {
    const { sizes } = comparison;
    const able = among(comparison).filter(({ unsupported: cannot }) =>
      cases.every(({ load }) => cannot[load(sizes).kind] === undefined),
    );
    return able.length * (startSeconds(cases, sizes) + cases.length * sizes.rounds * roundSeconds(sizes));
  },
  run: async (comparison) => {
    const { sizes, scratch, progress } = comparison;
    const able = among(comparison).filter((contender) => canAll(comparison, contender, title, cases));
    await comparison.withClusters(able, 3, async (running) => {
      const active = new Set(running);
      for (const one of running) {
        const { contender, cluster } = one;
        const filled = await comparison.attempt(`${title}, ${contender.name}`, async () => {
          if (fill !== undefined) await runLoad(scratch, contender, cluster, { kind: fill, clients: 100, keys: KEYS });
          for (const load of kindsOf(cases, sizes)) await warmUp(comparison, one, load);
        });
        if (!filled) active.delete(one);
        progress?.done(
          startSeconds(cases, sizes),
          `${contender.name}: a cluster of ${cluster.members.length} for ${title}`,
        );
      }
      // Interleave the contenders (A B C A B C), so that machine noise affects all of them.
      for (const { of, load } of cases) {
        for (let round = 1; round <= sizes.rounds; round++) {
          await comparison.interleave([...active], async (one, share) => {
            const who = `${title}, ${of}, ${one.contender.name}`;
            let silent = false;
            const part = async (): Promise<void> => {
              const { opsPerSecond } = await oneRound(comparison, one, { name, title, of, load: load(sizes) }, share);
              silent = opsPerSecond === 0 && sizes.seconds >= SILENCE_SECONDS;
            };
            if ((await comparison.attempt(who, part)) && !silent) return;
            active.delete(one);
            if (!silent) return;
            // Stop it, or it would take CPU time from the others.
            comparison.notes.add(`${who}: sent no response in round ${round}, and was stopped`);
            await stopAll(one.cluster);
          });
        }
      }
    });
  },
});

export const loadBenchmarks: readonly Benchmark[] = LOADS.map(loadBenchmark);

/** One load of each kind: the last, which is the heaviest. */
function kindsOf(cases: readonly Case[], sizes: Sizes): readonly Load[] {
  return [...new Map(cases.map(({ load }) => load(sizes)).map((load) => [load.kind, load])).values()];
}

function startSeconds(cases: readonly Case[], sizes: Sizes): number {
  return START_SECONDS + kindsOf(cases, sizes).length * roundSeconds(sizes);
}

export function roundSeconds({ seconds, warmup }: Sizes): number {
  return seconds + warmup + LOADER_SECONDS;
}

function canAll(comparison: Comparison, contender: Contender, title: string, cases: readonly Case[]): boolean {
  for (const { load } of cases) {
    const why = contender.unsupported[load(comparison.sizes).kind];
    if (why === undefined) continue;
    comparison.notes.add(`${title}: without ${contender.name} (${why})`);
    return false;
  }
  return true;
}

/** Runs the load once without measuring, so that the JIT has compiled the code as in a long-running server. */
async function warmUp({ scratch, sizes }: Comparison, { contender, cluster }: Running, load: Load): Promise<void> {
  await runLoad(scratch, contender, cluster, { seconds: sizes.seconds, warmup: sizes.warmup, ...load });
}

export async function oneRound(
  comparison: Comparison,
  { contender, cluster }: Running,
  { name, title, of, load }: { name: string; title: string; of: string; load: Load },
  share?: TimeShare,
): Promise<LoadResult> {
  const { scratch, sizes, progress, notes } = comparison;
  const timed = { seconds: sizes.seconds, warmup: sizes.warmup, ...load };
  const result = await runLoad(scratch, contender, cluster, timed, share);
  const mbPerNode = median(cluster.members.map(({ pid }) => residentMb(pid)));
  const { cpuShare, threads: _, p50Ms, p99Ms, p999Ms, maxMs, ...rest } = result;
  const latencies = share === undefined || share.stretch === 1 ? { p50Ms, p99Ms, p999Ms, maxMs } : {};
  comparison.add(name, of, contender.name, { ...rest, ...latencies, cpuShare: 100 * cpuShare, mbPerNode });
  if (isSaturated(result)) {
    notes.add(
      `${title}, ${of}: the load generator of ${contender.name} was the bottleneck (${Math.round(100 * cpuShare)} % of the machine)`,
    );
  }
  if (result.errors > 0) notes.add(`${title}, ${of}: ${contender.name} refused ${result.errors} calls`);
  progress?.done(roundSeconds(sizes), `${contender.name}, ${title}, ${of}: ${formatNumber(result.opsPerSecond)}/s`);
  return result;
}
