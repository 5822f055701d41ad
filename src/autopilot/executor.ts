/** The leader's part of the autopilot: executes the steps of `decide`, one at a time. */

import { exponentialBackoff } from "../base/backoff.ts";
import { messageOf } from "../base/errors.ts";
import type { MemberId, Term } from "../base/ids.ts";
import { majority } from "../base/majority.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import { type Logger, NO_ZONE_TOLERANCE } from "../platform/log.ts";
import type { AutopilotStep } from "../protocol/responses.ts";
import { isJoint } from "../raft/membership.ts";
import type { ConfChangeStep } from "../raft/membership-types.ts";
import type { RaftHost } from "../raft-host/raft-host.ts";
import type { Backups } from "../server/backup/backups.ts";
import type { EarlyCompactor } from "../server/quota/early-compactor.ts";
import { memberQuotas, type Quota } from "../server/quota/quota.ts";
import type { MembershipCommand } from "../state-machine/command.ts";
import { type Action, isSealedOrDue, type LeaderState, nextAction } from "./action.ts";
import { fitsWithoutHistory, type SizeOn } from "./capacity.ts";
import {
  type Decision,
  decide,
  dependsOnTime,
  GATHER_LAST_MS,
  isStaying,
  isTooSlow,
  mayVote,
  namesOf,
  type Observation,
  type ObservedMember,
  type Policy,
  releasesClosing,
  type Step,
} from "./decide.ts";
import { Observer, type Shortage, type Sight } from "./observer.ts";
import type { Plan, Report } from "./report.ts";
import { crowded, zoneTolerance } from "./zones.ts";

/** How often a replica checks its timeouts, unless it is idle. */
export const TICK_MS = 250;
const STEP_TIMEOUT_MS = 5_000;
const RETRY_MS = 100;
/**
 * How long the leader waits for all members to persist its write probe: an entry that changes nothing, and only shows
 * whose disk works.
 */
const WRITE_PROBE_WAIT_MS = 300;
/**
 * How long the leader of a sealed cluster waits for the followers to apply the seal. A follower that exits without the
 * seal needs a snapshot at its next start.
 */
const SEAL_FOLLOWERS_MS = 2_000;
/**
 * For how long a write probe counts as proof that the members' disks work. After that, a change of the voters needs a
 * new probe.
 */
const WRITE_PROBE_VALID_MS = 1_000;
/** A closing leader delays its transfer by at most this share of `drainMs`, for an upload that its successor needs. */
const UPLOAD_WAIT_SHARE = 0.1;
/** How often the leader decides again while a replica waits for it, or a learner gets its copy. */
const POLL_MS = 10;
/**
 * A new replica replaces a dead voter with the same name without a timeout, but only once within this time. Otherwise
 * two processes with one name would replace each other at every crash.
 */
const REPLACEMENT_INTERVAL_MS = 60_000;
/**
 * How often `swapAfterMs` may double. It doubles when a voter was swapped after that timeout, and its process turns out
 * to run. So a slow network causes only a few swaps. The timeout is normal again after `BACKOFF_RESET_MS` without such
 * a swap.
 */
const BACKOFF_MAX = 3;
const BACKOFF_RESET_MS = 600_000;
/**
 * The leader logs a warning if one zone has had a quorum of the voters for this long. A deploy or a drain may cause
 * that for a shorter time.
 */
const ZONE_WARNING_MS = 300_000;
/** How many of the last membership changes the autopilot's status lists. */
const STEPS_MAX = 16;
/** The status names at most this many spares. */
const SPARES_MAX = 64;

const processOf = ({ name, startedAt }: Pick<Report, "name" | "startedAt">): string => `${name} ${startedAt}`;
/** The size of a copy of the data, which has the history as well as the live data. */
const totalOf = ({ liveBytes, historyBytes }: Quota): number => liveBytes + historyBytes;

export interface ExecutorOptions {
  readonly raftHost: RaftHost;
  readonly compactor: EarlyCompactor;
  readonly clock: Clock;
  readonly log: Logger;
  readonly electionTimeoutMs: number;
  /** Undefined without the option `backup`. With backups, the last replicas seal the data before they stop. */
  readonly backups: Backups | undefined;
  /**
   * How long the seal waits for requests in flight, after all replicas have begun to close. It also limits the
   * preparation of a leadership transfer.
   */
  readonly drainMs: number;
  /** Asks the replica to call `run` again soon. */
  readonly wake: () => void;
}

