/**
 * A stop of the cluster counts for keys with a `ttl`, and for nothing else
 * (docs/internals/design/locks.md#ttl-clock).
 */
import { describe, expect, test } from "vitest";
import { randomInt } from "../../../src/base/prng.ts";
import { op } from "../../../src/client/txn.ts";
import { initializeOnce } from "../../../src/concurrency/initialize-once.ts";
import { silent } from "../../../src/platform/log.ts";
import { restoreDataDir } from "../../../src/raft-host/data-dir/restore.ts";
import { backupsOf, withBackup } from "../../support/backup-scenario.ts";
import { budget } from "../../support/budget.ts";
import { seededRandom } from "../../support/random.ts";
import { listed, type Rig, setUp, THREE } from "../../support/replica-scenario.ts";
import { listOf } from "../../support/simulated-replicas.ts";

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const LIMIT_MS = 120_000;

class Service {
  readonly rig: Rig;
  readonly hosts: readonly string[];
  #clusterToken: string | undefined;

  constructor(seed: number, hosts: readonly string[], hasBackups: boolean) {
    this.hosts = hosts;
    this.rig = setUp(seed, hasBackups ? withBackup() : listed(hosts));
  }

  get client() {
    return this.rig.replicas.get("a").client;
  }

  get raftHost() {
    return this.rig.replicas.get("a").autopilot.member!.raftHost;
  }

  get now() {
    return this.rig.world.clock.now();
  }

  settle<T>(promise: Promise<T>) {
    return this.rig.world.settle(promise, LIMIT_MS);
  }

