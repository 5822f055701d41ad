/** Counts the messages, writes and event loop iterations of a put, while a simulated cluster of three applies puts. */
import { expect, onTestFinished, test, vi } from "vitest";
import { Driver } from "../../../src/raft-host/driver.ts";
import { Wal } from "../../../src/storage/wal.ts";
import { SimulatedCluster } from "../../../src/testing/cluster.ts";
import { ConnectionEnd } from "../../../src/transport/memory.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

const PUTS = 20;
/**
 * Totals for the client and all three members. This is the minimum if each member writes and acknowledges each put. Two
 * of the messages are the request and the response.
 */
const PUT = { messages: 6, writes: 3, turns: 8 };
/** Allowance for a clock tick or a ping. */
const SLACK = 0.5;

test("a single client's put costs two messages and two event loop iterations per follower, and one write per member", async () => {
  // As on one machine.
  const { cluster, world } = await new ScriptedCluster(1, {}, { latencyMs: [0.02, 0.05], syncMs: [0.4, 0.6] }).ready();
  const endpoints = cluster.names.map((name) => SimulatedCluster.clientUrl(name));
  const client = await world.settle(simulatedClient(world, "client", endpoints, undefined, true, true));
  for (let i = 0; i < PUTS; i++) await world.settle(client.put("key", "value"));

  onTestFinished(() => void vi.restoreAllMocks());
  const messages = vi.spyOn(ConnectionEnd.prototype, "send");
  const writes = vi.spyOn(Wal.prototype, "append");
  const turns = vi.spyOn(Driver.prototype, "pump");
  for (let i = 0; i < PUTS; i++) await world.settle(client.put("key", "value"));

  expect(writes.mock.calls.length / PUTS).toBe(PUT.writes);
  expect(messages.mock.calls.length / PUTS).toBeLessThan(PUT.messages + SLACK);
  expect(turns.mock.calls.length / PUTS).toBeLessThan(PUT.turns + SLACK);
});
