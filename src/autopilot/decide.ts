/**
 * The decisions of the autopilot about membership, as pure functions (docs/internals/decisions/0047 and 0051). Each
 * step is an ordinary membership change that the existing quorum commits. So a wrong guess about who is dead costs a
 * snapshot, and never a write. `test/unit/autopilot/testdata` has examples.
 *
 * The conditions of a member. Several can hold at once:
 * - *silent*: it has no Raft connection to the leader, and its process sends no report (`silentMs`).
 * - *lagging*: it has not caught up, and gets no snapshot. Its log may still grow (`laggingMs`).
 * - *stalled*: it is lagging, and its log has not grown for `swapAfterMs` (`isStalled`).
 * - *limping*: it responds, but keeps persisting entries much later than a quorum without it (`limp`, decision 81).
 * - *unresponsive*: it has missed the heartbeats of the last 500 ms, even if its connection is open (`isUnresponsive`).
 * - *overdue*: a learner that has been opening its data, or has made no progress, for 30 s (`isOverdue`).
 * - *late*: it has called `close()`, and its time to wait for a successor is over (`isLate`).
 * - *lost*: a voter that is disconnected or unresponsive, and whose swap is due within a minute (`isLost`).
 */
import type { MemberId } from "../base/ids.ts";
import { majority } from "../raft/quorum.ts";
import type { Limp } from "../raft-host/limp-detector.ts";
import { LEARNERS_MAX } from "../state-machine/members.ts";
import { isSameAddress } from "../transport/address.ts";
import { betterZone, crowded, spread } from "./zones.ts";

/** "closing" begins with `handover()` or `close()`. "leaving": the application has called `close({ leave: true })`. */
export type Shutdown = "no" | "closing" | "leaving";

interface ObservedReplica {
  readonly id: MemberId;
  readonly name: string;
  /** Its option `zone`, or else its host. */
  readonly zone: string;
  /** When its process started, by its own wall clock. So all leaders agree on which replica is the newest. */
  readonly startedAt: number;
  /** For how long the leader has known this process. */
  readonly ageMs: number;
  /** How often it has lately restarted without closing. */
  readonly crashes: number;
  /** This process has lately limped, or has stalled as a voter. */
  readonly hasLimped?: boolean | undefined;
}

/** A member, as the leader sees it. */
export interface ObservedMember extends ObservedReplica {
  readonly peerUrls: readonly string[];
  readonly isLearner: boolean;
  readonly isLeader: boolean;
  /** It has a Raft connection to the leader, or is the leader. */
  readonly isConnected: boolean;
  /** It is connected, or its process reports that it is still opening its data. */
  readonly isAlive: boolean;
  /** Each new leader counts from 0. */
  readonly silentMs: number;
  /** For how long it has been alive without a connection. Followers count too, so a new leader does not begin at 0. */
  readonly openingMs: number;
  /** What it reported last, even if it has exited since. */
  readonly shutdown: Shutdown;
  /** For how long it has reported that. Each new leader counts from 0. */
  readonly shutdownMs: number;
  /** It is connected, and follows the log closely. */
  readonly isCaughtUp: boolean;
  readonly laggingMs: number;
  /** For how long it has made no progress, although it has not caught up. */
  readonly stalledMs: number;
  /** Never set for the leader, which transfers instead. */
  readonly limp?: Limp | undefined;
  /** It has limped, and has since been caught up for long enough to vote for its zone. */
  readonly hasRecovered?: boolean | undefined;
  readonly isUnresponsive?: boolean | undefined;
  readonly isLate?: boolean | undefined;
  /** It reports that a snapshot has not fit on its disk. */
  readonly isDiskFull?: boolean | undefined;
}

/** A replica without data that is not closing, and has room for the data. No member has ever had its id. */
interface ObservedSpare extends ObservedReplica {
  readonly peerUrl: string;
  /** The replica is a spare with the sealed state from which the generation has begun. */
  readonly needsNoSnapshot?: boolean | undefined;
}

