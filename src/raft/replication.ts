/** Log replication: appends, commits, heartbeats and snapshots (thesis 3.5; raft-notes sections 4 and 7). */
import { fail } from "../base/assert.ts";
import type { LogIndex, MemberId } from "../base/ids.ts";
import { logIndex, term } from "../base/ids.ts";
import { majority } from "../base/majority.ts";
import type { Entry } from "./entry.ts";
import { entryBytes } from "./log.ts";
import { isJoint, isMember } from "./membership.ts";
import type { Append, AppendResponse, Heartbeat, HeartbeatResponse, InstallSnapshot } from "./message.ts";
import type { Progress } from "./progress.ts";
import { quorumReached } from "./quorum.ts";
import { confirmReads } from "./reads.ts";
import { becomeFollower } from "./roles.ts";
import type { CoreState } from "./state.ts";
import { sendTimeoutNow } from "./transfer.ts";

const NO_INDEX = logIndex(0);
const NO_TERM = term(0);

// -- the follower's half ---------------------------------------------------------------------------------------------

/** One acknowledgement per disk write is enough, so a newer one replaces an older one that is still queued (Q3). */
function acknowledge(core: CoreState, to: MemberId, session: number, index: LogIndex): void {
  const waiting = core.messagesAfter;
  const last = waiting.at(-1);
  if (last?.to === to && last.message.kind === "appendResponse") {
    const { rejected, session: lastSession, term: lastTerm } = last.message;
    if (!rejected && lastSession === session && lastTerm === core.term) {
      if (last.message.index >= index) return;
      waiting.pop();
    }
  }
  core.sendAfterPersist(to, {
    kind: "appendResponse",
    term: core.term,
    session,
    index,
    rejected: false,
    hintIndex: NO_INDEX,
    hintTerm: NO_TERM,
  });
}

export function rejectStaleLeader(core: CoreState, to: MemberId): void {
  core.sendAfterPersist(to, {
    kind: "appendResponse",
    term: core.term,
    session: 0,
    index: NO_INDEX,
    rejected: true,
    hintIndex: NO_INDEX,
    hintTerm: NO_TERM,
  });
}

export function handleAppend(core: CoreState, from: MemberId, message: Append): void {
  const { prevIndex, prevTerm, entries, session } = message;
  const { log } = core;
  // All entries up to the commit index match, even those that this log has compacted (A2, B22).
  if (prevIndex < core.commit) {
    requireCommitted(core, message);
    acknowledge(core, from, session, core.commit);
    return;
  }
  if (log.termAt(prevIndex) !== prevTerm) {
    if (prevIndex === core.commit) requireCommitted(core, message);
    // Give the leader a hint: the last index where the logs may agree (A7).
    const hint = log.findConflictByTerm(prevIndex, prevTerm);
    core.sendAfterPersist(from, {
      kind: "appendResponse",
      term: core.term,
      session,
      index: prevIndex,
      rejected: true,
      hintIndex: logIndex(hint),
      hintTerm: log.termAt(hint) ?? NO_TERM,
    });
    return;
  }
  // A delayed message may end before the log does. So truncate the log only where an entry conflicts (thesis 3.5; A3,
  // A4).
  const known = log.countMatching(entries);
  if (known < entries.length) {
    const first = entries[known]!.index;
    if (first <= log.lastIndex) core.truncateFrom(first);
    for (let i = known; i < entries.length; i++) log.append(entries[i]!);
  }
  // Later entries in this log may come from a deposed leader: neither acknowledge nor commit them (A5, A6, B20).
  const proven = (prevIndex + entries.length) as LogIndex;
  const commit = Math.min(message.commit, proven);
  // A response to a new commit index would only wake the leader. If the leader does need one, as after a lost
  // acknowledgement, it repeats the append after the next heartbeat. The commit index is then no longer new (A18).
  const isCommitUpdate = entries.length === 0 && commit > core.commit;
  core.commitTo(commit, "A6");
  if (!isCommitUpdate) acknowledge(core, from, session, proven);
}

/**
 * Leader completeness: every leader has all committed entries. If this one has another entry at the index of a
 * committed one, a quorum has lost data. If two logs have the same entry, they also match before it (log matching), so
 * it is enough to compare the last one (A3).
 */
function requireCommitted({ log, commit }: CoreState, { prevIndex, prevTerm, entries }: Append): void {
  const last = entries[Math.min(entries.length, commit - prevIndex) - 1];
  const index = last?.index ?? prevIndex;
  const own = log.termAt(index);
  const theirs = last?.term ?? prevTerm;
  if (own !== undefined && own !== theirs) {
    fail("A3", `entry ${index} of term ${own} was committed, but the leader has one of term ${theirs}`);
  }
}

