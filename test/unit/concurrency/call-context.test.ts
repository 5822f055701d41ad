import { describe, expect, test } from "vitest";
import { type ErrorCode, type Outcome, StoreError } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client/client.ts";
import { ClientCallContext } from "../../../src/concurrency/call-context.ts";
import { Election } from "../../../src/concurrency/election.ts";
import { initializeOnce } from "../../../src/concurrency/initialize-once.ts";
import { acquireLock, withLeadership, withLock } from "../../../src/concurrency/lock.ts";
import { Mutex } from "../../../src/concurrency/mutex.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { acquireReadLock } from "../../../src/concurrency/shared-lock.ts";
import { failure, member } from "../../support/lock-member.ts";

describe("the error of a timeout", () => {
  const soon = { timeoutMs: 20 };

  test.each<[string, string, (client: Client) => Promise<unknown>]>([
    ["withLock", 'the lock "locks/a"', (client) => withLock(client, "locks/a", () => {}, soon)],
    ["several names", 'the lock "locks/a", "locks/b"', (client) => acquireLock(client, ["locks/a", "locks/b"], soon)],
    ["a read lock", 'the lock "locks/a"', (client) => acquireReadLock(client, "locks/a", soon)],
    ["withLeadership", 'the election "locks/a"', (client) => withLeadership(client, "locks/a", () => {}, soon)],
    ["initializeOnce", 'the initialization "a"', (client) => initializeOnce(client, "a", () => {}, soon)],
    ["Mutex", 'the lock "locks/a"', async (client) => new Mutex(await Session.open(client), "locks/a").lock(soon)],
    [
      "Election",
      'the election "locks/a"',
      async (client) => new Election(await Session.open(client), "locks/a").campaign("me", soon),
    ],
  ])("names what the caller has waited for, and how long: %s", async (_, what, call) => {
    const { client } = await member();
    await using _lock = await acquireLock(client, ["locks/a", "a/.lock"]);
    expect(await failure(call(client))).toMatchObject({
      code: "DEADLINE_EXCEEDED",
      message: `quorate: the wait for ${what} has timed out after 20 ms`,
    });
  });

  test("names the failure of the last attempt", async () => {
    const { client } = await member();
    using context = new ClientCallContext(client, { ...soon, what: () => "the step" });
    const cause = new StoreError("NO_LEADER");
    expect(await failure(context.retry(() => Promise.reject(cause)))).toMatchObject({
      message: "quorate: the step has timed out after 20 ms: etcdserver: no leader",
      cause,
    });
  });
});

describe("an idempotent step", () => {
  test.each<[ErrorCode, Outcome]>([
    ["LEADER_CHANGED", "unknown"],
    ["TOO_MANY_REQUESTS", "rejected"],
    // A laptop that slept: the connection was lost in mid-call, and the client session expired meanwhile.
    ["CLIENT_SESSION_EXPIRED", "unknown"],
    // A leader's value of 100 KB, whose first response was lost.
    ["RESULT_EVICTED", "applied"],
  ])("is retried after %s (%s)", async (code, outcome) => {
    const { client } = await member();
    using context = new ClientCallContext(client, {});
    let attempts = 0;
    const done = await context.retry(async () => {
      attempts += 1;
      if (attempts === 1) throw new StoreError(code, { outcome });
      return "done";
    });
    expect([done, attempts]).toEqual(["done", 2]);
  });

  test("is not retried after a permanent error, whose outcome covers all attempts", async () => {
    const { client } = await member();
    using context = new ClientCallContext(client, {});
    let attempts = 0;
    const error = await failure(
      context.retry(async () => {
        attempts += 1;
        throw attempts === 1 ? new StoreError("TIMEOUT", { outcome: "unknown" }) : new StoreError("NO_SPACE");
      }),
    );
    expect(error).toMatchObject({ code: "NO_SPACE", outcome: "unknown" });
    expect(attempts).toBe(2);
  });
});
