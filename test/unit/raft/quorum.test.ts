import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import type { MemberId } from "../../../src/base/ids.ts";
import { majority } from "../../../src/base/majority.ts";
import { Progress } from "../../../src/raft/progress.ts";
import { quorumReached, voteResult } from "../../../src/raft/quorum.ts";
import { testSeed } from "../../support/seed.ts";
import { conf, m } from "./core.ts";

const seed = testSeed();

describe("majority", () => {
  test.each([
    [1, 1],
    [2, 2],
    [3, 2],
    [4, 3],
    [5, 3],
    [6, 4],
    [7, 4],
  ])("of %i is %i", (count, expected) => {
    expect(majority(count)).toBe(expected);
  });
});

describe("voteResult", () => {
  /** `y` is granted, `n` rejected and `.` silent, for members 1, 2, 3 and so on. */
  const CASES: readonly [string, readonly number[], readonly number[], string, string][] = [
    ["nobody to ask", [], [], "", "lost"],
    ["a sole voter that agrees", [1], [], "y", "won"],
    ["a sole voter that rejects", [1], [], "n", "lost"],
    ["one of three", [1, 2, 3], [], "y..", "pending"],
    ["two of three", [1, 2, 3], [], "yy.", "won"],
    ["two of three reject", [1, 2, 3], [], "ynn", "lost"],
    ["one each of three", [1, 2, 3], [], "yn.", "pending"],
    ["half of four", [1, 2, 3, 4], [], "yy..", "pending"],
    ["half of four reject: nobody can win", [1, 2, 3, 4], [], "nn..", "lost"],
    ["three of four", [1, 2, 3, 4], [], "yyyn", "won"],
    ["M3: joint, the incoming half alone", [1, 2, 3], [3, 4, 5], "yy...", "pending"],
    ["M3: joint, the outgoing half alone", [1, 2, 3], [3, 4, 5], "...yy", "pending"],
    ["M3: joint, both halves", [1, 2, 3], [3, 4, 5], "y.yy.", "won"],
    ["E8: joint, one half is lost", [1, 2, 3], [3, 4, 5], "yyynn", "lost"],
    ["joint, a learner's grant counts for nothing", [1, 2, 3], [], "y..yyy", "pending"],
  ];
  test.each(CASES)("%s", (_, voters, votersOutgoing, votes, expected) => {
    const tally = new Map<MemberId, boolean>();
    [...votes].forEach((c, i) => {
      if (c !== ".") tally.set(m(i + 1), c === "y");
    });
    expect(voteResult(conf(voters, { votersOutgoing }), tally)).toBe(expected);
  });
});

describe("quorumReached", () => {
  const reached = (values: readonly number[]): number => {
    const peers = values.map((match, i) =>
      Object.assign(new Progress(m(i + 1), 1, 1, true, { inflightCountMax: 4, inflightBytesMax: 1000 }), { match }),
    );
    for (const peer of peers) peer.isVoter = true;
    return quorumReached(peers, (peer) => peer.match);
  };

  test("without voters there is nothing to wait for", () => {
    expect(reached([])).toBe(Number.POSITIVE_INFINITY);
  });

  test(`is the largest value that a majority has reached (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(fc.array(fc.nat(20), { minLength: 1, maxLength: 9 }), (values) => {
        const isReached = (value: number): boolean =>
          values.filter((v) => v >= value).length >= majority(values.length);
        expect(reached(values)).toBe(Math.max(...values.filter(isReached)));
      }),
      { seed },
    );
  });
});
