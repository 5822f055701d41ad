/** The window that all watches of an embedded member share, with and without a port between the threads. */
import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { Client, Watch } from "../../../src/index.ts";
import { SHARED_WINDOW_BYTES } from "../../../src/transport/channel/shared-window.ts";
import { inProcessClient } from "../../support/in-process-client.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";
import { SimulatedPort } from "../../support/simulated-port.ts";

async function embedded(windowBytes?: number) {
  const story = await new ScriptedCluster(testSeed(), { nodes: 1 }).ready();
  const server = story.cluster.server("n1")!;
  const port = new SimulatedPort(server, windowBytes);
  const world = { clock: server.clock, random: story.world.host("app").boot().random };
  const direct = inProcessClient({ ...world, channel: server.channel() });
  const threaded = inProcessClient({ ...world, channel: port.channels.open(undefined) });
  const watches = async (client: Client, count: number, key: string): Promise<Watch[]> => {
    const all = Array.from({ length: count }, () => client.watch(key));
    await story.settle(Promise.all(all.map((watch) => watch.opened())));
    return all;
  };
  return { story, server, port, direct, threaded, watches };
}

const nextValue = async (watch: Watch): Promise<Uint8Array> => (await watch.next()).value!.events[0]!.kv.value;

test("a fan-out takes one window at a time on the port, and calls do not wait for it", async () => {
  const { story, port, direct, threaded, watches } = await embedded();
  const value = new Uint8Array(SHARED_WINDOW_BYTES / 10).fill(7);
  const all = await watches(threaded, 50, "document");
  const { id } = await story.settle(threaded.lease.grant(60));
  port.blocked = [];
  await story.settle(direct.put("document", value));
  await story.world.runFor(100);
  const renew = threaded.request({ kind: "leaseKeepAlive", id });
  const calls = Promise.all([threaded.put("other", value), threaded.get("document"), renew]);
  await story.world.runFor(100);
  const kinds = port.blocked.map(([kind]) => kind);
  expect(kinds).toEqual([...Array(10).fill("events"), "part", ...Array(3).fill("response")]);
  const encodings = new Set(port.blocked.slice(0, 10).map((message) => message[4]));
  expect(encodings.size).toBe(1);

  port.unblock();
  await story.settle(calls);
  const values = await story.settle(Promise.all(all.map(nextValue)));
  // The application may modify what it gets.
  expect(new Set(values.map(({ buffer }) => buffer)).size).toBe(50);
  expect(values.filter((each) => Buffer.compare(each, value) === 0)).toHaveLength(50);
});

test("a new watch starts before the calls that follow it, although the window is full", async () => {
  const { story, port, direct, threaded, watches } = await embedded(1_000);
  await watches(threaded, 3, "busy");
  // The first write of a client waits for a response, which the blocked port would hold back.
  await story.settle(threaded.put("other", ""));
  port.blocked = [];
  const { revision } = await story.settle(direct.put("busy", new Uint8Array(1_000)));
  await story.world.runFor(10);
  const watch = threaded.watch("job");
  const put = threaded.put("job", "done");
  await story.world.runFor(100);
  expect(await story.settle(direct.getText("job"))).toBe("done");
  port.unblock();
  await story.settle(put);
  expect(await story.settle(watch.opened())).toMatchObject({ revision });
  expect(await story.settle(nextValue(watch))).toEqual(encodeUtf8("done"));
});

test("a request for progress does not wait for the window", async () => {
  const { story, port, direct, threaded, watches } = await embedded(1_000);
  const [idle] = await watches(threaded, 1, "idle");
  await watches(threaded, 3, "busy");
  port.blocked = [];
  await story.settle(direct.put("busy", new Uint8Array(1_000)));
  await story.world.runFor(10);
  expect(port.blocked).toHaveLength(1);
  idle!.requestProgress();
  await story.world.runFor(10);
  expect(port.blocked).toHaveLength(2);
});

test("a fan-out takes one window at a time without a port, also for several clients", async () => {
  const { story, server, direct } = await embedded();
  const key = Uint8Array.of(1);
  let servedAtOnce = 0;
  let served = 0;
  for (let i = 0; i < 50; i++) {
    const stream = server.channel().watch({
      receive({ events }) {
        if (events.length === 0) return;
        served += 1;
        if (served > 1) return;
        server.clock.defer(() => {
          servedAtOnce = served;
        });
      },
      ended() {},
    });
    stream.request({ kind: "create", key });
  }
  await story.settle(direct.put(key, new Uint8Array(SHARED_WINDOW_BYTES / 10)));
  await story.world.runFor(100);
  expect({ servedAtOnce, served }).toEqual({ servedAtOnce: 10, served: 50 });
});

test("a replay gets its turn while new events keep the window full", async () => {
  const { story, server, port, direct, threaded, watches } = await embedded(1);
  const { revision } = await story.settle(direct.put("old", "value"));
  // So that the history in memory no longer has that revision.
  const { history } = server.raftHost.machine.store;
  while (history.first <= revision) await story.settle(direct.put("filler", new Uint8Array(1 << 20)));
  await watches(threaded, 3, "busy");
  const replay = threaded.watch("old", { startRevision: revision });
  let isServed = false;
  void replay.next().then(() => {
    isServed = true;
  });
  // In each round, the window has room for one message, and each busy watch has a new event.
  for (let round = 0; round < 12; round++) {
    port.unblock();
    port.blocked = [];
    await story.settle(direct.put("busy", "value"));
    await story.world.runFor(10);
  }
  expect(isServed).toBe(true);
});

test("a watch is served after the many that waited before it have closed", async () => {
  const { story, port, direct, threaded, watches } = await embedded(100_000);
  const all = await watches(threaded, 600, "key");
  port.blocked = [];
  await story.settle(direct.put("key", new Uint8Array(100_000)));
  await story.world.runFor(10);
  const last = all.pop()!;
  for (const watch of all) await watch.close();
  await story.world.runFor(10);
  port.unblock();
  const next = last.next();
  await story.world.runFor(100);
  await last.close();
  expect((await next).value?.events.length).toBe(1);
});
