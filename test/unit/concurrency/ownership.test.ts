/**
 * How the holder of a lock, a leadership or an ephemeral key learns that it is lost, and what the caller's timeout or
 * signal must not cancel.
 */
import { getEventListeners } from "node:events";
import { describe, expect, test, vi } from "vitest";
import {
  acquireLock,
  type Client,
  Election,
  initializeOnce,
  type LockHandle,
  Mutex,
  putEphemeral,
  Session,
  tryAcquireLock,
  withLeadership,
  withLock,
  withReadLock,
} from "../../../src/index.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { failure, thrown } from "../../support/failure.ts";
import { member, Stage } from "../../support/lock-member.ts";

const untilAborted = ({ signal }: Pick<LockHandle, "signal">) =>
  new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve()));

async function open(seed: number): Promise<{ stage: Stage; client: Client; operator: Client }> {
  const stage = await Stage.open(seed);
  return { stage, client: (await stage.client()).client, operator: (await stage.client()).client };
}

function partition(stage: Stage, machine: string): () => void {
  const members = stage.cluster.names;
  const { network } = stage.world;
  for (const name of members) network.cut(name, machine);
  for (const name of members) network.cut(machine, name);
  return () => {
    for (const name of members) network.heal(name, machine);
    for (const name of members) network.heal(machine, name);
  };
}

describe("when the key is deleted", () => {
  test("the leader's signal aborts, and it campaigns again", async () => {
    const { stage, client, operator } = await open(1);
    const signals: AbortSignal[] = [];
    const stop = new AbortController();
    const job = (held: LockHandle) => {
      signals.push(held.signal);
      return untilAborted(held);
    };
    const leading = withLeadership(client, "e", job, { signal: stop.signal });
    await stage.world.runFor(1_000);
    await stage.settle(operator.delete("e/", { prefix: true }));
    await stage.world.runFor(100);
    expect(signals.map(({ aborted }) => aborted)).toEqual([true, false]);
    expect(signals[0]!.reason).toMatchObject({ code: "SESSION_LOST", message: expect.stringContaining("was deleted") });
    stop.abort();
    await stage.settle(leading);
  });

  test("the signals of a Mutex and an Election abort, their session survives, and they can acquire again", async () => {
    const { stage, client, operator } = await open(2);
    const session = await stage.settle(Session.open(client));
    const [mutex, election] = [new Mutex(session, "q/m"), new Election(session, "q/e")];
    const aborted = () => [mutex.signal.aborted, election.signal.aborted];
    const acquire = () => stage.settle(Promise.all([mutex.lock(), election.campaign("me")]));
    expect(aborted()).toEqual([true, true]);
    await acquire();
    expect(aborted()).toEqual([false, false]);
    await stage.settle(operator.delete("q/", { prefix: true }));
    await stage.world.runFor(100);
    expect([...aborted(), session.signal.aborted]).toEqual([true, true, false]);
    expect(thrown(() => mutex.assertHeld())).toMatchObject({ code: "SESSION_LOST" });
    await acquire();
    expect(aborted()).toEqual([false, false]);
  });

  test("a holder notices at once even if a compaction has removed the event", async () => {
    const { stage, client, operator } = await open(3);
    const lock = await stage.settle(acquireLock(client, "m", { ttl: 300 }));
    const heal = partition(stage, "client0");
    await stage.settle(operator.delete("m/", { prefix: true }));
    await stage.settle(
      operator
        .put("x", "")
        .then(() => operator.put("x", ""))
        .then(({ revision }) => operator.compact(revision)),
    );
    heal();
    expect(await stage.world.until(() => lock.signal.aborted, 10_000)).toBe(true);
    expect(lock.signal.reason.message).toContain("was deleted");
  });

  test("a holder whose keep-alives succeed but that cannot check its key gives up within the TTL", async () => {
    const { stage, client } = await open(4);
    const lock = await stage.settle(acquireLock(client, "m", { ttl: 5 }));
    await stage.world.runFor(20_000);
    expect(lock.signal.aborted).toBe(false);
    // Keep-alives do not go through `request`.
    vi.spyOn(client, "request").mockImplementation(() => new Promise(() => {}));
    expect(await stage.world.until(() => lock.signal.aborted, 5_000)).toBe(true);
    expect(lock.session.signal.aborted).toBe(false);
  });

  test("an ephemeral key is recreated, or its signal aborts if another process has taken it", async () => {
    const { stage, client, operator } = await open(5);
    const here = await stage.settle(putEphemeral(client, "services/7", "a:1"));
    await stage.settle(operator.delete("services/7"));
    await stage.world.runFor(200);
    expect([await stage.settle(operator.getText("services/7")), here.signal.aborted]).toEqual(["a:1", false]);
    await stage.settle(putEphemeral(operator, "services/7", "b:1"));
    await stage.world.runFor(200);
    expect([await stage.settle(operator.getText("services/7")), here.signal.aborted]).toEqual(["b:1", true]);
  });
});