export interface Policy {
  /** The target numbers. */
  readonly voters: number;
  readonly standbys: number;
  /** The only names that may vote. Undefined if every name may. */
  readonly listed: readonly string[] | undefined;
  readonly swapAfterMs: number;
  readonly stabilizationMs: number;
}

export interface Observation {
  readonly members: readonly ObservedMember[];
  readonly spares: readonly ObservedSpare[];
  /** Some linked replica is not closing, and has room for the data. It may be neither a member nor a spare yet, while it moves old data aside. */
  readonly isAnyStaying: boolean;
  /** Names whose voter was replaced within the last minute. */
  readonly recentlyReplaced: readonly string[];
}

/** One entry in the log. If it changes several voters, Raft uses a joint configuration. */
interface Change {
  readonly kind: "change";
  readonly promote: readonly ObservedMember[];
  readonly remove: readonly ObservedMember[];
  readonly reason: string;
  /** A timer has caused it, so the removed voter may only be slow. */
  readonly isGuess?: boolean;
}

export type Step = Change | { readonly kind: "add"; readonly spare: ObservedSpare; readonly reason: string };

export type Decision =
  | Step
  /** A closing voter must not stop yet. */
  | { readonly kind: "wait"; readonly reason: string }
  /**
   * No step is possible or needed now. `reason` is set if the cluster is not as it should be. `settled` are the spares
   * and learners that may be ready.
   */
  | { readonly kind: "idle"; readonly reason: string | undefined; readonly settled: readonly MemberId[] };

/** The members and spares, by what the leader can do with them. */
interface Groups {
  readonly voters: readonly ObservedMember[];
  /** The voters that work, and are not closing. */
  readonly staying: readonly ObservedMember[];
  /** The voters whose processes wait for a successor. */
  readonly closing: readonly ObservedMember[];
  /** The other voters that should be replaced now. */
  readonly failed: readonly ObservedMember[];
  /** The learners and spares that may become voters. */
  readonly candidates: readonly Candidate[];
  /** The candidates that can become voters at once. */
  readonly standbys: readonly ObservedMember[];
}

type Candidate = ObservedMember | ObservedSpare;

/** A platform's signals arrive a few milliseconds apart. The leader waits this long, so that one change is enough. */
const GATHER_MS = 50;
/** The same before a single voter is left. If that one gets its signal too, all voters keep their data. */
export const GATHER_LAST_MS = 500;
/** A learner that has been silent for this long no longer keeps another spare from its copy. */
const LEARNER_GRACE_MS = 1_500;
/** A learner is removed after this long without progress. Its successor needs a snapshot, so there is no hurry. */
export const LEARNER_TIMEOUT_MS = 30_000;
/** The same while it is creating its data. That takes about 60 fsyncs, and a removal would repeat them. */
const CREATION_TIMEOUT_MS = 300_000;
/** A new replica waits for the swap of a lost voter only if that is due within this time. */
const SWAP_WAIT_MS_MAX = 60_000;
/** More than one, because the first may go on limping. */
const ZONE_STANDBYS_MAX = 2;

const isMember = (candidate: Candidate): candidate is ObservedMember => "isLearner" in candidate;
const isCrashLooping = ({ crashes }: ObservedReplica): boolean => crashes >= 2;
/** Such a replica is the last choice for a copy or a vote. One that has only limped may still vote for its zone. */
const isUnreliable = (replica: ObservedReplica): boolean => isCrashLooping(replica) || replica.hasLimped === true;
/** Such a learner may stay while it creates its data. But its disk may hang, so nothing waits for it. */
const isOverdue = ({ openingMs, stalledMs }: ObservedMember): boolean =>
  Math.max(openingMs, stalledMs) >= LEARNER_TIMEOUT_MS;
export const namesOf = (replicas: readonly ObservedReplica[]): string => replicas.map(({ name }) => name).join(", ");

