import { describe, expect, test } from "vitest";
import { type ErrorCode, type Outcome, StoreError } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client/client.ts";
import { ClientCallContext } from "../../../src/concurrency/call-context.ts";
import { initializeOnce } from "../../../src/concurrency/initialize-once.ts";
import { Election } from "../../../src/concurrency/locks/election.ts";
import { withLeadership } from "../../../src/concurrency/locks/leadership.ts";
import { acquireLock, tryAcquireLock, withLock } from "../../../src/concurrency/locks/lock.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import { acquireReadLock } from "../../../src/concurrency/locks/shared-lock.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { stm } from "../../../src/concurrency/stm.ts";
import { inProcessClient } from "../../support/in-process-client.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";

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

describe.each(["remote", "embedded"])("a %s client", (kind) => {
  const increment = (client: Client, timeoutMs: number) =>
    stm(client, async (tx) => tx.put("n", `${await tx.getText("n")}1`), { timeoutMs });

  test.each<[string, (client: Client, session: Session) => Promise<unknown>]>([
    ["stm", (client) => increment(client, 20_000)],
    ["stm with a short timeout", (client) => increment(client, 2_000)],
    ["stm that only writes", (client) => stm(client, (tx) => tx.put("n", ""), { timeoutMs: 2_000 })],
    ["tryAcquireLock", (client) => tryAcquireLock(client, "locks/a")],
    ["Mutex.tryLock", (_, session) => new Mutex(session, "locks/a").tryLock()],
    ["withLock", (client) => withLock(client, "locks/a", () => {}, { timeoutMs: 8_000 })],
  ])("names a lost quorum in the error of %s, but not once it is back", async (_, call) => {
    const stage = await Stage.open(471);
    const [survivor, ...lost] = stage.cluster.names;
    const client =
      kind === "remote"
        ? (await stage.client()).client
        : inProcessClient({ ...stage.world.host("app").boot(), channel: stage.cluster.server(survivor!)!.channel() });
    const session = await stage.settle(Session.open(client, { ttl: 600 }));
    for (const name of lost) stage.cluster.kill(name, "process");
    await stage.world.runFor(10_000);
    const { message, details } = await stage.failure(call(client, session));
    expect([message, details]).toEqual([expect.stringContaining("quorum"), { missingMembers: lost.join(", ") }]);

    const waiting = failure(
      new ClientCallContext(client, { timeoutMs: 30_000, what: () => "the step" }).until(new Promise(() => {})),
    );
    await stage.failure(client.get("n"));
    for (const name of lost) stage.cluster.start(name);
    await stage.cluster.ready();
    await stage.settle(client.get("n"));
    expect((await stage.settle(waiting)).message).toBe("quorate: the step has timed out after 30000 ms");
  });
});
