/** Deduplication of retried writes (thesis 6.3): scripted scenarios on virtual time. */
import { describe, expect, onTestFinished, test } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import type { StoreError } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client/client.ts";
import { compare, op } from "../../../src/client/txn.ts";
import type { OperationId } from "../../../src/protocol/channel.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import type { Connection } from "../../../src/transport/network.ts";
import { type CutMoment, cutting } from "../../support/breaking-connection.ts";
import { failure } from "../../support/failure.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { simulatedClient } from "../../support/simulated-client.ts";

class Once extends ScriptedCluster {
  #clients = 0;

  async client(through?: (connection: Connection) => Connection): Promise<Client> {
    const urls = this.cluster.names.map((name) => SimulatedCluster.clientUrl(name));
    const client = await simulatedClient(this.world, `client${this.#clients++}`, urls, through);
    onTestFinished(() => client.close());
    return client;
  }

  caught(promise: Promise<unknown>): Promise<StoreError> {
    return this.settle(failure(promise));
  }

  async register(via: string): Promise<number> {
    const { result } = await this.settle(this.cluster.server(via)!.handle({ kind: "register" }, { timeoutMs: 5_000 }));
    return result.kind === "register" ? result.clientId : expect.fail(result.kind);
  }

  /** Returns the revision in one attempt's response. */
  async put(via: string, value: string, operation: OperationId): Promise<number> {
    const request = { kind: "put", key: encodeUtf8("a"), value: encodeUtf8(value) } as const;
    const { result } = await this.cluster.server(via)!.handle(request, { timeoutMs: 5_000, operation });
    return result.kind === "put" ? result.revision : expect.fail(result.kind);
  }

  /** Every value that "a" ever had, in their order. */
  async values(): Promise<string[]> {
    const server = this.cluster.server(await this.leader())!;
    const values: string[] = [];
    for (let revision = 2; revision <= server.metricSources().raftHost.machine.revision; revision++) {
      const range = { kind: "range", key: encodeUtf8("a"), revision, minModRevision: revision } as const;
      const { result } = await this.settle(server.handle(range, { timeoutMs: 5_000 }));
      if (result.kind === "range") values.push(...result.kvs.map(({ value }) => decodeUtf8(value)));
    }
    return values;
  }

  hits(): number {
    return this.cluster.names.reduce(
      (sum, name) => sum + (this.cluster.server(name)?.metricSources().counts.clientSessions.hits ?? 0),
      0,
    );
  }
}

const of = (clientId: number, sequence = 1, lowestUnacknowledged = 1): OperationId => ({
  clientId,
  sequence,
  lowestUnacknowledged,
});

/**
 * The frames that the client below sends: a hello, a registration, three puts, a read and a transaction. It receives as
 * many.
 */
const FRAMES = 7;

describe("a connection that breaks", () => {
  const moments: readonly CutMoment[] = ["before sending", "after sending", "before receiving"];
  test.each(moments)(
    "%s, at each frame of a client: every write gets a response and is applied once",
    async (moment) => {
      const story = new Once(61, { nodes: 1 });
      await story.leader();
      const expected: string[] = [];
      let struck = 0;
      for (let step = 0; step < FRAMES; step++) {
        let steps = 0;
        const client = await story.client((connection) =>
          cutting(connection, (now) => {
            if (now !== moment || steps++ !== step) return false;
            struck += 1;
            return true;
          }),
        );
        for (const n of [1, 2, 3]) {
          const value = `${step}.${n}`;
          expected.push(value);
          await story.settle(client.put("a", value));
        }
        const { kvs } = await story.settle(client.get("a"));
        const more = await story.settle(
          client
            .txn()
            .if(compare.modRevision("a", "=", kvs[0]!.modRevision))
            .then(op.put("a", `${step}.txn`))
            .commit(),
        );
        expected.push(`${step}.txn`);
        expect(more.succeeded).toBe(true);
        await client.close();
      }
      expect(struck).toBe(FRAMES);
      expect(await story.values()).toEqual(expected);
      if (moment !== "before sending") expect(story.hits()).toBeGreaterThan(0);
    },
  );
});

