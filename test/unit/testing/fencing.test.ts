import { describe, expect, test } from "vitest";
import {
  type Contention,
  checkFencing,
  type FencedWrite,
  type Tenure,
  unguardedOverlaps,
} from "../../../src/testing/checkers/fencing.ts";
import { violations } from "../../support/verdicts.ts";

const tenure = (
  holder: string,
  fencingToken: number,
  from: number,
  until: number,
  more: Partial<Tenure> = {},
): Tenure => ({
  holder,
  fencingToken,
  from,
  until,
  deadline: Infinity,
  lost: false,
  ...more,
});
const fencedWrite = (id: string, fencingToken: number, outcome: FencedWrite["outcome"] = "committed"): FencedWrite => ({
  id,
  fencingToken,
  outcome,
  holder: "a",
});

/** Two tenures and three writes. The first holder was paused past its deadline while the second began. */
const GOOD: Contention = {
  tenures: [tenure("a", 5, 0, 900, { deadline: 300, lost: true }), tenure("b", 7, 400, 700)],
  writes: [
    fencedWrite("1", 5),
    fencedWrite("2", 5, "fenced"),
    fencedWrite("3", 7),
    fencedWrite("4", 7, "unknown"),
    fencedWrite("5", 7, "unknown"),
  ],
  committed: [
    { revision: 10, fencingToken: 5, id: "1" },
    { revision: 12, fencingToken: 7, id: "3" },
    { revision: 13, fencingToken: 7, id: "5" },
  ],
  pauses: [{ holder: "a", from: 200, until: 900 }],
};

describe("checkFencing", () => {
  test("a good history is ok, and the overlap that no lock prevents is counted", () => {
    expect(violations(checkFencing(GOOD))).toEqual({});
    expect(unguardedOverlaps(GOOD.tenures)).toBe(1);
    expect(unguardedOverlaps([tenure("a", 5, 0, 1), tenure("b", 6, 1, 2)])).toBe(0);
  });

  test("a holder that could not release may continue with its fencing token", () => {
    const tenures = [
      tenure("a", 5, 0, 100, { kept: true }),
      tenure("a", 5, 200, 300, { kept: true }),
      tenure("a", 5, 350, 390),
    ];
    expect(violations(checkFencing({ ...GOOD, tenures: [...tenures, tenure("b", 7, 400, 700)] }))).toEqual({});
  });

  const bad: readonly (readonly [string, Partial<Contention>, string, string])[] = [
    [
      "an old holder's effect after a new one's",
      { committed: [GOOD.committed[1]!, { revision: 14, fencingToken: 5, id: "1" }, GOOD.committed[2]!] },
      "no write with a stale fencing token commits",
      "write 1 with token 5 committed at revision 14, after 3 with token 7",
    ],
    [
      "an acknowledged effect that is gone",
      { committed: GOOD.committed.slice(1) },
      "writes match their responses",
      "write 1 was acknowledged, but did not commit",
    ],
    [
      "a rejected write that was committed",
      { committed: [GOOD.committed[0]!, { revision: 11, fencingToken: 5, id: "2" }, ...GOOD.committed.slice(1)] },
      "writes match their responses",
      "write 2 was fenced, but committed",
    ],
    [
      "an effect that landed twice",
      { committed: [...GOOD.committed, { revision: 14, fencingToken: 7, id: "5" }] },
      "writes match their responses",
      "write 5 committed 2 times",
    ],
    [
      "an effect of nobody",
      { committed: [...GOOD.committed, { revision: 14, fencingToken: 7, id: "9" }] },
      "writes match their responses",
      "revision 14 holds write 9, which no client sent",
    ],
    [
      "a token that falls",
      { tenures: [tenure("a", 7, 0, 100), tenure("b", 5, 200, 300)] },
      "fencing tokens increase",
      "b (token 5, 200.0 to 300.0 ms) came after a (token 7",
    ],
    [
      "a token that comes twice",
      { tenures: [tenure("a", 7, 0, 100), tenure("b", 7, 200, 300)] },
      "fencing tokens increase",
      "b (token 7",
    ],
    [
      "a token that its holder has given up and has again",
      { tenures: [tenure("a", 7, 0, 100), tenure("a", 7, 200, 300)] },
      "fencing tokens increase",
      "a (token 7",
    ],
    [
      "another's token, though its holder's giving up came to nothing",
      { tenures: [tenure("a", 7, 0, 100, { kept: true }), tenure("b", 7, 200, 300)] },
      "fencing tokens increase",
      "b (token 7",
    ],
    [
      "a token that its holder has again after another's",
      {
        tenures: [tenure("a", 5, 0, 100, { kept: true }), tenure("b", 7, 200, 300), tenure("a", 5, 400, 500)],
      },
      "fencing tokens increase",
      "a (token 5, 400.0 to 500.0 ms) came after b (token 7",
    ],
    [
      "two holders at a time",
      { tenures: [tenure("a", 5, 0, 500), tenure("b", 7, 400, 700)] },
      "one holder at a time",
      "b (token 7, 400.0 to 700.0 ms) began while a (token 5, 0.0 to 500.0 ms) held",
    ],
    [
      "two holders before the deadline of the one that was stopped",
      { tenures: [tenure("a", 5, 0, 900, { deadline: 450, lost: true }), tenure("b", 7, 400, 700)] },
      "one holder at a time",
      "began while a",
    ],
    [
      "a holder that runs and does not learn of its loss",
      { pauses: [{ holder: "a", from: 310, until: 900 }] },
      "a lost session is detected in time",
      "should have detected its loss at 300.0, but did so at 900.0",
    ],
    [
      "a holder that was let go on and learned of its loss later",
      { pauses: [{ holder: "a", from: 200, until: 880 }] },
      "a lost session is detected in time",
      "should have detected its loss at 880.0",
    ],
    [
      "another's stop is no excuse",
      { pauses: [{ holder: "b", from: 200, until: 900 }] },
      "a lost session is detected in time",
      "should have detected its loss at 300.0",
    ],
  ];
  test.each(bad)("%s: violation", (_name, injected, guarantee, message) => {
    const found = violations(checkFencing({ ...GOOD, ...injected }));
    expect(Object.keys(found)).toEqual([guarantee]);
    expect(found[guarantee]).toContain(message);
  });

  test("consecutive pauses delay when a holder can know of its loss", () => {
    const pauses = [
      { holder: "a", from: 890, until: 900 },
      { holder: "a", from: 200, until: 890 },
    ];
    expect(violations(checkFencing({ ...GOOD, pauses }))).toEqual({});
    expect(violations(checkFencing({ ...GOOD, pauses: [{ holder: "a", from: 200, until: 895 }], slackMs: 5 }))).toEqual(
      {},
    );
  });
});
