/** Membership changes in a serving cluster, on virtual time. */
import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { MemberId } from "../../../src/base/ids.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { MembersResult, Result } from "../../../src/protocol/responses.ts";
import type { ServerOptions } from "../../../src/server/options.ts";
import { Server } from "../../../src/server/server.ts";
import { SimulatedCluster, SimulatedWorld } from "../../../src/testing/index.ts";
import type { Network } from "../../../src/transport/network.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

async function started(
  seed: number,
  nodes = 3,
  server: Partial<ServerOptions> = {},
): Promise<{ world: SimulatedWorld; cluster: SimulatedCluster; leader: string }> {
  const world = new SimulatedWorld({ seed });
  const cluster = new SimulatedCluster(world, { nodes, server });
  for (const name of cluster.names) cluster.start(name);
  expect(await cluster.ready()).toBe(true);
  // As in etcd, members count as healthy once they have been connected for 5 s.
  await world.runFor(6_000);
  return { world, cluster, leader: cluster.leader! };
}

const put: Request = { kind: "put", key: encodeUtf8("a"), value: encodeUtf8("1") };
const get: Request = { kind: "range", key: encodeUtf8("a"), serializable: true };
const call = { timeoutMs: 5_000 };

async function bytesOf(stream: AsyncIterable<Uint8Array>): Promise<number> {
  let bytes = 0;
  for await (const part of stream) bytes += part.length;
  return bytes;
}

/** The error with which a member stopped. */
async function ending(world: SimulatedWorld, server: Server): Promise<string | undefined> {
  return (await world.settle(server.stopped))?.code;
}

describe("memberRemove", () => {
  test("of a follower succeeds, and the follower stops with MEMBER_REMOVED", async () => {
    const { world, cluster, leader } = await started(201);
    const away = cluster.server(cluster.names.find((name) => name !== leader)!)!;
    const { result } = await world.settle(cluster.server(leader)!.handle({ kind: "memberRemove", id: away.id }, call));
    expect(result.kind === "members" && result.members.map(({ id }) => id).includes(away.id)).toBe(false);
    expect(await ending(world, away)).toBe("MEMBER_REMOVED");
    await world.settle(cluster.server(leader)!.handle(put, call));
  });

  test("of the leader, sent to itself, succeeds, and the others keep serving", async () => {
    const { world, cluster, leader } = await started(202);
    const old = cluster.server(leader)!;
    const { result } = await world.settle(old.handle({ kind: "memberRemove", id: old.id }, call));
    expect(result.kind).toBe("members");
    expect(await ending(world, old)).toBe("MEMBER_REMOVED");
    const others = cluster.names.filter((name) => name !== leader);
    expect(
      await world.until(() => others.some((name) => cluster.server(name)?.status().role === "leader"), 30_000),
    ).toBe(true);
    for (const name of others) await world.settle(cluster.server(name)!.handle(put, call));
  });

  test("of a member that is down leaves two that serve, and it stops with MEMBER_REMOVED when it returns", async () => {
    const { world, cluster, leader } = await started(203);
    const name = cluster.names.find((each) => each !== leader)!;
    const id: MemberId = cluster.server(name)!.id;
    cluster.kill(name, "power loss");
    await world.settle(cluster.server(leader)!.handle({ kind: "memberRemove", id }, call));
    cluster.start(name);
    expect(await world.until(() => cluster.server(name) !== undefined, 10_000)).toBe(true);
    expect(await ending(world, cluster.server(name)!)).toBe("MEMBER_REMOVED");
    // With an empty disk it cannot even start.
    cluster.kill(name, "power loss");
    world.host(name).replaceDisk();
    cluster.failures.length = 0;
    cluster.start(name);
    expect(await world.until(() => cluster.failures.length > 0, 30_000)).toBe(true);
    expect(cluster.failures[0]).toMatch(/did not open.*(has seen it with data|was removed from the cluster)/);
    await world.settle(cluster.server(leader)!.handle(put, call));
  });
});

