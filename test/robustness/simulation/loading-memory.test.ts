/**
 * What ran can be loaded: a load needs no more memory than the run, and leaves nothing behind
 * (docs/internals/design/memory.md#quotas).
 */

import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Catalog } from "../../../src/backup/catalog.ts";
import { logIndex } from "../../../src/base/ids.ts";
import { withLock } from "../../../src/index.ts";
import { replay } from "../../../src/raft-host/data-dir/replay.ts";
import { KEY_SPACE } from "../../../src/state-machine/state-store.ts";
import { firstPair } from "../../../src/storage/read-ahead.ts";
import { StateBackend } from "../../../src/storage/state-backend.ts";
import { backupsOf, INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { survivorsOf } from "../../support/memory.ts";
import { followersOf, listed, type Rig, setUp, started, THREE } from "../../support/replica-scenario.ts";

const raftHostOf = ({ replicas }: Rig, host: string) => replicas.get(host).autopilot.member!.raftHost;
const indexOf = (rig: Rig, host: string) => new WeakRef(raftHostOf(rig, host).machine.store.keys);
const MIB = 2 ** 20;
const SHORT_LOG = { trailingEntries: 2, trailingBytes: 100 };

/** Writes until the members have compacted the log that they have now. */
async function writeOn(rig: Rig, host: string): Promise<void> {
  for (let round = 0; round < 3; round++) {
    for (let i = 0; i < 10; i++) await rig.put(host, "v".repeat(200));
    await rig.world.runFor(1_500);
  }
}

describe("the replay of a backup", () => {
  test.each([
    ["memory", 200, 1],
    ["disk", 1, 50_000],
  ])("removes compacted history from the %s", async (_, putsPerRound, valueBytes) => {
    const rig = await started(1, ["a"], withBackup());
    const { world } = rig;
    const { client } = rig.replicas.get("a");
    const put = (i: number) => client.put(`key/${i % 5}`, "v".repeat(valueBytes));
    await world.settle(Promise.all(Array.from({ length: 300 }, (_, i) => client.put(`other/${i}`, "v"))));
    await world.runFor(500);
    const peak = { indexBytes: 0, usedBytes: 0 };
    for (let round = 0; round < 20; round++) {
      await world.settle(Promise.all(Array.from({ length: putsPerRound }, (_, i) => put(i))));
      const { machine, usedBytes } = raftHostOf(rig, "a");
      peak.indexBytes = Math.max(peak.indexBytes, machine.store.indexBytes);
      peak.usedBytes = Math.max(peak.usedBytes, usedBytes);
      await world.settle(client.compact(machine.revision, { physical: true }));
    }
    await world.runFor(INTERVAL_MS);

    const catalog = new Catalog(world.host("reader").boot(), world.backupTarget.through(world.clock));
    const [newest, ...older] = backupsOf(rig);
    expect(older.find(({ log }) => log === undefined)!.revision, "the log has the history").toBeLessThan(310);
    const process = world.host("restore").boot();
    const { state, machine } = await world.settle(catalog.readChain(newest!, (chain) => replay(process, chain)));
    expect(machine.revision).toBe(raftHostOf(rig, "a").machine.revision);
    expect(machine.store.indexBytes).toBeLessThan(1.2 * peak.indexBytes);
    expect(state.recordBytes).toBeLessThan(1.2 * peak.usedBytes);
    await world.settle(state.close());
  });

  test("flushes sooner in a small pod", async () => {
    const rig = await started(1, ["a"], withBackup());
    const { world } = rig;
    await world.runFor(500);
    for (let i = 0; i < 30; i++) await rig.put("a", "v".repeat(100_000));
    await world.runFor(INTERVAL_MS);
    const catalog = new Catalog(world.host("reader").boot(), world.backupTarget.through(world.clock));
    const flush = vi.spyOn(StateBackend.prototype, "flush");
    onTestFinished(() => flush.mockRestore());
    const flushesWith = async (memoryLimitBytes: number): Promise<number> => {
      const process = { ...world.host(`restore ${memoryLimitBytes}`).boot(), memoryLimitBytes };
      const { state } = await world.settle(catalog.readChain(backupsOf(rig)[0]!, (chain) => replay(process, chain)));
      await world.settle(state.close());
      return flush.mock.contexts.filter((context) => context === state).length;
    };
    expect(await flushesWith(8_192 * MIB)).toBe(1);
    expect(await flushesWith(256 * MIB)).toBeGreaterThanOrEqual(3);
  });
});

describe("a replica that starts from a sealed backup", () => {
  /** The backup has a snapshot, and a log that grants leases and compacts. */
  async function sealed(seed: number): Promise<Rig> {
    const rig = await started(seed, ["a"], withBackup());
    const { client } = rig.replicas.get("a");
    await rig.world.runFor(500);
    for (let i = 0; i < 20; i++) await rig.world.settle(client.put(`leased/${i % 15}`, "v", { ttl: 600 }));
    await rig.world.settle(client.delete("leased/0"));
    await rig.world.settle(client.compact((await rig.put("a", "2")).header.revision));
    await rig.close("a");
    return rig;
  }

  test("loads the state once, and has what a restart loads", async () => {
    const rig = await sealed(7);
    const scan = vi.spyOn(StateBackend.prototype, "scan");
    onTestFinished(() => scan.mockRestore());
    const loaded = async () => {
      await rig.start(["x"]);
      await rig.ready(10_000);
      const { store, lessor } = raftHostOf(rig, "x").machine;
      const { kvs } = await rig.world.settle(rig.replicas.get("x").client.get("", { prefix: true }));
      return { kvs, leases: lessor.size, attached: lessor.attached, live: { ...store.usage.live } };
    };
    const first = await loaded();
    expect(scan).not.toHaveBeenCalled();
    expect(first).toMatchObject({ leases: 14, attached: 14 });
    await rig.world.runFor(2_000);
    rig.replicas.kill("x");
    expect(await loaded()).toEqual(first);
    expect(rig.replicas.failures).toEqual([]);
  });

  test("has the disk verify all tables of the state before it serves", async () => {
    const rig = await sealed(9);
    const openDatabase = vi.spyOn(rig.world.host("x").disk, "openDatabase");
    await rig.start(["x"]);
    await rig.ready(10_000);
    const [, options] = openDatabase.mock.calls.findLast(([path]) => path === "state-1")!;
    expect(options).toMatchObject({ create: false, isNew: false, unverified: undefined });
  });

  test("stops if the disk has lost a record that the replay has written", async () => {
    const rig = await sealed(8);
    const { disk } = rig.world.host("x");
    const openDatabase = disk.openDatabase.bind(disk);
    vi.spyOn(disk, "openDatabase").mockImplementation(async (path, options) => {
      const database = await openDatabase(path, options);
      if (path !== "state-1") return database;
      const [key] = (await firstPair(database.iterate({ gte: Uint8Array.of(KEY_SPACE.lease) })))!;
      await database.batch([{ kind: "del", key }], { sync: true });
      return database;
    });
    await rig.start(["x"]);
    await rig.world.runFor(10_000);
    expect(rig.replicas.failures).toEqual([expect.stringMatching(/STATE_CORRUPT.*should hold 14 records/)]);
  });
});

describe("a replica frees", () => {
  test("the index that it has loaded, once a snapshot has replaced it", async () => {
    const rig = await started(2, THREE, () => ({ ...listed(THREE)(), ...SHORT_LOG }));
    const [follower, other] = followersOf(rig) as [string, string];
    rig.replicas.kill(follower);
    await writeOn(rig, other);
    await rig.start([follower]);
    await rig.until(() => rig.replicas.get(follower).autopilot.member !== undefined, 5_000);
    const loaded = indexOf(rig, follower);
    await writeOn(rig, follower);
    expect(await survivorsOf([loaded])).toBe(0);
  });

  test("the log that it has read at its start", async () => {
    const rig = await started(3, THREE, () => ({ ...listed(THREE)(), ...SHORT_LOG }));
    const [follower] = followersOf(rig) as [string];
    rig.replicas.kill(follower);
    await rig.start([follower]);
    await rig.ready(5_000);
    const before = logIndex(raftHostOf(rig, follower).lastIndexAtStart - 1);
    const entry = new WeakRef(raftHostOf(rig, follower).entriesAfter(before)[0]!);
    await writeOn(rig, follower);
    expect(await survivorsOf([entry])).toBe(0);
  });

  test("the index of the old generation, after `recover --to`", async () => {
    const rig = await started(4, THREE, withBackup());
    await rig.world.runFor(500);
    const { revision } = (await rig.put("a", "good")).header;
    await rig.put("a", "bad");
    const indexes = THREE.map((host) => indexOf(rig, host));
    await rig.world.settle(rig.replicas.get("a").autopilot.recover({ to: String(revision) }), 120_000);
    await rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === 3, 30_000);
    await rig.world.runFor(10_000);
    expect(await rig.get("a")).toBe("good");
    expect(await survivorsOf(indexes)).toBe(0);
  });
});

