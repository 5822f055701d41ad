/** The built-in checks. A false alarm is worse than a miss, so each check needs evidence from the run itself. */
import { toByteString } from "../../base/bytes.ts";
import type { Span } from "../../protocol/range.ts";
import { type Entry, folderOf, type Journal, nameOf, overlap, type Problem, seconds, type Tenure } from "./journal.ts";
import { spanText } from "./requests.ts";

export const NOT_SIMULATED: string =
  "Files, TLS, raw sockets, child processes and Node's thread pool are not simulated. Read files with readFileSync, use the synchronous functions of node:crypto and node:zlib, and send requests with the global fetch or node:http. Replace another service with a machine that serves HTTP, or with a fake that uses only timers.";
const SHARED_STATE =
  "Create all state inside the function that you pass to simulate(), because it runs many times. If a module or a library keeps state, give the machine an entry file, which gets fresh modules at each start.";

/**
 * Finds a write without a condition that was applied after the lock that guards its key was lost.
 *
 * A machine also writes keys that have nothing to do with its locks. So a lock *guards* a key only if every write of
 * the key without a condition was issued under that lock (the lockset algorithm of Eraser), and if another machine has
 * used the key under the same lock. A lost update needs no such evidence.
 */
export function unfencedWrite({ entries }: Journal): Problem | undefined {
  const blind = entries.filter(({ access }) => access?.isBlind === true && access.writes.length > 0);
  for (const entry of blind) {
    const { under, revision, writes, values, cause } = entry.access!;
    const isLost = ({ deleted }: Tenure): boolean => deleted !== undefined && deleted.revision < revision;
    if (!under.some(isLost)) continue;
    for (const [i, span] of writes.entries()) {
      let alike = blind.filter(({ access }) => access!.writes.some((other) => overlap(other, span)));
      // A key of one machine, such as a new job, has too few writes to tell. So the whole folder counts.
      if (alike.every(({ machine }) => machine === entry.machine))
        alike = blind.filter(({ access }) => access!.writes.some(({ low }) => folderOf(low) === folderOf(span.low)));
      const guards = under.filter(({ name }) => alike.every((other) => isUnder(other, name)));
      if (guards.length === 0 && cause !== undefined && isLost(cause) && losesUpdate(entries, entry, span))
        guards.push(cause);
      if (!guards.every(isLost)) continue;
      const isUsedBy = (other: Entry, { name }: Tenure): boolean =>
        other.machine !== entry.machine &&
        isUnder(other, name) &&
        [...other.access!.reads, ...other.access!.writes].some((used) => overlap(used, span));
      const tenure = guards.find((guard) => entries.some((other) => isUsedBy(other, guard)));
      if (tenure === undefined || isConstant(entries, span)) continue;
      const meanwhile = entries.filter(
        (other) =>
          isUsedBy(other, tenure) && other.access!.revision >= tenure.deleted!.revision && other.atMs <= entry.atMs,
      );
      const overwritten = meanwhile.filter(({ type }) => type === "write");
      // A late delete of a finished job loses nothing, unless the key has a new value.
      if (values[i] === undefined && overwritten.length === 0) continue;
      return {
        check: "unfencedWrite",
        summary: `unfenced write: ${entry.machine} writes ${spanText(span)} after it has lost ${nameOf(tenure)}`,
        advice:
          "Make the write depend on the lock: client.txn().if(isOwner()).then(op.put(key, value)).commit(), and look at `succeeded`.\n" +
          "The last write of withLock can be commitAndRelease(op.put(key, value)) instead.\n" +
          "Checking `signal` first is not enough, because a pause can come between the check and the write.",
        entries: [
          tenure.acquired,
          ...(tenure.lost ? [tenure.lost] : []),
          ...(overwritten.length > 0 ? overwritten : meanwhile).slice(-1),
          entry,
        ],
      };
    }
  }
  return undefined;
}

const isUnder = ({ access }: Entry, lock: string): boolean => access?.under.some(({ name }) => name === lock) === true;

/** Whether the holder's own code has read the key, and overwrites what the code of a later holder has written since. */
function losesUpdate(entries: readonly Entry[], { access, machine }: Entry, span: Span): boolean {
  const { cause, under, revision } = access!;
  const touches = (spans: readonly Span[]): boolean => spans.some((each) => overlap(each, span));
  const read = entries.findLast(
    (each) =>
      each.access !== undefined &&
      each.access.cause === cause &&
      each.access.revision < revision &&
      touches(each.access.reads),
  );
  if (read === undefined || !under.includes(cause!)) return false;
  return entries.some((other) => {
    if (other.machine === machine || other.access?.cause?.name !== cause!.name || !isUnder(other, cause!.name))
      return false;
    return (
      other.access.revision > read.access!.revision && other.access.revision < revision && touches(other.access.writes)
    );
  });
}