test("a removed member that keeps running ends and rejects watches, so that they fail over", async () => {
  const { world, cluster, leader } = await started(204, 5);
  const [name, ...others] = cluster.names.filter((each) => each !== leader) as [string, ...string[]];
  const removed = cluster.server(name)!;
  const endpoints = [name, leader].map(SimulatedCluster.clientUrl);
  const client = await simulatedClient(world, "watcher", endpoints, undefined, true, false);
  const watch = client.watch("a", { requireLeader: false });
  expect((await world.settle(watch.opened())).memberId).toBe(removed.id);
  for (const other of others.slice(1)) {
    cluster.partition(name, other);
    cluster.partition(other, name);
  }
  await world.settle(cluster.server(leader)!.handle({ kind: "memberRemove", id: removed.id }, call));
  await world.settle(cluster.server(leader)!.handle(put, call));
  let events: number | undefined;
  void watch.next().then(({ value }) => (events = value?.events.length));
  await world.runFor(5_000);
  expect([events, removed.raftHost.isStopped]).toEqual([1, false]);
  const rejected = new Promise((ended) => removed.watch({ writable: true, send() {}, ended }, {}));
  expect(await world.settle(rejected)).toMatchObject({ code: "MEMBER_REMOVED" });
  await world.settle(client.close());
});

