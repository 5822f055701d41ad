/**
 * Checks semaphores, read-write locks and locks with several names. It states their rule on its own, and shares no code
 * with the implementation.
 */
import { type CommittedWrite, checkFencing, type FencedWrite } from "../../../../src/testing/checkers/fencing.ts";
import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";

/** What a contender asks for. */
export interface Claim {
  readonly names: readonly string[];
  /** Infinity for a reader, and undefined for an exclusive holder. */
  readonly permits: number | undefined;
}

/** The period in which a contender believes that it holds its claim. */
export interface Hold extends Claim {
  /** The create revision of its keys. */
  readonly token: number;
  readonly from: number;
  /** When the holder started to release the lock, or its lease may have expired. */
  until: number;
}

export interface SharedHistory {
  readonly holds: readonly Hold[];
  /** Their `fencingToken` is the `token` of a hold. */
  readonly writes: readonly FencedWrite[];
  /** In revision order. */
  readonly committed: readonly CommittedWrite[];
}

export function checkSharedLocks({ holds, writes, committed }: SharedHistory): Readonly<Record<string, Verdict>> {
  const first = new Map(committed.toReversed().map(({ fencingToken, revision }) => [fencingToken, revision]));
  const last = new Map(committed.map(({ fencingToken, revision }) => [fencingToken, revision]));
  const responses = "writes match their responses";
  return {
    [responses]: checkFencing({ tenures: [], pauses: [], writes, committed })[responses]!,
    // By revisions, so this also holds for paused holders and wrong clocks.
    "guarded writes respect the permits": checkOrder(
      holds,
      (older, hold) => (last.get(older.token) ?? 0) > (first.get(hold.token) ?? Infinity),
    ),
    "holders respect the permits, in FIFO order": checkOrder(holds, (older, hold) => older.until > hold.from),
  };
}

/** `outlasts` says whether an older hold was still active, or had not even started, when `hold` started. */
function checkOrder(holds: readonly Hold[], outlasts: (older: Hold, hold: Hold) => boolean): Verdict {
  for (const hold of holds) {
    const active = holds.filter((older) => older.token < hold.token && outlasts(older, hold));
    for (const name of hold.names) {
      const ahead = active.filter(({ names }) => names.includes(name));
      if (ahead.length < (hold.permits ?? 1) && ahead.every(({ permits }) => permits === hold.permits)) continue;
      return violation(`${describe(hold)} held "${name}" before the end of ${ahead.map(describe).join(" and ")}`);
    }
  }
  return OK;
}

/** The largest number of holders at one time, of any names. */
export function mostHolders(holds: readonly Hold[]): number {
  const at = (time: number): number => holds.filter(({ from, until }) => from <= time && time < until).length;
  return holds.reduce((most, { from }) => Math.max(most, at(from)), 0);
}

function describe({ token, permits, from, until }: Hold): string {
  return `token ${token} (${permits === undefined ? "exclusive" : `${permits} permits`}, ${from.toFixed(1)} to ${until.toFixed(1)} ms)`;
}
