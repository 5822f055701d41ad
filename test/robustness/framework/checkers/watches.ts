/**
 * The watch checker, for the guarantees in docs/reference/guarantees.md: ordered, unique, atomic, reliable, resumable.
 * The events are compared with reads of every revision, not with another watch.
 */
import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";

export interface WatchedEvent {
  readonly revision: number;
  readonly type: "put" | "delete";
  readonly key: string;
  /** Empty for a deletion. */
  readonly value: string;
  /** The previous value, if the watch asked for it and there was one. */
  readonly previous?: string | undefined;
}

/** After this batch, the watch has reported everything up to `revision`. */
export interface WatchedBatch {
  readonly revision: number;
  readonly events: readonly WatchedEvent[];
}

/** A watch from its opening to its end. */
export interface WatchSegment {
  /** The first revision that the watch had to report. */
  readonly start: number;
  readonly batches: readonly WatchedBatch[];
  /** The compact revision, if the watch ended with `COMPACTED`. */
  readonly compacted?: number | undefined;
}

/** A reader and its watches. Each watch resumes where the one before it ended. */
export interface WatchedRecord {
  readonly name: string;
  readonly key: string;
  readonly end?: string | undefined;
  readonly prevKv: boolean;
  readonly segments: readonly WatchSegment[];
}

/** Every event in the store, by revision. `previous` is the value before, if there was one. */
export type EventsByRevision = ReadonlyMap<number, readonly WatchedEvent[]>;

/** Options of `checkWatches()`. */
interface WatchCheckOptions {
  /** The highest compact revision. Events up to it may lack previous values (etcd-semantics 4.5). Default: none. */
  readonly compactedTo?: number;
}

type Check = (record: WatchedRecord, happened: EventsByRevision, compactedTo: number) => string | undefined;

const CHECKS: Readonly<Record<string, Check>> = {
  "watches are ordered": ordered,
  "watches are unique": unique,
  "watches are atomic": atomic,
  "watches are reliable": reliable,
  "watches are resumable": resumable,
};

/** Watches must report all changes in order, none of them twice, and no revision in two batches. */
export function checkWatches(
  records: readonly WatchedRecord[],
  happened: EventsByRevision,
  { compactedTo = 0 }: WatchCheckOptions = {},
): Readonly<Record<string, Verdict>> {
  const verdicts: Record<string, Verdict> = {};
  for (const [guarantee, check] of Object.entries(CHECKS)) {
    const broken: string[] = [];
    const fragment: string[] = [];
    for (const record of records) {
      const why = check(record, happened, compactedTo);
      if (why === undefined) continue;
      broken.push(`${record.name}: ${why}`);
      fragment.push(`${record.name}: ${why}`, ...around(record, happened, why));
    }
    verdicts[guarantee] = broken.length === 0 ? OK : violation(broken.join("; "), fragment);
  }
  return verdicts;
}

/** What happened, and what the watch reported, around the revision that is the first number in `why`. */
function around(record: WatchedRecord, happened: EventsByRevision, why: string): readonly string[] {
  const at = Number(/\d+/.exec(why)?.[0] ?? 0);
  const near = (revision: number): boolean => Math.abs(revision - at) <= 2;
  const lines: string[] = [];
  for (const [revision, events] of [...happened].sort((a, b) => a[0] - b[0])) {
    if (!near(revision)) continue;
    for (const event of matching(record, events)) lines.push(`  happened: ${text(event, record.prevKv)}`);
  }
  for (const { start, batches } of record.segments) {
    if (near(start)) lines.push(`  opened at ${start}`);
    for (const { revision, events } of batches) {
      if (!near(revision) && !events.some((event) => near(event.revision))) continue;
      lines.push(
        `  reported, up to ${revision}: ${events.map((event) => text(event, record.prevKv)).join(", ") || "nothing"}`,
      );
    }
  }
  return lines;
}

