import type { Edit } from "../../support/mutate.ts";
import {
  concurrency,
  handover,
  job,
  LOCKS,
  lockCase,
  type Mutant,
  nested,
  outage,
  property,
  shared,
  sharedTest,
  sim,
} from "../mutant.ts";

const scheduled = (name: string, id: string, what: string, ...edits: Edit[]): Mutant => ({
  id,
  what,
  edits,
  probe: { kind: "rule", file: "test/unit/concurrency/initialize-once.test.ts", name },
});

const ruleIn =
  (file: string) =>
  (id: string, what: string, edit: Edit, name: string): Mutant => ({
    id,
    what,
    edits: [edit],
    probe: { kind: "rule", file, name },
  });
const atClose = ruleIn("test/robustness/simulation/running-locks.test.ts");
const mutex = ruleIn("test/unit/concurrency/mutex.test.ts");
const config = ruleIn("test/unit/concurrency/config-watcher.test.ts");
const timeout = ruleIn("test/unit/concurrency/call-context.test.ts");
const election = ruleIn("test/unit/concurrency/election.test.ts");

/** Breaks a rule of `withShards`. */
const shardsIn =
  (file: string) =>
  (id: string, what: string, edit: Edit, name: string): Mutant =>
    ruleIn(file)(`shards-${id}`, what, edit, name);
const shards = shardsIn("test/robustness/simulation/shards.test.ts");
const quickShards = shardsIn("test/unit/concurrency/shards.test.ts");
const assignment = shardsIn("test/unit/concurrency/shard-assignment.test.ts");

/** Breaks a rule of `commitAndRelease`. Without the name of a unit test, the property test must find it. */
const commit = (id: string, what: string, edit: Edit, name?: string): Mutant => ({
  id: `commit-and-release-${id}`,
  what,
  edits: [edit],
  probe:
    name === undefined
      ? {
          kind: "rule",
          file: "test/robustness/simulation/commit-and-release.test.ts",
          name: "each success counts once",
        }
      : { kind: "rule", file: "test/unit/concurrency/commit-and-release.test.ts", name },
});

