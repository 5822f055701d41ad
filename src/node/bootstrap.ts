import { requestBootstrap } from "../autopilot/links.ts";
import { silent } from "../platform/log.ts";
import { nodeWorld } from "../platform/node/world.ts";
import { WebSocketNetwork } from "../transport/node/websocket.ts";
import { type ClientTls, openClientTls } from "./tls.ts";

/** Like `node.bootstrap()`, for the replica at this peer address. */
export async function bootstrapAt(url: string, secret: string | undefined, tls: ClientTls | undefined): Promise<void> {
  const network = new WebSocketNetwork({ tls: tls === undefined ? undefined : await openClientTls(tls, silent) });
  await requestBootstrap({ ...nodeWorld({ dir: "." }), network, secret }, url);
}
