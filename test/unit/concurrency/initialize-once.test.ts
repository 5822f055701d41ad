import { describe, expect, test } from "vitest";
import { op } from "../../../src/client/txn.ts";
import { initializeOnce } from "../../../src/concurrency/initialize-once.ts";
import type { LockHandle } from "../../../src/concurrency/locks/handle.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { sleep } from "../../../src/platform/clock.ts";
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
    expect(await initializeOnce(client, "setup", () => client.put("config", "1"))).toBe(true);
  });

  test.each(["signal", "close"])("records nothing if the function returns for its aborted signal: %s", async (how) => {
    const { client, node } = await member();
    const [own, stop] = [node.client(), new AbortController()];
    const stopEarly = async ({ signal }: LockHandle): Promise<void> => {
      if (how === "signal") stop.abort();
      else void own.close();
      expect(signal.aborted).toBe(true);
    };
    const error = await failure(initializeOnce(own, "setup", stopEarly, { signal: stop.signal }));
    expect(error).toMatchObject({ code: "CANCELLED", outcome: "unknown" });
    expect(error.message).toContain('"setup" is not recorded');
    expect(await initializeOnce(client, "setup", () => {})).toBe(true);
  });

  test("records a function that has not read its aborted signal", async () => {
    const { client } = await member();
    const stop = new AbortController();
    expect(await initializeOnce(client, "setup", () => stop.abort(), { signal: stop.signal })).toBe(true);
  });

  test("a function that writes below its name can be awaited and repeated", async () => {
    const stage = await Stage.open(432);
    const { client } = await stage.client();
    const setUp = async (): Promise<void> => {
      await client.put("tenants/42/limit", "100");
      await sleep(client.host.clock, 1_000);
    };
    const oops = new Error("oops");
    const failing = initializeOnce(client, "tenants/42", () => setUp().then(() => Promise.reject(oops)));
    expect(await stage.settle(failing.catch((error: unknown) => error))).toBe(oops);
    const calls = [1, 2].map(() => initializeOnce(client, "tenants/42", setUp).catch(String));
    expect((await stage.settle(Promise.all(calls))).sort()).toEqual([false, true]);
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
    const mutex = new Mutex(session, "setup/.lock");
    await mutex.lock();
    const waiting = initializeOnce(client, "setup", () => {}, { timeoutMs: 50 });
    expect(await failure(waiting)).toMatchObject({ code: "DEADLINE_EXCEEDED" });
    await mutex.unlock();
    await initializeOnce(client, "setup", () => {});
    await mutex.lock();
    expect((await client.get("setup")).kvs[0]?.text()).toMatch(/^[0-9]+$/);
  });
});

