/**
 * The lock and election services. They share one queue with `Mutex` and `Election`, release queue positions promptly,
 * and return etcd's errors.
 */
import { describe, expect, onTestFinished, test } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import type { StoreError } from "../../../src/base/errors.ts";
import { type LeaseId, leaseId } from "../../../src/base/ids.ts";
import type { Client } from "../../../src/client/client.ts";
import { op } from "../../../src/client/txn.ts";
import { Election } from "../../../src/concurrency/locks/election.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { connect } from "../../../src/embed/connect.ts";
import type { Node } from "../../../src/embed/node.ts";
import type { WatchSender } from "../../../src/protocol/channel.ts";
import { LockService } from "../../../src/server/services/locks.ts";
import { VirtualClock } from "../../../src/testing/virtual-clock.ts";
import { failure, Stage } from "../../support/lock-member.ts";
import { openNode } from "../../support/node.ts";
import { services } from "../../support/queue-services.ts";

const TRANSPORTS = ["in process", "over a socket"] as const;

async function open(transport: (typeof TRANSPORTS)[number]): Promise<{ readonly node: Node; readonly client: Client }> {
  const node = await openNode();
  return { node, client: await another(node, transport) };
}

async function another(node: Node, transport: (typeof TRANSPORTS)[number]): Promise<Client> {
  const client = transport === "in process" ? node.client() : await connect({ endpoints: [node.clientUrl!] });
  onTestFinished(() => client.close());
  return client;
}

async function grant(client: Client, ttl = 60): Promise<LeaseId> {
  return (await client.lease.grant(ttl)).id;
}

/** Returns once `count` keys exist. */
async function waitForKeys(client: Client, prefix: string, count: number): Promise<readonly string[]> {
  for (;;) {
    const { kvs } = await client.get(prefix, { prefix: true, sort: { by: "create", order: "ascend" } });
    if (kvs.length === count) return kvs.map((kv) => kv.keyText());
  }
}

