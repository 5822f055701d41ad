/** A lock takes two commits, and a handover takes one. The member tells the next waiter that it is its turn. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import { leaseId } from "../../../src/base/ids.ts";
import type { Client } from "../../../src/client/client.ts";
import type { LockHandle, SharedLockHandle } from "../../../src/concurrency/locks/handle.ts";
import { withLeadership } from "../../../src/concurrency/locks/leadership.ts";
import { acquireLock, tryAcquireLock, withLock } from "../../../src/concurrency/locks/lock.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import {
  acquireReadLock,
  tryAcquireReadLock,
  tryAcquireSemaphore,
  withReadLock,
} from "../../../src/concurrency/locks/shared-lock.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { KeyIndex } from "../../../src/kv/key-index.ts";
import { Store } from "../../../src/kv/store.ts";
import { hasNoLease, queueKeyOf } from "../../../src/lock-queue/queue.ts";
import { type QueueReceiver, QueueViews } from "../../../src/lock-queue/views.ts";
import { sleep } from "../../../src/platform/clock.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import { Server } from "../../../src/server/server.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";
import { simulatedClient } from "../../support/simulated-client.ts";
import { enableUsers } from "../../support/users.ts";

const ROUND_TRIP_MS = 20;

/** The members are 20 ms apart, and the client is beside the leader. */
async function distantMembers() {
  const stage = await new Stage(544, {}, { latencyMs: [0.05, 0.05] }).ready();
  const { client } = await stage.client();
  const { names } = stage.cluster;
  for (const from of names) for (const to of names) stage.world.network.delay(from, to, ROUND_TRIP_MS / 2);
  // Connects to the leader, and registers.
  for (let i = 0; i < 3; i++) await stage.settle(client.put("warm", "up"));
  await stage.world.runFor(500);
  const url = SimulatedCluster.clientUrl(stage.cluster.leader!);
  const measure = async (work: () => Promise<unknown>): Promise<{ commits: number; roundTrips: number }> => {
    const before = (await client.status(url)).raftIndex;
    const startedAt = stage.now;
    await work();
    const roundTrips = (stage.now - startedAt) / ROUND_TRIP_MS;
    return { commits: (await client.status(url)).raftIndex - before, roundTrips };
  };
  return { stage, client, measure: (work: () => Promise<unknown>) => stage.settle(measure(work)) };
}

/** The kinds of the client's requests from now on. */
function recordRequests(client: Client): () => readonly Request["kind"][] {
  const spy = vi.spyOn(client, "send");
  return () => spy.mock.calls.map(([{ kind }]) => kind);
}

/** Replaces what the client gets for its first request of this kind. `send` sends the request. */
function intercept(
  client: Client,
  kind: Request["kind"],
  instead: (send: () => Promise<unknown>) => Promise<unknown>,
): void {
  const request = client.send.bind(client);
  let isDone = false;
  vi.spyOn(client, "send").mockImplementation(async (sent, ...rest) => {
    if (isDone || sent.kind !== kind) return request(sent, ...rest);
    isDone = true;
    let sending: ReturnType<typeof request<typeof sent>> | undefined;
    await instead(() => (sending = request(sent, ...rest)));
    return sending!;
  });
}

const queueOf = async (client: Client) =>
  (await client.get("jobs/", { prefix: true, sort: { by: "create", order: "ascend" } })).kvs;

async function expectNothingLeft(client: Client): Promise<void> {
  expect(await queueOf(client)).toEqual([]);
  expect((await client.lease.list()).leases).toEqual([]);
}

