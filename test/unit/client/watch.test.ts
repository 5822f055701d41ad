/** The real client's watches against complete members, on virtual time. */
import { describe, expect, onTestFinished, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client/client.ts";
import { op } from "../../../src/client/txn.ts";
import type { Watch, WatchOptions, WatchResponse } from "../../../src/client/watch.ts";
import type { WatchReceiver } from "../../../src/protocol/channel.ts";
import type { ServerOptions } from "../../../src/server/options.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { failure } from "../../support/failure.ts";
import { inProcessClient } from "../../support/in-process-client.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";
import { simulatedClient } from "../../support/simulated-client.ts";
import { Script } from "./scripted.ts";

const seed = testSeed();

class Fixture extends ScriptedCluster {
  client!: Client;

  static async open(nodes = 1, server: Partial<ServerOptions> = {}): Promise<Fixture> {
    const setting = await new Fixture(seed, { nodes, server }).ready();
    setting.client = await setting.another("client", setting.cluster.names);
    onTestFinished(() => setting.settle(setting.client.close()));
    return setting;
  }

  another(host: string, members: readonly string[]): Promise<Client> {
    return simulatedClient(
      this.world,
      host,
      members.map((name) => SimulatedCluster.clientUrl(name)),
    );
  }

  put(key: string, value = "v"): Promise<{ revision: number }> {
    return this.settle(this.client.put(key, value, { timeoutMs: 30_000 }));
  }

  async opened(key: string, options: WatchOptions = {}, client: Client = this.client): Promise<Watch> {
    const watch = client.watch(key, options);
    await this.settle(watch.opened());
    return watch;
  }

  async batch(watch: Watch): Promise<WatchResponse> {
    const { value } = await this.settle(watch.next());
    expect(value).toBeDefined();
    return value!;
  }

  /** Reads until `count` events have arrived. */
  async events(watch: Watch, count: number): Promise<string[]> {
    const all: string[] = [];
    while (all.length < count) all.push(...shown(await this.batch(watch)));
    return all;
  }

  failure(watch: Watch): Promise<StoreError> {
    return this.settle(failure(watch.next()));
  }
}

function shown({ events }: WatchResponse): string[] {
  return events.map(({ type, kv, prevKv, expired }) => {
    const what = type === "put" ? `put ${kv.keyText()}=${kv.text()}` : `delete ${kv.keyText()}`;
    const was = prevKv === undefined ? "" : ` was ${prevKv.text()}`;
    return `${kv.modRevision} ${what}${was}${expired === true ? " expired" : ""}`;
  });
}

describe("a watch delivers", () => {
  test("events after it was opened, with the previous key-value", async () => {
    const at = await Fixture.open();
    await at.put("a", "1");
    const watch = await at.opened("a", { prevKv: true });
    await at.put("a", "2");
    await at.put("b", "other");
    await at.settle(at.client.delete("a"));
    expect(await at.events(watch, 2)).toEqual(["3 put a=2 was 1", "5 delete a was 2"]);
  });

  test("a prefix from a past revision, whole revisions at a time", async () => {
    const at = await Fixture.open();
    await at.put("a/1", "x");
    await at.settle(at.client.txn().then(op.put("a/2", "y"), op.delete("a/1"), op.put("b", "z")).commit());
    const watch = at.client.watch("a/", { prefix: true, startRevision: 1 });
    const batch = await at.batch(watch);
    expect(shown(batch)).toEqual(["2 put a/1=x", "3 put a/2=y", "3 delete a/1"]);
    expect(batch.revision).toBe(3);
  });

  test("nothing below a future start revision", async () => {
    const at = await Fixture.open();
    const watch = await at.opened("a", { startRevision: 4 });
    for (const value of ["2", "3", "4", "5"]) await at.put("a", value);
    expect(await at.events(watch, 2)).toEqual(["4 put a=4", "5 put a=5"]);
  });

  test("only the events that pass its filters", async () => {
    const at = await Fixture.open();
    const [deletes, puts] = [await at.opened("a", { noPut: true }), await at.opened("a", { noDelete: true })];
    await at.put("a", "1");
    await at.settle(at.client.delete("a"));
    await at.put("a", "2");
    expect(await at.events(deletes, 1)).toEqual(["3 delete a"]);
    expect(await at.events(puts, 2)).toEqual(["2 put a=1", "4 put a=2"]);
  });

  test("progress on request, once it is synced", async () => {
    const at = await Fixture.open();
    const watch = await at.opened("a");
    await at.put("b", "1");
    watch.requestProgress();
    const batch = await at.batch(watch);
    expect(batch.events).toEqual([]);
    expect(batch.revision).toBe(2);
  });

  test("periodic progress notifications, if requested", async () => {
    const at = await Fixture.open(1, { watchProgressIntervalMs: 1_000 });
    const watch = await at.opened("a", { progressNotify: true });
    await at.put("b", "1");
    expect((await at.batch(watch)).revision).toBe(2);
  });

  test("the cause of a deletion when a lease expires", async () => {
    const at = await Fixture.open();
    const { id } = await at.settle(at.client.lease.grant(2));
    await at.settle(at.client.put("a", "1", { lease: id }));
    const watch = await at.opened("a");
    expect(await at.events(watch, 1)).toEqual(["3 delete a expired"]);
  });

  test("every event after the read of getAndWatch", async () => {
    const at = await Fixture.open();
    await at.put("a/1", "x");
    const { kvs, watch } = await at.settle(at.client.getAndWatch("a/", { prefix: true }));
    expect(kvs.map((kv) => kv.text())).toEqual(["x"]);
    await at.put("a/2", "y");
    expect(await at.events(watch, 1)).toEqual(["3 put a/2=y"]);
  });

  test.each([
    ["key", {}],
    ["prefix", { prefix: true }],
    ["range", { rangeEnd: Buffer.from("a/2") }],
  ])("getAndWatch reads and watches the same %s, whatever happens to the caller's buffers", async (_, options) => {
    const at = await Fixture.open();
    const key = Buffer.from("a/1");
    const both = at.client.getAndWatch(key, options);
    key.write("b/1");
    if ("rangeEnd" in options) options.rangeEnd.write("b/2");
    const { watch } = await at.settle(both);
    await at.put("b/1", "other");
    await at.put("a/1", "x");
    expect(await at.events(watch, 1)).toEqual(["3 put a/1=x"]);
  });

  test("a revision larger than a message whole, reassembled from fragments", async () => {
    const at = await Fixture.open();
    const value = "x".repeat(100_000);
    for (let i = 10; i < 40; i++) await at.put(`a/${i}`, value);
    const watch = await at.opened("a/", { prefix: true, prevKv: true });
    await at.settle(at.client.delete("a/", { prefix: true }));
    const { revision, events } = await at.batch(watch);
    expect(revision).toBe(32);
    expect(events.map(({ kv }) => kv.keyText())).toEqual(Array.from({ length: 30 }, (_, i) => `a/${i + 10}`));
    expect(events.every(({ prevKv }) => prevKv?.text() === value)).toBe(true);
    await at.put("a/50", "after");
    expect(await at.events(watch, 1)).toEqual(["33 put a/50=after"]);
  });

  test("only its own events when many watches share a connection", async () => {
    const at = await Fixture.open();
    const watches = await Promise.all(Array.from({ length: 200 }, (_, i) => at.opened(`k${i}`)));
    for (let i = 0; i < 200; i += 50) await at.put(`k${i}`);
    for (let i = 0; i < 200; i += 50) expect(await at.events(watches[i]!, 1)).toEqual([`${2 + i / 50} put k${i}=v`]);
  });
});

describe("watch termination", () => {
  test("fails with the compact revision if its start revision is compacted", async () => {
    const at = await Fixture.open();
    for (const value of ["1", "2", "3"]) await at.put("a", value);
    await at.settle(at.client.compact(4, { physical: true }));
    const error = await at.failure(at.client.watch("a", { startRevision: 2 }));
    expect(error).toMatchObject({ code: "COMPACTED", details: { compactRevision: 4 } });
    expect(await at.events(at.client.watch("a", { startRevision: 4 }), 1)).toEqual(["4 put a=3"]);
  });

  test("close, leaving the loop and an abort each release it on the server", async () => {
    const at = await Fixture.open();
    const controller = new AbortController();
    const [closed, left, signalled] = [
      await at.opened("a"),
      await at.opened("a"),
      await at.opened("a", { signal: controller.signal }),
    ];
    const server = at.cluster.server(at.cluster.names[0]!)!;
    expect(server.metricSources().watches.watchers).toBe(3);
    await closed.close();
    expect(await closed.next()).toEqual({ done: true, value: undefined });
    await at.put("a");
    const looping = (async () => {
      for await (const batch of left) return batch.revision;
      return 0;
    })();
    expect(await at.settle(looping)).toBe(2);
    const reading = failure(signalled.next().then(() => signalled.next()));
    await at.world.runFor(50);
    controller.abort(new Error("enough"));
    expect(await at.settle(reading)).toMatchObject({ code: "CANCELLED", cause: new Error("enough") });
    await at.world.runFor(50);
    expect(server.metricSources().watches.watchers).toBe(0);
    expect(server.metricSources().watches.streams).toBe(0);
  });

  test("fails when its client closes", async () => {
    const at = await Fixture.open();
    const client = await at.another("second", at.cluster.names);
    const watch = await at.opened("a", {}, client);
    const reading = failure(watch.next());
    await at.settle(client.close());
    expect(await at.settle(reading)).toMatchObject({ code: "CANCELLED", message: "quorate: the client is closed" });
    expect(() => client.watch("a")).toThrow("the client is closed");
  });

  test.each<[string, string, WatchOptions, string]>([
    ["a start below 0", "a", { startRevision: -1 }, "startRevision"],
    ["a start that is no whole number", "a", { startRevision: 1.5 }, "startRevision"],
    ["an empty range", "b", { rangeEnd: "a" }, "watcher range is empty"],
    ["two selections", "a", { prefix: true, rangeEnd: "b" }, "choose one"],
  ])("%s is rejected at once with a specific error", async (_, key, options, text) => {
    const at = await Fixture.open();
    expect(() => at.client.watch(key, options)).toThrow(text);
    expect(at.cluster.server(at.cluster.names[0]!)!.metricSources().watches.watchers).toBe(0);
  });

  test("a second reader is rejected, and the first continues", async () => {
    const at = await Fixture.open();
    const watch = await at.opened("a");
    const first = watch.next();
    expect(await at.settle(failure(watch.next()))).toMatchObject({ code: "INVALID_REQUEST" });
    await at.put("a");
    expect(shown((await at.settle(first)).value!)).toEqual(["2 put a=v"]);
  });
});

describe("a watch resumes", () => {
  /** Writes in each round while `trouble` injects faults. The watch must deliver every revision once, in order. */
  async function through(at: Fixture, watch: Watch, rounds: number, trouble: (round: number) => void): Promise<void> {
    const delivered: number[] = [];
    const reading = (async () => {
      for await (const { events } of watch) {
        delivered.push(...events.map(({ kv }) => kv.modRevision));
        if (events.some(({ kv }) => kv.text() === "last")) return;
      }
    })();
    for (let round = 0; round < rounds; round++) {
      for (let i = 0; i < 5; i++) await at.put("a", `${round}.${i}`);
      trouble(round);
      await at.world.runFor(20);
    }
    const { revision } = await at.put("a", "last");
    await at.settle(reading);
    // A retried put may have been applied twice, so take the count from the store's revision.
    expect(delivered).toEqual(Array.from({ length: revision - 1 }, (_, i) => i + 2));
  }

  test("when members die, one after the other, the leader among them", async () => {
    const at = await Fixture.open(3);
    const watch = await at.opened("a");
    let down: string | undefined;
    await through(at, watch, 6, () => {
      if (down !== undefined) at.cluster.start(down);
      down = at.cluster.leader ?? at.cluster.names[0]!;
      at.cluster.kill(down, "process");
    });
  });

  test("when its only known member dies and restarts", async () => {
    const at = await Fixture.open(3);
    const name = at.cluster.names.find((each) => each !== at.cluster.leader)!;
    const client = await at.another("second", [name]);
    const watch = await at.opened("a", {}, client);
    await through(at, watch, 4, (round) => {
      if (round % 2 === 0) at.cluster.kill(name, "process");
      else at.cluster.start(name);
    });
  });

  test("on another member when its own is partitioned", async () => {
    const at = await Fixture.open(3);
    const { cluster, world } = at;
    const name = cluster.names.find((each) => each !== cluster.leader)!;
    const others = cluster.names.filter((each) => each !== name);
    const client = await at.another("second", [name, ...others]);
    const watch = await at.opened("a", { requireLeader: true }, client);
    const quiet = await at.opened("a", { requireLeader: false }, await at.another("third", [name]));
    for (const other of others) {
      cluster.partition(name, other);
      cluster.partition(other, name);
    }
    const { revision } = await at.settle((await at.another("fourth", others)).put("a", "new", { timeoutMs: 30_000 }));
    let delivered: number | undefined;
    void quiet.next().then(({ value }) => {
      delivered = value?.revision;
    });
    expect(await at.events(watch, 1)).toEqual([`${revision} put a=new`]);
    await world.runFor(5_000);
    expect(delivered).toBeUndefined();
    cluster.heal();
    expect(await world.until(() => delivered === revision, 60_000)).toBe(true);
  });

  test("or fails if the missed revisions are compacted", async () => {
    const at = await Fixture.open(3);
    const name = at.cluster.names.find((each) => each !== at.cluster.leader)!;
    const client = await at.another("second", [name]);
    const watch = await at.opened("a", {}, client);
    at.cluster.kill(name, "process");
    const others = at.cluster.names.filter((each) => each !== name);
    at.client = await at.another("third", others);
    for (const value of ["1", "2", "3"]) await at.put("a", value);
    await at.settle(at.client.compact(4));
    at.cluster.start(name);
    expect(await at.failure(watch)).toMatchObject({ code: "COMPACTED", details: { compactRevision: 4 } });
  });
});

describe("a watch whose next revision was compacted while it was disconnected", () => {
  /** `meanwhile` runs while the watch is disconnected, and is then compacted. */
  async function back(options: WatchOptions, meanwhile: (at: Fixture) => Promise<unknown>) {
    const at = await Fixture.open();
    const { cluster, world } = at;
    const [name] = cluster.names as [string];
    const watch = await at.opened("a", options, await at.another("away", [name]));
    world.network.cut("away", name);
    world.network.cut(name, "away");
    world.network.crash("away");
    await meanwhile(at);
    for (const value of ["1", "2"]) await at.put("other", value);
    const { revision } = await at.settle(at.client.put("other", "3"));
    await at.settle(at.client.compact(revision, { physical: true }));
    world.network.heal("away", name);
    world.network.heal(name, "away");
    return { at, watch, revision };
  }

  test.each<[string, WatchOptions]>([
    ["one key", {}],
    ["a prefix", { prefix: true }],
  ])("fails if %s changed, although no trace of the change remains", async (_name, options) => {
    const { at, watch, revision } = await back(options, async (to) => {
      await to.put("a");
      await to.settle(to.client.delete("a"));
    });
    expect(await at.failure(watch)).toMatchObject({ code: "COMPACTED", details: { compactRevision: revision } });
  });
});

test("a stalled reader buffers at most one window, blocks no other watch, and later gets everything", async () => {
  const at = await Fixture.open();
  const [slow, fast] = [await at.opened("a"), await at.opened("a")];
  const value = "x".repeat(100_000);
  const server = at.cluster.server(at.cluster.names[0]!)!;
  let delivered = 0;
  const reading = (async () => {
    for await (const { events } of fast) {
      delivered += events.length;
      if (delivered === 60) return;
    }
  })();
  for (let i = 0; i < 60; i++) await at.put("a", value);
  await at.settle(reading);
  expect(server.metricSources().watches.slowWatchers).toBe(1);
  const revisions: number[] = [];
  while (revisions.length < 60) revisions.push(...(await at.batch(slow)).events.map(({ kv }) => kv.modRevision));
  expect(revisions).toEqual(Array.from({ length: 60 }, (_, i) => i + 2));
  await at.world.runFor(100);
  expect(server.metricSources().watches.slowWatchers).toBe(0);
});

describe("in process", () => {
  async function within(): Promise<{ at: Fixture; client: Client }> {
    const at = await Fixture.open();
    const channel = at.cluster.server(at.cluster.names[0]!)!.channel();
    const { clock, random } = at.world.host("inside").boot();
    const client = inProcessClient({ clock, random, channel });
    onTestFinished(() => client.close());
    return { at, client };
  }

  test("delivers the same events, and gives each reader its own copy of a value", async () => {
    const { at, client } = await within();
    const [one, other] = [await at.opened("a", {}, client), await at.opened("a", {}, client)];
    await at.put("a", "1");
    const { events } = await at.batch(one);
    events[0]!.kv.value.fill(0);
    expect(await at.events(other, 1)).toEqual(["2 put a=1"]);
    expect(await at.events(client.watch("a", { startRevision: 1 }), 1)).toEqual(["2 put a=1"]);
  });

  test("fails when the member stops", async () => {
    const { at, client } = await within();
    const watch = await at.opened("a", {}, client);
    const reading = failure(watch.next());
    await at.settle(at.cluster.server(at.cluster.names[0]!)!.close({ transferLeadership: false }));
    expect(await at.settle(reading)).toMatchObject({ code: "STOPPED" });
  });

  test("a slow reader also catches up from the history", async () => {
    const { at, client } = await within();
    const watch = await at.opened("a", {}, client);
    const value = "x".repeat(100_000);
    for (let i = 0; i < 40; i++) await at.put("a", value);
    const server = at.cluster.server(at.cluster.names[0]!)!;
    expect(server.metricSources().watches.slowWatchers).toBe(1);
    expect(await at.events(watch, 40)).toHaveLength(40);
  });
});

test("a learner's rejection does not fail a watch whose voter comes back", async () => {
  const script = await Script.open(2);
  const [voter, learner] = [script.member(1), script.member(2)];
  const idle = { request() {}, consumed() {}, close() {} };
  const streams: WatchReceiver[] = [];
  voter.watching = (receiver) => {
    streams.push(receiver);
    return idle;
  };
  let refusals = 0;
  learner.watching = (receiver) => {
    refusals += 1;
    script.world.clock.defer(() => receiver.ended(new StoreError("NOT_SUPPORTED_FOR_LEARNER")));
    return idle;
  };
  const watch = script.client.watch("a");
  await script.world.runFor(10);
  const { dialed } = voter;
  voter.dies();
  streams[0]!.ended(new StoreError("CONNECTION_LOST"));
  await script.world.runFor(2_000);
  expect(refusals).toBeGreaterThan(2);
  voter.dialed = dialed;
  await script.world.runFor(2_000);
  expect(streams).toHaveLength(2);
  await watch.close();
});

describe("with prevKv, from the revision of a compaction", () => {
  async function watchAfter(change: (client: Client) => Promise<{ header: { revision: number } }>) {
    const setting = await Fixture.open();
    const { client } = setting;
    await setting.put("k/old", "ada");
    const { revision } = (await setting.settle(change(client))).header;
    await setting.settle(client.compact(revision));
    await setting.put("k/old", "later");
    const from = (startRevision: number): Watch => client.watch("k/", { prefix: true, prevKv: true, startRevision });
    return { setting, revision, from };
  }

  test.each([
    ["a put", (client: Client) => client.put("k/old", "bob"), "4 put k/old=later was bob"],
    ["a deletion", (client: Client) => client.delete("k/old"), "4 put k/old=later"],
  ])("%s without its previous value fails the watch, which can go on after it", async (_, change, next) => {
    const { setting, revision, from } = await watchAfter(change);
    const error = await setting.failure(from(revision));
    expect(error).toMatchObject({ code: "COMPACTED", details: { compactRevision: revision + 1 } });
    expect(await setting.events(from(revision + 1), 1)).toEqual([next]);
  });

  test("a new key needs no previous value", async () => {
    const { setting, revision, from } = await watchAfter((client) => client.put("k/new", "v"));
    expect(await setting.events(from(revision), 2)).toEqual(["3 put k/new=v", "4 put k/old=later was ada"]);
  });

  test("a key that one transaction creates and deletes needs no previous value", async () => {
    const { setting, revision, from } = await watchAfter((client) =>
      client
        .txn()
        .then(op.put("k/x", "v"), op.delete("k/x", { fromKey: true }))
        .commit(),
    );
    expect((await setting.events(from(revision), 3)).slice(0, 2)).toEqual(["3 put k/x=v", "3 delete k/x"]);
  });
});
