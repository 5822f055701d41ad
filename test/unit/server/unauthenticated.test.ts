/**
 * Limits on the work that callers cause before they authenticate (SECURITY.md). Their memory is covered in
 * client-memory.test.ts.
 */
import { once } from "node:events";
import { IncomingMessage } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { expect, onTestFinished, test, vi } from "vitest";
import { decodeError, encodeClientHello, encodeRequest } from "../../../src/protocol/codec.ts";
import { ANONYMOUS } from "../../../src/protocol/identity.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { httpUrl } from "../../../src/protocol/urls.ts";
import { RaftHost } from "../../../src/raft-host/raft-host.ts";
import { Dispatcher } from "../../../src/server/services/dispatcher.ts";
import { Host } from "../../../src/testing/world.ts";
import { FROM_CLIENT, FROM_SERVER, FrameWriter, RESPONSE_HEADER } from "../../../src/transport/channel/client-wire.ts";
import { decodeFrame } from "../../../src/transport/frame.ts";
import { type HttpExchange, serveReads } from "../../../src/transport/http-exchange.ts";
import { CertificateFiles } from "../../../src/transport/node/tls.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { CertificateFolder, secureNetwork } from "../../support/certificates.ts";
import { outcome } from "../../support/failure.ts";
import { requestIn } from "../../support/memory-exchange.ts";
import { openNode } from "../../support/node.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";
import { enableUsers, PASSWORD } from "../../support/users.ts";

async function withUsers(nodes: number) {
  const story = await new ScriptedCluster(testSeed(), { nodes }).ready();
  await story.settle(enableUsers(await story.settle(story.cluster.client("root"))));
  await story.world.runFor(1_000);
  const server = story.cluster.server("n1")!;
  const send = (request: Request): Promise<string> => outcome(server.handle(request, { timeoutMs: 60_000 }, ANONYMOUS));
  return { story, server, send };
}

test("at most 256 unauthenticated requests wait for the leader, and other callers still read", async () => {
  const { story, server, send } = await withUsers(3);
  const status = { kind: "authStatus" } as const;
  const unauthenticated = Array.from({ length: 257 }, () => send(status));
  const authenticated = outcome(server.handle(status, { timeoutMs: 60_000 }));
  expect(await story.settle(Promise.all(unauthenticated))).toEqual([...Array(256).fill("done"), "TOO_MANY_REQUESTS"]);
  expect([await story.settle(authenticated), await story.settle(send(status))]).toEqual(["done", "done"]);
});

test("a watch stream whose checks are rejected handles one waiting request per event loop iteration", async () => {
  const { story, server, send } = await withUsers(3);
  const reads = Array.from({ length: 256 }, () => send({ kind: "authStatus" }));
  const responses: boolean[] = [];
  const watch = server.watch(
    { writable: true, send: ({ canceled }) => void responses.push(canceled), ended() {} },
    {},
    ANONYMOUS,
  );
  for (let i = 0; i < 3; i++) watch.request({ kind: "create", key: Uint8Array.of(1) });
  // This runs all microtasks, but no iteration of the simulated event loop.
  await new Promise((resolve) => setImmediate(resolve));
  expect(responses.length).toBeLessThanOrEqual(1);
  await story.settle(Promise.all(reads));
  await story.world.runFor(1_000);
  expect(responses).toEqual([true, true, true]);
});

test("the keep-alives of an unauthenticated gRPC stream are handled one at a time, so only one is rejected", async () => {
  const node = await openNode();
  await enableUsers(node.client());
  const dispatch = vi.spyOn(Dispatcher.prototype, "dispatch");
  onTestFinished(() => dispatch.mockRestore());
  const session = connectHttp2(httpUrl(node.clientUrl!));
  onTestFinished(() => session.destroy());
  const path = "/etcdserverpb.Lease/LeaseKeepAlive";
  const stream = session.request({ ":method": "POST", ":path": path, "content-type": "application/grpc" });
  // Three empty messages.
  stream.resume().end(new Uint8Array(15));
  const [response] = await once(stream, "response");
  expect(response["grpc-message"]).toContain("user name is empty");
  expect(dispatch.mock.calls.filter(([{ kind }]) => kind === "leaseKeepAlive")).toHaveLength(1);
});

