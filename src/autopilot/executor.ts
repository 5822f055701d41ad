/** The leader's part of the autopilot: observes the replicas, and executes the steps of `decide`, one at a time. */
import { messageOf } from "../base/errors.ts";
import type { MemberId, Term } from "../base/ids.ts";
import type { Clock, Timer } from "../platform/clock.ts";
import type { Logger } from "../platform/log.ts";
import { SYSTEM_USER } from "../protocol/identity.ts";
import type { Member } from "../protocol/key-value.ts";
import type { AutopilotStatus, AutopilotStep } from "../protocol/responses.ts";
import { isJoint } from "../raft/membership.ts";
import type { ConfChangeStep } from "../raft/membership-types.ts";
import type { Replica } from "../replica/replica.ts";
import type { MembershipCommand } from "../state-machine/command.ts";
import {
  type Decision,
  decide,
  hasAddress,
  mayVote,
  type Observation,
  type ObservedMember,
  type Policy,
  releasesClosing,
  type Shutdown,
  type Step,
} from "./decide.ts";
import type { Plan, Report } from "./report.ts";

const STEP_TIMEOUT_MS = 5_000;
const RETRY_MS = 100;
/**
 * A learner that has created its data, and has not connected yet, may be moving to a worker thread. On a busy machine,
 * its port is then closed for seconds. The next spare would take as long, so replacing the learner gains nothing.
 */
const THREAD_START_MS = 5_000;
/** How often the leader looks at a learner that is catching up. */
const POLL_MS = 10;
/** A name is replaced at once only once within this time. */
const REPLACEMENT_INTERVAL_MS = 60_000;
/** The status has this many of the last steps. */
const STEPS_MAX = 16;
/** The status names at most this many spares. */
const SPARES_MAX = 64;

export interface ExecutorOptions {
  readonly replica: Replica;
  readonly clock: Clock;
  readonly log: Logger;
  readonly electionTimeoutMs: number;
  /** Call `run` again. */
  readonly wake: () => void;
}

/** What this member knows about another id. It keeps this as a follower too, because it may become the leader. */
interface Known {
  readonly since: number;
  aliveAt: number;
  reportedAt: number;
  hasAutopilot: boolean;
  shutdown: Shutdown;
  hasData: boolean;
  hasConnected: boolean;
}

/** A learner has caught up if it has reached the leader's commit index within an election timeout (thesis 4.2.1). */
interface CatchUpRound {
  readonly id: MemberId;
  goal: number;
  startedAt: number;
  match: number;
  progressAt: number;
  isCaughtUp: boolean;
}

export class Executor {
  readonly #o: ExecutorOptions;
  readonly #known = new Map<MemberId, Known>();
  readonly #replacedAt = new Map<string, number>();
  /** The term in which this member last led, and when it began to. */
  #leading: { readonly term: Term; readonly since: number; hasTransferred: boolean } | undefined;
  #round: CatchUpRound | undefined;
  /** What is in flight. */
  #pending: Decision | undefined;
  #timer: Timer | undefined;
  /** The last steps, oldest first. */
  #steps: readonly AutopilotStep[] = [];

  constructor(options: ExecutorOptions) {
    this.#o = options;
  }

