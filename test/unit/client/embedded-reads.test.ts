/** The reads that the client of an embedded member has in flight. */
import { expect, test } from "vitest";
import { Router } from "../../../src/client/router.ts";
import { acquireLock, acquireSemaphore, type Client, initializeOnce, op } from "../../../src/index.ts";
import { limitsOf } from "../../../src/platform/limits.ts";
import { isRead } from "../../../src/protocol/request-table.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";

/** Reads with this timeout never reach the member, so they stay in flight. */
const STALLED = { timeoutMs: 3_600_000 };

const READS: Record<string, (client: Client) => Promise<unknown>> = {
  gets: (client) => client.get("key", STALLED),
  ranges: (client) => client.get("key", { prefix: true, ...STALLED }),
  transactions: (client) => client.txn(STALLED).then(op.get("key")).commit(),
  children: (client) => client.children("", STALLED),
};

async function embedded(limitMiB: number) {
  const story = await new ScriptedCluster(testSeed(), { nodes: 1 }).ready();
  const server = story.cluster.server("n1")!;
  const router = new Router({
    clock: server.clock,
    random: story.world.host("app").boot().random,
    dial: () => expect.fail("a voter's client stays in its process"),
    outlivesMember: false,
    limits: limitsOf({ memoryLimitBytes: limitMiB * 2 ** 20 }),
  });
  router.setMember(server);
  const client = router.client();
  const seen = { stalled: 0, forLocks: 0 };
  const dispatch = server.dispatch.bind(server);
  server.dispatch = (request, call, ...rest) => {
    if (isRead(request) && call.isForLock === true) seen.forLocks += 1;
    if (isRead(request) && call.timeoutMs > STALLED.timeoutMs / 2) seen.stalled += 1;
    else dispatch(request, call, ...rest);
  };
  const flood = async (name: string, count: number): Promise<void> => {
    for (let i = 0; i < count; i++) READS[name]!(client).catch(() => {});
    await story.world.runFor(10);
  };
  return { story, client, seen, flood };
}

test.each([
  ["gets", 256, 128],
  ["gets", 512, 256],
  ["gets", 8_192, 2_048],
  ["ranges", 512, 256],
  ["transactions", 512, 256],
  ["children", 512, 256],
])("the %s in flight follow the memory limit: in %d MiB, there are %d", async (name, limitMiB, inFlight) => {
  const { seen, flood } = await embedded(limitMiB);
  await flood(name, inFlight + 10);
  expect(seen.stalled).toBe(inFlight);
});

test("a get of one key does not wait behind ranges", async () => {
  const { story, client, flood } = await embedded(256);
  await flood("ranges", 200);
  await expect(story.settle(client.getText("key"))).resolves.toBeUndefined();
});

test("a serializable read does not wait behind reads that need a quorum", async () => {
  const { story, client, flood } = await embedded(256);
  await flood("gets", 200);
  await flood("ranges", 200);
  const options = { serializable: true, prefix: true };
  const reads = [client.get("key", options), client.txn().then(op.get("key", options)).commit()];
  await expect(story.settle(Promise.all(reads))).resolves.toHaveLength(2);
});

test("the reads of locks do not wait behind those of the application", async () => {
  const { story, client, seen, flood } = await embedded(256);
  await flood("gets", 200);
  await flood("ranges", 200);
  const options = { timeoutMs: 4_000 };
  const acquires = [() => acquireLock(client, "lock", options), () => acquireSemaphore(client, "pool", 1, options)];
  const useLocks = async (): Promise<void> => {
    for (const acquire of acquires) {
      const holder = await story.settle(acquire());
      const waiter = acquire();
      await story.world.runFor(100);
      await story.settle(holder.release());
      await story.settle((await story.settle(waiter)).release());
    }
    await story.settle(initializeOnce(client, "schema", () => {}, options));
  };
  await expect(useLocks()).resolves.toBeUndefined();
  // The port to a thread must know them too.
  expect(seen.forLocks).toBeGreaterThan(0);
});
