/** The memory budget for client connections, the share of unauthenticated callers, and the option `etcdApi`. */
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { connect, Socket } from "node:net";
import { expect, onTestFinished, test, vi } from "vitest";
import { WebSocket } from "ws";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { type Node, op } from "../../../src/index.ts";
import { readRange } from "../../../src/kv/range.ts";
import { ResultLimit } from "../../../src/kv/result-limit.ts";
import { runSlice } from "../../../src/kv/time-slicing.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { encodeClientHello } from "../../../src/protocol/codec.ts";
import { httpUrl } from "../../../src/protocol/urls.ts";
import { ReadScheduler } from "../../../src/server/services/read-scheduler.ts";
import { FROM_CLIENT, FrameWriter } from "../../../src/transport/channel/client-wire.ts";
import { type MemoryAccount, MemoryBudget } from "../../../src/transport/memory-budget.ts";
import type { Connection } from "../../../src/transport/network.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { watchPort } from "../../support/admission.ts";
import { CertificateFolder, secureNetwork } from "../../support/certificates.ts";
import { GrpcClient } from "../../support/grpc-client.ts";
import { openClient, openNode } from "../../support/node.ts";
import { Member } from "../../support/state.ts";
import { enableUsers, PASSWORD } from "../../support/users.ts";

const post = (node: Node, path: string, body: object): Promise<Response> =>
  fetch(`${httpUrl(node.clientUrl!)}/v3${path}`, { method: "POST", body: JSON.stringify(body) });

function socketTo(url: string): Socket {
  const socket = connect(Number(new URL(url).port), "127.0.0.1").on("error", () => {});
  onTestFinished(() => void socket.destroy());
  return socket.resume();
}
const closed = (socket: Socket): Promise<unknown> => new Promise((resolve) => socket.once("close", resolve));

test("a full budget rejects large requests, and closes the connection that holds most", () => {
  const budget = new MemoryBudget(6_400);
  const evicted: string[] = [];
  const [large, small] = [budget.open(() => evicted.push("large")), budget.open(() => evicted.push("small"))];
  large.buffer(4_700);
  large.hold(100);
  expect([large.hasCapacity(1), small.hasCapacity(100), small.hasCapacity(101)]).toEqual([false, true, false]);
  small.buffer(1_601);
  expect([evicted, budget.bytes]).toEqual([["large"], 1_701]);
  large.hold(-100);
  small.close();
  expect(budget.bytes).toBe(0);
});

test("while evicted connections still hold the whole limit, a large connection may not grow", () => {
  const budget = new MemoryBudget(1 << 20);
  const open = (bytes: number): MemoryAccount => {
    const account = budget.open(() => {});
    account.buffer(bytes);
    return account;
  };
  const first = open((1 << 20) + 1);
  const [small, large] = [open(100 << 10), open(200 << 10)];
  expect([first, small, large].map(({ isClosed }) => isClosed)).toEqual([true, false, true]);
  first.close();
  expect(open(200 << 10).isClosed).toBe(false);
});

test("an evicted HTTP/2 connection starts no more requests", async () => {
  let begun = 0;
  const listener = await new WebSocketNetwork().listen({
    url: "ws://127.0.0.1:0",
    maxFrameBytes: 100,
    allowedOrigins: [],
    onConnection() {},
    onRequest({ account }) {
      begun += 1;
      account.evict();
    },
  });
  onTestFinished(() => listener.close());
  const session = connectHttp2(httpUrl(listener.url)).on("error", () => {});
  for (let i = 0; i < 3; i++) session.request().on("error", () => {});
  await new Promise((resolve) => session.on("close", resolve));
  expect(begun).toBe(1);
});

