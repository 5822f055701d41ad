/**
 * The decisions of the autopilot about membership, as pure functions (docs/internals/design/replicas.md). Each
 * step is an ordinary membership change that the existing quorum commits. So a wrong guess about who is dead costs a
 * snapshot, and never a write. `test/unit/autopilot/testdata` has examples.
 *
 * `decide` first gives each member exactly one state (`VoterState`, `LearnerState`), and then chooses a step by these
 * states. The comments also use these terms for what the leader observes. Several can hold at once:
 * - *silent*: it has no Raft connection to the leader, and its process sends no report (`silentMs`).
 * - *lagging*: it has not caught up, and gets no snapshot. Its log may still grow (`laggingMs`).
 * - *stalled*: it is lagging, and its log has not grown for `swapAfterMs` (`isStalled`).
 * - *limping*: it responds, but keeps persisting entries much later than a quorum without it (`limp`,
 *   docs/internals/design/replication.md#gray-failures).
 * - *unresponsive*: it has missed the heartbeats of the last 500 ms, even if its connection is open (`isUnresponsive`).
 * - *late*: it has called `close()`, and its time to wait for a successor is over (`isLate`).
 * - *lost*: a voter that is disconnected or unresponsive, and whose swap is due within a minute (`isLost`).
 */
import type { MemberId } from "../base/ids.ts";
import { majority } from "../base/majority.ts";
import type { Limp } from "../raft-host/limp-detector.ts";
import { LEARNERS_MAX } from "../state-machine/members.ts";
import { isSameAddress } from "../transport/address.ts";
import { betterZone, crowded, spread } from "./zones.ts";

/**
 * Whether a replica is shutting down. It is "closing" after the application has called `handover()` or `close()`, and
 * "leaving" after `close({ leave: true })`.
 */
export type Shutdown = "no" | "closing" | "leaving";

interface ObservedReplica {
  readonly id: MemberId;
  readonly name: string;
  /** The replica's option `zone`, or else the host of its peer address. */
  readonly zone: string;
  /**
   * When the replica's process started, by its own wall clock. All leaders see the same value, so they agree on which
   * replica is the newest.
   */
  readonly startedAt: number;
  /** For how long the leader has known this process. */
  readonly ageMs: number;
  /** How often the replica has restarted without a graceful close in the last ten minutes. At most 2. */
  readonly crashes: number;
  /** In the last ten minutes, this process has limped (was much slower than a quorum), or has stalled as a voter. */
  readonly hasLimped?: boolean | undefined;
}

/** A member, as the leader sees it. */
export interface ObservedMember extends ObservedReplica {
  readonly peerUrls: readonly string[];
  readonly isLearner: boolean;
  readonly isLeader: boolean;
  /** The member has a Raft connection to the leader, or is the leader. */
  readonly isConnected: boolean;
  /** The member is connected, or its process sends reports, for example while it still opens its data. */
  readonly isAlive: boolean;
  /**
   * For how long the leader has had neither a connection nor a report from the member. Each new leader counts from 0.
   */
  readonly silentMs: number;
  /**
   * For how long the member's process has sent reports without a Raft connection, as it does while it opens its data.
   * Followers measure this time too, so a new leader does not begin at 0.
   */
  readonly openingMs: number;
  /** The shutdown state in the member's last report. It stays after the process has exited. */
  readonly shutdown: Shutdown;
  /** For how long the member has reported its current `shutdown`. Each new leader counts from 0. */
  readonly shutdownMs: number;
  /** The member is connected, and its log is at most an election timeout behind the leader's. */
  readonly isCaughtUp: boolean;
  readonly laggingMs: number;
  /** For how long the member has been behind without getting any entry, or any part of a snapshot. */
  readonly stalledMs: number;
  /**
   * Set while the member persists entries much later than a quorum. Never set for the leader, which transfers its
   * leadership instead.
   */
  readonly limp?: Limp | undefined;
  /**
   * The member has limped, but has since been caught up for long enough. It may get a vote again if its zone needs one.
   */
  readonly hasRecovered?: boolean | undefined;
  readonly isUnresponsive?: boolean | undefined;
  readonly isLate?: boolean | undefined;
  /** The member reports that its disk was too full for a snapshot. */
  readonly isDiskFull?: boolean | undefined;
}

