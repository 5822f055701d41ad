/** What runs have covered, as data and in a few lines. A pass says little without it. */
import type { Span } from "../../protocol/range.ts";
import { isConstant } from "./checks.ts";
import { type Entry, type Journal, type LongTimer, overlap, seconds, type Tenure, withoutIds } from "./journal.ts";
import { spanText } from "./requests.ts";

/** What a run has tested, and what it has not. In keys and names, `*` stands for an id. */
export interface Coverage {
  /** How many faults have struck, by kind and then by moment. A fault without a moment counts under "a time". */
  readonly faults: Readonly<Record<string, Readonly<Record<string, number>>>>;
  /** For each lock and leadership: how often it was acquired, and how often its holder lost it. */
  readonly locks: Readonly<Record<string, { readonly acquired: number; readonly lost: number }>>;
  /**
   * For each key that was written under a lock: true if the check `unfencedWrite` has judged it, or else why not. A lock
   * that guards something else is listed as "writes under NAME" or "requests under NAME".
   */
  readonly unfencedWrite: Readonly<Record<string, true | string>>;
  /** For each leadership: true if the check `twoLeaders` has judged it, or else why not. */
  readonly twoLeaders: Readonly<Record<string, true | string>>;
  /** For each place that starts a long timer: true if such a timer has fired, or else how long it waits. */
  readonly timers: Readonly<Record<string, true | string>>;
  /** For each HTTP server, such as "web:80": how many responses had which status code. Empty if it got no request. */
  readonly servers: Readonly<Record<string, Readonly<Record<string, number>>>>;
  /** For each program: how often it has restarted because it has thrown an error, or has exited with one. */
  readonly restarts: Readonly<Record<string, number>>;
  /** For each name in `sim.sometimes`: whether its condition was true. */
  readonly sometimes: Readonly<Record<string, boolean>>;
  /** How the run differs from a deployment, such as the modules that machines share. */
  readonly notSimulated: readonly string[];
}

/** Adds `value` to the field `name`: numbers add up, objects merge, and true wins over anything else. */
function add<T>(to: Record<string, T>, name: string, value: T): void {
  const before = Object.hasOwn(to, name) ? to[name] : undefined;
  if (typeof value === "number") to[name] = (Number(before ?? 0) + value) as T;
  else if (typeof value !== "object") to[name] = before === undefined || value === true ? value : before;
  else {
    const merged = { ...before } as Record<string, unknown>;
    for (const [field, each] of Object.entries(value!)) add(merged, field, each);
    to[name] = merged as T;
  }
}

function tally<T>(pairs: Iterable<readonly [string, T]>): Record<string, T> {
  const all: Record<string, T> = {};
  for (const [name, value] of pairs) add(all, name, value);
  return all;
}

export interface CoverageOptions {
  readonly journal: Journal;
  readonly groupOf: (machine: string) => string;
  readonly checks: { readonly unfencedWrite?: boolean | undefined; readonly twoLeaders?: boolean | undefined };
  readonly timers: ReadonlyMap<string, LongTimer | true>;
}

export function coverageOf({ journal, groupOf, checks, timers }: CoverageOptions): Coverage {
  const { strikes, tenures, entries, exits } = journal;
  const unless = (isOn: boolean | undefined, verdict: true | string) => (isOn === false ? "the check is off" : verdict);
  const leaders = tenures.filter(({ kind }) => kind === "election");
  const hasSuccessor = ({ name, machine, acquired, lost }: (typeof leaders)[number]): boolean =>
    lost !== undefined &&
    leaders.some((each) => each.name === name && each.machine !== machine && each.acquired.atMs > acquired.atMs);
  return {
    faults: tally(strikes.map(({ fault, moment }) => [fault.kind, { [moment ?? "a time"]: 1 }])),
    locks: tally(tenures.map(({ name, lost }) => [withoutIds(name), { acquired: 1, lost: lost ? 1 : 0 }])),
    unfencedWrite: tally([
      ...keysUnderLocks(entries).map(
        ([key, verdict]) => [withoutIds(key), unless(checks.unfencedWrite, verdict)] as const,
      ),
      ...unseenUnderLocks(journal),
    ]),
    twoLeaders: tally(
      leaders.map((each) => [
        withoutIds(each.name),
        unless(checks.twoLeaders, hasSuccessor(each) || "no running leader was replaced"),
      ]),
    ),
    timers: tally([...timers].map(([site, timer]) => [site, timer === true || `waits ${durationText(timer.ms)}`])),
    servers: journal.servers,
    restarts: tally(exits.map(({ machine }) => [groupOf(machine), 1])),
    sometimes: Object.fromEntries(journal.sometimes),
    notSimulated: [...journal.notSimulated],
  };
}