test("after 4,096 dropped requests, only authenticated HTTP/1.1 connections stay", async () => {
  // The deadline for the login must not be what closes them.
  watchPort();
  let begun = 0;
  const listener = await new WebSocketNetwork().listen({
    url: "ws://127.0.0.1:0",
    maxFrameBytes: 100,
    allowedOrigins: [],
    onConnection() {},
    budget: new MemoryBudget(1 << 30, () => true),
    onRequest({ request, account }) {
      begun += 1;
      if (request.path === "/user") account.authenticate();
    },
  });
  onTestFinished(() => listener.close());
  const get = (path: string): string => `GET ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`;
  const [user, other, ...busy] = Array.from({ length: 7 }, () => socketTo(listener.url));
  user!.write(get("/user"));
  for (const socket of [other!, ...busy]) socket.write(get("/"));
  await expect.poll(() => begun).toBe(7);
  // As in Deno, all requests of a read arrive, although the first one that is dropped closes the connection.
  const { destroy } = Socket.prototype;
  const late = vi.spyOn(Socket.prototype, "destroy").mockImplementation(function (this: Socket, error) {
    setImmediate(() => destroy.call(this, error));
    return this;
  });
  onTestFinished(() => late.mockRestore());
  for (const socket of busy) socket.write(get("/").repeat(1_000));
  await closed(other!);
  user!.write(get("/user"));
  const before = begun;
  await expect.poll(() => begun).toBe(before + 1);
});

test("unauthenticated connections share a sixteenth of the budget", () => {
  const budget = new MemoryBudget(1_600, () => true);
  const evicted: string[] = [];
  const [user, other] = [budget.open(() => evicted.push("user")), budget.open(() => evicted.push("other"))];
  user.authenticate();
  user.buffer(1_000);
  other.buffer(100);
  expect([evicted, user.hasCapacity(50), other.hasCapacity(1)]).toEqual([[], true, false]);
  other.buffer(1);
  expect(evicted).toEqual(["other"]);
});

test("a response above the budget is rejected in every protocol, and its memory is released", async () => {
  const node = await openNode({ maxClientMemoryBytes: 1 << 20 });
  for (const key of ["a", "b"]) await node.client().put(key, new Uint8Array(450_000));
  const client = await openClient({ endpoints: [node.clientUrl!] });
  using grpc = new GrpcClient(node.clientUrl!.replace("ws://", ""));
  const range = (end: string): Promise<unknown> =>
    grpc.call("/etcdserverpb.KV/Range", ["RangeRequest", "RangeResponse"], { key: btoa("a"), range_end: btoa(end) });
  await expect(range("c")).rejects.toMatchObject({ code: 8, details: "etcdserver: too many requests" });
  expect((await post(node, "/kv/range", { key: btoa("a"), range_end: btoa("c") })).status).toBe(429);
  await expect(client.get("a", { rangeEnd: "c", timeoutMs: 300 })).rejects.toThrow();
  for (let i = 0; i < 4; i++) {
    await range("b");
    await client.get("a");
    await (await post(node, "/kv/range", { key: btoa("a") })).json();
  }
});

test.each(["quorate", "etcd"] as const)(
  "a long result of short keys does not close its connection (%s)",
  async (protocol) => {
    const node = await openNode({ maxClientMemoryBytes: 1 << 20 });
    const keys = Array.from({ length: 4_000 }, (_, i) => `${1_000 + i}`);
    for (let i = 0; i < keys.length; i += 100) {
      const puts = keys.slice(i, i + 100).map((key) => op.put(key, key < "1016" ? "x".repeat(250) : ""));
      await node
        .client()
        .txn()
        .then(...puts)
        .commit();
    }
    const client = await openClient({ endpoints: [httpUrl(node.clientUrl!)], protocol });
    const [all, sort] = [{ prefix: true }, { by: "mod" }] as const;
    expect((await client.get("", { ...all, sort })).kvs.map((kv) => kv.keyText())).toEqual(keys);
    expect((await client.get("", { ...all, sort, limit: keys.length })).kvs).toHaveLength(keys.length);
    // Short lists consist of objects, which together take more than the budget.
    const gets = Array.from({ length: 128 }, () => op.get("", { ...all, limit: 16 }));
    await expect(
      client
        .txn()
        .then(...gets)
        .commit(),
    ).rejects.toMatchObject({ code: "TOO_MANY_REQUESTS" });
    expect((await client.delete("", { ...all, prevKv: true })).prevKvs.map((kv) => kv.keyText())).toEqual(keys);
  },
);