/** Whether several machines put the same value, and nobody writes anything else. The order of such writes does not matter. */
export function isConstant(entries: readonly Entry[], span: Span): boolean {
  const [values, machines] = [new Set<string | undefined>(), new Set<string>()];
  for (const { machine, access } of entries) {
    for (const [i, written] of access?.writes.entries() ?? []) {
      if (!overlap(written, span)) continue;
      values.add(access!.values[i] && toByteString(access!.values[i]));
      machines.add(machine);
      if (values.size > 1) return false;
    }
  }
  return machines.size > 1 && !values.has(undefined);
}

/** A former leader may take this long to finish its current step. */
const WIND_DOWN_MS = 10_000;
/** A former leader that fences its writes does less harm, so it may finish a longer job. */
const FENCED_WIND_DOWN_MS = 30_000;
const WIND_DOWN_STEPS = 3;

/**
 * Finds a former leader that keeps working although its signal has aborted, while another machine leads. Steps during
 * a fault do not count, because the leader may only be retrying its last request.
 *
 * After the release, the code that has called the election goes on too. So only requests count then, and only of a kind
 * that no machine sends without having led.
 */
export function twoLeaders({ tenures, strikes, isLeadersWork }: Journal): Problem | undefined {
  for (const tenure of tenures) {
    const late = tenure.lost === undefined ? [] : tenure.lateSteps;
    if (tenure.kind !== "election" || late.length + tenure.leftovers.length < WIND_DOWN_STEPS) continue;
    const rivals = tenures.filter(({ name, acquired }) => name === tenure.name && acquired.atMs > tenure.acquired.atMs);
    const rival = rivals.find(({ machine }) => machine !== tenure.machine);
    if (rival === undefined) continue;
    const leadersAt = (atMs: number): string[] =>
      rivals
        .filter(
          ({ acquired, abortedAtMs, endedAtMs }) =>
            acquired.atMs <= atMs && atMs < (abortedAtMs ?? endedAtMs ?? Infinity),
        )
        .map(({ machine }) => machine);
    const leftovers = tenure.leftovers.filter(({ atMs, site }) => {
      const leaders = isLeadersWork.get(site) === true ? leadersAt(atMs) : [];
      return leaders.length > 0 && !leaders.includes(tenure.machine);
    });
    const steps = [...late, ...leftovers.map(({ atMs }) => atMs)].filter((atMs) => atMs >= rival.acquired.atMs);
    // Faults on other programs do not hold up this one.
    const others = new Set(tenures.map(({ machine }) => machine).filter((machine) => machine !== tenure.machine));
    const faults = strikes.filter(({ machines }) => !machines.every((machine) => others.has(machine)));
    const isCalm = (from: number, to: number): boolean =>
      faults.every(({ began, endsAtMs }) => endsAtMs <= from || began.atMs >= to);
    const calm = steps.filter((atMs, i) => i > 0 && isCalm(steps[i - 1]!, atMs) && atMs > steps[i - 1]!);
    const workedMs = steps.reduce(
      (sum, atMs, i) => (i > 0 && isCalm(steps[i - 1]!, atMs) ? sum + atMs - steps[i - 1]! : sum),
      0,
    );
    const isFencing = [tenure, ...rivals].some((each) => each.isFencing);
    if (calm.length < WIND_DOWN_STEPS || workedMs < (isFencing ? FENCED_WIND_DOWN_MS : WIND_DOWN_MS)) continue;
    const text = `still works as the leader, ${seconds(steps.at(-1)! - (tenure.abortedAtMs ?? tenure.endedAtMs!))} after its signal has aborted`;
    return {
      check: "twoLeaders",
      summary: `two leaders: ${tenure.machine} keeps working after ${rival.machine} has taken over ${nameOf(tenure)}`,
      advice:
        "Stop when the leadership's `signal` aborts: loop with `while (!signal.aborted)`, and pass the signal to timers, watches and retries.\n" +
        "Clear each interval that the leader has started. With an `Election`, also call resign() or close the session.",
      entries: [
        tenure.acquired,
        ...(tenure.lost ? [tenure.lost] : []),
        rival.acquired,
        { atMs: steps.at(-1)!, machine: tenure.machine, type: "lock", text },
      ],
    };
  }
  return undefined;
}

