import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { LargeRecord } from "../../../src/base/large-record.ts";
import { type RecordName, RevisionList, revisionKey, revisionName } from "../../../src/storage/revision-list.ts";
import { ABSENT } from "../../../src/storage/value-cache.ts";
import { retainedBy } from "../../support/memory.ts";
import { testSeed } from "../../support/seed.ts";
import { revisionKey as expectedKey } from "../../support/storage.ts";

const seed = testSeed();

describe("RevisionList", () => {
  test("needs no object for each record of a large write", () => {
    const COUNT = 100_000;
    const memory = Uint8Array.from({ length: COUNT + 1 }, (_, at) => at);
    const { value: list, bytes } = retainedBy(() => {
      const list = new RevisionList();
      for (let sub = 0; sub < COUNT; sub++) list.push(2, sub, memory.subarray(sub, sub + 2));
      return list;
    });
    expect(bytes / COUNT).toBeLessThan(70);
    expect([0, 5_000].map((sub) => list.recordAt(sub))).toEqual([memory.slice(0, 2), memory.slice(5_000, 5_002)]);
    list.replace(5_000, ABSENT);
    expect(list.recordAt(5_000)).toBe(ABSENT);
  });

  test(`finds exactly the revisions that were pushed or merged from another list (seed ${seed})`, async () => {
    const step = fc.tuple(fc.nat(3), fc.integer({ min: 1, max: 3 }));
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), fc.nat(60), (steps, cut) => {
        const [run, second] = [new RevisionList(), new RevisionList()];
        const pushed = new Map<RecordName, Uint8Array>();
        let main = 2 ** 32 - 50;
        for (const [i, [gap, subs]] of steps.entries()) {
          main += 1 + gap;
          for (let sub = 0; sub < subs; sub++) {
            const record = Uint8Array.of(i, sub);
            (i < cut ? run : second).push(main, sub, record);
            pushed.set(revisionName(main, sub), record);
          }
        }
        run.append(second);
        expect(run.length).toBe(pushed.size);
        for (let at = 2 ** 32 - 51; at <= main + 1; at++) {
          for (let sub = 0; sub < 4; sub++) {
            const place = run.find(at, sub);
            expect(place < 0 ? undefined : run.recordAt(place)).toBe(pushed.get(revisionName(at, sub)));
            if (place < 0) continue;
            expect([run.mainAt(place), run.subAt(place)]).toEqual([at, sub]);
          }
        }
      }),
      { seed, numRuns: 100 },
    );
  });

  test("knows its bytes and its large records, after a large write, a drop and a merge", () => {
    const [list, merged] = [new RevisionList(), new RevisionList()];
    const large = new LargeRecord(new Uint8Array(30), new Uint8Array(2_000), 0);
    const memory = new Uint8Array(100);
    for (let sub = 0; sub < 2_000; sub++) list.push(2, sub, memory.subarray(1, 11));
    expect([list.bytes, list.largeRecords]).toEqual([20_000, []]);
    list.push(3, 0, large);
    list.push(4, 0, memory);
    // The list keeps the first record itself, and only the place of the second.
    for (const position of [0, 1_999]) list.replace(position, ABSENT);
    merged.append(list);
    for (const each of [list, merged]) expect([each.bytes, each.largeRecords]).toEqual([19_980 + 2_030 + 100, [large]]);
  });

  test("a revision that is not above the last violates an invariant", () => {
    const run = new RevisionList();
    run.push(5, 1, Uint8Array.of(1));
    for (const [main, sub] of [
      [5, 1],
      [5, 0],
      [4, 9],
    ] as const) {
      expect(() => run.push(main, sub, Uint8Array.of(2))).toThrow("state");
    }
  });

  test("keys match those of the state machine", () => {
    expect(revisionKey(0x1_0000_0005, 7)).toEqual(expectedKey(0x1_0000_0005, 7));
  });
});