describe("commits and round trips", () => {
  test.each([withLock, withLeadership])("%o takes two of each", async (primitive) => {
    const { client, measure } = await distantMembers();
    const dispatch = vi.spyOn(Server.prototype, "dispatch");
    onTestFinished(() => dispatch.mockRestore());
    const { commits, roundTrips } = await measure(() => primitive(client, "jobs", () => {}));
    expect(commits).toBe(2);
    expect(roundTrips).toBeLessThan(2.2);
    expect(dispatch.mock.calls.map(([{ kind }]) => kind)).toEqual(["status", "enqueue", "leaseRevoke", "status"]);
  });

  test("a handover takes one of each, and the waiter reads nothing", async () => {
    const { stage, client, measure } = await distantMembers();
    const holder = await stage.settle(acquireLock(client, "jobs"));
    const waiting = acquireLock(client, "jobs");
    await stage.world.runFor(500);
    const requests = recordRequests(client);
    const { commits, roundTrips } = await measure(() => Promise.all([holder.release(), waiting]));
    expect(commits).toBe(1);
    expect(roundTrips).toBeLessThan(1.2);
    expect(requests()).toEqual(["leaseRevoke"]);
  });

  test.each([2, 10])("%i tasks that take turns need one round trip for each turn", async (tasks) => {
    const { client, measure } = await distantMembers();
    const turns = 40;
    const task = async (): Promise<void> => {
      for (let i = 0; i < turns / tasks; i++) await withLock(client, "jobs", () => {});
    };
    const { commits, roundTrips } = await measure(() => Promise.all(Array.from({ length: tasks }, task)));
    expect(commits).toBeLessThanOrEqual(2 * turns);
    expect(roundTrips / turns).toBeLessThan(1.2);
  });

  test("a Mutex hands over in one round trip, and keeps its session", async () => {
    const { stage, client, measure } = await distantMembers();
    const [one, two] = await stage.settle(
      Promise.all([1, 2].map(async () => new Mutex(await Session.open(client), "jobs"))),
    );
    await stage.settle(one!.lock());
    const waiting = two!.lock();
    await stage.world.runFor(500);
    const { commits, roundTrips } = await measure(() => Promise.all([one!.unlock(), waiting]));
    expect(commits).toBe(1);
    expect(roundTrips).toBeLessThan(1.2);
    expect((await stage.settle(client.lease.list())).leases).toHaveLength(2);
  });

  test("a refusal takes one of each", async () => {
    const { stage, client, measure } = await distantMembers();
    await stage.settle(acquireLock(client, "jobs"));
    const { commits, roundTrips } = await measure(() => tryAcquireLock(client, "jobs"));
    expect(commits).toBe(1);
    expect(roundTrips).toBeLessThan(1.2);
  });

  test("locks with different names share their commits", async () => {
    const { client, measure } = await distantMembers();
    const { commits } = await measure(() =>
      Promise.all(Array.from({ length: 50 }, (_, i) => withLock(client, `job${i}`, () => {}))),
    );
    expect(commits).toBeLessThan(10);
  });
});

