/** Checks merged permissions against a naive model that enumerates every key. */
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import type { Permission } from "../../../src/protocol/permission.ts";
import { spanOf, TOP } from "../../../src/protocol/range.ts";
import { mergePermissions } from "../../../src/state-machine/permitted-ranges.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes } from "../../support/state.ts";

const seed = testSeed();

type Selected = readonly [key: string, end?: string | undefined];

const given = (...ranges: Selected[]) =>
  mergePermissions(
    ranges.map(([key, end]) => ({ type: "readwrite", key: bytes(key), rangeEnd: end && bytes(end) }) as Permission),
  );

describe("merged permissions", () => {
  test.each<[string, Selected[], Selected, boolean]>([
    [
      "two ranges that touch",
      [
        ["a", "c"],
        ["c", "e"],
      ],
      ["a", "e"],
      true,
    ],
    [
      "a part of both",
      [
        ["a", "c"],
        ["c", "e"],
      ],
      ["b", "d"],
      true,
    ],
    [
      "one key more",
      [
        ["a", "c"],
        ["c", "e"],
      ],
      ["a", "e\0"],
      false,
    ],
    [
      "more at the end",
      [
        ["a", "c"],
        ["c", "e"],
      ],
      ["a", "f"],
      false,
    ],
    ["two keys that follow each other", [["m"], ["m\0"]], ["m", "m\0\0"], true],
    ["a prefix", [["a/", "a0"]], ["a/", "a0"], true],
    ["a part of a prefix", [["a/", "a0"]], ["a/", "a/5"], true],
    ["a shorter prefix", [["a/", "a0"]], ["a", "b"], false],
    ["the rest from a prefix on", [["a/", "a0"]], ["a/", "\0"], false],
    ["from a key on", [["x", "\0"]], ["x", "\0"], true],
    ["a part of what comes after a key", [["x", "\0"]], ["x", "\xff\xff"], true],
    ["only an open end covers an open end", [["\0", "\xff\xff\xff\xff"]], ["\0", "\0"], false],
    ["everything", [["\0", "\0"]], ["\0", "\0"], true],
    ["an empty range elsewhere", [["x", "y"]], ["b", "a"], false],
    [
      "a hole",
      [
        ["a", "b"],
        ["c", "d"],
      ],
      ["a", "d"],
      false,
    ],
    ["nothing at all", [], ["a"], false],
  ])("%s", (_name, granted, [key, end], isCovered) => {
    expect(given(...granted).read.covers(bytes(key), end === undefined ? undefined : bytes(end))).toBe(isCovered);
  });

  test("read and write are granted separately", () => {
    const permitted = mergePermissions([
      { type: "read", key: bytes("r") },
      { type: "write", key: bytes("w") },
      { type: "readwrite", key: bytes("b") },
    ]);
    const may = (key: string) => [permitted.read.covers(bytes(key)), permitted.write.covers(bytes(key))];
    expect([may("r"), may("w"), may("b")]).toEqual([
      [true, false],
      [false, true],
      [true, true],
    ]);
  });

  // Keys of up to three letters from an alphabet of three: few enough to enumerate.
  const LETTERS = ["\0", "a", "\xff"];
  const KEYS = LETTERS.flatMap((x) => [x, ...LETTERS.flatMap((y) => [x + y, ...LETTERS.map((z) => x + y + z)])]).sort();
  const key = fc.constantFrom(...KEYS.filter((one) => one.length < 3));
  const selection = fc.tuple(key, fc.option(key, { nil: undefined }));

  test(`cover exactly the ranges whose keys they all have (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(fc.array(selection, { maxLength: 6 }), selection, (granted, [from, to]) => {
        const end = to === undefined ? undefined : bytes(to);
        const span = spanOf(bytes(from), end);
        const has = (one: string): boolean =>
          granted.some(([low, high]) => {
            const { single, low: first, high: last } = spanOf(bytes(low), high === undefined ? undefined : bytes(high));
            return single ? one === first : first <= one && one < last;
          });
        const asked = KEYS.filter((one) => (span.single ? one === span.low : span.low <= one && one < span.high));
        fc.pre(asked.length > 0);
        // There are keys above all keys of the model. Only an open-ended range covers them.
        const isEndCovered = span.single || span.high !== TOP || granted.some(([, high]) => high === "\0");
        expect(given(...granted).write.covers(bytes(from), end)).toBe(asked.every(has) && isEndCovered);
      }),
      { seed, numRuns: 5_000 },
    );
  });
});
