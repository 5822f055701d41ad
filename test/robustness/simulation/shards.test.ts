/** `withShards` on virtual time. test/e2e/share-out-work.test.ts has real replicas. */
import { EventEmitter, on } from "node:events";
import fc from "fast-check";
import { expect, test } from "vitest";
import { onceAborted } from "../../../src/base/abort.ts";
import { deferred } from "../../../src/base/deferred.ts";
import { type Client, type LockHandle, lockStatus, op, withShards } from "../../../src/index.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { SimulatedCluster, simulatedClient } from "../../../src/testing/cluster.ts";
import { budget } from "../../support/budget.ts";
import { Stage } from "../../support/lock-member.ts";
import { testSeed } from "../../support/seed.ts";

type Work = (shard: string, leadership: LockHandle, client: Client) => unknown;

const TTL_MS = 10_000;
const named = (count: number): string[] => Array.from({ length: count }, (_, i) => `tenant${i}`);
const untilAborted: Work = (_, { signal }) => new Promise<void>((resolve) => onceAborted(signal, resolve));

async function open(seed = 1) {
  const stage = await Stage.open(seed);
  const { client: observer } = await stage.client();
  const runs: { readonly shard: string; readonly replica: string; readonly from: number; to?: number }[] = [];
  const warnings: string[] = [];
  const urls = stage.cluster.names.map(SimulatedCluster.clientUrl);
  let count = 0;

  async function start(first: readonly string[], work = untilAborted) {
    const name = `web${count++}`;
    const client = await simulatedClient(stage.world, name, urls);
    Object.assign(client.host, { warn: (message: string) => warnings.push(message) });
    const [stop, source, host] = [new AbortController(), new EventEmitter(), stage.world.host(name)];
    const fn = async (shard: string, leadership: LockHandle): Promise<void> => {
      const run: (typeof runs)[number] = { shard, replica: name, from: stage.now };
      runs.push(run);
      try {
        await work(shard, leadership, client);
      } finally {
        run.to = stage.now;
      }
    };
    const call = withShards(client, "locks/t", on(source, "list"), fn, { signal: stop.signal, value: name });
    const replica = {
      name,
      client,
      host,
      source,
      list: first,
      result: "running" as unknown,
      stop: () => stop.abort(),
      kill() {
        host.kill("process");
        for (const run of runs) if (run.replica === name) run.to ??= stage.now;
      },
      setList(list: readonly string[]) {
        replica.list = list;
        source.emit("list", ...list);
      },
    };
    void call
      .then(
        () => "resolved",
        (error: unknown) => error,
      )
      .then((result) => Object.assign(replica, { result }));
    replica.setList(first);
    return replica;
  }

  const running = () => runs.filter(({ to }) => to === undefined);
  const runningShards = () =>
    running()
      .map(({ shard }) => shard)
      .sort();
  const runFor = (ms: number) => stage.world.runFor(ms);
  async function startThree(shards: readonly string[]) {
    const replicas = [];
    for (let i = 0; i < 3; i++) {
      replicas.push(await start(shards));
      await runFor(1_000);
    }
    return replicas;
  }
  return { stage, observer, runs, warnings, start, startThree, running, runningShards, runFor };
}

test("no shard moves when replicas that have started together settle, for one more tenant, or beside a crash loop", async () => {
  const { runs, start, startThree, running, runFor } = await open();
  const replicas = await startThree(named(30));
  const before = running();
  expect([before.length, new Set(before.map(({ replica }) => replica)).size]).toEqual([30, 3]);
  await runFor(TTL_MS);
  for (const replica of replicas) replica.setList(named(31));
  for (let i = 0; i < 6; i++) {
    const looping = await start(named(31));
    await runFor(4_000);
    looping.kill();
  }
  expect(running()).toEqual([...before, { ...runs.at(-1), shard: "tenant30" }]);
});

test("a new replica runs at once what only it lists, and gets its share after one TTL", async () => {
  const { start, running, runningShards, runFor } = await open();
  await start(named(20));
  await runFor(TTL_MS + 1_000);
  const { name } = await start(named(25));
  const share = (): number => running().filter(({ replica }) => replica === name).length;
  await runFor(1_000);
  expect(share()).toBe(5);
  await runFor(TTL_MS);
  expect(share()).toBeGreaterThan(5);
  expect(runningShards()).toEqual(named(25).sort());
});

