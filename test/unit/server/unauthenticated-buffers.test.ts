/**
 * What an unauthenticated caller has sent earlier must not cost more later than it was charged: neither memory that stays,
 * nor work that a few last bytes start (SECURITY.md).
 */
import { createHook } from "node:async_hooks";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { connect } from "node:net";
import { Readable } from "node:stream";
import { setImmediate } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { expect, onTestFinished, test, vi } from "vitest";
import { WebSocket } from "ws";
import { NodeMetrics } from "../../../src/embed/metrics.ts";
import { framePrefix } from "../../../src/protocol/etcd/framing.ts";
import { httpUrl } from "../../../src/protocol/urls.ts";
import { checkPeerUrls } from "../../../src/raft-host/membership/membership.ts";
import type { HttpExchange } from "../../../src/transport/http-exchange.ts";
import { HpackDecoder, HpackEncoder } from "../../../src/transport/http2/hpack.ts";
import { MemoryAccount, MemoryBudget } from "../../../src/transport/memory-budget.ts";
import type { Connection, ListenOptions } from "../../../src/transport/network.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { openNode } from "../../support/node.ts";
import { enableUsers } from "../../support/users.ts";

async function listen(options: Partial<ListenOptions>): Promise<string> {
  const listener = await new WebSocketNetwork().listen({
    url: "ws://127.0.0.1:0",
    maxFrameBytes: 100,
    allowedOrigins: [],
    onConnection() {},
    ...options,
  });
  onTestFinished(() => listener.close());
  return listener.url;
}

function http2Session(url: string) {
  const session = connectHttp2(httpUrl(url)).on("error", () => {});
  onTestFinished(() => void session.destroy());
  return session;
}

test.each(["1.1", "2"])("an exchange of HTTP/%s releases its handler when the response ends", async (version) => {
  const accepted = Promise.withResolvers<HttpExchange>();
  const url = await listen({ onRequest: (exchange) => accepted.resolve(exchange) });
  if (version === "2")
    http2Session(url)
      .request({ ":path": "/" })
      .on("error", () => {});
  else {
    const socket = connect(Number(new URL(url).port), "127.0.0.1").on("error", () => {});
    onTestFinished(() => void socket.destroy());
    socket.write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
  }
  const exchange = await accepted.promise;
  const handler = (): void => {};
  exchange.onData = exchange.onEnd = exchange.onAbort = exchange.onWritable = handler;
  exchange.respond(200, {});
  exchange.end();
  expect([exchange.onData, exchange.onEnd, exchange.onAbort, exchange.onWritable]).not.toContain(handler);
});

test.each(["WebSocket", "1.1", "2"])(
  "a request that outlives its connection does not keep the socket: %s",
  async (kind) => {
    setFlagsFromString("--expose-gc");
    const collect = runInNewContext("gc") as () => void;
    // A handler that waits keeps this object, and through it the account.
    const accepted = Promise.withResolvers<object>();
    const url = await listen({ onRequest: accepted.resolve, onConnection: accepted.resolve });
    const port = Number(new URL(url).port);
    let socket: WeakRef<object> | undefined;
    const onSocket = (message: unknown): void => {
      socket = new WeakRef((message as { socket: object }).socket);
    };
    subscribe("net.server.socket", onSocket);
    onTestFinished(() => void unsubscribe("net.server.socket", onSocket));
    const client = connect(port, "127.0.0.1").on("error", () => {});
    const createConnection = () => client;
    if (kind === "1.1") client.write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    else if (kind === "WebSocket") new WebSocket(url, { createConnection }).on("error", () => {});
    else {
      connectHttp2(httpUrl(url), { createConnection })
        .on("error", () => {})
        .request({ ":path": "/" })
        .on("error", () => {});
    }
    const kept = await accepted.promise;
    expect(socket?.deref()).toBeDefined();
    client.destroy();
    const isKept = (): boolean => {
      collect();
      return socket?.deref() !== undefined;
    };
    await expect.poll(isKept, { timeout: 5_000 }).toBe(false);
    expect(kept).toHaveProperty("account.bytes", 0);
  },
);

