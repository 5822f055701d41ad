import { describe, expect, test } from "vitest";
import { op } from "../../../src/client/txn.ts";
import { initializeOnce } from "../../../src/concurrency/initialize-once.ts";
import { Mutex } from "../../../src/concurrency/mutex.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";

describe("initializeOnce", () => {
  test("with ten concurrent callers, one runs the function and the others wait for it", async () => {
    const { client } = await member();
    let runs = 0;
    let done = false;
    const all = Array.from({ length: 10 }, async () => {
      const mine = await initializeOnce(client, "setup", async ({ isOwner }) => {
        runs += 1;
        await client.txn().if(isOwner()).then(op.put("config", "1")).commit();
        done = true;
      });
      expect(done).toBe(true);
      return mine;
    });
    expect((await Promise.all(all)).filter(Boolean)).toHaveLength(1);
    expect(runs).toBe(1);
    const { kvs } = await client.get("", { prefix: true });
    expect(kvs.map((kv) => kv.keyText())).toEqual(["config", "setup"]);
    expect((await client.lease.list()).leases).toEqual([]);
    expect(await initializeOnce(client, "setup", () => expect.fail("done already"))).toBe(false);
  });

  test("a caller that fails gets its own error, and another may try", async () => {
    const { client } = await member();
    const oops = new Error("oops");
    await expect(
      initializeOnce(client, "setup", () => {
        throw oops;
      }),
    ).rejects.toBe(oops);
    expect(await initializeOnce(client, "setup", () => {})).toBe(true);
  });

  test("another caller takes over from one that stalls halfway, whose late write is fenced off", async () => {
    const stage = await Stage.open(431);
    const one = await stage.client();
    const two = await stage.client();
    let begun = 0;
    const first = initializeOnce(
      one.client,
      "setup",
      async ({ isOwner, fencingToken }) => {
        begun = fencingToken;
        one.host.pause(); // Simulates a process pause at this point.
        const { succeeded } = await one.client.txn().if(isOwner()).then(op.put("config", "first")).commit();
        expect(succeeded).toBe(false);
      },
      { ttl: 3 },
    );
    await stage.world.until(() => begun > 0, 10_000);
    const mine = await stage.settle(
      initializeOnce(
        two.client,
        "setup",
        async ({ isOwner, fencingToken }) => {
          expect(fencingToken).toBeGreaterThan(begun);
          await two.client.txn().if(isOwner()).then(op.put("config", "second")).commit();
        },
        { ttl: 3 },
      ),
    );
    expect(mine).toBe(true);
    one.host.resume();
    expect(await stage.settle(first)).toBe(false);
    expect((await stage.settle(two.client.get("config"))).kvs[0]?.text()).toBe("second");
    expect((await stage.settle(two.client.get("setup"))).count).toBe(1);
  });

  test("a caller that lost the lock before recording completion fails, and another may run", async () => {
    const { client } = await member();
    const lost = initializeOnce(client, "setup", async () => {
      const { leases } = await client.lease.list();
      await client.lease.revoke(leases[0]!);
    });
    expect(await failure(lost)).toMatchObject({ code: "SESSION_LOST", outcome: "unknown" });
    expect(await initializeOnce(client, "setup", () => {})).toBe(true);
  });

  test("its marker is not a contender for its lock, and a signal cancels the wait", async () => {
    const { client } = await member();
    await using session = await Session.open(client);
    const mutex = new Mutex(session, "setup");
    await mutex.lock();
    const waiting = initializeOnce(client, "setup", () => {}, { timeoutMs: 50 });
    expect(await failure(waiting)).toMatchObject({ code: "DEADLINE_EXCEEDED" });
    await mutex.unlock();
    await initializeOnce(client, "setup", () => {});
    await mutex.lock();
    expect((await client.get("setup")).kvs[0]?.text()).toMatch(/^[0-9]+$/);
  });
});
