/** The performance regression check can fail. */
import { expect, test } from "vitest";
import { type Cost, exceeded } from "./judge.ts";

test("reports only paths that are clearly slower, allocate clearly more, or have no limit", () => {
  const limits = { path: { bytes: 1_000, ratio: 1 } };
  const judged = (bytes: number, ratio: number, name = "path"): string[] =>
    exceeded({ [name]: { bytes, ratio } satisfies Cost }, limits);
  expect(judged(1_200, 1.9)).toEqual([]);
  expect(judged(10, 0.1)).toEqual([]);
  expect(judged(1_500, 1)).toEqual(["path: allocates 1500 bytes per call, up from 1000"]);
  expect(judged(1_000, 3)).toEqual(["path: takes 3.00 times the reference, up from 1"]);
  expect(judged(1, 1, "new")[0]).toContain("has no limit yet");
});
