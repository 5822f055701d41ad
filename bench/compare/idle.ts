/**
 * What a replica costs without calls, with the README's set-up (`autopilot`, `backup`, `thread`), beside three idle members
 * of etcd. All contenders idle at the same time.
 */
import type { ChildProcess } from "node:child_process";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { fileURLToPath, pathToFileURL } from "node:url";
import { freeBlock } from "../../src/platform/node/ports.ts";
import { residentMb, threadsSeconds } from "../../test/support/process-stats.ts";
import { type Scratch, stop } from "../support/scratch.ts";
import { cleanEnvironment } from "./cluster.ts";
import type { Benchmark } from "./comparison.ts";

export const IDLE_CASES = { mean: "mean of all replicas", spare: "spare that never had data" } as const;
const PROGRAM = fileURLToPath(new URL("./idle-replica.mjs", import.meta.url));
const REPLICAS = 6;
const START_SECONDS = 10;

/** Processes whose mean is one row of the table. */
interface Row {
  readonly of: string;
  readonly contender: string;
  readonly pids: readonly number[];
}

export const idle: Benchmark = {
  name: "idle",
  title: "six replicas without calls, and three members of etcd",
  columns: [
    { metric: "cpuMsPerSecond", title: "CPU ms/s" },
    { metric: "mbAboveBare", title: "MB above a bare HTTP server" },
  ],
  seconds: ({ sizes }) => sizes.rounds * (START_SECONDS + 2 * sizes.idleSeconds),
  run: async (comparison) => {
    const { sizes, scratch, progress, builds } = comparison;
    const etcd = comparison.contenders.filter(({ name }) => name === "etcd");
    for (let round = 1; round <= sizes.rounds; round++) {
      await comparison.withClusters(etcd, 3, async (running) => {
        await using processes = new Processes(scratch);
        const bare = await processes.start({});
        const clusters = [];
        for (const { name, library } of builds) {
          const six = await processes.startCluster(library!, REPLICAS, {});
          const [, spare] = await processes.startCluster(library!, 2, { voters: 1, standbys: 0 });
          clusters.push({ contender: name, six, spare: spare! });
        }
        // The roles settle, and V8 collects the garbage of the start.
        await delay(sizes.idleSeconds * 1_000);
        const rows: Row[] = [];
        for (const { contender, six, spare } of clusters) {
          const roles = await Promise.all(six.map(roleOf));
          rows.push({ of: IDLE_CASES.mean, contender, pids: six.map(pidOf) });
          for (const of of [...new Set(roles)].sort()) {
            rows.push({ of, contender, pids: six.filter((_, i) => roles[i] === of).map(pidOf) });
          }
          rows.push({ of: IDLE_CASES.spare, contender, pids: [pidOf(spare)] });
        }
        for (const { cluster } of running) {
          rows.push({ of: IDLE_CASES.mean, contender: "etcd", pids: cluster.members.map(({ pid }) => pid) });
        }
        const before = rows.map(({ pids }) => mean(pids, threadsSeconds));
        await delay(sizes.idleSeconds * 1_000);
        for (const [i, { of, contender, pids }] of rows.entries()) {
          const cpuMsPerSecond = (1_000 * (mean(pids, threadsSeconds) - before[i]!)) / sizes.idleSeconds;
          const mbAboveBare = mean(pids, residentMb) - residentMb(pidOf(bare));
          comparison.add("idle", of, contender, { cpuMsPerSecond, ...(contender === "etcd" ? {} : { mbAboveBare }) });
        }
        progress?.done(START_SECONDS + 2 * sizes.idleSeconds, "idle replicas");
      });
    }
  },
};

class Processes implements AsyncDisposable {
  readonly #scratch: Scratch;
  readonly #children: ChildProcess[] = [];

  constructor(scratch: Scratch) {
    this.#scratch = scratch;
  }

  /** Resolves when the process is ready. */
  async start(options: object): Promise<ChildProcess> {
    const child = this.#scratch.run(process.execPath, [PROGRAM, JSON.stringify(options)], {
      stdio: ["ignore", "inherit", "inherit", "ipc"],
      env: cleanEnvironment(),
    });
    this.#children.push(child);
    await reply(child);
    return child;
  }

  /** One replica after the other, so the first one is the founder. */
  async startCluster(library: string, size: number, settings: object): Promise<ChildProcess[]> {
    const port = await freeBlock(size);
    const home = join(this.#scratch.dir, `idle-${port}`);
    const discovery = Array.from({ length: size }, (_, i) => `ws://127.0.0.1:${port + i}`);
    const shared = {
      library,
      secret: "s".repeat(32),
      thread: true,
      autopilot: { ...settings, discovery, stabilizationMs: 0 },
      backup: { url: pathToFileURL(join(home, "backups")).href },
    };
    const replicas = [];
    for (const [i, listenPeerUrl] of discovery.entries()) {
      replicas.push(await this.start({ ...shared, name: `replica-${i}`, dir: join(home, `${i}`), listenPeerUrl }));
    }
    return replicas;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#children.map((child) => stop(child, "SIGKILL")));
  }
}

function reply(child: ChildProcess): Promise<string> {
  return new Promise((resolve, reject) => {
    child.once("message", resolve).once("exit", (code) => reject(new Error(`a replica has exited with ${code}`)));
  });
}

function roleOf(replica: ChildProcess): Promise<string> {
  replica.send("role");
  return reply(replica);
}

const pidOf = ({ pid }: ChildProcess): number => pid!;
const mean = (pids: readonly number[], read: (pid: number) => number): number =>
  pids.reduce((sum, pid) => sum + read(pid), 0) / pids.length;
