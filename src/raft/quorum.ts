/**
 * Quorums. While the cluster changes from voters 1, 2, 3 to voters 3, 4, 5, a quorum needs a majority of both groups
 * (joint consensus, thesis 4.3; M3). An example with the last entry that each voter has on its disk:
 *
 *     voter         1  2  3  4  5
 *     has entry     9  9  5  7  4
 *     old voters    9  9  5         two of three have entry 9
 *     new voters          5  7  4   two of three have entry 5
 *                                   so entry 5 is committed, and entry 6 is not
 */
import type { MemberId } from "../base/ids.ts";
import { majority } from "../base/majority.ts";
import type { ConfState } from "./membership-types.ts";
import type { Progress } from "./progress.ts";

export type VoteResult = "won" | "lost" | "pending";

/** Counts the votes in one half of a joint configuration. An empty half counts as won. */
function half(ids: readonly MemberId[], tally: ReadonlyMap<MemberId, boolean>): VoteResult {
  if (ids.length === 0) return "won";
  let granted = 0;
  let rejected = 0;
  for (const id of ids) {
    const vote = tally.get(id);
    if (vote === true) granted += 1;
    else if (vote === false) rejected += 1;
  }
  if (granted >= majority(ids.length)) return "won";
  return ids.length - rejected < majority(ids.length) ? "lost" : "pending";
}

/** A joint configuration needs a majority in both halves (M3). */
export function voteResult(conf: ConfState, tally: ReadonlyMap<MemberId, boolean>): VoteResult {
  if (conf.voters.length === 0) return "lost";
  const incoming = half(conf.voters, tally);
  const outgoing = half(conf.votersOutgoing, tally);
  if (incoming === "lost" || outgoing === "lost") return "lost";
  return incoming === "won" && outgoing === "won" ? "won" : "pending";
}

const HALVES = ["isVoter", "isVoterOutgoing"] as const;
const values: number[] = [];

/**
 * The highest value that a quorum has reached: a majority of the voters, in both halves of a joint configuration (M2).
 */
export function quorumReached(peers: readonly Progress[], measure: (peer: Progress) => number): number {
  let reached = Number.POSITIVE_INFINITY;
  for (const half of HALVES) {
    let count = 0;
    for (const peer of peers) {
      if (!peer[half]) continue;
      const value = measure(peer);
      // Insertion sort: there are only a few voters.
      let at = count++;
      for (; at > 0 && values[at - 1]! < value; at--) values[at] = values[at - 1]!;
      values[at] = value;
    }
    if (count > 0) reached = Math.min(reached, values[count >>> 1]!);
  }
  return reached;
}
