/** `rateLimit` on three durable members: against a baseline, and against rate-limiter-flexible on one Redis without a disk. */
import { fileURLToPath } from "node:url";
import type { Benchmark } from "./comparison.ts";
import { type Flags, roundSeconds, runLoader } from "./jobs.ts";
import { startRedis } from "./redis.ts";

const LOADER = fileURLToPath(new URL("../load/rate-limits.ts", import.meta.url));
const PACKAGES = ["rate-limiter-flexible@11.10.0", "ioredis@6.2.0"];

export const FLEXIBLE = "Redis";

export const RATE_CASES = {
  alone: { of: "allowed, 1 caller, 1,000 keys", flags: { result: "allowed", callers: 1, keys: 1_000 } },
  apart: { of: "allowed, 100 callers, 1,000 keys", flags: { result: "allowed", callers: 100, keys: 1_000 } },
  hot: {
    of: "allowed, 100 callers in 3 clients, 1 key",
    flags: { result: "allowed", callers: 100, clients: 3, keys: 1 },
  },
  flood: { of: "denied, 100 callers, 1 key", flags: { result: "denied", callers: 100, keys: 1 } },
  floods: { of: "denied, 100 callers, 100 keys", flags: { result: "denied", callers: 100, keys: 100 } },
} as const;

export const rateLimits: Benchmark = {
  name: "rate-limit",
  title: "rateLimit, and rate-limiter-flexible on Redis. The CPU time is that of the client and all servers",
  columns: [
    { metric: "opsPerSecond", title: "calls/s" },
    { metric: "cpuMsPerOp", title: "CPU ms a call" },
  ],
  seconds: (comparison) =>
    (comparison.builds.length + 1) *
    Object.keys(RATE_CASES).length *
    comparison.sizes.rounds *
    roundSeconds(comparison),
  run: (comparison) =>
    comparison.withClusters(comparison.builds, 3, async (running) => {
      await using redis = await startRedis(comparison, "rate-limiter-flexible", PACKAGES);
      const turns = running.map(({ contender: { name, library }, cluster: { members } }): [string, Flags] => {
        const [endpoint, pid] = [members.map((one) => one.endpoint).join(), members.map((one) => one.pid).join()];
        return [name, { library: library!, endpoint, pid }];
      });
      if (redis !== undefined)
        turns.push([FLEXIBLE, { flexible: redis.packagesDir, endpoint: redis.endpoint, pid: redis.pid }]);
      for (const { of, flags } of Object.values(RATE_CASES)) {
        for (let round = 0; round < comparison.sizes.rounds; round++) {
          for (const [name, own] of turns) {
            const metrics = await runLoader(comparison, { ...flags, ...own }, LOADER);
            comparison.add("rate-limit", of, name, metrics);
            comparison.progress?.done(
              roundSeconds(comparison),
              `${name}, ${of}: ${Math.round(metrics.opsPerSecond!)} calls/s`,
            );
          }
        }
      }
    }),
};