/** The response does not wait for the disk: a slow disk must not look like a dead member (Q8). */
export function handleHeartbeat(core: CoreState, from: MemberId, message: Heartbeat): void {
  core.commitTo(message.commit, "A14");
  core.send(from, { kind: "heartbeatResponse", term: core.term, readRound: message.readRound });
}

/** Installs a snapshot whose data is already on disk (N6 to N12). */
export function handleInstall(core: CoreState, from: MemberId, message: InstallSnapshot): void {
  const { index, snapshotTerm, conf, session } = message;
  const { log } = core;
  const known = log.termAt(index);
  if (index <= core.commit) {
    // The snapshot and this log disagree about a committed entry (N11, B21).
    if (known !== undefined && known !== snapshotTerm) fail("N11", `snapshot ${index} of another term than committed`);
    acknowledge(core, from, session, core.commit);
    return;
  }
  if (known === snapshotTerm) {
    core.commitTo(index, "N7");
    acknowledge(core, from, session, index);
    return;
  }
  if (!isMember(conf, core.id)) return;
  // The snapshot replaces the whole log, so acknowledgements of the old entries must not be sent (N9, B21).
  core.writes.truncateAfter(index - 1);
  core.withdrawAcks(core.commit + 1);
  log.reset({ index, term: snapshotTerm });
  core.commit = index;
  core.applyBytes = 0;
  core.install = { index, term: snapshotTerm, conf };
  core.installUnwritten = true;
  acknowledge(core, from, session, index);
}

// -- the leader's half -----------------------------------------------------------------------------------------------

/**
 * Commits the entries that a quorum has persisted, if the newest of them is of the leader's own term (Raft paper 5.4.2;
 * thesis 3.6.2; A13). The example shows why. n1 leads term 4, and n5 has led term 3. These are the terms of the
 * entries:
 *
 *     entry  1  2  3
 *     n1     1  2  4
 *     n2     1  2
 *     n3     1  2       entry 2 of term 2 is on three of five disks now
 *     n4     1
 *     n5     1  3
 *
 * If n1 crashes now, n2, n3 and n4 vote for n5, because its last term is higher than theirs. Then n5 overwrites entry
 * 2. So entry 2 is not committed yet. Once n2 and n3 have entry 3 too, they no longer vote for n5, and entries 2 and 3
 * are committed together.
 */
export function maybeCommit(core: CoreState): void {
  if (core.role !== "leader") return;
  const index = quorumReached(core.peers, (peer) => peer.match);
  if (index <= core.commit || !Number.isFinite(index) || core.log.termAt(index) !== core.term) return;
  core.commitTo(index, "V8");
  core.sendDue = true;
  if (core.reads.parked.length > 0) core.reads.unpark(core.commit);
}

/** The leader counts its own copy only once it is persisted (thesis 10.2.1; A15). */
export function updateOwnProgress(core: CoreState): void {
  if (core.role !== "leader") return;
  const self = core.peer(core.id);
  if (self === undefined) return;
  if (core.writes.durableIndex < self.match) fail("V6", "the leader's own match index decreases");
  self.match = core.writes.durableIndex;
  self.next = core.log.lastIndex + 1;
  maybeCommit(core);
}

export function handleAppendResponse(core: CoreState, from: MemberId, message: AppendResponse): void {
  if (core.role !== "leader") return;
  const peer = core.peer(from);
  if (peer === undefined) return;
  peer.recentActive = true;
  // The response is from before the member was removed and added again (A12, B24).
  if (message.session < peer.session || message.session > core.lastSession) return;
  if (message.rejected) {
    handleRejection(core, peer, message);
    return;
  }
  const { index } = message;
  // The leader never sent this entry.
  if (index > core.log.lastIndex) return;
  // Ignore stale responses. An equal index still completes a probe: it shows that the logs match (B40).
  if (index < peer.match || (index === peer.match && peer.state !== "probe")) return;
  peer.match = index;
  peer.next = Math.max(peer.next, index + 1);
  if (peer.state === "probe") peer.becomeReplicate();
  else if (peer.state === "replicate") peer.inflights.freeTo(index);
  else if (index >= core.log.base.index) {
    core.abortSnapshots.push({ to: peer.id, session: peer.snapshotSession });
    peer.snapshotSession = 0;
    peer.becomeReplicate();
  }
  core.sendDue = true;
  maybeCommit(core);
  if (core.leadTransferee !== undefined) sendTimeoutNow(core, core.leadTransferee);
  if (core.removedAt > 0 && peer.removalRound === 0 && peer.match >= core.removedAt) broadcastHeartbeat(core);
}

