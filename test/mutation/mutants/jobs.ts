/** Mutants of `Queue`, `increment` and `rateLimit`. Those of the weights are in lock-queue.ts, except two. */
import type { Edit } from "../../support/mutate.ts";
import type { Mutant } from "../mutant.ts";

const foundIn =
  (file: string) =>
  (id: string, what: string, edit: Edit | readonly Edit[], name: string): Mutant => ({
    id: `jobs-${id}`,
    what,
    edits: [edit].flat(),
    probe: { kind: "rule", file, name },
  });
const counter = foundIn("test/unit/concurrency/counters.test.ts");
/** The property test of counters must find it. */
const fromMemory = (id: string, what: string, edit: Edit): Mutant =>
  foundIn("test/robustness/simulation/counters.test.ts")(id, what, edit, "guesses and denials");
const queue = foundIn("test/unit/concurrency/queue.test.ts");
const worker = foundIn("test/robustness/simulation/queue-workers.test.ts");
const groups = foundIn("test/unit/concurrency/queue-groups.test.ts");
const repeated = foundIn("test/unit/concurrency/repeated-adds.test.ts");
const priorities = foundIn("test/unit/concurrency/job-priorities.test.ts");
const failures = foundIn("test/unit/concurrency/failed-jobs.test.ts");
/** The property test of groups must find it. */
const inGroups = (id: string, what: string, ...edits: Edit[]): Mutant =>
  foundIn("test/robustness/simulation/jobs.test.ts")(id, what, edits, "each group keeps its order");
/** The property test must find it. */
const underFaults = (id: string, what: string, ...edits: Edit[]): Mutant =>
  foundIn("test/robustness/simulation/jobs.test.ts")(id, what, edits, "each job commits once");