describe("one write sent to several members", () => {
  test("concurrently: all callers get the same response, and it is applied once", async () => {
    const story = new Once(62);
    const leader = await story.leader();
    const client = await story.register(leader);
    const attempts = [leader, ...story.followers, leader].map((name) => story.put(name, "1", of(client)));
    const revisions = await story.settle(Promise.all(attempts));
    expect(new Set(revisions)).toEqual(new Set([2]));
    expect(await story.values()).toEqual(["1"]);
  });

  test("sequentially, with another leader and a member that got the client sessions from a snapshot", async () => {
    const story = new Once(63, { server: { trailingEntries: 1, trailingBytes: 100, flushIntervalMs: 50 } });
    const { world, cluster } = story;
    const leader = await story.leader();
    const [late] = story.followers as [string];
    const client = await story.register(leader);
    cluster.kill(late, "power loss");
    const reported = await story.settle(story.put(leader, "1", of(client)));
    // Wait until the leader considers it inactive. The leader retains the log for active followers.
    await world.runFor(3_000);
    for (let i = 0; i < 30; i++) await story.settle(story.put(leader, `other ${i}`, of(client, 2 + i)));
    await world.runFor(500);
    cluster.start(late);
    expect(await world.until(() => cluster.converged, 30_000)).toBe(true);
    expect(cluster.server(late)!.metricSources().status.snapshotsInstalled).toBe(1);
    const target = cluster.server(late)!.id;
    await story.settle(cluster.server(leader)!.handle({ kind: "moveLeader", target }, { timeoutMs: 5_000 }));
    for (const name of cluster.names) expect(await story.settle(story.put(name, "1", of(client)))).toBe(reported);
    expect((await story.values()).filter((value) => value === "1")).toEqual(["1"]);
    expect(new Set(cluster.names.map((name) => cluster.server(name)!.status().stateHash)).size).toBe(1);
  });

  test("after a power loss on all members, before and after the state was flushed", async () => {
    for (const flushIntervalMs of [50, 100_000]) {
      const story = new Once(64, { server: { flushIntervalMs } });
      const { world, cluster } = story;
      const leader = await story.leader();
      const client = await story.register(leader);
      const reported = await story.settle(story.put(leader, "1", of(client)));
      await world.runFor(500);
      for (const name of cluster.names) cluster.kill(name, "power loss");
      for (const name of cluster.names) cluster.start(name);
      const next = await story.leader();
      expect(await story.settle(story.put(next, "1", of(client)))).toBe(reported);
      expect(await story.settle(story.put(next, "2", of(client, 2, 2)))).toBe(reported + 1);
      const error = await story.caught(story.put(next, "1", of(client)));
      expect(error).toMatchObject({ code: "DUPLICATE_SEQUENCE", outcome: "rejected" });
      expect(await story.values()).toEqual(["1", "2"]);
    }
  });

  test("appended by a partitioned leader, and retried on the next one", async () => {
    const story = new Once(65);
    const { world, cluster } = story;
    const old = await story.leader();
    const client = await story.register(old);
    for (const other of story.followers) {
      cluster.partition(old, other);
      cluster.partition(other, old);
    }
    const first = story.put(old, "1", of(client)).then(String, (error: StoreError) => error.outcome);
    const elected = (): string | undefined =>
      cluster.names.find((name) => name !== old && cluster.server(name)?.status().role === "leader");
    expect(await world.until(() => elected() !== undefined, 30_000)).toBe(true);
    const reported = await story.settle(story.put(elected()!, "1", of(client)));
    cluster.heal();
    // The old leader may report any outcome for its own attempt, but not another write's revision.
    expect([String(reported), "rejected", "unknown"]).toContain(await story.settle(first));
    expect(await world.until(() => cluster.converged, 30_000)).toBe(true);
    expect(await story.values()).toEqual(["1"]);
  });
});

