import type { Edit } from "../../support/mutate.ts";
import type { Mutant } from "../mutant.ts";
import type { Probe } from "../probe.ts";

const CORE: Probe = { kind: "core", seeds: 600 };
const core = (id: string, what: string, catalogue: readonly string[], ...edits: Edit[]): Mutant => ({
  id,
  what,
  catalogue,
  edits,
  probe: CORE,
});

/** A model checking case of the Raft core (test/model-check) detects it. */
const small = (name: string, mutant: Mutant): Mutant => ({
  ...mutant,
  probe: { kind: "small", cases: [`raft/${name}`] },
});

/** For a mutant that needs a message exchange that random testing hardly ever produces. */
const rule = (mutant: Mutant, file: string, name: string): Mutant => ({
  ...mutant,
  probe: { kind: "rule", file: `test/unit/raft/${file}.test.ts`, name },
});

const SENDER_QUORUM = "quorumReached(core.peers, ({ id }) => Number(id === core.id || id === sender)) >= 1";

export const RAFT_MUTANTS: readonly Mutant[] = [
  {
    id: "r12-lost-commit-not-repeated",
    what: "a read waits for a heartbeat after a lost commit index",
    edits: [{ in: "sendCommitIndex", find: "peer.readCommit === core.commit", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/raft/forwarded-reads.test.ts", name: "with the commit index was lost" },
  },
  rule(
    core("a5-ack-last-index", "acknowledges its last entry instead of what the append proved", ["B20"], {
      in: "handleAppend",
      find: "session, proven",
      replace: "session, log.lastIndex",
    }),
    "replication",
    "A4, A5: an empty append",
  ),
  rule(
    core("a6-clamp-by-last", "commits up to its last entry instead of what the append proved", ["B20"], {
      in: "handleAppend",
      find: "message.commit, proven",
      replace: "message.commit, log.lastIndex",
    }),
    "replication",
    "B20",
  ),
  rule(
    core("a18-never-responds", "never acknowledges an empty append", [], {
      in: "handleAppend",
      find: "entries.length === 0 && commit > core.commit",
      replace: "entries.length === 0",
    }),
    "replication",
    "learns of a lost acknowledgement",
  ),
  core(
    "a8-stale-rejections",
    "acts on stale rejections",
    ["B24"],
    { in: "handleRejection", find: "rejected !== peer.next - 1", replace: "rejected < 0" },
    { in: "handleRejection", find: "Math.min(rejected, lastMatch + 1)", replace: "rejected + 1" },
  ),
  rule(
    core("a12-ignore-sessions", "counts acknowledgements of a member that was removed since", ["B24"], {
      in: "handleAppendResponse",
      find: "message.session < peer.session || message.session > core.lastSession",
      replace: "message.session < 0",
    }),
    "replication",
    "B24, A12",
  ),
  rule(
    core("a13-commit-older-term", "commits entries of older terms by counting", [], {
      in: "maybeCommit",
      find: "|| core.log.termAt(index) !== core.term",
      replace: "",
    }),
    "replication",
    "covers older terms only through an entry of the current term",
  ),
  core(
    "a15-count-unsynced-self",
    "the leader counts its own copy before it is durable",
    ["B09"],
    { in: "updateOwnProgress", find: "core.writes.durableIndex < self.match", replace: "false" },
    {
      in: "updateOwnProgress",
      find: "self.match = core.writes.durableIndex",
      replace: "self.match = core.log.lastIndex",
    },
    { in: "sendAppends", find: "core.sendDue = false;", replace: "core.sendDue = false; updateOwnProgress(core);" },
    { in: "CoreState.checkInvariants", find: "match > writes.durableIndex", replace: "false" },
  ),
  core("e5-no-log-check", "votes for a candidate whose log is behind", [], {
    in: "decideVote",
    find: "compareEntryIds(request.last, voter.last) < 0",
    replace: "request.term < 0",
  }),
  core(
    "e6-lead-on-undurable-vote",
    "leads on the grants of others before its own vote is durable",
    ["B01"],
    { in: "maybeWin", find: "core.writes.voteDurable(core.term, core.id)", replace: "true" },
    { in: "becomeLeader", find: "!core.writes.voteDurable(core.term, core.id)", replace: "false" },
  ),
  rule(
    core("e14-early-vote-request", "requests votes before its log and its term are on disk", ["B54"], {
      in: "requestVotes",
      find: "core.sendAfterPersist(id, message)",
      replace: "core.send(id, message)",
    }),
    "election",
    "E14",
  ),
  small(
    "overtaking",
    core(
      "a3-cut-always",
      "truncates the log at the first entry of each append",
      [],
      { in: "handleAppend", find: "log.countMatching(entries)", replace: "0" },
      { in: "CoreState.truncateFrom", find: "if (index <= this.commit)", replace: "if (index < 0)" },
    ),
  ),
  small(
    "heartbeats",
    core(
      "a14-heartbeat-commit",
      "a heartbeat names a commit index that the member may have other entries at",
      [],
      { in: "sendHeartbeat", find: "Math.min(peer.match, core.commit)", replace: "core.commit" },
      { in: "handleHeartbeat", find: "message.commit", replace: "Math.min(message.commit, core.log.lastIndex)" },
    ),
  ),
  small(
    "restart",
    core(
      "e5-two-votes",
      "votes for two candidates in one term",
      [],
      { in: "decideVote", find: "!repeated && !free", replace: "request.term < 0" },
      { in: "handleVoteRequest", find: "core.votedFor !== undefined && core.votedFor !== from", replace: "false" },
    ),
  ),
  small(
    "elections",
    core("e5-longest-log", "votes for the longer log, and not for the newer one", [], {
      in: "decideVote",
      find: "compareEntryIds(request.last, voter.last)",
      replace: "request.last.index - voter.last.index",
    }),
  ),
  small(
    "reads",
    core("e7-pre-votes-elect", "counts pre-votes as votes", [], {
      in: "becomeCandidate",
      find: "core.tally.clear();",
      replace: "",
    }),
  ),
  small(
    "replacement",
    core("m1-no-joint-phase", "changes two voters at once", ["B27"], {
      in: "changeConf",
      find: 'change.transition === "auto" && votersChanged(conf, simple) <= 1',
      replace: "votersChanged(conf, simple) <= 2",
    }),
  ),
  small(
    "elections",
    core("m13-hint-without-term", "takes a hint about a committed entry for its own entry of another term", [], {
      in: "applyCommitHint",
      find: "core.log.termAt(message.commit) !== message.commitTerm",
      replace: "core.log.termAt(message.commit) === undefined",
    }),
  ),
  small(
    "reads",
    core("r2-read-without-quorum", "a leader serves reads before a quorum has responded", ["B03"], {
      in: "confirmReads",
      find: "quorumReached(core.peers, (peer) => peer.readAck)",
      replace: "core.reads.newest",
    }),
  ),
  small(
    "last-member",
    core("t6-heed-old-leader", "accepts appends of an older term", [], {
      in: "Raft.#checkTerm",
      find: 'return kind === "requestPreVote";',
      replace: 'return kind === "requestPreVote" || kind === "append";',
    }),
  ),
  small(
    "first-election",
    core("w2-forget-vote", "writes its term without its vote", ["B12"], {
      in: "Raft.takePersist",
      find: "votedFor: core.votedFor",
      replace: "votedFor: undefined",
    }),
  ),
  core("e9-clear-vote", "a step-down within a term forgets the vote", ["B14", "B13"], {
    in: "becomeFollower",
    find: "if (term > core.term)",
    replace: "core.votedFor = undefined; if (term > core.term)",
  }),
  core("f2-stuck-window", "a follower with a full in-flight window is never probed", ["B40"], {
    in: "sendTo",
    find: "(peer.force || (hasCommitUpdate && !waits))",
    replace: "hasCommitUpdate && !waits",
  }),
  core("f3-stuck-probe", "a heartbeat response does not resume a paused probe", ["B40"], {
    in: "handleHeartbeatResponse",
    find: "peer.paused = false;",
    replace: "",
  }),
  core(
    "m3-one-half",
    "a joint configuration decides with the incoming half alone",
    ["B27"],
    { in: "quorumReached", find: "of HALVES", replace: 'of ["isVoter"] as const' },
    { in: "voteResult", find: "half(conf.votersOutgoing", replace: "half([]" },
  ),
  rule(
    core("m4-no-barrier", "proposes a change while another is not applied", ["B28"], {
      in: "proposeConfChange",
      find: "core.applied < core.pendingConfIndex || core.commitTerm !== core.term",
      replace: "false",
    }),
    "reconfigure",
    "M4, B28",
  ),
  core("m5-no-auto-leave", "nobody leaves the joint phase", [], {
    in: "maybeLeaveJoint",
    find: "core.applied < core.pendingConfIndex",
    replace: "core.applied >= 0",
  }),
  rule(
    core(
      "m9-campaign-unapplied",
      "campaigns with a committed change unapplied",
      ["B25"],
      { in: "promotable", find: "!confChangePending(core)", replace: "true" },
      { in: "applyCommitHint", find: "confChangePending(core)", replace: "false" },
    ),
    "reconfigure",
    "M9, B25",
  ),
  core("n9-keep-old-tail", "a snapshot keeps the durable index of the old log", ["B21"], {
    in: "handleInstall",
    find: "core.writes.truncateAfter(index - 1);",
    replace: "",
  }),
  core("q4-applied-jumps", "the apply cursor follows the commit instead of what was handed out", ["B19"], {
    in: "Raft.#takeCommitted",
    find: "core.applyBytes + bytes > bytesMax) break;",
    replace: "core.applyBytes + bytes > bytesMax) { core.handedOut = limit as LogIndex; break; }",
  }),
  core("r1-read-before-own-commit", "a new leader serves reads before it has committed in its term", ["B47"], {
    in: "acceptRead",
    find: "ownTermCommitted(core) ?",
    replace: "true ?",
  }),
  core(
    "r4-any-heartbeat-confirms",
    "a response to an earlier heartbeat confirms a read",
    ["B08"],
    { in: "handleHeartbeatResponse", find: "message.readRound > peer.readAck", replace: "true" },
    {
      in: "handleHeartbeatResponse",
      find: "peer.readAck = message.readRound",
      replace: "peer.readAck = core.reads.newest",
    },
  ),
  {
    ...core("r6-answers-alone", "a leader without a quorum serves reads", ["B02", "B03"], {
      in: "canConfirmAlone",
      find: "!isJoint(conf) && conf.voters.length === 1 && conf.voters[0] === core.id",
      replace: "(isJoint(conf) || conf.voters.length <= 2)",
    }),
    probe: { kind: "core", seeds: 600, first: 601 },
  },
  core(
    "t4-ignore-refusal-term",
    "the term of a rejected pre-vote is ignored",
    ["B31"],
    { in: "Raft.#checkTerm", find: "&& message.granted", replace: "" },
    { in: "Raft.#checkTerm", find: "rejectStaleLeader(core, from)", replace: "{}" },
  ),
  core(
    "u2-leak",
    "bytes of applied entries still count against the limit",
    ["B41"],
    { in: "Raft.applied", find: "-= entry.data.length", replace: "-= entry.data.length >> 1" },
    { in: "CoreState.checkInvariants", find: "applied === log.lastIndex", replace: "false" },
  ),
  rule(
    core(
      "v10-keep-withdrawn-acks",
      "an acknowledgement outlives the entries that it was for",
      [],
      { in: "CoreState.withdrawAcks", find: "this.messagesAfter.length === 0", replace: "from >= 0" },
      { in: "CoreState.checkAcks", find: "message.index <= last", replace: "last >= 0" },
    ),
    "replication",
    "an acknowledgement is withdrawn if the same write truncates its",
  ),
  core("w-ack-before-write", "sends votes and acknowledgements without waiting for the disk", ["B10", "B11"], {
    in: "CoreState.sendAfterPersist",
    find: "messagesAfter",
    replace: "messages",
  }),
  core("w5-no-clip", "a completed write marks entries as durable that have replaced its own", ["B17"], {
    in: "Writes.truncateAfter",
    find: "write.last = last",
    replace: "{}",
  }),
  core(
    "w10-apply-undurable",
    "applies what its own disk does not hold yet",
    ["B09"],
    { in: "Raft.#takeCommitted", find: "core.writes.durableIndex", replace: "core.log.lastIndex" },
    { in: "CoreState.checkInvariants", find: "handedOut > writes.durableIndex", replace: "false" },
  ),
  small(
    "learner-read",
    core("r11-learner-confirms", "the leader counts a learner that has forwarded a read as a voter", [], {
      in: "isConfirmedBySender",
      find: SENDER_QUORUM,
      replace: "core.conf.voters.length <= 3",
    }),
  ),
  small(
    "two-of-five",
    core("r11-two-of-five", "the leader and any voter that has forwarded a read count as a quorum", [], {
      in: "isConfirmedBySender",
      find: SENDER_QUORUM,
      replace: "core.conf.voters.includes(sender)",
    }),
  ),
  small(
    "late-read",
    core("r11-confirms-others", "a forwarded read also confirms the reads that wait at the leader", ["B08"], {
      in: "acceptRead",
      find: "respond(core, [read])",
      replace: "respond(core, [read, ...reads.takeAccepted()])",
    }),
  ),
  small(
    "late-read",
    core("r8-any-response", "the response to an earlier forwarded read confirms a newer one", ["B04"], {
      in: "handleReadResponse",
      find: "const { ref, index } = message;",
      replace: "const { index } = message; const [ref = 0] = core.forwardedReads;",
    }),
  ),
  small(
    "reads",
    core("r11-before-own-commit", "a new leader responds to a forwarded read before it has committed", ["B47"], {
      in: "isConfirmedBySender",
      find: "isChanging || !ownTermCommitted(core)",
      replace: "isJoint(core.conf)",
    }),
  ),
  rule(
    core("r12-commit-held-back", "the sender of a read waits for a commit index that the leader holds back", [], {
      in: "sendCommitIndex",
      find: "sendOne(core, peer, true)",
      replace: "sendHeartbeat(core, peer)",
    }),
    "forwarded-reads",
    "while the leader holds back the commit index",
  ),
  rule(
    core("r12-read-repeats-probe", "each forwarded read makes the leader repeat its probe of the sender", [], {
      in: "sendCommitIndex",
      find: "const peer = core.peer(to);",
      replace: 'const peer = core.peer(to); if (peer?.state === "probe") sendHeartbeat(core, peer);',
    }),
    "forwarded-reads",
    "do not repeat the probe",
  ),
  {
    id: "r3-position-reused",
    catalogue: ["B04"],
    what: "a later read round has the position of an earlier one, whose heartbeat responses confirm it",
    edits: [{ in: "ReadRounds.begin", find: "this.newest += 1", replace: "if (this.newest === 0) this.newest = 1" }],
    probe: CORE,
  },
  {
    id: "w2-term-without-vote",
    catalogue: ["B12"],
    what: "a new term is written together with the candidate of an older one",
    edits: [
      {
        in: "Raft.takePersist",
        find: "votedFor: core.votedFor",
        replace: "votedFor: (this.#lastVote = core.votedFor ?? this.#lastVote)",
      },
      {
        in: "Raft.#takeCommitted",
        find: "#takeCommitted",
        replace: "#lastVote: MemberId | undefined;\n\n  #takeCommitted",
      },
    ],
    probe: CORE,
  },
];
