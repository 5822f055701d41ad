/**
 * The wait queues of locks and elections: an abandoned place must not block others, and waiters get accurate errors.
 */
import { describe, expect, test } from "vitest";
import {
  type Client,
  Election,
  initializeOnce,
  Mutex,
  type Node,
  observeElection,
  op,
  Session,
} from "../../src/index.ts";
import { outcome } from "../support/failure.ts";
import { openClient, openNode } from "../support/node.ts";
import { services } from "../support/queue-services.ts";

/** Longer than anything here takes on a busy machine. */
const HANGS_MS = 10_000;

async function open(): Promise<{ readonly node: Node; readonly client: Client }> {
  const node = await openNode();
  return { node, client: await another(node) };
}

async function another(node: Node): Promise<Client> {
  return openClient({ endpoints: [node.clientUrl!] });
}

/** Waits until the queue has `count` keys, and returns them oldest first. */
async function queueKeys(client: Client, name: string, count: number): Promise<readonly string[]> {
  for (;;) {
    const { kvs } = await client.get(`${name}/`, { prefix: true, sort: { by: "create", order: "ascend" } });
    if (kvs.length === count) return kvs.map((kv) => kv.keyText());
  }
}

/** "done", or the code of the error; "hangs" after a while. */
function outcomeSoon(promise: Promise<unknown>): Promise<string> {
  const signal = AbortSignal.timeout(HANGS_MS);
  const hangs = new Promise<string>((resolve) => {
    signal.addEventListener("abort", () => resolve("hangs"), { once: true });
  });
  return Promise.race([outcome(promise), hangs]);
}

/** A session, and another contender that holds the lock `jobs`. */
async function contended(client: Client): Promise<{ readonly session: Session; readonly holder: Mutex }> {
  const holder = new Mutex(await Session.open(client, { ttl: 60 }), "jobs");
  const session = await Session.open(client, { ttl: 60 });
  return { session, holder };
}

describe("an observer of an election", () => {
  test("sees the next leader, although the last one proclaimed after the next had campaigned", async () => {
    const { client } = await open();
    const [a, b] = [await client.lease.grant(60), await client.lease.grant(60)];
    const { leader } = await services(client).campaign("e", "one", { lease: a.id });
    const next = services(client).campaign("e", "two", { lease: b.id });
    await queueKeys(client, "e", 2);
    await services(client).proclaim(leader, "one again");
    const told: string[] = [];
    const observing = (async () => {
      for await (const { kv } of observeElection(client, "e", { signal: AbortSignal.timeout(HANGS_MS) })) {
        told.push(kv.text());
        if (told.length === 1) await services(client).resign(leader);
        if (kv.text() === "two") return;
      }
    })();
    expect(await outcomeSoon(observing)).toBe("done");
    expect(told).toEqual(["one again", "two"]);
    await next;
  });

  test("sees the next leader, although one transaction wrote the values of both", async () => {
    const { client } = await open();
    const [a, b] = [await Session.open(client), await Session.open(client)];
    const [one, two] = [new Election(a, "e"), new Election(b, "e")];
    await one.campaign("one");
    const next = two.campaign("two");
    await queueKeys(client, "e", 2);
    const put = (election: Election, value: string) => op.put(election.key, value, { lease: election.session.lease });
    await client.txn().then(put(one, "one, dressed"), put(two, "two, dressed")).commit();
    const told: string[] = [];
    const observing = (async () => {
      for await (const { kv } of observeElection(client, "e", { signal: AbortSignal.timeout(HANGS_MS) })) {
        told.push(kv.text());
        if (told.length === 2) return;
        await one.resign();
      }
    })();
    expect(await outcomeSoon(observing)).toBe("done");
    expect(told).toEqual(["one, dressed", "two, dressed"]);
    await next;
  });
});