describe.each(TRANSPORTS)("the lock service, %s", (transport) => {
  test("returns etcd's key, queues a second caller, and releases on unlock", async () => {
    const { client } = await open(transport);
    const [a, b] = [await grant(client), await grant(client)];
    const first = await services(client).lock("jobs", { lease: a });
    expect(decodeUtf8(first.key)).toBe(`jobs/${a.toString(16)}`);
    const { kvs } = await client.get(first.key);
    expect(kvs[0]).toMatchObject({ createRevision: first.token, lease: a, value: new Uint8Array(0) });
    const second = services(client).lock("jobs", { lease: b });
    expect(await waitForKeys(client, "jobs/", 2)).toEqual([`jobs/${a.toString(16)}`, `jobs/${b.toString(16)}`]);
    await services(client).unlock(first.key);
    const { token, header } = await second;
    expect(token).toBeGreaterThan(first.token);
    expect(header.revision).toBeGreaterThan(token);
  });

  test("locking twice with one lease returns the same key and fencing token at once", async () => {
    const { client } = await open(transport);
    const lease = await grant(client);
    const [once, twice] = [await services(client).lock("a", { lease }), await services(client).lock("a", { lease })];
    expect(twice).toMatchObject({ key: once.key, token: once.token });
  });

  test("without a lease the member grants one of 60 s", async () => {
    const { client } = await open(transport);
    const { key } = await services(client).lock("a");
    const lease = leaseId(BigInt(`0x${decodeUtf8(key).slice(2)}`));
    expect((await client.lease.timeToLive(lease)).grantedTtl).toBe(60);
  });

  test.each([
    ["is cancelled", (abort: AbortController) => abort.abort(), "CANCELLED"],
    ["has waited for its time", () => {}, "DEADLINE_EXCEEDED"],
  ] as const)("a call that %s leaves neither its queue key nor the lease that it was granted", async (_, end, code) => {
    const { client } = await open(transport);
    const held = await services(client).lock("a", { lease: await grant(client) });
    const leases = (await client.lease.list()).leases.length;
    const lease = await grant(client);
    const abort = new AbortController();
    const timeoutMs = code === "CANCELLED" ? undefined : 500;
    const options = { signal: abort.signal, timeoutMs };
    const ends = [services(client).lock("a", { ...options, lease }), services(client).lock("a", options)].map(failure);
    await waitForKeys(client, "a/", 3);
    end(abort);
    for (const error of await Promise.all(ends)) expect(error.code).toBe(code);
    expect(await waitForKeys(client, "a/", 1)).toEqual([decodeUtf8(held.key)]);
    while ((await client.lease.list()).leases.length !== leases + 1);
  });

  test("a client that disconnects leaves the queue", async () => {
    const { node, client } = await open(transport);
    await services(client).lock("a", { lease: await grant(client) });
    const other = await another(node, transport);
    const waiting = failure(services(other).lock("a", { lease: await grant(client) }));
    await waitForKeys(client, "a/", 2);
    await other.close();
    expect((await waiting).code).toBe("CANCELLED");
    await waitForKeys(client, "a/", 1);
  });

  test("a waiting call fails with etcd's error when its lease is gone", async () => {
    const { client } = await open(transport);
    await services(client).lock("a", { lease: await grant(client) });
    const lease = await grant(client);
    const waiting = failure(services(client).lock("a", { lease }));
    await waitForKeys(client, "a/", 2);
    await client.lease.revoke(lease);
    expect(await waiting).toMatchObject({ code: "SESSION_LOST", message: "mutex: session is expired" });
  });

  test("shares one queue with Mutex, in either order", async () => {
    const { client } = await open(transport);
    await using session = await Session.open(client, { ttl: 60 });
    await using other = await Session.open(client, { ttl: 60 });
    const [one, two] = [new Mutex(session, "q"), new Mutex(other, "q")];
    await one.lock();
    const service = services(client).lock("q", { lease: await grant(client) });
    await waitForKeys(client, "q/", 2);
    const recipe = two.lock();
    await waitForKeys(client, "q/", 3);
    await one.unlock();
    const { key } = await service;
    expect(await two.session.client.get(two.key)).toMatchObject({ count: 1 });
    expect(two.fencingToken).toBeUndefined();
    await services(client).unlock(key);
    await recipe;
    expect(two.fencingToken).toBeDefined();
  });

  test("an earlier call does not release a key that a later call of the same lease has taken over", async () => {
    const { node, client } = await open(transport);
    const [held, lease] = [await services(client).lock("a", { lease: await grant(client) }), await grant(client)];
    const abort = new AbortController();
    const earlier = failure(services(client).lock("a", { lease, signal: abort.signal }));
    const [, mine] = await waitForKeys(client, "a/", 2);
    const later = services(await another(node, transport)).lock("a", { lease });
    while ((await client.get(mine!)).kvs[0]?.version !== 2);
    abort.abort();
    expect((await earlier).code).toBe("CANCELLED");
    await services(client).unlock(held.key);
    const ended = await later.then(
      ({ key }) => decodeUtf8(key),
      (error: StoreError) => error.code,
    );
    expect(ended).toBe(mine);
    // The earlier call's final write is applied by now, and released nothing.
    await client.put("x", "y");
    expect((await client.get(mine!)).count).toBe(1);
  });

  test.each([
    ["an empty name", (c: Client) => services(c).lock(""), "INVALID_REQUEST", "a lock needs a name"],
    [
      "an unknown lease",
      (c: Client) => services(c).lock("a", { lease: leaseId(77n) }),
      "LEASE_NOT_FOUND",
      "etcdserver: requested lease not found",
    ],
    ["no key to unlock", (c: Client) => services(c).unlock(""), "EMPTY_KEY", "etcdserver: key is not provided"],
    ["an empty election", (c: Client) => services(c).campaign("", "v"), "INVALID_REQUEST", "an election needs a name"],
    [
      "the leader of an empty election",
      (c: Client) => services(c).leader(""),
      "INVALID_REQUEST",
      "an election needs a name",
    ],
    [
      "a proclamation of nobody",
      (c: Client) => services(c).proclaim(undefined as never, "v"),
      "ELECTION_LEADER_MISSING",
      '"leader" field must be provided',
    ],
    [
      "a resignation of nobody",
      (c: Client) => services(c).resign(undefined as never),
      "ELECTION_LEADER_MISSING",
      '"leader" field must be provided',
    ],
    [
      "who leads where nobody does",
      (c: Client) => services(c).leader("a"),
      "ELECTION_NO_LEADER",
      "election: no leader",
    ],
  ] as const)("%s is rejected with a specific error, and nothing changes", async (_, act, code, message) => {
    const { client } = await open(transport);
    const { header } = await client.get("x");
    const error = await failure(act(client));
    expect(error).toMatchObject({ code, outcome: "rejected" });
    expect(error.message).toContain(message);
    expect((await client.get("x")).header.revision).toBe(header.revision);
  });

  test("unlocking an unlocked key is not an error, as in etcd", async () => {
    const { client } = await open(transport);
    await services(client).unlock("a/77");
  });
});

