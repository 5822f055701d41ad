/** Read-your-writes: a client that switches to the leader sees its own writes in every later request. */
import { expect, test } from "vitest";
import { Client } from "../../../src/client/client.ts";
import { silent } from "../../../src/platform/log.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { connectChannel } from "../../../src/transport/channel/client-channel.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

test.each([1, 2])("serializable reads, new watches and lists see the client's own writes, seed %d", async (seed) => {
  const { cluster, world } = await new ScriptedCluster(seed).ready();
  const { clock, random, network } = world.host("client").boot();
  const followers = cluster.names.filter((name) => name !== cluster.leader);
  // Begins with the first endpoint, a follower.
  const client = await Client.open({
    clock,
    random: { next: () => 0, bytes: (length) => random.bytes(length) },
    endpoints: [...followers, cluster.leader!].map((name) => SimulatedCluster.clientUrl(name)),
    dial: async (endpoint, timeoutMs) => {
      const connection = await network.dial(endpoint, { maxFrameBytes: 64 << 20, timeoutMs });
      return connectChannel(connection, { clock, log: silent, timeoutMs });
    },
  });
  for (let i = 0; i < 50; i++) {
    const { header } = await world.settle(client.put("a", `${i}`));
    const { kvs } = await world.settle(client.get("a", { serializable: true }));
    expect(kvs[0]?.text()).toBe(`${i}`);
    const watch = client.watch("a");
    expect((await world.settle(watch.opened())).revision).toBeGreaterThanOrEqual(header.revision);
    await world.settle(client.put("a", "next"));
    const { value } = await world.settle(watch.next());
    expect(value?.events[0]?.kv.text()).toBe("next");
    await watch.close();
    const { id } = await world.settle(client.lease.grant(60));
    expect((await world.settle(client.lease.list())).leases).toContain(id);
  }
  await client.close();
});