  async start() {
    await this.rig.start(this.hosts, this.#clusterToken === undefined ? {} : { clusterToken: this.#clusterToken });
    await this.whole();
    return this;
  }

  whole() {
    const { replicas } = this.rig;
    return this.rig.until(() => replicas.areReady && replicas.voters.length === this.hosts.length, LIMIT_MS);
  }

  run(ms: number) {
    return this.rig.world.runFor(ms);
  }

  async stop() {
    await this.settle(Promise.all(this.hosts.map((host) => this.rig.replicas.close(host))));
  }

  crash() {
    for (const host of this.hosts) this.rig.replicas.kill(host, "power loss");
  }

  stepClocks(ms: number) {
    for (const host of this.hosts) this.rig.world.host(host).drift.jumpWall(ms);
  }

  /** Waits until the backups have all writes and renewals. */
  async loseDisks() {
    await this.run(7_000);
    for (const host of this.hosts) this.rig.wipe(host);
  }

  async recover() {
    await this.rig.start(this.hosts);
    await this.settle(this.rig.replicas.get("a").autopilot.recover({}));
    await this.whole();
  }

  /** Saves a snapshot file, and stops. Returns a function that restores the file on empty disks. */
  async save() {
    const chunks: Uint8Array[] = [];
    const read = async () => {
      for await (const chunk of this.client.snapshot()) chunks.push(chunk.slice());
    };
    await this.settle(read());
    this.crash();
    const file = async function* () {
      yield* chunks;
    };
    return async () => {
      this.#clusterToken = `restored ${this.now}`;
      const bootstrap = { kind: "static", clusterToken: this.#clusterToken, members: listOf(this.hosts) } as const;
      for (const name of this.hosts) {
        this.rig.wipe(name);
        await this.settle(restoreDataDir(this.rig.world.host(name).boot(silent), file, { name, bootstrap }));
        this.rig.world.host(name).kill("process");
      }
    };
  }

  put(key: string, ttl: number) {
    return this.settle(this.client.put(key, "", { ttl, timeoutMs: 60_000 }));
  }

  async kvs() {
    return (await this.settle(this.client.get("", { prefix: true, timeoutMs: 60_000 }))).kvs;
  }

  async keys() {
    return (await this.kvs()).map((kv) => kv.keyText());
  }

  async leaseOf(key: string) {
    const { kvs } = await this.settle(this.client.get(key));
    expect(kvs, `${key} has expired`).toHaveLength(1);
    return kvs[0]!.lease;
  }

  async left(key: string) {
    return (await this.settle(this.client.lease.timeToLive(await this.leaseOf(key)))).ttl;
  }
}

const SETUPS = [
  { name: "one replica", hosts: ["a"], hasBackups: false },
  { name: "one replica with backups", hosts: ["a"], hasBackups: true },
  { name: "three replicas", hosts: THREE, hasBackups: false },
  { name: "three replicas with backups", hosts: THREE, hasBackups: true },
];

describe.each(SETUPS)("$name", ({ hosts, hasBackups }) => {
  const started = () => new Service(1, hosts, hasBackups).start();

  test("a clean stop counts for keys with a ttl, also right after their put, and for no other lease", async () => {
    const service = await started();
    const { id } = await service.settle(service.client.lease.grant(60));
    await service.settle(service.client.put("plain", "", { lease: id }));
    await service.settle(initializeOnce(service.client, "once", () => {}, { expireAfter: 60 }));
    await service.put("day", 86_400);
    await service.run(20_000);
    await service.put("code", 60);
    await service.stop();
    await service.run(HOUR_MS);
    await service.start();
    await service.run(100);
    expect(await service.keys()).toEqual(["day", "once", "plain"]);
    expect(await service.left("plain")).toBeGreaterThan(45);
    const expected = 86_400 - 3_620;
    expect(Math.abs((await service.left("day")) - expected)).toBeLessThan(20);

    // The next leader neither forgets the stop nor counts it again.
    await service.run(2_000);
    service.crash();
    await service.start();
    expect(Math.abs((await service.left("day")) - expected)).toBeLessThan(40);
  });

  test("a crash counts too, but not for a key that is newer than the last timestamp", async () => {
    const service = await started();
    await service.put("code", 60);
    await service.run(1_500);
    await service.put("newer", 60);
    service.crash();
    await service.run(HOUR_MS);
    await service.start();
    await service.run(500);
    expect(await service.keys()).toEqual(["newer"]);
  });
});

describe.each(SETUPS.slice(0, 2))("the first request to $name", ({ hosts, hasBackups }) => {
  test.each([
    ["a stop", 0],
    ["a crash right after the timestamp", 1_500],
    ["a later crash", 30_000],
  ])("does not see a key that has expired during %s, and does not wait long", async (_, runMs) => {
    const service = await new Service(2, hosts, hasBackups).start();
    await service.put("code", 60);
    await service.run(runMs);
    if (runMs === 0) await service.stop();
    else service.rig.replicas.kill("a");
    await service.run(HOUR_MS);
    const startedAt = service.now;
    await service.rig.start(hosts);
    expect(await service.keys()).toEqual([]);
    expect(service.now - startedAt).toBeLessThan(900);
  });
});

test("a crash right after the seal does not keep a replica with an expired key from starting", async () => {
  const service = await new Service(1, ["a"], true).start();
  await service.put("code", 600);
  // So that the state on the disk has the key.
  await service.run(2 * MINUTE_MS);
  void service.rig.replicas.close("a");
  await service.rig.until(() => service.raftHost.machine.generation.isSealed, LIMIT_MS);
  service.rig.replicas.kill("a");
  await service.run(HOUR_MS);
  await service.start();
  expect(await service.keys()).toEqual([]);
});

test("a sealed leader does not fill its log with timestamps and checkpoints", async () => {
  const service = await new Service(1, ["a"], true).start();
  await service.put("day", 86_400);
  await service.run(5 * MINUTE_MS - 2_000);
  await service.put("code", 60);
  const { raftHost } = service;
  void service.rig.replicas.close("a").catch(() => {});
  await service.rig.until(() => raftHost.machine.generation.isSealed, LIMIT_MS);
  service.rig.world.backupTarget.fault = "down";
  const { index } = raftHost.lastEntry;
  await service.run(15_000);
  expect([raftHost.isRunning, raftHost.lastEntry.index]).toEqual([true, index]);
});

test.each([
  ["its only key", false],
  ["a second key, which is deleted right before the crash", true],
])("a crash takes nothing from a renewal of a lease with %s", async (_, hasSecond) => {
  const service = await new Service(1, ["a"], false).start();
  await service.put("key", 60);
  const lease = await service.leaseOf("key");
  if (hasSecond) await service.settle(service.client.put("second", "", { lease }));
  await service.run(50_000);
  await service.settle(service.client.lease.keepAliveOnce(lease));
  if (hasSecond) await service.settle(service.client.delete("second"));
  service.crash();
  await service.run(20_000);
  await service.start();
  expect(await service.left("key")).toBeGreaterThanOrEqual(38);
});

test("a recovery counts the age of the backups, which have the last renewal", async () => {
  const service = await new Service(1, THREE, true).start();
  await service.put("renewed", 300);
  await service.run(120_000);
  await service.put("code", 100);
  await service.run(80_000);
  await service.settle(service.client.lease.keepAliveOnce(await service.leaseOf("renewed")));
  await service.loseDisks();
  await service.run(150_000);
  await service.recover();
  expect(await service.keys()).not.toContain("code");
  expect(await service.left("renewed")).toBeGreaterThan(100);
});

test("a recovery counts from the last timestamp, but for a newer key from the backup", async () => {
  const service = await new Service(1, ["a"], true).start();
  await service.put("code", 600);
  await service.run(280_000);
  const [uploads, timestamp] = [backupsOf(service.rig).length, service.raftHost.machine.timestamps.last];
  await service.put("newer", 600);
  await service.rig.until(() => backupsOf(service.rig).length > uploads, LIMIT_MS);
  expect(service.raftHost.machine.timestamps.last).toBe(timestamp);
  service.rig.wipe("a");
  await service.run(60_000);
  await service.recover();
  expect(await service.left("code")).toBeLessThan(265);
  expect(await service.left("newer")).toBeGreaterThan(520);
});

describe.each([
  { name: "a sole voter", hosts: ["a"], isFull: false },
  { name: "a sole voter with a full store", hosts: ["a"], isFull: true },
  { name: "voters, standbys and a spare", hosts: ["a", "b", "c", "d", "e", "f"], isFull: false },
])("after a crash of $name", ({ hosts, isFull }) => {
  test("none is ready before the expired keys are deleted", async () => {
    const rig = setUp(1, withBackup());
    const { replicas, world } = rig;
    const quota = isFull ? { quotaBackendBytes: 10_000 } : {};
    await rig.start(hosts);
    await rig.until(() => replicas.areReady, LIMIT_MS);
    const puts = (i: number) => Array.from({ length: 100 }, (_, j) => op.put(`${i}/${j}`, "", { ttl: 60 }));
    for (let i = 0; i < 25; i++)
      await world.settle(
        replicas
          .get("a")
          .client.txn()
          .then(...puts(i))
          .commit(),
      );
    if (isFull) {
      replicas.kill("a");
      await rig.start(hosts, quota);
      await expect(world.settle(replicas.get("a").client.put("more", ""))).rejects.toMatchObject({ code: "NO_SPACE" });
    }
    await world.runFor(2_000);
    for (const host of hosts) replicas.kill(host);
    await world.runFor(HOUR_MS);
    await rig.start(hosts, quota);
    await rig.until(() => hosts.some((host) => replicas.get(host).autopilot.state.isReady), LIMIT_MS);
    expect(replicas.get(replicas.leader!).autopilot.member!.raftHost.machine.lessor.size).toBe(0);
    await rig.until(() => replicas.areReady, LIMIT_MS);
  });
});

test("the backups have a renewal that follows the checkpoint of another key", async () => {
  const service = await new Service(1, ["a"], true).start();
  await service.put("day", 86_400);
  await service.run(100_000);
  await service.put("renewed", 300);
  const lease = await service.leaseOf("renewed");
  // The other key gets its checkpoint now, which is no reason for an upload.
  await service.run(200_500);
  await service.settle(service.client.lease.keepAliveOnce(lease));
  await service.loseDisks();
  await service.run(150_000);
  await service.recover();
  expect(await service.keys()).toContain("renewed");
  expect(await service.left("renewed")).toBeGreaterThan(100);
});

test("a restore counts the age of the snapshot, and keeps the checkpoint of a key", async () => {
  const service = await new Service(1, ["a"], false).start();
  await service.put("old", 1_200);
  await service.put("day", 86_400);
  await service.run(11 * MINUTE_MS);
  const restore = await service.save();
  await service.run(10 * MINUTE_MS);
  await restore();
  await service.start();
  expect(await service.keys()).toEqual(["day"]);
  expect(Math.abs((await service.left("day")) - (86_400 - 21 * 60))).toBeLessThan(20);
});

test("a step of the wall clock reaches the backups without a write", async () => {
  const service = await new Service(1, ["a"], true).start();
  await service.put("code", 600);
  await service.run(20_000);
  service.stepClocks(24 * HOUR_MS);
  await service.run(7_000);
  await service.loseDisks();
  await service.recover();
  expect(await service.left("code")).toBeGreaterThan(530);
});

test("a crash right after a clean restart starts no key again, on any voter", async () => {
  const service = await new Service(1, THREE, true).start();
  await service.put("code", 280);
  await service.stop();
  await service.run(100_000);
  await service.start();
  service.crash();
  await service.start();
  await service.run(2_000);
  for (const host of THREE) {
    const { lessor, timestamps } = service.rig.replicas.get(host).autopilot.member!.raftHost.machine;
    const { ttlClock } = timestamps;
    expect(ttlClock.reading.ttlClock - ttlClock.startOf(lessor.at(1)!)!.ttlClock, host).toBeGreaterThan(98_000);
  }
});

test("the second leader after a restore starts no key again", async () => {
  const service = await new Service(1, ["a"], false).start();
  await service.put("code", 280);
  await service.run(100_000);
  await (await service.save())();
  await service.start();
  await service.run(2_000);
  service.crash();
  await service.start();
  expect(await service.left("code")).toBeLessThan(185);
});

test("a step of the wall clocks does not count, in an election or at a later crash", async () => {
  const service = await new Service(1, THREE, false).start();
  const { replicas } = service.rig;
  await service.put("key", 600);
  await service.run(2_000);
  service.stepClocks(HOUR_MS);
  const leader = replicas.leader!;
  replicas.kill(leader);
  await service.rig.until(() => replicas.leader !== undefined, LIMIT_MS);
  await service.rig.start([leader]);
  await service.run(10_000);
  service.stepClocks(HOUR_MS);
  await service.run(10_000);
  service.crash();
  await service.start();
  expect(await service.left("key")).toBeGreaterThan(550);
});

test("a clock that has gone back counts as no time", async () => {
  const service = await new Service(1, ["a"], false).start();
  await service.put("key", 600);
  await service.run(100_000);
  await service.stop();
  service.stepClocks(-HOUR_MS);
  await service.start();
  expect(Math.abs((await service.left("key")) - 500)).toBeLessThan(5);
});

/** For the rounding of checkpoints in a few handovers, the margin of a timestamp, and the start itself. */
const LATE_MS = 20_000;

const seeds = Array.from({ length: budget(8, 200) }, (_, index) => index + 1);
test.each(seeds)("seed %i: no key ends early or late, across stops, crashes and recoveries", async (seed) => {
  const source = seededRandom(seed);
  const random = () => source.next();
  const pick = <T>(from: readonly T[]) => from[randomInt(random, 0, from.length - 1)]!;
  const { hosts, hasBackups } = SETUPS[seed % SETUPS.length]!;
  const service = await new Service(seed, hosts, hasBackups).start();
  const keys = new Map<string, { ttlMs: number; earliest: number; latest: number; isRenewable: boolean }>();
  /** A key that is newer than the last timestamp starts again. */
  const forgetNewest = () => {
    for (const key of keys.values()) if (key.latest - key.ttlMs > service.now - 1_500) key.latest = Infinity;
  };
  const night = () => service.run(pick([0, 20_000, 5 * MINUTE_MS, HOUR_MS]));
  let count = 0;

  const put = async () => {
    const [name, ttl, earliest] = [`ttl/${count++}`, pick([15, 60, 400, 7_200]), service.now];
    await service.put(name, ttl);
    const ttlMs = 1_000 * ttl;
    keys.set(name, { ttlMs, earliest: earliest + ttlMs, latest: service.now + ttlMs, isRenewable: true });
  };
  const renew = async () => {
    const [name, key] =
      pick([...keys].filter(([, key]) => key.isRenewable && key.earliest > service.now + 5_000)) ?? [];
    if (key === undefined) return;
    key.earliest = service.now + key.ttlMs;
    await service.settle(service.client.lease.keepAliveOnce(await service.leaseOf(name!)));
    key.latest = service.now + key.ttlMs;
  };
  const stepClocks = async () => {
    service.stepClocks(pick([-HOUR_MS, 24 * HOUR_MS]));
    // The leader needs this long to notice, and to upload a timestamp of the new clock.
    await service.run(7_000);
  };
  // It brings no timestamp, but a backup that is newer than the last one.
  const writeLater = async () => {
    await service.run(pick([1_000, 50_000, 4 * MINUTE_MS]));
    await service.settle(service.client.put("plain", "", { timeoutMs: LIMIT_MS }));
  };
  const work = [put, put, renew, stepClocks, writeLater, writeLater];

  const outages = {
    stop: async () => {
      await service.stop();
      await night();
      await service.start();
    },
    stopWithWrongClocks: async () => {
      await service.stop();
      service.stepClocks(48 * HOUR_MS);
      await service.start();
      keys.clear();
    },
    crash: async () => {
      forgetNewest();
      service.crash();
      await night();
      await service.start();
    },
    loseDisks: async () => {
      forgetNewest();
      const restore = hasBackups ? await service.loseDisks() : await service.save();
      await night();
      await (restore === undefined ? service.recover() : restore().then(() => service.start()));
      for (const key of keys.values()) key.isRenewable = false;
    },
  };

  for (let round = 0; round < 5; round++) {
    for (let left = randomInt(random, 1, 6); left > 0; left--) await pick(work)();
    // What a lock writes. Its holder cannot renew it during the outage, however long that is by any clock.
    const { id } = await service.settle(service.client.lease.grant(90));
    const lock = `locks/${round}/${id.toString(16)}`;
    await service.settle(service.client.put(lock, "", { lease: id, timeoutMs: LIMIT_MS }));
    const [kind, outage] = pick(Object.entries(outages));
    await outage();
    await service.run(500);
    expect(await service.keys(), kind).toContain(lock);
    for (const [name, { earliest, latest }] of keys) {
      const lease = (await service.kvs()).find((kv) => kv.keyText() === name)?.lease;
      // What the leader plans, rounded down to a second.
      const { ttl = -1 } = lease === undefined ? {} : await service.settle(service.client.lease.timeToLive(lease));
      const end = service.now + 1_000 * (ttl + 1);
      expect(end, `${name} is early after ${kind}`).toBeGreaterThanOrEqual(earliest);
      if (ttl < 0) keys.delete(name);
      else expect(end, `${name} is late after ${kind}`).toBeLessThan(latest + LATE_MS);
    }
  }
});