/**
 * A spare that the leader can add as a learner: it has no data, is not closing, and has room for the data. No member
 * has ever had its id.
 */
interface ObservedSpare extends ObservedReplica {
  readonly peerUrl: string;
  /** The spare has the sealed state from which this generation began on its disk, so it can join without a snapshot. */
  readonly needsNoSnapshot?: boolean | undefined;
}

export interface Policy {
  /** How many voters, and how many standbys, the cluster should have. */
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
  /**
   * At least one replica that sends reports is not closing, and has room for the data. That replica need not be in
   * `members` or `spares`: it may still be moving its old data aside.
   */
  readonly isAnyStaying: boolean;
  /**
   * The names of the voters that the leader has removed within the last minute. A new replica with such a name does not
   * replace a voter at once again.
   */
  readonly recentlyReplaced: readonly string[];
}

/** A membership change that is one entry in the log. If it changes several voters, Raft uses a joint configuration. */
interface Change {
  readonly kind: "change";
  readonly promote: readonly ObservedMember[];
  readonly remove: readonly ObservedMember[];
  readonly reason: string;
  /** A voter is removed because of a timeout, and not because it is known to be gone. That voter may only be slow. */
  readonly isGuess?: boolean;
}

export type Step = Change | { readonly kind: "add"; readonly spare: ObservedSpare; readonly reason: string };

export type Decision =
  | Step
  /** No step is possible now, and the closing voters must keep running. */
  | { readonly kind: "wait"; readonly reason: string }
  /**
   * No step is possible or needed now. `reason` is set if the cluster is not as it should be. `settled` are the spares
   * and learners that have all the data that they should have, so they may report that they are ready.
   */
  | { readonly kind: "idle"; readonly reason: string | undefined; readonly settled: readonly MemberId[] };

type VoterState =
  /** The voter is connected, has not stalled, and is not shutting down. */
  | { readonly state: "staying" }
  /** The voter is not connected, but may be about to come back. */
  | { readonly state: "away" }
  /** The voter is shutting down, also with `leave`, and still runs. Its process waits for a successor. */
  | { readonly state: "closing" }
  /**
   * The voter has exited, has lost its data, or has been silent or stalled for too long. It should be replaced now.
   * With `isGuess`, only a timeout says so, and the voter may just be slow.
   */
  | { readonly state: "failed"; readonly reason: string; readonly isGuess: boolean };

type LearnerState =
  /** The learner has caught up, and so can become a voter at once. */
  | { readonly state: "standby" }
  /** The learner is getting its copy of the data, so the next copy must wait. */
  | { readonly state: "copying" }
  /**
   * The learner is silent or keeps lagging, but may still get a vote once it has caught up. The next copy does not wait for
   * it, or that copy might never begin.
   */
  | { readonly state: "stuck" }
  /**
   * The learner has been creating or opening its data for 30 s, and is not useless yet. Its disk may hang, so no decision
   * waits for it.
   */
  | { readonly state: "overdue" }
  /** The learner cannot become a voter, or takes too long. It should be removed. */
  | { readonly state: "useless"; readonly reason: string };

type Voter = ObservedMember & VoterState;
type Learner = ObservedMember & LearnerState;
type Spare = ObservedSpare & { readonly state: "spare" };
type Candidate = Learner | Spare;

/** The members and spares, grouped by their states. */
interface Groups {
  readonly voters: readonly Voter[];
  readonly staying: readonly Voter[];
  readonly closing: readonly Voter[];
  /** The voters that need a successor. Closing voters come before failed ones, because their processes wait. */
  readonly outgoing: readonly Voter[];
  readonly learners: readonly Learner[];
  readonly standbys: readonly Learner[];
  /** The learners and spares that may become voters. */
  readonly candidates: readonly Candidate[];
}

