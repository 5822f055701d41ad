/**
 * The event loop delay of a process of its own, because the loop of a test runner is never quiet.
 *
 * @module-tag slow
 */
import { execFile } from "node:child_process";
import { resolve } from "node:path";
import { promisify } from "node:util";
import { expect, test } from "vitest";

test("a quiet event loop is hardly sampled, but a stall of 100 ms between two samples is noticed", async () => {
  const args = [resolve("test/support/stalling-loop.ts")];
  const { max, isSampling } = JSON.parse((await promisify(execFile)(process.execPath, args)).stdout);
  expect(max).toBeGreaterThanOrEqual(100);
  expect(isSampling).toBe(true);
});