export class Executor {
  /**
   * True while this member leads, and no timeout is running. `run` then needs no tick, but must be called when the next
   * entry is applied.
   */
  isIdle = false;
  readonly #options: ExecutorOptions;
  readonly #observer: Observer;
  readonly #replacedAt = new Map<string, number>();
  /**
   * The last term in which this member led: when it began to lead, whether it has tried to transfer the leadership, and
   * the member ids at the last run.
   */
  #leading: { readonly term: Term; readonly since: number; hasTransferred: boolean; ids: MemberId[] } | undefined;
  /** The last term in which this leader has prepared the leadership transfer that its own removal causes. */
  #leadershipHandoverPreparedIn: Term | undefined;
  /** The decision whose work is in flight. The executor starts no other work meanwhile. */
  #pending: Decision | undefined;
  #timer: Timer | undefined;
  /** The last membership changes, oldest first, for the status. */
  #steps: readonly AutopilotStep[] = [];
  #backoff = { level: 0, since: 0 };
  #suspects: readonly string[] = [];
  /** The last write probe: an entry that the leader has committed only to see which members persist it. */
  #writeProbe = { index: 0, at: -Infinity };
  /** Since when the leader has wanted to seal the cluster. Undefined while it does not. */
  #allClosingSince: number | undefined;
  /** When this member first ran as the leader of the sealed cluster. */
  #sealedAt: number | undefined;
  /** The commit index at the last run as the leader. */
  #lastCommit = 0;
  /** Set while this leader sees a quorum of the voters in one of several zones. */
  #crowding: { readonly term: Term; readonly since: number; hasWarned: boolean } | undefined;

  constructor(options: ExecutorOptions) {
    this.#options = options;
    this.#observer = new Observer(options.electionTimeoutMs);
  }

