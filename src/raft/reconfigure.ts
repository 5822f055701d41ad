/** Configuration changes (thesis 4.1 and 4.3; raft-notes section 8). */
import { fail } from "../base/assert.ts";
import { EMPTY } from "../base/bytes.ts";
import type { LogIndex, MemberId } from "../base/ids.ts";
import { encodeConfChange } from "./codec.ts";
import type { EntryId } from "./entry.ts";
import { changeConf, isJoint, isVoter, validateConf } from "./membership.ts";
import type { ConfChange, ConfState } from "./membership-types.ts";
import type { DropReason } from "./message.ts";
import { membersOf, Progress } from "./progress.ts";
import { confirmReads } from "./reads.ts";
import { broadcastHeartbeat, maybeCommit } from "./replication.ts";
import type { CoreState } from "./state.ts";

const LEAVE_JOINT: ConfChange = { steps: [], transition: "auto", context: EMPTY };

/** Builds the `Progress` list of a new leader, or updates it after a configuration change (M7). */
export function rebuildPeers(core: CoreState): void {
  const before = core.peers;
  // A new leader assumes that each follower has the whole log, until the follower responds (E12).
  const elected = before.length === 0;
  const next = elected ? core.log.lastIndex + 1 : Math.max(core.log.lastIndex, 1);
  const peers: Progress[] = [];
  for (const id of membersOf(core.conf)) {
    let peer = core.peer(id);
    if (peer === undefined) {
      core.lastSession += 1;
      peer = new Progress(id, core.lastSession, next, !elected || id === core.id, core.config);
      if (id === core.id) {
        peer.match = core.writes.durableIndex;
        peer.next = core.log.lastIndex + 1;
      }
    }
    peer.isVoter = core.conf.voters.includes(id);
    peer.isVoterOutgoing = core.conf.votersOutgoing.includes(id);
    peers.push(peer);
  }
  for (const peer of before) {
    if (peer.snapshotSession !== 0 && !peers.includes(peer)) {
      core.abortSnapshots.push({ to: peer.id, session: peer.snapshotSession });
    }
  }
  core.peers = peers;
}

/** Only one configuration change may be pending at a time (thesis 4.1; M4). */
export function proposeConfChange(core: CoreState, change: ConfChange): EntryId | DropReason {
  const busy = core.applied < core.pendingConfIndex || core.commitTerm !== core.term;
  if (busy || (isJoint(core.conf) && change.steps.length > 0)) return "confChangePending";
  if (!changeConf(core.conf, change).ok) return "invalid";
  const id = core.appendOwn("confChange", encodeConfChange(change));
  core.pendingConfIndex = id.index;
  return id;
}

/** A new leader also leaves a joint configuration that its predecessor entered (M5). */
export function maybeLeaveJoint(core: CoreState): void {
  if (core.role !== "leader" || core.removedAt > 0) return;
  // During a leadership transfer the log must not grow, or the transferee would fall behind again (X6).
  if (core.leadTransferee !== undefined) return;
  if (core.applied < core.pendingConfIndex || core.commitTerm !== core.term) return;
  core.pendingConfIndex = core.appendOwn("confChange", encodeConfChange(LEAVE_JOINT)).index;
}

/**
 * A configuration change takes effect when it is applied (M2). If the host rejects it, or it does not fit the current
 * configuration, nothing changes (M6).
 */
export function applyConfChange(core: CoreState, index: LogIndex, change: ConfChange | undefined): ConfState {
  // An installed snapshot already included this change.
  if (index <= core.confApplied) return core.conf;
  if (index > core.handedOut) fail("M2", `configuration change ${index} was not handed out`);
  core.confApplied = index;
  const result = change === undefined ? undefined : changeConf(core.conf, change);
  if (result?.ok) {
    // If only one voter is left, no other member can notify it later that this change is committed. So persist the
    // commit index now (M14).
    core.confUnwritten = true;
    switchConf(core, result.conf);
  }
  return core.conf;
}

export function switchConf(core: CoreState, conf: ConfState): void {
  const issue = validateConf(conf);
  if (issue !== undefined) fail("V9", issue);
  core.conf = conf;
  if (core.role !== "leader") return;
  rebuildPeers(core);
  core.sendDue = true;
  if (core.leadTransferee !== undefined && !votes(core, core.leadTransferee)) core.leadTransferee = undefined;
  maybeCommit(core);
  confirmReads(core);
  if (isVoter(conf, core.id) || core.removedAt > 0) return;
  // First notify the others that the removal is committed. In a cluster of two, the other member could not find out
  // alone (M14).
  core.removedAt = core.confApplied;
  broadcastHeartbeat(core);
}

function votes(core: CoreState, id: MemberId): boolean {
  return isVoter(core.conf, id);
}
