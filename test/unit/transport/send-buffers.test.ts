/** What a caller does not read stays in the operating system until the connection is reset (docs/reference/limits.md). */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { buffer } from "node:stream/consumers";
import { setImmediate } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { deferred } from "../../../src/base/deferred.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import type { HttpExchange } from "../../../src/transport/http-exchange.ts";
import { MemoryBudget } from "../../../src/transport/memory-budget.ts";
import { SendBuffers } from "../../../src/transport/node/send-buffers.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";

const LARGE = (16 << 10) + 1;

/** A client that does not read, so it notices nothing until it writes. */
async function silentClient(port: number): Promise<Socket> {
  const client = connect(port, "127.0.0.1").pause();
  onTestFinished(() => void client.destroy());
  await once(client, "connect");
  return client.on("error", () => {});
}

/** The first write after a graceful close succeeds. */
const isReset = (client: Socket): Promise<boolean> =>
  new Promise((resolve) => client.write("x", (error) => resolve(error instanceof Error)));

async function setUp(limitBytes?: number, mayLinger = true) {
  const clock = new VirtualClock();
  const buffers = new SendBuffers(clock, () => mayLinger, limitBytes);
  const server = createServer().listen(0, "127.0.0.1");
  onTestFinished(() => {
    buffers.close();
    server.close();
  });
  await once(server, "listening");
  const send = async (bytes: number, address = "10.0.0.1", isExempt = () => false) => {
    const accepted = once(server, "connection");
    const client = await silentClient((server.address() as AddressInfo).port);
    const [socket] = (await accepted) as [Socket];
    onTestFinished(() => void socket.destroy());
    buffers.add(socket, `${address}:1`, isExempt);
    await new Promise((resolve) => socket.write(Buffer.alloc(bytes), resolve));
    const close = async (isGraceful: boolean): Promise<void> => {
      // Without waiting for "finish", so the shutdown is still pending.
      if (isGraceful) socket.end();
      await once(socket.destroy(), "close");
    };
    return { client, socket, close };
  };
  const pass = async (ms: number): Promise<void> => {
    const end = clock.now() + ms;
    while ((clock.nextTime() ?? Infinity) <= end) clock.runNext();
    clock.advanceTo(end);
    // A reset follows two iterations of the event loop later.
    for (let i = 0; i < 2; i++) await setImmediate();
  };
  return { buffers, send, pass };
}

test.for([
  { bytes: LARGE, hasAuthenticated: false, resets: true },
  { bytes: LARGE - 1, hasAuthenticated: false, resets: false },
  { bytes: LARGE, hasAuthenticated: true, resets: false },
])("only an unauthenticated connection that has sent more than 16 KiB is reset: %j", async (each) => {
  const { send } = await setUp();
  let isExempt = false;
  const { client, close } = await send(each.bytes, undefined, () => isExempt);
  isExempt = each.hasAuthenticated;
  await close(false);
  expect(await isReset(client)).toBe(each.resets);
});

test("after a graceful close, the caller has 30 s to read", async () => {
  const { send, pass } = await setUp();
  const [quick, slow] = [await send(LARGE), await send(LARGE)];
  for (const { close } of [quick, slow]) await close(true);
  await pass(29_999);
  expect(await isReset(quick.client)).toBe(false);
  expect(await buffer(quick.client)).toHaveLength(LARGE);
  await pass(1);
  expect(await isReset(slow.client)).toBe(true);
});

test.for([true, false])("a socket with a reserved descriptor does not linger (finished: %s)", async (hasFinished) => {
  const { send, pass } = await setUp(undefined, false);
  const { client, socket, close } = await send(LARGE);
  if (hasFinished) await once(socket.end(), "finish");
  await close(true);
  await pass(0);
  expect(await isReset(client)).toBe(true);
});

test("a socket that has received more than 32 KiB does not linger, because its receive buffer may be large", async () => {
  const { send, pass } = await setUp();
  const all = [await send(LARGE), await send(LARGE)];
  for (const [i, { client, socket, close }] of all.entries()) {
    const bytes = (32 << 10) + i;
    client.write(Buffer.alloc(bytes));
    while (socket.bytesRead < bytes) await once(socket, "data");
    await close(true);
  }
  await pass(0);
  expect(await Promise.all(all.map(({ client }) => isReset(client)))).toEqual([false, true]);
});

test("at most 32 closed connections wait for their readers, and the address with most loses one", async () => {
  const { send, pass } = await setUp();
  const clients: Socket[] = [];
  for (let i = 0; i < 33; i++) {
    const { client, close } = await send(LARGE, i === 0 ? "10.0.0.2" : "10.0.0.1");
    await close(true);
    clients.push(client);
  }
  await pass(0);
  expect(await Promise.all(clients.map(isReset))).toEqual(clients.map((_, i) => i === 1));
});

test("above the limit, the address that holds most loses its connection that has been idle longest", async () => {
  const { buffers, send, pass } = await setUp(4 * LARGE + 1);
  let hasAuthenticated = false;
  const all = [await send(LARGE, "10.0.0.2"), await send(LARGE, undefined, () => hasAuthenticated)];
  const [active, idle] = [await send(LARGE), await send(LARGE)];
  all.push(active, idle);
  buffers.enforce();
  expect(all.map(({ socket }) => socket.destroyed)).not.toContain(true);
  hasAuthenticated = true;
  active.socket.write(Buffer.alloc(LARGE + 2));
  await pass(20);
  buffers.enforce();
  await pass(0);
  expect(await Promise.all(all.map(({ client }) => isReset(client)))).toEqual([false, false, false, true]);
});

test.for([true, false])("a listener resets a caller only while authentication is enabled: %s", async (isEnabled) => {
  const requests = [deferred<HttpExchange>(), deferred<HttpExchange>()];
  let count = 0;
  const listener = await new WebSocketNetwork().listen({
    ...{ url: "ws://127.0.0.1:0", maxFrameBytes: 100, allowedOrigins: [], onConnection() {} },
    budget: new MemoryBudget(1 << 30, () => isEnabled),
    onRequest: (exchange) => requests[count++]!.resolve(exchange),
  });
  onTestFinished(() => listener.close());
  const client = await silentClient(Number(new URL(listener.url).port));
  client.write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
  const first = await requests[0]!.promise;
  first.respond(200, {});
  first.write(new Uint8Array(LARGE));
  first.end();
  client.write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
  (await requests[1]!.promise).abort();
  expect(await isReset(client)).toBe(isEnabled);
});
