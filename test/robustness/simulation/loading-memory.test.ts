/** What ran can be loaded: a load needs no more memory than the run, and leaves nothing behind (decision 65). */
import { describe, expect, test } from "vitest";
import { Catalog } from "../../../src/backup/catalog.ts";
import { logIndex } from "../../../src/base/ids.ts";
import { replay } from "../../../src/raft-host/replay.ts";
import { backupsOf, INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { survivorsOf } from "../../support/memory.ts";
import { followersOf, listed, type Rig, started, THREE } from "../../support/replica-scenario.ts";

const raftHostOf = ({ replicas }: Rig, host: string) => replicas.get(host).autopilot.member!.raftHost;
const indexOf = (rig: Rig, host: string) => new WeakRef(raftHostOf(rig, host).machine.store.keys);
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