describe("a scheduled job with skipIfRunning", () => {
  async function open(seed: number, expireAfter = 3_600) {
    const stage = await Stage.open(seed);
    const servers = [await stage.client(), await stage.client(), await stage.client()];
    const log: string[] = [];
    /** Server `i` starts a run that takes `ms`. */
    const start = (i: number, run: number, ms: number): Promise<boolean> => {
      const { client } = servers[i]!;
      const job = async (): Promise<void> => {
        log.push(`${i} starts ${run}`);
        await sleep(client.host.clock, ms);
        log.push(`${i} ends ${run}`);
      };
      return initializeOnce(client, `runs/${run}`, job, { expireAfter, skipIfRunning: "locks/job" });
    };
    const records = async (): Promise<string[]> =>
      (await stage.settle(servers[2]!.client.get("runs/", { prefix: true }))).kvs.map((kv) =>
        kv.text().replace(/^\d+$/, "done"),
      );
    // A process that never resumes has crashed.
    const crash = (i: number): void => servers[i]!.host.pause();
    return { stage, log, start, records, crash };
  }

  test("runs once, and is skipped on all servers while the previous run is active", async () => {
    const { stage, log, start, records } = await open(690);
    const first = Promise.all([0, 1, 2].map((i) => start(i, 1, 12_000)));
    await stage.world.runFor(2_000);
    const startedAt = stage.now;
    expect(await stage.settle(Promise.all([0, 1].map((i) => start(i, 2, 10))))).toEqual([false, false]);
    expect(stage.now - startedAt).toBeLessThan(6_000);
    expect((await stage.settle(first)).filter(Boolean)).toHaveLength(1);
    // This server is late.
    expect(await stage.settle(start(2, 2, 10))).toBe(false);
    expect(await stage.settle(start(2, 3, 10))).toBe(true);
    expect(log.map((line) => line.slice(2))).toEqual(["starts 1", "ends 1", "starts 3", "ends 3"]);
    expect(await records()).toEqual(["done", "skipped", "done"]);
  });

  test.each([100, 3_000, 3_500, 7_000])(
    "runs again if its server crashes after %i ms, before the next run",
    async (ms) => {
      const { stage, log, start, records, crash } = await open(691);
      start(0, 1, 60_000).catch(() => {});
      await stage.world.runFor(50);
      const again = start(1, 1, 10);
      await stage.world.runFor(ms);
      crash(0);
      await stage.world.runFor(50);
      expect(await stage.settle(Promise.all([again, start(2, 2, 10)]))).toEqual([true, true]);
      expect(log).toEqual(["0 starts 1", "1 starts 1", "1 ends 1", "2 starts 2", "2 ends 2"]);
      expect(await records()).toEqual(["done", "done"]);
    },
  );

  test("is not skipped for a crashed run whose lease a new leader has extended", async () => {
    const { stage, start, crash } = await open(692);
    start(0, 1, 60_000).catch(() => {});
    await stage.world.runFor(50);
    crash(0);
    const next = start(1, 2, 10);
    await stage.world.runFor(4_000);
    stage.cluster.kill(stage.cluster.leader!, "process");
    expect(await stage.settle(next)).toBe(true);
  });

  test("that has crashed runs again, even if the next run gets the lock first", async () => {
    const { stage, log, start, records, crash } = await open(693);
    start(0, 1, 60_000).catch(() => {});
    await stage.world.runFor(50);
    crash(0);
    const next = start(2, 2, 8_000);
    await stage.world.runFor(50);
    expect(await stage.settle(Promise.all([start(1, 1, 10), next]))).toEqual([true, true]);
    expect(log.slice(1)).toEqual(["2 starts 2", "2 ends 2", "1 starts 1", "1 ends 1"]);
    expect(await records()).toEqual(["done", "done"]);
  });

  test("that has crashed is not skipped by a server that arrives during the next run", async () => {
    const { stage, log, start, records, crash } = await open(694);
    start(0, 1, 60_000).catch(() => {});
    await stage.world.runFor(50);
    crash(0);
    const next = start(2, 2, 20_000);
    await stage.world.runFor(12_000);
    expect(await stage.settle(Promise.all([start(1, 1, 10), next]))).toEqual([true, true]);
    expect(log.slice(1)).toEqual(["2 starts 2", "2 ends 2", "1 starts 1", "1 ends 1"]);
    expect(await records()).toEqual(["done", "done"]);
  });

  test("that has finished does not run again behind a run that outlasts its record", async () => {
    const { stage, log, start } = await open(695, 30);
    const first = start(0, 1, 1_000);
    await stage.world.runFor(50);
    const next = start(2, 2, 40_000);
    await stage.world.runFor(50);
    expect(await stage.world.settle(Promise.all([first, next, start(1, 1, 10)]), 100_000)).toEqual([true, true, false]);
    expect(log).toEqual(["0 starts 1", "0 ends 1", "2 starts 2", "2 ends 2"]);
  });

  test.each(["", "runs", "runs/1"])("rejects the lock %j", async (skipIfRunning) => {
    const { client, asked } = await member();
    expect((await failure(initializeOnce(client, "runs/1", () => {}, { skipIfRunning }))).code).toBe("INVALID_REQUEST");
    expect(asked()).toEqual([]);
  });
});
