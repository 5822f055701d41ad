/** A stop while a function runs under a lock, on virtual time (docs/internals/design/replicas.md#shutdown). */
import { describe, expect, test } from "vitest";
import { messageOf } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client/client.ts";
import { initializeOnce } from "../../../src/concurrency/initialize-once.ts";
import { Election } from "../../../src/concurrency/locks/election.ts";
import type { SharedLockHandle } from "../../../src/concurrency/locks/handle.ts";
import { withLeadership } from "../../../src/concurrency/locks/leadership.ts";
import { acquireLock, tryAcquireLock, withLock } from "../../../src/concurrency/locks/lock.ts";
import { Mutex } from "../../../src/concurrency/locks/mutex.ts";
import { acquireSemaphore, withSemaphore } from "../../../src/concurrency/locks/shared-lock.ts";
import { Session } from "../../../src/concurrency/session.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { backupsOf, withBackup } from "../../support/backup-scenario.ts";
import { followersOf, listed, type Rig, started, THREE, withSettings } from "../../support/replica-scenario.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

const NAME = "locks/job";
/** Shorter than the functions, so that they need renewals. */
const ttl = 2;
const FOR_EVER = 1e9;

type Held = Pick<SharedLockHandle, "signal" | "assertHeld" | "isOwner">;
type Work = (lock: Held) => Promise<string>;
type Call = (client: Client, work: Work) => Promise<unknown>;
const lock: Call = (client, work) => withLock(client, NAME, work, { ttl });
const CALLS: [string, Call, unknown][] = [
  ["withLock", lock, "written"],
  ["withLeadership", (client, work) => withLeadership(client, NAME, work, { ttl }), "written"],
  ["withSemaphore", (client, work) => withSemaphore(client, NAME, 1, work, { ttl }), "written"],
  [
    "initializeOnce",
    (client, work) => initializeOnce(client, NAME, async (run) => void (await work(run)), { ttl }),
    // The test reads the function's signal.
    expect.stringContaining("is not recorded as done"),
  ],
];

/** These locks have no function, so the application releases them. */
const handle =
  (acquire: (client: Client) => Promise<SharedLockHandle | undefined>): Call =>
  async (client, work) => {
    await using held = await acquire(client);
    return await work(held!);
  };
const mutex =
  (release: (mutex: Mutex) => Promise<unknown>): Call =>
  async (client, work) => {
    const held = new Mutex(await Session.open(client, { ttl }), NAME);
    await held.lock();
    const result = await work({
      signal: held.signal,
      assertHeld: () => held.assertHeld(),
      isOwner: () => held.isOwner(),
    });
    await release(held);
    return result;
  };
const HANDLES: [string, Call, unknown][] = [
  ["acquireLock", handle((client) => acquireLock(client, NAME, { ttl })), "written"],
  ["tryAcquireLock", handle((client) => tryAcquireLock(client, NAME, { ttl })), "written"],
  ["acquireSemaphore", handle((client) => acquireSemaphore(client, NAME, 2, { ttl })), "written"],
  ["a Mutex, with unlock()", mutex((held) => held.unlock()), "written"],
  ["a Mutex, with session.close()", mutex((held) => held.session.close()), "written"],
];

const clientOf = ({ replicas }: Rig, host: string): Client => replicas.get(host).client;
const closeAll = ({ replicas }: Rig) => Promise.all([...replicas.running.keys()].map((host) => replicas.close(host)));
const isSealed = (rig: Rig): boolean => backupsOf(rig)[0]?.isSealed === true;

/** Starts a function that ignores its signal, and makes a fenced write after `ms`. */
async function startJob(rig: Rig, client: Client, ms: number, call: Call = lock) {
  let held: Held | undefined;
  let isRunning = true;
  const result = call(client, async (handle) => {
    held = handle;
    await sleep(rig.world.clock, ms);
    handle.assertHeld();
    const { succeeded } = await client.txn().if(handle.isOwner()).commit();
    await client.put("result", String(succeeded));
    isRunning = false;
    return succeeded ? "written" : "fenced";
  }).catch(messageOf);
  await rig.until(() => held !== undefined, 1_000);
  return { held: held!, result, isRunning: () => isRunning };
}

/** Returns the virtual milliseconds until the promise resolves. */
async function msUntil({ world }: Rig, promise: Promise<unknown>): Promise<number> {
  const startedAt = world.clock.now();
  await world.settle(promise, 60_000);
  return world.clock.now() - startedAt;
}

