/**
 * The mutants, and the probe that must detect each. An edit names a function and replaces the smallest expression that
 * causes the bug, so files may move and functions may be reordered. An edit that no longer matches is an error. `npm
 * run test:mutation` runs them all. Append new rows, and keep the ids.
 */
import type { FaultKind } from "../robustness/framework/nemesis.ts";
import type { ChurnOptions } from "../robustness/simulation/churn/run.ts";
import type { SimOptions } from "../robustness/simulation/simulate.ts";
import type { Edit, Mutation } from "../support/mutate.ts";
import type { PropertyName } from "../unit/concurrency/properties/run.ts";
import type { Probe } from "./probe.ts";

export interface Mutant extends Mutation {
  /** Ids of the catalogue of real bugs (docs/internals/spec/raft-notes.md, section 14) that this one is an instance of. */
  readonly catalogue?: readonly string[];
  readonly what: string;
  readonly probe: Probe;
}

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

const property = (name: PropertyName, id: string, what: string, ...edits: Edit[]): Mutant => ({
  id,
  what,
  edits,
  probe: { kind: "property", name },
});

const CRASHES: readonly FaultKind[] = ["kill", "power loss", "power loss of all", "torn write", "kill of several"];
const PARTED: readonly FaultKind[] = ["partition", "one-way partition", "pause", "kill", "leadership transfer"];

const sim = (seeds: number, options: Omit<SimOptions, "seed">): Probe => ({
  kind: "sim",
  seeds: Array.from({ length: seeds }, (_, i) => i + 1),
  options: { nodes: 3, ...options },
});

/** Breaks a rule for the remote clients of a replica with the autopilot. */
const standby = (id: string, what: string, edit: Edit, name: string, folder = "robustness/simulation"): Mutant => ({
  id: `standby-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/${folder}/standbys.test.ts`, name },
});

/** Breaks a rule of locks, elections or ephemeral keys. `file` names a unit test of these. */
const concurrency = (id: string, what: string, edit: Edit, file: string, name: string): Mutant => ({
  id: `app-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/unit/concurrency/${file}.test.ts`, name },
});

/** Breaks a rule by which a client counts the time for which its machine was suspended. */
const suspend = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `suspend-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/integration/suspend.test.ts", name },
});

/** Breaks a rule for the space that readers of the state pin. */
const pinned = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `pinned-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/unit/server/pinned-space.test.ts", name },
});

const SIMULATED_SHORTAGE = "test/unit/storage/descriptor-retry.test.ts";
const REAL_SHORTAGE = "test/integration/file-descriptors.test.ts";
/** Breaks a rule for a descriptor shortage. */
const descriptors = (id: string, what: string, edit: Edit, file: string, name: string): Mutant => ({
  id: `fd-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file, name },
});

/** Breaks a rule of the quotas, or of the early compaction. */
const quota = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `quota-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/unit/server/early-compaction.test.ts", name },
});

const sharedWindow = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `e-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/unit/transport/shared-window.test.ts", name },
});

/** Breaks a rule by which a watch of an etcd client skips automatic compactions. */
const skip = (id: string, what: string, edit: Edit, name: string, file = "unit/server/etcd-watch-skip"): Mutant => ({
  id: `skip-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/${file}.test.ts`, name },
});

const unread = (id: string, what: string, edit: Edit, name: string, folder = "unit/client"): Mutant => ({
  id: `e-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/${folder}/unread-events.test.ts`, name },
});

/** Breaks a rule of the budget of reads. `file` is below `test/unit`. */
const reads = (id: string, what: string, edit: Edit, name: string, file: string = "server/read-budget"): Mutant => ({
  id: `reads-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/unit/${file}.test.ts`, name },
});

const tableScan = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `scan-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/unit/platform/leveldb-scan.test.ts", name },
});

/** Breaks a rule of `quorate mirror`. */
const mirror = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `mirror-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/integration/mirror.test.ts", name },
});

/** Breaks a safety rule of the autopilot. `name` is a test of a hazard, unless `file` says otherwise. */
const pilot = (id: string, what: string, edit: Edit, name: string, file = "autopilot-hazards"): Mutant => ({
  id: `pilot-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/robustness/simulation/${file}.test.ts`, name },
});

/** The same, for a test of what platforms do. */
const platform = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(id, what, edit, name, "autopilot-platform");

/** The same, for a test of a replica without room for the data. */
const room = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(`room-${id}`, what, edit, name, "shortage");

/** The same, for a test of seals and recoveries, and for one of backups. */
const generation = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(id, what, edit, name, "generations");
/** The same, for a test of what clients see after a recovery, and for the simulation of all its forms. */
const recovered = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(id, what, edit, name, "after-recovery");
const recoveries = (id: string, what: string, edit: Edit, name = "over all forms of recovery"): Mutant =>
  pilot(id, what, edit, name, "recoveries");
const backup = (id: string, what: string, edit: Edit, name: string): Mutant => pilot(id, what, edit, name, "backups");

/** The same, for a test of a stop while a function runs under a lock. */
const job = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(id, what, edit, name, "running-locks");

/** The same, for a test of restarts, of the owner of a target, and of the end of a shutdown. */
const restart = (id: string, what: string, edit: Edit, name: string): Mutant => pilot(id, what, edit, name, "restart");

/** The same, for a test of the rollback check. */
const rollback = (id: string, what: string, edit: Edit, name: string): Mutant =>
  pilot(`rollback-${id}`, what, edit, name, "restored-volumes");

/** The same, for a unit test of backup targets. */
const target = (id: string, what: string, edit: Edit, file: string, name: string): Mutant => ({
  id: `pilot-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/unit/backup/${file}.test.ts`, name },
});

/** The same, for a model checking case of the autopilot. */
const modelled = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `pilot-${id}`,
  what,
  edits: [edit],
  probe: { kind: "small", cases: [`autopilot/${name}`] },
});

/** Breaks a rule for gray failures. */
const gray = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `gray-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/robustness/simulation/gray-failures.test.ts", name },
});

