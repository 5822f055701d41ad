/** Adds of an id that is in its `Queue` already. On virtual time. */
import { describe, expect, test } from "vitest";
import { waitingValue } from "../../../src/concurrency/queue/format.ts";
import { type Job, type JobState, op, Queue } from "../../../src/index.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { addOld, commitOps, NONE, openQueues, upTo, writes } from "../../support/queues.ts";

const isClaim = (request: Request): boolean => writes(request, "put", "q/running/");
const isMove = (request: Request): boolean => writes(request, "deleteRange", "q/next/");
const boom = () => Promise.reject(new Error("boom"));

describe("a repeated add", () => {
  test("with keepDueTime gives a waiting job its data, and keeps its due time", async () => {
    const { stage, queue, start, runFor, counts } = await openQueues();
    const got: unknown[] = [];
    (await start()).work(({ data }) => got.push(data));
    for (const n of upTo(3))
      await stage.settle(queue.add(n, { id: "a", delayMs: 2_000, keepDueTime: true })).then(() => runFor(500));
    expect([got, await counts()]).toEqual([[], { ...NONE, delayed: 1 }]);
    await runFor(700);
    expect([got, await counts()]).toEqual([[2], NONE]);
  });

  test.each(["finishes", "fails"])("during a run that %s causes one more run, with the last data", async (end) => {
    const { stage, queue, start, runFor, failed, counts } = await openQueues();
    const got: unknown[] = [];
    for (const web of [await start(), await start()]) {
      const fn = async ({ data }: Job): Promise<void> => {
        await web.sleep(1_000);
        if (got.push(data) === 1 && end === "fails") throw new Error("boom");
      };
      web.work(fn, { attempts: 1 });
    }
    for (const n of upTo(3)) await stage.settle(queue.add(n, { id: "a" })).then(() => runFor(250));
    expect(await counts()).toEqual({ ...NONE, running: 1, held: 1 });
    await runFor(1_700);
    expect([got, (await failed()).map(({ data }) => data)]).toEqual([[0, 2], end === "fails" ? [0] : []]);
  });

  test("of release 0.3.0 during a run goes behind the jobs that its group has at the end of that run", async () => {
    const { stage, client, start, runFor, runs } = await openQueues();
    const web = await start();
    web.work(() => web.sleep(500));
    for (const id of ["a", "a", "b"]) await stage.settle(addOld(client, 0, { id, group: "g" })).then(() => runFor(100));
    await runFor(2_000);
    expect(runs.map(({ id }) => id)).toEqual(["a", "b", "a"]);
  });

  test("in the job's own commit runs it again, also from another namespace", async () => {
    const { stage, start, runFor } = await openQueues();
    const web = await start();
    const [inner, outer] = [new Queue<number>(web.client.namespace("app/"), "q"), new Queue(web.client, "app/q")];
    await stage.settle(
      web.client
        .txn()
        .then(inner.op.add(0, { id: "a" }))
        .commit(),
    );
    const got: unknown[] = [];
    const again = (data: number) => (data < 2 ? [inner.op.add(data + 1, { id: "a", delayMs: 1_000 })] : []);
    web.work(({ data, commit }) => got.push(data) && commit(again(data as number)), {}, outer);
    await runFor(1_500);
    expect(got).toEqual([0, 1]);
    await runFor(2_000);
    expect([got, await stage.settle(inner.counts())]).toEqual([[0, 1, 2], NONE]);
  });

  test("runs once if it comes between a lost claim and its resend", async () => {
    const { queue, add, start, runFor } = await openQueues();
    await add("a");
    const [web, got] = [await start(), [] as unknown[]];
    web.loseResponse(isClaim, () => queue.add("new", { id: "a" }));
    web.work(({ data }) => got.push(data));
    await runFor(2_000);
    expect(got).toEqual(["new"]);
  });

  test("cannot be removed while its id runs, because a retry would run its data", async () => {
    const { stage, queue, start, runFor } = await openQueues();
    await stage.settle(queue.add(1, { id: "a" }));
    const web = await start();
    web.work(() => web.sleep(5_000));
    await runFor(500);
    await stage.settle(queue.add(2, { id: "a" }));
    const [repeated] = await stage.settle(Array.fromAsync(queue.jobs({ state: "held" })));
    expect([repeated!.data, await stage.settle(repeated!.remove())]).toEqual([2, false]);
  });

  test("never runs after a later add, or after a removal", async () => {
    const { stage, client, queue, add, start, runFor } = await openQueues();
    const { cursor } = (await add("a", "b").then(() => stage.settle(queue.get("a"))))!;
    await add("a", "b");
    // The job "a" ends, and its worker stops before it has dealt with `next/`.
    await stage.settle(
      client
        .txn()
        .then(op.delete(`q/${cursor}`), op.delete("q/data/a"))
        .commit(),
    );
    await stage.settle(queue.add("later", { id: "a", delayMs: 60_000 }));
    await stage.settle(queue.get("b").then((job) => job!.remove()));
    expect(await stage.settle(queue.counts())).toEqual({ ...NONE, delayed: 1 });
    const got: unknown[] = [];
    (await start()).work(({ data }) => got.push(data));
    await runFor(1_000);
    expect(got).toEqual([]);
  });

  test("during an unclaimed run is not finished by that run", async () => {
    const { stage, client, queue, start, runFor, counts } = await openQueues();
    await stage.settle(queue.add("old", { id: "a", delayMs: 1_000 }));
    const [web, got] = [await start(), [] as unknown[]];
    web.work(({ data }) => got.push(data) && web.sleep(1_000));
    await runFor(500);
    const emptyStore = await stage.fill(client);
    await runFor(1_000);
    await emptyStore();
    await stage.settle(queue.add("new", { id: "a" }));
    await runFor(8_000);
    expect([got, await counts()]).toEqual([["old", "new"], NONE]);
  });
});

