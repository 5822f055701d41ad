/** Scripted fault scenarios on virtual time. */
import { describe, expect, test } from "vitest";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { StoreError } from "../../../src/base/errors.ts";
import type { Server } from "../../../src/server/server.ts";
import { failure } from "../../support/failure.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

class Scenario extends ScriptedCluster {
  server(name: string): Server {
    const server = this.cluster.server(name);
    expect(server, `${name} is not running`).toBeDefined();
    return server!;
  }

  put(via: string, key: string, value: string): Promise<unknown> {
    const request = { kind: "put", key: encodeUtf8(key), value: encodeUtf8(value) } as const;
    return this.world.settle(this.server(via).handle(request, { timeoutMs: 5_000 }));
  }

  async get(via: string, key: string, serializable = false): Promise<string | undefined> {
    const request = { kind: "range", key: encodeUtf8(key), serializable } as const;
    const { result } = await this.world.settle(this.server(via).handle(request, { timeoutMs: 5_000 }));
    if (result.kind !== "range") throw new TypeError(result.kind);
    const value = result.kvs[0]?.value;
    return value === undefined ? undefined : new TextDecoder().decode(value);
  }
}

describe("scenarios", () => {
  test("a partitioned leader serves no stale read", async () => {
    const story = new Scenario(101);
    const old = await story.leader();
    await story.put(old, "a", "1");
    story.isolate(old);
    const { cluster, world } = story;
    const elected = await world.until(
      () => cluster.names.some((n) => n !== old && cluster.server(n)?.status().role === "leader"),
      30_000,
    );
    expect(elected).toBe(true);
    const next = cluster.names.find((name) => name !== old && cluster.server(name)?.status().role === "leader")!;
    await story.put(next, "a", "2");
    await failure(story.get(old, "a"));
    expect(await story.get(old, "a", true)).toBe("1");
    expect(await story.get(next, "a")).toBe("2");
    cluster.heal();
    await world.runFor(5_000);
    expect(await story.get(old, "a")).toBe("2");
  });

  test("a new client does not waste its timeout on a partitioned member", async () => {
    const story = new Scenario(112);
    const { cluster, world } = story;
    await story.put(await story.leader(), "a", "1");
    story.isolate(story.followers[0]!);
    await world.runFor(10_000);
    for (let program = 0; program < 8; program++) {
      const client = await cluster.client(`program${program}`);
      const begunAt = story.now;
      if (program % 2 === 0) await world.settle(client.get("a"));
      else await world.settle(client.put("a", "2"));
      expect(story.now - begunAt).toBeLessThan(500);
    }
  });

  test("a leader whose disk hangs transfers its leadership, also if its first attempt is lost", async () => {
    const story = new Scenario(109);
    const { cluster, world } = story;
    const slow = await story.leader();
    cluster.stallDisk(slow, true);
    const request = { kind: "put", key: encodeUtf8("k"), value: encodeUtf8("v") } as const;
    const write = story.server(slow).handle(request, { timeoutMs: 20_000 });
    await world.runFor(900);
    for (const name of cluster.names) if (name !== slow) cluster.partition(slow, name);
    await world.runFor(200);
    cluster.heal();
    expect(cluster.leader).toBe(slow);
    expect(await world.until(() => ![slow, undefined].includes(cluster.leader), 5_000)).toBe(true);
    cluster.stallDisk(slow, false);
    await world.settle(write);
    expect(await story.get(slow, "k")).toBe("v");
  });

  test("a partitioned member fails writes and linearizable reads in bounded time", async () => {
    const story = new Scenario(102);
    const leader = await story.leader();
    await story.put(leader, "a", "1");
    const alone = story.cluster.names.find((name) => name !== leader)!;
    await story.world.runFor(1_000);
    story.isolate(alone);
    await story.world.runFor(5_000);
    const before = story.world.clock.now();
    const write = await failure(story.put(alone, "a", "2"));
    expect(["rejected", "unknown"]).toContain(write.outcome);
    await failure(story.get(alone, "a"));
    expect(story.world.clock.now() - before).toBeLessThan(2 * 5_500);
    expect(await story.get(alone, "a", true)).toBe("1");
  });

  test("a power loss on all members at once loses no acknowledged write", async () => {
    const story = new Scenario(103);
    const { cluster, world } = story;
    for (let round = 0; round < 5; round++) {
      const leader = await story.leader();
      for (let i = 0; i < 10; i++) await story.put(leader, `k${i}`, `${round}-${i}`);
      for (const name of cluster.names) cluster.kill(name, "power loss");
      await world.runFor(500);
      for (const name of cluster.names) cluster.start(name);
      const again = await story.leader();
      for (let i = 0; i < 10; i++) expect(await story.get(again, `k${i}`)).toBe(`${round}-${i}`);
    }
  });

  test("a follower that was down until the log was compacted catches up by snapshot", async () => {
    const story = new Scenario(104, { server: { trailingEntries: 3, trailingBytes: 500, flushIntervalMs: 100 } });
    const { cluster, world } = story;
    const leader = await story.leader();
    const away = cluster.names.find((name) => name !== leader)!;
    cluster.kill(away, "power loss");
    for (let i = 0; i < 200; i++) await story.put(leader, `k${i % 20}`, `${i}`);
    await world.runFor(3_000);
    const first = story.server(leader).status().firstIndex;
    cluster.start(away);
    expect(await world.until(() => cluster.converged, 30_000)).toBe(true);
    expect(first).toBeGreaterThan(100);
    expect(story.server(away).metricSources().status.snapshotsInstalled).toBeGreaterThan(0);
    expect(story.server(away).status().stateHash).toBe(story.server(leader).status().stateHash);
  });

  test("a member that returns within seconds catches up from the log, whichever member leads", async () => {
    const story = new Scenario(107, { server: { trailingEntries: 3, trailingBytes: 16_000, flushIntervalMs: 100 } });
    const { cluster, world } = story;
    const first = await story.leader();
    const away = cluster.names.find((name) => name !== first)!;
    cluster.kill(away, "process");
    for (let i = 0; i < 200; i++) await story.put(first, `k${i % 20}`, `${i}`);
    cluster.start(away);
    await world.runFor(200);
    cluster.kill(first, "process");
    expect(await world.until(() => ![undefined, first].includes(cluster.leader), 3_000)).toBe(true);
    const second = cluster.leader!;
    await story.put(second, "k0", "after");
    expect(story.server(away).metricSources().status.snapshotsInstalled).toBe(0);
    // The window ends, so that a member which never comes back does not make the others keep their logs.
    await world.runFor(70_000);
    await story.put(second, "k0", "much later");
    await world.runFor(1_000);
    const { firstIndex, lastIndex } = story.server(second).status();
    expect(lastIndex - firstIndex).toBeLessThan(10);
  });

  test("a leader that dies while its followers are busy has a successor long before an election timeout", async () => {
    const story = new Scenario(108);
    const { cluster, world } = story;
    const old = await story.leader();
    await story.put(old, "a", "1");
    const others = cluster.names.filter((name) => name !== old);
    cluster.kill(old, "process");
    const diedAt = world.clock.now();
    // Both followers are paused after seeing its connection close, and both campaign when they resume.
    await world.runFor(10);
    for (const name of others) world.host(name).pause();
    await world.runFor(50);
    for (const name of others) world.host(name).resume();
    expect(await world.until(() => cluster.leader !== undefined, 30_000)).toBe(true);
    expect(world.clock.now() - diedAt).toBeLessThan(100);
  });

  test.each([0, 1, 2, 3])(
    "a leader that shuts down does not transfer leadership to follower %i, which just died",
    async (which) => {
      const story = new Scenario(109, { nodes: 5 });
      const { cluster, world } = story;
      const old = await story.leader();
      await story.put(old, "a", "1");
      cluster.kill(cluster.names.filter((name) => name !== old)[which]!, "process");
      await world.runFor(10);
      const beganAt = world.clock.now();
      await world.settle(story.server(old).close());
      cluster.kill(old, "process");
      expect(await world.until(() => cluster.leader !== undefined, 30_000)).toBe(true);
      expect(world.clock.now() - beganAt).toBeLessThan(200);
    },
  );

  /** Writers that run until stopped, each call through the current leader. Records the acknowledged writes. */
  function writers(
    story: Scenario,
    count: number,
  ): { readonly acknowledged: Map<string, string>; stop(): Promise<void> } {
    const { cluster, world } = story;
    const acknowledged = new Map<string, string>();
    let stopped = false;
    const loops = Array.from({ length: count }, async (_, w) => {
      for (let n = 0; !stopped; n++) {
        const key = `w${w}/${n % 10}`;
        const value = `${n}`;
        const server = cluster.server(cluster.leader ?? cluster.names[0]!);
        try {
          if (server === undefined) throw new StoreError("UNAVAILABLE");
          const request = { kind: "put", key: encodeUtf8(key), value: encodeUtf8(value) } as const;
          await server.handle(request, { timeoutMs: 5_000 });
          acknowledged.set(key, value);
        } catch {
          acknowledged.delete(key); // its value is now unknown
        }
        await new Promise<void>((resolve) => world.clock.after(5, resolve));
      }
    });
    return {
      acknowledged,
      async stop() {
        stopped = true;
        await Promise.all(loops);
      },
    };
  }

  test("a snapshot that outlasts the trailing window is delivered while 100 writers are served", {
    tags: ["nightly"],
  }, async () => {
    const story = new Scenario(105, { server: { trailingEntries: 20, trailingBytes: 4_000, flushIntervalMs: 100 } });
    const { cluster, world } = story;
    const leader = await story.leader();
    const away = cluster.names.find((name) => name !== leader)!;
    cluster.kill(away, "process");
    const load = writers(story, 100);
    await world.runFor(2_000);
    // Each chunk's acknowledgement takes a while, so that the log moves on far beyond the window meanwhile.
    world.network.delay(leader, away, 150);
    const before = story.server(leader).status();
    expect(before.firstIndex).toBeGreaterThan(100);
    cluster.start(away);
    expect(
      await world.until(() => (cluster.server(away)?.metricSources().status.snapshotsInstalled ?? 0) > 0, 60_000),
    ).toBe(true);
    expect(story.server(leader).status().commit - before.commit).toBeGreaterThan(100);
    world.network.delay(leader, away, 0);
    await world.settle(load.stop());
    expect(await world.until(() => cluster.converged, 30_000)).toBe(true);
    expect(story.server(away).status().stateHash).toBe(story.server(leader).status().stateHash);
    for (const [key, value] of load.acknowledged) expect(await story.get(away, key)).toBe(value);
    expect(load.acknowledged.size).toBe(1_000);
  });

  test("a power loss at any point of a snapshot transfer leaves a member that can start", async () => {
    const story = new Scenario(106, { server: { trailingEntries: 3, trailingBytes: 500, flushIntervalMs: 50 } });
    const { cluster, world } = story;
    const leader = await story.leader();
    const away = cluster.names.find((name) => name !== leader)!;
    cluster.kill(away, "power loss");
    const load = writers(story, 3);
    await world.runFor(2_000);
    let installed = 0;
    for (let cutAfterMs = 0; cutAfterMs < 400; cutAfterMs += 8) {
      cluster.start(away);
      await world.runFor(cutAfterMs);
      installed += cluster.server(away)?.metricSources().status.snapshotsInstalled ?? 0;
      cluster.kill(away, "power loss");
      await world.runFor(200);
    }
    // Power was lost both before and after the switch to the snapshot.
    expect(installed).toBeGreaterThan(5);
    expect(installed).toBeLessThan(45);
    cluster.start(away);
    await world.settle(load.stop());
    expect(await world.until(() => cluster.converged, 60_000)).toBe(true);
    for (const [key, value] of load.acknowledged) expect(await story.get(away, key)).toBe(value);
  });

  test.each([
    { up: 0, seed: 107 },
    { up: 1, seed: 108 },
    { up: 2, seed: 109 },
  ])("a wiped member never votes ($up of its peers up), and is rejected once a peer responds", async ({ up, seed }) => {
    const story = new Scenario(seed);
    const { cluster, world } = story;
    const leader = await story.leader();
    await story.put(leader, "a", "1");
    await world.runFor(2_000);
    for (const peers of [cluster.names.filter((name) => name !== "n1"), ["n3", "n2"]]) {
      for (const name of cluster.names) cluster.kill(name, "power loss");
      world.host("n1").replaceDisk();
      cluster.failures.length = 0;
      const running = peers.slice(0, up);
      for (const name of ["n1", ...running]) cluster.start(name);
      await world.runFor(30_000);
      // One peer and the wiped member would be a quorum if it voted.
      expect(cluster.leader !== undefined).toBe(up === 2);
      expect(cluster.server("n1")).toBeUndefined();
      if (up > 0)
        expect(cluster.failures.join()).toMatch(
          /n1 did not open: .*MEMBER_DATA_LOST|n1 did not open.*has seen it with data/,
        );
      else expect(cluster.failures).toEqual([]);
    }
    for (const name of cluster.names) cluster.start(name);
    await world.runFor(30_000);
    expect(cluster.failures.splice(0).join()).toContain("has seen it with data");
    expect(await story.get(cluster.leader!, "a")).toBe("1");
  });

  test("if all founders of a grown cluster lose their data, they learn that from the later member", async () => {
    const story = new Scenario(110);
    const { cluster, world } = story;
    await story.put(await story.leader(), "a", "1");
    void cluster.addTemporaryMember(Infinity);
    const isVoter = (name: string): boolean => cluster.server(name)?.status().conf.voters.length === 4;
    expect(await world.until(() => cluster.names.length === 4 && cluster.names.every(isVoter), 60_000)).toBe(true);
    const founders = cluster.names.slice(0, 3);
    const [guest] = cluster.names.slice(3);
    for (const name of founders) {
      cluster.kill(name, "power loss");
      world.host(name).replaceDisk();
    }
    await world.runFor(2_000);
    cluster.failures.length = 0;
    for (const name of founders) {
      cluster.start(name);
      await world.runFor(1_000);
    }
    await world.runFor(20_000);
    expect(founders.filter((name) => cluster.server(name) !== undefined)).toEqual([]);
    expect(cluster.failures.splice(0).join()).toContain("has seen it with data");
    expect(await story.get(guest!, "a", true)).toBe("1");
  });
});
