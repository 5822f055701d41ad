/** Which errors of a job's function fail `simulate`. */
import assert from "node:assert/strict";
import { expect, test } from "vitest";
import { type Job, JobError, op, Queue } from "../../../src/index.ts";
import { simulate } from "../../../src/testing/index.ts";
import { failureOf, withOwnSeeds } from "../../support/simulation.ts";

withOwnSeeds();

function working(fn: (job: Job) => unknown, schema?: (value: unknown) => unknown) {
  return simulate(
    (sim) => {
      sim.setup((client) => new Queue(client, "q").add({}, { id: "a" }));
      sim.machine("web", ({ client, signal }) => new Queue(client, "q", schema).work(fn, { backoffMs: 100, signal }));
    },
    { seeds: 1, members: 1, faults: [], durationMs: 3_000, quiet: true, checks: { determinism: false, idle: false } },
  );
}

test.each<[string, (job: Job) => unknown]>([
  ["is not a function", () => JSON.parse("{}").next()],
  ["sent twice", () => assert.fail("sent twice")],
  ["key", ({ commit }) => commit([op.put("", "1")])],
])("a bug fails the run: %s", async (message, fn) => {
  const failure = await failureOf(working(fn));
  expect(failure.message).toMatch(new RegExp(`web throws in the job "a" of the queue "q": .*${message}`));
});

test("the error of a schema, a JobError, and an error that the function throws on purpose do not", async () => {
  const errors = [new JobError("bad URL", { cause: new TypeError("Invalid URL") }), new Error("HTTP 500")];
  let [checks, lastAttempt] = [0, 0];
  const fn = ({ attempt }: Job): void => {
    lastAttempt = attempt;
    if (errors.length > 0) throw errors.pop();
  };
  await working(fn, (value) => (checks++ === 0 ? JSON.parse("{}").next() : value));
  expect(lastAttempt).toBe(4);
});
