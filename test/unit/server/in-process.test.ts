/** The channel of a client that runs in its member's process. */
import { expect, test } from "vitest";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";

test("at most 65,536 calls are in flight", async () => {
  const story = await new ScriptedCluster(testSeed(), { nodes: 1 }).ready();
  const channel = story.cluster.server("n1")!.channel();
  const get = (): Promise<unknown> => channel.call({ kind: "range", key: Uint8Array.of(1) }, { timeoutMs: 60_000 });
  const inFlight = Array.from({ length: 65_536 }, get);
  await expect(get()).rejects.toMatchObject({ code: "TOO_MANY_REQUESTS", outcome: "rejected" });
  expect(await story.settle(Promise.all(inFlight))).toHaveLength(65_536);
});
