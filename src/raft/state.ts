/** The state of the Raft core, and the work that it has queued for its host. The rules are in the other files. */
import { fail } from "../base/assert.ts";
import type { LogIndex, MemberId, Term } from "../base/ids.ts";
import { logIndex, term } from "../base/ids.ts";
import type { RaftConfig, RestoredState } from "./config.ts";
import type { Entry, EntryId, EntryKind } from "./entry.ts";
import { Writes } from "./inflight-writes.ts";
import { RaftLog } from "./log.ts";
import { validateConf } from "./membership.ts";
import type { ConfState, SnapshotMeta } from "./membership-types.ts";
import type { DropReason, Message, Outgoing } from "./message.ts";
import type { Progress } from "./progress.ts";
import { ReadRounds } from "./read-index.ts";
import type { RaftRole, Ready, SoftState } from "./ready.ts";

export class CoreState {
  readonly config: RaftConfig;
  readonly id: MemberId;
  readonly log: RaftLog;
  readonly writes: Writes;
  readonly reads: ReadRounds = new ReadRounds();

  term: Term;
  votedFor: MemberId | undefined;
  role: RaftRole = "follower";
  leader: MemberId | undefined;
  conf: ConfState;

  /** `handedOut` is the last entry given to the state machine. base <= applied <= handedOut <= commit <= last (V2). */
  commit: LogIndex;
  applied: LogIndex;
  handedOut: LogIndex;
  /** Bytes of entries given to the state machine and not applied yet (Q4). */
  applyBytes: number = 0;
  /** The index of a configuration change. The state machine must apply it before it gets later entries (Q5). */
  applyGate: number = 0;
  /** Configuration changes up to this index are in effect or rejected. */
  confApplied: number = 0;

  electionElapsed: number = 0;
  electionTimeout: number;
  heartbeatElapsed: number = 0;
  /** Each member's first response in this election (E7). */
  readonly tally: Map<MemberId, boolean> = new Map();

  /** Sorted by id, this member included. Empty unless it is the leader. */
  peers: Progress[] = [];
  /** The last session number given to an added member or to a snapshot stream. */
  lastSession: number = 0;
  readResponses: number = 0;
  /** The newest read round that was sent to all members. */
  broadcastRound: number = 0;
  /** No configuration change is proposed before this entry is applied (M4). */
  pendingConfIndex: number = 0;
  /** Bytes of this leader's proposals that are not applied yet (U1). */
  uncommittedBytes: number = 0;
  leadTransferee: MemberId | undefined;
  transferElapsed: number = 0;
  /** The configuration change that removed this leader; 0 if none did (M8). */
  removedAt: number = 0;
  /** A follower may need an append. */
  sendDue: boolean = false;
  /**
   * Entries copied from the log for one follower. The next follower often needs the same ones. Valid within one
   * `takeReady`.
   */
  cachedEntries: readonly Entry[] | undefined;

  /** The snapshot whose installation is not persisted yet (W6). */
  install: SnapshotMeta | undefined;
  installUnwritten: boolean = false;
  /** A configuration change was applied, and the persisted commit index may not cover it yet (M14). */
  confUnwritten: boolean = false;
  /** Forwarded reads that wait for the leader's response, oldest first. */
  readonly forwardedReads: Set<number> = new Set();

  messages: Outgoing[] = [];
  /** Messages that are sent after the next disk write. */
  messagesAfter: Outgoing[] = [];
  readsDone: { readonly ref: number; readonly index: LogIndex }[] = [];
  readsDropped: { readonly ref: number; readonly reason: DropReason }[] = [];
  appended: { readonly ref: number; readonly id: EntryId }[] = [];
  dropped: { readonly ref: number; readonly reason: DropReason }[] = [];
  sendSnapshots: Ready["sendSnapshots"][number][] = [];
  abortSnapshots: Ready["abortSnapshots"][number][] = [];
  soft: SoftState;

  constructor(config: RaftConfig, restored: RestoredState) {
    checkConfig(config);
    const { hardState, base, entries, applied, conf } = restored;
    this.config = config;
    this.id = config.id;
    this.log = new RaftLog(base, entries);
    this.writes = new Writes(hardState, this.log.lastIndex);
    // If the last entry has a newer term than the hard state, this member has not voted in that term: a vote would be
    // persisted (W9).
    const ahead = this.log.lastTerm > hardState.term;
    this.term = ahead ? this.log.lastTerm : hardState.term;
    this.votedFor = ahead ? undefined : hardState.votedFor;
    this.commit = logIndex(Math.max(hardState.commit, applied));
    // The log has lost committed entries. Do not hide that by lowering the commit index (B44).
    if (this.commit > this.log.lastIndex)
      fail("W8", `commit ${this.commit} above the last entry ${this.log.lastIndex}`);
    if (applied < base.index) fail("V2", `applied ${applied} below the base ${base.index}`);
    const issue = validateConf(conf);
    if (issue !== undefined) fail("V9", issue);
    this.applied = applied;
    this.handedOut = applied;
    this.confApplied = applied;
    this.conf = conf;
    this.electionTimeout = config.electionTimeout();
    this.soft = { role: this.role, term: this.term, leader: this.leader };
  }

  /** Sends a message that vouches for no persisted state, so it need not wait for the disk (S4). */
  send(to: MemberId, message: Message): void {
    this.messages.push({ to, message });
  }

  /**
   * Sends a message after the next disk write, such as a vote or an acknowledgement. Rejections go this way too, so
   * that they do not overtake those.
   */
  sendAfterPersist(to: MemberId, message: Message): void {
    this.messagesAfter.push({ to, message });
  }

