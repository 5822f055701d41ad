/** The checks of `npm run test:replicas` find what they look for. */
import { expect, test } from "vitest";
import { lostDeposits, overlappingHolders } from "./checks.ts";

const at = (time: number, process: string, event: string, fencingToken = 0) => ({ time, process, event, fencingToken });

test.each([
  ["one after the other", [at(2, "a", "heartbeat stopped", 1), at(2, "b", "heartbeat started", 2)], 0],
  ["after the first was killed", [at(2, "a", "killed"), at(3, "b", "heartbeat started", 2)], 0],
  ["at the same time", [at(2, "b", "heartbeat started", 2), at(3, "a", "heartbeat stopped", 1)], 1],
  ["with a token that has not grown", [at(2, "a", "heartbeat stopped", 1), at(3, "b", "heartbeat started", 1)], 1],
])("two holders of a lock, %s", (_, events, violations) => {
  expect(overlappingHolders([at(1, "a", "heartbeat started", 1), ...events])).toHaveLength(violations);
});

test.each([
  ["nothing is lost", [1, 2], 0, 2, 0],
  ["a failed deposit was applied", [1, 3], 1, 3, 0],
  ["the last one is lost", [1, 2], 0, 1, 1],
  ["an earlier one is lost", [1, 1, 2], 0, 2, 1],
  ["one is applied twice", [1, 3], 0, 3, 1],
])("deposits: %s", (_, acknowledged, failed, balance, violations) => {
  expect(lostDeposits("ada", { acknowledged, failed }, balance)).toHaveLength(violations);
});
