import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { DedupWindow } from "../../../src/transport/peer/dedup-window.ts";
import { testSeed } from "../../support/seed.ts";

const seed = testSeed();

describe("DedupWindow", () => {
  test(`behaves like a set of all numbers within the window (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: 1, max: 200 }), { maxLength: 400 }), (numbers) => {
        const dedup = new DedupWindow();
        const seen = new Set<number>();
        for (const number of numbers) {
          expect(dedup.isFirst(number)).toBe(!seen.has(number));
          seen.add(number);
        }
      }),
      { seed },
    );
  });

  test(`accepts no number twice, however far numbers jump (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: 0, max: 5_000 }), { maxLength: 300 }), (numbers) => {
        const dedup = new DedupWindow();
        const taken = numbers.filter((number) => dedup.isFirst(number));
        expect(new Set(taken).size).toBe(taken.length);
        expect(taken).not.toContain(0);
      }),
      { seed },
    );
  });

  test("accepts a late number within the window, and treats an older one as lost", () => {
    const dedup = new DedupWindow();
    expect(dedup.isFirst(Number.MAX_SAFE_INTEGER - 1)).toBe(true);
    expect(dedup.isFirst(Number.MAX_SAFE_INTEGER - 1_024)).toBe(true);
    expect(dedup.isFirst(Number.MAX_SAFE_INTEGER - 1_026)).toBe(false);
    expect(dedup.isFirst(Number.MAX_SAFE_INTEGER)).toBe(true);
    expect(dedup.isFirst(1)).toBe(false);
  });

  test("numbers in order cost no memory, and a jump a bounded one", () => {
    const dedup = new DedupWindow();
    const jumps = Array.from({ length: 1_000 }, (_, i) => (i + 1) * 1_000_000);
    for (const number of jumps) expect(dedup.isFirst(number)).toBe(true);
    const last = jumps.at(-1)!;
    let late = 0;
    for (let n = last - 3_000; n < last; n++) if (dedup.isFirst(n)) late++;
    expect(late).toBe(1_024);
  });
});
