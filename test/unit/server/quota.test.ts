/** The storage quota on complete members: which requests are rejected, and when the alarm is raised and cleared. */
import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { StoreError } from "../../../src/base/errors.ts";
import { memberId, revision } from "../../../src/base/ids.ts";
import { limitsOf } from "../../../src/platform/limits.ts";
import { silent } from "../../../src/platform/log.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { Response, ResultOf, StatusResult } from "../../../src/protocol/responses.ts";
import { healthResponse } from "../../../src/server/etcd/http.ts";
import type { ServerOptions } from "../../../src/server/options.ts";
import { QuotaEnforcer } from "../../../src/server/quota/enforcer.ts";
import { memberQuotas } from "../../../src/server/quota/quota.ts";
import { SimulatedWorld } from "../../../src/testing/index.ts";
import { responseOf } from "../../support/client-rig.ts";
import { failure } from "../../support/failure.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { testSeed } from "../../support/seed.ts";
import { serviceOf } from "../../support/service.ts";
import { Member, put as putCommand } from "../../support/state.ts";

const QUOTA = 20_000;

async function members(nodes: number, server: Partial<ServerOptions> = {}) {
  const options = { nodes, server: { quotaBackendBytes: QUOTA, flushIntervalMs: 100, ...server } };
  const { cluster, world } = await new ScriptedCluster(testSeed(), options).ready();
  await world.runFor(1_000);
  return {
    world,
    cluster,
    ask<Q extends Request>(request: Q, name = cluster.leader!): Promise<Response<ResultOf<Q>>> {
      const asked = cluster.server(name)!.handle(request, { timeoutMs: 5_000 });
      return world.settle(asked) as Promise<Response<ResultOf<Q>>>;
    },
    async rejection(request: Request, name = cluster.leader!): Promise<StoreError> {
      return failure(this.ask(request, name));
    },
    /** Writes until a put is rejected. Returns the number of accepted puts. */
    async fill(name = cluster.leader!): Promise<number> {
      for (let i = 0; i < 1_000; i++) {
        try {
          await this.ask(put(`k${i}`, "v".repeat(500)), name);
        } catch (error) {
          expect(error).toMatchObject({ code: "NO_SPACE", outcome: "rejected", status: "RESOURCE_EXHAUSTED" });
          return i;
        }
      }
      return expect.fail("nothing was rejected");
    },
    /** Takes the state above the quota: all these writes are admitted before any is applied. Returns the leader. */
    async overfill() {
      const leader = cluster.server(cluster.leader!)!;
      // So many records that their compaction takes several steps.
      const writes = Array.from({ length: 40 }, (_, i) => {
        const success = Array.from({ length: 50 }, (_, j) => put(`k${i}/${j}`));
        return leader.handle({ kind: "txn", compare: [], success, failure: [] }, { timeoutMs: 5_000 });
      });
      await world.settle(Promise.all(writes));
      return leader;
    },
    async alarms(): Promise<string[]> {
      const { result } = await this.ask({ kind: "alarm", action: "get" });
      return result.alarms.map(({ member, alarm }) => `${cluster.nameOf(member)} ${alarm}`);
    },
    async status(name = cluster.leader!): Promise<StatusResult> {
      return (await this.ask({ kind: "status" }, name)).result;
    },
    /** Deletes all keys, and compacts physically on every member. */
    async free(): Promise<void> {
      const { result } = await this.ask({ kind: "deleteRange", key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0) });
      await this.ask({ kind: "compact", revision: result.revision, physical: true });
    },
  };
}

const put = (key: string, value = "v"): Extract<Request, { kind: "put" }> => ({
  kind: "put",
  key: encodeUtf8(key),
  value: encodeUtf8(value),
});

