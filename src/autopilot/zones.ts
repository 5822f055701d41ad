/** How replicas are spread over zones, as pure functions. */
import { majority } from "../base/majority.ts";

interface Placed {
  readonly zone: string;
}

const countIn = (replicas: readonly Placed[], { zone }: Placed): number =>
  replicas.filter((each) => each.zone === zone).length;

/**
 * Chooses up to `count` replicas from `ranked`, spread over the zones. Each choice is the first replica in a zone that
 * has the fewest replicas, counting `placed` and the earlier choices. A last resort is chosen only if no other replica
 * is left.
 */
export function spread<T extends Placed>(
  ranked: readonly T[],
  placed: readonly Placed[],
  count: number,
  isLastResort: (each: T) => boolean,
): readonly T[] {
  const chosen: T[] = [];
  while (chosen.length < Math.min(count, ranked.length)) {
    const taken = [...placed, ...chosen];
    const cost = (each: T): number => countIn(taken, each) + (isLastResort(each) ? taken.length + 1 : 0);
    const left = ranked.filter((each) => !chosen.includes(each));
    chosen.push(left.reduce((best, each) => (cost(each) < cost(best) ? each : best)));
  }
  return chosen;
}

/** The voters in a crowded zone: a zone whose loss would take the quorum. */
export function crowded<T extends Placed>(voters: readonly T[]): readonly T[] {
  return voters.filter((voter) => voters.length - countIn(voters, voter) < majority(voters.length));
}

/**
 * Returns a predicate: would the voters be spread more evenly if this replica got a vote from the crowded zone? It is
 * always false if no zone is crowded.
 */
export function betterZone(voters: readonly Placed[]): (replica: Placed) => boolean {
  const [worst] = crowded(voters);
  return (replica) => worst !== undefined && countIn(voters, replica) + 1 < countIn(voters, worst);
}

/** How many zones may fail, whichever they are, so that a quorum of the `working` voters is left. */
export function zoneTolerance(working: readonly Placed[], quorum: number): number {
  const sizes = [...new Map(working.map((voter) => [voter.zone, countIn(working, voter)])).values()];
  let left = working.length;
  return sizes.sort((a, b) => b - a).filter((size) => (left -= size) >= quorum).length;
}
