import { describe, expect, test, vi } from "vitest";
import { StoreError } from "../../../src/base/errors.ts";
import { op } from "../../../src/client/txn.ts";
import type { LockHandle } from "../../../src/concurrency/locks/handle.ts";
import { withLeadership } from "../../../src/concurrency/locks/leadership.ts";
import { acquireLock, withLock } from "../../../src/concurrency/locks/lock.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { failure, member, Stage } from "../../support/lock-member.ts";
import { openNode } from "../../support/node.ts";

describe("withLock", () => {
  test("runs one function at a time, returns each result, and leaves nothing behind", async () => {
    const { client } = await member();
    let working = 0;
    const tokens: number[] = [];
    const results = await Promise.all(
      Array.from({ length: 10 }, (_, i) =>
        withLock(client, "jobs", async ({ fencingToken, isOwner }) => {
          expect(++working).toBe(1);
          tokens.push(fencingToken);
          const { succeeded } = await client
            .txn()
            .if(isOwner())
            .then(op.put("last", `${i}`))
            .commit();
          expect(succeeded).toBe(true);
          working -= 1;
          return i;
        }),
      ),
    );
    expect(results).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
    expect(tokens).toEqual(tokens.toSorted((a, b) => a - b));
    expect((await client.get("", { prefix: true })).kvs.map((kv) => kv.keyText())).toEqual(["last"]);
    expect((await client.lease.list()).leases).toEqual([]);
  });

  test("a name in a buffer that the caller reuses still names one lock, and one election", async () => {
    const { client } = await member();
    const queues = async (): Promise<string[]> =>
      (await client.get("", { prefix: true })).kvs.map((kv) => `${kv.keyText().split("/")[0]}=${kv.text()}`);
    const [name, value] = [Buffer.from("jobs"), Buffer.from("me")];
    const locked = withLock(client, name, queues);
    name.write("mine");
    expect(await locked).toEqual([expect.stringMatching(/^jobs=/)]);
    const leading = withLeadership(client, name, queues, { value });
    name.write("jobs");
    value.write("it");
    expect(await leading).toEqual(["mine=me"]);
  });

  test("releases the lock and rethrows if the function fails", async () => {
    const { client } = await member();
    const oops = new Error("oops");
    await expect(
      withLock(client, "jobs", () => {
        throw oops;
      }),
    ).rejects.toBe(oops);
    expect(await withLock(client, "jobs", () => "free")).toBe("free");
  });

  test("fails with an unknown outcome if the lock was lost before the function returned", async () => {
    const { client } = await member();
    const lost = withLock(client, "jobs", async ({ isOwner }) => {
      await client.lease.revoke((await client.lease.list()).leases[0]!);
      expect((await client.txn().if(isOwner()).commit()).succeeded).toBe(false);
    });
    expect(await failure(lost)).toMatchObject({ code: "SESSION_LOST", outcome: "unknown" });
  });

  test("the options limit the wait", async () => {
    const { client } = await member();
    await using lock = await acquireLock(client, "jobs");
    expect(await failure(withLock(client, "jobs", () => {}, { timeoutMs: 50 }))).toMatchObject({
      code: "DEADLINE_EXCEEDED",
    });
    const stop = new AbortController();
    const waiting = failure(acquireLock(client, "jobs", { signal: stop.signal }));
    stop.abort();
    expect(await waiting).toMatchObject({ code: "CANCELLED" });
    expect(await lock.release()).toBe(true);
    expect(await lock.release()).toBe(false);
  });

  test("without a quorum, a wait and a release fail soon after their timeouts", async () => {
    const stage = await Stage.open(771);
    const [one, two] = [await stage.client(), await stage.client()];
    const lock = await stage.settle(acquireLock(one.client, "jobs", { ttl: 60 }));
    let begun = stage.now;
    const waiting = failure(acquireLock(two.client, "jobs", { ttl: 60, timeoutMs: 3_000 }));
    await stage.world.runFor(1_000);
    for (const name of stage.cluster.names.slice(1)) stage.cluster.kill(name, "process");
    expect(await stage.settle(waiting)).toMatchObject({ code: "DEADLINE_EXCEEDED" });
    expect(stage.now - begun).toBeLessThan(3_300);
    begun = stage.now;
    expect(await stage.failure(lock.release())).toMatchObject({ code: "DEADLINE_EXCEEDED", outcome: "unknown" });
    expect(stage.now - begun).toBeLessThan(8_000);
  });

  test("the signal aborts before another process gets the lock, even if the release response is lost", async () => {
    const stage = await Stage.open(467);
    const [one, two] = [await stage.client(), await stage.client()];
    const { network } = stage.world;
    const lock = await stage.settle(acquireLock(one.client, "jobs"));
    const next = acquireLock(two.client, "jobs").then(() => lock.signal.aborted);
    await stage.world.runFor(1_000);
    for (const name of stage.cluster.names) network.cut(name, one.host.name);
    const released = lock.release();
    expect(await stage.settle(next)).toBe(true);
    for (const name of stage.cluster.names) network.heal(name, one.host.name);
    expect(await stage.settle(released)).toBe(true);
  });

  test("a lease revoked during the wait is replaced, and the wait continues", async () => {
    const { client } = await member();
    const lock = await acquireLock(client, "jobs");
    const waiting = withLock(client, "jobs", () => "mine");
    const own = (await client.lease.list()).leases[0]!;
    const watch = client.watch("jobs/", { prefix: true, startRevision: 1, noDelete: true });
    let contenders = 0;
    for await (const { events } of watch) {
      contenders += events.length;
      const waits = events.find(({ kv }) => kv.lease !== own);
      if (waits !== undefined && contenders === 2) await client.lease.revoke(waits.kv.lease);
      if (contenders === 3) break;
    }
    await lock.release();
    expect(await waiting).toBe("mine");
  });
});

