import { StoreError } from "../../base/errors.ts";
import type { Timer } from "../../platform/clock.ts";
import { SharedEvents } from "../../protocol/codec.ts";
import { ANONYMOUS, type Identity } from "../../protocol/identity.ts";
import type { HttpExchange } from "../../transport/http-exchange.ts";
import type { MemoryBudget } from "../../transport/memory-budget.ts";
import type { Connection, GrpcAdmission, Listener, Network } from "../../transport/network.ts";
import { RejectionLog } from "../../transport/rejection-log.ts";
import { type SessionLimits, type SocketHost, SocketSession } from "./socket-session.ts";
import type { UiEndpoint, UiGuard } from "./ui.ts";

export interface ClientListenerOptions extends SessionOptions {
  readonly network: Network;
  /** "ws://host:port". Port 0 takes a free one. */
  readonly url: string;
  /** Whether the result of `listen` is advertised to clients. Default false. */
  readonly isAdvertised?: boolean | undefined;
  readonly allowedOrigins: readonly string[];
  /** The memory budget for all connections. Default: no limit. */
  readonly budget?: MemoryBudget | undefined;
  /** With false, HTTP/2 connections are closed. Default true. */
  readonly http2?: boolean | undefined;
  readonly grpcAdmission?: (() => GrpcAdmission) | undefined;
  /** The member's web UI. Default: none. */
  readonly uiEndpoint?: UiEndpoint | undefined;
  /** Receives HTTP requests that are not WebSocket upgrades. Default: they get 404. */
  readonly onRequest?: (exchange: HttpExchange) => void;
}

export interface SessionOptions {
  readonly maxFrameBytes: number;
  /** The maximum number of requests in flight per connection. Default 16,384. */
  readonly maxCalls?: number | undefined;
  /** The maximum bytes of the requests in flight per connection. Default 64 MiB. */
  readonly maxCallBytes?: number | undefined;
  /**
   * Backpressure: if this many bytes are waiting for the client to read them, further requests are rejected, except
   * writes. Default 16 MiB.
   */
  readonly rejectBacklogBytes?: number | undefined;
  /**
   * If this many bytes are waiting for the client to read them, the next response closes the connection. Default 256
   * MiB.
   */
  readonly maxBacklogBytes?: number | undefined;
  /** How long a new connection may take to send its hello. Default 5,000. */
  readonly handshakeMs?: number | undefined;
  /** A client that has sent nothing for this long is considered dead. Default 30,000. */
  readonly idleMs?: number | undefined;
}

const STOPPING = "the server is stopping";
const TICK_MS = 500;
const REJECT_BACKLOG_BYTES = 16 << 20;
/** The maximum message size before the hello, so that an unauthenticated caller takes little memory. */
const HELLO_BYTES_MAX = 4_096;

/**
 * File descriptors reserved for the member itself: for its WAL, its state, snapshots and peer connections. Its disk holds
 * four more open, for reads (`DescriptorReserve`).
 */
export const RESERVED_FDS = 68;

/** Serves the client protocol on connections that a listener has accepted. */
export class ClientProtocolServer {
  readonly #service: SocketHost;
  readonly #limits: SessionLimits;
  readonly #sessions = new Set<SocketSession>();
  /** All connections share the encoded events, because many clients watch the same key. */
  readonly #sharedEvents = new SharedEvents();
  readonly #rejections: RejectionLog;
  #ticker: Timer | undefined;
  #isWaitingForBootstrap = false;
  isClosed = false;

