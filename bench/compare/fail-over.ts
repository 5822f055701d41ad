/**
 * Failover time: from killing the leader until a put started after that is acknowledged. Puts go through every member.
 */
import { createInterface } from "node:readline";
import { setTimeout as delay } from "node:timers/promises";
import { stop } from "../support/scratch.ts";
import { formatNumber } from "../support/statistics.ts";
import type { Benchmark } from "./comparison.ts";
import { loadFlags } from "./load.ts";

export const FAIL_OVER_CASE = "leader killed";
/** Both have this default. */
export const ELECTION_TIMEOUT_MS = 1_000;
const ROUND_SECONDS = 5;
const START_SECONDS = 5;
const LIMIT_MS = 60_000;
/** The pause with a complete cluster before the leader is killed again. */
const REST_MS = 1_000;

export const failOver: Benchmark = {
  name: "fail-over",
  title: "failover: time from killing the leader until a put is acknowledged",
  columns: [
    { metric: "failOverMs", title: "ms" },
    { metric: "worstMs", title: "worst ms" },
  ],
  seconds: ({ sizes, contenders }) => contenders.length * (START_SECONDS + sizes.rounds * ROUND_SECONDS),
  run: async (comparison) => {
    const { scratch, sizes, progress } = comparison;
    await comparison.withClusters(comparison.contenders, 3, async (running) => {
      progress?.done(START_SECONDS * running.length, "starting clusters for failover");
      const worst = new Map<string, number>();
      for (let round = 1; round <= sizes.rounds; round++) {
        for (const { contender, cluster } of running) {
          const [command, ...args] = contender.loader;
          const flags = loadFlags(cluster, { kind: "fail-over", clients: 1 });
          const loader = scratch.run(command!, [...args, ...flags], { stdio: ["pipe", "pipe", "inherit"] });
          const limit = setTimeout(() => loader.kill("SIGKILL"), LIMIT_MS);
          const answers = createInterface({ input: loader.stdout! })[Symbol.asyncIterator]();
          try {
            await answers.next();
            await delay(REST_MS);
            const leader = await cluster.leader();
            loader.stdin!.write("\n");
            await leader.stop("SIGKILL");
            const { value } = await answers.next();
            if (value === undefined)
              throw new Error(`${contender.name}: no put was acknowledged after its leader was killed`);
            const { ms } = JSON.parse(value as string) as { ms: number };
            worst.set(contender.name, Math.max(ms, worst.get(contender.name) ?? 0));
            comparison.add("fail-over", FAIL_OVER_CASE, contender.name, { failOverMs: ms });
            leader.start();
            await leader.ready();
            progress?.done(ROUND_SECONDS, `${contender.name}: fail-over ${formatNumber(ms)} ms`);
          } finally {
            clearTimeout(limit);
            await stop(loader);
          }
        }
      }
      for (const [name, worstMs] of worst) comparison.add("fail-over", FAIL_OVER_CASE, name, { worstMs });
    });
  },
};
