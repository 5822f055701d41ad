/** How a removed member moves its data aside. */
import { expect, test } from "vitest";
import { finishRetiring, readCluster, retireData } from "../../../src/autopilot/directory.ts";
import { clusterId } from "../../../src/base/ids.ts";
import { initialStateOf } from "../../../src/replica/bootstrap.ts";
import { createMember } from "../../../src/replica/opening.ts";
import { probeDataDir } from "../../../src/storage/data-dir.ts";
import { SimulatedWorld } from "../../../src/testing/world.ts";

test("after a power loss at any step, the member is whole, or is aside and its cluster is remembered", async () => {
  const cluster = { id: clusterId(1), peerId: clusterId(2) };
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
