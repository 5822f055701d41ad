/** Each call that takes a timeout or a signal returns on time during an outage, and cleans up afterwards. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import {
  acquireLock,
  type Client,
  ConfigWatcher,
  Election,
  initializeOnce,
  Mutex,
  putEphemeral,
  Session,
  stm,
  tryAcquireLock,
  tryAcquireReadLock,
  tryAcquireSemaphore,
  type WaitOptions,
  withLeadership,
  withLock,
  withReadLock,
  withSemaphore,
} from "../../../src/index.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { Stage } from "../../support/lock-member.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

const LIMIT_MS = 200;
const nothing = (): void => {};

/** The lock "held" is held, and all other names are free. */
const CALLS: Record<string, (client: Client, options: WaitOptions, session: Session) => Promise<unknown>> = {
  withLock: (client, options) => withLock(client, "held", nothing, options),
  "several names": (client, options) => withLock(client, ["held", "a"], nothing, options),
  withSemaphore: (client, options) => withSemaphore(client, "held", 2, nothing, options),
  withReadLock: (client, options) => withReadLock(client, "held", nothing, options),
  withLeadership: (client, options) => withLeadership(client, "held", nothing, options),
  tryAcquireLock: (client, options) => tryAcquireLock(client, "held", options),
  "Mutex.lock": (_, options, session) => new Mutex(session, "held").lock(options),
  "Mutex.tryLock": (_, options, session) => new Mutex(session, "b").tryLock(options),
  "Election.campaign": (_, options, session) => new Election(session, "held").campaign("me", options),
  // The function throws, so that only the wait is measured.
  initializeOnce: (client, options) => initializeOnce(client, "c", () => Promise.reject(new Error("ran")), options),
  putEphemeral: (client, options) => putEphemeral(client, "here", "", options),
  "Session.open": (client, options) => Session.open(client, options),
  "ConfigWatcher.open": (client, options) => ConfigWatcher.open(client, "flag", (value) => value, options),
  stm: (client, options) => stm(client, async (tx) => tx.put("n", `${await tx.getText("n")}`), options),
  "a put with a ttl": (client, options) => client.put("t", "", { ttl: 60, ...options }),
};

