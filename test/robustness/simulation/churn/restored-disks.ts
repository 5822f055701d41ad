/**
 * The last fault of a churn run: the platform restores the disks of all replicas to an earlier moment
 * (docs/internals/design/backups.md#restored-disks).
 */
import { type RandomSource, randomInt } from "../../../../src/base/prng.ts";
import type { Client } from "../../../../src/client/client.ts";
import { ROLLED_BACK } from "../../../../src/state-machine/generation-errors.ts";
import { backupsOf } from "../../../support/backup-scenario.ts";
import type { Fleet } from "./fleet.ts";

const LIMIT_MS = 120_000;

export function drawRestore(random: RandomSource): "no" | "target up" | "target down" {
  return (["no", "no", "target up", "target down"] as const)[randomInt(random, 0, 3)]!;
}

/** Returns what has gone wrong. `recovers` waits until the cluster is whole. */
export async function restoreDisks(
  fleet: Fleet,
  isTargetDown: boolean,
  recovers: () => Promise<boolean>,
): Promise<string[]> {
  const { world, replicas } = fleet;
  const random = world.random("restored disks");
  const client = (): Client => replicas.get(fleet.pick(fleet.running)!.host).client;
  const put = async (value: string): Promise<number> =>
    (await world.settle(client().put("restored", value), LIMIT_MS)).header.revision;
  const get = (): Promise<string | undefined> => world.settle(client().getText("restored"), LIMIT_MS);
  const holdsSoon = async (holds: () => boolean): Promise<boolean> => {
    for (const end = world.clock.now() + LIMIT_MS; world.clock.now() < end && !holds();) await world.runFor(250);
    return holds();
  };
  const isBackedUp = (revision: number) => holdsSoon(() => backupsOf(fleet).some((each) => each.revision >= revision));
  const crash = (): void => {
    for (const host of fleet.names) fleet.kill(host, "power loss");
  };
  const start = async (): Promise<void> => {
    const spreadMs = fleet.pick([0, 100, 4_000])!;
    for (const host of fleet.names) {
      fleet.start(host);
      await world.runFor(spreadMs * random());
    }
    await holdsSoon(() => replicas.running.size === fleet.names.length);
  };

  if (!(await isBackedUp(await put("on the disks")))) return ["no backup"];
  const disks = fleet.names.map((host) => world.host(host).disk.checkpoint());
  // The backups then have a later term than the disks.
  if (random() < 0.5) {
    fleet.transferLeadership();
    await world.runFor(3_000);
  }
  const highest = await put("in the target");
  if (!(await isBackedUp(highest))) return ["no backup"];
  crash();
  for (const putBack of disks) putBack();

  if (isTargetDown) fleet.failTarget(fleet.pick(["down", "hanging"] as const));
  await start();
  if (isTargetDown) {
    await world.runFor(20_000 * random());
    if (fleet.leader !== undefined) return ["the cluster has a leader without its target"];
    fleet.failTarget(undefined);
  }
  if ((await put("lost").catch(() => undefined)) !== undefined) return ["the cluster has served"];
  const hasStopped = (): boolean => fleet.running.every((pod) => fleet.stateOf(pod)?.reason?.includes(ROLLED_BACK));
  if (!(await holdsSoon(hasStopped))) return ["the cluster has not stopped"];
  if (random() < 0.5) {
    // The time of one write to the disks.
    await world.runFor(200);
    crash();
    await start();
    if (!(await holdsSoon(hasStopped))) return ["the cluster has not stayed stopped"];
  }

  await world.settle(fleet.recover(undefined), LIMIT_MS);
  if (!(await recovers()) || (await get()) !== "in the target") return ["the recovery lacks an entry of the target"];
  const revision = await put("recovered");
  if (revision <= highest) return [`revision ${revision} is used again`];
  if (!(await isBackedUp(revision))) return ["the recovered cluster makes no backup"];
  // Only the new chain is left then.
  for (const pod of fleet.kept) fleet.doom(pod);
  crash();
  fleet.refill();
  await world.settle(fleet.recover(undefined), LIMIT_MS);
  return (await recovers()) && (await get()) === "recovered" ? [] : ["the new chain does not restore"];
}
