/** With a secret, each peer handshake is bound to the dialled address. */
import { describe, expect, test, vi } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { clusterId, memberId } from "../../../src/base/ids.ts";
import { Links, requestBootstrap } from "../../../src/replica/links.ts";
import type { ServerOptions } from "../../../src/server/options.ts";
import { Server } from "../../../src/server/server.ts";
import { SimulatedCluster, simulatedClient } from "../../../src/testing/cluster.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { isHandshakeFrame } from "../../../src/transport/peer/handshake.ts";
import { peerClientDialer } from "../../../src/transport/peer/peer-client.ts";
import { PeerMesh } from "../../../src/transport/peer/peers.ts";

const secret = "the cluster secret";
const LIMITS = { maxFrameBytes: 1 << 20, timeoutMs: 1_000 };
const REPLICA = "ws://replica:7401";
const RELAY = "ws://relay:1";
const PROOF = 3;
const WELCOME = 4;
const REDIRECT = 7;

/** Forwards connections, without the secret. `wasAdmitted` says whether the target has sent a welcome through it. */
async function relay(world: SimulatedWorld, url: string, target: string, change = (frame: Uint8Array) => frame) {
  const { network } = world.host("relay").boot();
  const seen = { connections: 0, wasAdmitted: false };
  const listening = network.listen({
    ...LIMITS,
    url,
    allowedOrigins: [],
    onConnection: (caller) => {
      seen.connections += 1;
      const dialled = network.dial(target, LIMITS).then((callee) => {
        callee.onClose = (reason) => caller.close(reason);
        callee.onFrame = (frame) => {
          seen.wasAdmitted ||= !isHandshakeFrame(frame) || frame[6] === WELCOME;
          caller.send(change(frame));
        };
        return callee;
      });
      caller.onFrame = (frame) => void dialled.then((callee) => callee.send(change(frame)));
      caller.onClose = (reason) => void dialled.then((callee) => callee.close(reason));
    },
  });
  await world.settle(listening);
  return seen;
}

function linksOf(world: SimulatedWorld, name: string, onBootstrap = async () => {}): Links {
  const links = new Links({
    ...world.host(name).boot(),
    secret,
    instance: name,
    clusterToken: "",
    onChange() {},
    onBootstrap,
    onRecover: () => Promise.reject(new Error("no recovery")),
  });
  const unknown = { id: undefined, cluster: undefined, list: undefined, confirms: undefined, view: undefined };
  links.publish({
    ...unknown,
    name,
    instance: name,
    peerUrl: REPLICA,
    hasData: false,
    startedAt: 0,
    clusterToken: "",
    shutdown: "no",
    memberUrls: [],
  });
  return links;
}

async function waitingReplica(advertiseUrl?: string) {
  const world = new SimulatedWorld({ seed: 1 });
  const onBootstrap = vi.fn(async () => {});
  await world.settle(linksOf(world, "replica", onBootstrap).listen(REPLICA, [], advertiseUrl));
  const command = { ...world.host("command").boot(), secret };
  return { world, onBootstrap, bootstrap: (url: string) => world.settle(requestBootstrap(command, url)) };
}

function meshOf(world: SimulatedWorld, name: string, id: number): PeerMesh {
  const ignore = (): void => {};
  return new PeerMesh({
    ...world.host(name).boot(),
    ...LIMITS,
    secret,
    listenUrl: `ws://${name}:7401`,
    allowedOrigins: [],
    hello: () => new Uint8Array(0),
    onHello: async () => {},
    onQuery: ignore,
    onStream: ignore,
    onMessage: ignore,
    onUp: ignore,
    onDown: ignore,
    onRoundTrip: ignore,
    self: { id: memberId(id), clusterId: clusterId(1), incarnation: 1 },
  });
}

/** Member 2 has moved. Member 1 knows only its old address, where a relay runs now. */
async function movedMember(change?: (frame: Uint8Array) => Uint8Array) {
  const world = new SimulatedWorld({ seed: 1 });
  const [mesh, moved] = [meshOf(world, "other", 1), meshOf(world, "replica", 2)];
  await world.settle(moved.listen());
  const seen = await relay(world, RELAY, REPLICA, change);
  moved.setPeers([{ id: memberId(1), urls: [] }]);
  return { world, mesh, seen, meet: () => mesh.setPeers([{ id: memberId(2), urls: [RELAY] }]) };
}

