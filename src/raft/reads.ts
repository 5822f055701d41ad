/** ReadIndex requests: accepts, forwards and responds to linearizable reads (thesis 6.4; raft-notes section 9). */
import type { MemberId } from "../base/ids.ts";
import { isJoint } from "./membership.ts";
import type { DropReason, ReadResponse } from "./message.ts";
import { quorumReached } from "./quorum.ts";
import type { PendingRead } from "./read-index.ts";
import type { CoreState } from "./state.ts";

function reject(core: CoreState, ref: number, from: MemberId | undefined, reason: DropReason): void {
  if (from === undefined) core.readsDropped.push({ ref, reason });
  else core.send(from, { kind: "readResponse", ref, index: undefined });
}

function respond(core: CoreState, reads: readonly PendingRead[]): void {
  for (const { ref, from, index } of reads) {
    if (from === undefined) core.readsDone.push({ ref, index });
    else core.send(from, { kind: "readResponse", ref, index });
  }
}

/** A new leader does not know what is committed until it has committed an entry of its own term (thesis 6.4; R1). */
function ownTermCommitted(core: CoreState): boolean {
  return core.commitTerm === core.term;
}

/**
 * Whether the leader can confirm reads without a heartbeat round. All four conditions are needed (R6). The first three
 * keep a deposed leader from responding alone (B03). The last one holds back a new leader, whose commit index may be
 * behind (B02).
 */
function canConfirmAlone(core: CoreState): boolean {
  const { conf } = core;
  return !isJoint(conf) && conf.voters.length === 1 && conf.voters[0] === core.id && ownTermCommitted(core);
}

/**
 * Whether a read that `sender` has forwarded needs no heartbeat round (R11;
 * docs/internals/spec/raft-notes.md#9-linearizable-reads). The sender followed this leader after the read began, which
 * is all that its heartbeat response would prove. The request proves nothing about other reads, because they may have
 * begun after it was sent.
 */
function isConfirmedBySender(core: CoreState, sender: MemberId): boolean {
  const isChanging = isJoint(core.conf) || core.applied < core.pendingConfIndex;
  if (isChanging || !ownTermCommitted(core)) return false;
  return quorumReached(core.peers, ({ id }) => Number(id === core.id || id === sender)) >= 1;
}

/**
 * `from` is the member that forwarded the read. Undefined if the read began at this member. Returns true if the leader
 * has responded with its commit index at once. No heartbeat then tells `from` that this index is committed.
 */
export function acceptRead(core: CoreState, ref: number, from: MemberId | undefined): boolean {
  const { reads } = core;
  if (core.role !== "leader") {
    if (from === undefined && core.leader !== undefined) forward(core, ref, core.leader);
    else reject(core, ref, from, "noLeader");
    return false;
  }
  // The heartbeats of a read round would keep followers from voting for the next leader (R10).
  if (core.leadTransferee !== undefined || core.removedAt > 0) {
    reject(core, ref, from, "transferring");
    return false;
  }
  if (reads.count >= core.config.pendingReadsMax) {
    reject(core, ref, from, "busy");
    return false;
  }
  const read = { ref, from, index: core.commit };
  if (from !== undefined && isConfirmedBySender(core, from)) {
    respond(core, [read]);
    return true;
  }
  (ownTermCommitted(core) ? reads.waiting : reads.parked).push(read);
  return false;
}

/**
 * Forwards a read to the leader. If too many forwarded reads are pending, drops the oldest, whose response was probably
 * lost (R8).
 */
function forward(core: CoreState, ref: number, leader: MemberId): void {
  if (core.forwardedReads.size >= core.config.pendingReadsMax) {
    const [oldest] = core.forwardedReads;
    core.forwardedReads.delete(oldest!);
    core.readsDropped.push({ ref: oldest!, reason: "busy" });
  }
  core.forwardedReads.add(ref);
  core.send(leader, { kind: "forwardRead", ref });
}

export function handleReadResponse(core: CoreState, message: ReadResponse): void {
  const { ref, index } = message;
  if (!core.forwardedReads.delete(ref)) return;
  if (index === undefined) core.readsDropped.push({ ref, reason: "noLeader" });
  else core.readsDone.push({ ref, index });
}

/** Starts a round for the waiting reads (R5). Returns whether the leader must send heartbeats for it. */
export function beginReadRound(core: CoreState): boolean {
  const { reads } = core;
  if (canConfirmAlone(core)) {
    respond(core, reads.takeAccepted());
    return false;
  }
  if (reads.round.length > 0) return false;
  const round = reads.begin();
  const self = core.peer(core.id);
  if (self !== undefined) self.readAck = round;
  confirmReads(core);
  return true;
}

/** Responds to the reads that a quorum has confirmed (R2). */
export function confirmReads(core: CoreState): void {
  if (core.reads.round.length > 0) respond(core, core.reads.confirm(quorumReached(core.peers, (peer) => peer.readAck)));
}