  /**
   * Call this after every change. `reports` are those of the cluster's replicas, including this one. With `transfers`,
   * this member gives up its leadership first. Returns undefined unless this member leads.
   */
  run(policy: Policy, reports: readonly Report[], transfers: boolean): Omit<Plan, "isForming"> | undefined {
    const { replica, clock } = this.#o;
    const now = clock.now();
    this.#record(reports, now);
    const { role, term } = replica.soft;
    // Before its first entry, a new leader may not have applied the last membership change.
    if (role !== "leader" || replica.machine.applied.term !== term || !replica.isRunning) return undefined;
    if (this.#leading?.term !== term) {
      this.#leading = { term, since: now, hasTransferred: false };
      this.#round = undefined;
    }
    const observation = this.#observe(reports, this.#leading.since, now);
    const successors = observation.members.filter(
      ({ id, isLearner, isConnected, shutdown }) => id !== replica.id && !isLearner && isConnected && shutdown === "no",
    );
    let decision: Decision;
    if (this.#pending !== undefined) decision = this.#pending;
    else if (isJoint(replica.conf)) decision = { kind: "wait", reason: "a swap is in flight" };
    else if (!replica.conf.voters.includes(replica.id)) decision = { kind: "wait", reason: "the leader was removed" };
    else if (transfers && successors.length > 0 && !this.#leading.hasTransferred) {
      this.#leading.hasTransferred = true;
      decision = { kind: "wait", reason: "the leader is shutting down" };
      this.#track(decision, replica.transferLeadership(successors.map(({ id }) => id)));
    } else {
      decision = decide(policy, observation);
      if (decision.kind === "wait") this.#wakeSoon();
      else if (decision.kind !== "idle") this.#track(decision, this.#execute(decision, observation, term));
    }
    return planOf(policy, observation, decision, this.#steps);
  }

  /** A follower copies the steps from its leader, so that they outlive a leader change. */
  follow({ status }: Plan): void {
    if (this.#o.replica.soft.role !== "leader") this.#steps = status.steps;
  }

  #record(reports: readonly Report[], now: number): void {
    const { replica } = this.#o;
    const members = replica.machine.members();
    const ids = new Set([...members, ...reports].flatMap(({ id }) => id ?? []));
    for (const id of this.#known.keys()) if (!ids.has(id)) this.#known.delete(id);
    for (const id of ids) {
      const known = this.#known.get(id) ?? {
        since: now,
        aliveAt: now,
        reportedAt: -1,
        hasAutopilot: true,
        shutdown: "no",
        hasData: false,
        hasConnected: false,
      };
      this.#known.set(id, known);
      const name = members.find((member) => member.id === id)?.name;
      // A replica that is still opening its data does not know its id yet.
      const report =
        reports.find((each) => each.id === id) ?? reports.find((each) => each.id === undefined && each.name === name);
      const connectedSince = replica.connectedSince(id);
      if (report !== undefined)
        Object.assign(known, {
          reportedAt: now,
          hasAutopilot: true,
          shutdown: report.shutdown,
          hasData: report.hasData,
        });
      else if (connectedSince !== undefined && connectedSince > known.reportedAt) known.hasAutopilot = false;
      known.hasConnected ||= connectedSince !== undefined;
      if (report !== undefined || connectedSince !== undefined || id === replica.id) known.aliveAt = now;
    }
  }

  #observe(reports: readonly Report[], leadingSince: number, now: number): Observation {
    const { machine, id: self } = this.#o.replica;
    const members = machine.members().map((member): ObservedMember => {
      const { since, aliveAt, hasAutopilot, shutdown, hasData, hasConnected } = this.#known.get(member.id)!;
      const excusedMs = member.isLearner && hasData && !hasConnected ? THREAD_START_MS : 0;
      const round = member.isLearner ? this.#followLearner(member, now) : undefined;
      return {
        ...{ ...member, hasAutopilot, shutdown },
        isConnected: member.id === self || this.#o.replica.connectedSince(member.id) !== undefined,
        isAlive: aliveAt === now,
        silentMs: Math.max(0, now - Math.max(aliveAt, leadingSince) - excusedMs),
        isCaughtUp: round?.isCaughtUp ?? true,
        stalledMs: round === undefined || round.isCaughtUp ? 0 : now - round.progressAt,
        ageMs: now - since,
      };
    });
    const spares = reports.flatMap(({ id, name, peerUrl, hasData, shutdown }) => {
      if (id === undefined || hasData || shutdown !== "no") return [];
      if (machine.removedMembers.has(id) || members.some((member) => member.id === id)) return [];
      return [{ id, name, peerUrl, ageMs: now - this.#known.get(id)!.since }];
    });
    for (const [name, at] of this.#replacedAt) if (now - at >= REPLACEMENT_INTERVAL_MS) this.#replacedAt.delete(name);
    return { members, spares, recentlyReplaced: [...this.#replacedAt.keys()] };
  }

  #followLearner({ id }: Member, now: number): CatchUpRound {
    const { replica, electionTimeoutMs } = this.#o;
    const { commit, progress } = replica.status();
    const { match = 0, state } = progress.find((peer) => peer.id === id) ?? {};
    if (this.#round?.id !== id) {
      this.#round = { id, goal: commit, startedAt: now, match, progressAt: now, isCaughtUp: false };
      // The learner's snapshot is the flushed state, which must have the learner. A failed flush stops the member.
      if (match === 0) replica.flush().catch(() => {});
    }
    const round = this.#round;
    // A large snapshot takes long, and has a timeout of its own.
    const isReceiving = state === "snapshot" && replica.connectedSince(id) !== undefined;
    if (match > round.match || isReceiving || round.isCaughtUp) Object.assign(round, { match, progressAt: now });
    const isQuick = now - round.startedAt <= electionTimeoutMs;
    if (match >= round.goal) {
      Object.assign(round, { isCaughtUp: isQuick || match >= commit, goal: commit, startedAt: now });
    } else if (!isQuick) round.isCaughtUp = false;
    return round;
  }

  #wakeSoon(): void {
    this.#timer ??= this.#o.clock.after(POLL_MS, () => {
      this.#timer = undefined;
      this.#o.wake();
    });
  }

  #track(decision: Decision, work: Promise<void>): void {
    const { clock, wake } = this.#o;
    this.#pending = decision;
    const end = (): void => {
      this.#pending = undefined;
      wake();
    };
    work.then(end, () => clock.after(RETRY_MS, end));
  }

  async #execute(step: Step, { members }: Observation, term: Term): Promise<void> {
    const { replica, clock, log } = this.#o;
    const { kind, reason } = step;
    const promote = "promote" in step ? step.promote : undefined;
    const remove = "remove" in step ? step.remove : undefined;
    const { name } = step.kind === "add" ? step.spare : (promote ?? remove!);
    const fields = { action: kind, name, replaces: kind === "swap" ? remove?.name : undefined, reason };
    const { command, steps } = commandOf(step, members);
    try {
      await replica.changeMembers(command, steps, clock.now() + STEP_TIMEOUT_MS, SYSTEM_USER, term);
    } catch (error) {
      log.info({ ...fields, error: messageOf(error) }, "an autopilot step has failed");
      throw error;
    }
    if (remove?.isLearner === false) this.#replacedAt.set(remove.name, clock.now());
    log.info(fields, "the autopilot has changed the membership");
    this.#steps = [...this.#steps, { time: Math.round(clock.wallNow()), ...fields }].slice(-STEPS_MAX);
  }
}

