/** Assembles the router of a node's clients on Node.js. */
import { type AutopilotOptions, stopTimesOf } from "../autopilot/options.ts";
import { Router } from "../client/router.ts";
import { type Logger, silent } from "../platform/log.ts";
import { useNodeBytes } from "../platform/node/bytes.ts";
import { clientClock } from "../platform/node/client-clock.ts";
import { embeddedDiagnostics } from "../platform/node/diagnostics.ts";
import { processName } from "../platform/node/process-name.ts";
import { hmac, NodeRandom } from "../platform/node/random.ts";
import { processLimits } from "../platform/node/resources.ts";
import { reroute } from "../transport/node/reroute.ts";
import { WebSocketNetwork } from "../transport/node/websocket.ts";
import { type PeerDial, peerClientDialer } from "../transport/peer/peer-client.ts";
import { processBudgets } from "./budgets.ts";
import type { MemberOptions } from "./member.ts";
import { readReplicaFile, replicaFileOf } from "./replica-file.ts";
import { openMemberTls } from "./tls.ts";

/** Opens no connection yet. Throws `BAD_CONFIG`. */
export async function openRouter(
  { dir, backup, listenClientUrl, listenPeerUrl, peers, secret, tls, reroute: instead = {} }: MemberOptions,
  autopilot: AutopilotOptions | undefined,
  log: Logger | undefined,
): Promise<Router> {
  useNodeBytes();
  const [clock, random] = [clientClock(), new NodeRandom()];
  // The member logs the problems of the same files.
  const secured = tls === undefined ? undefined : await openMemberTls(tls, silent);
  const network = reroute(new WebSocketNetwork({ tls: secured?.tls }), instead);
  // Without a peer port, the only voter is the process that has the directory. Each such process has its own secret.
  const file = dir === undefined || (listenPeerUrl ?? peers) !== undefined ? undefined : replicaFileOf(dir);
  const dial: PeerDial = (url, options) => {
    const current = file === undefined ? secret : readReplicaFile(file)?.secret;
    return peerClientDialer({ network, clock, random, hmac, secret: current })(url, options);
  };
  return new Router({
    clock,
    random,
    dial,
    outlivesMember: autopilot !== undefined,
    listener: embeddedDiagnostics(log),
    holder: processName(),
    stopTimes: autopilot && stopTimesOf(autopilot),
    isPrivate: (dir ?? backup ?? listenClientUrl ?? listenPeerUrl ?? peers) === undefined,
    limits: processLimits(),
    ...processBudgets(),
  });
}
