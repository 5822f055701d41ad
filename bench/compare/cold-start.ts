/** Cold start: the first calls to a member, before V8 has optimized its code. */
import type { Benchmark } from "./comparison.ts";
import { LOAD_COLUMNS, oneRound, roundSeconds } from "./loads.ts";

const TITLE = "put, 256 B, after a cold start";
const CLIENTS = [1, 10];
const START_SECONDS = 5;

export const coldStart: Benchmark = {
  name: "cold-start",
  title: TITLE,
  columns: LOAD_COLUMNS,
  seconds: ({ sizes, contenders }) => {
    return contenders.length * CLIENTS.length * sizes.rounds * (START_SECONDS + roundSeconds(sizes));
  },
  run: async (comparison) => {
    const all = comparison.contenders;
    for (const clients of CLIENTS) {
      const of = clients === 1 ? "1 client" : `${clients} clients`;
      for (let round = 1; round <= comparison.sizes.rounds; round++) {
        // In time slices, all clusters must run. Otherwise each starts right before its own load.
        for (const contenders of comparison.sizes.sliceMs === 0 ? all.map((each) => [each]) : [all]) {
          await comparison.withClusters(contenders, 3, (running) =>
            comparison.interleave(running, async (one, share) => {
              const load = { kind: "put", clients, valueBytes: 256, warmup: 0 } as const;
              await oneRound(comparison, one, { name: "cold-start", title: TITLE, of, load }, share);
              comparison.progress?.done(START_SECONDS, `${one.contender.name}: a new cluster for one round`);
            }),
          );
        }
      }
    }
  },
};
