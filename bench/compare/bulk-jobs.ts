/** Operations on a large queue, and the cost of an idle one: against BullMQ, and against a baseline. */
import { fileURLToPath } from "node:url";
import type { Benchmark } from "./comparison.ts";
import { BULLMQ, remoteFlags, runLoader, startBullMq } from "./jobs.ts";

const LOADER = fileURLToPath(new URL("../load/bulk-jobs.ts", import.meta.url));
/** Only for the estimate of the duration. */
const CASE_SECONDS = 20;

export const BULK_CASES = {
  add: "addMany of 100,000 jobs",
  clear: "clear of 20,000 jobs",
  retry: "queue retry --all of 20,000 jobs",
  urgent: "from add to start of an urgent job, beside 100,000 others",
  idle: "100 idle workers",
} as const;

const CASES = [
  { kind: "add", jobs: 100_000, rival: BULLMQ },
  { kind: "clear", jobs: 20_000, rival: BULLMQ },
  { kind: "retry", jobs: 20_000, rival: "baseline" },
  { kind: "urgent", jobs: 100_000, rival: undefined },
  { kind: "idle", jobs: 0, rival: "baseline" },
] as const;

export const bulkJobs: Benchmark = {
  name: "bulk-jobs",
  title: "Queue on one member: operations on many jobs. The CPU time includes that of the member",
  columns: [
    { metric: "elapsedMs", title: "ms" },
    { metric: "worstMs", title: "worst ms" },
    { metric: "cpuMs", title: "CPU ms" },
  ],
  seconds: ({ sizes }) => 2 * CASES.length * sizes.rounds * CASE_SECONDS,
  async run(comparison) {
    for (const { kind, jobs, rival } of CASES) {
      const contenders = comparison.contenders.filter(({ name }) => name === "quorate" || name === rival);
      // Each round has new stores, so that it does not pay for the jobs of the one before.
      for (let round = 0; round < comparison.sizes.rounds; round++) {
        await using redis = rival === BULLMQ ? await startBullMq(comparison) : undefined;
        await comparison.withClusters(contenders, 1, async (running) => {
          const turns = running.map((one) => ({ name: one.contender.name, flags: remoteFlags(one) }));
          if (redis !== undefined) {
            turns.push({
              name: BULLMQ,
              flags: { bullmq: redis.packagesDir, endpoint: redis.endpoint, pid: redis.pid },
            });
          }
          for (const { name, flags } of turns) {
            const metrics = await runLoader(comparison, { ...flags, kind, jobs }, LOADER);
            comparison.add("bulk-jobs", BULK_CASES[kind], name, metrics);
            comparison.progress?.done(CASE_SECONDS, `${name}, ${BULK_CASES[kind]}`);
          }
        });
      }
    }
  },
};
