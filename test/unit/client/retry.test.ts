import { describe, expect, test } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { backoffMs, mayRetry } from "../../../src/client/retry.ts";

describe("backoffMs", () => {
  test("tries the next member at once, with a growing backoff after each full round", () => {
    const pauses = Array.from({ length: 12 }, (_, i) => backoffMs(i + 1, 3, 0));
    expect(pauses).toEqual([0, 0, 12.5, 0, 0, 25, 0, 0, 50, 0, 0, 100]);
  });

  test("adds jitter over half of the backoff, and caps it at half a second", () => {
    expect(backoffMs(1, 1, 0)).toBe(12.5);
    expect(backoffMs(1, 1, 0.5)).toBe(18.75);
    expect(backoffMs(20, 1, 0)).toBe(250);
    expect(backoffMs(10_000, 1, 0.999)).toBeLessThanOrEqual(500);
  });

  test("backs off after every attempt if there is no other member", () => {
    expect(backoffMs(1, 0, 0)).toBe(12.5);
    expect(backoffMs(2, 0, 0)).toBe(25);
  });
});

test("does not retry an applied transaction whose result was too large", () => {
  const error = new StoreError("RESULT_TOO_LARGE", { outcome: "applied" });
  const write = { kind: "put", key: new Uint8Array([1]), value: new Uint8Array() } as const;
  expect(mayRetry({ kind: "txn", compare: [], success: [write], failure: [] }, error, 1, 3)).toBe(false);
});
