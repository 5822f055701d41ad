/** The quick tests of `withShards`. test/robustness/simulation/shards.test.ts has deploys and faults. */
import { getEventListeners } from "node:events";
import { expect, test } from "vitest";
import { SHARDS_MAX } from "../../../src/concurrency/shards/list.ts";
import { op, withShards } from "../../../src/index.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { named, openShards, TTL_MS, untilAborted } from "../../support/shards.ts";

test("a replica gives up the shards that a new one gets", async () => {
  const { start, runningShards, loadsOf, runFor } = await openShards();
  const old = await start(named(4));
  await runFor(1_000);
  const replicas = [old, await start(named(4))];
  await runFor(1_000);
  expect([loadsOf(replicas), runningShards()]).toEqual([[2, 2], named(4)]);
});

test("a shard that returns while its function stops gets an owner", async () => {
  const { runs, start, runningShards, runFor } = await openShards();
  const replica = await start(["a"], async (shard, leadership, client) => {
    await untilAborted(shard, leadership, client);
    await sleep(client.host.clock, 2_000);
  });
  // After this, no change of a registration could start the shard.
  await runFor(TTL_MS + 1_000);
  replica.setList([]);
  await runFor(500);
  replica.setList(["a"]);
  await runFor(3_000);
  expect([runs.length, runningShards()]).toEqual([2, ["a"]]);
});

test("a function that ignores its signal keeps its lock, gets a warning, and does not run twice", async () => {
  const { runs, warnings, start, runFor } = await openShards();
  const done = Promise.withResolvers<void>();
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

test("each run has its own signal, which aborts when the run ends, and when the shard stops", async () => {
  const { start, runFor } = await openShards();
  const signals: AbortSignal[] = [];
  const replica = await start(["a"], (shard, leadership, client) => {
    signals.push(leadership.signal);
    leadership.signal.addEventListener("abort", () => {});
    if (signals.length === 3) return untilAborted(shard, leadership, client);
    return undefined;
  });
  await runFor(3_000);
  expect(signals.map(({ aborted }) => aborted)).toEqual([true, true, false]);
  expect(signals[0]!.reason).toMatchObject({ code: "CANCELLED" });
  expect(getEventListeners(signals[1]!, "abort")).toHaveLength(1);
  replica.stop();
  await runFor(500);
  expect([signals[2]!.aborted, replica.result]).toEqual([true, "resolved"]);
});

test.for(["release", "commitAndRelease"] as const)(
  "%s aborts the signal, and the function runs again under a new lock, without a warning",
  async (method) => {
    const { stage, observer, warnings, start, runFor } = await openShards();
    const aborted: boolean[] = [];
    const tokens = new Set<number>();
    await start(["a"], async (_, leadership) => {
      const { signal, fencingToken, commitAndRelease } = leadership;
      tokens.add(fencingToken);
      const ending = method === "release" ? leadership.release() : commitAndRelease(op.put("cursor", "1"));
      aborted.push(signal.aborted);
      await ending;
    });
    await runFor(1_900);
    expect([aborted, tokens.size, warnings]).toEqual([[true, true], 2, []]);
    const { kvs } = await stage.settle(observer.get("cursor"));
    expect(kvs[0]?.version).toBe(method === "release" ? undefined : 2);
  },
);

test("the warning for a failed run has the stack and the cause, and the metrics count it", async () => {
  const { observer, warnings, start, runFor } = await openShards();
  function pollTenant(): never {
    throw new Error("the poll has failed", { cause: new RangeError("the tenant is down") });
  }
  const replica = await start(["a", "b"], (shard) => shard === "a" && pollTenant());
  const metrics = () => replica.client.metrics().match(/^quorate_client_shard.*/gm);
  await runFor(1_000);
  expect(warnings).toEqual([
    expect.stringMatching(
      /"a".*the poll has failed\n +at pollTenant .*\nCaused by: RangeError: the tenant is down\n +at /s,
    ),
  ]);
  expect(metrics()).toEqual(["quorate_client_shards_held 2", "quorate_client_shard_runs_failed_total 1"]);
  replica.stop();
  await runFor(500);
  expect(metrics()).toEqual(["quorate_client_shards_held 0", "quorate_client_shard_runs_failed_total 1"]);
  expect(observer.metrics()).not.toContain("shard");
});

test("only the last list of a burst is checked, and it loses only its bad names", async () => {
  const { warnings, start, runningShards, runFor } = await openShards();
  const replica = await start(["\ud800"]);
  replica.setList(named(SHARDS_MAX + 1));
  replica.setList(["a", "", "b".repeat(256 << 10), "c"]);
  await runFor(1_000);
  expect(runningShards()).toEqual(["a", "c"]);
  expect(warnings).toEqual([
    expect.stringMatching(/skips invalid names: .*not ""$/),
    expect.stringContaining("runs only 2 of its shards: a list can have"),
  ]);
});

test("a list stays if its iterable reuses it, or then yields a plain string", async () => {
  const { stage, observer, runFor } = await openShards();
  const [polled, warnings] = [new Set<string>(), [] as string[]];
  Object.assign(observer.host, { warn: (message: string) => warnings.push(message) });
  async function* lists() {
    const list = new Set(["a"]);
    yield list;
    list.clear();
    yield "b";
  }
  const stop = new AbortController();
  const call = withShards(observer, "locks/t", lists(), (shard) => polled.add(shard), { signal: stop.signal });
  await runFor(1_000);
  expect([[...polled], warnings]).toEqual([["a"], [expect.stringContaining("keeps its last valid list")]]);
  stop.abort();
  await stage.settle(call);
});

test("of a burst of long lists, only the first and the last are read", async () => {
  const { stage, observer, runFor } = await openShards();
  Object.assign(observer.host, { warn() {} });
  const [polled, read] = [new Set<string>(), [] as number[]];
  function* list(i: number) {
    read.push(i);
    yield* Array<string>(SHARDS_MAX + 1).fill(`list${i}`);
  }
  async function* lists() {
    for (let i = 0; i < 50; i++) yield list(i);
  }
  const stop = new AbortController();
  const call = withShards(observer, "locks/t", lists(), (shard) => polled.add(shard), { signal: stop.signal });
  await runFor(1_000);
  expect([read, [...polled]]).toEqual([[0, 49], ["list49"]]);
  stop.abort();
  await stage.settle(call);
});