test.each<[string, typeof withLeadership]>([
  ["lead", withLeadership],
  ["withLock", withLock],
])("%s returns the job's result if only the release response was lost", async (_, primitive) => {
  const stage = await Stage.open(466);
  const { client, host } = await stage.client();
  const { network } = stage.world;
  const request = client.send.bind(client);
  // As with `timeoutMs: 1_000` in the options of the client.
  vi.spyOn(client, "send").mockImplementation((sent, options) => request(sent, { timeoutMs: 1_000, ...options }));
  let runs = 0;
  const work = () => {
    for (const name of stage.cluster.names) network.cut(name, host.name);
    return ++runs;
  };
  const done = primitive(client, "job", work, { ttl: 60 });
  await stage.world.until(() => runs === 1, 10_000);
  await stage.world.runFor(1_500);
  for (const name of stage.cluster.names) network.heal(name, host.name);
  expect(await stage.settle(done)).toBe(1);
  expect(runs).toBe(1);
});

describe("withLeadership", () => {
  test("a partitioned leader is notified, another takes over, and the first campaigns again", async () => {
    const stage = await Stage.open(441);
    const one = await stage.client();
    const two = await stage.client();
    const led: string[] = [];
    const stop = new AbortController();
    const work =
      (name: string) =>
      ({ signal }: { signal: AbortSignal }) => {
        led.push(name);
        return new Promise<string>((resolve) => signal.addEventListener("abort", () => resolve(name)));
      };
    const first = withLeadership(one.client, "scheduler", work("one"), { ttl: 3, signal: stop.signal });
    await stage.world.until(() => led.length === 1, 10_000);
    const second = withLeadership(two.client, "scheduler", work("two"), { ttl: 3, value: "two", signal: stop.signal });
    await stage.world.runFor(5_000);
    expect(led).toEqual(["one"]);

    one.host.pause();
    await stage.world.until(() => led.length === 2, 10_000);
    one.host.resume();
    await stage.world.runFor(5_000);
    expect(led).toEqual(["one", "two"]);

    two.host.pause();
    await stage.world.until(() => led.length === 3, 10_000);
    expect(led).toEqual(["one", "two", "one"]);
    two.host.resume();
    await stage.world.runFor(1_000);
    const cancelled = failure(second);
    stop.abort();
    // The leader finishes its work, and the waiting candidate is cancelled.
    expect(await stage.settle(first)).toBe("one");
    expect(await stage.settle(cancelled)).toMatchObject({ code: "CANCELLED" });
  });

  test("a leader reruns its job after a full cluster outage, even if its calls failed meanwhile", async () => {
    const stage = await Stage.open(461);
    const { client } = await stage.client();
    let runs = 0;
    const work = async () => {
      runs += 1;
      for (let i = 0; i < 10; i++) {
        await client.put("work", String(i));
        await new Promise<void>((resolve) => client.host.clock.after(1_000, resolve));
      }
      return "done";
    };
    const leading = withLeadership(client, "job", work, { ttl: 60 });
    await stage.world.until(() => runs === 1, 10_000);
    for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
    await stage.world.runFor(8_000);
    for (const name of stage.cluster.names) stage.cluster.start(name);
    expect(await stage.settle(leading)).toBe("done");
    expect(runs).toBe(2);
  });

  test("warns of each error after which the job runs again, and of each loss", async () => {
    const stage = await Stage.open(465);
    const { client } = await stage.client();
    const warn = vi.spyOn(client.host, "warn").mockImplementation(() => {});
    await stage.settle(acquireLock(client, "busy"));
    const lose = async (): Promise<void> => {
      await client.delete("job/", { prefix: true });
      await sleep(client.host.clock, 1_000);
    };
    const runs: ((leadership: LockHandle) => Promise<unknown>)[] = [
      () => withLock(client, "busy", () => {}, { timeoutMs: 500 }),
      () => lose().then(() => Promise.reject(new Error("the mail server is down"))),
      ({ signal }) => lose().then(() => signal.throwIfAborted()),
      ({ signal }) => lose().then(() => client.get("a", { signal })),
      lose,
      async () => "done",
    ];
    expect(await stage.settle(withLeadership(client, "job", (leadership) => runs.shift()!(leadership)))).toBe("done");
    expect(warn.mock.calls.map(([message]) => message)).toEqual([
      expect.stringMatching(/"job" campaigns again.*"busy" has timed out/),
      expect.stringMatching(/"job" campaigns again.*the mail server is down/),
      ...Array(3).fill(expect.stringMatching(/"job" campaigns again.*has lost the leadership.*was deleted/)),
    ]);
  });

  test.each(["key", "lease"])("campaigns again if a fence shows the loss of its %s before the signal", async (lost) => {
    const stage = await Stage.open(466);
    const { client } = await stage.client();
    const seen: unknown[] = [];
    const leading = withLeadership(client, "job", async ({ isOwner, session, signal }) => {
      if (seen.length > 0) return "ran again";
      await (lost === "key" ? client.delete("job/", { prefix: true }) : client.lease.revoke(session.lease));
      const { succeeded } = await client.txn().if(isOwner()).commit();
      seen.push({ succeeded, aborted: signal.aborted });
      throw new Error("the lock was lost");
    });
    expect(await stage.settle(leading.catch(String))).toBe("ran again");
    expect(seen).toEqual([{ succeeded: false, aborted: false }]);
  });

  test.each([
    { runs: "short short short short", last: 3 },
    { runs: "short short outage short short short short", last: 6 },
    { runs: "short short long short short short short", last: 6 },
  ])("a job that deletes its own key fails at the third short run in a row: $runs", async ({ runs, last }) => {
    const stage = await Stage.open(467);
    const { client } = await stage.client();
    let count = 0;
    const leading = withLeadership(client, "job/leader", async () => {
      const run = runs.split(" ")[count++];
      if (run === undefined) return "never failed";
      if (run === "outage") throw new StoreError("NO_LEADER");
      if (run === "long") await sleep(client.host.clock, 60_000);
      await client.delete("job/", { prefix: true });
      throw new Error(`run ${count} has failed`);
    });
    expect(await stage.world.settle(leading.catch(String), 120_000)).toBe(`Error: run ${last} has failed`);
  });

  test("many lost leaderships get ten warnings, and one for the rest", async () => {
    const warnings: string[] = [];
    const log = { debug() {}, info() {}, error() {}, warn: (_: object, text: string) => void warnings.push(text) };
    const client = (await openNode({ log })).client();
    const allLead = Promise.withResolvers<void>();
    const deleted = allLead.promise.then(() => client.delete("jobs/", { prefix: true }));
    let runs = 0;
    const job = async (): Promise<void> => {
      if (++runs === 63) allLead.resolve();
      await deleted;
    };
    await Promise.all(Array.from({ length: 63 }, (_, i) => withLeadership(client, `jobs/${i}`, job, { ttl: 600 })));
    await client.close();
    const losses = warnings.filter((text) => text.includes("has lost the leadership"));
    expect(losses).toHaveLength(11);
    expect(losses.at(-1)).toContain("and 52 more");
  });

  test("a finished job is not rerun because the release gets no response", async () => {
    const stage = await Stage.open(462);
    const { client } = await stage.client();
    let runs = 0;
    const leading = withLeadership(
      client,
      "job",
      () => {
        for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
        return ++runs;
      },
      { ttl: 60 },
    );
    await stage.world.until(() => runs === 1, 10_000);
    await stage.world.runFor(10_000);
    for (const name of stage.cluster.names) stage.cluster.start(name);
    expect(await stage.settle(leading)).toBe(1);
    expect(runs).toBe(1);
  });

  test("a finished job is not rerun because the lease expires before any response", async () => {
    const stage = await Stage.open(463);
    const { client, host } = await stage.client();
    const { network } = stage.world;
    let runs = 0;
    const work = () => {
      for (const name of stage.cluster.names) {
        network.cut(host.name, name);
        network.cut(name, host.name);
      }
      return ++runs;
    };
    const leading = withLeadership(client, "job", work, { ttl: 2 });
    await stage.world.until(() => runs === 1, 10_000);
    await stage.world.runFor(4_000);
    for (const name of stage.cluster.names) {
      network.heal(host.name, name);
      network.heal(name, host.name);
    }
    expect(await stage.settle(leading)).toBe(1);
    expect(runs).toBe(1);
  });

  test("a cancelled leader returns its result, even if the release gets no response", async () => {
    const stage = await Stage.open(464);
    const { client } = await stage.client();
    const stop = new AbortController();
    const work = () => {
      for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
      stop.abort();
      return "done";
    };
    expect(await stage.settle(withLeadership(client, "job", work, { ttl: 60, signal: stop.signal }))).toBe("done");
  });

  test("a job that resigns is done when it returns", async () => {
    const { client } = await member();
    let runs = 0;
    const work = async (leadership: LockHandle) => {
      if (++runs > 1) throw new Error("again");
      return leadership.release();
    };
    expect(await withLeadership(client, "job", work)).toBe(true);
    expect(await withLock(client, "job", (lock) => lock.release())).toBe(true);
  });

  test("a job that resigns and then fails on its aborted signal is not rerun", async () => {
    const { client } = await member();
    let runs = 0;
    const work = async (leadership: LockHandle) => {
      if (++runs > 1) return;
      const { signal } = leadership;
      const stopped = new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
      await Promise.all([stopped, leadership.release()]);
    };
    expect(await failure(withLeadership(client, "job", work))).toMatchObject({ code: "CANCELLED" });
    expect(runs).toBe(1);
  });

  test("a job that stops on a lost session is rerun, even if the lease still exists", async () => {
    const stage = await Stage.open(468);
    const { client } = await stage.client();
    const stop = new AbortController();
    let runs = 0;
    const work = ({ signal }: LockHandle) => {
      runs += 1;
      return new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve()));
    };
    const leading = withLeadership(client, "job", work, { ttl: 3, signal: stop.signal });
    await stage.world.until(() => runs === 1, 10_000);
    for (const name of stage.cluster.names) stage.cluster.kill(name, "process");
    await stage.world.runFor(4_000);
    // The cluster's new leader resets all leases to their full TTL.
    for (const name of stage.cluster.names) stage.cluster.start(name);
    await stage.world.runFor(20_000);
    expect(runs).toBe(2);
    stop.abort();
    await stage.settle(leading);
  });

  test("a job that fails on another lost session of its own does not keep the cluster busy", async () => {
    const stage = await Stage.open(470);
    const { client } = await stage.client();
    const other = await stage.settle(Session.open(client));
    await stage.settle(other.close());
    const stop = new AbortController();
    let runs = 0;
    const work = () => {
      runs += 1;
      other.assertHeld();
    };
    const leading = failure(withLeadership(client, "job", work, { signal: stop.signal }));
    await stage.world.runFor(10_000);
    stop.abort();
    await stage.settle(leading);
    expect(runs).toBeLessThan(100);
  });

  test.each(["LOCK_RELEASED", "ELECTION_NOT_LEADER"] as const)(
    "%s from another lock inside the job fails the call",
    async (code) => {
      const { client } = await member();
      let runs = 0;
      const work = () => {
        if (++runs > 1) return;
        throw new StoreError(code);
      };
      expect(await failure(withLeadership(client, "job", work))).toMatchObject({ code });
    },
  );

  test("a leader that fails passes leadership to the next candidate", async () => {
    const { client } = await member();
    const oops = new Error("oops");
    await expect(withLeadership(client, "scheduler", () => Promise.reject(oops))).rejects.toBe(oops);
    expect(await withLeadership(client, "scheduler", () => "done")).toBe("done");
    expect((await client.lease.list()).leases).toEqual([]);
  });
});