  /**
   * Observes the cluster, and starts the next action if this member leads. Call this after every change. `reports` are
   * those of the cluster's replicas, including this one. With `transfers`, this member first tries to transfer its
   * leadership. Returns the plan for the other replicas, or undefined unless this member leads.
   */
  run(given: Policy, reports: readonly Report[], transfers: boolean): Omit<Plan, "isForming"> | undefined {
    const { raftHost, clock, backups } = this.#options;
    const now = clock.now();
    const isConnectedTo = (id: MemberId): boolean => raftHost.connectedSince(id) !== undefined;
    const sight = { now, self: raftHost.id, members: raftHost.machine.members(), reports, isConnectedTo };
    if (this.isIdle) this.#observer.recordIdleUntil(now - TICK_MS);
    this.isIdle = false;
    this.#observer.record(sight);
    const { role, term } = raftHost.soft;
    // A new leader decides only after it has applied an entry of its own term. Before that, it may not have applied the
    // last membership change.
    if (role !== "leader" || raftHost.machine.applied.term !== term || !raftHost.isRunning) return undefined;
    if (this.#leading?.term !== term) this.#leading = { term, since: now, hasTransferred: false, ids: [] };
    if (now - this.#backoff.since >= BACKOFF_RESET_MS) this.#backoff = { level: 0, since: now };
    if (reports.some((report) => this.#suspects.includes(processOf(report)))) {
      this.#suspects = [];
      this.#backoff = { level: Math.min(this.#backoff.level + 1, BACKOFF_MAX), since: now };
    }
    const policy = { ...given, swapAfterMs: exponentialBackoff(given.swapAfterMs, this.#backoff.level) };
    const observation = this.#observe(sight);
    const { members, shortages } = observation;
    const leader: LeaderState = {
      hasActionInFlight: this.#pending !== undefined,
      isSealed: raftHost.machine.generation.isSealed,
      isJoint: isJoint(raftHost.conf),
      isRemoved: !raftHost.conf.voters.includes(raftHost.id),
      hasBackupTarget: backups?.hasTarget === true,
      wantsTransfer: transfers && !this.#leading.hasTransferred,
    };
    const isSealing = isSealedOrDue(policy, observation, leader);
    this.#allClosingSince = isSealing ? (this.#allClosingSince ?? now) : undefined;
    const decision = this.#perform(nextAction(policy, observation, leader), policy, observation, reports, term);
    const { commit, progress } = raftHost.status();
    const isLogIdle = commit === this.#lastCommit && progress.every(({ match }) => match >= commit);
    this.#lastCommit = commit;
    const keptOutByHistory = this.#keptOutByHistory(shortages, reports);
    const isCompacting = !isSealing && this.#compactForSpares(keptOutByHistory);
    // Find the spares that must wait for a write. A compaction keeps the tombstones at its own revision, and only a
    // later write lets the next compaction remove them.
    const { compactRevision, revision, compactionPending } = raftHost.machine;
    const awaitWrite = compactRevision === revision && !compactionPending ? keptOutByHistory : [];
    this.#warnOfCrowdedZone(members, reports, term);
    this.isIdle = isLogIdle && !isCompacting && decision.kind === "idle" && !dependsOnTime(policy, observation);
    const hasZones = reports.some(({ zone }) => zone !== undefined);
    const plan = planOf(policy, observation, decision, hasZones);
    return {
      ...plan,
      isSealing,
      backoff: this.#backoff.level,
      suspects: this.#suspects,
      lackVolume: idsOf(shortages.filter(({ lacksVolume }) => lacksVolume)),
      lackMemory: idsOf(shortages.filter(({ lacksMemory }) => lacksMemory)),
      awaitWrite: idsOf(awaitWrite),
      status: {
        ...plan.status,
        pending: withShortages(decision.reason, shortages, awaitWrite),
        steps: this.#steps,
        otherClusters: [],
      },
    };
  }

  /** Starts the action. Returns the decision that the leader's plan tells the other replicas. */
  #perform(action: Action, policy: Policy, observation: Observation, reports: readonly Report[], term: Term): Decision {
    switch (action.kind) {
      case "continue":
        return this.#pending!;
      case "uploadSeal":
        return this.#uploadSeal(reports);
      case "wait":
        return action;
      case "seal":
        return this.#seal(reports, term, action.isOutOfTime);
      case "transfer":
        return this.#transfer(action.successors, observation);
      case "decide":
        return this.#changeMembership(policy, observation, term);
    }
  }

  #transfer(successors: readonly ObservedMember[], { members }: Observation): Decision {
    const { raftHost, backups, drainMs } = this.#options;
    const wait = { kind: "wait", reason: "the leader is shutting down" } as const;
    // A successor that has just restarted would need a snapshot without this upload. No action is in flight during the
    // wait, so it delays no seal.
    const isEarly = members.some(({ isLeader, shutdownMs }) => isLeader && shutdownMs < UPLOAD_WAIT_SHARE * drainMs);
    if (isEarly && backups?.isUploadingForPeer === true) {
      this.#wakeSoon();
      return wait;
    }
    this.#leading!.hasTransferred = true;
    const ids = successors.map(({ id }) => id);
    this.#track(wait, raftHost.handOver(ids, drainMs));
    return wait;
  }

  #changeMembership(policy: Policy, observation: Observation, term: Term): Decision {
    const { members } = observation;
    const decision = this.#decide(policy, observation);
    const isCopying = members.some((each) => each.isLearner && each.isConnected && !each.isCaughtUp);
    if ("promote" in decision || "spare" in decision) this.#track(decision, this.#execute(decision, members, term));
    else if (decision.kind === "wait" || isCopying) this.#wakeSoon();
    return decision;
  }

  /**
   * Logs one warning in each term if one zone has had a quorum of the voters for five minutes. The autopilot cannot
   * move a replica, so only the operator can help. A single voter or a single zone is the operator's choice, and gets
   * no warning. The leader may be idle meanwhile, because its slow tick is exact enough for a warning.
   */
  #warnOfCrowdedZone(members: Observation["members"], reports: readonly Report[], term: Term): void {
    const { clock, log } = this.#options;
    const voters = crowded(members.filter(({ isLearner }) => !isLearner));
    const zone = voters[0]?.zone;
    const inZone = voters.filter((voter) => voter.zone === zone);
    if (inZone.length < 2 || !reports.some((report) => report.zone !== undefined && report.zone !== zone)) {
      this.#crowding = undefined;
      return;
    }
    if (this.#crowding?.term !== term) this.#crowding = { term, since: clock.now(), hasWarned: false };
    if (this.#crowding.hasWarned || clock.now() - this.#crowding.since < ZONE_WARNING_MS) return;
    this.#crowding.hasWarned = true;
    const reason =
      `${zone} has the voters ${namesOf(inZone)}. Run healthy replicas in at least three zones, and the votes move by ` +
      "themselves. In Kubernetes, a rolling restart spreads the pods again after a drain";
    log.warn({ check: "NoZoneFailureTolerance", reason }, NO_ZONE_TOLERANCE);
  }

  /**
   * Copies from the leader's plan what this member needs if it becomes the next leader: the slow members, the last
   * steps, and the backoff of swaps. The backoff must outlive a leader, because a slow network also changes leaders.
   */
  follow({ status, backoff, suspects, stalled }: Plan): void {
    const { raftHost, clock } = this.#options;
    const members = raftHost.machine.members().filter(({ id }) => stalled.includes(id));
    this.#observer.recordStalled(members, clock.now());
    if (raftHost.soft.role === "leader") return;
    this.#steps = status.steps;
    this.#suspects = suspects;
    if (backoff !== this.#backoff.level) this.#backoff = { level: backoff, since: clock.now() };
  }

  /**
   * Starts the seal when all replicas have finished their requests. An open request may outlast the grace period of its
   * process, so the seal waits only `drainMs` for requests. It waits longer for a replica that is in use, for example
   * by a function under a lock, but not if a voter is out of time.
   */
  #seal(reports: readonly Report[], term: Term, isOutOfTime: boolean): Decision {
    const { raftHost, clock, backups, drainMs } = this.#options;
    const wait = { kind: "wait", reason: "the voters are shutting down, and the data is not sealed yet" } as const;
    const isVoterLate = reports.some(({ id, isLate }) => isLate && raftHost.conf.voters.includes(id!));
    const isHeld = reports.some(({ isInUse }) => isInUse) && !isVoterLate;
    const isDrainOver = clock.now() - this.#allClosingSince! >= drainMs;
    const isDue = reports.every(({ isDrained }) => isDrained) || (isDrainOver && !isHeld);
    if (isDue || isOutOfTime) this.#track(wait, backups!.seal(term));
    return wait;
  }

  #uploadSeal(reports: readonly Report[]): Decision {
    const { backups, clock } = this.#options;
    this.#sealedAt ??= clock.now();
    const isUploaded = backups === undefined || backups.uploadSeal() || !backups.hasTarget;
    const isFollowerBehind =
      reports.some(({ view }) => view !== undefined && view.position?.isSealed !== true) &&
      clock.now() - this.#sealedAt < SEAL_FOLLOWERS_MS;
    if (isUploaded && !isFollowerBehind)
      return { kind: "idle", reason: "the cluster has stopped cleanly", settled: [] };
    this.#wakeSoon();
    const reason = isUploaded
      ? "a follower does not have the last writes yet"
      : "the last writes are not in the backup target yet";
    return { kind: "wait", reason };
  }

  /**
   * Calls `decide`, but confirms each change of the voters with a write probe. Without writes, a member whose disk
   * hangs looks caught up for ever, and a change that needs this member would never end. So the leader first commits an
   * entry, and then counts only on the members that have persisted it.
   */
  #decide(policy: Policy, observation: Observation): Decision {
    const { raftHost, clock, drainMs } = this.#options;
    const decision = decide(policy, observation);
    // With a fixed list, a released voter exits at once, even if it takes the quorum. The other replicas may be about
    // to get SIGTERM too, and their seal needs that quorum. So wait briefly before the release.
    const isEarly = ({ shutdown, shutdownMs }: ObservedMember): boolean =>
      shutdown !== "no" && shutdownMs < GATHER_LAST_MS;
    if (decision.kind === "idle" && policy.listed && this.#options.backups && observation.members.some(isEarly)) {
      return { kind: "wait", reason: "more replicas may be shutting down" };
    }
    if (
      decision.kind !== "change" ||
      decision.promote.length + decision.remove.filter((each) => !each.isLearner).length === 0
    )
      return decision;
    const wait = { kind: "wait", reason: decision.reason } as const;
    // A leader that removes itself also loses the leadership. Prepare that transfer first, because the write probe must
    // be recent when the change begins.
    if (decision.remove.some(({ isLeader }) => isLeader) && this.#leadershipHandoverPreparedIn !== raftHost.soft.term) {
      this.#leadershipHandoverPreparedIn = raftHost.soft.term;
      this.#track(wait, raftHost.prepareLeadershipHandover(drainMs));
      return wait;
    }
    const ageMs = clock.now() - this.#writeProbe.at;
    if (ageMs >= WRITE_PROBE_VALID_MS) {
      this.#track(wait, this.#commitWriteProbe());
      return wait;
    }
    const behind = raftHost.status().progress.flatMap(({ id, match }) => (match < this.#writeProbe.index ? [id] : []));
    const { members } = observation;
    if (ageMs < WRITE_PROBE_WAIT_MS && members.some(({ id, isCaughtUp }) => isCaughtUp && behind.includes(id)))
      return wait;
    const confirmed = members.map((each) => (behind.includes(each.id) ? { ...each, isCaughtUp: false } : each));
    return decide(policy, { ...observation, members: confirmed });
  }

  /** Commits a write probe. The entry publishes this member's record again, so it changes nothing. */
  async #commitWriteProbe(): Promise<void> {
    const { raftHost, clock } = this.#options;
    const { id, name, clientUrls } = raftHost.machine.members().find((member) => member.id === raftHost.id)!;
    const index = raftHost.status().lastIndex + 1;
    await raftHost.propose({ kind: "memberPublish", id, name, clientUrls }, clock.now() + STEP_TIMEOUT_MS);
    this.#writeProbe = { index, at: clock.now() };
  }

  #observe(sight: Sight): Observation & { readonly shortages: readonly Shortage[] } {
    const { raftHost } = this.#options;
    const leading = this.#leading!;
    const { commit, progress } = raftHost.status();
    const matchOf = (id: MemberId): number => progress.find((peer) => peer.id === id)?.match ?? 0;
    // Flush the state when there is a new learner. Its snapshot is made from the flushed state, which must list the
    // learner. A failed flush stops the member, so the error can be ignored here.
    if (sight.members.some(({ id, isLearner }) => isLearner && matchOf(id) === 0 && !leading.ids.includes(id))) {
      raftHost.flush().catch(() => {});
    }
    leading.ids = sight.members.map(({ id }) => id);
    const { now } = sight;
    for (const [name, at] of this.#replacedAt) if (now - at >= REPLACEMENT_INTERVAL_MS) this.#replacedAt.delete(name);
    const observed = this.#observer.observe({
      ...sight,
      since: leading.since,
      commit,
      removed: raftHost.machine.removedMembers,
      sizeOn: this.#sizeOn(totalOf),
      progressOf: (id) => ({
        match: matchOf(id),
        snapshotChunks: raftHost.snapshotChunksOf(id),
        limp: raftHost.limpDetector?.limpOf(id),
        isUnresponsive: raftHost.limpDetector?.responds(id) === false,
      }),
    });
    return { ...observed, recentlyReplaced: [...this.#replacedAt.keys()] };
  }

  #sizeOn(bytesOf: (quota: Quota) => number): SizeOn {
    return ({ isDiskInMemory }) => {
      const [disk, memory, heap] = memberQuotas({ isDiskInMemory }, 0, this.#options.raftHost);
      return { diskBytes: bytesOf(disk), memoryBytes: bytesOf(memory), heapBytes: bytesOf(heap) };
    };
  }

  /** The spares among `shortages` that would have room for the data after a compaction. */
  #keptOutByHistory(shortages: readonly Shortage[], reports: readonly Report[]): readonly Shortage[] {
    const liveSizeOn = this.#sizeOn(({ liveBytes }) => liveBytes);
    return shortages.filter(({ id }) => {
      const { capacity, isDiskFull } = reports.find((report) => report.id === id)!;
      return !isDiskFull && fitsWithoutHistory(liveSizeOn, capacity);
    });
  }

  /**
   * Compacts the history for the first of these spares, which has room only for the live data. A member asks for such a
   * compaction itself, but a spare cannot. Returns false if there is no such spare, or if early compaction is off.
   */
  #compactForSpares([shortage]: readonly Shortage[]): boolean {
    const { compactor } = this.#options;
    if (!compactor.isEnabled || shortage === undefined) return false;
    compactor.makeRoomForSpare(shortage.lacksVolume ? "disk" : "memory");
    return true;
  }

