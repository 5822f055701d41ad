/**
 * A newcomer who wants to know what happens to a put has this many functions to read, from the client to its answer. V8 counts them while a
 * simulated cluster of three carries out puts.
 */
import { Session } from "node:inspector/promises";
import { relative } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { SimulatedCluster } from "../src/testing/cluster.ts";
import type { WorldOptions } from "../src/testing/world.ts";
import { simulatedClient } from "./support/simulated-client.ts";
import { Story } from "./support/story.ts";

const SOURCES = fileURLToPath(new URL("../src", import.meta.url));
const PUTS = 20;
/** Stand-ins for the disk, the network and the clock. A put of a real cluster does without them. */
const SIMULATED = /^testing\/|\/memory/;

interface Puts {
  /** `file function` for each named function that every put calls. A tick of the clock may fall into one put, but belongs to none. */
  readonly functions: readonly string[];
  /** How often a put calls the function on average, on all three members together. */
  readonly callsOf: (name: string) => number;
}

async function callsOfPuts(options: Partial<WorldOptions> = {}): Promise<Puts> {
  const { cluster, world } = await new Story(1, {}, options).ready();
  const endpoints = cluster.names.map((name) => SimulatedCluster.clientUrl(name));
  const client = await world.settle(simulatedClient(world, "client", endpoints, undefined, true, true));
  for (let i = 0; i < PUTS; i++) await world.settle(client.put("key", "value"));

  const session = new Session();
  session.connect();
  await session.post("Profiler.enable");
  await session.post("Profiler.startPreciseCoverage", { callCount: true, detailed: false });
  let common: Set<string> | undefined;
  const counts = new Map<string, number>();
  for (let i = 0; i < PUTS; i++) {
    await world.settle(client.put("key", "value"));
    const { result } = await session.post("Profiler.takePreciseCoverage");
    const called = new Set<string>();
    for (const { url, functions } of result) {
      const file = relative(SOURCES, url.startsWith("file:") ? fileURLToPath(url) : url);
      if (file.startsWith("..") || SIMULATED.test(file)) continue;
      for (const { functionName, ranges } of functions) {
        const [name, { count }] = [`${file} ${functionName}`, ranges[0]!];
        if (!/^[\w#]/.test(functionName) || count === 0) continue;
        called.add(name);
        counts.set(name, (counts.get(name) ?? 0) + count);
      }
    }
    common = new Set([...(common ?? called)].filter((name) => called.has(name)));
  }
  session.disconnect();
  return { functions: [...common!], callsOf: (name) => counts.get(name)! / PUTS };
}

/** What it is today. It was 411 in 90 before the layers that only passed a call on went. */
const FUNCTIONS_MAX = 300;
const FILES_MAX = 74;

test("a put is a walk through few functions and files", async () => {
  const { functions } = await callsOfPuts();
  const files = new Set(functions.map((name) => name.split(" ")[0]));
  expect(files).toContain("raft/raft.ts");
  const all = functions.toSorted().join("\n");
  expect(functions.length, all).toBeLessThanOrEqual(FUNCTIONS_MAX);
  expect(files.size, all).toBeLessThanOrEqual(FILES_MAX);
});

/** All three members together. Less is not possible as long as each of them writes each put, and confirms it. */
const PUT = { messages: 4, writes: 3, turns: 8 };
/** A tick of the clock, or a ping. */
const BESIDE = 0.5;

test("a put of one caller costs two messages and two turns at each follower, and one write everywhere", async () => {
  // As on one machine.
  const { callsOf } = await callsOfPuts({ latencyMs: [0.02, 0.05], syncMs: [0.4, 0.6] });
  expect(callsOf("storage/wal.ts append")).toBe(PUT.writes);
  expect(callsOf("transport/peers.ts sendNumbered")).toBeLessThan(PUT.messages + BESIDE);
  expect(callsOf("replica/driver.ts pump")).toBeLessThan(PUT.turns + BESIDE);
});