describe.each(TRANSPORTS)("the election service, %s", (transport) => {
  test("campaign, proclaim, leader, resign; a stale leader is rejected or ignored", async () => {
    const { client } = await open(transport);
    const [a, b] = [await grant(client), await grant(client)];
    const { leader } = await services(client).campaign("e", "one", { lease: a });
    expect(leader).toMatchObject({ name: encodeUtf8("e"), key: encodeUtf8(`e/${a.toString(16)}`), lease: a });
    const next = services(client).campaign("e", "two", { lease: b });
    await waitForKeys(client, "e/", 2);
    expect((await services(client).leader("e")).kv.text()).toBe("one");
    await services(client).proclaim(leader, "more");
    expect((await services(client).leader("e")).kv).toMatchObject({ createRevision: leader.revision, version: 2 });
    await services(client).resign(leader);
    expect((await services(client).leader("e")).kv.text()).toBe("two");
    await next;
    expect(await failure(services(client).proclaim(leader, "late"))).toMatchObject({
      code: "ELECTION_NOT_LEADER",
      message: "election: not leader",
      status: "UNKNOWN",
    });
    await services(client).resign(leader);
    expect((await services(client).leader("e")).kv.text()).toBe("two");
  });

  test("a second campaign with the same lease only changes the value", async () => {
    const { client } = await open(transport);
    const lease = await grant(client);
    const { leader } = await services(client).campaign("e", "one", { lease });
    const again = await services(client).campaign("e", "two", { lease });
    expect(again.leader).toStrictEqual(leader);
    expect((await services(client).leader("e")).kv.text()).toBe("two");
  });

  test("shares one election with Election, which can resume the service's leadership", async () => {
    const { client } = await open(transport);
    await using session = await Session.open(client, { ttl: 60 });
    await using other = await Session.open(client, { ttl: 60 });
    const { leader } = await services(client).campaign("e", "service", { lease: session.lease });
    const election = Election.resume(session, "e", { key: leader.key, fencingToken: leader.revision });
    await election.proclaim("recipe");
    const waiting = new Election(other, "e");
    const elected = waiting.campaign("next");
    await waitForKeys(client, "e/", 2);
    const guarded = await client.txn().if(election.isLeader()).then(op.get("x")).commit();
    expect(guarded.succeeded).toBe(true);
    await services(client).resign(leader);
    await elected;
    expect((await services(client).leader("e")).kv.text()).toBe("next");
  });
});

test("an observer beyond the limit fails with TOO_MANY_REQUESTS", async () => {
  const queues = new LockService({
    clock: new VirtualClock(),
    requestTimeoutMs: 1_000,
    isOwn: () => false,
    call: () => new Promise(() => {}),
    watch: () => expect.fail("nobody gets as far"),
  });
  const observe = (): Promise<string> =>
    new Promise((resolve) => {
      const outlet: WatchSender = { writable: false, send: () => {}, ended: ({ code }) => resolve(code) };
      queues.observe(encodeUtf8("e"), outlet, 0);
    });
  for (let i = 0; i < 16_384; i++) void observe();
  expect(await observe()).toBe("TOO_MANY_REQUESTS");
  // The rejected observer has left no state behind.
  expect(await observe()).toBe("TOO_MANY_REQUESTS");
});