describe("the last add wins:", () => {
  test.each([
    [60_000, 1_000],
    [1_000, 4_000],
    [60_000, 0],
  ])("a job that was due after %i ms runs after %i ms", async (first, second) => {
    const { stage, queue, start, runFor, runs } = await openQueues();
    (await start()).work();
    await stage.settle(queue.add(1, { id: "a", delayMs: first })).then(() => runFor(500));
    const addedAt = stage.now;
    await stage.settle(queue.add(2, { id: "a", delayMs: second })).then(() => runFor(5_000));
    expect(runs.map(({ at }) => Math.floor((at - addedAt) / 200))).toEqual([second / 200]);
  });

  test.each([false, true])("it resets the attempts and the backoff, unless keepDueTime is %s", async (keepDueTime) => {
    const { stage, queue, add, start, runFor, runs } = await openQueues();
    await add("a");
    (await start()).work(() => runs.length === 1 && boom(), { backoffMs: 8_000 });
    await runFor(500);
    await stage.settle(queue.add(2, { id: "a", keepDueTime })).then(() => runFor(500));
    expect(runs).toHaveLength(keepDueTime ? 1 : 2);
    await runFor(8_000);
    expect(runs.map(({ attempt }) => attempt)).toEqual([1, keepDueTime ? 2 : 1]);
  });

  test("its data does not start early after the failure of the run before it", async () => {
    const { queue, add, start, runFor, runs } = await openQueues();
    await add("a");
    const web = await start();
    // So the claim of the retry comes first.
    web.fault = (request, send) => (isMove(request) ? web.sleep(300).then(send) : undefined);
    web.work(() => runs.length === 1 && queue.add(2, { id: "a", delayMs: 4_000 }).then(boom), { backoffMs: 1 });
    await runFor(6_000);
    expect(runs.map(({ at }) => Math.floor((at - runs[0]!.at) / 1_000))).toEqual([0, 4]);
  });

  test.each([
    ["due time", { delayMs: 15_000 }, isClaim, { state: "delayed" }],
    ["priority", { priority: "high" }, isMove, { priority: "high" }],
  ] as const)("its %s outlasts a crash of the worker that has claimed it", async (_, options, isLast, expected) => {
    const { stage, queue, add, start, runFor, runs } = await openQueues();
    await add("a");
    const web = await start();
    web.fault = (request, send) => {
      if (!isClaim(request)) return isMove(request) ? new Promise(() => {}) : undefined;
      const added = isMove(request) ? Promise.resolve() : queue.add(2, { id: "a", ...options });
      return added.then(send).finally(() => isLast(request) && web.host.kill("process"));
    };
    web.work(undefined, { ttl: 2 });
    await runFor(500);
    runs.length = 0;
    (await start()).work(() => new Promise(() => {}));
    await runFor(8_000);
    expect(await stage.settle(queue.get("a"))).toMatchObject({ data: 2, ...expected });
    expect(runs).toHaveLength("delayMs" in options ? 0 : 1);
  });

  test("its data does not start early in a full store, where no worker can move the job", async () => {
    const { stage, client, queue, start, runFor, runs } = await openQueues();
    const web = await start();
    web.fault = (request, send) => (isMove(request) ? web.sleep(1_000).then(send) : undefined);
    web.work();
    await runFor(500);
    for (const id of ["a", "b"]) await stage.settle(queue.add(1, { id, delayMs: 2_000 }));
    await stage.settle(queue.add(2, { id: "a", delayMs: 12_000 }));
    const emptyStore = await stage.fill(client);
    await runFor(6_000);
    expect([runs.map(({ id }) => id), web.requests.length < 200]).toEqual([["b"], true]);
    await emptyStore();
    await runFor(8_000);
    expect(runs.map(({ id }) => id)).toEqual(["b", "a"]);
  });

  test("a due job keeps its place, so an id that is added without a pause still runs", async () => {
    const { stage, queue, add, start, runFor, runs } = await openQueues();
    await add("first").then(() => add("busy"));
    await stage.settle(queue.addMany(upTo(50).map((data) => ({ data }))));
    const [web, adder] = [await start(), await start()];
    web.work(() => web.sleep(200));
    void (async () => {
      for (const n of upTo(100)) await adder.queue.add(n, { id: "busy" });
    })();
    await runFor(600);
    expect(runs.slice(0, 2).map(({ id }) => id)).toEqual(["first", "busy"]);
  });

  test("a job keeps up to four of its losses", async () => {
    const { stage, client, queue, start, runFor, get } = await openQueues();
    const index = op.put("q/ready/0000000000000001/a", waitingValue({ attempts: 3, losses: 6 }));
    await stage.settle(commitOps(client, op.put("q/data/a", "1"), index));
    await stage.settle(queue.add(2, { id: "a" }));
    (await start()).work(() => new Promise(() => {}));
    await runFor(500);
    expect((await get("q/running/"))[0]!.json()).toMatchObject({ attempts: 0, losses: 4 });
  });

  test("retryingMs goes on, but not during the delays of the adds", async () => {
    const { stage, queue, add, start, runFor } = await openQueues();
    await add("a");
    const seen: number[] = [];
    (await start()).work(({ retryingMs }) => seen.push(retryingMs) && boom(), { backoffMs: 60_000 });
    await runFor(2_000);
    await add("a").then(() => runFor(1_000));
    for (const n of upTo(3)) await stage.settle(queue.add(n, { id: "a", delayMs: 3_000 })).then(() => runFor(1_000));
    await runFor(3_000);
    expect(seen.map((ms) => Math.round(ms / 1_000))).toEqual([0, 2, 3]);
  });

  test("without a worker, get, jobs and counts show the job once, as the add has made it", async () => {
    const { stage, queue, counts } = await openQueues();
    const adds = [
      { id: "later", delayMs: 60_000 },
      { id: "sooner", priority: "high" },
      { id: "kept", keepDueTime: true },
    ] as const;
    await stage.settle(queue.addMany(adds.map(({ id }) => ({ id, data: 1, delayMs: id === "later" ? 0 : 9_000 }))));
    await stage.settle(queue.addMany([{ data: 1 }, ...adds.map((options) => ({ ...options, data: 2 }))]));
    const list = (state: JobState, after?: string) => stage.settle(Array.fromAsync(queue.jobs({ state, after })));
    const [ready, delayed] = [await list("ready"), await list("delayed")];
    expect([ready, delayed, await list("held"), await counts()]).toMatchObject([
      [{ data: 1 }, { id: "sooner", data: 2, priority: "high" }],
      [{ id: "kept", data: 2 }, { id: "later" }],
      [],
      { ...NONE, ready: 2, delayed: 2 },
    ]);
    expect([await list("ready", ready[0]!.cursor), await list("delayed", delayed[0]!.cursor)]).toMatchObject([
      [{ id: "sooner" }],
      [{ id: "later" }],
    ]);
    expect(await stage.settle(queue.get("later"))).toMatchObject({ state: "delayed", dueAt: delayed[1]!.dueAt });
    expect([await stage.settle(delayed[1]!.retry()), await counts()]).toMatchObject([true, { ready: 3, delayed: 1 }]);
  });

  test("clear spares the jobs that an add has postponed, also those that its list shows at their old times", async () => {
    const { stage, queue } = await openQueues();
    for (const delayMs of [0, 60_000])
      await stage.settle(queue.addMany(upTo(110).map((n) => ({ data: n, id: `${n}`, delayMs }))));
    expect(await stage.settle(queue.clear({ state: "ready" }))).toBe(0);
  });

  test.each([false, true])("remove and retry spare an add that they have not seen (a worker: %s)", async (works) => {
    const { stage, queue, start, runFor } = await openQueues();
    if (works) (await start()).work();
    const add = (data: number) => stage.settle(queue.add(data, { id: "a", delayMs: 60_000, keepDueTime: true }));
    const seen = (await add(1).then(() => stage.settle(queue.get("a"))))!;
    await add(2).then(() => runFor(500));
    expect([await stage.settle(seen.remove()), await stage.settle(seen.retry())]).toEqual([false, false]);
    expect(await stage.settle(queue.get("a"))).toMatchObject({ data: 2, state: "delayed" });
  });

  test("a failed job is not retried after a later add has run, or has failed too", async () => {
    const { stage, queue, start, runFor, failed } = await openQueues();
    const worker = (await start()).work(({ data }) => data !== "good" && boom(), { attempts: 1 });
    for (const [id, data] of ["a bad", "a good", "b bad", "b worse"].map((text) => text.split(" ")))
      await stage.settle(queue.add(data, { id })).then(() => runFor(200));
    worker.stop();
    const results = [];
    for (const job of await failed()) results.push([job.data, await stage.settle(job.retry())].join());
    expect(results).toEqual(["bad,false", "bad,false", "worse,true"]);
  });

  test("an id whose index key was deleted by hand runs again", async () => {
    const { stage, client, queue, start, runFor, counts } = await openQueues();
    const got: unknown[] = [];
    (await start()).work(({ data }) => got.push(data));
    await stage.settle(queue.add(1, { id: "a", delayMs: 60_000 }));
    await stage.settle(client.delete("q/delayed/", { prefix: true }));
    await stage.settle(queue.add(2, { id: "a" })).then(() => runFor(6_000));
    expect([got, await counts()]).toEqual([[2], NONE]);
  });

  test.each([60_000, 0])("a worker reads only single keys for an add with a delay of %i ms", async (delayMs) => {
    const { stage, queue, start, runFor } = await openQueues();
    const webs = [await start(), await start()];
    for (const web of webs) web.work(() => new Promise(() => {}));
    await stage.settle(queue.add(0, { id: "a", delayMs })).then(() => runFor(1_000));
    for (const web of webs) web.requests.length = 0;
    for (const n of upTo(5)) await stage.settle(queue.add(n, { id: "a", delayMs })).then(() => runFor(200));
    const reads = webs.flatMap(({ requests }) => requests.filter((each) => each.kind === "range"));
    expect([reads.length > 0, reads.filter(({ rangeEnd }) => rangeEnd !== undefined)]).toEqual([true, []]);
  });
});