describe("a long queue", () => {
  const WAITERS = 200;
  const lockOnMember = async (client: Client, fn: () => void): Promise<void> => {
    const { result } = await client.request({ kind: "lock", name: encodeUtf8("jobs") } as const, { timeoutMs: 60_000 });
    fn();
    await client.request({ kind: "unlock", key: result.key });
  };

  test.each([
    ["withLock", (client: Client, fn: () => void) => withLock(client, "jobs", fn)],
    ["the lock service", lockOnMember],
  ])("of %s is served in order, and the work for each waiter does not grow with it", async (_, lock) => {
    const { client } = await member();
    const holder = await acquireLock(client, "jobs");
    const { walk } = Store.prototype;
    let visited = 0;
    const spy = vi.spyOn(Store.prototype, "walk").mockImplementation(function (this: Store, span, budget, visit, at) {
      return walk.call(this, span, budget, (key) => ++visited && visit(key), at);
    });
    onTestFinished(() => spy.mockRestore());
    const served: number[] = [];
    const all = Promise.all(Array.from({ length: WAITERS }, (_, i) => lock(client, () => void served.push(i))));
    while ((await client.get("jobs/", { prefix: true, countOnly: true })).count <= WAITERS) {
      await client.put("tick", "");
    }
    await holder.release();
    await all;
    expect(served).toEqual(Array.from({ length: WAITERS }, (_, i) => i));
    expect(visited / WAITERS).toBeLessThan(20);
  });

  // Each count of a changing queue visits all its keys. With 10,000 new waiters, their sessions expired meanwhile.
  test("the member does not count the queue for a new waiter", async () => {
    const { client } = await member();
    const countLive = vi.spyOn(KeyIndex.prototype, "countLive");
    onTestFinished(() => countLive.mockRestore());
    await Promise.all(Array.from({ length: 10 }, () => withLock(client, "jobs", () => {})));
    expect(countLive.mock.calls.length).toBe(0);
  });

  test("waiters beyond the limit of long polls send short ones", async () => {
    const stage = await Stage.open(545);
    const { client } = await stage.client();
    const holder = await stage.settle(acquireLock(client, "jobs"));
    client.host.sessions.locks.longPolls = Number.MAX_SAFE_INTEGER;
    const request = vi.spyOn(client, "send");
    const waiting = withLock(client, "jobs", () => "mine");
    await stage.world.runFor(2_000);
    await stage.settle(holder.release());
    expect(await stage.settle(waiting)).toBe("mine");
    const waits = request.mock.calls.flatMap(([one]) => (one.kind === "awaitTurn" ? [one.waitMs] : []));
    expect(new Set(waits)).toEqual(new Set([0]));
    expect(waits.length).toBeLessThan(10);
  });

  test("a queue beyond the memory for views is served in order, a few keys at a time", async () => {
    const { client } = await member();
    const reads: number[] = [];
    const views = new QueueViews({
      clock: client.host.clock,
      read: async (request) => {
        const { result } = await client.request(request);
        reads.push(result.kvs.length);
        return result;
      },
      watch: (prefix, startRevision, _, receiver) => {
        const watch = client.watch(prefix, { prefix: true, startRevision });
        void (async () => {
          for await (const { events } of watch) receiver.changed(events);
        })();
        return () => void watch.close();
      },
      maxBytes: 900,
    });
    const served: number[] = [];
    const lock = async (): Promise<void> => {
      await using session = await Session.open(client);
      const queueKey = queueKeyOf(encodeUtf8("jobs"), "lock", session.lease);
      const { revision: token } = await client.put(queueKey.key, "", { lease: session.lease });
      const wait = { queueKey, token, user: 0, isForeign: hasNoLease, signal: undefined };
      let state: string;
      do ({ state } = await views.wait(wait));
      while (state === "waiting");
      expect([state, (await queueOf(client))[0]!.createRevision]).toEqual(["first", token]);
      served.push(token);
      // These keys arrive while the view exists.
      if (served.length === 1) later.push(...Array.from({ length: 5 }, lock));
    };
    const later: Promise<void>[] = [];
    await Promise.all(Array.from({ length: 10 }, lock));
    await Promise.all(later);
    expect(served).toHaveLength(15);
    expect(Math.max(...reads)).toBe(3);
    expect(reads.length).toBeLessThan(10);
  });

  test("a view that misses a key fails its waiters, and throws nothing at its watch", async () => {
    const { client } = await member();
    const opened = Promise.withResolvers<QueueReceiver>();
    const closeWatch = vi.fn();
    const views = new QueueViews({
      clock: client.host.clock,
      read: async (request) => (await client.request(request)).result,
      watch: (_prefix, _startRevision, _user, receiver) => {
        opened.resolve(receiver);
        return closeWatch;
      },
    });
    await using _holder = await acquireLock(client, "jobs");
    await using session = await Session.open(client);
    const queueKey = queueKeyOf(encodeUtf8("jobs"), "lock", session.lease);
    const { revision: token } = await client.put(queueKey.key, "", { lease: session.lease });
    const waiting = failure(views.wait({ queueKey, token, user: 0, isForeign: hasNoLease, signal: undefined }));
    const receiver = await opened.promise;
    await client.put("jobs/missed", "");
    const { revision: startRevision } = await client.delete("jobs/missed");
    await using watch = client.watch("jobs/", { prefix: true, startRevision });
    const { events } = (await watch.next()).value!;
    expect(() => receiver.changed(events)).not.toThrow();
    expect(await waiting).toMatchObject({ code: "INTERNAL", message: expect.stringContaining("lock-order") });
    expect(closeWatch).toHaveBeenCalledOnce();
  });
});