/** The log entry for a step that was decided for these members. */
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
  const promote = "promote" in step ? step.promote.id : undefined;
  const remove = "remove" in step ? step.remove.id : undefined;
  const steps: ConfChangeStep[] = [];
  if (promote !== undefined) steps.push({ action: "addVoter", id: promote });
  if (remove !== undefined) steps.push({ action: "remove", id: remove });
  return { command: { kind: "memberReconfigure", voters, promote, remove }, steps };
}

function planOf(
  policy: Policy,
  { members, spares }: Observation,
  decision: Decision,
  steps: AutopilotStatus["steps"],
): Omit<Plan, "isForming"> {
  const isIdle = decision.kind === "idle";
  const chosen = decision.kind === "add" ? decision.spare.id : undefined;
  // While a voter is missing, any spare may be the next one.
  const isComplete = members.filter(({ isLearner }) => !isLearner).length >= policy.voters;
  return {
    released: releasesClosing(decision) ? members.filter(({ shutdown }) => shutdown !== "no").map(({ id }) => id) : [],
    settled: [
      ...members.filter(({ isLearner }) => isIdle && isLearner),
      ...spares
        .filter(({ id }) => isIdle || (isComplete && id !== chosen && decision.kind !== "remove"))
        // The member that had this address may still seem connected.
        .filter((spare) => !members.some((member) => hasAddress(member, spare))),
    ].map(({ id }) => id),
    status: {
      voters: policy.voters,
      spares: spares
        .slice(0, SPARES_MAX)
        .map(({ name, peerUrl }) => ({ name, peerUrl, mayVote: mayVote(policy, name) })),
      steps,
      otherClusters: [],
      pending: decision.reason,
    },
  };
}
