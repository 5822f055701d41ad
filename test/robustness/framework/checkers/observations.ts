import { OK, type Verdict, violation } from "../../../../src/testing/checkers/verdict.ts";

export interface Observation {
  readonly key: string;
  readonly create: number;
  readonly mod: number;
  readonly value: string;
}

/**
 * Observers of an election must see the leaders in their order, and the values of each leader in their order. A leader
 * writes its first value when it is still a candidate. So this value may be older than the last value of the leader
 * before it.
 */
export function checkObservations(
  observed: Readonly<Record<string, readonly Observation[]>>,
  proclaimed: ReadonlySet<string>,
): Verdict {
  for (const [observer, observations] of Object.entries(observed)) {
    let last: Observation | undefined;
    for (const now of observations) {
      if (!proclaimed.has(now.value)) return violation(`${observer} saw ${now.value}, which nobody proclaimed`);
      if (last !== undefined && (now.create < last.create || (now.create === last.create && now.mod <= last.mod))) {
        return violation(
          `${observer} saw ${now.key} (created ${now.create}, written ${now.mod}) after ${last.key} (created ${last.create}, written ${last.mod})`,
        );
      }
      last = now;
    }
  }
  return OK;
}
