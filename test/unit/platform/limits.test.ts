/** The quotas and the size of the log, for machines of each size. */
import fc from "fast-check";
import { describe, expect, test } from "vitest";
import { limitsOf, quotasOf } from "../../../src/platform/limits.ts";

const MIB = 1024 ** 2;
const GIB = 1024 ** 3;
const size = fc.integer({ min: 1, max: 1024 * 1024 }).map((mib) => mib * MIB);

describe("the quotas", () => {
  test.each([
    [0, 2 * GIB],
    [1, 1],
    [9 * GIB, 9 * GIB],
  ])("quotaBackendBytes %d is %d on a volume of unknown size", (given, quota) => {
    expect(quotasOf({}, given)).toEqual({ diskBytes: quota, memoryBytes: Infinity, heapBytes: Infinity });
  });

  test("are all off with a negative quotaBackendBytes", () => {
    const quotas = quotasOf({ memoryLimitBytes: GIB, heapLimitBytes: GIB, volumeBytes: GIB }, -1);
    expect(quotas).toEqual({ diskBytes: Infinity, memoryBytes: Infinity, heapBytes: Infinity });
  });

  test.each([0.5, Number.NaN, Infinity, 2 ** 60])("quotaBackendBytes %d is BAD_CONFIG", (given) => {
    expect(() => quotasOf({}, given)).toThrow(expect.objectContaining({ code: "BAD_CONFIG" }));
  });

  test.each([
    [64, 4],
    [256, 40],
    [512, 104],
    [1_024, 232],
    [4_096, 2_048],
    [16_384, 8_192],
  ])("a memory limit of %d MiB gives a quota of %d MiB", (limit, quota) => {
    expect(quotasOf({ memoryLimitBytes: limit * MIB }, 0).memoryBytes).toBe(quota * MIB);
  });

  test.each([
    [8, 4],
    [240, 40],
    [1_280, 320],
    [8_192, 2_048],
  ])("a volume of %d MiB gives a quota of %d MiB", (volume, quota) => {
    expect(quotasOf({ volumeBytes: volume * MIB }, 0).diskBytes).toBe(quota * MIB);
  });

  test("never shrink on a larger machine", () => {
    fc.assert(
      fc.property(size, size, (bytes, more) => {
        const on = (all: number) => quotasOf({ memoryLimitBytes: all, heapLimitBytes: all, volumeBytes: all }, 0);
        for (const name of ["diskBytes", "memoryBytes", "heapBytes"] as const) {
          expect(on(bytes + more)[name]).toBeGreaterThanOrEqual(on(bytes)[name]);
        }
      }),
    );
  });
});

describe("the log", () => {
  test("has its full size on a large machine, and shrinks with the memory limit or the volume", () => {
    expect(limitsOf({}).logBytes).toBe(256 * MIB);
    expect(limitsOf({ memoryLimitBytes: 512 * MIB }).logBytes).toBe(64 * MIB);
    expect(limitsOf({ volumeBytes: 160 * MIB }).logBytes).toBe(64 * MIB);
  });

  test("has smaller segments on a small volume, and in a small process", () => {
    expect(limitsOf({ memoryLimitBytes: GIB }).segmentBytes).toBe(16 * MIB);
    expect(limitsOf({ memoryLimitBytes: 256 * MIB }).segmentBytes).toBe(4 * MIB);
    expect(limitsOf({ memoryLimitBytes: 512 * MIB, isDiskInMemory: true }).segmentBytes).toBe(4 * MIB);
    expect(limitsOf({ volumeBytes: 160 * MIB }).segmentBytes).toBe(4 * MIB);
  });

  test("fits on the volume with four more segments and three times the quota", () => {
    fc.assert(
      fc.property(fc.integer({ min: 24, max: 10_000 }), (mib) => {
        const resources = { volumeBytes: mib * MIB };
        const wal = limitsOf(resources).logBytes + 4 * limitsOf(resources).segmentBytes;
        expect(wal + 3 * quotasOf(resources, 0).diskBytes).toBeLessThanOrEqual(resources.volumeBytes);
      }),
    );
  });
});