describe("close() of a replica", () => {
  test.each([...CALLS, ...HANDLES])(
    "keeps the lock of %s until the function has returned",
    async (name, call, expected) => {
      const rig = await started(1, THREE);
      const job = await startJob(rig, clientOf(rig, "a"), 4_500, call);
      const next = withLock(clientOf(rig, "b"), name === "initializeOnce" ? `${NAME}/.lock` : NAME, job.isRunning);
      const closing = rig.replicas.close("a");
      expect(job.held.signal.reason).toMatchObject({ code: "CANCELLED" });
      expect(await rig.world.settle(next, 5_000)).toBe(false);
      expect(await job.result).toEqual(expected);
      await rig.world.settle(closing, 1_000);
    },
  );

  test.each([
    ["close()", {}, undefined, 7_000],
    ["an earlier handover()", {}, 2_000, 5_000],
    ["a handover() long ago", {}, 15_000, 1_000],
    ["a short closeTimeoutMs", { closeTimeoutMs: 4_000 }, undefined, 3_000],
    ["a long closeTimeoutMs", { closeTimeoutMs: 24_000 }, undefined, 8_000],
    ["another graceMs", { graceMs: 1_000 }, undefined, 3_000],
  ])("stops waiting in time after %s, and lets the lock expire", async (_, settings, handoverMs, waitMs) => {
    const rig = await started(2, THREE, withSettings(settings));
    const job = await startJob(rig, clientOf(rig, "a"), FOR_EVER, (client, work) => withLock(client, NAME, work));
    const next = withLock(clientOf(rig, "b"), NAME, () => {});
    if (handoverMs !== undefined) {
      void rig.replicas.handover("a");
      await rig.world.runFor(handoverMs);
      expect(job.held.signal.aborted).toBe(false);
    }
    const closeMs = await msUntil(rig, rig.replicas.close("a"));
    expect(closeMs).toBeGreaterThanOrEqual(waitMs - 1);
    expect(closeMs).toBeLessThan(waitMs + 500);
    expect(job.held.assertHeld).toThrow("its client is closing");
    // The last renewal was at most a third of the TTL ago.
    expect(await msUntil(rig, next)).toBeGreaterThan(6_000);
  });

  test.each(HANDLES)("lets the lock of %s expire if it is never released", async (_, call) => {
    const rig = await started(3, THREE);
    const job = await startJob(rig, clientOf(rig, "a"), FOR_EVER, call);
    const next = withLock(clientOf(rig, "b"), NAME, () => {});
    expect(await msUntil(rig, rig.replicas.close("a"))).toBeGreaterThanOrEqual(4_999);
    expect(job.held.assertHeld).toThrow("its client is closing");
    expect(await msUntil(rig, next)).toBeGreaterThan(1_000);
  });

  test("ends the calls that wait, and resigns an Election, also on the session of a Mutex", async () => {
    const rig = await started(3, THREE);
    const [client, other] = [clientOf(rig, "a"), clientOf(rig, "b")];
    const session = await rig.world.settle(Session.open(client));
    const [mutex, election] = [new Mutex(session, NAME), new Election(session, "locks/leader")];
    await rig.world.settle(Promise.all([mutex.lock(), election.campaign("a"), acquireLock(other, "locks/busy")]));
    await rig.world.settle(client.put("here", "a", { lease: session.lease }));
    const calls = [withLock(client, NAME, () => {}), new Mutex(session, "locks/busy").lock()];
    const waiting = Promise.all(calls.map((call) => call.catch(({ code }) => code)));
    await rig.world.runFor(100);
    const closing = rig.replicas.close("a");
    expect([session, mutex, election].map(({ signal }) => signal.aborted)).toEqual([true, true, true]);
    await rig.world.settle(acquireLock(other, "locks/leader"), 500);
    expect(await rig.world.settle(waiting, 500)).toEqual(["CANCELLED", "SESSION_LOST"]);
    await expect(new Mutex(session, "locks/free").lock()).rejects.toMatchObject({ code: "SESSION_LOST" });
    mutex.assertHeld();
    expect(await rig.world.settle(mutex.unlock(), 500)).toBe(true);
    await rig.world.settle(closing, 1_000);
    expect(await rig.world.settle(other.getText("here"))).toBeUndefined();
  });

  test.each([...CALLS, ...HANDLES.slice(0, 3)])(
    "starts no function of %s whose lock it has begun to release",
    async (_, call) => {
      const rig = await started(4, THREE);
      const client = clientOf(rig, "a");
      // The client closes between the acquisition and the start of the function.
      Object.assign(client.host, { onAcquired: () => void Promise.resolve().then(() => rig.replicas.close("a")) });
      let hasRun = false;
      const result = call(client, async () => String((hasRun = true)));
      const error = await rig.world.settle(result).catch((error) => error);
      expect([hasRun, error]).toMatchObject([false, { code: "CANCELLED", outcome: "rejected" }]);
    },
  );

  test("fails withLeadership with CANCELLED if its function throws at the signal", async () => {
    const rig = await started(5, THREE);
    const cause = new Error("aborted");
    const stop = ({ signal }: SharedLockHandle) =>
      new Promise((_, reject) => signal.addEventListener("abort", () => reject(cause)));
    const leading = withLeadership(clientOf(rig, "a"), NAME, stop).catch((error) => error);
    await rig.world.runFor(100);
    await rig.world.settle(rig.replicas.close("a"), 900);
    expect(await leading).toMatchObject({ code: "CANCELLED", outcome: "unknown", cause });
  });

  test("ends the session of a function at once if the cluster is recovered meanwhile", async () => {
    const rig = await started(6, THREE);
    const job = await startJob(rig, clientOf(rig, "a"), FOR_EVER);
    void rig.replicas.close("a");
    rig.replicas.get("a").router.setCluster({ ...rig.stateOf("a"), recoveryRevision: 1e6, peerUrls: [] });
    expect(job.held.assertHeld).toThrow();
  });
});

