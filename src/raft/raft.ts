/**
 * The Raft core. The code around it, its host, calls a method for each event, and does the work that `takeReady` and
 * `takePersist` return. It is deterministic, without I/O, clock or promises: the same calls always give the same
 * results.
 *
 * This file has the rules about terms. The other rules are in the files beside it. Ids such as A7 refer to
 * docs/internals/spec/raft-notes.md.
 */
import { fail } from "../base/assert.ts";
import type { LogIndex, MemberId, Term } from "../base/ids.ts";
import { decodeConfChange, encodeConfChange, validateMessage } from "./codec.ts";
import type { RaftConfig, RestoredState } from "./config.ts";
import {
  applyCommitHint,
  campaign,
  handleTimeoutNow,
  handleVoteRequest,
  handleVoteResponse,
  isSticky,
  maybeWin,
  tick,
  ticksUntilDue,
} from "./election.ts";
import type { Entry, EntryId, EntryKind } from "./entry.ts";
import { ENTRY_OVERHEAD, entryBytes } from "./log.ts";
import { isVoter } from "./membership.ts";
import type { ConfChange, ConfState, SnapshotMeta } from "./membership-types.ts";
import type { DropReason, ForwardPropose, Message, Outgoing } from "./message.ts";
import type { ProgressState } from "./progress.ts";
import { acceptRead, beginReadRound, handleReadResponse } from "./reads.ts";
import type { Hold, PersistBatch, RaftRole, Ready } from "./ready.ts";
import { applyConfChange, maybeLeaveJoint, proposeConfChange, switchConf } from "./reconfigure.ts";
import {
  handleAppend,
  handleAppendResponse,
  handleHeartbeat,
  handleHeartbeatResponse,
  handleInstall,
  handleSnapshotSent,
  handleUnreachable,
  rejectStaleLeader,
  sendAppends,
  sendCommitIndex,
  sendReadHeartbeats,
  updateOwnProgress,
} from "./replication.ts";
import { becomeFollower } from "./roles.ts";
import { CoreState } from "./state.ts";
import { transferLeader } from "./transfer.ts";

export interface PeerStatus {
  readonly id: MemberId;
  readonly match: LogIndex;
  readonly next: LogIndex;
  readonly state: ProgressState;
  readonly recentActive: boolean;
  readonly isLearner: boolean;
}

export interface RaftStatus {
  readonly id: MemberId;
  readonly role: RaftRole;
  readonly term: Term;
  readonly votedFor: MemberId | undefined;
  readonly leader: MemberId | undefined;
  readonly commit: LogIndex;
  readonly applied: LogIndex;
  readonly lastIndex: LogIndex;
  readonly persistedIndex: LogIndex;
  readonly persistedTerm: Term;
  /** The member's vote in this term is persisted. */
  readonly voteDurable: boolean;
  readonly base: EntryId;
  readonly conf: ConfState;
  /** Includes this member. Empty unless it is the leader. */
  readonly progress: readonly PeerStatus[];
  readonly uncommittedBytes: number;
  readonly leadTransferee: MemberId | undefined;
}

interface ForwardedProposal {
  readonly ref: number;
  readonly kind: EntryKind;
  readonly data: Uint8Array;
}

const NONE: readonly never[] = [];

function orNone<T>(list: readonly T[]): readonly T[] {
  return list.length === 0 ? NONE : list;
}

export class Raft {
  readonly #core: CoreState;
  /** True if the last `takeReady` has held back an append. */
  holdsAppends = false;

  constructor(config: RaftConfig, restored: RestoredState) {
    this.#core = new CoreState(config, restored);
  }

