import { concurrency, handover, LOCKS, lockCase, type Mutant, nested, shared, sharedTest, sim } from "../mutant.ts";

const ELECTION_SERVICE = sim(3, { seconds: 15, workload: "election-service", faults: [] });
const LOCK_SERVICE = sim(3, { seconds: 15, workload: "lock-service", faults: [] });

export const LOCK_QUEUE_MUTANTS: readonly Mutant[] = [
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
  shared("semaphore", "shared-one-more", "a semaphore admits one holder too many", {
    in: "mayHold",
    find: "(held ?? 1) - taken",
    replace: "(held ?? 0) + 1 - taken",
  }),
  shared("semaphore", "shared-one-less", "a semaphore leaves a permit unused", {
    in: "mayHold",
    find: "weight <=",
    replace: "weight <",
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
  sharedTest(
    "does not wait for application data",
    "shared-foreign-key",
    "a shared caller waits for a key that is no lock",
    { in: "QueueView.#turnOf", find: '{ ...this.#turn("waiting"), foreign }', replace: 'this.#turn("first")' },
  ),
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
    "view-throws",
    "a violated invariant escapes from the callback of a watch",
    { in: "QueueView.open", find: "stop the member. this.close(error);", replace: "stop the member.\nthrow error;" },
    "handover",
    "a view that misses",
  ),
  shared("weights", "weight-counts-as-one", "a holder takes one permit, whatever its weight", {
    in: "QueueView.#admit",
    find: "this.#taken += entry.weight",
    replace: "this.#taken += 1",
  }),
  shared("weights", "weight-need-not-fit", "a waiter needs only one free permit", {
    in: "mayHold",
    find: "weight <=",
    replace: "1 <=",
  }),
  shared("try-weights", "weight-of-a-try", "a try leaves room for only one permit of its weight", {
    in: "stillFree",
    find: "- weight",
    replace: "- 1",
  }),
  sharedTest(
    "served in the order of arrival",
    "weight-not-summed",
    "lockStatus counts the keys, and not their weights",
    { in: "countHolders", find: "taken += share.weight", replace: "taken += 1" },
  ),
  sharedTest(
    "served in the order of arrival",
    "weight-left-out",
    "lockStatus takes each key beyond its limit for one permit",
    { in: "lockStatus", find: "count > kvs.length", replace: "false" },
  ),
  sharedTest("of a try must fit", "weight-blocks-tries", "a try never succeeds beside a holder with a weight", {
    in: "stillFree",
    find: "|| hasWeights",
    replace: "",
  }),
  sharedTest("that cannot be served", "weight-too-large", "a weight may exceed the permits", {
    in: "checkOptions",
    find: "weight > (permits ?? 1)",
    replace: "false",
  }),
  {
    id: "weight-not-marked",
    what: "clients that know no weights take a heavy key for one permit",
    edits: [{ in: "markOf", find: "weight === 1", replace: "true" }],
    probe: { kind: "rule", file: "test/unit/lock-queue/sharing.test.ts", name: "the marks never change" },
  },
  {
    id: "sim-semaphore",
    what: "a semaphore ignores its limit",
    edits: [{ in: "mayHold", find: "weight <= (held ?? 1) - taken", replace: "held !== undefined" }],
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
];
