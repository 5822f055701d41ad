import * as fc from "fast-check";
import { expect, test } from "vitest";
import { parseMoment } from "../../../src/backup/moment.ts";
import { decodeMarker, encodeMarker, nameOf, newerFormatIn, positionOf } from "../../../src/backup/names.ts";
import { clusterId } from "../../../src/base/ids.ts";
import { FROZEN } from "../../support/frozen.ts";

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

test("a name gives its position back, and other objects have none", async () => {
  await fc.assert(fc.property(backup, (each) => void expect(positionOf(nameOf(each))).toEqual({ ...each })));
  for (const name of ["notes.txt", "g1-t2-i3-r4-5.snap.part", "g01-t2-i3-r4-5.snap", "g1-t2-i3-r4-5.log"]) {
    expect(positionOf(`backups/${name}`)).toBeUndefined();
  }
});

test("golden bytes of a marker, which a later release may extend", () => {
  const marker = { id: clusterId(10), peerId: clusterId(11), clusterToken: "t", generation: 2, revision: 3, time: 4 };
  const text = '{"version":2,"id":"a","peerId":"b","clusterToken":"t","generation":2,"revision":3,"time":4}\n';
  expect(encodeMarker(marker), FROZEN).toBe(text);
  expect(decodeMarker(text.replace("{", '{"more":0,'), 2)).toEqual(marker);
  for (const other of [1, 3])
    expect(decodeMarker(text.replace(":2,", `:${other},`), 2)).toEqual({ ...marker, unknownFormat: other });
  expect(() => decodeMarker('{"version":3}', 2)).toThrow(expect.objectContaining({ code: "FORMAT_TOO_NEW" }));
  expect(() => decodeMarker('{"version":2}', 2)).toThrow(expect.objectContaining({ code: "SNAPSHOT_CORRUPT" }));
});

test("only its exact name announces a later format", () => {
  const stray = [".DS_Store", "format-2", "format-3.part", "._format-3", "format-3 (copy)", "format-x"];
  const names = stray.map((name) => `backups/${name}`);
  expect(newerFormatIn(names)).toBeUndefined();
  expect(newerFormatIn([...names, "backups/format-10", "backups/format-3"]), FROZEN).toBe(10);
});

test("a moment is a revision, or a time with its zone", async () => {
  const date = fc.date({ min: new Date(0), max: new Date("2500-01-01T00:00:00Z"), noInvalidDate: true });
  await fc.assert(
    fc.property(date, (each) => void expect(parseMoment(each.toISOString())).toEqual({ time: each.getTime() })),
  );
  expect(parseMoment("2026-12-28 10:30+01:00")).toEqual({ time: Date.parse("2026-12-28T09:30:00Z") });
  expect(parseMoment("5120")).toEqual({ revision: 5120 });
  for (const text of ["", "0", "1e3", "yesterday", "2026-12-28T09:30:00", "2026-02-29T09:30:00Z"]) {
    expect(() => parseMoment(text), text).toThrow("neither a revision nor a time");
  }
});
