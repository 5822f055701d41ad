import { describe, expect, test } from "vitest";
import { checkWatches, type WatchedEvent, type WatchedRecord, type WatchSegment } from "./checkers/watches.ts";

const put = (revision: number, key: string, value: string, previous?: string): WatchedEvent => ({
  revision,
  type: "put",
  key,
  value,
  ...(previous === undefined ? {} : { previous }),
});
const deletion = (revision: number, key: string, previous?: string): WatchedEvent => ({
  ...put(revision, key, "", previous),
  type: "delete",
});

const A2 = put(2, "a", "1");
const [A3, B3] = [put(3, "a", "2", "1"), put(3, "b", "1")];
const A4 = deletion(4, "a", "2");
const B5 = put(5, "b", "2", "1");
const HAPPENED = new Map([
  [2, [A2]],
  [3, [A3, B3]],
  [4, [A4]],
  [5, [B5]],
]);

/** Batches, each up to the last revision in it. */
const segment = (start: number, ...batches: readonly (readonly WatchedEvent[])[]): WatchSegment => ({
  start,
  batches: batches.map((events) => ({ revision: events.at(-1)!.revision, events })),
});
const record = (segments: readonly WatchSegment[], more: Partial<WatchedRecord> = {}): WatchedRecord => ({
  name: "w",
  key: "a",
  end: "c",
  prevKv: true,
  segments,
  ...more,
});

/** The guarantees that it violates. */
function broken(watched: WatchedRecord): string[] {
  return Object.entries(checkWatches([watched], HAPPENED)).flatMap(([guarantee, { verdict }]) =>
    verdict === "ok" ? [] : [guarantee.replace("watches are ", "")],
  );
}

describe("valid watches", () => {
  test.each<[string, WatchedRecord]>([
    ["nothing reported", record([segment(1)])],
    ["everything", record([segment(1, [A2], [A3, B3, A4], [B5])])],
    ["a key alone", record([segment(1, [A2, A3], [A4])], { end: undefined })],
    ["from the middle, not yet at the end", record([segment(3, [A3, B3])])],
    ["stopped and gone on", record([segment(1, [A2]), segment(3), segment(3, [A3, B3], [A4]), segment(5, [B5])])],
    ["values before that nobody asked for", record([segment(4, [deletion(4, "a")])], { prevKv: false })],
    [
      "progress beyond the events",
      record([{ start: 5, batches: [segment(5, [B5]).batches[0]!, { revision: 9, events: [] }] }]),
    ],
  ])("%s", (_, watched) => {
    expect(broken(watched)).toEqual([]);
  });
});

describe("violations", () => {
  test.each<[string, WatchedRecord, string]>([
    ["an earlier revision after a later one", record([segment(1, [A2], [A4], [A3, B3])]), "ordered"],
    [
      "a revision that its batch does not reach",
      record([{ start: 5, batches: [{ revision: 4, events: [B5] }] }]),
      "ordered",
    ],
    [
      "a batch that goes back",
      record([
        {
          start: 1,
          batches: [
            { revision: 3, events: [] },
            { revision: 2, events: [A2] },
          ],
        },
      ]),
      "ordered",
    ],
    ["a revision again after a resume", record([segment(1, [A2]), segment(2, [A2])]), "unique"],
    ["the same event twice in a batch", record([segment(4, [A4, A4])]), "unique"],
    ["a revision in two batches", record([segment(3, [A3], [B3])]), "atomic"],
    ["half of a revision", record([segment(3, [A3], [A4])]), "atomic"],
    ["a revision left out", record([segment(1, [A2], [A4])]), "reliable"],
    ["the first revision left out", record([segment(1, [A3, B3])]), "reliable"],
    ["what never happened", record([segment(5, [put(5, "b", "7", "1")])]), "reliable"],
    ["a put reported as a deletion", record([segment(5, [deletion(5, "b", "1")])]), "reliable"],
    ["a wrong value before", record([segment(4, [deletion(4, "a", "1")])]), "reliable"],
    ["no value before", record([segment(4, [deletion(4, "a")])]), "reliable"],
    [
      "progress that ran ahead of an event",
      record([{ start: 2, batches: [{ revision: 5, events: [A2, A3, B3, A4] }] }]),
      "reliable",
    ],
    ["a resume that skips", record([segment(1, [A2]), segment(4, [A4])]), "resumable"],
    ["a resume that passes over", record([segment(1, [A2]), segment(3, [A4])]), "resumable"],
    ["a start that is not kept", record([segment(3, [A2], [A3, B3])]), "resumable"],
  ])("%s", (_, watched, guarantee) => {
    expect(broken(watched)).toContain(guarantee);
  });
});

test.each<[string, WatchSegment]>([
  ["atomic", segment(77, [put(77, "a", "1")])],
  ["resumable", segment(3, [put(78, "a", "2")])],
])("a watch that is not %s is shown with the history around the missed event", (guarantee, watched) => {
  const happened = new Map([[77, [put(77, "a", "1"), put(77, "b", "1")]]]);
  expect(checkWatches([record([watched])], happened)[`watches are ${guarantee}`]).toMatchObject({
    fragment: expect.arrayContaining(["  happened: 77 put b=1"]),
  });
});

describe("compaction", () => {
  /** Events up to revision 2, then a compaction error, and events again from 4 on. */
  const passedOver = (compacted: number, start: number): WatchedRecord =>
    record([{ ...segment(1, [A2]), compacted }, segment(start, [A4, B5])]);

  test("a watch may skip compacted revisions, and must resume exactly at the compact revision", () => {
    expect(broken(passedOver(4, 4))).toEqual([]);
    expect(broken(passedOver(4, 5))).toContain("resumable");
  });

  test("a watch that missed nothing must not fail with a compaction", () => {
    expect(broken(passedOver(3, 3))).toContain("resumable");
  });

  test("a previous value may be missing only below the compaction", () => {
    const bare = record([segment(4, [deletion(4, "a"), B5])]);
    const verdict = (compactedTo: number) => checkWatches([bare], HAPPENED, { compactedTo })["watches are reliable"];
    expect(verdict(4)).toEqual({ verdict: "ok" });
    expect(verdict(3)).toMatchObject({
      verdict: "violation",
      fragment: expect.arrayContaining([expect.stringContaining("4")]),
    });
  });
});
