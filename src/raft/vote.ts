import type { MemberId, Term } from "../base/ids.ts";
import { compareEntryIds, type EntryId } from "./entry.ts";

export type VoteDecision =
  | { readonly kind: "grant" }
  | { readonly kind: "reject"; readonly reason: "stale-term" | "already-voted" | "sticky-leader" | "log-behind" };

export interface Voter {
  readonly term: Term;
  readonly votedFor: MemberId | undefined;
  readonly leader: MemberId | undefined;
  /** Leader stickiness: the voter has heard from its leader less than an election timeout ago (thesis 4.2.3; E11). */
  readonly sticky: boolean;
  readonly last: EntryId;
}

export interface Candidacy {
  readonly candidate: MemberId;
  readonly term: Term;
  readonly preVote: boolean;
  readonly last: EntryId;
}

const GRANT: VoteDecision = { kind: "grant" };
const STALE: VoteDecision = { kind: "reject", reason: "stale-term" };
const VOTED: VoteDecision = { kind: "reject", reason: "already-voted" };
const STICKY: VoteDecision = { kind: "reject", reason: "sticky-leader" };
const BEHIND: VoteDecision = { kind: "reject", reason: "log-behind" };

/**
 * The rule for votes (thesis 3.4; E5) and pre-votes (thesis 9.6; P2). For a vote, the voter has adopted the candidate's
 * term already.
 */
export function decideVote(voter: Voter, request: Candidacy): VoteDecision {
  if (request.term < voter.term) return STALE;
  if (request.preVote && voter.sticky) return STICKY;
  if (request.term === voter.term) {
    const repeated = voter.votedFor === request.candidate;
    const free = voter.votedFor === undefined && voter.leader === undefined;
    if (!repeated && !free) return VOTED;
  } else if (!request.preVote) {
    return STALE;
  }
  // The election restriction: the candidate's log must be at least as up to date as the voter's, even if the candidate
  // retries (Raft paper 5.4.1; thesis 3.6.1; B12).
  return compareEntryIds(request.last, voter.last) < 0 ? BEHIND : GRANT;
}
