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
    const full = contenders.filter(({ isFull }) => isFull).length;
    return full * CLIENTS.length * sizes.rounds * (START_SECONDS + roundSeconds(sizes));
  },
  run: async (comparison) => {
    const full = comparison.contenders.filter(({ isFull }) => isFull);
    for (const clients of CLIENTS) {
      const of = clients === 1 ? "1 client" : `${clients} clients`;
      for (let round = 1; round <= comparison.sizes.rounds; round++) {
        for (const contender of full) {
          await comparison.withClusters([contender], 3, async (running) => {
            const load = { kind: "put", clients, valueBytes: 256, warmup: 0 } as const;
            for (const one of running) await oneRound(comparison, one, { name: "cold-start", title: TITLE, of, load });
            comparison.progress?.done(START_SECONDS, `${contender.name}: a new cluster for one round`);
          });
        }
      }
    }
  },
};
