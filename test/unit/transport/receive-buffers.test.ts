/** What a member has not read yet waits in the operating system's receive buffer (docs/reference/limits.md). */
import { once } from "node:events";
import { connect } from "node:net";
import { Duplex } from "node:stream";
import { setImmediate } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { MemoryBudget } from "../../../src/transport/memory-budget.ts";
import { ReadThrottle } from "../../../src/transport/node/read-throttle.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";

const LARGE = (32 << 10) + 1;

function setUp() {
  const exempt = new Set<object>();
  const throttle = new ReadThrottle(new NodeClock(), (socket) => exempt.has(socket));
  onTestFinished(() => throttle.close());
  /** A socket that has received `bytes` while it was throttled, and whose last `unread` bytes stay unread. */
  const add = (bytes: number, unread: number, address = "10.0.0.1") => {
    const socket = Object.assign(new Duplex({ read() {} }), { bytesRead: 1 << 20 });
    throttle.add(socket, address, { isFull: true });
    socket.bytesRead += bytes;
    socket.push(Buffer.alloc(unread));
    return socket;
  };
  return { throttle, exempt, add };
}

const closedOf = (sockets: Duplex[]): number[] => sockets.flatMap(({ destroyed }, i) => (destroyed ? [i] : []));

test("at most 8 sockets may have a backlog after 64 KiB, and the address with most loses its oldest", async () => {
  const { add } = setUp();
  const sockets = Array.from({ length: 8 }, (_, i) => add(2 * LARGE, 1, i === 0 ? "10.0.0.2" : undefined));
  sockets.push(add(2 * LARGE, 2));
  await setImmediate();
  expect(closedOf(sockets)).toEqual([]);
  sockets.push(add(2 * LARGE, 1));
  await setImmediate();
  expect(closedOf(sockets)).toEqual([1]);
});

test.for([
  { bytes: LARGE, unread: LARGE, closed: [0] },
  { bytes: LARGE - 1, unread: LARGE - 1, closed: [] },
  { bytes: 100 * LARGE, unread: 0, closed: [] },
])("a backlog also counts a second after 32 KiB have arrived: %j", async ({ bytes, unread, closed }) => {
  const { throttle, add } = setUp();
  const sockets = Array.from({ length: 9 }, () => add(bytes, unread));
  await setImmediate();
  throttle.tick();
  expect(closedOf(sockets)).toEqual([]);
  throttle.tick();
  expect(closedOf(sockets)).toEqual(closed);
});

test("a socket no longer counts once it has authenticated, been read, or closed", async () => {
  const { exempt, add } = setUp();
  const sockets = Array.from({ length: 8 }, () => add(2 * LARGE, 1));
  await setImmediate();
  exempt.add(sockets[0]!);
  sockets[1]!.read();
  sockets[7]!.destroy();
  for (let i = 0; i < 3; i++) sockets.push(add(2 * LARGE, 1));
  await setImmediate();
  expect(closedOf(sockets)).toEqual([7]);
});

test("a socket that buffers more than 1 MiB is closed", async () => {
  const { add } = setUp();
  const sockets = [add(0, 1 << 20), add(0, (1 << 20) + 1)];
  await setImmediate();
  expect(closedOf(sockets)).toEqual([1]);
});

/** Responds to each HTTP request once it has read the body. Returns the port. */
async function listening({ isForPeers = false, isAuthEnabled = true } = {}): Promise<number> {
  const listener = await new WebSocketNetwork().listen({
    ...{ url: "ws://127.0.0.1:0", maxFrameBytes: 100, allowedOrigins: [], onConnection() {} },
    isForPeers,
    budget: new MemoryBudget(1 << 30, () => isAuthEnabled),
    onRequest(exchange) {
      exchange.onData = ({ length }) => exchange.consumed(length);
      exchange.onEnd = () => {
        exchange.respond(200, {});
        exchange.end();
      };
    },
  });
  onTestFinished(() => listener.close());
  return Number(new URL(listener.url).port);
}

test.for([
  { kind: "client", isAuthEnabled: true, isLimited: true },
  { kind: "client", isAuthEnabled: false, isLimited: false },
  { kind: "peer", isAuthEnabled: false, isLimited: true },
])("a listener limits the backlogs of unauthenticated callers: %j", async ({ kind, isAuthEnabled, isLimited }) => {
  const port = await listening({ isForPeers: kind === "peer", isAuthEnabled });
  const clients = Array.from({ length: 12 }, () => connect(port, "127.0.0.1"));
  onTestFinished(() => clients.forEach((client) => void client.destroy()));
  await Promise.all(clients.map((client) => once(client, "connect")));
  const request = `POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${8 * LARGE}\r\n\r\n${"x".repeat(8 * LARGE)}`;
  const results = clients.map(
    (client) =>
      new Promise<boolean>((resolve) => {
        client.on("error", () => {}).write(request);
        client.on("data", () => resolve(true)).on("close", () => resolve(false));
      }),
  );
  const served = (await Promise.all(results)).filter(Boolean).length;
  expect(served).toBeGreaterThanOrEqual(8);
  expect(served < clients.length).toBe(isLimited);
});

test("a connection keeps its backpressure after an upgrade was declined", async () => {
  const client = connect(await listening(), "127.0.0.1").on("error", () => {});
  onTestFinished(() => void client.destroy());
  client.write("GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n");
  await once(client, "data");
  // The connection stays open. After this many bytes, the member would close it with a reset, which may drop responses.
  client.write(`POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2000\r\n\r\n${"x".repeat(2_000)}`.repeat(800));
  let text = "";
  const responses = (): number => text.split(" 200 OK").length - 1;
  await new Promise<void>((resolve) => {
    client.on("close", () => resolve());
    client.on("data", (bytes) => {
      text += bytes;
      if (responses() === 800) resolve();
    });
  });
  expect(responses()).toBe(800);
});
