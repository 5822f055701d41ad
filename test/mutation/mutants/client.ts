import type { Edit } from "../../support/mutate.ts";
import {
  concurrency,
  generation,
  job,
  type Mutant,
  ONCE,
  PARTED,
  PLAIN,
  property,
  ROUTER,
  reads,
  sim,
} from "../mutant.ts";

const unread = (id: string, what: string, edit: Edit, name: string, folder = "unit/client"): Mutant => ({
  id: `e-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: `test/${folder}/unread-events.test.ts`, name },
});
const KV = sim(40, { ...PLAIN, faults: PARTED });
const WATCHES = sim(8, { seconds: 20, workload: "watches", faults: ["kill", "partition", "compaction"] });

/** Breaks a rule for the retries without a leader. */
const turns = (id: string, what: string, edit: Edit, name: string): Mutant => ({
  id: `outage-${id}`,
  what,
  edits: [edit],
  probe: { kind: "rule", file: "test/unit/client/retry-queue.test.ts", name },
});

export const CLIENT_MUTANTS: readonly Mutant[] = [
  {
    id: "watch-lacks-prev-kv",
    what: "an event silently lacks a prevKv that is compacted",
    edits: [{ in: "Watch.#receive", find: "this.#request.prevKv === true", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/client/watch.test.ts", name: "without its previous value" },
  },
  turns(
    "unread-watch-takes-turn",
    "a watch that sends nothing uses up a turn",
    { in: "Watch.#openLater", find: "this.#queue.length === 0", replace: "true" },
    "unread events",
  ),
  turns(
    "no-release",
    "calls wait for their turns although there is a leader again",
    { in: "RetryLoop.#noteResult", find: "this.queue.isLimited", replace: "false" },
    "after one success",
  ),
  turns(
    "oldest-first",
    "the turns go to calls that are about to time out",
    { in: "RetryQueue.#takeTurns", find: "at(-1)", replace: "at(0)" },
    "a call with time left",
  ),
  turns(
    "cancelled-stays",
    "a cancelled retry stays in the queue",
    { in: "RetryQueue.add", find: "this.#waiting.delete(retry);", replace: "" },
    "a retry that is cancelled",
  ),
  {
    id: "c-retries-unknown-writes",
    catalogue: ["B43"],
    what: "the client retries a write whose outcome is unknown",
    edits: [{ in: "mayRetry", find: 'error.outcome !== "rejected"', replace: 'error.outcome === "applied"' }],
    probe: KV,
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
    id: "x-new-number",
    what: "a write that may have been applied gets a new sequence number once the client session has expired",
    edits: [{ in: "nextStep", find: 'wasUnknown ? "fail" : "retryAsNew"', replace: '"retryAsNew"' }],
    probe: ONCE,
  },
  {
    id: "x-overtakes-at-switch",
    what: "a write to the leader overtakes those that are in flight on a follower",
    edits: [{ in: "WriteOrder.trySend", find: "inFlight.count > 0", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/client/write-order.test.ts", name: "after a switch to the leader" },
  },
  {
    id: "x-refused-for-good",
    what: "a call is reported as rejected because of its last attempt, though an earlier one is applied",
    edits: [{ in: "finalError", find: "!wasUnknown", replace: "true" }],
    probe: ONCE,
  },
  concurrency(
    "fence-namespace",
    "a fence is always false in another namespace",
    { in: "resolveKey", find: "equalBytes(ownPrefix, prefix)", replace: "true" },
    "namespace-fence",
    "is rejected in any other",
  ),
  concurrency(
    "fence-nested",
    "the fence of a nested transaction is always false in another namespace",
    { in: "resolveKeys", find: "resolveKeys(prefix, op, depth + 1)", replace: "op" },
    "namespace-fence",
    "works in each namespace",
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
  property("iterators", "app-return", "return() waits behind a pending next()", {
    in: "iterate",
    find: "stop.abort();",
    replace: "",
  }),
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
    what: "calls wait for the member in their process, although the client has left it",
    edits: [{ in: "NodeRoute.#retireLocal", find: "local.channel.retire()", replace: "{}" }],
    probe: { kind: "rule", file: ROUTER, name: "uses another voter while its own cannot reach the leader" },
  },
  {
    id: "client-queues-ignore-limits",
    what: "a client's queues do not shrink with the memory limit",
    edits: [{ in: "Client.#admit", find: "this.#queueBytesLeft <= 0", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/client/admission.test.ts", name: "share one budget of memory" },
  },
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
  job(
    "job-revoked-late",
    "close() revokes the lease of a function that outlasts its wait",
    { in: "OpenSessions.#abandonJobs", find: "of locks) job.abort()", replace: "of locks) job.discard?.()" },
    "stops waiting in time after.*close",
  ),
  job(
    "job-wait-restarts",
    "close() waits for a function for the whole time again, after handover()",
    { in: "Router.#jobWaitMs", find: "this.#exit === undefined", replace: "true" },
    "an earlier handover",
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
  {
    id: "warning-hides-another-key",
    what: "a warning about one key hides those about others",
    edits: [{ in: "WarningThrottle.add", find: "!kind.subjects.includes(subject)", replace: "false" }],
    probe: { kind: "rule", file: "test/unit/client/warnings.test.ts", name: "names each key" },
  },
];
