/**
 * One run of a load generator: its flags and its line of results. The generators are ../load/quorate.ts and
 * ../load/etcd.
 */
import { availableParallelism } from "node:os";
import { createInterface } from "node:readline";
import type { Scratch } from "../support/scratch.ts";
import type { Cluster, Contender, LoadKind } from "./cluster.ts";
import { TimeShare } from "./time-slices.ts";

export interface Load {
  readonly kind: LoadKind;
  readonly clients: number;
  /** The connections that the clients and watchers share. Default 3. */
  readonly connections?: number;
  readonly valueBytes?: number;
  readonly keys?: number;
  readonly watchers?: number;
  readonly leases?: number;
  /** Each put has this TTL in seconds. etcd's load generator grants a lease first. */
  readonly ttl?: number;
  /** Whether all clients connect to the leader. */
  readonly atLeader?: boolean;
  /**
   * The minimum interval between a client's calls. Default: the next call starts as soon as the last has its response.
   */
  readonly everyMs?: number | undefined;
  /** The measured duration. Not for `fill`. */
  readonly seconds?: number | undefined;
  readonly warmup?: number | undefined;
}

export interface LoadResult {
  readonly ops: number;
  readonly seconds: number;
  readonly opsPerSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  readonly maxMs: number;
  readonly errors: number;
  /** The generator's CPU time: as a share of all cores, and in microseconds per operation. */
  readonly cpuShare: number;
  readonly cpuUsPerOp: number;
  /** The CPU time of all members together, per operation. */
  readonly membersCpuUsPerOp: number;
  /** Write amplification: bytes that each member wrote to its disk per byte of values. Only for put-only loads. */
  readonly writtenPerByte?: number;
  /** Only for `watch-prefix` and `watch-replay`. */
  readonly eventsPerResponse?: number;
  /** The generator's JavaScript threads. Absent: one per core. */
  readonly threads?: number;
}

/** Extra time for setup: connecting, filling keys, and opening watchers and leases. */
const SLACK_SECONDS = 240;
const SATURATED = 0.9;

export function loadFlags(cluster: Cluster, load: Load, members: Cluster["members"] = cluster.members): string[] {
  const flags: Record<string, string | number | undefined> = {
    endpoints: members.map(({ endpoint }) => endpoint).join(","),
    pids: cluster.members.map(({ pid }) => pid).join(","),
    load: load.kind,
    clients: load.clients,
    connections: load.connections,
    "value-bytes": load.valueBytes,
    keys: load.keys,
    watchers: load.watchers,
    leases: load.leases,
    ttl: load.ttl,
    "every-ms": load.everyMs,
    seconds: load.seconds,
    warmup: load.warmup,
  };
  return Object.entries(flags).flatMap(([name, value]) => (value === undefined ? [] : [`--${name}`, String(value)]));
}

/** Durations and rates are in the time of `share`. Latencies are not: they include the other contenders' slices. */
export async function runLoad(
  scratch: Scratch,
  contender: Contender,
  cluster: Cluster,
  load: Load,
  share: TimeShare = new TimeShare(),
): Promise<LoadResult> {
  const [command, ...args] = contender.loader;
  const { stretch } = share;
  const [seconds, warmup, everyMs] = [load.seconds, load.warmup, load.everyMs].map((time) => time && time * stretch);
  const stretched = { ...load, seconds, warmup, everyMs };
  const flags = loadFlags(cluster, stretched, load.atLeader === true ? [await cluster.leader()] : cluster.members);
  const child = scratch.run(command!, [...args, ...flags], { stdio: ["ignore", "pipe", "inherit"] });
  share.add(child);
  const limit = setTimeout(() => child.kill("SIGKILL"), ((seconds ?? 600) + SLACK_SECONDS) * 1_000);
  const ended = new Promise((resolve) => child.once("exit", (code, signal) => resolve(signal ?? code)));
  try {
    for await (const line of createInterface({ input: child.stdout! })) {
      await ended;
      const result = JSON.parse(line) as LoadResult;
      return {
        ...result,
        seconds: result.seconds / stretch,
        opsPerSecond: result.opsPerSecond * stretch,
        cpuShare: result.cpuShare * stretch,
      };
    }
    throw new Error(
      `the load generator of ${contender.name} exited with ${await ended}, without results (${load.kind})`,
    );
  } finally {
    clearTimeout(limit);
  }
}

/** Whether the generator was the bottleneck. */
export function isSaturated({ cpuShare, threads }: LoadResult): boolean {
  const cores = availableParallelism();
  return cpuShare * cores > SATURATED * Math.min(cores, threads ?? cores);
}
