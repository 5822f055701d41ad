/** The results of reads on the port to a member's thread, on virtual time. */
import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { NO_CLUSTER } from "../../../src/base/ids.ts";
import type { RangeRequest, Request, TxnRequest } from "../../../src/protocol/requests.ts";
import type { Result } from "../../../src/protocol/responses.ts";
import type { WireWatchResponse } from "../../../src/protocol/watch.ts";
import { SimulatedCluster, SimulatedWorld } from "../../../src/testing/index.ts";
import { failure } from "../../support/failure.ts";
import { testSeed } from "../../support/seed.ts";
import { SimulatedPort } from "../../support/simulated-port.ts";

const WINDOW_BYTES = 64 << 10;
const VALUE_BYTES = 20 << 10;
const KEYS = 50;
const timeoutMs = 60_000;

const key = (i: number): Uint8Array => encodeUtf8(`a/${String(i).padStart(2, "0")}`);
const ALL: RangeRequest = { kind: "range", key: key(0), rangeEnd: encodeUtf8("b") };
const ONE: RangeRequest = { kind: "range", key: key(3) };
const txnOf = (...success: TxnRequest["success"]): TxnRequest => ({ kind: "txn", compare: [], success, failure: [] });

/** A member with the smallest budget of reads, 16 MiB. `ALL` takes 1 MiB of it. */
async function embedded() {
  const world = new SimulatedWorld({ seed: testSeed(), memoryBytes: 128 << 20 });
  const cluster = new SimulatedCluster(world, { nodes: 1 });
  cluster.start("n1");
  await cluster.ready();
  const server = cluster.server("n1")!;
  const port = new SimulatedPort(server, WINDOW_BYTES);
  const [direct, threaded] = [server.channel(), port.channels.open(undefined)];
  const puts = Array.from({ length: KEYS }, (_, i) =>
    threaded.call(
      { kind: "put", key: key(i), value: new Uint8Array(i === 7 ? 5 : VALUE_BYTES).fill(i) },
      { timeoutMs },
    ),
  );
  await world.settle(Promise.all(puts));
  const many = (signal?: AbortSignal) => Array.from({ length: 30 }, () => threaded.call(ALL, { timeoutMs, signal }));
  return { world, cluster, server, port, direct, threaded, many };
}

/** Comparing a megabyte with `toEqual` takes seconds. */
const shown = (result: Result): string =>
  JSON.stringify(result, function (this: Record<string, unknown>, name) {
    // Not the replacer's second argument, which is the result of a key-value's `toJSON`.
    const value = this[name];
    if (value instanceof Uint8Array) return Buffer.from(value).toString("base64");
    if (typeof value === "bigint") return String(value);
    const isRecord = typeof value === "object" && value !== null && !Array.isArray(value);
    return isRecord ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value;
  });

test("a result that crosses the port in parts equals the one in the member's thread", async () => {
  const { world, direct, threaded } = await embedded();
  const none: RangeRequest = { kind: "range", key: encodeUtf8("none") };
  const requests: readonly Request[] = [
    ALL,
    { kind: "range", key: key(3) },
    { ...ALL, limit: 9, sortOrder: "descend" },
    txnOf(none, { ...ALL, limit: 4 }, txnOf({ ...ALL, countOnly: true }, ALL), { ...ALL, keysOnly: true }),
  ];
  const read = async (channel: typeof direct): Promise<string[]> => {
    const responses = await world.settle(Promise.all(requests.map((each) => channel.call(each, { timeoutMs }))));
    return responses.map(({ result }) => shown(result));
  };
  const [wanted, got] = [await read(direct), await read(threaded)];
  expect(got.map((each, i) => each === wanted[i])).toEqual(requests.map(() => true));
});

test("results and events cross the port before the cluster has an id", async () => {
  const world = new SimulatedWorld({ seed: testSeed() });
  const cluster = new SimulatedCluster(world, { nodes: 3 });
  for (const name of cluster.names) cluster.start(name);
  await world.until(() => cluster.server("n1") !== undefined, timeoutMs);
  const channel = new SimulatedPort(cluster.server("n1")!).channels.open(undefined);
  const created = Promise.withResolvers<WireWatchResponse>();
  channel.watch({ receive: created.resolve, ended: created.reject }).request({ kind: "create", key: key(0) });
  const read = channel.call({ ...ONE, serializable: true }, { timeoutMs });
  const responses = await world.settle(Promise.all([read, created.promise]));
  expect(responses.map(({ header }) => header.clusterId)).toEqual([NO_CLUSTER, NO_CLUSTER]);
});

