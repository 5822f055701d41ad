/** What a worker reads of a queue's inbox. On virtual time. */
import { expect, test } from "vitest";
import { decodeUtf8 } from "../../../src/base/bytes.ts";
import { Queue } from "../../../src/index.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { openQueues } from "../../support/queues.ts";

/** Where a read of the inbox begins. */
const inboxStart = (request: Request) =>
  request.kind === "range" && decodeUtf8(request.key).startsWith("q/inbox/") ? decodeUtf8(request.key) : undefined;

test("an add causes a read of its own key, and not of all keys that the inbox has had", async () => {
  const { stage, queue, start, runFor, runs } = await openQueues();
  const web = await start();
  web.work();
  await runFor(1_000);
  const starts: string[] = [];
  web.fault = (request) => void starts.push(...[inboxStart(request) ?? []].flat());
  const ids: string[] = [];
  for (const data of [1, 2, 3]) {
    ids.push((await stage.settle(queue.add(data, { group: "g" }))).id);
    await runFor(200);
  }
  expect(runs.map(({ id }) => id)).toEqual(ids);
  expect(starts.map((key) => key.split("/").at(-1))).toEqual(ids);
});

test("such a read leaves a later add, because a skewed clock may have put an earlier one outside of it", async () => {
  const { stage, client, start, runFor } = await openQueues();
  const adders = new Map<string, Queue>();
  for (const [id, hours] of [
    ["a", 1],
    ["b", 3],
    ["c", 0],
    ["d", 2],
  ] as const) {
    const adder = await start();
    stage.cluster.setClock(adder.name, 1, hours * 3_600_000);
    adders.set(id, new Queue(adder.client, "q"));
  }
  const add = (...ids: string[]) =>
    client
      .txn()
      .then(...ids.map((id) => adders.get(id)!.op.add(id, { group: "g" })))
      .commit();
  const [web, got] = [await start(), [] as unknown[]];
  web.work(({ data }) => got.push(data));
  await runFor(1_000);
  web.fault = (request, send) => {
    if (inboxStart(request) === undefined) return undefined;
    web.fault = undefined;
    return add("c")
      .then(() => add("d"))
      .then(send);
  };
  await stage.settle(add("a", "b"));
  await runFor(1_000);
  expect(got).toEqual(["a", "b", "c", "d"]);
});