/** The remaining member must learn that the change which left it alone is committed (M14). */
describe.each(["auto", "joint"] as const)("memberRemove from a cluster of two (%s)", (membershipTransition) => {
  /** The remaining member serves alone, and the removed one stops. */
  async function alone(world: SimulatedWorld, cluster: SimulatedCluster, stays: string, goes: Server): Promise<void> {
    expect(await world.until(() => cluster.server(stays)?.status().role === "leader", 60_000)).toBe(true);
    await world.settle(cluster.server(stays)!.handle(put, call));
    expect(await ending(world, goes)).toBe("MEMBER_REMOVED");
  }
  const gone = (server: Server) => () => !server.members().some(({ id }) => id === server.id);

  test.each([211, 212, 213])("of the leader leaves one that serves (seed %i)", async (seed) => {
    const { world, cluster, leader } = await started(seed, 2, { membershipTransition });
    const [goes, stays] = [cluster.server(leader)!, cluster.names.find((name) => name !== leader)!];
    await world.settle(goes.handle({ kind: "memberRemove", id: goes.id }, call));
    await alone(world, cluster, stays, goes);
  });

  test.each([2, 20])("of the leader, which is partitioned for %i s once it is removed", async (seconds) => {
    const { world, cluster, leader } = await started(214, 2, { membershipTransition });
    const [goes, stays] = [cluster.server(leader)!, cluster.names.find((name) => name !== leader)!];
    const removing = goes.handle({ kind: "memberRemove", id: goes.id }, call).catch(() => {});
    expect(await world.until(gone(goes), 5_000)).toBe(true);
    cluster.partition(leader, stays);
    cluster.partition(stays, leader);
    await world.runFor(seconds * 1_000);
    cluster.heal();
    await world.settle(removing);
    await alone(world, cluster, stays, goes);
  });

  test.each(["leader", "follower"])("of the %s, and the other one is killed as soon as that is known", async (role) => {
    const { world, cluster, leader } = await started(215, 2, { membershipTransition });
    const follower = cluster.names.find((name) => name !== leader)!;
    const [goesName, stays] = role === "leader" ? [leader, follower] : [follower, leader];
    const goes = cluster.server(goesName)!;
    const removing = goes.handle({ kind: "memberRemove", id: goes.id }, call).catch(() => {});
    expect(await world.until(gone(goes), 5_000)).toBe(true);
    cluster.kill(stays, "power loss");
    await world.runFor(10_000);
    cluster.start(stays);
    await world.settle(removing);
    await alone(world, cluster, stays, goes);
  });

  test("of the leader while the other stays down: the removed one waits, and can still serve its data", async () => {
    const { world, cluster, leader } = await started(219, 2, { membershipTransition });
    const [goes, stays] = [cluster.server(leader)!, cluster.names.find((name) => name !== leader)!];
    await world.settle(goes.handle(put, call));
    const removing = goes.handle({ kind: "memberRemove", id: goes.id }, call).catch(() => {});
    expect(await world.until(gone(goes), 5_000)).toBe(true);
    cluster.kill(stays, "power loss");
    await world.runFor(60_000);
    await world.settle(removing);
    const refused = (server: Server) =>
      world.settle(
        server.handle(get, call).then(
          () => "answered",
          (error: Error) => error.message,
        ),
      );
    expect(await refused(goes)).toMatch(
      /was removed from the cluster; it may be needed until .*: leave it running if they have no leader$/,
    );
    // Also after a restart, because the change that it waits for is in its log.
    cluster.kill(leader, "power loss");
    cluster.start(leader);
    expect(await world.until(() => cluster.server(leader) !== undefined, 10_000)).toBe(true);
    await world.runFor(60_000);
    expect(await refused(cluster.server(leader)!)).toMatch(/leave it running if they have no leader$/);
    const endpoint = SimulatedCluster.clientUrl(leader);
    const client = await simulatedClient(world, "saver", [endpoint]);
    // A request without an explicit endpoint must not be served by this member.
    await expect(world.settle(bytesOf(client.snapshot()))).rejects.toMatchObject({ code: "MEMBER_REMOVED" });
    const saved = await world.settle(bytesOf(client.snapshot({ endpoint })));
    expect(saved).toBeGreaterThan(100);
    await world.settle(client.close());
    cluster.start(stays);
    await alone(world, cluster, stays, cluster.server(leader)!);
  });

  test.each([216, 217, 218])(
    "of the leader, with a power loss before the other has persisted it (seed %i)",
    async (seed) => {
      const { world, cluster, leader } = await started(seed, 2, { membershipTransition });
      const [goes, stays] = [cluster.server(leader)!, cluster.names.find((name) => name !== leader)!];
      const other = cluster.server(stays)!;
      const removing = goes.handle({ kind: "memberRemove", id: goes.id }, call).catch(() => {});
      expect(await world.until(() => !other.members().some(({ id }) => id === goes.id), 5_000)).toBe(true);
      const { disk } = world.host(stays);
      disk.stall(true);
      await world.runFor(5_000);
      cluster.kill(stays, "power loss");
      disk.stall(false);
      cluster.start(stays);
      await world.settle(removing);
      await alone(world, cluster, stays, goes);
    },
  );
});

test("a member that was added and removed before its first start gets an error when it joins", async () => {
  const { world, cluster, leader } = await started(205);
  const server = cluster.server(leader)!;
  const added = await world.settle(server.handle({ kind: "memberAdd", peerUrls: ["ws://n4:7401"] }, call));
  if (added.result.kind !== "members") throw new TypeError(added.result.kind);
  const { member, members } = added.result;
  await world.settle(server.handle({ kind: "memberRemove", id: member!.id }, call));
  const bootstrap = { kind: "join", id: member!.id, clusterId: server.peerClusterId, members } as const;
  const joining = Server.open(world.host("n4").boot(), { name: "n4", bootstrap, listenPeerUrl: "ws://n4:7401" });
  await expect(world.settle(joining)).rejects.toMatchObject({ code: "MEMBER_REMOVED" });
});

