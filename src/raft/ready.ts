/**
 * `Ready` and `PersistBatch`: the work that the Raft core gives to its host, the code around it. A `Ready` can be
 * handled at once. A `PersistBatch` must be durable before its messages are sent (thesis 3.8; raft-notes S4), because
 * these messages make guarantees that must survive a power loss:
 *
 *     requestVote      "in term 6, my log ends with entry 9"
 *     voteResponse     "in term 6, I vote for you, and for nobody else"
 *     appendResponse   "I have all entries up to 9"
 *
 * All other messages need not wait. They stay true even if the sender loses everything that it has not persisted.
 * raft-notes has the reason for each of them.
 */
import type { LogIndex, MemberId, Term } from "../base/ids.ts";
import type { Entry, EntryId } from "./entry.ts";
import type { SnapshotMeta } from "./membership-types.ts";
import type { DropReason, Outgoing } from "./message.ts";

export type RaftRole = "follower" | "preCandidate" | "candidate" | "leader";

export interface HardState {
  readonly term: Term;
  readonly votedFor: MemberId | undefined;
  readonly commit: LogIndex;
}

export interface SoftState {
  readonly role: RaftRole;
  readonly term: Term;
  readonly leader: MemberId | undefined;
}

/**
 * The messages that a leader holds back for a later `takeReady`. src/raft-host/driver.ts begins with an example. The
 * commit index for a forwarded read is never held back (R12).
 * - "updates": appends that carry only a new commit index, except to members that have proposed a newly committed
 *   entry.
 * - "appends": all appends.
 */
export type Hold = "nothing" | "updates" | "appends";

/** Work that does not wait for the disk. The host handles it at once. */
export interface Ready {
  readonly messages: readonly Outgoing[];
  /** Entries to apply, in order. A configuration change is always the last one (Q5). Call `Raft.applied` afterwards. */
  readonly committed: readonly Entry[];
  /** Serve each read once everything up to its index is applied. */
  readonly reads: readonly { readonly ref: number; readonly index: LogIndex }[];
  readonly readsDropped: readonly { readonly ref: number; readonly reason: DropReason }[];
  /** Local proposals that this member, as the leader, has appended to its log. */
  readonly appended: readonly { readonly ref: number; readonly id: EntryId }[];
  /** Local proposals that were dropped. They will never be applied (U3). */
  readonly dropped: readonly { readonly ref: number; readonly reason: DropReason }[];
  /** Undefined if role, term and leader are unchanged. */
  readonly soft: SoftState | undefined;
  /** Followers that need a snapshot. Call `Raft.snapshotSent` once for each. */
  readonly sendSnapshots: readonly { readonly to: MemberId; readonly session: number }[];
  /** Snapshot streams to abort (N5). */
  readonly abortSnapshots: readonly { readonly to: MemberId; readonly session: number }[];
}

/** One atomic write to disk, with fsync. Call `persisted(seq)` in the order of the writes. */
export interface PersistBatch {
  readonly seq: number;
  readonly hardState: HardState;
  /** Truncate the log from this index on, then append `entries` (W3). */
  readonly truncateFrom: LogIndex | undefined;
  readonly entries: readonly Entry[];
  /** In the same write, this snapshot replaces the whole log (N9). */
  readonly install: SnapshotMeta | undefined;
  /** Votes and acknowledgements. Send them once this write and all earlier ones are durable. */
  readonly messagesAfter: readonly Outgoing[];
}
