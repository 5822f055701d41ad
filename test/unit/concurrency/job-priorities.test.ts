/** Which job a worker starts next: priorities, and the share of retries. On virtual time. */
import { describe, expect, test } from "vitest";
import { waitingValue } from "../../../src/concurrency/queue/format.ts";
import { rankMsAfter } from "../../../src/concurrency/queue/worker/ranks.ts";
import { type Job, JobError, op, type Priority } from "../../../src/index.ts";
import { commitOps, NONE, openQueues, type Queues, upTo } from "../../support/queues.ts";

const PRIORITIES: readonly Priority[] = ["high", "normal", "low"];

describe("priorities", () => {
  test("are strict, and in a group the order wins", async () => {
    const { stage, queue, start, runFor } = await openQueues();
    const plain = PRIORITIES.toReversed().flatMap((priority) => [1, 0].map((delayMs) => ({ priority, delayMs })));
    const grouped = (["low", "high"] as const).map((priority) => ({ priority, group: "g" }));
    await stage.settle(queue.addMany([...plain, ...grouped].map((options) => ({ ...options, data: 0 }))));
    const [web, got] = [await start(), [] as string[]];
    await runFor(10);
    web.work(({ priority, group = "" }) => got.push(priority + group) && web.sleep(100));
    await runFor(2_000);
    expect(got.join(" ")).toBe("high high normal normal low low lowg highg");
  });

  test("an urgent job does not wait for a busy worker while another one starts less urgent jobs", async () => {
    const { stage, queue, start, runFor, runs } = await openQueues();
    await stage.settle(queue.addMany(upTo(1_500).map((data) => ({ data }))));
    for (const i of upTo(4)) {
      const web = await start();
      web.work(() => (i === 0 ? web.sleep(5) : new Promise(() => {})));
    }
    await runFor(500);
    const overtakes: number[] = [];
    for (const id of ["a", "b", "c", "d", "e", "f"]) {
      await stage.settle(queue.add(0, { id, priority: "high" }));
      const before = runs.length;
      await runFor(150);
      overtakes.push(runs.findIndex((run) => run.id === id) - before);
    }
    expect(overtakes.filter((count) => count < 0 || count > 2)).toEqual([]);
  });

  test("a job keeps its priority in a retry, a crash, a failure and a group", async () => {
    const { stage, queue, start, runFor, failed } = await openQueues();
    await stage.settle(queue.addMany(upTo(2).map((data) => ({ data, priority: "low", group: "g" }))));
    const [first, second, got] = [await start(), await start(), [] as string[]];
    const fn = ({ data, priority }: Job) => {
      const count = got.push(`${data} ${priority}`);
      if (count === 1) throw new Error("boom");
      if (count === 2) first.host.kill("process");
      if (count === 3) throw new JobError("never", { retry: false });
    };
    first.work(fn, { ttl: 2, backoffMs: 1 });
    await runFor(500);
    second.work(fn);
    await runFor(4_000);
    await stage.settle((await failed())[0]!.retry()).then(() => runFor(500));
    expect(got).toEqual(["0 low", "0 low", "0 low", "1 low", "0 low"]);
  });

  test("get, jobs, counts, the age and clear cover all of them", async () => {
    const { stage, queue, runFor, counts, keys } = await openQueues();
    for (const priority of PRIORITIES.toReversed()) {
      const added = await stage.settle(queue.addMany([0, 60_000].map((delayMs) => ({ data: 0, priority, delayMs }))));
      const jobs = await stage.settle(Promise.all(added.map(({ id }) => queue.get(id))));
      expect(jobs).toMatchObject(["ready", "delayed"].map((state) => ({ state, priority })));
      await runFor(1_000);
    }
    expect(await counts()).toEqual({ ...NONE, ready: 3, delayed: 3 });
    expect(await stage.settle(queue.readyAgeMs())).toBeCloseTo(3_000, -3);
    for (const state of ["ready", "delayed"] as const) {
      const list = (after?: string) => stage.settle(Array.fromAsync(queue.jobs({ state, after })));
      for (const [i, { cursor }] of [{ cursor: undefined }, ...(await list())].entries())
        expect((await list(cursor)).map(({ priority }) => priority)).toEqual(PRIORITIES.slice(i));
      await stage.settle(queue.clear({ state }));
    }
    expect(await keys("q/")).toEqual([]);
  });
});

describe("retries", () => {
  /** Retries that are due, ahead of all other jobs. */
  async function addRetries({ stage, client }: Queues, count: number): Promise<void> {
    const value = waitingValue({ attempts: 1, losses: 0, error: "boom" });
    const add = (n: number) => [
      op.put(`q/data/retry${n}`, "0"),
      op.put(`q/delayed/${String(n).padStart(16, "0")}/retry${n}`, value),
    ];
    await stage.settle(Promise.all(upTo(count).map((n) => commitOps(client, ...add(n)))));
  }
  const kindsOf = ({ runs }: Queues): string => runs.map(({ id }) => (id.startsWith("retry") ? "r" : "f")).join("");

  test.each([
    [1, 4, "rfrfrfrfr"],
    [4, 4, "rrffrrff"],
    [4, 0, "rrrrrr"],
    [3, 0, "rrrrrr"],
  ])("on %i places, beside %i fresh jobs, start as %s", async (concurrency, fresh, expected) => {
    const queues = await openQueues();
    await addRetries(queues, 10);
    await queues.stage.settle(queues.queue.addMany(upTo(fresh).map((data) => ({ data }))));
    const web = await queues.start();
    web.work(() => web.sleep(concurrency === 1 ? 200 : 1_000), { concurrency });
    await queues.runFor(1_700);
    const sorted = (kinds: string) => (concurrency === 1 ? kinds : [...kinds].sort().join(""));
    expect(sorted(kindsOf(queues))).toBe(sorted(expected));
  });

  test.each([0, 1_000])("that hang do not hold up a fresh job with a delay of %i ms", async (delayMs) => {
    const queues = await openQueues();
    const { stage, queue, start, runFor, runs } = queues;
    await addRetries(queues, 600);
    const web = await start();
    web.work(() => new Promise(() => {}), { concurrency: 8 });
    await runFor(500);
    await stage.settle(queue.add(0, { id: "fresh", delayMs })).then(() => runFor(delayMs + 300));
    expect([kindsOf(queues), runs.at(-1)!.id]).toEqual(["rrrrrrrf", "fresh"]);
    web.requests.length = 0;
    await runFor(3_000);
    expect(web.requests.length, "an idle worker does not keep reading").toBeLessThan(10);
  });

  test("that are due six hours after the first postponement are counted", async () => {
    const { add, start, runFor, runs } = await openQueues();
    await add("a");
    const web = await start();
    web.work(() => Promise.reject(new JobError("429", { retryAfterMs: runs.length === 1 ? 2_000 : 21_599_000 })));
    const count = () => /long_retries_total\{queue="q"\} (\d+)/.exec(web.client.metrics())?.[1];
    expect([await runFor(1_000).then(count), await runFor(2_000).then(count)]).toEqual(["0", "1"]);
  });
});

test.each([
  [1, 25],
  [30, 90],
  [5_000, 250],
])("after claims of %i ms, a rank waits %i ms", (claimMs, rankMs) => {
  expect(upTo(50).reduce((ms) => rankMsAfter(claimMs, ms), 25)).toBeCloseTo(rankMs, 0);
});
