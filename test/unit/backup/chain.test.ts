/** Chains and retention, by the names of the objects alone. */
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import {
  chainAt,
  chainTo,
  isTooLong,
  mergeable,
  newestObjectFirst,
  restorable,
  without,
} from "../../../src/backup/chain.ts";
import type { Backup } from "../../../src/backup/names.ts";
import type { BackupOptions } from "../../../src/backup/options.ts";
import { expired } from "../../../src/backup/retention.ts";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

/** By default, each entry is a revision, and takes a minute. */
const snapshot = (index: number, more: Partial<Backup> = {}): Backup => ({
  generation: 1,
  isSealed: false,
  term: 1,
  index,
  revision: index,
  time: index * MINUTE,
  ...more,
});
const log = (after: number, index: number, more: Partial<Backup> = {}, bytes = 100): Backup =>
  snapshot(index, { log: { after, bytes }, ...more });

describe("a chain", () => {
  test("ends at a gap, and begins again with the next snapshot", () => {
    const objects = [snapshot(1), log(1, 3), log(4, 6), log(6, 8), snapshot(7), log(8, 9)];
    expect(restorable(objects)).toEqual([log(8, 9), log(6, 8), snapshot(7), log(1, 3), snapshot(1)]);
    expect(chainTo(objects, snapshot(9))).toEqual([snapshot(7), log(6, 8), log(8, 9)]);
    expect(chainTo(objects, snapshot(2))).toEqual([snapshot(1), log(1, 3)]);
    expect(chainTo(objects, snapshot(5))).toBeUndefined();
  });

  test("goes on into the next generation only from a seal", () => {
    const next = log(0, 10_005, { generation: 2 });
    const sealed = log(1, 3, { isSealed: true });
    expect(restorable([snapshot(1), sealed, next])[0]).toBe(next);
    expect(restorable([snapshot(1), log(1, 3), next])).not.toContain(next);
    expect(restorable([snapshot(1), sealed, { ...next, generation: 3 }])[0]).toBe(sealed);
  });

  test("is too long with a tenth of the state, but never below 4 MiB", () => {
    const withLog = (bytes: number) => [snapshot(1), log(1, 2, {}, bytes)];
    expect([isTooLong(withLog(4e6), 1), isTooLong(withLog(5e6), 1)]).toEqual([false, true]);
    expect([isTooLong(withLog(19e6), 200e6), isTooLong(withLog(21e6), 200e6)]).toEqual([false, true]);
  });

  test("of a day's uploads stays short, and merges upload each byte only a few times", () => {
    let chain: readonly Backup[] = [snapshot(1)];
    let [longest, uploaded] = [0, 0];
    for (let index = 2; index < 17_280; index++) {
      const merged = mergeable(chain, () => true);
      const after = merged[0]?.log?.after ?? index - 1;
      chain = [...chain.slice(0, chain.length - merged.length), log(after, index, {}, 500 * (index - after))];
      uploaded += index - after;
      longest = Math.max(longest, chain.length);
    }
    expect(chainAt(restorable(chain), 0)).toEqual(chain);
    expect(longest).toBeLessThan(100);
    expect(uploaded / 17_280).toBeLessThan(5);
  });
});

describe("retention", () => {
  /** Uploads a log object every `step` minutes, and a snapshot every `period` minutes. Returns what is left. */
  function retained(minutes: number, step: number, period: number, bytes = 100, options: BackupOptions = {}) {
    let objects: readonly Backup[] = [snapshot(1)];
    for (let index = 1 + step; index <= 1 + minutes; index += step) {
      objects = [log(index - step, index, {}, bytes), ...objects];
      if ((index - 1) % period !== 0) continue;
      objects = [snapshot(index), ...without(objects, expired(objects, snapshot(index), options))];
    }
    return objects;
  }
  const periodsOf = (objects: readonly Backup[], ms: number) =>
    new Set(restorable(objects).map(({ time }) => Math.floor(time / ms))).size;

  test("keeps each moment of 24 hours, and a state of each of 30 days", () => {
    const end = 35 * 1_440;
    const objects = retained(end, 30, 360);
    for (let index = end - 1_440; index <= end; index += 7) expect(chainTo(objects, snapshot(index))).toBeDefined();
    expect(chainTo(objects, snapshot(end - 2 * 1_440 - 7))).toBeUndefined();
    expect(periodsOf(objects, DAY)).toBe(30);
    expect(objects.length).toBeLessThan(100);
  });

  test("keeps the log that the state of a day without a snapshot needs", () => {
    expect(periodsOf(retained(12 * 1_440, 360, 4 * 1_440), DAY)).toBe(13);
  });

  test("under heavy writes drops the old log, but no hourly or daily state", () => {
    const objects = retained(3 * 1_440, 10, 20, 100 << 20);
    expect(objects.filter((each) => each.log !== undefined).length).toBeLessThanOrEqual(12);
    expect(periodsOf(objects, DAY)).toBe(4);
    expect(periodsOf(objects, HOUR)).toBeGreaterThanOrEqual(25);
  });

  test("keeps a bounded number of snapshots if the log has gaps all the time", () => {
    const snapshots = Array.from({ length: 1_000 }, (_, at) => snapshot(1 + at));
    expect(snapshots.length - expired(snapshots, snapshots.at(-1)!, {}).length).toBeLessThan(64 + 25);
  });

  test("counts the copies of one revision once, so restarts push nothing out", () => {
    const restarts = Array.from({ length: 100 }, (_, at) => snapshot(3 + at, { revision: 2, time: (1 + at) * DAY }));
    for (const kept of [{ keepLast: 2 }, { keepHourly: 1 }]) {
      const options = { keepLast: 1, keepHourly: 0, keepDaily: 0, ...kept };
      const deleted = expired([snapshot(1), snapshot(2), ...restarts], restarts.at(-1)!, options);
      expect(deleted).not.toContainEqual(snapshot(1));
      expect(deleted.length).toBeGreaterThan(90);
    }
  });

  test("never deletes a newer object or breaks the chain of one that stays, whatever the clocks say", async () => {
    const step = fc.record({ isSnapshot: fc.boolean(), hour: fc.nat(100), bytes: fc.constantFrom(100, 400 << 20) });
    const options = fc.record({
      keepLast: fc.integer({ min: 1, max: 3 }),
      keepHourly: fc.nat(3),
      keepDaily: fc.nat(3),
    });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 30, size: "max" }), fc.nat(), options, (steps, pick, kept) => {
        const objects = steps.flatMap(({ isSnapshot, hour, bytes }, at) => {
          const more = { time: hour * HOUR };
          return [log(at + 1, at + 2, more, bytes), ...(isSnapshot ? [snapshot(at + 2, more)] : [])];
        });
        objects.push(snapshot(1));
        const snapshots = objects.filter((each) => each.log === undefined);
        const verified = snapshots[pick % snapshots.length]!;
        const deleted = expired(objects, verified, kept);
        expect(deleted.filter((each) => newestObjectFirst(each, verified) <= 0)).toEqual([]);
        const left = without(objects, deleted);
        expect(restorable(left)).toHaveLength(left.length);
      }),
    );
  });
});
