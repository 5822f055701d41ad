/** The cluster of a run: fixed members, or replicas with the autopilot. */

import type { AutopilotSettings } from "../../autopilot/options.ts";
import { messageOf } from "../../base/errors.ts";
import type { Client } from "../../client/client.ts";
import { Router, type StopTimes } from "../../client/router.ts";
import { Lifecycle } from "../../replica/lifecycle.ts";
import { followReplica, type LocalReplica } from "../../replica/local-replica.ts";
import type { FixedReplica, SimulatedNode } from "../../replica/simulated.ts";
import type { Server } from "../../server/server.ts";
import { peerClientDialer } from "../../transport/peer/peer-client.ts";
import { SimulatedCluster } from "../cluster.ts";
import type { ProcessWorld, SimulatedWorld } from "../world.ts";
import type { Process } from "./process.ts";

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

/** A member in the process of a program. */
export interface Embedded {
  readonly booted: ProcessWorld;
  readonly member: Server | Lifecycle;
}

/** Called when `Node.open` would resolve on this machine. */
type OnOpen = (name: string, embedded: Embedded) => void;

/** Heartbeats are most of the events of a run, so there are half as many as by default. */
const SERVER = { heartbeatIntervalMs: 200 };
const READY_MS = 60_000;

const routerOf = ({ name }: Process, { booted, member }: Embedded, stopTimes?: StopTimes): Router =>
  new Router({
    ...booted,
    dial: peerClientDialer({ ...booted, secret: undefined }),
    outlivesMember: member instanceof Lifecycle,
    holder: name,
    stopTimes,
  });

/** What `node.client()` returns. */
export function embeddedClient(process: Process, embedded: Embedded): Client {
  const router = routerOf(process, embedded);
  const { member } = embedded;
  if (member instanceof Lifecycle) followReplica(router, member);
  else router.setMember(member);
  return process.attach(router.client());
}

/**
 * What the application's own `Node.open` gets. To close it ends its clients and sessions. But the member runs on until
 * the machine is killed, because `sim.finally` needs the cluster.
 */
export function embeddedNode(
  process: Process,
  embedded: Embedded,
  fixed: FixedReplica,
  stopTimes: StopTimes | undefined,
): SimulatedNode {
  const { member } = embedded;
  const inner = member instanceof Lifecycle ? member : fixed(member);
  const closed = Promise.withResolvers<undefined>();
  const release = process.keepAlive();
  const router = routerOf(process, embedded, stopTimes);
  const client = router.client.bind(router);
  router.client = (options) => process.attach(client(options));
  const replica: LocalReplica = {
    get state() {
      return { ...inner.state, isHandedOver: true };
    },
    get server() {
      return inner.server;
    },
    stopped: closed.promise,
    // The member has started before the program, so its own work runs on no machine.
    onChange: (listener) => inner.onChange(() => process.run(listener)),
    async bootstrap() {},
    recover: (options) => inner.recover(options),
    memberMetrics: () => inner.memberMetrics(),
    handover() {},
    setHasJobs() {},
    async close() {
      release();
      closed.resolve(undefined);
    },
  };
  return { replica, router };
}

export function fixedMembers(world: SimulatedWorld, names: readonly string[], onOpen: OnOpen): Members {
  const onStart = (name: string, member: Server, booted: ProcessWorld): void => onOpen(name, { booted, member });
  return new SimulatedCluster(world, { nodes: names.length, names, server: SERVER, onStart });
}

export function autopilotMembers(
  world: SimulatedWorld,
  names: readonly string[],
  onOpen: OnOpen,
  settings: AutopilotSettings,
): Members {
  const running = new Map<string, Lifecycle>();
  const failures: string[] = [];
  const peerUrlOf = (name: string): string => `ws://${name}:7401`;
  const peers = names.map((name) => ({ name, peerUrl: peerUrlOf(name) }));
  const run = async (name: string): Promise<void> => {
    const booted = world.host(name).boot();
    const addresses = { listenPeerUrl: peerUrlOf(name), listenClientUrl: SimulatedCluster.clientUrl(name) };
    const autopilot = await Lifecycle.start(booted, { ...SERVER, ...addresses, name, peers, autopilot: settings });
    running.set(name, autopilot);
    onOpen(name, { booted, member: autopilot });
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
