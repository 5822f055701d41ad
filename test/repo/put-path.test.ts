/** Counts the messages, writes and event loop iterations of a put, while a simulated cluster of three applies puts. */
import { Session } from "node:inspector/promises";
import { relative } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { SimulatedCluster } from "../../src/testing/cluster.ts";
import type { WorldOptions } from "../../src/testing/world.ts";
import { ScriptedCluster } from "../support/scripted-cluster.ts";
import { simulatedClient } from "../support/simulated-client.ts";

const SOURCES = fileURLToPath(new URL("../../src", import.meta.url));
const PUTS = 20;
/** The simulated disk, network and clock, which a real put does not use. */
const SIMULATED = /^testing\/|\/memory/;

interface Puts {
  /** How often a put calls the function on average, on all three members together. */
  readonly callsOf: (name: string) => number;
}

async function callsOfPuts(options: Partial<WorldOptions> = {}): Promise<Puts> {
  const { cluster, world } = await new ScriptedCluster(1, {}, options).ready();
  const endpoints = cluster.names.map((name) => SimulatedCluster.clientUrl(name));
  const client = await world.settle(simulatedClient(world, "client", endpoints, undefined, true, true));
  for (let i = 0; i < PUTS; i++) await world.settle(client.put("key", "value"));

  const session = new Session();
  session.connect();
  await session.post("Profiler.enable");
  await session.post("Profiler.startPreciseCoverage", { callCount: true, detailed: false });
  const counts = new Map<string, number>();
  for (let i = 0; i < PUTS; i++) {
    await world.settle(client.put("key", "value"));
    const { result } = await session.post("Profiler.takePreciseCoverage");
    for (const { url, functions } of result) {
      const file = relative(SOURCES, url.startsWith("file:") ? fileURLToPath(url) : url);
      if (file.startsWith("..") || SIMULATED.test(file)) continue;
      for (const { functionName, ranges } of functions) {
        const [name, { count }] = [`${file} ${functionName}`, ranges[0]!];
        if (!/^[\w#]/.test(functionName) || count === 0) continue;
        counts.set(name, (counts.get(name) ?? 0) + count);
      }
    }
  }
  session.disconnect();
  return { callsOf: (name) => counts.get(name)! / PUTS };
}

/** Totals for all three members. This is the minimum if each member writes and acknowledges each put. */
const PUT = { messages: 4, writes: 3, turns: 8 };
/** Allowance for a clock tick or a ping. */
const SLACK = 0.5;

test("a single client's put costs two messages and two event loop iterations per follower, and one write per member", async () => {
  // As on one machine.
  const { callsOf } = await callsOfPuts({ latencyMs: [0.02, 0.05], syncMs: [0.4, 0.6] });
  expect(callsOf("storage/wal.ts append")).toBe(PUT.writes);
  expect(callsOf("transport/peers.ts sendNumbered")).toBeLessThan(PUT.messages + SLACK);
  expect(callsOf("replica/driver.ts pump")).toBeLessThan(PUT.turns + SLACK);
});