const limp = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `gray-limp-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/unit/raft-host/limp-detector.test.ts", name },
});

/** These show that the checks of a churn run can fail. */
const churn = (id: string, what: string, edit: Edit, options: Omit<ChurnOptions, "seed">): Mutant => ({
  id: `churn-${id}`,
  what,
  edits: [edit],
  probe: {
    kind: "churn",
    seeds: [1, 2],
    options: { nodes: 3, seconds: 8, bootstrap: "discovery", workload: "kv", ...options },
  },
});

const ROUTER = "test/robustness/simulation/router.test.ts";
const DIALLED_ADDRESS = "test/unit/transport/dialled-address.test.ts";

// Deduplication would mask these mutants, so their clients write without sequence numbers.
const PLAIN = { seconds: 20, exactlyOnce: false } as const;
const KV = sim(10, { ...PLAIN, faults: PARTED });
const KV_QUIET = sim(2, { ...PLAIN, seconds: 8, faults: [] });
const KV_CRASH = sim(10, { seconds: 20, faults: CRASHES, server: { flushIntervalMs: 50, trailingEntries: 20 } });
const KV_LOSSY = sim(10, { ...PLAIN, faults: ["loss", "duplication", "reordering", "slow links", "kill"] });
const LEASES = sim(10, { seconds: 25, workload: "leases", faults: PARTED });
const LEASES_QUIET = sim(3, { seconds: 15, workload: "leases", faults: [] });
const LEASES_CRASH = sim(8, { seconds: 25, workload: "leases", faults: CRASHES });
const WATCHES = sim(8, { seconds: 20, workload: "watches", faults: ["kill", "partition", "compaction"] });
const WATCHES_QUIET = sim(3, {
  seconds: 15,
  workload: "watches",
  faults: ["compaction"],
  server: { watchProgressIntervalMs: 300 },
});
const ELECTION_SERVICE = sim(3, { seconds: 15, workload: "election-service", faults: [] });
const LOCK_SERVICE = sim(3, { seconds: 15, workload: "lock-service", faults: [] });
const LOCKS: Probe = {
  kind: "small",
  cases: [
    "lock-queue/give-up",
    "lock-queue/cut-off",
    "lock-queue/shared-lease",
    "lock-queue/try",
    "lock-queue/two-members",
    "lock-queue/etcd",
  ],
};
const shared = (name: string, id: string, what: string, ...edits: Edit[]): Mutant => ({
  id,
  what,
  edits,
  probe: { kind: "small", cases: [`shared-locks/${name}`] },
});
const sharedTest = (name: string, id: string, what: string, ...edits: Edit[]): Mutant => ({
  id,
  what,
  edits,
  probe: { kind: "rule", file: "test/unit/concurrency/shared-lock.test.ts", name },
});
const nested = (name: string, id: string, what: string, ...edits: Edit[]): Mutant => ({
  id,
  what,
  edits,
  probe: { kind: "rule", file: "test/unit/concurrency/nested-locks.test.ts", name },
});
const scheduled = (name: string, id: string, what: string, ...edits: Edit[]): Mutant => ({
  id,
  what,
  edits,
  probe: { kind: "rule", file: "test/unit/concurrency/initialize-once.test.ts", name },
});
const lockCase = (name: string): Probe => ({ kind: "small", cases: [`lock-queue/${name}`] });
const handover = (name: string): Probe => ({ kind: "rule", file: "test/unit/concurrency/handover.test.ts", name });
const FIRST_STARTS: Probe = { kind: "small", cases: ["first-start/lose", "first-start/replace", "first-start/alone"] };
const ONCE: Probe = {
  kind: "small",
  cases: ["repeat", "forget", "elect", "restart", "snapshot"].map((name) => `client-sessions/${name}`),
};
const LEASE: Probe = { kind: "small", cases: ["leases/renew", "leases/elect", "leases/restart"] };
const PERMISSIONS = sim(3, { seconds: 12, workload: "permissions", faults: [] });
/** Partitioned members get snapshots that are compacted beyond what their watchers have seen. */
const WATCHES_COMPACTED = sim(10, {
  seconds: 30,
  workload: "watches",
  faults: ["partition", "pause", "compaction"],
  server: { trailingEntries: 1, flushIntervalMs: 50 },
});
const WATCHES_SNAPSHOT = sim(10, {
  seconds: 30,
  workload: "watches",
  faults: ["partition", "pause"],
  server: { trailingEntries: 1, flushIntervalMs: 50 },
});

export const MUTANTS: readonly Mutant[] = [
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
  {
    id: "s-index-in-its-own-batch",
    catalogue: ["B45"],
    what: "the applied index is written in a batch of its own, behind the data",
    edits: [
      {
        in: "StateBackend.#flush",
        find: "encodeMeta(meta, this.#checksum)",
        replace: "encodeMeta({ ...meta, index: this.#meta.index, term: this.#meta.term }, this.#checksum)",
      },
      {
        in: "StateBackend.#flush",
        find: "this.#meta = meta;",
        replace:
          'await this.#database.batch([{ kind: "put", key: META_KEY, value: encodeMeta(meta, this.#checksum) }], { sync: false });\n    this.#meta = meta;',
      },
    ],
    probe: KV_CRASH,
  },
  {
    id: "s-snapshot-forgets-a-failed-batch",
    what: "a snapshot install continues after a batch that could not be written",
    edits: [{ in: "SnapshotReceiver.#write", find: "await this.#writing;", replace: "" }],
    probe: {
      kind: "rule",
      file: "test/unit/storage/failed-writes.test.ts",
      name: "a snapshot is rejected whichever of its batches fails, and leaves",
    },
  },
  {
    id: "d-acknowledge-before-write",
    catalogue: ["B10", "B09"],
    what: "the driver reports a batch as durable before it is written",
    edits: [
      {
        in: "Driver.#persist",
        find: "raft.persisted(batch.seq);",
        replace: "if (batch.install !== undefined) raft.persisted(batch.seq);",
      },
      {
        in: "Driver.#persist",
        find: "this.#send(batch.messagesAfter);",
        replace: "if (batch.install !== undefined) this.#send(batch.messagesAfter);",
      },
      {
        in: "Driver.#persist",
        find: "await wal.append(",
        replace:
          "if (batch !== undefined && batch.install === undefined) {\n          raft.persisted(batch.seq);\n          this.#send(batch.messagesAfter);\n          await new Promise<void>((resolve) => clock.after(30, resolve));\n        }\n        await wal.append(",
      },
      // Without the driver's assertions, the checkers must find the loss.
      { in: "Driver.#send", find: "checkSend(wal, to, message);", replace: "" },
      { in: "Driver.#handleReady", find: "checkApply(wal, ready.committed);", replace: "" },
    ],
    probe: KV_CRASH,
  },
  {
    id: "d-send-unchecked",
    what: "the driver sends a vote or an acknowledgement that the WAL does not back",
    edits: [{ in: "Driver.#send", find: "checkSend(wal, to, message);", replace: "" }],
    probe: { kind: "rule", file: "test/unit/raft-host/driver.test.ts", name: "before it vouches for" },
  },
  {
    id: "d-apply-unchecked",
    what: "the driver applies an entry that the WAL does not have",
    edits: [{ in: "Driver.#handleReady", find: "checkApply(wal, ready.committed);", replace: "" }],
    probe: { kind: "rule", file: "test/unit/raft-host/driver.test.ts", name: "before it applies an entry" },
  },
  {
    id: "p-read-before-applied",
    what: "a confirmed read is served before this member has applied up to its index",
    edits: [{ in: "Reads.confirmed", find: "index <= applied", replace: "index + applied >= 0" }],
    probe: sim(60, { ...PLAIN, faults: PARTED }),
  },
  {
    id: "p-read-without-proof",
    catalogue: ["B08"],
    what: "linearizable reads are served like serializable ones",
    edits: [
      { in: "kvHandlers", find: "request.serializable ||", replace: "!request.countOnly ||" },
      {
        in: "kvHandlers",
        find: "if (!request.serializable) await raftHost.linearizable(call.deadline); return read(",
        replace: "if (request.countOnly) await raftHost.linearizable(call.deadline); return read(",
      },
    ],
    // Which seeds show it changes with every version.
    probe: sim(20, { ...PLAIN, faults: PARTED }),
  },
  {
    id: "p-forwarded-is-rejected",
    catalogue: ["B42"],
    what: "a proposal that was forwarded to a leader that is gone is reported as rejected",
    edits: [{ in: "Proposals.newTermApplied", find: '"unknown"', replace: '"rejected"' }],
    // In a simulation, the message must be delayed and reach a new leader. The seeds miss that in some versions.
    probe: {
      kind: "rule",
      file: "test/unit/raft-host/proposals.test.ts",
      name: "a forwarded proposal has an unknown outcome once a newer term's entry",
    },
  },
  {
    id: "p-time-out-is-rejected",
    catalogue: ["B42"],
    what: "a proposal that timed out is reported as rejected, though it was proposed",
    edits: [{ in: "Proposals.expire", find: '"unknown"', replace: '"rejected"' }],
    // In a simulation it must be applied in time for a reader to see it: seeds that show that change with every version.
    probe: {
      kind: "rule",
      file: "test/unit/raft-host/proposals.test.ts",
      name: "a submitted proposal may still be applied after its deadline",
    },
  },
  {
    id: "c-retries-unknown-writes",
    catalogue: ["B43"],
    what: "the client retries a write whose outcome is unknown",
    edits: [{ in: "mayRetry", find: 'error.outcome !== "rejected"', replace: 'error.outcome === "applied"' }],
    probe: KV,
  },
  {
    id: "k-create-revision-survives",
    what: "a key that is put again after its deletion gets the wrong create revision",
    edits: [{ in: "Store.put", find: "createRevision: live", replace: "createRevision: newest >= 0" }],
    probe: KV_QUIET,
  },
  {
    id: "k-deletes-the-deleted",
    what: "deleting a deleted key counts, and creates a revision",
    edits: [{ in: "Store.deleteRange", find: "!keys.isLive(key)", replace: "false" }],
    probe: KV_QUIET,
  },
  {
    id: "k-absent-compares-never",
    what: "a comparison with a key that does not exist never holds, not even with 0",
    edits: [{ in: "holds", find: 'compare.target !== "value"', replace: "false" }],
    probe: KV_QUIET,
  },
  {
    id: "k-old-revision-visible",
    what: "a read sees a change of the revision after the one it reads at",
    edits: [
      {
        in: "KeyIndex.findRecord",
        find: "this.mainOf(key, middle) <= at",
        replace: "this.mainOf(key, middle) <= at + 1",
      },
    ],
    probe: WATCHES_QUIET,
  },
  {
    id: "k-table-forgets",
    what: "a key is not found any more once the table of keys has grown",
    edits: [{ in: "KeyIndex.#addBucket", find: "key = next;", replace: "key = NO_KEY;" }],
    // A simulation has few keys, and often no two of them in one bucket.
    probe: { kind: "rule", file: "test/unit/kv/key-index.test.ts", name: "holds thousands of keys" },
  },
  {
    id: "k-watch-misses-a-delete",
    catalogue: ["B52"],
    what: "a compaction at the revision of a delete drops it, though a watch may still start there",
    edits: [{ in: "KeyIndex.firstKept", find: "this.mainOf(key, record) < at", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/kv/key-index.test.ts", name: "a compaction at 7 keeps" },
  },
  {
    id: "k-watch-header-ahead",
    what: "a replayed batch has the store's revision in its header, so that npm's etcd3 would resume after later events",
    edits: [{ in: "watchHandler", find: "withLastEventRevision(response)", replace: "response" }],
    probe: { kind: "rule", file: "test/unit/server/etcd-listener.test.ts", name: "replayed events are stamped" },
  },
  {
    id: "k-watch-merges-revisions",
    what: "an etcd client that keeps up gets several revisions in one response, and may read only the first",
    edits: [{ in: "partsFor", find: "stream.separatesRevisions && !getsWhole", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/server/etcd-watch.test.ts", name: "if several are applied together" },
  },
  {
    id: "k-watch-batches-for-ever",
    what: "an etcd client that has caught up still gets several revisions in one response",
    edits: [{ in: "WatchHub.#markSynced", find: "cursor.catchingUp = false;", replace: "" }],
    probe: { kind: "rule", file: "test/unit/server/watch-hub.test.ts", name: "until it has caught up" },
  },
  {
    id: "k-watch-trims-last-revision",
    what: "a replay drops the events of the revision with which a batch ends",
    edits: [{ in: "BatchReader.#readKeys", find: "main <= complete", replace: "main < complete" }],
    probe: { kind: "rule", file: "test/unit/server/watch-hub.test.ts", name: "are replayed in few steps" },
  },
  {
    id: "k-range-ends-early",
    what: "a range leaves out the last leaf of keys",
    edits: [{ in: "BTree.#collect", find: "i <= to", replace: "i < to" }],
    probe: { kind: "rule", file: "test/unit/kv/key-index.test.ts", name: "holds thousands of keys" },
  },
  {
    id: "k-count-ignores-revision",
    what: "a read at an old revision uses a subtree's count of live keys, although keys in it were deleted since",
    edits: [{ in: "BTree.#collect", find: "node.liveSince <= scan.liveAt", replace: "scan.liveAt >= 0" }],
    probe: { kind: "rule", file: "test/unit/kv/live-counts.test.ts", name: "a count is that of its revision" },
  },
  {
    id: "k-split-counts-deleted",
    what: "after a leaf splits, its deleted keys count as live",
    edits: [{ in: "Leaf.split", find: "this.live < this.count", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/kv/live-counts.test.ts", name: "counts and pages agree" },
  },
  {
    id: "kv-merge-forgets-changes",
    what: "a merged leaf forgets that a key of its upper half was created or deleted lately",
    edits: [{ in: "BTree.#merge", find: "upper.liveSince", replace: "0" }],
    probe: { kind: "rule", file: "test/unit/kv/memory.test.ts", name: "a read at an old revision" },
  },
  {
    id: "s-needed-segment-removed",
    what: "a segment of the log is removed although its last record is still needed",
    edits: [{ in: "Segments.mayRelease", find: ".last < oldest", replace: ".last <= oldest" }],
    probe: { kind: "rule", file: "test/unit/storage/segment-order.test.ts", name: "more than ten segments" },
  },
  {
    id: "s-segments-by-name",
    what: "the tenth segment is read before the second",
    edits: [{ in: "openSegments", find: "names.sort((a, b) => b - a)", replace: "names.sort().reverse()" }],
    probe: { kind: "rule", file: "test/unit/storage/segment-order.test.ts", name: "more than ten segments" },
  },
  {
    id: "s-dropped-comes-back",
    what: "a run is read without its note, and a restart finds revisions again that a compaction dropped",
    edits: [{ in: "Unpacker.take", find: "(dropped !== undefined && isSet(dropped, slot))", replace: "false" }],
    probe: {
      kind: "rule",
      file: "test/unit/storage/blocks.test.ts",
      name: "packed revisions can be found and iterated, except for dropped ones",
    },
  },
  {
    id: "s-run-out-of-step",
    what: "a run that is written again leaves no place for what was dropped, so later revisions are read at the wrong position",
    edits: [
      { in: "Block.rewritten", find: "put32(record, to, REMOVED);\n        to += RECORD_CRC_BYTES;", replace: "" },
    ],
    probe: { kind: "rule", file: "test/unit/storage/blocks.test.ts", name: "golden bytes" },
  },
  {
    id: "s-note-outlives-its-run",
    what: "the state's checksums omit the note of a run, and the next start reports corruption",
    edits: [
      {
        in: "Flush.#persistDrops",
        find: "if (block.noteCrc !== undefined) tally.subtractByCrc(noteKey, block.noteCrc);",
        replace: "",
      },
    ],
    probe: { kind: "rule", file: "test/unit/storage/blocks.test.ts", name: "a state drops the revisions of a run" },
  },
  {
    id: "s-checkpoint-has-later-records",
    what: "a checkpoint has records that are not flushed yet",
    edits: [{ in: "KeyIndex.save", find: "this.findRecord(key, upTo) + 1", replace: "this.countOf(key)" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "saves the lease that a key had" },
  },
  {
    id: "s-checkpoint-has-later-lease",
    what: "a checkpoint has the lease that a key got after the last flush",
    edits: [{ in: "saveIndex", find: "store.leaseOf(key, count - 1)", replace: "store.records.currentLease(key)" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "saves the lease that a key had" },
  },
  {
    id: "s-checkpoint-outlives-a-drop",
    what: "a checkpoint is completed although a compaction has dropped revisions meanwhile",
    edits: [{ in: "StateBackend.dropRevision", find: "this.rewrites += 1;", replace: "" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "gives up if a compaction begins" },
  },
  {
    id: "s-checkpoint-within-a-key",
    what: "a checkpoint has records that a compaction has dropped from the state",
    edits: [{ in: "StateMachine.saveIndex", find: "this.#compactor.settle();", replace: "" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "has stopped within a key" },
  },
  {
    id: "s-stale-checkpoint-loads",
    what: "a start trusts a checkpoint from before a compaction",
    edits: [
      {
        in: "StateScan.run",
        find: "difference !== undefined",
        replace: "difference !== undefined && this.upTo === undefined",
      },
    ],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "from before a compaction" },
  },
  {
    id: "s-foreign-checkpoint-loads",
    what: "a start trusts the checkpoint of another cluster",
    edits: [
      {
        in: "CheckpointLoader.finish",
        find: "!equalBytes(this.#cluster, encodeCluster(machine.clusterId))",
        replace: "false",
      },
    ],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "of another cluster" },
  },
  {
    id: "s-lost-change-is-skipped",
    what: "before the scrub, a watch skips the lost last change of a transaction",
    edits: [{ in: "StateMachine.find", find: "sub > 0 &&", replace: "false &&" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "skip the end of a transaction" },
  },
  {
    id: "s-checkpoint-fills-the-disk",
    what: "a checkpoint takes the space that the WAL needs",
    edits: [{ in: "Checkpointer.#write", find: "await disk.freeBytes()", replace: "Infinity" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "leaves the last free space" },
  },
  {
    id: "s-stale-checkpoint-is-received",
    what: "a follower trusts a checkpoint from before a compaction",
    edits: [{ in: "SnapshotLoader.finish", find: "inventory.revisions !== this.#skipped", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "incomplete, corrupt or stale" },
  },
  {
    id: "s-newer-checkpoint-is-received",
    what: "a follower trusts a checkpoint that is newer than its snapshot",
    edits: [{ in: "SnapshotLoader.finish", find: "upTo > state.flushed.highest", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "newer than the snapshot" },
  },
  {
    id: "s-values-go-uncounted",
    what: "a start removes a segment of the log before it has counted the values in it that are in use",
    edits: [{ in: "ValueLog.onReleased", find: "this.#isCounted && segment.last < 0", replace: "segment.last < 0" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "are counted before" },
  },
  {
    id: "s-replaced-during-a-flush",
    what: "a received snapshot replaces a state whose flush still changes the value log",
    edits: [{ in: "StateBackend.replaces", find: "old.#flushing !== undefined", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/conformance/state.test.ts", name: "is not replaced during a flush" },
  },
  {
    id: "s-segment-goes-before-the-flush",
    what: "a segment is removed while the flush that moves its values is not on the disk yet",
    edits: [{ in: "StateBackend.sweep", find: "this.#flushing !== undefined ||", replace: "" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "survive a crash" },
  },
  {
    id: "s-segment-goes-under-a-snapshot",
    what: "a segment is removed although an open snapshot refers to it",
    edits: [{ in: "StateBackend.sweep", find: "if (this.hasReaders)", replace: "if (false)" }],
    probe: {
      kind: "rule",
      file: "test/unit/storage/value-log.test.ts",
      name: "are all in a snapshot, however many segments are collected meanwhile",
    },
  },
  {
    id: "s-dead-value-moves",
    what: "values that were dropped move with the others, and their space never comes back",
    edits: [{ in: "ValueUpkeep.#relocate", find: "|| block.isDropped(slot)", replace: "" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "dead ones take no more space" },
  },
  {
    id: "s-value-moves-twice",
    what: "a value that has moved moves again with its neighbours, and is written over and over",
    edits: [{ in: "ValueUpkeep.#relocate", find: "pointerIn(record).segment === from.name", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "a quarter as often" },
  },
  {
    id: "s-moved-value-keeps-its-place",
    what: "a value that moves while its neighbours are dropped is looked for at its old place",
    edits: [{ in: "Flush.build", find: "moved.get(block)", replace: "undefined" }],
    probe: { kind: "rule", file: "test/unit/storage/value-log.test.ts", name: "survive a crash" },
  },
  {
    id: "s-segment-goes-too-early",
    what: "a segment is removed as soon as half of it is dead",
    edits: [{ in: "isEmpty", find: "segment.liveBytes === 0 &&", replace: "2 * segment.liveBytes < segment.bytes &&" }],
    probe: KV_CRASH,
  },
  {
    id: "s-value-in-a-cut-log",
    what: "the state refers to the record that an entry had before it was truncated and rewritten",
    edits: [{ in: "ValueLog.onEntryWritten", find: "=== from ? 1 : 0", replace: "=== from ? 0 : 0" }],
    probe: {
      kind: "rule",
      file: "test/unit/storage/value-log.test.ts",
      name: "one whose entry was rewritten after a truncation is found at its",
    },
  },
  {
    id: "s-lost-end-unnoticed",
    what: "a start accepts a log whose last acknowledged record is gone",
    edits: [{ in: "recover", find: "mark.number > newest.number", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/storage/torn-writes.test.ts", name: "a last record of 400 bytes" },
  },
  {
    id: "g-position-forgotten",
    what: "a restarted member loads the writes of one entry in another order, and evicts other results",
    edits: [
      { in: "loadClientSessions", find: "a.index - b.index || a.position - b.position", replace: "a.index - b.index" },
    ],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/client-sessions.test.ts",
      name: "evicts the results of one entry in order, also after a restart",
    },
  },
  {
    id: "g-lost-in-part",
    what: "an entry of a deposed leader is overwritten, and only the first of its callers is notified",
    edits: [{ in: "Proposals.applied", find: "of appended.proposals", replace: "of appended.proposals.slice(0, 1)" }],
    probe: { kind: "rule", file: "test/unit/raft-host/proposals.test.ts", name: "is lost whole" },
  },
  {
    id: "ttl-old-lease-stays",
    what: "a put with a ttl leaves the key's old lease",
    edits: [{ in: "revokeIfDedicated", find: "lease.keyCount > 0", replace: "true" }],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/put-leases.test.ts",
      name: "revokes the key's old lease only if",
    },
  },
  {
    id: "ttl-foreign-lease",
    what: "a put with a ttl revokes a lease that the application granted",
    edits: [
      {
        in: "revokeIfDedicated",
        find: "!isDedicated(lease.id, dedicatedPrefix(store.keys.nameOf(key)))",
        replace: "false",
      },
    ],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/put-leases.test.ts",
      name: "revokes the key's old lease only if",
    },
  },
  {
    id: "ttl-shared-lease",
    what: "a put with a ttl revokes a lease that has other keys",
    edits: [{ in: "revokeIfDedicated", find: "lease.keyCount > 0 ||", replace: "" }],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/put-leases.test.ts",
      name: "has the effect of separate grants",
    },
  },
  {
    id: "ttl-id-reused",
    what: "a key's dedicated leases take turns with the same ids",
    edits: [{ in: "CommandLeases.#freeId", find: " + this.#context.store.revision", replace: "" }],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/put-leases.test.ts",
      name: "has the effect of separate grants",
    },
  },
  {
    id: "ttl-id-taken",
    what: "a dedicated lease takes an id that a later put has chosen",
    edits: [
      {
        in: "CommandLeases.#freeId",
        find: "!this.#isTaken(id)",
        replace: "this.#context.lessor.lookup(id) === undefined",
      },
    ],
    probe: { kind: "rule", file: "test/unit/state-machine/put-leases.test.ts", name: "takes no id that exists" },
  },
  {
    id: "ttl-named-twice",
    what: "two puts of a transaction may grant the same id",
    edits: [{ in: "CommandLeases.check", find: "else if (this.#isTaken(id))", replace: "else if (false)" }],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/put-leases.test.ts",
      name: "a rejected command grants nothing",
    },
  },
  {
    id: "ttl-no-owner",
    what: "the lease of a put has no owner",
    edits: [{ in: "CommandLeases.grant", find: ", this.#caller.user", replace: "" }],
    probe: { kind: "rule", file: "test/unit/state-machine/put-leases.test.ts", name: "belongs to the caller" },
  },
  {
    id: "ttl-retry-result",
    what: "the retry of a put does not learn the granted TTL",
    edits: [{ in: "isBarePut", find: " && result.ttl === undefined", replace: "" }],
    probe: { kind: "rule", file: "test/unit/state-machine/put-leases.test.ts", name: "belongs to the caller" },
  },
  {
    id: "ttl-quota",
    what: "the quota does not count the lease of a put",
    edits: [{ in: "addedByPut", find: "ttl === undefined ? 0 : ADDED_BY_GRANT", replace: "0" }],
    probe: { kind: "rule", file: "test/unit/state-machine/put-leases.test.ts", name: "the quota counts the lease" },
  },
  {
    id: "ttl-minimum",
    what: "the TTL of a put is not raised to the minimum",
    edits: [{ in: "kvHandlers", find: "tooShort.length === 0", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/client/ttl-writes.test.ts", name: "learns the granted TTL" },
  },
  {
    id: "ttl-etcd-ignores",
    what: "the client sends a ttl to etcd, which ignores it",
    edits: [{ in: "EtcdChannel.#dispatch", find: "hasTtlPut(request)", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/client/ttl-writes.test.ts", name: "only the branch that runs" },
  },
  {
    id: "ttl-unused-stays",
    what: "the fallback leaves the leases of the other branch",
    edits: [{ in: "TtlWrites.#grantFirst", find: "[...unused].map(revoke)", replace: "[]" }],
    probe: { kind: "rule", file: "test/unit/client/ttl-writes.test.ts", name: "only the branch that runs" },
  },
  {
    id: "ttl-unknown-revoked",
    what: "the fallback revokes the lease of a put that may have been applied",
    edits: [{ in: "TtlWrites.#grantFirst", find: "unused.clear()", replace: "void 0" }],
    probe: { kind: "rule", file: "test/unit/client/ttl-writes.test.ts", name: "an abort at any moment" },
  },
  {
    id: "ttl-group-revokes",
    what: "a keep-alive overtakes a revoke in a group",
    edits: [{ in: "forEachEnvelope", find: "visit(at + 4, end);", replace: "" }],
    probe: {
      kind: "rule",
      file: "test/unit/raft-host/pending-revokes.test.ts",
      name: "the revokes in a group are found",
    },
  },
  {
    id: "ttl-group-large",
    what: "the revoke of a large lease is batched",
    edits: [{ in: "Parts.#driverHost", find: "<= QUICK_REVOKE_KEYS", replace: "<= Infinity" }],
    probe: { kind: "rule", file: "test/unit/client/ttl-writes.test.ts", name: "a lease with many keys" },
  },
  {
    id: "ttl-replace-known",
    what: "a flush trusts a record's value that was never flushed",
    edits: [{ in: "StateBackend.replace", find: "buffered === undefined", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/conformance/state.test.ts", name: "replace has the effect" },
  },
  {
    id: "ttl-key-without-lease",
    what: "a put with a ttl grants a lease, but does not attach its key",
    edits: [{ in: "runPut", find: ", granted?.id)", replace: ")" }],
    probe: sim(2, { seconds: 12, workload: "ttl", faults: [] }),
  },
  {
    id: "g-registrations-share",
    what: "two clients register in one entry, and get one id",
    edits: [{ in: "canBatch", find: "default:\n      return false;", replace: "default:\n      return true;" }],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/entry-codec.test.ts",
      name: "only small commands share an entry",
    },
  },
  {
    id: "g-half-an-entry-counts",
    what: "an entry counts as applied after its first request: a flush in its middle loses or repeats the others",
    edits: [{ in: "StateMachine.#finish", find: "position + 1 >= this.#envelopes.length", replace: "true" }],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/state-machine.test.ts",
      name: "batched requests behave as they do alone, even with crashes in",
    },
  },
  {
    id: "m-apply-looks-at-waiters",
    catalogue: ["B46"],
    what: "what an entry does depends on whether somebody waits for it on this member",
    edits: [{ in: "Store.deleteRange", find: "!keys.isLive(key)", replace: "!keys.isLive(key) && resultLimit.wanted" }],
    probe: KV_QUIET,
  },
  {
    id: "l-short-renewal",
    what: "a renewal gives less than the TTL",
    edits: [{ in: "Expiry.renew", find: "lease.grantedTtl * 1000", replace: "lease.grantedTtl * 600" }],
    probe: LEASES_QUIET,
  },
  {
    id: "l-short-inheritance",
    what: "a new leader gives the leases it finds only a part of their TTL",
    edits: [{ in: "Expiry.deadlineOf", find: "lease.grantedTtl * 1000", replace: "lease.grantedTtl * 300 - 1000" }],
    probe: LEASES,
  },
  {
    id: "l-deposed-leader-revokes",
    catalogue: ["B49"],
    what: "what a deposed leader still wants to revoke is forwarded, and applied",
    edits: [
      { in: "applyLeaseRevoke", find: "command.term !== term", replace: "false" },
      { in: "LeaseExpirer.#revoke", find: "onlyInTerm: term", replace: "" },
      { in: "LeaseExpirer.#round", find: "!late", replace: "true" },
    ],
    probe: sim(20, { seconds: 30, workload: "leases", faults: ["pause", "partition", "one-way partition"] }),
  },
  {
    id: "l-keep-alive-without-proof",
    catalogue: ["B08"],
    what: "a keep-alive is acknowledged without a ReadIndex round, even by a deposed leader",
    edits: [
      {
        in: "PrimaryLessorService.#keepAlive",
        find: 'case "renewed": await raftHost.linearizable(deadline, id);',
        replace: 'case "renewed":',
      },
    ],
    probe: LEASE,
  },
  {
    id: "l-overtaken-revoke",
    what: "a keep-alive overtakes the entry that revokes its lease",
    edits: [{ in: "PendingRevokes.mayRevoke", find: "return this.#entries.has(lease);", replace: "return false;" }],
    probe: {
      kind: "rule",
      file: "test/robustness/simulation/leases.test.ts",
      name: "does not wait behind a long delete, but waits for the revoke of its",
    },
  },
  {
    id: "k-half-a-delete-shows",
    what: "a read of one key sees what a long delete has done so far",
    edits: [{ in: "readOne", find: "findLive(key, at)", replace: "findLive(key, at + 1)" }],
    probe: sim(3, { seconds: 10, workload: "sweep", faults: [] }),
  },
  {
    id: "l-keys-outlive-their-lease",
    what: "revoking a lease leaves its keys",
    edits: [{ in: "applyLeaseRevoke", find: "[...lease.keys]", replace: "[...lease.keys].slice(1)" }],
    probe: LEASES_QUIET,
  },
  {
    id: "l-stale-handle",
    what: "the handle of a revoked lease shows the next lease in its slot",
    edits: [{ in: "Lease.exists", find: "=== this.serial", replace: "!== NO_SERIAL" }],
    probe: { kind: "rule", file: "test/unit/lease/lessor.test.ts", name: "notices the revoke of its lease" },
  },
  {
    id: "l-stale-timer",
    what: "the next lease in a slot inherits the pending revoke of the last one",
    edits: [{ in: "Expiry.revoked", find: "this.#revoking.delete(slot);", replace: "" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "makes keep-alives wait until it is applied" },
  },
  {
    id: "restored-keys-count-at-all-revisions",
    what: "after a start, a count at an old revision includes keys that were created later",
    edits: [{ in: "KeyIndex.finishRestoring", find: "this.liveSinceOf(key)", replace: "0" }],
    probe: { kind: "rule", file: "test/unit/kv/live-counts.test.ts", name: "counts and pages agree" },
  },
  {
    id: "l-attachments-lost",
    catalogue: ["B50"],
    what: "a restarted member has forgotten which keys belong to which lease",
    edits: [{ in: "LessorLoader.finishInSlices", find: "this.#attach(block, ids);", replace: "" }],
    probe: LEASES_CRASH,
  },
  {
    id: "t-repeated-frames",
    what: "frames between members that the network duplicates are delivered twice",
    edits: [
      {
        in: "PeerMesh.#receiver",
        find: "link.received.isFirst(number)",
        replace: "link.received.isFirst(number) || true",
      },
    ],
    probe: KV_LOSSY,
  },
  {
    id: "c-watch-repeats",
    catalogue: ["B53"],
    what: "a watch that resumes on another member delivers the last revision again",
    edits: [{ in: "Watch.#deliver", find: "this.#next, at + 1", replace: "this.#next, at" }],
    probe: WATCHES,
  },
  {
    id: "c-watch-skips",
    what: "a watch that resumes on another member skips a revision",
    edits: [{ in: "Watch.#deliver", find: "this.#next, at + 1", replace: "this.#next, at + 2" }],
    probe: WATCHES,
  },
  {
    id: "h-watchers-after-a-snapshot",
    catalogue: ["B51"],
    what: "watchers are not woken for what a snapshot brought",
    edits: [
      { in: "WatchHub.replace", find: "cursor.synced = false;", replace: "cursor.synced = true;" },
      { in: "WatchHub.replace", find: "cursor.resumed = !this.#mustCancel(cursor);", replace: "" },
      {
        in: "WatchHub.replace",
        find: "this.#enqueue(cursor);",
        replace: "cursor.next = Math.max(cursor.next, source.store.revision + 1);",
      },
    ],
    probe: WATCHES_SNAPSHOT,
  },
  {
    id: "h-compacted-watch-goes-on",
    catalogue: ["B53"],
    what: "a watch that lags behind a compaction silently resumes at the compacted revision",
    edits: [
      {
        in: "WatchHub.#cancelCompacted",
        find: "cursor.compacted = true;",
        replace: "cursor.next = compactRevision; this.#enqueue(cursor); return;",
      },
    ],
    probe: WATCHES_QUIET,
  },
  {
    id: "h-resumed-watch-skips",
    what: "a resumed watch skips compacted revisions, though its keys changed there",
    edits: [{ in: "Store.isUnchanged", find: "if (isChanged) return false;", replace: "if (isChanged) return true;" }],
    probe: WATCHES_COMPACTED,
  },
  {
    id: "h-torn-revision",
    what: "the events of one revision come in two messages",
    edits: [
      {
        in: "WatchHub.#deliver",
        find: "cursor.stream.send(cursor.id, headerRevision, { events });",
        replace:
          "{\n        if (events.length > 1) cursor.stream.send(cursor.id, headerRevision, { events: events.slice(0, 1) });\n        cursor.stream.send(cursor.id, headerRevision, { events: events.slice(events.length > 1 ? 1 : 0) });\n      }",
      },
    ],
    probe: WATCHES_QUIET,
  },
  {
    id: "h-wrong-previous",
    what: "an event's previous value is the one before the previous one",
    edits: [{ in: "BatchReader.#previous", find: "kv.modRevision - 1", replace: "kv.modRevision - 2" }],
    probe: WATCHES_QUIET,
  },
  {
    id: "h-progress-overtakes",
    catalogue: ["B53"],
    what: "a progress notification overtakes events that are still to come",
    edits: [
      {
        in: "WatchHub.#progressRevision",
        find: "this.#seen === this.#source.store.revision ? this.#seen : undefined",
        replace: "this.#source.store.revision + 3",
      },
    ],
    probe: WATCHES_QUIET,
  },
  {
    id: "q-service-does-not-wait",
    what: "a lock is granted to any waiter, even if it is not the first in the queue",
    edits: [
      {
        in: "Waiter.acquire",
        find: "!holds.includes(false)",
        replace: '(!holds.includes(false) || this.request.queueKeys[0]!.kind === "lock")',
      },
    ],
    probe: LOCK_SERVICE,
  },
  {
    id: "q-campaign-does-not-wait",
    what: "a campaign is won at once, whoever came before",
    edits: [
      {
        in: "Waiter.acquire",
        find: "!holds.includes(false)",
        replace: '(!holds.includes(false) || this.request.queueKeys[0]!.kind === "election")',
      },
    ],
    probe: ELECTION_SERVICE,
  },
  {
    id: "q-service-takes-away",
    what: "a cancelled lock call deletes the key that another process of its lease has taken over",
    edits: [{ in: "SharedLeaseWaiter.leave", find: "token), asWritten]", replace: "token)]" }],
    probe: LOCKS,
  },
  {
    id: "q-marks-again",
    what: "a cancelled lock call marks the key as its own again after another call of its lease has joined",
    edits: [{ in: "SharedLeaseWaiter.#enter", find: "if (!isCreator && (", replace: "if (found !== undefined && (" }],
    probe: LOCKS,
  },
  {
    id: "q-same-name",
    what: "all sessions of a lease write the same value",
    edits: [{ in: "Session.constructor", find: "toHex(random.bytes(3))", replace: '""' }],
    probe: LOCKS,
  },
  {
    id: "q-free-and-not-taken",
    what: "a client that tries to acquire a lock leaves its key there if the lock becomes free at that moment",
    edits: [
      {
        in: "Waiter.acquire",
        find: "await context.until(this.leave())",
        replace: "(await context.until(this.leave())) || true",
      },
    ],
    probe: LOCKS,
  },
  {
    id: "q-leaves-unsure",
    what: "a client that cancels does not check again whether its key is in the queue",
    edits: [
      { in: "CallContext.retryWithoutSignal", find: "this.#isAbandoned && !isUncertain", replace: "this.#isAbandoned" },
    ],
    probe: LOCKS,
  },
  {
    id: "q-watches-too-late",
    what: "a client that waits for a lock misses the deletion of the key before its own",
    edits: [
      {
        in: "viewsOf",
        find: "{ prefix: true, startRevision }",
        replace: "{ prefix: true, startRevision: startRevision + 1 }",
      },
    ],
    probe: LOCKS,
  },
  {
    id: "q-count-two",
    what: "a key that is not alone in its queue holds the lock at once",
    edits: [{ in: "LockService.enqueue", find: "queue?.more === false", replace: "queue !== undefined" }],
    probe: lockCase("claim"),
  },
  {
    id: "q-late-notice",
    what: "a notice counts after the lease's deadline",
    edits: [{ in: "acquireOnOwnLease", find: "holder.isHeld", replace: "true" }],
    probe: lockCase("late-grant"),
  },
  {
    id: "q-deadline-from-retry",
    what: "the TTL runs from the retry, although an earlier attempt granted the lease",
    edits: [{ in: "OwnLeaseWaiter.#grant", find: "? startedAt +", replace: "? sentAt +" }],
    probe: lockCase("late-grant"),
  },
  {
    id: "q-deadline-from-response",
    what: "the TTL runs from the response to the grant",
    edits: [
      {
        in: "OwnLeaseWaiter.#grant",
        find: ": sentAt + grantedTtl",
        replace: ": this.#client.host.clock.now() + grantedTtl",
      },
      {
        in: "acquireOnOwnLease",
        find: "revision: header.revision, sentAt }",
        replace: "revision: header.revision, sentAt: clock.now() }",
      },
    ],
    probe: lockCase("late-grant"),
  },
  {
    id: "q-revoke-overtakes",
    what: "a caller that gives up does not wait for its write in flight",
    edits: [{ in: "OwnLeaseWaiter.leave", find: "await this.#entering!.catch(() => {});", replace: "" }],
    probe: handover("this release.*an abort at any time leaves no key and no lease"),
  },
  {
    id: "q-lease-reused",
    what: "a rejected write is retried with a lease whose revoke may be in flight",
    edits: [{ in: "OwnLeaseWaiter.#attempt", find: "return error;", replace: "throw error;" }],
    probe: handover("this release.*is retried with another lease"),
  },
  {
    id: "q-signal-after-release",
    what: "the holder's signal aborts only after the release",
    edits: [
      { in: "SharedLockHandle.#giveUp", find: "this.#stopWork.abort(released);", replace: "" },
      { in: "SharedLockHandle.constructor", find: "this.#stopWork.abort(() => held.ended.reason);", replace: "" },
    ],
    probe: lockCase("claim"),
  },
  {
    id: "q-notice-second",
    what: "the member notifies the second waiter",
    edits: [
      { in: "QueueView.#turnOf", find: "oldest.token === token", replace: "(oldest === own || oldest.newer === own)" },
    ],
    probe: lockCase("mixed-three"),
  },
  {
    id: "q-notice-missed",
    what: "a view misses the revision after its read",
    edits: [{ in: "QueueView.open", find: "revision + 1", replace: "revision + 2" }],
    probe: lockCase("claim"),
  },
  {
    id: "q-notice-stale-view",
    what: "a view that has not seen a key yet reports it as deleted",
    edits: [{ in: "QueueView.#turnOf", find: "this.#revision < token", replace: "this.#revision === 0" }],
    probe: lockCase("stale"),
  },
  {
    id: "q-notice-stale-read",
    what: "a member that has not applied a key yet reports it as deleted",
    edits: [{ in: "LockService.awaitTurn", find: "read.header.revision < token", replace: "false" }],
    probe: lockCase("stale"),
  },
  {
    id: "q-notice-too-early",
    what: "a view notifies before it has applied the whole revision",
    edits: [
      {
        in: "QueueView.#update",
        find: "this.#revision = kv.modRevision;",
        replace: "this.#revision = kv.modRevision;\nfor (const one of this.#waiters.keys()) this.#notify(one);",
      },
    ],
    probe: handover("does not go to a waiter whose key is deleted together"),
  },
  {
    id: "q-notice-other-key",
    what: "a notice does not name the key's create revision",
    edits: [
      {
        in: "LockService.awaitTurn",
        find: "result.kvs[0]?.createRevision !== token",
        replace: "result.kvs[0] === undefined",
      },
      { in: "QueueView.#turnOf", find: "entry?.token === token ? entry : undefined", replace: "entry" },
      { in: "QueueView.#turnOf", find: "oldest.token === token", replace: "oldest === own" },
    ],
    probe: handover("deleted and written again"),
  },
  {
    id: "q-notice-confirms",
    what: "an old notice counts as a confirmation of the key",
    edits: [{ in: "ClientLockHost.#poll", find: "isRecent ?", replace: "true ?" }],
    probe: handover("is not used if the key was last confirmed long ago"),
  },
  {
    id: "q-poll-stale",
    what: "a poll does not confirm the key with a linearizable read",
    edits: [
      { in: "LockService.awaitTurn", find: "{ ...own, serializable }", replace: "{ ...own, serializable: true }" },
    ],
    probe: handover("from a partitioned member"),
  },
  {
    id: "q-poll-permission",
    what: "a poll needs no permission for the queue",
    edits: [
      { in: "mayReadQueue", find: "permissions.read(prefix, prefixEnd(prefix))", replace: "true" },
      {
        in: "LockService.awaitTurn",
        find: "const { user, signal, timeoutMs } = options;",
        replace: "options = { ...options, user: SYSTEM_USER };\nconst { user, signal, timeoutMs } = options;",
      },
    ],
    probe: handover("requires permission to read the queue"),
  },
  {
    id: "q-revoke-any-key",
    what: "the revoke counts a key that was deleted and written again",
    edits: [{ in: "applyLeaseRevoke", find: "=== createRevision) matched", replace: "> 0) matched" }],
    probe: handover("this release.*the release reports a key that was deleted"),
  },
  {
    id: "q-count-walks",
    what: "counting a queue visits all its keys",
    edits: [{ in: "isPlainCount", find: "access.countOnly !== true", replace: "true" }],
    probe: handover("of the lock service is served in order"),
  },
  {
    id: "f-does-not-listen",
    what: "a member without data starts although another one has seen it with data",
    edits: [{ in: "FirstStart.connected", find: "this.#sawData.has(peer)", replace: "false" }],
    probe: FIRST_STARTS,
  },
  {
    id: "f-majority-is-enough",
    what: "a member without data starts before all others have responded",
    edits: [{ in: "FirstStart.connected", find: "this.#missing.size === 0", replace: "this.#missing.size <= 1" }],
    probe: FIRST_STARTS,
  },
  {
    id: "f-remembers-nobody",
    what: "members do not remember which others they have seen with data",
    edits: [{ in: "isNewlySeen", find: "holdsData && !seenMembers.has(peer)", replace: "false" }],
    probe: FIRST_STARTS,
  },
  pilot(
    "forgets-outgoing-voter",
    "members forget that they have seen a removed voter with data, although it still counts in a joint configuration",
    { in: "Membership.isGone", find: "!isMember(this.conf, peer)", replace: "true" },
    "seen the outgoing voter with data",
  ),
  {
    id: "f-forgets-before-compaction",
    what: "the WAL forgets a seen member although a restart may begin with a state in which it is still a member",
    edits: [
      {
        in: "Wal.#next",
        find: "(this.#forgetAt.get(id) ?? Infinity) <= state.base.index",
        replace: "this.#forgetAt.has(id)",
      },
    ],
    probe: { kind: "rule", file: "test/unit/conformance/wal.test.ts", name: "only when its removal is compacted" },
  },
  pilot(
    "hello-grows",
    "the hello has each member that has ever joined",
    { in: "Membership.isGone", find: "this.rejects(peer)", replace: "false" },
    "outlives 40 replicas",
    "many-replicas",
  ),
  {
    id: "f-last-words",
    what: "a member without data starts although another one has just said that it has seen it with data",
    edits: [{ in: "FirstStart.mayStart", find: "this.#dataLostError === undefined", replace: "true" }],
    probe: FIRST_STARTS,
  },
  {
    id: "s-applies-what-it-was-handed",
    what: "the proposer applies the caller's object, the others the bytes made of it",
    edits: [
      {
        in: "prepareEnvelope",
        find: "user, command }",
        replace: "user, command: envelope.command }",
      },
    ],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/entry-codec.test.ts",
      name: "applies the entry's bytes, whatever happens to the object that it was",
    },
  },
  {
    id: "s-hands-out-its-lists",
    what: "an application in the member's process gets the member's own lists",
    edits: [{ in: "copyResult", find: "cloneResult(result)", replace: "result" }],
    probe: {
      kind: "rule",
      file: "test/robustness/simulation/mutating-callers.test.ts",
      name: "mutating arguments and results has no effect on the cluster",
    },
  },
  {
    id: "u-forgotten-branch",
    what: "a transaction needs no permission for the branch that is not taken",
    edits: [{ in: "mayRunTxn", find: "&& failure.every(mayRun)", replace: "" }],
    probe: PERMISSIONS,
  },
  {
    id: "u-checked-once",
    what: "a write is authorized when it is received, but not at its position in the log",
    edits: [
      {
        in: "StateMachine.#work",
        find: "this.access.authorize(envelope.user, envelope.command)",
        replace: "undefined as StoreError | undefined",
      },
    ],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/access.test.ts",
      name: "a write is authorized against the users at its position in the log",
    },
  },
  {
    id: "u-old-rights",
    what: "a user's permissions stay cached after roles change",
    edits: [{ in: "Users.#save", find: "this.permissions = new Map();", replace: "" }],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/access.test.ts",
      name: "is applied once its user has permission, because the rejection is not",
    },
  },
  {
    id: "u-watch-goes-on",
    what: "a watch continues after its user has lost the permission",
    edits: [{ in: "Watches.onApplied", find: "this.#checkAll()", replace: "void 0" }],
    probe: PERMISSIONS,
  },
  {
    id: "u-restore-forgets",
    what: "a restored cluster has no users, and is open to everybody",
    edits: [{ in: "restoredPayload", find: "withoutUsers ? undefined : payload", replace: "undefined" }],
    probe: {
      kind: "rule",
      file: "test/unit/raft-host/restore.test.ts",
      name: "a restored cluster has its users, and still requires authentication",
    },
  },
  {
    id: "u-answers-anybody",
    what: "a retried write returns its response to a user that did not send it",
    edits: [{ in: "StateMachine.#work", find: "this.clientSessions.userOf(clientId) !== user", replace: "false" }],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/access.test.ts",
      name: "returns its response only to the user that sent it",
    },
  },
  {
    id: "x-new-number",
    what: "a write that may have been applied gets a new sequence number once the client session has expired",
    edits: [{ in: "nextStep", find: 'wasUnknown ? "fail" : "retryAsNew"', replace: '"retryAsNew"' }],
    probe: ONCE,
  },
  {
    id: "x-refused-for-good",
    what: "a call is reported as rejected because of its last attempt, though an earlier one is applied",
    edits: [{ in: "finalError", find: "!wasUnknown", replace: "true" }],
    probe: ONCE,
  },
  {
    id: "x-late-copy",
    what: "a duplicate write that arrives after its result was acknowledged is applied again",
    edits: [{ in: "ClientSessions.lookup", find: "sequence < lowest", replace: "false" }],
    probe: ONCE,
  },
  {
    id: "x-forwarded-is-lost",
    what: "a member says that a command that it has forwarded is not applied, because there is a new leader",
    edits: [
      {
        in: "Proposals.newTermApplied",
        find: 'new StoreError("LEADER_CHANGED", { outcome: "unknown" })',
        replace: 'new StoreError("LEADER_CHANGED")',
      },
    ],
    probe: ONCE,
  },
  {
    id: "x-not-saved",
    what: "a client's writes after the first flush are not persisted",
    edits: [{ in: "ClientSessions.save", find: "client.isDirty = false;", replace: "" }],
    probe: ONCE,
  },
  {
    id: "x-snapshot-has-nothing",
    what: "a member says that a command is not applied, because a snapshot has replaced its log",
    edits: [
      {
        in: "Proposals.replaced",
        find: 'new StoreError("LEADER_CHANGED", { outcome: "unknown" })',
        replace: 'new StoreError("LEADER_CHANGED")',
      },
    ],
    probe: ONCE,
  },
  {
    id: "x-late-is-refused",
    what: "a call that timed out is reported as not applied",
    edits: [
      {
        in: "Proposals.expire",
        find: 'new StoreError("TIMEOUT", { outcome: "unknown" })',
        replace: 'new StoreError("TIMEOUT")',
      },
    ],
    probe: ONCE,
  },
  {
    id: "l-renewed-too-late",
    what: "a keep-alive renews a lease whose revoke is already proposed",
    edits: [{ in: "Expiry.renew", find: 'return "revoking";', replace: "this.revokeRejected(lease, now);" }],
    probe: LEASE,
  },
  {
    id: "l-checkpoint-stays",
    what: "a new leader counts from a checkpoint that is older than the last renewal",
    edits: [{ in: "Expiry.renew", find: "this.#checkpointing?.has(lease.id) === true", replace: "false" }],
    probe: LEASE,
  },
  {
    id: "l-clock-charges-checkpoint",
    what: "a lease is charged for the time between the last entry and its checkpoint",
    edits: [
      { in: "applyLeaseCheckpoint", find: "lessor.advanceClock(command.clock);", replace: "" },
      { in: "applyLeaseCheckpoint", find: "return {", replace: "lessor.advanceClock(command.clock); return {" },
    ],
    probe: { kind: "small", cases: ["leases/clock-pause"] },
  },
  {
    id: "l-clock-charges-renewal",
    what: "a renewal between two entries leaves the checkpoint, which the lease clock then shortens",
    edits: [{ in: "Expiry.renew", find: "lease.expiresAt !== NO_CHECKPOINT", replace: "false" }],
    probe: { kind: "small", cases: ["leases/clock"] },
  },
  {
    id: "l-inherits-checkpoint",
    what: "a lease gets the checkpoint of an earlier lease with its id",
    edits: [{ in: "Lessor.checkpoint", find: "this.lookupGrant(grant)", replace: "this.lookup(grant.id)" }],
    probe: { kind: "small", cases: ["leases/grant-again-election"] },
  },
  {
    id: "l-inherits-revoke",
    what: "a lease expires with an earlier lease that had its id",
    edits: [{ in: "applyLeaseRevoke", find: "lessor.lookupGrant(command)", replace: "lessor.lookup(id)" }],
    probe: { kind: "small", cases: ["leases/grant-again"] },
  },
  {
    id: "l-serial-not-saved",
    what: "a restart forgets the last serial number",
    edits: [
      { in: "StateMachine.save", find: "...this.lessor.counters", replace: "...this.lessor.counters, lastSerial: 0" },
    ],
    probe: { kind: "rule", file: "test/unit/state-machine/leases.test.ts", name: "by expiry skips a later lease" },
  },
  {
    id: "l-serial-not-restored",
    what: "a restore forgets the last serial number",
    edits: [{ in: "recordsOf", find: "leaseClock: 0", replace: "leaseClock: 0, lastSerial: 0" }],
    probe: { kind: "rule", file: "test/unit/raft-host/restore.test.ts", name: "a restored state has bumped" },
  },
  {
    id: "l-serial-wraps-to-none",
    what: "a lease gets the serial number of a free slot",
    edits: [
      { in: "Lessor.grant", find: "(this.#lastSerial % SERIAL_MAX) + 1", replace: "(this.#lastSerial + 1) >>> 0" },
    ],
    probe: { kind: "rule", file: "test/unit/lease/lessor.test.ts", name: "serial numbers wrap" },
  },
  {
    id: "l-overtakes-expiry",
    what: "a keep-alive overtakes the committed expiry of its lease",
    edits: [{ in: "revokedLeases", find: ' || command.kind === "leaseExpire"', replace: "" }],
    probe: {
      kind: "rule",
      file: "test/unit/raft-host/pending-revokes.test.ts",
      name: "the revokes in a group are found",
    },
  },
  {
    id: "l-negative-ttl",
    what: "a lease that a keep-alive still renews reports a negative TTL",
    edits: [{ in: "Expiry.timeToLive", find: "Math.max(0,", replace: "Math.max(-Infinity," }],
    probe: { kind: "rule", file: "test/unit/server/lease-expiry.test.ts", name: "an overdue lease has a TTL of 0" },
  },
  {
    id: "l-revokes-ignore-keys",
    what: "a write waits for 2,048 revokes, however many keys they delete",
    edits: [{ in: "LeaseExpirer.#revokeDue", find: "keys < REVOKED_KEYS_MAX", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/server/lease-expiry.test.ts", name: "bounds the keys in flight" },
  },
  {
    id: "l-large-leases-expire-slowly",
    what: "only a few large leases expire in each round trip",
    edits: [{ in: "LeaseExpirer.#revokeDue", find: "REVOKES_MIN", replace: "1" }],
    probe: { kind: "rule", file: "test/unit/server/lease-expiry.test.ts", name: "bounds the keys in flight" },
  },
  {
    id: "l-revoked-keys-stay-in-flight",
    what: "the keys of a revoke still count after its end",
    edits: [{ in: "LeaseExpirer.#revoke", find: "primary.keysInFlight -= keyCount;", replace: "" }],
    probe: { kind: "rule", file: "test/unit/server/lease-expiry.test.ts", name: "bounds the keys in flight" },
  },
  {
    id: "l-rejected-checkpoint-waits",
    what: "rejected checkpoints wait for a whole interval",
    edits: [{ in: "LeaseExpirer.#checkpointDue", find: 'settled("rejected")', replace: 'settled("applied")' }],
    probe: { kind: "rule", file: "test/unit/server/lease-expiry.test.ts", name: "retries a rejected entry" },
  },
  {
    id: "own-has-client-limits",
    what: "the limits for clients reject the leader's checkpoints",
    edits: [{ in: "RaftHost.submit", find: "if (!isOwn) this", replace: "if (true) this" }],
    probe: { kind: "rule", file: "test/robustness/simulation/own-proposals.test.ts", name: "a low maxRequestBytes" },
  },
  {
    id: "own-counts-for-clients",
    what: "expiries in flight get a client's write rejected",
    edits: [{ in: "RaftHost.#checkClientLimits", find: " - proposals.own.count", replace: "" }],
    probe: { kind: "rule", file: "test/robustness/simulation/own-proposals.test.ts", name: "maxPendingProposals" },
  },
  {
    id: "own-bytes-count-for-clients",
    what: "the bytes of expiries in flight get a client's write rejected",
    edits: [{ in: "RaftHost.#checkClientLimits", find: " - proposals.own.bytes", replace: "" }],
    probe: { kind: "rule", file: "test/robustness/simulation/own-proposals.test.ts", name: "maxPendingBytes" },
  },
  {
    id: "own-backlog-counts-for-clients",
    what: "unapplied expiries get a client's write rejected",
    edits: [{ in: "RaftHost.submit", find: " - applier.expiryBacklog", replace: "" }],
    probe: { kind: "rule", file: "test/robustness/simulation/own-proposals.test.ts", name: "applies slowly" },
  },
  {
    id: "format-older-directory",
    what: "a start opens the databases of an older format",
    edits: [{ in: "decodeSlot", find: "version !== SLOT_VERSION", replace: "version > SLOT_VERSION" }],
    probe: { kind: "rule", file: "test/e2e/upgrade/older-formats.test.ts", name: "a killed member" },
  },
  {
    id: "format-older-snapshot",
    what: "a snapshot file of an older format is read",
    edits: [{ in: "readSnapshotFile", find: "next[0] !== VERSION", replace: "next[0]! > VERSION" }],
    probe: { kind: "rule", file: "test/e2e/upgrade/older-formats.test.ts", name: "a snapshot file" },
  },
  {
    id: "seal-waits-for-hung-upload",
    what: "a log upload that hangs outlasts the snapshot that a seal has let finish, and the stop",
    edits: [
      {
        in: "Backups.uploadSeal",
        find: "(this.#keptCalls)",
        replace: "(this.#finishesSnapshot ? this.#keptCalls : [])",
      },
    ],
    probe: {
      kind: "rule",
      file: "test/robustness/simulation/deploy-uploads.test.ts",
      name: "does not outlast the stop",
    },
  },
  {
    id: "format-older-target",
    what: "a target of an older format is used",
    edits: [{ in: "decodeMarker", find: "version !== FORMAT", replace: "version > FORMAT" }],
    probe: { kind: "rule", file: "test/unit/backup/names.test.ts", name: "golden bytes of a marker" },
  },
  {
    id: "l-clock-adds-up",
    what: "the times of entries add up, so the same time is charged twice",
    edits: [{ in: "Lessor.advanceClock", find: "this.#clock = clock;", replace: "this.#clock += clock;" }],
    probe: { kind: "small", cases: ["leases/clock-pause"] },
  },
  {
    id: "l-clock-entries-queue",
    what: "entries queue up in a pause, and a renewal overlooks the checkpoints of the first",
    edits: [{ in: "Expiry.checkpointsDue", find: "this.#checkpointing !== undefined", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "wait for the entry in flight" },
  },
  {
    id: "l-clock-deposed-leader",
    what: "the entry of a deposed leader advances the lease clock",
    edits: [{ in: "applyLeaseCheckpoint", find: "command.term !== term", replace: "false" }],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/leases.test.ts",
      name: "of a deposed leader changes nothing",
    },
  },
  {
    id: "l-clock-first-entry",
    what: "the first entry of a new leader charges an interval more than it has led",
    edits: [
      {
        in: "Expiry.checkpointsDue",
        find: "this.#secondsUntil(at)",
        replace: "this.#secondsUntil(at + this.#checkpointIntervalMs)",
      },
    ],
    probe: { kind: "small", cases: ["leases/clock-leaders"] },
  },
  {
    id: "l-clock-lazy-timer",
    what: "a timer that starts late is charged for the time since the election twice",
    edits: [{ in: "Expiry.deadlineOf", find: "this.#promotedClock", replace: "this.#lessor.clock" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "is not charged twice" },
  },
  {
    id: "l-clock-half-restored",
    what: "a restore resets the lease clock, but not the checkpoints",
    edits: [{ in: "restoredPayload", find: "expiresAt: NO_CHECKPOINT,", replace: "" }],
    probe: { kind: "rule", file: "test/unit/raft-host/restore.test.ts", name: "full lease TTLs and the new members" },
  },
  {
    id: "l-clock-not-saved",
    what: "a restart forgets the lease clock",
    edits: [
      { in: "StateMachine.save", find: "...this.lessor.counters", replace: "...this.lessor.counters, leaseClock: 0" },
    ],
    probe: {
      kind: "rule",
      file: "test/unit/state-machine/leases.test.ts",
      name: "counts from the lease clock of its own entry",
    },
  },
  {
    id: "l-clock-rounds-up",
    what: "the lease clock is ahead of the time that has passed",
    edits: [{ in: "Expiry.checkpointsDue", find: "Math.floor", replace: "Math.ceil" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "round the lease clock down" },
  },
  {
    id: "l-clock-no-minimum",
    what: "a new leader gives a lease less than five minutes",
    edits: [{ in: "Expiry.deadlineOf", find: "* 1000, this.#checkpointIntervalMs)", replace: "* 1000, 0)" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "gets five minutes" },
  },
  {
    id: "l-clock-never-idle",
    what: "the lease clock advances although no lease has a checkpoint",
    edits: [{ in: "Expiry.#isClockDue", find: ".expiresAt !== NO_CHECKPOINT", replace: ".exists" }],
    probe: { kind: "rule", file: "test/unit/lease/expiry.test.ts", name: "leave the store idle" },
  },
  {
    id: "l-leads-too-soon",
    what: "a new leader counts before it knows the checkpoints of the old one",
    edits: [{ in: "LeaseExpirer.onRoleChange", find: "machine.applied.term !== term", replace: "false" }],
    probe: LEASE,
  },
  {
    id: "l-nobody-counts",
    what: "a new leader starts no timer for the leases that it finds",
    edits: [{ in: "Expiry.adopt", find: "this.deadlineOf(lease)", replace: "void lease" }],
    probe: LEASE,
  },
  {
    id: "l-answered-by-another",
    what: "a deposed leader acknowledges a renewal because the new leader has confirmed its read",
    edits: [
      {
        in: "PrimaryLessorService.#keepAlive",
        find: "this.#requireCurrent(primary); this.renewed",
        replace: "this.renewed",
      },
    ],
    probe: LEASE,
  },
  // Each of these mutants still reads its own output. Only the recorded bytes detect them.
  {
    id: "f-log",
    what: "records of the log have the term and the commit index in another order",
    edits: [
      {
        in: "encodeRecord",
        find: "writeCounter(bytes, 68, hardState.term);",
        replace: "writeCounter(bytes, 84, hardState.term);",
      },
      {
        in: "encodeRecord",
        find: "writeCounter(bytes, 84, hardState.commit);",
        replace: "writeCounter(bytes, 68, hardState.commit);",
      },
    ],
    probe: { kind: "rule", file: "test/unit/storage/wal-record.test.ts", name: "golden bytes" },
  },
  {
    id: "f-state",
    what: "leases are stored with their two times in another order",
    edits: [
      {
        in: "encodeLease",
        find: "writeCounter(bytes, 1, grantedTtl);\n  writeCounter(bytes, 9,",
        replace: "writeCounter(bytes, 9, grantedTtl);\n  writeCounter(bytes, 1,",
      },
    ],
    probe: { kind: "rule", file: "test/unit/state-machine/records.test.ts", name: "golden bytes" },
  },
  {
    id: "f-hello",
    what: "the peer handshake has a new version",
    edits: [{ in: "encodeHello", find: "bytes[0] = VERSION;", replace: "bytes[0] = VERSION + 1;" }],
    probe: { kind: "rule", file: "test/unit/raft-host/hello.test.ts", name: "golden bytes" },
  },
  {
    id: "f-backup",
    what: "the parts of a backup have another version",
    edits: [{ in: "encodeChunk", find: "CHUNK_VERSION", replace: "0" }],
    probe: { kind: "rule", file: "test/unit/storage/snapshot-format.test.ts", name: "golden bytes" },
  },
  {
    id: "ws-length",
    what: "a frame of 126 bytes gets the short form of the length",
    edits: [{ in: "withHead", find: "length < 126", replace: "length <= 126" }],
    probe: { kind: "rule", file: "test/unit/transport/websocket.test.ts", name: "frames of every length" },
  },
  tableScan(
    "oldest-version",
    "a scan of the tables returns a record that was overwritten",
    { in: "compareEntries", find: "b.sequence - a.sequence", replace: "a.sequence - b.sequence" },
    "has the newest version",
  ),
  tableScan(
    "after-write",
    "a scan reads the tables although they lack a write",
    { in: "NodeDatabase.#withScan", find: "this.#isWritten ?", replace: "false ?" },
    "is not used after a write",
  ),
  tableScan(
    "repeats-records",
    "after a failed scan of the tables, LevelDB's iterator begins again",
    {
      in: "ScanIterator.#next",
      find: "this.#fallback.seek(concatBytes([this.#lastKey, Uint8Array.of(0)]));",
      replace: ";",
    },
    "if a table is gone",
  ),
  descriptors(
    "any-error",
    "any failed write is retried",
    { in: "DescriptorRetry.run", find: " || !isDescriptorShortage(error)", replace: "" },
    SIMULATED_SHORTAGE,
    "any other error",
  ),
  descriptors(
    "for-ever",
    "the retries never end",
    { in: "DescriptorRetry.run", find: "clock.now() >= deadline", replace: "false" },
    SIMULATED_SHORTAGE,
    "after a minute",
  ),
  descriptors(
    "no-deletes",
    "a batch is sent again without its deletes",
    { in: "RecordingWriter.writeAgain", find: "writer.del(key)", replace: "void key" },
    SIMULATED_SHORTAGE,
    "same batch again",
  ),
  descriptors(
    "close-waits",
    "a close waits for descriptors",
    { in: "RaftHost.close", find: "this.#parts.dir.retry.stop();", replace: "" },
    SIMULATED_SHORTAGE,
    "a close ends the wait",
  ),
  descriptors(
    "replica-waits",
    "a replica without a member waits for descriptors to close",
    { in: "Lifecycle.#update", find: "this.#host.retry.stop()", replace: "void 0" },
    SIMULATED_SHORTAGE,
    "can close",
  ),
  descriptors(
    "any-file",
    "a write is retried although LevelDB keeps its error",
    { in: "writeError", find: "path, isUnwritten", replace: "path, true" },
    REAL_SHORTAGE,
    "background compaction",
  ),
  descriptors(
    "skips",
    "a read that has skipped a table succeeds",
    { in: "NodeIterator.requireNoSkips", find: "throw this.#shortage", replace: "return" },
    REAL_SHORTAGE,
    "skipped table",
  ),
  descriptors(
    "stream",
    "a stream reports a skipped table as corruption",
    { in: "streamOf", find: "await iterator.close();", replace: "" },
    REAL_SHORTAGE,
    "skipped table",
  ),
  descriptors(
    "scan",
    "a scan reports a skipped table as corruption",
    { in: "StateScan.run", find: "await iterator.close();", replace: "" },
    REAL_SHORTAGE,
    "skipped table",
  ),
  descriptors(
    "unverified",
    "tables that cannot be listed count as verified",
    { in: "readManifest", find: "isOutOfDescriptors(error)", replace: "false" },
    REAL_SHORTAGE,
    "skipped table",
  ),
  descriptors(
    "no-reserve",
    "a synchronous read gets no descriptor",
    { in: "NodeDisk.lock", find: "this.#reserve.open();", replace: "" },
    REAL_SHORTAGE,
    "stay readable",
  ),
  descriptors(
    "compacts",
    "a manual compaction begins without descriptors",
    { in: "NodeDatabase.compact", find: "freeDescriptors(0) < COMPACTION_FDS", replace: "false" },
    REAL_SHORTAGE,
    "no manual compaction",
  ),
  {
    id: "leveldb-snapshot-is-held",
    what: "LevelDB compacts under the snapshot of a reader",
    edits: [{ in: "withBriefSnapshot", find: "void snapshot.close();", replace: "" }],
    probe: { kind: "rule", file: "test/unit/storage/leveldb-readers.test.ts", name: "splits no key during a scrub" },
  },
  {
    id: "leveldb-implicit-snapshot",
    what: "an iterator gets a snapshot of its own from the binding",
    edits: [{ in: "NodeIterator.constructor", find: "{ ...options, snapshot }", replace: "options" }],
    probe: { kind: "rule", file: "test/unit/storage/leveldb-readers.test.ts", name: "during a plain iterator" },
  },
  {
    id: "leveldb-iterator-during-a-write",
    what: "a prefetch creates an iterator while a flush is in flight",
    edits: [{ in: "StateBackend.readAhead", find: "pin?.snapshot ?? ", replace: "" }],
    probe: { kind: "rule", file: "test/unit/storage/leveldb-readers.test.ts", name: "no reader creates an iterator" },
  },
  {
    id: "leveldb-reader-does-not-seek",
    what: "a reader of a snapshot continues where another reader has stopped",
    edits: [{ in: "IteratorSnapshot.#takeTurns", find: "this.#shared.seek(position);", replace: "" }],
    probe: { kind: "rule", file: "test/unit/storage/leveldb-readers.test.ts", name: "share the pin of a flush" },
  },
  {
    id: "leveldb-readers-overlap",
    what: "the readers of a snapshot do not take turns",
    edits: [{ in: "IteratorSnapshot.#takeTurns", find: "this.#inTurn(() => read(count))", replace: "read(count)" }],
    probe: { kind: "rule", file: "test/unit/storage/leveldb-readers.test.ts", name: "share the pin of a flush" },
  },
  {
    id: "reclaim-writes-a-record",
    what: "space reclamation writes to the state, although the member survives its errors",
    edits: [
      {
        in: "SpaceTracker.reclaim",
        find: "this.#mergeRanges();",
        replace: 'await database.batch([{ kind: "del", key: revisionKey(0, 0) }], { sync: false });',
      },
    ],
    probe: { kind: "rule", file: "test/unit/storage/reclaim.test.ts", name: "writes no record" },
  },
  {
    id: "overflow-stale-read",
    what: "a read misses the changes after very many others",
    edits: [{ in: "BufferedWrites.get", find: "this.overflow.get(key) ?? ", replace: "" }],
    probe: { kind: "rule", file: "test/unit/conformance/state.test.ts", name: "after very many others" },
  },
  {
    id: "overflow-stale-cache",
    what: "the cache keeps a record that was changed after very many others",
    edits: [{ in: "StateBackend.#flush", find: " || !overflow.isEmpty", replace: "" }],
    probe: { kind: "rule", file: "test/unit/conformance/state.test.ts", name: "after very many others" },
  },
  {
    id: "sn-lost",
    what: "a received state with a lost write becomes the live one",
    edits: [
      { in: "SnapshotReceiver.#requireAllWrites", find: "this.#firstKeys.every", replace: "this.#firstKeys.some" },
    ],
    probe: {
      kind: "rule",
      file: "test/unit/storage/failed-writes.test.ts",
      name: "a received state is rejected if the disk has lost one of its pages",
    },
  },
  {
    id: "sn-order",
    what: "a block that is sent whole overtakes the revisions before it",
    edits: [{ in: "Packer.addBlock", find: "this.end();", replace: "" }],
    probe: { kind: "rule", file: "test/unit/conformance/state.test.ts", name: "keeps the order of blocks" },
  },
  {
    id: "sn-dropped",
    what: "a block is sent whole although revisions in it are dropped",
    edits: [{ in: "Unpacker.isWhole", find: "this.#notes.size === 0", replace: "true" }],
    probe: {
      kind: "rule",
      file: "test/unit/conformance/state.test.ts",
      name: "transfers records, position and checksums",
    },
  },
  {
    id: "sn-refers",
    what: "a block is sent whole although its values are elsewhere",
    edits: [{ in: "Unpacker.isWhole", find: "> HAS_POINTERS", replace: "> 255" }],
    probe: {
      kind: "rule",
      file: "test/unit/storage/value-log.test.ts",
      name: "are all in a snapshot, however many segments are collected meanwhile",
    },
  },
  {
    id: "sn-early",
    what: "a member gets a snapshot from before it was added",
    edits: [{ in: "SnapshotSender.#stream", find: "!isMember(conf, to)", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/raft-host/snapshots.test.ts", name: "no snapshot yet" },
  },
  {
    id: "d-log",
    what: "LevelDB gets a log that it cannot read",
    edits: [{ in: "openVerified", find: "await requireReadableLogs(directory);", replace: ";" }],
    probe: { kind: "rule", file: "test/unit/platform/node-disk.test.ts", name: "log cannot be read" },
  },
  {
    id: "d-starve",
    what: "the driver skips the batch delay for a single caller repeatedly within one event loop iteration",
    edits: [{ in: "Driver.propose", find: "this.#hasCommitted = false;", replace: "" }],
    probe: {
      kind: "rule",
      file: "test/unit/raft-host/event-loop.test.ts",
      name: "a caller that immediately retries a rejected command does not starve",
    },
  },
  property("stm", "app-stm-twice", "overlapping reads of one key in an stm are sent twice", {
    in: "Attempt.#read",
    find: "this.#reading.get(name) ?? this.#startRead([name])",
    replace: "this.#reads.has(name) ? undefined : this.#startRead([name])",
  }),
  property("stm", "app-stm-snapshot", "a read of an stm does not wait for the revision of the first read", {
    in: "Attempt.#load",
    find: "while (this.#pinning !== undefined) await this.#pinning;",
    replace: "",
  }),
  property("stm", "app-stm-keys", "a key that an stm reads and writes takes two compares", {
    in: "Attempt.#conflicts",
    find: "if (!this.#reads.has(name))",
    replace: "",
  }),
  property("initializeOnce", "app-once-limit", "the caller's limit cancels the record of a finished job", {
    in: "initializeOnce",
    find: "await fn(lock);",
    replace: "await fn(lock); context.throwIfEnded();",
  }),
  property("locks", "app-holder-deleted", "a holder follows only its lease", {
    in: "followKey",
    find: "kv !== undefined && isOurs(kv)",
    replace: "true",
  }),
  property("locks", "app-holder-watch", "a holder does not watch its key", {
    in: "followKey",
    find: 'check(type === "put" ? kv : undefined)',
    replace: ";",
  }),
  property("present", "app-present-deleted", "a registered key that is deleted stays deleted", {
    in: "EphemeralKey.#register",
    find: "lost: () => void session[Symbol.asyncDispose]()",
    replace: "lost: () => {}",
  }),
  {
    id: "app-present-old-lease",
    what: "a live process leaves its key to a lease that nobody can renew",
    edits: [{ in: "EphemeralKey.#mayBeAlive", find: "return false;", replace: "return true;" }],
    probe: { kind: "rule", file: "test/robustness/simulation/after-recovery.test.ts", name: "registering again" },
  },
  suspend(
    "not-counted",
    "a holder keeps its lock through a suspend",
    { in: "ClientClock.now", find: "monotonic + this.#suspendedMs", replace: "monotonic" },
    "loses its lock in a suspend",
  ),
  suspend(
    "trusts-wall-clock",
    "a step of the wall clock counts as a suspend",
    { in: "ClientClock.#countSuspend", find: "Math.min(wallGap, ahead.least - before)", replace: "wallGap" },
    "smaller of both gaps",
  ),
  suspend(
    "timers-stay",
    "timers do not count a suspend, so a signal aborts late",
    { in: "ClientClock.after", find: "ms <= CHECK_MS", replace: "true" },
    "due fires before a new one",
  ),
  suspend(
    "late-deadlines",
    "after a suspend, a deadline is later than performance.now() allows",
    { in: "suspendedMsOf", find: "clock.suspendedMs?.() ?? 0", replace: "0" },
    "still gives deadlines",
  ),
  concurrency(
    "present-no-lease",
    "a later registration overwrites a key without a lease",
    { in: "EphemeralKey.#mayBeAlive", find: "lease === NO_LEASE", replace: "false" },
    "ephemeral-key",
    "without a lease",
  ),
  concurrency(
    "present-displaced",
    "a displaced ephemeral key never registers again",
    { in: "EphemeralKey.#tryRegister", find: "return false;", replace: "return true;" },
    "ephemeral-key",
    "registers again when",
  ),
  concurrency(
    "present-renews-rival",
    "a displaced ephemeral key renews the other lease while it waits",
    {
      in: "EphemeralKey.#waitUntilGone",
      find: "if (result.count === 0) return;",
      replace: "return await context.pause(timeoutMs);",
    },
    "ephemeral-key",
    "the other one crashes",
  ),
  concurrency(
    "present-drops-last",
    "the last value of an ephemeral key is dropped when its caller stops waiting",
    { in: "EphemeralKey.set", find: "change !== this.#newest", replace: "true" },
    "ephemeral-key",
    "ends on time",
  ),
  concurrency(
    "present-wrong-outcome",
    "a value of an ephemeral key that was written is reported as rejected",
    { in: "EphemeralKey.set", find: 'change.isUncertain ? "unknown" : undefined', replace: "undefined" },
    "ephemeral-key",
    "not reported as rejected",
  ),
  concurrency(
    "follow-compacted",
    "a holder waits for its next read after its watch has missed events",
    { in: "followKey", find: 'StoreError.is(error, "COMPACTED")', replace: "false" },
    "ownership",
    "notices at once",
  ),
  concurrency(
    "once-own-queue",
    "initializeOnce takes the keys below its name for waiters",
    { in: "initializeOnce", find: "acquire(ownLock, context)", replace: "acquire(key, context)" },
    "initialize-once",
    "writes below its name",
  ),
  concurrency(
    "fence-namespace",
    "a fence is always false in another namespace",
    { in: "resolveFence", find: "equalBytes(lockPrefix, prefix)", replace: "true" },
    "namespace-fence",
    "is rejected in any other",
  ),
  concurrency(
    "fence-nested",
    "the fence of a nested transaction is always false in another namespace",
    { in: "resolveFences", find: 'op.kind === "txn"', replace: "false" },
    "namespace-fence",
    "works in each namespace",
  ),
  concurrency(
    "lead-fenced",
    "a leader that its fence has stopped never campaigns again",
    { in: "releaseShowsLoss", find: "hadKey === false", replace: "false" },
    "lock",
    "campaigns again if a fence shows",
  ),
  concurrency(
    "lead-silent-rerun",
    "a leader's function runs again after an error, without a warning",
    { in: "runAsLeader", find: "!isAbortBy(leadership.signal, error)", replace: "false" },
    "lock",
    "warns of each error",
  ),
  ...(
    [
      [
        "unlimited",
        "lock calls have no budget",
        { in: "acquireHolder", find: "client.host.waitingLocks?.admit(names)", replace: "undefined" },
        "fails at once",
      ],
      [
        "leak",
        "a Mutex never returns its share of the budget",
        { in: "Contender.enter", find: "using _ = admitted;", replace: "" },
        "no second holder",
      ],
      [
        "campaign",
        "a full budget rejects a candidate",
        { in: "Contender.enter", find: 'queueKey.kind === "lock"', replace: "true" },
        "are exempt",
      ],
      [
        "cleanup",
        "the cleanups of failed calls pile up in an outage",
        { in: "acquireOnOwnLease", find: "waiter.left !== undefined", replace: "false" },
        "until it has left",
      ],
    ] as const
  ).map(
    ([id, what, edit, name]): Mutant => ({
      id: `app-waiting-${id}`,
      what,
      edits: [edit],
      probe: { kind: "rule", file: "test/robustness/simulation/waiting-locks.test.ts", name },
    }),
  ),
  concurrency(
    "present-denied",
    "a later registration takes a lease that it may not renew for a dead one",
    { in: "EphemeralKey.#mayBeAlive", find: 'StoreError.is(error, "LEASE_NOT_FOUND")', replace: "true" },
    "ephemeral-key",
    "may not renew",
  ),
  concurrency(
    "finished-work-fails",
    "finished work is reported as an error if the release gets no response",
    { in: "runHolding", find: '!StoreError.is(error, "CLUSTER_MISMATCH")', replace: "false" },
    "timeouts",
    "withLock returns the result of finished work",
  ),
  concurrency(
    "lost-work-succeeds",
    "a release without a response hides that the session was lost",
    { in: "SharedLockHandle.release", find: "wasHeld && !this.isLost", replace: "true" },
    "timeouts",
    "withLock reports a lost session",
  ),
  concurrency(
    "found-loss-forgotten",
    "a revoke without a response hides that the key was deleted",
    { in: "OwnLeaseHolder.#revoke", find: "!hadKeys", replace: "false" },
    "timeouts",
    "a loss that the release has found",
  ),
  concurrency(
    "timeout-after-job",
    "a timeout after the function has run looks like that of a wait",
    { in: "throwAfterJob", find: '!StoreError.is(error, "DEADLINE_EXCEEDED")', replace: "true" },
    "timeouts",
    "initializeOnce reports a lost session",
  ),
  concurrency(
    "campaign-no-space",
    "a full store ends a campaign",
    { in: "ClientCallContext.retryWhileFull", find: '!StoreError.is(error, "NO_SPACE")', replace: "true" },
    "lock",
    "stops waiting at its timeout",
  ),
  concurrency(
    "no-space-no-backoff",
    "a candidate in a full store campaigns without a backoff",
    { in: "ClientCallContext.waitForSpace", find: "error, this.#noSpaceErrors", replace: "error, 1" },
    "lock",
    "campaigns with a backoff",
  ),
  concurrency(
    "leader-no-space",
    "a leader gives up if its function finds the store full",
    { in: "runAsLeader", find: 'StoreError.is(error, "NO_SPACE")', replace: "false" },
    "lock",
    "times out if only the function keeps failing",
  ),
  concurrency(
    "present-no-space",
    "a full store ends a later registration",
    { in: "EphemeralKey.#register", find: "before === undefined ? step()", replace: "true ? step()" },
    "ephemeral-key",
    "delays a later registration",
  ),
  concurrency(
    "try-no-timeout",
    "a try waits out an outage",
    { in: "timeoutOf", find: "timeoutMs ?? client.host.timeoutMs", replace: "timeoutMs" },
    "timeouts",
    "a try has the client's timeout",
  ),
  concurrency(
    "wait-default-timeout",
    "a wait has the client's timeout",
    { in: "timeoutOf", find: "waits ?", replace: "false ?" },
    "timeouts",
    "a try has the client's timeout",
  ),
  property("iterators", "app-yield-list", "a loop over list() never yields", {
    in: "iterate",
    find: "slice.isOver()",
    replace: "false",
  }),
  property("iterators", "app-yield-watch", "a loop over a watch never yields", {
    in: "Watch.next",
    find: "this.#slice.isOver()",
    replace: "false",
  }),
  property("iterators", "app-yield-updates", "a loop over updates() never yields", {
    in: "UpdateIterator.next",
    find: "this.#slice.isOver()",
    replace: "false",
  }),
  property("iterators", "app-yield-get", "a loop of serializable reads on an embedded member never yields", {
    in: "InProcessChannel.handleNow",
    find: "this.#slice.isOver()",
    replace: "false",
  }),
  property("iterators", "app-yield-call", "a loop of other reads on an embedded member never yields", {
    in: "InProcessChannel.call",
    find: '=== "nothing" && this.#slice.isOver()',
    replace: "=== undefined",
  }),
  property("iterators", "app-return", "return() waits behind a pending next()", {
    in: "iterate",
    find: "stop.abort();",
    replace: "",
  }),
  {
    id: "route-no-secret",
    what: "a client on a peer port without a secret has all permissions",
    edits: [{ in: "PeerClients.accept", find: "SYSTEM_USER : ANONYMOUS", replace: "SYSTEM_USER : SYSTEM_USER" }],
    probe: { kind: "rule", file: ROUTER, name: "without a secret gives no permissions" },
  },
  {
    id: "route-any-user",
    what: "any client may name its user without a password",
    edits: [{ in: "SocketSession.#onMessage", find: "this.#identity === SYSTEM_USER", replace: "true" }],
    probe: { kind: "rule", file: ROUTER, name: "is the only port on which" },
  },
  {
    id: "route-drops-user",
    what: "a client for one user has all permissions on the peer port",
    edits: [{ in: "NodeRoute.#connectRemote", find: "user: this.#user", replace: "user: undefined" }],
    probe: { kind: "rule", file: ROUTER, name: "gives a client all permissions" },
  },
  {
    id: "route-other-voter",
    what: "a node's client calls a voter of another cluster",
    edits: [{ in: "Router.#dial", find: "clusterId === this.#clusterId", replace: "true" }],
    probe: { kind: "rule", file: ROUTER, name: "never calls a voter or a member" },
  },
  {
    id: "route-other-member",
    what: "a node's client calls its own member in another cluster",
    edits: [{ in: "Router.#routing", find: "clusterId !== this.#clusterId", replace: "false" }],
    probe: { kind: "rule", file: ROUTER, name: "never calls a voter or a member" },
  },
  {
    id: "route-stays-local",
    what: "calls wait for the removed member in their process",
    edits: [{ in: "NodeRoute.#retireLocal", find: "local.channel.retire()", replace: "{}" }],
    probe: { kind: "rule", file: ROUTER, name: "keeps its lock, its watch and its writes" },
  },
  {
    id: "route-stays-remote",
    what: "calls wait for a removed member on its peer port",
    edits: [{ in: "PeerClients.onMembersChanged", find: "!this.#isVoter", replace: "false" }],
    probe: { kind: "rule", file: ROUTER, name: "fails over at once" },
  },
  {
    id: "route-no-budget",
    what: "clients on the peer port have no memory budget",
    edits: [{ in: "PeerClients.accept", find: "connection.useBudget?.(budget);", replace: "" }],
    probe: { kind: "rule", file: "test/unit/server/peer-clients.test.ts", name: "counts against" },
  },
  shared("semaphore", "shared-one-more", "a semaphore admits one holder too many", {
    in: "mayHold",
    find: "holders < (held ?? 1)",
    replace: "holders <= (held ?? 0)",
  }),
  shared("semaphore", "shared-one-less", "a semaphore leaves a permit unused", {
    in: "mayHold",
    find: "holders < (held ?? 1)",
    replace: "holders + 1 < (held ?? 1)",
  }),
  shared("read-write", "shared-overtake", "a reader overtakes a writer that waits", {
    in: "mayHold",
    find: "permits === held &&",
    replace: "",
  }),
  shared("disagree", "shared-mixed", "holders with different numbers of permits hold together", {
    in: "mayHold",
    find: "permits === held",
    replace: "permits !== undefined",
  }),
  shared("faults", "shared-no-confirm", "a waiter whose lease is revoked becomes a holder", {
    in: "confirmKeys",
    find: "response.result.kvs[0]?.createRevision === token",
    replace: "true",
  }),
  shared("faults", "shared-miss-deletion", "a waiter does not notice that its key is deleted", {
    in: "QueueView.#turnOf",
    find: "own === undefined && token < this.#missingFrom",
    replace: "false",
  }),
  shared("one-client", "shared-try-waits", "a caller that only tries waits", {
    in: "acquireHolder",
    find: "permits, waits } as const;",
    replace: "permits, waits: true } as const;",
  }),
  {
    id: "try-enters-queue",
    what: "tryLock enters the queue of a busy lock",
    edits: [
      {
        in: "Waiter.enqueueRequest",
        find: "waits ? [createdAt(key, 0)]",
        replace: "waits || ttl === undefined ? [createdAt(key, 0)]",
      },
    ],
    probe: handover("are refused only by a holder"),
  },
  shared(
    "try-race",
    "try-ignores-marks",
    "a reader that only tries overlooks a writer that has arrived since its read",
    {
      in: "stillFree",
      find: '"greater"',
      replace: '"notEqual"',
    },
  ),
  nested("yields to holders that nest", "names-never-yield", "a caller with several names never yields", {
    in: "Waiter.#yieldIfBlocking",
    find: "blocks === undefined ||",
    replace: "true ||",
  }),
  nested(
    "does not starve behind slow holders",
    "names-impatient",
    "a caller that yields learns nothing from its wait",
    {
      in: "acquireOnOwnLease",
      find: "Math.max(deadlockTimeoutMs, clock.now() - startedAt)",
      replace: "deadlockTimeoutMs",
    },
  ),
  nested("the queue that it waits in moves", "names-yield-in-moving-queue", "a caller yields in a queue that moves", {
    in: "Waiter.#yieldIfBlocking",
    find: "oldest[i].token === token",
    replace: "true",
  }),
  nested("one of its keys was deleted", "names-no-confirm", "a caller with several names confirms only the first", {
    in: "confirmKeys",
    find: "queueKeys.length === 1",
    replace: "true",
  }),
  {
    id: "try-shared-refused",
    what: "a shared caller that only tries is refused by any key",
    edits: [{ in: "acquireOnOwnLease", find: "isFree(seen, request.permits, waiter.lease)", replace: "false" }],
    probe: handover("are refused only by a holder"),
  },
  scheduled("crashes after", "once-skips-for-crashed", "a run is skipped for the key of a crashed run", {
    in: "isRenewed",
    find: "after.ttl >= before.ttl",
    replace: "true",
  }),
  scheduled("arrives during the next run", "once-skips-started", "a run does not record its start", {
    in: "start",
    find: "started === undefined",
    replace: "true",
  }),
  scheduled("a new leader has extended", "once-skips-after-election", "an election counts as a renewal", {
    in: "isRenewed",
    find: "after.header.raftTerm === before.header.raftTerm",
    replace: "true",
  }),
  shared("faults", "shared-compacted", "a compaction fails the waiters", {
    in: "viewsOf",
    find: 'StoreError.is(error, "COMPACTED")',
    replace: "false",
  }),
  sharedTest(
    "arrives while the queue is being read",
    "shared-view-behind",
    "a copy of the queue that is behind takes a new key for deleted",
    { in: "QueueView.#turnOf", find: "this.#revision < token", replace: "this.#revision === 0" },
  ),
  shared("faults", "shared-view-leak", "the last waiter leaves its watch open", {
    in: "QueueView.close",
    find: "this.#closeWatch?.();",
    replace: "",
  }),
  shared("several-names", "names-first-only", "a caller waits only for the first of its names", {
    in: "Waiter.#awaitAllTurns",
    find: "!entry.holds[i]",
    replace: "!entry.holds[i] && i === 0",
  }),
  sharedTest(
    "rejects a caller that disagrees",
    "shared-no-agreement",
    "callers may disagree about the number of permits",
    {
      in: "requireSamePermits",
      find: "held === permits",
      replace: "true",
    },
  ),
  sharedTest("although its watch stalls", "shared-no-refresh", "a waiter relies on a stalled watch", {
    in: "viewsOf",
    find: "maxAgeMs: POLL_MS_MAX,",
    replace: "",
  }),
  sharedTest(
    "does not wait for application data",
    "shared-foreign-key",
    "a shared caller waits for a key that is no lock",
    { in: "QueueView.#turnOf", find: '{ ...this.#turn("waiting"), foreign }', replace: 'this.#turn("first")' },
  ),
  // An assertion of the lock engine finds each of the next five.
  concurrency(
    "lock-count",
    "the count of a queue reads the wrong range",
    { in: "countOf", find: "rangeEnd, countOnly", replace: "countOnly" },
    "mutex",
    "has one holder at a time",
  ),
  concurrency(
    "lock-order",
    "a view reads its queue in the order of the keys' names",
    { in: "first", find: 'sortTarget: "create"', replace: 'sortTarget: "key"' },
    "shared-lock",
    "serves 100 callers",
  ),
  concurrency(
    "lock-holders",
    "a waiter that leaves counts as a holder that has released",
    { in: "QueueView.#remove", find: "if (entry.holds)", replace: "if (true)" },
    "shared-lock",
    "a waiter that gives up leaves the queue",
  ),
  concurrency(
    "lock-names",
    "a caller with several names stops waiting at its first turn",
    { in: "Waiter.#awaitAllTurns", find: "Promise.all(turns)", replace: "firstTurn" },
    "nested-locks",
    "while it blocks nobody",
  ),
  concurrency(
    "resign-in-listener",
    "a campaign wins although a listener of the old signal has resigned",
    { in: "Contender.enter", find: "if (entering.isResigned) throw new", replace: "if (false) throw new" },
    "ownership",
    "a second campaign notices the pause",
  ),
  concurrency(
    "lock-signal",
    "a Mutex deletes its key before its signal aborts",
    { in: "Contender.leave", find: "this.#holder?.end(() => this.#notHeld());", replace: "" },
    "mutex",
    "has one holder at a time",
  ),
  concurrency(
    "view-throws",
    "a violated invariant escapes from the callback of a watch",
    { in: "QueueView.open", find: "stop the member. this.close(error);", replace: "stop the member.\nthrow error;" },
    "handover",
    "a view that misses",
  ),
  sharedTest("lost if any of its keys is deleted", "names-owner-first", "isOwner() checks only the first name", {
    in: "SharedLockHandle.isOwner",
    find: "? conditions :",
    replace: "? conditions.slice(0, 1) :",
  }),
  sharedTest("rejects a name inside another", "names-nested", "one lock may have the names a and a/b", {
    in: "namesOf",
    find: "[inner, other] of unique",
    replace: "[inner, other] of []",
  }),
  {
    id: "sim-semaphore",
    what: "a semaphore ignores its limit",
    edits: [{ in: "mayHold", find: "holders < (held ?? 1)", replace: "held !== undefined" }],
    probe: sim(3, { seconds: 10, workload: "semaphore", faults: [] }),
  },
  {
    id: "sim-read-write",
    what: "writers are marked as readers",
    edits: [
      {
        in: "queueValueOf",
        find: "return encodeUtf8(holder);",
        replace: 'return encodeUtf8("[read] " + holder);',
      },
    ],
    probe: sim(3, { seconds: 10, workload: "read-write-lock", faults: [] }),
  },
  {
    id: "sim-multi-lock",
    what: "a lock acquires only its first name",
    edits: [
      {
        in: "namesOf",
        find: "return [...unique.values()];",
        replace: "return all.slice(0, 1);",
      },
    ],
    probe: sim(3, { seconds: 10, workload: "multi-lock", faults: [] }),
  },
  pilot(
    "finds-nobody",
    "a replica that finds no cluster bootstraps one",
    { in: "startupStep", find: 'case "manual":', replace: 'case "manual": return { kind: "bootstrap" };' },
    "hazard 1:",
  ),
  pilot(
    "unlisted-votes",
    "a name that is not in the list gets a vote",
    { in: "mayVote", find: "listed.includes(name)", replace: "true" },
    "no other name gets a vote",
  ),
  pilot(
    "list-incomplete",
    "a list bootstraps without all its replicas",
    {
      in: "startupStep",
      find: "if (missing.length > 0)",
      replace:
        'if (missing.length === 1 && name === authority.names[0]) return { kind: "bootstrap" }; if (missing.length > 0)',
    },
    "wait for a listed replica",
  ),
  pilot(
    "list-unconfirmed",
    "a list bootstraps from reports about earlier processes",
    { in: "startupStep", find: "named(peers, each)[0]!.confirms === confirmed", replace: "true" },
    "only if it confirms",
  ),
  pilot(
    "no-objection",
    "the command bootstraps beside a replica of another cluster",
    { in: "objectionTo", find: "other === undefined", replace: "true" },
    "the command bootstraps nothing",
  ),
  pilot(
    "forgets-cluster",
    "a spare forgets its cluster at a restart",
    {
      in: "Lifecycle.#work",
      find: "await this.#host.retry.run(() => writeCluster(this.#world.disk, state.cluster))",
      replace: "await undefined",
    },
    "whose id it has saved",
  ),
  pilot(
    "any-cluster",
    "a replica of another cluster counts as a spare",
    { in: "isSameCluster", find: "a.id === b?.id && a.peerId === b.peerId", replace: "b !== undefined" },
    "whose id it has saved",
  ),
  pilot(
    "deletes-data",
    "the data of a removed member is deleted",
    { in: "finishRetiring", find: "disk.rename(REMOVING, REMOVED)", replace: "disk.remove(REMOVING)" },
    "hazard 3:",
  ),
  pilot(
    "retires-early",
    "a removed member moves its data aside after one report",
    { in: "fromRunning", find: "isRemovalDurable(votersOf(view!), ids)", replace: "true" },
    "keeps its data until a quorum",
  ),
  pilot(
    "stops-early",
    "a removed member stops after one report",
    { in: "isRemovalDurable", find: "majority(otherVoters.length)", replace: "1" },
    "keeps its data until a quorum",
  ),
  pilot(
    "replaces-alive",
    "a member that is alive is replaced by a replica with its name",
    {
      in: "Observer.observe",
      find: "aliveAt === now",
      replace: "aliveAt === now && !reports.some(({ name, id }) => name === member.name && id !== member.id)",
    },
    "never replaces the first",
  ),
  pilot(
    "replaces-often",
    "two processes with one name replace each other at every crash",
    { in: "isClaimed", find: "!recentlyReplaced.includes(member.name)", replace: "true" },
    "if they crash in turn",
  ),
  pilot(
    "claim-ends",
    "a replica's claim to a name ends when it becomes the learner",
    { in: "isClaimed", find: "isLearner && isAlive", replace: "false" },
    "swapped in two steps",
  ),
  pilot(
    "closing-leaves",
    "a closing voter leaves although no spare takes over",
    { in: "replaceVoters", find: "voters.length > policy.voters;", replace: "true;" },
    "no voter leaves",
  ),
  pilot(
    "closing-spare",
    "a closing spare becomes the learner",
    { in: "Observer.observe", find: "staying.flatMap(", replace: "reports.flatMap(" },
    "a closing spare",
  ),
  pilot(
    "drops-silent",
    "a silent voter is removed although there is no spare",
    {
      in: "replaceVoters",
      find: "const replaced = voters.find((member) => eligible.some((spare) => hasAddress(member, spare)));",
      replace: "const replaced = failed[0];",
    },
    "a silent voter keeps its vote",
  ),
  pilot(
    "removes-two",
    "a second voter is removed before the successor of the first one votes",
    { in: "replaceVoters", find: "voters.length % 2 === 1", replace: "true" },
    "of two voters with empty disks",
  ),
  pilot(
    "leaves-quorum",
    "a voter leaves although the others have no quorum",
    { in: "replaceVoters", find: "staying.length >= majority(voters.length - 1)", replace: "true" },
    "a voter does not leave",
  ),
  pilot(
    "promotes-early",
    "a learner gets a vote before it has caught up",
    { in: "groupsOf", find: "({ isCaughtUp }) => isCaughtUp", replace: "() => true" },
    "the closing voter waits",
  ),
  pilot(
    "closes-early",
    "a closing voter stops before the swap is complete",
    { in: "releasesClosing", find: 'decision.kind === "idle"', replace: "true" },
    "the closing voter waits",
  ),
  pilot(
    "ready-early",
    "a new replica is ready before it has its vote",
    { in: "copyingReason", find: "hasSettled &&", replace: "" },
    "is not ready before it has the vote",
  ),
  pilot(
    "stale-step",
    "a step is applied to other voters than it was decided for",
    { in: "MemberStore.apply", find: "voters.join() !== command.voters.join()", replace: "false" },
    "decided for other voters",
  ),
  pilot(
    "stuck-learner",
    "a learner without progress keeps the next one from its copy",
    { in: "isCopying", find: "learner.laggingMs < policy.swapAfterMs", replace: "true" },
    "hazard 8:",
  ),
  pilot(
    "old-silence",
    "a new leader counts the silence from before its election",
    { in: "Observer.observe", find: "Math.max(aliveAt, since)", replace: "aliveAt" },
    "hazard 10:",
  ),
  pilot(
    "same-host",
    "the newest spare is chosen, even beside a voter",
    { in: "spread", find: "countIn(taken, each) +", replace: "" },
    "hazard 11:",
  ),
  modelled(
    "founds-unsealed",
    "a state without a seal founds the next generation",
    { in: "sealOf", find: "each.isSealed &&", replace: "" },
    "first-generation",
  ),
  modelled(
    "seal-founds-twice",
    "an old seal founds another generation",
    {
      in: "successorOf",
      find: "sealOf(newest, isSuperseded(known) ? undefined : known.own, contents)",
      replace: "known.own",
    },
    "old-disk",
  ),
  modelled(
    "never-resumes",
    "a founder that restarts does not recognise its own marker",
    { in: "successorOf", find: "claims.includes(marker.peerId)", replace: "false" },
    "in-place",
  ),
  modelled(
    "same-peer-id",
    "all founders have one id, so each believes that it has won",
    { in: "peerIdOf", find: "draw()", replace: "(BigInt(founding.generation) as ClusterId)" },
    "in-place",
  ),
  generation(
    "marker-takes-data",
    "a marker alone makes a member give up its data",
    { in: "hasLaterBackup", find: "each.generation >", replace: "contents.marker!.generation >" },
    "a marker alone takes no data from",
  ),
  modelled(
    "recovers-oldest",
    "a recovery takes the oldest state",
    { in: "recoveryOf", find: "newestFirst(a.position, b.position)", replace: "newestFirst(b.position, a.position)" },
    "newest",
  ),
  modelled(
    "ignores-generation",
    "a longer log wins over a later generation",
    { in: "newestFirst", find: "b.generation - a.generation ||", replace: "" },
    "two-recoveries",
  ),
  modelled(
    "ignores-marker-revision",
    "a recovery ignores the revisions in the target",
    { in: "recoveryOf", find: 'highest("revision")', replace: "source?.position.revision ?? 1" },
    "two-recoveries",
  ),
  modelled(
    "keeps-revision",
    "a recovery trusts a clock that is behind",
    { in: "revisionAbove", find: "known + BUMP_REVISION", replace: "known" },
    "two-recoveries",
  ),
  generation(
    "ignores-clock",
    "a recovery ignores the clock",
    { in: "revisionAbove", find: "ticks > known ? ticks : known + BUMP_REVISION", replace: "known + BUMP_REVISION" },
    "has forgotten the first",
  ),
  generation(
    "careless-target",
    "a target that ignores create-if-absent is used",
    { in: "Catalog.#probe", find: 'stored === "late"', replace: "false" },
    "ignores create-if-absent",
  ),
  target(
    "racy-target",
    "a target whose create-if-absent is not atomic is used",
    { in: "Catalog.#probe", find: "winners > 1", replace: "false" },
    "probe",
    "a racy target",
  ),
  target(
    "deletes-live-probe",
    "a probe deletes that of another process, whose target then looks unsafe",
    { in: "Catalog.#probe", find: "> ABANDONED_MS", replace: "> -1" },
    "probe",
    "not while it may be in use",
  ),
  target(
    "copy-fails-request",
    "the rejection of a copy fails a request that is only slow",
    { in: "hedged", find: "copy === 0 && reject(error)", replace: "reject(error)" },
    "s3-faults",
    "although its copy is rejected",
  ),
  target(
    "keeps-credentials",
    "rotated credentials are never read",
    { in: "s3Target", find: "ignoreCache: true", replace: "ignoreCache: false" },
    "s3-faults",
    "the credentials are read again",
  ),
  generation(
    "founds-with-any-target",
    "each replica with sealed data founds a generation in a target of its own",
    { in: "successorOf", find: "isSealedElsewhere(markerTime, marker)", replace: "false" },
    "only with the target of the leader",
  ),
  generation(
    "uploads-to-any-target",
    "a later leader uploads the seal to a target of its own",
    { in: "requireSealedHere", find: "isSealedElsewhere(markerTime, marker)", replace: "false" },
    "do not get the seal from a later leader",
  ),
  generation(
    "all-bootstrap",
    "replicas that find each other all ask their targets at once",
    { in: "startupStep", find: "ahead.length <= periodsSearched", replace: "true" },
    "bootstrap one cluster if they find each other",
  ),
  generation(
    "loser-founds",
    "a founder goes on although another has won",
    { in: "Founder.#claimMarker", find: "winner.peerId === peerId && winner.id === id", replace: "true" },
    "cannot find each other",
  ),
  generation(
    "advises-refused-recovery",
    "a new replica advises `recover`, although no backup is usable",
    { in: "objectionOfTarget", find: "hasNothingToRecover(facts)", replace: "false" },
    "advises no recovery that refuses",
  ),
  generation(
    "advice-ignores-survivor",
    "a replica advises no recovery, although another one has data",
    { in: "hasNothingToRecover", find: "report.hasData", replace: "false" },
    "only while a replica has data",
  ),
  generation(
    "clean-stop-despite-gap",
    "a replica reports a clean stop, although no chain reaches the seal",
    { in: "objectionOfTarget", find: "reachesSeal ?", replace: "true ?" },
    "reports no clean stop",
  ),
  generation(
    "empty-beside-backups",
    "the bootstrap command ignores the backups",
    { in: "objectionOfTarget", find: "isEmpty(value)", replace: "true" },
    "nothing bootstraps an empty cluster",
  ),
  {
    id: "pilot-writes-after-seal",
    what: "the state machine applies writes after the seal",
    edits: [{ in: "StateMachine.#work", find: "endOf(this.generation)", replace: "undefined" }],
    probe: { kind: "rule", file: "test/unit/state-machine/state-machine.test.ts", name: "no write after a seal" },
  },
  generation(
    "serves-sealed",
    "a sealed member serves reads",
    { in: "RaftHost.#endOfGeneration", find: "endOf(this.machine.generation) ??", replace: "" },
    "lets requests drain first",
  ),
  generation(
    "seals-without-target",
    "the leader seals while the target accepts no writes",
    { in: "Backups.seal", find: "throw error;", replace: "" },
    "does not seal while the target is full",
  ),
  generation(
    "exits-before-upload",
    "the leader exits before the seal is in the target",
    { in: "Backups.#hasUploadedSeal", find: "reachesSeal &&", replace: "true ||" },
    "new ones with empty disks go on",
  ),
  generation(
    "seals-at-once",
    "the seal does not wait for requests to drain",
    { in: "Executor.#seal", find: "if (isDue || isOutOfTime)", replace: "if (true)" },
    "lets requests drain first",
  ),
  generation(
    "drops-log",
    "a recovery leaves out entries that are not known to be committed",
    {
      in: "fromMember",
      find: "member.entriesAfter(state.index)",
      replace: "member.entriesAfter(state.index).filter(({ index }) => index <= member.status().commit)",
    },
    "does not know to be committed",
  ),
  generation(
    "recovers-quorum",
    "a cluster with a quorum is recovered",
    { in: "objectionToRecovery", find: "views.some(serves)", replace: "false" },
    "refuses while it reaches a quorum",
  ),
  generation(
    "recovers-during-election",
    "the time without a quorum counts as time in which the voters have failed to elect a leader",
    { in: "isElecting", find: "quorumLoss(view, facts) === undefined", replace: "view !== undefined" },
    "responded for a minute",
  ),
  {
    id: "pilot-recovers-beside-leader",
    what: "a cluster is recovered a minute after its quorum began to respond, although it has a leader",
    edits: [{ in: "isElecting", find: "leader !== undefined", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/replica/recovery.test.ts", name: "begins the minute anew" },
  },
  target(
    "unmounted-target",
    "the directory below a mount point is used as the backup target",
    { in: "fileTarget", find: "why !== undefined", replace: "false" },
    "targets",
    "while the volume is not mounted",
  ),
  target(
    "nfs-cached-miss",
    "a cached miss hides an object",
    { in: "ifExists", find: "found !== undefined || parent === path", replace: "true" },
    "nfs",
    "a cached miss",
  ),
  target(
    "nfs-cached-directory",
    "a cached miss hides a directory",
    { in: "ifExists", find: "ifExists(root, parent, opendir)", replace: 'opendir(parent).catch(unless("ENOENT"))' },
    "nfs",
    "a cached miss",
  ),
  target(
    "nfs-unchecked-miss",
    "a miss counts although its directory cannot be opened",
    { in: "ifExists", find: "!isAboveRoot ||", replace: "" },
    "nfs",
    "cannot be opened",
  ),
  target(
    "nfs-hidden-owner",
    "a cached miss lets root write into another user's target",
    { in: "recoverAt", find: "target.get(", replace: "((..._) => Promise.resolve())(" },
    "nfs",
    "the owner",
  ),
  target(
    "nfs-all-threads",
    "a silent server blocks all file threads",
    { in: "fileTarget", find: "threads = new Semaphore(THREADS)", replace: "threads = new Semaphore(Infinity)" },
    "nfs",
    "two file calls",
  ),
  target(
    "nfs-poll-behind-chain",
    "a poll waits behind all reads of a chain",
    { in: "fileTarget", find: "?? new Semaphore(THREADS)", replace: "?? new Semaphore(Infinity)" },
    "nfs",
    "a poll",
  ),
  target(
    "upload-age-by-own-clock",
    "a machine whose clock is ahead deletes uploads in progress",
    { in: "removeAbandoned", find: "(await stat(dir)).mtimeMs", replace: "Date.now()" },
    "targets",
    "hours behind",
  ),
  pilot(
    "listing-without-progress",
    "all pages of a listing share one timeout",
    {
      in: "Catalog.#list",
      find: "this.#target.list(prefix, signal, progress)",
      replace: "this.#target.list(prefix, signal)",
    },
    "while it makes progress",
    "changed-target",
  ),
  generation(
    "uses-corrupt",
    "a recovery does not skip a corrupt backup",
    { in: "Founder.withoutCorrupt", find: "this.corrupt.size === 0", replace: "true" },
    "newest backup that is not corrupt",
  ),
  modelled(
    "ignores-marker",
    "an old quorum does not look at the target",
    { in: "ownershipOf", find: "newestGeneration(contents) > own.generation", replace: "false" },
    "expired-after-recovery",
  ),
  generation(
    "ignores-successor",
    "an old quorum that meets its successor goes on",
    { in: "supersedes", find: "a.generation > b.generation", replace: "false" },
    "meets it",
  ),
  generation(
    "serves-at-start",
    "an old voter serves before it has asked the target",
    { in: "Lifecycle.#start", find: "this.#founder.lastRead?.hasEnded === false", replace: "false" },
    "not even at its start",
  ),
  generation(
    "no-lock-delay",
    "a recovered cluster grants locks at once",
    { in: "applyFound", find: "recovery.lockDelay > 0", replace: "false" },
    "wait for the lock delay",
  ),
  generation(
    "keeps-locks",
    "the locks of before a recovery stay held",
    { in: "applyFound", find: "keys.some(", replace: "[].some(" },
    "wait for the lock delay",
  ),
  recoveries("renews-old-leases", "the holder of a lock that a recovery has lost renews its lease", {
    in: "applyFound",
    find: "lessor.endRenewals(lease);",
    replace: "",
  }),
  recovered(
    "forgets-old-leases",
    "a lease from before a recovery can be renewed again after a restart",
    {
      in: "LessorLoader.lease",
      find: "addUnlinked(id), record);",
      replace: "addUnlinked(id), { ...record, isRenewable: true });",
    },
    "stays lost over a clean restart",
  ),
  recoveries("recovery-keeps-term", "a recovered cluster goes on at the term of its source", {
    in: "entryAfter",
    find: "command.recovery?.revision ?? 0",
    replace: "0",
  }),
  recoveries(
    "restart-keeps-term",
    "a clean restart ignores the elections after the seal",
    { in: "baseAfter", find: "last.term + TERMS_AFTER_SEAL", replace: "last.term" },
    "does not fall at a clean restart",
  ),
  recovered(
    "locks-with-old-lease",
    "a lease that cannot be renewed takes a new lock",
    { in: "CommandLeases.check", find: "this.#locksWithLostLease(put.key, id)", replace: "false" },
    "takes no lock",
  ),
  recovered(
    "enqueue-skips-delay",
    "`withLock` does not wait for the lock delay",
    { in: "entersQueue", find: 'request.kind === "enqueue"', replace: "false" },
    "all kinds of locks wait",
  ),
  recovered(
    "txn-skips-delay",
    "Go's locks do not wait for the lock delay",
    { in: "requiresKey", find: "condition.createRevision > 0", replace: "true" },
    "all kinds of locks wait",
  ),
  pilot(
    "log-ignores-limits",
    "the retained log does not shrink with the memory limit or the volume",
    {
      in: "Parts.#makeFlusher",
      find: "{ logBytes, flushBytes } = this.#limits",
      replace: "{ logBytes, flushBytes } = { ...this.#limits, logBytes: 256 << 20 }",
    },
    "retains a shorter log",
    "shortage",
  ),
  pilot(
    "replay-ignores-limits",
    "the replay of a backup buffers 8 MiB in a small pod",
    { in: "replay", find: "limitsOf(world)", replace: "limitsOf({})" },
    "flushes sooner in a small pod",
    "loading-memory",
  ),
  {
    id: "client-queues-ignore-limits",
    what: "a client's queues do not shrink with the memory limit",
    edits: [{ in: "Client.#admit", find: "this.#queueBytesLeft <= 0", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/client/admission.test.ts", name: "share one budget of memory" },
  },
  quota(
    "large-flushes",
    "the buffer for a flush does not shrink with the memory limit",
    {
      in: "Parts.#makeFlusher",
      find: "Math.min(this.#options.flushBytes, flushBytes)",
      replace: "this.#options.flushBytes",
    },
    "flushes sooner",
  ),
  quota(
    "young",
    "history younger than ten seconds goes without need",
    { in: "EarlyCompactor.check", find: "this.#isOld(half) &&", replace: "" },
    "younger than ten seconds",
  ),
  quota(
    "older-first",
    "a waiting write takes young history although old history is enough",
    { in: "EarlyCompactor.makeRoom", find: "isEnough && !this.#isOld(half)", replace: "false" },
    "takes older history first",
  ),
  quota(
    "loop",
    "a nearly full store compacts each second",
    { in: "EarlyCompactor.#hasTooMuchHistory", find: "WORTHWHILE * quota.bytes", replace: "0" },
    "does not compact in a loop",
  ),
  quota(
    "sixteenth",
    "history grows without bound if there is no quota",
    { in: "EarlyCompactor.#hasTooMuchHistory", find: "this.#options.limits.historyBytes", replace: "Infinity" },
    "about a sixteenth",
  ),
  quota(
    "large-read",
    "one read takes more memory than the pod has",
    { in: "ResultLimit.take", find: "this.#memoryLeft -= bytes + OVERHEAD", replace: "this.#memoryLeft -= 0" },
    "counts the object of each small key",
  ),
  reads(
    "large-key",
    "a large value of one key is in no budget",
    { in: "ReadBudget.admit", find: "bytes <= this.#smallBytes", replace: "true" },
    "a waiter of a long queue gets its turn w",
  ),
  reads(
    "no-budget",
    "large reads never wait",
    { in: "ReadBudget.#grow", find: "this.bytes <= this.#limitBytes", replace: "true" },
    "stay in the budget",
  ),
  reads(
    "oldest-gives-way",
    "younger reads make the oldest start over",
    { in: "ReadBudget.#grow", find: "read === this.#oldest", replace: "false" },
    "never starts over",
  ),
  reads(
    "overtaken",
    "new reads overtake one that waits for room",
    { in: "ReadBudget.#wouldOvertake", find: "this.#waiting.size > 0", replace: "false" },
    "large ones do not",
  ),
  reads(
    "leak",
    "a read that fails stays charged",
    {
      in: "ReadBudget.run",
      find: "this.#charge(read, 0)",
      replace: "if (!call.signal?.aborted) this.#charge(read, 0)",
    },
    "stay in the budget",
  ),
  reads(
    "no-wake",
    "reads wait on although the results before them are sent",
    { in: "ReadBudget.retain", find: "this.#wakeOldest()", replace: "undefined" },
    "waits without a result",
  ),
  reads(
    "lock-waits",
    "the waiters of a long queue wait behind large reads",
    { in: "ReadBudget.run", find: "call.isUrgent === true", replace: "false" },
    "a long queue",
  ),
  reads(
    "no-window",
    "all results are queued on the port at once",
    { in: "ResultWindow.#sendNext", find: "this.#left <= 0", replace: "false" },
    "gets one window",
    "transport/port-results",
  ),
  reads(
    "one-window",
    "a read of one key waits behind large results",
    { in: "PortListener.#sendInParts", find: "release === undefined", replace: "false" },
    "gets one window",
    "transport/port-results",
  ),
  reads(
    "unsent-is-free",
    "results that wait for the port do not count",
    { in: "PortListener.#sendInParts", find: "const size =", replace: "release?.(); const size =" },
    "count in the budget",
    "transport/port-results",
  ),
  reads(
    "abandoned-result-waits",
    "a result whose caller has given up still crosses the port",
    { in: "ResultWindow.drop", find: "this.#queue.delete(transfer);", replace: "" },
    "is dropped after",
    "transport/port-results",
  ),
  reads(
    "early-cancel-is-lost",
    "a read that was cancelled in the member still queues its result",
    { in: "PortListener.#sendInParts", find: "signal.aborted", replace: "false" },
    "sends no part",
    "transport/port-results",
  ),
  reads(
    "lock-result-waits",
    "the result of a lock's read waits behind those of the application",
    { in: "PortListener.#sendInParts", find: 'kind === "lock read"', replace: "false" },
    "a lock's read",
    "transport/port-results",
  ),
  reads(
    "fill-the-port",
    "reads take the places on the port that keep-alives need",
    { in: "PortChannel.call", find: "port.reads.hasRoom(body.length)", replace: "true" },
    "leave room",
    "transport/port-channel",
  ),
  reads(
    "lock-reads-share-places",
    "the port rejects the reads of locks with those of the application",
    { in: "kindOf", find: "isForLock === true", replace: "false" },
    "leave room",
    "transport/port-channel",
  ),
  reads(
    "in-flight-ignore-limits",
    "the reads in flight do not shrink with the memory limit",
    { in: "Router.client", find: "Math.min(ADMISSION.calls, readCalls)", replace: "ADMISSION.calls" },
    "follow the memory limit",
    "client/embedded-reads",
  ),
  reads(
    "locks-queue-behind",
    "the reads of locks wait in the client's queue for other reads",
    { in: "Client.#queueOf", find: 'priority === "lock"', replace: "false" },
    "the reads of locks",
    "client/embedded-reads",
  ),
  reads(
    "keys-queue-behind",
    "a read of one key waits in the client's queue for ranges",
    { in: "Client.#queueOf", find: "isOneKey(request)", replace: "false" },
    "behind ranges",
    "client/embedded-reads",
  ),
  {
    id: "reads-fixed-window",
    what: "the window for results does not follow the memory limit",
    edits: [{ in: "MemberWorker.#serve", find: "resultsBytes: portResultsBytes", replace: "resultsBytes: 2 << 20" }],
    probe: { kind: "rule", file: "test/integration/thread.test.ts", name: "as its memory limit allows" },
  },
  quota(
    "large-sort",
    "a sorted or keys-only read collects more keys than the pod has memory for",
    { in: "SortedRecords.add", find: "this.#resultLimit.mayHold(this.#bytes)", replace: "true" },
    "is rejected before it has collected them",
  ),
  quota(
    "leader-retention",
    "a follower overrides the leader's retention",
    { in: "EarlyCompactor.serve", find: "autoCompactionRetention !== undefined", replace: "false" },
    "on the leader is a guarantee",
  ),
  quota(
    "rejection",
    "a follower waits for a compaction that the leader has rejected",
    { in: "EarlyCompactor.#requestCompaction", find: "this.#rejectedIn = term", replace: "void term" },
    "on the leader is a guarantee",
  ),
  quota(
    "idle-watchers",
    "idle watchers fall behind an early compaction",
    { in: "EarlyCompactor.#notifyIfDue", find: "this.#options.notifyWatchers()", replace: "undefined" },
    "keeps an idle watcher",
  ),
  skip(
    "never",
    "an automatic compaction ends a disconnected watch whose keys did not change",
    { in: "WatchHub.#mayResume", find: "stream.options.skipsAutomaticCompactions === true", replace: "false" },
    "goes on",
  ),
  skip(
    "changed",
    "a watch skips a compacted put",
    { in: "Store.isUnchanged", find: "if (isChanged) return false;", replace: "" },
    "a model that never compacts",
  ),
  skip(
    "deleted",
    "a watch skips a compacted deletion",
    { in: "Store.isUnchanged", find: "yield* this.dropped.noneSince(span, from, budget)", replace: "true" },
    "a model that never compacts",
  ),
  skip(
    "client",
    "a watch skips a compaction that a client has asked for",
    { in: "WatchHub.raiseFloor", find: "Math.max(this.#floor, revision)", replace: "this.#floor" },
    "a client has compacted",
  ),
  skip(
    "client-second",
    "a client's compaction has no effect on watches if an automatic one came first",
    { in: "Watches.onApplied", find: 'outcome.error.code === "COMPACTED"', replace: "false" },
    "an automatic compaction came first",
  ),
  skip(
    "retention",
    "a watch skips compactions although a retention is set",
    { in: "Watches.open", find: "this.#options.autoCompactionRetention === undefined", replace: "true" },
    "has a retention",
  ),
  skip(
    "snapshot",
    "a watch skips the compactions within a snapshot",
    { in: "WatchHub.replace", find: "this.#floor = source.store.compactRevision;", replace: "" },
    "has installed a snapshot",
  ),
  skip(
    "restore",
    "a watch skips the revisions that a restore has lost",
    { in: "WatchHub.constructor", find: "options.source.store.compactRevision", replace: "0" },
    "fails after a restore",
    "integration/snapshot",
  ),
  skip(
    "revived",
    "a snapshot revives a watcher that started at a compacted revision",
    { in: "WatchHub.replace", find: "!this.#mustCancel(cursor)", replace: "true" },
    "does not revive",
    "unit/server/watch-hub",
  ),
  quota(
    "empty-responses",
    "idle watchers get empty responses although no compaction is near",
    { in: "EarlyCompactor.#notifyIfDue", find: "this.#hasTooMuchHistory(quota, NEAR_GROWTH)", replace: "true" },
    "gets no response until a compaction is near",
  ),
  quota(
    "overtaken",
    "a delete overtakes a write that waits for room",
    { in: "QuotaDelay.delays", find: "this.#held.size > 0", replace: "false" },
    "is not overtaken",
  ),
  {
    id: "quota-released-early",
    what: "a held write is released before an older one",
    edits: [
      { in: "HeldRequests.#releaseSome", find: "!isOver()) return false", replace: "!isOver()) continue" },
      { in: "HeldRequests.#releaseSome", find: "return true", replace: "return false" },
    ],
    probe: { kind: "rule", file: "test/unit/server/early-compaction.test.ts", name: "keeps its place" },
  },
  pinned(
    "client",
    "a client's snapshot fills the volume",
    { in: "SnapshotSessions.onTooMuchPinned", find: "this.#sessions.size === 0", replace: "true" },
    "ends before the volume is full",
  ),
  pinned(
    "records",
    "dead records in the database do not count as pinned",
    { in: "StateBackend.#flush", find: "if (this.hasReaders)", replace: "if (false)" },
    "pins records of the database",
  ),
  pinned(
    "idle",
    "pinned space is freed only after a write",
    { in: "Flusher.#maybeFlush", find: "this.#options.idle?.()", replace: "undefined" },
    "pins records of the database",
  ),
  pinned(
    "writes",
    "writes go on while a follower's snapshot fills the volume",
    { in: "PinnedSpace.open", find: "reader !== undefined", replace: "false" },
    "no new reader is admitted",
  ),
  pinned(
    "ordinary",
    "an ordinary backup rejects writes",
    { in: "PinnedSpace.blocker", find: "this.roomBytes >= 0", replace: "false" },
    "rejects no write",
  ),
  pinned(
    "paced",
    "a backup yields to the writes that are then rejected because of it",
    { in: "pacedUpload", find: "context.raftHost.pinned.roomBytes < URGENT_BELOW_BYTES", replace: "false" },
    "does not yield to writes",
  ),
  pinned(
    "new-client",
    "a client opens a snapshot before the pinned space is freed",
    { in: "SnapshotSessions.#open", find: "this.#host.raftHost.pinned.isOverLimit", replace: "false" },
    "no new reader is admitted",
  ),
  pinned(
    "new-follower",
    "a follower's snapshot begins before the pinned space is freed",
    { in: "CatchUp.send", find: "|| pinned.isOverLimit", replace: "" },
    "begins only when",
  ),
  pinned(
    "new-backup",
    "a backup begins before the pinned space is freed",
    { in: "Shipping.#uploadSnapshot", find: "raftHost.pinned.isOverLimit", replace: "false" },
    "waits until the pinned space",
  ),
  pinned(
    "hanging",
    "a follower whose disk hangs stops the writes for ever",
    { in: "SnapshotSender.#stream", find: "this.#host.isTooMuchPinned()", replace: "false" },
    "makes no progress",
  ),
  pinned(
    "alarm-stays",
    "the alarm for a snapshot outlasts it in a nearly full store",
    { in: "QuotaEnforcer.#mayClearAlarm", find: 'this.#alarmCause === "pinned"', replace: "false" },
    "nearly full store",
  ),
  pinned(
    "alarm-after-crash",
    "the alarm for a snapshot outlasts a crash of its member in a nearly full store",
    { in: "QuotaEnforcer.#hasRoom", find: 'cause === "unknown"', replace: "false" },
    "a member that crashes",
  ),
  {
    id: "pinned-scrub",
    what: "the scrub fills the volume",
    edits: [{ in: "Checkpointer.#scrub", find: "if (pinned.isOverLimit)", replace: "if (false)" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "pin too much space" },
  },
  {
    id: "quota-stale-alarm",
    what: "a member raises the alarm from a state that it is replaying",
    edits: [{ in: "QuotaEnforcer.#shortageFor", find: "this.#isCurrent", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/server/quota.test.ts", name: "a member that catches up" },
  },
  {
    id: "quota-alarm-before-compaction",
    what: "a member raises the alarm for records whose compaction it has only just replayed",
    edits: [{ in: "QuotaEnforcer.#catchUp", find: "raftHost.machine.compactionPending", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/server/quota.test.ts", name: "that it has missed" },
  },
  {
    id: "quota-no-alarm-after-catch-up",
    what: "a member that is still full after its catch-up raises no alarm",
    edits: [{ in: "QuotaEnforcer.#catchUp", find: 'shortage?.kind === "full"', replace: "false" }],
    probe: { kind: "rule", file: "test/unit/server/quota.test.ts", name: "if the store is still full" },
  },
  {
    id: "quota-absent-alarm",
    what: "the leader clears the alarm of a member that is down, although the store is still full",
    edits: [{ in: "QuotaEnforcer.#clearAlarmsOfAbsent", find: '&& this.#hasRoom("unknown")', replace: "" }],
    probe: { kind: "rule", file: "test/unit/server/quota.test.ts", name: "a member that is down" },
  },
  quota(
    "tombstones",
    "tombstones at the compact revision fill the disk quota",
    { in: "Quota.usedBytes", find: "- keptBytes", replace: "" },
    "takes 1,000 writes",
  ),
  quota(
    "tombstones-memory",
    "tombstones at the compact revision keep the memory alarm on",
    { in: "Quota.usedBytes", find: "if (isAllCompacted)", replace: "if (false)" },
    "until a second compaction",
  ),
  recovered(
    "etcd-lock-fails",
    "etcd's clients get an error during the lock delay",
    { in: "LockDelay.hold", find: "call.asEtcd !== true", replace: "true" },
    "all kinds of locks wait",
  ),
  recovered(
    "hold-uses-timeout",
    "the member's timeout runs while it holds a request",
    { in: "Dispatcher.#runAfter", find: "now + this.#requestTimeoutMs", replace: "call.deadline" },
    "own timeout does not run",
  ),
  recovered(
    "holds-cancelled",
    "a request enters a queue after its caller has cancelled",
    {
      in: "unaryHandler",
      find: "isLongRunning(request) || service.isDelayed(request)",
      replace: "isLongRunning(request)",
    },
    "dropped when its caller cancels",
  ),
  recovered(
    "holds-after-seal",
    "a member that serves nobody still holds requests",
    { in: "HeldRequests.#poll", find: "raftHost.rejection ??", replace: "" },
    "fails at once when its member seals",
  ),
  generation(
    "resends-writes",
    "a write in flight is resent after a recovery",
    { in: "applyFound", find: "context.clientSessions.clear();", replace: "" },
    "follows, and knows what has ended",
  ),
  generation(
    "keeps-sessions",
    "a session goes on after a recovery",
    { in: "OpenSessions.endAfterRecovery", find: "this.#takeAll()", replace: "[]" },
    "follows, and knows what has ended",
  ),
  generation(
    "returns-to-old",
    "a client returns to the generation before a recovery",
    { in: "Endpoints.#checkCluster", find: "recoveryRevision < this.#recoveryRevision", replace: "false" },
    "never returns to the generation",
  ),
  backup(
    "skips-verification",
    "older backups are deleted for one that was not verified",
    { in: "Shipping.shipSnapshot", find: "await this.#readBack(snapshot);", replace: "" },
    "a snapshot that is corrupt when it is read back",
  ),
  backup(
    "uses-foreign-target",
    "a cluster uploads to the target of another",
    { in: "ownershipOf", find: "marker.id !== own.id", replace: "false" },
    "target of another one",
  ),
  modelled(
    "never-shrinks",
    "closing voters take the quorum with them",
    { in: "takesQuorum", find: "listed === undefined", replace: "false" },
    "shrink",
  ),
  modelled(
    "list-shrinks",
    "a fixed list shrinks",
    { in: "takesQuorum", find: "listed === undefined", replace: "true" },
    "listed",
  ),
  modelled(
    "crash-shrinks",
    "a cluster shrinks although no voter is closing",
    {
      in: "takesQuorum",
      find: "closing.length > 0 && staying.length < majority(voters.length)",
      replace: "staying.length < voters.length",
    },
    "repair",
  ),
  modelled(
    "shrinks-early",
    "a cluster shrinks although the exits leave it a quorum",
    { in: "takesQuorum", find: "majority(voters.length)", replace: "voters.length" },
    "shrink",
  ),
  modelled(
    "shrinks-in-steps",
    "closing voters leave one at a time",
    { in: "shrink", find: "voters.filter((voter) => !kept.includes(voter))", replace: "closing.slice(0, 1)" },
    "shrink-standby",
  ),
  modelled(
    "shrinks-to-empty",
    "a cluster shrinks to a learner without the data",
    { in: "shrink", find: "successors(standbys,", replace: "successors(groups.candidates.filter(isMember)," },
    "shutdown",
  ),
  modelled(
    "no-first-copy",
    "the last voters stop although a spare stays",
    { in: "keepLearners", find: "closing.length > 0 && hasHope", replace: "false" },
    "shutdown",
  ),
  modelled(
    "forgets-retiring",
    "the last voter stops while a replica moves its old data aside",
    { in: "isNeededLater", find: "isAnyStaying ||", replace: "" },
    "shrink",
  ),
  modelled(
    "oldest-standbys",
    "the oldest replicas are the standbys",
    { in: "wantedLearners", find: "b.startedAt - a.startedAt", replace: "a.startedAt - b.startedAt" },
    "repair",
  ),
  modelled(
    "no-standbys",
    "no learner is kept beyond the missing voters",
    { in: "wantedLearners", find: "policy.standbys", replace: "0" },
    "repair",
  ),
  modelled(
    "keeps-standbys",
    "an old standby is never removed",
    { in: "keepLearners", find: "hasAll && !isOverdue(learner)", replace: "false" },
    "repair",
  ),
  modelled(
    "ready-without-data",
    "a new replica is ready before the copies are complete",
    { in: "keepLearners", find: "isComplete && !members", replace: "!members" },
    "deploy-eager",
  ),
  modelled(
    "keeps-stalled",
    "a voter whose disk hangs keeps its vote",
    { in: "whyFailed", find: "voter.isAlive && isStalled(policy, voter)", replace: "false" },
    "repair",
  ),
  modelled(
    "keeps-looping",
    "a voter that keeps crashing keeps its vote",
    { in: "moveVote", find: "looping !== undefined", replace: "false" },
    "crash-loop",
  ),
  modelled(
    "promotes-looping",
    "a standby that keeps crashing gets the vote of another such replica",
    { in: "moveVote", find: "&& !isUnreliable(standby)", replace: "" },
    "no-better-standby",
  ),
  modelled(
    "one-zone",
    "the votes stay in one zone",
    { in: "betterZone", find: "worst !== undefined", replace: "false" },
    "zones",
  ),
  modelled(
    "zone-flaps",
    "votes move between two zones for ever",
    { in: "betterZone", find: "countIn(voters, replica) + 1", replace: "countIn(voters, replica)" },
    "no-better-standby",
  ),
  pilot(
    "slow-join",
    "a learner with a slow disk is removed while it creates its data",
    { in: "whyUseless", find: "learner.isAlive && !learner.isConnected", replace: "false" },
    "needs a minute",
  ),
  pilot(
    "slow-join-is-surplus",
    "a learner with a slow disk is removed as surplus",
    { in: "keepLearners", find: "!isOverdue(learner)", replace: "true" },
    "needs a minute",
  ),
  pilot(
    "waits-for-slow-join",
    "the leader counts on a learner whose disk hangs",
    { in: "groupsOf", find: "!isOverdue(member)", replace: "true" },
    "after 30 seconds",
  ),
  pilot(
    "new-leader-waits-for-slow-join",
    "a new leader counts on a learner whose disk has hung since an earlier term",
    { in: "Observer.observe", find: "known.openingSince ?? now", replace: "now" },
    "after 30 seconds",
  ),
  pilot(
    "slow-join-delays-copies",
    "a new leader starts no copy beside a learner whose disk has hung since an earlier term",
    { in: "isCopying", find: "isOverdue(learner)", replace: "false" },
    "after 30 seconds",
  ),
  gray(
    "ready-before-the-swap",
    "a new replica is ready while a lost voter awaits its swap",
    { in: "keepLearners", find: "awaitsSwap && ", replace: "false && " },
    "survives if each old pod is killed",
  ),
  gray(
    "open-connection",
    "a voter counts as working while its connection is open",
    { in: "isLost", find: "isUnresponsive === true", replace: "false" },
    "packets of each old pod",
  ),
  gray(
    "waits-without-successor",
    "a new replica waits for a swap without a successor",
    { in: "keepLearners", find: "awaitsSwap && candidates.some(mayTakeOver)", replace: "awaitsSwap" },
    "no replica may take the vote",
  ),
  gray(
    "waits-an-hour",
    "a new replica waits for a swap that is far away",
    { in: "isLost", find: "SWAP_WAIT_MS_MAX", replace: "Infinity" },
    "an hour away",
  ),
  gray(
    "ready-during-the-swap",
    "a new voter is ready in the joint configuration",
    { in: "nextReadiness", find: "!isTakingOver", replace: "true" },
    "when the swap is complete",
  ),
  gray(
    "leader-stays",
    "a limping leader keeps its leadership",
    { in: "SlowLeader.shouldTransfer", find: "isHung || isLimping", replace: "isHung" },
    "without the autopilot",
  ),
  gray(
    "endless-transfers",
    "each leader transfers, although leading makes it slow",
    { in: "SlowLeader.shouldTransfer", find: "&& !this.#isOnProbation", replace: "" },
    "slow by leading",
  ),
  gray(
    "endless-transfers-if-hung",
    "the same, with fsyncs above the election timeout",
    { in: "SlowLeader.shouldTransfer", find: "PROBATION_HANG_FACTOR", replace: "1" },
    "slow by leading",
  ),
  gray(
    "slow-transferee-stays",
    "a transferee that was slow before keeps the leadership",
    { in: "Driver.#beginLeading", find: "this.#lastWriteMs < detector.leaderSlowMs", replace: "true" },
    "gives back",
  ),
  gray(
    "long-probation",
    "a healthy transferee stays on probation",
    { in: "SlowLeader.#endsProbation", find: "PROBATION_MIN_MS", replace: "PROBATION_MAX_MS" },
    "a while after",
  ),
  gray(
    "transfer-to-slow-quorum",
    "a leader transfers although all disks are slow",
    { in: "SlowLeader.shouldTransfer", find: "!detector.isSlow(id)", replace: "false" },
    "if all fsyncs",
  ),
  gray(
    "probation-after-a-deploy",
    "each handover begins a probation",
    { in: "SlowLeader.#endsProbation", find: "!detector.responds(predecessor!)", replace: "false" },
    "a deploy has made",
  ),
  gray(
    "cut-off-leader-is-last",
    "a leader behind a partition reports a missing seal",
    { in: "stoppingOf", find: "!mayVoterStay", replace: "true" },
    "behind a partition",
  ),
  gray(
    "busy-leader-stays",
    "a busy event loop hides a hung disk",
    { in: "LimpDetector.#sample", find: "now - committedAt >=", replace: "lagMs >=" },
    "busy too",
  ),
  gray(
    "slow-transferee",
    "a leader transfers to a slow follower",
    { in: "bestTransferee", find: "detector?.isSuspect(id) !== true", replace: "true" },
    "does not choose",
  ),
  gray(
    "voter-stays",
    "a limping voter keeps its vote",
    { in: "moveVote", find: "limping !== undefined", replace: "false" },
    "its calls work again",
  ),
  gray(
    "no-copy-for-the-swap",
    "no spare gets a copy for the vote of a limping voter",
    { in: "wantedLearners", find: "voter.limp === undefined", replace: "true" },
    "its calls work again",
  ),
  gray(
    "voter-is-ready",
    "a limping voter stays ready",
    { in: "isTooSlow", find: "member.limp !== undefined", replace: "false" },
    "keeps its vote without",
  ),
  gray(
    "next-leader-forgets",
    "the next leader does not know who has limped",
    { in: "Observer.recordStalled", find: "this.#recordLimp(known, now)", replace: "void 0" },
    "for the sake of its zone",
  ),
  gray(
    "standby-stays",
    "a limping standby keeps its place",
    { in: "Observer.observe", find: "progress?.limp !== undefined", replace: "false" },
    "a standby that limps",
  ),
  gray(
    "slow-standby-is-removed",
    "the time for which a standby opens its data counts as lag",
    { in: "Observer.record", find: "known.hasConnected = false", replace: "void 0" },
    "needs 35 seconds",
  ),
  gray(
    "no-late-seal",
    "the last voters do not seal while a hung learner stays",
    { in: "Executor.run", find: "hasHandoverFailed(policy, observation)", replace: "false" },
    "the voters seal",
  ),
  gray(
    "followers-leave-before-the-seal",
    "the followers exit when the time for a handover is up",
    { in: "stoppingOf", find: "needsSeal && plan !== undefined", replace: "false" },
    "the voters seal",
  ),
  gray(
    "missing-seal-is-silent",
    "close() hides that the voters have not sealed",
    { in: "stoppingOf", find: "hasEnded || lacksSeal", replace: "hasEnded" },
    "if they cannot seal",
  ),
  gray(
    "restarted-leader-waits",
    "a leader that has restarted counts on a hung learner",
    { in: "Observer.recordStalled", find: "now - LEARNER_TIMEOUT_MS", replace: "now" },
    "rolling restart",
  ),
  limp(
    "at-once",
    "one slow sample is a limp",
    { in: "LimpDetector.#sample", find: "member.scoreMs === LIMP_AFTER_MS", replace: "isSlow" },
    "only after many seconds",
  ),
  limp(
    "after-a-pause",
    "one slow write after a pause is a limp",
    { in: "LimpDetector.#sample", find: "SAMPLE_MS_MAX", replace: "Infinity" },
    "rare writes",
  ),
  limp(
    "relative",
    "a member limps without being slow in absolute terms",
    { in: "LimpDetector.#sample", find: "lagMs >= slowMs", replace: "true" },
    "nobody limps",
  ),
  limp(
    "slow-quorum",
    "a member limps beside a slow quorum",
    { in: "LimpDetector.#sample", find: "QUORUM_FACTOR", replace: "0" },
    "nobody limps",
  ),
  limp(
    "bulk-load",
    "a member limps because of a bulk load",
    { in: "LimpDetector.#sample", find: "!isBulkLoad", replace: "true" },
    "nobody limps",
  ),
  limp(
    "snapshot",
    "a member limps while it gets a snapshot",
    { in: "LimpDetector.tick", find: 'peer.state === "replicate"', replace: "true" },
    "nobody limps",
  ),
  limp(
    "busy-loop",
    "a busy event loop counts as a slow disk",
    { in: "LimpDetector.tick", find: "slowMs / ITERATIONS_MIN", replace: "Infinity" },
    "nobody limps",
  ),
  limp(
    "for-ever",
    "a limp outlasts the writes",
    { in: "LimpDetector.tick", find: "EXPIRE_AFTER_MS", replace: "Infinity" },
    "expires",
  ),
  platform(
    "no-gathering",
    "each closing voter gets a change of its own",
    { in: "decide", find: "isGathering ?", replace: "false ?" },
    "signals are 40 ms apart",
  ),
  platform(
    "drops-old-standby",
    "an old standby is removed before the new one has the data",
    { in: "keepLearners", find: "hasAll && !isOverdue", replace: "true && !isOverdue" },
    "the old ones stay",
  ),
  platform(
    "parallel-copies",
    "several replicas get their copies at once",
    { in: "keepLearners", find: "&& copying === undefined", replace: "" },
    "one at a time",
  ),
  platform(
    "forgets-silent",
    "the last voters stop although a member has only just fallen silent",
    { in: "isNeededLater", find: "members.some(mayReturn)", replace: "false" },
    "only just fallen silent",
  ),
  platform(
    "gives-up",
    "a closing voter stops as soon as the quorum is lost",
    { in: "isFree", find: "config.policy.listed !== undefined", replace: "true" },
    "waits through a lost quorum",
  ),
  platform(
    "leader-gives-up",
    "a closing leader releases itself as soon as the quorum is lost",
    { in: "decide", find: "isNeededLater(policy, observation, groups)", replace: "false" },
    "waits through a lost quorum",
  ),
  platform(
    "no-probe",
    "a standby gets a vote although it has not persisted the probe",
    { in: "Executor.#decide", find: "members: confirmed", replace: "members" },
    "hangs in an idle cluster",
  ),
  platform(
    "lagging-blocks",
    "a standby that keeps lagging keeps all others from their copies",
    { in: "isCopying", find: "learner.laggingMs", replace: "learner.stalledMs" },
    "keeps lagging",
  ),
  platform(
    "forgets-exit",
    "the leader forgets that a new learner had shut down as a spare",
    { in: "Observer.record", find: "each.report.id === id", replace: "false" },
    "while the leader was adding it",
  ),
  platform(
    "dead-hope",
    "a closing voter waits for a dead standby",
    { in: "keepLearners", find: "each.silentMs < policy.swapAfterMs", replace: "true" },
    "a standby that is dead",
  ),
  platform(
    "stale-release",
    "a voter that wants to leave uses the release of its handover",
    { in: "isFree", find: "plan.leaving.includes(id)", replace: "true" },
    "can still leave",
  ),
  room(
    "ignored",
    "a replica that is too small gets a copy",
    { in: "isTooSmall", find: "load > 1", replace: "false" },
    "small memory limit a replica gets no copy",
  ),
  room(
    "equal-refused",
    "a full store takes no replica that is as large as its members",
    { in: "isTooSmall", find: "loadOf(holder) < SMALLER_AT * load", replace: "true" },
    "small volume a replica that is as small",
  ),
  room(
    "history-keeps-out",
    "the history keeps a small replica out",
    { in: "Executor.#compactForSpares", find: "!compactor.isEnabled", replace: "true" },
    "small volume history yields",
  ),
  room(
    "tombstones-unnamed",
    "a replica that only tombstones keep out says that it is too small",
    { in: "Executor.run", find: "compactRevision === revision", replace: "false" },
    "small volume a replica that only tombstones",
  ),
  room(
    "history-lost",
    "the leader compacts for a replica that is too small for the live data",
    { in: "fitsWithoutHistory", find: "size[resource] <=", replace: "0 <=" },
    "small volume history yields",
  ),
  room(
    "no-seal",
    "the members do not seal while a replica without room stays",
    {
      in: "Observer.observe",
      find: "staying.length > 0",
      replace: 'reports.some(({ shutdown }) => shutdown === "no")',
    },
    "small volume the members seal",
  ),
  room(
    "no-backoff",
    "a replica with a full disk gets the next copy at once",
    { in: "Observer.#shortagesOf", find: "|| isDiskFull", replace: "" },
    "a replica backs off",
  ),
  room(
    "ready-spare",
    "a replica whose copy has failed is ready as a spare",
    { in: "nextReadiness", find: "facts.failedCopy === undefined", replace: "true" },
    "not ready as a spare",
  ),
  room(
    "failure-is-progress",
    "the end of a failed copy counts as progress",
    { in: "Observer.#updateRound", find: "snapshotChunks > 0 &&", replace: "" },
    "a large copy",
  ),
  room(
    "deletes-other-generation",
    "a full disk deletes the removed data of another generation",
    { in: "deleteRemoved", find: "!isSameCluster(dataOf, cluster)", replace: "false" },
    "of another generation",
  ),
  room(
    "empty-learner-retired",
    "an empty learner replaces the removed data",
    { in: "MemberHost.retire", find: "server?.raftHost.lastEntry.index === 0", replace: "false" },
    "of another generation",
  ),
  pilot(
    "history-fills-small-machine",
    "history fills the store of a small machine",
    { in: "QuotaEnforcer.#shortageFor", find: "this.compactor.canMakeRoom(quota, recordBytes)", replace: "false" },
    "never takes a small machine down",
    "small-machines",
  ),
  {
    id: "timer-error-uncaught",
    what: "an error in a timer of a member ends the process",
    edits: [{ in: "OwnedClock.#call", find: "this.onError(error)", replace: "throw error" }],
    probe: { kind: "rule", file: "test/unit/server/timer-errors.test.ts", name: "an interval stops the member" },
  },
  {
    id: "pilot-forgets-handover",
    what: "a process forgets its handover when it gets the data directory",
    edits: [{ in: "throughStages", find: "handingOver !== undefined", replace: "false" }],
    probe: { kind: "rule", file: "test/integration/autopilot.test.ts", name: "after its takeover, without a thread" },
  },
  job(
    "job-not-awaited",
    "close() revokes the lease of a function that still runs",
    { in: "Session.startJob", find: "this.ended.aborted", replace: "true" },
    "keeps the lock of withLock",
  ),
  job(
    "job-revoked-late",
    "close() revokes the lease of a function that outlasts its wait",
    { in: "OpenSessions.#abandonJobs", find: "job.abort()", replace: "job.discard?.()" },
    "stops waiting in time after close",
  ),
  job(
    "job-starts-while-closing",
    "a function starts although close() has begun to release its lock",
    { in: "Session.startJob", find: "sessions.isClosing", replace: "false" },
    "starts no function of withLock",
  ),
  job(
    "job-wait-restarts",
    "close() waits for a function for the whole time again, after handover()",
    { in: "Router.#jobWaitMs", find: "this.#exit === undefined", replace: "true" },
    "an earlier handover",
  ),
  job(
    "seal-ignores-job",
    "the leader seals while a function runs under a lock",
    { in: "Executor.#seal", find: "!isHeld", replace: "true" },
    "the seal waits for a function",
  ),
  job(
    "job-holds-seal",
    "a function that never ends prevents the seal",
    { in: "nextExit", find: "Math.min(deadline, now + jobWaitMsOf(config) + JOB_WAIT_MS_MIN)", replace: "Infinity" },
    "does not prevent the seal",
  ),
  job(
    "job-takes-grace-period",
    "a function that never ends delays the seal until Docker kills the process",
    { in: "jobWaitMsOf", find: "closeTimeoutMs / 4", replace: "closeTimeoutMs / 2" },
    "does not prevent the seal",
  ),
  job(
    "job-takes-upload-time",
    "the seal waits for a function until another voter has no time for the upload",
    { in: "Executor.#seal", find: "!isVoterLate", replace: "true" },
    "does not take the time",
  ),
  job(
    "quorum-leaves-job",
    "the voters exit while a function of another replica needs them",
    { in: "stoppingOf", find: "servesOthers(facts)", replace: "false" },
    "keep the quorum for a function",
  ),
  platform(
    "stalled-ready",
    "a voter whose disk hangs is ready",
    { in: "problemOf", find: "plan?.stalled.includes(id)", replace: "false" },
    "that voter is not ready",
  ),
  platform(
    "no-backoff",
    "a slow network causes swap after swap",
    { in: "Executor.#execute", find: "step.isGuess", replace: "false" },
    "keeps stalling",
  ),
  platform(
    "backoff-lost",
    "a new leader forgets the backoff",
    { in: "Executor.follow", find: "backoff !== this.#backoff.level", replace: "false" },
    "keeps stalling",
  ),
  platform(
    "no-crashes",
    "crashes are not counted",
    { in: "Observer.#recordProcess", find: 'last?.report.shutdown === "no"', replace: "false" },
    "keeps crashing",
  ),
  platform(
    "standbys-together",
    "the standbys are not spread over zones",
    {
      in: "wantedLearners",
      find: "spread(others, [], policy.standbys, isLastResort)",
      replace: "others.slice(0, policy.standbys)",
    },
    "standbys are in different zones",
  ),
  pilot(
    "any-token",
    "a link ignores the cluster token",
    { in: "Links.#onFrame", find: "clusterToken !== this.#options.clusterToken", replace: "false" },
    "another cluster token",
  ),
  pilot(
    "joins-caller",
    "an empty replica joins a cluster that only dials in",
    { in: "isJoinable", find: "hasOnlyDialledIn !== true", replace: "true" },
    "only dials in",
  ),
  pilot(
    "hides-redirect",
    "a replica suggests a bootstrap although another has responded",
    { in: "Links.#dial", find: "redirect !== undefined", replace: "false" },
    "an advertised address",
  ),
  pilot(
    "forgets-objection",
    "a replica suggests a bootstrap although it has seen a cluster",
    { in: "startupOf", find: "search.earlierObjection", replace: "undefined" },
    "has seen a spare",
  ),
  pilot(
    "early-advice",
    "a replica suggests a restore as soon as the quorum is lost",
    { in: "adviceOf", find: "periodsSearched(search, facts) > 0", replace: "true" },
    "suggests a restore",
  ),
  churn(
    "two-clusters",
    "every replica that finds no member bootstraps",
    { in: "startupStep", find: 'case "manual":', replace: 'case "manual": return { kind: "bootstrap" };' },
    { severity: "survivable", faults: ["lying discovery"] },
  ),
  churn(
    "no-swap",
    "a silent voter is never swapped",
    { in: "whyFailed", find: "voter.silentMs >= policy.swapAfterMs", replace: "false" },
    { severity: "survivable", faults: ["lost replica"] },
  ),
  churn(
    "shrinks",
    "a cluster shrinks after crashes",
    {
      in: "takesQuorum",
      find: "closing.length > 0 && staying.length < majority(voters.length)",
      replace: "staying.length < voters.length",
    },
    { nodes: 5, standbys: 0, severity: "survivable", faults: ["kill", "long outage"] },
  ),
  {
    id: "dial-any-address",
    what: "a handshake is admitted at any dialled address",
    edits: [{ in: "Handshake.#checkAddress", find: "equalBytes(digest, this.#digest(url))", replace: "true" }],
    probe: { kind: "rule", file: DIALLED_ADDRESS, name: "for Raft messages and snapshot streams" },
  },
  {
    id: "dial-old-address",
    what: "a member that has moved admits the address that it published before",
    edits: [{ in: "Parts.#meshOptions", find: "!publishedUrls.includes(url)", replace: "true" }],
    probe: { kind: "rule", file: DIALLED_ADDRESS, name: "is not admitted once the member has moved" },
  },
  {
    id: "unknown-peer-rejected",
    what: "a member without a leader rejects the members that were added while it was down",
    edits: [{ in: "Membership.mayHaveMissed", find: "voters.some((voter) => voter !== self)", replace: "false" }],
    probe: { kind: "rule", file: "test/robustness/simulation/membership.test.ts", name: "that it does not know" },
  },
  {
    id: "anonymous-forwarded",
    what: "a member does not tell the leader that a caller is anonymous",
    edits: [{ in: "PeerCalls.call", find: "isAnonymous ? ANONYMOUS_FLAG : 0", replace: "0" }],
    probe: {
      kind: "rule",
      file: "test/robustness/simulation/authentication.test.ts",
      name: "gets no lease from the leader",
    },
  },
  {
    id: "anonymous-move",
    what: "a new leader moves the leadership with outdated users",
    edits: [{ in: "MemberService.handlers", find: "raftHost.machine.applied.term !== term", replace: "false" }],
    probe: { kind: "rule", file: "test/robustness/simulation/authentication.test.ts", name: "moves no leadership" },
  },
  {
    id: "unauthenticated-pings",
    what: "a port responds to all pings before the handshake is done",
    edits: [{ in: "SocketListener.#serveWebSocket", find: "limits.countPings(webSocket);", replace: "" }],
    probe: { kind: "rule", file: "test/unit/server/unauthenticated-buffers.test.ts", name: "16 pings are allowed" },
  },
  {
    id: "hpack-keeps-input",
    what: "the header decoder keeps its last input",
    edits: [{ in: "HpackDecoder.decode", find: "this.#bytes = EMPTY;", replace: "" }],
    probe: { kind: "rule", file: "test/unit/server/unauthenticated-buffers.test.ts", name: "header compression keeps" },
  },
  {
    id: "no-login-deadline",
    what: "a request in flight keeps an unauthenticated connection open for ever",
    edits: [{ in: "Admission.tick", find: "ticks === LOGIN_TICKS + LOGIN_GRACE_TICKS", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/transport/admission.test.ts", name: "ends a request that takes longer" },
  },
  {
    id: "expired-anchor",
    what: "an intermediate CA stays trusted after it has expired",
    edits: [{ in: "withTrustAnchors", find: "now < to", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/transport/tls.test.ts", name: "only until it expires" },
  },
  modelled(
    "reuses-stored-claim",
    "a restarted process sends its stored claim, which a copy of the directory has too",
    { in: "successorOf", find: "generation: newest + 1,", replace: "generation: newest + 1, won: claims.at(-1)," },
    "copied-directory",
  ),
  modelled(
    "forgets-late-claim",
    "a new claim replaces one that may still arrive",
    { in: "withClaim", find: ".slice(-CLAIMS_MAX)", replace: ".slice(-1)" },
    "late-claim",
  ),
  modelled(
    "resumes-begun",
    "a claim that a crash has left founds its generation again",
    { in: "successorOf", find: "&& !hasBegun", replace: "" },
    "in-place",
  ),
  modelled(
    "joins-with-other-state",
    "a disk that has missed a generation joins in place",
    { in: "fitsOrigin", find: "origin.stateHash === stateHash &&", replace: "" },
    "old-disk",
  ),
  modelled(
    "backup-is-no-marker",
    "a later backup does not count like its expired marker",
    { in: "newestGeneration", find: "newestUpload(contents)?.generation ?? 0", replace: "0" },
    "expired-after-recovery",
  ),
  {
    id: "pilot-founds-without-marker",
    what: "an old disk founds a generation again whose marker has expired",
    // Each of these two rules alone prevents it.
    edits: [
      {
        in: "isSealedElsewhere",
        find: "markerTime !== marker?.time",
        replace: "marker !== undefined && markerTime !== marker.time",
      },
      { in: "successorOf", find: "|| hasLostMarkers(contents)", replace: "" },
    ],
    probe: { kind: "small", cases: ["autopilot/expired-markers"] },
  },
  modelled(
    "request-of-nobody",
    "a request strikes although its sender has stopped rewriting it",
    { in: "stepFor", find: "ageMs > earlier.ageMs &&", replace: "" },
    "request",
  ),
  modelled(
    "request-seen-long-ago",
    "a request counts as awaited because it has changed since a read of long ago",
    { in: "stepFor", find: "now - earlier.at <= FRESH_MS", replace: "true" },
    "request",
  ),
  modelled(
    "request-before-leader",
    "a replica obeys a request before the leader can refuse it",
    { in: "stepFor", find: "isAwaited && isDue", replace: "isAwaited" },
    "request-alive",
  ),
  modelled(
    "request-old-leader",
    "a superseded leader refuses a request",
    { in: "stepFor", find: "role.generation < generation", replace: "false" },
    "request-superseded",
  ),
  modelled(
    "back-for-nobody",
    "a leader goes back although the sender of the request is gone",
    { in: "stepFor", find: "isAwaited || options.dryRun === true", replace: "true" },
    "request-go-back",
  ),
  modelled(
    "back-before-leader",
    "a replica goes back before a live leader has read the request twice",
    { in: "stepFor", find: "goesBack ? SECOND_READ_MS : 0", replace: "0" },
    "request-go-back",
  ),
  modelled(
    "back-overtaken",
    "a cluster goes back to a revision that it has passed during the copy",
    { in: "isOvertaken", find: "sealedRevision >= recovery.revision", replace: "false" },
    "go-back-overtaken",
  ),
  pilot(
    "back-without-seal",
    "a leader goes back without sealing its cluster",
    { in: "Founder.#found", find: 'founding.kind === "going back"', replace: "false" },
    "serves while its leader copies",
    "going-back",
  ),
  pilot(
    "back-followers-restart",
    "the followers restart in place while their leader goes back",
    { in: "mayClaim", find: "reports.some(({ isGoingBack }) => isGoingBack)", replace: "false" },
    "its followers leave the marker",
    "going-back",
  ),
  pilot(
    "recovers-beside-uploads",
    "recover does not watch the target for uploads",
    { in: "requireSilence", find: "stillUploads(replica.founder.uploads, replica.clock.now())", replace: "false" },
    "even if its leader misses the request",
    "requests",
  ),
  pilot(
    "recovers-without-asking",
    "a call at a replica does not ask for a leader",
    { in: "requireSilence", find: "!hasAskedLeader &&", replace: "false &&" },
    "although it is idle",
    "requests",
  ),
  pilot(
    "empty-target-has-no-leader",
    "an emptied target counts as one without a leader",
    { in: "mayHaveLeader", find: "return !(", replace: "return newest !== undefined && !(" },
    "just emptied the target",
    "requests",
  ),
  pilot(
    "back-turns-auth-off",
    "a cluster seals before it refuses to turn authentication off",
    { in: "Founder.#seal", find: "requireAuthToStay(); signal.throwIfAborted();", replace: "" },
    "refuses a moment without it",
    "going-back",
  ),
  pilot(
    "back-misses-late-auth",
    "going back turns off authentication that was enabled right before the seal",
    { in: "Founder.#seal", find: "right before the seal. requireAuthToStay();", replace: "" },
    "enables it right before",
    "going-back",
  ),
  pilot(
    "back-after-withdrawal",
    "a leader goes on with a request that its sender has withdrawn",
    { in: "RecoveryRequestHandler.#respond", find: "echo === WITHDRAWN", replace: "false" },
    "that the leader has taken",
    "going-back",
  ),
  pilot(
    "back-trusts-lost-upload",
    "a leader takes an older state, because its last upload is gone",
    { in: "foundAt", find: "position.revision < uploadedRevision", replace: "false" },
    "its last upload is gone",
    "going-back",
  ),
  pilot(
    "undo-state-expires",
    "retention deletes the state that undoes going back",
    { in: "mayBeUndone", find: "marker?.wentBackTo !== undefined &&", replace: "marker !== undefined && false &&" },
    "outlasts the shortest retention",
    "going-back",
  ),
  pilot(
    "back-forgets-first-run",
    "a second run names a revision that undoes nothing",
    { in: "Founder.earlierRuns", find: "marker?.wentBackTo === state.revision", replace: "marker && false" },
    "from before the first run",
    "going-back",
  ),
  pilot(
    "dates-replayed-entries",
    "entries from the WAL get the time of the start",
    { in: "Shipping.record", find: "index <= raftHost.lastIndexAtStart", replace: "false" },
    "before a crash is refused",
    "going-back",
  ),
  pilot(
    "object-older-than-entry",
    "the name of a log object hides an entry from before the clock was set back",
    { in: "Shipping.shipLog", find: "Math.max(latest, entry.time)", replace: "latest" },
    "set back 0 ms",
    "going-back",
  ),
  target(
    "time-in-gap",
    "a time in a gap gives the state before the gap",
    { in: "lookUpTime", find: "next.revision === state.revision", replace: "true" },
    "moment",
    "thinned day",
  ),
  target(
    "revision-in-gap",
    "a revision in a gap gives the state before the gap",
    { in: "lookUp", find: "before?.revision === moment.revision", replace: "before !== undefined" },
    "moment",
    "thinned day",
  ),
  target(
    "trusts-slow-clock",
    "a slow clock brings back a write from after the moment",
    { in: "lookUpTime", find: "earlier.revision !== state.revision", replace: "false" },
    "moment",
    "slow clock",
  ),
  pilot(
    "recovers-beside-returned-leader",
    "a founder does not ask for a leader after a long download",
    { in: "Founder.#requireStillDown", find: "mayHaveLeader(down.contents)", replace: "false" },
    "returns during the download",
    "requests",
  ),
  pilot(
    "recovers-after-upload",
    "a founder ignores an upload from during its download",
    {
      in: "Founder.#requireStillDown",
      find: "hasUploadAfter(contents, newestUpload(down.contents))",
      replace: "false",
    },
    "right before the claim",
    "requests",
  ),
  pilot(
    "follows-abandoned-request",
    "a leader reads an abandoned request each second, for ever",
    {
      in: "RecoveryRequestHandler.#pollWhileChanging",
      find: "clock.now() - this.#changedAt < FRESH_MS",
      replace: "true",
    },
    "leaves an idle cluster",
    "requests",
  ),
  modelled(
    "other-token-founds",
    "a replica with another cluster token takes the seal",
    { in: "successorOf", find: "hasOtherToken(clusterToken, contents) ||", replace: "" },
    "other-token",
  ),
  restart(
    "claim-not-stored",
    "a founder sends its claim without storing it",
    { in: "Founder.#storeClaim", find: "await writeClaims(this.#options.disk, this.claims);", replace: "" },
    "drawn another",
  ),
  generation(
    "keeps-claim",
    "a founder keeps its claim, so a later copy of its directory has it too",
    { in: "MemberHost.open", find: "await removeClaim(disk)", replace: "await undefined" },
    "an old copy of a founder",
  ),
  restart(
    "runs-sealed",
    "a sealed directory without its target is ready",
    { in: "problemOf", find: "return claimFailure ?? endedReason(facts, search)", replace: "return undefined" },
    "still stops an old disk that was sealed",
  ),
  restart(
    "never-joins-in-place",
    "the other sealed disks get a snapshot",
    { in: "fromSealed", find: "origin !== undefined) return", replace: "false) return" },
    "one after the other copies nothing",
  ),
  restart(
    "downloads-beside-disk",
    "an empty replica downloads the seal although a disk has it",
    { in: "continueAfterSeal", find: "isDownload &&", replace: "false &&" },
    "leaves the founding to a disk",
  ),
  restart(
    "rejoin-drops-data",
    "a sealed disk gives its data up before it has joined",
    {
      in: "fromRejoining",
      find: "return state.sealed",
      replace: 'return { kind: "retiring", id, cluster, why: REPLACED }',
    },
    "if the founder dies with its own",
  ),
  restart(
    "uploads-seal-again",
    "a restart uploads the data that the seal has",
    { in: "LogTail.continues", find: "this.reaches(0)", replace: "false" },
    "of one replica copies nothing",
  ),
  restart(
    "seal-covers-writes",
    "the seal counts as the backup of later writes",
    { in: "Verification.hasWritesUpTo", find: "&& changedAt === 0", replace: "" },
    "the last seal is no backup of a later write",
  ),
  restart(
    "lists-all-markers",
    "each start lists all markers",
    { in: "Catalog.contents", find: "backups[0]?.generation ?? 0", replace: "0" },
    "of one replica copies nothing",
  ),
  restart(
    "periods-without-search",
    "the search periods count while discovery fails",
    {
      in: "nextSearch",
      find: "isComplete && failure === undefined && !needsTarget",
      replace: "isComplete && !needsTarget",
    },
    "if discovery works late",
  ),
  restart(
    "periods-without-target",
    "the search periods count while the target is down",
    { in: "nextSearch", find: "&& !needsTarget", replace: "" },
    "if the targets work late",
  ),
  restart(
    "other-token-recovers",
    "a replica with another cluster token recovers",
    { in: "recoverySourcesOf", find: "hasOtherToken(config.clusterToken, contents)", replace: "false" },
    "another cluster token, with an empty disk",
  ),
  restart(
    "serves-with-foreign-target",
    "a cluster starts with the target of another",
    { in: "TargetGuard.#updateOwnership", find: "raftHost.fail(foreignTarget(ownership.why))", replace: "void 0" },
    "which responds, is refused",
  ),
  restart(
    "serves-before-target",
    "a cluster serves before its new target has responded",
    { in: "TargetGuard.waitReason", find: "this.#hasUsedTarget || this.contents !== undefined", replace: "true" },
    "which is down at first, is refused",
  ),
  restart(
    "adopts-unmarked-backups",
    "a cluster takes a target whose backups have no marker",
    { in: "ownershipOf", find: "newestUpload(contents) !== undefined", replace: "false" },
    "which has no markers, is refused",
  ),
  restart(
    "stops-for-taken-target",
    "a cluster stops if another has taken its target",
    { in: "TargetGuard.#updateOwnership", find: "ownership.hasOtherToken === true", replace: "true" },
    "another cluster has taken",
  ),
  restart(
    "serves-with-other-token",
    "a member serves with the target of another cluster token",
    { in: "TargetGuard.#updateOwnership", find: "ownership.hasOtherToken === true", replace: "false" },
    "a replica that has crashed",
  ),
  restart(
    "resumes-recovery",
    "an interrupted recovery goes on as a restart, without raising the revision",
    { in: "resumed", find: "revision > source.position.revision", replace: "false" },
    "never goes on as a restart",
  ),
  restart(
    "founds-without-markers",
    "an old disk founds a generation in a target that has lost its markers",
    { in: "successorOf", find: "hasLostMarkers(contents)", replace: "false" },
    "has no backup yet",
  ),
  restart(
    "empty-learner-replaces",
    "a learner without the data keeps a sealed disk from a recovery",
    { in: "factsOf", find: "&& mayReplace(each)", replace: "" },
    "while an empty learner waits",
  ),
  restart(
    "serves-with-one-copy",
    "a founder serves before the other sealed disks have joined",
    { in: "isGathering", find: "1 + others.length", replace: "1" },
    "has only one copy",
  ),
  restart(
    "upload-waits-again",
    "close() waits for the upload for the whole timeout again",
    { in: "nextExit", find: "exit?.uploadDeadline ??", replace: "" },
    "long after handover",
  ),
  restart(
    "draining-never-founds",
    "a process that drains its requests keeps a sealed directory, and does not go on with it",
    { in: "mayClaim", find: "mustGoOn(facts)", replace: "false" },
    "goes on with the sealed directory that it has opened",
  ),
  restart(
    "draining-takes-vote",
    "a replica that shuts down founds a generation although another one stays",
    { in: "mustGoOn", find: 'shutdown !== "no"', replace: "true" },
    "leaves the next generation to a replica that stays",
  ),
  restart(
    "draining-blocks-directory",
    "a replica that has sealed blocks the other processes of its directory",
    { in: "fromRunning", find: "facts.isInUse === true", replace: "false" },
    "goes on after its own seal",
  ),
  restart(
    "every-leader-is-last",
    "a leader that stops alone reports an incomplete backup",
    { in: "stoppingOf", find: "(hasEnded || lacksSeal) && !facts.isSuperseded", replace: "true" },
    "a leader that stops alone",
  ),
  restart(
    "forgets-target",
    "a cluster does not record which target it has used",
    { in: "TargetGuard.requireOwn", find: "targetId !== this.#targetId && !isSealed", replace: "false" },
    "another cluster has taken",
  ),
  restart(
    "ignores-other-founder",
    "two founders of one generation both serve",
    { in: "ownershipOf", find: "marker.peerId !== own.peerId", replace: "false" },
    "names another founder",
  ),
  restart(
    "hides-failed-upload",
    "a stop of all replicas has no error, although writes are in no backup",
    { in: "MemberHost.stop", find: "isLast && backups?.hasLedLast === true", replace: "false" },
    "says so if the target is down",
  ),
  restart(
    "close-waits-again",
    "close() waits for the whole timeout again after handover()",
    { in: "nextExit", find: "exit?.deadline ??", replace: "" },
    "fit into 30 s",
  ),
  restart(
    "no-time-for-upload",
    "a handover uses the time that is reserved for the upload",
    { in: "nextExit", find: "config.hasBackup ? reserveMs : 0", replace: "0" },
    "has time for the upload",
  ),
  {
    id: "pilot-drops-last-report",
    what: "the last report of a process that has just exited is lost",
    edits: [{ in: "Links.takeReports", find: ", ...this.#justClosed.splice(0)", replace: "" }],
    probe: { kind: "rule", file: "test/unit/replica/links.test.ts", name: "is returned once more" },
  },
  {
    id: "cli-takes-any-response",
    what: "a command takes one member's response for that of a dead member with the same client URL",
    edits: [{ in: "probeMembers", find: "status.header.memberId === member.id", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/cli/member-probes.test.ts", name: "is not taken for" },
  },
  mirror(
    "drops-ttl",
    "a copy never expires",
    { in: "MirrorWriter.flush", find: "expiries.get(source)?.ttl", replace: "undefined" },
    "is copied with its remaining TTL",
  ),
  mirror(
    "once-takes-replaced-for-expired",
    "a copy of some keys gives a key in use a few seconds",
    { in: "Replication.#copyLatest", find: "expiry?.isGone === true", replace: "false" },
    "gives each key the TTL of its value",
  ),
  mirror(
    "takes-replaced-for-expired",
    "the copy of a key in use expires before the watch reports its next value",
    { in: "Expiries.of", find: "expiries.set(source, latest.expiry);", replace: "{}" },
    "gets the TTL of its next lease",
  ),
  mirror(
    "takes-overdue-for-gone",
    "a lease without time left counts as gone",
    { in: "Expiries.#fetchExpiries", find: "ttl < 0 && grantedTtl === 0", replace: "ttl <= 0" },
    "whose lease is overdue",
  ),
  mirror(
    "never-extends",
    "the copy of a renewed key expires",
    { in: "Replication.#extendDue", find: "!this.#expiries.isDue", replace: "true" },
    "is extended before",
  ),
  mirror(
    "misses-last-renewal",
    "a copy expires early after the mirror has stopped",
    { in: "Expiries.renewed", find: "expiries.get(lease)!.earliest > dueAt", replace: "false" },
    "is extended when the mirror stops",
  ),
  mirror(
    "replaces-lock",
    "a sync deletes the key of a held lock",
    { in: "Replication.sync", find: "if (isQueueKey(to)) continue;", replace: "" },
    "is neither copied nor deleted",
  ),
  mirror(
    "deletes-lock",
    "a delete event deletes the key of a held lock",
    {
      in: "MirrorWriter.#withLeases",
      find: "endsWithLease({ key, lease }) ? []",
      replace: "true ? { ...write, lease }",
    },
    "events of a plain key",
  ),
  mirror(
    "frees-held-key",
    "the mirror takes every key with a lease for a copy",
    { in: "MirrorWriter.#withLeases", find: "isDedicated(lease, dedicatedPrefix(key))", replace: "true" },
    "stops a sync",
  ),
  mirror(
    "unguarded",
    "the mirror changes a key that got its lease during the run",
    { in: "MirrorWriter.#commit", find: ", ...this.#guardsOf(guarded)", replace: "" },
    "stops the mirror at a put",
  ),
  mirror(
    "unguarded-when-full",
    "a full transaction changes a held key",
    { in: "MirrorWriter.#sendAlone", find: "this.#send(guards, ops, call)", replace: "this.#send([], ops, call)" },
    "stops the mirror at a transaction",
  ),
  mirror(
    "unguarded-when-large",
    "the largest value overwrites a held key",
    { in: "MirrorWriter.#sendAlone", find: "await this.#withLeases(writes, call)", replace: "writes" },
    "stops the mirror at a value",
  ),
  mirror(
    "drops-guarded-write",
    "a transaction whose condition has failed counts as written",
    { in: "MirrorWriter.#commit", find: "marker === this.#markerRevision", replace: "false" },
    "is copied with its remaining TTL",
  ),
  mirror(
    "ignores-inside-marker",
    "two mirrors of a prefix write at once if their users have different permissions",
    { in: "MirrorWriter.#markerConditions", find: "this.#isMarkerOutside", replace: "false" },
    "a batch that was collected earlier",
  ),
  mirror(
    "copies-marker",
    "the watch copies the marker of another mirror",
    { in: "isLeftOut", find: " || isMarker(kv)", replace: "" },
    "of another prefix is not copied",
  ),
  mirror(
    "drops-data-named-marker",
    "data whose name looks like a marker's is not copied",
    { in: "isMarker", find: " || kv.lease === NO_LEASE || kv.value.length > 0", replace: "" },
    "of another prefix is not copied",
  ),
  mirror(
    "once-deletes",
    "a copy of some keys deletes the newer ones",
    { in: "Replication.sync", find: "to === undefined || isOnce", replace: "to === undefined" },
    "deletes nothing",
  ),
  mirror(
    "overwrites-leased",
    "a copy of some keys overwrites a key that has just got a lease",
    { in: "MirrorWriter.flush", find: "this.#options.skipsLeased", replace: "false" },
    "gets its lease after",
  ),
  mirror(
    "splits-transaction",
    "a transaction arrives in parts",
    { in: "byRevision", find: "last?.[0]?.kv.modRevision === event.kv.modRevision", replace: "last?.length === 0" },
    "arrives whole if many wait",
  ),
  standby(
    "rejects",
    "a standby rejects what etcd's learners reject",
    { in: "Server.isRestrictedLearner", find: "this.#autopilot === undefined", replace: "true" },
    "serves writes, transactions",
  ),
  standby(
    "operator-learner",
    "a learner without the autopilot serves every request",
    { in: "Server.dispatch", find: "this.isRestrictedLearner", replace: "false" },
    "an operator has added",
    "unit/server",
  ),
  standby(
    "operator-watch",
    "a learner without the autopilot serves watches",
    { in: "Server.watch", find: "this.isRestrictedLearner", replace: "false" },
    "an operator has added",
    "unit/server",
  ),
  standby(
    "stale-read",
    "a learner reads without asking the leader",
    {
      in: "RaftHost.linearizable",
      find: "this.#parts.driver.wake();",
      replace: "this.#parts.driver.wake(); if (this.isLearner) { waiting.catch(() => {}); return Promise.resolve(); }",
    },
    "sees every acknowledged write",
  ),
  standby(
    "without-state",
    "a joining member serves etcd's clients from its empty state",
    {
      in: "Server.isUnavailable",
      find: "this.bootstrapped !== undefined",
      replace: "this.#autopilot.formed() !== undefined",
    },
    "has no state",
  ),
  standby(
    "before-voters",
    "a new cluster serves etcd's clients before it has its voters",
    {
      in: "Server.isUnavailable",
      find: "this.bootstrapped !== undefined",
      replace: "this.#raftHost.bootstrapped !== undefined",
    },
    "waits for its voters",
  ),
  standby(
    "ready-before-voters",
    "a member that serves no clients passes /readyz",
    { in: "read", find: "service.isUnavailable", replace: "false" },
    "waits for its voters",
  ),
  standby(
    "sealed",
    "a sealed member fails writes in a way that Go's client does not retry",
    { in: "Server.isUnavailable", find: "rejection !== undefined", replace: "false" },
    "while it is sealed",
  ),
  standby(
    "removed",
    "a member that has applied its removal goes on proposing",
    { in: "Server.isUnavailable", find: "machine.removedMembers.has(this.id)", replace: "false" },
    "has applied its removal",
  ),
  standby(
    "late-request",
    "a request that arrives after its headers is not checked again",
    { in: "unaryHandler", find: "service.isUnavailable", replace: "false" },
    "has applied its removal",
  ),
  standby(
    "no-snapshot",
    "a sealed member serves no snapshot to etcd's clients",
    { in: "requireAvailable", find: "path === SNAPSHOT.path", replace: "false" },
    "while it is sealed",
  ),
  standby(
    "empty-snapshot",
    "a joining member serves a snapshot of its empty state",
    { in: "requireAvailable", find: "service.clusterId !== NO_CLUSTER", replace: "true" },
    "has no state",
  ),
  standby(
    "keeps-connection",
    "a client behind one address stays with a replica that cannot serve",
    { in: "Http2Stream.goAway", find: "this.#owner?.close(reason);", replace: "" },
    "behind one address",
    "unit/server",
  ),
  standby(
    "accepts-grpc",
    "a replica without data uses up the retries of Go's client",
    { in: "EtcdListener.grpcAdmission", find: "this.#service.bootstrapped === undefined", replace: "true" },
    "accepts no gRPC connection",
    "unit/server",
  ),
  standby(
    "refuses-snapshot",
    "a sealed member refuses the connection for a snapshot",
    { in: "EtcdListener.grpcAdmission", find: "this.#service.bootstrapped === undefined", replace: "false" },
    "otherwise delays",
    "unit/server",
  ),
  {
    id: "standby-retries-stopped",
    what: "a client is told to retry a write that a stopping member may have applied",
    edits: [{ in: "unaryHandler", find: 'error.outcome === "rejected"', replace: "true" }],
    probe: { kind: "rule", file: "test/unit/server/etcd-listener.test.ts", name: "of a stopping member" },
  },
  {
    id: "standby-retries-waiter",
    what: "a client is told to retry a lock whose key a stopping member may still delete",
    edits: [{ in: "unaryHandler", find: '"waits") || service.isDelayed(request)', replace: '"waits") || true' }],
    probe: { kind: "rule", file: "test/unit/server/etcd-listener.test.ts", name: "only while it is held" },
  },
  {
    id: "ready-after-failure",
    what: "a node stays ready while its failed member stops",
    edits: [{ in: "fixedReplica", find: "member.onFailure(({ message }) => stop(message));", replace: "" }],
    probe: { kind: "rule", file: "test/integration/thread.test.ts", name: "a failed member is not ready" },
  },
  {
    id: "http2-one-goaway",
    what: "a shutdown refuses the requests that are on their way",
    edits: [{ in: "Http2Connection.close", find: "STREAM_ID_MAX", replace: "this.#lastId" }],
    probe: { kind: "rule", file: "test/unit/transport/http2.test.ts", name: "the first GOAWAY" },
  },
  standby(
    "retries-proposed",
    "a client is told to retry a write that may have been applied",
    { in: "grpcErrorOf", find: "new GrpcError(GRPC.UNAVAILABLE, ERRORS.TIMEOUT.message)", replace: "neverProposed()" },
    "may have been applied is not retried",
  ),
  target(
    "chain-over-gap",
    "a chain goes on after a missing object",
    { in: "follows", find: "log.after <= state.index &&", replace: "" },
    "chain",
    "ends at a gap",
  ),
  target(
    "chain-without-seal",
    "a chain goes on into the next generation without a seal",
    { in: "follows", find: "state.isSealed &&", replace: "" },
    "chain",
    "only from a seal",
  ),
  target(
    "keeps-no-chain",
    "retention deletes the objects that a kept state needs",
    { in: "expired", find: "chainAt(states, states.indexOf(state))", replace: "[state]" },
    "chain",
    "a day without a snapshot",
  ),
  target(
    "restarts-evict",
    "restarts push a backup out of the last ones",
    { in: "lastOfEachRevision", find: "state.revision !== states[at - 1]?.revision", replace: "true" },
    "chain",
    "restarts push nothing out",
  ),
  target(
    "unbounded-tail",
    "the entries for the next upload take any amount of memory",
    { in: "LogTail.push", find: "this.#maxBytes", replace: "Infinity" },
    "log-object",
    "a bounded number of entries",
  ),
  pilot(
    "restores-later-state",
    "a moment restores to the end of its log object",
    {
      in: "Catalog.#statesAround",
      find: "states.push(state);",
      replace: "states.push({ ...state, index: object.index });",
    },
    "had .seed [1-4].$",
    "backup-history",
  ),
  pilot(
    "replayed-state-is-not-scrubbed",
    "a founder never verifies the records that it has not read back",
    { in: "openMember", find: "checkpoint: { weight: 0 }", replace: "checkpoint: undefined" },
    "has lost a record that the replay has written",
    "loading-memory",
  ),
  pilot(
    "replay-keeps-history",
    "a restore keeps the history that the cluster has compacted",
    { in: "replay", find: "await compact(state, machine, clock, flushBytes);", replace: "" },
    "removes compacted history",
    "loading-memory",
  ),
  pilot(
    "connection-uploads-nothing",
    "a member that has restarted cannot extend the chain",
    {
      in: "Backups.onPeerConnected",
      find: 'this.#shipping.wantLogSoFar(isNewProcess ? "atOnce" : "inTime");',
      replace: "",
    },
    "a rolling restart",
    "deploy-uploads",
  ),
  pilot(
    "snapshot-uploads-nothing",
    "a follower that has got a snapshot cannot extend the chain",
    { in: "Backups.onSendingSnapshot", find: '"atOnce"', replace: '"inTime"' },
    "caught up by a snapshot",
    "deploy-uploads",
  ),
  pilot(
    "reconnection-uploads-at-once",
    "each reconnection causes an upload",
    { in: "Backups.onPeerConnected", find: '"inTime"', replace: '"atOnce"' },
    "a link that flaps",
    "deploy-uploads",
  ),
  pilot(
    "seal-drops-snapshot",
    "a seal begins a snapshot again that the chain needs",
    { in: "Backups.uploadSeal", find: "this.#finishesSnapshot", replace: "false" },
    "lets it finish",
    "deploy-uploads",
  ),
  pilot(
    "seal-aborts-slow-retries",
    "a seal ends each retry of a slow upload",
    { in: "Catalog.abortStalled", find: "calls.includes(call)", replace: "true" },
    "again only once",
    "deploy-uploads",
  ),
  pilot(
    "seal-awaits-hanging-snapshot",
    "a seal waits for a snapshot that hangs",
    { in: "Backups.uploadSeal", find: "this.#catalog.abortStalled(this.#keptCalls)", replace: "{}" },
    "again if it hangs",
    "deploy-uploads",
  ),
  rollback(
    "ignores-index",
    "a later index in the target is no proof",
    { in: "RollbackCheck.compare", find: "this.#isAhead(newest)", replace: "false" },
    "a later index",
  ),
  rollback(
    "takes-either-history",
    "`recover` takes one of two histories without a word",
    { in: "recover", find: "other !== undefined", replace: "false" },
    "names two histories",
  ),
  rollback(
    "mixes-histories",
    "a chain mixes the objects of two histories",
    { in: "Catalog.#historyIn", find: "stray !== undefined", replace: "false" },
    "names two histories",
  ),
  rollback(
    "history-tie",
    "of two objects that end at the same index, the later upload counts as the predecessor of the next one",
    { in: "Catalog.#strayIn", find: "expected !== own.stateHash", replace: "false" },
    "not taken for the predecessor",
  ),
  rollback(
    "history-by-names",
    "two histories with the same terms and revisions count as one",
    { in: "Catalog.#strayIn", find: "own.stateHash !== entry.stateHash", replace: "false" },
    "names two histories",
  ),
  rollback(
    "misses-shorter-history",
    "a history that no chain reaches goes unnoticed",
    { in: "Catalog.#historyIn", find: "conflicts(end, each)", replace: "false" },
    "names two histories",
  ),
  rollback(
    "starts-from-copy",
    "a start goes on from the seal of one of two histories",
    { in: "Founder.#copy", find: "other !== undefined", replace: "false" },
    "by itself",
  ),
  rollback(
    "restores-either-history",
    "a restore takes one of two histories without a word",
    { in: "requireOneHistory", find: "other === undefined", replace: "true" },
    "only by its name",
  ),
  {
    id: "mount-trusts-subvolume-line",
    what: "a sandbox hides a missing btrfs subvolume",
    edits: [{ in: "isSubvolumeOf", find: "|| !isWholeSubvolume", replace: "" }],
    probe: { kind: "rule", file: "test/unit/platform/mounts.test.ts", name: "only its own mount" },
  },
  {
    id: "mount-ignores-stacked-line",
    what: "a missing file system that is stacked on its own directory goes unnoticed",
    edits: [{ in: "bindsOntoItself", find: "isBind &&", replace: "" }],
    probe: { kind: "rule", file: "test/unit/platform/mounts.test.ts", name: "only its own mount" },
  },
  rollback(
    "ignores-term",
    "another term at the same index is no proof",
    { in: "RollbackCheck.#conflictIn", find: "conflicts(entry, backup)", replace: "false" },
    "outlives a compaction",
  ),
  rollback(
    "ignores-hash",
    "another state hash at the same index is no proof",
    { in: "RollbackCheck.compare", find: "isSame === false", replace: "false" },
    "another state hash",
  ),
  rollback(
    "ignores-seal",
    "a seal that the member has passed is no proof",
    { in: "RollbackCheck.#conflictIn", find: "backup.isSealed && applied.index >= backup.index", replace: "false" },
    "from a seal .?behind",
  ),
  rollback(
    "skips-read",
    "a member that only lags behind the backups stops the cluster",
    { in: "RollbackCheck.compare", find: "this.#needsRead(uploads)", replace: "false" },
    "deposed leader",
  ),
  rollback(
    "forgets-terms",
    "a restart during an outage of the target loses the proof",
    { in: "RollbackCheck.load", find: "stored === undefined", replace: "true" },
    "outlives a compaction",
  ),
  {
    id: "pilot-writes-after-rollback",
    what: "the state machine applies writes after the rollback check has stopped the cluster",
    edits: [{ in: "endOf", find: "rolledBackTo > 0", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/state-machine/state-machine.test.ts", name: "no write after a rollback" },
  },
  rollback(
    "keeps-stray-disk",
    "an old disk stays a voter of a healthy cluster",
    { in: "RollbackCheck.onVoterResults", find: "isStray &&", replace: "false &&" },
    "stray disk",
  ),
  rollback(
    "new-voter-passes",
    "a voter that has joined after the restore passes at its next start",
    { in: "RollbackCheck.onSnapshotInstalled", find: "!this.hasPassed", replace: "false" },
    "at its next start",
  ),
  rollback(
    "uploads-at-once",
    "a leader that cannot decide uploads before its followers have compared",
    { in: "RollbackCheck.#waitForFollowers", find: "leftMs > 0", replace: "false" },
    "proof of its followers",
  ),
  restart(
    "yields-to-own-claim",
    "a winner that has crashed takes a spare of its own generation for a rival",
    { in: "objectionToFounding", find: "&& cluster.peerId !== ownClaim", replace: "" },
    "a winner that crashes goes on",
  ),
  rollback(
    "forgets-proof",
    "a crash before the stop is committed loses the proof",
    { in: "RollbackCheck.#stopServing", find: "this.#file.write(this.#history)", replace: "{}" },
    "survives a crash",
  ),
  rollback(
    "trusts-corrupt-file",
    "a corrupt term history stops a healthy cluster",
    { in: "TermHistoryFile.read", find: "text === this.#withChecksum(json)", replace: "text !== undefined" },
    "corrupt term history",
  ),
  rollback(
    "serves-at-once",
    "clients do not wait for the check",
    { in: "StartDelay.delays", find: "NEVER_HELD.has(request.kind)", replace: "true" },
    "serve no request",
  ),
  rollback(
    "serves-at-election",
    "a write that waits for a quorum does not wait for the check",
    { in: "StartDelay.#holdsOthers", find: "this.#check.awaitsLeader", replace: "false" },
    "waited long for the quorum",
  ),
  rollback(
    "reorders-writes",
    "a later write overtakes one that has waited for the check",
    { in: "StartDelay.delays", find: "this.#holdsOthers || this.#others.size > 0", replace: "this.#holdsOthers" },
    "keep their order",
  ),
  rollback(
    "restart-waits",
    "the restart of one voter waits for the target",
    { in: "RollbackCheck.onVoterResults", find: "passed > 0", replace: "false" },
    "neither an election",
  ),
  rollback(
    "extends-chain",
    "a leader extends a chain that may be from another log",
    { in: "Shipping.continueChain", find: "!guard.rollbackCheck.hasPassed ||", replace: "" },
    "unreadable object",
  ),
  rollback(
    "seals-unchecked",
    "a leader seals before it has compared",
    { in: "TargetGuard.requireOwn", find: "|| !this.rollbackCheck.hasCompared", replace: "" },
    "closes while it compares",
  ),
  rollback(
    "not-replicated",
    "the stop does not survive a restart",
    { in: "RollbackCheck.#hasWork", find: 'this.#history.hasProof && soft.role === "leader"', replace: "false" },
    "stays stopped",
  ),
  rollback(
    "ignores-follower",
    "a leader without the target ignores the proof of a follower",
    { in: "RollbackCheck.onVoterResults", find: "proved > 0", replace: "false" },
    "one follower",
  ),
  rollback(
    "trusts-stray-disk",
    "one old disk stops a healthy cluster",
    { in: "RollbackCheck.onVoterResults", find: "&& this.#cannotDecide", replace: "" },
    "stray disk",
  ),
  rollback(
    "recovers-old-disks",
    "`recover` takes the restored replicas",
    { in: "recoveryOf", find: "!isOutranked(each)", replace: "true" },
    "at a replica takes the backups",
  ),
  rollback(
    "goes-on-from-seal",
    "replicas that have served go on from a seal, and repeat their tokens",
    { in: "continueAfterSeal", find: "member?.mayHaveServedUnchecked === true", replace: "false" },
    "from a seal .?ahead of",
  ),
  backup(
    "replays-overlap",
    "a restore applies the entries of overlapping objects twice",
    { in: "Catalog.#entries", find: "index > after &&", replace: "" },
    "its snapshot already has",
  ),
  backup(
    "misses-deleted-object",
    "a leader does not notice a missing object",
    { in: "Backups.#list", find: "without(expected, objects)", replace: "[]" },
    "missing, a running leader",
  ),
  backup(
    "never-scrubs",
    "a leader does not notice a corrupt object",
    { in: "Backups.#check", find: "await this.#verification.scrubIfDue(isAfterSeal)", replace: "{}" },
    "corrupt, a clean stop",
  ),
  {
    id: "pilot-backup-without-autopilot",
    what: "`backup` without the autopilot is not refused",
    edits: [{ in: "usesAutopilot", find: "isSingle && autopilot === undefined", replace: "true" }],
    probe: { kind: "rule", file: "test/integration/backup.test.ts", name: "backup needs the autopilot" },
  },
  pilot(
    "publishes-aborted-upload",
    "the first part of an aborted upload gets the name of the whole object",
    { in: "Catalog.upload", find: "yield chunk;", replace: "yield chunk; if (signal.aborted) return;" },
    "after a replica closes",
    "interrupted-backups",
  ),
  backup(
    "seals-nearly-full-target",
    "the leader seals while uploads of the log fail",
    { in: "Backups.seal", find: "await this.#requireUploads();", replace: "" },
    "a stop does not seal",
  ),
  backup(
    "seals-without-snapshot",
    "the leader seals while the snapshot fails that its chain needs",
    { in: "Backups.#failingUpload", find: "this.#checkTask.failures > 0", replace: "false" },
    "a stop does not seal",
  ),
  backup(
    "seal-waits-for-backoff",
    "after one failed upload, the seal waits for the backoff",
    { in: "Backups.#requireUploads", find: "task.hurry();", replace: "" },
    "as soon as a retry succeeds",
  ),
  {
    id: "pilot-restores-older-state",
    what: "a restore takes the state before a corrupt snapshot, although later writes are lost",
    edits: [{ in: "newestIn", find: "lost === undefined", replace: "newest !== undefined" }],
    probe: { kind: "rule", file: "test/integration/backup.test.ts", name: "goes around a corrupt snapshot" },
  },
  backup(
    "quiet-never-expires",
    "a quiet store takes no snapshot, so nothing expires",
    { in: "isOutdated", find: ">= DAY_MS", replace: ">= Infinity" },
    "a quiet store takes a snapshot each day",
  ),
  backup(
    "full-stays-full",
    "a failed snapshot frees no room",
    { in: "Backups.#beginChain", find: "await this.#makeRoom();", replace: "" },
    "a full target gets room",
  ),
  backup(
    "trusts-newest-snapshot",
    "older backups are deleted for a snapshot that this leader has not read",
    { in: "Retention.catchUp", find: "!(await this.#verification.areIntact([newest]))", replace: "false" },
    "behind a corrupt snapshot",
  ),
  backup(
    "deletes-source-of-recovery",
    "retention deletes the chain that a recovery began from, before that has a snapshot",
    { in: "newestOwnSnapshot", find: "newest.revision >= recoveryRevision", replace: "true" },
    "that a recovery began from",
  ),
  backup(
    "chain-spans-versions",
    "a chain goes on after an upgrade",
    { in: "Backups.#needsSnapshot", find: "!== VERSION", replace: "=== undefined" },
    "of another version",
  ),
  backup(
    "stop-waits-for-snapshot",
    "a stop waits for a snapshot that has begun just before the seal",
    { in: "Shipping.#uploadSnapshot", find: "ownsSeal() !== isAfterSeal", replace: "false" },
    "a stop does not wait for the new one",
  ),
  backup(
    "writes-to-newer-target",
    "a leader uploads and deletes in a target of a later release",
    { in: "TargetGuard.requireOwn", find: "this.catalog.requireKnownFormat();", replace: "" },
    "leaves the target alone",
  ),
  backup(
    "founds-from-newer-target",
    "a replica founds a generation, although a later release has announced its format",
    { in: "Catalog.objects", find: "newerFormatIn(names)", replace: "undefined" },
    "no generation is founded",
  ),
  backup(
    "recovers-from-newer-target",
    "recover offers a backup, although the newest ones may have a later format",
    { in: "Founder.read", find: "this.#catalog.requireKnownFormat();", replace: "" },
    "recover refuses, and nothing advises it",
  ),
  target(
    "trusts-log-version",
    "a flipped version makes a log object too new",
    { in: "decodeLogObject", find: "!endsWithChecksum(bytes.subarray(0, PREAMBLE_BYTES))", replace: "false" },
    "log-object",
    "each changed byte",
  ),
  backup(
    "trusts-seal",
    "a corrupt seal counts as the backup of the next generation",
    {
      in: "Verification.inheritedChain",
      find: "await catalog.readLog(last).catch(ignoreCorruption)",
      replace: '{ verifiedFrom: nameOf(chainAt(contents.backups, 0)[0]!), snapshotVersion: "" }',
    },
    "a corrupt seal",
  ),
  restart(
    "second-stop-hides",
    "a stop of a sealed replica hides that the seal is in no backup",
    { in: "stoppingOf", find: "missingSeal(facts)", replace: "undefined" },
    "says so again",
  ),
  unread(
    "drop-skips",
    "a watch resumes after the events that it has dropped",
    { in: "Watch.#drop", find: "batch.events.length > 0", replace: "false" },
    "no watch has a gap",
    "robustness/simulation",
  ),
  unread(
    "postponed-for-ever",
    "a watch that was dropped while its reader waited never resumes",
    { in: "UnreadEvents.#postpone", find: "this.#postponed.add(entry);", replace: "" },
    "the fragments of a revision count",
  ),
  unread(
    "revision-unbounded",
    "the fragments of one revision fill the memory of the process",
    { in: "UnreadEvents.open", find: "entry.fragmentBytes + costOf(events)", replace: "costOf(events)" },
    "too large for the process",
  ),
  unread(
    "meets-revision-twice",
    "a watch that starts at the compact revision meets the large revision again",
    { in: "revisionTooLarge", find: "revision + 1", replace: "revision" },
    "too large for the process",
  ),
  {
    id: "e-compacted-revision-unsplit",
    what: "the revision of the last compaction is sent in one message, however large it is",
    edits: [{ in: "BatchReader.#readCompacted", find: "this.#maxFragmentBytes", replace: "Infinity" }],
    probe: { kind: "rule", file: "test/unit/server/watch-hub.test.ts", name: "is sent in fragments too" },
  },
  unread(
    "drop-opens-twice",
    "a watch that is dropped during its backoff opens two streams",
    { in: "Watch.#drop", find: "this.#stream !== undefined", replace: "true" },
    "opens only one stream",
  ),
  unread(
    "drop-loses-progress",
    "a requested progress notification is lost with the dropped events",
    { in: "Watch.#drop", find: "this.requestProgress();", replace: "{}" },
    "requested again",
  ),
  sharedWindow(
    "no-shared-window",
    "one put is copied for all watches at once",
    { in: "SharedWindow.#admits", find: "this.#left > 0 &&", replace: "" },
    "one window at a time",
  ),
  sharedWindow(
    "create-waits",
    "a new watch waits in the shared window, and misses the writes that follow it",
    { in: "WatchFlow.request", find: "this.#takesRequests", replace: "this.#writable" },
    "a new watch starts",
  ),
  {
    id: "marker-without-data",
    what: "a member whose data was deleted leaves a marker in the empty target",
    edits: [{ in: "TargetGuard.requireOwn", find: "await this.#requireData();", replace: "" }],
    probe: { kind: "rule", file: "test/integration/backup.test.ts", name: "leaves no marker behind" },
  },
  {
    id: "warning-hides-another-key",
    what: "a warning about one key hides those about others",
    edits: [{ in: "WarningThrottle.add", find: "!kind.subjects.includes(subject)", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/client/warnings.test.ts", name: "names each key" },
  },
  {
    id: "foreign-message-is-a-match",
    what: "a message of Node.js from the worker for passwords counts as a match",
    edits: [{ in: "startBcrypt", find: 'typeof result === "boolean"', replace: 'typeof result !== "string"' }],
    probe: { kind: "rule", file: "test/integration/thread.test.ts", name: "messages that Node.js sends" },
  },
  {
    id: "level-is-unloaded",
    what: "Node.js unloads LevelDB's code while its thread for compactions still exists",
    edits: [{ in: "pinLevelAddon", find: "addon !== undefined", replace: "false" }],
    probe: { kind: "rule", file: "test/integration/thread.test.ts", name: "stays loaded" },
  },
  sharedWindow(
    "replay-starves",
    "new events always fill the shared window before a replay gets its turn",
    { in: "SharedWindow.#admits", find: "stream.hasTurn ? this.#overdue : this.#waiting", replace: "this.#waiting" },
    "gets its turn",
  ),
  sharedWindow(
    "idle-turns-stall",
    "watches wait for ever behind others that have nothing to send",
    { in: "SharedWindow.#schedule", find: "this.#schedule();", replace: "" },
    "have closed",
  ),
];
