/** What an application can do by itself after a lost disk or a lost quorum, on virtual time. */
import { describe, expect, test } from "vitest";
import { ConfigWatcher } from "../../../src/concurrency/config-watcher.ts";
import { dataLost } from "../../../src/raft-host/bootstrap/initial-state.ts";
import { SimulatedCluster } from "../../../src/testing/index.ts";

async function started(seed: number) {
  const cluster = await SimulatedCluster.open({ seed });
  const client = await cluster.client("app");
  await cluster.world.runFor(1_000);
  return { cluster, world: cluster.world, client };
}

describe("members.replace", () => {
  test("lets a member with an empty disk start again, as its error says", async () => {
    const { cluster, world, client } = await started(1);
    const old = cluster.server("n3")!.id;
    const restart = (): void => {
      cluster.kill("n3", "process");
      world.host("n3").replaceDisk();
      cluster.start("n3");
    };
    restart();
    await world.until(() => cluster.failures.length > 0, 10_000);
    expect(cluster.failures.pop()).toContain('call `client.members.replace("n3")` on another member');

    const { member, members } = await world.settle(client.members.replace("n3"));
    expect(members.map(({ id }) => id)).not.toContain(old);
    restart();
    expect(await cluster.ready()).toBe(true);
    expect(cluster.server("n3")!.id).toBe(member.id);
    expect(cluster.failures).toEqual([]);
  });

  test("changes nothing if the member is running or unknown", async () => {
    const { cluster, world, client } = await started(2);
    const before = await world.settle(client.members.list());
    for (const running of ["n2", cluster.server("n2")!.id]) {
      await expect(world.settle(client.members.replace(running))).rejects.toThrow("n2 is running and has its data");
    }
    await expect(world.settle(client.members.replace("n9"))).rejects.toMatchObject({ code: "MEMBER_NOT_FOUND" });
    expect((await world.settle(client.members.list())).members).toEqual(before.members);
  });

  test("says how to go on if only the removal succeeded", async () => {
    const { cluster, world, client } = await started(3);
    cluster.kill("n3", "process");
    // Adding a voter waits for connections that are five seconds old. Removing a stopped one does not.
    await world.until(() => cluster.leader !== undefined, 5_000);
    await expect(world.settle(client.members.replace("n3", { timeoutMs: 1_000 }))).rejects.toMatchObject({
      code: "UNHEALTHY",
      outcome: "unknown",
      message: expect.stringContaining('client.members.add(["ws://n3:7401"], { isLearner: false })'),
    });
  });

  test("is the only advice for members without a client port", () => {
    expect(dataLost("it is empty", "n3", []).message).toMatch(
      /members\.replace\("n3"\)` on another member, then start/,
    );
  });
});

test("a serializable ConfigWatcher opens without a quorum, and follows the key once the quorum is back", async () => {
  const { cluster, world, client } = await started(4);
  await world.settle(client.put("max", "1"));
  await world.settle(client.put("max", "not JSON"));
  await world.runFor(1_500);
  for (const name of cluster.names) cluster.kill(name, "process");
  cluster.start("n1");
  await expect(world.settle(ConfigWatcher.open(client, "max", Number))).rejects.toThrow();

  const watcher = await world.settle(ConfigWatcher.open(client, "max", Number, { serializable: true }));
  expect(watcher.current).toBe(1);
  await world.runFor(5_000);
  for (const name of cluster.names) cluster.start(name);
  await world.settle(client.put("max", "2"));
  expect(await world.until(() => watcher.current === 2, 5_000)).toBe(true);
});
