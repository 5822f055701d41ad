/** Clients in browsers must send what clients on Node.js send. */
import * as fc from "fast-check";
import { Packr as Library } from "msgpackr/pack";
import { expect, test } from "vitest";
import { Packr } from "../../../src/protocol/small-packr.ts";

const small = new Packr();
const library = new Library({ useRecords: false });

const scalar = fc.oneof(
  fc.constantFrom(
    null,
    true,
    false,
    -0x20,
    -0x21,
    -0x80,
    -0x81,
    -0x8000,
    -0x8001,
    2 ** 32 - 1,
    2 ** 32,
    -(2 ** 31) - 1,
  ),
  fc.integer(),
  fc.double({ noNaN: true }),
  fc.maxSafeInteger(),
  fc.string({ unit: "binary", maxLength: 300 }),
  fc.integer({ min: 0, max: 70_000 }).map((length) => "x".repeat(length)),
  fc.uint8Array({ maxLength: 300 }),
  fc.integer({ min: 0, max: 70_000 }).map((length) => new Uint8Array(length)),
  fc.bigInt({ min: -(2n ** 63n), max: 2n ** 64n - 1n }),
);
const { message } = fc.letrec((tie) => ({
  message: fc.array(fc.oneof({ maxDepth: 3 }, scalar, tie("message")), { maxLength: 20 }),
}));

test("the packer for browsers writes the same bytes as msgpackr", async () => {
  await fc.assert(
    fc.property(message, (value) => {
      expect(Buffer.from(small.pack(value)).equals(library.pack(value))).toBe(true);
    }),
  );
});

test("a returned buffer is not overwritten by a later call", () => {
  const first = small.pack(["a"]);
  small.pack(["b"]);
  expect(first).toEqual(Uint8Array.of(0x91, 0xa1, 0x61));
});