test("a request over HTTP/1.1 counts as much as a stream, because they too end together", async () => {
  const budget = new MemoryBudget(1 << 30, () => true);
  const accepted = Promise.withResolvers<HttpExchange>();
  const url = await listen({ budget, onRequest: accepted.resolve });
  const socket = connect(Number(new URL(url).port), "127.0.0.1").on("error", () => {});
  onTestFinished(() => void socket.destroy());
  socket.write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
  await accepted.promise;
  expect(budget.bytes).toBeGreaterThan(16 << 10);
});

test.each([
  [1_024, "arrives"],
  [1_025, "closed"],
])("a WebSocket message has at most 1,024 fragments: with %i it %s", async (fragments, expected) => {
  const budget = new MemoryBudget(1 << 30, () => true);
  const result = Promise.withResolvers<string>();
  const onConnection = (connection: Connection): void => {
    connection.onFrame = () => result.resolve("arrives");
    connection.onClose = () => result.resolve("closed");
  };
  const socket = new WebSocket(await listen({ budget, maxFrameBytes: 1 << 20, onConnection }));
  onTestFinished(() => socket.terminate());
  await once(socket, "open");
  for (let i = 1; i <= fragments; i++) socket.send(Uint8Array.of(1), { fin: i === fragments });
  expect(await result.promise).toBe(expected);
  await expect.poll(() => budget.bytes).toBe(0);
});

test("a chunk of a WebSocket message is charged with the whole buffer that it retains", async () => {
  const budget = new MemoryBudget(1 << 30, () => true);
  const on = vi.spyOn(Readable.prototype, "on");
  onTestFinished(() => on.mockRestore());
  const socket = new WebSocket(await listen({ budget }));
  onTestFinished(() => socket.terminate());
  const [[{ socket: stream }]] = await Promise.all([once(socket, "upgrade"), once(socket, "open")]);
  const accepted = on.mock.contexts.find((each) => Reflect.get(each as object, "remotePort") === stream.localPort);
  // Node.js joins small chunks in a shared buffer.
  (accepted as Readable).push(Buffer.alloc(4_096, 0x82).subarray(0, 1));
  await expect.poll(() => budget.bytes, { timeout: 5_000 }).toBeGreaterThan(4_096);
});

test.each([
  ["the gateway", "/v3/kv/put", {}, Buffer.from(JSON.stringify({ key: "YQ==" }).padEnd(8_000))],
  [
    "gRPC",
    "/etcdserverpb.KV/Put",
    { "content-type": "application/grpc" },
    // A put with a key of 7,990 bytes.
    Buffer.concat([framePrefix(7_993), Buffer.of(0x0a, 0xb6, 0x3e), Buffer.alloc(7_990)]),
  ],
])("an unauthenticated connection has at most 64 KiB of incomplete requests: %s", async (_, path, headers, body) => {
  const node = await openNode();
  await enableUsers(node.client());
  const session = http2Session(node.clientUrl!);
  const rejectedOf = async (count: number): Promise<number> => {
    const calls = Array.from({ length: count }, () =>
      session.request({ ":method": "POST", ":path": path, ...headers }).on("error", () => {}),
    );
    const responses = Promise.all(calls.map((call) => once(call.resume(), "response")));
    await Promise.all(calls.map((call) => new Promise((resolve) => call.write(body.subarray(0, -1), resolve))));
    await new Promise((resolve) => session.ping(resolve));
    for (const call of calls) if (!call.closed) call.end(body.subarray(-1));
    return (await responses).filter(([head]) => head[":status"] === 429 || head["grpc-status"] === "8").length;
  };
  expect([await rejectedOf(7), await rejectedOf(9), await rejectedOf(7)]).toEqual([0, expect.toBeOneOf([1, 2]), 0]);
});

