/** What the close of a client does to its workers and its background tasks. On virtual time. */
import { describe, expect, test } from "vitest";
import { onceAborted } from "../../../src/base/abort.ts";
import { runInBackground } from "../../../src/index.ts";
import { outcome } from "../../support/failure.ts";
import { openQueues, writes } from "../../support/queues.ts";

const forEver = () => new Promise<never>(() => {});

describe("a job that outlasts the wait", () => {
  test("goes back for the worker's ttl, which costs no loss, and which no add shortens", async () => {
    const { stage, queue, add, start, runFor, runs, get, warnings } = await openQueues();
    await add("a");
    const web = await start();
    const worker = web.work(forEver, { ttl: 4 });
    await runFor(500);
    await stage.settle(web.client.close());
    const closedAt = stage.now;
    (await start()).work(forEver);
    for (const data of [1, 2]) await stage.settle(queue.add(data, { id: "a" })).then(() => runFor(300));
    await runFor(4_000);
    expect([worker.result, runs[1]!.at - closedAt]).toEqual(["resolved", expect.closeTo(4_000, -3)]);
    expect((await get("q/running/"))[0]!.json()).toMatchObject({ attempts: 0, losses: 0 });
    expect(warnings).toEqual([expect.stringMatching(/"a" .* has outlasted the stop.* 4 s .*graceMs/)]);
  });

  test("delays the close for only a second more in an outage", async () => {
    const { stage, add, start, runFor } = await openQueues();
    await add("a");
    const web = await start();
    web.work(forEver, { ttl: 60 });
    await runFor(500);
    web.fault = (request) => (writes(request, "put", "q/delayed/") ? forEver() : undefined);
    const from = stage.now;
    await stage.settle(web.client.close());
    expect(stage.now - from).toBeCloseTo(11_000, -2);
  });

  test("in onFailed fails without its writes", async () => {
    const { stage, add, start, runFor, failed } = await openQueues();
    await add("a");
    const web = await start();
    web.work(() => Promise.reject(new Error("boom")), { attempts: 1, onFailed: forEver });
    await runFor(500);
    await stage.settle(web.client.close());
    expect(await failed()).toMatchObject([{ error: expect.stringContaining("outlasted the stop") }]);
  });
});

test("work resolves during a stop without starving it, and throws on a closed client", async () => {
  const { stage, add, start, runFor } = await openQueues();
  await add("a");
  const web = await start();
  web.work(() => web.sleep(1_000));
  await runFor(500);
  const loop = async (): Promise<void> => {
    for (;;) await web.queue.work(() => {});
  };
  expect(await stage.settle(Promise.all([outcome(loop()), web.client.close()]))).toEqual(["CANCELLED", undefined]);
});

describe("runInBackground", () => {
  test("repeats its function after an error, with a backoff, until it returns", async () => {
    const { stage, start, warnings } = await openQueues();
    const [web, starts] = [await start(), [] as number[]];
    const report = () => starts.push(stage.now) < 4 && Promise.reject(new Error("boom"));
    await stage.settle(runInBackground(web.client, report));
    const shares = starts.slice(1).map((at, i) => (at - starts[i]!) / (1_000 * 2 ** i));
    expect([shares.length, shares.filter((share) => share < 0.5 || share > 1)]).toEqual([3, []]);
    expect(warnings[0]).toMatch(/task report has failed, and runs again: Error: boom/);
  });

  test("gets its abort at a close, which waits for it, and its client works until then", async () => {
    const { stage, start, keys, warnings } = await openQueues();
    const web = await start();
    const ended = runInBackground(web.client, async (signal) => {
      await new Promise<void>((resolve) => onceAborted(signal, resolve));
      await web.sleep(500).then(() => web.client.put("last words", ""));
      signal.throwIfAborted();
    });
    await stage.settle(Promise.all([web.client.close(), ended]));
    expect([await keys("last"), warnings]).toEqual([["last words"], []]);
    await stage.settle(runInBackground(web.client, () => expect.fail("the client is closed")));
  });

  test("that ignores its signal delays a close only for its wait, and outlasts a recovery", async () => {
    const { stage, start, warnings } = await openQueues();
    const web = await start();
    let given: AbortSignal | undefined;
    void runInBackground(web.client, (signal) => (given = signal) && forEver());
    web.client.host.sessions.endAfterRecovery();
    const [from, wasAborted] = [stage.now, given?.aborted];
    await stage.settle(web.client.close());
    expect([wasAborted, stage.now - from]).toEqual([false, expect.closeTo(10_000, -2)]);
    expect(warnings).toEqual([expect.stringContaining("stopped waiting for the background task")]);
  });
});