/** Timers with random delays would each be a kind of their own. */
const KINDS_PER_SITE = 8;

/**
 * For each kind of timer: true if one has fired by `endMs`, or else one that still waits. A scheduler starts all its jobs
 * from one line. So timers that outlast a run are of one kind only if they also have the same delay or the same due time.
 */
export function timersOf(all: readonly LongTimer[], endMs: number, durationMs: number): Map<string, LongTimer | true> {
  const timers = new Map<string, LongTimer | true>();
  const kinds = new Map<string, LongTimer[]>();
  const areAlike = (a: LongTimer, b: LongTimer): boolean =>
    Math.max(a.ms, b.ms) < durationMs || Math.abs(a.ms - b.ms) < 1_000 || Math.abs(a.dueAtWall - b.dueAtWall) < 1_000;
  for (const timer of all) {
    const known = kinds.get(timer.site) ?? [];
    kinds.set(timer.site, known);
    let kind = known.findIndex((each) => areAlike(each, timer));
    if (kind < 0) kind = (known.length < KINDS_PER_SITE ? known.push(timer) : known.length) - 1;
    if (timer.isCleared()) continue;
    const name = kind === 0 ? timer.site : `${timer.site} #${kind + 1}`;
    if (timer.dueAtMs <= endMs) timers.set(name, true);
    else if (!timers.has(name)) timers.set(name, timer);
  }
  return timers;
}

const durationText = (ms: number): string => (ms < 3_600_000 ? seconds(ms) : `${(ms / 3_600_000).toFixed(1)} h`);

const NO_WRITES = "its holders write no key of the store";

/** The locks that guard something which the check `unfencedWrite` cannot judge, each with the reason. */
function unseenUnderLocks({ tenures, entries }: Journal): (readonly [string, string])[] {
  const namesOf = (some: readonly Tenure[]): Set<string> => new Set(some.map(({ name }) => withoutIds(name)));
  const writing = namesOf(entries.flatMap(({ access }) => (access?.writes.length ? access.under : [])));
  const shared = namesOf(tenures.filter(({ isShared }) => isShared));
  const calling = namesOf(tenures.filter(({ callsOutside }) => callsOutside));
  return [...namesOf(tenures)].flatMap((name): (readonly [string, string])[] => {
    if (shared.has(name)) return [[`writes under ${name}`, "the lock is shared"]];
    if (calling.has(name)) return [[`requests under ${name}`, "no check sees what an HTTP request or a point changes"]];
    return writing.has(name) ? [] : [[`writes under ${name}`, NO_WRITES]];
  });
}

/** For each key that was written under a lock: true, or which evidence the check `unfencedWrite` lacks. */
function keysUnderLocks(entries: readonly Entry[]): (readonly [string, true | string])[] {
  type Use = { readonly span: Span; readonly writes: Entry[]; readonly holders: Set<string> };
  const uses = new Map<string, Use>();
  for (const entry of entries) {
    const { reads = [], writes = [], under = [] } = entry.access ?? {};
    for (const span of [...reads, ...writes]) {
      const use = uses.get(spanText(span)) ?? { span, writes: [], holders: new Set() };
      uses.set(spanText(span), use);
      if (under.length > 0) use.holders.add(entry.machine);
      if (writes.includes(span)) use.writes.push(entry);
    }
  }
  const ranges = [...uses.values()].filter(({ span, holders }) => !span.single && holders.size > 0);
  const isLocked = ({ access }: Entry): boolean => access!.under.length > 0;
  const verdictOn = ({ span, writes, holders }: Use): true | string => {
    const blind = writes.filter(({ access }) => access!.isBlind);
    if (!blind.some(isLocked)) return true;
    if (!blind.every(isLocked)) return "it is also written without the lock, so only a lost update counts";
    const others = ranges.flatMap((range) => (overlap(range.span, span) ? [...range.holders] : []));
    if (new Set([...holders, ...others]).size < 2) return "no second machine uses it under the lock";
    if (isConstant(writes, span)) return "it always gets the same value";
    return (
      blind.some(({ access }) => access!.under.some(({ lost }) => lost)) ||
      "no machine has lost the lock and written it"
    );
  };
  return [...uses].flatMap(([key, use]) => (use.writes.some(isLocked) ? [[key, verdictOn(use)] as const] : []));
}

