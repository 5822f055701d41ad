/** What "Undo" writes after a deletion that has stopped early. The page's part is in test/e2e/browser/ui-queue-restores.test.ts. */
import { expect, test } from "vitest";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { Queue } from "../../src/index.ts";
import { following } from "../../src/protocol/range.ts";
import { deletedIn } from "../../src/ui/folder-operations.ts";
import { restore } from "../../src/ui/restore.ts";
import { addBacklog, drain, fails, HOUR_MS, named, workUntil } from "../support/backlogs.ts";
import { openNode } from "../support/node.ts";

async function setUp() {
  const client = (await openNode()).client();
  Object.assign(client.host, { warn() {} });
  return { client, queue: new Queue(client, "q"), work: { client, name: encodeUtf8("q/"), changed() {} } };
}

test("a queue comes back whole, at whichever key its deletion has stopped", async () => {
  const { client, queue, work } = await setUp();
  for (const id of ["failed", "failed and added"]) await queue.add("old", { id });
  await workUntil(queue, async () => (await queue.counts()).failed === 2, fails, { attempts: 1 });
  await addBacklog(queue, { a: named("a", 3), b: named("b", 2) });
  const [head] = await Array.fromAsync(queue.jobs({ state: "delayed" }));
  await head!.retry();
  await queue.addMany(["a", "b", "c"].map((group) => ({ data: "in the inbox", group })));
  await queue.add("plain");
  await queue.add("delayed", { delayMs: HOUR_MS });
  for (const id of ["failed and added", "repeated", "repeated"]) await queue.add("new", { id });

  const read = async () => (await client.get(work.name, { prefix: true })).kvs;
  const content = async () => (await read()).map((kv) => `${kv.keyText()} ${kv.text()}`);
  const before = await content();
  for (const last of await read()) {
    const { revision } = await client.delete(work.name, { rangeEnd: following(last.key) });
    const deleted = await deletedIn(work, [{ last: last.key, revision: revision - 1 }]);
    const { leftOut } = await restore(work, deleted, () => {});
    expect([leftOut, await content()], `up to ${last.keyText()}`).toEqual([[], before]);
  }
});

test("deleted jobs that their group has passed do not count as finished", async () => {
  const { client, queue, work } = await setUp();
  await addBacklog(queue, { a: named("a", 4) });
  const last = queue.host.format.heldKey("a", 3);
  const held = { ...work, name: encodeUtf8("q/held/") };
  const { revision } = await client.delete(held.name, { rangeEnd: following(last) });
  for await (const head of queue.jobs({ state: "delayed" })) await head.remove();
  const { leftOut } = await restore(held, await deletedIn(held, [{ last, revision: revision - 1 }]), () => {});
  expect(leftOut).toMatchObject([{ isQueue: true }]);
  expect(await drain(queue)).toEqual(["a3"]);
});