export const CONCURRENCY_MUTANTS: readonly Mutant[] = [
  atClose(
    "close-frees-mutex",
    "close() revokes the session of a Mutex",
    { in: "Session.constructor", find: "cause === undefined && this.#locks !== undefined", replace: "false" },
    "keeps the lock of.*with unlock",
  ),
  atClose(
    "close-revokes-late",
    "close() revokes the session of a Mutex when it stops waiting",
    { in: "Session.addLock", find: "this.#endsWithClient = false", replace: "void 0" },
    "with unlock.*expire if it is never released",
  ),
  atClose(
    "close-cancels-unlock",
    "close() does not wait for an unlock in flight",
    { in: "Contender.#keepAtClose", find: "this.#left?.holder !== holder", replace: "true" },
    "of a remote client.*with unlock",
  ),
  atClose(
    "close-cancels-revoke",
    "close() does not wait for the revoke that releases a Mutex",
    { in: "Session.close", find: "if (hadLocks)", replace: "if (false)" },
    "of a remote client.*with session.close",
  ),
  atClose(
    "close-keeps-leader",
    "an Election on the session of a Mutex does not resign at close()",
    { in: "Contender.#hold", find: "this.#resignAtClose(holder)", replace: "return" },
    "resigns an Election",
  ),
  mutex(
    "mutex-shared",
    "two Mutex objects of a session hold a lock together",
    { in: "Contender.enter", find: "this.#occupy();", replace: "" },
    "while its session holds",
  ),
  mutex(
    "mutex-stays-busy",
    "a Mutex whose key was deleted keeps its session from locking",
    {
      in: "Contender.#excludes",
      find: "await confirmKeys([this.queueKey], acquired.token, this.#sendIn(context))",
      replace: "true",
    },
    "can lock after a failed",
  ),
  scheduled("records nothing if the function returns", "once-interrupted", "an interrupted job is recorded as done", {
    in: "initializeOnce",
    find: "lock.isInterrupted",
    replace: "false",
  }),
  scheduled("has not read its aborted signal", "once-unread-signal", "a finished job is not recorded after an abort", {
    in: "SharedLockHandle.isInterrupted",
    find: "this.#isSignalRead &&",
    replace: "",
  }),
  election(
    "data-leads",
    "an observer reports data as the leader",
    { in: "asLeader", find: "hasOtherName({ prefix }, kv)", replace: "false" },
    "if it arrives while an observer waits",
  ),
  election(
    "data-leads-at-member",
    "a member reports data as the leader",
    { in: "leaderAmong", find: "hasNoLease({ prefix }, oldest)", replace: "false" },
    "if it is there first",
  ),
  config(
    "json-not-utf8",
    "bytes that are not UTF-8 are parsed as JSON",
    { in: "decodeJson", find: "decodeValidUtf8(value)", replace: "decodeUtf8(value)" },
    "are not JSON",
  ),
  config(
    "type-guard",
    "the result of a type guard replaces the value",
    { in: "eagerReader", find: "value !== input", replace: "false" },
    "fails the call",
  ),
  timeout(
    "timeout-hides-quorum",
    "the timeout of a lock call or an STM does not name a lost quorum",
    { in: "CallContext.#timeoutError", find: "this.#policy.lostQuorumSince?.(startedAt)", replace: "undefined" },
    "names a lost quorum",
  ),
  timeout(
    "timeout-blames-quorum",
    "a timeout names a quorum that is back",
    { in: "RetryLoop.#noteResult", find: "this.#lostQuorum = undefined", replace: "void 0" },
    "names a lost quorum",
  ),
  commit("unfenced", "commitAndRelease has no condition", {
    in: "SharedLockHandle.#commitIfOwner",
    find: ".if(keys.map((key) => createdAt(key, this.token)))",
    replace: ".if([])",
  }),
  commit("unknown-as-lost", "a commit without a response is reported as a lost lock", {
    in: "SharedLockHandle.#commitIfOwner",
    find: ".commit();",
    replace: ".commit().catch(() => ({ succeeded: false }));",
  }),
  commit(
    "overtaken",
    "the release does not wait for the commit",
    { in: "SharedLockHandle.commit", find: "this.#holder.delayRelease(outcome.promise);", replace: "" },
    "release.*waits, also in a listener",
  ),
  commit(
    "overtaken-by-dispose",
    "the end of the scope does not wait for the commit",
    { in: "OwnLeaseHolder.close", find: "this.#commit?.then(() => closeSession(this.session)) ??", replace: "" },
    "the end of its scope.*waits, also in a listener",
  ),
  commit(
    "overtaken-by-close",
    "close() of the client does not wait for the commit",
    { in: "handOut", find: "handle.startJob()", replace: "true" },
    "of the client.*waits, also in a listener",
  ),
  commit(
    "own-deletes-as-loss",
    "after an unknown outcome, the keys that the commit has deleted count as a loss",
    {
      in: "OwnLeaseHolder.#revokeAfter",
      find: 'outcome === "rejected"',
      replace: 'outcome === "rejected" || outcome === "unknown"',
    },
    "is an unknown outcome",
  ),
  commit(
    "lost-as-applied",
    "a commit whose result is lost counts as applied",
    { in: "SharedLockHandle.commit", find: "commitErrorOf(error)", replace: "error" },
    "may hide a lost lock",
  ),
  commit(
    "lost-as-released",
    "a leader whose commit has found the leadership lost does not campaign again",
    { in: "OwnLeaseHolder.#revokeAfter", find: 'outcome !== "lost"', replace: "true" },
    "campaigns again only if",
  ),
  commit(
    "lease-stays",
    "the empty lease is not revoked without a further write",
    {
      in: "revokeEmptyLease",
      find: "clock.after(DELAY_MS, () => void revoke())",
      replace: "clock.after(DELAY_MS, () => {})",
    },
    "or else within a second",
  ),
  outage(
    "no-late-revoke",
    "a client gives up the revoke after one TTL",
    { in: "keepRevoking", find: "revokeLate(client, lease)", replace: "return" },
    "are revoked when the quorum is back",
  ),
  outage(
    "endless-revoke",
    "a client retries a revoke forever",
    { in: "revokeAll", find: "until <= clock.now()", replace: "false" },
    "none after ten minutes",
  ),
  shards(
    "unlisted",
    "a shard goes to a replica that does not list it",
    { in: "candidatesOf", find: "replica.shards.has(shard)", replace: "true" },
    "runs at once what only it lists",
  ),
  shards(
    "crash-loop",
    "a replica in a crash loop gets shards",
    { in: "candidatesOf", find: "found.length > 0", replace: "false" },
    "beside a crash loop",
  ),
  shards(
    "settles-alone",
    "the first replica that settles takes all shards",
    { in: "settlingWith", find: "replica.id !== id", replace: "false" },
    "have started together",
  ),
  shards(
    "removed-runs",
    "a removed shard goes on in a full store",
    { in: "ShardReplica.#startOrStop", find: "this.#shards.has(shard)", replace: "true" },
    "in a full store",
  ),
  shards(
    "settles-late",
    "a fast deploy gives the last old replica all shards",
    { in: "settlesEarly", find: "!present.has(id)", replace: "false" },
    "a deploy within one TTL",
  ),
  shards(
    "settles-after-any",
    "a replica settles when one leaves that has not run for a TTL",
    { in: "settlesEarly", find: "now.some(isOld)", replace: "false" },
    "settles no other",
  ),
  shards(
    "rollback",
    "a quick rollback gives one replica all shards",
    { in: "settlesEarly", find: "now.some(isOld)", replace: "true" },
    "two rollouts within one TTL",
  ),
  shards(
    "no-successor",
    "a replica gives up a shard for which nobody waits",
    { in: "awaitSuccessor", find: "waiters.length > 0", replace: "true" },
    "until a successor can wait",
  ),
  shards(
    "list-moves",
    "a change of the lists moves a shard at once",
    { in: "awaitSuccessor", find: "await context.pause(ttlMs, replicasChanged);", replace: "" },
    "a list that keeps changing",
  ),
  shards(
    "handover-goes-on",
    "a replica gives up a shard that is assigned to it again",
    { in: "ShardReplica.#startOrStop", find: "campaign.handover?.abort(() => undefined);", replace: "" },
    "a list that keeps changing",
  ),
  shards(
    "writes-each-list",
    "each new name writes the whole list",
    { in: "ShardReplica.#keepRegistered", find: "written!.length /", replace: "0 /" },
    "an import writes",
  ),
  quickShards(
    "copies-each-list",
    "each list of a burst is copied, however long it is",
    { in: "unreadListOf", find: "replaced?.isLong === true", replace: "false" },
    "a burst of long lists",
  ),
  commit(
    "close-waits-long",
    "close() waits for the whole timeout of the empty lease's revoke",
    { in: "revokeEmptyLease", find: "clock.after(CLOSE_WAIT_MS, resolve)", replace: "clock.after(5_000, resolve)" },
    "at most 200 ms",
  ),
  assignment(
    "unbounded",
    "the hash alone picks the owner",
    { in: "assign", find: "limitOf(shareOf(candidate))", replace: "Infinity" },
    "exceeds the bound",
  ),
  assignment(
    "tie",
    "the highest shard wins a tie",
    { in: "highestHashFirst", find: "a.shard < b.shard", replace: "a.shard > b.shard" },
    "never change",
  ),
  quickShards(
    "never-given-up",
    "a replica keeps a shard that another one is assigned",
    { in: "ShardReplica.#handOver", find: "campaign.stop.abort()", replace: "return" },
    "gives up the shards",
  ),
  quickShards(
    "returns-while-stopping",
    "a shard that returns while it stops gets no owner",
    { in: "ShardReplica.#campaign", find: "this.#startOrStop(shard);", replace: "" },
    "returns while its function stops",
  ),
  quickShards(
    "one-signal",
    "all runs of a shard share one signal",
    { in: "ShardReplica.#runOnce", find: "withSignalOf(run, leadership)", replace: "leadership" },
    "its own signal",
  ),
  shardsIn("test/unit/testing/simulate-shards.test.ts")(
    "bug-passes",
    "simulate() passes a shard's function that has a bug",
    { in: "ShardReplica.#repeat", find: "onShardError?.(shard, error);", replace: "" },
    "a bug fails the run",
  ),
  {
    id: "q-same-name",
    what: "all sessions of a lease write the same value",
    edits: [{ in: "Session.constructor", find: "toHex(random.bytes(3))", replace: '""' }],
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
    id: "q-notice-confirms",
    what: "an old notice counts as a confirmation of the key",
    edits: [{ in: "ClientLockHost.#poll", find: "isRecent ?", replace: "true ?" }],
    probe: handover("is not used if the key was last confirmed long ago"),
  },
  {
    id: "app-stm-twice",
    what: "overlapping reads of one key in an stm are sent twice",
    edits: [
      {
        in: "Attempt.#read",
        find: "this.#reading.get(name) ?? this.#startRead([name])",
        replace: "this.#reads.has(name) ? undefined : this.#startRead([name])",
      },
    ],
    probe: { kind: "rule", file: "test/unit/concurrency/stm.test.ts", name: "a second read of the key begins" },
  },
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
    probe: { kind: "rule", file: "test/robustness/simulation/after-recovery.test.ts", name: "loses its key to a live" },
  },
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
    "the other one.*crashes",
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
    "lead-fenced",
    "a leader that its fence has stopped never campaigns again",
    { in: "releaseShowsLoss", find: "hadKey === false", replace: "false" },
    "lock",
    "campaigns again if a fence shows",
  ),
  concurrency(
    "lead-repeats-failed-job",
    "a job that deletes its own key and fails runs for ever",
    { in: "runAsLeader", find: "keylessRuns === KEYLESS_RUNS_MAX", replace: "false" },
    "lock",
    "deletes its own key",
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
        { in: "acquireHolder", find: "client.host.waitingLocks?.admit(names, given?.length)", replace: "undefined" },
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
    "withLock.*returns the result of finished work",
  ),
  concurrency(
    "lost-work-succeeds",
    "a release without a response hides that the session was lost",
    { in: "SharedLockHandle.release", find: "wasHeld && !this.isLost", replace: "true" },
    "timeouts",
    "withLock.*reports a lost session",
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
  property("iterators", "app-yield-updates", "a loop over updates() never yields", {
    in: "UpdateIterator.next",
    find: "this.#slice.isOver()",
    replace: "false",
  }),
  {
    id: "updates-miss-deletion",
    what: "a reader of `current` gets no update after the deletion of a key",
    edits: [{ in: "UpdateIterator.notify", find: "!isOnlyPending", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/concurrency/config-watcher.test.ts", name: "has seen a key only in" },
  },
  shared("one-client", "shared-try-waits", "a caller that only tries waits", {
    in: "acquireHolder",
    find: "permits, waits } as const;",
    replace: "permits, waits: true } as const;",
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
  {
    id: "try-shared-refused",
    what: "a shared caller that only tries is refused by any key",
    edits: [{ in: "acquireOnOwnLease", find: "isFree(seen, shareOf(request.value), waiter.lease)", replace: "false" }],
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
  sharedTest("although its watch stalls", "shared-no-refresh", "a waiter relies on a stalled watch", {
    in: "viewsOf",
    find: "maxAgeMs: POLL_MS_MAX,",
    replace: "",
  }),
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
  sharedTest("lost if any of its keys is deleted", "names-owner-first", "isOwner() checks only the first name", {
    in: "SharedLockHandle.isOwner",
    find: "? conditions :",
    replace: "? conditions.slice(0, 1) :",
  }),
  sharedTest("rejects.*a name inside another", "names-nested", "one lock may have the names a and a/b", {
    in: "namesOf",
    find: "[inner, other] of unique",
    replace: "[inner, other] of []",
  }),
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
  job(
    "job-not-awaited",
    "close() revokes the lease of a function that still runs",
    { in: "Session.startJob", find: "this.ended.aborted", replace: "true" },
    "keeps the lock of.*withLock",
  ),
  job(
    "job-starts-while-closing",
    "a function starts although close() has begun to release its lock",
    { in: "Session.startJob", find: "sessions.isClosing", replace: "false" },
    "starts no function of.*withLock",
  ),
];
