/** Assembles a replica with the autopilot on Node.js. */

import { Autopilot, type Resume, type Suspended } from "../autopilot/autopilot.ts";
import { withoutLock } from "../autopilot/directory.ts";
import { type LocalReplica, throughStages } from "../autopilot/local-replica.ts";
import { type AutopilotOptions, addressesIn } from "../autopilot/options.ts";
import { toHex } from "../base/bytes.ts";
import { badConfig, StoreError } from "../base/errors.ts";
import { relativePathOf } from "../platform/node/backup-url.ts";
import { NodeDisk } from "../platform/node/disk.ts";
import { absolutePath } from "../platform/node/files.ts";
import { NodeRandom } from "../platform/node/random.ts";
import type { Random } from "../platform/random.ts";
import { parseListenAddress } from "../transport/address.ts";
import { dnsDiscovery, hostName } from "../transport/node/discovery.ts";
import { assemble, type MemberHooks, type MemberOptions } from "./member.ts";
import { ReplicaFileWriter } from "./replica-file.ts";
import { openOrWait } from "./shared-directory.ts";

interface ReplicaHooks extends MemberHooks {
  /** With `thread`: starts the worker, in which the replica will continue with these options. */
  readonly startThread?: ((options: MemberOptions) => Promise<Resume>) | undefined;
  /** Set in that worker. */
  readonly resumes?: Suspended | undefined;
}

/** Throws the errors of `Node.open`. If another process has the directory, this one waits for it as a spare. */
export async function openAutopilot(
  asGiven: MemberOptions,
  autopilot: AutopilotOptions,
  hooks: ReplicaHooks,
): Promise<LocalReplica> {
  const given = withAbsoluteTarget(asGiven);
  // To ignore it would make each replica a cluster of its own, only because an environment variable has no value.
  if (given.listenPeerUrl === "") {
    throw badConfig(
      "listenPeerUrl is empty: pass an address such as ws://0.0.0.0:7401, or undefined for a cluster of one",
    );
  }
  const name = given.name ?? defaultName(given, new NodeRandom());
  if (given.dir === undefined) return throughStages(await startReplica({ ...given, name }, autopilot, hooks));
  // The application may change its working directory before the takeover.
  const options = { ...given, name, dir: absolutePath(given.dir) };
  const { log, signal } = hooks;
  const open = (signal: AbortSignal | undefined) => startReplica(options, autopilot, { ...hooks, signal });
  return throughStages(await openOrWait({ ...options, log, signal, open }));
}

/** A worker thread or a takeover opens the target again, maybe after the working directory has changed. */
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

export async function startReplica(
  options: MemberOptions,
  { discovery, ...settings }: AutopilotOptions,
  { log, signal, startThread, resumes }: ReplicaHooks,
): Promise<Autopilot> {
  const { peers, clusterToken, join, skipWaitForPeers } = options;
  if (join !== undefined) throw badConfig("the autopilot joins by itself: use autopilot.discovery instead of join");
  if (skipWaitForPeers === true)
    throw badConfig("with the autopilot, use node.bootstrap() instead of skipWaitForPeers");
  const cancelled = (): StoreError => new StoreError("CANCELLED", { cause: signal?.reason });
  if (signal?.aborted === true) throw cancelled();
  const { world: base, serverOptions, newMetrics } = await assemble(options, log);
  const hasPeerPort = (serverOptions.listenPeerUrl ?? peers) !== undefined;
  // For a worker, the application's thread still holds the lock, and writes the file.
  const hasFile = options.dir !== undefined && resumes === undefined;
  const file = hasFile ? new ReplicaFileWriter(options.dir, base, hasPeerPort) : undefined;
  if (resumes !== undefined && base.disk instanceof NodeDisk) await base.disk.borrowLock();
  const world = { ...base, disk: resumes === undefined ? (file?.disk ?? base.disk) : withoutLock(base.disk) };
  const localSecret = file?.secret ?? options.localSecret;
  const threads = { startThread: startThread && (() => startThread({ ...options, localSecret })), resumes };
  const autopilot = {
    ...settings,
    discovery: typeof discovery === "string" ? (addressesIn(discovery) ?? dnsDiscovery(discovery)) : discovery,
  };
  const metrics = newMetrics();
  try {
    const replica = await Autopilot.start(
      world,
      {
        ...serverOptions,
        peers,
        clusterToken,
        autopilot,
        localSecret,
        isInMemory: options.dir === undefined,
        ...threads,
      },
      metrics,
    );
    file?.follow(throughStages(replica));
    void replica.stopped.then(() => metrics.close());
    if (!signal?.aborted) return replica;
    await throughStages(replica).close({});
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
