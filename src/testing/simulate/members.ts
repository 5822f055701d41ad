/** The cluster of a run: fixed members, or replicas with the autopilot. */
import { Autopilot } from "../../autopilot/autopilot.ts";
import { followReplica } from "../../autopilot/local-replica.ts";
import type { AutopilotSettings } from "../../autopilot/options.ts";
import { messageOf } from "../../base/errors.ts";
import { Router } from "../../client/router.ts";
import type { Server } from "../../server/server.ts";
import { peerClientDialer } from "../../transport/peer-client.ts";
import { SimulatedCluster } from "../cluster.ts";
import type { ProcessWorld, SimulatedWorld } from "../world.ts";

export interface Members {
  /** The errors with which members have stopped by themselves. */
  readonly failures: readonly string[];
  /** The running members, by name. */
  readonly servers: ReadonlyMap<string, Server>;
  start(name: string): void;
  kill(name: string, mode: "power loss"): void;
  /** Runs the world until the cluster serves clients. Returns false if that takes too long. */
  ready(): Promise<boolean>;
}

/** Called when `Node.open` would resolve on this machine. `router` creates what `node.client()` returns. */
type OnOpen = (name: string, booted: ProcessWorld, router: () => Router) => void;

/** Heartbeats are most of the events of a run, so there are half as many as by default. */
const SERVER = { heartbeatIntervalMs: 200 };
const READY_MS = 60_000;

const routerOf = (name: string, booted: ProcessWorld, outlivesMember: boolean): Router =>
  new Router({ ...booted, dial: peerClientDialer({ ...booted, secret: undefined }), outlivesMember, holder: name });

export function fixedMembers(world: SimulatedWorld, names: readonly string[], onOpen: OnOpen): Members {
  const onStart = (name: string, server: Server, booted: ProcessWorld): void =>
    onOpen(name, booted, () => {
      const router = routerOf(name, booted, false);
      router.setMember(server);
      return router;
    });
  return new SimulatedCluster(world, { nodes: names.length, names, server: SERVER, onStart });
}

export function autopilotMembers(
  world: SimulatedWorld,
  names: readonly string[],
  onOpen: OnOpen,
  settings: AutopilotSettings,
): Members {
  const running = new Map<string, Autopilot>();
  const failures: string[] = [];
  const peerUrlOf = (name: string): string => `ws://${name}:7401`;
  const peers = names.map((name) => ({ name, peerUrl: peerUrlOf(name) }));
  const run = async (name: string): Promise<void> => {
    const booted = world.host(name).boot();
    const addresses = { listenPeerUrl: peerUrlOf(name), listenClientUrl: SimulatedCluster.clientUrl(name) };
    const autopilot = await Autopilot.start(booted, { ...SERVER, ...addresses, name, peers, autopilot: settings });
    running.set(name, autopilot);
    onOpen(name, booted, () => {
      const router = routerOf(name, booted, true);
      followReplica(router, autopilot);
      return router;
    });
    const error = await autopilot.stopped;
    if (error !== undefined && running.get(name) === autopilot) throw error;
  };
  return {
    failures,
    get servers() {
      return new Map([...running].flatMap(([name, { member }]) => (member === undefined ? [] : [[name, member]])));
    },
    start: (name) => void run(name).catch((error: unknown) => failures.push(`${name} stopped: ${messageOf(error)}`)),
    kill(name, mode) {
      const autopilot = running.get(name);
      running.delete(name);
      world.host(name).kill(mode);
      autopilot?.kill();
    },
    ready: () => world.until(() => names.every((name) => running.get(name)?.state.isReady), READY_MS),
  };
}
