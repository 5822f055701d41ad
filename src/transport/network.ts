/**
 * Moves frames between processes: over WebSockets (transport/node, transport/web), or in memory for the simulator. A
 * connection delivers frames in order or ends.
 */

import type { HttpExchange } from "./http-exchange.ts";
import type { MemoryAccount, MemoryBudget } from "./memory-budget.ts";

/**
 * If more bytes than this wait in a connection, the next `send` ends it. Senders have much lower limits of their own.
 */
export const BACKLOG_BYTES_MAX: number = 256 << 20;

export interface Connection {
  /** The path that the other side asked for. Absent if this side has dialled, and in the simulator. */
  readonly path?: string | undefined;
  /** The other side's address, for logs. */
  readonly remote: string;
  /** The common name in the caller's certificate, if a trusted authority has signed it. */
  readonly certificateName?: string | undefined;
  /** The memory of an accepted connection, which charges its own buffers. Absent in the simulator. */
  readonly account?: MemoryAccount | undefined;
  /** Bytes that the operating system has not taken yet. */
  readonly bufferedBytes: number;
  /** How many bytes have arrived so far, including those of unfinished frames. Absent if frames always arrive whole. */
  readonly receivedBytes?: number;
  /** The bytes must not change until `bufferedBytes` is 0. Does nothing once the connection has ended. */
  send(frame: Uint8Array): void;
  /** The other side's `onClose` gets the reason, cut to 120 bytes. */
  close(reason: string): void;
  /** The other side has proved who it is: the listener's `untrustedBytes` and `maxStrangers` no longer apply. */
  trust?(): void;
  /**
   * Set both handlers in the turn in which you get the connection, or frames are lost. You may keep a view of a frame,
   * but it keeps the whole buffer in memory.
   */
  onFrame: (frame: Uint8Array) => void;
  /** Called once, whichever side ended the connection. */
  onClose: (reason: string) => void;
}

/**
 * Tells whether bytes are still arriving. A frame of many megabytes takes a while. The other side can send nothing else
 * meanwhile, but must not count as silent.
 */
export class Arriving {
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
  /** The `Origin` header. Browsers send it when a page opens a WebSocket, but not when a person opens a page. */
  readonly origin?: string | undefined;
  readonly host?: string | undefined;
  /** The request came over TLS. */
  readonly secure: boolean;
}

export interface ListenOptions {
  /** "ws://host:port", or "wss://host:port" for TLS. Port 0 takes a free one. */
  readonly url: string;
  /** True if members connect here, with the certificates of members. Default false: clients connect here. */
  readonly isForPeers?: boolean;
  readonly maxFrameBytes: number;
  /**
   * Ends a connection that has sent about this many bytes before `Connection.trust()`, so that strangers get no large
   * buffers. Default: no limit.
   */
  readonly untrustedBytes?: number;
  /**
   * Keeps this many file descriptors free for the process. If only these are left, new connections are refused with
   * `TOO_MANY_CONNECTIONS`. Default 0.
   */
  readonly sparesDescriptors?: number;
  /**
   * The most sockets for which `Connection.trust()` was not called and no request is under way. If there are more, one
   * is closed: see `AddressQueue`. Default: no limit.
   */
  readonly maxStrangers?: number;
  /** The memory for all connections. It also says which of them are unauthenticated. Default: no limit. */
  readonly budget?: MemoryBudget | undefined;
  /** The most sockets. Further ones get `TOO_MANY_CONNECTIONS`. Default 10,000. */
  readonly maxSockets?: number | undefined;
  /** The most unauthenticated connections. If there are more, one is closed: see `AddressQueue`. Default 1,024. */
  readonly maxUnauthenticated?: number | undefined;
  /** With false, no byte reaches the HTTP/2 code: such a connection is closed. Default true. */
  readonly http2?: boolean | undefined;
  /** Requests with any other `Origin` header are refused. */
  readonly allowedOrigins: readonly string[];
  /** Whether a `Host` header names this member. Requests for other hosts are refused. Default: every header does. */
  readonly isOurHost?: ((host: string) => boolean) | undefined;
  /**
   * Judges requests for the member's own page, which has other rules for origins and host names. Returns `true` if the
   * request may go on, a text with the reason if it is refused, and `undefined` if it is not for the page.
   */
  readonly judgePage?: ((request: BrowserRequest) => string | true | undefined) | undefined;
  readonly onConnection: (connection: Connection) => void;
  /**
   * Gets every HTTP request that does not ask for a WebSocket. Requests from foreign origins, or for foreign host
   * names, are refused before. Default: the answer is 404.
   */
  readonly onRequest?: (exchange: HttpExchange) => void;
}

export interface Listener {
  /** The address for other machines, with the real port. */
  readonly url: string;
  /** Also ends the accepted connections. */
  close(): Promise<void>;
}

export interface DialOptions {
  readonly maxFrameBytes: number;
  readonly timeoutMs: number;
  /** Ends the attempt at once, so that it does not keep the process alive. The network in memory ignores it. */
  readonly signal?: AbortSignal | undefined;
}

export interface Network {
  /** Rejects with `ADDRESS_IN_USE` or `BAD_CONFIG`. */
  listen(options: ListenOptions): Promise<Listener>;
  /**
   * Resolves when the connection is open. Rejects with `UNAVAILABLE` if nobody answers in time, with `TLS_FAILED` if
   * TLS fails, and with `BAD_CONFIG` if the address is malformed.
   */
  dial(url: string, options: DialOptions): Promise<Connection>;
}