describe("a notice", () => {
  test("does not go to a waiter whose key is deleted together with the holder's", async () => {
    const stage = await Stage.open(546);
    const { client } = await stage.client();
    // This key sorts before any other, so it is deleted first.
    const { id: lease } = await stage.settle(client.lease.grant(60, { id: leaseId(1n) }));
    await stage.settle(client.put("jobs/1", "", { lease }));
    const waiting = acquireLock(client, "jobs");
    await stage.world.runFor(500);
    const { revision } = await stage.settle(client.delete("jobs/", { prefix: true }));
    expect((await stage.settle(waiting)).fencingToken).toBeGreaterThan(revision);
  });

  test("does not go to a waiter whose key was deleted and written again", async () => {
    const { client } = await member();
    const { lease } = await Session.open(client);
    const name = encodeUtf8("jobs");
    const { key } = queueKeyOf(name, "lock", lease);
    const { revision: token } = await client.put(key, "", { lease });
    await client.delete(key);
    await client.put(key, "", { lease });
    const { result } = await client.request({ kind: "awaitTurn", name, lease, token, waitMs: 1_000 } as const);
    expect(result.state).toBe("deleted");
  });

  test("is not used if the key was last confirmed long ago", async () => {
    const stage = await Stage.open(547);
    const [{ client }, { client: operator }] = [await stage.client(), await stage.client()];
    const holder = await stage.settle(acquireLock(operator, "jobs"));
    const late = Promise.withResolvers<void>();
    intercept(client, "awaitTurn", async (send) => Promise.all([send(), late.promise]));
    const waiting = acquireLock(client, "jobs", { ttl: 9 });
    await stage.world.runFor(500);
    await stage.settle(holder.release());
    await stage.world.runFor(500);
    const { revision } = await stage.settle(operator.delete("jobs/", { prefix: true }));
    await stage.world.runFor(6_000);
    late.resolve();
    expect((await stage.settle(waiting)).fencingToken).toBeGreaterThan(revision);
  });

  test("from a partitioned member does not confirm the key", async () => {
    const stage = await Stage.open(548);
    const { client: operator } = await stage.client();
    const follower = stage.followers[0]!;
    const client = await simulatedClient(stage.world, "waiter", [SimulatedCluster.clientUrl(follower)]);
    onTestFinished(() => client.close());
    const { lease } = await stage.settle(Session.open(operator));
    const name = encodeUtf8("jobs");
    const { revision: token } = await stage.settle(operator.put(queueKeyOf(name, "lock", lease).key, "", { lease }));
    await stage.world.runFor(500);
    stage.isolate(follower);
    const poll = (serializable: boolean) =>
      client.request({ kind: "awaitTurn", name, lease, token, waitMs: 100, serializable } as const);
    expect((await stage.settle(poll(true))).result.state).toBe("first");
    expect(await stage.failure(poll(false))).toMatchObject({ outcome: "rejected" });
  });

  test("after a wait of many TTLs and a failover goes to the waiters in order, with one round trip", async () => {
    const stage = await Stage.open(549);
    const { client } = await stage.client();
    const holder = await stage.settle(acquireLock(client, "jobs"));
    const tokens: number[] = [];
    const job = async (lock: LockHandle): Promise<void> => {
      tokens.push(lock.fencingToken);
      await sleep(client.host.clock, 12_000);
      lock.assertHeld();
    };
    const waiting = Promise.all([1, 2, 3].map(() => withLock(client, "jobs", job)));
    await stage.world.runFor(15_000);
    const places = (await stage.settle(queueOf(client))).map(({ createRevision }) => createRevision);
    stage.cluster.kill(stage.cluster.leader!, "process");
    await stage.world.runFor(15_000);
    const requests = recordRequests(client);
    await stage.settle(holder.release());
    await stage.world.until(() => tokens.length === 1, 1_000);
    expect(requests()).toEqual(["leaseRevoke"]);
    await stage.settle(waiting);
    expect(tokens).toEqual(places.slice(1));
  });

  test("requires permission to read the queue", async () => {
    const { node, client: root } = await member();
    await enableUsers(root, { app: "app/" });
    const client = node.client({ user: "app" });
    const app = client.namespace("app/");
    const holder = await acquireLock(app, "jobs");
    const waiting = withLock(app, "jobs", () => "mine");
    while ((await app.get("jobs/", { prefix: true })).count < 2);
    const request = { kind: "awaitTurn", lease: holder.session.lease, token: holder.fencingToken, waitMs: 0 } as const;
    const denied = await failure(client.request({ ...request, name: encodeUtf8("app2") }));
    expect(denied).toMatchObject({ code: "PERMISSION_DENIED" });
    expect(await holder.release()).toBe(true);
    expect(await waiting).toBe("mine");
    // The error names the keys as the namespace sees them.
    await app.put("data/1", "");
    expect((await failure(withLock(app, "data", () => {}))).message).toContain('the key "data/1"');
  });
});