export function mayVote({ listed }: Pick<Policy, "listed">, name: string): boolean {
  return listed === undefined || listed.includes(name);
}

function isStalled({ swapAfterMs }: Policy, { stalledMs }: ObservedMember): boolean {
  return stalledMs >= swapAfterMs;
}

/** Whether the cluster can count on this member. */
export function isStaying(policy: Policy, member: ObservedMember): boolean {
  return member.isConnected && member.shutdown === "no" && !isStalled(policy, member);
}

/** See `Plan.stalled`. */
export function isTooSlow(policy: Policy, member: ObservedMember): boolean {
  if (member.isLearner) return member.openingMs >= LEARNER_TIMEOUT_MS;
  return member.isConnected && (isStalled(policy, member) || member.limp !== undefined);
}

/**
 * Whether the closing voters have waited for a successor in vain, and are about to take the quorum with them. After a
 * seal, the replicas that stay can found the next generation.
 */
export function hasHandoverFailed(policy: Policy, { members }: Observation): boolean {
  const voters = members.filter(({ isLearner }) => !isLearner);
  const left = voters.filter(({ isConnected, isLate }) => isConnected && !isLate);
  const mayTakeOver = (member: ObservedMember): boolean =>
    isStaying(policy, member) && member.isCaughtUp && (member.isLeader || !member.hasLimped);
  return voters.some(({ isLate }) => isLate) && left.length < majority(voters.length) && !members.some(mayTakeOver);
}

/** A member that is cut off may stay. A seal is still safe, because that member can found the next generation. */
export function areAllClosing({ isAnyStaying, members }: Observation): boolean {
  return !isAnyStaying && !members.some(({ isConnected, shutdown }) => isConnected && shutdown === "no");
}

/** The leader's next step. Call this only while no membership change is in flight. */
export function decide(policy: Policy, observation: Observation): Decision {
  const groups = groupsOf(policy, observation);
  const { voters, closing } = groups;
  if (voters.filter(({ isConnected }) => isConnected).length < majority(voters.length)) {
    const reason = "there is no quorum";
    return isNeededLater(policy, observation, groups)
      ? { kind: "wait", reason }
      : { kind: "idle", reason, settled: [] };
  }
  const change = shrink(policy, groups) ?? replaceVoters(policy, observation, groups) ?? moveVote(policy, groups);
  if (change === undefined) return keepLearners(policy, observation, groups);
  const isLast = voters.length > 1 && voters.length + change.promote.length - change.remove.length === 1;
  const isGathering = closing.some(({ shutdownMs }) => shutdownMs < (isLast ? GATHER_LAST_MS : GATHER_MS));
  return isGathering ? { kind: "wait", reason: change.reason } : change;
}

/** Whether time alone may soon change the decision. */
export function dependsOnTime({ stabilizationMs }: Policy, { members }: Observation): boolean {
  return members.some(
    ({ isCaughtUp, isUnresponsive, shutdown, ageMs, hasLimped, hasRecovered }) =>
      !isCaughtUp || isUnresponsive || shutdown !== "no" || ageMs < stabilizationMs || (hasLimped && !hasRecovered),
  );
}

/**
 * Whether the closing members may stop now. All of them stay until the last step is complete, because a joint change
 * needs the quorum of the old voters too.
 */
export function releasesClosing(decision: Decision): boolean {
  return decision.kind === "idle";
}

function groupsOf(policy: Policy, observation: Observation): Groups {
  const { members, spares } = observation;
  const voters = members.filter(({ isLearner }) => !isLearner);
  const closing = voters.filter(({ isAlive, shutdown }) => isAlive && shutdown !== "no");
  const failed = voters.filter((voter) => !closing.includes(voter) && whyFailed(policy, observation, voter));
  const learners = members.filter(
    (member) => member.isLearner && !isOverdue(member) && !whyUseless(policy, observation, member),
  );
  const free = spares.filter((spare) => !members.some((member) => hasAddress(member, spare)));
  return {
    voters,
    closing,
    failed,
    staying: voters.filter((voter) => isStaying(policy, voter)),
    candidates: [...learners, ...free.filter((spare) => isEligible(policy, members, spare))],
    standbys: learners.filter(({ isCaughtUp }) => isCaughtUp),
  };
}

