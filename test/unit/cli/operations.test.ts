import { expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { delRequest } from "../../../src/cli/kv/operations.ts";

const bytes = (...values: number[]): Uint8Array => Uint8Array.from(values);

test.each([
  ["one key", "a", undefined, {}, { key: encodeUtf8("a"), rangeEnd: undefined }],
  ["a range", "a", "c", {}, { key: encodeUtf8("a"), rangeEnd: encodeUtf8("c") }],
  ["a prefix", "a", undefined, { prefix: true }, { key: encodeUtf8("a"), rangeEnd: encodeUtf8("b") }],
  ["from a key on", "a", undefined, { fromKey: true }, { key: encodeUtf8("a"), rangeEnd: bytes(0) }],
  ["from the empty key on is everything", "", undefined, { fromKey: true }, { key: bytes(0), rangeEnd: bytes(0) }],
] as const)("derives the key range from the arguments: %s", (_, key, end, flags, expected) => {
  expect(delRequest(key, end, flags)).toEqual({ kind: "deleteRange", ...expected });
});

test.each(["", bytes()])("the empty prefix deletes nothing, also in a transaction", (key) => {
  expect(() => delRequest(key, undefined, { prefix: true })).toThrow("--from-key");
});
