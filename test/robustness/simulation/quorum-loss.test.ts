/** A member names the missing members when a request times out. That response races with the client's own timeout. */
import { expect, onTestFinished, test } from "vitest";
import type { Client } from "../../../src/client/client.ts";
import type { RequestOptions } from "../../../src/index.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { randomOf } from "../../../src/testing/world.ts";
import { failure } from "../../support/failure.ts";
import { inProcessClient } from "../../support/in-process-client.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

const MISSING = {
  message: expect.stringContaining("1 of 3 members responds (n2). There is no quorum until n1 or n3 runs"),
  details: { missingMembers: "n1, n3" },
};

/** Only n2 runs, and knows that it has no leader. */
async function alone(exactlyOnce: boolean): Promise<{ scene: ScriptedCluster; remote: Client; embedded: Client }> {
  const scene = await new ScriptedCluster(3).ready();
  const { world, cluster } = scene;
  const remote = await simulatedClient(world, "client", [SimulatedCluster.clientUrl("n2")], undefined, exactlyOnce);
  const embedded = inProcessClient({
    clock: world.clock,
    random: randomOf(world.random("embedded")),
    channel: cluster.server("n2")!.channel(),
    exactlyOnce,
  });
  for (const client of [remote, embedded]) {
    onTestFinished(() => client.close());
    await scene.settle(client.put("a", "0"));
  }
  for (const name of ["n1", "n3"]) cluster.kill(name, "process");
  await world.runFor(5_000);
  return { scene, remote, embedded };
}

const CALLS: readonly ((client: Client, call: RequestOptions) => Promise<unknown>)[] = [
  (client, call) => client.put("a", "1", call),
  (client, call) => client.get("a", call),
  (client, call) => client.lease.grant(5, call),
  (client, call) => client.members.list(call),
];

test.each([true, false])("a call's only attempt names the missing members (exactlyOnce: %s)", async (exactlyOnce) => {
  const { scene, remote, embedded } = await alone(exactlyOnce);
  for (const client of [remote, embedded]) {
    for (const call of CALLS) {
      expect(await scene.settle(failure(call(client, { timeoutMs: 2_000 })))).toMatchObject(MISSING);
    }
  }
});

test.each([true, false])(
  "a call names them although its last attempt gets no response (exactlyOnce: %s)",
  async (exactlyOnce) => {
    const { scene, remote } = await alone(exactlyOnce);
    const errors = Promise.all(CALLS.map((call) => failure(call(remote, { timeoutMs: 8_000 }))));
    // The member has responded to the first attempts after its request timeout of 7 s.
    await scene.world.runFor(7_500);
    scene.cluster.pause("n2", true);
    // The member may have received the writes of the last attempt.
    const outcomes = ["unknown", "rejected", "unknown", "rejected"];
    expect(await scene.settle(errors)).toMatchObject(outcomes.map((outcome) => ({ ...MISSING, outcome })));
  },
);
