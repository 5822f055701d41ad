/** Leases under failovers, pauses and restarts: scripted scenarios on virtual time. */
import { describe, expect, onTestFinished, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { type LeaseId, leaseId } from "../../../src/base/ids.ts";
import type { Client } from "../../../src/client/client.ts";
import { op } from "../../../src/client/txn.ts";
import type { Request } from "../../../src/protocol/requests.ts";
import type { Response, ResultOf } from "../../../src/protocol/responses.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { failure } from "../../support/failure.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";
import { simulatedClient } from "../../support/simulated-client.ts";
import { LeaseCensus } from "./lease-census.ts";
import { ManyLeases } from "./many-leases.ts";

const ELECTION_MS = 1_000;

class Leases extends ScriptedCluster {
  #clients = 0;

  async client(...names: readonly string[]): Promise<Client> {
    const urls = (names.length > 0 ? names : this.cluster.names).map((name) => SimulatedCluster.clientUrl(name));
    const client = await simulatedClient(this.world, `client${this.#clients++}`, urls);
    onTestFinished(() => client.close());
    return client;
  }

  async ask<Q extends Request>(name: string, request: Q, timeoutMs = 5_000): Promise<Response<ResultOf<Q>>> {
    return (await this.settle(this.cluster.server(name)!.handle(request, { timeoutMs }))) as Response<ResultOf<Q>>;
  }

  /** A lease with two keys; when it was granted at the latest. */
  async granted(client: Client, ttl: number): Promise<{ readonly id: LeaseId; readonly at: number }> {
    const at = this.now;
    const { id } = await this.settle(client.lease.grant(ttl));
    await this.settle(client.put("b", "2", { lease: id }));
    await this.settle(client.put("a", "1", { lease: id }));
    return { id, at };
  }

  /** When the key is first seen to be gone. */
  async goneAt(key: string, limitMs: number): Promise<number> {
    const end = this.now + limitMs;
    while (this.now < end) {
      const request: Request = { kind: "range", key: encodeUtf8(key), serializable: true };
      const name = this.cluster.leader;
      if (name !== undefined) {
        const { result } = await this.ask(name, request);
        if (result.kind === "range" && result.count === 0) return this.now;
      }
      await this.world.runFor(20);
    }
    return expect.fail(`${key} is still there after ${limitMs} ms`);
  }
}

describe("a lease without keep-alives", () => {
  test("expires within a second after its deadline, with all its keys at one revision", async () => {
    const story = new Leases(201);
    await story.leader();
    const client = await story.client();
    const { id, at } = await story.granted(client, 5);
    const before = await story.settle(client.get("a"));
    const gone = await story.goneAt("a", 20_000);
    expect(gone).toBeGreaterThanOrEqual(at + 5_000);
    expect(gone).toBeLessThanOrEqual(at + 5_000 + 1_000 + 200);
    const after = await story.settle(client.get("", { prefix: true }));
    expect([after.count, after.revision]).toEqual([0, before.revision + 1]);
    expect(await story.settle(client.lease.timeToLive(id, { keys: true }))).toMatchObject({ ttl: -1, keys: [] });
    expect((await story.settle(client.lease.list())).leases).toEqual([]);
    await story.world.runFor(500);
    for (const name of story.cluster.names) {
      expect((await story.ask(name, { kind: "leaseList" })).result).toEqual({ kind: "leaseList", leases: [] });
    }
  });

  test.each(["process", "power loss"] as const)(
    "survives a restart of all members (%s), and then expires",
    async (power) => {
      const story = new Leases(power === "power loss" ? 202 : 203);
      await story.leader();
      const client = await story.client();
      const { at } = await story.granted(client, 4);
      await story.world.runFor(2_000);
      for (const name of story.cluster.names) story.cluster.kill(name, power);
      // Down for longer than the TTL, during which no renewal was possible.
      await story.world.runFor(10_000);
      for (const name of story.cluster.names) story.cluster.start(name);
      await story.leader();
      const back = story.now;
      expect(await story.settle(client.get("a"))).toMatchObject({ count: 1 });
      const gone = await story.goneAt("a", 30_000);
      expect(gone).toBeGreaterThanOrEqual(at + 4_000);
      expect(gone).toBeLessThanOrEqual(back + ELECTION_MS + 4_000 + 2_000);
    },
  );
});

describe("keep-alive", () => {
  test("works through every member, and ends with the lease", async () => {
    const story = new Leases(204);
    const leader = await story.leader();
    const owner = await story.client();
    const { id } = await story.granted(owner, 3);
    for (const name of [leader, ...story.followers]) {
      const client = await story.client(name);
      const stop = new AbortController();
      const kept = client.lease.keepAlive(id, { signal: stop.signal });
      await story.world.runFor(7_000);
      expect(kept.deadline).toBeGreaterThan(story.now + 1_500);
      expect(await story.settle(client.lease.timeToLive(id, { keys: true }))).toMatchObject({
        grantedTtl: 3,
        keys: [encodeUtf8("a"), encodeUtf8("b")],
      });
      stop.abort();
      await story.settle(kept.ended);
    }
    const client = await story.client(story.followers[0]!);
    const kept = client.lease.keepAlive(id);
    await story.world.runFor(1_000);
    await story.settle(owner.lease.revoke(id));
    expect(await story.settle(kept.ended)).toMatchObject({ code: "LEASE_NOT_FOUND" });
    expect(await story.settle(owner.get("a"))).toMatchObject({ count: 0 });
  });

  test("of an unknown lease returns TTL 0 on every member, and its time to live is -1", async () => {
    const story = new Leases(205);
    await story.leader();
    const id = leaseId(99n);
    for (const name of story.cluster.names) {
      const alive = await story.ask(name, { kind: "leaseKeepAlive", id });
      expect(alive.result).toEqual({ kind: "leaseKeepAlive", id, ttl: 0 });
      const left = await story.ask(name, { kind: "leaseTimeToLive", id, keys: true });
      expect(left.result).toEqual({ kind: "leaseTimeToLive", id, ttl: -1, grantedTtl: 0, keys: [] });
    }
  });

  test("waits for a revoke in flight", async () => {
    const story = new Leases(206);
    const leader = await story.leader();
    const client = await story.client();
    const { id, at } = await story.granted(client, 3);
    await story.world.runUntil(at + 2_950);
    // Shorter than an election timeout, so that the leader stays, and longer than its next expiry check.
    for (const name of story.cluster.names) story.cluster.stallDisk(name, true);
    await story.world.runFor(500);
    const pending = story.cluster.server(leader)!.handle({ kind: "leaseKeepAlive", id }, { timeoutMs: 5_000 });
    let responded = false;
    void pending.finally(() => {
      responded = true;
    });
    await story.world.runFor(200);
    expect(responded).toBe(false);
    for (const name of story.cluster.names) story.cluster.stallDisk(name, false);
    expect((await story.settle(pending)).result).toEqual({ kind: "leaseKeepAlive", id, ttl: 0 });
    expect(story.cluster.leader).toBe(leader);
    expect(await story.settle(client.get("a"))).toMatchObject({ count: 0 });
  });

  test("does not wait behind a long delete, but waits for the revoke of its own lease", async () => {
    let busy: string | undefined;
    const story = new Leases(212, { applyMs: (name) => (name === busy ? 200 : 0) });
    const leader = await story.leader();
    const follower = await story.client(story.followers[0]!);
    const [{ id: kept }, { id: ended }] = await story.settle(
      Promise.all([follower.lease.grant(60), follower.lease.grant(60)]),
    );
    const puts = Array.from({ length: 100 }, (_, i) => op.put(`many/${i}`, ""));
    await story.settle(
      follower
        .txn()
        .then(...puts)
        .commit(),
    );
    await story.world.runFor(500);
    const here = (): number => story.cluster.server(leader)!.metricSources().raftHost.machine.revision;

    busy = leader;
    const { revision } = await story.settle(follower.delete("many/", { prefix: true }));
    await story.settle(follower.lease.revoke(ended));
    const client = await story.client(leader);
    const read = client.get("other");
    expect((await story.settle(client.lease.keepAliveOnce(kept))).ttl).toBe(60);
    expect(here()).toBeLessThan(revision);
    await expect(story.settle(client.lease.keepAliveOnce(ended))).rejects.toMatchObject({ code: "LEASE_NOT_FOUND" });
    expect(here()).toBe(revision);
    // A read of any key also says which revision the store has reached, so it waits.
    expect((await story.settle(read)).revision).toBe(revision);
    expect(story.cluster.leader).toBe(leader);
  });

  test("is not acknowledged by a partitioned leader", async () => {
    const story = new Leases(207);
    const leader = await story.leader();
    const client = await story.client();
    const { id } = await story.granted(client, 60);
    story.isolate(leader);
    const server = story.cluster.server(leader)!;
    const renewal = server.handle({ kind: "leaseKeepAlive", id }, { timeoutMs: 3_000 });
    expect(await story.settle(failure(renewal))).toMatchObject({ outcome: "rejected" });
    story.cluster.heal();
  });
});

describe("a leader change", () => {
  test("expires no lease before its TTL since the last renewal, nor later than guaranteed", async () => {
    const story = new Leases(208);
    const client = await story.client();
    let leader = await story.leader();
    for (let round = 0; round < 3; round++) {
      const { id } = await story.granted(client, 4);
      await story.world.runFor(3_000);
      const { deadline } = await story.settle(client.lease.keepAliveOnce(id));
      story.cluster.kill(leader, "power loss");
      const gone = await story.goneAt("a", 30_000);
      expect(gone).toBeGreaterThanOrEqual(deadline);
      expect(gone).toBeLessThanOrEqual(deadline + 4_000 + ELECTION_MS + 2_000);
      story.cluster.start(leader);
      leader = await story.leader();
    }
  });

  test("with a leader paused past the TTL expires nothing that was renewed elsewhere (B49)", async () => {
    const story = new Leases(209);
    const leader = await story.leader();
    const client = await story.client(...story.followers);
    const { id } = await story.granted(client, 5);
    const kept = client.lease.keepAlive(id);
    await story.world.runFor(1_000);
    for (let round = 0; round < 3; round++) {
      const paused = round === 0 ? leader : await story.leader();
      story.cluster.pause(paused, true);
      await story.world.runFor(8_000);
      story.cluster.pause(paused, false);
      await story.world.runFor(5_000);
      expect(kept.deadline).toBeGreaterThan(story.now);
      expect(await story.settle(client.get("a"))).toMatchObject({ count: 1 });
    }
    await story.settle(kept.return());
    await story.goneAt("a", 10_000);
  });

  test("a deposed leader does not report the time to live of a lease that the new leader has revoked", async () => {
    const story = new Leases(213);
    const old = await story.leader();
    const client = await story.client(...story.followers);
    const { id } = await story.granted(client, 60);
    story.cluster.pause(old, true);
    story.isolate(old);
    await story.world.runFor(3 * ELECTION_MS);
    await story.settle(client.lease.revoke(id));
    const server = story.cluster.server(old)!;
    expect(server.leader().member).toBe(server.id);
    const pending = failure(server.handle({ kind: "leaseTimeToLive", id }, { timeoutMs: 3_000 }));
    story.cluster.pause(old, false);
    expect(await story.settle(pending)).toMatchObject({ outcome: "rejected" });
  });

  test("a keep-alive sent to a deposed leader is acknowledged only by the current leader", async () => {
    const story = new Leases(212);
    const leader = await story.leader();
    const near = await story.client(leader);
    const { id } = await story.granted(near, 20);
    story.cluster.pause(leader, true);
    await story.world.runFor(10_000);
    // It waits in the paused leader's socket, along with the new leader's messages.
    const pending = near.lease.keepAliveOnce(id, { timeoutMs: 5_000 });
    await story.world.runFor(500);
    story.cluster.pause(leader, false);
    const { deadline } = await story.settle(pending);
    const gone = await story.goneAt("a", 60_000);
    expect(gone).toBeGreaterThanOrEqual(deadline);
  });

  test("the remaining TTL is checkpointed, so that many leader changes do not keep a lease for ever", async () => {
    const story = new Leases(210, { server: { leaseCheckpointIntervalMs: 2_000 } });
    const client = await story.client();
    await story.leader();
    const { id, at } = await story.granted(client, 20);
    for (let round = 0; round < 3; round++) {
      await story.world.runFor(5_000);
      const leader = await story.leader();
      story.cluster.kill(leader, "process");
      await story.world.runFor(3_000);
      story.cluster.start(leader);
      await story.leader();
    }
    // Without checkpoints it would have all of its 20 s again.
    const { ttl } = await story.settle(client.lease.timeToLive(id));
    expect(ttl).toBeLessThan(13);
    // A renewal clears the checkpoint, so the next leader grants the full TTL.
    const { deadline } = await story.settle(client.lease.keepAliveOnce(id));
    story.cluster.kill(await story.leader(), "process");
    await story.world.runFor(4_000);
    const left = await story.settle(client.lease.timeToLive(id));
    expect(story.now + left.ttl * 1_000 + 1_000).toBeGreaterThanOrEqual(deadline);
    expect(left.ttl).toBeGreaterThan(15);
    expect(at).toBeLessThan(deadline);
    const gone = await story.goneAt("a", 60_000);
    expect(gone).toBeGreaterThanOrEqual(deadline);
    for (const name of story.cluster.names) story.cluster.start(name);
  });
});

test("a thousand leases that expire together are gone within seconds, while other requests are served", async () => {
  const story = new Leases(211);
  const leader = await story.leader();
  const client = await story.client(leader);
  const grants = await story.settle(Promise.all(Array.from({ length: 1_000 }, () => client.lease.grant(5))));
  await story.settle(
    Promise.all(grants.map(({ id }, i) => client.put(`many/${i}`, "", { lease: id, timeoutMs: 30_000 }))),
  );
  expect((await story.settle(client.lease.list())).leases.length).toBe(1_000);
  const end = story.now + 8_000;
  while (story.now < end) {
    await story.settle(client.put("other", "1", { timeoutMs: 1_000 }));
    await story.world.runFor(100);
  }
  expect((await story.settle(client.lease.list())).leases).toEqual([]);
  expect(await story.settle(client.get("many/", { prefix: true, countOnly: true }))).toMatchObject({ count: 0 });
});

describe("a thousand leases across ten leader changes", { tags: ["nightly"] }, () => {
  const LEASES = 1_000;
  const CHANGES = 10;

  test.each([301, 302])("none expires early or late, and none is leaked (seed %i)", async (seed) => {
    const story = new Leases(seed);
    const { world, cluster } = story;
    await story.leader();
    const census = new LeaseCensus({ electionTimeoutMs: ELECTION_MS });
    const random = world.random("many leases");
    const leases = new ManyLeases({
      clock: world.clock,
      random,
      census,
      leases: LEASES,
      ttl: { min: 2, max: 30 },
      client: await story.client(),
      members: await Promise.all(cluster.names.map((name) => story.client(name))),
    });
    await story.settle(leases.start());
    // A member that is re-elected in a later term resets all deadlines too.
    const reign = (): string | undefined => {
      const { leader } = cluster;
      return leader === undefined ? undefined : `${leader} in term ${cluster.server(leader)?.status().term}`;
    };
    await story.leader();
    let leading = reign();
    let changes = 0;
    const watch = world.clock.every(10, () => {
      const now = reign();
      if (now === undefined || now === leading) return;
      leading = now;
      changes += 1;
      census.leaderChanged(world.clock.now());
    });

    for (let round = 0; changes < CHANGES; round++) {
      const old = await story.leader();
      const before = changes;
      const down = ["killed", "cut off", "paused"][round % 3];
      if (down === "killed") cluster.kill(old, random() < 0.5 ? "power loss" : "process");
      else if (down === "paused") cluster.pause(old, true);
      else story.isolate(old);
      expect(await world.until(() => changes > before, 20_000), `${down} in round ${round}`).toBe(true);
      await world.runFor(random() * 3_000);
      if (down === "killed") cluster.start(old);
      else if (down === "paused") cluster.pause(old, false);
      else cluster.heal();
      await world.runFor(1_000 + random() * 2_000);
    }
    await story.leader();
    // A new leader resets every TTL, so a renewal is observable only if no leader change follows it.
    await world.runFor(4_000);
    leases.stopRenewing();
    const limit = story.now + (CHANGES + 1) * (30_000 + ELECTION_MS);
    expect(await world.until(() => census.living.length === 0, limit - story.now)).toBe(true);
    expect(await story.settle(leases.stop())).toBe(0);
    watch.cancel();
    expect(census.verdict()).toEqual({ verdict: "ok" });
    expect(census.metrics).toMatchObject({ leases: LEASES, ended: LEASES });
    expect(census.metrics.leaderChanges).toBeGreaterThanOrEqual(CHANGES);
    // Make sure that the run was not vacuous.
    expect(census.metrics.counts).toBeGreaterThan(100);
    expect(census.metrics.mostOverdueMs).toBeGreaterThan(2_000);
    expect(census.metrics.renewals).toBeGreaterThan(100);
    expect(census.metrics.renewalsShown).toBeGreaterThan(20);
  });
});
