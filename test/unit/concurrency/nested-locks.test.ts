/** Programs that take their locks in one global order: nested, with several names in one call, or by trying. */
import * as fc from "fast-check";
import { describe, expect, test, vi } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import type { ClientView } from "../../../src/client/namespace.ts";
import type { WatchEvent } from "../../../src/client/watch.ts";
import {
  acquireLock,
  acquireReadLock,
  acquireSemaphore,
  type Client,
  Election,
  Mutex,
  Session,
  tryAcquireLock,
  tryAcquireReadLock,
  tryAcquireSemaphore,
  withLeadership,
  withLock,
  withReadLock,
} from "../../../src/index.ts";
import { sleep } from "../../../src/platform/clock.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { failure, Stage } from "../../support/lock-member.ts";
import { testSeed } from "../../support/seed.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

describe("a caller with several names", () => {
  async function open() {
    const stage = await Stage.open(681);
    const { client } = await stage.client();
    return { stage, client, work: (ms: number) => sleep(client.host.clock, ms) };
  }

  test("yields to holders that nest the same names, and enters again with a new token", async () => {
    const { stage, client, work } = await open();
    const tokens: number[] = [];
    const nest = () =>
      withLock(client, "a", async () => {
        await work(100);
        await withLock(client, "b", ({ fencingToken }) => tokens.push(fencingToken));
      });
    const nested = Promise.all(Array.from({ length: 10 }, nest));
    await stage.world.runFor(50);
    const startedAt = stage.now;
    const both = withLock(client, ["a", "b"], ({ fencingToken }) => tokens.push(fencingToken), { timeoutMs: 60_000 });
    expect(await stage.settle(both.catch(String))).toBe(11);
    await stage.settle(nested);
    // One yield is enough for all ten.
    expect(stage.now - startedAt).toBeLessThan(3_500);
    expect(tokens).toEqual(tokens.toSorted((x, y) => x - y));
  });

  test("fails with both names if holders keep nesting them", async () => {
    const { stage, client, work } = await open();
    let isOver = false;
    const nest = async (): Promise<void> => {
      while (!isOver) await withLock(client, "a", () => work(300).then(() => withLock(client, "b", () => {})));
    };
    const nested = Promise.all([nest(), nest(), nest()]);
    await stage.world.runFor(50);
    const error = await stage.world.settle(
      failure(withLock(client, ["b", "a"], () => {}, { timeoutMs: 120_000 })),
      200_000,
    );
    expect(error).toMatchObject({ code: "TOO_MANY_CONFLICTS", outcome: "rejected" });
    expect(error.message).toMatch(/waited for "a" and blocked "b"/);
    isOver = true;
    await stage.settle(nested);
  });

  test("does not starve behind slow holders, while others use its second name", async () => {
    const { stage, client, work } = await open();
    let isOver = false;
    const use = async (name: string, ms: number): Promise<void> => {
      while (!isOver) await withLock(client, name, () => work(ms), { ttl: 60 });
    };
    const others = Promise.all([use("a", 40_000), use("a", 40_000), use("b", 2_000)]);
    await stage.world.runFor(50);
    expect(
      await stage.world.settle(withLock(client, ["a", "b"], () => "ran", { ttl: 60 }).catch(String), 400_000),
    ).toBe("ran");
    isOver = true;
    await stage.world.settle(others, 200_000);
  });

  test("keeps its place while the queue that it waits in moves, however long that is", async () => {
    const { stage, client, work } = await open();
    const jobs = Array.from({ length: 20 }, () => withLock(client, "a", () => work(500), { ttl: 60 }));
    await stage.world.runFor(50);
    const both = withLock(client, ["a", "b"], ({ fencingToken }) => fencingToken, { ttl: 60 });
    await stage.world.runFor(50);
    const later = withLock(client, "b", ({ fencingToken }) => fencingToken, { ttl: 60 });
    await stage.settle(Promise.all([...jobs, both, later]));
    expect(await both).toBeLessThan(await later);
  });

  test("keeps its place as a reader, while only readers are behind it", async () => {
    const { stage, client, work } = await open();
    const order: string[] = [];
    const holder = await stage.settle(acquireLock(client, "a"));
    const both = withReadLock(client, ["a", "b"], () => order.push("reader"));
    await stage.world.runFor(50);
    const later = [withReadLock(client, "b", () => work(6_000)), withLock(client, "a", () => order.push("writer"))];
    await stage.world.runFor(5_000);
    await stage.settle(Promise.all([holder.release(), both, ...later]));
    expect(order).toEqual(["reader", "writer"]);
  });

  test("keeps its place while it blocks nobody", async () => {
    const { stage, client } = await open();
    const holder = await stage.settle(acquireLock(client, "a"));
    const waiting = acquireLock(client, ["a", "b"]);
    await stage.world.runFor(5_000);
    await stage.settle(holder.release());
    expect((await stage.settle(waiting)).fencingToken).toBe(holder.fencingToken + 1);
  });

  test("does not hold the lock if one of its keys was deleted while it waited for another", async () => {
    const { stage, client } = await open();
    const holder = await stage.settle(acquireLock(client, "a"));
    const waiting = acquireLock(client, ["a", "b"]);
    await stage.world.runFor(100);
    const { revision } = await stage.settle(client.delete("b/", { prefix: true }));
    await stage.settle(holder.release());
    expect((await stage.settle(waiting)).fencingToken).toBeGreaterThan(revision);
  });
});

