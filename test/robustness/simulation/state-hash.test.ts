/** Members compare their state hashes. Only replicated data counts, and a member stops only after a second proof. */
import { expect, onTestFinished, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { silent } from "../../../src/platform/log.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { healthResponse } from "../../../src/server/etcd/http.ts";
import { renderMetrics } from "../../../src/server/metrics/registry.ts";
import { Server } from "../../../src/server/server.ts";
import { SimulatedWorld } from "../../../src/testing/index.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

const ROUND_MS = 60_000;
/** Minutes of virtual time take fewer events. */
const SLOW = { tickMs: 100, heartbeatIntervalMs: 400, electionTimeoutMs: 2_000 };
const call = { timeoutMs: 10_000 };
const PUT: Request = { kind: "put", key: encodeUtf8("a"), value: encodeUtf8("1") };

test.each([1, 2, 3])("founders that spell addresses differently have the same state (n%i differs)", async (odd) => {
  const world = new SimulatedWorld({ seed: 1 });
  const names = ["n1", "n2", "n3"];
  const open = (name: string): Promise<Server> => {
    const isOdd = name === `n${odd}`;
    const members = names.map((each) => ({
      name: each,
      peerUrl: `${isOdd ? "http" : "ws"}://${each}:7401`,
      ...(isOdd ? {} : { clientUrl: `ws://${each}:7400` }),
    }));
    const addresses = { listenPeerUrl: `ws://${name}:7401`, listenClientUrl: `ws://${name}:7400` };
    return Server.open(world.host(name).boot(), {
      name,
      bootstrap: { kind: "static", clusterToken: "t", members },
      ...addresses,
    });
  };
  const servers = await world.settle(Promise.all(names.map(open)));
  onTestFinished(() => {
    for (const server of servers) server.kill();
  });
  await world.runFor(10_000);
  // Whether this address is taken depends on the spelling. All members must decide alike.
  const add: Request = { kind: "memberAdd", peerUrls: ["ws://n2:7401"], isLearner: true };
  await world.settle(Promise.allSettled([servers[0]!.handle(add, call), servers[0]!.handle(PUT, call)]));
  await world.runFor(1_000);
  const [first, ...others] = servers.map((server) => {
    const { stateHash, conf } = server.status();
    return { stateHash, conf, members: server.members() };
  });
  expect(others).toEqual([first, first]);
  const clientUrls = first!.members.flatMap((member) => member.clientUrls);
  expect(clientUrls.sort()).toEqual(names.map((name) => `ws://${name}:7400`));
});

class Mismatch extends ScriptedCluster {
  /** Changes the state of one member outside the log. Its keys stay the same. */
  diverge(name: string): Server {
    const server = this.cluster.server(name)!;
    server.metricSources().raftHost.machine.clientSessions.register(1, 0, 77);
    return server;
  }

  async put(): Promise<void> {
    await this.settle(this.cluster.server(this.cluster.leader!)!.handle(PUT, call));
  }

  readyz(server: Server): Promise<{ readonly status: number; readonly body: unknown }> {
    return this.settle(healthResponse("/readyz", server));
  }
}

test("a member whose state hash alone differs alerts, fails /readyz and gives up leadership, but keeps running", async () => {
  const errors: string[] = [];
  const log = { ...silent, error: (_: object, text: string) => void errors.push(text) };
  const story = await new Mismatch(2, { server: SLOW, log }).ready();
  const { cluster, world } = story;
  const name = cluster.leader!;
  const server = story.diverge(name);
  await story.put();
  await world.runFor(2 * ROUND_MS + 10_000);
  expect(server.isRunning).toBe(true);
  expect(errors).toEqual([expect.stringContaining("state hash")]);
  expect(await story.readyz(server)).toMatchObject({ status: 503, body: expect.stringContaining("state hash") });
  expect(renderMetrics(server.metricSources())).toContain("\nquorate_state_hash_mismatch 1\n");
  expect(cluster.leader).not.toBe(name);
  const leader = cluster.server(cluster.leader!)!;
  expect(await story.readyz(leader)).toMatchObject({ status: 200 });

  await story.settle(leader.handle({ kind: "moveLeader", target: server.id }, call));
  await world.runFor(10_000);
  expect(cluster.leader).not.toBe(name);
  await story.put();
});

test("a snapshot from the leader ends the mismatch", async () => {
  const story = await new Mismatch(3, { server: { ...SLOW, trailingEntries: 2, trailingBytes: 100 } }).ready();
  const { cluster, world } = story;
  const name = story.followers[0]!;
  const server = story.diverge(name);
  await story.put();
  expect(await world.until(() => server.hasStateHashMismatch, 2 * ROUND_MS)).toBe(true);
  story.isolate(name);
  await world.runFor(5_000);
  for (let i = 0; i < 50; i++) await story.put();
  await world.runFor(3_000);
  cluster.heal();
  expect(await world.until(() => server.metricSources().status.snapshotsInstalled > 0, 10_000)).toBe(true);
  expect(await story.readyz(server)).toMatchObject({ status: 200 });
});

test("a learner does not help one voter to outvote the other", async () => {
  const story = await new Mismatch(4, { nodes: 2, server: SLOW }).ready();
  const { cluster, world } = story;
  await world.runFor(10_000);
  const leader = cluster.server(cluster.leader!)!;
  const follower = story.diverge(story.followers[0]!);
  await story.settle(leader.handle({ kind: "memberAdd", peerUrls: ["ws://n3:7401"], isLearner: true }, call));
  const members = leader.members();
  const { id } = members.find(({ isLearner }) => isLearner)!;
  const bootstrap = { kind: "join", id, clusterId: leader.peerClusterId, members } as const;
  const options = { ...SLOW, name: "n3", bootstrap, listenPeerUrl: "ws://n3:7401" };
  const learner = await story.settle(Server.open(world.host("n3").boot(), options));
  onTestFinished(() => learner.kill());
  await world.runFor(ROUND_MS);
  expect(learner.status().stateHash).toBe(leader.status().stateHash);
  expect(follower.status().stateHash).not.toBe(leader.status().stateHash);
  expect(await story.readyz(follower)).toMatchObject({ status: 200 });
});
