/** A key with a `ttl` ends on time, and never early, also with one wrong clock of three (docs/internals/design/locks.md#ttl-clock). */
import { describe, expect, test } from "vitest";
import { randomInt } from "../../../src/base/prng.ts";
import type { Client } from "../../../src/client/client.ts";
import { fixedReplica } from "../../../src/embed/fixed-replica.ts";
import { ANONYMOUS } from "../../../src/protocol/identity.ts";
import type { Server } from "../../../src/server/server.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";
import { budget } from "../../support/budget.ts";
import { seededRandom } from "../../support/random.ts";

const HOUR_MS = 3_600_000;
const LATE_MS = 10_000;
const PATIENT = { timeoutMs: 60_000 };

class Rig {
  readonly cluster: SimulatedCluster;
  readonly client: Client;

  constructor(cluster: SimulatedCluster, client: Client) {
    this.cluster = cluster;
    this.client = client;
  }

  static async open(seed: number, options: object = {}) {
    const cluster = await SimulatedCluster.open({ seed, ...options });
    return new Rig(cluster, await cluster.client("app"));
  }

  get now() {
    return this.cluster.world.clock.now();
  }

  settle<T>(promise: Promise<T>) {
    return this.cluster.world.settle(promise, 2 * PATIENT.timeoutMs);
  }

  run(ms: number) {
    return this.cluster.world.runFor(ms);
  }

  step(name: string, ms: number) {
    this.cluster.world.host(name).drift.jumpWall(ms);
  }

  async leader() {
    expect(await this.cluster.world.until(() => this.cluster.leader !== undefined, 60_000)).toBe(true);
    return this.cluster.leader!;
  }

  async follower() {
    const leader = await this.leader();
    return this.cluster.names.find((name) => name !== leader)!;
  }

  async stop(how: "close" | "process" | "power loss", names = this.cluster.names) {
    if (how === "close") await this.settle(Promise.all(names.map((name) => this.cluster.server(name)?.close())));
    for (const name of names) this.cluster.kill(name, how === "close" ? "process" : how);
  }

  start(names = this.cluster.names) {
    for (const name of names) this.cluster.start(name);
  }

  put(key: string, ttl: number) {
    return this.settle(this.client.put(key, "", { ttl, ...PATIENT }));
  }

  async kvs() {
    return (await this.settle(this.client.get("", { prefix: true, ...PATIENT }))).kvs;
  }

  async left(key: string) {
    const lease = (await this.kvs()).find((kv) => kv.keyText() === key)?.lease;
    return lease === undefined ? -1 : (await this.settle(this.client.lease.timeToLive(lease, PATIENT))).ttl;
  }

  /** The key must end between `deadline` and `LATE_MS` after it. */
  async expectEnd(key: string, deadline: number) {
    const lateMs = 1_000 * (await this.left(key)) + this.now - deadline;
    expect(lateMs, "early").toBeGreaterThanOrEqual(-1_000);
    expect(lateMs, "late").toBeLessThan(LATE_MS);
  }
}

describe.for(["n1", "n2", "n3"])("the clock of %s", (name) => {
  test.for(["close", "power loss"] as const)("is always ahead, and all members stop: %s", async (how) => {
    const rig = await Rig.open(1);
    rig.step(name, 2 * HOUR_MS);
    const deadline = rig.now + HOUR_MS;
    await rig.put("receipt", 3_600);
    await rig.run(30_000);
    await rig.stop(how);
    await rig.run(60_000);
    rig.start();
    await rig.expectEnd("receipt", deadline);
  });

  test("is ahead at a boot, and the next clock is at the next boot", async () => {
    const rig = await Rig.open(2);
    await rig.put("receipt", 3_600);
    for (const wrong of [name, rig.cluster.names.find((other) => other !== name)!]) {
      await rig.run(10_000);
      await rig.stop("power loss");
      rig.step(wrong, 2 * HOUR_MS);
      rig.start();
      await rig.run(10_000);
      rig.step(wrong, -2 * HOUR_MS);
    }
    expect(await rig.left("receipt")).toBeGreaterThan(3_500);
  });
});

test("two followers boot with a wrong clock, one after the other", async () => {
  const rig = await Rig.open(2);
  await rig.put("receipt", 3_600);
  await rig.run(2_000);
  const leader = await rig.leader();
  for (const name of rig.cluster.names.filter((each) => each !== leader)) {
    await rig.stop("power loss", [name]);
    rig.step(name, 2 * HOUR_MS);
    rig.start([name]);
    await rig.run(10_000);
    rig.step(name, -2 * HOUR_MS);
  }
  await rig.stop("process", [leader]);
  expect(await rig.left("receipt")).toBeGreaterThan(3_500);
});

