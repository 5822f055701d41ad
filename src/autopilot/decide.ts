/**
 * The decisions of the autopilot about membership, as pure functions (docs/internals/decisions/0047). Each step is an
 * ordinary membership change that the existing quorum commits. So a wrong guess about who is dead costs a snapshot,
 * and never a write.
 */
import type { MemberId } from "../base/ids.ts";
import { isSameAddress, parseAddress } from "../transport/address.ts";

/** "leaving": the application has called `close({ leave: true })`. */
export type Shutdown = "no" | "closing" | "leaving";

/** A member, as the leader sees it. */
export interface ObservedMember {
  readonly id: MemberId;
  readonly name: string;
  readonly peerUrls: readonly string[];
  readonly isLearner: boolean;
  /** It has a Raft connection to the leader, or is the leader. */
  readonly isConnected: boolean;
  /** It is connected, or its process reports that it is still opening its data. */
  readonly isAlive: boolean;
  /** For how long it has not been alive. Each new leader counts from 0. */
  readonly silentMs: number;
  /** What it reported last, even if it has exited since. */
  readonly shutdown: Shutdown;
  /** False if it has connected without an autopilot. It may then run a release that cannot read a swap. */
  readonly hasAutopilot: boolean;
  readonly isCaughtUp: boolean;
  /** For how long a learner that has not caught up has made no progress. */
  readonly stalledMs: number;
  /** For how long the leader has known this id. */
  readonly ageMs: number;
}

/** A replica without data that is not closing. */
export interface ObservedSpare {
  /** The id under which it would join. No member has ever had it. */
  readonly id: MemberId;
  readonly name: string;
  readonly peerUrl: string;
  /** For how long the leader has known this id. */
  readonly ageMs: number;
}

export interface Policy {
  /** The target number of voters. */
  readonly voters: number;
  /** The only names that may vote. Undefined if every name may. */
  readonly listed: readonly string[] | undefined;
  readonly swapAfterMs: number;
  readonly stabilizationMs: number;
}

export interface Observation {
  readonly members: readonly ObservedMember[];
  readonly spares: readonly ObservedSpare[];
  /** Names whose voter was replaced within the last minute. */
  readonly recentlyReplaced: readonly string[];
}

export type Step = { readonly reason: string } & (
  | { readonly kind: "add"; readonly spare: ObservedSpare }
  | { readonly kind: "promote"; readonly promote: ObservedMember }
  /** One joint change. */
  | { readonly kind: "swap"; readonly promote: ObservedMember; readonly remove: ObservedMember }
  | { readonly kind: "remove"; readonly remove: ObservedMember }
);

export type Decision =
  | Step
  /** A step will follow when the learner has caught up. */
  | { readonly kind: "wait"; readonly reason: string }
  /** No step is possible or needed. `reason` is set if the cluster is not as it should be. */
  | { readonly kind: "idle"; readonly reason?: string };

/** A new learner may drop its links for a moment, for example to move to a worker thread. */
const LEARNER_GRACE_MS = 1_500;

const quorumOf = (voters: number): number => Math.floor(voters / 2) + 1;

export function mayVote({ listed }: Pick<Policy, "listed">, name: string): boolean {
  return listed === undefined || listed.includes(name);
}

/** The leader's next step. Call this only while no membership change is in flight. */
export function decide(policy: Policy, observation: Observation): Decision {
  const { members } = observation;
  const voters = members.filter(({ isLearner }) => !isLearner);
  const learner = members.find(({ isLearner }) => isLearner);
  const older = members.find(({ hasAutopilot, silentMs }) => !hasAutopilot && silentMs < policy.swapAfterMs);
  if (older !== undefined) return { kind: "idle", reason: `${older.name} runs without the autopilot` };
  if (voters.filter(({ isConnected }) => isConnected).length < quorumOf(voters.length)) {
    return { kind: "idle", reason: "there is no quorum" };
  }

  const eligible = observation.spares.filter((spare) => isEligible(policy, members, spare));
  const candidates = ranked(
    eligible.filter((spare) => !members.some((member) => hasAddress(member, spare))),
    voters,
  );
  const closing = voters.filter(({ isAlive, shutdown }) => isAlive && shutdown !== "no");
  const outgoing = [
    // These come first, because their processes wait for the swap.
    ...closing.map((member) => ({ member, reason: `${member.name} is shutting down` })),
    ...voters.flatMap((member) => {
      const reason = whyGone(policy, observation, member);
      return reason === undefined ? [] : [{ member, reason }];
    }),
  ][0];
  const isShort = voters.length < policy.voters;

  const hasSuccessor = learner !== undefined || candidates.length > 0;
  for (const member of closing) {
    const isSurplus = voters.length > policy.voters;
    if (!isSurplus && (member.shutdown !== "leaving" || hasSuccessor)) continue;
    const staying = voters.filter(({ isConnected, shutdown }) => isConnected && shutdown === "no");
    if (staying.length < quorumOf(voters.length - 1)) continue;
    const reason = isSurplus ? "is shutting down, and there are more voters than needed" : "leaves the cluster";
    return { kind: "remove", remove: member, reason: `${member.name} ${reason}` };
  }

  if (learner !== undefined) {
    const useless =
      isShort || outgoing !== undefined
        ? whyUseless(policy, observation, learner, candidates.length > 0 || closing.length > 0)
        : "no voter is needed any more";
    if (useless !== undefined) return { kind: "remove", remove: learner, reason: useless };
    if (!learner.isConnected || !learner.isCaughtUp) return { kind: "wait", reason: `${learner.name} is catching up` };
    const promote = { kind: "promote", promote: learner, reason: shortage(policy, voters) } as const;
    // One more voter does not raise the quorum of an even number.
    if (isShort && voters.length % 2 === 0) return promote;
    if (outgoing !== undefined) {
      return { kind: "swap", promote: learner, remove: outgoing.member, reason: outgoing.reason };
    }
    // Two voters fail twice as often as one. So grow only if the next voter is there too, and neither keeps crashing.
    const isStable = ({ ageMs }: { readonly ageMs: number }): boolean => ageMs >= policy.stabilizationMs;
    if (isStable(learner) && candidates.some(isStable)) return promote;
    return { kind: "idle", reason: `${learner.name} gets its vote when it and one more replica are stable` };
  }

  const reason = outgoing?.reason ?? (isShort ? shortage(policy, voters) : undefined);
  if (reason === undefined) return { kind: "idle" };
  if (candidates[0] !== undefined) return { kind: "add", spare: candidates[0], reason };
  // Two members cannot have one address, so here the old id goes first. It is down, so the quorum loses nothing. Until
  // its successor votes, the number of voters is even, and no other voter is removed in this way.
  const replaced = voters.find((member) => eligible.some((spare) => hasAddress(member, spare)));
  if (replaced !== undefined && (voters.length % 2 === 1 || voters.length > policy.voters)) {
    return { kind: "remove", remove: replaced, reason: lostData(replaced) };
  }
  return { kind: "idle", reason: `${reason}, and there is no spare` };
}

