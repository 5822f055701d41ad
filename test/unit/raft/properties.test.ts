/**
 * Property test over random sequences of moves. After each move, the oracle checks the safety properties on all cores
 * (O1-O9, O13 of raft-notes). After the last move the faults stop, and the group must recover (O11). fast-check
 * shrinks a failure to the fewest moves, and prints the seed and path that reproduce it.
 */

import * as fc from "fast-check";
import { describe, test } from "vitest";
import { budget } from "../../support/budget.ts";
import { testSeed } from "../../support/seed.ts";
import { recover } from "./chaos.ts";
import { Group } from "./group.ts";
import { anyMove, perform } from "./moves.ts";

const seed = testSeed();

describe.each([
  [3, budget(60, 250)],
  [5, budget(40, 150)],
])("a group of %i", (voters, numRuns) => {
  test(`election safety, log matching, leader completeness, state machine safety, monotonic commits, safe configurations, linearizable reads (seed ${seed})`, async () => {
    const moves = fc.array(anyMove(voters), { minLength: 20, maxLength: 150, size: "max" });
    await fc.assert(
      fc.property(moves, fc.integer({ min: 1, max: 3 }), fc.nat(1000), (all, writesMax, chance) => {
        const group = new Group({
          voters,
          seed: chance,
          manual: true,
          writesMax,
          config: { maxMessageBytes: 128, inflightCountMax: 2, applyBytesMax: 64, uncommittedBytesMax: 400 },
        });
        group.until(() => group.leader() !== undefined, "a first leader");
        for (const move of all) perform(group, move);
        recover(group);
      }),
      { seed, numRuns },
    );
  });
});
