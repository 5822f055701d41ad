import library from "crc-32";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import small from "../../../src/base/small-crc32.ts";
import { testSeed } from "../../support/seed.ts";

test("the CRC-32 for browsers equals the library's", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 300 }), fc.nat(2 ** 32 - 1), (bytes, previous) => {
      expect(small.buf(bytes, previous)).toBe(library.buf(bytes, previous));
    }),
    { seed: testSeed() },
  );
});
