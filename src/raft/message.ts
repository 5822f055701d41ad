/** The Raft messages between members (raft-notes section 2). The transport adds sender and receiver. */
import type { LogIndex, MemberId, Term } from "../base/ids.ts";
import type { Entry, EntryKind } from "./entry.ts";
import type { ConfState } from "./membership-types.ts";

export interface RequestVote {
  readonly kind: "requestVote" | "requestPreVote";
  readonly term: Term;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  readonly transfer: boolean;
  /** The newest entry that the sender knows to be committed (M13). */
  readonly commit: LogIndex;
  readonly commitTerm: Term;
}
export interface VoteResponse {
  readonly kind: "voteResponse" | "preVoteResponse";
  readonly term: Term;
  readonly granted: boolean;
  readonly commit: LogIndex;
  readonly commitTerm: Term;
}
export interface Append {
  readonly kind: "append";
  readonly term: Term;
  readonly prevIndex: LogIndex;
  readonly prevTerm: Term;
  readonly entries: readonly Entry[];
  readonly commit: LogIndex;
  /**
   * The leader gives a member a new session number each time it is added. The response echoes the number, so that
   * responses from before a removal are ignored (A12).
   */
  readonly session: number;
}
export interface AppendResponse {
  readonly kind: "appendResponse";
  readonly term: Term;
  readonly session: number;
  /** If accepted: the index up to which the logs match. If rejected: the `prevIndex` that did not match. */
  readonly index: LogIndex;
  readonly rejected: boolean;
  readonly hintIndex: LogIndex;
  readonly hintTerm: Term;
}
export interface Heartbeat {
  readonly kind: "heartbeat";
  readonly term: Term;
  readonly commit: LogIndex;
  /** The newest read round, 0 before the first (R2). */
  readonly readRound: number;
}
export interface HeartbeatResponse {
  readonly kind: "heartbeatResponse";
  readonly term: Term;
  readonly readRound: number;
}
/** The snapshot's data came separately, and is already on the receiver's disk. */
export interface InstallSnapshot {
  readonly kind: "installSnapshot";
  readonly term: Term;
  readonly index: LogIndex;
  readonly snapshotTerm: Term;
  readonly conf: ConfState;
  readonly session: number;
}
export interface TimeoutNow {
  readonly kind: "timeoutNow";
  readonly term: Term;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
}
/** This message has no term, because the leader treats forwarded proposals like its own. */
export interface ForwardPropose {
  readonly kind: "forwardPropose";
  readonly proposals: readonly { readonly ref: number; readonly kind: EntryKind; readonly data: Uint8Array }[];
}
/** These proposals were rejected: they are in no log and will never be applied. */
interface ProposeRejected {
  readonly kind: "proposeRejected";
  readonly refs: readonly number[];
  readonly reason: DropReason;
}
interface ForwardRead {
  readonly kind: "forwardRead";
  readonly ref: number;
}
/** `index` is undefined if the leader rejected the read. */
export interface ReadResponse {
  readonly kind: "readResponse";
  readonly ref: number;
  readonly index: LogIndex | undefined;
}

export type Message =
  | RequestVote
  | VoteResponse
  | Append
  | AppendResponse
  | Heartbeat
  | HeartbeatResponse
  | InstallSnapshot
  | TimeoutNow
  | ForwardPropose
  | ProposeRejected
  | ForwardRead
  | ReadResponse;

/** Why a proposal or a read was dropped. It had no effect (U3). */
export type DropReason = "noLeader" | "transferring" | "busy" | "notMember" | "confChangePending" | "invalid";

export interface Outgoing {
  readonly to: MemberId;
  readonly message: Message;
}
