import { expect, test } from "vitest";
import { revisionAbove } from "../../../src/raft-host/data-dir/restore.ts";

test("the first revision of a new cluster has at most 14 digits until 2057", () => {
  expect(revisionAbove(1, Date.UTC(2057, 0))).toBeLessThan(1e14);
});

test("it is above the lost writes of a cluster with less than 100,000 revisions a second", () => {
  const now = Date.UTC(2027, 0);
  const first = revisionAbove(1, now);
  expect(revisionAbove(first, now + 1_000)).toBeGreaterThan(first + 99_999);
});

test.each([
  ["has more digits", 2e15, Date.UTC(2027, 0)],
  ["is ahead of a clock that was never set", 5, 0],
])("it is far above a known revision that %s", (_, known, now) => {
  expect(revisionAbove(known, now)).toBe(known + 1e9);
});
