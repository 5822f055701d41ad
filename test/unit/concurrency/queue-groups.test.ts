/** The groups of a `Queue`. On virtual time. */
import { describe, expect, test } from "vitest";
import { type Job, JobError, Queue, StoreError } from "../../../src/index.ts";
import { checkTxn } from "../../../src/kv/validate.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { addOld, commitOps, NONE, oldAdd, openQueues, type Queues, upTo, writes } from "../../support/queues.ts";

const isFinish = (request: Request): boolean => writes(request, "deleteRange", "q/data/");

/** Adds the jobs `<group>0`, `<group>1` and so on, with their numbers as data. */
async function fill({ stage, client }: Queues, group: string, count: number): Promise<void> {
  for (let from = 0; from < count; from += 100) {
    const adds = upTo(Math.min(100, count - from)).map((i) =>
      oldAdd(client, from + i, { group, id: group + (from + i) }),
    );
    await stage.settle(commitOps(client, ...adds));
  }
}

describe("a group", () => {
  test("runs one job at a time, in commit order, whatever the clocks", async () => {
    const { stage, start, runFor, keys } = await openQueues();
    const webs = [await start(), await start()];
    stage.cluster.setClock(webs[0]!.name, 1, 3_600_000);
    for (const n of [0, 2, 4, 6]) {
      const { client } = webs[(n / 2) % 2]!;
      const add = (data: number) => new Queue(client, "q").op.add(data, { group: "g" });
      await stage.settle(
        client
          .txn()
          .then(add(n), add(n + 1))
          .commit(),
      );
    }
    const events: string[] = [];
    for (const web of webs)
      web.work(({ data }) => events.push(`${data}`) && web.sleep(50).then(() => events.push(".")), { concurrency: 4 });
    await runFor(2_000);
    expect(events.join("")).toBe("0.1.2.3.4.5.6.7.");
    expect((await keys("q/")).filter((key) => !key.startsWith("q/workers/"))).toEqual([]);
  });

  test("takes turns with the others, and a long inbox does not delay them", async () => {
    const queues = await openQueues();
    await fill(queues, "a", 600);
    await fill(queues, "a/1", 3);
    const web = await queues.start();
    web.work(() => web.sleep(100));
    await queues.runFor(1_000);
    const ids = queues.runs.map(({ id }) => id);
    expect(ids.slice(0, 7).filter((id) => id.startsWith("a/1"))).toEqual(["a/10", "a/11", "a/12"]);
    expect(ids.filter((id) => !id.startsWith("a/1")).slice(0, 4)).toEqual(["a0", "a1", "a2", "a3"]);
  });

  test("waits for a retry without a write, and goes on after a failure", async () => {
    const queues = await openQueues();
    const { stage, client, start, runFor, runs, failed } = queues;
    await fill(queues, "g", 3);
    const fn = ({ id }: Job): void => {
      if (runs.length === 1) throw new JobError("HTTP 429", { retryAfterMs: 20_000 });
      if (runs.length === 3) throw new Error(`no ${id}`, { cause: new JobError("HTTP 410", { retry: false }) });
    };
    const worker = (await start()).work(fn, { attempts: 2 });
    await runFor(1_000);
    const revision = async () => (await stage.settle(client.get("x"))).revision;
    const before = await revision();
    await runFor(18_000);
    expect([await revision(), runs.length]).toEqual([before, 1]);
    await runFor(2_000);
    expect(runs.map(({ id, attempt }) => `${id}.${attempt}`)).toEqual(["g0.1", "g0.1", "g1.1", "g2.1"]);
    const [failure] = await failed();
    expect(failure).toMatchObject({ id: "g1", group: "g", attempts: 1, error: "no g1: HTTP 410" });

    worker.stop();
    await stage.settle(addOld(client, 0, { group: "g", id: "earlier" }));
    await stage.settle(failure!.retry());
    (await start()).work();
    await runFor(1_000);
    expect(runs.slice(4).map(({ id }) => id)).toEqual(["earlier", "g1"]);
  });

  test("hands over across removed and unreadable jobs, and to a job that is added during the finish", async () => {
    const queues = await openQueues();
    const { stage, queue, start, runFor, runs, counts } = queues;
    await fill(queues, "g", 40);
    const web = await start();
    web.work(() => runs.length === 1 && web.sleep(5_000));
    await runFor(500);
    await stage.settle(Promise.all(upTo(38).map(async (i) => (await queue.get(`g${i + 1}`))!.remove())));
    await stage.settle(queues.client.put("q/held/g/0000000000000020", "{}"));
    web.fault = (request, send) => {
      if (!isFinish(request) || runs.length < 2) return undefined;
      web.fault = undefined;
      return addOld(queues.client, 0, { group: "g", id: "late" })
        .then(() => web.sleep(500))
        .then(send);
    };
    await runFor(6_000);
    expect([runs.map(({ id }) => id), await counts()]).toEqual([["g0", "g39", "late"], { ...NONE, held: 1 }]);
  });

  test("with a long inbox is read about once by each worker, also if the winner dies", async () => {
    const { stage, queue, start, runFor, keys } = await openQueues();
    await stage.settle(queue.addMany(upTo(1_500).map((data) => ({ data, group: "g" }))));
    const webs = [await start(), await start(), await start()];
    const isSort = (request: Request) => writes(request, "deleteRange", "q/inbox/");
    for (const web of webs) {
      web.fault = (request, send) => (isSort(request) ? web.sleep(200).then(send) : undefined);
      web.work(() => new Promise(() => {}));
    }
    await runFor(5_000);
    const sorts = webs.map(({ requests }) => requests.filter(isSort).length);
    expect(sorts.toSorted((a, b) => a - b).slice(0, 2)).toEqual([1, 1]);
    webs[sorts.indexOf(Math.max(...sorts))]!.host.kill("process");
    await runFor(12_000);
    expect(await keys("q/inbox/")).toEqual([]);
  });

  test("whose first job was deleted by hand goes on after a clear", async () => {
    const { stage, client, queue, start, runFor, runs, keys } = await openQueues();
    await stage.settle(queue.addMany([1, 2].map((data) => ({ data, group: "g" }))));
    (await start()).work(() => runs.length === 1 && Promise.reject(new Error("boom")), { backoffMs: 60_000 });
    await runFor(500);
    await stage.settle(client.delete("q/delayed/", { prefix: true }));
    expect(await stage.settle(queue.clear({ group: "g" }))).toBe(1);
    await stage.settle(queue.add(3, { group: "g" }));
    await runFor(500);
    expect([runs.length, await keys("q/")]).toEqual([2, [expect.stringContaining("workers")]]);
  });

  test.each(["TOO_MANY_OPS", "REQUEST_TOO_LARGE"] as const)("is sorted in smaller batches after %s", async (code) => {
    const queues = await openQueues();
    await fill(queues, "g", 20);
    const web = await queues.start();
    web.fault = (request, send) =>
      request.kind !== "txn"
        ? undefined
        : Promise.try(() => checkTxn(request, 10)).then(send, () => Promise.reject(new StoreError(code)));
    web.work();
    await queues.runFor(2_000);
    expect(queues.runs.map(({ id }) => id)).toEqual(upTo(20).map((i) => `g${i}`));
  });

  test("starts no job in a full store, and a finish waits for space without a second run", async () => {
    const queues = await openQueues();
    const { stage, client, start, runFor, runs, counts } = queues;
    await fill(queues, "a", 2);
    await fill(queues, "b", 1);
    await fill(queues, "c", 1);
    const web = await start();
    web.work(() => web.sleep(1_000), { concurrency: 2 });
    await runFor(500);
    const emptyStore = await stage.fill(client);
    await runFor(12_000);
    expect([runs.length, await counts()]).toEqual([2, { ...NONE, ready: 1, held: 1, running: 1 }]);
    await emptyStore();
    await runFor(8_000);
    expect([runs.map(({ id }) => id).sort(), await counts()]).toEqual([["a0", "a1", "b0", "c0"], NONE]);
  });

  test("can be cleared in a full store, also while its head waits to hand over", async () => {
    const queues = await openQueues();
    const { stage, client, queue, start, runFor, runs, keys } = queues;
    for (const group of ["a", "b"]) await fill(queues, group, 3);
    const web = await start();
    web.work(() => web.sleep(1_000));
    await runFor(500);
    await stage.fill(client);
    await runFor(1_000);
    expect(await stage.failure(queue.clear({ state: "ready" }))).toMatchObject({ code: "NO_SPACE" });
    const removed = await stage.settle(Promise.all(["a", "b"].map((group) => queue.clear({ group }))));
    await runFor(2_000);
    expect([removed.sort(), runs.length, await keys("q/")]).toEqual([[2, 3], 1, [expect.stringContaining("workers")]]);
  });
});
