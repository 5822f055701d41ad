/** Assembles a replica with the autopilot on Node.js. */

import { type AutopilotOptions, addressesIn, sealWaitMsOf } from "../autopilot/options.ts";
import { badConfig, StoreError } from "../base/errors.ts";
import { Lifecycle } from "../replica/lifecycle.ts";
import { type Stage, throughStages } from "../replica/local-replica.ts";
import { dnsDiscovery } from "../transport/node/discovery.ts";
import { assemble, type MemberHooks, type MemberOptions } from "./member.ts";
import { ReplicaFileWriter } from "./replica-file.ts";
import type { ResolvedOptions } from "./resolved-options.ts";
import { openOrWait } from "./shared-directory.ts";

interface ReplicaHooks extends MemberHooks {
  /** Gets a fatal error before the replica begins to stop. May be called more than once. */
  readonly onFailure?: ((error: StoreError) => void) | undefined;
}

/**
 * Opens a replica in this thread. Throws the errors of `Node.open`. If another process has the directory, this one waits
 * for it as a spare.
 */
export async function openReplica(
  options: ResolvedOptions,
  autopilot: AutopilotOptions,
  hooks: ReplicaHooks,
): Promise<Stage> {
  const { log, signal } = hooks;
  const { dir, name } = options;
  const open = (signal: AbortSignal | undefined) => startReplica(options, autopilot, { ...hooks, signal });
  const jobWaitMs = sealWaitMsOf(autopilot);
  return throughStages(
    await (dir === undefined ? open(signal) : openOrWait({ dir, name, log, signal, jobWaitMs, open })),
  );
}

async function startReplica(
  options: MemberOptions,
  { discovery, ...settings }: AutopilotOptions,
  hooks: ReplicaHooks,
): Promise<Lifecycle> {
  const { signal } = hooks;
  const { peers, clusterToken, join, skipWaitForPeers } = options;
  if (join !== undefined) throw badConfig("the autopilot joins by itself: use autopilot.discovery instead of join");
  if (skipWaitForPeers === true)
    throw badConfig("with the autopilot, use node.bootstrap() instead of skipWaitForPeers");
  const cancelled = (): StoreError => new StoreError("CANCELLED", { cause: signal?.reason });
  if (signal?.aborted === true) throw cancelled();
  const { world: base, serverOptions, newMetrics } = await assemble(options, hooks);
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
      file?.isWanted,
      hooks.onFailure,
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
