/**
 * A late fault of a churn run: copies of all disks start elsewhere with the same backup URL, as in a restore drill
 * (docs/internals/design/backups.md#restored-disks).
 */
import { SimulatedReplicas } from "../../../support/simulated-replicas.ts";
import type { Fleet } from "./fleet.ts";

/** Returns what has gone wrong. */
export async function startCopies(fleet: Fleet): Promise<string[]> {
  const { world, replicas, options } = fleet;
  const random = world.random("copies");
  const put = () => world.settle(replicas.get(fleet.pick(fleet.running)!.host).client.put("copied", ""), 120_000);
  // The leader may still be retrying after an outage of the target, and must have made its first backup.
  await world.runFor(5_000);
  const copies = new SimulatedReplicas(world, ({ platform }) => ({
    autopilot: { ...platform, voters: options.voters },
    backup: {},
  }));
  const pods = fleet.running.map(({ host, name }, i) => ({ name, host: `copy${i}`, original: host }));
  for (const { host, original } of pods) {
    world.host(original).disk.checkpoint()(world.host(host).disk);
    for (const other of fleet.names) {
      world.network.cut(host, other);
      world.network.cut(other, host);
    }
  }
  // Without this write, only the leader's answer tells the copies from their original.
  if (random() < 0.3) await put();
  const fault = fleet.pick([undefined, undefined, "down", "hanging", "lossy", "slow"] as const);
  fleet.failTarget(fault);
  await world.settle(Promise.all(pods.map(({ host, name }) => copies.start(host, { name }))));
  const leads = async (ms: number): Promise<boolean> => {
    for (const end = world.clock.now() + ms; world.clock.now() < end && !copies.leader;) await world.runFor(250);
    return copies.leader !== undefined;
  };
  let hasLed = await leads(20_000 * random());
  fleet.failTarget(undefined);
  hasLed ||= await leads(25_000);
  for (const { host } of pods) copies.kill(host);
  await put();
  return hasLed ? [`a copy has led, with a target that was ${fault ?? "up"}`] : [];
}