test.for([
  { by: "abort", stepMs: 2_000 },
  { by: "close", stepMs: 2_000 },
  { by: "abort", stepMs: 12_000 },
])("a rolling deploy idles no shard for three seconds: %o", async ({ by, stepMs }) => {
  const { runs, start, startThree, runningShards, runFor } = await open();
  const olds = await startThree(named(20));
  await runFor(TTL_MS);
  for (const old of olds) {
    await start(named(20));
    await runFor(stepMs);
    if (by === "abort") old.stop();
    else void old.client.close();
  }
  await runFor(2 * TTL_MS);
  expect(runningShards()).toEqual(named(20).sort());
  for (const shard of named(20)) {
    const own = runs.filter((run) => run.shard === shard);
    const gaps = own.slice(1).map(({ from }, i) => from - own[i]!.to!);
    expect(gaps.filter((ms) => !(ms >= 0 && ms <= 3_000))).toEqual([]);
  }
});

test("it waits for space and for a quorum, and a removed shard stops at once in a full store", async () => {
  const { stage, observer, warnings, start, runningShards, runFor } = await open();
  let free = await stage.fill(observer);
  const replica = await start(["a", "b"]);
  await runFor(5_000);
  expect(warnings).toEqual([expect.stringMatching(/locks\/t.* waits until the store has space/)]);
  await free();
  await runFor(2_000);
  free = await stage.fill(observer);
  replica.setList(["b", "c"]);
  await runFor(1);
  expect(runningShards()).toEqual(["b"]);
  await runFor(TTL_MS);
  await free();
  await runFor(2_000);
  expect(runningShards()).toEqual(["b", "c"]);
  for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
  replica.setList(["c", "d"]);
  await runFor(3 * TTL_MS);
  expect(runningShards()).toEqual([]);
  for (const name of stage.cluster.names) stage.cluster.start(name);
  await runFor(3 * TTL_MS);
  expect([runningShards(), replica.result]).toEqual([["c", "d"], "running"]);
});

test("errors double the pause up to a minute, a success resets it, and the lock stays", async () => {
  const { runs, warnings, start, runFor } = await open();
  const tokens = new Set<number>();
  await start(["a"], (_, { fencingToken }) => {
    tokens.add(fencingToken);
    if (runs.length <= 7) throw new Error("the tenant is down");
  });
  await runFor(184_000);
  const pauses = runs.slice(1).map(({ from }, i) => Math.round((from - runs[i]!.to!) / 1_000));
  expect([pauses, tokens.size]).toEqual([[2, 4, 8, 16, 32, 60, 60, 1], 1]);
  expect(warnings).toEqual(Array(7).fill(expect.stringMatching(/"a".*the tenant is down/)));
});

test("an invalid later list and an unreadable registration only warn", async () => {
  const { stage, observer, warnings, start, runningShards, runFor } = await open();
  await stage.settle(observer.put("locks/t/@replicas/other", "{"));
  (await start(["a/b"])).setList(["c", ""]);
  await runFor(1_000);
  expect(runningShards()).toEqual(["a/b"]);
  expect(warnings).toEqual([expect.stringContaining("last valid list"), expect.stringContaining("@replicas/other")]);
  expect((await stage.settle(lockStatus(observer, "locks/t/a%2Fb"))).holders[0]?.kv.text()).toBe("web0");
});

test.for(["abort", "close", "error of the list"])(
  "at the %s, it waits for its function, and leaves nothing",
  async (end) => {
    const { stage, observer, start, runFor } = await open();
    const [done, error] = [deferred<void>(), new Error("the database is down")];
    const replica = await start(["a"], () => done.promise);
    await runFor(1_000);
    if (end === "abort") replica.stop();
    else if (end === "close") void replica.client.close();
    else replica.source.emit("error", error);
    await runFor(3_000);
    expect(replica.result).toBe("running");
    done.resolve();
    await runFor(1_000);
    if (end === "close") expect(replica.result).toMatchObject({ code: "CANCELLED", outcome: "unknown" });
    else expect(replica.result).toBe(end === "abort" ? "resolved" : error);
    expect([(await stage.settle(observer.lease.list())).leases, replica.source.listenerCount("list")]).toEqual([[], 0]);
  },
);

