import { expect, test } from "vitest";
import { type Model, search } from "./search.ts";

/** Two counters up to 3, each incremented by one event. They must never be 2 and 3. */
const counters = (allowed: boolean): Model => ({
  start: [0, 0],
  events: (world) => world.flatMap((count, i) => (count < 3 ? [i] : [])),
  after: (world, event) => {
    const next = world.map((count, i) => (i === event ? count + 1 : count));
    if (!allowed && next[0] === 2 && next[1] === 3) throw new Error("2 and 3");
    return next;
  },
  describe: (world, event) => `${event === 0 ? "left" : "right"} leaves ${world[event]}`,
});

test("visits every world once", async () => {
  expect(await search(counters(true))).toMatchObject({ complete: true, worlds: 16, events: 24, violation: undefined });
});

test("finds the shortest trace to a violated invariant", async () => {
  const { complete, violation } = await search(counters(false));
  expect(complete).toBe(false);
  expect(violation?.invariant).toBe("2 and 3");
  expect(violation?.trace).toHaveLength(5);
});

test("stops at its limits, and reports an incomplete search", async () => {
  expect(await search(counters(true), { worlds: 3 })).toMatchObject({ complete: false, violation: undefined });
});