/** If the closing voters would take the quorum with them, the replicas that stay and have the data become the only voters. */
function shrink(policy: Policy, groups: Groups): Change | undefined {
  if (!takesQuorum(policy, groups)) return undefined;
  const { voters, staying, standbys, closing } = groups;
  const kept = staying.filter(({ isCaughtUp }) => isCaughtUp);
  const promote = successors(standbys, kept, Math.min(voters.length, policy.voters) - kept.length);
  if (kept.length + promote.length === 0) return undefined;
  const remove = voters.filter((voter) => !kept.includes(voter));
  return { kind: "change", promote, remove, reason: shuttingDown(closing) };
}

/** The replicas of a list come back with their disks, so their exits do no lasting harm. */
function takesQuorum({ listed }: Policy, { voters, staying, closing }: Groups): boolean {
  return listed === undefined && closing.length > 0 && staying.length < majority(voters.length);
}

/** Whether the closing voters would take the quorum from a replica that cannot take over yet. */
function isNeededLater(policy: Policy, { members, isAnyStaying }: Observation, groups: Groups): boolean {
  // A member that has only just fallen silent may be the last one that stays.
  const mayReturn = ({ shutdown, silentMs }: ObservedMember): boolean =>
    shutdown === "no" && silentMs < policy.swapAfterMs;
  return takesQuorum(policy, groups) && (isAnyStaying || members.some(mayReturn));
}

function replaceVoters(policy: Policy, observation: Observation, groups: Groups): Change | undefined {
  const { voters, staying, closing, failed, candidates, standbys } = groups;
  const isSurplus = voters.length > policy.voters;
  const leaving = closing.find(({ shutdown }) => isSurplus || (shutdown === "leaving" && candidates.length === 0));
  if (leaving !== undefined && staying.length >= majority(voters.length - 1)) {
    const reason = isSurplus ? "is shutting down, and there are more voters than needed" : "leaves the cluster";
    return { kind: "change", promote: [], remove: [leaving], reason: `${leaving.name} ${reason}` };
  }
  const grow = (promote: readonly ObservedMember[]): Change => ({
    kind: "change",
    promote,
    remove: [],
    reason: shortage(policy, voters),
  });
  const isShort = voters.length < policy.voters;
  // One more voter does not raise the quorum of an even number.
  if (isShort && voters.length % 2 === 0 && standbys.length > 0) return grow(successors(standbys, staying, 1));
  // Closing voters come first, because their processes wait.
  const remove = [...closing, ...failed].slice(0, standbys.length);
  if (remove.length > 0) {
    const isGuess = remove.some((voter) => voter.shutdown === "no" && !isClaimed(observation, voter));
    const reason = whyOutgoing(policy, observation, groups, remove);
    return { kind: "change", promote: successors(standbys, staying, remove.length), remove, reason, isGuess };
  }
  // Two voters fail twice as often as one. So grow by two, and not with a release that crashes at its start.
  const stable = standbys.filter(({ ageMs }) => ageMs >= policy.stabilizationMs);
  if (isShort && stable.length >= 2) return grow(successors(stable, staying, 2));
  // Two members cannot have one address, so here the old id goes first. It is down, so the quorum loses nothing. Until
  // its successor votes, the number of voters is even, and no other voter is removed in this way.
  const eligible = observation.spares.filter((spare) => isEligible(policy, observation.members, spare));
  const replaced = voters.find((member) => eligible.some((spare) => hasAddress(member, spare)));
  if (replaced === undefined || candidates.length > 0 || !(voters.length % 2 === 1 || isSurplus)) return undefined;
  return { kind: "change", promote: [], remove: [replaced], reason: lostData(replaced) };
}

