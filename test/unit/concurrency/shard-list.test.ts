import * as fc from "fast-check";
import { expect, test } from "vitest";
import { SHARDS_MAX, shardsOf, usableShardsOf } from "../../../src/concurrency/shards/list.ts";
import { budget } from "../../support/budget.ts";
import { testSeed } from "../../support/seed.ts";
import { named, resultOf } from "../../support/shards.ts";

test("duplicates do not count for the limit of a list", () => {
  const full = named(SHARDS_MAX);
  expect(shardsOf([...full, ...full]).size).toBe(SHARDS_MAX);
  expect(() => shardsOf([...full, "more"])).toThrow("a list can have");
  expect(resultOf(usableShardsOf([...full, ...full]))).toEqual({ shards: new Set(full) });
});

test("a list that is too long keeps its shortest names, whatever its order", async () => {
  const property = fc.property(fc.integer({ min: 4_097, max: 7_000 }), fc.nat(150), fc.nat(), (count, padding, at) => {
    const names = named(count).map((name, i) => name + "é".repeat(i % (padding + 1)));
    const sizeOf = (name: string): number => Buffer.byteLength(name) + 2;
    let bytes = 0;
    const expected = names
      .toSorted()
      .sort((a, b) => sizeOf(a) - sizeOf(b))
      .filter((name, i) => i < SHARDS_MAX && (bytes += sizeOf(name)) <= 256 << 10);
    const rotated = [...names.slice(at % count), ...names.slice(0, at % count)];
    for (const list of [rotated, rotated.toReversed()]) {
      const { shards, exceeded } = resultOf(usableShardsOf(list));
      expect([...shards].sort().join()).toBe(expected.toSorted().join());
      expect(exceeded).toContain("a list can have");
    }
  });
  await fc.assert(property, { numRuns: budget(4, 100), seed: testSeed() });
});