async function withJwt(claims: Record<string, unknown> | undefined) {
  const readJwt = vi.fn(() => claims);
  const { boot } = Host.prototype;
  const booting = vi.spyOn(Host.prototype, "boot").mockImplementation(function (this: Host, log) {
    return { ...boot.call(this, log), readJwt };
  });
  onTestFinished(() => booting.mockRestore());
  return { ...(await withUsers(1)), readJwt };
}

const FAR_SECONDS = 2 ** 40;

test.each([
  ["a wrong signature", undefined],
  ["no username", { exp: FAR_SECONDS }],
  ["no expiry", { username: "root" }],
  ["an expiry in the past", { username: "root", exp: 0 }],
  ["a start that is no number", { username: "root", exp: FAR_SECONDS, nbf: "now" }],
  ["a start in the future", { username: "root", exp: FAR_SECONDS, nbf: FAR_SECONDS - 1 }],
  ["an unknown user", { username: "nobody", exp: FAR_SECONDS }],
])("a JSON Web Token with %s is verified once, however many requests use it", async (_, claims) => {
  const { story, server, readJwt } = await withJwt(claims);
  // Over HTTP/2, each call has an identity of its own.
  const [first, second] = [{ token: "a.b.c" }, { token: "a.b.c" }];
  const calls = [first, first, second].map((identity) =>
    outcome(server.handle({ kind: "range", key: Uint8Array.of(1) }, { timeoutMs: 60_000 }, identity)),
  );
  expect(await story.settle(Promise.all(calls))).toEqual(Array(3).fill("UNAUTHENTICATED"));
  expect(readJwt).toHaveBeenCalledTimes(1);
});

test("a JSON Web Token that came too early is valid when its time has come", async () => {
  const claims = { username: "root", exp: FAR_SECONDS, nbf: 0 };
  const { story, server } = await withJwt(claims);
  claims.nbf = server.clock.wallNow() / 1_000 + 62;
  const identity = { token: "a.b.c" };
  expect(server.isAuthenticated(identity)).toBe(false);
  await story.world.runFor(3_000);
  expect(server.isAuthenticated(identity)).toBe(true);
});

test("logins get 48 password checks, and an administrator can still add a user", async () => {
  const { story, server, send } = await withUsers(1);
  const login = (password: string): Promise<string> => send({ kind: "authenticate", name: "root", password });
  const logins = Array.from({ length: 49 }, (_, i) => login(`wrong ${i}`));
  const added = outcome(server.handle({ kind: "userAdd", name: "new", password: PASSWORD }, { timeoutMs: 60_000 }));
  expect(await story.settle(Promise.all(logins))).toEqual([...Array(48).fill("UNAUTHENTICATED"), "TOO_MANY_REQUESTS"]);
  expect([await story.settle(added), await story.settle(login(PASSWORD))]).toEqual(["done", "done"]);
});

test("at most 1,024 logins wait for one password check", async () => {
  const { story, send } = await withUsers(1);
  const login = (): Promise<string> => send({ kind: "authenticate", name: "root", password: PASSWORD });
  const logins = Array.from({ length: 1_025 }, login);
  expect(await story.settle(Promise.all(logins))).toEqual([...Array(1_024).fill("done"), "TOO_MANY_REQUESTS"]);
  expect(await story.settle(login())).toBe("done");
});

test("while no password check is free, a login is rejected whatever its password, so that guesses learn nothing", async () => {
  const { story, send } = await withUsers(1);
  const login = (password: string): Promise<string> => send({ kind: "authenticate", name: "root", password });
  expect(await story.settle(login(PASSWORD))).toBe("done");
  const inFlight = Array.from({ length: 48 }, (_, i) => login(`wrong ${i}`));
  const over = [login("wrong"), login(PASSWORD)];
  expect(await story.settle(Promise.all(over))).toEqual(["TOO_MANY_REQUESTS", "TOO_MANY_REQUESTS"]);
  await story.settle(Promise.all(inFlight));
  expect(await story.settle(login(PASSWORD))).toBe("done");
});