/** Swaps a voter that works now, if it keeps crashing, if it limps, or if its zone has too many votes. */
function moveVote(policy: Policy, { voters, staying, standbys }: Groups): Change | undefined {
  const stable = standbys.filter((standby) => standby.ageMs >= policy.stabilizationMs && !isCrashLooping(standby));
  const sound = stable.filter(({ hasLimped }) => !hasLimped);
  const swap = (voter: ObservedMember, among: readonly ObservedMember[], reason: string): Change | undefined => {
    const others = staying.filter((other) => other !== voter);
    const promote = successors(among, others, 1);
    return promote.length === 0 ? undefined : { kind: "change", promote, remove: [voter], reason };
  };
  const looping = voters.find(isCrashLooping);
  if (looping !== undefined) return swap(looping, sound, `${looping.name} keeps crashing`);
  if (staying.length < voters.length) return undefined;
  const limping = voters.find(({ limp }) => limp !== undefined);
  if (limping !== undefined) return swap(limping, sound, limps(limping));
  const voter = crowded(voters).find(({ isLeader }) => !isLeader);
  const healthy = stable.filter(({ hasLimped, hasRecovered }) => !hasLimped || hasRecovered);
  return voter && swap(voter, healthy.filter(betterZone(voters)), `the loss of ${voter.zone} would stop the cluster`);
}

/** The standbys that should get a vote beside these voters. Within a zone, the one that has run longest is best. */
function successors(
  standbys: readonly ObservedMember[],
  voters: readonly ObservedMember[],
  count: number,
): readonly ObservedMember[] {
  const ranked = standbys.toSorted((a, b) => a.crashes - b.crashes || a.startedAt - b.startedAt);
  return spread(ranked, voters, count, isUnreliable);
}

/** Adds and removes learners, while no change of the voters is possible. */
function keepLearners(policy: Policy, observation: Observation, groups: Groups): Decision {
  const { voters, closing, failed, candidates, standbys } = groups;
  const { members, spares } = observation;
  const learners = members.filter(({ isLearner }) => isLearner);
  const wanted = wantedLearners(policy, groups);
  const extra = zoneStandbys(groups, wanted);
  // The old standbys stay until the new ones have the data.
  const hasAll = wanted.every((each) => isMember(each) && each.isCaughtUp);
  // At the limit of learners, the overdue ones make room first.
  for (const learner of learners.toSorted((a, b) => Number(isOverdue(b)) - Number(isOverdue(a)))) {
    const isNeeded = wanted.includes(learner) || extra.includes(learner);
    const isSurplus = !isNeeded && ((hasAll && !isOverdue(learner)) || learners.length >= LEARNERS_MAX);
    const reason =
      whyUseless(policy, observation, learner) ?? (isSurplus && `${learner.name} is not needed as a standby`);
    if (reason) return { kind: "change", promote: [], remove: [learner], reason };
  }
  const outgoing = [...closing, ...failed];
  let need = voters.length < policy.voters ? shortage(policy, voters) : undefined;
  if (outgoing.length > 0) need = whyOutgoing(policy, observation, groups, outgoing);
  // One copy at a time: the first is then complete sooner, and the leader keeps serving.
  const copying = learners.find((learner) => isCopying(policy, learner) && !extra.includes(learner));
  const spare = [...wanted, ...(need === undefined ? extra : [])].find(
    (each): each is ObservedSpare => !isMember(each),
  );
  if (spare !== undefined && copying === undefined) {
    return { kind: "add", spare, reason: need ?? `${spare.name} is to be a standby` };
  }
  let reason = need;
  if (copying !== undefined) reason = `${copying.name} is catching up`;
  else if (need !== undefined && candidates.length === 0) reason = `${need}, and ${whyNoCandidate(observation)}`;
  else if (need !== undefined && standbys.length > 0) reason = `${need}, and grows when two standbys are stable`;
  const mayTakeOver = (each: Candidate): boolean => !isMember(each) || each.silentMs < policy.swapAfterMs;
  const hasHope = candidates.some(mayTakeOver) || isNeededLater(policy, observation, groups);
  if (closing.length > 0 && hasHope) return { kind: "wait", reason: reason! };
  // A deploy stops an old replica for each new one that is ready. So no new one is ready before a lost voter is swapped.
  const awaitsSwap = voters.some((voter) => !outgoing.includes(voter) && isLost(policy, voter));
  if (awaitsSwap && candidates.some(mayTakeOver)) return { kind: "idle", reason, settled: [] };
  // And no spare is ready before the copies are complete.
  const isComplete = spare === undefined && !wanted.some((each) => isMember(each) && isCopying(policy, each));
  // The member that had a spare's address may still seem connected.
  const free = spares.filter((each) => isComplete && !members.some((member) => hasAddress(member, each)));
  return { kind: "idle", reason, settled: [...standbys, ...free].map(({ id }) => id) };
}