  #wakeSoon(): void {
    this.#timer ??= this.#options.clock.after(POLL_MS, () => {
      this.#timer = undefined;
      this.#options.wake();
    });
  }

  #track(decision: Decision, work: Promise<void>): void {
    const { clock, wake } = this.#options;
    this.#pending = decision;
    const end = (): void => {
      this.#pending = undefined;
      wake();
    };
    work.then(end, () => clock.after(RETRY_MS, end));
  }

  async #execute(step: Step, members: Observation["members"], term: Term): Promise<void> {
    const { raftHost, clock, log } = this.#options;
    const fields = describe(step, members);
    const { command, steps } = commandOf(step, members);
    try {
      await raftHost.changeMembers(command, steps, clock.now() + STEP_TIMEOUT_MS, undefined, term);
    } catch (error) {
      log.info({ ...fields, error: messageOf(error) }, "an autopilot step has failed");
      throw error;
    }
    if (step.kind === "change") {
      for (const { name, isLearner } of step.remove) if (!isLearner) this.#replacedAt.set(name, clock.now());
      if (step.isGuess) this.#suspects = step.remove.filter(({ shutdown }) => shutdown === "no").map(processOf);
    }
    log.info(fields, "the autopilot has changed the membership");
    this.#steps = [...this.#steps, { time: Math.round(clock.wallNow()), ...fields }].slice(-STEPS_MAX);
  }
}

