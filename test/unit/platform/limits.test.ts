/** The quotas and the size of the log, for machines of each size. */
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { BASE_MEMORY, LARGEST_LIMITS, type Limits, limitsOf, quotasOf } from "../../../src/platform/limits.ts";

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
    [4_096, 1_000],
    [8_192, 4_096],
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

  test("never shrink on a larger machine", async () => {
    await fc.assert(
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

  test("fits on the volume with four more segments and three times the quota", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 24, max: 10_000 }), (mib) => {
        const resources = { volumeBytes: mib * MIB };
        const wal = limitsOf(resources).logBytes + 4 * limitsOf(resources).segmentBytes;
        expect(wal + 3 * quotasOf(resources, 0).diskBytes).toBeLessThanOrEqual(resources.volumeBytes);
      }),
    );
  });
});

test("on a machine with 8 GiB, each size that has a fixed maximum reaches it", () => {
  const { quotas, ...sizes } = limitsOf({ memoryLimitBytes: 8 * GIB, heapLimitBytes: 2 * GIB });
  const fixed = Object.entries(LARGEST_LIMITS).filter(([, bytes]) => Number.isFinite(bytes));
  expect(fixed.length).toBeGreaterThan(10);
  expect(sizes).toMatchObject(Object.fromEntries(fixed));
  expect(quotas.memoryBytes).toBe(4 * GIB);
});

describe("the sum of the sizes", () => {
  /** How many times a size is in memory. */
  type Copies = Partial<Record<Exclude<keyof Limits, "quotas"> | "memoryQuota", number>>;

  /** What a member with a full store may hold at any time. */
  const ALWAYS: Copies = {
    memoryQuota: 1,
    segmentBytes: 1,
    // Two flushes, and their copies in LevelDB's batches.
    flushBytes: 4,
    writeBufferBytes: 2,
    valueCacheBytes: 1,
    blockCacheBytes: 1,
    recentChangesBytes: 1,
    compactedTombstonesBytes: 1,
  };

  /**
   * The sum assumes that the maxima of two situations do not coincide. Each comment says why. The sum of all maxima is about
   * twice a small pod, and shares that are small enough for it would reject ordinary loads.
   */
  const SITUATIONS: Record<string, Copies> = {
    // Nothing is committed. So there are no new events, the log does not grow, and linearizable reads hold no result.
    "an outage": { waitingLocksBytes: 1, clientQueueBytes: 1, clientWriteBytes: 3, queueViewsBytes: 1 },
    // The same, but the writes pile up in the port, and the member makes no copies.
    "a member's thread that hangs": {
      waitingLocksBytes: 1,
      clientQueueBytes: 1,
      clientWriteBytes: 1,
      portRequestsBytes: 1,
    },
    // A write is in the request, in the port, in the log and in the WAL's record. A caller waits for a lock or for a write,
    // so the same callers do not fill both queues.
    "a burst of writes": { clientQueueBytes: 1, clientWriteBytes: 4, backupTailBytes: 1, unreadEventsBytes: 1 },
    // The leader has the writes of all replicas. An uncommitted entry is a second copy. The bursts of other applications
    // do not fill its own client's queue.
    "a burst of writes from other replicas": { pendingWritesBytes: 1, uncommittedBytes: 1, backupTailBytes: 1 },
    // A result is in memory twice while it is sent. Only the load decides that no burst of writes comes at the same time:
    // no rule prevents it.
    "a burst of reads": { readsInProgressBytes: 2, portResultsBytes: 2, unreadEventsBytes: 1 },
    // The member holds a small result until it is sent, and the other reads wait in the client. Here too, only the load
    // decides that no large reads come at the same time.
    "a burst of small reads": { clientReadBytes: 1, clientQueueBytes: 1, portResultsBytes: 2, unreadEventsBytes: 1 },
    // One watch at a time reassembles a large revision. Only the load decides that no burst comes at the same time.
    "a delete of many keys": { revisionEventsBytes: 1, unreadEventsBytes: 1 },
    // The log reaches its maximum only during a long snapshot under steady writes, and such writes do not queue.
    "a follower that catches up": { logBytes: 1, backupTailBytes: 1, unreadEventsBytes: 1, clientWriteBytes: 4 },
    // A member that needs a snapshot serves nothing, and its clients use other members.
    "a second index": { memoryQuota: 1, backupPrefetchBytes: 1, unreadEventsBytes: 1, clientWriteBytes: 1 },
  };

  /** The others count them already, or they are not in memory. */
  const INCLUDED: Copies = {
    historyBytes: 0,
    readBytes: 0,
    responseBytes: 0,
    diskSegmentBytes: 0,
    pinnedBytes: 0,
    headroomBytes: 0,
  };

  test("has every row of the table", () => {
    const counted = new Set([ALWAYS, INCLUDED, ...Object.values(SITUATIONS)].flatMap(Object.keys));
    expect(Object.keys(LARGEST_LIMITS).filter((row) => !counted.has(row))).toEqual(["quotas"]);
  });

  test.each(Object.entries(SITUATIONS))("fits each pod from 256 MiB to 4 GiB during %s", (_, situation) => {
    for (let mib = 256; mib <= 4_096; mib += 64) {
      const { quotas, ...limits } = limitsOf({ memoryLimitBytes: mib * MIB });
      const sizes = { ...limits, memoryQuota: quotas.memoryBytes };
      const sumOf = (copies: Copies): number =>
        Object.entries(copies).reduce((sum, [row, count]) => sum + count * sizes[row as keyof Copies], 0);
      // The smallest pod has no room for an application beside a full store and a burst.
      const applicationBytes = mib < 512 ? 0 : (mib * MIB) / 8;
      const total = BASE_MEMORY + sumOf(ALWAYS) + sumOf(situation) + applicationBytes;
      expect(total / MIB, `in ${mib} MiB`).toBeLessThanOrEqual(mib);
    }
  });
});
