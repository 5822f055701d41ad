import { hostname } from "node:os";
import { describe, expect, test, vi } from "vitest";
import type { ClientView } from "../../../src/client/namespace.ts";
import { op } from "../../../src/client/txn.ts";
import { acquireLock, tryAcquireLock, withLock } from "../../../src/concurrency/locks/lock.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import {
  acquireReadLock,
  acquireSemaphore,
  tryAcquireReadLock,
  tryAcquireSemaphore,
  withReadLock,
  withSemaphore,
} from "../../../src/concurrency/locks/shared-lock.ts";
import { lockStatus } from "../../../src/concurrency/locks/status.ts";
import { Session } from "../../../src/concurrency/session.ts";
import type { Compare } from "../../../src/protocol/requests.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";

/** Resolves with the keys of the queue, oldest first, once it has `length` keys. */
function queued(client: ClientView, name: string, length: number) {
  return vi.waitFor(
    async () => {
      const { kvs } = await client.get(`${name}/`, { prefix: true, sort: { by: "create" } });
      expect(kvs).toHaveLength(length);
      return kvs;
    },
    { interval: 1, timeout: 60_000 },
  );
}

async function passes(client: ClientView, guard: Compare | readonly Compare[]): Promise<boolean> {
  return (await client.txn().if(guard).then(op.get("any")).commit()).succeeded;
}

async function expectNothingLeft(client: ClientView): Promise<void> {
  expect((await client.get("", { prefix: true })).kvs).toEqual([]);
  expect((await client.lease.list()).leases).toEqual([]);
}