describe("a lock that waits for itself", () => {
  test.each([
    ["a lock", (client: Client) => acquireLock(client, "app/jobs")],
    ["a reader", (client: Client) => acquireReadLock(client, "app/jobs")],
    [
      "a Mutex in a namespace",
      async (client: Client) => new Mutex(await Session.open(client.namespace("app/")), "jobs").lock(),
    ],
  ])("logs one warning: %s", async (_, wait) => {
    const stage = await Stage.open(682);
    const { client } = await stage.client();
    const warn = vi.spyOn(client.host, "warn");
    const holder = await stage.settle(acquireLock(client, "app/jobs"));
    const waiting = wait(client);
    await stage.world.runFor(9_000);
    expect(warn).not.toHaveBeenCalled();
    await stage.world.runFor(20_000);
    expect(warn.mock.calls).toEqual([
      [
        expect.stringMatching(/lock "(app\/)?jobs", which the same client holds/),
        "self wait",
        expect.stringContaining("jobs"),
      ],
    ]);
    await stage.settle(Promise.all([holder.release(), waiting]));
  });

  test("is not a long queue of one client, nor a wait for another client", async () => {
    const stage = await Stage.open(683);
    const [{ client }, { client: other }] = [await stage.client(), await stage.client()];
    const warn = vi.spyOn(client.host, "warn");
    const work = (by: Client, ms: number) => withLock(by, "jobs", () => sleep(by.host.clock, ms));
    await stage.settle(work(client, 100));
    const slow = work(other, 16_000);
    await stage.world.runFor(100);
    await stage.settle(Promise.all([slow, work(client, 6_000), work(client, 6_000), work(client, 0)]));
    expect(warn).not.toHaveBeenCalled();
  });
});

// -- the property ------------------------------------------------------------------------------------------------------

/** The global order. It is not the order of the bytes, so sorting the names would not help. */
const NAMES = ["c", "a", "d", "b"];
const ONE_NAME = ["Mutex", "tryLock", "Election", "withLeadership", "service"] as const;
const ANY_NAMES = ["lock", "lock", "lock", "lock", "try", "try", "shared", "try shared"] as const;

interface Call {
  readonly api: (typeof ONE_NAME)[number] | (typeof ANY_NAMES)[number];
  readonly names: readonly string[];
  /** The holder waits this long before its next call, or before it releases. */
  readonly holdMs: number;
}

interface Task {
  /** The last client speaks etcd's API. */
  readonly client: number;
  readonly afterMs: number;
  /** Each call runs inside the one before. */
  readonly calls: readonly Call[];
}

const ms = fc.oneof(fc.nat(10), fc.nat(100), fc.constant(1_500));
const drawn = fc.record({
  api: fc.oneof(fc.constantFrom(...ANY_NAMES), fc.constantFrom(...ANY_NAMES), fc.constantFrom(...ONE_NAME)),
  width: fc.integer({ min: 1, max: 3 }),
  isReversed: fc.boolean(),
  holdMs: ms,
});
const task: fc.Arbitrary<Task> = fc
  .tuple(fc.nat(2), fc.nat(30), fc.subarray(NAMES, { minLength: 1 }), fc.array(drawn, { minLength: 1, maxLength: 3 }))
  .map(([client, afterMs, chosen, all]) => {
    const left = [...chosen];
    const calls = all.flatMap(({ api, width, isReversed, holdMs }): Call[] => {
      const names = left.splice(0, (ONE_NAME as readonly string[]).includes(api) ? 1 : width);
      return names.length === 0 ? [] : [{ api, names: isReversed ? names.reverse() : names, holdMs }];
    });
    return { client, afterMs, calls };
  });

/** Runs `job` with the lock. Its argument is the token of an exclusive holder. Returns false after a refusal. */
async function hold(client: ClientView, { api, names }: Call, permits: number, job: (token?: number) => Promise<void>) {
  const name = names[0]!;
  if (api === "withLeadership") await withLeadership(client, name, ({ fencingToken }) => job(fencingToken));
  else if (api === "Mutex" || api === "tryLock" || api === "Election" || api === "service") {
    await using session = await Session.open(client);
    if (api === "service" && !client.host.isFallingBack()) {
      const request = { kind: "lock", name: encodeUtf8(name), lease: session.lease } as const;
      await job((await client.request(request, { timeoutMs: 600_000 })).result.token);
      return true;
    }
    const lock = api === "Election" ? new Election(session, name) : new Mutex(session, name);
    if (lock instanceof Election) await lock.campaign("me");
    else if (api !== "tryLock") await lock.lock();
    else if (!(await lock.tryLock())) return false;
    await job(lock.fencingToken);
  } else {
    const isReader = permits === Infinity;
    await using lock = await {
      lock: () => acquireLock(client, names),
      try: () => tryAcquireLock(client, names),
      shared: () => (isReader ? acquireReadLock(client, names) : acquireSemaphore(client, names, permits)),
      "try shared": () => (isReader ? tryAcquireReadLock(client, names) : tryAcquireSemaphore(client, names, permits)),
    }[api]();
    if (lock === undefined) return false;
    await job("fencingToken" in lock ? (lock.fencingToken as number) : undefined);
  }
  return true;
}

