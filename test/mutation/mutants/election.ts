/** The rules by which a restarted member stands for election (docs/internals/design/backups.md#restored-disks). */
import { type Mutant, modelled, rollback } from "../mutant.ts";

export const ELECTION_MUTANTS: readonly Mutant[] = [
  modelled(
    "election-ignores-backups",
    "a log that lacks the newest backup is elected",
    { in: "verdictOf", find: "lacks(last, newest)", replace: "false" },
    "restored-disk",
  ),
  modelled(
    "election-ignores-backup-index",
    "a log of the backup's term counts as complete",
    { in: "lacks", find: "last.index < backup.index", replace: "false" },
    "restored-disk",
  ),
  modelled(
    "election-needs-no-listing",
    "a member is elected before it has listed the target",
    { in: "verdictOf", find: "target.contents === undefined ||", replace: "" },
    "restored-disk",
  ),
  modelled(
    "election-outvotes-newer-voter",
    "restored voters do not wait for the one that has kept its disk",
    { in: "verdictOf", find: "!candidate.hasWaited &&", replace: "false &&" },
    "restored-without-target",
  ),
  modelled(
    "election-trusts-newer-witness",
    "a voter with a newer log counts as a witness",
    { in: "verdictOf", find: "&& !isNewer(voter, last)", replace: "" },
    "restored-voters",
  ),
  modelled(
    "election-trusts-restarted-witness",
    "a voter that has restarted too counts as a witness",
    { in: "verdictOf", find: "voter.isCurrent &&", replace: "" },
    "restored-voters",
  ),
  rollback(
    "running-cluster-needs-target",
    "a cluster with a running voter waits for the target",
    { in: "verdictOf", find: "&& !hasWitness;", replace: "&& true;" },
    "is a witness",
  ),
  modelled(
    "election-copy-does-not-ask",
    "a directory at a new location does not ask for a leader",
    { in: "verdictOf", find: "!candidate.isInPlace ||", replace: "" },
    "copy",
  ),
  modelled(
    "election-makes-no-claim",
    "an original that restarts during the question serves beside its copy",
    { in: "verdictOf", find: '"question" : "claim"', replace: '"question" : "stand"' },
    "copy",
  ),
  rollback(
    "copy-asks-again",
    "a refused copy takes over when its original crashes",
    { in: "verdictOf", find: "candidate.answers >= ANSWERS_OF_A_LIVE_LEADER", replace: "false" },
    "a copy of .* is refused",
  ),
  rollback(
    "one-answer-refuses",
    "the last answer of a dying leader refuses a start",
    { in: "verdictOf", find: "ANSWERS_OF_A_LIVE_LEADER", replace: "1" },
    "one answer",
  ),
  rollback(
    "outvotes-refused-voter",
    "a refused copy elects a voter that has got no answers",
    { in: "verdictOf", find: "voter.isRefused", replace: "false" },
    "refusal of one voter",
  ),
  rollback(
    "forgets-refusal",
    "a refused copy that restarts takes over after a clean stop",
    { in: "ElectionGate.wasRefused", find: "this.#stored === REFUSED", replace: "false" },
    "does not take over",
  ),
  rollback(
    "copy-becomes-spare",
    "a refused copy gives up its data, and takes over as a spare",
    { in: "fromRunning", find: "!member.wasRefused &&", replace: "" },
    "does not take over",
  ),
  rollback(
    "crash-asks",
    "a restart in place waits for the question",
    { in: "verdictOf", find: "!candidate.isInPlace", replace: "true" },
    "ask in the target after a reboot",
  ),
  rollback(
    "full-target-blocks",
    "a full target prevents a start",
    { in: "ElectionGate.#ask", find: 'StoreError.is(error, "UNAVAILABLE")', replace: "false" },
    "refuses writes",
  ),
  rollback(
    "outage-waives-question",
    "an outage of the target counts as a full target",
    { in: "ElectionGate.observe", find: "this.#options.lastRead()?.failure !== undefined", replace: "false" },
    "not taken for a full one",
  ),
  rollback(
    "waits-for-ever",
    "a newer voter that cannot lead prevents the start",
    { in: "verdictOf", find: "!candidate.hasWaited &&", replace: "" },
    "30 seconds at most",
  ),
  rollback(
    "outage-ends-wait",
    "an outage of the target uses up the wait for a newer voter",
    { in: "ElectionGate.observe", find: 'next !== "newer voter" &&', replace: "false &&" },
    "does not use up",
  ),
  rollback(
    "claims-old-term",
    "a copy and its original make different claims",
    { in: "ElectionGate.#findFreeClaim", find: "next === undefined", replace: "true" },
    "restarts in place",
  ),
  rollback(
    "serves-stale-reads",
    "a restored voter without a quorum serves serializable reads",
    { in: "mayBeStale", find: "!isCurrent &&", replace: "false &&" },
    "no serializable read",
  ),
  rollback(
    "outranks-standby",
    "`recover` prefers the backups to a standby that has kept its disk",
    { in: "recoveryOf", find: "&& survivors.some(looksNewer)", replace: "" },
    "takes a standby",
  ),
  rollback(
    "hurries-slow-leader",
    "a slow target hides the leader from a copy",
    { in: "Sender.#offer", find: "ANSWER_CALLS *", replace: "0 *" },
    "does not hide the leader",
  ),
];
