/** A load balancer in front of several members: a client must not stay with a member that cannot serve it. */
import { expect, it } from "vitest";
import { type Client, type Node, observeElection, Session } from "../../src/index.ts";
import { openClient, openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";
import { services } from "../support/queue-services.ts";
import { TcpProxy } from "../support/tcp-proxy.ts";

type Options = NonNullable<Parameters<typeof Node.open>[0]>;

const SOON = { tickMs: 10, heartbeatIntervalMs: 50, electionTimeoutMs: 500 };

async function open(options: Options): Promise<Node> {
  return openNode({ ...SOON, ...options });
}

const portOf = (node: Node): number => Number(new URL(node.clientUrl!).port);

async function clientAt({ port }: TcpProxy): Promise<Client> {
  return openClient({ endpoints: [`127.0.0.1:${port}`] });
}

/** A voter, and a learner that follows it. */
async function withLearner(): Promise<{ readonly voter: Node; readonly learner: Node }> {
  const voter = await open({ name: "n1", listenPeerUrl: "ws://127.0.0.1:0" });
  const peerUrl = `ws://127.0.0.1:${await freeBlock(1)}`;
  await voter.client().members.add([peerUrl], { isLearner: true });
  const learner = await open({ name: "n2", listenPeerUrl: peerUrl, join: { endpoints: [voter.clientUrl!] } });
  return { voter, learner };
}

it("calls, watches and sessions move away from a learner", async () => {
  const { voter, learner } = await withLearner();
  // The first connections of each client lead to the learner.
  const front = (): Promise<TcpProxy> => TcpProxy.open((connection) => portOf(connection < 3 ? learner : voter));
  const writing = await clientAt(await front());
  await writing.put("a", "1");
  const reading = await clientAt(await front());
  expect((await reading.get("a")).kvs[0]?.text()).toBe("1");
  const watching = await clientAt(await front());
  const watch = watching.watch("a", { startRevision: 1 });
  expect((await watch.next()).value?.events.length).toBe(1);
  const observing = await clientAt(await front());
  await services(voter.client()).campaign("jobs", "n1", { timeoutMs: 10_000 });
  for await (const { kv } of observeElection(observing, "jobs")) {
    expect(kv.text()).toBe("n1");
    break;
  }
  const holding = await clientAt(await front());
  await using session = await Session.open(holding, { ttl: 5 });
  expect(session.signal.aborted).toBe(false);
});

it("calls, watches and sessions move away from a partitioned voter", async () => {
  const ports = await freeBlock(3);
  const peers = [0, 1, 2].map((i) => ({ name: `n${i + 1}`, peerUrl: `ws://127.0.0.1:${ports + i}` }));
  const pipes: TcpProxy[] = [];
  /** All traffic between n1 and its peers goes through a proxy. */
  const detour = async (...to: number[]): Promise<Record<string, string>> => {
    const around = await Promise.all(to.map((i) => TcpProxy.open(() => ports + i)));
    pipes.push(...around);
    return Object.fromEntries(to.map((i, at) => [peers[i]!.peerUrl, `ws://127.0.0.1:${around[at]!.port}`]));
  };
  const ways = [await detour(1, 2), await detour(0), await detour(0)];
  const nodes = await Promise.all(peers.map(({ name }, i) => open({ name, peers, reroute: ways[i] })));
  const front = await TcpProxy.open((connection) => portOf(nodes[connection % 3]!));
  const client = await clientAt(front);
  await client.put("a", "1");
  const watch = client.watch("a", { startRevision: 1 });
  await watch.next();
  await using session = await Session.open(client, { ttl: 10 });

  for (const pipe of pipes) pipe.cut();
  await client.put("a", "2", { timeoutMs: 20_000 });
  expect((await watch.next()).value?.events[0]?.kv.text()).toBe("2");
  await client.lease.keepAliveOnce(session.lease);
  expect(session.signal.aborted).toBe(false);
});