function describe(step: Step, members: Observation["members"]): Omit<AutopilotStep, "time"> {
  const { reason } = step;
  if (step.kind === "add") return { action: "add", name: step.spare.name, reason };
  const { promote, remove } = step;
  if (remove.length === 0) return { action: "promote", name: namesOf(promote), reason };
  if (promote.length === remove.length) {
    return { action: "swap", name: namesOf(promote), replaces: namesOf(remove), reason };
  }
  const has = (some: typeof members, { id }: (typeof members)[number]): boolean => some.some((each) => each.id === id);
  const left = members.filter((each) => (each.isLearner ? has(promote, each) : !has(remove, each)));
  if (remove.length === 1) return { action: "remove", name: namesOf(remove), reason };
  return { action: "shrink", name: namesOf(left), replaces: namesOf(remove), reason };
}

/** The command and Raft's configuration change for a step. `members` are the members for which the step was decided. */
export function commandOf(
  step: Step,
  members: Observation["members"],
): { readonly command: MembershipCommand; readonly steps: readonly ConfChangeStep[] } {
  if (step.kind === "add") {
    const { id, name, peerUrl } = step.spare;
    return {
      command: { kind: "memberAdd", id, name, peerUrls: [peerUrl], clientUrls: [], isLearner: true },
      steps: [{ action: "addLearner", id }],
    };
  }
  const voters = members.filter(({ isLearner }) => !isLearner).map(({ id }) => id);
  const promote = step.promote.map(({ id }) => id);
  const remove = step.remove.map(({ id }) => id);
  return {
    command: { kind: "memberReconfigure", voters, promote, remove },
    steps: [
      ...promote.map((id) => ({ action: "addVoter", id }) as const),
      ...remove.map((id) => ({ action: "remove", id }) as const),
    ],
  };
}

