/** Pipelining: many large values go to the followers back to back, without waiting for each response. */
import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

test("no message with large values is rejected because earlier ones are still in flight", async () => {
  const { cluster, world } = await new ScriptedCluster(1, {}, { syncMs: [2, 5] }).ready();
  const servers = cluster.names.map((name) => cluster.server(name)!);
  const leader = cluster.server(cluster.leader!)!;
  const puts = Array.from({ length: 200 }, (_, i) =>
    leader.handle({ kind: "put", key: encodeUtf8(`k${i}`), value: new Uint8Array(64 << 10) }, { timeoutMs: 60_000 }),
  );
  await world.settle(Promise.all(puts));
  const refused = servers.flatMap((server) =>
    server.metricSources().counts.peers.map(({ sendFailures }) => sendFailures),
  );
  expect(refused).toEqual(refused.map(() => 0));
});