test("a short lock costs no watch and no read of its key, and leaves no listener on the caller's signal", async () => {
  const { stage, client } = await open(6);
  const [watch, request] = [vi.spyOn(client, "watch"), vi.spyOn(client, "send")];
  const { signal } = new AbortController();
  await stage.settle(withLock(client, "m", () => {}, { signal }));
  await stage.world.runFor(10_000);
  expect(watch).not.toHaveBeenCalled();
  expect(request.mock.calls.map(([{ kind }]) => kind)).toEqual(["enqueue", "leaseRevoke"]);
  expect(getEventListeners(signal, "abort")).toEqual([]);
});

test("assertHeld() throws after a pause, before any timer has run", async () => {
  const stage = await Stage.open(7);
  const { client, host } = await stage.client();
  const { assertHeld, signal } = await stage.settle(acquireLock(client, "m", { ttl: 3 }));
  assertHeld();
  host.pause();
  await stage.world.runFor(3_000);
  expect(signal.aborted).toBe(false);
  expect(thrown(assertHeld)).toMatchObject({ code: "SESSION_LOST" });
  expect(signal.aborted).toBe(true);
  host.resume();
});

describe("initializeOnce records a finished job", () => {
  test.each(["timeoutMs", "signal"])("although %s has fired while it ran", async (limit) => {
    const { stage, client } = await open(8);
    const abort = new AbortController();
    const job = () => sleep(client.host.clock, 1_000).then(() => abort.abort());
    const options = { expireAfter: 60, ...(limit === "signal" ? { signal: abort.signal } : { timeoutMs: 500 }) };
    expect(await stage.settle(initializeOnce(client, "setup", job, options))).toBe(true);
    expect(await stage.settle(initializeOnce(client, "setup", () => expect.fail("it runs again")))).toBe(false);
  });

  test("after an outage, although its caller has given up meanwhile", async () => {
    const { stage, client } = await open(9);
    const { cluster } = stage;
    const job = () => {
      for (const name of cluster.names) cluster.kill(name, "process");
    };
    const call = initializeOnce(client, "setup", job, { ttl: 5, timeoutMs: 1_000, expireAfter: 60 });
    expect(await stage.failure(call)).toMatchObject({ code: "SESSION_LOST", outcome: "unknown" });
    for (const name of cluster.names) cluster.start(name);
    expect(await stage.settle(initializeOnce(client, "setup", () => expect.fail("it runs again")))).toBe(false);
  });
});

test("initializeOnce does not start a job that it could not record", async () => {
  const { client } = await member();
  const call = initializeOnce(client, "setup", () => expect.fail("it runs"), { expireAfter: 365 * 86_400_000 });
  expect(await failure(call)).toMatchObject({ code: "LEASE_TTL_TOO_LARGE", outcome: "rejected" });
});

test("initializeOnce does not start the job if it lost the lock while it read the marker", async () => {
  const { stage, client } = await open(15);
  const get = client.get.bind(client);
  let reads = 0;
  vi.spyOn(client, "get").mockImplementation(async (...call) => {
    const response = await get(...call);
    if (++reads === 2) await sleep(client.host.clock, 5_000).finally(partition(stage, "client0"));
    return response;
  });
  const job = ({ assertHeld }: LockHandle) => assertHeld();
  expect(await stage.settle(initializeOnce(client, "setup", job, { ttl: 3 }))).toBe(true);
});

describe('after its function has run, no error says "rejected"', () => {
  test("withLeadership", async () => {
    const { stage, client } = await open(10);
    const job = (held: LockHandle) => {
      partition(stage, "client0");
      return untilAborted(held);
    };
    const leading = withLeadership(client, "e", job, { ttl: 3, timeoutMs: 1_000 });
    expect(await stage.failure(leading)).toMatchObject({ code: "SESSION_LOST", outcome: "unknown" });
  });

  test.each([withLock, initializeOnce])("%o", async (call) => {
    const { stage, client } = await open(11);
    expect(await stage.failure(call(client, "m", () => client.close()))).toMatchObject({ outcome: "unknown" });
  });
});

