import type { LogIndex, MemberId, Term } from "../base/ids.ts";

/**
 * A Raft configuration. Every list is sorted by id. Only a joint configuration has `votersOutgoing`, the voters before
 * the change. Some of these voters are also in `learnersNext`: they become learners when the cluster leaves the joint
 * configuration (thesis 4.3; M1).
 */
export interface ConfState {
  readonly voters: readonly MemberId[];
  readonly votersOutgoing: readonly MemberId[];
  readonly learners: readonly MemberId[];
  readonly learnersNext: readonly MemberId[];
  readonly autoLeave: boolean;
}

export interface ConfChangeStep {
  readonly action: "addVoter" | "addLearner" | "remove" | "updateNode";
  readonly id: MemberId;
}

/** A change without steps leaves a joint configuration. `context` holds data of the host, the code around the core. */
export interface ConfChange {
  readonly steps: readonly ConfChangeStep[];
  /** "auto" uses joint consensus only if more than one voter changes. */
  readonly transition: "auto" | "joint";
  readonly context: Uint8Array;
}

export interface SnapshotMeta {
  readonly index: LogIndex;
  readonly term: Term;
  readonly conf: ConfState;
}
