import * as fc from "fast-check";
import { expect, test } from "vitest";
import { LinkedList } from "../../../src/base/linked-list.ts";

test("behaves like a Set, also if visitors remove values", async () => {
  const steps = fc.array(fc.record({ removes: fc.option(fc.nat(20), { freq: 2 }), visitRemoves: fc.nat(20) }), {
    maxLength: 30,
  });
  await fc.assert(
    fc.property(steps, (all) => {
      const list = new LinkedList<number>();
      const model = new Set<number>();
      const removers = new Map<number, () => boolean>();
      const remove = (value: number): void => expect(removers.get(value)?.() ?? false).toBe(model.delete(value));
      for (const [i, { removes }] of all.entries()) {
        if (removes !== null) remove(removes);
        else {
          removers.set(i, list.add(i));
          model.add(i);
        }
        expect(list.isEmpty).toBe(model.size === 0);
      }
      list.drain((value) => {
        expect(value).toBe([...model][0]);
        model.delete(value);
        remove(all[value]!.visitRemoves);
      });
      expect([list.isEmpty, model.size]).toEqual([true, 0]);
    }),
  );
});
