/** The budget for the unread events of all watches, against a complete member on virtual time. */
import { expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { NO_LEASE } from "../../../src/base/ids.ts";
import { op } from "../../../src/client/txn.ts";
import { UnreadEvents } from "../../../src/client/unread-events.ts";
import type { Watch, WatchOptions } from "../../../src/client/watch.ts";
import { processBudgets } from "../../../src/embed/budgets.ts";
import type { WatchReceiver } from "../../../src/protocol/channel.ts";
import type { WireWatchResponse } from "../../../src/protocol/watch.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";
import { budgetedClients, CHANNELS } from "../../support/budgeted-watches.ts";
import { failure } from "../../support/failure.ts";
import { openClient, openNode } from "../../support/node.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";
import { PUT, Script } from "./scripted.ts";

/** With its overhead, one event of this value takes about 11,000 bytes. */
const VALUE = new Uint8Array(10_000);

async function scene(maxBytes: number, channel: (typeof CHANNELS)[number] = "WebSocket", maxRevisionBytes?: number) {
  const story = await new ScriptedCluster(testSeed(), { nodes: 1 }).ready();
  const { unreadEvents, clients } = await budgetedClients(story, maxBytes, undefined, maxRevisionBytes);
  const writer = clients["in process"];
  const server = story.cluster.server("n1")!;
  /** Waits until the events of the write have arrived. */
  const written = async (write: Promise<{ readonly header: { readonly revision: number } }>): Promise<number> => {
    const { header } = await story.settle(write);
    await story.world.runFor(50);
    return header.revision;
  };
  return {
    story,
    unreadEvents,
    writer,
    written,
    watchers: () => server.metricSources().watches.watchers,
    put: (key: string) => written(writer.put(key, VALUE)),
    async open(key: string, options?: WatchOptions): Promise<Watch> {
      const watch = clients[channel].watch(key, options);
      await story.settle(watch.opened());
      return watch;
    },
    /** The revisions of the next `count` events. */
    async read(watch: Watch, count: number): Promise<number[]> {
      const revisions: number[] = [];
      while (revisions.length < count) {
        const { value } = await story.settle(watch.next());
        revisions.push(...value!.events.map(({ kv }) => kv.modRevision));
      }
      return revisions;
    },
  };
}

test.each(CHANNELS)("a stalled watch drops its events, and later gets each once: %s", async (channel) => {
  const at = await scene(50_000, channel);
  const [stalled, reading] = [await at.open("a"), await at.open("a")];
  const revisions: number[] = [];
  for (let i = 0; i < 12; i++) {
    revisions.push(await at.put("a"));
    expect(at.unreadEvents.bytes).toBeLessThanOrEqual(50_000);
    expect(await at.read(reading, 1)).toEqual(revisions.slice(-1));
  }
  expect({ watchers: at.watchers(), bytes: at.unreadEvents.bytes }).toEqual({ watchers: 1, bytes: 0 });
  expect(await at.read(stalled, 12)).toEqual(revisions);
  const live = await at.put("a");
  expect(await at.read(stalled, 1)).toEqual([live]);
});

test("a watch that fails at too large a revision keeps the earlier ones, even above the budget", async () => {
  const at = await scene(5_000, "WebSocket", 30_000);
  const small = await at.put("a/small");
  await at.written(at.writer.put("a/large", new Uint8Array(30_000)));
  const watch = await at.open("a/", { prefix: true, startRevision: small });
  await at.story.world.runFor(50);
  await expect(at.story.settle(watch.next())).resolves.toMatchObject({ value: { revision: small } });
  await expect(at.story.settle(watch.next())).rejects.toMatchObject({ code: "COMPACTED" });
  expect(at.unreadEvents.bytes).toBe(0);
});

test("the watch that is unread for longest drops its events, although another has more", async () => {
  const at = await scene(50_000);
  const [slow, stalled] = [await at.open("slow"), await at.open("stalled")];
  for (const key of ["slow", "slow", "stalled", "slow"]) await at.put(key);
  await at.read(slow, 1);
  for (const key of ["slow", "slow"]) await at.put(key);
  expect(at.watchers()).toBe(1);
  await stalled.close();
  await at.story.world.runFor(50);
  expect(at.watchers()).toBe(1);
  await slow.close();
  expect(at.unreadEvents.bytes).toBe(0);
});

test.each(CHANNELS)("a watch whose dropped events are compacted fails with COMPACTED: %s", async (channel) => {
  const at = await scene(1, channel);
  const watch = await at.open("a");
  await at.put("other");
  await at.put("a");
  await at.put("a");
  const compactRevision = await at.put("other");
  await at.written(at.writer.compact(compactRevision));
  const error = await at.story.settle(failure(watch.next()));
  expect(error).toMatchObject({ code: "COMPACTED", details: { compactRevision } });
});

test("a requested progress notification that was dropped is requested again", async () => {
  const at = await scene(1);
  const watch = await at.open("a");
  const revision = await at.put("other");
  watch.requestProgress();
  await at.story.world.runFor(50);
  expect(at.watchers()).toBe(0);
  const next = watch.next();
  await at.story.world.runFor(1_000);
  await watch.close();
  expect(await next).toMatchObject({ value: { revision, events: [] } });
});

test("a watch that is dropped while it waits to reconnect opens only one stream", async () => {
  const unreadEvents = new UnreadEvents(new SimulatedWorld({ seed: 1 }).clock, 15_000, Infinity);
  const script = await Script.open(1, { unreadEvents });
  const receivers: WatchReceiver[] = [];
  script.member(1).watching = (receiver) => {
    receivers.push(receiver);
    return { request() {}, consumed() {}, close() {} };
  };
  const watch = script.client.watch("a");
  script.client.watch("b");
  await script.world.runFor(10);
  const { header } = PUT;
  const { revision } = header;
  const kv = { key: VALUE.slice(0, 1), value: VALUE, createRevision: revision, modRevision: revision, version: 1 };
  const flags = { created: false, canceled: false, fragment: false, compactRevision: 0, cancelReason: "" };
  const response: WireWatchResponse = {
    ...flags,
    header,
    watchId: 0,
    events: [{ type: "put", kv: { ...kv, lease: NO_LEASE } }],
  };
  receivers[0]!.receive(response, 1);
  receivers[0]!.ended(new StoreError("NO_LEADER"));
  receivers[1]!.receive(response, 1);
  const next = watch.next();
  await script.world.runFor(10_000);
  expect(receivers).toHaveLength(3);
  await watch.close();
  await next;
});

test("the fragments of a revision count, and one that exceeds the whole budget reaches each waiting reader", async () => {
  const at = await scene(100_000, "port");
  const watches: Watch[] = [];
  for (let i = 0; i < 8; i++) watches.push(await at.open("a/", { prefix: true }));
  const sizes: number[] = [];
  for (const watch of watches.slice(1)) void watch.next().then(({ value }) => sizes.push(value!.events.length));
  let peak = 0;
  // Each event is a fragment.
  const puts = ["a/1", "a/2", "a/3"].map((key) => op.put(key, new Uint8Array(300_000)));
  const put = at.writer
    .txn()
    .then(...puts)
    .commit();
  await at.story.world.until(() => {
    peak = Math.max(peak, at.unreadEvents.bytes);
    return sizes.length === 7;
  }, 10_000);
  expect(sizes).toEqual(Array(7).fill(3));
  // Only one watch at a time holds the first two fragments.
  expect(peak).toBeGreaterThan(600_000);
  expect(peak).toBeLessThan(700_000);
  const { header } = await put;
  expect(await at.read(watches[0]!, 3)).toEqual(Array(3).fill(header.revision));
});

test.each(CHANNELS)(
  "a revision that is too large for the process fails its watch with COMPACTED: %s",
  async (channel) => {
    const at = await scene(100_000, channel, 1_000_000);
    const { id: lease } = await at.story.settle(at.writer.lease.grant(600));
    // Each event with such a previous value is a fragment. Three of them fit.
    const fill = async (prefix: string, count: number, options = {}): Promise<void> => {
      for (let i = 0; i < count; i++) await at.written(at.writer.put(prefix + i, new Uint8Array(300_000), options));
    };
    await fill("a/fits/", 3);
    await fill("a/deleted/", 4);
    await fill("a/leased/", 8, { lease });
    const options = { prefix: true, prevKv: true };
    let watch = await at.open("a/", options);
    const fits = await at.written(at.writer.delete("a/fits/", { prefix: true }));
    expect(await at.read(watch, 3)).toEqual([fits, fits, fits]);
    for (const remove of [
      () => at.writer.delete("a/deleted/", { prefix: true }),
      () => at.writer.lease.revoke(lease),
    ]) {
      const revision = await at.written(remove());
      const outcome = await at.story.settle(watch.next().catch((error: unknown) => error));
      expect(outcome).toMatchObject({
        code: "COMPACTED",
        message: expect.stringContaining(`the response with revision ${revision} needs more than`),
        details: { compactRevision: revision + 1 },
      });
      await at.story.world.runFor(50);
      expect({ watchers: at.watchers(), bytes: at.unreadEvents.bytes }).toEqual({ watchers: 0, bytes: 0 });
      watch = await at.open("a/", { ...options, startRevision: revision + 1 });
    }
    const later = await at.put("a/later");
    expect(await at.read(watch, 1)).toEqual([later]);

    // A watch that catches up gets a small revision in one response with the start of the large one.
    await watch.return?.();
    for (let i = 0; i < 8; i++) await at.written(at.writer.put(`a/old/${i}`, new Uint8Array(150_000)));
    const small = await at.put("a/small");
    await at.written(at.writer.delete("a/old/", { prefix: true }));
    watch = await at.open("a/", { ...options, startRevision: small });
    await expect(at.story.settle(watch.next())).resolves.toMatchObject({ value: { revision: small } });
    await expect(at.story.settle(watch.next())).rejects.toMatchObject({ code: "COMPACTED" });
  },
);

test("a watch that has failed keeps its events outside the budget, which must not keep it alive", async () => {
  const at = await scene(50_000, "in process");
  const watch = await at.open("a");
  const revision = await at.put("a");
  await at.story.settle(at.story.cluster.server("n1")!.close({ transferLeadership: false }));
  await at.story.world.runFor(50);
  expect(at.unreadEvents.bytes).toBe(0);
  expect(await at.read(watch, 1)).toEqual([revision]);
  expect(await failure(watch.next())).toMatchObject({ code: "STOPPED" });
  expect(at.unreadEvents.bytes).toBe(0);
});

test("a slow reader with a backlog stops dropping, because its window shrinks", async () => {
  const at = await scene(700_000, "in process");
  const watch = await at.open("a");
  for (let i = 0; i < 12; i++) await at.written(at.writer.put("a", new Uint8Array(600_000)));
  const closedAfter: boolean[] = [];
  for (let i = 0; i < 10; i++) {
    await at.read(watch, 1);
    await at.story.world.runFor(50);
    closedAfter.push(at.watchers() === 0);
  }
  expect(closedAfter).not.toContain(true);
});

test("the clients of a node, and those of connect, share the budget of their process", async () => {
  const node = await openNode();
  const budget = processBudgets().unreadEvents;
  for (const client of [node.client(), await openClient({ endpoints: [node.clientUrl!] })]) {
    const before = budget.bytes;
    const [stalled, reading] = [client.watch("a"), client.watch("a")];
    await Promise.all([stalled.opened(), reading.opened()]);
    await client.put("a", VALUE);
    await reading.next();
    await expect.poll(() => budget.bytes - before, { timeout: 20_000 }).toBeGreaterThan(VALUE.length);
    await client.close();
    expect(budget.bytes).toBe(before);
  }
});
