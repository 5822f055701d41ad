/** Shrinks a failing fault schedule to the few faults that matter. */
import { type Fault, momentOf } from "./faults.ts";

/** A limit in runs, not in time, so that every computer prints the same story. */
const RUNS_MAX = 40;

/**
 * `attempt` runs a schedule, and returns the run if it fails in the same way. `peers` are the machines that run the
 * same program as a given one. `suspects` are the faults to try first.
 */
export async function shrink<R extends { readonly faults: readonly Fault[] }>(
  failed: R,
  attempt: (faults: readonly Fault[]) => Promise<R | undefined>,
  peers: (machine: string) => readonly string[],
  suspects: readonly Fault[],
): Promise<R> {
  let best = failed;
  const tried = new Set<string>();
  const improve = async (candidates: readonly (readonly Fault[])[]): Promise<boolean> => {
    for (const faults of candidates) {
      const id = JSON.stringify(faults);
      if (faults.length >= best.faults.length || tried.has(id) || tried.size >= RUNS_MAX) continue;
      tried.add(id);
      const run = await attempt(faults);
      if (run === undefined) continue;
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

  if (await improve([[], ...suspects.map((fault) => [onAny(fault)]), ...alone(onAny)])) return best;
  for (let isSmaller = true; isSmaller; ) {
    const { faults } = best;
    const half = faults.length >> 1;
    // Later faults go first, because without them the run up to that point stays the same.
    const allButOne = faults.map((_, i) => faults.toSpliced(i, 1)).reverse();
    isSmaller = await improve([faults.slice(0, half), faults.slice(half).map(onAny), ...allButOne, ...alone(atOnce)]);
  }
  return best;
}
