/** How the jobs of a `Queue` are found, listed, retried and removed. On virtual time. */
import { expect, test } from "vitest";
import { waitingValue } from "../../../src/concurrency/queue/format.ts";
import { changeFailed } from "../../../src/concurrency/queue/inspect/changes.ts";
import { type Job, JobError, type JobState, type JobsOptions, op, Queue } from "../../../src/index.ts";
import { thrown } from "../../support/failure.ts";
import { addOld, NONE, openQueues, upTo } from "../../support/queues.ts";

/** A queue with a job in each state. The data of a job is its name here. */
async function openStates() {
  const queues = await openQueues();
  const { stage, queue, start, runFor } = queues;
  const web = await start();
  const fn = async ({ data }: Job): Promise<void> => {
    if (data === "failed") throw new JobError("no such domain", { retry: false });
    if (data === "retried") throw new Error("x".repeat(300));
    await web.sleep(20_000);
  };
  web.work(fn, { backoffMs: 600_000 });
  const ids = new Map<string, string>();
  const all = {
    failed: {},
    retried: { group: "other" },
    running: { group: "g" },
    held: { group: "g" },
    ready: { id: "own id" },
    delayed: { delayMs: 90_000 },
  };
  for (const [name, options] of Object.entries(all)) {
    ids.set(name, (await stage.settle(queue.add(name, options))).id);
    await runFor(200);
  }
  const find = (name: string) => stage.settle(queue.get(ids.get(name)!));
  const list = (options: JobsOptions) => stage.settle(Array.fromAsync(queue.jobs(options)));
  return { ...queues, web, ids, find, list };
}

test("get and jobs show a job in each state, and get scans no waiting jobs", async () => {
  const { stage, web, ids, list, counts } = await openStates();
  const now = stage.world.clock.wallNow();
  const wanted: Record<string, { state: JobState } & Record<string, unknown>> = {
    failed: { state: "failed", attempts: 1, error: "no such domain", failedAt: expect.closeTo(now, -4) },
    retried: { state: "delayed", attempts: 1, error: "x".repeat(200), group: "other" },
    running: { state: "running", attempts: 0, error: undefined, group: "g" },
    held: { state: "held", dueAt: undefined, group: "g" },
    ready: { state: "ready", dueAt: expect.closeTo(now, -4), failedAt: undefined },
    delayed: { state: "delayed", dueAt: expect.closeTo(now + 90_000, -4) },
  };
  web.requests.length = 0;
  for (const [data, fields] of Object.entries(wanted)) {
    const job = { ...fields, data, id: ids.get(data) };
    expect(await stage.settle(web.queue.get(job.id!))).toMatchObject(job);
    expect((await list({ state: fields.state })).find(({ id }) => id === job.id)).toMatchObject(job);
  }
  expect(web.requests.filter((each) => each.kind === "range" && each.rangeEnd !== undefined)).toHaveLength(1);
  expect(await counts()).toEqual({ ready: 1, delayed: 2, held: 1, running: 1, failed: 1, workers: 1 });
  expect(await stage.settle(web.queue.get("none"))).toBeUndefined();
});

test("each job but a running one can be removed, and leaves no key", async () => {
  const { stage, ids, find, runFor, runs, keys } = await openStates();
  for (const name of ids.keys()) {
    const job = (await find(name))!;
    expect([await stage.settle(job.remove()), await stage.settle(job.remove())]).toEqual([name !== "running", false]);
  }
  await runFor(21_000);
  expect([runs.length, await keys("q/")]).toEqual([3, [expect.stringContaining("workers")]]);
});

test("retry makes a delayed job ready, and leaves a held or a running one", async () => {
  const { stage, ids, find, counts } = await openStates();
  const results: Record<string, boolean> = {};
  for (const name of ids.keys()) results[name] = await stage.settle((await find(name))!.retry());
  expect(results).toEqual({ failed: true, retried: true, running: false, held: false, ready: true, delayed: true });
  expect([await counts(), await find("retried")]).toMatchObject([
    { ready: 4, delayed: 0, failed: 0 },
    { state: "ready", attempts: 1 },
  ]);
});

test("remove follows a job that has moved, but spares a later job with its id", async () => {
  const { stage, client, queue, add, start, runFor, runs, counts } = await openQueues();
  await add("finishes");
  for (const id of ["head", "moves", "last"]) await stage.settle(addOld(client, 0, { id, group: "g" }));
  const [finishes, head, moves] = await stage.settle(
    Promise.all(["finishes", "head", "moves"].map((id) => queue.get(id))),
  );
  const worker = (await start()).work(({ id }) => id === "head" && Promise.reject(new Error("boom")));
  await runFor(300);
  worker.stop();
  await runFor(100);
  await add("finishes");
  const results = [];
  for (const job of [finishes, moves, head]) results.push(await stage.settle(job!.remove()));
  expect([results, runs.length, await counts()]).toEqual([[false, true, true], 2, { ...NONE, ready: 2 }]);
});

test("jobs goes on after a cursor, and selects a group", async () => {
  const { stage, queue, runFor } = await openQueues();
  const adds = [queue.add("due", { delayMs: 1 }), ...upTo(3).map((n) => queue.add(n))];
  await stage.settle(Promise.all([...adds, ...["a", "a/1"].map((group) => queue.add(group, { group }))]));
  await runFor(10);
  const list = (options: JobsOptions) => stage.settle(Array.fromAsync(queue.jobs(options)));
  const ready = await list({ state: "ready" });
  expect(ready.map(({ data }) => data)).toEqual(["due", 0, 1, 2]);
  for (const [i, { cursor: after }] of ready.entries())
    expect(await list({ state: "ready", after })).toHaveLength(3 - i);
  expect(await list({ state: "held", group: "a" })).toMatchObject([{ data: "a" }]);
  expect(thrown(() => queue.jobs({ state: "done" as never })).code).toBe("INVALID_REQUEST");
});

