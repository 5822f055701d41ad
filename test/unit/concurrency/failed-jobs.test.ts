/** `onFailed` and `keepFailedMs` of a worker. On virtual time. */
import { describe, expect, test } from "vitest";
import { waitingValue } from "../../../src/concurrency/queue/format.ts";
import { changeFailed } from "../../../src/concurrency/queue/inspect/changes.ts";
import { type FailingJob, type Job, JobError, op, StoreError } from "../../../src/index.ts";
import { commitOps, NONE, openQueues, upTo, writes } from "../../support/queues.ts";

const boom = () => Promise.reject(new Error("boom"));
const forEver = () => new Promise<never>(() => {});
const mark = ({ id, error }: FailingJob) => [op.put(`marks/${id}`, error)];

describe("onFailed", () => {
  test("commits its operations with each kind of failure, once, also after a lost response", async () => {
    const { add, start, runFor, get } = await openQueues();
    await add("throws", "hangs", "refuses", "recovers");
    const web = await start();
    web.loseResponse((request) => writes(request, "put", "marks/"));
    const fn = ({ id, attempt }: Job) => {
      if (id === "hangs") return forEver();
      return (id !== "recovers" || attempt === 1) && Promise.reject(new JobError(id, { retry: id !== "refuses" }));
    };
    web.work(fn, { attempts: 2, backoffMs: 10, timeoutMs: 500, onFailed: mark });
    await runFor(3_000);
    const [marks, failures] = [await get("marks/"), await get("q/failed/")];
    expect(marks.map((kv) => [kv.keyText(), kv.version])).toEqual(
      ["hangs", "refuses", "throws"].map((id) => [`marks/${id}`, 1]),
    );
    expect(marks.map((kv) => kv.modRevision).sort()).toEqual(failures.map((kv) => kv.modRevision).sort());
  });

  test.each([
    ["throws", boom, "boom (onFailed has failed: boom)"],
    ["hangs", forEver, "boom (onFailed has failed: it has timed out after 30000 ms)"],
    ["is rejected", () => [op.put("", "")], "boom (onFailed has failed: etcdserver: key is not provided)"],
    ["returns no operations", () => [7], expect.stringContaining("onFailed has failed")],
    ["only logs", () => 7, "boom"],
  ])("that %s does not keep the job from failing", async (_, onFailed, error) => {
    const { add, start, runFor, failed, runs } = await openQueues();
    await add("a");
    (await start()).work(boom, { attempts: 1, onFailed });
    await runFor(onFailed === forEver ? 31_000 : 500);
    expect([runs.length, await failed()]).toMatchObject([1, [{ error }]]);
  });

  test("may return one operation, which may add the job's own id", async () => {
    const { add, start, runFor, counts } = await openQueues();
    await add("a");
    const web = await start();
    web.work(boom, { attempts: 1, onFailed: ({ id }) => web.queue.op.add(0, { id, delayMs: 60_000 }) });
    await runFor(500);
    expect(await counts()).toEqual({ ...NONE, delayed: 1, failed: 1 });
  });

  test("loses no operation in a full store", async () => {
    const { add, start, runFor, failed, keys } = await openQueues();
    await add("a");
    const web = await start();
    web.fault = (request) =>
      writes(request, "put", "marks/") ? Promise.reject(new StoreError("NO_SPACE")) : undefined;
    web.work(boom, { attempts: 1, onFailed: mark });
    await runFor(500);
    web.fault = undefined;
    await runFor(6_000);
    expect([await failed(), await keys("marks/")]).toMatchObject([[{ error: "boom" }], ["marks/a"]]);
  });

  test.each([
    [4, 1],
    [6, 0],
  ])("for an orphan with %i earlier losses is called %i times, without a run", async (losses, calls) => {
    const { stage, client, start, runFor, runs, failed } = await openQueues();
    const claim = JSON.stringify({ ...JSON.parse(waitingValue({ attempts: 0, losses })), time: 1 });
    await stage.settle(commitOps(client, op.put("q/data/a", '"text"'), op.put("q/running/dead/a", claim)));
    const called: FailingJob[] = [];
    for (const web of [await start(), await start()]) web.work(undefined, { onFailed: (job) => called.push(job) });
    await runFor(1_000);
    const job = { id: "a", data: "text", error: `the job has lost its worker ${losses + 1} times in a row` };
    expect([runs, called, await failed()]).toMatchObject([[], Array(calls).fill(job), [job]]);
  });
});

test("keepFailedMs removes the old failures, and no later job with their ids", async () => {
  const { stage, queue, add, start, runFor, failed, keys } = await openQueues();
  for (const web of [await start(), await start()]) web.work(boom, { attempts: 1, keepFailedMs: 8_000 });
  await add(...upTo(20).map(String)).then(() => runFor(7_000));
  expect(await failed()).toHaveLength(20);
  await add("young").then(() => stage.settle(queue.add(0, { id: "0", delayMs: 60_000 })));
  await runFor(7_000);
  expect([await failed(), await stage.settle(queue.get("0"))]).toMatchObject([[{ id: "young" }], { state: "delayed" }]);
  expect(await keys("q/at/")).toEqual(["q/at/0", "q/at/young"]);
});

test("the retries of a group keep their order, although the clocks of the workers differ", async () => {
  const { stage, queue, start, runFor } = await openQueues();
  const [ahead, other, got] = [await start(), await start(), [] as unknown[]];
  let isBroken = true;
  stage.cluster.setClock(ahead.name, 1, 200);
  for (const web of [ahead, other])
    web.work(({ data }) => (isBroken ? Promise.reject(new JobError("no", { retry: false })) : got.push(data)));
  await runFor(500);
  await stage.settle(queue.addMany(upTo(8).map((data) => ({ data, group: "g" }))));
  await runFor(3_000);
  isBroken = false;
  await stage.settle(changeFailed(queue.host, "retry", { call: {}, onResult() {} }));
  await runFor(3_000);
  expect(got).toEqual(upTo(8));
});