  /** Call this once per tick of the host's clock. */
  tick(): void {
    tick(this.#core);
  }

  /**
   * The ticks before this one only count. So the host may sleep until then, if it makes up for the ticks that have passed
   * before any other input. At least 1.
   */
  get ticksUntilDue(): number {
    return ticksUntilDue(this.#core);
  }

  /** `from` is the authenticated sender. A message that no correct member would send is dropped (J7). */
  step(from: MemberId, message: Message): void {
    const core = this.#core;
    if (from === core.id || validateMessage(message) !== undefined) return;
    switch (message.kind) {
      // These messages carry no term (T1).
      case "forwardPropose":
        this.#handleForwarded(from, message);
        return;
      case "proposeRejected":
        for (const ref of message.refs) core.dropped.push({ ref, reason: message.reason });
        return;
      case "forwardRead":
        if (acceptRead(core, message.ref, from)) sendCommitIndex(core, from);
        return;
      case "readResponse":
        handleReadResponse(core, message);
        return;
    }
    if (!this.#checkTerm(from, message)) return;
    switch (message.kind) {
      case "requestVote":
      case "requestPreVote":
        handleVoteRequest(core, from, message);
        return;
      case "voteResponse":
      case "preVoteResponse":
        handleVoteResponse(core, from, message);
        return;
      case "append":
        handleAppend(core, from, message);
        return;
      case "appendResponse":
        handleAppendResponse(core, from, message);
        return;
      case "heartbeat":
        handleHeartbeat(core, from, message);
        return;
      case "heartbeatResponse":
        handleHeartbeatResponse(core, from, message);
        return;
      case "installSnapshot":
        handleInstall(core, from, message);
        return;
      case "timeoutNow":
        handleTimeoutNow(core, from, message);
        return;
    }
  }

  /** Adopts a newer term. Returns false if the message must be ignored (T2 to T8). */
  #checkTerm(from: MemberId, message: Exclude<Message, { kind: TermlessKind }>): boolean {
    const core = this.#core;
    const { kind, term } = message;
    const isVoteRequest = kind === "requestVote" || kind === "requestPreVote";
    const isFromLeader = kind === "append" || kind === "heartbeat" || kind === "installSnapshot";
    // A candidate must not depose a healthy leader (thesis 4.2.3; T2).
    if (isVoteRequest && term > core.term && !message.transfer && isSticky(core)) return false;
    if (isVoteRequest || kind === "voteResponse" || kind === "preVoteResponse") applyCommitHint(core, message);
    if (term > core.term) {
      // A pre-vote names the term of an election that may never begin, so do not adopt it (thesis 9.6; T3). A rejection
      // carries its sender's real term (T4, B31).
      const hypothetical = kind === "requestPreVote" || (kind === "preVoteResponse" && message.granted);
      if (!hypothetical) becomeFollower(core, term, isFromLeader ? from : undefined);
    } else if (term < core.term) {
      // Without a response, the sender could keep its stale term for ever (T6, T7).
      if (kind === "append" || kind === "heartbeat") rejectStaleLeader(core, from);
      return kind === "requestPreVote";
    }
    if (!isFromLeader) return true;
    if (core.role === "leader") fail("T8", `${from} leads term ${term} too`);
    if (core.leader !== undefined && core.leader !== from) fail("T8", `${core.leader} and ${from} lead term ${term}`);
    if (core.role !== "follower") becomeFollower(core, term, from);
    core.setLeader(from);
    core.electionElapsed = 0;
    return true;
  }

  /**
   * On the leader, each `ref` comes back once, in `Ready.appended` or `Ready.dropped`. Other members forward the
   * proposals to the leader. A `ref` then comes back only if the leader rejects the proposal, and the rejection
   * arrives.
   */
  propose(proposals: readonly { readonly ref: number; readonly data: Uint8Array }[]): void {
    const core = this.#core;
    if (core.role === "leader") {
      for (const { ref, data } of proposals) {
        const result = this.#appendProposal("normal", data, true);
        if (typeof result === "string") core.dropped.push({ ref, reason: result });
        else core.appended.push({ ref, id: result });
      }
      return;
    }
    const { leader } = core;
    if (leader === undefined) {
      for (const { ref } of proposals) core.dropped.push({ ref, reason: "noLeader" });
      return;
    }
    let batch: ForwardedProposal[] = [];
    let bytes = 0;
    for (const { ref, data } of proposals) {
      if (batch.length > 0 && bytes + data.length + ENTRY_OVERHEAD > core.config.maxMessageBytes) {
        core.send(leader, { kind: "forwardPropose", proposals: batch });
        batch = [];
        bytes = 0;
      }
      batch.push({ ref, kind: "normal", data });
      bytes += data.length + ENTRY_OVERHEAD;
    }
    if (batch.length > 0) core.send(leader, { kind: "forwardPropose", proposals: batch });
  }

  proposeConfChange(ref: number, change: ConfChange): void {
    const core = this.#core;
    const { leader } = core;
    if (core.role === "leader") {
      const result = this.#appendConfChange(change, true);
      if (typeof result === "string") core.dropped.push({ ref, reason: result });
      else core.appended.push({ ref, id: result });
    } else if (leader === undefined) {
      core.dropped.push({ ref, reason: "noLeader" });
    } else {
      const data = encodeConfChange(change);
      core.send(leader, { kind: "forwardPropose", proposals: [{ ref, kind: "confChange", data }] });
    }
  }

  /** Forwarded proposals are never forwarded again (U5). */
  #handleForwarded(from: MemberId, message: ForwardPropose): void {
    const core = this.#core;
    const peer = core.peer(from);
    const rejected = new Map<DropReason, number[]>();
    for (const { ref, kind, data } of message.proposals) {
      const result = core.role === "leader" ? this.#appendProposal(kind, data, false) : "noLeader";
      if (typeof result !== "string") {
        if (peer !== undefined) peer.proposed = result.index;
        continue;
      }
      const refs = rejected.get(result);
      if (refs === undefined) rejected.set(result, [ref]);
      else refs.push(ref);
    }
    for (const [reason, refs] of rejected) core.send(from, { kind: "proposeRejected", refs, reason });
  }

  /** Returns the id of the new entry, or why the proposal was dropped (U1 to U3). */
  #appendProposal(kind: EntryKind, data: Uint8Array, own: boolean): EntryId | DropReason {
    if (kind === "confChange") {
      try {
        return this.#appendConfChange(decodeConfChange(data), own);
      } catch (error) {
        if (error instanceof RangeError) return "invalid";
        throw error;
      }
    }
    const core = this.#core;
    const dropReason = this.#dropReason(own);
    if (dropReason !== undefined) return dropReason;
    const { uncommittedBytes } = core;
    if (data.length > 0 && uncommittedBytes > 0 && uncommittedBytes + data.length > core.config.uncommittedBytesMax) {
      return "busy";
    }
    return core.appendOwn("normal", data);
  }

