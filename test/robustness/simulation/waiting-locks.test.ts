/** The budget for the waiting lock calls of a process (docs/internals/design/memory.md#waiting-locks). */
import { expect, onTestFinished, test } from "vitest";
import { LOCK_CALL_BYTES, WaitingLocks } from "../../../src/client/waiting-locks.ts";
import {
  acquireLock,
  acquireReadLock,
  acquireSemaphore,
  type Client,
  Election,
  initializeOnce,
  Mutex,
  putEphemeral,
  Session,
  type SharedLockHandle,
  StoreError,
  tryAcquireLock,
  withLeadership,
  withLock,
  withSemaphore,
} from "../../../src/index.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { SimulatedCluster, simulatedClient } from "../../../src/testing/cluster.ts";
import { budget } from "../../support/budget.ts";
import { failure, Stage } from "../../support/lock-member.ts";

const FULL = { code: "TOO_MANY_REQUESTS", outcome: "rejected", message: expect.stringContaining("timeoutMs") };
const nothing = (): void => {};

/** Two clients of one process, which has memory for this many calls with a short name. */
async function open(seed: number, calls: number) {
  const stage = await Stage.open(seed);
  const waitingLocks = new WaitingLocks((calls + 0.1) * LOCK_CALL_BYTES);
  const urls = stage.cluster.names.map(SimulatedCluster.clientUrl);
  const connect = async (name: string): Promise<Client> => {
    const client = await simulatedClient(stage.world, name, urls, () => ({ waitingLocks, awaitsCleanups: false }));
    onTestFinished(() => client.close());
    return client;
  };
  const outage = (): (() => void) => {
    const names = stage.cluster.names.slice(1);
    for (const name of names) stage.cluster.kill(name, "process");
    return () => {
      for (const name of names) stage.cluster.start(name);
    };
  };
  return { stage, client: await connect("one"), other: await connect("two"), outage };
}

test("a call beyond the budget fails at once, and writes nothing", async () => {
  const { stage, client, other } = await open(1, 2);
  const session = await stage.settle(Session.open(client));
  // Holders do not count.
  const holder = await stage.settle(acquireLock(client, "held"));
  await stage.settle(new Mutex(session, "also held").lock());
  const waiting = [withLock(client, "held", nothing), withLock(other, "held", nothing)];
  await stage.world.runFor(1_000);
  const { revision } = (await stage.settle(client.get("a"))).header;
  const startedAt = stage.now;
  for (const call of [
    () => acquireLock(client, "free"),
    () => tryAcquireLock(other, "free"),
    () => acquireSemaphore(client.namespace("app/"), "free", 2),
    () => acquireReadLock(client, "free"),
    () => new Mutex(session, "free").lock(),
  ]) {
    expect(await stage.failure(call())).toMatchObject(FULL);
  }
  expect(stage.now).toBe(startedAt);
  expect((await stage.settle(client.get("a"))).header.revision).toBe(revision);
  await stage.settle(Promise.all([holder.release(), ...waiting]));
  await stage.settle(withLock(client, "free", nothing));
});

test("more names and longer names count more, but a single call always fits", async () => {
  const { stage, client } = await open(2, 2);
  for (const names of [["a", "b", "c", "d"], "a".repeat(10_000)]) {
    const large = withLock(client, names, nothing);
    expect(await stage.failure(withLock(client, "e", nothing))).toMatchObject(FULL);
    await stage.settle(large);
  }
});

test("elections, initializations and ephemeral keys are exempt", async () => {
  const { stage, client } = await open(3, 1);
  const holder = await stage.settle(acquireLock(client, "held"));
  const waiting = withLock(client, "held", nothing);
  const session = await stage.settle(Session.open(client));
  const calls = Promise.allSettled([
    withLeadership(client, "a", nothing),
    new Election(session, "b").campaign("me"),
    initializeOnce(client, "c", nothing),
    putEphemeral(client, "d", ""),
  ]);
  expect((await stage.settle(calls)).filter(({ status }) => status === "rejected")).toEqual([]);
  await stage.settle(Promise.all([holder.release(), waiting]));
});

