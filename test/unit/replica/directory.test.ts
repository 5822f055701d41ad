/** How a removed member moves its data aside. */
import { expect, test } from "vitest";
import { clusterId, memberId } from "../../../src/base/ids.ts";
import { initialStateOf } from "../../../src/raft-host/bootstrap/initial-state.ts";
import { createFounder } from "../../../src/raft-host/data-dir/new-generation.ts";
import { createMember } from "../../../src/raft-host/data-dir/open.ts";
import {
  beginFounding,
  commitFounding,
  deleteRemoved,
  discardLearner,
  finishFounding,
  finishRetiring,
  prepareFounding,
  readCluster,
  retireData,
} from "../../../src/replica/directory.ts";
import { foundCommand } from "../../../src/replica/recovery/founder.ts";
import { openDataDir, probeDataDir } from "../../../src/storage/data-dir.ts";
import { writeTextFile } from "../../../src/storage/text-file.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";

test("after a power loss at any step, the member is whole, or is aside and its cluster is remembered", async () => {
  const cluster = { id: clusterId(1), peerId: clusterId(2), generation: 2, recoveryRevision: 7 };
  const outcomes = new Set<string>();
  for (let steps = 0, isDone = false; !isDone; steps++) {
    const world = new SimulatedWorld({ seed: 1, syncMs: [1, 1] });
    const host = world.host("a");
    const process = host.boot();
    const initial = initialStateOf(process, { name: "a", bootstrap: { kind: "alone" } }, undefined);
    await world.settle(createMember(process, initial));
    const files = await world.settle(process.disk.list(""));
    await world.settle(process.disk.makeDirectory("of-the-application"));
    void retireData(process.disk, cluster).then(() => {
      isDone = true;
    });
    for (let i = 0; i < steps; i++) await world.step();
    host.kill("power loss");

    const { disk } = host.boot();
    await world.settle(finishRetiring(disk));
    const outcome = await world.settle(probeDataDir(disk));
    outcomes.add(outcome);
    const kept = await world.settle(disk.list(outcome === "empty" ? "removed" : ""));
    expect(kept).toEqual(expect.arrayContaining([...files]));
    if (outcome === "present") continue;
    expect(kept).toEqual(files);
    expect(await world.settle(readCluster(disk))).toEqual(cluster);
  }
  expect(outcomes).toEqual(new Set(["present", "empty"]));
});

test("a crash at any step of discarding an empty learner keeps the data of the last removed member", async () => {
  const cluster = { id: clusterId(1), peerId: clusterId(2), generation: 2, recoveryRevision: 7 };
  for (let steps = 0, isDone = false; !isDone; steps++) {
    const world = new SimulatedWorld({ seed: steps });
    const host = world.host("a");
    const process = host.boot();
    const initial = initialStateOf(process, { name: "a", bootstrap: { kind: "alone" } }, undefined);
    await world.settle(process.disk.makeDirectory("removed/old"));
    await world.settle(createMember(process, initial));
    const files = await world.settle(process.disk.list(""));
    void discardLearner(process.disk, cluster).then(() => {
      isDone = true;
    });
    for (let i = 0; i < steps; i++) await world.step();
    host.kill("power loss");

    const { disk } = host.boot();
    await world.settle(finishRetiring(disk));
    const names = await world.settle(disk.list(""));
    if (names.includes("wal")) expect(names).toEqual(expect.arrayContaining([...files]));
    else expect(names).toEqual(["cluster", "removed"]);
    expect(await world.settle(disk.list("removed"))).toEqual(["old"]);
  }
});

test("removed data is deleted only if it is known to belong to the same cluster", async () => {
  const cluster = { id: clusterId(1), peerId: clusterId(2), generation: 2, recoveryRevision: 7 };
  const outcomeFor = async (dataOf: typeof cluster | undefined) => {
    const world = new SimulatedWorld({ seed: 1 });
    const { disk } = world.host("a").boot();
    expect(await world.settle(deleteRemoved(disk, cluster))).toBe("none");
    await world.settle(disk.makeDirectory("wal"));
    await world.settle(retireData(disk, cluster, dataOf));
    return [await world.settle(deleteRemoved(disk, cluster)), await world.settle(disk.exists("removed/wal"))];
  };
  expect(await outcomeFor(cluster)).toEqual(["deleted", false]);
  expect(await outcomeFor({ ...cluster, peerId: clusterId(3) })).toEqual(["kept", true]);
  expect(await outcomeFor(undefined)).toEqual(["kept", true]);
});

test("a crash at any step of a founding leaves the old member, or the new one with the old data beside it", async () => {
  const cluster = { id: clusterId(1), peerId: clusterId(2), generation: 2, recoveryRevision: 0 };
  const outcomes = new Set<bigint>();
  for (let steps = 0, isDone = false; !isDone; steps++) {
    const world = new SimulatedWorld({ seed: steps });
    const host = world.host("a");
    const process = host.boot();
    const old = initialStateOf(process, { name: "a", bootstrap: { kind: "alone" } }, undefined);
    await world.settle(createMember(process, { ...old, clusterId: clusterId(9) }));
    const files = await world.settle(process.disk.list(""));
    const command = foundCommand({ kind: "bootstrap", ...cluster, source: undefined }, memberId(3), "a", []);
    await world.settle(
      createFounder(
        { ...process, disk: await world.settle(beginFounding(process.disk)) },
        cluster.peerId,
        command,
        undefined,
      ),
    );
    void prepareFounding(process.disk, cluster)
      .then(() => commitFounding(process.disk))
      .then(() => finishFounding(process.disk))
      .then(() => {
        isDone = true;
      });
    for (let i = 0; i < steps; i++) await world.step();
    host.kill("power loss");

    const { disk, checksum } = host.boot();
    await world.settle(finishRetiring(disk).then(() => finishFounding(disk)));
    const { identity } = await world.settle(openDataDir(disk, { checksum }));
    outcomes.add(identity.clusterId);
    const isNew = identity.clusterId === cluster.peerId;
    expect(await world.settle(readCluster(disk))).toEqual(isNew ? cluster : undefined);
    expect(await world.settle(disk.list("removed"))).toEqual(isNew ? files : []);
    expect((await world.settle(disk.list(""))).join()).not.toMatch(/found|install/);
  }
  expect(outcomes).toEqual(new Set([9n, 2n]));
});

test.each(["1\n2\n", "1\n2\n3\n"])("a file `cluster` that lacks lines is corrupt: %j", async (text) => {
  const world = new SimulatedWorld({ seed: 1 });
  const { disk } = world.host("a").boot();
  await world.settle(writeTextFile(disk, "cluster", "1\n2\n3\n0\n"));
  expect(await world.settle(readCluster(disk))).toEqual({ id: 1n, peerId: 2n, generation: 3, recoveryRevision: 0 });
  await world.settle(writeTextFile(disk, "cluster", text));
  await expect(world.settle(readCluster(disk))).rejects.toMatchObject({ code: "DATA_DIR_MISMATCH" });
});