  #appendConfChange(change: ConfChange, own: boolean): EntryId | DropReason {
    return this.#dropReason(own) ?? proposeConfChange(this.#core, change);
  }

  #dropReason(own: boolean): DropReason | undefined {
    const core = this.#core;
    // A removed leader leads until a quorum knows of the removal, but accepts no proposals (thesis 4.2.2; M8).
    if (!isVoter(core.conf, core.id)) return own ? "notMember" : "noLeader";
    return core.leadTransferee === undefined ? undefined : "transferring";
  }

  /** Use a new `ref` for each attempt, so that a late response cannot confirm a newer read (R8). */
  readIndex(ref: number): void {
    acceptRead(this.#core, ref, undefined);
  }

  /**
   * Returns false if this member is not the leader or the target is not a voter. To cancel a transfer, pass the
   * member's own id. The call then returns whether a transfer was in progress.
   */
  transferLeader(target: MemberId): boolean {
    const done = transferLeader(this.#core, target);
    // Leaving a joint configuration may have been delayed by the transfer (X3).
    if (this.#core.conf.autoLeave) maybeLeaveJoint(this.#core);
    return done;
  }

  campaign(): void {
    campaign(this.#core, false);
  }

  /**
   * Forgets the leader, so that this member can vote for another one at once. The leader's next message undoes this.
   */
  forgetLeader(): void {
    if (this.#core.role === "follower") this.#core.setLeader(undefined);
  }

  /**
   * Returns the work that can be done at once, if there is any. `hold` says which appends wait for a later call, which
   * then batches more entries into one message.
   */
  takeReady(hold: Hold = "nothing"): Ready | undefined {
    const core = this.#core;
    if (core.role === "leader") {
      if (core.reads.waiting.length > 0 && beginReadRound(core)) sendReadHeartbeats(core);
      if (core.sendDue && hold !== "appends") sendAppends(core, hold === "updates");
    }
    this.holdsAppends = core.sendDue;
    const committed = this.#takeCommitted();
    // Everything that these messages vouch for is already persisted, so they can be sent now.
    if (core.messagesAfter.length > 0 && core.clean && core.writes.idle) {
      core.checkAcks(core.writes.durableIndex);
      for (const message of core.messagesAfter) core.messages.push(message);
      core.messagesAfter = [];
    }
    core.checkInvariants();
    const { role, term, leader } = core;
    const isSame = core.soft.role === role && core.soft.term === term && core.soft.leader === leader;
    const soft = isSame ? undefined : { role, term, leader };
    if (soft !== undefined) core.soft = soft;
    if (
      soft === undefined &&
      committed.length + core.messages.length + core.readsDone.length + core.readsDropped.length === 0 &&
      core.appended.length + core.dropped.length + core.sendSnapshots.length + core.abortSnapshots.length === 0
    ) {
      return undefined;
    }
    // The host keeps these lists, so the core must not add to them later (J3).
    const ready: Ready = {
      messages: orNone(core.messages),
      committed,
      reads: orNone(core.readsDone),
      readsDropped: orNone(core.readsDropped),
      appended: orNone(core.appended),
      dropped: orNone(core.dropped),
      soft,
      sendSnapshots: orNone(core.sendSnapshots),
      abortSnapshots: orNone(core.abortSnapshots),
    };
    if (ready.messages.length > 0) core.messages = [];
    if (ready.reads.length > 0) core.readsDone = [];
    if (ready.readsDropped.length > 0) core.readsDropped = [];
    if (ready.appended.length > 0) core.appended = [];
    if (ready.dropped.length > 0) core.dropped = [];
    if (ready.sendSnapshots.length > 0) core.sendSnapshots = [];
    if (ready.abortSnapshots.length > 0) core.abortSnapshots = [];
    return ready;
  }

  /**
   * Returns the next entries to apply. They are committed, and on this member's disk (W10). A configuration change ends
   * the batch (Q5).
   */
  #takeCommitted(): readonly Entry[] {
    const core = this.#core;
    const limit = Math.min(core.commit, core.writes.durableIndex);
    if (core.handedOut >= limit || core.install !== undefined || core.applyGate > core.applied) return NONE;
    const bytesMax = core.config.applyBytesMax;
    if (core.applyBytes >= bytesMax) return NONE;
    const entries: Entry[] = [];
    for (let at = core.handedOut + 1; at <= limit; at++) {
      const entry = core.log.entryAt(at);
      if (entry === undefined) fail("V2", `committed entry ${at} is not in the log`);
      const bytes = entryBytes(entry);
      if (core.applyBytes > 0 && core.applyBytes + bytes > bytesMax) break;
      core.applyBytes += bytes;
      entries.push(entry);
      core.handedOut = entry.index;
      if (entry.kind === "confChange") {
        core.applyGate = entry.index;
        break;
      }
    }
    return entries;
  }

  /**
   * Returns all changes since the last call that must be persisted, as one write. The next write may begin before this
   * one completes (S4).
   */
  takePersist(): PersistBatch | undefined {
    const core = this.#core;
    if (core.clean) return undefined;
    core.checkAcks(core.log.lastIndex);
    const install = core.installUnwritten ? core.install : undefined;
    const { truncateFrom, entries } = core.log.takeUnwritten();
    const messagesAfter: readonly Outgoing[] = core.messagesAfter;
    core.messagesAfter = [];
    core.installUnwritten = false;
    core.confUnwritten = false;
    const seq = core.writes.add(core.term, core.votedFor, install, core.log.lastIndex);
    const hardState = { term: core.term, votedFor: core.votedFor, commit: core.commit };
    return { seq, hardState, truncateFrom, entries, install, messagesAfter };
  }

  /** Call this when this write and all earlier ones are durable (W4). */
  persisted(seq: number): void {
    const core = this.#core;
    const installed = core.writes.persisted(seq);
    if (installed !== undefined) {
      // The state machine now holds the snapshot.
      core.applied = installed.index;
      core.handedOut = installed.index;
      core.confApplied = installed.index;
      core.applyGate = 0;
      core.applyBytes = 0;
      switchConf(core, installed.conf);
      // A newer snapshot may wait for its own write (B33).
      if (core.install?.index === installed.index) core.install = undefined;
    }
    updateOwnProgress(core);
    if (core.role === "candidate") maybeWin(core);
  }

  /** The state machine has applied everything up to `index`. Late reports from before a snapshot are ignored. */
  applied(index: LogIndex): void {
    const core = this.#core;
    if (index <= core.applied) return;
    if (index > core.handedOut) fail("V2", `applied ${index}, handed out ${core.handedOut}`);
    for (let at = core.applied + 1; at <= index; at++) {
      const entry = core.log.entryAt(at);
      // A snapshot has just replaced the log. That also reset `applyBytes`.
      if (entry === undefined) continue;
      core.applyBytes -= entryBytes(entry);
      if (core.role === "leader" && entry.term === core.term) core.uncommittedBytes -= entry.data.length;
    }
    core.applied = index;
    if (core.install === undefined && core.applyBytes < 0) fail("V12", `apply bytes ${core.applyBytes}`);
    if (core.uncommittedBytes < 0) fail("V12", `uncommitted bytes ${core.uncommittedBytes}`);
    if (core.conf.autoLeave) maybeLeaveJoint(core);
  }

  /**
   * Call this for a configuration change, before `applied`. If `change` is undefined, the change is rejected (M6).
   * Returns the resulting configuration.
   */
  applyConfChange(index: LogIndex, change: ConfChange | undefined): ConfState {
    return applyConfChange(this.#core, index, change);
  }

  snapshotSent(to: MemberId, session: number, status: "ok" | "failed" | "aborted"): void {
    handleSnapshotSent(this.#core, to, session, status === "ok");
  }

  unreachable(peer: MemberId): void {
    handleUnreachable(this.#core, peer);
  }

  /** A chunk of a snapshot has arrived, so the leader is alive (N13). */
  leaderContact(from: MemberId): void {
    const core = this.#core;
    if (core.role === "follower" && core.leader === from) core.electionElapsed = 0;
  }

  /**
   * Log compaction: discards the log up to and including `index`. The flushed state must include these entries (thesis
   * 5.1; K1, K2).
   */
  compact(index: LogIndex): void {
    const core = this.#core;
    if (core.install !== undefined || index <= core.log.base.index) return;
    if (index > core.applied) fail("K1", `compaction at ${index}, applied ${core.applied}`);
    // A follower that still needs these entries gets a snapshot (K4).
    core.log.compact(index);
  }

  get conf(): ConfState {
    return this.#core.conf;
  }

  /** The snapshot whose installation is not persisted yet. */
  get installing(): SnapshotMeta | undefined {
    return this.#core.install;
  }

  /** Undefined if the log does not hold the entry. */
  termAt(index: LogIndex): Term | undefined {
    return this.#core.log.termAt(index);
  }

  /** Undefined if the entry is compacted, or not known to be committed. */
  committedAt(index: LogIndex): Entry | undefined {
    const { commit, log } = this.#core;
    return index <= commit ? log.entryAt(index) : undefined;
  }

  /** All later entries, committed or not. Undefined if some of them are compacted. */
  entriesAfter(index: number): readonly Entry[] | undefined {
    const { log } = this.#core;
    return index < log.base.index ? undefined : log.entriesFrom(index + 1, Infinity);
  }

  get lastEntry(): EntryId {
    const { lastIndex: index, lastTerm: term } = this.#core.log;
    return { index, term };
  }

  status(): RaftStatus {
    const core = this.#core;
    const progress: PeerStatus[] = [];
    for (const { id, match, next, state, recentActive, isVoter, isVoterOutgoing } of core.peers) {
      progress.push({
        id,
        match: match as LogIndex,
        next: next as LogIndex,
        state,
        recentActive,
        isLearner: !isVoter && !isVoterOutgoing,
      });
    }
    return {
      id: core.id,
      role: core.role,
      term: core.term,
      votedFor: core.votedFor,
      leader: core.leader,
      commit: core.commit,
      applied: core.applied,
      lastIndex: core.log.lastIndex,
      voteDurable: core.votedFor !== undefined && core.writes.voteDurable(core.term, core.votedFor),
      persistedIndex: core.writes.durableIndex as LogIndex,
      persistedTerm: core.writes.durableTerm,
      base: core.log.base,
      conf: core.conf,
      progress,
      uncommittedBytes: core.uncommittedBytes,
      leadTransferee: core.leadTransferee,
    };
  }
}

type TermlessKind = "forwardPropose" | "proposeRejected" | "forwardRead" | "readResponse";