test("a leader that disposes of its leadership itself does not run again", async () => {
  const { client } = await member();
  let runs = 0;
  const job = async (held: LockHandle) => {
    await using _ = held;
    if (++runs > 1) throw new Error("it runs again");
  };
  await withLeadership(client, "e", job);
});

test.each([0, 1, 2, 3, 4, 5, 6, 8, 10])("resign() %i ms after campaign() leaves no leader", async (ms) => {
  const { stage, client } = await open(12);
  const election = new Election(await stage.settle(Session.open(client)), "e");
  const campaign = election.campaign("me").catch((error) => expect(error.code).toBe("ELECTION_NOT_LEADER"));
  if (ms > 0) await stage.world.runFor(ms);
  expect(await stage.settle(election.resign())).toBe(true);
  await stage.settle(campaign);
  expect([election.fencingToken, (await stage.settle(client.get("e/", { prefix: true }))).count]).toEqual([
    undefined,
    0,
  ]);
});

test("a leader that resigns when its signal aborts leaves no key, also if a second campaign notices the pause", async () => {
  const { stage, client } = await open(12);
  const session = await stage.settle(Session.open(client, { ttl: 6 }));
  await stage.world.runFor(1_200);
  const election = new Election(session, "e");
  await stage.settle(election.campaign("me"));
  // The session is renewed meanwhile, so its deadline is later than the leadership's.
  await stage.world.runFor(1_400);
  const now = vi.spyOn(client.host.clock, "now");
  let resigning: Promise<boolean> | undefined;
  election.signal.addEventListener("abort", () => {
    now.mockRestore();
    resigning = election.resign();
  });
  // The process pauses after the response, and no timer has fired yet.
  const request = client.request.bind(client);
  vi.spyOn(client, "request").mockImplementationOnce(async (...call) => {
    const response = await request(...call);
    now.mockReturnValue(session.deadline - 1);
    return response;
  });
  expect(await stage.failure(election.campaign("me"))).toMatchObject({ code: "ELECTION_NOT_LEADER" });
  expect(await stage.settle(resigning!)).toBe(true);
  expect([election.signal.aborted, (await stage.settle(client.get("e/", { prefix: true }))).count]).toEqual([true, 0]);
});

describe("a lock that would wait for a lock with a longer name", () => {
  const naming = { code: "INVALID_REQUEST", message: expect.stringMatching(/"orders" would wait for "orders\/17"/) };

  test.each([withLock, withLeadership])("fails at once, and names both: %o", async (call) => {
    const { stage, client } = await open(13);
    const nested = withLock(client, "orders/17", async () => {
      await call(client, "orders", () => {}, { timeoutMs: 5_000 });
    });
    expect(await stage.failure(nested)).toMatchObject(naming);
    expect((await stage.settle(client.get("orders/", { prefix: true }))).count).toBe(0);
  });

  test.each([withLock, withReadLock, tryAcquireLock])("%o does not wait for a key with a ttl either", async (call) => {
    const { client } = await member();
    for (const key of ["reports/2026-01-31", "reports/20260131"]) {
      await initializeOnce(client, key, () => {}, { expireAfter: 86_400 });
      const options = { timeoutMs: 5_000 };
      const locking =
        call === tryAcquireLock
          ? tryAcquireLock(client, "reports")
          : (call as typeof withLock)(client, "reports", () => {}, options);
      const message = expect.stringContaining(`the key "${key}" is there too`);
      expect(await failure(locking)).toMatchObject({ code: "INVALID_REQUEST", message });
      await client.delete(key);
    }
  });

  test("a key that has its lease in decimal, as some clients write it, is a waiter", async () => {
    const { client } = await member();
    const { id } = await client.lease.grant(60);
    await client.put(`jobs/${id}`, "", { lease: id });
    expect(await tryAcquireLock(client, "jobs")).toBeUndefined();
  });

  test("but the longer name may be taken inside the shorter one", async () => {
    const { client } = await member();
    expect(await withLock(client, "orders", () => withLock(client, "orders/17", () => "it ran"))).toBe("it ran");
  });
});