function isLost({ swapAfterMs }: Policy, { isConnected, isUnresponsive, stalledMs }: ObservedMember): boolean {
  return (!isConnected || isUnresponsive === true) && swapAfterMs - stalledMs <= SWAP_WAIT_MS_MAX;
}

/** The candidates that should have the data: one for each missing voter, and then the standbys. */
function wantedLearners(policy: Policy, { voters, closing, failed, candidates }: Groups): readonly Candidate[] {
  const kept = voters.filter(
    (voter) =>
      !closing.includes(voter) && !failed.includes(voter) && !isCrashLooping(voter) && voter.limp === undefined,
  );
  const missing = Math.max(policy.voters, voters.length) - kept.length;
  const isLastResort = (each: Candidate): boolean =>
    isUnreliable(each) || (missing > 0 && isMember(each) && !each.isCaughtUp && !isCopying(policy, each));
  // After a restart, the replicas that have kept their data come first. A deploy keeps the newest replicas.
  const isCheap = (each: Candidate): number => Number(!isMember(each) && each.needsNoSnapshot === true);
  const ranked = candidates.toSorted(
    (a, b) => isCheap(b) - isCheap(a) || b.startedAt - a.startedAt || (a.name < b.name ? 1 : -1),
  );
  const improves = (each: Candidate): boolean => !isLastResort(each) && betterZone(voters)(each);
  const first = missing > 0 ? spread(ranked, kept, missing, isLastResort) : ranked.filter(improves).slice(0, 1);
  const others = ranked.filter((each) => !first.includes(each));
  // The standbys are spread only among themselves, so that the newest replica is always one of them.
  return [...first, ...spread(others, [], policy.standbys, isLastResort)];
}

/**
 * More standbys, if only replicas that have limped can take a vote from a crowded zone. Only a learner can show that it
 * has recovered. They may still be slow, so nothing waits for them.
 */
function zoneStandbys({ voters, candidates }: Groups, wanted: readonly Candidate[]): readonly Candidate[] {
  const helpful = candidates.filter(betterZone(voters)).filter((each) => !isCrashLooping(each));
  if (helpful.some(({ hasLimped }) => !hasLimped)) return [];
  return helpful.slice(0, ZONE_STANDBYS_MAX).filter((each) => !wanted.includes(each));
}

/** A learner that keeps lagging does not count, or no other replica would ever get a copy. */
function isCopying(policy: Policy, learner: ObservedMember): boolean {
  if (learner.isCaughtUp || isOverdue(learner)) return false;
  return learner.silentMs < LEARNER_GRACE_MS && learner.laggingMs < policy.swapAfterMs;
}

/** A replica never replaces a member that is alive, or two processes with one name would replace each other for ever. */
function isEligible(policy: Policy, members: readonly ObservedMember[], candidate: Candidate): boolean {
  const collides = (member: ObservedMember): boolean =>
    keepsName(member, candidate) || (member.isAlive && !isMember(candidate) && hasAddress(member, candidate));
  return mayVote(policy, candidate.name) && !members.some(collides);
}

