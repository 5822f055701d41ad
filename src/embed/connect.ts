/**
 * `connect` creates a client over sockets. It uses WebSockets for quorate, and gRPC for a real etcd (connect-etcd.ts).
 */

import { onceAborted } from "../base/abort.ts";
import { badConfig, StoreError } from "../base/errors.ts";
import { check, object, oneOf, type Schema } from "../base/validate.ts";
import { endpointUrl } from "../client/addresses.ts";
import { type Client, openClient } from "../client/client.ts";
import { CONNECTION, type ConnectionOptions, channelOptions, endpointsOf } from "../client/connection.ts";
import type { Dial } from "../client/endpoints.ts";
import { ABORT_MS } from "../client/open-sessions.ts";
import { simulation } from "../client/simulated.ts";
import { SnapshotStream } from "../client/snapshot.ts";
import { TtlWrites } from "../client/ttl-writes.ts";
import type { Clock } from "../platform/clock.ts";
import { silent } from "../platform/log.ts";
import { useNodeBytes } from "../platform/node/bytes.ts";
import { clientClock } from "../platform/node/client-clock.ts";
import { diagnostics, diagnosticsAndWarning } from "../platform/node/diagnostics.ts";
import { processName } from "../platform/node/process-name.ts";
import { NodeRandom } from "../platform/node/random.ts";
import { processLimits } from "../platform/node/resources.ts";
import { parseAddress } from "../transport/address.ts";
import { connectChannel } from "../transport/channel/client-channel.ts";
import { isNotHttp1 } from "../transport/node/dial.ts";
import type { Tls } from "../transport/node/tls.ts";
import { WebSocketNetwork } from "../transport/node/websocket.ts";
import { processBudgets } from "./budgets.ts";
import { type ExitOptions, exitOnSignals } from "./exit-on-signals.ts";
import { CLIENT_TLS, type ClientTls, openClientTls } from "./tls.ts";

/** Options of `connect()`. */
export interface ConnectOptions extends ConnectionOptions {
  /** Certificates for a cluster that uses TLS. Endpoints without a scheme then default to `wss://`. */
  readonly tls?: ClientTls | undefined;
  /**
   * Default: the client detects whether the server is quorate or a real etcd (3.5 or later). With "quorate", it uses
   * only WebSockets, as it does for `ws://` addresses. With "etcd", it uses only etcd's gRPC API, which quorate members
   * serve too.
   */
  readonly protocol?: "quorate" | "etcd" | undefined;
}

/** The result of `connect()` in Node.js. */
export interface ConnectedClient extends Client {
  /**
   * Like `Node.exitOnSignals`, for a process without a member. At SIGINT, SIGTERM or SIGUSR2, it stops the workers, schedules and
   * background tasks, waits for them and for `drain`, calls `close()` and `cleanUp`, and exits.
   */
  exitOnSignals(options?: ExitOptions): void;
}

const OPTIONS: Schema<ConnectOptions> = object({
  ...CONNECTION,
  tls: CLIENT_TLS,
  protocol: oneOf<NonNullable<ConnectOptions["protocol"]>>({ quorate: true, etcd: true }),
});

/**
 * Creates a client of a running cluster. It connects lazily, on the first call. Throws `BAD_CONFIG`. Close the client
 * when you are done, or use `await using`: a connected client keeps the process alive.
 *
 * @example
 * await using client = await connect({ endpoints: ["127.0.0.1:7400", "127.0.0.1:7402", "127.0.0.1:7404"] });
 * console.log((await client.members.list()).members.length);
 */