test("lease keep-alives pass while the budget rejects other requests", async () => {
  const node = await openNode({ maxClientMemoryBytes: 64 << 10 });
  const client = await openClient({ endpoints: [node.clientUrl!] });
  const { id } = (await node.client().request({ kind: "leaseGrant", ttl: 600 })).result;
  await client.get("a");
  const open = vi.spyOn(MemoryBudget.prototype, "open");
  onTestFinished(() => open.mockRestore());
  socketTo(node.clientUrl!);
  // A silent connection fills three quarters of the budget.
  (await vi.waitUntil(() => open.mock.results[0]?.value as MemoryAccount | undefined, 60_000)).buffer(50_000);
  await expect(client.get("a")).rejects.toMatchObject({ code: "TOO_MANY_REQUESTS" });
  expect((await client.request({ kind: "leaseKeepAlive", id })).result.ttl).toBe(600);
  expect(await (await post(node, "/lease/keepalive", { ID: String(id) })).text()).toContain('"TTL":"600"');
  using grpc = new GrpcClient(node.clientUrl!.replace("ws://", ""));
  const stream = grpc.stream("/etcdserverpb.Lease/LeaseKeepAlive", ["LeaseKeepAliveRequest", "LeaseKeepAliveResponse"]);
  stream.write({ ID: String(id) });
  expect((await stream[Symbol.asyncIterator]().next()).value).toMatchObject({ TTL: "600" });
  stream.cancel();
});

test("an unauthenticated request above 8 KiB is rejected before it is decoded", async () => {
  const node = await openNode();
  await enableUsers(node.client());
  // A put without a key is malformed, which the member notices only if it decodes the request.
  const said = async (length: number): Promise<string> =>
    (await post(node, "/kv/put", { value: "A".repeat(length) })).text();
  expect(await said(8_000)).toContain("key is not provided");
  expect(await said(8_200)).toContain("user name is empty");
  using grpc = new GrpcClient(node.clientUrl!.replace("ws://", ""));
  const put = grpc.call("/etcdserverpb.KV/Put", ["PutRequest", "PutResponse"], { value: new Uint8Array(8_200) });
  await expect(put).rejects.toMatchObject({ details: "etcdserver: user name is empty" });
  const user = await openClient({ endpoints: [node.clientUrl!], username: "root", password: PASSWORD });
  await user.put("a", new Uint8Array(100_000));
});

test("unauthenticated callers get few watch streams", async () => {
  const node = await openNode({ maxWatchers: 16 });
  await enableUsers(node.client());
  const session = connectHttp2(httpUrl(node.clientUrl!));
  onTestFinished(() => session.destroy());
  const headers = { ":method": "POST", ":path": "/etcdserverpb.Watch/Watch", "content-type": "application/grpc" };
  const streams = Array.from({ length: 16 }, () =>
    session
      .request(headers)
      .on("error", () => {})
      .resume(),
  );
  const [response] = await once(streams[15]!, "response");
  expect(response).toMatchObject({ "grpc-message": "etcdserver: user name is empty" });
  await node.client().put("a", "");
  for await (const _ of node.client().watch("a", { startRevision: 1 })) break;
});

test("an unauthenticated frame with too many messages closes its connection", async () => {
  const node = await openNode();
  await enableUsers(node.client());
  const connection = await new WebSocketNetwork().dial(node.clientUrl!, { maxFrameBytes: 1 << 20, timeoutMs: 30_000 });
  const [hello, pings] = [new FrameWriter(64), new FrameWriter(64)];
  hello.plain(FROM_CLIENT.hello, encodeClientHello());
  for (let i = 0; i < 1_025; i++) pings.plain(FROM_CLIENT.ping);
  connection.onFrame = () => connection.send(pings.finish());
  connection.send(hello.finish());
  const reason = await new Promise((resolve) => {
    connection.onClose = resolve;
  });
  expect(reason).toContain("too many messages");
});

test("too many pipelined requests close their connection and abort their handlers", async () => {
  let [begun, aborted] = [0, 0];
  const listener = await new WebSocketNetwork().listen({
    url: "ws://127.0.0.1:0",
    maxFrameBytes: 100,
    allowedOrigins: [],
    onConnection() {},
    onRequest(exchange) {
      begun += 1;
      exchange.onAbort = () => void (aborted += 1);
    },
  });
  onTestFinished(() => listener.close());
  socketTo(listener.url).write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(129));
  await expect.poll(() => [begun, aborted], { timeout: 30_000 }).toEqual([128, 128]);
});

