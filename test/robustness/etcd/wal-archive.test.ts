import { expect, test } from "vitest";
import { logIndex, term } from "../../../src/base/ids.ts";
import { committedEntries, type Records } from "./wal-archive.ts";

/** Each record is its number, its commit index, and its entries as "index:term". A log begins at index 2. */
function wal(...records: readonly (readonly [number, number, ...string[]])[]): Records {
  return new Map(
    records.map(([number, commit, ...ids]) => {
      const entries = ids.map((id) => {
        const [index, at] = id.split(":").map(Number);
        return { index: logIndex(index!), term: term(at!), kind: "normal" as const, data: new Uint8Array() };
      });
      const hardState = { term: term(9), votedFor: undefined, commit: logIndex(commit) };
      return [number, { hardState, install: undefined, truncateFrom: undefined, entries }];
    }),
  );
}

const merged = (...members: readonly Records[]): readonly string[] =>
  committedEntries(members).map(({ index, term }) => `${index}:${term}`);

test("an entry that was replaced, or never committed, is left out", () => {
  expect(merged(wal([1, 1, "2:1", "3:1", "4:1"], [2, 2, "3:2"], [3, 3, "4:2"]))).toEqual(["2:1", "3:2"]);
});

test("after a missing record, the entries come from another member", () => {
  const damaged = wal([1, 2, "2:1", "3:1"], [3, 4, "4:2"]);
  expect(() => merged(damaged)).toThrow("no entry 3");
  expect(merged(damaged, wal([1, 3, "2:1", "3:2"]))).toEqual(["2:1", "3:2", "4:2"]);
});

test("members must agree about each committed entry", () => {
  expect(() => merged(wal([1, 2, "2:1"]), wal([1, 2, "2:2"]))).toThrow("members disagree about entry 2");
});
