import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { StateHash } from "../../../src/state-machine/state-hash.ts";
import { FROZEN } from "../../support/frozen.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes } from "../../support/state.ts";

const seed = testSeed();

function of(feed: (hash: StateHash) => void): string {
  const hash = new StateHash();
  feed(hash);
  return hash.toString();
}

describe("StateHash", () => {
  test("golden values: it is stored, and compared between members of different releases", () => {
    expect(of(() => {})).toBe("0000000000000000");
    expect(
      of((hash) => hash.word(1)),
      FROZEN,
    ).toBe("26cf05762c527a68");
    expect(
      of((hash) => hash.number(2 ** 40 + 3)),
      FROZEN,
    ).toBe("c30000cf4d5e9017");
    expect(
      of((hash) => hash.bytes(bytes("quorate"))),
      FROZEN,
    ).toBe("ce12b69f9fdcfec0");
    expect(
      of((hash) => hash.bytes(new Uint8Array())),
      FROZEN,
    ).toBe("e6546b640cdfac40");
    const ofAllLengths = of((hash) => {
      for (let length = 0; length < 300; length++) {
        hash.bytes(
          Uint8Array.from({ length: length + 3 }, (_, i) => 31 * i + length),
          3,
        );
      }
    });
    expect(ofAllLengths, FROZEN).toBe("48bd4f67c383c5c9");
  });

  test(`bytes hash as their length and their words, at any alignment (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(
        fc.uint8Array({ minLength: 16, maxLength: 600 }),
        fc.nat({ max: 8 }),
        fc.nat({ max: 8 }),
        (all, at, from) => {
          const data = all.subarray(at);
          const wordByWord = of((hash) => {
            const rest = data.subarray(from);
            hash.word(rest.length);
            for (let i = 0; i < rest.length; i += 4) {
              hash.word([0, 1, 2, 3].reduce((word, place) => word | ((rest[i + place] ?? 0) << (8 * place)), 0));
            }
          });
          expect(of((hash) => hash.bytes(data, from))).toBe(wordByWord);
        },
      ),
      { seed, numRuns: 1_000 },
    );
  });

  test("depends on the order", () => {
    const words = (...all: number[]): string =>
      of((hash) => {
        for (const word of all) hash.word(word);
      });
    expect(words(1, 2)).not.toBe(words(2, 1));
  });

  test("depends on the boundaries between byte strings", () => {
    const texts = (...all: string[]): string =>
      of((hash) => {
        for (const one of all) hash.bytes(bytes(one));
      });
    const different = [
      texts("ab", "c"),
      texts("a", "bc"),
      texts("abc"),
      texts("abc", ""),
      texts("", "abc"),
      texts("abc\0"),
    ];
    expect(new Set(different).size).toBe(different.length);
  });

  test("depends on high halves and signs", () => {
    const numbers = [
      0,
      1,
      -1,
      2 ** 32,
      2 ** 32 + 1,
      -(2 ** 32),
      2 ** 52,
      Number.MAX_SAFE_INTEGER,
      -Number.MAX_SAFE_INTEGER,
    ];
    expect(new Set(numbers.map((one) => of((hash) => hash.number(one)))).size).toBe(numbers.length);
  });

  test(`changes with any single flipped bit (seed ${seed})`, async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ minLength: 1, maxLength: 40 }), fc.nat(), fc.nat({ max: 7 }), (data, at, bit) => {
        const other = data.slice();
        other[at % data.length]! ^= 1 << bit;
        expect(of((hash) => hash.bytes(other))).not.toBe(of((hash) => hash.bytes(data)));
      }),
      { seed, numRuns: 2_000 },
    );
  });

  test("uses both halves", () => {
    const halves = Array.from({ length: 2_000 }, (_, i) => {
      const hash = new StateHash();
      hash.number(i);
      return [hash.a, hash.b];
    });
    expect(new Set(halves.map(([a]) => a)).size).toBe(2_000);
    expect(new Set(halves.map(([, b]) => b)).size).toBe(2_000);
  });

  test("resumes from its saved state", () => {
    const whole = new StateHash();
    whole.bytes(bytes("first"));
    whole.bytes(bytes("second"));
    const half = new StateHash();
    half.bytes(bytes("first"));
    const rest = new StateHash(half.a, half.b);
    rest.bytes(bytes("second"));
    expect(rest.toString()).toBe(whole.toString());
  });
});
