/** A node's memory after a fixed number of puts of distinct keys and an idle period, on a new cluster. */
import { setTimeout as delay } from "node:timers/promises";
import { residentMb } from "../../test/support/process-stats.ts";
import { formatNumber, median } from "../support/statistics.ts";
import type { Benchmark } from "./comparison.ts";
import { runLoad } from "./load.ts";

const PUTS = 10_000;
export const MEMORY_CASE = `${PUTS.toLocaleString("en-US")} puts of 256 B`;
const CLIENTS = 100;
const FILL_SECONDS = 8;

export const memory: Benchmark = {
  name: "memory",
  title: "memory per node, median of three nodes, when idle",
  columns: [{ metric: "mbPerNode", title: "MB/node" }],
  seconds: ({ sizes, contenders }) => sizes.rounds * (sizes.idleSeconds + contenders.length * FILL_SECONDS),
  run: async (comparison) => {
    const { sizes, scratch, progress } = comparison;
    for (let round = 1; round <= sizes.rounds; round++) {
      await comparison.withClusters(comparison.contenders, 3, async (running) => {
        for (const { contender, cluster } of running) {
          await runLoad(scratch, contender, cluster, { kind: "fill", clients: CLIENTS, keys: PUTS });
        }
        // All clusters idle at the same time.
        await delay(sizes.idleSeconds * 1_000);
        const said: string[] = [];
        for (const { contender, cluster } of running) {
          const mbPerNode = median(cluster.members.map(({ pid }) => residentMb(pid)));
          comparison.add("memory", MEMORY_CASE, contender.name, { mbPerNode });
          said.push(`${contender.name} ${formatNumber(mbPerNode)} MB`);
        }
        progress?.done(sizes.idleSeconds + running.length * FILL_SECONDS, `memory per node: ${said.join(", ")}`);
      });
    }
  },
};