  constructor(service: SocketHost, options: SessionOptions) {
    this.#service = service;
    this.#rejections = new RejectionLog(service.log, service.clock);
    this.#limits = {
      maxMessageBytes: options.maxFrameBytes,
      maxCalls: options.maxCalls ?? 16_384,
      maxCallBytes: options.maxCallBytes ?? 64 << 20,
      rejectBacklogBytes: options.rejectBacklogBytes ?? REJECT_BACKLOG_BYTES,
      maxBacklogBytes: options.maxBacklogBytes ?? 256 << 20,
      handshakeTicks: Math.ceil((options.handshakeMs ?? 5_000) / TICK_MS),
      idleTicks: Math.ceil((options.idleMs ?? 30_000) / TICK_MS),
    };
    service.onLeader(() => {
      for (const session of this.#sessions) session.announceLeader();
    });
  }

  get size(): number {
    return this.#sessions.size;
  }

  /** Starts the timeouts. `accept` also does that. */
  start(): void {
    this.#ticker ??= this.#service.clock.every(TICK_MS, () => {
      for (const session of this.#sessions) session.tick();
      this.#sharedEvents.clear();
    });
  }

  /** The client has `identity` until it authenticates as a user. */
  accept(connection: Connection, identity: Identity, guard?: UiGuard): void {
    if (this.isClosed) {
      connection.close(STOPPING);
      return;
    }
    this.start();
    const session = new SocketSession(
      connection,
      identity,
      this.#service,
      this.#limits,
      this.#sharedEvents,
      this.#rejections,
      guard,
      this.#waitForBootstrap,
      () => this.#sessions.delete(session),
    );
    this.#sessions.add(session);
  }

  /** One reaction serves all sessions. The promise would keep one for each hello, also after its connection has closed. */
  readonly #waitForBootstrap = (bootstrapped: Promise<void>): void => {
    if (this.#isWaitingForBootstrap) return;
    this.#isWaitingForBootstrap = true;
    void bootstrapped.then(() => {
      this.#isWaitingForBootstrap = false;
      for (const session of this.#sessions) session.onBootstrapped();
    });
  };

  /** Sends the responses that are ready, then closes every connection. */
  disconnect(reason: string): void {
    for (const session of [...this.#sessions]) session.close(reason);
  }

  close(): void {
    this.isClosed = true;
    this.#ticker?.cancel();
    this.disconnect(STOPPING);
  }
}

export class ClientListener {
  readonly #options: ClientListenerOptions;
  readonly #sessions: ClientProtocolServer;
  #listener: Listener | undefined;

  constructor(service: SocketHost, options: ClientListenerOptions) {
    this.#options = options;
    this.#sessions = new ClientProtocolServer(service, options);
  }

  get connections(): number {
    return this.#sessions.size;
  }

  /** Returns the address with the real port. Rejects with `ADDRESS_IN_USE` or `BAD_CONFIG`. */
  async listen(): Promise<string> {
    const { network, url, allowedOrigins, maxFrameBytes, uiEndpoint, onRequest, budget, http2, grpcAdmission } =
      this.#options;
    const listener = await network.listen({
      url,
      isAdvertised: this.#options.isAdvertised,
      maxFrameBytes,
      budget,
      http2,
      grpcAdmission,
      handshakeBytes: HELLO_BYTES_MAX,
      reservedFds: RESERVED_FDS,
      allowedOrigins,
      isOurHost: uiEndpoint?.isOurHost,
      checkUiRequest: uiEndpoint?.checkOrigin,
      onConnection: (connection) => this.#onConnection(connection),
      ...(onRequest === undefined ? {} : { onRequest }),
    });
    if (this.#sessions.isClosed) {
      await listener.close();
      throw new StoreError("STOPPED");
    }
    this.#listener = listener;
    this.#sessions.start();
    return listener.url;
  }

  /** Sends the responses that are ready, then closes every connection. Idempotent. */
  async close(): Promise<void> {
    this.#sessions.close();
    await this.#listener?.close();
  }

  #onConnection(connection: Connection): void {
    const { certificateName: name } = connection;
    this.#sessions.accept(
      connection,
      name === undefined ? ANONYMOUS : { name },
      this.#options.uiEndpoint?.guard(connection),
    );
  }
}
