import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { leaseId } from "../../../src/base/ids.ts";
import type { Client } from "../../../src/client/client.ts";
import { op } from "../../../src/client/txn.ts";
import { Election } from "../../../src/concurrency/locks/election.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { prefixEnd } from "../../../src/protocol/range.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";

const prefix = encodeUtf8("jobs/");
const getOwner = {
  kind: "range",
  key: prefix,
  rangeEnd: prefixEnd(prefix),
  limit: 1,
  sortOrder: "ascend",
  sortTarget: "create",
} as const;

/** Returns once `count` contenders are queued. */
async function queued(client: Client, count: number): Promise<void> {
  while ((await client.get("jobs/", { prefix: true })).count < count);
}

async function contender(client: Client, ttl = 30): Promise<{ session: Session; mutex: Mutex }> {
  const session = await Session.open(client, { ttl });
  return { session, mutex: new Mutex(session, "jobs") };
}

describe("the lock's keys and transactions are etcd's", () => {
  test("the key is the name, a slash and the lease in hexadecimal", async () => {
    const { client } = await member();
    await client.lease.grant(30, { id: leaseId(0x694d5765fc71500bn) });
    await client.lease.grant(30, { id: leaseId(-0x1fn) });
    const one = await Session.open(client, { lease: leaseId(0x694d5765fc71500bn) });
    const two = await Session.open(client, { lease: leaseId(-0x1fn) });
    expect(new Mutex(one, "jobs").key).toEqual(encodeUtf8("jobs/694d5765fc71500b"));
    // Go's %x of a negative int64.
    expect(new Mutex(two, "jobs").key).toEqual(encodeUtf8("jobs/-1f"));
    expect(new Mutex(one, Uint8Array.of(0xff, 0)).key.subarray(0, 3)).toEqual(Uint8Array.of(0xff, 0, 0x2f));
  });

  test("for lock and unlock, except that a waiter counts the queue and gets a notice", async () => {
    const { client, asked } = await member();
    const a = await contender(client);
    const b = await contender(client);
    const before = asked().length;
    await a.mutex.lock();
    const count = { kind: "range", key: prefix, rangeEnd: prefixEnd(prefix), countOnly: true };
    const acquire = ({ key, session }: { key: Uint8Array; session: Session }) => ({
      kind: "txn",
      compare: [{ key, result: "equal", target: "create", createRevision: 0 }],
      success: [{ kind: "put", key, value: encodeUtf8(client.host.holder), lease: session.lease }, count],
      failure: [{ kind: "range", key }, getOwner],
    });
    expect(asked().slice(before)).toEqual([acquire({ key: a.mutex.key, session: a.session })]);
    const waiting = b.mutex.lock();
    const others = () => asked().filter((request) => request.kind !== "range" || request.key[0] !== 0x78);
    while (others().length < before + 3) await client.get("x");
    await a.mutex.unlock();
    await waiting;
    const release = {
      kind: "txn",
      compare: [{ key: a.mutex.key, result: "equal", target: "create", createRevision: 2 }],
      success: [{ kind: "deleteRange", key: a.mutex.key }],
      failure: [],
    };
    expect(others().slice(before + 1)).toEqual([
      acquire({ key: b.mutex.key, session: b.session }),
      expect.objectContaining({ kind: "awaitTurn", name: encodeUtf8("jobs"), lease: b.session.lease, token: 3 }),
      release,
    ]);
    const { kvs } = await client.get("jobs/", { prefix: true });
    expect(kvs.map((kv) => [kv.keyText(), kv.text(), kv.lease])).toEqual([
      [`jobs/${b.session.lease.toString(16)}`, client.host.holder, b.session.lease],
    ]);
  });

  test("the owner's condition is its key's create revision: the fencing token", async () => {
    const { client } = await member();
    const { mutex } = await contender(client);
    await mutex.lock();
    const { kvs } = await client.get(mutex.key);
    expect(mutex.fencingToken).toBe(kvs[0]?.createRevision);
    expect(mutex.isOwner()).toEqual({
      key: mutex.key,
      result: "equal",
      target: "create",
      createRevision: kvs[0]?.createRevision,
    });
    expect(mutex.header?.revision).toBe(kvs[0]?.createRevision);
  });
});

