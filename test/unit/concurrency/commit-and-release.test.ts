import { describe, expect, onTestFinished, test, vi } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client/client.ts";
import { undecodableResponse } from "../../../src/client/etcd/status.ts";
import { type Op, op } from "../../../src/client/txn.ts";
import { initializeOnce } from "../../../src/concurrency/initialize-once.ts";
import type { LockHandle } from "../../../src/concurrency/locks/handle.ts";
import { withLeadership } from "../../../src/concurrency/locks/leadership.ts";
import { acquireLock, withLock } from "../../../src/concurrency/locks/lock.ts";
import { withShards } from "../../../src/concurrency/shards/shards.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { SimulatedCluster } from "../../../src/testing/cluster.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";
import { simulatedClient } from "../../support/simulated-client.ts";
import { memberWithAnn } from "../../support/users.ts";

const keysOf = async (client: Client): Promise<string[]> =>
  (await client.get("", { prefix: true })).kvs.map((kv) => kv.keyText());
const leasesOf = async (client: Client): Promise<number> => (await client.lease.list()).leases.length;
const puts = (count: number): Op[] => Array.from({ length: count }, (_, i) => op.put(`data/${i}`, ""));
const LOST = { code: "SESSION_LOST", outcome: "rejected" };

/** Unlike `stage.client()`, this client waits in `close()`, as a real one does. */
const closingClient = ({ world, cluster }: Stage): Promise<Client> =>
  simulatedClient(world, "app", cluster.names.map(SimulatedCluster.clientUrl));

/** Passes the client's next transaction through `around`, which may delay it or lose its response. */
function interceptTxn(client: Client, around: (send: () => Promise<unknown>) => Promise<unknown>): void {
  const send = client.send.bind(client);
  const spy = vi.spyOn(client, "send").mockImplementation((request, ...rest) => {
    if (request.kind !== "txn") return send(request, ...rest);
    spy.mockRestore();
    return around(() => send(request, ...rest)) as never;
  });
  onTestFinished(() => spy.mockRestore());
}

describe("a commit", () => {
  test("writes and releases in one revision, and returns only the results of the caller's operations", async () => {
    const { client, asked } = await member();
    const response = await withLock(client, ["locks/a", "locks/b"], ({ commitAndRelease }) =>
      commitAndRelease(op.put("a", "1"), op.get("a")),
    );
    expect(asked().map(({ kind }) => kind)).toEqual(["txn", "txn"]);
    expect(response.results).toHaveLength(2);
    expect(response.results[1].kvs[0]?.text()).toBe("1");
    expect(await keysOf(client)).toEqual(["a"]);
    expect((await client.get("a")).header.revision).toBe(response.revision);
  });

  test("uses the namespace of its lock", async () => {
    const { client } = await member();
    await withLock(client.namespace("app/"), "locks/a", (lock) => lock.commitAndRelease(op.put("a", "1")));
    expect(await keysOf(client)).toEqual(["app/a"]);
  });

  test("needs no other permission than the lock and the operations", async () => {
    const { root, ann } = await memberWithAnn();
    const commit = (key: string) => withLock(ann, "shop/locks/a", (lock) => lock.commitAndRelease(op.put(key, "")));
    await commit("shop/a");
    expect(await failure(commit("other"))).toMatchObject({ code: "PERMISSION_DENIED", outcome: "rejected" });
    expect([await keysOf(root), await leasesOf(root)]).toEqual([["shop/a"], 0]);
  });

  test("aborts the signal before it sends anything", async () => {
    const { client } = await member();
    const lock = await acquireLock(client, "locks/a");
    interceptTxn(client, (send) => {
      expect(lock.signal.aborted).toBe(true);
      expect(() => lock.assertHeld()).toThrow();
      return send();
    });
    await lock.commitAndRelease();
    expect(await keysOf(client)).toEqual([]);
  });

  test("is rejected a second time, also while the first is in flight, and after release()", async () => {
    const { client } = await member();
    const [one, two] = [await acquireLock(client, "locks/a"), await acquireLock(client, "locks/b")];
    const again = (lock: LockHandle) => failure(lock.commitAndRelease(op.put("again", "")));
    const [, during] = await Promise.all([one.commitAndRelease(op.put("a", "1")), again(one)]);
    await two.release();
    for (const error of [during, await again(one), await again(two)])
      expect(error).toMatchObject({ code: "INVALID_REQUEST", outcome: "rejected" });
    expect(await one.release()).toBe(false);
    expect(await keysOf(client)).toEqual(["a"]);
  });

  test("has room for 128 operations, less one for each name", async () => {
    const { client } = await member();
    const commit = (count: number) =>
      withLock(client, ["locks/a", "locks/b"], (lock) => lock.commitAndRelease(...puts(count)));
    expect(await failure(commit(127))).toMatchObject({ code: "TOO_MANY_OPS" });
    expect((await commit(126)).results).toHaveLength(126);
  });

  test("is rejected in initializeOnce, which could not record its run", async () => {
    const { client } = await member();
    const once = initializeOnce(client, "setup", async (run) => void (await run.commitAndRelease(op.put("a", "1"))));
    expect(await failure(once)).toMatchObject({ code: "INVALID_REQUEST", outcome: "rejected" });
    expect(await keysOf(client)).toEqual([]);
  });
});