test("after all members lost their data: an old client's writes do not reach the new cluster", async () => {
  const story = new Once(69);
  const { world, cluster } = story;
  await story.leader();
  const old = await story.client();
  await story.settle(old.put("a", "1"));
  for (const name of cluster.names) cluster.kill(name, "process");
  for (const name of cluster.names) world.host(name).replaceDisk();
  for (const name of cluster.names) cluster.start(name);
  await story.leader();
  const young = await story.client();
  await story.settle(young.put("a", "2"));
  await expect(story.settle(old.put("a", "3"))).rejects.toMatchObject({
    code: "CLUSTER_MISMATCH",
    outcome: "rejected",
  });
  await story.settle(young.put("a", "4"));
  expect(await story.values()).toEqual(["2", "4"]);
});

describe("client sessions expire", () => {
  const IDLE_MS = 2_000;

  test("on every member if the client is idle, and its next write opens a new one and is applied once", async () => {
    const story = new Once(66, { server: { clientIdleMs: IDLE_MS } });
    const { world, cluster } = story;
    await story.leader();
    const client = await story.client();
    await story.settle(client.put("a", "1"));
    const clients = (): number[] =>
      cluster.names.map((name) => cluster.server(name)!.metricSources().counts.clientSessions.clients);
    await world.runFor(IDLE_MS - 500);
    expect(clients()).toEqual([1, 1, 1]);
    // The idle time, at most an eighth more, and one round.
    await world.runFor(500 + IDLE_MS / 8 + 100);
    expect(clients()).toEqual([0, 0, 0]);
    await story.settle(client.put("a", "2"));
    expect(clients()).toContain(1);
    expect(await story.values()).toEqual(["1", "2"]);
  });

  test("but not while the client writes, and a new leader resets their timers", async () => {
    const story = new Once(67, { server: { clientIdleMs: IDLE_MS } });
    const { world, cluster } = story;
    const leader = await story.leader();
    const busy = await story.register(leader);
    const silent = await story.register(leader);
    for (let i = 1; i <= 8; i++) {
      await story.settle(story.put(leader, `${i}`, of(busy, i, i)));
      await world.runFor(IDLE_MS / 5);
      if (i !== 4) continue;
      // Change the leader before the idle client's session expires, which resets its timer.
      cluster.kill(leader, "process");
      expect(await world.until(() => cluster.leader !== undefined && cluster.leader !== leader, 30_000)).toBe(true);
      cluster.start(leader);
      await story.leader();
    }
    expect(await story.settle(story.put(cluster.leader!, "silent", of(silent)))).toBeGreaterThan(1);
    await world.runFor(2 * IDLE_MS);
    expect(cluster.server(cluster.leader!)!.metricSources().counts.clientSessions.clients).toBe(0);
    expect(await story.caught(story.put(cluster.leader!, "late", of(busy, 9, 9)))).toMatchObject({
      code: "CLIENT_SESSION_EXPIRED",
      outcome: "rejected",
    });
    expect(await story.values()).not.toContain("late");
  });

  test("while a write is in doubt: its outcome is unknown, it was applied once, and the next write succeeds", async () => {
    const story = new Once(68, { nodes: 1, server: { clientIdleMs: IDLE_MS } });
    const { world, cluster } = story;
    await story.leader();
    let strikes = false;
    const client = await story.client((connection) =>
      cutting(connection, (moment) => strikes && moment === "before receiving"),
    );
    await story.settle(client.put("a", "1"));
    strikes = true;
    const doubtful = client.put("a", "2", { timeoutMs: 20_000 });
    doubtful.catch(() => {});
    await world.runFor(50);
    expect(await story.values()).toEqual(["1", "2"]);
    // The write is not retried while the client's process is paused.
    world.host("client0").pause();
    await world.runFor(2 * IDLE_MS);
    expect(cluster.server("n1")!.metricSources().counts.clientSessions.clients).toBe(0);
    strikes = false;
    world.host("client0").resume();
    expect(await story.caught(doubtful)).toMatchObject({ code: "CLIENT_SESSION_EXPIRED", outcome: "unknown" });
    await story.settle(client.put("a", "3"));
    expect(await story.values()).toEqual(["1", "2", "3"]);
  });
});
