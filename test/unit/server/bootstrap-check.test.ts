/** New members, between their first start and their first contact with the cluster. */
import { expect, test } from "vitest";
import { clusterId, memberId } from "../../../src/base/ids.ts";
import { silent } from "../../../src/platform/log.ts";
import { Server } from "../../../src/server/server.ts";
import { SimulatedWorld } from "../../../src/testing/index.ts";

test("a member killed before any contact with its cluster restarts with its member list", async () => {
  const world = new SimulatedWorld({ seed: 2 });
  const host = world.host("n1");
  const own = { name: "n1", listenPeerUrl: "ws://n1:7401" };
  // A cluster with no initial member left, so nothing reveals its cluster token.
  const members = [3n, 4n].map((id, i) => {
    const peerUrls = [`ws://n${i + 1}:7401`];
    return { id: memberId(id), name: "", peerUrls, clientUrls: [], isLearner: false };
  });
  const join = { kind: "join", id: memberId(3n), clusterId: clusterId(5n), members } as const;
  const born = await world.settle(Server.open(host.boot(silent), { ...own, bootstrap: join }));
  host.kill("power loss");
  born.kill();
  const list = members.map(({ peerUrls }, i) => ({ name: `n${i + 1}`, peerUrl: peerUrls[0]! }));
  const bootstrap = { kind: "static", clusterToken: "second", members: list } as const;
  const again = await world.settle(Server.open(host.boot(silent), { ...own, bootstrap }));
  expect(again.id).toBe(born.id);
  again.kill();
});