test.each([CALLS[0]!, ...HANDLES])(
  "close() of a remote client keeps the lock until the function has returned, and then releases it: %s",
  async (_, call) => {
    const rig = await started(7, ["a"], () => ({ ...listed(["a"])(), listenClientUrl: "ws://a:7400" }));
    const client = await simulatedClient(rig.world, "app", ["ws://a:7400"]);
    const job = await startJob(rig, client, 6_000, call);
    const next = withLock(clientOf(rig, "a"), NAME, job.isRunning);
    const closing = client.close();
    expect(job.held.signal.aborted).toBe(true);
    expect(await rig.world.settle(next, 6_500)).toBe(false);
    expect(await rig.world.settle(job.result, 100)).toBe("written");
    await rig.world.settle(closing, 100);
  },
);

describe("when all replicas stop", () => {
  test.each([
    ["close", 4_800],
    // A late `close()` would still wait for a second.
    ["handover", 5_800],
  ] as const)("the seal waits for a function on a follower after %s()", async (how, ms) => {
    const rig = await started(8, THREE, withBackup());
    const job = await startJob(rig, clientOf(rig, followersOf(rig)[0]!), ms);
    for (const host of THREE) void rig.replicas[how](host);
    expect(await rig.world.until(() => isSealed(rig), ms - 100)).toBe(false);
    expect(await rig.world.settle(job.result, 1_000)).toBe("written");
    await rig.until(() => isSealed(rig), 500);
    expect(rig.replicas.failures).toEqual([]);
  });

  test("the seal waits for a function as long as graceMs says", async () => {
    const rig = await started(8, THREE, (replicas) => ({
      ...withBackup()(replicas),
      ...withSettings({ graceMs: 13_000 })(replicas),
    }));
    const job = await startJob(rig, clientOf(rig, followersOf(rig)[0]!), 12_000);
    for (const host of THREE) void rig.replicas.handover(host);
    expect(await rig.world.settle(job.result, 13_000)).toBe("written");
    await rig.until(() => isSealed(rig), 500);
  });

  test.each(["close", "handover"] as const)(
    "a function that never ends does not prevent the seal: %s()",
    async (how) => {
      const rig = await started(9, THREE, withBackup());
      await startJob(rig, clientOf(rig, "a"), FOR_EVER);
      for (const host of THREE) void rig.replicas[how](host);
      // Docker kills a process after ten seconds.
      await rig.until(() => isSealed(rig), how === "close" ? 7_500 : 9_500);
    },
  );

  test("a function does not take the time that an earlier voter has for the upload", async () => {
    const rig = await started(10, THREE, withBackup());
    await startJob(rig, clientOf(rig, rig.replicas.leader!), FOR_EVER);
    // A follower waits for a successor that never catches up.
    await rig.start(["x"]);
    await rig.until(() => rig.stateOf("x").role === "joining", 1_000);
    rig.world.host("x").disk.stall(true);
    const [first] = followersOf(rig);
    const { machine } = rig.replicas.get(first!).autopilot.member!.raftHost;
    void rig.replicas.close(first!);
    await rig.world.runFor(9_900);
    rig.replicas.kill("x");
    for (const host of THREE) if (host !== first) void rig.replicas.handover(host);
    // The follower's last quarter begins 0.9 s before the wait for the function ends.
    await rig.until(() => machine.generation.isSealed, 5_600);
    await rig.world.settle(closeAll(rig), 6_000);
    expect([isSealed(rig), rig.replicas.failures]).toEqual([true, []]);
  });

  test("without backups, the voters keep the quorum for a function", async () => {
    const rig = await started(11, THREE, listed(THREE));
    const job = await startJob(rig, clientOf(rig, "a"), 4_500);
    const closing = rig.replicas.close("a");
    await rig.world.runFor(100);
    const others = closeAll(rig);
    expect(await rig.world.settle(job.result, 5_000)).toBe("written");
    await rig.world.settle(Promise.all([closing, others]), 1_000);
  });
});