export const JOBS_MUTANTS: readonly Mutant[] = [
  foundIn("test/unit/concurrency/find-queues.test.ts")(
    "search-never-returns",
    "the search for queues does not come back to a skipped branch",
    { in: "Search.#scan", find: "inTurns(branches)", replace: "inTurns([])" },
    "comes back to each range",
  ),
  counter(
    "unshared",
    "each call has its own batch",
    {
      in: "KeyUpdates.#run",
      find: "[this.#waiting, new Set(), new Cancellation()]",
      replace: "[new Set([...this.#waiting].slice(0, 1)), new Set([...this.#waiting].slice(1)), new Cancellation()]",
    },
    "callers share a write",
  ),
  counter(
    "namespaces-share",
    "equal keys of two namespaces share a batch",
    { in: "wholeKeyOf", find: "toByteString(host.prefix)", replace: '""' },
    "keys of namespaces apart",
  ),
  underFaults("no-compare", "a counter is written although it has changed", {
    in: "KeyUpdates.#swap",
    find: "compare: [isExpected]",
    replace: "compare: []",
  }),
  counter(
    "joins-late",
    "a call joins a batch whose read is older",
    {
      in: "KeyUpdates.add",
      find: "this.#waiting.add(call)",
      replace: "(this.#batch.size > 0 ? this.#batch : this.#waiting).add(call)",
    },
    "denial of an earlier read",
  ),
  underFaults("resent", "a write whose response is lost is resent", {
    in: "KeyUpdates.#swap",
    find: "throw error;",
    replace: "return await this.#swap({ expected, writers } as Plan, put);",
  }),
  counter(
    "shortest-timeout",
    "the first caller's timeout ends the batch",
    { in: "KeyUpdates.#options", find: "Math.max(deadline, call.deadline)", replace: "deadline || call.deadline" },
    "fails no other",
  ),
  underFaults("abort-ends-batch", "one caller's abort cancels the batch", {
    in: "KeyUpdates.remove",
    find: "this.#batch.size === 0",
    replace: "true",
  }),
  counter(
    "abandoned-batch",
    "a batch without callers delays the next one",
    { in: "KeyUpdates.remove", find: "this.#batch.size === 0", replace: "false" },
    "without callers",
  ),
  counter(
    "no-budget",
    "waiting calls have no budget",
    { in: "update", find: "updates.waitingBytes += bytes", replace: "updates.waitingBytes += 0" },
    "memory budget",
  ),
  counter(
    "no-pause",
    "a steady winner never pauses",
    { in: "KeyUpdates.#run", find: "pauseMs > 0", replace: "false" },
    "steady winner",
  ),
  counter(
    "short-pause",
    "the pause of a steady winner does not grow",
    { in: "Pauses.msAfterWin", find: "rounds & -rounds", replace: "1" },
    "longer and longer",
  ),
  counter(
    "no-longest-pause",
    "a client that sees no rival pauses only briefly",
    { in: "Pauses.msAfterWin", find: "now - this.#streakSince >= STREAK_MS_MAX", replace: "false" },
    "within a second",
  ),
  counter(
    "guess-decides",
    "a call that writes nothing trusts a guess",
    { in: "KeyUpdates.#commitBatch", find: "plan.put !== undefined && !(", replace: "!(plan.put !== undefined && " },
    "never decides",
  ),
  counter(
    "always-guesses",
    "a client goes on guessing although it is wrong",
    { in: "Guesses.score", find: "-WRONG_GUESS_PENALTY", replace: "0" },
    "reads first",
  ),
  fromMemory("denial-outlasts-own-delete", "a client denies from memory after its own delete", {
    in: "Denials.#forgetWritten",
    find: "holds(span, key)",
    replace: 'request.kind === "put"',
  }),
  fromMemory("denial-outlasts-delete", "a client denies from memory long after another's delete", {
    in: "Denials.#forgetIfDue",
    find: "now + DENIAL_MS",
    replace: "now + 60 * DENIAL_MS",
  }),
  counter(
    "denial-from-old-read",
    "a read from before the client's own delete denies later calls",
    { in: "rateLimit", find: "denial.windows = windows", replace: "denials.of(wholeKey).windows = windows" },
    "overlaps the read",
  ),
  counter(
    "young-window-ends",
    "a clock that is behind ends each window at once",
    {
      in: "WindowAges.msLeft",
      find: "return Math.min(left, windowMs);",
      replace: "return left > windowMs ? 0 : left;",
    },
    "at most twice the limit",
  ),
  counter(
    "drops-lease",
    "a counter loses its lease",
    { in: "COUNTER", find: "ignoreLease: exists", replace: "ignoreLease: false" },
    "keeps the lease",
  ),
  counter(
    "overflow",
    "a counter leaves the safe integers",
    { in: "increment", find: "Number.isSafeInteger(sum)", replace: "true" },
    "no safe integer",
  ),
  underFaults("denial-writes", "a denial writes its window", {
    in: "rateLimit",
    find: "{ result: [{ allowed: false,",
    replace: "{ state: withCost(stored, 0, windowMs, now), result: [{ allowed: false,",
  }),
  underFaults("limit-exceeded", "a window allows one call too many", {
    in: "rateLimit",
    find: "cost > left",
    replace: "(window?.used ?? 0) > limit",
  }),
  counter(
    "lease-per-write",
    "each write of a window grants a lease",
    { in: "WINDOWS", find: "ttl, ignoreLease: ttl === undefined", replace: "ttl: ttl ?? 61" },
    "one lease for a window",
  ),
  counter(
    "short-lease",
    "the lease of a short window ends a long one",
    { in: "withCost", find: "isCovered ?", replace: "open !== undefined ?" },
    "two limits on a key",
  ),
  repeated(
    "no-deduplication",
    "an id does not deduplicate",
    {
      in: "AddOp",
      find: "[isAbsent(putData.key)]",
      replace: '[{ ...isAbsent(putData.key), result: "notEqual", version: -1 }]',
    },
    "keeps its due time",
  ),
  queue(
    "add-namespace",
    "a job lands in the namespace of its transaction, where no worker looks",
    { in: "resolveKeys", find: ": resolveKey(prefix, op)", replace: ": op" },
    "another namespace",
  ),
  queue(
    "large-data",
    "data of any size is added",
    { in: "NewJobs.build", find: "value.length > DATA_BYTES_MAX", replace: "false" },
    "invalid or too large",
  ),
  queue(
    "any-version",
    "a worker runs jobs of a later format",
    { in: "decode", find: "![VERSION, GROUP_VERSION, newest].includes(found.version as number)", replace: "false" },
    "a later format",
  ),
  queue(
    "unreadable-hides",
    "unreadable jobs hide those behind them",
    { in: "Backlog.read", find: "readyPage.hasMore && !hasReady", replace: "false" },
    "a later format",
  ),
  worker(
    "ready-waits",
    "a ready job waits for the clock of its writer",
    { in: "choose", find: 'job.folder === "delayed"', replace: "true" },
    "judges a delayed job",
  ),
  underFaults("delayed-early", "a delayed job runs before it is due", {
    in: "choose",
    find: 'job.folder === "delayed"',
    replace: "false",
  }),
  worker(
    "no-wake-up",
    "a put does not lower the start of the next read",
    { in: "Backlog.notePut", find: "return true;", replace: "return false;" },
    "a watch wakes",
  ),
  worker(
    "no-rescan",
    "a worker relies on its watches",
    { in: "QueueWorker.#refreshWorkers", find: "this.#backlogs.rewind();", replace: "" },
    "watches have stalled",
  ),
  worker(
    "reads-from-start",
    "each read begins at the start",
    { in: "Scan.read", find: "this.#from = TOP;", replace: "this.rewind();" },
    "reads are bounded",
  ),
  worker(
    "reads-all-delayed",
    "a worker reads all delayed jobs",
    { in: "Scan", find: 'this.#folder === "ready"', replace: "true" },
    "reads are bounded",
  ),
  worker(
    "large-claim",
    "a claim has any number of jobs",
    { in: "QueueWorker.#claimable", find: "this.#claimJobs.max", replace: "Infinity" },
    "reads are bounded",
  ),
  worker(
    "long-backlog-watched",
    "a worker watches a long backlog",
    { in: "Backlog.#noteReady", find: "count >= LONG_KEYS", replace: "false" },
    "does not watch a long backlog",
  ),
  worker(
    "never-watches-again",
    "a worker does not watch a backlog that was long",
    { in: "Backlog.#noteReady", find: "this.#shortened?.resolve();", replace: "" },
    "does not watch a long backlog",
  ),
  worker(
    "claim-waits",
    "a claim waits for the finish before it",
    { in: "QueueWorker.#claimable", find: "this.#places.finishing", replace: "0" },
    "does not wait for a finish",
  ),
  worker(
    "always-ahead",
    "a worker keeps claiming jobs that it gives back",
    { in: "QueueWorker.#runClaimed", find: "this.#claimsAhead = false;", replace: "" },
    "goes on after its commit",
  ),
  worker(
    "no-ranks",
    "all idle workers claim each job",
    { in: "rankOf", find: "(index + count - (hash % count)) % count", replace: "0" },
    "three writes",
  ),
  worker(
    "overdue-last",
    "an overdue job does not go first",
    { in: "choose", find: "-claimableInMs >= overdueMs", replace: "false" },
    "prefers overdue",
  ),
  worker(
    "collisions",
    "workers that have collided choose the same overdue jobs again",
    { in: "choose", find: "now - situation.collidedAt < COLLISION_MS", replace: "false" },
    "same overdue jobs",
  ),
  worker(
    "old-view",
    "each rank claims from an earlier read",
    { in: "choose", find: "rank === 0 &&", replace: "" },
    "prefers overdue",
  ),
  underFaults("claim-unfenced", "two workers claim one job", {
    in: "claim",
    find: "[isUnchanged(job)]",
    replace: "[]",
  }),
  underFaults("claim-unregistered", "a worker without a key claims jobs", {
    in: "claim",
    find: "[isRegistered]",
    replace: "[]",
  }),
  worker(
    "claim-not-found",
    "a resent claim does not find the first one",
    { in: "claim", find: "job === undefined", replace: "!succeeded" },
    "is found again",
  ),
  worker(
    "claims-running-id",
    "a worker claims an id that it is running",
    { in: "choose", find: "running.has(job.id)", replace: "false" },
    "does not claim an id again",
  ),
  underFaults("finish-unfenced", "a worker commits a job that it has lost", {
    in: "finish",
    find: "[isUnchanged(job)]",
    replace: "[]",
  }),
  underFaults("resent-commit-lost", "a resent commit does not see that it has committed", {
    in: "finish",
    find: "uncertain !== undefined && refusal.isRegistered",
    replace: "false",
  }),
  underFaults("orphan-committed", "a resent commit takes a requeued job for committed", {
    in: "finish",
    find: "worker.kvs.length > 0",
    replace: "true",
  }),
  queue(
    "recovered-committed",
    "a resent commit takes a claim that a recovery has undone for committed",
    { in: "finish", find: "claimant?.session.isAlive === true", replace: "true" },
    "a recovery has undone the claim",
  ),
  queue(
    "finish-needs-space",
    "a job runs again and again in a full etcd",
    { in: "finish", find: "resend(host, send, true)", replace: "resend(host, send)" },
    "a full etcd",
  ),
  underFaults("late-commit-false", "a commit is false although it may still be applied", {
    in: "finish",
    find: "if (uncertain !== undefined) throw",
    replace: "if (false) throw",
  }),
  underFaults("false-commit-finishes", "a false commit becomes a plain finish", {
    in: "JobRun.#settle",
    find: "thrown ?? this.#commitFailure",
    replace: "thrown",
  }),
  underFaults("commit-not-awaited", "a run ends before its commit", {
    in: "JobRun.#settle",
    find: "await this.#committing;",
    replace: "",
  }),
  queue(
    "flat-backoff",
    "the backoff does not double",
    { in: "JobRun.#retryOrFail", find: "Math.min(job.attempts, 64)", replace: "0" },
    "backoff doubles",
  ),
  queue(
    "endless-backoff",
    "the backoff exceeds an hour",
    { in: "JobRun.#retryOrFail", find: "Math.max(backoffMs, BACKOFF_MS_MAX)", replace: "Infinity" },
    "backoff doubles",
  ),
  queue(
    "failure-overwritten",
    "a failure overwrites an earlier one",
    { in: "fail", find: "[isNew, ...conditions]", replace: "conditions" },
    "does not overwrite",
  ),
  queue(
    "retry-overwrites",
    "a retry overwrites a new job with its id",
    {
      in: "writeAsRead",
      find: "[isAbsent(dataKey), isAbsent(nextKey), ...(job.hinted ? [isOwnHint] : [])]",
      replace: "[]",
    },
    "until it is retried or removed",
  ),
  queue(
    "timeouts-free",
    "no timeout costs an attempt",
    { in: "JobRun.#showsOutage", find: 'error.code === "DEADLINE_EXCEEDED"', replace: "false" },
    "in a healthy cluster",
  ),
  queue(
    "other-outage-free",
    "an outage of another cluster costs no attempt",
    { in: "JobRun.#showsOutage", find: "this.#startedAt", replace: "0" },
    "another cluster",
  ),
  underFaults("outage-costs", "an error from an outage costs an attempt", {
    in: "JobRun.#retryOrFail",
    find: "this.#showsOutage(error)",
    replace: "false",
  }),
  underFaults("loss-is-attempt", "a lost worker costs an attempt", {
    in: "requeueLost",
    find: "{ ...job, losses }",
    replace: "{ ...job, losses, attempts: job.attempts + 1 }",
  }),
  underFaults("orphans-stay", "orphans are never requeued", {
    in: "requeueOrphans",
    find: "!workers.includes(job.worker)",
    replace: "false",
  }),
  worker(
    "orphans-wait",
    "a change of the workers starts no search for orphans",
    { in: "QueueWorker.#startTasks", find: "this.#areWorkersStale = true;", replace: ";" },
    "as soon as its key is gone",
  ),
  worker(
    "unused-claim-stays",
    "a worker keeps a claim that it does not run",
    { in: "requeueOrphans", find: "job.worker === own ||", replace: "" },
    "own unused claim",
  ),
  underFaults("suspects-together", "jobs with two losses run together", {
    in: "isSuspect",
    find: "losses >= SUSPECT_LOSSES",
    replace: "false",
  }),
  worker(
    "suspects-by-queue",
    "jobs with two losses run together if their queues differ",
    { in: "perClient", find: "!states.has(closed)", replace: "true" },
    "no job of another queue",
  ),
  worker(
    "suspects-deadlock",
    "a job with two losses holds back another one for ever",
    { in: "RunningSuspects.allows", find: "OTHERS_WAIT_MS", replace: "Infinity" },
    "for ten minutes",
  ),
  worker(
    "suspects-hide",
    "jobs with two losses hide those behind them",
    { in: "QueueWorker.#startJobs", find: "this.#isAllowed", replace: "() => true" },
    "one after the other",
  ),
  worker(
    "suspects-not-woken",
    "a job with two losses waits for the next rescan",
    { in: "RunningSuspects.allows", find: "waiters.add(worker);", replace: "" },
    "one after the other",
  ),
  underFaults("endless-losses", "a job that kills its process never fails", {
    in: "requeueLost",
    find: "losses < LOSSES_MAX",
    replace: "true",
  }),
  underFaults("losses-add-up", "losses count although an attempt was between them", {
    in: "JobRun.#retryOrFail",
    find: "job.attempts + 1, losses: 0",
    replace: "job.attempts + 1",
  }),
  worker(
    "session-loss-free",
    "a job that outlasts its session costs no loss",
    { in: "JobRun.#settle", find: "!claimant.hasMetOutage", replace: "false" },
    "blocks its process",
  ),
  underFaults("aborted-return-finishes", "a return after an abort finishes the job", {
    in: "JobRun.#wasInterrupted",
    find: "this.#maySeeAbort",
    replace: "false",
  }),
  worker(
    "no-grace",
    "a stop aborts the jobs at once",
    { in: "QueueWorker.run", find: "sessions.graceMs", replace: "0" },
    "waits five seconds",
  ),
  worker(
    "close-does-not-wait",
    "close() cancels the commits of a worker's jobs",
    { in: "register", find: "!session.startJob(", replace: "false && !session.startJob(" },
    "waits five seconds",
  ),
  underFaults("starts-after-stop", "a stopped worker starts a job", {
    in: "QueueWorker.#runClaimed",
    find: "this.#context.ended === undefined &&",
    replace: "(this.#context.ended === undefined || this.#places.free > 0) &&",
  }),
  worker(
    "stop-hangs",
    "an outage keeps a worker from stopping",
    { in: "resend", find: "context.end(interrupted.reason)", replace: "{}" },
    "during an outage too",
  ),
  worker(
    "full-stalls",
    "no job runs in a full store",
    { in: "UnclaimedRuns.areAllowed", find: "this.#unfinished.size < UNFINISHED_MAX", replace: "false" },
    "drain it without repeats",
  ),
  worker(
    "full-any-rank",
    "each rank runs unclaimed jobs",
    { in: "UnclaimedRuns.allows", find: "rank === 0", replace: "true" },
    "drain it without repeats",
  ),
  worker(
    "full-many-tries",
    "an unclaimed job is tried again and again",
    { in: "UnclaimedRuns.allows", find: "!this.#unfinished.has(job.id) &&", replace: "" },
    "gets one try",
  ),
  worker(
    "full-suspects",
    "a job with two losses runs unclaimed",
    { in: "UnclaimedRuns.allows", find: "!isSuspect(job) &&", replace: "" },
    "two losses waits",
  ),
  underFaults("stop-costs", "an error from a stop costs an attempt", {
    in: "JobRun.#retryOrFail",
    find: "this.#showsStop(error)",
    replace: "false",
  }),
  underFaults(
    "live-claims-move",
    "a worker requeues the jobs of a live worker",
    { in: "requeueOrphans", find: "!workers.includes(job.worker)", replace: "true" },
    { in: "requeueOrphans", find: '[compare.version(format.workerKey(job.worker), "=", 0)]', replace: "[]" },
  ),
  underFaults("unclaimed-unfenced", "an unclaimed job commits although another worker has it", {
    in: "finish",
    find: "[isUnchanged(job)]",
    replace: "claimant === undefined ? [] : [isUnchanged(job)]",
  }),
  underFaults("claim-expires", "a claim ends with the lease of its worker", {
    in: "claim",
    find: "put(key, runningValue(job))",
    replace: '{ ...put(key, runningValue(job)), lease: BigInt("0x" + worker) }',
  }),
  underFaults("finish-keeps-data", "a finish leaves the data of its job", {
    in: "finish",
    find: ", deleteOf(format.dataKey(id))",
    replace: "",
  }),
  underFaults("throw-is-free", "a throw costs no attempt", {
    in: "JobRun.#retryOrFail",
    find: "{ ...job, attempts: job.attempts + 1,",
    replace: "{ ...job,",
  }),
  underFaults("failure-dropped", "a job that fails is dropped", {
    in: "fail",
    find: "put(key, value),",
    replace: "",
  }),
  underFaults("requeue-unfenced", "a worker requeues a job that it has lost", {
    in: "move",
    find: "[isUnchanged(job), ...conditions]",
    replace: "conditions",
  }),
  underFaults("too-many-runs", "a job starts before a place is free", {
    in: "QueueWorker.#runClaimed",
    find: "this.#places.free > 0",
    replace: "true",
  }),
  groups(
    "inbox-by-clock",
    "clocks order the jobs of a group",
    { in: "Sorter.#sort", find: "a.modRevision - b.modRevision", replace: "0" },
    "in commit order",
  ),
  foundIn("test/unit/concurrency/sorter.test.ts")(
    "span-too-new",
    "a short read of the inbox takes an add that the watch has not reported",
    { in: "Sorter.#sortSpan", find: "maxModRevision: revision, ", replace: "" },
    "leaves a later add",
  ),
  inGroups("sorts-twice", "two sorters number the same job", {
    in: "append",
    find: ", ...jobs.map(isUnchanged)",
    replace: "",
  }),
  groups(
    "group-ends-early",
    "a group ends although a job was added meanwhile",
    { in: "handOver", find: "[isSameTail]", replace: "[]" },
    "added during the finish",
  ),
  inGroups("hands-over-to-removed", "a removed job becomes the head", {
    in: "handOver",
    find: "[isUnchanged(next)]",
    replace: "[]",
  }),
  inGroups("failure-holds-group", "a failed job does not hand over", {
    in: "move",
    find: "endsJob ? job : {}",
    replace: "{}",
  }),
  inGroups("removal-holds-group", "a removed head does not hand over", {
    in: "removeWaiting",
    find: "job && isHead(job) ? job : {}",
    replace: "{}",
  }),
  inGroups("repeat-lost", "an add during a run is dropped", {
    in: "settleWrite",
    find: ", ...newJobWrites(host, id, next)",
    replace: "",
  }),
  repeated(
    "repeat-runs-twice",
    "the data of a repeated add runs twice",
    { in: "applyRepeatedAdd", find: ", consume(next)", replace: "" },
    "between a lost claim",
  ),
  repeated(
    "unclaimed-drops-add",
    "an unclaimed run finishes a later add",
    { in: "finish", find: "claimant === undefined", replace: "false" },
    "during an unclaimed run",
  ),
  repeated(
    "postponed-runs",
    "a claim runs the data of an add that is not due",
    { in: "applyRepeatedAdd", find: "isPostponed(host, job, next)", replace: "false" },
    "after the failure of the run before it",
  ),
  repeated(
    "postponed-runs-unclaimed",
    "a full store runs the data of an add that is not due",
    { in: "readUnclaimed", find: "isPostponed(host, job, next)", replace: "false" },
    "in a full store",
  ),
  repeated(
    "busy-id-starves",
    "each add moves a due job to the back",
    { in: "replaced", find: "if (isDue)", replace: "if (false)" },
    "keeps its place",
  ),
  repeated(
    "add-forgets-losses",
    "an add makes a job that kills its process no suspect",
    { in: "replaced", find: "job?.losses ?? 0", replace: "0" },
    "four of its losses",
  ),
  repeated(
    "delay-is-retrying",
    "the delay of an add counts as retrying",
    { in: "retryingSinceOf", find: "Math.max(0, dueAt - now)", replace: "0" },
    "retryingMs goes on",
  ),
  repeated(
    "old-failure-retried",
    "a retry undoes the run of a later add",
    { in: "writeAsRead", find: "job.hinted", replace: "false" },
    "after a later add has run",
  ),
  repeated(
    "removes-unseen-add",
    "a removal takes an add that it has not seen",
    { in: "follow", find: "addedAt <= first.readAt", replace: "true" },
    "have not seen",
  ),
  repeated(
    "clears-postponed",
    "a clear takes a job that an add has postponed",
    { in: "writeAsRead", find: "[isSameAdd, isAbsent(nextKey)]", replace: "[isSameAdd]" },
    "clear spares",
  ),
  priorities(
    "urgent-waits",
    "an urgent job waits for the rank of a busy worker",
    { in: "Backlogs.nextStep", find: "isEager ? 0", replace: "false ? 0" },
    "does not wait for a busy worker",
  ),
  priorities(
    "retries-take-all",
    "retries take the places of waiting fresh jobs",
    { in: "choose", find: "retries.share", replace: "retries.max" },
    "start as",
  ),
  priorities(
    "retries-hide",
    "due retries hide a fresh delayed job",
    { in: "Backlog.read", find: "delayedPage.hasMore && jobs.values().some(isRetry)", replace: "false" },
    "do not hold up",
  ),
  failures(
    "hook-dropped-when-full",
    "a full store drops the writes of onFailed",
    { in: "isFaultOfOps", find: 'error.code === "NO_SPACE"', replace: "false" },
    "in a full store",
  ),
  failures(
    "orphan-without-hook",
    "a job that has lost five workers fails without onFailed",
    { in: "requeueLost", find: "host.onFailed === undefined", replace: "true" },
    "for an orphan",
  ),
  queue(
    "commit-throws-when-full",
    "a commit that needs space throws",
    { in: "finish", find: "resend(host, send, true)", replace: "resend(host, send, ops.length === 0)" },
    "waits in a full store",
  ),
  groups(
    "full-group-runs",
    "a job of a group runs unclaimed",
    { in: "UnclaimedRuns.allows", find: "job.group === undefined", replace: "true" },
    "starts no job in a full store",
  ),
  underFaults("unknown-is-rejected", "an increment whose response is lost says that it has changed nothing", {
    in: "update",
    find: "call.isWriting ?",
    replace: "false ?",
  }),
  underFaults("window-early", "each call opens a new window", {
    in: "openWindow",
    find: "now < until",
    replace: "false",
  }),
  underFaults("weight-is-one", "a holder takes one permit, whatever its weight", {
    in: "markOf",
    find: "weight === 1",
    replace: "true",
  }),
  underFaults("weight-need-not-fit", "a waiter needs only one free permit", {
    in: "mayHold",
    find: "weight <=",
    replace: "1 <=",
  }),
];
