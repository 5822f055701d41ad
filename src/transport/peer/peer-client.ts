/**
 * The client protocol on a peer port. A process that has the cluster secret, or a peer certificate, needs no client
 * port: it passes the peer handshake, and then speaks as a client on the same connection
 * (docs/internals/design/replicas.md#routing).
 */
import { onceAborted } from "../../base/abort.ts";
import { encodeUtf8 } from "../../base/bytes.ts";
import { bareMessageOf, StoreError } from "../../base/errors.ts";
import { clusterId, memberId } from "../../base/ids.ts";
import { silent } from "../../platform/log.ts";
import { type ClientChannel, connectChannel } from "../channel/client-channel.ts";
import { FROM_CLIENT, FrameWriter } from "../channel/client-wire.ts";
import type { Connection, Network } from "../network.ts";
import { Handshake, type HandshakeOptions, UNAUTHENTICATED_DIAL_BYTES_MAX } from "./handshake.ts";
import { PeerMesh, type PeerMeshOptions } from "./peers.ts";

export interface PeerClientOptions extends Pick<HandshakeOptions, "clock" | "random" | "hmac"> {
  readonly network: Network;
  readonly secret?: string | undefined;
}

export interface PeerDialOptions {
  /** The timeout for each step: the connection, the peer handshake and the member's hello. */
  readonly timeoutMs: number;
  /** Cancels the attempt, and later closes the channel. */
  readonly signal: AbortSignal;
  /** The channel has only this user's permissions. Default: all permissions. */
  readonly user?: string | undefined;
}

/**
 * Opens a channel to the voter at a peer URL. Every failure is `UNAVAILABLE`, so that the caller retries: the address
 * of a former voter may belong to anyone by now.
 */
export type PeerDial = (url: string, options: PeerDialOptions) => Promise<ClientChannel>;

const FRAME_BYTES_MAX = 1 << 30;
const DIAL_LIMITS = { maxFrameBytes: FRAME_BYTES_MAX, handshakeBytes: UNAUTHENTICATED_DIAL_BYTES_MAX };
/** The handshake ignores the ids of a client. */
const NO_MEMBER = { id: memberId(1), clusterId: clusterId(1n), incarnation: 0 };
/** A client notices a silent voter after two seconds, which leaves a call time to fail over. */
const KEEP_ALIVE = { keepAliveTimeMs: 500, keepAliveTimeoutMs: 1_500 };
const WITHOUT_MEMBER = { self: NO_MEMBER, hello: () => new Uint8Array(0), onHello: async () => {} };

/** A port with the handshake and the limits of a peer port, and without peers. */
export function clientsOnlyMesh(
  options: PeerClientOptions & Pick<PeerMeshOptions, "log" | "maxFrameBytes">,
  listenUrl: string,
  onClient: (connection: Connection) => void,
): PeerMesh {
  const ignore = (): void => {};
  const events = { onMessage: ignore, onUp: ignore, onDown: ignore, onRoundTrip: ignore, onStream: ignore, onClient };
  return new PeerMesh({ ...options, ...WITHOUT_MEMBER, ...events, listenUrl, allowedOrigins: [] });
}

export function peerClientDialer({ network, clock, random, hmac, secret }: PeerClientOptions): PeerDial {
  const common = {
    ...WITHOUT_MEMBER,
    clock,
    random,
    hmac,
    secret,
    maxFrameBytes: FRAME_BYTES_MAX,
    admit: () => undefined,
  };
  const dial = async (url: string, dialOptions: PeerDialOptions, isRedirected = false): Promise<ClientChannel> => {
    const { timeoutMs, signal, user } = dialOptions;
    const connection = await network.dial(url, { ...DIAL_LIMITS, timeoutMs, signal });
    connection.requireOrder?.();
    const forget = onceAborted(signal, () => connection.close("the client is closed"));
    // As within the process, only the member limits the size of a request.
    const options = { ...KEEP_ALIVE, clock, log: silent, timeoutMs, signal, maxSendBytes: Infinity };
    const channel = await new Promise<ClientChannel | { redirect: string }>((resolve, reject) => {
      const onRedirect = isRedirected ? undefined : (redirect: string) => resolve({ redirect });
      const events = { onDone: () => resolve(connectChannel(connection, options)), onFailed: reject, onRedirect };
      new Handshake(connection, { ...common, timeoutMs }, events, { purpose: "client", url });
    }).finally(forget);
    if ("redirect" in channel) return dial(channel.redirect, dialOptions, true);
    if (user !== undefined) {
      const writer = new FrameWriter(64);
      writer.plain(FROM_CLIENT.user, encodeUtf8(user));
      connection.send(writer.finish());
    }
    return channel;
  };
  return (url, options) =>
    dial(url, options).catch((cause: unknown) => {
      const why = bareMessageOf(cause);
      throw new StoreError("UNAVAILABLE", { message: `quorate: ${why.includes(url) ? why : `${url}: ${why}`}`, cause });
    });
}
