/** Waiters in a queue where several callers share a lease, some of them in other processes. */
import { describe, expect, test } from "vitest";
import { EMPTY, encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client/client.ts";
import { Election } from "../../../src/concurrency/locks/election.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { hasNoLease, type QueueKey, queueKeyOf } from "../../../src/lock-queue/queue.ts";
import { CallContext } from "../../../src/lock-queue/retry.ts";
import { SharedKeys, SharedLeaseWaiter } from "../../../src/lock-queue/shared-lease.ts";
import type { LockHost } from "../../../src/lock-queue/waiter.ts";
import { NodeClock } from "../../../src/platform/node/clock.ts";
import { failure, Stage } from "../../support/lock-member.ts";
import { openNode } from "../../support/node.ts";
import { services } from "../../support/queue-services.ts";

/** A caller that gives up waits only 200 ms for the outcome, which a busy machine may miss. */
const onVirtualTime = (body: (client: Client) => Promise<void>) => async () => {
  const stage = await Stage.open(1);
  await stage.settle(body((await stage.client()).client));
};

/** A held lock, and a session that waits for it until `abort`. */
async function waiting(client: Client) {
  const holder = new Mutex(await Session.open(client), "q");
  await holder.lock();
  const session = await Session.open(client);
  const mutex = new Mutex(session, "q");
  const abort = new AbortController();
  const given = failure(mutex.lock({ signal: abort.signal }));
  while ((await client.get(mutex.key)).count === 0);
  return { holder, session, mutex, abort, given };
}

test(
  "a caller that gives up does not delete a key that another process of the lease has taken over",
  onVirtualTime(async (client) => {
    const { holder, session, mutex, abort, given } = await waiting(client);
    // The member's lock service does not know the callers in this client.
    const taken = services(client).lock("q", { lease: session.lease });
    while ((await client.get(mutex.key)).kvs[0]?.version === 1);
    abort.abort();
    expect(await given).toMatchObject({ code: "CANCELLED", outcome: "rejected" });
    expect((await client.get(mutex.key)).count).toBe(1);
    await holder.unlock();
    expect((await taken).key).toEqual(mutex.key);
  }),
);

test(
  "a caller that gives up also deletes a preexisting queue key, unless that key holds the lock",
  onVirtualTime(async (client) => {
    const { holder, session, mutex, abort, given } = await waiting(client);
    const lease = (await client.lease.grant(60)).id;
    // As an earlier process left it.
    await client.put(`q/${lease.toString(16)}`, "", { lease });
    const heir = new Mutex(await Session.open(client, { lease }), "q");
    expect(await heir.tryLock()).toBe(false);
    expect((await client.get(heir.key)).count).toBe(0);
    abort.abort();
    await given;
    await holder.unlock();
    await services(client).lock("q", { lease: session.lease });
    const late = new AbortController();
    const cut = failure(mutex.lock({ signal: late.signal }));
    late.abort();
    await cut;
    expect((await client.get(mutex.key)).count).toBe(1);
  }),
);

test("a candidate that resigns while waiting fails its campaign", async () => {
  const node = await openNode();
  const client = node.client();
  await using one = await Session.open(client);
  await using two = await Session.open(client);

  await new Election(one, "e").campaign("one");
  const election = new Election(two, "e");
  const campaign = failure(election.campaign("two"));
  while ((await client.get(election.key)).count === 0);
  // It learns its position from the response that follows this one.
  await client.get("x");
  expect(await election.resign()).toBe(true);
  expect(await campaign).toMatchObject({ code: "ELECTION_NOT_LEADER", outcome: "rejected" });
});

test.each(["lock", "election"] as const)(
  "after an outage, a caller that gave up does not release the %s that another process of the lease acquired",
  async (kind) => {
    const stage = await Stage.open(465);
    const [one, two] = [await stage.client(), await stage.client()];
    const { network } = stage.world;
    const enter = (session: Session, value: string, signal?: AbortSignal) =>
      kind === "lock"
        ? new Mutex(session, "a").lock({ signal })
        : new Election(session, "a").campaign(value, { signal });
    const session = await stage.settle(Session.open(one.client));
    const other = await stage.settle(Session.open(two.client, { lease: session.lease }));
    const abort = new AbortController();
    const given = failure(enter(session, "one", abort.signal));
    for (const name of stage.cluster.names) network.cut(one.host.name, name);
    abort.abort();
    await stage.settle(enter(other, "two"));
    // The client retries its request after 5 seconds, and finds the key of the other process.
    await stage.world.runFor(8_000);
    for (const name of stage.cluster.names) network.heal(one.host.name, name);
    expect(await stage.settle(given)).toMatchObject({ code: "CANCELLED" });
    await stage.world.runFor(10_000);
    expect((await stage.settle(two.client.get("a/", { prefix: true }))).count).toBe(1);
  },
);

/** Enters a queue. The first response is lost, and the caller gives up before the second one arrives. */
async function giveUpEntering(client: Client, queueKey: QueueKey, hasCreated: boolean): Promise<void> {
  const retryPolicy = { clock: new NodeClock(), isRetryable: () => true, backoffMs: () => 1 };
  const abort = new AbortController();
  using context = new CallContext(retryPolicy, { signal: abort.signal });
  let attempts = 0;
  const lease = {
    keys: new SharedKeys(),
    hasCreated: () => hasCreated,
    detached: () => new CallContext(retryPolicy, {}),
  };
  const host: LockHost = {
    isForeign: hasNoLease,
    graceMs: 5_000,
    awaitTurn: () => new Promise(() => {}),
    send: async (request, call) => {
      const answer = await client.request(request, call);
      attempts += 1;
      if (attempts === 1) throw new StoreError("CONNECTION_LOST", { outcome: "unknown" });
      abort.abort();
      await new Promise((resolve) => setImmediate(resolve));
      return answer;
    },
  };
  const taking = new SharedLeaseWaiter(host, lease, queueKey, EMPTY, true).acquire(context);
  // If the key was there before, the lease may have the lock.
  expect(await failure(taking)).toMatchObject({ code: "CANCELLED", outcome: hasCreated ? "rejected" : "unknown" });
}

describe.each(["lock", "election"] as const)("a caller that gives up while it enters the queue of %s", (kind) => {
  test("leaves no key behind", async () => {
    const node = await openNode();
    const client = node.client();
    const holder = (await client.lease.grant(60)).id;
    const lease = (await client.lease.grant(60)).id;
    await client.put(`q/${holder.toString(16)}`, "", { lease: holder });
    const queueKey = queueKeyOf(encodeUtf8("q"), kind, lease);
    await giveUpEntering(client, queueKey, true);
    expect((await client.get(queueKey.key)).count).toBe(0);
  });

  test("does not release what an earlier call of the lease acquired", async () => {
    const node = await openNode();
    const client = node.client();
    const lease = (await client.lease.grant(60)).id;
    const queueKey = queueKeyOf(encodeUtf8("q"), kind, lease);
    await client.put(queueKey.key, "", { lease });
    await giveUpEntering(client, queueKey, false);
    expect((await client.get(queueKey.key)).count).toBe(1);
  });
});