describe("withLeadership in a full store", () => {
  async function open() {
    const stage = await Stage.open(480);
    const { client } = await stage.client();
    return { stage, client, warn: vi.spyOn(client.host, "warn").mockImplementation(() => {}) };
  }

  test("warns once, and campaigns with a backoff until there is space", async () => {
    const { stage, client, warn } = await open();
    const free = await stage.fill(client);
    const send = vi.spyOn(client, "send");
    const leading = withLeadership(client, "job", () => "done");
    await stage.world.runFor(30_000);
    expect(send.mock.calls.length).toBeLessThan(70);
    await free();
    expect(await stage.world.settle(leading, 1_100)).toBe("done");
    expect(warn.mock.calls).toEqual([
      [
        expect.stringContaining('election "job" waits until the store has space'),
        "no space",
        expect.stringContaining('"job"'),
      ],
    ]);
  });

  test("reruns a function that has found the store full, with a new timeout each time that it fills", async () => {
    const { stage, client, warn } = await open();
    let runs = 0;
    let isDone = false;
    const work = async () => {
      for (runs += 1; !isDone; await sleep(client.host.clock, 1_000)) await client.put("work", "");
    };
    const leading = withLeadership(client, "job", work, { timeoutMs: 10_000 });
    for (const _ of [1, 2]) {
      await stage.world.runFor(65_000);
      const free = await stage.fill(client);
      await stage.world.runFor(5_000);
      await free();
    }
    await stage.world.runFor(2_000);
    isDone = true;
    await stage.settle(leading);
    expect([runs, warn.mock.calls.length]).toEqual([3, 2]);
  });

  test("stops waiting at its timeout, and at its signal", async () => {
    const { stage, client } = await open();
    await stage.fill(client);
    const stop = new AbortController();
    const cancelled = failure(withLeadership(client, "job", () => {}, { signal: stop.signal }));
    const late = failure(withLeadership(client, "job", () => {}, { timeoutMs: 3_000 }));
    expect(await stage.world.settle(late, 3_201)).toMatchObject({
      code: "DEADLINE_EXCEEDED",
      outcome: "rejected",
      cause: { code: "NO_SPACE" },
    });
    stop.abort();
    expect(await stage.world.settle(cancelled, 201)).toMatchObject({ code: "CANCELLED" });
  });

  test("times out if only the function keeps failing", async () => {
    const { stage, client, warn } = await open();
    const work = vi.fn(() => Promise.reject(new StoreError("NO_SPACE")));
    const late = failure(withLeadership(client, "job", work, { timeoutMs: 5_000 }));
    expect(await stage.world.settle(late, 5_500)).toMatchObject({ code: "SESSION_LOST", outcome: "unknown" });
    expect(work.mock.calls.length).toBeLessThan(15);
    expect(warn).toHaveBeenCalledOnce();
  });
});
