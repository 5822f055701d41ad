/** `recover` goes on only with evidence that no old quorum serves, and only from a fresh listing. On virtual time. */
import { describe, expect, test } from "vitest";
import { BACKUPS, positionOf } from "../../../src/backup/names.ts";
import type { BackupTarget } from "../../../src/platform/backup-target.ts";
import { silent } from "../../../src/platform/log.ts";
import { REQUEST, recoverThroughTarget } from "../../../src/replica/recovery/requests.ts";
import type { RecoveryRequest } from "../../../src/replica/status.ts";
import { INTERVAL_MS, withBackup } from "../../support/backup-scenario.ts";
import { FOUR, followersOf, partition, type Rig, started, THREE } from "../../support/replica-scenario.ts";
import { listOf, peerUrlOf, type ReplicaOptions } from "../../support/simulated-replicas.ts";

const recover = ({ world, replicas }: Rig, host: string, request: RecoveryRequest = {}) =>
  world.settle(replicas.get(host).autopilot.recover(request), 120_000);
const urlsOf = (hosts: readonly string[]): string[] => hosts.map(peerUrlOf).sort();
const withList = (): ReplicaOptions => ({ peers: listOf(THREE), backup: {} });

/** Only the leader is left of three listed replicas. */
async function survivor(options: () => ReplicaOptions = withList) {
  const rig = await started(1, THREE, options);
  await rig.world.runFor(2 * INTERVAL_MS);
  const [leader, lost] = [rig.replicas.leader!, followersOf(rig)];
  for (const host of lost) rig.wipe(host);
  await rig.world.runFor(5_000);
  return { ...rig, leader, lost };
}

describe("recover", () => {
  test.for([{}, { to: "2" }])(
    "leaves a quorum alone that is cut off from it and from the target (%j)",
    async (request) => {
      const rig = await started(2, THREE, withBackup());
      await rig.world.runFor(2 * INTERVAL_MS);
      const [third, ...others] = [...followersOf(rig), rig.replicas.leader!] as [string, string, string];
      const heal = partition(rig, [third], others);
      for (const host of others) rig.replicas.withoutTarget.add(host);
      await rig.put(others[0], "2");
      await rig.world.runFor(5_000);
      await expect(recover(rig, third, request)).rejects.toMatchObject({
        code: "BAD_CONFIG",
        outcome: "rejected",
        message: expect.stringContaining(`no replica responds at ${urlsOf(others).join(", ")}, so`),
      });
      heal();
      await rig.ready(10_000);
      expect(await rig.get(third)).toBe("2");
    },
  );

  test.for([
    [{}, ""],
    [{ dryRun: true, lockDelayMs: 70_000 }, " --dry-run --lock-delay 70000ms"],
    [{ dryRun: true, to: "2" }, " --to 2"],
  ] as const)("prints the whole command, and what a wrong one costs (%j)", async ([request, flags]) => {
    const { leader, lost, ...rig } = await survivor();
    const command = `quorate recover ${peerUrlOf(leader)} --secret-file FILE${flags} --gone ${urlsOf(lost).join()}`;
    const message = await recover(rig, leader, { ...request, gone: lost.slice(1) }).catch(String);
    expect(message).toContain(`no replica responds at ${peerUrlOf(lost[0]!)}, so`);
    expect(message).toContain(`\`${command}\``);
    expect(message).toMatch(/two holders.*writes are lost/);
  });

  test.for([withList, () => ({ peers: listOf(THREE) })])(
    "goes on once each address responds or is gone (%#)",
    async (options) => {
      const { leader, lost, ...rig } = await survivor(options);
      await rig.start(lost.slice(1));
      await expect(recover(rig, leader)).rejects.toThrow("no replica responds");
      await expect(recover(rig, leader, { gone: ["no address"] })).rejects.toMatchObject({ code: "BAD_CONFIG" });
      // The empty replica forwards the call.
      expect(await recover(rig, lost[1]!, { gone: [`${lost[0]}:7401`] })).toMatchObject({ source: { name: leader } });
      await rig.ready(15_000);
      expect(await rig.get(leader)).toBe("1");
    },
  );

  test("takes `gone` through the target, where release 0.1.0 does not take it for an unknown option", async () => {
    const { world, lost } = await survivor();
    const process = world.host("operator").boot(silent);
    const recovery = recoverThroughTarget(process, world.backupTarget.through(process.clock), { gone: lost });
    await world.runFor(1_000);
    expect(JSON.parse(String(Buffer.concat(world.backupTarget.objects.get(REQUEST)!))).options).toEqual({});
    expect(await world.settle(recovery, 60_000)).toMatchObject({ generation: 2 });
  });

  test("does not judge by the voters that it knows", async () => {
    const rig = await started(3, FOUR, (replicas) => ({
      autopilot: { ...replicas.platform, standbys: 0 },
      backup: {},
    }));
    const { voters } = rig.replicas;
    const spare = rig.replicas.withRole("spare")[0]!;
    await rig.world.runFor(2 * INTERVAL_MS);
    const successors = ["x", "y", "z"];
    for (const host of [...voters, ...successors]) rig.replicas.withoutTarget.add(host);
    partition(rig, [spare], [...voters, ...successors]);
    await rig.start(successors);
    await rig.world.runFor(10_000);
    for (const host of voters) await rig.world.settle(rig.replicas.close(host), 30_000);
    await rig.put("x", "2");
    await expect(recover(rig, spare, { gone: voters })).rejects.toThrow(`at ${urlsOf(successors).join(", ")}, so`);
  });

  test("asks at each of many discovered addresses, and knows its own alias", async () => {
    const rig = await started(4, ["a"], withBackup());
    await rig.world.runFor(INTERVAL_MS);
    rig.wipe("a");
    // More than a replica usually dials.
    const aliases = Array.from({ length: 40 }, (_, i) => `${peerUrlOf("x")}/${i}`);
    await rig.start(["x"], { autopilot: { discovery: async () => [...aliases, "a"] } });
    await expect(recover(rig, "x")).rejects.toThrow(`no replica responds at ${peerUrlOf("a")}, so`);
  });

  test("does not trust the last result of a discovery that fails now", async () => {
    const rig = await started(5, ["a"], withBackup());
    await rig.world.runFor(INTERVAL_MS);
    rig.wipe("a");
    let isDown = false;
    const discovery = async (): Promise<string[]> => (isDown ? Promise.reject(new Error("no DNS")) : []);
    await rig.start(["x"], { autopilot: { discovery } });
    await rig.world.runFor(2_000);
    isDown = true;
    await expect(recover(rig, "x")).rejects.toThrow("discovery has failed: no DNS");
  });

  test("needs no evidence after a clean stop", async () => {
    const rig = await started(6, THREE, withList);
    await rig.world.runFor(INTERVAL_MS);
    await rig.world.settle(Promise.all(THREE.map((host) => rig.replicas.close(host))), 30_000);
    // Without the markers, only an operator can go on.
    const { objects } = rig.world.backupTarget;
    for (const name of [...objects.keys()]) if (!name.startsWith(BACKUPS)) objects.delete(name);
    rig.wipe("a");
    await rig.start(["a"]);
    expect(await recover(rig, "a")).toMatchObject({ generation: 2, mayLose: undefined });
  });

  test("needs evidence after a clean stop if no target shows that the cluster has not gone on", async () => {
    const rig = await started(6, THREE, withList);
    await rig.world.runFor(INTERVAL_MS);
    await rig.world.settle(Promise.all(THREE.map((host) => rig.replicas.close(host))), 30_000);
    partition(rig, ["a"], ["b", "c"]);
    await rig.start(THREE, { backup: undefined });
    await recover(rig, "b", { gone: ["a"] });
    await expect(recover(rig, "a")).rejects.toThrow(`no replica responds at ${urlsOf(["b", "c"]).join(", ")}, so`);
  });
});

