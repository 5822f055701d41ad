/** How long a replica waits after `handover()` or `close()`. It is pure. The leader decides what happens meanwhile (autopilot/executor.ts). */
import { jobWaitMsOf } from "../autopilot/options.ts";
import { StoreError } from "../base/errors.ts";
import { JOB_WAIT_MS_MIN } from "../client/open-sessions.ts";
import { isVoter } from "../raft/membership.ts";
import { lostQuorum } from "../server/services/quorum-loss.ts";
import { type Exit, quorumLoss, type ReplicaFacts, type Self } from "./facts.ts";
import type { CloseOptions } from "./local-replica.ts";
import type { Search } from "./search.ts";
import { directoryOf, type State, type Stopping } from "./state.ts";

/** With a backup target, this part of `closeTimeoutMs` is reserved for the seal and its upload. Requests drain for as long. */
export const UPLOAD_SHARE = 0.25;

/** All calls share one timeout, which begins with the first. So the whole shutdown fits into one grace period. */
export function nextExit({ config, state, exit }: Self, kind: Exit["kind"], options: CloseOptions, now: number): Exit {
  const { transferLeadership = true, leave = false } = options;
  const directory = directoryOf(state);
  // No replica has to take over from a member that was removed before.
  const isRemoved = directory.kind === "retiring" || (directory.kind === "running" && directory.isRemoved);
  const timeoutMs = exit?.timeoutMs ?? (isRemoved ? 0 : config.closeTimeoutMs);
  const reserveMs = UPLOAD_SHARE * timeoutMs;
  let deadline = exit?.deadline ?? now + timeoutMs - (config.hasBackup ? reserveMs : 0);
  // `close()` may come long after `handover()`. The seal and a request to leave still get some time.
  if (leave && exit?.leave === false) deadline = Math.max(deadline, now + reserveMs);
  const uploadDeadline = Math.max(exit?.uploadDeadline ?? now + timeoutMs, now + reserveMs);
  // A `close()` just before the end of the wait for jobs extends that wait.
  const jobDeadline = exit?.jobDeadline ?? Math.min(deadline, now + jobWaitMsOf(config) + JOB_WAIT_MS_MIN);
  return { kind, transferLeadership, leave, timeoutMs, jobDeadline, deadline, uploadDeadline };
}

/** For a fatal error, and for the exit of the process. */
export function immediateExit(error: StoreError | undefined, now: number): Exit {
  return {
    kind: "close",
    transferLeadership: false,
    leave: false,
    timeoutMs: 0,
    jobDeadline: now,
    deadline: now,
    uploadDeadline: now,
    error,
  };
}

export function failed(from: State, error: StoreError | undefined): Stopping {
  return { kind: "stopping", from, error, transferLeadership: false, isOverdue: false, isLast: false };
}

/** For a resting replica. Undefined while it stays. */
export function stoppingOf(facts: ReplicaFacts, search: Search): Stopping | undefined {
  const { state, exit, member, plan, peers, now } = facts;
  if (exit?.kind !== "close") return undefined;
  if (exit.error !== undefined) return failed(state, exit.error);
  const isNeeded = !isFree(facts, search);
  // The leader seals when the time for a handover is up, and needs a quorum for that.
  const needsSeal = isNeeded && exit.timeoutMs > 0 && facts.config.hasBackup && losesQuorum(facts);
  const isSealing = plan?.isSealing === true || member?.isUploadingSeal === true || (needsSeal && plan !== undefined);
  if (isNeeded && now < (isSealing ? exit.uploadDeadline : exit.deadline)) return undefined;
  if (now < exit.deadline && servesOthers(facts)) return undefined;
  const hasEnded = member?.position.isSealed === true || peers.every(({ shutdown }) => shutdown !== "no");
  // A voter that is only cut off may go on with the others.
  const mayVoterStay = member?.conf.voters.some((voter) => search.staying.has(voter)) === true;
  const lacksSeal = needsSeal && (plan?.isSealing === true || !mayVoterStay);
  const isLast = (hasEnded || lacksSeal) && !facts.isSuperseded && !facts.isRolledBack;
  return {
    kind: "stopping",
    from: state,
    error: isLast ? missingSeal(facts) : undefined,
    // The executor has already tried to transfer the leadership, unless there was no time.
    transferLeadership: exit.transferLeadership && exit.timeoutMs === 0,
    isOverdue: isNeeded && exit.timeoutMs > 0,
    isLast,
  };
}

/** Whether this replica votes, and the replicas that stay have no quorum. */
function losesQuorum({ id, member, peers, view }: ReplicaFacts): boolean {
  if (member === undefined || !isVoter(member.conf, id) || view === undefined) return false;
  const staying = peers.filter(({ shutdown }) => shutdown === "no").map((peer) => peer.id);
  return lostQuorum(view, (voter) => staying.includes(voter)) !== undefined;
}

/** Whether another replica that shuts down is still in use, and has no quorum without the voters that shut down. */
function servesOthers(facts: ReplicaFacts): boolean {
  const { peers, view, isOver } = facts;
  return view?.leader !== undefined && !isOver && peers.some(({ isInUse }) => isInUse) && losesQuorum(facts);
}

/** The last stop may have failed to upload the seal. Its error must not vanish because the replica is started and stopped again. */
function missingSeal({ state, target }: ReplicaFacts): StoreError | undefined {
  if (state.kind !== "sealed" || target?.hasEnded !== true) return undefined;
  const { id, generation } = state.cluster;
  const { marker, backups = [] } = target.value ?? {};
  const hasData = backups.some((each) => each.generation + Number(each.isSealed) > generation);
  if (hasData && marker?.id === id) return undefined;
  return backupIncomplete("this replica", target.failure ?? "the target does not have them");
}

export function backupIncomplete(who: string, why: string): StoreError {
  const message = `quorate: the voters have stopped, and the last writes are in no backup that ${who} knows of (${why}). They may be only in the data directories: keep these, and start again with them`;
  return new StoreError("BACKUP_INCOMPLETE", { message });
}

/** Whether `handover()` resolves. */
export function isHandedOver(facts: ReplicaFacts, search: Search): boolean {
  const { exit, plan, now } = facts;
  // Before a seal, there is nobody to hand over to. The application should drain its requests now.
  return exit !== undefined && (isFree(facts, search) || plan?.isSealing === true || now >= exit.deadline);
}

/** Whether a replica that wants to exit gains nothing by waiting. */
function isFree(facts: ReplicaFacts, search: Search): boolean {
  const { config, state, exit, id, member, peers, view, plan } = facts;
  // Only the target can tell whether it has the sealed data.
  if (state.kind === "sealed" && facts.target?.hasEnded === false) return false;
  if (member === undefined) return state.kind !== "opening" && state.kind !== "starting";
  if (member.isUploadingSeal || member.isUploadingLate) return false;
  if (facts.isSuperseded || facts.isRolledBack) return true;
  // A release after `handover()` was decided without knowing that this replica leaves.
  if (plan?.released.includes(id) && (exit?.leave !== true || plan.leaving.includes(id))) return true;
  if (view?.leader !== undefined || quorumLoss(view ?? member, facts) === undefined) return false;
  if (config.policy.listed !== undefined || member.cluster === undefined) return true;
  // The quorum may come back, and need this vote to go on with the replicas that stay.
  return search.isComplete && search.staying.size === 0 && peers.every(({ shutdown }) => shutdown !== "no");
}
