/** The limits in docs/reference/limits.md are those of the code. */
import { readFileSync } from "node:fs";
import { runInNewContext } from "node:vm";
import { expect, test } from "vitest";
import { LARGEST_LIMITS, limitsOf } from "../../src/platform/limits.ts";
import { MAX_PENDING_HASHES } from "../../src/platform/passwords.ts";
import { DEFAULTS } from "../../src/server/options.ts";

const PAGE = readFileSync("docs/reference/limits.md", "utf8");
const UNITS: Record<string, number> = { "": 1, ms: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30 };
const SETTINGS = { ...DEFAULTS, quotaBackendBytes: LARGEST_LIMITS.quotas.diskBytes };

/**
 * The constant of each row that is no setting, and its file in src/. The key is the row's text up to its first comma or
 * full stop. The page itself names no sources, because the package has none.
 */
const CONSTANTS: Record<string, readonly [name: string, file: string]> = {
  "all compares and operations of a transaction": ["TXN_TOTAL_FACTOR", "kv/validate.ts"],
  "depth of nested transactions": ["TXN_DEPTH_MAX", "protocol/msgpack.ts"],
  "revisions at which a writing transaction reads ranges": ["TXN_REVISIONS_MAX", "kv/validate.ts"],
  "results of a writing transaction": ["TXN_RESULT_BYTES", "state-machine/state-machine.ts"],
  "keys and values in a response": ["RESPONSE_BYTES_MAX", "kv/result-limit.ts"],
  "TTL of a lease": ["TTL_MAX", "protocol/requests.ts"],
  "names in one lock": ["NAMES_MAX", "concurrency/locks/names.ts"],
  "shards in a list of `withShards`": ["SHARDS_MAX", "concurrency/shards/list.ts"],
  "names of these shards": ["SHARD_LIST_BYTES_MAX", "concurrency/shards/list.ts"],
  "data of a job": ["DATA_BYTES_MAX", "concurrency/queue/add/new-jobs.ts"],
  "bytes in the id or the group of a job": ["NAME_BYTES_MAX", "concurrency/queue/add/new-jobs.ts"],
  "ticks that a schedule with `everyTick` makes up for": ["TICKS_MAX", "concurrency/queue/schedule/schedule.ts"],
  "workers that a job loses in a row": ["LOSSES_MAX", "concurrency/queue/add/replace.ts"],
  "yields of a lock with several names": ["YIELDS_MAX", "concurrency/locks/own-lease.ts"],
  "runs of an `stm`": ["MAX_ATTEMPTS", "concurrency/stm.ts"],
  "bytes in the name of a user or role": ["NAME_BYTES_MAX", "server/services/auth.ts"],
  "bytes in a password": ["MAX_PASSWORD_BYTES", "platform/passwords.ts"],
  "roles of a user": ["LIST_MAX", "server/services/auth.ts"],
  "an auth token over WebSocket": ["LOGIN_BYTES_MAX", "transport/channel/client-wire.ts"],
  "headers of an HTTP/2 request": ["HEADER_BYTES_MAX", "transport/http2/connection.ts"],
  "responses that wait on one WebSocket connection": ["REJECT_BACKLOG_BYTES", "server/listeners/websocket.ts"],
  "watchers of one watch stream": ["WATCHERS_MAX", "transport/channel/watch-flow.ts"],
  "writes in flight": ["maxPendingProposals", "raft-host/options.ts"],
  "committed writes that wait to be applied": ["APPLY_BACKLOG_MAX", "raft-host/raft-host.ts"],
  "time that such a write waits": ["APPLY_LAG_MS_MAX", "protocol/readiness.ts"],
  "linearizable reads in flight": ["WAITERS_MAX", "raft-host/reads.ts"],
  "calls that wait in the lock and election services": ["WAITING_MAX", "server/services/locks.ts"],
  "requests that wait for the lock delay": ["HELD_MAX", "server/services/held-requests.ts"],
  "snapshots that clients are saving": ["SESSIONS_MAX", "server/services/snapshot-sessions.ts"],
  "password checks that wait for logins": ["LOGIN_HASHES_MAX", "server/auth/authenticator.ts"],
  "connections on a port": ["SOCKETS_MAX", "transport/node/admission.ts"],
  "unauthenticated connections": ["UNAUTHENTICATED_MAX", "transport/node/admission.ts"],
  "seconds until a connection must authenticate": ["LOGIN_TICKS", "transport/node/admission.ts"],
  learners: ["LEARNERS_MAX", "state-machine/members.ts"],
  "links of a replica to the others": ["LINKS_MAX", "replica/links.ts"],
  "client sessions": ["clients", "state-machine/client-sessions.ts"],
  "results that are kept for retries": ["resultBytes", "state-machine/client-sessions.ts"],
  "calls in flight": ["calls", "client/client.ts"],
  "size of these calls": ["bytes", "client/client.ts"],
  "calls in a queue": ["waitingCalls", "client/client.ts"],
  "size of a queue": ["waitingBytes", "client/client.ts"],
  "calls that wait for a connection or a retry": ["WAITING_MAX", "client/retry-loop.ts"],
  "size of these waiting calls": ["WAITING_BYTES_MAX", "client/retry-loop.ts"],
  "waiting calls of `increment` and `rateLimit`": ["WAITING_BYTES_MAX", "concurrency/counters/shared-update.ts"],
  "each of the three caches of `increment` and `rateLimit`: last values": [
    "CACHE_BYTES_MAX",
    "concurrency/counters/bounded-cache.ts",
  ],
  "open windows in a key of `rateLimit`": ["WINDOWS_MAX", "concurrency/counters/windows.ts"],
  "time between two retries": ["TURN_MS", "client/retry-queue.ts"],
};

