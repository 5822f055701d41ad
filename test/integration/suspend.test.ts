/** The clock of clients, and their locks, on a machine whose clocks jump. */
import { once } from "node:events";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Client } from "../../src/client/client.ts";
import { acquireLock, Session } from "../../src/index.ts";
import { silent } from "../../src/platform/log.ts";
import { ClientClock } from "../../src/platform/node/client-clock.ts";
import { NodeRandom } from "../../src/platform/node/random.ts";
import { connectChannel } from "../../src/transport/channel/client-channel.ts";
import { WebSocketNetwork } from "../../src/transport/node/websocket.ts";
import { openNode } from "../support/node.ts";

const HOUR_MS = 3_600_000;

/** With `elapsed`, the clocks also run. */
function machine(elapsed: () => number = () => 0) {
  const at = { monotonic: 5_000, wall: 1_800_000_000_000, uptime: 90_000 };
  const hooks = { onWall() {}, onUptime() {} };
  const clock = new ClientClock({
    monotonic: () => at.monotonic + elapsed(),
    wall: () => {
      const wall = at.wall + elapsed();
      hooks.onWall();
      return wall;
    },
    uptime: () => {
      hooks.onUptime();
      return at.uptime + elapsed();
    },
  });
  const pause = (ms: number): void => {
    at.wall += ms;
    at.uptime += ms;
    at.monotonic += ms;
  };
  /** To stop and to resume the machine takes a millisecond more. */
  const suspend = (ms: number): void => {
    pause(1);
    at.wall += ms;
    at.uptime += ms;
  };
  return { clock, at, hooks, suspend, pause };
}

describe("ClientClock", () => {
  test("counts each suspend once, also short ones that add up", () => {
    const { clock, suspend, pause } = machine();
    suspend(30_000);
    pause(100);
    expect([clock.now(), clock.now()]).toEqual([35_101, 35_101]);
    for (let i = 0; i < 2; i++) {
      suspend(600);
      clock.now();
    }
    expect(clock.suspendedMs()).toBe(31_200);
  });

  test.each([3_600_000, -3_600_000])("counts no step of the wall clock by %i ms, but a suspend after it", (ms) => {
    const { clock, at, suspend } = machine();
    at.wall += ms;
    expect(clock.now()).toBe(5_000);
    suspend(30_000);
    expect(clock.now()).toBe(35_001);
  });

  test("counts only the smaller of both gaps", () => {
    const { clock, at, suspend } = machine();
    suspend(2_000);
    at.wall += 60_000;
    expect(clock.suspendedMs()).toBe(2_000);
    suspend(2_000);
    at.uptime += 60_000;
    expect(clock.suspendedMs()).toBe(4_000);
  });

  test.each(["onWall", "onUptime"] as const)("takes no pause between two reads for a suspend (%s)", (hook) => {
    const { clock, at, hooks, pause } = machine();
    hooks[hook] = () => pause(30_000);
    for (let i = 0; i < 3; i++) {
      at.wall += 60_000;
      expect(clock.suspendedMs()).toBe(0);
    }
  });

  test("counts nothing if the uptime cannot be read", () => {
    const { clock, hooks, suspend } = machine();
    hooks.onUptime = () => {
      throw new Error("denied");
    };
    suspend(30_000);
    expect(clock.now()).toBe(5_001);
  });

  test("after a suspend, the timers that are due fire in their order, although nobody reads the clock", async () => {
    const { clock, suspend } = machine(() => performance.now());
    const fired: string[] = [];
    clock.after(HOUR_MS, () => fired.push("cancelled")).cancel();
    const timers = [3, 1.5, 1].map((hours) => clock.after(hours * HOUR_MS, () => fired.push(`${hours} h`)));
    onTestFinished(() => {
      for (const timer of timers) timer.cancel();
    });
    suspend(2 * HOUR_MS);
    await expect.poll(() => fired).toEqual(["1 h", "1.5 h"]);
  });

  test("after a suspend, a timer that is due fires before a new one", async () => {
    const { clock, suspend } = machine(() => performance.now());
    const due = vi.fn();
    const timer = clock.after(HOUR_MS, due);
    onTestFinished(() => timer.cancel());
    suspend(2 * HOUR_MS);
    // The callback of a late timer is deferred, so defer this one too.
    await new Promise<void>((resolve) => clock.after(1, () => clock.defer(resolve)));
    expect(due).toHaveBeenCalledOnce();
  });

  test("after a suspend, each timer that is left fires, in whatever order the others were cancelled", async () => {
    const { clock, suspend } = machine(() => performance.now());
    const fired: number[] = [];
    const timers = [0, 1, 2, 3, 4, 5, 6].map((i) => clock.after(HOUR_MS + 1_000 * i, () => fired.push(i)));
    for (const i of [0, 6, 0, 3, 5]) timers[i]!.cancel();
    const lastFired = new Promise<void>((resolve) => clock.after(HOUR_MS + 7_000, resolve));
    suspend(2 * HOUR_MS);
    await lastFired;
    for (const timer of timers) timer.cancel();
    expect(fired).toEqual([1, 2, 4]);
  });
});

describe("a client with that clock", () => {
  async function setUp() {
    const own = machine(() => performance.now());
    own.at.monotonic = 0;
    const { clock } = own;
    const network = new WebSocketNetwork();
    const client = await Client.open({
      clock,
      random: new NodeRandom(),
      endpoints: [(await openNode()).clientUrl!],
      async dial(endpoint, timeoutMs) {
        const connection = await network.dial(endpoint, { maxFrameBytes: 1 << 20, timeoutMs });
        return connectChannel(connection, { clock, log: silent, timeoutMs });
      },
    });
    onTestFinished(() => client.close());
    return { ...own, client };
  }

  test("loses its lock in a suspend, but not through a step of the wall clock", async () => {
    const { client, at, suspend } = await setUp();
    await using lock = await acquireLock(client, "job", { ttl: 600 });
    at.wall += HOUR_MS;
    lock.assertHeld();
    suspend(HOUR_MS);
    expect(lock.assertHeld).toThrow(expect.objectContaining({ code: "SESSION_LOST" }));
  });

  test("aborts the signal of a session after a suspend", async () => {
    const { client, suspend } = await setUp();
    await using session = await Session.open(client, { ttl: 900 });
    const aborted = once(session.signal, "abort");
    suspend(HOUR_MS);
    await aborted;
  });

  test("still gives deadlines by performance.now() after a suspend", async () => {
    const { client, suspend } = await setUp();
    suspend(HOUR_MS);
    const startedAt = performance.now();
    const { id } = await client.lease.grant(600);
    await using session = await Session.open(client, { lease: id });
    const since = { ttl: 600, deadline: (await client.lease.keepAliveOnce(id)).deadline };
    await using keepAlive = client.lease.keepAlive(id, { since });
    const deadlines = [session.deadline, since.deadline, keepAlive.deadline, (await keepAlive.next()).value!.deadline];
    for (const deadline of deadlines) {
      expect(deadline).toBeGreaterThan(startedAt + 599_000);
      expect(deadline).toBeLessThan(performance.now() + 601_000);
    }
    const before = session.deadline;
    suspend(10_000);
    expect(session.deadline).toBeLessThan(before - 9_000);
  });
});
