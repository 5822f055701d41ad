import { MARKERS } from "../backup/names.ts";
import { badConfig } from "../base/errors.ts";
import { silent } from "../platform/log.ts";
import { directoryOf, openBackupUrl } from "../platform/node/backup-url.ts";
import { absolutePath, requireOwner } from "../platform/node/files.ts";
import { nodeWorld } from "../platform/node/world.ts";
import { requestBootstrap, requestRecovery } from "../replica/links.ts";
import { recoverDirectory } from "../replica/recovery/recover.ts";
import { recoverThroughTarget } from "../replica/recovery/requests.ts";
import type { RecoverOptions, Recovery, RecoveryRequest } from "../replica/status.ts";
import { probeDataDir, WAL } from "../storage/data-dir.ts";
import { WebSocketNetwork } from "../transport/node/websocket.ts";
import { type ClientTls, openClientTls } from "./tls.ts";

/** Makes the sealed member in `dir` the only member of the next generation, without a backup target or a port. */
export async function recoverStopped(dir: string, options: RecoverOptions): Promise<Recovery> {
  await requireOwner(absolutePath(dir, WAL));
  const world = { ...nodeWorld({ dir }), network: new WebSocketNetwork({}) };
  if ((await probeDataDir(world.disk)) === "empty") throw badConfig(`there is no member in ${dir}`);
  return recoverDirectory(world, options);
}

/** Leaves a request to recover in the backup target, and waits for a replica's answer. `signal` withdraws the request. */
export async function recoverAt(backupUrl: string, options: RecoveryRequest, signal: AbortSignal): Promise<Recovery> {
  const target = await openBackupUrl(backupUrl);
  const root = directoryOf(backupUrl);
  if (root !== undefined) {
    // NFS may remember the directory as missing, which hides its owner. A read ends that. Later reads report a failure.
    await target.get(`${MARKERS}1`, signal).catch(() => {});
    await requireOwner(absolutePath(root, MARKERS));
  }
  return recoverThroughTarget(nodeWorld({ dir: "." }), target, options, signal);
}

export interface ReplicaCommands {
  readonly bootstrap: () => Promise<void>;
  /** The signal closes the connection, which ends the command at the replica too. */
  readonly recover: (request: RecoveryRequest, signal: AbortSignal) => Promise<Recovery>;
}

/** The commands for the replica at this peer address. */
export async function commandsFor(
  url: string,
  secret: string | undefined,
  tls: ClientTls | undefined,
): Promise<ReplicaCommands> {
  const network = new WebSocketNetwork({ tls: tls === undefined ? undefined : await openClientTls(tls, silent) });
  const world = { ...nodeWorld({ dir: "." }), network, secret };
  return {
    bootstrap: () => requestBootstrap(world, url),
    recover: (request, signal) => requestRecovery({ ...world, signal }, url, request),
  };
}