describe("after an error", () => {
  test("a lock that has lost one of its keys writes nothing, and releases the others", async () => {
    const { client } = await member();
    const lock = await acquireLock(client, ["locks/a", "locks/b"]);
    interceptTxn(client, (send) => client.delete("locks/b/", { prefix: true }).then(send));
    expect(await failure(lock.commitAndRelease(op.put("a", "1")))).toMatchObject(LOST);
    expect([await keysOf(client), await leasesOf(client)]).toEqual([[], 0]);
  });

  test("withLock reports a loss also if its function has caught it", async () => {
    const { client } = await member();
    const caught = withLock(client, "locks/a", async (lock) => {
      await client.lease.revoke(lock.session.lease);
      expect(await failure(lock.commitAndRelease(op.put("a", "1")))).toMatchObject(LOST);
    });
    expect(await failure(caught)).toMatchObject({ code: "SESSION_LOST", outcome: "unknown" });
  });

  test("the lock is released in a full store, and after an invalid operation", async () => {
    const stage = await Stage.open(901);
    const { client } = await stage.client();
    const [one, two] = await stage.settle(Promise.all(["a", "b"].map((name) => acquireLock(client, name))));
    await stage.fill(client);
    const full = await stage.failure(one!.commitAndRelease(op.put("x", "1")));
    expect(full).toMatchObject({ code: "NO_SPACE", outcome: "rejected" });
    expect(await stage.failure(two!.commitAndRelease("put" as never))).toMatchObject({ code: "INVALID_REQUEST" });
    expect(await stage.settle(Promise.all([keysOf(client), leasesOf(client)]))).toEqual([[], 0]);
  });

  test.each([
    new StoreError("TIMEOUT", { outcome: "unknown" }),
    new StoreError("RESULT_EVICTED", { outcome: "applied" }),
  ])("$code is an unknown outcome, and the keys that the commit has deleted are no loss", async (error) => {
    const { client } = await member();
    const caught = await withLock(client, "locks/a", (lock) => {
      interceptTxn(client, (send) => send().then(() => Promise.reject(error)));
      return failure(lock.commitAndRelease(op.put("a", "1")));
    });
    expect(caught).toMatchObject({ code: error.code, outcome: "unknown" });
    expect([await keysOf(client), await leasesOf(client)]).toEqual([["a"], 0]);
  });

  test.each([
    new StoreError("RESULT_EVICTED", { outcome: "applied" }),
    undecodableResponse(new Error("a new field"), false),
  ])("$code may hide a lost lock, so the error does not say that the write was applied", async (error) => {
    const { client } = await member();
    const lock = await acquireLock(client, "locks/a");
    interceptTxn(client, async (send) => {
      await client.delete("locks/a/", { prefix: true });
      await send();
      throw error;
    });
    const caught = await failure(lock.commitAndRelease(op.put("a", "1")));
    expect(await keysOf(client)).toEqual([]);
    expect(caught).toMatchObject({ code: error.code, outcome: "unknown" });
    expect(caught.message).not.toContain("was applied");
  });

  test.each(["RESULT_TOO_LARGE", "RESPONSE_TOO_LARGE"] as const)("%s keeps the outcome applied", async (code) => {
    const { client } = await member();
    const lock = await acquireLock(client, "locks/a");
    interceptTxn(client, (send) => send().then(() => Promise.reject(new StoreError(code, { outcome: "applied" }))));
    expect(await failure(lock.commitAndRelease(op.put("a", "1")))).toMatchObject({ code, outcome: "applied" });
  });
});