describe("a member beyond its quota", () => {
  test("rejects growing writes, and raises an alarm that makes every member reject", async () => {
    const c = await members(3);
    const name = c.cluster.leader!;
    const stored = await c.fill(name);
    // Each put takes about 560 bytes here, and is estimated at 760.
    expect(stored).toBeGreaterThan(25);
    expect(stored).toBeLessThan(40);
    await c.world.runFor(200);
    expect(await c.alarms()).toEqual([`${name} nospace`]);
    const status = await c.status();
    expect(status.dbSizeInUse).toBeLessThan(QUOTA);
    expect(status.dbSizeInUse).toBeGreaterThan(QUOTA - 1_000);
    expect(status.dbSize).toBeGreaterThanOrEqual(status.dbSizeInUse);
    expect(status.dbSizeQuota).toBe(QUOTA);
    expect(status.errors).toEqual([`memberID:${c.cluster.server(name)!.id} alarm:NOSPACE `]);
    const grows: Request[] = [
      put("small", ""),
      { kind: "txn", compare: [], success: [], failure: [put("a")] },
      { kind: "leaseGrant", ttl: 60 },
    ];
    for (const request of grows) {
      for (const member of c.cluster.names) {
        expect(await c.rejection(request, member)).toMatchObject({
          code: "NO_SPACE",
          message: expect.stringMatching(/^etcdserver: mvcc: database space exceeded: .*Delete keys/),
          outcome: "rejected",
        });
      }
    }
    await c.ask({ kind: "range", key: encodeUtf8("k1") });
    await c.ask({ kind: "txn", compare: [], success: [{ kind: "deleteRange", key: encodeUtf8("k1") }], failure: [] });
    await c.ask({ kind: "deleteRange", key: encodeUtf8("k2") });
    await c.ask({ kind: "compact", revision: 10 });
  });

  test("checks the quota before anything else", async () => {
    const c = await members(1);
    await c.fill();
    const huge = "v".repeat(QUOTA);
    expect((await c.rejection(put("", huge))).code).toBe("NO_SPACE");
  });

  test("clears its alarm once a tenth of the quota is free, and accepts writes again", async () => {
    const c = await members(3);
    await c.fill();
    await c.world.runFor(3_000);
    expect((await c.alarms()).length).toBe(1);
    await c.free();
    await c.world.runFor(3_000);
    expect(await c.alarms()).toEqual([]);
    for (const name of c.cluster.names) await c.ask(put("again"), name);
    expect((await c.status()).errors).toEqual([]);
  });

  test("frees compacted space soon, even without further writes", async () => {
    const c = await members(1, { quotaBackendBytes: 0, flushIntervalMs: 3 });
    for (let round = 0; round < 30; round++) {
      const success = Array.from({ length: 100 }, (_, i) => put(`k${i}`, "v".repeat(20)));
      await c.ask({ kind: "txn", compare: [], success, failure: [] });
    }
    await c.world.runFor(1_000);
    const { dbSizeInUse: full } = await c.status();
    // The compaction takes several iterations. A flush happens in between, and no entry follows.
    await c.ask({ kind: "compact", revision: c.cluster.server("n1")!.metricSources().raftHost.machine.revision });
    await c.world.runFor(1_000);
    expect((await c.status()).dbSizeInUse).toBeLessThan(full / 10);
  });

  test("keeps its alarm while too little is free", async () => {
    const c = await members(1);
    await c.fill();
    const { result } = await c.ask({ kind: "deleteRange", key: encodeUtf8("k1") });
    await c.ask({ kind: "compact", revision: result.revision, physical: true });
    await c.world.runFor(5_000);
    expect((await c.status()).dbSizeInUse).toBeGreaterThan(0.9 * QUOTA);
    expect((await c.alarms()).length).toBe(1);
  });

  test("raises the alarm again on the next write after it was disarmed", async () => {
    const c = await members(3);
    const name = c.cluster.leader!;
    const { id } = c.cluster.server(name)!;
    await c.fill(name);
    await c.world.runFor(200);
    const disarm = { kind: "alarm", action: "deactivate", member: id, alarm: "nospace" } as const;
    expect((await c.ask(disarm)).result.alarms).toEqual([{ member: id, alarm: "nospace" }]);
    expect(await c.alarms()).toEqual([]);
    expect((await c.ask(disarm)).result.alarms).toEqual([]);
    await c.world.runFor(5_000);
    expect(await c.alarms()).toEqual([]);
    expect((await c.rejection(put("k", "v".repeat(500)), name)).code).toBe("NO_SPACE");
    await c.world.runFor(200);
    expect(await c.alarms()).toEqual([`${name} nospace`]);
  });

  test("recovers its size and its alarm after a restart", async () => {
    const c = await members(1);
    await c.fill();
    await c.world.runFor(1_000);
    const { dbSizeInUse } = await c.status();
    c.cluster.kill("n1", "power loss");
    await c.world.runFor(100);
    c.cluster.start("n1");
    expect(await c.cluster.ready()).toBe(true);
    await c.world.runFor(2_000);
    expect(await c.alarms()).toEqual(["n1 nospace"]);
    // The difference is the term's first entry and the member's publication at startup.
    expect(Math.abs((await c.status()).dbSizeInUse - dbSizeInUse)).toBeLessThan(200);
  });

  test("also raises the alarm if it only fills up on apply: that write succeeds, later ones fail", async () => {
    const c = await members(1);
    const server = c.cluster.server("n1")!;
    const write = (i: number) => server.handle(put(`k${i}`, "v".repeat(500)), { timeoutMs: 5_000 });
    // All writes are admitted before any is applied.
    const all = Promise.allSettled(Array.from({ length: 60 }, (_, i) => write(i)));
    const ends = await c.world.settle(all);
    expect(ends.filter(({ status }) => status === "fulfilled").length).toBe(60);
    await c.world.runFor(100);
    expect(await c.alarms()).toEqual(["n1 nospace"]);
    expect((await c.rejection(put("k", ""))).code).toBe("NO_SPACE");
  });

  test("counts the same bytes as the state database", async () => {
    const c = await members(1);
    await c.ask({ kind: "leaseGrant", ttl: 60 });
    await c.fill();
    await c.ask({ kind: "deleteRange", key: encodeUtf8("k1") });
    await c.world.runFor(1_000);
    const { machine, otherRecordBytes, usedBytes } = c.cluster.server("n1")!.raftHost;
    expect(machine.store.usage.recordBytes + otherRecordBytes).toBe(usedBytes);
  });

  test("the leader clears the alarm of a member that is down, once it has room itself", async () => {
    const c = await members(3);
    const away = c.cluster.names.find((name) => name !== c.cluster.leader)!;
    const { id } = c.cluster.server(away)!;
    await c.fill(away);
    await c.world.runFor(1_000);
    c.cluster.kill(away, "process");
    await c.world.runFor(40_000);
    expect(c.cluster.server(c.cluster.leader!)!.raftHost.machine.alarms.isActive(id, "nospace")).toBe(true);
    await c.free();
    await c.world.runFor(3_000);
    await c.ask(put("a"));
  });

  test("an alarm is removed with the member that raised it", async () => {
    const c = await members(3, { quotaBackendBytes: 0 });
    await c.world.runFor(6_000);
    const away = c.cluster.names.find((name) => name !== c.cluster.leader)!;
    const { id } = c.cluster.server(away)!;
    c.cluster.kill(away, "power loss");
    await c.ask({ kind: "alarm", action: "activate", member: id, alarm: "nospace" });
    await c.world.runFor(5_000);
    expect((await c.rejection(put("a"))).code).toBe("NO_SPACE");
    await c.ask({ kind: "memberRemove", id });
    await c.ask(put("a"));
  });
});