/** The same for the budgets, which are fields of the result of `limitsOf`. */
const BUDGETS: Record<string, string> = {
  "the key index": "memoryBytes",
  "a member's writes in flight": "pendingWritesBytes",
  "the result of a read": "readBytes",
  "its keys and values": "responseBytes",
  "a member's large reads in progress": "readsInProgressBytes",
  "requests in flight": "portRequestsBytes",
  "all queues of a client": "clientQueueBytes",
  "all waiting lock calls": "waitingLocksBytes",
  "unread events of all watches": "unreadEventsBytes",
  "events of one revision for one watch": "revisionEventsBytes",
};

/** Reads "1,024" or "1.5 MiB". */
function numberOf(text: string): number {
  const [digits, unit = ""] = text.replaceAll(",", "").split(" ");
  return Number(digits) * (UNITS[unit] ?? expect.fail(`"${text}" has an unknown unit`));
}

/** Most constants are private, so this evaluates their source. */
function constantOf(name: string, file: string): number {
  const definition = new RegExp(`\\b${name}(?:: number =| =|:) (\\d[^,;}\\n]*)`).exec(readFileSync(file, "utf8"));
  return runInNewContext(definition?.[1] ?? expect.fail(`${file} does not define ${name}`), { MAX_PENDING_HASHES });
}

/** One item for each value in the tables whose first heading is `kind`. */
function valuesIn(kind: string) {
  const tables = PAGE.split("\n\n").filter((block) => block.startsWith(`| ${kind} |`));
  if (tables.length === 0) throw new Error(`the page has no table "${kind}"`);
  return tables.flatMap((table) => {
    const [headings, , ...rows] = table.split("\n").map((line) => line.slice("| ".length).split(" | ").slice(0, -1));
    return rows.flatMap(([text, ...values]) => {
      const label = text!.replaceAll(/\[([^\]]*)\]\([^)]*\)/g, "$1").split(/[,.] /)[0]!;
      return values.map((value, i) => ({ label, value, heading: headings![i + 1]! }));
    });
  });
}

test.each(valuesIn("limit"))("$label is $value", ({ label, value }) => {
  const setting = /^`(\w+)`:/.exec(label)?.[1];
  if (setting !== undefined) return expect(SETTINGS).toHaveProperty(setting, numberOf(value));
  const [name, file] = CONSTANTS[label] ?? expect.fail("add the row's constant to CONSTANTS");
  expect(constantOf(name, `src/${file}`)).toBe(numberOf(value));
});

test.each(valuesIn("budget"))("$label is $value with a memory limit of $heading", ({ label, value, heading }) => {
  const limits = limitsOf({ memoryLimitBytes: numberOf(heading), isInThread: true });
  const name = BUDGETS[label] ?? expect.fail("add the row's field to BUDGETS");
  expect({ ...limits, ...limits.quotas }).toHaveProperty(name, numberOf(value));
});

test("each constant and each budget has one row", () => {
  const labels = valuesIn("limit").flatMap(({ label }) => (label.startsWith("`") ? [] : [label]));
  expect(labels.toSorted()).toEqual(Object.keys(CONSTANTS).toSorted());
  expect(new Set(valuesIn("budget").map(({ label }) => label))).toEqual(new Set(Object.keys(BUDGETS)));
});

test("the bandwidth carries what may be ahead of a heartbeat within an election timeout", () => {
  const { maxRequestBytes, electionTimeoutMs } = DEFAULTS;
  const megabits = (bytes: number): number => Math.ceil((bytes * 8) / 1e6 / (electionTimeoutMs / 1_000));
  const queuedBytes = constantOf("BULK_BYTES_MAX", "src/transport/peer/peers.ts");
  expect(PAGE).toContain(`at least ${megabits(maxRequestBytes)} Mbit/s`);
  expect(PAGE).toContain(`can queue ${queuedBytes / 2 ** 20} MiB`);
  expect(PAGE).toContain(`about ${megabits(queuedBytes + maxRequestBytes)} Mbit/s`);
});

test("each key of a result counts with its overhead", () => {
  expect(PAGE).toContain(`plus ${constantOf("OVERHEAD", "src/kv/result-limit.ts")} bytes for each key`);
});