export async function connect(given: ConnectOptions = {}): Promise<ConnectedClient> {
  check(OPTIONS, given, "", "BAD_CONFIG");
  const simulated = simulation.connector?.();
  if (simulated !== undefined) return withExit(await simulated(given));
  const options = { ...given, endpoints: given.endpoints ?? (process.env.QUORATE_ENDPOINTS || undefined) };
  useNodeBytes();
  // During a backoff a call has no socket, so the clock's timers must keep the process alive.
  const clock = clientClock();
  const random = new NodeRandom();
  const isSecure = options.tls !== undefined;
  const tls = options.tls === undefined ? undefined : await openClientTls(options.tls, silent);
  const endpoints = endpointsOf(options);
  for (const endpoint of endpoints) {
    if (endpoint === "" || parseAddress(endpointUrl(endpoint, isSecure)).secure || !isSecure) continue;
    // A typo in an address must not make the client send anything unencrypted.
    throw badConfig(`${endpoint} is not encrypted, but certificates are configured: use wss:// or https://`);
  }
  const speaksEtcd = options.protocol === "etcd";
  if (speaksEtcd) await checkForEtcd(endpoints, options);
  const listener = options.log === undefined ? diagnosticsAndWarning : diagnostics;
  const world = { clock, random, holder: processName(), listener, limits: processLimits(), SnapshotStream, TtlWrites };
  const dial = dialler(options, clock, tls, speaksEtcd);
  return withExit(await openClient(options, { ...world, ...processBudgets(), dial }));
}

/** The class has no such method, because browsers share it. */
function withExit(client: Client): ConnectedClient {
  const { clock, sessions } = client.host;
  let deadline = Infinity;
  const setGrace = (graceMs: number = sessions.graceMs): number => (sessions.graceMs = graceMs);
  const stop = (): Promise<unknown> => {
    deadline = clock.now() + sessions.graceMs + ABORT_MS;
    return sessions.stop();
  };
  const close = async (): Promise<void> => {
    await sessions.close({ revokes: false, waitMs: deadline - clock.now() });
    await client.close();
  };
  const value = (options: ExitOptions = {}): void => {
    const closed = new Promise<undefined>((resolve) => onceAborted(client.host.closed, () => resolve(undefined)));
    exitOnSignals({ clock, closed, setGrace, stop, close }, options);
  };
  return Object.defineProperty(client, "exitOnSignals", {
    value,
    writable: true,
    configurable: true,
  }) as ConnectedClient;
}

async function checkForEtcd(endpoints: readonly string[], options: ConnectOptions): Promise<void> {
  const foreign = endpoints.find(isWebSocket);
  if (foreign !== undefined) {
    throw badConfig(`${foreign} is an address for quorate's own protocol: etcd's begin with http://`);
  }
  const { checkEtcdOptions } = await import("./connect-etcd.ts");
  checkEtcdOptions(options);
}

const isWebSocket = (endpoint: string): boolean => /^wss?:/i.test(endpoint);

/**
 * Protocol detection. Tries a WebSocket first. If the server rejects it, `/version` shows whether the server is an
 * etcd. If a quorate member responds there, a proxy in front of it does not forward WebSockets.
 */
function dialler(options: ConnectOptions, clock: Clock, tls: Tls | undefined, speaksEtcd: boolean): Dial {
  const network = new WebSocketNetwork({ tls });
  const channel = channelOptions(options);
  let isEtcd = speaksEtcd;
  return async (endpoint, timeoutMs, signal) => {
    const url = endpointUrl(endpoint, tls !== undefined);
    if (!isEtcd) {
      try {
        const connection = await network.dial(url, { maxFrameBytes: 1 << 30, timeoutMs, signal });
        return await connectChannel(connection, { ...channel, clock, timeoutMs, signal });
      } catch (error) {
        const isWithoutWebSocket =
          StoreError.is(error, "UNAVAILABLE") && (error.details.httpStatus !== undefined || isNotHttp1(error.cause));
        if (!isWithoutWebSocket) throw error;
        const server = await (await import("./connect-etcd.ts")).detectServer(url, { timeoutMs, signal, tls });
        // A 5xx status is transient: a member sends it while it shuts down.
        if (server === "quorate" && Number(error.details.httpStatus) < 500) throw withoutWebSockets(endpoint, error);
        isEtcd = server === "etcd" && options.protocol !== "quorate" && !isWebSocket(endpoint);
        if (!isEtcd) throw error;
      }
    }
    return (await import("./connect-etcd.ts")).dialEtcd(url, { timeoutMs, signal, tls }, options, clock);
  };
}

function withoutWebSockets(endpoint: string, cause: StoreError): StoreError {
  const what = `the proxy at ${endpoint} does not forward WebSockets: configure it to send the headers "Upgrade" and "Connection" to the member (docs/operations/proxies.md)`;
  return badConfig(what, cause);
}
