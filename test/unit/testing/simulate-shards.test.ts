/** Which errors of a shard's function fail `simulate`. */
import assert from "node:assert/strict";
import { createServer } from "node:http";
import { expect, test } from "vitest";
import { type Client, StoreError, withShards } from "../../../src/index.ts";
import { simulate } from "../../../src/testing/index.ts";
import { failureOf, withOwnSeeds } from "../../support/simulation.ts";

withOwnSeeds();

function polling(poll: (client: Client) => unknown) {
  return simulate(
    (sim) => {
      sim.machine("api", () => createServer(({ socket }) => socket.destroy()).listen(80), { faults: false });
      // Without a length, a lost connection looks like the end of the body.
      const truncated = 'HTTP/1.1 200 OK\r\n\r\n{"next":';
      sim.machine("feed", () => createServer(({ socket }) => socket.end(truncated)).listen(80), { faults: false });
      sim.machine("web", ({ client, signal }) =>
        withShards(client.namespace("app/"), "locks/t", ["ada"], () => poll(client), { signal }),
      );
    },
    { seeds: 1, members: 1, faults: [], durationMs: 20_000, quiet: true, checks: { determinism: false, idle: false } },
  );
}

test.each<[string, (client: Client) => unknown]>([
  ["is not a function", () => JSON.parse("{}").next()],
  ["the cursor has skipped", () => assert.fail("the cursor has skipped")],
  ["the poll has failed", () => Promise.reject(new Error("the poll has failed", { cause: new ReferenceError("a") }))],
  ["key", (client) => client.put("", "1")],
])("a bug fails the run: %s", async (message, poll) => {
  const failure = await failureOf(polling(poll));
  expect(failure.message).toMatch(new RegExp(`web throws in the shard "ada": .*${message}`));
});

test("an error of a fault, or one that the function throws on purpose, does not", async () => {
  const errors = new Set<string>();
  const polls = [
    () => fetch("http://api"),
    () => fetch("http://feed").then((response) => response.json()),
    () => Promise.reject(new StoreError("NO_LEADER", { message: "no leader" })),
    () => Promise.reject(new Error("the shard was lost")),
  ];
  await polling(() =>
    polls[errors.size]?.().catch((error: Error) => {
      errors.add(error.message);
      throw error;
    }),
  );
  expect([...errors]).toEqual(["fetch failed", expect.stringContaining("JSON"), "no leader", "the shard was lost"]);
});
