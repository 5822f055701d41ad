import fc from "fast-check";
import { expect, test } from "vitest";
import { parseMoment } from "../../../src/backup/moment.ts";
import { nameOf, positionOf } from "../../../src/backup/names.ts";

const number = fc.maxSafeNat();
const position = {
  generation: number,
  isSealed: fc.boolean(),
  term: number,
  index: number,
  revision: number,
  time: number,
};
const backup = fc.oneof(
  fc.record(position),
  fc.record({ ...position, log: fc.record({ after: number, bytes: number }) }),
);

test("a name gives its position back, and other objects have none", () => {
  fc.assert(fc.property(backup, (each) => void expect(positionOf(nameOf(each))).toEqual({ ...each })));
  for (const name of ["notes.txt", "g1-t2-i3-r4-5.snap.part", "g01-t2-i3-r4-5.snap", "g1-t2-i3-r4-5.log"]) {
    expect(positionOf(`backups/${name}`)).toBeUndefined();
  }
});

test("a moment is a revision, or a time with its zone", () => {
  const date = fc.date({ min: new Date(0), max: new Date("2500-01-01T00:00:00Z"), noInvalidDate: true });
  fc.assert(
    fc.property(date, (each) => void expect(parseMoment(each.toISOString())).toEqual({ time: each.getTime() })),
  );
  expect(parseMoment("2026-12-28 10:30+01:00")).toEqual({ time: Date.parse("2026-12-28T09:30:00Z") });
  expect(parseMoment("5120")).toEqual({ revision: 5120 });
  for (const text of ["", "0", "1e3", "yesterday", "2026-12-28T09:30:00", "2026-02-29T09:30:00Z"]) {
    expect(() => parseMoment(text), text).toThrow("neither a revision nor a time");
  }
});