/**
 * How long the leader waits after a voter begins to close, before it changes the voters. A platform's SIGTERMs reach
 * the replicas a few milliseconds apart, and one change should cover all of them.
 */
const GATHER_MS = 50;
/**
 * How long the leader waits before it shrinks the cluster to one voter. If that voter gets SIGTERM meanwhile, the whole
 * cluster is stopping, so no voter is removed.
 */
export const GATHER_LAST_MS = 500;
/**
 * The leader copies the data to one learner at a time. If that learner has been silent for this long, the next copy may
 * begin.
 */
const LEARNER_GRACE_MS = 1_500;
/**
 * The leader removes a learner that has made no progress for this long. The time is long, because a replacement needs a
 * whole snapshot.
 */
export const LEARNER_TIMEOUT_MS = 30_000;
/**
 * The leader removes a learner that is still creating its data directory after this long. The creation takes about 60
 * fsyncs, and a replacement would repeat them.
 */
const CREATION_TIMEOUT_MS = 300_000;
/**
 * While a voter is unreachable, new replicas are not ready until it is swapped. That rule applies only if the swap is
 * due within this time.
 */
const SWAP_WAIT_MS_MAX = 60_000;
/**
 * How many more standbys the leader keeps among replicas that have limped, to spread the votes over the zones. It is
 * more than one, because the first may go on limping.
 */
const ZONE_STANDBYS_MAX = 2;

const isCrashLooping = ({ crashes }: ObservedReplica): boolean => crashes >= 2;
/**
 * Whether the replica keeps crashing, or has limped. It is then the last choice for a copy of the data, or for a vote.
 * A replica that has only limped may still get a vote that its zone needs.
 */
const isUnreliable = (replica: ObservedReplica): boolean => isCrashLooping(replica) || replica.hasLimped === true;
/** Whether the learner has been opening its data, or has made no progress, for 30 s. It is then overdue or useless. */
const takesTooLong = ({ openingMs, stalledMs }: ObservedMember): boolean =>
  Math.max(openingMs, stalledMs) >= LEARNER_TIMEOUT_MS;
export const namesOf = (replicas: readonly ObservedReplica[]): string => replicas.map(({ name }) => name).join(", ");

export function mayVote({ listed }: Pick<Policy, "listed">, name: string): boolean {
  return listed === undefined || listed.includes(name);
}

function isStalled({ swapAfterMs }: Policy, { stalledMs }: ObservedMember): boolean {
  return stalledMs >= swapAfterMs;
}

/** Whether the cluster can count on this member: it is connected, is not shutting down, and has not stalled. */
export function isStaying(policy: Policy, member: ObservedMember): boolean {
  return member.isConnected && member.shutdown === "no" && !isStalled(policy, member);
}

/**
 * Whether the member belongs in `Plan.stalled`: a connected voter that limps or has stalled, or a learner that has been
 * opening its data for 30 s.
 */
export function isTooSlow(policy: Policy, member: ObservedMember): boolean {
  if (member.isLearner) return member.openingMs >= LEARNER_TIMEOUT_MS;
  return member.isConnected && (isStalled(policy, member) || member.limp !== undefined);
}

/**
 * Whether the closing voters have found no successor in time, and are about to take the quorum with them. With a backup
 * target, the leader then seals the cluster, so that the replicas that stay can found the next generation.
 */
export function hasVoteHandoverFailed(policy: Policy, { members }: Observation): boolean {
  const voters = members.filter(({ isLearner }) => !isLearner);
  const left = voters.filter(({ isConnected, isLate }) => isConnected && !isLate);
  const mayTakeOver = (member: ObservedMember): boolean =>
    isStaying(policy, member) && member.isCaughtUp && (member.isLeader || !member.hasLimped);
  return voters.some(({ isLate }) => isLate) && left.length < majority(voters.length) && !members.some(mayTakeOver);
}