test("if a grown cluster's only founder loses its data, no client mistakes its new cluster for the old one", async () => {
  const { world, cluster } = await started(212, 1);
  const client = await cluster.client("client");
  void cluster.addTemporaryMember(Infinity);
  const isVoter = (name: string): boolean => cluster.server(name)?.status().conf.voters.length === 2;
  expect(await world.until(() => cluster.names.length === 2 && cluster.names.every(isVoter), 60_000)).toBe(true);
  await world.settle(client.put("a", "1"));
  cluster.kill("n1", "process");
  world.host("n1").replaceDisk();
  // Otherwise n1 stops as soon as the other member dials it.
  cluster.kill(cluster.names[1]!, "process");
  cluster.start("n1");
  expect(await world.until(() => cluster.server("n1")?.status().role === "leader", 30_000)).toBe(true);
  const error = await world.settle(
    client.get("a", call).then(
      ({ kvs }) => kvs,
      (reason: unknown) => reason,
    ),
  );
  expect(error).toMatchObject({ code: "CLUSTER_MISMATCH" });
});

describe("a member that never ran starts although another one is lost", () => {
  /** One of three is lost, and two of the listed members are not a quorum. */
  async function withOneLost(seed: number, replaces: boolean) {
    const { world, cluster, leader } = await started(seed);
    const client = await cluster.client("client");
    const server = cluster.server(leader)!;
    const [lost, old] = cluster.names.filter((name) => name !== leader);
    if (replaces) {
      const { id } = cluster.server(old!)!;
      cluster.kill(old!, "power loss");
      await world.settle(server.handle({ kind: "memberRemove", id }, call));
    }
    const name = replaces ? old! : "n4";
    const peerUrl = `ws://${name}:7401`;
    const { result } = await world.settle(server.handle({ kind: "memberAdd", peerUrls: [peerUrl] }, call));
    cluster.kill(lost!, "power loss");
    world.host(name).replaceDisk();
    const start = async (bootstrap: ServerOptions["bootstrap"]): Promise<void> => {
      await world.settle(Server.open(world.host(name).boot(), { name, bootstrap, listenPeerUrl: peerUrl }));
      await world.settle(client.put("a", "1", { timeoutMs: 30_000 }));
    };
    return { server, result: result as MembersResult, start };
  }

  test("and it was added", async () => {
    const { server, result, start } = await withOneLost(216, false);
    const { member, members } = result;
    await start({ kind: "join", id: member!.id, clusterId: server.peerClusterId, members, skipWaitForPeers: true });
  });

  test("and it has the founders' list, because it replaces one", async () => {
    const { start } = await withOneLost(217, true);
    const members = ["n1", "n2", "n3"].map((name) => ({ name, peerUrl: `ws://${name}:7401` }));
    await start({ kind: "static", clusterToken: "simulation", members, skipWaitForPeers: true });
  });
});

test("a client follows members that have moved away from its initial endpoints", async () => {
  const { world, cluster } = await started(218, 1);
  const client = await cluster.client("client");
  await world.settle(client.put("a", "1"));
  void cluster.addTemporaryMember(Infinity);
  const isVoter = (name: string): boolean => cluster.server(name)?.status().conf.voters.length === 2;
  expect(await world.until(() => cluster.names.length === 2 && cluster.names.every(isVoter), 60_000)).toBe(true);
  // The client refreshes its endpoints once a minute.
  await world.runFor(61_000);
  const [old, now] = cluster.names.map((name) => cluster.server(name)!);
  await world.settle(now!.handle({ kind: "memberRemove", id: old!.id }, call));
  expect(await ending(world, old!)).toBe("MEMBER_REMOVED");
  await world.settle(client.put("a", "2"));
});

test("moveLeader transfers leadership to the target, and rejects a target that cannot lead", async () => {
  const { world, cluster, leader } = await started(204);
  const target = cluster.server(cluster.names.find((name) => name !== leader)!)!;
  await world.settle(cluster.server(leader)!.handle({ kind: "moveLeader", target: target.id }, call));
  expect(target.status().role).toBe("leader");
  const refused = await world.settle(
    cluster
      .server(leader)!
      .handle({ kind: "moveLeader", target: target.id }, call)
      .catch((error: { code: string }) => error.code),
  );
  expect(refused).toBe("NOT_LEADER");
});

