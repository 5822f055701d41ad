/** The limit for unauthenticated connections, and the deadline for the login, with real sockets and clients. */
import { once } from "node:events";
import { Agent, type IncomingMessage, request } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import { connect, type Socket } from "node:net";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { httpUrl } from "../../../src/protocol/urls.ts";
import { type HttpExchange, sendResponse, textResponse } from "../../../src/transport/http-exchange.ts";
import { MemoryBudget } from "../../../src/transport/memory-budget.ts";
import type { Connection, ListenOptions } from "../../../src/transport/network.ts";
import { LOGIN_GRACE_TICKS, LOGIN_TICKS } from "../../../src/transport/node/admission.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { watchPort } from "../../support/admission.ts";
import { GrpcClient } from "../../support/grpc-client.ts";
import { openClient, openNode } from "../../support/node.ts";
import { enableUsers, PASSWORD } from "../../support/users.ts";

async function listen(options: Partial<ListenOptions> = {}): Promise<string> {
  const listener = await new WebSocketNetwork().listen({
    url: "ws://127.0.0.1:0",
    maxFrameBytes: 100,
    allowedOrigins: [],
    onConnection() {},
    budget: new MemoryBudget(1 << 30, () => true),
    ...options,
  });
  onTestFinished(() => listener.close());
  return listener.url;
}

function socketTo(url: string): Socket {
  const socket = connect(Number(new URL(url).port), "127.0.0.1").on("error", () => {});
  onTestFinished(() => void socket.destroy());
  return socket.setEncoding("latin1");
}

const dial = (url: string): Promise<Connection> =>
  new WebSocketNetwork().dial(url, { maxFrameBytes: 100, timeoutMs: 60_000 });

function logIn(connection: Connection): void {
  connection.completeHandshake?.();
  connection.account!.authenticate();
}

test("one unauthenticated connection too many closes the oldest, and no authenticated one", async () => {
  const port = watchPort();
  const url = await listen({ maxUnauthenticated: 1, onConnection: logIn });
  await dial(url);
  const first = socketTo(url);
  await once(first, "connect");
  socketTo(url);
  expect(String(await once(first, "data"))).toContain("TOO_MANY_CONNECTIONS");
  expect(port.open()).toBe(2);
});

test("at capacity, a socket that has been silent for a second makes way", async () => {
  const port = watchPort();
  const url = await listen({ maxSockets: 1, budget: undefined });
  const silent = socketTo(url);
  await expect.poll(port.admitted).toBe(1);
  const now = vi.spyOn(NodeClock.prototype, "now").mockImplementation(() => performance.now() + 1_000);
  onTestFinished(() => now.mockRestore());
  await expect(dial(url)).rejects.toMatchObject({ code: "TOO_MANY_CONNECTIONS" });
  expect(String(await once(silent, "data"))).toContain("TOO_MANY_CONNECTIONS");
  await expect.poll(port.open).toBe(0);
  await dial(url);
});

