/** Clusters whose members are far apart, so that the time of a call shows its round trips between them. */
import { FaultProxy } from "../../test/robustness/jepsen/proxy.ts";
import type { Contender } from "./cluster.ts";
import type { Comparison, Running } from "./comparison.ts";

export const ROUND_TRIP_MS = 20;

/** Runs `use` with three members for each contender. A proxy delays the traffic between them, but not that of clients. */
export async function withDistantClusters(
  comparison: Comparison,
  contenders: readonly Contender[],
  use: (running: readonly Running[]) => Promise<void>,
): Promise<void> {
  const proxy = new FaultProxy();
  proxy.set("out", "in", { delayMs: ROUND_TRIP_MS / 2 });
  proxy.set("in", "out", { delayMs: ROUND_TRIP_MS / 2 });
  const distant = contenders.map(
    (each): Contender => ({
      ...each,
      start: (own, name, nodes) => each.start(own, name, nodes, (port) => proxy.route("out", "in", port)),
    }),
  );
  try {
    await comparison.withClusters(distant, 3, use);
  } finally {
    await proxy.close();
  }
}
