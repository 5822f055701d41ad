/** Assembles the router of a node's clients on Node.js. */
import { Router } from "../client/router.ts";
import { silent } from "../platform/log.ts";
import { diagnostics } from "../platform/node/diagnostics.ts";
import { processName } from "../platform/node/process-name.ts";
import { nodeWorld } from "../platform/node/world.ts";
import { reroute } from "../transport/node/reroute.ts";
import { WebSocketNetwork } from "../transport/node/websocket.ts";
import { peerClientDialer } from "../transport/peer-client.ts";
import type { NodeOptions } from "./options.ts";
import { openMemberTls } from "./tls.ts";

/** Opens no connection yet. Throws `BAD_CONFIG`. */
export async function openRouter(
  { secret, tls, reroute: instead = {} }: Pick<NodeOptions, "secret" | "tls" | "reroute">,
  outlivesMember: boolean,
): Promise<Router> {
  const { clock, random, hmac } = nodeWorld({ dir: "." });
  // The member logs the problems of the same files.
  const secured = tls === undefined ? undefined : await openMemberTls(tls, silent);
  const network = reroute(new WebSocketNetwork({ tls: secured?.tls }), instead);
  const dial = peerClientDialer({ network, clock, random, hmac, secret });
  return new Router({ clock, random, dial, outlivesMember, listener: diagnostics, holder: processName() });
}