test.each([
  ["the gateway", "/v3/auth/authenticate", {}, Buffer.from("{}")],
  ["gRPC", "/etcdserverpb.Auth/Authenticate", { "content-type": "application/grpc" }, framePrefix(0)],
])("a login that waits is charged for its headers: %s", async (_, path, headers, body) => {
  const node = await openNode();
  await enableUsers(node.client());
  const session = http2Session(node.clientUrl!);
  const hold = vi.spyOn(MemoryAccount.prototype, "hold");
  onTestFinished(() => hold.mockRestore());
  const costOf = async (more: Record<string, string>): Promise<number> => {
    hold.mockClear();
    const call = session.request({ ":method": "POST", ":path": path, ...headers, ...more });
    await once(call.end(body).resume(), "response");
    const [[charged], [released]] = hold.mock.calls as [[number], [number]];
    expect(released).toBe(-charged);
    return charged;
  };
  const plain = await costOf({});
  expect(await costOf({ name: "value" })).toBe(plain + 16 * "namevalue".length);
});

test("a probe that waits is charged for its path and its headers", async () => {
  const session = http2Session((await openNode()).clientUrl!);
  const hold = vi.spyOn(MemoryAccount.prototype, "hold");
  onTestFinished(() => hold.mockRestore());
  const costOf = async (headers: Record<string, string>): Promise<number> => {
    hold.mockClear();
    await once(session.request({ ":path": "/readyz?", ...headers }).resume(), "response");
    const [[charged], [released]] = hold.mock.calls as [[number], [number]];
    expect(released).toBe(-charged);
    return charged;
  };
  const plain = await costOf({});
  expect(await costOf({ ":path": "/readyz?verbose" })).toBe(plain + 16 * "verbose".length);
  expect(await costOf({ name: "value" })).toBe(plain + 16 * "namevalue".length);
});

test("the host name of a peer URL, which is parsed before authentication, has at most 253 characters", () => {
  const check = (length: number) => () => checkPeerUrls([`ws://${"a".repeat(length)}:1/${"path".repeat(100)}`]);
  expect(check(253)).not.toThrow();
  expect(check(254)).toThrow(expect.objectContaining({ code: "MEMBER_BAD_URLS" }));
});

test("header compression keeps neither its last input nor a large output", async () => {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  const [encoder, decoder] = [new HpackEncoder(), new HpackDecoder()];
  const pass = (): WeakRef<object>[] => {
    const output = encoder.encode(200, { "grpc-message": "x".repeat(2_000) });
    const input = output.slice();
    decoder.decode(input, 0, input.length);
    return [new WeakRef(input.buffer), new WeakRef(output.buffer)];
  };
  const buffers = pass();
  await setImmediate();
  collect();
  expect(buffers.map((buffer) => buffer.deref() !== undefined)).toEqual([false, false]);
  // Both are still in use.
  pass();
});

test("scrapes queue no work in the thread pool while an earlier one waits there", () => {
  const metrics = new NodeMetrics({ dir: "." });
  onTestFinished(() => metrics.close());
  const started: string[] = [];
  const hook = createHook({ init: (_, type) => void started.push(type) }).enable();
  metrics.process();
  hook.disable();
  expect(started.filter((type) => type.startsWith("FSREQ"))).toEqual([]);
});

test.for([false, true])("16 pings are allowed, until the handshake is done (%s)", async (isDone) => {
  const url = await listen({
    handshakeBytes: 4_096,
    onConnection: (connection) => isDone && connection.completeHandshake?.(),
  });
  const socket = new WebSocket(url);
  onTestFinished(() => socket.terminate());
  await once(socket, "open");
  // The ping that closes the connection still gets its pong.
  for (let i = 1; i <= 18; i++) socket.ping(String(i));
  const hasAllPongs = new Promise((resolve) => {
    socket.on("pong", (data) => String(data) === "18" && resolve(true)).on("close", () => resolve(false));
  });
  expect(await hasAllPongs).toBe(isDone);
});
