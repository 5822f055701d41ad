/**
 * etcd's clients resume a watch after the last revision that they have received. Automatic compaction must not pass
 * that revision while the watch is open, or the watch would end as compacted at the next reconnection. While they keep
 * up, they also get each revision in a response of its own.
 */

import { describe, expect, onTestFinished, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { clusterId, memberId, NO_LEASE, revision, term } from "../../../src/base/ids.ts";
import { WATCH } from "../../../src/protocol/etcd/messages.ts";
import { Header } from "../../../src/protocol/key-value.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { WireEvent, WireWatchResponse } from "../../../src/protocol/watch.ts";
import type { ServerOptions } from "../../../src/server/options.ts";
import { EtcdWatch } from "../../support/etcd-watch.ts";
import { GrpcClient, type Json } from "../../support/grpc-client.ts";
import { openNode } from "../../support/node.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

class Cluster extends ScriptedCluster {
  static open(nodes: number, server: Partial<ServerOptions> = {}): Promise<Cluster> {
    return new Cluster(51, { nodes, server }).ready();
  }

  /** Returns the revision after the request. */
  async send(request: Request): Promise<number> {
    const leader = this.cluster.server(this.cluster.leader!)!;
    const { header } = await this.settle(leader.handle(request, { timeoutMs: 5_000 }));
    await this.world.runFor(10);
    return header.revision;
  }

  put(key: string): Promise<number> {
    return this.send({ kind: "put", key: encodeUtf8(key), value: encodeUtf8("v") });
  }

  /** Writes a key that nobody watches, once a second. */
  async writeFor(seconds: number, afterEach: () => Promise<void> | void = () => {}): Promise<void> {
    for (let i = 0; i < seconds; i++) {
      await this.put("other");
      await this.world.runFor(1_000);
      await afterEach();
    }
  }

  async isCompacted(revision: number): Promise<boolean> {
    const read = this.send({ kind: "range", key: encodeUtf8("other"), revision });
    return read.then(
      () => false,
      (error) => error.code === "COMPACTED" || Promise.reject(error),
    );
  }
}

const PERIODIC = { autoCompactionRetention: "12s" } as const;
const BY_REVISION = {
  autoCompactionMode: "revision",
  autoCompactionRetention: 12,
  autoCompactionIntervalMs: 1_000,
} as const;

const putAll = (keys: readonly string[], bytes = 1): Request => ({
  kind: "txn",
  compare: [],
  success: keys.map((key) => ({ kind: "put", key: encodeUtf8(key), value: new Uint8Array(bytes) })),
  failure: [],
});
const shapeOf = ({ header, fragment, events }: WireWatchResponse) => ({
  header: header.revision,
  fragment,
  events: events.map(({ kv }) => kv.modRevision),
});

describe("a watch of an etcd client that keeps up gets each revision by itself", () => {
  test("if several are applied together, and each header has the revision to resume after", async () => {
    const cluster = await Cluster.open(1);
    const name = cluster.cluster.leader!;
    const watches = [await new EtcdWatch(cluster).connect(name), await new EtcdWatch(cluster).connect(name)];
    const writes = [["services/a"], ["services/b", "services/c"], ["other"], ["services/a"]];
    const leader = cluster.cluster.server(name)!;
    await cluster.settle(Promise.all(writes.map((keys) => leader.handle(putAll(keys), { timeoutMs: 5_000 }))));
    await cluster.world.runFor(10);
    for (const { received } of watches) {
      expect(received.map(shapeOf)).toEqual([
        { header: 2, fragment: false, events: [2] },
        { header: 3, fragment: false, events: [3, 3] },
        { header: 5, fragment: false, events: [5] },
      ]);
    }
  });

  test.each([
    ["within the next revision", ["services/b", "services/c"], 300_000, [false, true, false]],
    ["before the first event of the next revision", ["other", "services/b"], 450_000, [false, false]],
  ])("if it accepts fragments, and a batch is full %s", async (_, keys, bytes, fragments) => {
    const cluster = await Cluster.open(1);
    const watch = await new EtcdWatch(cluster, { fragment: true }).connect(cluster.cluster.leader!);
    const leader = cluster.cluster.server(cluster.cluster.leader!)!;
    const writes = [putAll(["services/a"], 100_000), putAll(keys, bytes)];
    await cluster.settle(Promise.all(writes.map((write) => leader.handle(write, { timeoutMs: 5_000 }))));
    await cluster.world.runFor(10);
    expect(watch.received.map(shapeOf)).toEqual(
      fragments.map((fragment, i) => ({ header: i === 0 ? 2 : 3, fragment, events: [i === 0 ? 2 : 3] })),
    );
  });
});

describe("a watch of an etcd client that catches up", () => {
  test("gets batches, and each header has the revision to resume after", async () => {
    const cluster = await Cluster.open(1);
    const name = cluster.cluster.leader!;
    const slow = await new EtcdWatch(cluster).connect(name);
    slow.isReading = false;
    for (const key of ["services/a", "services/b", "other"]) await cluster.put(key);
    slow.resumeReading();
    const replaying = await new EtcdWatch(cluster, { startRevision: 1 }).connect(name);
    for (const { received } of [slow, replaying]) {
      expect(received.map(shapeOf)).toEqual([{ header: 3, fragment: false, events: [2, 3] }]);
    }
  });

  test("gets no fragment if a batch is full before the first event of the next revision", async () => {
    const cluster = await Cluster.open(1);
    await cluster.send(putAll(["services/a"], 100_000));
    await cluster.send(putAll(["other", "services/b"], 450_000));
    const watch = await new EtcdWatch(cluster, { fragment: true, startRevision: 2 }).connect(cluster.cluster.leader!);
    expect(watch.received.map(shapeOf)).toEqual([
      { header: 2, fragment: false, events: [2] },
      { header: 3, fragment: false, events: [3] },
    ]);
  });
});

test("events that several watchers share are encoded once", () => {
  let reads = 0;
  const eventsAt = (at: number): WireEvent[] => {
    const [key, modRevision] = [encodeUtf8("a"), revision(at)];
    const kv = { key, value: key, createRevision: modRevision, modRevision, version: 1, lease: NO_LEASE };
    return [
      {
        type: "put",
        get kv() {
          reads += 1;
          return kv;
        },
      },
    ];
  };
  const header = new Header(clusterId(1n), memberId(1n), revision(3), term(1));
  const state = { header, created: false, canceled: false, compactRevision: 0, cancelReason: "", fragment: false };
  const shared = [eventsAt(2), eventsAt(3)];
  const responses = [1, 2].flatMap((watchId) => shared.map((events) => ({ ...state, watchId, events })));
  const encoded = responses.map((response) => WATCH.response.encode(response));
  expect(reads).toBe(shared.length);
  expect(encoded.map((bytes) => WATCH.response.decode(bytes))).toEqual(responses);
});

describe("a quiet watch of an etcd client", () => {
  test.each([
    ["periodic", PERIODIC],
    ["revision", BY_REVISION],
  ])("stays ahead of automatic compaction in mode %s, and survives a crash of its member", async (_, settings) => {
    const cluster = await Cluster.open(3, settings);
    const [first, second] = cluster.followers as [string, string];
    const quiet = await new EtcdWatch(cluster).connect(first);
    const filtered = await new EtcdWatch(cluster, { key: encodeUtf8("other"), noPut: true }).connect(first);
    const watches = [quiet, filtered];
    // The margin lets a client be away for a while.
    await cluster.writeFor(30, async () => {
      for (const { resumeAt } of watches) expect(await cluster.isCompacted(Math.max(1, resumeAt - 3))).toBe(false);
    });
    expect(await cluster.isCompacted(2)).toBe(true);
    expect(quiet.received.length).toBeLessThanOrEqual(6);

    cluster.cluster.kill(first, "process");
    const missed = await cluster.put("services/a");
    await cluster.writeFor(3);
    await quiet.connect(second);
    expect([quiet.eventRevisions, quiet.isCompacted]).toEqual([[missed], false]);
  });

  test("gets the newest revision when its member shuts down", async () => {
    const cluster = await Cluster.open(1);
    const name = cluster.cluster.leader!;
    const watch = await new EtcdWatch(cluster).connect(name);
    const future = await new EtcdWatch(cluster, { startRevision: 100 }).connect(name);
    const revision = await cluster.put("other");
    expect(watch.received).toEqual([]);
    await cluster.settle(cluster.cluster.server(name)!.close());
    expect([watch.resumeAt, future.resumeAt]).toEqual([revision + 1, 100]);
  });

  test("gets the newest revision if a compaction has passed it anyway", async () => {
    const cluster = await Cluster.open(1);
    const name = cluster.cluster.leader!;
    const passed = await new EtcdWatch(cluster).connect(name);
    const revision = await cluster.put("other");
    const notPassed = await new EtcdWatch(cluster, { startRevision: revision }).connect(name);
    await cluster.send({ kind: "compact", revision });
    expect([passed.resumeAt, notPassed.received]).toEqual([revision + 1, []]);
  });

  test("gets no progress notification while the store does not change, or while events arrive", async () => {
    const cluster = await Cluster.open(1, PERIODIC);
    const watch = await new EtcdWatch(cluster, { key: encodeUtf8("other") }).connect(cluster.cluster.leader!);
    await cluster.writeFor(20);
    await cluster.world.runFor(30_000);
    expect(watch.received.map(({ events }) => events.length)).toEqual(Array(20).fill(1));
  });

  test("gets no progress notification without automatic compaction, as on etcd", async () => {
    const cluster = await Cluster.open(1, { autoCompactionRetention: 0 });
    const name = cluster.cluster.leader!;
    const watch = await new EtcdWatch(cluster).connect(name);
    await cluster.writeFor(3);
    await cluster.send({ kind: "compact", revision: await cluster.put("other") });
    await cluster.settle(cluster.cluster.server(name)!.close());
    expect(watch.received).toEqual([]);
  });
});

describe("a watch of an etcd client that has missed a change", () => {
  test("is cancelled as compacted if the client was disconnected", async () => {
    const cluster = await Cluster.open(3, PERIODIC);
    const [first, second] = cluster.followers as [string, string];
    const watch = await new EtcdWatch(cluster).connect(first);
    cluster.isolate(first);
    await cluster.put("services/a");
    await cluster.writeFor(30);
    await cluster.settle(cluster.cluster.server(first)!.close());
    await watch.connect(second);
    expect([watch.eventRevisions, watch.isCompacted]).toEqual([[], true]);
  });

  test("gets no progress notification before the change if the client reads slowly", async () => {
    const cluster = await Cluster.open(1, PERIODIC);
    const name = cluster.cluster.leader!;
    const watch = await new EtcdWatch(cluster).connect(name);
    watch.isReading = false;
    const missed = await cluster.put("services/a");
    await cluster.writeFor(9);
    watch.resumeReading();
    await cluster.world.runFor(10);
    expect(watch.received).toMatchObject([{ events: [{ kv: { modRevision: missed } }] }, { events: [] }]);
  });

  test("gets no progress notification at shutdown if the change is still unsent", async () => {
    const cluster = await Cluster.open(1);
    const name = cluster.cluster.leader!;
    const watch = await new EtcdWatch(cluster).connect(name);
    watch.isReading = false;
    await cluster.put("services/a");
    watch.isReading = true;
    await cluster.settle(cluster.cluster.server(name)!.close());
    expect(watch.received).toEqual([]);
  });
});

test.each([
  ["grpc-go/1.79.0", 1],
  // `watch_once()` and the locks of Python's etcd3 raise an error if a response has no event.
  ["grpc-python/1.76.0", 0],
])("at shutdown, the client %s receives %d progress notifications", async (userAgent, count) => {
  const member = await openNode();
  const client = new GrpcClient(new URL(member.clientUrl!).host, userAgent);
  onTestFinished(() => client[Symbol.dispose]());
  const stream = client.stream("/etcdserverpb.Watch/Watch", ["WatchRequest", "WatchResponse"]);
  stream.write({ create_request: { key: Buffer.from("quiet").toString("base64") } });
  const responses = stream[Symbol.asyncIterator]();
  expect((await responses.next()).value).toMatchObject({ created: true });
  const { revision } = await member.client().put("other", "v");
  const received: Json[] = [];
  const reading = async (): Promise<void> => {
    for await (const response of { [Symbol.asyncIterator]: () => responses }) received.push(response);
  };
  await Promise.all([expect(reading()).rejects.toMatchObject({ code: 14 }), member.close()]);
  expect(received).toMatchObject(Array(count).fill({ header: { revision: String(revision) } }));
});
