/** Maps revisions to times, from the members' samples of their revision. */
import { afterEach, expect, test, vi } from "vitest";
import { appendSamples, revisionAt, timeOf } from "../../../src/ui/revision-times.ts";

afterEach(() => void vi.useRealTimers());
const at = (hours: number, minutes: number, seconds = 0) => new Date(2026, 4, 7, hours, minutes, seconds).getTime();
const SAMPLES = [
  { time: at(15, 8, 50), revision: 10 },
  { time: at(15, 9), revision: 20 },
  { time: at(15, 10), revision: 20 },
  { time: at(15, 10, 10), revision: 30 },
  { time: at(15, 40), revision: 40 },
];

test("a revision gets the time of the first sample that includes it, unless the samples have a long gap", () => {
  const times = [5, 10, 11, 20, 21, 30, 31, 40, 41].map((revision) => timeOf(SAMPLES, revision));
  const [about9, about10] = ["about 15:09", "about 15:10"];
  expect(times).toEqual([
    "before 15:08",
    "before 15:08",
    about9,
    about9,
    about10,
    about10,
    "before 15:40",
    "before 15:40",
    "just now",
  ]);
  expect(timeOf([], 7)).toBe("");
});

test("a time maps to the revision that the store had then", () => {
  vi.useFakeTimers({ now: at(15, 45) });
  const revisions = ["15:09", "15:10", "15:11", "15:41"].map((clock) => revisionAt(SAMPLES, clock));
  expect(revisions).toEqual([20, 20, 30, 40]);
});

test("a time before the samples, in a gap with changes, long after them or in the future is unknown", () => {
  vi.useFakeTimers({ now: at(15, 45) });
  for (const clock of ["14:00", "15:30", "15:44", "15:50"]) expect(revisionAt(SAMPLES, clock), clock).toBeUndefined();
  const quiet = [at(15, 0), at(15, 40)].map((time) => ({ time, revision: 7 }));
  expect(revisionAt(quiet, "15:30")).toBe(7);
});

test("keeps only the first and the last sample of a period without changes", () => {
  const quiet = Array.from({ length: 9 }, (_, i) => ({ time: at(16, i), revision: 50 }));
  expect(appendSamples(SAMPLES, quiet)).toEqual([...SAMPLES, quiet[0], quiet[8]]);
  expect(appendSamples(SAMPLES, [{ time: at(15, 0), revision: 1 }])).toEqual(SAMPLES);
});
