import * as fc from "fast-check";
import { test } from "vitest";
import { type Committed, conflicts } from "../../../src/backup/chain.ts";

/** The terms of a log, by index. */
const logs = fc.array(fc.nat(2), { minLength: 1, maxLength: 12 }).map((rises) => {
  let term = 1;
  return rises.map((rise, index): Committed => ({ index, term: (term += rise) }));
});

test("no two entries of one log conflict", async () => {
  await fc.assert(fc.property(logs, (log) => log.every((a) => log.every((b) => !conflicts(a, b)))));
});

test("the entries beside the changes of the term show each entry that has another term than the log", async () => {
  await fc.assert(
    fc.property(logs, fc.nat(), fc.nat(30), (log, at, term) => {
      const kept = log.filter((entry, i) => entry.term !== log[i - 1]?.term || entry.term !== log[i + 1]?.term);
      const own = log[at % log.length]!;
      return kept.some((entry) => conflicts(entry, { index: own.index, term })) === (term !== own.term);
    }),
  );
});