/**
 * Whether all replicas that the leader reaches are shutting down. With a backup target, the leader then seals the
 * cluster. A member behind a network partition may keep running. The seal is still safe, because that member can found
 * the next generation.
 */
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

/**
 * Whether the result of `decide` may soon change only because time passes. If not, the leader needs no frequent tick.
 */
export function dependsOnTime({ stabilizationMs }: Policy, { members }: Observation): boolean {
  return members.some(
    ({ isCaughtUp, isUnresponsive, shutdown, ageMs, hasLimped, hasRecovered }) =>
      !isCaughtUp || isUnresponsive || shutdown !== "no" || ageMs < stabilizationMs || (hasLimped && !hasRecovered),
  );
}

/**
 * Whether the closing members may stop after this decision. All of them keep running until the last step is complete,
 * because a joint change needs the quorum of the old voters too.
 */
export function releasesClosing(decision: Decision): boolean {
  return decision.kind === "idle";
}

function groupsOf(policy: Policy, observation: Observation): Groups {
  const { members } = observation;
  const voters = members
    .filter(({ isLearner }) => !isLearner)
    .map((voter): Voter => ({ ...voter, ...voterState(policy, observation, voter) }));
  const learners = members
    .filter(({ isLearner }) => isLearner)
    .map((learner): Learner => ({ ...learner, ...learnerState(policy, observation, learner) }));
  const spares = observation.spares
    .filter((spare) => !members.some((member) => hasAddress(member, spare)) && isEligible(policy, members, spare))
    .map((spare): Spare => ({ ...spare, state: "spare" }));
  return {
    voters,
    staying: inState(voters, "staying"),
    closing: inState(voters, "closing"),
    outgoing: [...inState(voters, "closing"), ...inState(voters, "failed")],
    learners,
    standbys: inState(learners, "standby"),
    candidates: [...inState(learners, "standby", "copying", "stuck"), ...spares],
  };
}

function voterState(policy: Policy, observation: Observation, voter: ObservedMember): VoterState {
  const { name, isAlive, shutdown, silentMs } = voter;
  const { swapAfterMs } = policy;
  const gone = (reason: string): VoterState => ({ state: "failed", reason, isGuess: false });
  const timedOut = (reason: string): VoterState => ({ state: "failed", reason, isGuess: true });
  if (isClaimed(observation, voter)) return gone(lostData(voter));
  if (shutdown !== "no") return isAlive ? { state: "closing" } : gone(`${name} has shut down`);
  if (silentMs >= swapAfterMs) return timedOut(`${name} has been silent for ${swapAfterMs} ms`);
  if (isAlive && isStalled(policy, voter)) return timedOut(noProgress(voter, swapAfterMs));
  return isStaying(policy, voter) ? { state: "staying" } : { state: "away" };
}

function learnerState(policy: Policy, observation: Observation, learner: ObservedMember): LearnerState {
  const { name } = learner;
  const voters = observation.members.filter(({ isLearner }) => !isLearner);
  const timeoutMs = learner.isAlive && !learner.isConnected ? CREATION_TIMEOUT_MS : LEARNER_TIMEOUT_MS;
  const useless = (reason: string): LearnerState => ({ state: "useless", reason });
  if (learner.shutdown !== "no") return useless(`${name} is shutting down`);
  if (learner.isDiskFull) return useless(`the disk of ${name} is full`);
  if (!isEligible(policy, voters, learner)) return useless(`${name} may not vote`);
  if (isClaimed(observation, learner)) return useless(lostData(learner));
  if (learner.stalledMs >= timeoutMs) return useless(noProgress(learner, timeoutMs));
  if (takesTooLong(learner)) return { state: "overdue" };
  if (learner.isCaughtUp) return { state: "standby" };
  const isCopying = learner.silentMs < LEARNER_GRACE_MS && learner.laggingMs < policy.swapAfterMs;
  return isCopying ? { state: "copying" } : { state: "stuck" };
}

