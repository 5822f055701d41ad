/** Groups and repeated ids of a `Queue`. On virtual time. */
import { describe, expect, test } from "vitest";
import { type Job, JobError, op, Queue } from "../../../src/index.ts";
import { checkTxn } from "../../../src/kv/validate.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { NONE, openQueues, type Queues, upTo, writes } from "../../support/queues.ts";

const isClaim = (request: Request): boolean => writes(request, "put", "q/running/");
const isFinish = (request: Request): boolean => writes(request, "deleteRange", "q/data/");

/** Adds the jobs `<group>0`, `<group>1` and so on, with their numbers as data. */
async function fill({ stage, client, queue }: Queues, group: string, count: number): Promise<void> {
  for (let from = 0; from < count; from += 100) {
    const adds = upTo(Math.min(100, count - from)).map((i) =>
      queue.op.add(from + i, { group, id: group + (from + i) }),
    );
    await stage.settle(
      client
        .txn()
        .then(...adds)
        .commit(),
    );
  }
}

describe("a group", () => {
  test("runs one job at a time, in commit order, whatever the clocks and the ids", async () => {
    const { stage, start, runFor, keys } = await openQueues();
    const webs = [await start(), await start()];
    stage.cluster.setClock(webs[0]!.name, 1, 3_600_000);
    for (const n of [0, 2, 4, 6]) {
      const { client } = webs[(n / 2) % 2]!;
      const add = (data: number) => new Queue(client, "q").op.add(data, { group: "g", id: `${9 - data}` });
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
    await stage.settle(queues.queue.add(0, { group: "g", id: "earlier" }));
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
      return queue
        .add(0, { group: "g", id: "late" })
        .then(() => web.sleep(500))
        .then(send);
    };
    await runFor(6_000);
    expect([runs.map(({ id }) => id), await counts()]).toEqual([["g0", "g39", "late"], { ...NONE, held: 1 }]);
  });

  test("is sorted in smaller batches if the members allow only small transactions", async () => {
    const queues = await openQueues();
    await fill(queues, "g", 20);
    const web = await queues.start();
    web.fault = (request, send) =>
      request.kind === "txn" ? Promise.try(() => checkTxn(request, 10)).then(send) : undefined;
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

describe("a repeated add", () => {
  test("gives a waiting job its data, and keeps its due time", async () => {
    const { stage, queue, start, runFor, counts } = await openQueues();
    const got: unknown[] = [];
    (await start()).work(({ data }) => got.push(data));
    for (const n of upTo(3)) await stage.settle(queue.add(n, { id: "a", delayMs: 2_000 })).then(() => runFor(500));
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

  test("during a run goes behind the jobs that its group has at the end of that run", async () => {
    const { stage, queue, start, runFor, runs } = await openQueues();
    const web = await start();
    web.work(() => web.sleep(500));
    for (const id of ["a", "a", "b"]) await stage.settle(queue.add(0, { id, group: "g" })).then(() => runFor(100));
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
    await add("a", "b").then(() => add("a", "b"));
    // A worker of version 1 finishes "a", and leaves `next/`.
    const { cursor } = (await stage.settle(queue.get("a")))!;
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