/** Whether a queue was too full for a caller with these permits, at some revision from `from` to `to`. */
function wasBusy(events: readonly WatchEvent[], name: string, permits: number, from: number, to: number): boolean {
  for (let at = from; at <= to; at++) {
    const queue = new Map<string, string>();
    for (const { type, kv } of events.filter(({ kv }) => kv.modRevision <= at && kv.keyText().startsWith(`${name}/`))) {
      if (type === "put") queue.set(kv.keyText(), kv.text());
      else queue.delete(kv.keyText());
    }
    if (queue.size >= permits || [...queue.values()].some((value) => !value.startsWith("["))) return true;
  }
  return false;
}

async function run(tasks: readonly Task[], permits: number, seed: number): Promise<void> {
  const cluster = await SimulatedCluster.open({ seed, nodes: 1 });
  const { world } = cluster;
  const url = SimulatedCluster.clientUrl(cluster.names[0]!);
  const clients = await Promise.all(
    [url, url, url.replace("ws:", "http:")].map((to, i) => simulatedClient(world, `app${i}`, [to])),
  );
  const holders = new Map(NAMES.map((name) => [name, { exclusive: 0, shared: 0, token: 0 }]));
  const refusals: { readonly call: Call; readonly from: number; readonly to: number }[] = [];
  const revision = async (): Promise<number> => (await clients[0]!.get("any")).header.revision;
  const isTry = ({ api }: Call): boolean => api.startsWith("try");
  let triedKeys = 0;

  const nest = async (client: Client, [call, ...inner]: readonly Call[]): Promise<void> => {
    if (call === undefined) return;
    const from = await revision();
    // The values of the keys show which callers only try.
    const caller = client.namespace("");
    Object.assign(caller.host, { holder: isTry(call) ? "tries" : "waits" });
    const isAcquired = await hold(caller, call, permits, async (token) => {
      if (isTry(call)) triedKeys += call.names.length;
      const states = call.names.map((name) => holders.get(name)!);
      for (const state of states) {
        expect(state.exclusive).toBe(0);
        expect(state.shared).toBeLessThan(token === undefined ? permits : 1);
        if (token !== undefined) expect(token).toBeGreaterThan(state.token);
        state.token = token ?? state.token;
        state[token === undefined ? "shared" : "exclusive"] += 1;
      }
      await sleep(client.host.clock, call.holdMs);
      await nest(client, inner);
      for (const state of states) state[token === undefined ? "shared" : "exclusive"] -= 1;
    }).catch((error: unknown) => {
      // The call has yielded too often.
      if (!StoreError.is(error, "TOO_MANY_CONFLICTS") || call.names.length === 1) throw error;
    });
    if (isAcquired === false) refusals.push({ call, from, to: await revision() });
  };

  const check = async (): Promise<void> => {
    // So the client that speaks etcd's API knows it.
    await withLock(clients[2]!, "warm", () => {});
    await Promise.all(
      tasks.map(({ client, afterMs, calls }) => sleep(world.clock, afterMs).then(() => nest(clients[client]!, calls))),
    );
    const last = (await clients[0]!.put("end", "")).revision;
    const events: WatchEvent[] = [];
    for await (const response of clients[0]!.watch("", { prefix: true, startRevision: 1 })) {
      events.push(...response.events);
      if (response.revision >= last) break;
    }
    expect((await clients[0]!.get("", { prefix: true })).count).toBe(1);
    // So each key below belongs to a holder or a waiter, and none to a refused caller.
    expect(events.filter(({ type, kv }) => type === "put" && kv.text().endsWith("tries"))).toHaveLength(triedKeys);
    for (const { call, from, to } of refusals) {
      const isBusy = call.names.some((name) =>
        wasBusy(events, name, call.api === "try shared" ? permits : 1, from, to),
      );
      expect(isBusy, `${call.api} of ${call.names} is refused without a holder or a waiter`).toBe(true);
    }
  };
  try {
    // Throws if a call hangs.
    await world.settle(check(), 300_000);
  } finally {
    for (const client of clients) await world.settle(client.close());
    cluster.kill(cluster.names[0]!, "process");
  }
}

test("no program hangs, no refusal lacks a holder or a waiter, and the tokens rise across all calls", async () => {
  const programs = fc.array(task, { minLength: 2, maxLength: 8, size: "max" });
  const property = fc.property(programs, fc.constantFrom(2, Infinity), fc.noShrink(fc.nat(1_000)), run);
  await fc.assert(property, {
    seed: testSeed(),
    numRuns: Number(process.env.QUORATE_RUNS || 30),
    plugins: [fc.unbiased()],
  });
});