test("a blocked application gets one window of large results, and other calls do not wait behind them", async () => {
  const { world, port, threaded, many } = await embedded();
  port.blocked = [];
  const reads = many();
  await world.runFor(100);
  const partBytes = port.blocked.map((message) => (message[0] === "part" ? message[4].bytes.length : Infinity));
  expect(partBytes.reduce((sum, bytes) => sum + bytes)).toBeLessThan(WINDOW_BYTES + 2 * VALUE_BYTES);

  const others: readonly Request[] = [
    { kind: "range", key: key(3) },
    { ...ALL, limit: 1 },
    txnOf({ kind: "put", key: encodeUtf8("other"), value: key(0) }, ALL),
  ];
  const calls = others.map((each) => threaded.call(each, { timeoutMs }));
  await world.runFor(100);
  expect(port.blocked.filter(([kind]) => kind === "response")).toHaveLength(others.length);
  port.unblock();
  await world.settle(Promise.all(calls));
  for (const { result } of await world.settle(Promise.all(reads))) expect(result.kvs).toHaveLength(KEYS);
});

test("results that wait for the port count in the budget of all listeners, until they are sent", async () => {
  const { world, cluster, port, many } = await embedded();
  const remote = await world.settle(cluster.client("app"));
  port.blocked = [];
  const reads = many();
  await world.runFor(100);
  const all = { prefix: true, timeoutMs: 1_000 };
  expect(await world.settle(failure(remote.get("a/", all)))).toMatchObject({ code: "DEADLINE_EXCEEDED" });
  expect((await world.settle(remote.get("a/", { ...all, limit: 3 }))).kvs).toHaveLength(3);
  port.unblock();
  await world.settle(Promise.all(reads));
  expect((await world.settle(remote.get("a/", all))).kvs).toHaveLength(KEYS);
});

test("cancelled reads stop waiting, and their parts free the window", async () => {
  const { world, port, threaded, many } = await embedded();
  const controller = new AbortController();
  port.blocked = [];
  const errors = many(controller.signal).map(failure);
  await world.runFor(100);
  controller.abort();
  for (const error of await Promise.all(errors)) expect(error).toMatchObject({ code: "CANCELLED" });
  await world.runFor(100);
  expect(port.blocked.filter(([kind]) => kind === "error").length).toBeGreaterThan(10);
  port.unblock();
  expect((await world.settle(threaded.call(ALL, { timeoutMs }))).result.kvs).toHaveLength(KEYS);
});

test.each(["its signal", "its timeout", "its channel's close"])(
  "a result that waits for the port is dropped after %s",
  async (how) => {
    const { world, port, threaded } = await embedded();
    const controller = new AbortController();
    const options = how === "its signal" ? { timeoutMs, signal: controller.signal } : { timeoutMs: 1_000 };
    port.blocked = [];
    const errors = Array.from({ length: 100 }, () => failure(threaded.call(ONE, options)));
    await world.runFor(100);
    controller.abort();
    if (how === "its channel's close") threaded.close();
    await world.settle(Promise.all(errors));
    await world.runFor(100);
    // Each call has its response, so it no longer counts.
    expect(port.blocked.filter(([kind]) => kind !== "part")).toHaveLength(100);
    port.unblock();
    port.blocked = [];
    await world.runFor(100);
    expect(port.blocked).toEqual([]);
  },
);

test("a read that is cancelled before it has its result sends no part", async () => {
  const { world, port, threaded } = await embedded();
  const controller = new AbortController();
  port.blocked = [];
  const error = failure(threaded.call(ONE, { timeoutMs, signal: controller.signal }));
  controller.abort();
  await error;
  await world.runFor(100);
  expect(port.blocked.map(([kind]) => kind)).toEqual(["error"]);
});

test("a dropped result leaves the budget of reads", async () => {
  const { world, port, direct, many } = await embedded();
  const controller = new AbortController();
  port.blocked = [];
  const errors = many(controller.signal).map(failure);
  await world.runFor(100);
  controller.abort();
  await Promise.all(errors);
  expect((await world.settle(direct.call(ALL, { timeoutMs }))).result.kvs).toHaveLength(KEYS);
});

test("the result of a lock's read does not wait behind those of other reads", async () => {
  const { world, port, threaded } = await embedded();
  port.blocked = [];
  const reads = Array.from({ length: 10 }, () => threaded.call(ONE, { timeoutMs }));
  reads.push(threaded.call(ONE, { timeoutMs, isForLock: true }));
  await world.runFor(100);
  expect(port.blocked.flatMap((message) => (message[0] === "response" ? [message[5]] : []))).toContain("lock read");
  port.unblock();
  await world.settle(Promise.all(reads));
});

test("reads that wait for room fail when the member stops", async () => {
  const { world, server, port, many } = await embedded();
  port.blocked = [];
  for (const read of many()) read.catch(() => {});
  await world.runFor(100);
  const error = failure(server.handle(ALL, { timeoutMs }));
  await world.runFor(100);
  await world.settle(server.close());
  expect(await world.settle(error)).toMatchObject({ code: "STOPPED" });
});
