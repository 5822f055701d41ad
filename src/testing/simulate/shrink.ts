/** Shrinks a failing fault schedule to the few faults that matter. */
import { type Fault, momentOf } from "./faults.ts";
import { isStep } from "./holder-pauses.ts";
import type { Strike } from "./journal.ts";

/** A limit in runs, not in time, so that every computer prints the same story. */
const RUNS_MAX = 80;
/** A pause before a step is also tried before this many of the following steps. */
const LATER_STEPS = 3;

interface Attempt {
  readonly faults: readonly Fault[];
  readonly journal: { readonly strikes: readonly Strike[] };
}

/**
 * `attempt` runs a schedule, and `failsAlike` says whether that run fails in the same way. `peers` are the machines that
 * run the same program as a given one. `suspects` are the faults to try first.
 */
export async function shrink<R extends Attempt>(
  failed: R,
  attempt: (faults: readonly Fault[]) => Promise<R>,
  failsAlike: (run: R) => boolean,
  peers: (machine: string) => readonly string[],
  suspects: readonly Fault[],
): Promise<R> {
  let best = failed;
  /** The schedules that have run, each with the time at which its first fault has struck. */
  const tried = new Map<string, number | undefined>();
  const improve = async (candidates: readonly (readonly Fault[])[]): Promise<boolean> => {
    for (const faults of candidates) {
      const id = JSON.stringify(faults);
      if (faults.length >= best.faults.length || tried.has(id) || tried.size >= RUNS_MAX) continue;
      const run = await attempt(faults);
      tried.set(id, run.journal.strikes[0]?.began.atMs);
      if (!failsAlike(run)) continue;
      best = run;
      return true;
    }
    return false;
  };
  // Without the earlier faults, another machine may hold the lock, and code that ran after a restart runs only at the
  // start. So a fault is also tried on whichever machine reaches its moment, and from the start.
  const onAny = (fault: Fault): Fault =>
    momentOf(fault) === undefined ? fault : { ...fault, machines: peers(fault.machines[0]!) };
  const atOnce = (fault: Fault): Fault => (momentOf(fault) === undefined ? fault : { ...onAny(fault), atMs: 0 });
  const alone = (change: (fault: Fault) => Fault): Fault[][] => best.faults.map((fault) => [change(fault)]);

  const singles = [...suspects.map((fault) => [onAny(fault)]), ...alone(atOnce), ...alone(onAny)];
  if (await improve([[], ...singles])) return best;
  // All queries of a database may look alike. Without the other faults, a pause then strikes before the first one.
  const pauses = best.faults.filter(({ kind, on }) => kind === "pause" && on !== undefined && isStep(on));
  for (let pause of pauses.map(onAny).reverse()) {
    for (let i = 0; i < LATER_STEPS; i++) {
      const struckAtMs = tried.get(JSON.stringify([pause]));
      if (struckAtMs === undefined) break;
      pause = { ...pause, atMs: Math.floor(struckAtMs) + 1 };
      if (await improve([[pause]])) return best;
    }
  }
  // Delta debugging. Later faults go first, because without them the run up to that point stays the same.
  for (let size = best.faults.length >> 1; size >= 1; size >>= 1) {
    for (let end = best.faults.length; end > 0; end = Math.min(end - size, best.faults.length)) {
      const [earlier, later] = [best.faults.slice(0, Math.max(0, end - size)), best.faults.slice(end)];
      await improve([[...earlier, ...later.map(onAny)]]);
    }
  }
  // The faults that are left may only have delayed the programs until a later one could strike.
  const without = (i: number): Fault[] => best.faults.toSpliced(i, 1);
  while (await improve(best.faults.flatMap((_, i) => [without(i), without(i).map(atOnce)])));
  return best;
}
