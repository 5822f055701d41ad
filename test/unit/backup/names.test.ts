import fc from "fast-check";
import { expect, test } from "vitest";
import { expired, nameOf, newestFirst, type Position, positionOf } from "../../../src/backup/names.ts";

const MINUTE = 60_000;
const position = fc.record({
  ...{ generation: fc.integer({ min: 1, max: 3 }), isSealed: fc.boolean(), term: fc.nat(3), index: fc.nat(30) },
  ...{ revision: fc.maxSafeNat(), time: fc.nat(2_000).map((hours) => hours * 60 * MINUTE) },
});

test("a name gives its position back, and other objects have none", () => {
  fc.assert(fc.property(position, (each) => void expect(positionOf(nameOf(each))).toEqual({ ...each })));
  for (const name of ["backups/notes.txt", "backups/g1-t2-i3-r4-5.snap.part", "backups/g01-t2-i3-r4-5.snap"]) {
    expect(positionOf(name)).toBeUndefined();
  }
});

test("retention never deletes the verified backup, or a newer one, whatever the clocks say", () => {
  fc.assert(
    fc.property(fc.array(position), position, (others, verified) => {
      const deleted = expired([...others, { ...verified }], verified, { keepLast: 1, keepHourly: 0, keepDaily: 0 });
      expect(deleted.map(nameOf)).not.toContain(nameOf(verified));
      expect(deleted.filter((each) => newestFirst(each, verified) < 0)).toEqual([]);
    }),
  );
});

test("after three days with a backup each minute, the last ones, one for each hour and one for each day are left", () => {
  let backups: readonly Position[] = [];
  for (let index = 0; index < 3 * 1_440; index++) {
    const backup = { generation: 1, isSealed: false, term: 1, index, revision: index, time: index * MINUTE };
    const deleted = expired(backups, backup, { keepLast: 3, keepHourly: 3 });
    backups = [backup, ...backups.filter((each) => !deleted.includes(each))];
  }
  expect(backups.map(({ index }) => 3 * 1_440 - 1 - index)).toEqual([0, 1, 2, 60, 120, 1_440, 2_880]);
});
