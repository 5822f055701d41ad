/** The capacity that is reserved for the addresses of members, and of clients that have authenticated before. */
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { Duplex } from "node:stream";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { WebSocket } from "ws";
import { deferred } from "../../../src/base/deferred.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { AddressQueue } from "../../../src/transport/address-queue.ts";
import { KnownAddresses } from "../../../src/transport/known-addresses.ts";
import { MemoryBudget } from "../../../src/transport/memory-budget.ts";
import type { Connection, ListenOptions } from "../../../src/transport/network.ts";
import { ReadThrottle } from "../../../src/transport/node/read-throttle.ts";
import { WebSocketNetwork } from "../../../src/transport/node/websocket.ts";
import { HAS_LOOPBACK_RANGE } from "../../support/loopback.ts";

test("the 4,096 addresses with the newest proofs are known", () => {
  const known = new KnownAddresses();
  for (let i = 0; i < 4_096; i++) known.add(`${i}`);
  known.add("0");
  known.add("new");
  expect(["0", "1", "2", "new"].map((address) => known.has(address))).toEqual([true, false, true, true]);
});

test("up to 8 connections of a known address are closed last", () => {
  const known = new KnownAddresses();
  known.add("known");
  const queue = new AddressQueue<number>(known);
  for (let i = 0; i < 8; i++) queue.add(i, `known:${i}`);
  expect(queue.victim).toBe(0);
  queue.add(8, "other:1");
  expect(queue.victim).toBe(8);
  queue.add(9, "known:9");
  expect(queue.victim).toBe(0);
});

test("a known address may send a few requests while others have exhausted the unauthenticated share", () => {
  const share = 4_096_000;
  const budget = new MemoryBudget(16 * share, () => true);
  const open = (address: string) => budget.open(() => {}, address);
  open("known").authenticate();
  for (let i = 0; i < 8; i++) {
    const account = open(`flood ${i}`);
    account.hold(share / 8);
    account.close();
  }
  const account = open("known");
  expect([open("other").hasCapacity(1), account.hasCapacity(1_000)]).toEqual([false, true]);
  account.hold(1_000);
  expect(open("known").hasCapacity(1)).toBe(false);
});

test("a known address that holds up to 1/64 of the unauthenticated share loses a connection last", () => {
  const budget = new MemoryBudget(16 * 6_400, () => true);
  const evicted: string[] = [];
  const open = (address: string) => budget.open(() => evicted.push(address), address);
  open("known").authenticate();
  for (let i = 0; i < 128; i++) open(`flood ${i}`).buffer(50);
  const account = open("known");
  account.buffer(100);
  expect(evicted).toEqual(["flood 0", "flood 1"]);
  account.buffer(1);
  expect(evicted.at(-1)).toBe("known");
});

test.each([
  [{ k: 1, o: 3 }, "kokkkokkkokooooo"],
  [{ k: 3, o: 1 }, "koookoookookkkkk"],
])("known addresses get half of the throttle's time, and no more: pieces of %o ms", async (costMs, expected) => {
  const clock = new NodeClock();
  let now = 0;
  vi.spyOn(clock, "now").mockImplementation(() => now);
  const isKnown = (address: string): boolean => address.startsWith("k");
  // With all of the time, the throttle never rests.
  const throttle = new ReadThrottle(clock, () => false, isKnown, 1);
  onTestFinished(() => throttle.close());
  const done = deferred<void>();
  let order = "";
  for (const kind of ["o", "k"] as const) {
    for (let i = 0; i < 8; i++) {
      const socket = new Duplex({ read() {} });
      throttle.add(socket, `${kind}${i}`);
      socket.on("data", () => {
        now += costMs[kind];
        order += kind;
        if (order.length === expected.length) done.resolve();
      });
      socket.push("x");
    }
  }
  await done.promise;
  expect(order).toBe(expected);
});

describe.runIf(HAS_LOOPBACK_RANGE)("connections from many addresses", () => {
  const DIAL = { maxFrameBytes: 100, timeoutMs: 30_000 };
  const PEER_PORT = { isForPeers: true, maxUntrusted: 2 };

  async function listen(network: WebSocketNetwork, options: Partial<ListenOptions>): Promise<string> {
    const listener = await network.listen({
      ...{ url: "ws://127.0.0.1:0", maxFrameBytes: 100, allowedOrigins: [], onConnection() {} },
      ...options,
    });
    onTestFinished(() => listener.close());
    return listener.url;
  }

  /** Connects from 127.0.0.1, and then from two other addresses. Returns the address that loses its connection. */
  async function evicted(url: string): Promise<string> {
    const rejections: Promise<string>[] = [];
    for (const localAddress of ["127.0.0.1", "127.0.0.2", "127.0.0.3"]) {
      const socket: Socket = connect({ host: "127.0.0.1", port: Number(new URL(url).port), localAddress });
      onTestFinished(() => void socket.destroy());
      rejections.push(once(socket, "data").then(() => localAddress));
      await once(socket, "connect");
    }
    return Promise.race(rejections);
  }

  test("evict the oldest connection if no address is known", async () => {
    expect(await evicted(await listen(new WebSocketNetwork(), PEER_PORT))).toBe("127.0.0.1");
  });

  test("do not evict a member that this member has dialled, even without success", async () => {
    const network = new WebSocketNetwork();
    const full = await listen(new WebSocketNetwork(), { maxUntrusted: 0 });
    await expect(network.dial(full, DIAL)).rejects.toThrow();
    expect(await evicted(await listen(network, PEER_PORT))).toBe("127.0.0.2");
  });

  test.each<[string, Partial<ListenOptions>]>([
    ["a member that has passed the handshake before", PEER_PORT],
    [
      "a client that has authenticated before",
      { budget: new MemoryBudget(1 << 20, () => true), maxUnauthenticated: 2 },
    ],
  ])("do not evict %s", async (_, options) => {
    const onConnection = (connection: Connection): void => {
      if (options.isForPeers === true) connection.trust?.();
      else connection.account?.authenticate();
    };
    const url = await listen(new WebSocketNetwork(), { ...options, onConnection });
    await new WebSocketNetwork().dial(url, DIAL);
    expect(await evicted(url)).toBe("127.0.0.2");
  });

  test.each<[string, Partial<ListenOptions>]>([
    ["a member", { isForPeers: true }],
    ["a client", { budget: new MemoryBudget(1 << 30, () => true) }],
  ])("are not read before %s at a known address", async (_, options) => {
    const first = deferred<string>();
    const connections: Connection[] = [];
    const onConnection = (connection: Connection): void => {
      connections.push(connection);
      connection.onFrame = () => first.resolve(connection.remote);
    };
    const url = await listen(new WebSocketNetwork(), { ...options, onConnection });
    await new WebSocketNetwork().dial(url, DIAL);
    if (options.isForPeers === true) connections[0]!.trust?.();
    else connections[0]!.account?.authenticate();
    const sockets: WebSocket[] = [];
    for (let i = 1; i <= 4; i++) {
      const socket = new WebSocket(url, { localAddress: `127.0.0.${i}` });
      onTestFinished(() => socket.terminate());
      await once(socket, "open");
      sockets.unshift(socket);
    }
    for (const socket of sockets) socket.send(Uint8Array.of(1));
    expect(await first.promise).toMatch(/^127\.0\.0\.1:/);
  });
});
