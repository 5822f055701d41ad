/**
 * Split brain prevention. A cluster has grown from one member. That member loses its data, and would serve alone as a
 * second cluster.
 */
import { expect, onTestFinished, test } from "vitest";
import type { ServerOptions } from "../../../src/server/options.ts";
import { Server } from "../../../src/server/server.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

const STOPS = /^n1 (stopped|did not open): CLUSTER_MISMATCH .*second cluster.*quorate member replace n1/;

const PUT = { kind: "put", key: Uint8Array.of(1), value: Uint8Array.of(1) } as const;

class Grown extends ScriptedCluster {
  constructor(seed: number, secret?: string) {
    super(seed, { nodes: 1, server: { secret } });
  }

  /** Adds a second voter, and kills the first member. */
  async growAndKill(): Promise<void> {
    const { cluster, world } = this;
    void cluster.addTemporaryMember(Infinity);
    const isVoter = (name: string): boolean => cluster.server(name)?.status().conf.voters.length === 2;
    expect(await world.until(() => cluster.names.length === 2 && cluster.names.every(isVoter), 60_000)).toBe(true);
    cluster.kill("n1", "process");
  }

  /** Starts the first member, and returns the error with which it stops. */
  async stops(): Promise<string> {
    const { cluster, world } = this;
    cluster.start("n1");
    expect(await world.until(() => cluster.failures.length > 0, 8_000)).toBe(true);
    cluster.kill("n1", "process");
    return cluster.failures.splice(0).join();
  }

  /** Opens another member at the address of the first one. */
  async openInstead(options: Partial<ServerOptions>): Promise<Server> {
    const host = this.world.host("n1");
    host.replaceDisk();
    const given = { name: "n1", bootstrap: { kind: "alone" }, listenPeerUrl: "ws://n1:7401", ...options } as const;
    const server = await this.settle(Server.open(host.boot(), given));
    onTestFinished(() => server.kill());
    return server;
  }
}

test.each([undefined, "secret"])("with an empty disk, it stops before it serves (%s)", async (secret) => {
  // The member with the larger id dials less often, and the seeds give both orders.
  const orders = new Set<boolean>();
  for (let seed = 1; seed <= 4; seed++) {
    const story = await new Grown(seed, secret).ready();
    const first = story.cluster.server("n1")!.id;
    await story.growAndKill();
    orders.add(first < story.cluster.server(story.cluster.names[1]!)!.id);
    for (let attempt = 0; attempt < 8; attempt++) {
      story.world.host("n1").replaceDisk();
      await story.world.runFor(450 * attempt);
      const error = await story.stops();
      expect(error).toMatch(STOPS);
      expect(error).toMatch(/^n1 did not open/);
    }
  }
  expect(orders.size).toBe(2);
});

test("a first start takes under two seconds, and listens again if the process dies meanwhile", async () => {
  const story = new Grown(7);
  const { cluster, world } = story;
  await world.runFor(1_000);
  cluster.kill("n1", "process");
  cluster.start("n1");
  const startedAt = story.now;
  await story.ready();
  expect(story.now - startedAt).toBeGreaterThan(1_500);
  expect(story.now - startedAt).toBeLessThan(2_000);
});

test("with a copy of its data from before the cluster grew, it stops too", async () => {
  const story = await new Grown(2).ready();
  const putBack = story.world.host("n1").disk.checkpoint();
  await story.growAndKill();
  putBack();
  expect(await story.stops()).toMatch(STOPS);
});

test("when it is restarted, it serves no client until nobody dials it any more", async () => {
  const story = await new Grown(3).ready();
  const { cluster, world } = story;
  await story.growAndKill();
  world.host("n1").replaceDisk();
  await story.stops();
  for (let start = 0; start < 3; start++) expect(await story.stops()).toMatch(/^n1 did not open: CLUSTER_MISMATCH/);
  cluster.kill(cluster.names[1]!, "process");
  cluster.start("n1");
  expect(await world.until(() => cluster.server("n1") !== undefined, 20_000)).toBe(true);
  // The next start does not wait, once the member has data.
  await story.settle(cluster.server("n1")!.handle(PUT, { timeoutMs: 5_000 }));
  cluster.kill("n1", "process");
  cluster.start("n1");
  expect(await world.until(() => cluster.server("n1") !== undefined, 1_000)).toBe(true);
});

test.each([undefined, "another secret"])("a peer without its secret cannot stop a lone member (%s)", async (theirs) => {
  const story = await new Grown(4, theirs).ready();
  await story.growAndKill();
  const server = await story.openInstead({ secret: "secret" });
  await story.world.runFor(10_000);
  expect(server.isRunning).toBe(true);
});

test("a new member that lists a lone member by mistake does not stop it", async () => {
  const { cluster, world } = await new Grown(5).ready();
  const members = ["n1", "n2"].map((name) => ({ name, peerUrl: `ws://${name}:7401` }));
  const bootstrap = { kind: "static", clusterToken: "simulation", members } as const;
  const opening = Server.open(world.host("n2").boot(), { name: "n2", bootstrap, listenPeerUrl: "ws://n2:7401" });
  await expect(world.settle(opening)).rejects.toMatchObject({ code: "BAD_CONFIG" });
  expect(cluster.server("n1")!.isRunning).toBe(true);
});

test("a member of a cluster of two does not stop when another cluster dials it", async () => {
  const story = await new Grown(6).ready();
  await story.growAndKill();
  const members = ["n1", "n9"].map((name) => ({ name, peerUrl: `ws://${name}:7401` }));
  const bootstrap = { kind: "static", clusterToken: "other", members } as const;
  const second = Server.open(story.world.host("n9").boot(), { name: "n9", bootstrap, listenPeerUrl: "ws://n9:7401" });
  const server = await story.openInstead({ bootstrap });
  await story.world.runFor(10_000);
  (await second).kill();
  expect(server.isRunning).toBe(true);
});
