import { expect, test } from "vitest";
import { withLog } from "../../../src/client/events.ts";
import { WarningThrottle } from "../../../src/client/warnings.ts";
import { withLock } from "../../../src/concurrency/lock.ts";
import { silent } from "../../../src/platform/log.ts";
import { SimulatedCluster, simulatedClient } from "../../../src/testing/cluster.ts";
import { Stage } from "../../support/lock-member.ts";

async function open() {
  const stage = await Stage.open(1);
  const lines: string[] = [];
  const log = { ...silent, warn: (_: object, message: string) => void lines.push(message) };
  const urls = stage.cluster.names.map(SimulatedCluster.clientUrl);
  const client = await simulatedClient(stage.world, "app", urls, ({ clock }) => {
    const warnings = new WarningThrottle(clock);
    return { warnings, listener: withLog(log, warnings, undefined) };
  });
  return { stage, client, lines };
}

test("a client prints one warning of a kind in ten seconds, with a count of the others", async () => {
  const { stage, client, lines } = await open();
  for (const i of [1, 2, 3, 4]) client.host.warn(`a${i}`, "a");
  client.host.warn("b1", "b");
  await stage.world.runFor(9_999);
  expect(lines.splice(0)).toEqual(["quorate: a1", "quorate: b1"]);
  await stage.world.runFor(2);
  client.host.warn("a5", "a");
  client.host.warn("b2", "b");
  expect(lines.splice(0)).toEqual(["quorate: a4 (and 2 more of this kind)", "quorate: b2"]);
  await stage.settle(client.close());
  expect(lines.splice(0)).toEqual(["quorate: a5"]);
  await stage.world.runFor(20_000);
  expect(lines).toEqual([]);
});

test("locks that fail in an outage do not flood the log", async () => {
  const { stage, client, lines } = await open();
  await stage.settle(withLock(client, "first", () => {}));
  for (const name of stage.cluster.names) stage.world.host(name).pause();
  const calls = Array.from({ length: 100 }, (_, i) => withLock(client, `user-${i}`, () => {}, { timeoutMs: 1_000 }));
  await stage.settle(Promise.allSettled(calls));
  await stage.world.runFor(30_000);
  expect(lines.filter((line) => line.includes("was not revoked"))).toEqual([
    expect.any(String),
    expect.stringContaining("(and 98 more of this kind)"),
  ]);
  expect(lines.length).toBeLessThan(20);
  await stage.settle(client.close());
});

test("the calls that close() cancels do not flood the log", async () => {
  const { stage, client, lines } = await open();
  await stage.settle(client.put("a", "1"));
  for (const name of stage.cluster.names) stage.world.host(name).pause();
  const calls = Promise.allSettled(Array.from({ length: 100 }, () => client.get("a")));
  await stage.world.runFor(1_100);
  await stage.settle(client.close());
  await stage.settle(calls);
  await stage.world.runFor(1);
  expect(lines.filter((line) => line.includes("slow request"))).toEqual([
    "quorate: slow request",
    "quorate: slow request (and 98 more of this kind)",
  ]);
});
