/**
 * How the number of keys affects put throughput, memory, restart time, and a new member's catch-up time. Each size has
 * its own cluster, so that rounds alternate between sizes as they do between contenders.
 */
import { setTimeout as delay } from "node:timers/promises";
import { residentMb } from "../../test/support/process-stats.ts";
import { formatNumber, median } from "../support/statistics.ts";
import { stopAll } from "./cluster.ts";
import type { Benchmark, Running } from "./comparison.ts";
import { runLoad } from "./load.ts";
import { LOAD_COLUMNS, oneRound, roundSeconds } from "./loads.ts";

const CLIENTS = 100;
const FILL_CLIENTS = 500;
/** Only for the time estimate. */
const FILL_PER_SECOND = 5_000;
const RESTARTS_SECONDS = 15;

export const keysCase = (keys: number): string => `${keys.toLocaleString("en-US")} keys`;

export const growth: Benchmark = {
  name: "growth",
  title: "growth: puts over existing keys, 100 clients",
  columns: [
    ...LOAD_COLUMNS.slice(0, 3),
    { metric: "filledMbPerNode", title: "MB/node filled" },
    { metric: "restedMbPerNode", title: "MB/node idle" },
    { metric: "mbPerNode", title: "MB/node under load" },
    { metric: "restartMs", title: "restart ms" },
    { metric: "catchUpMs", title: "catch-up ms" },
    { metric: "membersCpuUsPerOp", title: "members µs/op" },
  ],
  seconds: ({ sizes, contenders }) => {
    const full = contenders.filter(({ isFull }) => isFull).length;
    return sizes.keys.reduce(
      (sum, keys) => sum + full * (sizes.rounds * roundSeconds(sizes) + fixedSeconds(keys)),
      sizes.idleSeconds,
    );
  },
  run: async (comparison) => {
    const { scratch, sizes, progress } = comparison;
    const contenders = comparison.contenders.filter(({ isFull }) => isFull);
    const grown: (Running & { readonly keys: number })[] = [];
    try {
      for (const keys of sizes.keys) {
        for (const contender of contenders) {
          const cluster = await contender.start(scratch, `growth-${contender.name}-${keys}`, 3);
          const running = { contender, cluster, keys };
          grown.push(running);
          await runLoad(scratch, contender, cluster, { kind: "fill", clients: FILL_CLIENTS, keys });
          const filledMbPerNode = median(cluster.members.map(({ pid }) => residentMb(pid)));
          comparison.add("growth", keysCase(keys), contender.name, { filledMbPerNode });
          progress?.done(
            keys / FILL_PER_SECOND,
            `${contender.name}: ${keysCase(keys)}, ${formatNumber(filledMbPerNode)} MB/node`,
          );
        }
      }
      // All clusters idle at the same time.
      await delay(sizes.idleSeconds * 1_000);
      for (const { contender, cluster, keys } of grown) {
        const restedMbPerNode = median(cluster.members.map(({ pid }) => residentMb(pid)));
        comparison.add("growth", keysCase(keys), contender.name, { restedMbPerNode });
      }
      progress?.done(sizes.idleSeconds, "a rest");
      for (let round = 1; round <= sizes.rounds; round++) {
        for (const one of grown) {
          await oneRound(comparison, one, {
            name: "growth",
            title: "growth",
            of: keysCase(one.keys),
            load: { kind: "overwrite", clients: CLIENTS, keys: one.keys },
          });
        }
      }
      // One at a time, with the others idle, so that nothing disturbs the restart.
      for (const { contender, cluster, keys } of grown) {
        const leader = await cluster.leader();
        const [member, another] = cluster.members.filter((each) => each !== leader);
        const metrics: Record<string, number> = {};
        for (let round = 1; round <= sizes.rounds; round++) {
          await member!.stop();
          const begun = performance.now();
          member!.start();
          await member!.ready();
          metrics.restartMs = performance.now() - begun;
          comparison.add("growth", keysCase(keys), contender.name, { restartMs: metrics.restartMs });
        }
        await cluster.replace(another!);
        const begun = performance.now();
        await another!.ready();
        metrics.catchUpMs = performance.now() - begun;
        comparison.add("growth", keysCase(keys), contender.name, { catchUpMs: metrics.catchUpMs });
        progress?.done(
          RESTARTS_SECONDS,
          `${contender.name}, ${keysCase(keys)}: restart ${formatNumber(metrics.restartMs!)} ms, a new member catches up in ${formatNumber(metrics.catchUpMs)} ms`,
        );
      }
    } finally {
      for (const { cluster } of grown) await stopAll(cluster);
      scratch.empty();
    }
  },
};

function fixedSeconds(keys: number): number {
  return keys / FILL_PER_SECOND + RESTARTS_SECONDS;
}
