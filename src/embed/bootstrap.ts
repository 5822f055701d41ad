import { badConfig } from "../base/errors.ts";
import { recoverDirectory } from "../lifecycle/commands.ts";
import { type RecoveryRequest, type RecoveryResponse, requestBootstrap, requestRecovery } from "../lifecycle/links.ts";
import { recoverThroughTarget } from "../lifecycle/requests.ts";
import type { RecoverOptions, Recovery } from "../lifecycle/status.ts";
import { silent } from "../platform/log.ts";
import { openBackupUrl } from "../platform/node/backup-url.ts";
import { nodeWorld } from "../platform/node/world.ts";
import { probeDataDir } from "../storage/data-dir.ts";
import { WebSocketNetwork } from "../transport/node/websocket.ts";
import { type ClientTls, openClientTls } from "./tls.ts";

/** See `recoverDirectory`. */
export async function recoverStopped(dir: string, options: RecoverOptions): Promise<Recovery> {
  const world = { ...nodeWorld({ dir }), network: new WebSocketNetwork({}) };
  if ((await probeDataDir(world.disk)) === "empty") throw badConfig(`there is no member in ${dir}`);
  return recoverDirectory(world, options);
}

/** See `recoverThroughTarget`. */
export async function recoverAt(backupUrl: string, options: RecoveryRequest): Promise<RecoveryResponse> {
  return recoverThroughTarget(nodeWorld({ dir: "." }), await openBackupUrl(backupUrl), options);
}

export interface ReplicaCommands {
  readonly bootstrap: () => Promise<void>;
  readonly recover: (request: RecoveryRequest) => Promise<RecoveryResponse>;
}

/** The commands for the replica at this peer address. */
export async function commandsFor(
  url: string,
  secret: string | undefined,
  tls: ClientTls | undefined,
): Promise<ReplicaCommands> {
  const network = new WebSocketNetwork({ tls: tls === undefined ? undefined : await openClientTls(tls, silent) });
  const world = { ...nodeWorld({ dir: "." }), network, secret };
  return { bootstrap: () => requestBootstrap(world, url), recover: (options) => requestRecovery(world, url, options) };
}