test("data in the queue of one shard, or a throw of any value, stops no other shard", async () => {
  const { stage, observer, warnings, start, runningShards, runFor } = await open();
  await stage.settle(observer.put("locks/t/b/cursor", "1"));
  await start(["a", "b", "c"], (shard, ...rest) =>
    shard === "c" ? Promise.reject(Object.create(null)) : untilAborted(shard, ...rest),
  );
  await runFor(1_000);
  expect([runningShards(), warnings.length]).toEqual([["a"], 2]);
  await stage.settle(observer.delete("locks/t/b/cursor"));
  await runFor(2_000);
  expect(runningShards()).toEqual(["a", "b"]);
});

test("an abort at any time of the start leaves no key", async () => {
  const { stage, observer, start, runFor } = await open();
  for (let ms = 0; ms < 60; ms += 2) {
    const replica = await start(named(2));
    await runFor(ms);
    replica.stop();
    await runFor(500);
    expect([replica.result, (await stage.settle(observer.get("locks/", { prefix: true }))).count]).toEqual([
      "resolved",
      0,
    ]);
  }
});

test("a function that ignores its signal keeps its lock, gets a warning, and does not run twice", async () => {
  const { runs, warnings, start, runFor } = await open();
  const done = deferred<void>();
  const replica = await start(["a"], () => done.promise);
  await runFor(1_000);
  replica.setList([]);
  await runFor(1_000);
  replica.setList(["a"]);
  await runFor(28_000);
  expect(warnings).toEqual([]);
  await runFor(2_000);
  expect([runs.length, warnings]).toEqual([1, [expect.stringMatching(/"locks\/t\/a" has ignored its aborted signal/)]]);
  done.resolve();
  await runFor(500);
  expect(runs).toHaveLength(2);
});

const STEP = fc.record({
  action: fc.constantFrom("start", "list", "stop", "kill", "pause"),
  which: fc.nat(3),
  list: fc.subarray(named(5)),
  ms: fc.constantFrom(0, 5, 300, 4_000, 13_000),
});

/** Each put adds one, so a cursor that has skipped or gone back differs from its version. */
const advance: Work = async (shard, { isOwner, signal }, client) => {
  while (!signal.aborted) {
    const cursor = Number((await client.getText(`cursors/${shard}`)) ?? 0);
    await sleep(client.host.clock, 1_500);
    await client
      .txn()
      .if(isOwner())
      .then(op.put(`cursors/${shard}`, `${cursor + 1}`))
      .commit();
  }
};

test("no cursor skips or goes back, and three TTLs after the last change, exactly the listed shards run once", async () => {
  const property = fc.asyncProperty(fc.nat(), fc.array(STEP, { minLength: 1, maxLength: 12 }), async (seed, steps) => {
    const { stage, observer, start, runningShards, runFor } = await open(seed);
    const live = [await start(named(3), advance), await start(named(4), advance)];
    for (const { action, which, list, ms } of steps) {
      const replica = live[which % live.length];
      if (action === "start" || replica === undefined) live.push(await start(list, advance));
      else if (action === "list") replica.setList(list);
      else if (action === "pause") replica.host.pause();
      else live.splice(live.indexOf(replica), 1)[0]![action]();
      await runFor(ms);
      if (action === "pause") replica?.host.resume();
    }
    await runFor(3 * TTL_MS - (steps.at(-1)!.action === "pause" ? 0 : steps.at(-1)!.ms));
    expect(live.map(({ result }) => result)).toEqual(live.map(() => "running"));
    expect(runningShards()).toEqual([...new Set(live.flatMap(({ list }) => list))].sort());
    const { kvs } = await stage.settle(observer.get("cursors/", { prefix: true }));
    expect(kvs.map((kv) => kv.json())).toEqual(kvs.map(({ version }) => version));
  });
  await fc.assert(property, { numRuns: budget(15, 200), seed: testSeed() });
});