describe("a mutex", () => {
  test("has one holder at a time, in request order, with increasing fencing tokens", async () => {
    const { client } = await member();
    const order: number[] = [];
    const tokens: number[] = [];
    let inside = 0;
    await Promise.all(
      Array.from({ length: 8 }, async (_, i) => {
        const { session, mutex } = await contender(client);
        await mutex.lock();
        expect(++inside).toBe(1);
        order.push(i);
        tokens.push(mutex.fencingToken!);
        await client.put("effect", String(i));
        inside -= 1;
        expect(await mutex.unlock()).toBe(true);
        await session.close();
      }),
    );
    expect(order).toHaveLength(8);
    expect(tokens).toEqual([...tokens].sort((x, y) => x - y));
    expect(new Set(tokens).size).toBe(8);
    expect((await client.get("jobs/", { prefix: true })).count).toBe(0);
  });

  test("tryLock acquires a free lock, and otherwise leaves no key in the queue", async () => {
    const { client } = await member();
    const a = await contender(client);
    const b = await contender(client);
    expect(await a.mutex.tryLock()).toBe(true);
    expect(await b.mutex.tryLock()).toBe(false);
    expect(b.mutex.fencingToken).toBeUndefined();
    expect((await client.get("jobs/", { prefix: true })).count).toBe(1);
    await a.mutex.unlock();
    expect(await b.mutex.tryLock()).toBe(true);
  });

  test("rejects a name whose prefix holds other data, instead of waiting forever", async () => {
    const { client } = await member();
    await client.put("jobs/open/1", "mend the roof");
    const { session, mutex } = await contender(client);
    const message = expect.stringMatching(/"jobs".*the key "jobs\/open\/1" is there too: use.*"locks\/jobs"/);
    const refused = { code: "INVALID_REQUEST", outcome: "rejected", message };
    expect(await failure(mutex.lock())).toMatchObject(refused);
    expect(await failure(mutex.tryLock())).toMatchObject(refused);
    expect(await failure(new Election(session, "jobs").campaign("me"))).toMatchObject({ code: "INVALID_REQUEST" });
    expect((await client.get("jobs/", { prefix: true })).count).toBe(1);
  });

  test("a tryLock that finds another holder leaves no token of an earlier hold behind", async () => {
    const { client } = await member();
    const a = await contender(client);
    const b = await contender(client);
    await a.mutex.lock();
    await client.delete(a.mutex.key);
    await b.mutex.lock();
    expect(await a.mutex.tryLock()).toBe(false);
    expect(a.mutex.fencingToken).toBeUndefined();
    expect(await failure(a.mutex.unlock())).toMatchObject({ code: "LOCK_RELEASED" });
  });

  const BUSY = { code: "INVALID_REQUEST", outcome: "rejected", message: expect.stringContaining("use withLock") };

  test("rejects a second lock() while its session holds the lock, and keeps the first", async () => {
    const { client } = await member();
    const { mutex, session } = await contender(client);
    const twin = new Mutex(session, "jobs");
    await mutex.lock();
    const { fencingToken } = mutex;
    for (const second of [mutex, twin]) {
      expect(await failure(second.lock())).toMatchObject(BUSY);
      expect(await second.tryLock()).toBe(false);
      expect(await failure(second.lock({ signal: AbortSignal.abort("enough") }))).toMatchObject({ code: "CANCELLED" });
    }
    expect(await failure(twin.unlock())).toMatchObject({ code: "LOCK_RELEASED" });
    expect([mutex.fencingToken, mutex.signal.aborted]).toEqual([fencingToken, false]);
    expect((await client.get(mutex.key)).kvs[0]?.createRevision).toBe(fencingToken);
    expect(await new Mutex(session, "other").tryLock()).toBe(true);
  });

  test("rejects a second lock() while its session waits, and keeps the place of the first", async () => {
    const { client } = await member();
    const a = await contender(client);
    const b = await contender(client);
    const twin = new Mutex(b.session, "jobs");
    await a.mutex.lock();
    const waiting = b.mutex.lock();
    // Once before the response, and once while waiting.
    expect(await failure(twin.lock())).toMatchObject(BUSY);
    await queued(client, 2);
    expect(await failure(twin.lock())).toMatchObject(BUSY);
    expect([await twin.tryLock(), await b.mutex.tryLock()]).toEqual([false, false]);
    await a.mutex.unlock();
    await waiting;
    expect((await client.get(b.mutex.key)).kvs[0]?.createRevision).toBe(b.mutex.fencingToken);
  });

  test("another Mutex of the session can lock after a failed lock(), an unlock() or a loss", async () => {
    const { client } = await member();
    const a = await contender(client);
    const { mutex, session } = await contender(client);
    const twin = new Mutex(session, "jobs");
    await a.mutex.lock();
    expect(await failure(mutex.lock({ timeoutMs: 20 }))).toMatchObject({ code: "DEADLINE_EXCEEDED" });
    await Promise.all([twin.lock(), a.mutex.unlock()]);
    const tokens = [twin.fencingToken];
    expect(await Promise.all([twin.unlock(), mutex.lock()])).toEqual([true, undefined]);
    tokens.push(mutex.fencingToken);
    await client.delete(mutex.key);
    await twin.lock();
    expect(mutex.signal.reason).toMatchObject({ code: "SESSION_LOST" });
    expect(new Set([...tokens, twin.fencingToken]).size).toBe(3);
    expect(await twin.unlock()).toBe(true);
  });

  test("a wait that is cancelled, or takes too long, leaves the queue", async () => {
    const { client } = await member();
    const a = await contender(client);
    const b = await contender(client);
    const c = await contender(client);
    await a.mutex.lock();
    const controller = new AbortController();
    const waiting = b.mutex.lock({ signal: controller.signal });
    const last = c.mutex.lock();
    await queued(client, 3);
    controller.abort("enough");
    expect(await failure(waiting)).toMatchObject({ code: "CANCELLED", outcome: "rejected", cause: "enough" });
    expect(await failure(b.mutex.lock({ timeoutMs: 30 }))).toMatchObject({ code: "DEADLINE_EXCEEDED" });
    const { kvs } = await client.get("jobs/", { prefix: true });
    expect(kvs.map((kv) => kv.lease).sort()).toEqual([a.session.lease, c.session.lease].sort());
    await a.mutex.unlock();
    await last;
    expect(await failure(b.mutex.unlock())).toMatchObject({ code: "LOCK_RELEASED" });
  });

  test("a wait continues when the watched revision was compacted", async () => {
    const { client } = await member();
    const a = await contender(client);
    const b = await contender(client);
    await a.mutex.lock();
    const waiting = b.mutex.lock();
    await queued(client, 2);
    for (let i = 0; i < 5; i++) await client.put("other", String(i));
    await client.compact((await client.get("other")).header.revision);
    await a.mutex.unlock();
    await client.compact((await client.get("other")).header.revision);
    await waiting;
    expect(b.mutex.fencingToken).toBeGreaterThan(0);
  });

  test("unlock reports whether the lock was still held: false after the lease is gone", async () => {
    const { client } = await member();
    const { mutex, session } = await contender(client);
    await mutex.lock();
    await client.lease.revoke(session.lease);
    expect(await mutex.unlock()).toBe(false);
    expect(await failure(mutex.unlock())).toMatchObject({ code: "LOCK_RELEASED" });
  });

  test("rejects a second wait on the same mutex while the first is pending", async () => {
    const { client } = await member();
    const a = await contender(client);
    const b = await contender(client);
    await a.mutex.lock();
    const waiting = b.mutex.lock();
    expect(await failure(b.mutex.lock())).toMatchObject({ code: "INVALID_REQUEST" });
    await a.mutex.unlock();
    await waiting;
  });
});

