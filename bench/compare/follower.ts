/**
 * Calls at a follower, one at a time: their round trips between the members. This process makes the calls with each
 * build's own client, because the load generator of a baseline may lack them.
 */
import type * as Quorate from "../../src/index.ts";
import { median } from "../support/statistics.ts";
import type { Benchmark, Running, Sizes } from "./comparison.ts";
import { ROUND_TRIP_MS, withDistantClusters } from "./distant.ts";

type Call = (client: Quorate.Client, library: typeof Quorate) => Promise<unknown>;

const KEY = "balance";

const deposit: Call = (client, { op, withLock }) =>
  withLock(client, "lock", async (handle) => {
    const put = op.put(KEY, `${Number((await client.getText(KEY)) ?? 0) + 1}`);
    // A baseline may lack this method.
    if (handle.commitAndRelease !== undefined) await handle.commitAndRelease(put);
    else if (!(await client.txn().if(handle.isOwner()).then(put).commit()).succeeded) throw new Error("lost the lock");
  });

const CALLS: readonly (readonly [of: string, call: Call])[] = [
  ["linearizable get at a follower", (client) => client.get(KEY)],
  ["withLock at a follower, with a read and a fenced write", deposit],
];

export const follower: Benchmark = {
  name: "follower",
  title: `a round trip of ${ROUND_TRIP_MS} ms between the members, and the client beside a follower`,
  columns: [{ metric: "roundTrips", title: "round trips" }],
  seconds: ({ builds, sizes }) => builds.length * CALLS.length * sizes.rounds * (sizes.warmup + sizes.seconds),
  run: (comparison) =>
    withDistantClusters(comparison, comparison.builds, async (running) => {
      const { sizes, progress } = comparison;
      for (const [of, call] of CALLS) {
        for (let round = 0; round < sizes.rounds; round++) {
          for (const each of running) {
            const { name } = each.contender;
            const roundTrips = (await medianMs(each, call, sizes)) / ROUND_TRIP_MS;
            comparison.add("follower", of, name, { roundTrips });
            progress?.done(sizes.warmup + sizes.seconds, `${name}, ${of}: ${roundTrips.toFixed(2)} round trips`);
          }
        }
      }
    }),
};

async function medianMs({ contender, cluster }: Running, call: Call, { warmup, seconds }: Sizes): Promise<number> {
  const library = (await import(contender.library!)) as typeof Quorate;
  const leader = await cluster.leader();
  const { endpoint } = cluster.members.find((member) => member !== leader)!;
  await using client = await library.connect({ endpoints: [endpoint] });
  const repeat = async (forSeconds: number): Promise<number[]> => {
    const latencies: number[] = [];
    for (const end = performance.now() + forSeconds * 1_000; performance.now() < end;) {
      const begun = performance.now();
      await call(client, library);
      latencies.push(performance.now() - begun);
    }
    return latencies;
  };
  await repeat(warmup);
  const latencies = await repeat(seconds);
  if ((await cluster.leader()) !== leader) throw new Error(`the leader of ${contender.name} has changed`);
  return median(latencies);
}
