/** One run of a load generator: its flags, its line of figures. The generators are ../load/quorate.ts and ../load/etcd. */
import { availableParallelism } from "node:os";
import { createInterface } from "node:readline";
import type { Scratch } from "../support/scratch.ts";
import type { Cluster, Contender, LoadKind } from "./cluster.ts";

export interface Load {
  readonly kind: LoadKind;
  readonly clients: number;
  readonly valueBytes?: number;
  readonly keys?: number;
  readonly watchers?: number;
  readonly leases?: number;
  /** Each client begins a call at most this often. Default: as soon as it has the answer to the last one. */
  readonly everyMs?: number;
  /** Seconds that count. Not for `fill`. */
  readonly seconds?: number;
  readonly warmup?: number;
}

export interface Figures {
  readonly ops: number;
  readonly seconds: number;
  readonly opsPerSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  readonly maxMs: number;
  readonly errors: number;
  /** Processor time of the generator: as a share of all cores, and in microseconds for each operation. */
  readonly cpuShare: number;
  readonly cpuUsPerOp: number;
  /** Processor time of all members together for each operation. */
  readonly membersCpuUsPerOp: number;
  /** Bytes that each member has written to its disk for each byte of the values. Only for loads that all are puts. */
  readonly writtenPerByte?: number;
  /** Threads of the generator that run JavaScript; absent: as many as there are cores. */
  readonly threads?: number;
}

/** Beside what a run is to take: connections, keys to be filled first, watchers and leases to be opened. */
const SLACK_SECONDS = 240;
const SATURATED = 0.9;

export function loadFlags(cluster: Cluster, load: Load): string[] {
  const flags: Record<string, string | number | undefined> = {
    endpoints: cluster.members.map(({ endpoint }) => endpoint).join(","),
    pids: cluster.members.map(({ pid }) => pid).join(","),
    load: load.kind,
    clients: load.clients,
    "value-bytes": load.valueBytes,
    keys: load.keys,
    watchers: load.watchers,
    leases: load.leases,
    "every-ms": load.everyMs,
    seconds: load.seconds,
    warmup: load.warmup,
  };
  return Object.entries(flags).flatMap(([name, value]) => (value === undefined ? [] : [`--${name}`, String(value)]));
}

export async function runLoad(scratch: Scratch, contender: Contender, cluster: Cluster, load: Load): Promise<Figures> {
  const [command, ...args] = contender.loader;
  const child = scratch.run(command!, [...args, ...loadFlags(cluster, load)], { stdio: ["ignore", "pipe", "inherit"] });
  const limit = setTimeout(() => child.kill("SIGKILL"), ((load.seconds ?? 600) + SLACK_SECONDS) * 1_000);
  const ended = new Promise((resolve) => child.once("exit", resolve));
  try {
    for await (const line of createInterface({ input: child.stdout! })) {
      await ended;
      return JSON.parse(line) as Figures;
    }
    throw new Error(`the load generator of ${contender.name} ended without its figures (${load.kind})`);
  } finally {
    clearTimeout(limit);
  }
}

/** Whether it was rather the generator that was measured. */
export function isSaturated({ cpuShare, threads }: Figures): boolean {
  const cores = availableParallelism();
  return cpuShare * cores > SATURATED * Math.min(cores, threads ?? cores);
}