describe("the deadline for the login", () => {
  test.each<[string, Partial<ListenOptions>]>([
    ["the client port", { onConnection: (connection) => connection.completeHandshake?.() }],
    ["the peer port", { isForPeers: true, budget: undefined }],
  ])("closes a WebSocket on %s, and not before", async (_, options) => {
    const port = watchPort();
    const connection = await dial(await listen(options));
    const closed = new Promise((resolve) => (connection.onClose = resolve));
    port.advance(LOGIN_TICKS - 1);
    expect(port.open()).toBe(1);
    port.advance(1);
    expect(await closed).toBe("login timed out");
  });

  test("counts from when authentication is enabled, and spares a connection that has logged in", async () => {
    const port = watchPort();
    let isAuthEnabled = false;
    const accepted: Connection[] = [];
    const budget = new MemoryBudget(1 << 30, () => isAuthEnabled);
    const url = await listen({ budget, onConnection: (connection) => accepted.push(connection) });
    await dial(url);
    await dial(url);
    port.advance(1_000);
    isAuthEnabled = true;
    port.advance(LOGIN_TICKS / 2);
    logIn(accepted[0]!);
    expect(port.open()).toBe(2);
    port.advance(1_000);
    expect([port.open(), accepted[0]!.account!.isClosed]).toEqual([1, false]);
  });

  test.each(["1.1", "2"])("lets a probe over HTTP/%s finish, and ends a request that takes longer", async (version) => {
    const port = watchPort();
    const exchanges: HttpExchange[] = [];
    const url = httpUrl(await listen({ onRequest: (exchange) => exchanges.push(exchange) }));
    const probe = async (): Promise<unknown> => {
      if (version === "1.1") return (await fetch(url)).status;
      const session = connectHttp2(url).on("error", () => {});
      onTestFinished(() => session.destroy());
      const call = session.request().resume();
      return new Promise((resolve, reject) =>
        call
          .on("response", (headers) => resolve(headers[":status"]))
          .on("error", reject)
          .on("close", reject),
      );
    };
    const results = [probe(), probe()].map((result) => result.catch(() => "closed"));
    await expect.poll(() => exchanges.length).toBe(2);
    port.advance(LOGIN_TICKS + LOGIN_GRACE_TICKS - 1);
    sendResponse(exchanges[0]!, textResponse(200, "ok"));
    expect(await Promise.race(results)).toBe(200);
    port.advance(1);
    expect(port.open()).toBe(0);
    expect((await Promise.all(results)).sort()).toEqual([200, "closed"]);
  });

  test("closes a request that never gets complete", async () => {
    const port = watchPort();
    const socket = socketTo(await listen()).resume();
    socket.write("GET /health HTTP/1.1\r\n");
    await expect.poll(port.identified).toBe(1);
    port.advance(LOGIN_TICKS);
    expect(port.open()).toBe(0);
  });

  test("never meets an idle HTTP/1.1 connection, because only an authenticated one is kept alive", async () => {
    const node = await openNode();
    await enableUsers(node.client());
    const agent = new Agent({ keepAlive: true });
    onTestFinished(() => agent.destroy());
    const post = async (path: string, body: object, headers = {}) => {
      const call = request(`${httpUrl(node.clientUrl!)}/v3${path}`, { method: "POST", agent, headers });
      const [response] = (await once(call.end(JSON.stringify(body)), "response")) as [IncomingMessage];
      return { connection: response.headers.connection, ...JSON.parse((await response.toArray()).join("")) };
    };
    const { connection, token } = await post("/auth/authenticate", { name: "root", password: PASSWORD });
    const later = await post("/kv/range", { key: btoa("a") }, { authorization: token });
    expect([connection, later.connection]).toEqual(["close", "keep-alive"]);
  });

  test("is not noticed by an idle client of etcd that logs in late", async () => {
    const port = watchPort();
    const node = await openNode();
    await enableUsers(node.client());
    using client = new GrpcClient(new URL(node.clientUrl!).host);
    const range = client.call("/etcdserverpb.KV/Range", ["RangeRequest", "RangeResponse"], { key: btoa("a") });
    await expect(range).rejects.toThrow("user name is empty");
    port.advance(LOGIN_TICKS);
    await expect.poll(port.open).toBe(0);
    const names = ["AuthenticateRequest", "AuthenticateResponse"] as const;
    const login = client.call("/etcdserverpb.Auth/Authenticate", names, { name: "root", password: PASSWORD });
    expect(await login).toHaveProperty("token");
    expect(port.admitted()).toBe(2);
  });

  test("is not noticed by a client that connected before authentication was enabled", async () => {
    const port = watchPort();
    const node = await openNode();
    const client = await openClient({ endpoints: [node.clientUrl!], username: "root", password: PASSWORD });
    await client.put("a", "1");
    await enableUsers(node.client());
    port.advance(LOGIN_TICKS);
    await expect.poll(port.open).toBe(0);
    expect(await client.getText("a")).toBe("1");
  });
});