/** The logs conflict: continue from the last index where both may agree (A8 to A10). */
function handleRejection(core: CoreState, peer: Progress, message: AppendResponse): void {
  const { index: rejected, hintIndex, hintTerm } = message;
  if (peer.state === "snapshot") return;
  if (peer.state === "replicate") {
    if (rejected <= peer.match) return;
    peer.becomeProbe(peer.match + 1, false);
  } else {
    if (rejected !== peer.next - 1) return;
    const lastMatch = hintTerm === 0 ? hintIndex : core.log.findConflictByTerm(hintIndex, hintTerm);
    // If the follower rejects an entry that it has acknowledged, its response is stale, or its disk has lost the entry.
    // Then wait for its next heartbeat response, because the next append could be rejected at once too (G6).
    const suspect = rejected <= peer.match;
    peer.becomeProbe(Math.max(peer.match + 1, Math.min(rejected, lastMatch + 1)), suspect);
  }
  core.sendDue = true;
}

export function handleHeartbeatResponse(core: CoreState, from: MemberId, message: HeartbeatResponse): void {
  if (core.role !== "leader") return;
  const peer = core.peer(from);
  if (peer === undefined) return;
  peer.recentActive = true;
  peer.paused = false;
  // Earlier appends may be lost, so send one even if the in-flight window is full (F2, F3).
  if (peer.match < core.log.lastIndex || peer.state === "probe") {
    peer.force = true;
    core.sendDue = true;
  }
  // A response to a read round also confirms all earlier rounds (R2).
  if (message.readRound > peer.readAck && message.readRound <= core.reads.newest) {
    peer.readAck = message.readRound;
    core.readResponses += 1;
    peer.responseOrder = core.readResponses;
    confirmReads(core);
    maybeStepDownRemoved(core);
  }
}

export function broadcastHeartbeat(core: CoreState): void {
  core.heartbeatElapsed = 0;
  // A removed leader must know that this very heartbeat arrived, so the heartbeat gets a new round number (M8).
  if (core.removedAt > 0) core.reads.newest += 1;
  core.broadcastRound = core.reads.newest;
  for (const peer of core.peers) if (peer.id !== core.id) sendHeartbeat(core, peer);
}

function sendHeartbeat(core: CoreState, peer: Progress): void {
  const commit = logIndex(Math.min(peer.match, core.commit));
  if (core.removedAt > 0 && commit >= core.removedAt && peer.removalRound === 0) peer.removalRound = core.reads.newest;
  core.send(peer.id, { kind: "heartbeat", term: core.term, commit, readRound: core.reads.newest });
}

/**
 * Sends the heartbeats of a read round to just enough members for a quorum. Prefers members that acknowledged the
 * latest rounds, have the longest logs, and respond soonest. If one of them fails, the next tick broadcasts to all
 * (docs/internals/design/replication.md#reads).
 *
 * A member that forwarded a read gets a heartbeat too, because it needs the commit index to serve the read.
 */
export function sendReadHeartbeats(core: CoreState): void {
  const { conf, peers } = core;
  const self = core.peer(core.id);
  if (isJoint(conf) || self?.isVoter !== true || core.removedAt > 0) {
    broadcastHeartbeat(core);
    return;
  }
  const others = peers.filter((peer) => peer.isVoter && peer !== self);
  others.sort((a, b) => b.readAck - a.readAck || b.match - a.match || a.responseOrder - b.responseOrder);
  const sentTo = new Set(others.slice(0, majority(conf.voters.length) - 1));
  for (const peer of peers)
    if (sentTo.has(peer) || core.reads.round.some(({ from }) => from === peer.id)) sendHeartbeat(core, peer);
}

/**
 * Sends the commit index to a member whose read waits for it, even while the leader holds back appends (R12). An empty
 * append also commits entries that the member has not acknowledged yet, which a heartbeat cannot do (A14).
 *
 * An earlier message with this index may be lost, and the member does not acknowledge it (A18). So the first read after
 * a commit always gets the index.
 *
 * A member in `probe` gets the commit index with the probe. It gets no heartbeat here, because each response would
 * repeat the probe, which may be large (F3).
 */
export function sendCommitIndex(core: CoreState, to: MemberId): void {
  const peer = core.peer(to);
  if (peer?.state !== "replicate" || (peer.readCommit === core.commit && !lacksCommit(core, peer))) return;
  peer.readCommit = core.commit;
  sendOne(core, peer, true);
}

/** Whether an empty append would raise the member's commit index (A16). */
function lacksCommit(core: CoreState, peer: Progress): boolean {
  return peer.sentCommit < Math.min(core.commit, peer.next - 1);
}

/**
 * A removed leader leads until a quorum knows of the removal. Then it transfers the leadership to a member with the
 * whole log, so that the cluster does not wait for an election timeout (thesis 4.2.2; M8).
 */
