/** Chooses what the leader's executor does next. It is pure. `test/unit/autopilot/testdata/actions.txt` has examples. */
import {
  areAllClosing,
  hasVoteHandoverFailed,
  isStaying,
  type Observation,
  type ObservedMember,
  type Policy,
} from "./decide.ts";

/** What the leader knows about itself and its log. */
export interface LeaderState {
  /** An action that the executor has started earlier has not ended yet. */
  readonly hasActionInFlight: boolean;
  /** The leader has applied the seal, so the cluster takes no more writes. */
  readonly isSealed: boolean;
  /** Raft is in a joint configuration: a change of several voters is half done. */
  readonly isJoint: boolean;
  /** The leader is no longer a voter, and is about to step down. */
  readonly isRemoved: boolean;
  /** The cluster has a backup target, to which it can upload a sealed state. */
  readonly hasBackupTarget: boolean;
  /** The leader's replica is shutting down, and has not tried to transfer the leadership in this term. */
  readonly wantsTransfer: boolean;
}

export type Action =
  /** Let the action in flight end first. */
  | { readonly kind: "continue" }
  /** Upload the sealed state, and wait until the followers have the seal too. */
  | { readonly kind: "uploadSeal" }
  /** Do nothing, because Raft is about to end the joint configuration or this leadership. */
  | { readonly kind: "wait"; readonly reason: string }
  /** Commit the seal once the clients are done. With `isOutOfTime`, do not wait for the clients. */
  | { readonly kind: "seal"; readonly isOutOfTime: boolean }
  /** Transfer the leadership to one of these voters. */
  | { readonly kind: "transfer"; readonly successors: readonly ObservedMember[] }
  /** Ask `decide` for the next membership change. */
  | { readonly kind: "decide" };

/** Whether the cluster is sealed, or should be: all replicas are closing, or the closing voters have found no successor in time. */
export function isSealedOrDue(policy: Policy, observation: Observation, leader: LeaderState): boolean {
  if (leader.isSealed) return true;
  return leader.hasBackupTarget && (areAllClosing(observation) || hasVoteHandoverFailed(policy, observation));
}

export function nextAction(policy: Policy, observation: Observation, leader: LeaderState): Action {
  if (leader.hasActionInFlight) return { kind: "continue" };
  if (leader.isSealed) return { kind: "uploadSeal" };
  if (leader.isJoint) return { kind: "wait", reason: "a swap is in flight" };
  if (leader.isRemoved) return { kind: "wait", reason: "the leader was removed" };
  if (isSealedOrDue(policy, observation, leader)) return { kind: "seal", isOutOfTime: !areAllClosing(observation) };
  const successors = observation.members.filter((each) => !each.isLeader && !each.isLearner && isStaying(policy, each));
  if (leader.wantsTransfer && successors.length > 0) return { kind: "transfer", successors };
  return { kind: "decide" };
}