  /** Everything that must be persisted is on disk, or in a write in flight. */
  get clean(): boolean {
    const unwritten = this.log.hasUnwritten || this.installUnwritten || this.confUnwritten;
    return this.writes.term === this.term && this.writes.votedFor === this.votedFor && !unwritten;
  }

  /** Undefined unless this member is the leader. */
  peer(id: MemberId): Progress | undefined {
    for (const peer of this.peers) if (peer.id === id) return peer;
    return undefined;
  }

  get lastId(): EntryId {
    return { term: this.log.lastTerm, index: this.log.lastIndex };
  }

  get commitTerm(): Term {
    return this.log.termAt(this.commit) ?? term(0);
  }

  resetElectionTimer(): void {
    this.electionElapsed = 0;
    this.electionTimeout = this.config.electionTimeout();
  }

  appendOwn(kind: EntryKind, data: Uint8Array): EntryId {
    const entry = { term: this.term, index: (this.log.lastIndex + 1) as LogIndex, kind, data };
    this.log.append(entry);
    this.uncommittedBytes += data.length;
    this.sendDue = true;
    return entry;
  }

  /** Truncates the log. Afterwards, writes in flight no longer count the truncated entries as durable (W5). */
  truncateFrom(index: number): void {
    if (index <= this.commit) fail("V3", `truncation at ${index}, committed ${this.commit}`);
    if (this.role === "leader") fail("V5", "a leader rewrites its own log");
    this.log.truncateFrom(index);
    this.writes.truncateAfter(index - 1);
    this.withdrawAcks(index);
  }

  /** Withdraws queued acknowledgements of entries that will never reach the disk (V10). */
  withdrawAcks(from: number): void {
    if (this.messagesAfter.length === 0) return;
    this.messagesAfter = this.messagesAfter.filter(
      ({ message }) => message.kind !== "appendResponse" || message.rejected || message.index < from,
    );
  }

  /** The next write ends at entry `last`, so no acknowledgement may cover a later entry (V10). */
  checkAcks(last: number): void {
    for (const { message } of this.messagesAfter) {
      if (message.kind !== "appendResponse" || message.rejected || message.index <= last) continue;
      fail("V10", `acknowledges ${message.index}, the disk will end at ${last}`);
    }
  }

  /** The caller has proven that the entry at `index` is committed, by the rule `rule`. */
  commitTo(index: number, rule: string): boolean {
    if (!(index > this.commit)) return false;
    const { lastIndex } = this.log;
    if (index > lastIndex) fail(rule, `entry ${index} was committed, but the log ends at entry ${lastIndex}`);
    this.commit = index as LogIndex;
    return true;
  }

  /** Drops the reads that were forwarded to the old leader, because it will not respond to them. */
  setLeader(leader: MemberId | undefined): void {
    if (this.leader === leader) return;
    this.leader = leader;
    for (const ref of this.forwardedReads) this.readsDropped.push({ ref, reason: "noLeader" });
    this.forwardedReads.clear();
  }

  checkInvariants(): void {
    const { log, commit, applied, handedOut, writes, role, peers, uncommittedBytes } = this;
    if (commit > log.lastIndex || handedOut > commit || applied > handedOut) {
      fail("V2", `applied ${applied}, handed out ${handedOut}, commit ${commit}, last ${log.lastIndex}`);
    }
    if (writes.durableIndex > log.lastIndex) fail("V2", `durable ${writes.durableIndex}, last ${log.lastIndex}`);
    if (role !== "leader" && peers.length + this.reads.count > 0) fail("V11", `a ${role} has peers or reads pending`);
    if (uncommittedBytes !== 0 && (role !== "leader" || applied === log.lastIndex)) {
      fail("V12", `a ${role} counts ${uncommittedBytes} bytes, and nothing is outstanding`);
    }
    for (const { id, match, next, state, inflights } of peers) {
      if (match >= next || match > log.lastIndex || next > log.lastIndex + 1) {
        fail("V6", `${id}: match ${match}, next ${next}, last ${log.lastIndex}`);
      }
      if (state !== "replicate" && inflights.count > 0) fail("V6", `${id}: in flight while in ${state}`);
      if (inflights.count === 0 && inflights.bytes !== 0)
        fail("V6", `${id}: ${inflights.bytes} bytes in flight without an append`);
      if (id === this.id && match > writes.durableIndex) fail("V7", `own match ${match} is not durable`);
    }
    if (this.install !== undefined) return;
    if (applied < log.base.index) fail("V2", `applied ${applied} below the base ${log.base.index}`);
    if (handedOut > writes.durableIndex) fail("W10", `handed out ${handedOut}, durable ${writes.durableIndex}`);
    if (log.lastTerm > this.term) fail("V4", `last term ${log.lastTerm} above ${this.term}`);
  }
}

function checkConfig(config: RaftConfig): void {
  const counts = [
    config.electionTicks,
    config.heartbeatTicks,
    config.maxMessageBytes,
    config.inflightCountMax,
    config.inflightBytesMax,
    config.uncommittedBytesMax,
    config.applyBytesMax,
    config.pendingReadsMax,
  ];
  for (const count of counts)
    if (!Number.isSafeInteger(count) || count < 1) fail("config", `not a positive integer: ${count}`);
  if (config.electionTicks <= config.heartbeatTicks) fail("config", "electionTicks must exceed heartbeatTicks");
  if (config.inflightBytesMax < config.maxMessageBytes) fail("F1", "inflightBytesMax is below maxMessageBytes");
}