export function merged(all: readonly Coverage[]): Coverage {
  const fields = tally(all.flatMap(({ notSimulated: _, ...fields }) => Object.entries(fields)));
  const sum = fields as unknown as Omit<Coverage, "notSimulated">;
  const unfencedWrite = { ...sum.unfencedWrite };
  // In one run, faults may have kept the holders from writing.
  for (const name of Object.keys(sum.locks)) {
    const item = `writes under ${name}`;
    const isInEachRun = all.every((run) => !Object.hasOwn(run.locks, name) || item in run.unfencedWrite);
    if (unfencedWrite[item] === NO_WRITES && !isInEachRun) delete unfencedWrite[item];
  }
  return { ...sum, unfencedWrite, notSimulated: [...new Set(all.flatMap(({ notSimulated }) => notSimulated))] };
}

/** A line names this many items. The result of `simulate` has all. */
const ITEMS_MAX = 6;

export function coverageText(title: string, coverage: Coverage): string {
  const lines = [title];
  const line = (label: string, items: readonly string[], most = ITEMS_MAX): void => {
    const more = items.length > most ? [`and ${items.length - most} more`] : [];
    if (items.length > 0) lines.push(`  ${`${label}:`.padEnd(15)}${[...items.slice(0, most), ...more].join("; ")}`);
  };
  const each = <T>(record: Readonly<Record<string, T>>, text: (name: string, value: T) => string | false): string[] =>
    Object.entries(record).flatMap(([name, value]) => text(name, value) || []);
  const counts = (record: Readonly<Record<string, number>>, word: string): string =>
    Object.entries(record)
      .sort(([, a], [, b]) => b - a)
      .map(([name, count]) => `${count} ${word} ${name}`)
      .join(", ");
  const { faults, locks, unfencedWrite, twoLeaders, timers, servers, restarts, sometimes } = coverage;
  for (const [kind, moments] of Object.entries(faults).sort()) line(kind, [counts(moments, "at")]);
  line(
    "locks",
    each(locks, (name, { acquired, lost }) => `${name} acquired ${acquired} times, lost ${lost} times`),
  );
  line(
    "servers",
    each(
      servers,
      (name, statuses) => Object.keys(statuses).length > 0 && `${name} responded ${counts(statuses, "times with")}`,
    ),
  );
  line(
    "restarts",
    each(restarts, (name, count) => `${name} ${count} times after an error`),
  );
  line("judged", [
    ...each(twoLeaders, (name, verdict) => verdict === true && `the leaders of ${name}`),
    ...each(unfencedWrite, (name, verdict) => verdict === true && `the writes of ${name}`),
  ]);
  line(
    "reached",
    each(sometimes, (name, isReached) => isReached && name),
  );
  line("not judged", [
    ...each(twoLeaders, (name, verdict) => verdict !== true && `the leaders of ${name} (${verdict})`),
    ...each(unfencedWrite, (name, verdict) => verdict !== true && `${name} (${verdict})`),
  ]);
  line(
    "never fired",
    each(timers, (site, verdict) => verdict !== true && `the timer of ${site} (${verdict})`),
  );
  line(
    "no request",
    each(servers, (name, statuses) => Object.keys(statuses).length === 0 && name),
  );
  line("not simulated", coverage.notSimulated);
  return lines.join("\n");
}