describe("memberUpdate", () => {
  test("after a restart, members dial the updated URL first, and then the configured one", async () => {
    const { world, cluster, leader } = await started(215);
    const away = cluster.names.find((name) => name !== leader)!;
    const { id } = cluster.server(away)!;
    const peerUrls = ["ws://moved:7401"];
    await world.settle(cluster.server(leader)!.handle({ kind: "memberUpdate", id, peerUrls }, call));
    // Wait until the update is in the flushed state too.
    await world.runFor(60_000);
    for (const name of cluster.names) cluster.kill(name, "process");
    const { network, ...host } = world.host(leader).boot();
    const dialled: string[] = [];
    const noting: Network = {
      listen: (options) => network.listen(options),
      dial: (url, options) => {
        dialled.push(url);
        return network.dial(url, options);
      },
    };
    const members = cluster.names.map((name) => ({
      name,
      peerUrl: `ws://${name}:7401`,
      clientUrl: `ws://${name}:7400`,
    }));
    const server = await world.settle(
      Server.open(
        { ...host, network: noting },
        {
          name: leader,
          bootstrap: { kind: "static", clusterToken: "simulation", members },
          listenPeerUrl: `ws://${leader}:7401`,
        },
      ),
    );
    const [old] = members.filter(({ name }) => name === away).map(({ peerUrl }) => peerUrl);
    const places = (): string[] => dialled.filter((url) => url === old || url === peerUrls[0]);
    expect(await world.until(() => places().length > 2, 60_000)).toBe(true);
    expect(places().slice(0, 3)).toEqual([peerUrls[0], old, peerUrls[0]]);
    server.kill();
  });
});

describe("a voter that was down while all other members were replaced", () => {
  async function outlived(seed: number) {
    const { world, cluster } = await started(seed, 5);
    const away = cluster.names[0]!;
    const running = new Map(cluster.servers);
    const kill = (name: string): void => {
      cluster.kill(name, "process");
      running.get(name)!.kill();
      running.delete(name);
    };
    const send = async (request: Request): Promise<Result> => {
      const leader = () => [...running.values()].find((server) => server.status().role === "leader");
      expect(await world.until(() => leader() !== undefined, 30_000)).toBe(true);
      return (await world.settle(leader()!.handle(request, { timeoutMs: 10_000 }))).result;
    };
    kill(away);
    for (const [old, { id, peerClusterId: clusterId }] of [...running]) {
      kill(old);
      await send({ kind: "memberRemove", id });
      const name = `new-${old}`;
      const listenPeerUrl = `ws://${name}:7401`;
      const { member, members } = (await send({ kind: "memberAdd", peerUrls: [listenPeerUrl] })) as MembersResult;
      const bootstrap = { kind: "join", id: member!.id, clusterId, members, skipWaitForPeers: true } as const;
      const opening = Server.open(world.host(name).boot(), { name, bootstrap, listenPeerUrl });
      running.set(name, await world.settle(opening));
      await world.runFor(1_000);
    }
    const catchUp = async (): Promise<void> => {
      cluster.start(away);
      const knowsAll = (): boolean => cluster.server(away)?.members().filter(isNew).length === 4;
      expect(await world.until(knowsAll, 20_000)).toBe(true);
      await world.settle(cluster.server(away)!.handle(put, call));
      expect(cluster.failures).toEqual([]);
    };
    return { running, kill, catchUp };
  }
  const isNew = ({ name }: { readonly name: string }): boolean => name.startsWith("new-");

  test("catches up from a leader that it does not know", async () => {
    await (await outlived(218)).catchUp();
  });

  test("votes for a candidate that it does not know", async () => {
    const { running, kill, catchUp } = await outlived(220);
    const isLeader = (name: string): number => Number(running.get(name)!.status().role === "leader");
    for (const name of [...running.keys()].sort((a, b) => isLeader(b) - isLeader(a)).slice(0, 2)) kill(name);
    await catchUp();
  });
});