test("an admitted call keeps its share when it starts over after an outage", async () => {
  const { stage, client, outage } = await open(4, 2);
  await stage.settle(acquireLock(client, "held"));
  const waiting = Promise.all([1, 2].map((i) => withLock(client, "held", () => i)));
  await stage.world.runFor(1_000);
  const heal = outage();
  for (let i = 0; i < 30; i++) {
    await stage.world.runFor(1_000);
    expect(await stage.failure(withLock(client, "free", nothing))).toMatchObject(FULL);
  }
  heal();
  expect(await stage.settle(waiting)).toEqual([1, 2]);
});

test("a call that has timed out in an outage counts until it has left its queue", async () => {
  const { stage, client, outage } = await open(5, 3);
  await stage.settle(withLock(client, "first", nothing));
  const heal = outage();
  const codes: string[] = [];
  for (let i = 0; i < 8; i++) codes.push((await stage.failure(withLock(client, "a", nothing, { timeoutMs: 1 }))).code);
  expect([codes[0], codes.at(-1)]).toEqual(["DEADLINE_EXCEEDED", "TOO_MANY_REQUESTS"]);
  heal();
  await stage.world.runFor(20_000);
  await stage.settle(Promise.all(["b", "c", "d"].map((name) => withLock(client, name, nothing))));
});

test.each(Array.from({ length: budget(4, 100) }, (_, i) => 100 + i))(
  "with a tiny budget and outages, there is no second holder and no deadlock (seed %i)",
  async (seed) => {
    const calls = 1 + (seed % 4);
    const { stage, client, other, outage } = await open(seed, calls);
    const { clock, random } = client.host;
    const below = (n: number): number => Math.floor(random.next() * n);
    const holders = new Map(["a", "b", "two"].map((name) => [name, new Set<Pick<SharedLockHandle, "signal">>()]));
    const counts = { held: 0, rejected: 0 };
    const hold = async (names: readonly string[], lock: Pick<SharedLockHandle, "signal">): Promise<void> => {
      counts.held += 1;
      for (const name of names) {
        const valid = [...holders.get(name)!.add(lock)].filter(({ signal }) => !signal.aborted);
        expect(valid.length).toBeLessThanOrEqual(name === "two" ? 2 : 1);
      }
      await sleep(clock, below(200));
      for (const name of names) holders.get(name)!.delete(lock);
    };
    const steps: ((by: Client, options: { readonly timeoutMs: number | undefined }) => Promise<unknown>)[] = [
      (by, options) => withLock(by, "a", (lock) => hold(["a"], lock), options),
      (by, options) => withLock(by, ["a", "b"], (lock) => hold(["a", "b"], lock), options),
      (by, options) => withSemaphore(by, "two", 2, (permit) => hold(["two"], permit), options),
      // The holder needs a share of the budget, which its own waiters may have taken.
      (by, options) => withLock(by, "b", () => withSemaphore(by, "two", 2, (one) => hold(["two"], one)), options),
      async (by, options) => {
        await using session = await Session.open(by, { ttl: 10 });
        const mutex = new Mutex(session, "a");
        await mutex.lock(options);
        await hold(["a"], { signal: mutex.signal });
      },
    ];
    const work = async (by: Client): Promise<void> => {
      for (let i = 0; i < 15; i++) {
        await sleep(clock, below(2_000));
        await steps[below(steps.length)]!(by, { timeoutMs: [undefined, 50, 2_000][below(3)] }).catch((error) => {
          if (!StoreError.is(error) || error.code === "INTERNAL") throw error;
          if (error.code === "TOO_MANY_REQUESTS") counts.rejected += 1;
        });
      }
    };
    const disturb = async (): Promise<void> => {
      await sleep(clock, below(10_000));
      const heal = outage();
      await sleep(clock, below(15_000));
      heal();
    };
    const workers = Array.from({ length: 12 }, (_, i) => work(i % 2 === 0 ? client : other));
    await stage.world.settle(Promise.all([disturb(), ...workers]), 600_000);
    expect(Math.min(counts.held, counts.rejected)).toBeGreaterThan(0);
    // The whole budget is free again, and no more than that.
    await stage.world.runFor(30_000);
    const last = Array.from({ length: calls }, () => withLock(client, "a", nothing).catch(String));
    const beyond = failure(withLock(client, "a", nothing));
    expect(await stage.settle(Promise.all(last))).toEqual(last.map(nothing));
    expect(await beyond).toMatchObject(FULL);
  },
);
