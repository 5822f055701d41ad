import { expect, test } from "vitest";
import { withLog } from "../../../src/client/events.ts";
import { WarningThrottle, withOmitted } from "../../../src/client/warnings.ts";
import { ConfigWatcher } from "../../../src/concurrency/config-watcher.ts";
import { withLock } from "../../../src/concurrency/locks/lock.ts";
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

test("a warning about one key hides none about another, up to ten keys in ten seconds", async () => {
  const { stage, client, lines } = await open();
  const names = Array.from({ length: 12 }, (_, i) => `k${i}`);
  for (const name of ["k0", "k0", ...names]) client.host.warn(name, "kind", name);
  expect(lines.splice(0)).toEqual(names.slice(0, 10).map((name) => `quorate: ${name}`));
  await stage.world.runFor(10_001);
  for (const name of ["k11", "k10"]) client.host.warn(name, "kind", name);
  expect(lines.splice(0)).toEqual(["quorate: k11 (and 3 more of this kind)", "quorate: k10"]);
  await stage.settle(client.close());
});

test("the log names each key whose value is invalid", async () => {
  const { stage, client, lines } = await open();
  const keys = ["one", "two", "three"];
  for (const key of keys) {
    await stage.settle(client.put(key, "1"));
    await stage.settle(ConfigWatcher.open(client, key, (value) => value));
    await stage.settle(client.put(key, "{"));
  }
  await stage.world.runFor(100);
  expect(lines).toEqual(keys.map((key) => expect.stringContaining(`"${key}"`)));
  await stage.settle(client.close());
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

test("the count of omitted warnings comes before a stack", () => {
  expect(withOmitted("failed\n    at run", 2)).toBe("failed (and 2 more of this kind)\n    at run");
});
