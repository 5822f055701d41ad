/** A simulated cluster as the target of generated programs. */
import { expect } from "vitest";
import type { Client } from "../../../src/client/client.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { SimulatedCluster } from "../../../src/testing/cluster.ts";
import type { Target, TargetFault } from "../../support/commit-programs.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

/** Each starts a fault, and returns the function that heals it. */
const FAULTS: Record<TargetFault, (cluster: SimulatedCluster, client: string, member: string) => () => void> = {
  "crash member": (cluster, _, member) => {
    cluster.kill(member, "power loss");
    return () => cluster.start(member);
  },
  "crash client": ({ world }, client) => {
    world.host(client).kill("process");
    return () => {};
  },
  "pause member": (cluster, _, member) => pause(cluster, member),
  "pause client": (cluster, client) => pause(cluster, client),
  "partition member": (cluster, _, member) => partition(cluster, member, "both"),
  "partition client": (cluster, client) => partition(cluster, client, "both"),
  "lose responses": (cluster, client) => partition(cluster, client, "inbound"),
};

function pause(cluster: SimulatedCluster, host: string): () => void {
  cluster.pause(host, true);
  return () => cluster.pause(host, false);
}

/** Cuts the links between a host and the members. */
function partition({ world, names }: SimulatedCluster, host: string, direction: "inbound" | "both"): () => void {
  const inbound = names.filter((name) => name !== host).map((name) => [name, host] as const);
  const links = direction === "inbound" ? inbound : [...inbound, ...inbound.map(([from, to]) => [to, from] as const)];
  for (const [from, to] of links) world.network.cut(from, to);
  return () => {
    for (const [from, to] of links) world.network.heal(from, to);
  };
}

export const SIMULATED_FAULTS = Object.keys(FAULTS) as readonly TargetFault[];

export async function onSimulatedCluster(seed: number, run: (target: Target) => Promise<void>): Promise<void> {
  const cluster = await SimulatedCluster.open({ seed });
  const { world, names } = cluster;
  const urls = names.map(SimulatedCluster.clientUrl);
  /** With deduplication, without it, and with etcd's protocol. */
  const kinds: ((name: string) => Promise<Client>)[] = [
    (name) => simulatedClient(world, name, urls),
    (name) => simulatedClient(world, name, urls, undefined, false),
    (name) =>
      simulatedClient(
        world,
        name,
        urls.map((url) => url.replace("ws:", "http:")),
        undefined,
        false,
      ),
  ];
  const target: Target = {
    operator: await cluster.client("operator"),
    connect: (name, kind) => kinds[kind]!(name),
    async inject(fault, { client, member }, ms) {
      const heal = FAULTS[fault](cluster, client, names[member]!);
      await sleep(world.clock, ms);
      heal();
    },
  };
  try {
    await world.settle(run(target));
    expect(cluster.failures).toEqual([]);
  } finally {
    for (const name of names) cluster.kill(name, "process");
  }
}