function inState<T extends Voter | Candidate>(replicas: readonly T[], ...states: readonly T["state"][]): readonly T[] {
  return replicas.filter(({ state }) => states.includes(state));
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

/**
 * Whether the voters that stay are no quorum without the closing ones. Always false with a fixed list of peers: those
 * replicas come back with their disks, so their exits do no lasting harm.
 */
function takesQuorum({ listed }: Policy, { voters, staying, closing }: Groups): boolean {
  return listed === undefined && closing.length > 0 && staying.length < majority(voters.length);
}

/**
 * Whether the closing voters must keep running, because another replica stays but cannot take over yet, and would have
 * no quorum without them.
 */
function isNeededLater(policy: Policy, { members, isAnyStaying }: Observation, groups: Groups): boolean {
  // Wait also for a member that has only just fallen silent. It may be the last one that stays.
  const mayReturn = ({ shutdown, silentMs }: ObservedMember): boolean =>
    shutdown === "no" && silentMs < policy.swapAfterMs;
  return takesQuorum(policy, groups) && (isAnyStaying || members.some(mayReturn));
}

function replaceVoters(policy: Policy, observation: Observation, groups: Groups): Change | undefined {
  const { voters, staying, closing, outgoing, candidates, standbys } = groups;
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
  // With an even number of voters, one more voter does not raise the quorum. So promote a standby at once.
  if (isShort && voters.length % 2 === 0 && standbys.length > 0) return grow(successors(standbys, staying, 1));
  // Swap as many voters as there are standbys.
  const remove = outgoing.slice(0, standbys.length);
  if (remove.length > 0) {
    const isGuess = remove.some((voter) => voter.state === "failed" && voter.isGuess);
    const reason = whyOutgoing(remove);
    return { kind: "change", promote: successors(standbys, staying, remove.length), remove, reason, isGuess };
  }
  // A cluster of two voters loses its quorum twice as often as one with a single voter. So grow by two. Use only
  // standbys that have run for a while, because a new release may crash soon after its start.
  const stable = standbys.filter(({ ageMs }) => ageMs >= policy.stabilizationMs);
  if (isShort && stable.length >= 2) return grow(successors(stable, staying, 2));
  // A voter has come back without its data, and is the only possible successor of its old id. Two members cannot have
  // one address, so remove the old id first. That member is down, so the quorum loses nothing. The number of voters is
  // then even until the successor votes, which keeps a second voter from being removed in this way.
  const eligible = observation.spares.filter((spare) => isEligible(policy, observation.members, spare));
  const replaced = voters.find((member) => eligible.some((spare) => hasAddress(member, spare)));
  if (replaced === undefined || candidates.length > 0 || !(voters.length % 2 === 1 || isSurplus)) return undefined;
  return { kind: "change", promote: [], remove: [replaced], reason: lostData(replaced) };
}

/**
 * Gives the vote of a voter that has not failed to a standby: if the voter keeps crashing, if it limps, or if its zone
 * has too many votes.
 */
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
  // The other reasons can wait. While a voter is down, a failure of the successor could take the quorum.
  if (staying.length < voters.length) return undefined;
  const limping = voters.find(({ limp }) => limp !== undefined);
  if (limping !== undefined) return swap(limping, sound, limps(limping));
  const voter = crowded(voters).find(({ isLeader }) => !isLeader);
  const healthy = stable.filter(({ hasLimped, hasRecovered }) => !hasLimped || hasRecovered);
  return voter && swap(voter, healthy.filter(betterZone(voters)), `the loss of ${voter.zone} would stop the cluster`);
}

/**
 * Chooses up to `count` standbys to become voters beside `voters`, spread over the zones. Within a zone, the fewest
 * crashes win, and then the earliest start.
 */
