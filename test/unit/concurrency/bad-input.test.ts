/** Invalid input to the concurrency primitives: each case fails with a specific error and changes nothing. */
import { Readable } from "node:stream";
import { describe, expect, test } from "vitest";
import { leaseId } from "../../../src/base/ids.ts";
import type { Client } from "../../../src/client/client.ts";
import type { Validator } from "../../../src/client/value-schema.ts";
import { ConfigWatcher } from "../../../src/concurrency/config-watcher.ts";
import { putEphemeral } from "../../../src/concurrency/ephemeral-key.ts";
import { initializeOnce } from "../../../src/concurrency/initialize-once.ts";
import { Election, observeElection } from "../../../src/concurrency/locks/election.ts";
import { withLeadership } from "../../../src/concurrency/locks/leadership.ts";
import { acquireLock, withLock } from "../../../src/concurrency/locks/lock.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { type Isolation, stm } from "../../../src/concurrency/stm.ts";
import * as quorate from "../../../src/index.ts";
import { failure, member } from "../../support/lock-member.ts";
import { openNode } from "../../support/node.ts";
import { processWarnings } from "../../support/warnings.ts";

type Case = readonly [string, string, string, (client: Client, session: Session) => Promise<unknown>];

const untyped = (value: unknown): never => value as never;
const sharing = (shards: unknown, options?: { value: string }) => (client: Client) =>
  quorate.withShards(client, "locks/t", untyped(shards), () => {}, options);

const TABLE: readonly Case[] = [
  ["shards in a plain string", "INVALID_REQUEST", "an iterable of strings", sharing("ada")],
  ["shards in a promise", "INVALID_REQUEST", "an iterable of strings", sharing(Promise.resolve(["ada"]))],
  ["an async iterable of strings", "INVALID_REQUEST", "an iterable of strings", sharing(Readable.from(["ada"]))],
  ["an empty shard", "INVALID_REQUEST", "a non-empty string", sharing(["ada", ""])],
  ["a shard with a lone surrogate", "INVALID_REQUEST", "lone surrogates", sharing(["\ud800"])],
  ["too many bytes of shards", "INVALID_REQUEST", "a list can have", sharing(["a".repeat(256 << 10)])],
  ["shards with a semaphore's mark", "INVALID_REQUEST", "must not begin", sharing(["a"], { value: "[semaphore 2] a" })],
  [
    "a lock with a reader's mark",
    "INVALID_REQUEST",
    "must not begin",
    (c) => acquireLock(c, "a", { value: "[read] a" }),
  ],
  [
    "a read lock with a value",
    "INVALID_REQUEST",
    "unknown option",
    (c) => quorate.acquireReadLock(c, "a", untyped({ value: "a" })),
  ],
  ["a ttl of 0", "INVALID_REQUEST", "of seconds, not 0", (client) => Session.open(client, { ttl: 0 })],
  ["a negative ttl", "INVALID_REQUEST", "not -5", (client) => Session.open(client, { ttl: -5 })],
  ["half a second of ttl", "INVALID_REQUEST", "not 0.5", (client) => Session.open(client, { ttl: 0.5 })],
  ["a ttl that is no number", "INVALID_REQUEST", "not NaN", (client) => Session.open(client, { ttl: Number.NaN })],
  ["a ttl that is text", "INVALID_REQUEST", 'not "10"', (client) => Session.open(client, { ttl: untyped("10") })],
  [
    "a ttl beyond etcd's",
    "LEASE_TTL_TOO_LARGE",
    "etcdserver: too large lease TTL",
    (client) => Session.open(client, { ttl: 9_000_000_001 }),
  ],
  [
    "a session on an unknown lease",
    "LEASE_NOT_FOUND",
    "etcdserver: requested lease not found",
    (client) => Session.open(client, { lease: leaseId(77n) }),
  ],
  ["a session on no lease", "INVALID_REQUEST", "must be a lease id", (c) => Session.open(c, { lease: leaseId(0n) })],
  ["an empty lock name", "INVALID_REQUEST", "a lock needs a name", async (_, session) => new Mutex(session, "")],
  ["a lock name that is no text", "INVALID_REQUEST", "must be a string", async (_, s) => new Mutex(s, untyped(7))],
  [
    "unlock without lock",
    "LOCK_RELEASED",
    "mutex: lock has already been released",
    (_, s) => new Mutex(s, "a").unlock(),
  ],
  ["the owner's condition without lock", "LOCK_RELEASED", "released", async (_, s) => new Mutex(s, "a").isOwner()],
  [
    "a lock with a bad timeout",
    "INVALID_REQUEST",
    "timeoutMs must be above 0",
    (_, s) => new Mutex(s, "a").lock({ timeoutMs: 0 }),
  ],
  ["a lock for no function", "INVALID_REQUEST", "must be a function", (client) => withLock(client, "a", untyped(5))],
  ["a lock without a name", "INVALID_REQUEST", "a lock needs a name", (client) => acquireLock(client, "")],
  [
    "a leader without a name",
    "INVALID_REQUEST",
    "an election needs a name",
    (client) => withLeadership(client, "", () => {}),
  ],
  [
    "a leader with a bad value",
    "INVALID_REQUEST",
    "value",
    (c) => withLeadership(c, "a", () => {}, { value: untyped(5) }),
  ],
  [
    "a presence of half a second",
    "INVALID_REQUEST",
    "not 0.5",
    (client) => putEphemeral(client, "a", "1", { ttl: 0.5 }),
  ],
  ["an empty election name", "INVALID_REQUEST", "an election needs a name", async (_, s) => new Election(s, "")],
  ["an empty election to observe", "INVALID_REQUEST", "needs a name", async (client) => observeElection(client, "")],
  [
    "a value that is no text",
    "INVALID_REQUEST",
    "must be a string",
    (_, s) => new Election(s, "a").campaign(untyped(5)),
  ],
  [
    "proclaim without having campaigned",
    "ELECTION_NOT_LEADER",
    "election: not leader",
    (_, s) => new Election(s, "a").proclaim("x"),
  ],
  [
    "the leader's condition of no leader",
    "ELECTION_NOT_LEADER",
    "not leader",
    async (_, s) => new Election(s, "a").isLeader(),
  ],
  [
    "the leader of an election without one",
    "ELECTION_NO_LEADER",
    "election: no leader",
    (_, s) => new Election(s, "a").leader(),
  ],
  [
    "resume with another's key",
    "INVALID_REQUEST",
    "belongs to another election",
    async (_, s) => Election.resume(s, "a", { key: "a/1", fencingToken: 5 }),
  ],
  [
    "resume with half a revision",
    "INVALID_REQUEST",
    "leader.fencingToken must be a positive integer",
    async (_, s) => Election.resume(s, "a", { key: new Election(s, "a").key, fencingToken: 1.5 }),
  ],
  [
    "an unknown isolation",
    "INVALID_REQUEST",
    "isolation must be one of SerializableSnapshot",
    (c) => stm(c, () => {}, { isolation: untyped("Snapshot") as Isolation }),
  ],
  ["an empty key in an stm", "EMPTY_KEY", "etcdserver: key is not provided", (c) => stm(c, (tx) => tx.put("", "x"))],
  [
    "an stm of 129 keys",
    "TOO_MANY_OPS",
    "etcdserver: too many operations in txn request",
    (client) =>
      stm(client, (tx) => {
        for (let i = 0; i < 129; i++) tx.put(`k${i}`, "");
      }),
  ],
  ["an initialization without a name", "INVALID_REQUEST", "needs a name", (c) => initializeOnce(c, "", () => {})],
  ["an initialization with a bad ttl", "INVALID_REQUEST", "not 0", (c) => initializeOnce(c, "a", () => {}, { ttl: 0 })],
  [
    "a config without a key",
    "EMPTY_KEY",
    "etcdserver: key is not provided",
    (c) => ConfigWatcher.open(c, "", (x) => x),
  ],
  [
    "a config without a validator",
    "INVALID_REQUEST",
    "a validator is a schema",
    (client) => ConfigWatcher.open(client, "a", untyped({}) as Validator<number>),
  ],
];