test("clear removes the jobs of one state or of one group", async () => {
  const { stage, queue, counts } = await openStates();
  const removed = [];
  for (const options of [{ group: "g" }, { state: "delayed", group: "other" }, { state: "failed" }] as const)
    removed.push(await stage.settle(queue.clear(options)));
  expect([removed, await counts()]).toEqual([[1, 1, 1], { ...NONE, ready: 1, delayed: 1, running: 1 }]);
  for (const options of [{}, { state: "running" as never }])
    expect((await stage.failure(queue.clear(options))).code).toBe("INVALID_REQUEST");
});

test("get finds the jobs that version 1 has stored, and its failed jobs only with a scan", async () => {
  const { stage, client, queue } = await openQueues();
  const failure = JSON.stringify({ version: 1, attempts: 1, error: "old", data: "2" });
  const puts = [
    op.put("q/data/a", "1"),
    op.put("q/delayed/9000000000000000/a", waitingValue({ attempts: 0, losses: 0 })),
    op.put("q/failed/0000000000000001/b", failure),
  ];
  await stage.settle(
    client
      .txn()
      .then(...puts)
      .commit(),
  );
  const found = await stage.settle(Promise.all([queue.get("a"), queue.get("b"), queue.get("b", { scanFailed: true })]));
  expect(found).toMatchObject([{ state: "delayed", data: 1 }, undefined, { state: "failed", data: 2 }]);
});

test("readyAgeMs is the time since the oldest ready job became due", async () => {
  const { stage, queue, add, runFor } = await openQueues();
  await stage.settle(queue.add(0, { delayMs: 1_000 }));
  expect(await stage.settle(queue.readyAgeMs())).toBe(0);
  await runFor(3_000).then(() => add("a"));
  expect(await stage.settle(queue.readyAgeMs())).toBeCloseTo(2_000, -3);
});

test("clear spares the job of another group, although a repeated add has named this group", async () => {
  const { stage, client, queue } = await openQueues();
  for (const [id, group] of Object.entries({ plain: undefined, other: "b", own: "a" })) {
    await stage.settle<unknown>(
      group === undefined ? queue.add("first", { id }) : addOld(client, "first", { id, group }),
    );
    await stage.settle(addOld(client, "second", { id, group: "a" }));
  }
  expect(await stage.settle(queue.clear({ group: "a" }))).toBe(1);
  const jobs = await stage.settle(Promise.all(["plain", "other", "own"].map((id) => queue.get(id))));
  expect(jobs).toMatchObject([{ group: undefined, data: "second" }, { group: "b", data: "second" }, undefined]);
});

test("clear shares its writes, and leaves no key", async () => {
  const { stage, start, keys } = await openQueues();
  const { queue, requests } = await start();
  await stage.settle(queue.addMany(upTo(300).map((n) => ({ data: n, id: n % 2 === 0 ? `${n}` : undefined }))));
  requests.length = 0;
  expect([await stage.settle(queue.clear({ state: "ready" })), await keys("q/")]).toEqual([300, []]);
  expect(requests.filter(({ kind }) => kind === "txn").length).toBeLessThan(10);
});

test("the retries of all failed jobs share writes, keep a group's order, and outlast a compaction", async () => {
  const { stage, client, start, runFor } = await openQueues();
  const [web, operator, got] = [await start(), await start(), [] as unknown[]];
  await stage.settle(web.queue.addMany(upTo(60).map((data) => ({ data, group: "g" }))));
  // Each job fails again at once, and must not be retried twice.
  web.work(({ data }) => got.push(data) && Promise.reject(new Error("boom")), { attempts: 1 });
  await runFor(3_000);
  operator.fault = (request, send) =>
    request.kind !== "txn"
      ? undefined
      : send().then(async (response) => {
          await web.sleep(100);
          await client.compact((await client.put("x", "")).revision);
          return response;
        });
  await stage.settle(changeFailed(operator.queue.host, "retry", { call: {}, onResult() {} }));
  await runFor(3_000);
  expect(got).toEqual([...upTo(60), ...upTo(60)]);
  expect(operator.requests.filter(({ kind }) => kind === "txn").length).toBeLessThan(10);
});

test.each(["ready", "delayed", "inbox", "held", "running", "next", "failed", "workers", "inbox/inbox"])(
  "a worker takes no key of the queue q/%s",
  async (name) => {
    const { stage, client, start, runFor, runs, keys } = await openQueues();
    const [outer, web] = [await start(), await start()];
    const inner = new Queue(client, `q/${name}`);
    const fn = ({ data }: Job) => (data === "fails" ? Promise.reject(new Error("boom")) : new Promise(() => {}));
    await stage.settle(inner.addMany([{ data: "fails" }, ...upTo(2).map((data) => ({ data, group: "42" }))]));
    const worker = web.work(fn, { attempts: 1 }, new Queue(web.client, `q/${name}`));
    await runFor(500);
    worker.stop();
    await stage.settle(inner.addMany([{ id: "a" }, { id: "a" }, { group: "42" }].map((job) => ({ ...job, data: 0 }))));
    const [before, runsBefore] = [await keys(`q/${name}/`), runs.length];
    const stopped = outer.work(undefined, { keepFailedMs: 1 });
    await runFor(1_000);
    stopped.stop();
    await runFor(100);
    expect([await keys("q/"), runs.length]).toEqual([before, runsBefore]);
  },
);