test("requests for /metrics that come close together share one response", async () => {
  const story = await new ScriptedCluster(testSeed(), { nodes: 1 }).ready();
  const server = story.cluster.server("n1")!;
  const pages = vi.spyOn(server, "metricsText");
  const scrape = async (): Promise<number> => {
    const call = await requestIn(story.world, "scraper", server.clientUrl!, {
      method: "GET",
      path: "/metrics",
      headers: {},
    });
    call.end();
    return new Promise((resolve) => {
      call.onHead = resolve;
    });
  };
  const begunAt = story.now;
  expect(await story.settle(Promise.all(Array.from({ length: 40 }, scrape)))).toEqual(Array(40).fill(200));
  const made = pages.mock.calls.length;
  expect(made).toBeLessThanOrEqual(1 + (story.now - begunAt) / 20);
  // A later request never gets stale metrics.
  expect(await story.settle(scrape())).toBe(200);
  expect(pages).toHaveBeenCalledTimes(made + 1);
});

test("at most four TLS handshakes begin in one iteration of the event loop, and the others follow", async () => {
  const certificates = await CertificateFolder.make();
  onTestFinished(() => certificates.remove());
  const listener = await secureNetwork(certificates.member).listen({
    url: "wss://127.0.0.1:0",
    maxFrameBytes: 100,
    allowedOrigins: [],
    onConnection() {},
  });
  onTestFinished(() => listener.close());
  const dial = async (): Promise<Socket> => {
    const socket = connect(Number(new URL(listener.url).port), "127.0.0.1");
    onTestFinished(() => void socket.destroy());
    await once(socket, "connect");
    return socket;
  };
  const handshake = (socket: Socket): Promise<unknown> =>
    once(
      connectTls({ socket, rejectUnauthorized: false }).on("error", () => {}),
      "secureConnect",
    );
  const sockets = await Promise.all(Array.from({ length: 9 }, dial));
  // The listener accepts sockets in order. So after this handshake, it has accepted all of them.
  await handshake(await dial());

  // Each handshake begins with a look at the certificates.
  const opened = vi.spyOn(CertificateFiles.prototype, "current", "get");
  onTestFinished(() => opened.mockRestore());
  const perIteration: number[] = [];
  let turn = setImmediate(function count() {
    perIteration.push(opened.mock.calls.length);
    opened.mockClear();
    turn = setImmediate(count);
  });
  onTestFinished(() => clearImmediate(turn));
  await Promise.all(sockets.map(handshake));
  const begun = [...perIteration, opened.mock.calls.length];
  expect(begun.reduce((sum, count) => sum + count, 0)).toBe(9);
  expect(Math.max(...begun)).toBeLessThanOrEqual(4);
});

/** Sends the requests in one frame, unauthenticated. Returns the codes of their errors. */
async function errorsOfFrame(requests: readonly Request[]): Promise<string[]> {
  const node = await openNode();
  await enableUsers(node.client());
  const connection = await new WebSocketNetwork().dial(node.clientUrl!, { maxFrameBytes: 1 << 20, timeoutMs: 30_000 });
  onTestFinished(() => connection.close("the test is over"));
  const [hello, calls] = [new FrameWriter(64), new FrameWriter(64)];
  hello.plain(FROM_CLIENT.hello, encodeClientHello());
  await new Promise((resolve) => {
    connection.onFrame = resolve;
    connection.send(hello.finish());
  });
  const codes: string[] = [];
  connection.onFrame = (frame) =>
    decodeFrame(frame, (message) => {
      if (message[0] === FROM_SERVER.error) codes.push(decodeError(message, RESPONSE_HEADER).code);
    });
  for (const [i, request] of requests.entries()) calls.call(i, 30_000, 0, undefined, encodeRequest(request));
  connection.send(calls.finish());
  await expect.poll(() => codes.length, { timeout: 30_000 }).toBe(requests.length);
  return codes.sort();
}

