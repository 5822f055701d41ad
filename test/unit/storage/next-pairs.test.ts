import { expect, test } from "vitest";
import type { DatabaseIterator } from "../../../src/platform/disk.ts";
import { nextPairs } from "../../../src/storage/read-ahead.ts";

test.each([
  ["the count", 7, 1_000, 7],
  ["the bytes", 100, 55, 6],
  ["the bytes of keys and values", 100, 33, 3],
  ["the end", 100, 1_000, 20],
])("reads in several batches, until %s", async (_, count, bytes, expected) => {
  const stored = Array.from({ length: 20 }, (_, i) => [Uint8Array.of(i), new Uint8Array(10)] as const);
  const left = [...stored];
  const iterator: DatabaseIterator = {
    next: async (max) => left.splice(0, Math.min(3, max)),
    close: () => expect.fail("the caller closes the iterator"),
  };
  expect(await nextPairs(iterator, count, bytes)).toEqual(stored.slice(0, expected));
});
