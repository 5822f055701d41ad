/** Shrinks a failing fault schedule to the few faults that matter. */
import { type Fault, momentOf } from "./faults.ts";

/** A limit in runs, not in time, so that every computer prints the same story. */
const RUNS_MAX = 80;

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

  const singles = [...suspects.map((fault) => [onAny(fault)]), ...alone(atOnce), ...alone(onAny)];
  if (await improve([[], ...singles])) return best;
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