function maybeStepDownRemoved(core: CoreState): void {
  if (core.removedAt === 0) return;
  const informed = ({ removalRound, readAck }: Progress): number => Number(removalRound > 0 && readAck >= removalRound);
  if (quorumReached(core.peers, informed) < 1) return;
  const { term: at, lastId } = core;
  const transferee = core.peers.find((peer) => peer.isVoter && peer.recentActive && peer.match === lastId.index);
  if (transferee !== undefined) {
    core.send(transferee.id, { kind: "timeoutNow", term: at, lastIndex: lastId.index, lastTerm: lastId.term });
  }
  becomeFollower(core, core.term, undefined);
}

/**
 * A message could not be sent. Pause until the member responds, because the next message would probably fail at once
 * too (F4).
 */
export function handleUnreachable(core: CoreState, id: MemberId): void {
  const peer = core.role === "leader" ? core.peer(id) : undefined;
  if (peer === undefined || peer.id === core.id) return;
  if (peer.state === "replicate") peer.becomeProbe(peer.match + 1, true);
  else if (peer.state === "probe") peer.paused = true;
}

/**
 * The host calls this once for each snapshot stream (N3). The leader sends no entries before the member responds,
 * because the member may still be installing the snapshot.
 */
export function handleSnapshotSent(core: CoreState, to: MemberId, session: number, ok: boolean): void {
  const peer = core.role === "leader" ? core.peer(to) : undefined;
  if (peer === undefined || session === 0 || peer.snapshotSession !== session) return;
  peer.snapshotSession = 0;
  if (peer.state !== "snapshot") return;
  peer.becomeProbe(ok ? Math.max(peer.match, core.log.base.index) + 1 : peer.match + 1, true);
}

/** Batching: sends all proposals since the last `takeReady` together (thesis 10.2.2; F6). */
export function sendAppends(core: CoreState, holdUpdates: boolean): void {
  core.sendDue = false;
  for (const peer of core.peers) if (peer.id !== core.id) sendTo(core, peer, holdUpdates);
  core.cachedEntries = undefined;
}

function sendTo(core: CoreState, peer: Progress, holdUpdates: boolean): void {
  switch (peer.state) {
    case "snapshot":
      return;
    case "probe":
      if (peer.paused || !sendOne(core, peer, false)) return;
      peer.force = false;
      peer.paused = true;
      return;
    case "replicate": {
      let sent = false;
      while (peer.state === "replicate" && peer.next <= core.log.lastIndex && !peer.inflights.full) {
        if (!sendOne(core, peer, false)) return;
        sent = true;
      }
      // Also send a new commit index. If the in-flight window is full, the follower's next response triggers this
      // (A16).
      const hasCommitUpdate = !peer.inflights.full && lacksCommit(core, peer);
      const waits = hasCommitUpdate && holdUpdates && peer.sentCommit >= peer.proposed;
      if (!sent && (peer.force || (hasCommitUpdate && !waits))) sendOne(core, peer, true);
      else if (!sent && waits) core.sendDue = true;
      peer.force = false;
    }
  }
}

/** Returns false if the entries are compacted, so that the member needs a snapshot (K4, B39). */
function sendOne(core: CoreState, peer: Progress, empty: boolean): boolean {
  const { log, commit, config } = core;
  const prevIndex = (peer.next - 1) as LogIndex;
  const prevTerm = log.termAt(prevIndex);
  if (prevTerm === undefined) {
    needSnapshot(core, peer);
    return false;
  }
  let entries: readonly Entry[] = NO_ENTRIES;
  if (!empty && peer.next <= log.lastIndex) {
    if (core.cachedEntries?.[0]?.index !== peer.next)
      core.cachedEntries = log.entriesFrom(peer.next, config.maxMessageBytes);
    entries = core.cachedEntries;
  }
  core.send(peer.id, {
    kind: "append",
    term: core.term,
    prevIndex,
    prevTerm,
    entries,
    commit,
    session: peer.session,
  });
  const last = prevIndex + entries.length;
  peer.sentCommit = Math.max(peer.sentCommit, Math.min(commit, last));
  if (peer.state === "replicate" && entries.length > 0) {
    let bytes = 0;
    for (const entry of entries) bytes += entryBytes(entry);
    peer.inflights.add(last, bytes);
    peer.next = last + 1;
  }
  return true;
}

const NO_ENTRIES: readonly Entry[] = [];

/** Only a member that has responded recently gets a snapshot (F7). */
function needSnapshot(core: CoreState, peer: Progress): void {
  peer.force = false;
  if (!peer.recentActive) {
    if (peer.state === "probe") peer.paused = true;
    return;
  }
  core.lastSession += 1;
  peer.becomeSnapshot(core.lastSession);
  core.sendSnapshots.push({ to: peer.id, session: core.lastSession });
}