describe("a crash of the leader adds little", () => {
  test("if a follower has restarted since the last timestamp", async () => {
    const rig = await Rig.open(3);
    const follower = await rig.follower();
    await rig.stop("power loss", [follower]);
    const deadline = rig.now + 280_000;
    await rig.put("code", 280);
    await rig.run(100_000);
    rig.start([follower]);
    await rig.run(5_000);
    await rig.stop("process", [await rig.leader()]);
    await rig.expectEnd("code", deadline);
  });

  test("while another key is kept alive", async () => {
    const rig = await Rig.open(4);
    await rig.put("alive", 2);
    const keepAlive = rig.client.lease.keepAlive((await rig.kvs())[0]!.lease);
    const deadline = rig.now + 100_000;
    await rig.put("code", 100);
    await rig.run(60_000);
    await rig.stop("process", [await rig.leader()]);
    await rig.expectEnd("code", deadline);
    await rig.settle(keepAlive.close());
  });
});

describe("the first request does not see a key that has expired", () => {
  async function firstValues(rig: Rig) {
    const get = async (name: string) => {
      const request = { kind: "range", key: new TextEncoder().encode("code/99") } as const;
      for (;;) {
        const response = await rig.cluster
          .server(name)
          ?.handle(request, PATIENT)
          .catch(() => {});
        if (response?.result.kind === "range") return response.result.kvs.length;
        await new Promise<void>((resolve) => rig.cluster.world.clock.after(1, resolve));
      }
    };
    return rig.settle(Promise.all(rig.cluster.names.map(get)));
  }

  test.for(["close", "power loss", "quorum"] as const)("on any member, after: %s", async (how) => {
    const rig = await Rig.open(5);
    for (let i = 0; i < 100; i++) await rig.put(`code/${i}`, 10);
    await rig.run(1_500);
    const names = rig.cluster.names.slice(how === "quorum" ? 1 : 0);
    await rig.stop(how === "quorum" ? "process" : how, names);
    await rig.run(30_000);
    rig.start(names);
    expect(await firstValues(rig)).toEqual([0, 0, 0]);
  });

  test.for(["n1", "n2", "n3"])("on %s, which was stopped before the key was put", async (name) => {
    const rig = await Rig.open(5);
    await rig.stop("close", [name]);
    for (let i = 0; i < 100; i++) await rig.put(`code/${i}`, 10);
    await rig.run(1_500);
    await rig.stop("close");
    await rig.run(30_000);
    rig.start();
    expect(await firstValues(rig)).toEqual([0, 0, 0]);
  });
});

describe("a member that waits for the deletion of expired keys", () => {
  const key = new TextEncoder().encode("code");

  /** Restarts a follower that cannot reach the others, and so holds its requests. `meanwhile` runs while it is down. */
  async function holding(meanwhile?: (leader: Server) => Promise<void>) {
    const rig = await Rig.open(6);
    await rig.put("code", 600);
    await rig.run(2_000);
    const [leader, name] = [await rig.leader(), await rig.follower()];
    await rig.stop("close", [name]);
    await rig.settle(Promise.resolve(meanwhile?.(rig.cluster.server(leader)!)));
    for (const other of rig.cluster.names.filter((each) => each !== name)) {
      rig.cluster.partition(name, other);
      rig.cluster.partition(other, name);
    }
    rig.start([name]);
    expect(await rig.cluster.world.until(() => rig.cluster.server(name) !== undefined, 5_000)).toBe(true);
    return { rig, member: rig.cluster.server(name)! };
  }

  test("checks the permissions of a held read again", async () => {
    const { rig, member } = await holding(async (leader) => {
      await leader.handle({ kind: "userAdd", name: "root", password: "secret" }, PATIENT);
      await leader.handle({ kind: "userGrantRole", name: "root", role: "root" }, PATIENT);
      await leader.handle({ kind: "authEnable" }, PATIENT);
    });
    const reading = member.handle({ kind: "range", key }, PATIENT, ANONYMOUS);
    rig.cluster.heal();
    await expect(rig.settle(reading)).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  });

  test("serves a transaction of serializable reads, which needs no leader", async () => {
    const { rig, member } = await holding();
    const success = [{ kind: "range", key, serializable: true }] as const;
    const { result } = await rig.settle(member.handle({ kind: "txn", compare: [], success, failure: [] }, PATIENT));
    expect(result).toMatchObject({ results: [{ count: 1 }] });
  });

  test("is not ready until then, although it knows its leader", async () => {
    const { rig, member } = await holding();
    const replica = fixedReplica(member);
    const reasons = new Set<string | undefined>();
    replica.onChange(() => reasons.add(replica.state.reason));
    rig.cluster.heal();
    await rig.run(5_000);
    expect([...reasons].slice(-2)).toEqual([expect.stringContaining("keys that have expired"), undefined]);
  });

  test("holds no more requests once it serves, so that a steady load cannot keep its queue alive", async () => {
    const { rig, member } = await holding();
    const put = { kind: "put", key, value: key } as const;
    // A read without a key fails at the moment of its release.
    const first = member.handle({ kind: "range", key: new Uint8Array() }, PATIENT);
    const isStillDelayed = first.catch(() => member.isDelayed(put));
    const reads = Array.from({ length: 1_000 }, () => member.handle({ kind: "range", key }, PATIENT));
    expect(member.isDelayed(put)).toBe(true);
    rig.cluster.heal();
    expect(await rig.settle(isStillDelayed)).toBe(false);
    await rig.settle(Promise.all(reads));
  });
});

