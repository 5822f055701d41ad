/**
 * How the number of keys affects put throughput, memory, restart time, and a new member's catch-up time. Each size has
 * its own cluster, so that rounds alternate between sizes as they do between contenders.
 */
import { setTimeout as delay } from "node:timers/promises";
import { residentMb } from "../../test/support/process-stats.ts";
import { formatNumber, median } from "../support/statistics.ts";
import { type Member, stopAll } from "./cluster.ts";
import type { Benchmark, Comparison, Running } from "./comparison.ts";
import { runLoad } from "./load.ts";
import { LOAD_COLUMNS, oneRound, roundSeconds } from "./loads.ts";
import type { TimeShare } from "./time-slices.ts";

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
    return sizes.keys.reduce(
      (sum, keys) => sum + contenders.length * (sizes.rounds * roundSeconds(sizes) + fixedSeconds(keys)),
      sizes.idleSeconds,
    );
  },
  run: async (comparison) => {
    const { contenders, scratch, sizes, progress } = comparison;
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
      const ofSize = (keys: number) => grown.filter((each) => each.keys === keys);
      for (let round = 1; round <= sizes.rounds; round++) {
        for (const keys of sizes.keys) {
          const load = { kind: "overwrite", clients: CLIENTS, keys } as const;
          const row = { name: "growth", title: "growth", of: keysCase(keys), load };
          await comparison.interleave(ofSize(keys), (one, share) => oneRound(comparison, one, row, share));
        }
      }
      // The other clusters are idle or paused, so that nothing disturbs the restart.
      for (const keys of sizes.keys) {
        await comparison.interleave(ofSize(keys), (one, share) => restarts(comparison, one, keysCase(keys), share));
      }
    } finally {
      for (const { cluster } of grown) await stopAll(cluster);
      scratch.empty();
    }
  },
};

/** Restarts one follower in each round, and then replaces the other one. */
async function restarts(
  comparison: Comparison,
  { contender, cluster }: Running,
  of: string,
  share: TimeShare,
): Promise<void> {
  const untilReady = async (member: Member, metric: string): Promise<void> => {
    const begun = share.now();
    await member.ready();
    comparison.add("growth", of, contender.name, { [metric]: share.now() - begun });
  };
  const leader = await cluster.leader();
  const [member, another] = cluster.members.filter((each) => each !== leader) as [Member, Member];
  for (let round = 1; round <= comparison.sizes.rounds; round++) {
    await member.stop();
    member.start();
    share.add(member);
    await untilReady(member, "restartMs");
  }
  await cluster.replace(another);
  share.add(another);
  await untilReady(another, "catchUpMs");
  comparison.progress?.done(RESTARTS_SECONDS, `${contender.name}, ${of}: restarts, and the catch-up of a new member`);
}

function fixedSeconds(keys: number): number {
  return keys / FILL_PER_SECOND + RESTARTS_SECONDS;
}
