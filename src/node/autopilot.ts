/** Assembles a replica with the autopilot on Node.js. */
import { Autopilot } from "../autopilot/autopilot.ts";
import type { LocalReplica } from "../autopilot/local-replica.ts";
import type { AutopilotOptions } from "../autopilot/options.ts";
import { toHex } from "../base/bytes.ts";
import { badConfig, StoreError } from "../base/errors.ts";
import { absolutePath } from "../platform/node/files.ts";
import { NodeRandom } from "../platform/node/random.ts";
import type { Random } from "../platform/random.ts";
import { parseListenAddress } from "../transport/address.ts";
import { discoverByDns, hostName } from "../transport/node/discovery.ts";
import { assemble, type MemberHooks, type MemberOptions } from "./member.ts";
import { ReplicaFileWriter } from "./replica-file.ts";
import { openOrStandBy } from "./standby.ts";

/** Throws the errors of `Node.open`. If another process has the directory, this one waits for it as a spare. */
export function openAutopilot(
  given: MemberOptions,
  autopilot: AutopilotOptions,
  hooks: MemberHooks,
): Promise<LocalReplica> {
  const name = given.name ?? defaultName(given, new NodeRandom());
  if (given.dir === undefined) return startReplica({ ...given, name }, autopilot, hooks);
  // The application may change its working directory before the takeover.
  const options = { ...given, name, dir: absolutePath(given.dir) };
  const { log, signal } = hooks;
  return openOrStandBy({
    ...options,
    log,
    signal,
    open: (signal) => startReplica(options, autopilot, { ...hooks, signal }),
  });
}

async function startReplica(
  options: MemberOptions,
  { discovery, ...settings }: AutopilotOptions,
  { log, signal }: MemberHooks,
): Promise<Autopilot> {
  const { peers, clusterToken, join, skipWaitForPeers } = options;
  if (join !== undefined) throw badConfig("the autopilot joins by itself: use autopilot.discovery instead of join");
  if (skipWaitForPeers === true)
    throw badConfig("with the autopilot, use node.bootstrap() instead of skipWaitForPeers");
  const cancelled = (): StoreError => new StoreError("CANCELLED", { cause: signal?.reason });
  if (signal?.aborted === true) throw cancelled();
  const { world: base, serverOptions, newMetrics } = await assemble(options, log);
  const hasPeerPort = (serverOptions.listenPeerUrl ?? peers) !== undefined;
  const file = options.dir === undefined ? undefined : new ReplicaFileWriter(options.dir, base, hasPeerPort);
  const world = { ...base, disk: file?.disk ?? base.disk };
  const autopilot = {
    ...settings,
    discovery: typeof discovery === "string" ? () => discoverByDns(discovery) : discovery,
  };
  const metrics = newMetrics();
  try {
    const replica = await Autopilot.start(
      world,
      { ...serverOptions, peers, clusterToken, autopilot, localSecret: file?.secret },
      metrics,
    );
    file?.follow(replica);
    void replica.stopped.then(() => metrics.close());
    if (!signal?.aborted) return replica;
    await replica.close();
    throw cancelled();
  } catch (error) {
    metrics.close();
    throw error;
  }
}

/** The same options must give each replica another name, also on one machine. */
function defaultName({ peers, listenPeerUrl }: MemberOptions, random: Random): string {
  if (peers !== undefined) return hostName();
  if (listenPeerUrl === undefined) return "default";
  return `${hostName()}-${parseListenAddress(listenPeerUrl).port || toHex(random.bytes(3))}`;
}