const seeds = Array.from({ length: budget(10, 300) }, (_, index) => index + 1);
test.for(seeds)("seed %i: no key ends early, and with right clocks none ends late", async (seed) => {
  const source = seededRandom(seed);
  const random = () => source.next();
  const pick = <T>(from: readonly T[]) => from[randomInt(random, 0, from.length - 1)]!;
  const rig = await Rig.open(seed);
  const { cluster } = rig;
  const wrong = seed % 2 === 0 ? pick(cluster.names) : undefined;
  const keys = new Map<string, { ttlMs: number; earliest: number; latest: number }>();
  let [count, ended] = [0, 0];

  const step = () => {
    if (wrong !== undefined && random() < 0.5) rig.step(wrong, pick([-24 * HOUR_MS, -20_000, 20_000, 2 * HOUR_MS]));
  };
  const run = async (mostMs: number) => {
    step();
    await rig.run(randomInt(random, 0, mostMs));
    step();
  };
  const put = async () => {
    const [name, ttlMs, before] = [`key/${count++}`, 1_000 * pick([5, 20, 60, 150, 700]), rig.now];
    await rig.put(name, ttlMs / 1_000);
    keys.set(name, { ttlMs, earliest: before + ttlMs, latest: rig.now + ttlMs });
  };
  const renew = async () => {
    const kv = pick(await rig.kvs());
    const [key, before] = [kv && keys.get(kv.keyText()), rig.now];
    const renewed = key && (await rig.settle(rig.client.lease.keepAliveOnce(kv.lease, PATIENT).catch(() => {})));
    if (renewed) Object.assign(key, { earliest: before + key.ttlMs, latest: rig.now + key.ttlMs });
  };
  const restart = async (names: readonly string[], mostMs: number) => {
    await rig.stop(pick(["close", "process", "power loss"] as const), names);
    await run(mostMs);
    rig.start(names);
    await rig.leader();
    await rig.run(3_000);
  };
  const stopAll = async () => {
    // A key from the last second before a crash of all members starts again.
    await rig.run(1_500);
    await restart(cluster.names, 90_000);
  };
  const crashLeader = async () => restart([await rig.leader()], 20_000);
  const events = [put, put, put, put, renew, renew, () => run(30_000), crashLeader, crashLeader, stopAll];

  const check = async () => {
    const before = rig.now;
    const found = new Set((await rig.kvs()).map((kv) => kv.keyText()));
    for (const [name, { earliest, latest }] of keys) {
      if (!found.has(name)) {
        expect(rig.now, `${name} is early`).toBeGreaterThanOrEqual(earliest);
        keys.delete(name);
        ended += 1;
        continue;
      }
      // Also what the leader plans, so that no fault has to fall between two checks.
      const leftMs = 1_000 * (await rig.left(name));
      if (leftMs >= 0) expect(rig.now + leftMs + 1_000, `${name} will be early`).toBeGreaterThanOrEqual(earliest);
      if (wrong === undefined) expect(before + Math.max(0, leftMs), `${name} is late`).toBeLessThan(latest + LATE_MS);
    }
  };

  for (let left = 40; left > 0; left--) {
    await pick(events)();
    step();
    await check();
  }
  expect(ended).toBeGreaterThan(0);
});