describe.each(["this release", "etcd's API"] as const)("with %s", (backend) => {
  async function open(): Promise<{ readonly stage: Stage; readonly client: Client }> {
    const stage = await Stage.open(550);
    if (backend !== "etcd's API") return { stage, client: (await stage.client()).client };
    const url = SimulatedCluster.clientUrl(stage.cluster.leader!).replace("ws:", "http:");
    const client = await simulatedClient(stage.world, "grpc", [url]);
    onTestFinished(() => client.close());
    return { stage, client };
  }
  const scenario = (title: string, run: (client: Client) => Promise<void>): void =>
    test(title, async () => {
      const { stage, client } = await open();
      await stage.settle(run(client));
    });

  scenario("waiters take turns, also after a long hold", async (client) => {
    let holders = 0;
    const job = (ms: number) => async (): Promise<void> => {
      expect(++holders).toBe(1);
      await sleep(client.host.clock, ms);
      holders -= 1;
    };
    await Promise.all([11_000, 10, 10].map((ms) => withLock(client, "jobs", job(ms))));
    await expectNothingLeft(client);
  });

  scenario("the release reports a key that was deleted, even if it was written again", async (client) => {
    const lost = withLock(client, "jobs", async () => {
      const { key, lease } = (await queueOf(client))[0]!;
      await client.delete(key);
      await client.put(key, "", { lease });
    });
    expect(await failure(lost)).toMatchObject({ code: "SESSION_LOST", outcome: "unknown" });
    await expectNothingLeft(client);
  });

  scenario("a lost response of the first write leaves one key", async (client) => {
    // The client learns what the cluster supports.
    await withLock(client, "jobs", () => {});
    intercept(client, backend === "this release" ? "enqueue" : "txn", async (send) => {
      await send();
      throw new StoreError("TIMEOUT", { outcome: "unknown" });
    });
    expect(await withLock(client, "jobs", async () => (await queueOf(client)).length)).toBe(1);
    await expectNothingLeft(client);
  });

  scenario("a rejected first write is retried with another lease, which no late revoke can hit", async (client) => {
    const request = vi.spyOn(client, "send").mockRejectedValueOnce(new StoreError("NO_LEADER"));
    await withLock(client, "jobs", () => {});
    const ops = request.mock.calls.flatMap(([one]): readonly Request[] => (one.kind === "txn" ? one.success : [one]));
    expect(new Set(ops.flatMap((op) => (op.kind === "put" || op.kind === "enqueue" ? [op.lease] : []))).size).toBe(2);
  });

  scenario("an abort at any time leaves no key and no lease", async (client) => {
    const { clock } = client.host;
    for (let ms = 0; ms < 40; ms += 1.5) {
      const holder = await acquireLock(client, "jobs");
      const abort = new AbortController();
      clock.after(ms, () => abort.abort());
      const waiting = withLock(client, "jobs", () => "ran", { signal: abort.signal }).catch(({ code }) => code);
      await sleep(clock, 20);
      await holder.release();
      expect(["ran", "CANCELLED"]).toContain(await waiting);
      await expectNothingLeft(client);
    }
  });

  scenario("callers that only try are refused only by a holder, and never enter the queue", async (client) => {
    await using session = await Session.open(client);
    const tries: Record<string, () => Promise<SharedLockHandle<unknown> | undefined>> = {
      lock: () => tryAcquireLock(client, "jobs"),
      names: () => tryAcquireLock(client, ["other", "jobs"]),
      semaphore: () => tryAcquireSemaphore(client, "jobs", 3),
      reader: () => tryAcquireReadLock(client, "jobs"),
    };
    for (const [kind, permits] of [
      ["lock", 1],
      ["names", 1],
      ["semaphore", 3],
      ["reader", 10],
    ] as const) {
      const before = (await client.get("any")).header.revision;
      const held = (await Promise.all(Array.from({ length: 10 }, tries[kind]!))).filter((lock) => lock !== undefined);
      expect(held).toHaveLength(permits);
      expect(await new Mutex(session, "jobs").tryLock()).toBe(false);
      expect((await client.get("any")).header.revision).toBe(before + permits);
      for (const lock of held) await lock.release();
    }
    await session.close();
    await expectNothingLeft(client);
  });

  scenario("a reader that only tries does not starve among other readers", async (client) => {
    await using _ = await acquireReadLock(client, "jobs");
    let isOver = false;
    const read = async (): Promise<void> => {
      while (!isOver) await withReadLock(client, "jobs", () => {});
    };
    const readers = Promise.all(Array.from({ length: 20 }, read));
    const request = vi.spyOn(client, "request");
    await using tried = await tryAcquireReadLock(client, "jobs");
    isOver = true;
    expect(tried).toBeDefined();
    expect(request.mock.calls.filter(([one]) => one.kind === "txn" && one.compare[0]?.result === "less")).toHaveLength(
      2,
    );
    await readers;
  });

  scenario("a try whose response is lost gets the lock, and is not refused by its own key", async (client) => {
    await withLock(client, "jobs", () => {});
    intercept(client, "txn", async (send) => {
      await send();
      throw new StoreError("TIMEOUT", { outcome: "unknown" });
    });
    expect(await (await tryAcquireLock(client, "jobs"))?.release()).toBe(true);
    await expectNothingLeft(client);
  });

  scenario("a fallback does not count as a failed call", async (client) => {
    const job = () => withLock(client, "jobs", () => sleep(client.host.clock, 11_000));
    await Promise.all([job(), job()]);
    expect(client.metrics()).not.toContain("quorate_client_errors_total{");
  });

  test.each(["release", "dispose", "timeout"] as const)(
    "a %s that gets no response during an outage does not block the queue for a TTL",
    async (how) => {
      const { stage, client } = await open();
      const holder = await stage.settle(acquireLock(client, "jobs", { ttl: 60 }));
      const waiting = how === "timeout" && failure(acquireLock(client, "jobs", { ttl: 60, timeoutMs: 1_000 }));
      await stage.world.runFor(500);
      for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
      if (how === "dispose") await stage.settle(holder[Symbol.asyncDispose]());
      else expect(await stage.settle(waiting || failure(holder.release()))).toHaveProperty("code", "DEADLINE_EXCEEDED");
      await stage.world.runFor(3_000);
      for (const name of stage.cluster.names) stage.cluster.start(name);
      await stage.world.runFor(10_000);
      if (how === "timeout") expect(await stage.settle(holder.release())).toBe(true);
      await stage.settle(expectNothingLeft(client));
    },
  );
});

test("an embedded member that closes during the first write revokes the lease", async () => {
  const { node, client } = await member();
  await client.put("warm", "up");
  const locking = failure(acquireLock(client, "jobs"));
  await client.close();
  expect(await locking).toMatchObject({ code: "CANCELLED" });
  await expectNothingLeft(node.client());
});