describe("a member that catches up", () => {
  /** A follower is down while the store is full, and until it has room again. */
  async function afterOutage(stops: "before" | "after", server: Partial<ServerOptions> = {}) {
    const c = await members(3, server);
    const away = c.cluster.names.find((name) => name !== c.cluster.leader)!;
    if (stops === "before") c.cluster.kill(away, "process");
    const leader = await c.overfill();
    await c.world.runFor(1_000);
    c.cluster.kill(away, "process");
    await c.free();
    await c.world.runFor(35_000);
    await c.ask(put("a"));
    c.cluster.start(away);
    await c.world.until(() => c.cluster.server(away) !== undefined, 5_000);
    const raisesAlarm = () => c.world.until(() => leader.alarms().length > 0, 5_000);
    return { ...c, away, raisesAlarm };
  }

  test.each([undefined, 0])("raises no alarm from the entries that it has missed (retention %s)", async (retention) => {
    const c = await afterOutage("before", { autoCompactionRetention: retention });
    expect(await c.raisesAlarm()).toBe(false);
    expect(c.cluster.converged).toBe(true);
  });

  test("rejects no write because its old state is full", async () => {
    const c = await afterOutage("after");
    await c.ask(put("b"), c.away);
    expect(await c.raisesAlarm()).toBe(false);
  });

  test("raises the alarm if the store is still full", async () => {
    const c = await members(3);
    const away = c.cluster.names.find((name) => name !== c.cluster.leader)!;
    const { id } = c.cluster.server(away)!;
    c.cluster.kill(away, "process");
    const leader = await c.overfill();
    c.cluster.start(away);
    expect(await c.world.until(() => leader.raftHost.machine.alarms.isActive(id, "nospace"), 5_000)).toBe(true);
  });
});