describe("a semaphore", () => {
  test("admits N holders, and the release of any of them admits the oldest waiter", async () => {
    const { client } = await member();
    const first = await acquireSemaphore(client, "s", 2);
    const second = await acquireSemaphore(client, "s", 2);
    const third = acquireSemaphore(client, "s", 2);
    await queued(client, "s", 3);
    const fourth = acquireSemaphore(client, "s", 2);
    await queued(client, "s", 4);
    expect(await second.release()).toBe(true);
    expect(await Promise.race([third.then(() => "third"), fourth.then(() => "fourth")])).toBe("third");
    expect(await tryAcquireSemaphore(client, "s", 2)).toBeUndefined();
    expect([await passes(client, first.isOwner()), await passes(client, second.isOwner())]).toEqual([true, false]);
    await first.release();
    for (const holder of [third, fourth]) await (await holder).release();
    await expectNothingLeft(client);
  });

  test("serves 100 callers of one client with a few reads of the queue", async () => {
    const { client, asked } = await member();
    let [active, most] = [0, 0];
    const work = async (i: number): Promise<number> => {
      most = Math.max(most, ++active);
      await client.delete("other");
      active -= 1;
      return i;
    };
    const calls = Array.from({ length: 100 }, (_, i) => i);
    expect(await Promise.all(calls.map((i) => withSemaphore(client, "s", 5, () => work(i))))).toEqual(calls);
    expect(most).toBeGreaterThan(1);
    expect(most).toBeLessThanOrEqual(5);
    expect(asked().filter((request) => request.kind === "range" && request.rangeEnd?.length).length).toBeLessThan(10);
    await expectNothingLeft(client);
  });

  test("a caller keeps its place if it arrives while the queue is being read", async () => {
    const { client, asked } = await member();
    const holder = await acquireSemaphore(client, "s", 1);
    const request = client.request.bind(client);
    const [isRead, mayRespond] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const spy = vi.spyOn(client, "request").mockImplementation(async (sent, options) => {
      const response = await request(sent, options);
      if (sent.kind !== "range") return response;
      spy.mockRestore();
      isRead.resolve();
      await mayRespond.promise;
      return response;
    });
    const early = withSemaphore(client, "s", 1, () => "early");
    await isRead.promise;
    const late = withSemaphore(client, "s", 1, () => "late");
    await queued(client, "s", 3);
    await client.put("later", "");
    mayRespond.resolve();
    await holder.release();
    expect([await early, await late]).toEqual(["early", "late"]);
    expect(asked().filter(({ kind }) => kind === "enqueue")).toHaveLength(3);
  });

  test("rejects a caller that disagrees with the holders about N", async () => {
    const { client } = await member();
    await using _ = await acquireSemaphore(client, "s", 2);
    for (const call of [tryAcquireSemaphore, acquireSemaphore]) {
      expect(await failure(call(client, "s", 3))).toMatchObject({
        code: "INVALID_REQUEST",
        outcome: "rejected",
        message: expect.stringMatching(/holds "s" as a semaphore with 2 permits, .* a semaphore with 3 permits/),
      });
    }
    expect((await failure(acquireReadLock(client, "s"))).message).toContain("asks for a read lock");
    await queued(client, "s", 1);
  });

  test("callers that disagree behind an exclusive holder take turns", async () => {
    const { client } = await member();
    const lock = await acquireLock(client, "s");
    const two = acquireSemaphore(client, "s", 2);
    await queued(client, "s", 2);
    const three = withSemaphore(client, "s", 3, async () => (await two).signal.aborted);
    await queued(client, "s", 3);
    // This call fails after the client's view of the queue has seen both waiters.
    await withLock(client, "s/17", () => failure(acquireSemaphore(client, "s", 2)));
    await lock.release();
    await (await two).release();
    expect(await three).toBe(true);
  });

  test("a lock with a longer name is reported at once, even behind other holders", async () => {
    const { client } = await member();
    await using _ = await acquireSemaphore(client, "s", 2);
    await withLock(client, "s/17", async () => {
      const error = await failure(tryAcquireSemaphore(client, "s", 2));
      expect(error).toMatchObject({ code: "INVALID_REQUEST", message: expect.stringContaining('wait for "s/17"') });
    });
  });

  test("a lock with a longer name does not affect older waiters, nor callers after its release", async () => {
    const { client } = await member();
    const holder = await acquireSemaphore(client, "s", 1);
    const older = withSemaphore(client, "s", 1, () => "older");
    await queued(client, "s", 2);
    await withLock(client, "s/17", () => {});
    const newer = withSemaphore(client, "s", 1, () => "newer");
    await queued(client, "s", 3);
    await using _ = await acquireLock(client, "s/18");
    await holder.release();
    expect(await Promise.all([older, newer])).toEqual(["older", "newer"]);
  });

  test.each([0, -1, 1.5, Infinity, Number.NaN])("rejects %d permits", async (permits) => {
    const { client, asked } = await member();
    expect((await failure(acquireSemaphore(client, "s", permits))).code).toBe("INVALID_REQUEST");
    expect(asked()).toEqual([]);
  });

  test("a holder whose key is deleted is told, and has no fencing token", async () => {
    const { client } = await member();
    const error = await failure(
      withSemaphore(client, "s", 2, async (permit) => {
        expect(permit).not.toHaveProperty("fencingToken");
        await client.delete("s/", { prefix: true });
        await new Promise((resolve) => permit.signal.addEventListener("abort", resolve));
      }),
    );
    expect(error).toMatchObject({ code: "SESSION_LOST", outcome: "unknown" });
  });

  test("a waiter that gives up leaves the queue, and does not disturb the other waiters", async () => {
    const { client } = await member();
    const holder = await acquireSemaphore(client, "s", 1);
    const abort = new AbortController();
    const impatient = failure(acquireSemaphore(client, "s", 1, { signal: abort.signal }));
    await queued(client, "s", 2);
    const patient = withSemaphore(client, "s", 1, () => "served");
    await queued(client, "s", 3);
    abort.abort();
    expect((await impatient).code).toBe("CANCELLED");
    expect((await failure(acquireSemaphore(client, "s", 1, { timeoutMs: 20 }))).code).toBe("DEADLINE_EXCEEDED");
    await holder.release();
    expect(await patient).toBe("served");
  });

  test("a waiter gets its permit although its watch stalls", async () => {
    const stage = await Stage.open(1);
    const { client } = await stage.client();
    const watch = client.watch.bind(client);
    // A watch that starts in the future reports nothing.
    const stalled = vi
      .spyOn(client, "watch")
      .mockImplementation((key, options) => watch(key, { ...options, startRevision: 1e9 }));
    const holder = await stage.settle(acquireSemaphore(client, "s", 1));
    const waiting = withSemaphore(client, "s", 1, () => "served", { timeoutMs: 20_000 });
    await stage.world.until(() => stalled.mock.calls.some(([, options]) => options?.prefix), 1_000);
    await stage.settle(holder.release());
    expect(await stage.settle(waiting.catch(String))).toBe("served");
  });

  test("closing the client fails its waiters", async () => {
    const { node, client } = await member();
    await using _ = await acquireSemaphore(client, "s", 1);
    const other = node.client();
    const waiting = failure(acquireSemaphore(other, "s", 1));
    await queued(client, "s", 2);
    await other.close();
    expect((await waiting).code).toBe("CANCELLED");
  });

  test("does not wait for application data, or for a lock with a longer name", async () => {
    const { client } = await member();
    await client.put("data/1", "x");
    expect((await failure(acquireSemaphore(client, "data", 1))).message).toContain('the key "data/1" is there too');
    await using _ = await acquireLock(client, "orders/17");
    expect((await failure(acquireReadLock(client, "orders"))).message).toContain('would wait for "orders/17"');
  });

  test("each namespace has its own permits", async () => {
    const { client } = await member();
    const [a, b] = [client.namespace("a/"), client.namespace("b/")];
    const holder = await acquireSemaphore(a, "s", 1);
    const next = withSemaphore(a, "s", 1, () => "served");
    await queued(client, "a/s", 2);
    expect(await withSemaphore(b, "s", 2, ({ isOwner }) => passes(b, isOwner()))).toBe(true);
    await holder.release();
    expect(await next).toBe("served");
  });
});