const PUT = { kind: "put", key: Uint8Array.of(1), value: new Uint8Array(8_000) } as const;

test("at most 64 KiB of an unauthenticated frame are decoded", async () => {
  expect(await errorsOfFrame(Array(9).fill(PUT))).toEqual(["TOO_MANY_REQUESTS", ...Array(8).fill("UNAUTHENTICATED")]);
});

test.each([1, 9])("an unauthenticated connection may send 8 tokens, with up to %i in a frame", async (perFrame) => {
  const node = await openNode();
  await enableUsers(node.client());
  const resultOf = async (tokens: number): Promise<string> => {
    const limits = { maxFrameBytes: 1 << 20, timeoutMs: 30_000 };
    const connection = await new WebSocketNetwork().dial(node.clientUrl!, limits);
    onTestFinished(() => connection.close("the test is over"));
    const [hello, ping] = [new FrameWriter(64), new FrameWriter(64)];
    const logins = Array.from({ length: Math.ceil(tokens / perFrame) }, () => new FrameWriter(64));
    hello.plain(FROM_CLIENT.hello, encodeClientHello());
    for (let i = 0; i < tokens; i++) logins[Math.floor(i / perFrame)]!.plain(FROM_CLIENT.login, Uint8Array.of(97 + i));
    ping.plain(FROM_CLIENT.ping);
    await new Promise((resolve) => {
      connection.onFrame = resolve;
      connection.send(hello.finish());
    });
    return new Promise((resolve) => {
      connection.onClose = resolve;
      connection.onFrame = (frame) => decodeFrame(frame, ([type]) => type === FROM_SERVER.pong && resolve("pong"));
      for (const frame of logins) connection.send(frame.finish());
      connection.send(ping.finish());
    });
  };
  expect([await resultOf(8), await resultOf(9)]).toEqual(["pong", expect.stringContaining("too many tokens")]);
});

test("an unauthenticated request does not keep its frame in memory", async () => {
  const dispatchSpy = vi.spyOn(Dispatcher.prototype, "dispatch");
  onTestFinished(() => dispatchSpy.mockRestore());
  await errorsOfFrame([PUT, { kind: "authenticate", name: "root", password: "wrong" }]);
  const [, { encoded }] = dispatchSpy.mock.calls.findLast(([{ kind }]) => kind === "authenticate")!;
  expect(encoded!.buffer.byteLength).toBeLessThan(100);
});

/** Connects to a new listener that passes its requests to `onRequest`. */
async function httpSocket(onRequest: (exchange: HttpExchange) => void): Promise<Socket> {
  const listener = await new WebSocketNetwork().listen({
    url: "ws://127.0.0.1:0",
    maxFrameBytes: 100,
    allowedOrigins: [],
    onConnection() {},
    onRequest,
  });
  const socket = connect(Number(new URL(listener.url).port), "127.0.0.1").on("error", () => {});
  onTestFinished(() => {
    socket.destroy();
    return listener.close();
  });
  return socket;
}

const GET = "GET / HTTP/1.1\r\nHost: localhost\r\n";

test.for([
  ["an unknown expectation", `${GET}Expect: other\r\n\r\n`, 417],
  ["no host", "GET / HTTP/1.1\r\n\r\n", 400],
] as const)("a request with %s is rejected, and counts as a pipelined request", async ([, request, status]) => {
  const alone = await httpSocket(() => {});
  alone.write(request);
  expect(String(await once(alone, "data"))).toContain(`HTTP/1.1 ${status} `);
  const pipelined = await httpSocket(() => {});
  pipelined.resume().write(`${GET}\r\n`.repeat(128) + request);
  await expect.poll(() => pipelined.destroyed, { timeout: 5_000 }).toBe(true);
});