describe("services of a cluster", () => {
  /** Two calls with the same lease, at two followers. The second one gives up while its follower is partitioned. */
  async function partitioned(seed: number) {
    const stage = await Stage.open(seed);
    const { cluster, world } = stage;
    const { client } = await stage.client();
    const lease = await stage.settle(client.lease.grant(600));
    const { leader } = cluster;
    const [near, far] = cluster.names.filter((name) => name !== leader) as [string, string];
    const abort = new AbortController();
    const lock = (member: string, signal?: AbortSignal) =>
      cluster
        .server(member)!
        .handle({ kind: "lock", name: encodeUtf8("a"), lease: lease.id }, { timeoutMs: 600_000, signal });
    const key = `a/${lease.id.toString(16)}`;
    return {
      hold: () => stage.settle(lock(near)),
      begin: () => failure(lock(far, abort.signal)),
      end: () => abort.abort(),
      /** Without `isDeaf`, nothing that the follower sends arrives either. */
      cut: (isDeaf: boolean) => {
        for (const name of [leader!, near]) {
          cluster.partition(name, far);
          if (!isDeaf) cluster.partition(far, name);
        }
      },
      heal: async () => {
        await world.runFor(8_000);
        cluster.heal();
        await world.runFor(20_000);
      },
      held: async () => (await stage.settle(client.get(key))).kvs[0]?.createRevision,
      settle: (given: Promise<StoreError>) => stage.settle(given),
    };
  }

  test("a call that gives up at a partitioned member keeps the lock that its lease acquired earlier", async () => {
    const { hold, begin, end, cut, heal, held, settle } = await partitioned(4_712);
    cut(false);
    const { result } = await hold();
    const given = begin();
    end();
    await heal();
    expect((await settle(given)).code).toBe("CANCELLED");
    expect(result).toMatchObject({ token: await held() });
  });

  test.each([
    ["was lost", false],
    ["was applied", true],
  ])("a call that gives up, and whose request %s, keeps the lock that a later call acquired", async (_, isDeaf) => {
    const { hold, begin, end, cut, heal, held, settle } = await partitioned(4_713);
    cut(isDeaf);
    const given = begin();
    await new Promise((resolve) => setImmediate(resolve));
    end();
    const { result } = await hold();
    await heal();
    expect((await settle(given)).code).toBe("CANCELLED");
    expect(result).toMatchObject({ token: await held() });
  });

  test("a call that gives up fails the same lease's wait at another member, which can retry", async () => {
    const stage = await Stage.open(4_714);
    const { client } = await stage.client();
    const [holder, lease] = [await stage.settle(grant(client, 600)), await stage.settle(grant(client, 600))];
    const held = await stage.settle(services(client).lock("a", { lease: holder }));
    const [one, two] = stage.cluster.names.map((name) => stage.cluster.server(name)!);
    const request = { kind: "lock", name: encodeUtf8("a"), lease } as const;
    const waiting = failure(one!.handle(request, { timeoutMs: 600_000 }));
    await stage.world.runFor(1_000);
    const abort = new AbortController();
    const given = failure(two!.handle(request, { timeoutMs: 600_000, signal: abort.signal }));
    await stage.world.runFor(1_000);
    abort.abort();
    expect(await stage.settle(given)).toMatchObject({ code: "CANCELLED", outcome: "rejected" });
    expect(await stage.settle(waiting)).toMatchObject({ code: "LOCK_RELEASED", outcome: "rejected" });
    const again = one!.handle(request, { timeoutMs: 600_000 });
    await stage.world.runFor(1_000);
    await stage.settle(services(client).unlock(held.key));
    expect((await stage.settle(again)).result).toMatchObject({ kind: "lock" });
  });

  test("a waiting lock survives a leader change, and an observer on another member sees the next holder", async () => {
    const stage = await Stage.open(4_711);
    const [{ client: a }, { client: b }] = [await stage.client(), await stage.client()];
    const { cluster, world } = stage;
    const leases = [(await stage.settle(a.lease.grant(600))).id, (await stage.settle(a.lease.grant(600))).id];
    const { leader } = await stage.settle(services(a).campaign("e", "one", { lease: leases[0] }));
    const stop = cluster.names.find((name) => cluster.server(name)?.status().role === "leader")!;
    const observed: string[] = [];
    const outlet: WatchSender = {
      writable: true,
      send: ({ events }) => observed.push(...events.map(({ kv }) => decodeUtf8(kv.value))),
      ended: ({ code }) => observed.push(code),
    };
    const observer = cluster.server(cluster.names.find((name) => name !== stop)!)!.watch(outlet, {});
    observer.request({ kind: "observe", name: encodeUtf8("e") });
    expect(await world.until(() => observed.length === 1, 10_000)).toBe(true);
    const waiting = services(b)
      .campaign("e", "two", { lease: leases[1], timeoutMs: 600_000 })
      .then(
        (answer) => answer.leader.lease,
        (error) => error.outcome,
      );
    cluster.kill(stop, "process");
    await world.until(
      () => cluster.names.some((n) => n !== stop && cluster.server(n)?.status().role === "leader"),
      30_000,
    );
    await stage.settle(services(a).resign(leader));
    const ended = await stage.settle(waiting);
    // Its own member may be the one that died. Then the queue key still exists, and a retry takes it over.
    if (ended !== leases[1]) {
      const again = await stage.settle(services(b).campaign("e", "two", { lease: leases[1] }));
      expect(again.leader.lease).toBe(leases[1]);
    }
    expect(await world.until(() => observed.length === 2, 10_000)).toBe(true);
    expect(observed).toEqual(["one", "two"]);
  });
});
