/** Assembles a replica with the autopilot on Node.js. */

import { type AutopilotOptions, addressesIn } from "../autopilot/options.ts";
import { toHex } from "../base/bytes.ts";
import { badConfig, StoreError } from "../base/errors.ts";
import { Lifecycle } from "../lifecycle/lifecycle.ts";
import { type Stage, throughStages } from "../lifecycle/local-replica.ts";
import { relativePathOf } from "../platform/node/backup-url.ts";
import { absolutePath } from "../platform/node/files.ts";
import { NodeRandom } from "../platform/node/random.ts";
import type { Random } from "../platform/random.ts";
import { parseListenAddress } from "../transport/address.ts";
import { dnsDiscovery, hostName } from "../transport/node/discovery.ts";
import { assemble, type MemberHooks, type MemberOptions } from "./member.ts";
import { ReplicaFileWriter } from "./replica-file.ts";
import { openOrWait } from "./shared-directory.ts";

/** The options with a name, and with absolute paths of the data directory and the backup target. */
export type ResolvedOptions = MemberOptions & { readonly name: string };

/** The application may change its working directory before a worker thread or a takeover uses the paths. Throws `BAD_CONFIG`. */
export function resolvedOptions(asGiven: MemberOptions): ResolvedOptions {
  const given = withAbsoluteTarget(asGiven);
  // To ignore it would make each replica a cluster of its own, only because an environment variable has no value.
  if (given.listenPeerUrl === "") {
    throw badConfig(
      "listenPeerUrl is empty: pass an address such as ws://0.0.0.0:7401, or undefined for a cluster of one",
    );
  }
  const name = given.name ?? defaultName(given, new NodeRandom());
  return { ...given, name, dir: given.dir === undefined ? undefined : absolutePath(given.dir) };
}

/**
 * Opens a replica in this thread. Throws the errors of `Node.open`. If another process has the directory, this one waits
 * for it as a spare.
 */
export async function openReplica(
  options: ResolvedOptions,
  autopilot: AutopilotOptions,
  { log, signal }: MemberHooks,
): Promise<Stage> {
  const { dir, name } = options;
  const open = (signal: AbortSignal | undefined) => startReplica(options, autopilot, { log, signal });
  return throughStages(await (dir === undefined ? open(signal) : openOrWait({ dir, name, log, signal, open })));
}

function withAbsoluteTarget(options: MemberOptions): MemberOptions {
  const { backup, listenPeerUrl, peers } = options;
  const path = relativePathOf(backup?.url ?? "");
  if (path === undefined) return options;
  // With a target of its own, each replica would found a cluster of its own.
  if ((listenPeerUrl ?? peers) !== undefined) {
    throw badConfig(
      `all replicas need the same backup target, but file:${path} is relative: use s3://BUCKET/PREFIX, or the absolute path of a volume that they share`,
    );
  }
  return { ...options, backup: { ...backup, url: `file:${absolutePath(path)}` } };
}

async function startReplica(
  options: MemberOptions,
  { discovery, ...settings }: AutopilotOptions,
  { log, signal }: MemberHooks,
): Promise<Lifecycle> {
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
  const localSecret = file?.secret ?? options.localSecret;
  const autopilot = {
    ...settings,
    discovery: typeof discovery === "string" ? (addressesIn(discovery) ?? dnsDiscovery(discovery)) : discovery,
  };
  const metrics = newMetrics();
  try {
    const replica = await Lifecycle.start(
      world,
      { ...serverOptions, peers, clusterToken, autopilot, localSecret },
      metrics,
    );
    file?.follow(replica);
    void replica.stopped.then(() => metrics.close());
    if (!signal?.aborted) return replica;
    await replica.close({});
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