function successors(
  standbys: readonly ObservedMember[],
  voters: readonly ObservedMember[],
  count: number,
): readonly ObservedMember[] {
  const ranked = standbys.toSorted((a, b) => a.crashes - b.crashes || a.startedAt - b.startedAt);
  return spread(ranked, voters, count, isUnreliable);
}

/** The decision if the voters cannot or need not change: adds or removes a learner, or else waits or is idle. */
function keepLearners(policy: Policy, observation: Observation, groups: Groups): Decision {
  const { voters, closing, outgoing, learners, candidates, standbys } = groups;
  const { members, spares } = observation;
  const wanted = wantedLearners(policy, groups);
  const extra = zoneStandbys(groups, wanted);
  // An old standby is removed only after all wanted learners have the data.
  const hasAll = wanted.every(({ state }) => state === "standby");
  // Look first at the learners that take too long. If the cluster has the maximum of learners, they are removed before a
  // standby.
  for (const learner of learners.toSorted((a, b) => Number(takesTooLong(b)) - Number(takesTooLong(a)))) {
    const remove = (reason: string): Change => ({ kind: "change", promote: [], remove: [learner], reason });
    if (learner.state === "useless") return remove(learner.reason);
    const isNeeded = wanted.includes(learner) || extra.includes(learner);
    const isSurplus = !isNeeded && ((hasAll && learner.state !== "overdue") || learners.length >= LEARNERS_MAX);
    if (isSurplus) return remove(`${learner.name} is not needed as a standby`);
  }
  let need = voters.length < policy.voters ? shortage(policy, voters) : undefined;
  if (outgoing.length > 0) need = whyOutgoing(outgoing);
  // Copy the data to one learner at a time. The first copy is then complete sooner, and the leader keeps serving.
  const copying = learners.find((learner) => learner.state === "copying" && !extra.includes(learner));
  const spare = [...wanted, ...(need === undefined ? extra : [])].find((each) => each.state === "spare");
  if (spare !== undefined && copying === undefined) {
    return { kind: "add", spare, reason: need ?? `${spare.name} is to be a standby` };
  }
  let reason = need;
  if (copying !== undefined) reason = `${copying.name} is catching up`;
  else if (need !== undefined && candidates.length === 0)
    reason = `${need}, and ${whyNoCandidate(observation, groups)}`;
  else if (need !== undefined && standbys.length > 0) reason = `${need}, and grows when two standbys are stable`;
  const mayTakeOver = (each: Candidate): boolean => each.state === "spare" || each.silentMs < policy.swapAfterMs;
  const hasHope = candidates.some(mayTakeOver) || isNeededLater(policy, observation, groups);
  if (closing.length > 0 && hasHope) return { kind: "wait", reason: reason! };
  // A deploy stops an old replica for each new one that is ready. While a voter is unreachable, that could take the
  // quorum. So no new replica is ready before that voter is swapped.
  const awaitsSwap = inState(voters, "staying", "away").some((voter) => isLost(policy, voter));
  if (awaitsSwap && candidates.some(mayTakeOver)) return { kind: "idle", reason, settled: [] };
  // A spare is ready only after all wanted learners have got their copies of the data.
  const isComplete = spare === undefined && !wanted.some(({ state }) => state === "copying");
  // A spare at the address of a member is not ready. That member's process is gone, but may still seem connected.
  const free = spares.filter((each) => isComplete && !members.some((member) => hasAddress(member, each)));
  return { kind: "idle", reason, settled: [...standbys, ...free].map(({ id }) => id) };
}

function isLost({ swapAfterMs }: Policy, { isConnected, isUnresponsive, stalledMs }: ObservedMember): boolean {
  return (!isConnected || isUnresponsive === true) && swapAfterMs - stalledMs <= SWAP_WAIT_MS_MAX;
}

/**
 * The learners and spares that should have the data, the most urgent first: one for each voter that is missing or needs
 * a successor, and then the standbys.
 */
