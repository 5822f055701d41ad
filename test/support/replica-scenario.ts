/** Scripted scenarios for replicas with the autopilot, on virtual time. */
import { expect } from "vitest";
import type { AutopilotSettings } from "../../src/autopilot/options.ts";
import { silent } from "../../src/platform/log.ts";
import { SimulatedWorld } from "../../src/testing/index.ts";
import { listOf, type ReplicaOptions, SimulatedReplicas } from "./simulated-replicas.ts";

export const THREE = ["a", "b", "c"];
export const FOUR = [...THREE, "d"];
export const FIVE = [...FOUR, "e"];
export const listed = (names: readonly string[]) => (): ReplicaOptions => ({ peers: listOf(names) });
/** As in a Deployment, with these settings. */
export const withSettings =
  (settings: AutopilotSettings) =>
  ({ platform }: SimulatedReplicas): ReplicaOptions => ({ autopilot: { ...platform, ...settings } });

export type Rig = ReturnType<typeof setUp>;

export function setUp(seed: number, options?: (replicas: SimulatedReplicas) => ReplicaOptions) {
  const world = new SimulatedWorld({ seed, syncMs: [0.5, 3] });
  const warnings: string[] = [];
  const infos: string[] = [];
  const replicas = new SimulatedReplicas(world, options, (host) => {
    const into =
      (lines: string[]) =>
      (fields: object, message: string): void =>
        void lines.push(`${host}: ${message} ${Object.values(fields).join(" ")}`);
    return { ...silent, info: into(infos), warn: into(warnings), error: into(warnings) };
  });
  const start = (hosts: readonly string[], own?: ReplicaOptions) =>
    world.settle(Promise.all(hosts.map((host) => replicas.start(host, own))));
  const stateOf = (host: string) => replicas.get(host).autopilot.state;
  const until = async (holds: () => boolean, limitMs: number): Promise<void> => {
    if (await world.until(holds, limitMs)) return;
    const states = [...replicas.running.keys()].map((host) => `${host} ${stateOf(host).role} ${stateOf(host).reason}`);
    expect.fail([`not within ${limitMs} ms`, ...states, ...replicas.failures].join("\n"));
  };
  return {
    world,
    replicas,
    warnings,
    infos,
    start,
    stateOf,
    until,
    ready: (limitMs = 2_000) => until(() => replicas.areReady, limitMs),
    close: (host: string, own?: { leave: boolean }) => world.settle(replicas.close(host, own), 5_000),
    wipe: (host: string) => {
      replicas.kill(host);
      world.host(host).replaceDisk();
    },
    put: (host: string, value: string) => world.settle(replicas.get(host).client.put("key", value)),
    get: (host: string) => world.settle(replicas.get(host).client.getText("key")),
  };
}

export async function started(seed: number, hosts: readonly string[], options?: Parameters<typeof setUp>[1]) {
  const rig = setUp(seed, options);
  await rig.start(hosts);
  await rig.until(() => rig.replicas.areReady && rig.replicas.voters.length === Math.min(3, hosts.length), 3_000);
  await rig.put(hosts.at(-1)!, "1");
  return rig;
}

/** Returns a function that heals the partition. */
export function partition({ world: { network } }: Rig, some: readonly string[], others: readonly string[]): () => void {
  const links = some.flatMap((a) => others.flatMap((b) => [[a, b] as const, [b, a] as const]));
  for (const [from, to] of links) network.cut(from, to);
  return () => {
    for (const [from, to] of links) network.heal(from, to);
  };
}

export const followersOf = ({ replicas }: Rig): string[] => replicas.voters.filter((name) => name !== replicas.leader);
/** As the leader reports it. */
export const statusOf = ({ replicas, stateOf }: Rig) => stateOf(replicas.leader!).autopilot!;
export const stepsOf = (rig: Rig): string[] => statusOf(rig).steps.map(({ action, name }) => `${action} ${name}`);
