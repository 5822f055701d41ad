import * as fc from "fast-check";
import { expect, test } from "vitest";
import { Attachments } from "../../../src/lease/attachments.ts";
import { NO_SLOT } from "../../../src/lease/slots.ts";

const SLOTS = [1, 2];
/** Detaches the key if it has a lease, and attaches it otherwise. */
const step = fc.record({ key: fc.integer({ min: 1, max: 8 }), slot: fc.constantFrom(...SLOTS) });

test("a lease has its keys in the order in which they were attached, also while they are detached one by one", async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40, size: "max" }), (steps) => {
      const attachments = new Attachments();
      const expected = new Map<number, number>();
      const keysOf = (slot: number): number[] => [...expected.keys()].filter((key) => expected.get(key) === slot);
      for (const { key, slot } of steps) {
        if (expected.delete(key)) attachments.delete(key);
        else {
          expected.set(key, slot);
          attachments.add(key, slot);
        }
        expect(attachments.slotOf(key)).toBe(expected.get(key) ?? NO_SLOT);
        expect(SLOTS.map((each) => [...attachments.keysOf(each)])).toEqual(SLOTS.map(keysOf));
      }
      for (const slot of SLOTS) for (const key of attachments.keysOf(slot)) attachments.delete(key);
      expect(attachments.size).toBe(0);
    }),
  );
});
