/** The client's iterators yield to the event loop, stop when the loop exits, and pin no memory. */
import { Readable } from "node:stream";
import { describe, expect, test } from "vitest";
import { type Client, ConfigWatcher, compare, observeElection, op, Session, stm, withLock } from "../../src/index.ts";
import { Stage } from "../support/lock-member.ts";
import { openClient, openNode } from "../support/node.ts";

/** Each round takes at least a millisecond, so a loop that yields every few milliseconds needs far fewer. */
const ROUNDS = 100;

/** Whether a timer fires while `round` is awaited in a loop that computes. */
async function timersRun(round: () => Promise<unknown>): Promise<boolean> {
  let hasFired = false;
  const timer = setTimeout(() => (hasFired = true), 1);
  for (let i = 0; i < ROUNDS && !hasFired; i++) {
    await round();
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1);
  }
  clearTimeout(timer);
  return hasFired;
}

const putJobs = (client: Client) =>
  Promise.all(Array.from({ length: 2 * ROUNDS }, (_, i) => client.put(`jobs/${i}`, "1")));

describe("timers run during a loop over", () => {
  test("list()", async () => {
    const client = await openClient({ endpoints: (await openNode()).clientUrl! });
    await putJobs(client);
    const jobs = client.list("jobs/");
    // The first page is short.
    for (let i = 0; i < 20; i++) await jobs.next();
    expect(await timersRun(() => jobs.next())).toBe(true);
  });

  test("a watch whose reader has fallen behind", async () => {
    const client = (await openNode()).client();
    await using watch = client.watch("a");
    await watch.opened();
    for (let i = 0; i < 2 * ROUNDS; i++) await client.put("a", "").then(() => new Promise(setImmediate));
    expect(await timersRun(() => watch.next())).toBe(true);
  });

  test("updates()", async () => {
    const client = (await openNode()).client();
    await putJobs(client);
    await using config = await ConfigWatcher.open(client, "jobs/", (value) => value, { prefix: true });
    const updates = config.updates();
    expect(await timersRun(() => updates.next())).toBe(true);
  });
});

test.each<readonly [string, (client: Client) => Promise<unknown>]>([
  ["serializable get", (client) => client.get("a", { serializable: true })],
  ["serializable range", (client) => client.get("a", { prefix: true, serializable: true })],
  ["linearizable get", (client) => client.get("a")],
  ["children", (client) => client.children("", { serializable: true })],
  ["status", (client) => client.status("")],
  ["member list", (client) => client.members.list({ linearizable: false })],
  ["lease list", (client) => client.lease.list()],
  ["time to live", (client) => client.lease.timeToLive(1n as never)],
  ["keep-alive", (client) => client.lease.keepAliveOnce(1n as never).catch(() => {})],
  ["read-only stm", (client) => stm(client, (tx) => tx.get("a"), { isolation: "ReadCommitted" })],
  [
    "failed compare",
    (client) =>
      client
        .txn()
        .if(compare.version("a", ">", 0))
        .then(op.put("a", ""))
        .commit(),
  ],
  ["delete", (client) => client.delete("a")],
  ["rejected write", (client) => client.put("", "").catch(() => {})],
])("timers run while a loop polls an embedded member: %s", async (_, poll) => {
  const node = await openNode();
  const client = node.client();
  await client.put("ready", "");
  expect(await timersRun(() => poll(client))).toBe(true);
  expect(await timersRun(() => poll(node.client({ exactlyOnce: false })))).toBe(true);
});

test.each<readonly [string, (client: Client) => Promise<unknown>]>([
  ["get", (client) => client.get("a", { serializable: true })],
  ["put", (client) => client.put("a", "")],
  ["status", (client) => client.status("")],
  ["stm", (client) => stm(client, () => {})],
  ["withLock", (client) => withLock(client, "m", () => {})],
  ["Session.open", (client) => Session.open(client)],
])("timers run while a loop retries on a closed client: %s", async (_, call) => {
  const client = (await openNode()).client();
  await client.close();
  expect(await timersRun(() => call(client).catch(() => {}))).toBe(true);
});

describe("return() ends an iterator that waits", () => {
  test.each<readonly [string, (client: Client) => AsyncIterator<unknown>]>([
    ["observeElection", (client) => observeElection(client, "e")],
    ["list", (client) => client.list("jobs/")],
    ["snapshot", (client) => client.snapshot()],
  ])("%s", async (_, open) => {
    const stage = await Stage.open(1);
    const { client } = await stage.client();
    for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
    const iterator = open(client);
    const next = iterator.next();
    await stage.world.runFor(100);
    const ends = await stage.world.settle(Promise.all([next, iterator.return?.()]), 1);
    expect(ends).toMatchObject([{ done: true }, { done: true }]);
  });

  test.each([undefined, new Error("the visitor has left")])(
    "and frees its watch when a stream is destroyed with %s",
    async (error) => {
      const stage = await Stage.open(2);
      const { client } = await stage.client();
      const watchers = () =>
        [...stage.cluster.servers.values()].reduce((sum, each) => sum + each.metricSources().watches.watchers, 0);
      const stream = Readable.from(observeElection(client, "e")).resume();
      stream.on("error", () => {});
      await stage.world.runFor(100);
      expect(watchers()).toBe(1);
      stream.destroy(error);
      await stage.world.runFor(100);
      expect(watchers()).toBe(0);
    },
  );
});

test.each(["in process", "quorate", "etcd"] as const)(
  "bytes in a result pin no larger buffer: %s",
  async (protocol) => {
    const node = await openNode();
    const endpoints = node.clientUrl!.replace("ws://", "");
    const client = protocol === "in process" ? node.client() : await openClient({ endpoints, protocol });
    const { id: lease } = await client.lease.grant(60);
    await using watch = client.watch("k", { prefix: true, prevKv: true });
    await watch.opened();
    await client
      .txn()
      .then(op.put("k1", "v", { lease }), op.put("k2", "v".repeat(300)), op.put("k3", "v".repeat(50_000)))
      .commit();
    const kvs = [
      ...(await watch.next()).value!.events.map(({ kv }) => kv),
      ...(await client.get("k", { prefix: true })).kvs,
      ...(await client.get("k1", { serializable: true })).kvs,
      (await client.put("k2", "", { prevKv: true })).prevKv!,
    ];
    const bytes = [
      ...kvs.flatMap(({ key, value }) => [key, value]),
      ...(await client.lease.timeToLive(lease, { keys: true })).keys,
      (await stm(client, (tx) => tx.get("k1"))).result!,
    ];
    expect(bytes.filter(({ length, buffer }) => buffer.byteLength > 2 * length).length).toBe(0);
  },
);
