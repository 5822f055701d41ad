/**
 * Members behind a reverse proxy or a load balancer.
 *
 * @module-tag nightly
 */
import { createServer, request, type Server } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import type { AddressInfo } from "node:net";
import { describe, expect, it, onTestFinished } from "vitest";
import { type Client, connect, type Node, type NodeOptions, observeElection, Session } from "../../src/index.ts";
import { listen } from "../support/listen.ts";
import { openClient, openNode } from "../support/node.ts";
import { freeBlock } from "../support/ports.ts";
import { services } from "../support/queue-services.ts";
import { TcpProxy } from "../support/tcp-proxy.ts";

async function open(options: NodeOptions = {}): Promise<{ readonly port: number }> {
  const node = await openNode(options);
  return { port: Number(new URL(node.clientUrl!).port) };
}

/** Sends a request as a proxy that preserves the Host header does. */
function getViaProxy(port: number, path: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const asked = request({ port, path, host: "127.0.0.1", headers: { host: "db.example.org" } }, async (upstream) => {
      let body = "";
      for await (const part of upstream.setEncoding("utf8")) body += part;
      resolve(`${upstream.statusCode} ${body}`);
    });
    asked.on("error", reject).end();
  });
}

it("a proxy that preserves the Host header reaches health, version, and the etcd API over HTTP/2", async () => {
  const { port } = await open();
  for (const path of ["/health", "/version"]) expect(await getViaProxy(port, path)).toMatch(/^200 /);
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  onTestFinished(() => session.destroy());
  const call = session.request({ ":method": "POST", ":path": "/v3/kv/range", ":authority": "db.example.org" });
  call.end('{"key":"YQ=="}');
  expect(await new Promise((resolve) => call.on("response", (headers) => resolve(headers[":status"])))).toBe(200);
});

it("a proxy that preserves the Host header reaches other paths only if the member advertises that host, and the response and log say so", async () => {
  const warnings: unknown[] = [];
  const ignore = (): void => {};
  const log = { debug: ignore, info: ignore, error: ignore, warn: (fields: unknown) => void warnings.push(fields) };
  const { port } = await open({ log });
  expect(await getViaProxy(port, "/metrics")).toMatch(/^403 .*--advertise-client-urls/);
  expect(warnings).toContainEqual(expect.objectContaining({ reason: expect.stringContaining("db.example.org") }));
  const other = await freeBlock(1);
  await open({ listenClientUrl: `ws://127.0.0.1:${other}`, advertiseClientUrl: "wss://db.example.org" });
  expect(await getViaProxy(other, "/metrics")).toMatch(/^200 /);
});

/** A proxy that forwards only plain HTTP requests. */
async function proxyTo(member: { readonly port: number }): Promise<Server> {
  // Without an upgrade listener, the server treats upgrades as plain requests.
  const proxy = createServer(({ method, url, headers: { upgrade: _, connection: __, ...headers } }, response) => {
    const onward = request({ port: member.port, host: "127.0.0.1", method, path: url, headers }, (upstream) => {
      response.writeHead(upstream.statusCode!, upstream.headers);
      upstream.pipe(response);
    });
    onward.end();
  });
  await listen(proxy);
  return proxy;
}

it("the client's error names a proxy that does not forward WebSockets", async () => {
  const proxy = await proxyTo(await open());
  const { port } = proxy.address() as AddressInfo;
  for (const endpoint of [`127.0.0.1:${port}`, `ws://127.0.0.1:${port}`]) {
    await using client = await connect({ endpoints: [endpoint] });
    await expect(client.get("a")).rejects.toThrow(/proxy at .* does not forward WebSockets.*Upgrade/);
  }
  // As while the member behind it restarts: this error is temporary.
  proxy.on("upgrade", (_, socket) => socket.end("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"));
  await using client = await connect({ endpoints: [`127.0.0.1:${port}`], dialTimeoutMs: 500 });
  await expect(client.get("a")).rejects.toMatchObject({ code: "UNAVAILABLE" });
});

// If a proxy responds by itself, the client's error includes the status and the redirect target.
it.each([
  [301, "https://db.example.org/", /301 Moved Permanently.* redirects to https:\/\/db\.example\.org\//],
  [401, undefined, /401 Unauthorized/],
  [503, undefined, /503 Service Unavailable/],
])("%i is named in the client's error", async (status, location, expected) => {
  const proxy = createServer((_, response) => {
    response.writeHead(status, location === undefined ? {} : { location }).end();
  });
  const port = await listen(proxy);
  await expect(
    (async () => {
      await using client = await connect({ endpoints: [`127.0.0.1:${port}`], dialTimeoutMs: 500 });
      await client.get("a");
    })(),
  ).rejects.toThrow(expected);
});

// A load balancer in front of several members: a client must not stay with a member that cannot serve it.
describe("behind a load balancer", () => {
  const SOON = { heartbeatIntervalMs: 50, electionTimeoutMs: 500 };

  async function openFast(options: NodeOptions): Promise<Node> {
    return openNode({ ...SOON, ...options });
  }

  const portOf = (node: Node): number => Number(new URL(node.clientUrl!).port);

  async function clientAt({ port }: TcpProxy): Promise<Client> {
    return openClient({ endpoints: [`127.0.0.1:${port}`] });
  }

  /** A voter, and a learner that follows it. */
  async function withLearner(): Promise<{ readonly voter: Node; readonly learner: Node }> {
    const voter = await openFast({ name: "n1", listenPeerUrl: "ws://127.0.0.1:0" });
    const peerUrl = `ws://127.0.0.1:${await freeBlock(1)}`;
    await voter.client().members.add([peerUrl], { isLearner: true });
    const learner = await openFast({ name: "n2", listenPeerUrl: peerUrl, join: { endpoints: [voter.clientUrl!] } });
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
    const nodes = await Promise.all(peers.map(({ name }, i) => openFast({ name, peers, reroute: ways[i] })));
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
});