describe("an alarm request", () => {
  test("selects all alarms, one type, or none", async () => {
    const c = await members(1, { quotaBackendBytes: -1 });
    const { id } = c.cluster.server("n1")!;
    expect((await c.status()).dbSizeQuota).toBe(0);
    expect((await c.ask({ kind: "alarm", action: "activate", member: id })).result.alarms).toEqual([]);
    const raised = [{ member: id, alarm: "nospace" }];
    const raise = { kind: "alarm", action: "activate", member: id, alarm: "nospace" } as const;
    expect((await c.ask(raise)).result.alarms).toEqual(raised);
    expect((await c.ask({ kind: "alarm", action: "get" })).result.alarms).toEqual(raised);
    expect((await c.ask({ kind: "alarm", action: "get", alarm: "nospace" })).result.alarms).toEqual(raised);
    expect((await c.ask({ kind: "alarm", action: "get", alarm: "corrupt" })).result.alarms).toEqual([]);
    // The member has space, so it clears the alarm itself.
    await c.world.runFor(3_000);
    expect(await c.alarms()).toEqual([]);
  });

  test("for a corruption alarm is INVALID_REQUEST, and changes nothing", async () => {
    const c = await members(1);
    const { applied } = c.cluster.server("n1")!.status();
    const error = await c.rejection({ kind: "alarm", action: "activate", alarm: "corrupt", member: memberId(1n) });
    expect(error).toMatchObject({ code: "INVALID_REQUEST", outcome: "rejected" });
    expect(c.cluster.server("n1")!.status().applied).toBe(applied);
  });
});

describe("health", () => {
  test("an alarm makes a member unhealthy unless it is excluded; readiness ignores space", async () => {
    const { clock } = new SimulatedWorld({ seed: 1 });
    const member = memberId(1n);
    const source = serviceOf(clock, {
      alarms: () => [{ member, alarm: "nospace" }],
      leader: () => ({ term: 1, member }),
      handle: async () => responseOf({ kind: "range", revision: revision(1), kvs: [], more: false, count: 0 }),
    });
    expect(await healthResponse("/health", source)).toMatchObject({
      status: 503,
      body: '{"health":"false","reason":"ALARM NOSPACE"}\n',
    });
    expect((await healthResponse("/health?exclude=NOSPACE", source)).status).toBe(200);
    expect((await healthResponse("/readyz", source)).status).toBe(200);
    const corrupt = await healthResponse("/readyz", {
      ...source,
      alarms: () => [{ member, alarm: "corrupt" }],
    });
    expect(corrupt.body).toContain("[-]data_corruption failed: alarm activated: CORRUPT");
  });
});

describe("QuotaEnforcer", () => {
  test("has one proposal in flight, and retries it if it is lost", async () => {
    const world = new SimulatedWorld({ seed: 1 });
    const member = new Member();
    const ends: (() => void)[] = [];
    const enforcer = new QuotaEnforcer({
      limits: limitsOf({}),
      clock: world.clock,
      log: silent,
      quotaBackendBytes: 1_000,
      notifyWatchers() {},
      raftHost: {
        soft: { role: "leader", term: member.machine.applied.term, leader: memberId(7) },
        pinned: { bytes: 0, isOverLimit: false, roomBytes: Infinity, blocker: undefined, essentialReader: undefined },
        linearizable: () => expect.fail("the leader is current"),
        compacted: () => expect.fail("the leader is current"),
        callPeer: () => expect.fail("no compaction can help"),
        hurryCompaction() {},
        connectedSince: () => undefined,
        atBoundary: (callback) => callback(),
        id: memberId(7),
        machine: member.machine,
        otherRecordBytes: 1_000,
        propose: () => new Promise((_resolve, reject) => ends.push(() => reject(new Error("lost")))),
      },
    });
    const request = put("a");
    for (let i = 0; i < 5; i++) expect(() => enforcer.admit(request)).toThrow();
    expect(ends.length).toBe(1);
    ends[0]!();
    await world.runFor(1);
    expect(() => enforcer.admit(request)).toThrow();
    expect(ends.length).toBe(2);
    enforcer.stop();
    ends[1]!();
    await world.runFor(1);
    expect(() => enforcer.admit(request)).toThrow();
    expect(ends.length).toBe(2);
  });
});

test("a store in memory counts the record of a renewed key's start", () => {
  const member = new Member();
  member.apply(putCommand("key", "", { ttl: 60 }));
  const { machine } = member;
  const [, , heap] = memberQuotas({ isDiskInMemory: true }, 0, { machine, otherRecordBytes: 0 });
  const before = heap.liveBytes;
  machine.timestamps.ttlClock.renewed(machine.lessor.at(1)!);
  expect([before > 0, heap.liveBytes]).toEqual([true, 2 * before]);
});
