/** Reboots and copies of simulated replicas. */
import { withBackup } from "./backup-scenario.ts";
import { partition, type Rig } from "./replica-scenario.ts";
import { SimulatedReplicas } from "./simulated-replicas.ts";

/** A part of the reason of a refused copy. */
export const IS_COPY = "is a copy";

export const hostsOf = ({ replicas }: Rig): string[] => [...replicas.running.keys()];

/** All machines lose power. Returns their names. */
export function crash(rig: Rig): string[] {
  const hosts = hostsOf(rig);
  for (const host of hosts) rig.replicas.kill(host, "power loss");
  return hosts;
}

/** Copies the disks to the hosts "copy-a" and so on. These reach only each other, and the same target. */
export function copyOf(rig: Rig) {
  const { world } = rig;
  const names = hostsOf(rig);
  const hosts = names.map((name) => `copy-${name}`);
  const replicas = new SimulatedReplicas(world, withBackup());
  for (const name of names) world.host(name).disk.checkpoint()(world.host(`copy-${name}`).disk);
  partition(rig, names, hosts);
  const reasons = () => hosts.map((host) => replicas.get(host).autopilot.state.reason ?? "ready");
  return {
    replicas,
    reasons,
    start: (some: readonly string[] = names) =>
      world.settle(Promise.all(some.map((name) => replicas.start(`copy-${name}`, { name })))),
    crash: () => {
      for (const host of hosts) replicas.kill(host, "power loss");
    },
    put: (value: string) => world.settle(replicas.get("copy-a").client.put("key", value)),
  };
}