function idsOf(shortages: readonly Shortage[]): readonly MemberId[] | undefined {
  return shortages.length === 0 ? undefined : shortages.map(({ id }) => id);
}

function withShortages(
  reason: string | undefined,
  shortages: readonly Shortage[],
  awaitWrite: readonly Shortage[],
): string | undefined {
  if (shortages.length === 0) return reason;
  const lacking = (some: readonly Shortage[], what: string): readonly string[] => {
    const names = some.slice(0, SPARES_MAX).map(({ name }) => name);
    return names.length === 0 ? [] : [`${names.join(", ")} ${names.length === 1 ? "has" : "have"} no room for ${what}`];
  };
  const others = shortages.filter((shortage) => !awaitWrite.includes(shortage));
  return [
    ...(reason === undefined ? [] : [reason]),
    ...lacking(others, "the data"),
    ...lacking(awaitWrite, "the tombstones of the last delete, which stay until the next write"),
  ].join("; ");
}

function planOf(policy: Policy, { members, spares }: Observation, decision: Decision, hasZones: boolean) {
  const voters = members.filter(({ isLearner }) => !isLearner);
  const working = voters.filter((voter) => isStaying(policy, voter));
  const quorum = majority(voters.length);
  return {
    released: releasesClosing(decision) ? members.filter(({ shutdown }) => shutdown !== "no").map(({ id }) => id) : [],
    leaving: members.filter(({ shutdown }) => shutdown === "leaving").map(({ id }) => id),
    settled: decision.kind === "idle" ? decision.settled : [],
    stalled: members.filter((member) => isTooSlow(policy, member)).map(({ id }) => id),
    status: {
      voters: policy.voters,
      standbys: members.filter(({ isLearner, isCaughtUp }) => isLearner && isCaughtUp).map(({ name }) => name),
      spares: spares
        .slice(0, SPARES_MAX)
        .map(({ name, peerUrl }) => ({ name, peerUrl, mayVote: mayVote(policy, name) })),
      failureTolerance: Math.max(0, working.length - quorum),
      zoneFailureTolerance: hasZones ? zoneTolerance(working, quorum) : undefined,
    },
  };
}
