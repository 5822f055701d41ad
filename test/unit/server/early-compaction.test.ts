/**
 * With the default retention, only live data fills the store (docs/internals/design/memory.md#early-compaction).
 * Complete members, in the simulator.
 * @module-tag slow
 */
import { describe, expect, onTestFinished, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { leaseId } from "../../../src/base/ids.ts";
import { prng } from "../../../src/base/prng.ts";
import type { Client } from "../../../src/client/client.ts";
import { op, withLock } from "../../../src/index.ts";
import { QUOTA_EXCEEDED, QUOTA_NEAR, silent } from "../../../src/platform/log.ts";
import type { RangeRequest } from "../../../src/protocol/requests.ts";
import type { RangeResult } from "../../../src/protocol/responses.ts";
import type { WireWatchResponse } from "../../../src/protocol/watch.ts";
import type { ServerOptions } from "../../../src/server/options.ts";
import { memberQuotas } from "../../../src/server/quota/quota.ts";
import { SimulatedCluster, SimulatedWorld } from "../../../src/testing/index.ts";
import { failure } from "../../support/failure.ts";
import { testSeed } from "../../support/seed.ts";
import { finishRead, Member, put } from "../../support/state.ts";

const MIB = 1024 ** 2;
const QUOTA = 200_000;
/** The memory quota of such a member is the smallest one: 4 MiB. */
const SMALL_POD = { server: { quotaBackendBytes: 0 }, memoryBytes: 100 * MIB };
/** A few thousand keys with this name fill that quota. */
const LONG = "n".repeat(1_000);

interface Setup {
  readonly nodes?: number;
  readonly server?: Partial<ServerOptions>;
  readonly memoryBytes?: number;
}

async function start({ nodes = 1, server: given, memoryBytes }: Setup = {}) {
  const world = new SimulatedWorld({ seed: testSeed(), ...(memoryBytes && { memoryBytes }) });
  const server = { quotaBackendBytes: QUOTA, ...given };
  const logged: { readonly message: string; readonly fields: object }[] = [];
  const warn = (fields: object, message: string): void => void logged.push({ message, fields });
  const cluster = new SimulatedCluster(world, { nodes, server, log: { ...silent, warn } });
  for (const name of cluster.names) cluster.start(name);
  onTestFinished(() => {
    for (const name of cluster.names) cluster.kill(name, "process");
    expect(cluster.failures).toEqual([]);
  });
  expect(await cluster.ready()).toBe(true);
  const client = await world.settle(cluster.client("app"));
  const machine = (name = cluster.leader!) => cluster.server(name)!.raftHost.machine;
  return {
    world,
    cluster,
    client,
    machine,
    logged: (part: string) => logged.filter(({ message }) => message.includes(part)),
    put: (key: string, bytes: number) => world.settle(client.put(key, "v".repeat(bytes))),
    follower: () => cluster.names.find((name) => name !== cluster.leader)!,
    /** Opens a watch as etcd's clients do. Returns its responses, of which the first is `created`. */
    watchAsEtcd(name: string, key: string): (WireWatchResponse & { readonly atMs: number })[] {
      const received: (WireWatchResponse & { readonly atMs: number })[] = [];
      const send = (response: WireWatchResponse): void => void received.push({ ...response, atMs: world.clock.now() });
      const stream = cluster
        .server(name)!
        .watch({ writable: true, send, ended() {} }, { asEtcd: true, unrequestedProgress: true });
      stream.request({ kind: "create", key: encodeUtf8(key) });
      return received;
    },
    /** Restarts one member, with other options from now on. */
    async restart(name: string, options: Partial<ServerOptions> = {}): Promise<void> {
      cluster.kill(name, "process");
      Object.assign(server, options);
      cluster.start(name);
      expect(await cluster.ready()).toBe(true);
    },
    /** Overwrites one key five times a second. Returns the compactions, with the age of the oldest revision that each kept. */
    async churn(seconds: number, bytes: number): Promise<{ readonly keptMs: number; readonly keptShare: number }[]> {
      const writtenAt = new Map<number, number>();
      const compactions = [];
      for (let i = 0, last = machine().compactRevision; i < 5 * seconds; i++) {
        writtenAt.set((await this.put("hot", bytes)).header.revision, world.clock.now());
        await world.runFor(200);
        const { compactRevision, revision } = machine();
        if (compactRevision === last) continue;
        const keptMs = world.clock.now() - (writtenAt.get(compactRevision) ?? -Infinity);
        compactions.push({ keptMs, keptShare: (revision - compactRevision) / (revision - last) });
        last = compactRevision;
      }
      return compactions;
    },
    /** Puts new keys, 20 at a time, until that fails. */
    async fill(prefix: string, options: Parameters<Client["put"]>[2] = {}) {
      for (let count = 0; count < 100_000; count += 20) {
        const puts = Array.from({ length: 20 }, (_, i) => op.put(`${prefix}${count + i}`, "1", options));
        const error = await world
          .settle(
            client
              .txn()
              .then(...puts)
              .commit(),
          )
          .then(
            () => undefined,
            (thrown: unknown) => thrown,
          );
        if (error !== undefined) {
          await world.runFor(100);
          return { count, error };
        }
      }
      return expect.fail("nothing was rejected");
    },
  };
}

describe("history yields to data", () => {
  test("an hour of history stays while there is room", async () => {
    const c = await start();
    expect(await c.churn(60, 300)).toEqual([]);
  });

  test("near the quota, the older half goes, ten seconds stay, and nothing warns", async () => {
    const c = await start({ nodes: 3 });
    const compactions = await c.churn(100, 1_000);
    expect(compactions.length).toBeGreaterThan(2);
    expect(compactions.length).toBeLessThan(8);
    for (const { keptMs, keptShare } of compactions) {
      expect(keptMs).toBeGreaterThanOrEqual(10_000);
      expect(keptShare).toBeCloseTo(0.5, 0.7);
    }
    expect([...c.logged(QUOTA_NEAR), ...c.logged(QUOTA_EXCEEDED)]).toEqual([]);
    const lines = c.logged("compacted early");
    expect(lines.length, "at most once on each member").toBeLessThanOrEqual(3);
    expect(lines[0]!.fields).toMatchObject({ quota: "disk", keptSeconds: expect.toSatisfy((n) => n >= 10) });
  });

  test("after a start, about the older half of the earlier history goes", async () => {
    const c = await start();
    for (let i = 0; i < 140; i++) await c.put("hot", 1_000);
    await c.world.runFor(2_000);
    await c.restart("n1");
    const [first] = await c.churn(30, 100);
    expect(first!.keptShare).toBeGreaterThan(0.5);
    expect(c.machine().compactRevision).toBe(70);
  });

  test("a request that is not authorized yet starts no compaction", async () => {
    const c = await start();
    for (let i = 0; i < 19; i++) await c.put("hot", 10_000);
    expect(c.cluster.server("n1")!.isDelayed(put("hot", "v".repeat(20_000)))).toBe(true);
    await c.world.runFor(2_000);
    expect(c.machine().compactRevision).toBe(-1);
  });

  test("history that is younger than ten seconds stays until a write lacks room", async () => {
    const c = await start();
    for (let i = 0; i < 18; i++) await c.put("hot", 10_000);
    await c.world.runFor(8_000);
    expect(c.machine().compactRevision).toBe(-1);
    for (let i = 0; i < 100; i++) await c.put("hot", 10_000);
    expect(c.logged(QUOTA_EXCEEDED)).toEqual([]);
  });

  test("a write that lacks room takes older history first", async () => {
    const c = await start();
    for (let i = 0; i < 4; i++) await c.put("hot", 10_000);
    const old = c.machine().revision;
    await c.world.runFor(12_000);
    for (let i = 0; i < 17; i++) await c.put("hot", 10_000);
    expect(c.machine().compactRevision).toBe(old);
  });

  test("history takes about a sixteenth of the process's memory, also without quotas", async () => {
    const c = await start({ server: { quotaBackendBytes: -1 }, memoryBytes: 4 * MIB });
    let peak = 0;
    for (let i = 0; i < 600; i++) {
      await c.world.settle(withLock(c.client, `locks/${LONG}/${i}`, () => {}));
      await c.world.runFor(200);
      peak = Math.max(peak, c.machine().store.indexBytes);
    }
    expect(peak / (4 * MIB)).toBeGreaterThan(1 / 16);
    expect(peak / (4 * MIB)).toBeLessThan(1.1 / 16);
  });

  test("a follower with a smaller quota asks the leader", async () => {
    const c = await start({ nodes: 3, server: { quotaBackendBytes: 0 } });
    const small = c.follower();
    await c.restart(small, { quotaBackendBytes: QUOTA });
    expect(c.cluster.leader).not.toBe(small);
    await c.churn(20, 10_000);
    expect(c.cluster.server(small)!.raftHost.usedBytes).toBeLessThan(1.2 * QUOTA);
    expect(c.logged(QUOTA_EXCEEDED)).toEqual([]);
  });

  test("an idle watcher of an etcd client gets no response until a compaction is near", async () => {
    const c = await start();
    for (let i = 0; i < 8; i++) await c.put(`data/${i}`, 10_000);
    const received = c.watchAsEtcd("n1", "idle");
    // The history may take 70,000 bytes.
    await c.churn(6, 1_000);
    expect(received).toMatchObject([{ created: true }]);
    await c.churn(3, 1_000);
    expect(received.length).toBeGreaterThan(1);
    expect(c.machine().compactRevision).toBe(-1);
  });

  test("an idle watcher of an etcd client goes on if a smaller member asks first", async () => {
    const c = await start({ nodes: 3, server: { quotaBackendBytes: 0 } });
    await c.restart(c.follower(), { quotaBackendBytes: QUOTA });
    const received = c.watchAsEtcd(c.cluster.leader!, "idle");
    expect(await c.churn(10, 10_000)).not.toEqual([]);
    const { header } = await c.put("idle", 1);
    await c.world.runFor(100);
    expect(received.flatMap(({ events }) => events.map(({ kv }) => kv.modRevision))).toEqual([header.revision]);
  });

  test("the first write after a start waits for room, if history has filled the store", async () => {
    const c = await start({ server: { autoCompactionRetention: 0 } });
    for (let i = 0; i < 19; i++) await c.put("hot", 10_000);
    expect((await failure(c.put("hot", 10_000))).code).toBe("NO_SPACE");
    await c.world.runFor(2_000);
    await c.restart("n1", { autoCompactionRetention: undefined, quotaBackendBytes: QUOTA / 2 });
    const request = put("first", "v".repeat(10_000));
    await c.world.settle(c.cluster.server("n1")!.handle(request, { timeoutMs: 5_000 }));
  });

  test("a write that waits is not overtaken, and has changed nothing if it times out", async () => {
    const c = await start();
    for (let i = 0; i < 19; i++) await c.put("hot", 10_000);
    const unpin = c.machine().store.pin(0);
    const request = put("late", "v".repeat(10_000));
    const server = c.cluster.server("n1")!;
    expect(await failure(c.world.settle(server.handle(request, { timeoutMs: 500 })))).toMatchObject({
      code: "DEADLINE_EXCEEDED",
      outcome: "rejected",
    });
    const waiting = server.handle(request, { timeoutMs: 5_000 });
    const deleting = server.handle({ kind: "deleteRange", key: request.key }, { timeoutMs: 5_000 });
    await c.world.runFor(500);
    unpin();
    const [, { result }] = await c.world.settle(Promise.all([waiting, deleting]));
    expect(result).toMatchObject({ deleted: 1 });
  });

  test("a write that waits keeps its place if a larger one behind it is rejected", async () => {
    const c = await start();
    for (let i = 0; i < 19; i++) await c.put("hot", 10_000);
    const unpin = c.machine().store.pin(0);
    const server = c.cluster.server("n1")!;
    const request = put("late", "v".repeat(10_000));
    const waiting = server.handle(request, { timeoutMs: 5_000 });
    const large = failure(server.handle(put("large", "v".repeat(177_000)), { timeoutMs: 5_000 }));
    const deleting = server.handle({ kind: "deleteRange", key: request.key }, { timeoutMs: 5_000 });
    expect(server.isDelayed({ kind: "lock", name: request.key }), "a lock request itself is not held").toBe(false);
    // As if it came through another member.
    await c.world.settle(server.raftHost.propose(put("live", "v".repeat(15_000)), c.world.clock.now() + 5_000));
    await c.world.runFor(500);
    unpin();
    expect((await c.world.settle(large)).code).toBe("NO_SPACE");
    const [, { result }] = await c.world.settle(Promise.all([waiting, deleting]));
    expect(result).toMatchObject({ deleted: 1 });
  });
});

test("a member in a small pod flushes sooner", async () => {
  const c = await start({ server: { quotaBackendBytes: 0, flushIntervalMs: 60_000 }, memoryBytes: 256 * MIB });
  for (let i = 0; i < 40; i++) await c.put(`${i}`, 100_000);
  expect(c.cluster.server("n1")!.raftHost.metrics().stateUnflushedBytes).toBeLessThan(2 * MIB);
});

describe("a retention that the user has set", () => {
  const KEPT =
    /^etcdserver: mvcc: database space exceeded: .*history takes 1\d\d KiB, which autoCompactionRetention keeps/;

  test.each([0, 1, "10m"])("is a guarantee: %s", async (autoCompactionRetention) => {
    const c = await start({ server: { autoCompactionRetention } });
    expect(await failure(c.churn(60, 1_000))).toMatchObject({ code: "NO_SPACE", message: expect.stringMatching(KEPT) });
    await c.world.runFor(30_000);
    expect(c.machine().compactRevision).toBe(-1);
    expect(c.machine().alarms.noSpace).toBe(true);
  });

  test("on the leader is a guarantee, although a follower asks", async () => {
    const c = await start({ nodes: 3, server: { autoCompactionRetention: 0, quotaBackendBytes: 0 } });
    const small = c.follower();
    await c.restart(small, { autoCompactionRetention: undefined, quotaBackendBytes: QUOTA });
    expect((await failure(c.churn(60, 1_000))).code).toBe("NO_SPACE");
    await c.world.runFor(30_000);
    expect(c.machine().compactRevision).toBe(-1);
    const request = put("k", "v");
    const rejection = (name: string) =>
      failure(c.world.settle(c.cluster.server(name)!.handle(request, { timeoutMs: 5_000 })));
    expect((await rejection(small)).message).toMatch(KEPT);
    expect((await rejection(c.cluster.leader!)).message).toContain(`the member ${small} has reached a quota`);
  });
});

describe("a store that is 85 % full of live data", () => {
  async function nearlyFull() {
    const c = await start({ nodes: 3, server: { quotaBackendBytes: 10 * QUOTA } });
    for (let i = 0; i < 170; i++) await c.put(`data/${i}`, 9_950);
    return c;
  }

  test("warns once, does not compact in a loop, and serves a paged read under writes", async () => {
    const c = await nearlyFull();
    expect(await c.churn(30, 100), "little history is not worth a compaction").toEqual([]);
    const compactions = [];
    // Each read takes eight seconds.
    for (let read = 0; read < 6; read++) {
      const keys = c.client.list("data/");
      let listed = 0;
      while ((await c.world.settle(keys.next())).done !== true) {
        if (++listed % 20 === 0) compactions.push(...(await c.churn(1, 1_000)));
      }
      expect(listed).toBe(170);
    }
    expect(compactions.length).toBeGreaterThan(1);
    expect(compactions.length).toBeLessThan(5);
    expect(c.logged(QUOTA_NEAR).length, "once on each member").toBe(3);
    expect(c.logged(QUOTA_EXCEEDED)).toEqual([]);
  });

  test("keeps an idle watcher of an etcd client ahead of each compaction, by five seconds", async () => {
    const c = await nearlyFull();
    const known = c.watchAsEtcd(c.follower(), "idle");
    for (let second = 0; second < 60; second++) {
      await c.churn(1, 1_000);
      const resumesAt = known.findLast(({ atMs }) => atMs <= c.world.clock.now() - 5_000)?.header.revision ?? Infinity;
      expect(resumesAt).toBeGreaterThanOrEqual(c.machine().compactRevision);
    }
    expect(c.machine().compactRevision).toBeGreaterThan(known[0]!.header.revision);
  });

  test("lets a watch and a lock waiter reconnect between compactions", async () => {
    const c = await nearlyFull();
    const other = await c.world.settle(c.cluster.client("other"));
    const watch = other.watch("idle");
    await c.world.settle(other.put("idle", "1"));
    const events = watch[Symbol.asyncIterator]();
    await c.world.settle(c.client.put("idle", "2"));
    const holding = withLock(
      c.client,
      "locks/a",
      () => new Promise<void>((resolve) => c.world.clock.after(60_000, resolve)),
    );
    await c.world.runFor(500);
    const waiting = withLock(other, "locks/a", () => "acquired", { ttl: 30 });
    for (const name of c.cluster.names) {
      await c.churn(15, 1_000);
      await c.restart(name);
    }
    await c.churn(20, 1_000);
    expect(c.machine().compactRevision).toBeGreaterThan(200);
    await c.world.settle(c.client.put("idle", "3"));
    let last: string | undefined;
    while (last !== "3") last = (await c.world.settle(events.next())).value?.events.at(-1)?.kv.text();
    expect(await c.world.settle(Promise.all([holding, waiting]))).toEqual([undefined, "acquired"]);
  });
});

describe("a read that needs more than a small pod's share of memory", () => {
  const rejection = { code: "RESPONSE_TOO_LARGE", message: expect.stringContaining("memory limit of this member") };

  test("is rejected, and the keys can be read in pages", async () => {
    const { world, client, put } = await start(SMALL_POD);
    for (let i = 0; i < 17; i++) await put(`a/${i}`, MIB);
    const all = { prefix: true };
    const reads = [
      () => client.get("a/", all),
      () => client.get("a/", { ...all, sort: { by: "value" } }),
      () => client.txn().then(op.get("a/", all)).commit(),
    ];
    for (const read of reads) await expect(world.settle<unknown>(read())).rejects.toMatchObject(rejection);
    expect((await world.settle(client.get("a/", { ...all, limit: 15 }))).kvs).toHaveLength(15);
    const count = async (): Promise<number> => {
      let listed = 0;
      for await (const _ of client.list("a/")) listed += 1;
      return listed;
    };
    expect(await world.settle(count())).toBe(17);
  });

  test("counts the object of each small key", () => {
    const member = new Member();
    for (let i = 0; i < 100; i++) member.apply(put(`a/${i}`, ""));
    const range = { kind: "range", key: encodeUtf8("a/"), rangeEnd: encodeUtf8("b") } as const;
    expect(() => member.machine.startRange(range, 40_000).step(10_000)).toThrow(expect.objectContaining(rejection));
    expect(member.machine.startRange(range, 60_000).step(10_000)?.count).toBe(100);
  });

  describe("of many small keys", () => {
    const MEMORY_BYTES = 400_000;
    const member = new Member();
    // The keys are not written in the order of their names, and many have the same version.
    for (let i = 0; i < 7_000; i++) member.apply(put(`a/${(i * 7) % 5_000}`, ""));
    const all = { kind: "range", key: encodeUtf8("a/"), rangeEnd: encodeUtf8("b") } as const;
    const readWithinLimit = (request: RangeRequest): RangeResult => {
      const read = member.machine.startRange(request, MEMORY_BYTES);
      return finishRead(read, () => {
        expect(read.heldBytes).toBeLessThan(1.1 * MEMORY_BYTES);
        return 100;
      });
    };

    test.each([
      { keysOnly: true },
      { sortOrder: "descend" },
      { sortTarget: "mod", sortOrder: "ascend" },
      { sortTarget: "value", sortOrder: "ascend", limit: 1 },
    ] as const)("is rejected before it has collected them: %o", (more) => {
      expect(() => readWithinLimit({ ...all, ...more })).toThrow(expect.objectContaining(rejection));
    });

    test.for(["key", "create", "mod", "version"] as const)("needs little memory for the first few by %s", (target) => {
      for (const sortOrder of ["ascend", "descend"] as const) {
        const sorted = { ...all, sortTarget: target, sortOrder, keysOnly: true };
        const { kvs, count } = finishRead(member.machine.startRange(sorted));
        for (const limit of [1, 200]) {
          expect(readWithinLimit({ ...sorted, limit })).toMatchObject({ kvs: kvs.slice(0, limit), count, more: true });
        }
      }
    });
  });
});

describe("a full store", () => {
  test.each([
    ["disk", {}, {}],
    ["memory", SMALL_POD, {}],
    ["memory", SMALL_POD, { ttl: 86_400 }],
  ] as const)(
    "warns, names its %s quota, starts again, and heals when a third of the keys goes (%#)",
    async (quota, setup, options) => {
      const c = await start({ ...setup, nodes: 1 });
      const prefix = `seen/${quota === "disk" ? LONG.slice(800) : LONG}/`;
      const { count, error } = await c.fill(prefix, options);
      expect(error).toMatchObject({ code: "NO_SPACE", outcome: "rejected", details: { quota } });
      expect(String(error)).toMatch(
        new RegExp(`live data takes .* of the ${quota} quota of .*\\. Delete keys, or raise`),
      );
      expect(c.logged(QUOTA_EXCEEDED).length).toBe(1);
      await c.restart("n1");
      await c.world.runFor(15_000);
      expect((await failure(c.put("k", 1))).code).toBe("NO_SPACE");

      const random = prng(testSeed());
      const gone = Array.from({ length: count }, (_, i) => `${prefix}${i}`).filter(() => random() < 1 / 3);
      await c.world.settle(Promise.all(gone.map((key) => c.client.delete(key))));
      expect((await c.fill(`${prefix}again/`, options)).count).toBeGreaterThan(0.6 * gone.length);
    },
  );

  test("leases reach the heap quota only without a directory", () => {
    const member = new Member();
    const limits = { memoryLimitBytes: 8_192 * MIB, heapLimitBytes: 12 * MIB };
    const source = { machine: member.machine, otherRecordBytes: 0 };
    const [, memory, heap] = memberQuotas({ ...limits, isDiskInMemory: true }, 0, source);
    member.ask(put("plain"));
    expect(heap.usedBytes).toBe(0);
    for (let id = 1; id <= 20_000; id++) member.apply({ kind: "leaseGrant", id: leaseId(id), ttl: 60 });
    expect(heap.liveBytes).toBeGreaterThan(heap.bytes);
    expect(memory.liveBytes).toBeGreaterThan(heap.liveBytes);
    expect(memory.liveBytes).toBeLessThan(memory.bytes);
    expect(memberQuotas(limits, 0, source)[2].usedBytes).toBe(0);
  });

  test("heals at once when one call deletes all keys", async () => {
    const c = await start(SMALL_POD);
    const { count } = await c.fill(`a/${LONG}`);
    await c.world.settle(c.client.delete("a/", { prefix: true }));
    expect((await c.fill(`b/${LONG}`)).count).toBeGreaterThan(0.94 * count);
  });

  test.each([undefined, 0, "1h"])(
    "takes 1,000 writes after a compaction at the revision of the delete, with the retention %s",
    async (autoCompactionRetention) => {
      const c = await start({ server: { autoCompactionRetention } });
      await c.fill(`seen/${LONG}`);
      const { header } = await c.world.settle(c.client.delete("seen/", { prefix: true }));
      await c.world.settle(c.client.compact(header.revision).catch((error) => expect(error.code).toBe("COMPACTED")));
      await c.world.runFor(2_000);
      expect(c.machine().revision).toBe(header.revision);
      for (let i = 0; i < 1_000; i++) {
        if (i === 500) await c.restart("n1");
        const error = await c.put(`k${i}`, 50).then(() => undefined, String);
        if (error !== undefined) expect.fail(`write ${i}: ${error}`);
      }
      expect(c.machine().alarms.noSpace).toBe(false);
    },
  );

  test("with a retention of 0, counts such tombstones as memory until a second compaction", async () => {
    const c = await start({ ...SMALL_POD, server: { ...SMALL_POD.server, autoCompactionRetention: 0 } });
    const { count } = await c.fill(`a/${LONG}`);
    const compact = async (): Promise<void> => {
      await c.world.settle(c.client.compact(c.machine().revision));
      await c.world.runFor(3_000);
    };
    await c.world.settle(c.client.delete("a/", { prefix: true }));
    await compact();
    expect((await c.fill(`b/${LONG}`)).count).toBe(20);
    await compact();
    expect((await c.fill(`c/${LONG}`)).count).toBeGreaterThan(0.94 * count);
  });
});
