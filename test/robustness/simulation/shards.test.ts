/** `withShards` on virtual time. test/unit/concurrency/shards.test.ts has the quick tests, and test/e2e/share-out-work.test.ts real replicas. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { encodeRegistration } from "../../../src/concurrency/shards/assignment.ts";
import { lockStatus, op } from "../../../src/index.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { budget } from "../../support/budget.ts";
import { testSeed } from "../../support/seed.ts";
import { expectEven, named, openShards, TTL_MS, untilAborted, type Work } from "../../support/shards.ts";

test("no shard moves when replicas that have started together settle, or beside a crash loop", async () => {
  const { start, startThree, running, loadsOf, runFor } = await openShards();
  const replicas = await startThree(named(6));
  const before = running();
  expect(loadsOf(replicas)).toEqual([2, 2, 2]);
  await runFor(TTL_MS);
  for (let i = 0; i < 8; i++) {
    const looping = await start(named(6));
    await runFor(4_000);
    looping.kill();
  }
  expect(running()).toEqual(before);
});

test("a deploy within one TTL spreads the shards over the new replicas", async () => {
  const { start, startThree, loadsOf, runFor } = await openShards();
  const replicas = await startThree(named(6));
  await runFor(TTL_MS);
  for (let i = 0; i < 3; i++) {
    replicas.push(await start(named(6)));
    await runFor(1_000);
    replicas.shift()!.stop();
    await runFor(1_000);
    expect(loadsOf(replicas)).toEqual([2, 2, 2]);
  }
});

test("two rollouts within one TTL spread the shards too", async () => {
  const { start, startThree, loadsOf, runFor } = await openShards();
  const replicas = await startThree(named(6));
  await runFor(TTL_MS);
  for (let i = 0; i < 6; i++) {
    replicas.push(await start(named(6)));
    await runFor(500);
    replicas.shift()!.stop();
    await runFor(1_000);
    expect(loadsOf(replicas)).toEqual([2, 2, 2]);
  }
});

test("a replica keeps its shards until a successor can wait for them", async () => {
  const { stage, observer, start, running, loadsOf, runFor } = await openShards();
  const old = await start(named(6));
  await runFor(TTL_MS + 1_000);
  const before = running();
  const next = await start(named(6));
  await runFor(1_000);
  // The new replica is settled while it is paused, and then finds the store full. So it can enter no queue.
  next.host.pause();
  const { kvs } = await stage.settle(observer.get("locks/t/@replicas/", { prefix: true }));
  const settled = kvs.map((kv) => kv.keyText().slice(-16));
  const registration = encodeRegistration({ shards: new Set(), settled, hasRunForTtl: false });
  await stage.settle(observer.put(`locks/t/@replicas/${"0".repeat(16)}`, registration));
  const free = await stage.fill(observer);
  next.host.resume();
  await runFor(3 * TTL_MS);
  expect(running()).toEqual(before);
  await free();
  await runFor(TTL_MS / 2);
  expect(loadsOf([old, next])).toEqual([3, 3]);
});

test("a list that keeps changing moves no other shard, and one that stays spreads them after a TTL", async () => {
  const { start, running, loadsOf, runFor } = await openShards();
  const replicas = [await start(named(8)), await start([])];
  await runFor(TTL_MS + 1_000);
  const before = running();
  for (let i = 0; i < 10; i++) {
    replicas[1]!.setList(i % 2 === 0 ? named(8) : []);
    await runFor(3_000);
  }
  replicas[1]!.setList(named(8));
  await runFor(TTL_MS - 100);
  expect(running()).toEqual(before);
  await runFor(1_000);
  expect(loadsOf(replicas)).toEqual([4, 4]);
});

test("an import writes the list only a few times", async () => {
  const { stage, observer, start, runningShards, runFor } = await openShards();
  const list = named(200).map((name) => name.padEnd(200, "x"));
  const replica = await start([]);
  for (let i = 1; i <= list.length; i++) {
    await runFor(20);
    replica.setList(list.slice(0, i));
  }
  await runFor(4_000);
  expect(runningShards()).toEqual(list.toSorted());
  const [registration] = (await stage.settle(observer.get("locks/t/@replicas/", { prefix: true }))).kvs;
  expect(registration!.version).toBeLessThan(15);
});

test("a replica that has settled early, and leaves within its TTL, settles no other", async () => {
  const { start, startThree, loadsOf, runFor } = await openShards();
  const [old] = await startThree(named(6));
  await runFor(TTL_MS);
  const early = await start(named(6));
  await runFor(1_000);
  old!.stop();
  await runFor(1_000);
  const next = await start(named(6));
  await runFor(1_000);
  expect(loadsOf([early, next])).toEqual([2, 0]);
  early.stop();
  await runFor(1_000);
  expect(loadsOf([early, next])).toEqual([0, 0]);
});

test("a new replica runs at once what only it lists, and gets its share after one TTL", async () => {
  const { start, running, runningShards, runFor } = await openShards();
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
  const { runs, start, startThree, runningShards, runFor } = await openShards();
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
  const { stage, observer, warnings, start, runningShards, runFor } = await openShards();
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
  const { runs, warnings, start, runFor } = await openShards();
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

test("an invalid name and an unreadable registration only warn", async () => {
  const { stage, observer, warnings, start, runningShards, runFor } = await openShards();
  await stage.settle(observer.put("locks/t/@replicas/other", "{"));
  await start(["a/b", ""]);
  await runFor(1_000);
  expect(runningShards()).toEqual(["a/b"]);
  expect(warnings).toEqual([
    expect.stringContaining("skips invalid names"),
    expect.stringContaining("@replicas/other"),
  ]);
  expect((await stage.settle(lockStatus(observer, "locks/t/a%2Fb"))).holders[0]?.kv.text()).toBe("web0");
});

test.for(["abort", "close", "error of the list"])(
  "at the %s, it waits for its function, and leaves nothing",
  async (end) => {
    const { stage, observer, start, runFor } = await openShards();
    const [done, error] = [Promise.withResolvers<void>(), new Error("the database is down")];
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
  const { stage, observer, warnings, start, runningShards, runFor } = await openShards();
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
  const { stage, observer, start, runFor } = await openShards();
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

test("no cursor skips or goes back, and three TTLs after the last change, the listed shards run once, and evenly", async () => {
  const STEPS = fc.array(STEP, { minLength: 1, maxLength: 12 });
  const property = fc.property(fc.nat(), STEPS, fc.nat(12), async (seed, steps, count) => {
    const { stage, observer, start, runningShards, loadsOf, runFor } = await openShards(seed);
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

    for (const replica of live) replica.setList(named(count));
    await runFor(TTL_MS / 2);
    if (live.length > 0) {
      expect(runningShards()).toEqual(named(count).sort());
      // After a change of the lists, a shard stays for one TTL.
      await runFor(TTL_MS);
      expectEven(loadsOf(live), count);
    }
    const { kvs } = await stage.settle(observer.get("cursors/", { prefix: true }));
    expect(kvs.map((kv) => kv.json())).toEqual(kvs.map(({ version }) => version));
  });
  await fc.assert(property, { numRuns: budget(15, 200), seed: testSeed() });
});