describe("the release never overtakes the write", () => {
  test.each<[string, (lock: LockHandle, client: Client) => Promise<unknown>]>([
    ["release()", (lock) => lock.release()],
    ["the end of its scope", (lock) => lock[Symbol.asyncDispose]()],
    ["close() of the client", (_, client) => client.close()],
  ])("%s waits, also in a listener of the signal, and the lease is renewed meanwhile", async (_, end) => {
    const stage = await Stage.open(902);
    const [client, other] = [await closingClient(stage), await stage.client()];
    const lock = await stage.settle(acquireLock(client, "locks/a", { ttl: 2 }));
    const next = withLock(other.client, "locks/a", () => other.client.getText("a"));
    interceptTxn(client, (send) => sleep(stage.world.clock, 6_000).then(send));
    const ended = Promise.withResolvers<unknown>();
    lock.signal.addEventListener("abort", () => ended.resolve(end(lock, client)));
    await stage.settle(Promise.all([lock.commitAndRelease(op.put("a", "1")), ended.promise]));
    expect(await stage.settle(next)).toBe("1");
  });

  test("withLock waits for a commit that its function has not awaited", async () => {
    const { client } = await member();
    expect(await withLock(client, "locks/a", (lock) => [void lock.commitAndRelease(op.put("a", "1"))])).toHaveLength(1);
    expect(await keysOf(client)).toEqual(["a"]);
  });
});

describe("the empty lease", () => {
  test("is revoked with the client's next write, or else within a second", async () => {
    const stage = await Stage.open(903);
    const { client } = await stage.client();
    const commit = () => withLock(client, "locks/a", (lock) => lock.commitAndRelease(op.put("a", "1")));
    const leases = () => stage.settle(leasesOf(client));
    for (let i = 0; i < 5; i++) await stage.settle(commit());
    expect(await leases()).toBe(1);
    await stage.settle(client.put("b", ""));
    expect(await leases()).toBe(0);
    await stage.settle(commit());
    await stage.settle(sleep(stage.world.clock, 1_050));
    expect(await leases()).toBe(0);
    expect(client.host.sessions.isEmpty).toBe(true);
  });

  test.each(["after", "before"])("is revoked by a close() that begins %s the commit", async (when) => {
    const stage = await Stage.open(904);
    const embedded = await member();
    const backends = [
      { client: await closingClient(stage), other: (await stage.client()).client, settle: stage.settle.bind(stage) },
      { client: embedded.client, other: embedded.node.client(), settle: <T>(promise: Promise<T>) => promise },
    ];
    for (const { client, other, settle } of backends) {
      const locked = withLock(client, "locks/a", (lock) => {
        if (when === "before") void client.close();
        return lock.commitAndRelease(op.put("a", "1"));
      });
      await settle(locked.then(() => client.close()));
      expect(await settle(Promise.all([keysOf(other), leasesOf(other)]))).toEqual([["a"], 0]);
    }
  });

  test("delays a close() without a quorum by at most 200 ms", async () => {
    const stage = await Stage.open(907);
    const client = await closingClient(stage);
    await stage.settle(withLock(client, "locks/a", (lock) => lock.commitAndRelease(op.put("a", "1"))));
    for (const name of stage.cluster.names) stage.world.host(name).pause();
    const startedAt = stage.now;
    await stage.settle(client.close());
    expect(stage.now - startedAt).toBeLessThan(201);
  });
});

describe("a leader", () => {
  test("ends its term, and campaigns again only if it had lost the leadership", async () => {
    const stage = await Stage.open(905);
    const { client, host } = await stage.client();
    let runs = 0;
    const lead = async ({ commitAndRelease, session }: LockHandle): Promise<number> => {
      runs += 1;
      if (runs === 1) await client.lease.revoke(session.lease);
      // The session ends by the client's clock, but its key still exists.
      if (runs === 2) session.orphan();
      await commitAndRelease(op.put(`runs/${runs}`, host.name));
      return runs;
    };
    expect(await stage.settle(withLeadership(client, "locks/a", lead))).toBe(3);
    expect(await stage.settle(keysOf(client))).toEqual(["runs/3"]);
  });

  test("of a shard ends its term, and runs again with a new fencing token", async () => {
    const stage = await Stage.open(906);
    const { client } = await stage.client();
    const stop = new AbortController();
    const runs: { readonly token: number; readonly isAborted: boolean }[] = [];
    const work = async (shard: string, { commitAndRelease, fencingToken: token, signal }: LockHandle) => {
      const committing = commitAndRelease(op.put(`cursors/${shard}`, String(token)));
      const isAborted = signal.aborted;
      await committing;
      if (runs.push({ token, isAborted }) === 3) stop.abort();
    };
    await stage.settle(withShards(client, "locks/shards", ["a"], work, { signal: stop.signal }));
    expect(new Set(runs.map(({ token }) => token)).size).toBe(3);
    expect(runs.map(({ isAborted }) => isAborted)).toEqual([true, true, true]);
    expect(await stage.settle(client.getText("cursors/a"))).toBe(String(runs[2]!.token));
  });
});