/** A spare never replaces a member that is alive, or two processes with one name would replace each other for ever. */
function isEligible(policy: Policy, members: readonly ObservedMember[], spare: ObservedSpare): boolean {
  const collides = (member: ObservedMember): boolean =>
    member.isAlive && (hasAddress(member, spare) || (member.name === spare.name && member.shutdown === "no"));
  return mayVote(policy, spare.name) && !members.some(collides);
}

/** Spares on a host without a voter come first, then the oldest. */
function ranked(spares: readonly ObservedSpare[], voters: readonly ObservedMember[]): readonly ObservedSpare[] {
  const hostOf = (url: string): string => parseAddress(url).host;
  const staying = voters.filter(({ isAlive, shutdown }) => isAlive && shutdown === "no");
  const taken = new Set(staying.flatMap(({ peerUrls }) => peerUrls.map(hostOf)));
  const shares = ({ peerUrl }: ObservedSpare): number => Number(taken.has(hostOf(peerUrl)));
  return spares.toSorted((a, b) => shares(a) - shares(b) || b.ageMs - a.ageMs);
}

/** Undefined while the member may be about to come back. */
function whyGone(
  policy: Policy,
  { members, spares, recentlyReplaced }: Observation,
  member: ObservedMember,
): string | undefined {
  const { name } = member;
  if (member.isAlive) return undefined;
  // The claim must outlast the step that makes the spare a learner, or that learner would be removed again.
  const claimants = [...spares, ...members.filter(({ isLearner, isAlive }) => isLearner && isAlive)];
  const isClaimed = claimants.some((each) => each.name === name) && !recentlyReplaced.includes(name);
  if (isClaimed || spares.some((spare) => hasAddress(member, spare))) return lostData(member);
  if (member.shutdown !== "no") return `${name} has shut down`;
  return member.silentMs >= policy.swapAfterMs ? `${name} has been silent for ${policy.swapAfterMs} ms` : undefined;
}

/**
 * A cluster has only one learner, so a learner that will not become a voter must make room. `isUrgent`: another
 * spare or a closing voter waits for this learner.
 */
function whyUseless(
  policy: Policy,
  observation: Observation,
  learner: ObservedMember,
  isUrgent: boolean,
): string | undefined {
  const { name } = learner;
  if (learner.shutdown !== "no") return `${name} is shutting down`;
  if (!mayVote(policy, name)) return `${name} is not in the list of peers`;
  if (learner.silentMs >= LEARNER_GRACE_MS && isUrgent) return `${name} does not respond`;
  if (learner.stalledMs >= policy.swapAfterMs) return `${name} has made no progress for ${policy.swapAfterMs} ms`;
  return whyGone(policy, observation, learner);
}

export function hasAddress({ peerUrls }: ObservedMember, { peerUrl }: ObservedSpare): boolean {
  return peerUrls.some((url) => isSameAddress(url, peerUrl));
}

const lostData = ({ name }: ObservedMember): string => `a replica without data has the name or address of ${name}`;

function shortage(policy: Policy, voters: readonly ObservedMember[]): string {
  return `the cluster has ${voters.length} of ${policy.voters} voters`;
}

/**
 * Whether the closing members may stop now. All of them stay until the last step is complete, because a swap needs the
 * quorum of the old voters too.
 */
export function releasesClosing(decision: Decision): boolean {
  return decision.kind === "idle";
}
