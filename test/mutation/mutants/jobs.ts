/** Mutants of `Queue`, `increment` and `rateLimit`. */
import type { Edit } from "../../support/mutate.ts";
import type { Mutant } from "../mutant.ts";

const foundIn =
  (file: string) =>
  (id: string, what: string, edit: Edit, name: string): Mutant => ({
    id: `jobs-${id}`,
    what,
    edits: [edit],
    probe: { kind: "rule", file, name },
  });
const counter = foundIn("test/unit/concurrency/counters.test.ts");
const queue = foundIn("test/unit/concurrency/queue.test.ts");
const worker = foundIn("test/robustness/simulation/queue-workers.test.ts");
/** The property test must find it. */
const underFaults = (id: string, what: string, edit: Edit): Mutant =>
  foundIn("test/robustness/simulation/jobs.test.ts")(id, what, edit, "each job commits once");

export const JOBS_MUTANTS: readonly Mutant[] = [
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
    { in: "update", find: "toByteString(prefix)", replace: '""' },
    "keys of namespaces apart",
  ),
  underFaults("no-compare", "a counter is written although it has changed", {
    in: "KeyUpdates.#commitBatch",
    find: 'compare: [{ key, result: "equal", target: "mod", modRevision: kv?.modRevision ?? 0 }]',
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
  counter(
    "resent",
    "a write whose response is lost is resent",
    {
      in: "KeyUpdates.#commitBatch",
      find: "this.#noteNotWritten(); throw error;",
      replace: "this.#noteNotWritten(); return client.send(swap, options());",
    },
    "does not resend",
  ),
  counter(
    "shortest-timeout",
    "the first caller's timeout ends the batch",
    { in: "KeyUpdates.#commitBatch", find: "Math.max(deadline, call.deadline)", replace: "deadline || call.deadline" },
    "fails no other",
  ),
  counter(
    "abort-ends-batch",
    "one caller's abort cancels the batch",
    { in: "KeyUpdates.remove", find: "this.#batch.size === 0", replace: "true" },
    "fails no other",
  ),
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
    { in: "pauseMsAfter", find: "wins % WINS_PER_PAUSE !== 0", replace: "true" },
    "steady winner",
  ),
  counter(
    "short-pause",
    "the pause of a steady winner does not grow",
    { in: "pauseMsAfter", find: "rounds & -rounds", replace: "1" },
    "steady winner",
  ),
  counter(
    "drops-lease",
    "a counter loses its lease",
    { in: "COUNTER", find: "replaced !== undefined", replace: "false" },
    "keeps the lease",
  ),
  counter(
    "overflow",
    "a counter leaves the safe integers",
    { in: "increment", find: "Number.isSafeInteger(sum)", replace: "true" },
    "no safe integer",
  ),
  counter(
    "denial-writes",
    "a denial writes its window",
    { in: "rateLimit", find: "{ result: { allowed: false,", replace: "{ state: window, result: { allowed: false," },
    "a denial writes nothing",
  ),
  underFaults("limit-exceeded", "a window allows one call too many", {
    in: "rateLimit",
    find: "cost > left",
    replace: "window.used > limit",
  }),
  counter(
    "lease-per-write",
    "each write of a window grants a lease",
    { in: "WINDOW", find: "ttl, ignoreLease: ttl === undefined", replace: "ttl: ttl ?? 61" },
    "one lease for a window",
  ),
  queue(
    "no-deduplication",
    "an id does not deduplicate",
    { in: "Queue.#prepare", find: '[boundTo(prefix, compare.version(key, "=", 0))]', replace: "[]" },
    "an id deduplicates",
  ),
  queue(
    "add-namespace",
    "a job lands in the namespace of its transaction, where no worker looks",
    { in: "resolveKeys", find: 'op.kind === "put"', replace: "false" },
    "another namespace",
  ),
  queue(
    "large-data",
    "data of any size is added",
    { in: "jsonOfData", find: "bytes.length > DATA_BYTES_MAX", replace: "false" },
    "invalid or too large",
  ),
  queue(
    "any-version",
    "a worker runs jobs of a later format",
    { in: "decode", find: "found.version !== VERSION", replace: "false" },
    "a later format",
  ),
  queue(
    "unreadable-hides",
    "unreadable jobs hide those behind them",
    { in: "Backlog.read", find: "!more || jobs.size > before", replace: "true" },
    "a later format",
  ),
  worker(
    "ready-waits",
    "a ready job waits for the clock of its writer",
    { in: "choose", find: 'job.folder === "delayed"', replace: "true" },
    "judges a delayed job",
  ),
  worker(
    "delayed-early",
    "a delayed job runs before it is due",
    { in: "choose", find: 'job.folder === "delayed"', replace: "false" },
    "judges a delayed job",
  ),
  worker(
    "no-wake-up",
    "a put does not lower the start of the next read",
    { in: "Backlog.notePut", find: "this.#lowerStart(folder, put);", replace: "" },
    "a watch wakes",
  ),
  worker(
    "no-rescan",
    "a worker relies on its watches",
    { in: "QueueWorker.#refreshWorkers", find: "this.#backlog.rewind();", replace: "" },
    "watches have stalled",
  ),
  worker(
    "reads-from-start",
    "each read begins at the start",
    { in: "Backlog.read", find: "{ ready: TOP, delayed: TOP }", replace: "this.#starts()" },
    "reads are bounded",
  ),
  worker(
    "reads-all-delayed",
    "a worker reads all delayed jobs",
    { in: "Backlog.#endOf", find: 'folder === "ready"', replace: "true" },
    "reads are bounded",
  ),
  worker(
    "large-claim",
    "a claim has any number of jobs",
    { in: "QueueWorker.#choose", find: "this.#claimJobsMax", replace: "Infinity" },
    "reads are bounded",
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
    "old-page",
    "each rank claims from an earlier read",
    { in: "choose", find: "rank === 0 &&", replace: "" },
    "prefers overdue",
  ),
  worker(
    "claim-unfenced",
    "two workers claim one job",
    { in: "claim", find: "[isUnchanged(job)]", replace: "[]" },
    "do not both get it",
  ),
  worker(
    "claim-unregistered",
    "a worker without a key claims jobs",
    { in: "claim", find: 'compare.version(format.workerKey(worker), ">", 0)', replace: "[]" },
    "whose key is gone",
  ),
  worker(
    "claim-not-found",
    "a resent claim does not find the first one",
    { in: "claim", find: "job === undefined ? []", replace: "true ? []" },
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
    find: ".if(isUnchanged(job), ...conditions)",
    replace: ".if(...conditions)",
  }),
  queue(
    "resent-commit-lost",
    "a resent commit does not see that it has committed",
    { in: "finish", find: "uncertain !== undefined && worker.kvs.length > 0", replace: "false" },
    "finds that it has committed",
  ),
  queue(
    "orphan-committed",
    "a resent commit takes a requeued job for committed",
    { in: "finish", find: "worker.kvs.length > 0", replace: "true" },
    "key has gone during a lost attempt",
  ),
  queue(
    "recovered-committed",
    "a resent commit takes a claim that a recovery has undone for committed",
    { in: "finish", find: "claimant?.session.isAlive === true", replace: "true" },
    "a recovery has undone the claim",
  ),
  queue(
    "finish-needs-space",
    "a job runs again and again in a full etcd",
    { in: "finish", find: "ops.length === 0", replace: "false" },
    "a full etcd",
  ),
  queue(
    "late-commit-false",
    "a commit is false although it may still be applied",
    { in: "finish", find: "if (uncertain !== undefined) throw", replace: "if (false) throw" },
    "and not false",
  ),
  queue(
    "false-commit-finishes",
    "a false commit becomes a plain finish",
    { in: "JobRun.#settle", find: "thrown ?? this.#commitFailure", replace: "thrown" },
    "never becomes a plain finish",
  ),
  queue(
    "commit-not-awaited",
    "a run ends before its commit",
    { in: "JobRun.#settle", find: "await this.#committing;", replace: "" },
    "never becomes a plain finish",
  ),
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
    { in: "failedJobOf", find: ', compare.version(dataKey, "=", 0)', replace: "" },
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
  worker(
    "outage-costs",
    "an error from an outage costs an attempt",
    { in: "JobRun.#retryOrFail", find: "this.#showsOutage(error)", replace: "false" },
    "uses up no attempt",
  ),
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
    { in: "QueueWorker.#watch", find: "this.#areWorkersStale = true;", replace: ";" },
    "as soon as its key is gone",
  ),
  worker(
    "unused-claim-stays",
    "a worker keeps a claim that it does not run",
    { in: "requeueOrphans", find: "job.worker === own ||", replace: "" },
    "own unused claim",
  ),
  worker(
    "suspects-together",
    "jobs with two losses run together",
    { in: "isSuspect", find: "losses >= SUSPECT_LOSSES", replace: "false" },
    "fails alone",
  ),
  worker(
    "suspects-by-queue",
    "jobs with two losses run together if their queues differ",
    { in: "suspectsOf", find: "suspectsByClient.get(closed) ??", replace: "" },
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
    { in: "QueueWorker.#startJobs", find: "this.#allowedJobs()", replace: "() => true" },
    "one after the other",
  ),
  worker(
    "suspects-not-woken",
    "a job with two losses waits for the next rescan",
    { in: "RunningSuspects.allows", find: "waiters.add(worker);", replace: "" },
    "one after the other",
  ),
  worker(
    "endless-losses",
    "a job that kills its process never fails",
    { in: "requeueLost", find: "losses < LOSSES_MAX", replace: "true" },
    "fails alone",
  ),
  worker(
    "losses-add-up",
    "losses count although an attempt was between them",
    { in: "JobRun.#retryOrFail", find: ", losses: 0", replace: "" },
    "losses in a row",
  ),
  worker(
    "session-loss-free",
    "a job that outlasts its session costs no loss",
    { in: "JobRun.#settle", find: "this.#isLost", replace: "false" },
    "outlasts its session",
  ),
  worker(
    "aborted-return-finishes",
    "a return after an abort finishes the job",
    {
      in: "JobRun.#settle",
      find: "this.#stopped.aborted",
      replace: "false",
    },
    "is no finish",
  ),
  worker(
    "no-grace",
    "a stop aborts the jobs at once",
    { in: "QueueWorker.run", find: "STOP_GRACE_MS", replace: "0" },
    "waits five seconds",
  ),
  worker(
    "close-does-not-wait",
    "close() cancels the commits of a worker's jobs",
    { in: "register", find: "!session.startJob(", replace: "false && !session.startJob(" },
    "waits five seconds",
  ),
  worker(
    "starts-after-stop",
    "a stopped worker starts a job",
    { in: "QueueWorker.#claimAndRun", find: "this.#context.ended === undefined &&", replace: "" },
    "claim was in flight",
  ),
  worker(
    "stop-hangs",
    "an outage keeps a worker from stopping",
    { in: "resend", find: "context.end(interrupted.reason)", replace: "{}" },
    "during an outage too",
  ),
  worker(
    "full-stalls",
    "no job runs in a full store",
    { in: "UnclaimedRuns.areAllowed", find: "!this.#needSpace", replace: "false" },
    "drain it without repeats",
  ),
  worker(
    "full-any-rank",
    "each rank runs unclaimed jobs",
    { in: "UnclaimedRuns.allows", find: "rankOf(job, index, count) === 0", replace: "true" },
    "drain it without repeats",
  ),
  worker(
    "full-same-jobs",
    "workers without ranks run the same jobs",
    { in: "QueueWorker.#choose", find: "count === 0 ? random : undefined", replace: "undefined" },
    "with few repeats",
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
  worker(
    "full-needs-space",
    "unclaimed jobs run although their commits are rejected",
    { in: "UnclaimedRuns.noteRun", find: 'outcome === "no space"', replace: "false" },
    "need space to commit",
  ),
  worker(
    "stop-costs",
    "an error from a stop costs an attempt",
    { in: "JobRun.#retryOrFail", find: "this.#showsStop(error)", replace: "false" },
    "that it causes",
  ),
];