describe("a relay is not admitted, and the dialling side connects to the advertised address", () => {
  test("for Raft messages and snapshot streams", async () => {
    const { world, mesh, seen, meet } = await movedMember();
    meet();
    expect(await world.until(() => mesh.connected(memberId(2)), 500)).toBe(true);
    expect(seen).toEqual({ connections: 1, wasAdmitted: false });
    await world.settle(mesh.openStream(memberId(2)));
    expect(seen).toEqual({ connections: 2, wasAdmitted: false });
  });

  test("for a query of the member list", async () => {
    const { world, mesh, seen } = await movedMember();
    await world.settle(mesh.openQuery(RELAY));
    expect(seen).toEqual({ connections: 1, wasAdmitted: false });
  });

  test("for a link of the autopilot", async () => {
    const { world } = await waitingReplica();
    const seen = await relay(world, RELAY, REPLICA);
    const spare = linksOf(world, "spare");
    spare.setTargets(new Set([RELAY]));
    await world.runFor(500);
    expect(seen).toEqual({ connections: 1, wasAdmitted: false });
    expect(spare.takeReports()).toMatchObject([{ name: "replica" }]);
  });

  test("for the bootstrap command", async () => {
    const { world, bootstrap, onBootstrap } = await waitingReplica();
    const seen = await relay(world, RELAY, REPLICA);
    await bootstrap(RELAY);
    expect(seen).toEqual({ connections: 1, wasAdmitted: false });
    expect(onBootstrap).toHaveBeenCalledOnce();
  });

  test("for a client", async () => {
    const world = new SimulatedWorld({ seed: 1 });
    const cluster = new SimulatedCluster(world, { nodes: 1, names: ["replica"], server: { secret } });
    cluster.start("replica");
    expect(await cluster.ready()).toBe(true);
    const seen = await relay(world, RELAY, REPLICA);
    const dial = peerClientDialer({ ...world.host("app").boot(), secret });
    await world.settle(dial(RELAY, { timeoutMs: 1_000, signal: new AbortController().signal }));
    expect(seen).toEqual({ connections: 1, wasAdmitted: false });
  });
});

test("an advertised address works through a mapped port, in any spelling", async () => {
  const { world, bootstrap } = await waitingReplica(RELAY);
  const seen = await relay(world, RELAY, REPLICA);
  await bootstrap("http://RELAY:1/");
  await bootstrap(REPLICA);
  expect(seen).toEqual({ connections: 2, wasAdmitted: true });
});

describe("the address that the cluster has recorded for a member", () => {
  async function recordedMember(advertisePeerUrl: string) {
    const world = new SimulatedWorld({ seed: 1 });
    const seen = await relay(world, RELAY, REPLICA);
    const listenClientUrl = "ws://replica:7400";
    const open = (more: Partial<ServerOptions>): Promise<Server> => {
      const options = { name: "replica", secret, listenPeerUrl: REPLICA, listenClientUrl, ...more };
      return world.settle(Server.open(world.host("replica").boot(), { ...options, bootstrap: { kind: "alone" } }));
    };
    const server = await open({ advertisePeerUrl });
    await world.runFor(1_000);
    const restart = async (more: Partial<ServerOptions>): Promise<Server> => {
      await world.settle(server.close({ transferLeadership: false }));
      world.host("replica").kill("process");
      return open(more);
    };
    const mesh = meshOf(world, "other", 1);
    const { members } = await simulatedClient(world, "operator", [listenClientUrl]);
    return { world, seen, id: server.id, members, restart, query: () => world.settle(mesh.openQuery(RELAY)) };
  }

  test("is admitted after `member update`, although the member still advertises another", async () => {
    const advertisePeerUrl = "ws://gone:1";
    const { world, seen, id, members, restart, query } = await recordedMember(advertisePeerUrl);
    await world.settle(members.update(id, [RELAY]));
    await query();
    await restart({ advertisePeerUrl });
    await query();
    expect(seen).toEqual({ connections: 2, wasAdmitted: true });
  });

  test("is not admitted once the member has moved, even before it can record its new address", async () => {
    const { world, seen, id, members, restart, query } = await recordedMember(RELAY);
    await world.settle(members.add(["ws://absent:1"]));
    const moved = await restart({});
    await query();
    expect(moved.members().find((member) => member.id === id)?.peerUrls).toEqual([RELAY]);
    expect(seen).toEqual({ connections: 1, wasAdmitted: false });
  });
});

test("a relay at the loopback address of another machine does not pass for an advertised loopback address", async () => {
  const loopback = "ws://127.0.0.1:1";
  const { world, bootstrap } = await waitingReplica(loopback);
  const seen = await relay(world, loopback, REPLICA);
  await expect(bootstrap(loopback)).rejects.toMatchObject({ code: "BAD_CONFIG" });
  expect(seen.wasAdmitted).toBe(false);
});

test("a relay cannot change the address in a redirect", async () => {
  const { world, bootstrap } = await waitingReplica();
  await relay(world, RELAY, REPLICA, (frame) =>
    frame[6] === REDIRECT ? Uint8Array.of(...frame, ...encodeUtf8("/other")) : frame,
  );
  await expect(bootstrap(RELAY)).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
});

test("a relay cannot change the dialled address in a proof", async () => {
  // The relay could have seen this digest in an earlier handshake.
  const { hmac } = new SimulatedWorld({ seed: 1 }).host("any").boot();
  const digest = hmac(encodeUtf8(`quorate-peer/${secret}`), encodeUtf8(`address ${REPLICA}`));
  const { world, mesh } = await movedMember((frame) =>
    frame[6] === PROOF ? Uint8Array.of(...frame.subarray(0, -digest.length), ...digest) : frame,
  );
  await expect(world.settle(mesh.openQuery(RELAY))).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
});

test("a second redirect is not followed", async () => {
  const { world, bootstrap, onBootstrap } = await waitingReplica("ws://other:1");
  await world.settle(linksOf(world, "other").listen("ws://other:1", [], REPLICA));
  await expect(bootstrap(REPLICA)).rejects.toMatchObject({ code: "MEMBER_MISMATCH" });
  const spare = linksOf(world, "spare");
  spare.setTargets(new Set([REPLICA]));
  await world.runFor(500);
  expect(spare.dials.problem).toContain(`advertises ${REPLICA}`);
  expect(onBootstrap).not.toHaveBeenCalled();
});
