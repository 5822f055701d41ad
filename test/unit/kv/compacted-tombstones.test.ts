import { describe, expect, test } from "vitest";
import { prng, randomInt } from "../../../src/base/prng.ts";
import { CompactedTombstones } from "../../../src/kv/compacted-tombstones.ts";
import { runSlice } from "../../../src/kv/time-slicing.ts";
import { spanOf } from "../../../src/protocol/range.ts";
import { isIn, MemorySource } from "../../support/memory-source.ts";
import { testSeed } from "../../support/seed.ts";
import { bytes } from "../../support/state.ts";

const seed = testSeed();
const ENOUGH = 1 << 20;

describe("CompactedTombstones", () => {
  const span = (key: string, end?: string) => spanOf(bytes(key), end === undefined ? undefined : bytes(end));
  const noneSince = (dropped: CompactedTombstones, from: number, key: string, end?: string): boolean | undefined => {
    const budget = { left: 0 };
    return runSlice(dropped.noneSince(span(key, end), from, budget), budget, ENOUGH);
  };

  test("knows each key's last deletion, and nothing before its first revision", () => {
    const dropped = new CompactedTombstones(ENOUGH, 4);
    dropped.add("a", 6);
    dropped.add("a", 8);
    expect([4, 5, 8, 9].map((from) => noneSince(dropped, from, "a"))).toEqual([false, false, false, true]);
    expect([4, 5].map((from) => noneSince(dropped, from, "b"))).toEqual([false, true]);
    expect([8, 9].map((from) => noneSince(dropped, from, "a", "b"))).toEqual([false, true]);
    expect([4, 5].map((from) => noneSince(dropped, from, "b", "c"))).toEqual([false, true]);
  });

  test("evicts the oldest when full, and then cannot vouch for any key", () => {
    const dropped = new CompactedTombstones(3 * 101, -1);
    for (const [key, deletedAt] of [
      ["a", 3],
      ["b", 2],
      ["a", 5],
      ["c", 7],
    ] as const)
      dropped.add(key, deletedAt);
    expect(noneSince(dropped, 1, "x")).toBe(true);
    dropped.add("d", 9);
    expect([2, 3].map((from) => noneSince(dropped, from, "x"))).toEqual([false, true]);
    expect([5, 6].map((from) => noneSince(dropped, from, "a"))).toEqual([false, true]);
  });
});

describe("whether a range was unchanged in the compacted revisions", () => {
  test(`matches the full history or is unknown, under concurrent changes (seed ${seed})`, () => {
    const counts = { quiet: 0, changed: 0, unknown: 0 };
    for (let run = 0; run < 60; run++) runOnce(prng(seed + run), counts);
    for (const [what, count] of Object.entries(counts)) expect(count, what).toBeGreaterThan(20);
  });

  function runOnce(random: () => number, counts: Record<string, number>): void {
    const droppedBytes = [0, 300, ENOUGH][randomInt(random, 0, 2)]!;
    let source = new MemorySource(0, undefined, droppedBytes);
    let isWhole = droppedBytes === ENOUGH;
    const keyAt = (): string => "abcdefgh"[randomInt(random, 0, 7)]!;
    const happen = (): void => {
      const { compactRevision, revision } = source.store;
      const chance = random();
      if (chance < 0.3) source.write({ put: keyAt() });
      else if (chance < 0.55) source.write({ delete: keyAt() });
      else if (chance < 0.6) source.write({ delete: keyAt() }, { put: keyAt() });
      else if (chance < 0.75) source.dropSome(randomInt(random, 1, 20));
      else if (chance < 0.85 && compactRevision < revision) {
        source.store.compact(randomInt(random, Math.max(1, compactRevision + 1), revision));
      }
    };
    for (let step = 0; step < 150; step++) {
      happen();
      if (random() < 0.01) {
        source = new MemorySource(0, source, droppedBytes);
        isWhole = false;
      }
      const { store } = source;
      const at = store.compactRevision;
      if (at < 1 || random() < 0.8) continue;
      const [from, key] = [randomInt(random, 1, at), keyAt()];
      const end = [undefined, "\0", "i", `${key}\0`][randomInt(random, 0, 3)];
      const unpin = store.pin(at);
      const budget = { left: 0 };
      const span = spanOf(bytes(key), end === undefined ? undefined : bytes(end));
      const asked = store.isUnchanged(span, from, at, budget);
      let isUnchanged = runSlice(asked, budget, 1);
      while (isUnchanged === undefined) {
        for (let i = randomInt(random, 0, 4); i > 0; i--) happen();
        isUnchanged = runSlice(asked, budget, 1);
      }
      unpin();
      const isChanged = source.changes.some(
        (one) => isIn(one.key, key, end) && one.revision >= from && one.revision <= at,
      );
      if (isUnchanged) expect(isChanged, `${key} to ${end} from ${from} to ${at}`).toBe(false);
      else if (isWhole) expect(isChanged, `${key} to ${end} from ${from} to ${at}`).toBe(true);
      counts[isUnchanged ? "quiet" : isChanged ? "changed" : "unknown"]! += 1;
    }
  }
});
