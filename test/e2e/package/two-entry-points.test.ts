/** `quorate` and `quorate/client` are separate bundles. An application may use the calls of one with a client of the other. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, test } from "vitest";
import { built } from "../../support/build.ts";
import { openNode } from "../../support/node.ts";
import { run } from "../../support/packages.ts";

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
  const closing = client.close();
  expect(second.signal.aborted).toBe(true);
  expect(await second.release()).toBe(true);
  await closing;
});

test("a fence of one entry point keeps its namespace in a transaction of the other", async () => {
  const client = (await openNode()).client();
  await using lock = await other.acquireLock(client.namespace("app/"), "locks/a");
  expect(await client.txn().if(lock.isOwner()).commit()).toMatchObject({ succeeded: true });
  await expect(client.namespace("ada/").txn().if(lock.isOwner()).commit()).rejects.toThrow("outside the namespace");
});

test("the client of quorate/client takes about as much memory as that of quorate", { tags: ["nightly"] }, async () => {
  const { clientUrl } = await openNode({ listenClientUrl: "ws://127.0.0.1:0" });
  const peakOf = async (entry: string): Promise<number> => {
    const program = `import { connect } from "./${entry}";
      const client = await connect({ endpoints: ["${clientUrl}"], timeoutMs: 60_000 });
      await client.put("key", "value");
      const read = async () => { for (let i = 0; i < 3_000; i++) await client.get("key"); };
      await Promise.all(Array.from({ length: 100 }, read));
      console.log(process.resourceUsage().maxRSS);
      await client.close();`;
    return Number(await run(built(), process.execPath, "--input-type=module", "-e", program));
  };
  expect((await peakOf("client.node.mjs")) / (await peakOf("index.mjs"))).toBeLessThan(1.3);
});
