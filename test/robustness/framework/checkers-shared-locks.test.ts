import { expect, test } from "vitest";
import { checkSharedLocks, type Hold } from "./checkers/shared-locks.ts";

type Row = readonly [names: string, permits: number | undefined, from: number, until: number];
const [READ, WRITE] = [Infinity, undefined];

/** The rows are in the order of the queue. Each holder writes at its start and at its end. */
function verdictsOf(rows: readonly Row[]): readonly string[] {
  const holds = rows.map(
    ([names, permits, from, until], token): Hold => ({ names: [...names], permits, token, from, until }),
  );
  const committed = holds
    .flatMap(({ token, from, until }) =>
      [from, until].map((revision) => ({ revision, fencingToken: token, id: `${revision}` })),
    )
    .sort((a, b) => a.revision - b.revision);
  const writes = committed.map((write) => ({ ...write, holder: "", outcome: "committed" as const }));
  return Object.values(checkSharedLocks({ holds, writes, committed })).map(({ verdict }) => verdict);
}

// biome-ignore format: a table
test.each<[string, boolean, ...Row[]]>([
  ["a permit is passed on", true, ["a", 2, 1, 9], ["a", 2, 2, 3], ["a", 2, 4, 5]],
  ["readers overlap, and a writer follows", true, ["a", READ, 2, 4], ["a", READ, 1, 3], ["a", WRITE, 5, 6]],
  ["writers of different names overlap", true, ["ab", WRITE, 1, 4], ["c", WRITE, 2, 3]],
  ["a semaphore has one holder too many", false, ["a", 2, 1, 9], ["a", 2, 2, 8], ["a", 2, 3, 7]],
  ["a writer overlaps with a reader", false, ["a", READ, 1, 4], ["a", WRITE, 2, 3]],
  ["a reader overtakes a writer", false, ["a", WRITE, 3, 4], ["a", READ, 1, 2]],
  ["holders with different permits overlap", false, ["a", 2, 1, 4], ["a", 3, 2, 3]],
  ["writers overlap on their second name", false, ["ab", WRITE, 1, 4], ["cb", WRITE, 2, 3]],
])("%s", (_, isValid, ...rows) => {
  const kind = isValid ? "ok" : "violation";
  expect(verdictsOf(rows)).toEqual(["ok", kind, kind]);
});