/** A WebSocket connection, and the TCP socket of its client. */
async function rawWebSocket(budget: MemoryBudget): Promise<[Connection, Socket]> {
  const accepted = Promise.withResolvers<Connection>();
  const listener = await new WebSocketNetwork().listen({
    url: "ws://127.0.0.1:0",
    maxFrameBytes: 100,
    allowedOrigins: [],
    budget,
    onConnection: (connection) => accepted.resolve(connection),
  });
  onTestFinished(() => listener.close());
  const socket = socketTo(listener.url);
  const headers = `Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: ${btoa("k".repeat(16))}`;
  socket.write(`GET / HTTP/1.1\r\nHost: localhost\r\n${headers}\r\n\r\n`);
  await once(socket, "data");
  return [await accepted.promise, socket];
}

test("a half-closed WebSocket is closed, although its client does not read", async () => {
  const budget = new MemoryBudget(1 << 30, () => true);
  const [connection, socket] = await rawWebSocket(budget);
  socket.pause();
  for (let i = 0; i < 32; i++) connection.send(new Uint8Array(1 << 20));
  expect(budget.bytes).toBeGreaterThan(0);
  socket.end();
  await expect.poll(() => budget.bytes, { timeout: 10_000 }).toBe(0);
});

test("pongs that a caller does not read are charged", async () => {
  const budget = new MemoryBudget(2 ** 32, () => true);
  const [connection, socket] = await rawWebSocket(budget);
  socket.pause();
  // More than the buffers of the operating system take.
  for (let i = 0; i < 32; i++) connection.send(new Uint8Array(1 << 20));
  // Masked pings without a payload.
  socket.write(Buffer.concat(Array(1_000).fill(Uint8Array.of(0x89, 0x80, 0, 0, 0, 0))));
  await expect.poll(() => budget.bytes - connection.bufferedBytes).toBeGreaterThan(1_000 * Buffer.poolSize);
});

test("a long frame that an unauthenticated caller does not read counts the pool of its head", async () => {
  const budget = new MemoryBudget(1 << 30, () => true);
  const [connection, socket] = await rawWebSocket(budget);
  socket.pause();
  connection.send(new Uint8Array(16 << 20));
  const before = budget.bytes;
  connection.send(new Uint8Array(5_000));
  expect(budget.bytes - before).toBeGreaterThan(5_000 + Buffer.poolSize);
});

test("a pong does not keep the chunk in which its ping came", async () => {
  const pong = vi.spyOn(WebSocket.prototype, "pong");
  onTestFinished(() => pong.mockRestore());
  const [, socket] = await rawWebSocket(new MemoryBudget(1 << 30));
  socket.write(Uint8Array.of(0x89, 0x81, 0, 0, 0, 0, 7));
  await once(socket, "data");
  expect(pong.mock.calls[0]![0].buffer.byteLength).toBe(1);
});

test("a short frame is one write, and does not keep its slab", async () => {
  const [connection] = await rawWebSocket(new MemoryBudget(1 << 30));
  const write = vi.spyOn(Socket.prototype, "write");
  onTestFinished(() => write.mockRestore());
  connection.send(new Uint8Array(1 << 20).subarray(0, 5));
  expect(write).toHaveBeenCalledOnce();
  const poolBytes = Buffer.allocUnsafe(1).buffer.byteLength;
  expect((write.mock.calls[0]![0] as Uint8Array).buffer.byteLength).toBeLessThanOrEqual(poolBytes);
});

test("a short frame that is queued keeps only its own bytes", async () => {
  const [connection, socket] = await rawWebSocket(new MemoryBudget(1 << 30));
  socket.pause();
  connection.send(new Uint8Array(16 << 20));
  const write = vi.spyOn(Socket.prototype, "write");
  onTestFinished(() => write.mockRestore());
  connection.send(new Uint8Array(5));
  expect((write.mock.calls[0]![0] as Uint8Array).buffer.byteLength).toBe(7);
});

