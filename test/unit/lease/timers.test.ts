import * as fc from "fast-check";
import { expect, test } from "vitest";
import { Timers } from "../../../src/lease/timers.ts";
import { testSeed } from "../../support/seed.ts";

const seed = testSeed();
/** Slots on both sides of the ends of groups, blocks and levels. */
const aSlot = fc.constantFrom(1, 2, 15, 16, 17, 255, 256, 4_095, 4_096, 4_097, 65_535, 65_536, 1_100_000);
const aTime = fc.constantFrom(-1, 0, 0.5, 1, 2, 9e12, Infinity, Infinity);

test(`Timers behaves like a map from slots to times (seed ${seed})`, async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(aSlot, aTime), { maxLength: 40, size: "max" }), (steps) => {
      const timers = new Timers();
      const times = new Map<number, number>();
      for (const [slot, time] of steps) {
        timers.set(slot, time);
        times.set(slot, time);
        const earliest = Math.min(...times.values());
        expect([timers.get(slot), timers.earliest]).toEqual([time, earliest]);
        const slots = [...times.keys()].filter((one) => times.get(one) === earliest);
        if (earliest < Infinity) expect(timers.first()).toBe(Math.min(...slots));
      }
    }),
    { seed },
  );
});