describe("a read-write lock", () => {
  test("readers share the lock, a writer waits for them, and later readers wait for the writer", async () => {
    const { client } = await member();
    const readers = [await acquireReadLock(client, "rw"), (await tryAcquireReadLock(client, "rw"))!];
    expect(await tryAcquireLock(client, "rw")).toBeUndefined();
    const order: string[] = [];
    const writer = withLock(client, "rw", () => order.push("writer"));
    await queued(client, "rw", 3);
    expect(await tryAcquireReadLock(client, "rw")).toBeUndefined();
    const late = withReadLock(client, "rw", () => order.push("late reader"));
    await queued(client, "rw", 4);
    for (const reader of readers.reverse()) {
      order.push("release");
      await reader.release();
    }
    await Promise.all([writer, late]);
    expect(order).toEqual(["release", "release", "writer", "late reader"]);
    await expectNothingLeft(client);
  });

  test("readers and a Mutex exclude each other", async () => {
    const { client } = await member();
    await using session = await Session.open(client);
    const mutex = new Mutex(session, "rw");
    expect(await withReadLock(client, "rw", () => mutex.tryLock())).toBe(false);
    await mutex.lock();
    expect(await tryAcquireReadLock(client, "rw")).toBeUndefined();
  });

  // etcd-io/etcd#16221
  test("a waiter whose lease is revoked does not hold together with the next one, and queues again", async () => {
    const { client } = await member();
    const first = await acquireLock(client, "rw");
    const order: string[] = [];
    const revoked = withReadLock(client, "rw", () => order.push("reader"));
    const [, waiter] = await queued(client, "rw", 2);
    const next = withLock(client, "rw", () => order.push("writer"));
    await queued(client, "rw", 3);
    await client.lease.revoke(waiter!.lease);
    await first.release();
    await Promise.all([revoked, next]);
    expect(order).toEqual(["writer", "reader"]);
  });
});

describe("a lock with several names", () => {
  test("callers that list the names in opposite orders do not deadlock, and their tokens increase", async () => {
    const { client } = await member();
    const tokens: number[] = [];
    await Promise.all(
      Array.from({ length: 20 }, (_, i) =>
        withLock(client, i % 2 === 0 ? ["a", "b"] : ["b", "a"], ({ fencingToken }) => tokens.push(fencingToken)),
      ),
    );
    expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => a - b));
    await expectNothingLeft(client);
  });

  test("a try that finds one name busy leaves no key in any queue", async () => {
    const { client } = await member();
    await using _ = await acquireLock(client, "b");
    expect(await tryAcquireLock(client, ["a", "b", "c"])).toBeUndefined();
    expect((await client.get("", { prefix: true })).count).toBe(1);
  });

  test("the lock is lost if any of its keys is deleted", async () => {
    const { client } = await member();
    const lock = await acquireLock(client, ["a", "b"]);
    expect(await passes(client, lock.isOwner())).toBe(true);
    await client.delete("b/", { prefix: true });
    expect(await passes(client, lock.isOwner())).toBe(false);
    if (!lock.signal.aborted) await new Promise((resolve) => lock.signal.addEventListener("abort", resolve));
    expect(await lock.release()).toBe(false);
  });

  test("takes 64 names, and counts a repeated name once", async () => {
    const { client } = await member();
    const names = Array.from({ length: 64 }, (_, i) => `n${i}`);
    await using lock = await acquireLock(client, [...names, Buffer.from("n0")]);
    expect(lock.isOwner()).toHaveLength(64);
    expect(await passes(client, lock.isOwner())).toBe(true);
  });

  test.each([
    ["no name", []],
    ["an empty name", ["a", ""]],
    ["a name inside another", ["a/b", "c", "a"]],
    ["65 names", Array.from({ length: 65 }, (_, i) => `n${i}`)],
  ])("rejects %s", async (_, names) => {
    const { client, asked } = await member();
    expect((await failure(acquireLock(client, names))).code).toBe("INVALID_REQUEST");
    expect(asked()).toEqual([]);
  });
});