describe("a contender that loses its lease", () => {
  test("while waiting is notified and does not get the lock, as in etcd", async () => {
    const { client } = await member();
    const a = await contender(client);
    const b = await contender(client);
    await a.mutex.lock();
    const waiting = failure(b.mutex.lock());
    await queued(client, 2);
    await client.lease.revoke(b.session.lease);
    await a.mutex.unlock();
    expect(await waiting).toMatchObject({ code: "SESSION_LOST" });
    expect(b.mutex.fencingToken).toBeUndefined();
  });

  test("before locking is not queued", async () => {
    const { client } = await member();
    const { mutex, session } = await contender(client);
    await client.lease.revoke(session.lease);
    expect(await failure(mutex.lock())).toMatchObject({ code: "SESSION_LOST" });
    await session.close();
    expect(await failure(mutex.lock())).toMatchObject({ code: "SESSION_LOST" });
  });

  test("during a pause loses the lock to the next, and its late write is fenced off", async () => {
    const stage = await Stage.open(411);
    const one = await stage.client();
    const two = await stage.client();
    const first = await stage.settle(contender(one.client, 3));
    const second = await stage.settle(contender(two.client, 3));
    await stage.settle(first.mutex.lock());
    const waiting = second.mutex.lock();
    await stage.world.runFor(100);
    one.host.pause();
    await stage.settle(waiting);
    expect(second.mutex.fencingToken).toBeGreaterThan(first.mutex.fencingToken!);
    const effect = (client: Client, mutex: Mutex, value: string) =>
      client.txn().if(mutex.isOwner()).then(op.put("effect", value)).commit();
    expect(await stage.settle(effect(two.client, second.mutex, "second"))).toMatchObject({ succeeded: true });
    one.host.resume();
    expect(await stage.settle(effect(one.client, first.mutex, "first"))).toMatchObject({ succeeded: false });
    expect(first.session.signal.aborted).toBe(true);
    const { kvs } = await stage.settle(two.client.get("effect"));
    expect(kvs[0]?.text()).toBe("second");
  });

  test("unlock fails at its timeout, even if the session expires earlier", async () => {
    const stage = await Stage.open(413);
    const { client } = await stage.client();
    const { mutex, session } = await stage.settle(contender(client, 3));
    await stage.settle(mutex.lock());
    for (const name of stage.cluster.names) stage.world.host(name).pause();
    // A timeout of `undefined` means the default, as everywhere.
    expect(await stage.failure(mutex.unlock({ timeoutMs: undefined }))).toMatchObject({
      code: "DEADLINE_EXCEEDED",
      outcome: "unknown",
    });
    expect(session.signal.aborted).toBe(true);
    for (const name of stage.cluster.names) stage.world.host(name).resume();
  });

  test("every waiting contender gets the lock although leaders die", async () => {
    const stage = await Stage.open(412);
    const turns: number[] = [];
    const contenders = [0, 1, 2, 3].map(async (i) => {
      const { client } = await stage.client();
      const { mutex, session } = await contender(client, 10);
      await mutex.lock();
      turns.push(i);
      for (let beat = 0; beat < 4; beat++) {
        await client
          .txn()
          .if(mutex.isOwner())
          .then(op.put("effect", String(i)))
          .commit()
          .catch(() => {});
      }
      await mutex.unlock();
      await session.close();
    });
    for (let kill = 0; kill < 3; kill++) {
      await stage.world.runFor(150);
      const { leader } = stage.cluster;
      if (leader !== undefined) stage.cluster.kill(leader, "process");
      await stage.world.runFor(2_000);
      for (const name of stage.cluster.names) stage.cluster.start(name);
      await stage.cluster.ready();
    }
    await stage.settle(Promise.all(contenders));
    expect(turns.sort()).toEqual([0, 1, 2, 3]);
  });

  test("an unlock without a response has an unknown outcome, even if the session expires meanwhile", async () => {
    const stage = await Stage.open(469);
    const { client, host } = await stage.client();
    const { mutex } = await stage.settle(contender(client, 6));
    await stage.settle(mutex.lock());
    for (const name of stage.cluster.names) stage.world.network.cut(name, host.name);
    const { code, outcome } = await stage.failure(mutex.unlock({ timeoutMs: 20_000 }));
    expect({ code, outcome }).toEqual({ code: "DEADLINE_EXCEEDED", outcome: "unknown" });
  });
});