function ordered({ segments }: WatchedRecord): string | undefined {
  let last = 0;
  let reported = 0;
  for (const { revision, events } of segments.flatMap(({ batches }) => batches)) {
    for (const event of events) {
      if (event.revision < last) return `revision ${event.revision} after ${last}`;
      if (event.revision <= reported) return `revision ${event.revision} after a batch up to ${reported}`;
      if (event.revision > revision) return `revision ${event.revision} in a batch up to ${revision}`;
      last = event.revision;
    }
    if (revision < reported) return `a batch up to ${revision} after one up to ${reported}`;
    reported = revision;
  }
  return undefined;
}

/** A key changes only once in a revision. */
function unique({ segments }: WatchedRecord): string | undefined {
  const seen = new Set<string>();
  for (const { revision, key } of eventsOf(segments)) {
    const name = `${revision} ${key}`;
    if (seen.has(name)) return `revision ${revision} of ${key} twice`;
    seen.add(name);
  }
  return undefined;
}

function atomic(record: WatchedRecord, happened: EventsByRevision): string | undefined {
  const reported = new Set<number>();
  for (const { events } of record.segments.flatMap(({ batches }) => batches)) {
    const counts = new Map<number, number>();
    for (const { revision } of events) counts.set(revision, (counts.get(revision) ?? 0) + 1);
    for (const [revision, count] of counts) {
      if (reported.has(revision)) return `revision ${revision} in two batches`;
      reported.add(revision);
      const whole = matching(record, happened.get(revision) ?? []).length;
      if (count < whole) return `revision ${revision} with ${count} of its ${whole} events`;
    }
  }
  return undefined;
}

function reliable(record: WatchedRecord, happened: EventsByRevision, compactedTo: number): string | undefined {
  const { segments, prevKv } = record;
  const reported = new Set<string>();
  for (const event of eventsOf(segments)) {
    reported.add(text(event, prevKv));
    if (event.previous !== undefined || event.revision > compactedTo) continue;
    // The previous value may have been compacted.
    const whole = matching(record, happened.get(event.revision) ?? []).find(({ key }) => key === event.key);
    if (whole === undefined || text(whole, false) !== text(event, false)) continue;
    reported.delete(text(event, prevKv));
    reported.add(text(whole, prevKv));
  }
  const due = new Set<string>();
  for (const { start, batches } of segments) {
    const last = batches.at(-1)?.revision ?? 0;
    for (let revision = start; revision <= last; revision++) {
      for (const event of matching(record, happened.get(revision) ?? [])) due.add(text(event, prevKv));
    }
  }
  for (const event of due) if (!reported.has(event)) return `missed ${event}`;
  for (const event of reported) if (!due.has(event)) return `reported ${event}, which did not happen`;
  return undefined;
}

function resumable(record: WatchedRecord, happened: EventsByRevision): string | undefined {
  let next: number | undefined;
  for (const { start, batches, compacted } of record.segments) {
    if (next !== undefined && start !== next) return `opened at ${start} after everything below ${next}`;
    const first = batches.flatMap(({ events }) => events)[0];
    if (first !== undefined && first.revision < start) return `opened at ${start}, reported ${first.revision}`;
    for (let revision = start; revision < (first?.revision ?? 0); revision++) {
      const missed = matching(record, happened.get(revision) ?? [])[0];
      if (missed !== undefined) return `skipped ${text(missed, record.prevKv)}, opened at ${start}`;
    }
    next = (batches.at(-1)?.revision ?? start - 1) + 1;
    if (compacted === undefined) continue;
    if (compacted <= next) return `ended as compacted up to ${compacted} with nothing missing below ${next}`;
    next = compacted;
  }
  return undefined;
}

function eventsOf(segments: readonly WatchSegment[]): readonly WatchedEvent[] {
  return segments.flatMap(({ batches }) => batches.flatMap(({ events }) => events));
}

export function matching(
  { key, end }: Pick<WatchedRecord, "key" | "end">,
  events: readonly WatchedEvent[],
): readonly WatchedEvent[] {
  return events.filter((event) => (end === undefined ? event.key === key : event.key >= key && event.key < end));
}

function text({ revision, type, key, value, previous }: WatchedEvent, prevKv: boolean): string {
  return `${revision} ${type} ${key}=${value}${prevKv && previous !== undefined ? ` was ${previous}` : ""}`;
}
