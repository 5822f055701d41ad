/** `Queue.addMany`. On virtual time. */
import { expect, test } from "vitest";
import { Queue, StoreError } from "../../../src/index.ts";
import { checkTxn } from "../../../src/kv/validate.ts";
import { lostResponse, NONE, openQueues, upTo } from "../../support/queues.ts";

const numbers = (count: number) => upTo(count).map((data) => ({ data }));

test("adds in order, in transactions that etcd accepts, and the last add of an id wins", async () => {
  const { stage, start, runFor } = await openQueues();
  const [web, got] = [await start(), [] as unknown[]];
  const large = upTo(20).map((n) => ({ data: "x".repeat(60_000), id: `large ${n}` }));
  const grouped = numbers(150).map((job) => ({ ...job, group: "g" }));
  const results = await stage.settle(
    web.queue.addMany([{ data: "draft", id: "a" }, { data: "final", id: "a" }, ...large, ...grouped]),
  );
  expect([results.length, ...results.slice(0, 2)]).toEqual([172, { id: "a", added: true }, { id: "a", added: false }]);
  web.work(({ id, data }) => id.startsWith("large") || got.push(data), { concurrency: 8 });
  await runFor(5_000);
  expect([got.filter((data) => data !== "final"), got.length]).toEqual([upTo(150), 151]);
  expect(await stage.settle(web.queue.addMany([]))).toEqual([]);
});

test.each([
  [{ data: new Set() }, "INVALID_VALUE"],
  [{ data: "late" }, "INVALID_VALUE"],
  [{ data: 1, delay: 5 }, "INVALID_REQUEST"],
  [{ data: 1, id: "a", group: "g" }, "INVALID_REQUEST"],
  ["only data", "INVALID_REQUEST"],
])("the invalid job %j adds none, and is named", async (job, code) => {
  const { stage, client, keys } = await openQueues();
  const queue = new Queue<unknown>(client, "q", async (data) =>
    data === "late" ? Promise.reject(new Error("no")) : data,
  );
  const error = await stage.failure(queue.addMany([...numbers(150), job as never]));
  expect(error).toMatchObject({ code, outcome: "rejected", message: expect.stringContaining("jobs[150]") });
  expect(await keys("q/")).toEqual([]);
});

test.each([
  [0, new StoreError("NO_SPACE"), { outcome: "rejected", details: { added: 0, uncertain: 0 } }],
  [1, new StoreError("NO_SPACE"), { outcome: "unknown", details: { added: 100, uncertain: 0 } }],
  [2, lostResponse(), { outcome: "unknown", details: { added: 200, uncertain: 50 } }],
])("an error after %i transactions says which jobs exist", async (count, cause, expected) => {
  const { stage, start, counts } = await openQueues();
  const web = await start();
  let sent = 0;
  web.fault = ({ kind }) => (kind === "txn" && sent++ >= count ? Promise.reject(cause) : undefined);
  expect(await stage.failure(web.queue.addMany(numbers(250)))).toMatchObject({ code: cause.code, ...expected });
  expect(await counts()).toEqual({ ...NONE, ready: expected.details.added });
});

test("a sparse list fails at its first hole, whatever its length", async () => {
  const { stage, queue } = await openQueues();
  const error = await stage.failure(queue.addMany(Object.assign(numbers(2), { length: 2 ** 32 - 1 })));
  expect(error).toMatchObject({ code: "INVALID_REQUEST", message: expect.stringContaining("jobs[2]") });
});

test("an abort adds no further job", async () => {
  const { stage, queue, counts } = await openQueues();
  const error = await stage.failure(queue.addMany(numbers(3), { signal: AbortSignal.abort() }));
  expect([error, await counts()]).toMatchObject([{ code: "CANCELLED", details: { added: 0 } }, NONE]);
});

test("the transactions shrink if the members allow only small ones", async () => {
  const { stage, start } = await openQueues();
  const web = await start();
  web.fault = (request, send) =>
    request.kind === "txn" ? Promise.try(() => checkTxn(request, 9)).then(send) : undefined;
  await stage.settle(web.queue.addMany(numbers(120)));
  expect(await stage.settle(web.queue.counts())).toEqual({ ...NONE, ready: 120 });
});