describe.each(["ws:", "http:"])("over %s", (scheme) => {
  async function open() {
    const stage = await Stage.open(680);
    const urls = stage.cluster.names.map((name) => SimulatedCluster.clientUrl(name).replace("ws:", scheme));
    const client = await simulatedClient(stage.world, "app", urls);
    onTestFinished(() => stage.settle(client.close()));
    const links = stage.cluster.names.flatMap((name) => [["app", name] as const, [name, "app"] as const]);
    const setOutage = (isOn: boolean): void => {
      for (const [from, to] of links) stage.world.network[isOn ? "cut" : "heal"](from, to);
    };
    return { stage, client, setOutage };
  }

  test.each([0, 2, 4, 8, 100])("all calls end on time if the outage starts after %i ms", async (afterMs) => {
    const { stage, client, setOutage } = await open();
    const { clock } = client.host;
    await stage.settle(acquireLock(client, "held", { ttl: 600 }));
    const session = await stage.settle(Session.open(client, { ttl: 600 }));
    const abort = new AbortController();
    const startedAt = stage.now;
    clock.after(LIMIT_MS, () => abort.abort());
    clock.after(afterMs, () => setOutage(true));
    const late: string[] = [];
    const calls = Object.entries(CALLS).flatMap(([name, call]) =>
      [{ timeoutMs: LIMIT_MS }, { signal: abort.signal }].map(async (options) => {
        await call(client, options, session).catch(nothing);
        if (stage.now - startedAt > LIMIT_MS + 201) late.push(name);
      }),
    );
    await stage.settle(Promise.all(calls));
    expect(late).toEqual([]);
    setOutage(false);
    await stage.world.runFor(8_000);
    expect((await stage.settle(client.get("held/", { prefix: true }))).count).toBe(1);
  });

  test.each([
    [withLock, "throws"],
    [withLock, "returns"],
    [withLeadership, "returns"],
    [initializeOnce, "throws"],
  ])("%o ends on time if its function %s for an abort", async (call, how) => {
    const { stage, client, setOutage } = await open();
    const abort = new AbortController();
    const isRunning = Promise.withResolvers<void>();
    const job = ({ signal }: { readonly signal: AbortSignal }): Promise<void> => {
      isRunning.resolve();
      return new Promise((resolve, reject) =>
        signal.addEventListener("abort", how === "returns" ? () => resolve() : reject),
      );
    };
    const ended = (call as typeof withLock)(client, "jobs", job, { signal: abort.signal, ttl: 600 }).catch(nothing);
    await stage.settle(isRunning.promise);
    setOutage(true);
    const abortedAt = stage.now;
    abort.abort();
    await stage.settle(ended);
    expect(stage.now - abortedAt).toBeLessThan(201);
    setOutage(false);
    await stage.world.runFor(8_000);
    expect((await stage.settle(client.get("jobs/", { prefix: true }))).count).toBe(0);
  });

  test("a try has the client's timeout by default, and a wait has none", async () => {
    const { stage, client, setOutage } = await open();
    const session = await stage.settle(Session.open(client, { ttl: 600 }));
    setOutage(true);
    const codes: string[] = [];
    const tries = [
      tryAcquireLock(client, "a"),
      tryAcquireSemaphore(client, "b", 2),
      tryAcquireReadLock(client, "c"),
      new Mutex(session, "d").tryLock(),
    ].map((call) => call.catch(({ code }) => codes.push(code)));
    const patient = Promise.allSettled([tryAcquireLock(client, "e", { timeoutMs: 60_000 }), acquireLock(client, "f")]);
    await stage.world.runFor(client.host.timeoutMs + 201);
    expect(codes).toEqual(tries.map(() => "DEADLINE_EXCEEDED"));
    await stage.world.runFor(2_000);
    setOutage(false);
    const acquired = { status: "fulfilled", value: expect.anything() };
    expect(await stage.settle(patient)).toEqual([acquired, acquired]);
  });

  describe("in an outage that starts while the function runs", () => {
    const HOLDERS: [string, typeof withLeadership][] = [
      ["withLock", withLock],
      ["withSemaphore", (client, name, fn, options) => withSemaphore(client, name, 2, fn as () => never, options)],
      ["withReadLock", (client, name, fn, options) => withReadLock(client, name, fn as () => never, options)],
      ["withLeadership", withLeadership],
    ];

    async function run(call: typeof withLeadership, ms: number) {
      const { stage, client, setOutage } = await open();
      const work = async (): Promise<string> => {
        setOutage(true);
        await sleep(client.host.clock, ms);
        return "receipt";
      };
      vi.spyOn(client.host, "warn").mockImplementation(nothing);
      return await stage.settle(call(client, "jobs", work, { ttl: 3, timeoutMs: 2_000 }).catch((error) => error));
    }

    test.each(HOLDERS)("%s returns the result of finished work", async (_, call) => {
      expect(await run(call, 100)).toBe("receipt");
    });

    test.each(HOLDERS)("%s reports a lost session, and no timeout", async (_, call) => {
      expect(await run(call, 4_000)).toMatchObject({ code: "SESSION_LOST", outcome: "unknown" });
    });

    test("initializeOnce reports a lost session, and no timeout", async () => {
      expect(await run(initializeOnce as typeof withLeadership, 100)).toMatchObject({
        code: "SESSION_LOST",
        outcome: "unknown",
        cause: { code: "DEADLINE_EXCEEDED" },
      });
    });
  });

  test("a loss that the release has found is reported, even if its revoke gets no response", async () => {
    const { stage, client, setOutage } = await open();
    // Only on etcd's API does a release read the keys first.
    const send = client.send.bind(client);
    vi.spyOn(client, "send").mockImplementation((request, options) => {
      if (request.kind === "leaseRevoke" && client.host.isFallingBack()) setOutage(true);
      return send(request, options);
    });
    const work = () => client.delete("jobs/", { prefix: true });
    expect(await stage.failure(withLock(client, "jobs", work))).toMatchObject({ code: "SESSION_LOST" });
  });

  test("a client that closes after a timeout first finishes the cleanup", async () => {
    const { stage, client: other } = await open();
    // Without the followers, the leader commits the key only after the call has ended.
    const { names, leader } = stage.cluster;
    const followers = names.filter((name) => name !== leader).map((name) => stage.world.host(name));
    const direct = await simulatedClient(stage.world, "direct", [
      SimulatedCluster.clientUrl(leader!).replace("ws:", scheme),
    ]);
    await stage.settle(withLock(direct, "warm", nothing));
    for (const follower of followers) follower.pause();
    const closed = acquireLock(direct, "jobs", { timeoutMs: 100, ttl: 600 }).catch(() => direct.close());
    await stage.world.runFor(500);
    for (const follower of followers) follower.resume();
    await stage.settle(closed);
    await stage.world.runFor(1_000);
    expect((await stage.settle(other.get("jobs/", { prefix: true }))).count).toBe(0);
  });

  test("a revoke that fails in the background is logged", async () => {
    const { stage, client, setOutage } = await open();
    const warn = vi.spyOn(client.host, "warn").mockImplementation(nothing);
    const lock = await stage.settle(acquireLock(client, "jobs"));
    setOutage(true);
    await stage.settle(lock.release().catch(nothing));
    await stage.world.runFor(11_000);
    expect(warn.mock.calls).toEqual([
      [expect.stringContaining("blocks its queue until it expires"), "not revoked", undefined],
    ]);
  });
});
