/** Locks and puts with a TTL: throughput, round trips between distant members, and a long queue. */
import type { Contender } from "./cluster.ts";
import type { Benchmark, Comparison } from "./comparison.ts";
import { ROUND_TRIP_MS, withDistantClusters } from "./distant.ts";
import { runLoad } from "./load.ts";
import { type Case, KEYS, LOAD_COLUMNS, loadBenchmark, oneRound, roundSeconds } from "./loads.ts";
import { QUORATE } from "./quorate.ts";

/** Long enough that no key expires while another contender is measured. */
const TTL_SECONDS = 3_600;
/** The rounds of a short queue have this many handovers. */
const HANDOVERS_MIN = 2_000;
/** Only for the estimate of the duration. */
const HANDOVERS_PER_SECOND = 1_000;

/** quorate with `Mutex` and a session for each task. The contender "quorate" uses `withLock`. */
const WITH_MUTEX = "quorate Mutex";
/** quorate without the `ttl`. */
export const PLAIN_PUTS = "plain puts";

const tasks = (clients: number, locks: number) => ({ kind: "lock", clients, keys: locks, atLeader: true }) as const;

export const LOCK_CASES = {
  alone: { of: "1 task", load: () => tasks(1, 1) },
  apart: { of: "100 tasks, a lock each", load: () => tasks(100, 100) },
  together: { of: "100 tasks, one lock", load: () => tasks(100, 1) },
} as const satisfies Record<string, Case>;

export const TTL_CASES: readonly Case[] = [
  { of: "new keys", load: () => ({ kind: "put", clients: 100 }) },
  { of: "existing keys", load: () => ({ kind: "overwrite", clients: 100, keys: KEYS }) },
];

export const DISTANCE_CASES = {
  uncontended: { of: "lock and unlock, uncontended", load: () => tasks(1, 1) },
  handover: { of: "handover of a contended lock", load: () => tasks(5, 1) },
  ttl: {
    of: "put with ttl on an existing key",
    load: () => ({ kind: "overwrite", clients: 1, keys: 1, ttl: TTL_SECONDS, atLeader: true }),
  },
} as const satisfies Record<string, Case>;

export const waitersCase = (count: number): string => `${count.toLocaleString("en-US")} waiters`;
export const FEW_WAITERS = 10;

/** The contender "quorate", if it takes part, under another name or with more flags for its load generator. */
function quorateAs({ contenders }: Comparison, name: string, ...flags: readonly string[]): readonly Contender[] {
  return contenders
    .filter((each) => each.name === "quorate")
    .map((each) => ({ ...each, name, loader: [...each.loader, ...flags] }));
}

const withLocks = ({ contenders }: Comparison): readonly Contender[] =>
  contenders.filter(({ unsupported }) => unsupported.lock === undefined);

const lock = loadBenchmark({
  name: "lock",
  title: "lock and unlock (quorate: withLock)",
  cases: Object.values(LOCK_CASES),
  among: (comparison) => [...comparison.contenders, ...quorateAs(comparison, WITH_MUTEX, "--mutex")],
});

/** The load generator of a baseline may lack this load. So all builds use this one, each with its own client. */
const fencedLock = loadBenchmark({
  name: "fenced-lock",
  title: "withLock with a fenced write",
  cases: [{ of: "100 tasks on one lock, each with a fenced write", load: LOCK_CASES.together.load }],
  among: ({ builds }) =>
    builds.map((each) => ({ ...each, loader: [...QUORATE.loader, "--fenced", "--library", each.library!] })),
});

const putTtl = loadBenchmark({
  name: "put-ttl",
  title: "put with ttl, 256 B, 100 clients",
  fill: "fill",
  cases: TTL_CASES,
  among: (comparison) => [
    ...comparison.builds.map((each) => ({ ...each, loader: [...each.loader, "--ttl", String(TTL_SECONDS)] })),
    ...quorateAs(comparison, PLAIN_PUTS),
  ],
});

/** The network sets the pace here, so short rounds without much warm-up are enough. */
const distantRound = ({ sizes }: Comparison) => ({ seconds: sizes.seconds / 2, warmup: sizes.warmup / 2 });

const distance: Benchmark = {
  name: "distance",
  title: `a round trip of ${ROUND_TRIP_MS} ms between the members, and the client beside the leader`,
  columns: [
    { metric: "roundTrips", title: "round trips" },
    { metric: "errors", title: "errors" },
  ],
  seconds: (comparison) =>
    withLocks(comparison).length *
    Object.keys(DISTANCE_CASES).length *
    comparison.sizes.rounds *
    roundSeconds({ ...comparison.sizes, ...distantRound(comparison) }),
  run: async (comparison) => {
    const { scratch, sizes, progress } = comparison;
    const round = distantRound(comparison);
    await withDistantClusters(comparison, withLocks(comparison), async (running) => {
      for (const { of, load } of Object.values(DISTANCE_CASES)) {
        for (let i = 0; i < sizes.rounds; i++) {
          for (const { contender, cluster } of running) {
            const { opsPerSecond, p50Ms, errors } = await runLoad(scratch, contender, cluster, {
              ...load(),
              ...round,
            });
            // Contending tasks take turns, so the time between two of them is that of a handover.
            const roundTrips = (load().clients === 1 ? p50Ms : 1_000 / opsPerSecond) / ROUND_TRIP_MS;
            comparison.add("distance", of, contender.name, { roundTrips, errors });
            progress?.done(
              roundSeconds({ ...sizes, ...round }),
              `${contender.name}, ${of}: ${roundTrips.toFixed(2)} round trips`,
            );
          }
        }
      }
    });
  },
};

const WAITERS_TITLE = "waiters on one lock: handovers a second. An error is also a turn out of order";

const waiters: Benchmark = {
  name: "waiters",
  title: WAITERS_TITLE,
  columns: LOAD_COLUMNS.filter(({ metric }) => !/^p\d|^max/.test(metric)),
  seconds: ({ sizes }) => (sizes.rounds * (HANDOVERS_MIN + sizes.waiters)) / HANDOVERS_PER_SECOND,
  run: (comparison) =>
    comparison.withClusters(quorateAs(comparison, "quorate"), 3, async ([running]) => {
      if (running === undefined) return;
      const { sizes } = comparison;
      const queueOf = (clients: number) =>
        ({ kind: "queue", clients, keys: Math.max(clients, HANDOVERS_MIN) }) as const;
      // Warm up, or the short queue would be slow in the first round.
      await runLoad(comparison.scratch, running.contender, running.cluster, queueOf(FEW_WAITERS));
      for (let round = 0; round < sizes.rounds; round++) {
        for (const count of [FEW_WAITERS, sizes.waiters]) {
          const load = queueOf(count);
          await oneRound(comparison, running, { name: "waiters", title: "one lock", of: waitersCase(count), load });
        }
      }
    }),
};

export const lockBenchmarks: readonly Benchmark[] = [lock, fencedLock, distance, putTtl, waiters];
