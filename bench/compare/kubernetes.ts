/** The load of Kubernetes' API server (test/compat/etcd-clients/go/crowd), and its CPU time on all members. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { buildGo } from "../../test/support/etcd-programs.ts";
import { cpuSeconds } from "../../test/support/process-stats.ts";
import type { Question } from "./comparison.ts";

/** The last run counts for `SERVING`: by then, V8 has warmed up. */
const TURNS = 4;
const TURN_SECONDS = 5;
const YOUNG = "members that have just started";
export const SERVING = "members that have served";

export const kubernetes: Question = {
  name: "kubernetes",
  title: "Kubernetes' API server: 300 connections, each with a watch, 6,000 transactions",
  columns: [
    { figure: "membersSeconds", title: "members' processor s" },
    { figure: "seconds", title: "s" },
  ],
  seconds: ({ sizes, contenders }) => sizes.rounds * contenders.length * TURNS * TURN_SECONDS,
  ask: async (comparison) => {
    const program = buildGo("crowd");
    const stores = comparison.contenders.filter(({ isFull }) => isFull);
    for (let round = 1; round <= comparison.sizes.rounds; round++) {
      for (const store of stores) {
        await comparison.withClusters([store], 3, async (running) => {
          for (const { contender, cluster } of running) {
            const used = (): number => cluster.members.reduce((sum, { pid }) => sum + cpuSeconds(pid), 0);
            const ETCD_ENDPOINTS = cluster.members.map(({ endpoint }) => endpoint).join();
            for (let turn = 1; turn <= TURNS; turn++) {
              const [startedAt, before] = [performance.now(), used()];
              await promisify(execFile)(program, [], { env: { ...process.env, ETCD_ENDPOINTS } });
              const figures = { membersSeconds: used() - before, seconds: (performance.now() - startedAt) / 1_000 };
              if (turn === 1) comparison.add("kubernetes", YOUNG, contender.name, figures);
              if (turn === TURNS) comparison.add("kubernetes", SERVING, contender.name, figures);
            }
            comparison.progress?.done(TURNS * TURN_SECONDS, `${contender.name}: ${TURNS} times what Kubernetes asks`);
          }
        });
      }
    }
  },
};