function keepsName(member: ObservedMember, { name }: Candidate): boolean {
  return member.isAlive && member.name === name && member.shutdown === "no";
}

function whyNoCandidate({ members, spares }: Observation): string {
  const overdue = members.find((member) => member.isLearner && isOverdue(member));
  if (overdue !== undefined) return `${overdue.name} is still creating its data`;
  const namesake = members.find((member) => spares.some((spare) => keepsName(member, spare)));
  return namesake === undefined ? "there is no spare" : `a spare has the same name as ${namesake.name}`;
}

/** Whether a replica that had no data has the name or the address of this member, which is not alive. */
function isClaimed({ members, spares, recentlyReplaced }: Observation, member: ObservedMember): boolean {
  if (member.isAlive) return false;
  // The claim must outlast the step that makes the spare a learner, or that learner would be removed again.
  const claimants = [...spares, ...members.filter(({ isLearner, isAlive }) => isLearner && isAlive)];
  const hasName = claimants.some(({ name }) => name === member.name) && !recentlyReplaced.includes(member.name);
  return hasName || spares.some((spare) => hasAddress(member, spare));
}

/** Undefined while the voter works, or may be about to come back. */
function whyFailed(policy: Policy, observation: Observation, voter: ObservedMember): string | undefined {
  const { name } = voter;
  if (isClaimed(observation, voter)) return lostData(voter);
  if (voter.shutdown !== "no") return `${name} has shut down`;
  if (voter.silentMs >= policy.swapAfterMs) return `${name} has been silent for ${policy.swapAfterMs} ms`;
  return voter.isAlive && isStalled(policy, voter) ? noProgress(voter, policy.swapAfterMs) : undefined;
}

/** Why this learner will never be a voter. */
function whyUseless(policy: Policy, observation: Observation, learner: ObservedMember): string | undefined {
  const { name } = learner;
  const voters = observation.members.filter(({ isLearner }) => !isLearner);
  if (learner.shutdown !== "no") return `${name} is shutting down`;
  if (learner.isDiskFull) return `the disk of ${name} is full`;
  if (!isEligible(policy, voters, learner)) return `${name} may not vote`;
  if (isClaimed(observation, learner)) return lostData(learner);
  const timeoutMs = learner.isAlive && !learner.isConnected ? CREATION_TIMEOUT_MS : LEARNER_TIMEOUT_MS;
  return learner.stalledMs >= timeoutMs ? noProgress(learner, timeoutMs) : undefined;
}

function whyOutgoing(
  policy: Policy,
  observation: Observation,
  { closing }: Groups,
  voters: readonly ObservedMember[],
): string {
  const waiting = voters.filter((voter) => closing.includes(voter));
  const reasons = voters.flatMap((voter) => (waiting.includes(voter) ? [] : whyFailed(policy, observation, voter)));
  return (waiting.length > 0 ? [shuttingDown(waiting), ...reasons] : reasons).join("; ");
}

function hasAddress({ peerUrls }: ObservedMember, { peerUrl }: ObservedSpare): boolean {
  return peerUrls.some((url) => isSameAddress(url, peerUrl));
}

const shuttingDown = (voters: readonly ObservedMember[]): string =>
  `${namesOf(voters)} ${voters.length === 1 ? "is" : "are"} shutting down`;
const lostData = ({ name }: ObservedMember): string => `a replica without data has the name or address of ${name}`;
const limps = ({ name, limp }: ObservedMember): string =>
  `${name} limps: a quorum commits within ${limp?.commitMs} ms, and it needs over ${limp?.lagMs} ms more`;
const noProgress = ({ name }: ObservedMember, ms: number): string => `${name} has made no progress for ${ms} ms`;

function shortage(policy: Policy, voters: readonly ObservedMember[]): string {
  return `the cluster has ${voters.length} of ${policy.voters} voters`;
}
