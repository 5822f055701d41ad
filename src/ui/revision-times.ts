/**
 * Maps revisions to times. A revision has no timestamp, but the members keep an hour of samples of their current
 * revision.
 */
import { timeOfDay } from "./text.ts";

const DAY_MS = 24 * 3_600_000;
/** The samples of a member that was stopped have a gap. A change within a longer gap has no known time. */
const MAX_GAP_MS = 120_000;

export interface RevisionSample {
  /** Unix time in milliseconds. */
  readonly time: number;
  readonly revision: number;
}

/** Appends newer samples. While the revision stays the same, only the first and the last sample matter. */
export function appendSamples(known: readonly RevisionSample[], fresh: readonly RevisionSample[]): RevisionSample[] {
  const all = [...known];
  for (const { time, revision } of fresh) {
    const [before, last] = all.slice(-2);
    if (time <= (all.at(-1)?.time ?? 0)) continue;
    if (last !== undefined && before!.revision === revision && last.revision === revision) all.pop();
    all.push({ time, revision });
  }
  return all;
}

/** For example "about 15:10". */
export function timeOf(samples: readonly RevisionSample[], revision: number): string {
  const i = samples.findIndex((sample) => sample.revision >= revision);
  if (i < 0) return samples.length === 0 ? "" : "just now";
  const { time } = samples[i]!;
  const isKnown = i > 0 && time - samples[i - 1]!.time < MAX_GAP_MS;
  return `${isKnown ? "about" : "before"} ${timeOfDay(time).slice(0, 5)}`;
}

/** The revision at this time of day, such as 15:10. `undefined` if no sample tells. A later time than now means yesterday. */
export function revisionAt(samples: readonly RevisionSample[], clock: string): number | undefined {
  const [hours = 0, minutes = 0] = clock.split(":").map(Number);
  const today = new Date().setHours(hours, minutes, 0, 0);
  const at = today > Date.now() ? today - DAY_MS : today;
  const i = samples.findLastIndex(({ time }) => time <= at);
  const [before, after] = [samples[i], samples[i + 1]];
  if (before === undefined) return undefined;
  return at - before.time < MAX_GAP_MS || after?.revision === before.revision ? before.revision : undefined;
}
