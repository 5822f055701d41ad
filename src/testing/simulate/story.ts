/** Tells a failure as a short story: each fault, with what led to it and what followed. */
import { type Entry, type Journal, overlap, type Problem } from "./journal.ts";

const LINES_MAX = 24;
const EXITS_MAX = 3;

const isRequest = ({ type }: Entry): boolean => ["read", "write", "watch", "request"].includes(type);

/** The entries of the story, in order. */
export function storyOf(journal: Journal, problem: Problem): Entry[] {
  const { entries, strikes, tenures } = journal;
  const chosen = new Set<Entry | undefined>(problem.entries);
  const before = (entry: Entry, machines: readonly string[]): Entry[] =>
    entries
      .slice(0, Math.max(0, entries.indexOf(entry)))
      .filter((each) => machines.includes(each.machine) && isRequest(each));
  for (const { began, ended, machines, endsAtMs } of strikes) {
    const since =
      tenures.findLast(
        ({ machine, acquired, endedAtMs = Infinity }) =>
          machines.includes(machine) && acquired.atMs <= began.atMs && endedAtMs >= began.atMs,
      )?.acquired.atMs ?? 0;
    const earlier = before(began, machines)
      .filter(({ atMs }) => atMs >= since)
      .slice(-2);
    const later = entries.slice(entries.indexOf(began)).filter(isRequest);
    const own = later.filter(({ machine }) => machines.includes(machine));
    const next = [
      ...own.filter(({ atMs }) => atMs < endsAtMs).slice(0, 1),
      ...own.filter(({ atMs }) => atMs >= endsAtMs).slice(0, 2),
    ];
    // The next write shows what the machine has made of the fault, such as a retry.
    next.push(...own.filter(({ atMs, type }) => atMs >= endsAtMs && type === "write").slice(0, 1));
    chosen.add(
      entries.find(({ type, machine, atMs }) => type === "lease" && machines.includes(machine) && atMs >= began.atMs),
    );
    // What the machine has missed: the last write of another machine to the keys that it was using.
    const used = [...earlier, ...next].flatMap(({ access }) => (access ? [...access.reads, ...access.writes] : []));
    const missed = later.filter(
      ({ atMs, machine, access }) =>
        atMs <= Math.max(endsAtMs, next.at(-1)?.atMs ?? 0) &&
        !machines.includes(machine) &&
        access?.writes.some((span) => used.some((each) => overlap(each, span))),
    );
    for (const entry of [
      ...earlier,
      began,
      ended,
      missed.findLast(({ atMs }) => atMs <= endsAtMs) ?? missed[0],
      ...next,
    ])
      chosen.add(entry);
    for (const { machine, name, acquired, lost, endedAtMs = Infinity } of tenures) {
      if (!machines.includes(machine) || acquired.atMs > began.atMs || endedAtMs < began.atMs) continue;
      const successor = tenures.find((each) => each.name === name && each.acquired.atMs > acquired.atMs);
      chosen
        .add(acquired)
        .add(lost)
        .add(lost && successor?.acquired);
    }
  }
  // A restart from the top explains a lot, also on a machine that no fault has struck.
  for (const exit of journal.exits.slice(0, EXITS_MAX)) chosen.add(exit);
  const last = problem.entries?.at(-1);
  if (last !== undefined) for (const entry of before(last, [last.machine]).slice(-1)) chosen.add(entry);
  if (strikes.length === 0)
    for (const entry of firstRace(entries) ?? entries.filter(isRequest).slice(-6)) chosen.add(entry);
  const extra = problem.entries?.filter((entry) => !entries.includes(entry)) ?? [];
  const isTold = (entry: Entry): boolean => chosen.has(entry) && entry.atMs <= (last?.atMs ?? Infinity);
  return [...entries.filter(isTold), ...extra].sort((a, b) => a.atMs - b.atMs);
}

/** A read, a write of the same key by another machine, and then the first machine's write without a condition. */
function firstRace(entries: readonly Entry[]): Entry[] | undefined {
  const lastRead = new Map<string, Entry>();
  const lastWrite = new Map<string, Entry>();
  for (const entry of entries) {
    const { machine, access } = entry;
    if (access === undefined) continue;
    for (const { low } of access.writes) {
      const [read, other] = [lastRead.get(`${machine} ${low}`), lastWrite.get(low)];
      const isBetween = read && other && other.machine !== machine && other.access!.revision > read.access!.revision;
      if (access.isBlind && isBetween && other.access!.revision < access.revision) return [read, other, entry];
      lastWrite.set(low, entry);
      lastRead.delete(`${machine} ${low}`);
    }
    for (const { low } of access.reads) lastRead.set(`${machine} ${low}`, entry);
  }
  return undefined;
}

export function storyText(story: readonly Entry[]): string[] {
  const lines = story.map(
    ({ atMs, machine, text, type }) =>
      `${type === "fault" ? ">" : " "} ${(atMs / 1_000).toFixed(3).padStart(7)} s  ${machine} ${text}`,
  );
  if (lines.length <= LINES_MAX) return lines;
  return [...lines.slice(0, LINES_MAX / 2), "  ... (the timeline has the rest)", ...lines.slice(-LINES_MAX / 2)];
}
