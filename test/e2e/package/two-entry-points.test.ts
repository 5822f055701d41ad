/** `quorate` and `quorate/client` are separate bundles. An application may use the calls of one with a client of the other. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, test } from "vitest";
import { built } from "../../support/build.ts";
import { openNode } from "../../support/node.ts";

const other: typeof import("../../../src/browser.ts") = await import(
  pathToFileURL(join(built(), "client.node.mjs")).href
);

test("a lock of one entry point waits and passes on with a client of the other", async () => {
  const client = (await openNode()).client();
  const first = await other.acquireLock(client, "locks/a");
  const waiting = other.acquireLock(client, "locks/a");
  await expect.poll(async () => (await client.get("locks/a/", { prefix: true })).count).toBe(2);
  await first.release();
  const second = await waiting;
  expect(second.fencingToken).toBeGreaterThan(first.fencingToken);
  await client.close();
  expect(second.signal.aborted).toBe(true);
});

test("a fence of one entry point keeps its namespace in a transaction of the other", async () => {
  const client = (await openNode()).client();
  await using lock = await other.acquireLock(client.namespace("app/"), "locks/a");
  expect(await client.txn().if(lock.isOwner()).commit()).toMatchObject({ succeeded: true });
  await expect(client.namespace("ada/").txn().if(lock.isOwner()).commit()).rejects.toThrow("outside the namespace");
});
