import { requestBootstrap, requestRecovery } from "../autopilot/links.ts";
import type { LocalReplica } from "../autopilot/local-replica.ts";
import { silent } from "../platform/log.ts";
import { nodeWorld } from "../platform/node/world.ts";
import { WebSocketNetwork } from "../transport/node/websocket.ts";
import { type ClientTls, openClientTls } from "./tls.ts";

/** The commands for the replica at this peer address. */
export async function commandsFor(
  url: string,
  secret: string | undefined,
  tls: ClientTls | undefined,
): Promise<Pick<LocalReplica, "bootstrap" | "recover">> {
  const network = new WebSocketNetwork({ tls: tls === undefined ? undefined : await openClientTls(tls, silent) });
  const world = { ...nodeWorld({ dir: "." }), network, secret };
  return { bootstrap: () => requestBootstrap(world, url), recover: (options) => requestRecovery(world, url, options) };
}
