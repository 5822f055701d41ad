import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { compareBytes } from "../../../src/base/bytes.ts";
import { prng, randomInt } from "../../../src/base/prng.ts";
import { type Budget, runSlice, type Slices, sortByBytes, sortInSlices } from "../../../src/kv/time-slicing.ts";
import { testSeed } from "../../support/seed.ts";

const seed = testSeed();

describe("runSlice", () => {
  function* work(budget: Budget): Slices<string> {
    for (let i = 0; i < 10; i++) {
      budget.left -= 1;
      if (budget.left <= 0) yield;
    }
    return "done";
  }
  test("yields when its budget is spent, then resumes", () => {
    const budget: Budget = { left: 0 };
    const slices = work(budget);
    expect([4, 4, 4].map((steps) => runSlice(slices, budget, steps))).toEqual([undefined, undefined, "done"]);
  });
  test("makes progress even with a budget of zero", () => {
    const budget: Budget = { left: 0 };
    const slices = work(budget);
    let turns = 0;
    while (runSlice(slices, budget, 0) === undefined) turns += 1;
    expect(turns).toBe(10);
  });
});

describe("sortInSlices", () => {
  test(`is a stable sort like the built-in one, for any slice size (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(
        fc.integer(),
        fc.integer({ min: 0, max: 3_000 }),
        fc.integer({ min: 1, max: 5_000 }),
        (chance, count, steps) => {
          const random = prng(chance);
          const items = Array.from({ length: count }, (_, i) => ({ rank: randomInt(random, 0, 40), i }));
          const expected = [...items].sort((a, b) => a.rank - b.rank || a.i - b.i);
          const budget: Budget = { left: 0 };
          const sorting = sortInSlices(items, (a, b) => a.rank - b.rank, budget);
          for (;;) {
            const sorted = runSlice(sorting, budget, steps);
            if (sorted === undefined) continue;
            expect(sorted).toEqual(expected);
            return;
          }
        },
      ),
      { seed, numRuns: 60 },
    );
  });
  test("splits a long sort into slices within their budget", () => {
    const items = Array.from({ length: 100_000 }, (_, i) => (i * 7_919) % 100_000);
    const budget: Budget = { left: 0 };
    const sorting = sortInSlices(items, (a, b) => a - b, budget);
    let turns = 1;
    while (runSlice(sorting, budget, 1_000) === undefined) {
      turns += 1;
      expect(budget.left).toBeGreaterThan(-300);
    }
    expect(turns).toBeGreaterThan(500);
  });
});

describe("sortByBytes", () => {
  test(`is a stable sort in both directions, also of bytes that begin alike or end with zeros (seed ${seed})`, async () => {
    const bytes = fc.array(fc.constantFrom(0, 0, 0, 1, 255), { maxLength: 9 });
    await fc.assert(
      fc.property(bytes, fc.array(bytes, { size: "medium" }), fc.constantFrom(1, -1), (prefix, rests, sign) => {
        const items = rests.map((rest, i) => ({ value: Uint8Array.of(...prefix, ...rest), i }));
        const budget: Budget = { left: 0 };
        const sorting = sortByBytes(items, ({ value }) => value, sign, budget);
        let sorted: typeof items | undefined;
        while (sorted === undefined) sorted = runSlice(sorting, budget, 7);
        const expected = [...items].sort((a, b) => sign * compareBytes(a.value, b.value));
        expect(sorted.map(({ i }) => i)).toEqual(expected.map(({ i }) => i));
      }),
      { seed },
    );
  });
});
