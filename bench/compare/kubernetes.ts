/** The load of Kubernetes' API server (test/compat/etcd-clients/go/crowd), and its CPU time on all members. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { buildGo } from "../../test/support/etcd-programs.ts";
import { cpuSeconds } from "../../test/support/process-stats.ts";
import type { Benchmark } from "./comparison.ts";

/** The last run counts for `SERVING`: by then, V8 has warmed up. */
const RUNS = 4;
const RUN_SECONDS = 5;
const COLD = "cold members";
export const SERVING = "warm members";

export const kubernetes: Benchmark = {
  name: "kubernetes",
  title: "Kubernetes API server: 300 connections, each with a watch, 6,000 transactions",
  columns: [
    { metric: "membersSeconds", title: "members CPU s" },
    { metric: "seconds", title: "s" },
  ],
  seconds: ({ sizes, contenders }) => sizes.rounds * contenders.length * RUNS * RUN_SECONDS,
  run: async (comparison) => {
    const program = buildGo("crowd");
    for (let round = 1; round <= comparison.sizes.rounds; round++) {
      for (const store of comparison.contenders) {
        await comparison.withClusters([store], 3, async (running) => {
          for (const { contender, cluster } of running) {
            const used = (): number => cluster.members.reduce((sum, { pid }) => sum + cpuSeconds(pid), 0);
            const ETCD_ENDPOINTS = cluster.members.map(({ endpoint }) => endpoint).join();
            for (let turn = 1; turn <= RUNS; turn++) {
              const [startedAt, before] = [performance.now(), used()];
              await promisify(execFile)(program, [], { env: { ...process.env, ETCD_ENDPOINTS } });
              const metrics = { membersSeconds: used() - before, seconds: (performance.now() - startedAt) / 1_000 };
              if (turn === 1) comparison.add("kubernetes", COLD, contender.name, metrics);
              if (turn === RUNS) comparison.add("kubernetes", SERVING, contender.name, metrics);
            }
            comparison.progress?.done(RUNS * RUN_SECONDS, `${contender.name}: ${RUNS} runs of the Kubernetes workload`);
          }
        });
      }
    }
  },
};
