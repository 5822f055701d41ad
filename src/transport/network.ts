/**
 * The network interface: moves frames between processes, over WebSockets (transport/node, transport/browser), or in memory
 * for the simulator. A connection delivers frames in order, or closes.
 */

import type { HttpExchange } from "./http-exchange.ts";
import type { MemoryAccount, MemoryBudget } from "./memory-budget.ts";

/**
 * If more bytes than this are queued in a connection, the next `send` closes it. Senders have much lower limits of
 * their own.
 */
export const BACKLOG_BYTES_MAX: number = 256 << 20;

export interface Connection {
  /** The path that the other side requested. Absent if this side has dialled, and in the simulator. */
  readonly path?: string | undefined;
  /** The other side's address: "host:port" if this side has accepted the connection. */
  readonly remote: string;
  /** The common name in the caller's certificate, if a trusted certificate authority (CA) has signed it. */
  readonly certificateName?: string | undefined;
  /** Whether a trusted CA has signed the caller's certificate, which need not have a common name. */
  readonly hasCertificate?: boolean;
  /** The memory account of an accepted connection, which charges its own buffers. Absent in the simulator. */
  readonly account?: MemoryAccount | undefined;
  /** Bytes that the operating system has not taken yet. */
  readonly bufferedBytes: number;
  /** How many bytes have arrived so far, including those of unfinished frames. Absent if frames always arrive whole. */
  readonly receivedBytes?: number;
  /**
   * The bytes must not change until `bufferedBytes` is 0, or until `onSent` is called. Only a real socket calls it, and only
   * for a long frame. Does nothing once the connection is closed.
   */
  send(frame: Uint8Array, onSent?: () => void): void;
  /** The other side's `onClose` gets the reason, truncated to 120 bytes. */
  close(reason: string): void;
  /** Call this when a member has given its proof, or a client has sent its hello. `handshakeBytes` then no longer applies. */
  completeHandshake?(): void;
  /** Moves an accepted connection to a new account in this budget. */
  useBudget?(budget: MemoryBudget): void;
  /**
   * For the simulator: from now on, no frame of this connection is lost, duplicated or reordered. Raft tolerates that,
   * but the client protocol relies on TCP.
   */
  requireOrder?(): void;
  /**
   * Set both handlers in the event loop iteration in which you get the connection, or frames are lost. You may keep a
   * view of a frame, but it retains the whole buffer.
   */
  onFrame: (frame: Uint8Array) => void;
  /** Called once, whichever side closed the connection. */
  onClose: (reason: string) => void;
}

/**
 * Detects whether bytes are still arriving. A frame of many megabytes takes a while. The other side can send nothing
 * else in the meantime, but must not count as silent.
 */
export class ReceiveProgress {
  readonly #connection: Connection;
  #received: number | undefined;

  constructor(connection: Connection) {
    this.#connection = connection;
    this.#received = connection.receivedBytes;
  }

  /** Whether bytes have arrived since the last use of this getter. */
  get hasNewBytes(): boolean {
    const received = this.#connection.receivedBytes;
    const came = received !== this.#received;
    this.#received = received;
    return came;
  }
}

/** What a browser says about itself when it loads a page or opens a socket. */
export interface BrowserRequest {
  readonly path: string;
  /** The `Origin` header. Browsers send it when a page opens a WebSocket, but not when a user navigates to a page. */
  readonly origin?: string | undefined;
  readonly host?: string | undefined;
  /** The request came over TLS. */
  readonly secure: boolean;
}

/**
 * What a new HTTP/2 connection gets while it has sent no request. A gRPC client sends none before the server's settings, and
 * meanwhile its calls wait, or use another server. Other clients, such as browsers and health probes, do not wait.
 *
 * "accept" sends the settings, "delay" sends them after a second, and "refuse" closes the connection without them.
 */
export type GrpcAdmission = "accept" | "delay" | "refuse";

export interface ListenOptions {
  /** "ws://host:port", or "wss://host:port" for TLS. Port 0 takes a free one. */
  readonly url: string;
  /** True if members connect here, with the certificates of members. Default false: clients connect here. */
  readonly isForPeers?: boolean;
  /** True if the caller advertises `Listener.url`. If the listener has chosen that address, it then warns of its loss. */
  readonly isAdvertised?: boolean | undefined;
  readonly maxFrameBytes: number;
  /**
   * Closes a connection that has sent about this many bytes, or many pings, before `Connection.completeHandshake()`. So
   * an unauthenticated caller gets no large buffers. Default: no limit.
   */
  readonly handshakeBytes?: number;
  /**
   * Reserves this many file descriptors for the process. If only these are left, new connections are rejected with
   * `TOO_MANY_CONNECTIONS`. Default: only those that every listener leaves for storage.
   */
  readonly reservedFds?: number;
  /** The memory budget for all connections. It also knows which of them are unauthenticated. Default: no limit. */
  readonly budget?: MemoryBudget | undefined;
  /** The maximum number of sockets. Further ones get `TOO_MANY_CONNECTIONS`. Default 10,000. */
  readonly maxSockets?: number | undefined;
  /** The maximum number of unauthenticated connections. One more closes the oldest. Default 1,024. */
  readonly maxUnauthenticated?: number | undefined;
  /** With false, no byte reaches the HTTP/2 code: such a connection is closed. Default true. */
  readonly http2?: boolean | undefined;
  /** Is asked again while the connection waits. Default "accept". */
  readonly grpcAdmission?: (() => GrpcAdmission) | undefined;
  /** Requests with any other `Origin` header are rejected. */
  readonly allowedOrigins: readonly string[];
  /** Whether a `Host` header names this member. Requests for other hosts are rejected. Default: every header does. */
  readonly isOurHost?: ((host: string) => boolean) | undefined;
  /**
   * Checks requests for the member's web UI, which has its own rules for origins and host names. Returns `true` if the
   * request is allowed, the reason as text if it is rejected, and `undefined` if it is not for the UI.
   */
  readonly checkUiRequest?: ((request: BrowserRequest) => string | true | undefined) | undefined;
  readonly onConnection: (connection: Connection) => void;
  /**
   * Receives every HTTP request that is not a WebSocket upgrade. Requests from foreign origins, or for foreign host
   * names, are rejected before. Default: the response is 404.
   */
  readonly onRequest?: (exchange: HttpExchange) => void;
}

export interface Listener {
  /** The URL to advertise to other machines, with the real port. */
  readonly url: string;
  /** Also closes the accepted connections. */
  close(): Promise<void>;
}

export interface DialOptions {
  readonly maxFrameBytes: number;
  readonly timeoutMs: number;
  /** As in `ListenOptions`, for an address that may belong to anyone. */
  readonly handshakeBytes?: number | undefined;
  /** Aborts the attempt immediately, so that it does not keep the process alive. The simulated network ignores it. */
  readonly signal?: AbortSignal | undefined;
}

export interface Network {
  /** Rejects with `ADDRESS_IN_USE` or `BAD_CONFIG`. */
  listen(options: ListenOptions): Promise<Listener>;
  /**
   * Resolves when the connection is open. Rejects with `UNAVAILABLE` if there is no response in time, with `TLS_FAILED`
   * if TLS fails, and with `BAD_CONFIG` if the address is malformed.
   */
  dial(url: string, options: DialOptions): Promise<Connection>;
}
