/** `connect` for browsers, Deno, Bun and edge runtimes, over their built-in `WebSocket`. */
import { check, object, type Schema } from "../base/validate.ts";
import { WebClock } from "../platform/browser/clock.ts";
import { webRandom } from "../platform/browser/random.ts";
import { dialWebSocket } from "../transport/browser/websocket.ts";
import { connectChannel } from "../transport/channel/client-channel.ts";
import { endpointUrl } from "./addresses.ts";
import { type Client, type ClientOptions, openClient } from "./client.ts";
import { CONNECTION, type ConnectionOptions, channelOptions } from "./connection.ts";

/** Options of `connect()`. */
export type ConnectOptions = ConnectionOptions;

const OPTIONS: Schema<ConnectOptions> = object(CONNECTION);

/** Browsers deliver only complete messages, so a member that sends a large response over a slow link appears silent. */
const KEEP_ALIVE_TIMEOUT_MS = 25_000;

/**
 * Creates a client of a running cluster. It connects lazily, on the first call. Throws `BAD_CONFIG`. Close the client
 * when you are done, or use `await using`.
 */
export function connect(options: ConnectOptions = {}): Promise<Client> {
  return connectWithObserver(options);
}

/** @internal Like `connect`, with the settings that only the web UI needs. */
export async function connectWithObserver(
  options: ConnectOptions,
  settings: Pick<ClientOptions, "listener" | "followsClientUrls"> = {},
): Promise<Client> {
  check(OPTIONS, options, "", "BAD_CONFIG");
  const clock = new WebClock();
  const channel = channelOptions({
    ...options,
    keepAliveTimeoutMs: options.keepAliveTimeoutMs ?? KEEP_ALIVE_TIMEOUT_MS,
  });
  return openClient(options, {
    clock,
    random: webRandom,
    ...settings,
    dial: async (endpoint, timeoutMs, signal) => {
      const connection = await dialWebSocket(clock, endpointUrl(endpoint), timeoutMs, signal);
      return connectChannel(connection, { ...channel, clock, timeoutMs, signal });
    },
  });
}