function wantedLearners(policy: Policy, { voters, candidates }: Groups): readonly Candidate[] {
  const kept = inState(voters, "staying", "away").filter((voter) => !isCrashLooping(voter) && voter.limp === undefined);
  const missing = Math.max(policy.voters, voters.length) - kept.length;
  const isLastResort = (each: Candidate): boolean => isUnreliable(each) || (missing > 0 && each.state === "stuck");
  // Prefer spares that have kept the sealed data through a restart. Then prefer the newest replicas, because a deploy
  // stops the old ones.
  const isCheap = (each: Candidate): number => Number(each.state === "spare" && each.needsNoSnapshot === true);
  const ranked = candidates.toSorted(
    (a, b) => isCheap(b) - isCheap(a) || b.startedAt - a.startedAt || (a.name < b.name ? 1 : -1),
  );
  const improves = (each: Candidate): boolean => !isLastResort(each) && betterZone(voters)(each);
  const first = missing > 0 ? spread(ranked, kept, missing, isLastResort) : ranked.filter(improves).slice(0, 1);
  const others = ranked.filter((each) => !first.includes(each));
  // Spread the standbys over the zones without counting the voters, so that the newest replica is always a standby.
  return [...first, ...spread(others, [], policy.standbys, isLastResort)];
}

/**
 * Further standbys, for the case that one zone has a quorum, and all replicas that could take one of its votes have
 * limped. Only a learner writes the log, and so can show that it has recovered. These standbys may still be slow, so no
 * decision waits for them.
 */
function zoneStandbys({ voters, candidates }: Groups, wanted: readonly Candidate[]): readonly Candidate[] {
  const helpful = candidates.filter(betterZone(voters)).filter((each) => !isCrashLooping(each));
  if (helpful.some(({ hasLimped }) => !hasLimped)) return [];
  return helpful.slice(0, ZONE_STANDBYS_MAX).filter((each) => !wanted.includes(each));
}

/**
 * Whether a candidate may vote: its name is allowed, and no live member keeps its name or address. If a replica could
 * replace a live member, two processes with one name would replace each other for ever.
 */
function isEligible(
  policy: Policy,
  members: readonly ObservedMember[],
  candidate: ObservedMember | ObservedSpare,
): boolean {
  const collides = (member: ObservedMember): boolean =>
    keepsName(member, candidate) || (member.isAlive && "peerUrl" in candidate && hasAddress(member, candidate));
  return mayVote(policy, candidate.name) && !members.some(collides);
}

function keepsName(member: ObservedMember, { name }: ObservedReplica): boolean {
  return member.isAlive && member.name === name && member.shutdown === "no";
}

function whyNoCandidate({ members, spares }: Observation, { learners }: Groups): string {
  const overdue = learners.find(({ state }) => state === "overdue");
  if (overdue !== undefined) return `${overdue.name} is still creating its data`;
  const namesake = members.find((member) => spares.some((spare) => keepsName(member, spare)));
  return namesake === undefined ? "there is no spare" : `a spare has the same name as ${namesake.name}`;
}

/**
 * Whether this member is not alive, and a replica that started without data has its name or its address. The member has
 * then lost its disk, so the leader need not wait for it.
 */
function isClaimed({ members, spares, recentlyReplaced }: Observation, member: ObservedMember): boolean {
  if (member.isAlive) return false;
  // Learners count as well as spares. Otherwise the member would stop counting as replaced when the spare becomes a
  // learner, and that learner would be removed again.
  const claimants = [...spares, ...members.filter(({ isLearner, isAlive }) => isLearner && isAlive)];
  const hasName = claimants.some(({ name }) => name === member.name) && !recentlyReplaced.includes(member.name);
  return hasName || spares.some((spare) => hasAddress(member, spare));
}

function whyOutgoing(voters: readonly Voter[]): string {
  const closing = inState(voters, "closing");
  const reasons = voters.flatMap((voter) => (voter.state === "failed" ? [voter.reason] : []));
  return (closing.length > 0 ? [shuttingDown(closing), ...reasons] : reasons).join("; ");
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