describe("invalid input to the concurrency primitives", () => {
  test.each(TABLE)("%s: %s", async (_name, code, message, ask) => {
    const warnings = processWarnings();
    const { client } = await member();
    const session = await Session.open(client, { ttl: 30 });
    const before = await client.get("", { prefix: true });
    const error = await failure(Promise.resolve().then(() => ask(client, session)));
    expect(error).toMatchObject({ code, outcome: "rejected" });
    expect(error.message).toContain(message);
    expect((await client.get("", { prefix: true })).header.revision).toBe(before.header.revision);
    expect((await client.lease.list()).leases).toEqual([session.lease]);
    expect(warnings).toEqual(code === "LEASE_TTL_TOO_LARGE" ? [expect.stringContaining("ttl is in seconds")] : []);
  });
});

describe("a missing client argument", () => {
  const job = (): void => {};
  const {
    ConfigWatcher,
    Election,
    initializeOnce,
    withLeadership,
    Mutex,
    observeElection,
    putEphemeral,
    saveSnapshot,
  } = quorate;
  const calls: Readonly<Record<string, (...given: never[]) => unknown>> = {
    withLock: quorate.withLock,
    acquireLock: quorate.acquireLock,
    stm: quorate.stm,
    "ConfigWatcher.open": ConfigWatcher.open,
    observeElection: (...given) => observeElection(...(given as unknown as [never, never])).next(),
    initializeOnce,
    withLeadership,
    putEphemeral,
    saveSnapshot,
  };

  test.each(Object.entries(calls))("is reported by %s", async (name, call) => {
    const given = name === "stm" ? [job] : ["jobs/nightly", job];
    await expect((async () => call(...(given as never[])))()).rejects.toMatchObject({
      code: "INVALID_REQUEST",
      message: expect.stringContaining("the client is missing: it comes before"),
    });
  });

  test("a missing session is reported too", () => {
    for (const Primitive of [Mutex, Election]) {
      expect(() => new Primitive("jobs/nightly" as never, undefined as never)).toThrow("the session is missing");
    }
  });

  test("a call in place of an operation is reported, and `await` is not advised", async () => {
    const client = (await openNode()).client();
    const stray = client.put("a", "1");
    const committed = client
      .txn()
      .then(stray as never)
      .commit();
    await expect(committed).rejects.toThrow(/then\[0\] is a promise, so its call runs outside the transaction.*`op`/);
    await stray;
  });

  test("a missing `await` is reported", async () => {
    const client = (await openNode()).client();
    const coming = Promise.resolve(client) as unknown as quorate.Client;
    await expect(quorate.withLock(coming, "jobs/nightly", job)).rejects.toThrow("`await` missing");
  });
});
