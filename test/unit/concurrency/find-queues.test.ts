/**
 * The search for queues, which the web UI and `quorate queue counts` share. On virtual time.
 * @module-tag slow
 */
import { expect, test } from "vitest";
import { concatBytes, decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { nextValue } from "../../../src/concurrency/queue/format.ts";
import { findQueues } from "../../../src/concurrency/queue/inspect/queues.ts";
import { type AddOptions, acquireLock, op, Queue } from "../../../src/index.ts";
import { commitOps, openQueues, upTo } from "../../support/queues.ts";

async function setUp() {
  const { stage, start, runFor } = await openQueues();
  const web = await start();
  const { client } = web;
  return {
    stage,
    web,
    client,
    add: (name: string, options?: AddOptions) => stage.settle(new Queue(client, name).add(1, options)),
    async putMany(count: number, keyOf: (i: number) => string | Uint8Array) {
      const putSome = (i: number) => commitOps(client, ...upTo(100).map((j) => op.put(keyOf(100 * i + j), "")));
      await stage.settle(Promise.all(upTo(count / 100).map(putSome)));
    },
    async startWorkers(...names: readonly string[]) {
      for (const name of names) web.work(undefined, {}, new Queue(client, name));
      await runFor(1_000);
    },
    async search() {
      const { names, isComplete } = await stage.settle(findQueues(client, undefined, {}));
      return { names: names.map((name) => decodeUtf8(name)), isComplete };
    },
  };
}

test("a queue is found by a job in any folder, and keys that only look like jobs are no queue", async () => {
  const { stage, client, add, startWorkers, search } = await setUp();
  for (const priority of ["high", "normal", "low"] as const) {
    await add(`ready/${priority}`, { priority });
    await add(`app/data/delayed/${priority}`, { priority, delayMs: 3_600_000 });
  }
  await add("grouped", { group: "ready" });
  await add("slashes/", { id: "a/next/b/workers/ff" });
  await stage.settle(client.put("repeated/next/a", nextValue("a", { data: "1", priority: "normal" })));
  await startWorkers("a worker");
  await stage.settle(acquireLock(client, "pool/workers"));
  for (const key of ["posts/next/1", "tasks/running/1/a", "orders/failed/0000000000000001/a", "/next/a"])
    await stage.settle(client.put(key, '{"version":1}'));
  expect(await search()).toEqual({
    isComplete: true,
    names: [
      ...["high", "low", "normal"].map((priority) => `app/data/delayed/${priority}`),
      "grouped",
      ...["high", "low", "normal"].map((priority) => `ready/${priority}`),
      "repeated",
      "slashes/",
      "a worker",
    ],
  });
});

test("the search comes back to each range that it has skipped", async () => {
  const { add, putMany, search } = await setUp();
  await putMany(5_000, (i) => `users/${i}/name`);
  await putMany(1_500, (i) => concatBytes([new Uint8Array(8).fill(0xff), encodeUtf8(`${i}`)]));
  const names = upTo(40).map((i) => `users/${i * 123}/mail`);
  for (const name of names) await add(name);
  expect(await search()).toEqual({ isComplete: true, names: names.sort() });
});

test("the jobs of a large queue are skipped, and too many other keys make the search incomplete", {
  tags: ["nightly"],
}, async () => {
  const { stage, client, add, putMany, startWorkers, search } = await setUp();
  await add("large");
  await putMany(100_000, (i) => `large/data/${i}`);
  await add("large-2");
  expect(await search()).toEqual({ isComplete: true, names: ["large", "large-2"] });

  // The same keys are now the application's.
  await stage.settle(client.delete("large/ready/", { prefix: true }));
  for (const name of ["large/mail", "z/long/way/down/mail"]) await add(name);
  await putMany(3_000, (i) => `z/long/way/down/files/${i}`);
  const hidden = upTo(30).map((i) => `large/data/${70_999 + 1_000 * i}/mail`);
  await startWorkers(...hidden);
  expect(await search()).toEqual({
    isComplete: false,
    names: ["large-2", "large/mail", "z/long/way/down/mail", ...hidden],
  });
});

test("a search of a slow store ends after five seconds, and says that it is incomplete", async () => {
  const { stage, web, add, putMany, search } = await setUp();
  await putMany(5_000, (i) => `users/${i}`);
  await add("mail");
  web.fault = ({ kind }, send) => (kind === "children" ? web.sleep(1_000).then(send) : undefined);
  const before = stage.now;
  expect(await search()).toEqual({ isComplete: false, names: ["mail"] });
  expect(stage.now - before).toBeLessThan(6_500);
});