const CRASH_LOOP_EXITS = 3;

/** Finds a program that exits with an error again and again, up to `untilMs`. */
export function crashLoop({ exits, entries }: Journal, untilMs: number): Problem | undefined {
  for (const machine of new Set(exits.map((exit) => exit.machine))) {
    const own = exits.filter((exit) => exit.machine === machine && exit.atMs <= untilMs);
    const longestMs = own.reduce((most, { atMs }, i) => Math.max(most, atMs - (own[i - 1]?.atMs ?? atMs)), 0);
    if (own.length < CRASH_LOOP_EXITS || untilMs - own.at(-1)!.atMs > 1.5 * longestMs) continue;
    const before = entries.slice(0, entries.indexOf(own[0]!));
    const said = before.findLast((entry) => entry.machine === machine && entry.type === "log");
    return {
      check: "crashLoop",
      summary: `crash loop: even without faults, ${machine} ${own[0]!.text}, at each of ${own.length} starts`,
      advice: `${said ? `Before that, it ${said.text}\n` : ""}Give the program what it needs to run, such as environment variables, or keys from sim.setup().`,
    };
  }
  return undefined;
}

export interface Activity {
  readonly journal: Journal;
  readonly machines: number;
  readonly hasFinally: boolean;
  readonly hasFinishedEarly: boolean;
  /** Why no HTTP request has reached a service's code. */
  readonly unreached: string | undefined;
}

/** Finds programs that do next to nothing, so that a green test would prove nothing. */
export function idle({ journal, machines, hasFinally, hasFinishedEarly, unreached }: Activity): Problem | undefined {
  if (unreached !== undefined) {
    const advice = "Check the port, the paths and the option `env`. With QUORATE_SEED, the service's log is printed.";
    return { check: "idle", summary: `the run tests next to nothing: even without faults, ${unreached}`, advice };
  }
  const { operations, tenures, entries, realIo } = journal;
  const hasServed = Object.values(journal.servers).some((statuses) => Object.keys(statuses).length > 0);
  if (operations > 2 * machines || tenures.length > 0 || hasServed) return undefined;
  // Programs that do one thing and finish, or that wait for events, are fine if the test looks at the result.
  const isWaiting = entries.some(({ type }) => type === "watch");
  if (operations > 0 && hasFinally && (hasFinishedEarly || isWaiting || entries.some(({ text }) => text === "returns")))
    return undefined;
  const thrown = entries.findLast(({ text }) => text.startsWith("throws"));
  let advice = "The programs are stuck or asleep. Look for a promise that never settles, or raise `durationMs`.";
  if (realIo !== undefined) advice = `${realIo}. ${NOT_SIMULATED}`;
  else if (thrown !== undefined) advice = `${thrown.machine} ${thrown.text}`;
  else if (Object.keys(journal.servers).length > 0) advice = "Add a machine that calls the servers with fetch().";
  else if (hasFinishedEarly)
    advice =
      "The programs return at once. Let them use `client` and loop until `signal` aborts, or check their result in sim.finally().";
  const summary = `the run does next to nothing: even without faults, its programs complete only ${operations} ${operations === 1 ? "request" : "requests"}`;
  return { check: "idle", summary, advice };
}

/**
 * Compares two runs of one seed. Keys and values may differ, because a counter in a module, or a library's pool of
 * random bytes, gives other ids in each run, and that is harmless.
 */
export function divergence(first: Journal, second: Journal): Problem | undefined {
  const [a, b] = [first, second].map(({ entries }) => entries.filter(({ type }) => type !== "log")) as [
    Entry[],
    Entry[],
  ];
  for (let i = 0; i < Math.max(a.length, b.length); i++) {
    if (a[i]?.atMs === b[i]?.atMs && a[i]?.machine === b[i]?.machine && a[i]?.type === b[i]?.type) continue;
    const [once, then] = [a[i], b[i]].map((entry) =>
      entry === undefined ? "nothing more happens" : `${entry.machine} ${entry.text} at ${entry.atMs.toFixed(1)} ms`,
    );
    const advice = first.realIo === undefined ? SHARED_STATE : `${first.realIo}. ${NOT_SIMULATED} ${SHARED_STATE}`;
    const summary = `the run is not deterministic: in one run of this seed ${once}, but in the next ${then}`;
    return { check: "determinism", summary, advice };
  }
  return undefined;
}
