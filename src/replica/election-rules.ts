/**
 * Whether a member that has won a pre-vote may stand for election, as a pure function
 * (docs/internals/design/backups.md#restored-disks). Restored or copied directories elect nobody. So they acknowledge
 * nothing, and their log never parts from the real one.
 */
import type { Contents } from "../backup/catalog.ts";
import type { Committed } from "../backup/chain.ts";
import type { Backup } from "../backup/names.ts";
import { type Claimant, ownershipOf } from "../backup/ownership.ts";
import { uploadsIn } from "../backup/rollback.ts";

/** A deposed leader may still answer one question. */
const ANSWERS_OF_A_LIVE_LEADER = 2;

/** Another voter that this replica reaches. */
export interface Voter {
  /** The end of its log. Undefined while the voter has a leader, or opens its directory: its log may then be newer. */
  readonly last: Committed | undefined;
  readonly isCurrent: boolean;
  readonly isRefused: boolean;
}

export interface Candidate {
  /** The end of the member's log. */
  readonly last: Committed;
  /** The member has followed a leader since its start. So its directory is neither an old one nor a copy. */
  readonly isCurrent: boolean;
  /** The directory was refused, in this process or an earlier one, and has followed no leader since. */
  readonly wasRefused: boolean;
  readonly voters: readonly Voter[];
  /** The member has waited long enough for a voter with a newer log. */
  readonly hasWaited: boolean;
  /** Undefined without a backup target. `contents` is its last listing, and `isDown` says that the last one has failed. */
  readonly target: { readonly contents: Contents | undefined; readonly isDown: boolean } | undefined;
  readonly cluster: Claimant;
  /** The directory is at the location where it last had a leader. Its lock then proves that its last process has ended. */
  readonly isInPlace: boolean;
  /** How often a leader has answered the question in the target. */
  readonly answers: number;
  /** A directory at another location has claimed a start in the target, and this member has not followed it. */
  readonly hasLostClaim: boolean;
  /** The last step in the target, if it has only just succeeded: no leader has answered, or the claim is this member's. */
  readonly done: "question" | "claim" | undefined;
}

/** "stand", or else what the member waits for, or why it is refused. */
export type Verdict = "stand" | Wait | Refusal;
type Wait = "newer voter" | "target" | "question" | "claim" | "next generation" | "refused voter";
/** The logs of all voters in reach lack the newest backup, or the directory is a copy of a cluster that runs elsewhere. */
type Refusal = "behind" | "copy";

export const isRefusal = (verdict: Verdict | undefined): boolean => verdict === "behind" || verdict === "copy";

export function verdictOf(candidate: Candidate): Verdict {
  const { last, isCurrent, wasRefused, voters, target, cluster, done } = candidate;
  const hasWitness = isCurrent || voters.some((voter) => voter.isCurrent && !isNewer(voter, last));
  if (candidate.answers >= ANSWERS_OF_A_LIVE_LEADER && !hasWitness) return "copy";
  const owner = target?.contents && ownershipOf(cluster, target.contents).kind;
  const newest = newestBackupOf(candidate);
  if (wasRefused && (owner === "superseded" || newest?.isSealed === true)) return "copy";
  // A backup has only committed entries. So in a healthy cluster, this refuses no member that could win.
  if (lacks(last, newest)) {
    if (newest!.isSealed && target!.contents!.backups.includes(newest!)) return "next generation";
    return voters.every((voter) => voter.last !== undefined && lacks(voter.last, newest)) ? "behind" : "newer voter";
  }
  if (isCurrent) return "stand";
  const mustAsk = done === undefined && (!candidate.isInPlace || candidate.hasLostClaim);
  const needsTarget = target !== undefined && !hasWitness;
  if (needsTarget && (target.contents === undefined || (target.isDown && mustAsk))) return "target";
  if (!candidate.hasWaited && voters.some((voter) => isNewer(voter, last))) return "newer voter";
  // No leader of this generation uses a target that is empty, or is not its own. A superseded member serves nobody.
  if (!needsTarget || (owner !== "own" && newest === undefined) || done === "claim") return "stand";
  // This release must not write to a target of a later format. So it cannot ask there, and uploads nothing either.
  if (target.contents!.unknownFormat !== undefined) return "stand";
  // A voter that is refused as a copy would still vote for this member, and then follow it.
  if (voters.some((voter) => voter.isRefused && !lacks(voter.last!, newest))) return "refused voter";
  return mustAsk ? "question" : "claim";
}

/** Whether the member's data may be older than the backups. Its serializable reads could then return lost data. */
export function mayBeStale(candidate: Candidate): boolean {
  const { isCurrent, target, last } = candidate;
  return (
    !isCurrent && target !== undefined && (target.contents === undefined || lacks(last, newestBackupOf(candidate)))
  );
}

function newestBackupOf({ cluster, target }: Candidate): Backup | undefined {
  if (target?.contents === undefined) return undefined;
  const { kind } = ownershipOf(cluster, target.contents);
  return kind === "own" || kind === "unclaimed" ? uploadsIn(cluster.generation, target.contents)[0] : undefined;
}

function lacks(last: Committed, backup: Backup | undefined): boolean {
  return backup !== undefined && (last.index < backup.index || last.term < backup.term);
}

function isNewer({ last }: Voter, own: Committed): boolean {
  return last === undefined || (last.term - own.term || last.index - own.index) > 0;
}