describe("on a volume that caches its listings", () => {
  /** "x" has the old listing for `cacheMs`. Meanwhile "a" has written, and has stopped cleanly. */
  async function afterStop(cacheMs: number): Promise<Rig> {
    const alone = { listenPeerUrl: undefined, autopilot: {} };
    const rig = await started(7, ["a"], withBackup());
    const { clock, backupTarget } = rig.world;
    await rig.world.runFor(INTERVAL_MS);
    const inner = backupTarget.through(clock);
    const [cached, until] = [[...backupTarget.objects.keys()], clock.now() + cacheMs];
    const list: BackupTarget["list"] = async (prefix, signal) =>
      prefix === BACKUPS && clock.now() < until ? cached.filter(positionOf) : inner.list(prefix, signal);
    await rig.start(["x"], { ...alone, backup: { target: { ...inner, list } } });
    await rig.put("a", "last");
    await rig.close("a");
    return rig;
  }
  const littersIn = ({ world }: Rig): string[] =>
    [...world.backupTarget.objects.keys()].filter((name) => name.startsWith(BACKUPS) && !positionOf(name));

  test("recover waits for a listing that has the last upload", async () => {
    const rig = await afterStop(30_000);
    // The replica may also go on by itself, once it sees the seal.
    await recover(rig, "x").catch(() => {});
    await rig.ready(30_000);
    expect([await rig.get("x"), littersIn(rig)]).toEqual(["last", []]);
  });

  test("recover fails if no listing shows its object", async () => {
    const rig = await afterStop(Infinity);
    await expect(recover(rig, "x")).rejects.toMatchObject({ code: "UNAVAILABLE", outcome: "rejected" });
    expect(littersIn(rig)).toEqual([]);
  });
});
