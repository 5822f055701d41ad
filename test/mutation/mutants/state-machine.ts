import { generation, handover, LEASES_QUIET, type Mutant, ONCE, pilot, recovered, recoveries, sim } from "../mutant.ts";

export const STATE_MACHINE_MUTANTS: readonly Mutant[] = [
  recovered(
    "revokes-old-locks",
    "a recovery frees a lock whose holder is at work",
    { in: "recoverLeases", find: "hasLock && !delaysByTtl", replace: "hasLock" },
    "an old lock expires",
  ),
  recovered(
    "going-back-revives-keys",
    "a released key comes back on a lease that lasts",
    { in: "recoverLeases", find: "if (isRenewable) yield* revoke(id);", replace: "" },
    "keeps its present keys",
  ),
  {
    id: "s-checkpoint-has-later-lease",
    what: "a checkpoint has the lease that a key got after the last flush",
    edits: [{ in: "saveIndex", find: "store.leaseOf(key, count - 1)", replace: "store.records.currentLease(key)" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "saves the lease that a key had" },
  },
  {
    id: "s-checkpoint-within-a-key",
    what: "a checkpoint has records that a compaction has dropped from the state",
    edits: [{ in: "StateMachine.saveIndex", find: "this.#compactor.settle();", replace: "" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "has stopped within a key" },
  },
  {
    id: "s-lost-change-is-skipped",
    what: "before the scrub, a watch skips the lost last change of a transaction",
    edits: [{ in: "StateMachine.find", find: "sub > 0 &&", replace: "false &&" }],
    probe: { kind: "rule", file: "test/unit/raft-host/checkpoint.test.ts", name: "skip the end of a transaction" },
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
    id: "l-keys-outlive-their-lease",
    what: "revoking a lease leaves its keys",
    edits: [{ in: "applyLeaseRevoke", find: "[...lease.keys]", replace: "[...lease.keys].slice(1)" }],
    probe: LEASES_QUIET,
  },
  {
    id: "q-revoke-any-key",
    what: "the revoke counts a key that was deleted and written again",
    edits: [{ in: "applyLeaseRevoke", find: "=== createRevision) matched", replace: "> 0) matched" }],
    probe: handover("this release.*the release reports a key that was deleted"),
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
    id: "x-late-copy",
    what: "a duplicate write that arrives after its result was acknowledged is applied again",
    edits: [{ in: "ClientSessions.lookup", find: "sequence < lowest", replace: "false" }],
    probe: ONCE,
  },
  {
    id: "x-not-saved",
    what: "a client's writes after the first flush are not persisted",
    edits: [{ in: "ClientSessions.save", find: "client.isDirty = false;", replace: "" }],
    probe: ONCE,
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
  pilot(
    "stale-step",
    "a step is applied to other voters than it was decided for",
    { in: "MemberStore.apply", find: "voters.join() !== command.voters.join()", replace: "false" },
    "decided for other voters",
  ),
  {
    id: "pilot-writes-after-seal",
    what: "the state machine applies writes after the seal",
    edits: [{ in: "StateMachine.#work", find: "endOf(this.generation)", replace: "undefined" }],
    probe: { kind: "rule", file: "test/unit/state-machine/state-machine.test.ts", name: "no write after a.*seal" },
  },
  generation(
    "no-lock-delay",
    "a recovered cluster grants locks at once",
    { in: "recoverLeases", find: "recovery.lockDelay > 0", replace: "false" },
    "wait for the lock delay",
  ),
  generation(
    "keeps-locks",
    "the locks of before a recovery stay held",
    { in: "recoverLeases", find: "keys.some(", replace: "[].some(" },
    "wait for the lock delay",
  ),
  recoveries("renews-old-leases", "the holder of a lock that a recovery has lost renews its lease", {
    in: "recoverLeases",
    find: "lessor.endRenewals(lease);",
    replace: "",
  }),
  recovered(
    "locks-with-old-lease",
    "a lease that cannot be renewed takes a new lock",
    { in: "CommandLeases.check", find: "this.#locksWithLostLease(put.key, id)", replace: "false" },
    "takes no lock",
  ),
  generation(
    "resends-writes",
    "a write in flight is resent after a recovery",
    { in: "applyFound", find: "context.clientSessions.clear();", replace: "" },
    "follows, and knows what has ended",
  ),
  {
    id: "pilot-writes-after-rollback",
    what: "the state machine applies writes after the rollback check has stopped the cluster",
    edits: [{ in: "endOf", find: "rolledBackTo > 0", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/state-machine/state-machine.test.ts", name: "no write after a.*rollback" },
  },
];