describe("an abandoned place in the queue", () => {
  test("is released by a tryLock that finds another holder, although the session has a stale Mutex", async () => {
    const { client } = await open();
    const { session, holder } = await contended(client);
    const stale = new Mutex(session, "jobs");
    await stale.lock();
    await client.delete(stale.key);
    await holder.lock();
    expect(await new Mutex(session, "jobs").tryLock()).toBe(false);
    expect((await client.get("jobs/", { prefix: true })).count).toBe(1);
    await holder.unlock();
    const third = new Mutex(await Session.open(client), "jobs");
    expect(await outcomeSoon(third.lock())).toBe("done");
  });

  test.each([
    ["cancelled", () => ({ signal: AbortSignal.timeout(50) }), "CANCELLED"],
    ["out of time", () => ({ timeoutMs: 50 }), "DEADLINE_EXCEEDED"],
  ] as const)("is released by a lock that is %s, although the session has a stale Mutex", async (_, options, code) => {
    const { client } = await open();
    const { session, holder } = await contended(client);
    const stale = new Mutex(session, "jobs");
    await stale.lock();
    await client.delete(stale.key);
    await holder.lock();
    expect(await outcomeSoon(new Mutex(session, "jobs").lock(options()))).toBe(code);
    expect((await client.get("jobs/", { prefix: true })).count).toBe(1);
  });

  test("is released by a campaign that times out, although the session has a stale Election", async () => {
    const { client } = await open();
    const [session, other] = [await Session.open(client), await Session.open(client)];
    const stale = new Election(session, "e");
    await stale.campaign("stale");
    await client.delete(stale.key);
    const leader = new Election(other, "e");
    await leader.campaign("leader");
    expect(await outcomeSoon(new Election(session, "e").campaign("late", { timeoutMs: 50 }))).toBe("DEADLINE_EXCEEDED");
    expect((await client.get("e/", { prefix: true })).count).toBe(1);
  });
});

describe("one caller does not release what another holds", () => {
  test("of two objects of one session, only the first takes a lock, and releases it", async () => {
    const { client } = await open();
    const { session, holder } = await contended(client);
    const [one, two] = [new Mutex(session, "jobs"), new Mutex(session, "jobs")];
    expect(await Promise.all([one.tryLock(), two.tryLock()])).toEqual([true, false]);
    await expect(two.unlock()).rejects.toMatchObject({ code: "LOCK_RELEASED" });
    expect(await holder.tryLock()).toBe(false);
    expect(await one.unlock()).toBe(true);
    expect(await holder.tryLock()).toBe(true);
  });

  test("a lock call cancelled before its response does not release the lock of another session on the same lease", async () => {
    const { client } = await open();
    const session = await Session.open(client, { ttl: 60 });
    const held = new Mutex(session, "jobs");
    await held.lock();
    const twin = new Mutex(await Session.open(client, { lease: session.lease }), "jobs");
    const abort = new AbortController();
    const locking = outcomeSoon(twin.lock({ signal: abort.signal }));
    abort.abort();
    expect(await locking).toBe("CANCELLED");
    expect(await held.unlock()).toBe(true);
  });

  test("cancelling one of two lock service calls on the same lease keeps the other's place", async () => {
    const { node, client } = await open();
    const holder = await services(client).lock("jobs", { lease: (await client.lease.grant(60)).id });
    const lease = (await client.lease.grant(60)).id;
    const waiting = services(client).lock("jobs", { lease });
    const [, mine] = await queueKeys(client, "jobs", 2);
    const abort = new AbortController();
    const given = outcomeSoon(services(await another(node)).lock("jobs", { lease, signal: abort.signal }));
    // The second call rewrites the existing key.
    while ((await client.get(mine!)).kvs[0]?.version === 1);
    abort.abort();
    expect(await given).toBe("CANCELLED");
    // Let its cleanup finish.
    await client.put("x", "y");
    await services(client).unlock(holder.key);
    expect(await outcomeSoon(waiting)).toBe("done");
  });
});

describe("a waiter whose key was deleted", () => {
  const waiters: readonly (readonly [string, (session: Session) => Promise<unknown>])[] = [
    ["Mutex", (session) => new Mutex(session, "q").lock()],
    ["Election", (session) => new Election(session, "q").campaign("v")],
    ["the lock service", (session) => services(session.client).lock("q", { lease: session.lease })],
    ["the election service", (session) => services(session.client).campaign("q", "v", { lease: session.lease })],
  ];

  test.each(waiters)("%s: fails at once with a lost place, not a lost session", async (_, wait) => {
    const { client } = await open();
    await new Mutex(await Session.open(client), "q").lock();
    const session = await Session.open(client, { ttl: 60 });
    const waiting = outcomeSoon(wait(session));
    const [, mine] = await queueKeys(client, "q", 2);
    await client.delete(mine!);
    expect(["LOCK_RELEASED", "ELECTION_NOT_LEADER"]).toContain(await waiting);
    session.assertHeld();
  });

  test("initializeOnce queues again, and eventually runs", async () => {
    const { client } = await open();
    const holder = new Mutex(await Session.open(client), "setup/.lock");
    await holder.lock();
    let runs = 0;
    const done = initializeOnce(client, "setup", () => {
      runs += 1;
    });
    const [, mine] = await queueKeys(client, "setup/.lock", 2);
    await client.delete(mine!);
    const again = (async () => {
      while ((await queueKeys(client, "setup/.lock", 2))[1] === mine);
    })();
    expect(await outcomeSoon(again)).toBe("done");
    await holder.unlock();
    expect(await done).toBe(true);
    expect(runs).toBe(1);
  });
});