describe.each([
  ["memory", { memoryLimitBytes: 100 * MIB }, { keyBytes: 20_000, valueBytes: 1 }],
  ["disk", { volumeBytes: 32 * MIB }, { keyBytes: 1, valueBytes: 20_000 }],
])("a store that has reached its %s quota", (quota, resources, { keyBytes, valueBytes }) => {
  const countAt = async ({ world, replicas }: Rig, host: string): Promise<number> =>
    (await world.settle(replicas.get(host).client.get("data/", { prefix: true, countOnly: true }))).count;

  async function cluster(seed: number): Promise<Rig> {
    const rig = setUp(seed, (replicas) => ({
      ...withBackup()(replicas),
      ...listed(THREE)(),
      autopilot: {},
      ...SHORT_LOG,
    }));
    for (const host of THREE) Object.assign(rig.world.host(host), resources);
    await rig.start(THREE);
    await rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === 3, 5_000);
    return rig;
  }

  /** Puts keys with a `ttl`, from number `first` on, until `count` keys exist or a put is rejected. */
  async function fill({ world, replicas }: Rig, first: number, count: number): Promise<void> {
    const { client } = replicas.get(replicas.leader!);
    for (let i = first; i < count; i++) {
      await world.settle(client.put(`data/${i}/${"k".repeat(keyBytes)}`, "v".repeat(valueBytes), { ttl: 3_600 }));
    }
  }
  const fillUp = (rig: Rig, first: number): Promise<void> =>
    expect(fill(rig, first, 1_000)).rejects.toMatchObject({ code: "NO_SPACE" });

  async function expectToHeal(rig: Rig, host: string): Promise<void> {
    const { world, replicas } = rig;
    const { client } = replicas.get(host);
    expect(rig.warnings.join()).toContain(`${quota} quota`);
    await world.settle(client.delete("data/", { prefix: true }));
    await world.runFor(3_000);
    const locked = withLock(client, "lock", () => "held");
    expect(await world.settle(locked, 120_000)).toBe("held");
    expect(replicas.failures).toEqual([]);
  }

  test("is sent to a follower that still has a nearly full one", async () => {
    const rig = await cluster(5);
    const [follower] = followersOf(rig) as [string];
    await fill(rig, 0, 170);
    await rig.world.runFor(2_000);
    rig.replicas.kill(follower);
    await fillUp(rig, 170);
    await rig.world.runFor(2_000);
    const keys = await countAt(rig, rig.replicas.leader!);
    const sent = raftHostOf(rig, rig.replicas.leader!).metrics().snapshotsSent;
    await rig.start([follower]);
    await rig.ready(30_000);
    // A ready replica may still be catching up.
    await rig.until(() => raftHostOf(rig, follower).machine.metrics.keys === keys, 5_000);
    await rig.until(() => raftHostOf(rig, rig.replicas.leader!).metrics().snapshotsSent > sent, 5_000);
    await expectToHeal(rig, follower);
  });

  test("goes back to a nearly full state with `recover --to`", async () => {
    const rig = await cluster(6);
    await fill(rig, 0, 190);
    const to = String(raftHostOf(rig, rig.replicas.leader!).machine.revision);
    await fillUp(rig, 190);
    await rig.world.settle(rig.replicas.get("a").autopilot.recover({ to }), 120_000);
    await rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === 3, 60_000);
    for (const host of THREE) expect(await countAt(rig, host)).toBe(190);
    await expectToHeal(rig, "a");
  });
});