test("an unauthenticated HTTP/2 stream counts 16 KiB", async () => {
  const budget = new MemoryBudget(1 << 30, () => true);
  const bytes = Promise.withResolvers<number>();
  const listener = await new WebSocketNetwork().listen({
    url: "ws://127.0.0.1:0",
    maxFrameBytes: 100,
    allowedOrigins: [],
    budget,
    onConnection() {},
    onRequest: () => bytes.resolve(budget.bytes),
  });
  onTestFinished(() => listener.close());
  const session = connectHttp2(httpUrl(listener.url));
  onTestFinished(() => session.destroy());
  session.request({ ":path": "/" }).on("error", () => {});
  expect(await bytes.promise).toBeGreaterThan(16_384);
  session.destroy();
  await expect.poll(() => budget.bytes, { timeout: 30_000 }).toBe(0);
});

test("TLS clients connect while many handshakes are in progress", async () => {
  const folder = await CertificateFolder.make();
  onTestFinished(() => folder.remove());
  const listener = await secureNetwork(folder.member).listen({
    url: "wss://127.0.0.1:0",
    maxFrameBytes: 100,
    allowedOrigins: [],
    onConnection() {},
  });
  onTestFinished(() => listener.close());
  const network = secureNetwork(folder.client);
  const dial = (): Promise<unknown> => network.dial(listener.url, { maxFrameBytes: 100, timeoutMs: 30_000 });
  expect(await Promise.all(Array.from({ length: 64 }, dial))).toHaveLength(64);
});

test("a connection that offers an upgrade with each request leaks no listeners", async () => {
  const warnings: string[] = [];
  const note = ({ name }: Error): void => void warnings.push(name);
  process.on("warning", note);
  onTestFinished(() => void process.off("warning", note));
  const socket = socketTo((await openNode()).clientUrl!);
  for (let i = 0; i < 12; i++) {
    socket.write("OPTIONS /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n");
    await once(socket, "data");
  }
  expect(warnings).not.toContain("MaxListenersExceededWarning");
});

test("long reads share the steps of an event loop iteration, and half of the budget", async () => {
  const clock = new NodeClock();
  const budget = new MemoryBudget(1_000);
  const scheduler = new ReadScheduler(clock, budget);
  let slices = 0;
  const read = (heldBytes: number): Promise<unknown> => {
    let left = 3;
    const step = (): string | undefined => {
      slices += 1;
      return --left === 0 ? "done" : undefined;
    };
    return scheduler.run({ step, heldBytes, close() {} }, { callerDeadline: Infinity }).catch(({ code }) => code);
  };
  const many = Array.from({ length: 20 }, () => read(0));
  expect(slices).toBe(8);
  expect(new Set(await Promise.all(many))).toEqual(new Set(["done"]));
  expect(await Promise.all([read(501), read(1)])).toEqual(["done", "TOO_MANY_REQUESTS"]);
  expect(budget.bytes).toBe(0);
});

test("a sort by value keeps no more values than a response may have", () => {
  const member = new Member();
  for (let i = 0; i < 10; i++)
    member.ask({ kind: "put", key: encodeUtf8(`${i}`), value: new Uint8Array(200).fill(9 - i) });
  const { store } = member.machine;
  const sorted = (limit: number): unknown => {
    const [room, budget] = [new ResultLimit(1_000, true), { left: 0 }];
    const all = { kind: "range", key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0), keysOnly: true } as const;
    const request = { ...all, sortTarget: "value", sortOrder: "ascend", limit } as const;
    const context = { at: store.revision, current: store.revision, resultLimit: room, budget };
    const result = runSlice(readRange(store, request, context), budget, 1_000);
    return room.exceeded ? "too large" : result?.kvs.map(({ key }) => String.fromCharCode(...key));
  };
  expect([sorted(2), sorted(0)]).toEqual([["9", "8"], "too large"]);
});

test("without the etcd API, a member speaks no HTTP/2 and no JSON, and serves all else", async () => {
  const node = await openNode({ etcdApi: false });
  const socket = socketTo(node.clientUrl!);
  socket.write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
  await closed(socket);
  expect(socket.bytesRead).toBe(0);
  expect((await post(node, "/kv/put", { key: btoa("a") })).ok).toBe(false);
  for (const page of ["/readyz", "/metrics"]) expect((await fetch(httpUrl(node.clientUrl!) + page)).status).toBe(200);
  const client = await openClient({ endpoints: [node.clientUrl!] });
  expect((await client.get("a")).count).toBe(0);
});