describe("weights", () => {
  const weightsOf = async (client: ClientView, limit?: number) => {
    const { holders, waiters, freePermits } = await lockStatus(client, "s", { limit });
    return [holders.map(({ weight }) => weight), waiters.map(({ weight }) => weight), freePermits];
  };

  test("are served in the order of arrival, and a release admits all that fit", async () => {
    const { client } = await member();
    const first = await acquireSemaphore(client, "s", 10, { weight: 6 });
    const admitted: number[] = [];
    const waiting = [];
    for (const weight of [8, 1, 1, 2]) {
      waiting.push(acquireSemaphore(client, "s", 10, { weight }).finally(() => admitted.push(weight)));
      await queued(client, "s", 1 + waiting.length);
    }
    expect(await tryAcquireSemaphore(client, "s", 10)).toBeUndefined();
    expect([await weightsOf(client), admitted]).toEqual([[[6], [8, 1, 1, 2], 0], []]);
    await first.release();
    const [heavy, light] = await Promise.all(waiting.slice(0, 3));
    await light!.release();
    expect([await weightsOf(client), admitted.includes(2)]).toEqual([[[8, 1], [2], 0], false]);
    await heavy!.release();
    await waiting[3];
    expect(await weightsOf(client)).toEqual([[1, 2], [], 7]);
    expect(await weightsOf(client, 1)).toEqual([[1], [], 7]);
  });

  test("of a try must fit, beside holders with and without a weight", async () => {
    const { client } = await member();
    const got = [];
    for (const weight of [1, 6, 4, 2, 2, 1, 1])
      got.push((await tryAcquireSemaphore(client, "s", 10, { weight })) !== undefined);
    expect(got).toEqual([true, true, false, true, false, true, false]);
    expect((await failure(acquireSemaphore(client, "s", 12, { weight: 2 }))).message).toContain("with 10 permits");
  });

  test("that cannot be served are rejected, and change nothing", async () => {
    const { client } = await member();
    for (const weight of [4, 0, -1, 1.5, Number.NaN, Infinity, "2" as never]) {
      const error = await failure(withSemaphore(client, "s", 3, () => {}, { weight }));
      expect(error).toMatchObject({ code: "INVALID_REQUEST", message: expect.stringContaining("weight") });
    }
    for (const acquire of [acquireLock, acquireReadLock])
      expect((await failure(acquire(client, "s", { weight: 1 } as never))).code).toBe("INVALID_REQUEST");
    expect(await withSemaphore(client, "s", 3, () => "all", { weight: 3 })).toBe("all");
    await expectNothingLeft(client);
  });
});

describe("lockStatus", () => {
  test("lists holders and waiters in order, with their process, token and free permits", async () => {
    const { client } = await member();
    const me = { pid: process.pid, host: hostname() };
    expect(await lockStatus(client, "s")).toMatchObject({ holders: [], waiters: [], freePermits: undefined });
    const permits = [await acquireSemaphore(client, "s", 3), await acquireSemaphore(client, "s", 3)];
    const shared = { ...me, permits: 3, fencingToken: undefined };
    expect(await lockStatus(client, "s")).toMatchObject({ holders: [shared, shared], waiters: [], freePermits: 1 });
    expect(await lockStatus(client, "s", { limit: 1 })).toMatchObject({
      holders: [shared],
      omitted: 1,
      freePermits: 1,
    });
    const waiting = acquireLock(client, "s");
    await queued(client, "s", 3);
    const status = await lockStatus(client, "s");
    for (const permit of permits) await permit.release();
    const exclusive = { ...me, permits: undefined, fencingToken: (await waiting).fencingToken };
    expect(status).toMatchObject({ holders: [shared, shared], waiters: [exclusive], freePermits: 0 });
    expect(await lockStatus(client, "s")).toMatchObject({ holders: [exclusive], waiters: [], freePermits: 0 });
  });

  test("lists neither data nor other locks, and does not guess the process of another client", async () => {
    const { client } = await member();
    const app = client.namespace("app/");
    const { id } = await client.lease.grant(60);
    await app.put(`s/${id.toString(16)}`, "", { lease: id });
    await app.put("s/data", "", { ttl: 60 });
    await using _ = await acquireReadLock(app, "s/17");
    const holders = [{ kv: { lease: id }, pid: undefined, host: undefined }];
    expect(await lockStatus(app, "s")).toMatchObject({ holders, waiters: [] });
    expect((await lockStatus(app, "s/17")).freePermits).toBe(Infinity);
    expect((await failure(lockStatus(app, ""))).code).toBe("INVALID_REQUEST");
  });
});