test("a connection is not upgraded while it has a request in flight", async () => {
  const socket = await httpSocket(() => {});
  const key = "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";
  socket.resume().write(`${GET}\r\n${GET}Connection: Upgrade\r\nUpgrade: websocket\r\n${key}\r\n`);
  await expect.poll(() => socket.destroyed, { timeout: 5_000 }).toBe(true);
  expect(socket.bytesRead).toBe(0);
});

test("the trailers of a request are dropped while its response waits", async () => {
  const emit = vi.spyOn(IncomingMessage.prototype, "emit");
  onTestFinished(() => emit.mockRestore());
  let hasEnded = false;
  const socket = await httpSocket((exchange) => {
    exchange.onEnd = () => void (hasEnded = true);
  });
  socket.write(`${GET}Transfer-Encoding: chunked\r\n\r\n0\r\nName: value\r\n\r\n`);
  await expect.poll(() => hasEnded, { timeout: 30_000 }).toBe(true);
  expect(emit.mock.contexts.at(-1)).toMatchObject({ rawTrailers: [] });
});

test("the body of a request for a page is dropped while the page is not ready", async () => {
  let hasEnded = false;
  const socket = await httpSocket((exchange) => {
    serveReads(exchange, () => new Promise(() => {}));
    exchange.onEnd = () => void (hasEnded = true);
  });
  // More than the window of an exchange.
  const body = "a".repeat(1_200_000);
  socket.write(`${GET}Content-Length: ${body.length}\r\n\r\n${body}`);
  await expect.poll(() => hasEnded, { timeout: 5_000 }).toBe(true);
});

function http2Session(url: string) {
  const session = connectHttp2(httpUrl(url)).on("error", () => {});
  onTestFinished(() => void session.destroy());
  return session;
}

test("requests whose bodies end together are admitted one by one", async () => {
  // Unauthenticated requests are admitted up to 70 KiB. The three streams take 48 KiB, and their bodies 15 KiB. In flight,
  // each request takes 11 KiB.
  const node = await openNode({ maxClientMemoryBytes: 16 * (94 << 10) });
  await enableUsers(node.client());
  const leader = Promise.withResolvers<void>();
  const reads = vi.spyOn(RaftHost.prototype, "linearizable").mockReturnValue(leader.promise);
  onTestFinished(() => reads.mockRestore());
  const session = http2Session(node.clientUrl!);
  const calls = [0, 1, 2].map(() => session.request({ ":method": "POST", ":path": "/v3/kv/put" }));
  const statuses = calls.map(async (call) => (await once(call, "response"))[0][":status"]);
  const body = JSON.stringify({ key: "YQ==" }).padEnd(5_000);
  await Promise.all(calls.map((call) => new Promise((resolve) => call.write(body, resolve))));
  await new Promise((resolve) => session.ping(resolve));
  for (const call of calls) call.end();
  expect(await Promise.race(statuses)).toBe(429);
  leader.resolve();
  expect((await Promise.all(statuses)).sort()).toEqual([400, 429, 429]);
});

test("the error for an unknown gRPC method quotes 128 characters of the path", async () => {
  const session = http2Session((await openNode()).clientUrl!);
  const call = session.request({
    ":method": "POST",
    ":path": `/${"a".repeat(128)}`,
    "content-type": "application/grpc",
  });
  const [headers] = await once(call.end(), "response");
  expect(headers["grpc-message"]).toBe(`unknown service ${"a".repeat(127)}`);
});

test("a long version of a client does not become a label in /metrics", async () => {
  const url = httpUrl((await openNode()).clientUrl!);
  for (const version of ["3.999", "3.1000"]) {
    const headers = { "grpc-metadata-client-api-version": version };
    await (await fetch(`${url}/v3/auth/status`, { method: "POST", headers })).text();
  }
  const page = await (await fetch(`${url}/metrics`)).text();
  expect([page.includes('version="3.999"'), page.includes('version="3.1000"')]).toEqual([true, false]);
});
