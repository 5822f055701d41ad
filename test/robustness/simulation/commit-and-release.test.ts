/** Faults around `commitAndRelease`. `QUORATE_RUNS=2000 QUORATE_SEED=7` runs more programs, or other ones. */
import fc from "fast-check";
import { expect, test } from "vitest";
import type { Client } from "../../../src/client/client.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { SimulatedCluster } from "../../../src/testing/cluster.ts";
import { budget } from "../../support/budget.ts";
import { type Holder, programsWith, runProgram, type Target, type TargetFault } from "../../support/commit-programs.ts";
import { testSeed } from "../../support/seed.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

const RUNS = Number(process.env.QUORATE_RUNS || budget(40, 400));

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

async function simulate(program: readonly Holder[], seed: number): Promise<void> {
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
    await world.settle(runProgram(target, program));
    expect(cluster.failures).toEqual([]);
  } finally {
    for (const name of names) cluster.kill(name, "process");
  }
}

test("each success counts once, each rejection not at all, and each holder sees its predecessor's write", () =>
  fc.assert(
    fc.asyncProperty(programsWith(Object.keys(FAULTS) as TargetFault[]), fc.noShrink(fc.nat(1_000)), simulate),
    {
      seed: testSeed(),
      numRuns: RUNS,
      unbiased: true,
    },
  ));
