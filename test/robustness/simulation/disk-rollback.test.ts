/** Disks are rolled back to an earlier state, as when snapshots of virtual machines are restored. */
import { expect, test } from "vitest";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { checkHealth } from "../../../src/health/checks.ts";
import { decodeMemberStats } from "../../../src/health/stats.ts";
import { ScriptedCluster } from "../../support/scripted-cluster.ts";

class OldDisks extends ScriptedCluster {
  async put(value: string): Promise<void> {
    const leader = this.cluster.server(this.cluster.leader!)!;
    for (let i = 0; i < 20; i++) {
      const request = { kind: "put", key: encodeUtf8(`k${i}`), value: encodeUtf8(value) } as const;
      await this.settle(leader.handle(request, { timeoutMs: 5_000 }));
    }
    await this.world.runFor(2_000);
  }

  /** Writes, and then rolls back the disks of these members. They are down afterwards. */
  async rollBack(names: readonly string[]): Promise<void> {
    const back = names.map((name) => this.world.host(name).disk.checkpoint());
    await this.put("new");
    for (const name of names) this.cluster.kill(name, "power loss");
    for (const putBack of back) putBack();
  }

  /** The errors of the members that stopped. */
  get errors(): string {
    return this.cluster.failures.splice(0).join();
  }
}

test("a member with an old copy of its data stops, and its error says how to recover", async () => {
  const story = await new OldDisks(201).ready();
  const { cluster, world } = story;
  await story.put("old");
  const [old] = story.followers;
  await story.rollBack([old!]);
  for (let start = 0; start < 2; start++) {
    cluster.start(old!);
    expect(await world.until(() => cluster.failures.length > 0, 10_000)).toBe(true);
    expect(story.errors).toMatch(new RegExp(`${old} stopped: WAL_CORRUPT.* old copy.*quorate member replace ${old}`));
    cluster.kill(old!, "process");
  }
});

test("a member of another cluster with the same settings does not take part", async () => {
  // The test cluster and the production cluster were started with the same configuration.
  const story = new OldDisks(203);
  const { cluster, world } = story;
  const empty = cluster.names.map((name) => world.host(name).disk.checkpoint());
  await story.ready();
  for (let i = 0; i < 3; i++) await story.put("test");
  const ofTest = world.host("n3").disk.checkpoint();
  for (const name of cluster.names) cluster.kill(name, "power loss");
  for (const clear of empty) clear();
  for (const name of cluster.names) cluster.start(name);
  await story.ready();
  await story.put("production");

  cluster.kill("n3", "power loss");
  ofTest();
  cluster.start("n3");
  await world.runFor(5_000);
  expect(cluster.server("n3")!.status()).toMatchObject({ leader: undefined });
  // The two members of production still need each other.
  const [stays, goes] = ["n1", "n2"];
  cluster.kill(goes!, "process");
  await world.runFor(5_000);
  expect(cluster.leader).toBeUndefined();
  cluster.start(goes!);
  expect(await world.until(() => cluster.leader !== undefined, 10_000)).toBe(true);
  const get = { kind: "range", key: encodeUtf8("k0") } as const;
  const { result } = await story.settle(cluster.server(stays!)!.handle(get, { timeoutMs: 5_000 }));
  expect(result.kind === "range" && result.kvs.map(({ value }) => decodeUtf8(value))).toEqual(["production"]);
});

test("if a quorum is rolled back, the member with the new data keeps it and reports that", async () => {
  const story = await new OldDisks(202).ready();
  const { cluster, world } = story;
  await story.put("old");
  const newest = story.followers[0]!;
  const others = cluster.names.filter((name) => name !== newest);
  await story.rollBack(others);
  const { applied } = cluster.server(newest)!.status();
  cluster.kill(newest, "process");
  for (const name of others) cluster.start(name);
  expect(await world.until(() => cluster.leader !== undefined, 30_000)).toBe(true);
  await world.runFor(2_000);
  for (let start = 0; start < 2; start++) {
    cluster.start(newest);
    expect(await world.until(() => cluster.failures.length > 0, 10_000)).toBe(true);
    expect(story.errors).toMatch(
      /DATA_DIR_MISMATCH.* has writes that the other members have lost.*Keep this directory/,
    );
    cluster.kill(newest, "process");
  }
  // Without the others, the member still has everything.
  for (const name of others) cluster.kill(name, "process");
  cluster.start(newest);
  expect(await world.until(() => cluster.server(newest) !== undefined, 10_000)).toBe(true);
  expect(cluster.server(newest)!.status().applied).toBe(applied);
});

test("if a quorum is rolled back and repeats the same terms, a diverged member is reported and stops", async () => {
  const story = await new OldDisks(204).ready();
  const { cluster, world } = story;
  await story.put("old");
  const stays = story.followers[0]!;
  const others = cluster.names.filter((name) => name !== stays);
  for (const name of cluster.names) cluster.kill(name, "process");
  const back = others.map((name) => world.host(name).disk.checkpoint());
  const begin = async (names: readonly string[], value: string): Promise<void> => {
    for (const name of names) cluster.start(name);
    expect(await world.until(() => cluster.leader !== undefined, 30_000)).toBe(true);
    await story.put(value);
  };
  await begin(cluster.names, "upgraded");
  for (const name of cluster.names) cluster.kill(name, "process");
  for (const putBack of back) putBack();
  await begin(others, "rolled back");
  await story.put("since then");
  cluster.start(stays);
  await world.runFor(5_000);

  const { result } = await story.settle(
    cluster.server(cluster.leader!)!.handle({ kind: "stats" }, { timeoutMs: 5_000 }),
  );
  const found = result.kind === "stats" ? checkHealth(decodeMemberStats(result)) : [];
  expect(found).toMatchObject([{ id: "StateHashMismatch", member: stays, command: `quorate member replace ${stays}` }]);
  expect(await world.until(() => cluster.failures.length > 0, 70_000)).toBe(true);
  const differs = new RegExp(
    `^${stays} (stopped|did not open): DATA_DIR_MISMATCH .* different data from a majority of the members`,
  );
  expect(story.errors).toMatch(differs);
  // Its service manager restarts it. It must not serve a single read.
  cluster.kill(stays, "process");
  cluster.start(stays);
  expect(await world.until(() => cluster.failures.length > 0 || cluster.server(stays) !== undefined, 10_000)).toBe(
    true,
  );
  expect(story.errors).toMatch(differs);
});
