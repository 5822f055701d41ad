/**
 * The WebSocket network for Node.js: binary frames, never compressed. The same port also serves HTTP/1.1 and HTTP/2.
 */

import {
  createServer as createHttpServer,
  type Server as HttpServer,
  type IncomingMessage,
  type ServerResponse,
  STATUS_CODES,
} from "node:http";
import { createConnection, createServer, type Server, type Socket, type TcpNetConnectOpts } from "node:net";
import type { Duplex } from "node:stream";
import { type RawData, WebSocket, WebSocketServer } from "ws";
import { onceAborted } from "../../base/abort.ts";
import { put32 } from "../../base/bytes.ts";
import { badConfig, ERRORS, isError, messageOf, StoreError } from "../../base/errors.ts";
import { pauseAwareTimeout, type Timer } from "../../platform/clock.ts";
import { type Logger, silent } from "../../platform/log.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { descriptorLimit, descriptorOf } from "../../platform/node/fd-limit.ts";
import {
  type Address,
  closeReason,
  formatAddress,
  noCertificate,
  parseAddress,
  parseListenAddress,
} from "../address.ts";
import { AddressQueue, hostOf } from "../address-queue.ts";
import { type HttpExchange, type HttpResponse, isNumericName, sendResponse, textResponse } from "../http-exchange.ts";
import { KnownAddresses } from "../known-addresses.ts";
import { BufferGauge, type MemoryAccount, MemoryBudget } from "../memory-budget.ts";
import { handshakeCost } from "../memory-costs.ts";
import {
  BACKLOG_BYTES_MAX,
  type Connection,
  type DialOptions,
  type Listener,
  type ListenOptions,
  type Network,
} from "../network.ts";
import { RejectionLog } from "../rejection-log.ts";
import { advertiseUrlOf, listeningHost } from "./advertise-address.ts";
import { certificateNameOf, hasCertificate } from "./certificate-name.ts";
import { CiphertextStream, HAS_CIPHERTEXT_STREAMS } from "./ciphertext.ts";
import { Http1Exchange } from "./http1.ts";
import { Http2Socket } from "./http2.ts";
import { lookup } from "./lookup.ts";
import { ReadThrottle } from "./read-throttle.ts";
import { SendBuffers } from "./send-buffers.ts";
import type { Tls, TlsAcceptor } from "./tls.ts";
import { tlsFailed, tlsFailureOf } from "./tls-failure.ts";

const clock = new NodeClock();
const ignore = (): void => {};

/** How long the other side may take to respond to a close frame. */
const CLOSE_MS = 1_000;
/** The maximum number of sockets per listener, far more than any cluster needs. */
const SOCKETS_MAX = 10_000;
const UNAUTHENTICATED_MAX = 1_024;
/** The maximum number of pipelined HTTP/1.1 requests per connection. */
const PIPELINED_MAX = 128;
/** The maximum number of headers in an HTTP/1.1 request, as in Apache and Envoy. Each takes far more memory than its text. */
const HEADERS_MAX = 100;
/** How many TLS handshakes start per event loop iteration. Each takes about a millisecond. */
const HANDSHAKES_PER_ITERATION = 4;
/** The share of the time for TLS with unauthenticated callers. It is large, because all clients connect after a restart. */
const TLS_TIME_SHARE = 0.75;
/** The maximum number of WebSocket pings per second on an unauthenticated connection. Each pong costs a system call. */
const PINGS_MAX = 16;
/** The memory overhead of a received chunk, or of a fragment of a message, that is buffered in the library. */
const CHUNK_OVERHEAD = 256;
/** How long a request may take to arrive, and how long the caller may stop reading its response. */
const REQUEST_MS = 10_000;
const TICK_MS = 1_000;
/** How long an HTTP/1.1 connection may be idle. */
const KEEP_ALIVE_MS = 75_000;
/** The start of HTTP/2's preface. No method of HTTP/1.1 begins with it. */
const HTTP2_START = "PRI";
/** The first byte of a TLS handshake, and of no text. */
const TLS_START = 0x16;
/** If there is no capacity for a new socket, the sockets that have been in `#untrusted` for this long are closed. */
const UNTRUSTED_MS = 1_000;
/**
 * At capacity, this many new sockets may stay open, so that a rejection over WebSocket or HTTP/2 can give the reason.
 */
const SURPLUS_MAX = 16;
/**
 * No accepted socket keeps one of the last file descriptors. Storage needs them: LevelDB fails for good if it cannot create
 * a file in the background, so a retry would not help. Each of its databases has four files open.
 */
const STORAGE_FDS = 40;
/**
 * Frames up to this length are written to the socket in one piece, bypassing the library. The library writes its own
 * frames immediately too, so the order is preserved. Bun replaces the library by one that does not use the socket.
 */
const SHORT_FRAME_BYTES = "bun" in process.versions ? -1 : 4_000;
const NORMAL = 1_000;
/** A header of a rejected handshake, with the error code. */
const REJECTION_HEADER = "quorate-refusal";
/** Another header, with the reason for `TLS_FAILED`. */
const REASON_HEADER = "quorate-reason";
/** An error quotes this many characters of a server's text. A dialled address may belong to anyone, and errors are logged. */
const QUOTED_LENGTH_MAX = 200;
const TOO_MANY_CONNECTIONS = "TOO_MANY_CONNECTIONS";
const TOO_MANY_BYTES = "too many bytes received before authentication";
const TOO_MANY_PINGS = "too many pings";
const TOO_MANY_HEADERS = `the request has more than ${HEADERS_MAX} headers\n`;
const FORBIDDEN_ORIGIN = "FORBIDDEN_ORIGIN";
const TLS_FAILED = "TLS_FAILED";
const ADVERTISE =
  "use the member's IP address, put the host name in its --advertise-client-urls, or let a proxy send `Host: localhost`";
/** gRPC's status code. */
const UNAUTHENTICATED = "16";
const REJECTIONS = {
  [TOO_MANY_CONNECTIONS]: "has reached its connection limit",
  // Quorate's clients send no `Origin`, so a proxy in between has added it.
  [FORBIDDEN_ORIGIN]: "does not allow the origin of this request",
} as const;
/** Load balancers request these paths under any host name. The responses contain no metrics. */
const PROBE_PATHS = /^\/(health|livez|readyz|version)\b/;
const UNSUPPORTED = 1_003;
const TEXT = "text/plain; charset=utf-8";

/** The meaning of a close code that comes without a text. */
const CLOSE_TEXTS: Readonly<Record<number, string>> = {
  1000: "closed by the other side",
  1001: "the other side went away",
  1002: "the other side reported a protocol error",
  1003: "the other side accepts only binary frames",
  1005: "closed by the other side",
  1006: "connection lost",
  1009: "the other side received a frame that is too large",
};

export interface WebSocketNetworkOptions {
  /** The maximum bytes that may be queued in one connection. Default `BACKLOG_BYTES_MAX`. */
  readonly backlogBytes?: number;
  /** Default: this network cannot listen with TLS, and trusts the system's certificate authorities when it dials. */
  readonly tls?: Tls | undefined;
  /** Logs why connections were rejected. Default: no log. */
  readonly log?: Logger | undefined;
}

export class WebSocketNetwork implements Network {
  readonly #backlogBytes: number;
  readonly #tls: Tls | undefined;
  readonly #rejections: RejectionLog;
  /**
   * The addresses of members: those that this network has dialled, and those that have passed the peer handshake. A member
   * dials every peer to which it has no connection, so this needs no DNS lookups of its own.
   */
  readonly #members = new KnownAddresses();

  constructor({ backlogBytes = BACKLOG_BYTES_MAX, tls, log = silent }: WebSocketNetworkOptions = {}) {
    this.#backlogBytes = backlogBytes;
    this.#tls = tls;
    this.#rejections = new RejectionLog(log, clock);
  }

  async listen(options: ListenOptions): Promise<Listener> {
    const address = parseListenAddress(options.url);
    const acceptor = address.secure ? this.#tls?.acceptor(options.isForPeers === true, options.http2) : undefined;
    if (address.secure && acceptor === undefined) throw noCertificate(options.url);
    const members = options.isForPeers === true ? this.#members : undefined;
    const listener = new WebSocketListener(address, options, this.#backlogBytes, acceptor, this.#rejections, members);
    await listener.open();
    return listener;
  }

  async dial(url: string, { maxFrameBytes, timeoutMs, untrustedBytes, signal }: DialOptions): Promise<Connection> {
    const limits = untrustedBytes === undefined ? undefined : new UntrustedServerLimits(untrustedBytes);
    const { host, port, secure, path } = parseAddress(url);
    const target = formatAddress(host, port, secure) + path;
    // `connectReading` cannot be used with TLS, where Node.js must decrypt the bytes first.
    const connectSecurely = limits === undefined ? this.#tls?.connect : this.#tls?.connectUntrusted;
    const connect = secure ? connectSecurely : connectReading;
    const connectAndRecord = (to: TcpNetConnectOpts): Socket => {
      const socket: Socket = connect!(to);
      limits?.countBytes(socket);
      // Do not wait for a response, which a flood of the other member may prevent.
      return socket.once("connect", () => this.#members.add(hostOf(remoteOf(socket))));
    };
    const options = {
      perMessageDeflate: false,
      maxPayload: maxFrameBytes,
      followRedirects: false,
      generateMask: zeroMask,
      closeTimeout: CLOSE_MS,
      createConnection: (connect && connectAndRecord) as typeof createConnection,
    };
    return new Promise((resolve, reject) => {
      const socket = new WebSocket(target, options);
      let failure: string | undefined;
      const fail = (reason: string): void => {
        failure = reason;
        socket.terminate();
      };
      // The library's own timeout restarts with each byte. This one limits the whole attempt.
      const timer = pauseAwareTimeout(clock, timeoutMs, () => fail(`no response within ${timeoutMs} ms`));
      if (limits !== undefined) limits.onExceeded = fail;
      const forget = onceAborted(signal, () => socket.terminate());
      const settled = (): void => {
        timer.cancel();
        forget();
      };
      socket.on("error", (error) => {
        settled();
        const fault = failure === undefined ? tlsFailureOf(error) : undefined;
        if (fault !== undefined) {
          reject(tlsFailed(url, fault, error));
          return;
        }
        const code = codeOf(error);
        const why = failure ?? (code === "ECONNREFUSED" ? `${code}, so no member runs there` : (code ?? error.message));
        const message = `quorate: could not connect to ${url}: ${why}`;
        reject(new StoreError("UNAVAILABLE", { message, cause: error }));
      });
      socket.on("unexpected-response", (request, response) => {
        settled();
        request.destroy();
        const rejection = response.headers[REJECTION_HEADER];
        if (rejection === TLS_FAILED) {
          reject(tlsFailed(url, quoted(response.headers[REASON_HEADER])));
          return;
        }
        if (rejection === TOO_MANY_CONNECTIONS || rejection === FORBIDDEN_ORIGIN) {
          reject(new StoreError(rejection, { message: `quorate: ${url} ${REJECTIONS[rejection]}` }));
          return;
        }
        const { statusCode = 0, statusMessage, headers } = response;
        const onward = headers.location === undefined ? "" : `, which redirects to ${quoted(headers.location)}`;
        const statusText = `${statusCode} ${STATUS_CODES[statusCode] ?? quoted(statusMessage)}${onward}`;
        const message = `quorate: could not connect to ${url}: a server or proxy responded with ${statusText} (docs/operations/proxies.md)`;
        reject(new StoreError("UNAVAILABLE", { message, details: { httpStatus: statusCode } }));
      });
      let stream: Socket;
      socket.once("upgrade", (response) => {
        stream = response.socket;
      });
      socket.once("open", () => {
        settled();
        // Frames may arrive right after the upgrade response. They wait until the caller has set its handlers.
        socket.pause();
        clock.defer(() => socket.resume());
        const connection = new WebSocketConnection(socket, stream, url, this.#backlogBytes);
        limits?.applyTo(connection, socket);
        resolve(connection);
      });
    });
  }
}

/** Limits what a dialled address may send until it is trusted. The library would buffer a whole frame, and all pongs. */
class UntrustedServerLimits {
  onExceeded: (reason: string) => void = ignore;
  #bytesLeft: number;
  #pingsLeft = PINGS_MAX;
  #stream: Socket | undefined;

  constructor(bytes: number) {
    this.#bytesLeft = bytes;
  }

  /** From the start, because any number of HTTP responses with a status of 1xx may precede the upgrade. */
  countBytes(stream: Socket): void {
    this.#stream = stream.on("data", this.#onData);
  }

  applyTo(connection: WebSocketConnection, socket: WebSocket): void {
    this.onExceeded = (reason) => connection.destroy(reason);
    socket.on("ping", this.#onPing);
    connection.trust = () => {
      // For `Tls.connectUntrusted`.
      this.#stream?.off("data", this.#onData).emit("trusted");
      socket.off("ping", this.#onPing);
    };
  }

  readonly #onData = ({ length }: Buffer): void => {
    this.#bytesLeft -= length;
    if (this.#bytesLeft < 0) this.onExceeded(TOO_MANY_BYTES);
  };

  readonly #onPing = (): void => {
    if (this.#pingsLeft-- === 0) this.onExceeded(TOO_MANY_PINGS);
  };
}

class WebSocketConnection implements Connection {
  readonly remote: string;
  readonly path: string | undefined;
  readonly certificateName: string | undefined;
  readonly hasCertificate: boolean;
  readonly #backlogBytes: number;
  /** Undefined once the socket has closed. A request that still waits keeps this object, and must not keep the buffers. */
  #open: { readonly socket: WebSocket; readonly stream: Socket } | undefined;
  #finalReceivedBytes = 0;
  account: MemoryAccount | undefined;
  #unsent: BufferGauge | undefined;
  #arriving: BufferGauge | undefined;
  #pings = 0;
  #halfClosedTicks = 0;
  #ended = false;
  #error: Error | undefined;
  onFrame: (frame: Uint8Array) => void = ignore;
  onClose: (reason: string) => void = ignore;
  trust: () => void = ignore;
  useBudget: (budget: MemoryBudget) => void = ignore;

  constructor(
    socket: WebSocket,
    stream: Socket,
    remote: string,
    backlogBytes: number,
    path?: string,
    account?: MemoryAccount,
    isExempt: () => boolean = () => true,
  ) {
    this.path = path;
    this.#open = { socket, stream };
    this.remote = remote;
    this.certificateName = certificateNameOf(stream);
    this.hasCertificate = hasCertificate(stream);
    this.#backlogBytes = backlogBytes;
    socket.on("message", (data, isBinary) => this.#receive(data, isBinary));
    socket.on("error", (error) => {
      this.#error ??= error;
    });
    socket.on("close", (code, reason) => {
      this.#finalReceivedBytes = stream.bytesRead;
      this.#open = undefined;
      this.trust = this.useBudget = ignore;
      if (this.#ended) return;
      this.#ended = true;
      this.onClose(this.#describe(code, reason));
    });
    if (account === undefined) return;
    this.setAccount(account);
    this.#charge(socket, stream, isExempt);
  }

  setAccount(account: MemoryAccount): void {
    this.account = account;
    this.#unsent = new BufferGauge(account);
    this.#arriving = new BufferGauge(account);
  }

  /** Charges the message that is arriving, and the bytes queued for sending. Responds to pings. */
  #charge(socket: WebSocket, stream: Socket, isExempt: () => boolean): void {
    let bytes = 0;
    let isComplete = false;
    let charged: ArrayBufferLike | undefined;
    socket.on("message", () => {
      isComplete = true;
    });
    // This runs after the library has handled the chunk.
    stream.on("data", (chunk: Buffer) => {
      if (isComplete) {
        bytes = 0;
        charged = undefined;
      } else {
        bytes += CHUNK_OVERHEAD;
        // A chunk retains its whole buffer, which the next chunks may share.
        if (charged !== chunk.buffer) bytes += chunk.buffer.byteLength;
        charged = chunk.buffer;
      }
      isComplete = false;
      this.#arriving?.set(bytes + CHUNK_OVERHEAD * fragmentsOf(socket));
    });
    stream.on("drain", () => this.#unsent?.wrote(0, this.bufferedBytes));
    socket.on("ping", (data) => {
      if (!this.#ended && !isExempt() && ++this.#pings > PINGS_MAX) this.destroy(TOO_MANY_PINGS);
      if (this.#ended) return;
      const before = this.bufferedBytes;
      socket.pong(data);
      this.#unsent?.wrote(before, this.bufferedBytes);
    });
  }

  /** Call this every second. A socket reports no "drain" after short writes. */
  tick(): void {
    this.#pings = 0;
    // After the other side's FIN, the library waits without a timeout until the queued bytes are sent.
    if (this.#open?.stream.readableEnded === true && ++this.#halfClosedTicks > 1) this.#open.socket.terminate();
    if (this.bufferedBytes === 0) this.#unsent?.set(0);
  }

  get bufferedBytes(): number {
    return this.#open?.socket.bufferedAmount ?? 0;
  }

  get receivedBytes(): number {
    return this.#open?.stream.bytesRead ?? this.#finalReceivedBytes;
  }

  send(frame: Uint8Array): void {
    if (this.#ended || this.#open?.socket.readyState !== WebSocket.OPEN) return;
    const { socket, stream } = this.#open;
    const before = socket.bufferedAmount;
    if (before > this.#backlogBytes) {
      // Do not close with a close frame, which would have to wait behind these bytes.
      this.destroy(`more than ${this.#backlogBytes} bytes are queued for sending`);
      return;
    }
    if (frame.length > SHORT_FRAME_BYTES) socket.send(frame);
    else stream.write(withHead(frame, this.path === undefined));
    this.#unsent?.wrote(before, socket.bufferedAmount);
  }

  close(reason: string): void {
    this.#close(NORMAL, reason);
  }

  /** Closes immediately, and drops the queued bytes. */
  destroy(reason: string): void {
    this.close(reason);
    this.#open?.socket.terminate();
  }

  #close(code: number, reason: string): void {
    if (this.#ended) return;
    this.#ended = true;
    const text = closeReason(reason);
    this.#open?.socket.close(code, text);
    clock.defer(() => this.onClose(text));
  }

  #receive(data: RawData, isBinary: boolean): void {
    if (this.#ended) return;
    if (!isBinary || !Buffer.isBuffer(data)) {
      this.#close(UNSUPPORTED, "binary frames only");
      return;
    }
    try {
      // Not a `Buffer`, whose `slice` shares memory.
      this.onFrame(new Uint8Array(data.buffer, data.byteOffset, data.length));
    } catch (error) {
      this.close(`the receiver failed: ${messageOf(error)}`);
    }
  }

  #describe(code: number, reason: Buffer): string {
    if (this.#error !== undefined) return closeReason(`connection lost: ${messageOf(this.#error)}`);
    if (reason.length > 0) return closeReason(reason.toString("utf8"));
    return CLOSE_TEXTS[code] ?? `closed with code ${code}`;
  }
}

/** How many fragments of an incomplete message the library keeps. It reports them in no other way. */
function fragmentsOf(
  socket: WebSocket & { readonly _receiver?: { readonly _fragments?: readonly unknown[] } },
): number {
  return socket._receiver?._fragments?.length ?? 0;
}

class WebSocketListener implements Listener {
  readonly #address: Address;
  readonly #options: ListenOptions;
  readonly #backlogBytes: number;
  readonly #acceptor: TlsAcceptor | undefined;
  readonly #rejections: RejectionLog;
  /**
   * Accepts the sockets, and sniffs their first bytes. On Bun, an HTTP server that listens itself would respond to TLS
   * handshakes in plain text.
   */
  readonly #server: Server;
  /** Serves the sockets that speak HTTP/1.1. It gets them from `#server`, and does not listen itself. */
  readonly #http: HttpServer;
  readonly #upgrader: WebSocketServer;
  /** Every socket, with its connection if it speaks WebSocket or HTTP/2. */
  readonly #sockets = new Map<Duplex, WebSocketConnection | Http2Socket | undefined>();
  /** Sockets with their HTTP/1.1 requests in flight. */
  readonly #http1Exchanges = new Map<Duplex, Set<Http1Exchange>>();
  readonly #budget: MemoryBudget;
  readonly #accounts = new Map<object, MemoryAccount>();
  /** Sockets that have not authenticated, while authentication is enabled. */
  readonly #unauthenticated: AddressQueue<Duplex>;
  readonly #isKnown = (address: string): boolean => (this.#members ?? this.#budget.known).has(address);
  readonly #throttle = new ReadThrottle(clock, (socket) => this.#isExempt(socket as Duplex), this.#isKnown);
  /** For HTTP/2 connections that are rejected, but may still send a request to get the reason. */
  readonly #rejectedThrottle = new ReadThrottle(clock, () => false);
  readonly #sendBuffers = new SendBuffers(
    clock,
    // The peer port sends no large responses, and may use the reserve of the client port.
    (socket) => this.#options.isForPeers !== true && !this.#hasReservedDescriptor(socket),
  );
  /** Sockets whose protocol is known. Only these can be throttled. */
  readonly #identified = new Set<Socket>();
  /** Sockets that wait for their TLS handshake. */
  readonly #handshakes = new Set<Socket>();
  #startedHandshakes = 0;
  /** The stream below each TLS socket. */
  readonly #ciphertexts = new WeakMap<object, CiphertextStream>();
  /** The TLS socket above each plain one, once the handshake is over. */
  readonly #secured = new WeakMap<object, Socket>();
  /** Reads the plain sockets below TLS. A socket that was rejected never sends data, so it stays throttled. */
  readonly #tlsThrottle = new ReadThrottle(
    clock,
    (plain) => {
      const socket = this.#secured.get(plain);
      return socket !== undefined && this.#identified.has(socket) && this.#isExempt(socket);
    },
    this.#isKnown,
    TLS_TIME_SHARE,
  );
  /**
   * Untrusted sockets: those without `trust()` and without a request in flight, oldest first. The value is the time at
   * which each was added.
   */
  readonly #untrusted = new Map<Duplex, number>();
  /** The same sockets, if there is a `maxUntrusted`. */
  readonly #untrustedByAddress: AddressQueue<Duplex>;
  /** The addresses of members. Undefined on the client port. */
  readonly #members: KnownAddresses | undefined;
  /** Sockets that arrived when the listener was at capacity. */
  readonly #surplus = new Set<Duplex>();
  #ticker: Timer | undefined;
  url: string = "";
  #closed: Promise<void> | undefined;

  constructor(
    address: Address,
    options: ListenOptions,
    backlogBytes: number,
    acceptor: TlsAcceptor | undefined,
    rejections: RejectionLog,
    members: KnownAddresses | undefined,
  ) {
    this.#address = address;
    this.#options = options;
    this.#backlogBytes = backlogBytes;
    this.#acceptor = acceptor;
    this.#rejections = rejections;
    this.#budget = options.budget ?? new MemoryBudget(Infinity);
    this.#members = members;
    this.#unauthenticated = new AddressQueue(members ?? this.#budget.known);
    this.#untrustedByAddress = new AddressQueue(members);
    const upgrader = {
      noServer: true,
      clientTracking: false,
      // `WebSocketConnection` responds to pings itself, so that it can limit them.
      autoPong: false,
      perMessageDeflate: false,
      maxPayload: options.maxFrameBytes,
      closeTimeout: CLOSE_MS,
    };
    this.#upgrader = new WebSocketServer(upgrader);
    const limits = {
      headersTimeout: REQUEST_MS,
      requestTimeout: REQUEST_MS,
      connectionsCheckingInterval: TICK_MS,
      keepAliveTimeout: KEEP_ALIVE_MS,
      // `#handleHttp1` rejects a request without a host, or with an unknown `Expect`. If Node.js did, no limit would count
      // the request or its body while the response waits behind an earlier one.
      requireHostHeader: false,
      // Node.js calls this from 24.9 on. Older releases emit "upgrade" for offers of HTTP/2 too, so `#upgrade` checks
      // again.
      shouldUpgradeCallback: isWebSocketUpgrade,
    };
    this.#http = createHttpServer(limits, (request, response) =>
      this.#guarded(request.socket, () => this.#handleHttp1(request, response)),
    );
    this.#http.on("checkExpectation", (request, response) =>
      this.#guarded(request.socket, () =>
        this.#handleHttp1(request, response, textResponse(417, "unknown expectation\n")),
      ),
    );
    // Node.js drops further headers and trailers in silence. One more shows that a request has too many.
    this.#http.maxHeadersCount = HEADERS_MAX + 1;
    // Also closes a socket whose response is not being read.
    this.#http.timeout = REQUEST_MS;
    this.#http.on("upgrade", (request, socket, head) =>
      this.#guarded(request.socket, () => this.#upgrade(request, socket, head)),
    );
    this.#server = createServer({ allowHalfOpen: true, noDelay: true }, (socket) => {
      this.#accept(socket);
      sniffProtocol(socket, (protocol) => {
        if (this.#acceptor === undefined && protocol !== "tls") this.#serveProtocol(protocol, socket);
        else if (this.#acceptor !== undefined && protocol === "tls") this.#queueHandshake(this.#acceptor, socket);
        else
          this.#reject(socket, protocol, protocol === "tls" ? "this port does not use TLS" : "this port requires TLS");
      });
    });
  }

  async open(): Promise<void> {
    const { host, port } = this.#address;
    const server = this.#server;
    await new Promise<void>((resolve, reject) => {
      server.once("error", (error) => reject(listenError(this.#options.url, error)));
      // By default, all workers of `node:cluster` share one port. Then a client would reach a different store with each
      // connection.
      server.listen({ host: listeningHost(host), port, exclusive: true }, () => {
        server.removeAllListeners("error");
        // Continue if the system cannot accept one connection, for example because no file descriptor is free.
        server.on("error", () => {});
        resolve();
      });
    });
    // On this event, Node.js starts to check for requests that take too long to arrive.
    this.#http.emit("listening");
    this.#ticker = clock.every(TICK_MS, () => {
      for (const connection of this.#sockets.values()) connection?.tick();
      // Authentication may have been enabled or disabled.
      for (const socket of this.#identified) this.#restrict(socket);
      for (const throttle of [this.#throttle, this.#rejectedThrottle, this.#tlsThrottle]) throttle.tick();
      this.#sendBuffers.enforce();
    });
    const bound = server.address();
    const boundPort = typeof bound === "object" && bound !== null ? bound.port : port;
    this.url = await advertiseUrlOf({ host, port: boundPort, secure: this.#address.secure });
  }

  close(): Promise<void> {
    this.#closed ??= new Promise<void>((resolve) => {
      this.#sendBuffers.close();
      const late = clock.after(CLOSE_MS, () => {
        for (const socket of this.#sockets.keys()) socket.destroy();
      });
      this.#server.close(() => {
        this.#http.close();
        this.#ticker?.cancel();
        this.#throttle.close();
        this.#rejectedThrottle.close();
        this.#tlsThrottle.close();
        late.cancel();
        resolve();
      });
      for (const [socket, connection] of this.#sockets) {
        if (connection !== undefined) connection.close("the listener was closed");
        else if (!this.#http1Exchanges.has(socket)) socket.destroy();
      }
    });
    return this.#closed;
  }

  #register(socket: Socket): void {
    const remote = remoteOf(socket);
    this.#sockets.set(socket, undefined);
    this.#addUntrusted(socket);
    if (this.#openAccount(socket, this.#budget).isUnauthenticated) this.#unauthenticated.add(socket, remote);
    socket.on("close", () => this.#forget(socket));
  }

  #openAccount(socket: Socket, budget: MemoryBudget): MemoryAccount {
    const remote = remoteOf(socket);
    const account = budget.open(() => {
      const message = "the memory budget for clients is exhausted, and this connection holds most of it";
      this.#rejections.record(remote, new StoreError("TOO_MANY_REQUESTS", { message }), "this side");
      socket.destroy();
    }, hostOf(remote));
    this.#accounts.get(socket)?.close();
    this.#accounts.set(socket, account);
    return account;
  }

  #addUntrusted(socket: Socket): void {
    this.#untrusted.set(socket, clock.now());
    if (this.#options.maxUntrusted !== undefined) this.#untrustedByAddress.add(socket, remoteOf(socket));
  }

  #deleteUntrusted(socket: Duplex): void {
    this.#untrusted.delete(socket);
    this.#untrustedByAddress.delete(socket);
  }

  /**
   * Whether the socket is exempt from the limits for unauthenticated connections. If so, it no longer counts as one.
   */
  #isExempt(socket: Duplex): boolean {
    if (this.#accounts.get(socket)?.isUnauthenticated === true) return false;
    // The peer port has no users. There, a socket is unauthenticated until it has passed the peer handshake.
    if (this.#options.isForPeers === true && this.#untrusted.has(socket)) return false;
    this.#unauthenticated.delete(socket);
    return true;
  }

  /** Applies or lifts the limits for an unauthenticated connection. */
  #restrict(socket: Socket): void {
    if (this.#isExempt(socket)) this.#throttle.delete(socket);
    else {
      const remote = remoteOf(socket);
      this.#unauthenticated.add(socket, remote);
      this.#throttle.add(socket, hostOf(remote));
      const stream = this.#ciphertexts.get(socket);
      if (stream?.destroyed === false) this.#tlsThrottle.add(stream.plain, hostOf(remote), stream);
      this.#countOutput(stream?.plain ?? socket);
    }
  }

  #countOutput(plain: Socket): void {
    if (this.#closed !== undefined) return;
    this.#sendBuffers.add(plain, remoteOf(plain), () => {
      const socket = this.#secured.get(plain) ?? plain;
      return this.#sockets.has(socket) && this.#isExempt(socket);
    });
  }

  #accept(socket: Socket): void {
    this.#register(socket);
    this.#countOutput(socket);
    const { maxUntrusted = Infinity, maxUnauthenticated = UNAUTHENTICATED_MAX } = this.#options;
    if (this.#untrusted.size > maxUntrusted) this.#drop(this.#untrustedByAddress.victim ?? socket);
    // Most file descriptors are reserved for authenticated clients.
    if (
      this.#unauthenticated.size > Math.min(maxUnauthenticated, descriptorLimit() / 4 - this.#sendBuffers.lingering)
    ) {
      const victim = this.#unauthenticated.victim ?? socket;
      if (!this.#isExempt(victim)) this.#drop(victim);
    }
    if (!this.#sockets.has(socket)) return;
    // A new socket gets the lowest free descriptor. If that is a reserved one, the listener is at capacity.
    const { maxSockets = SOCKETS_MAX } = this.#options;
    const isForStorage = hasOneOfLast(STORAGE_FDS, socket);
    if (this.#sockets.size <= maxSockets && !isForStorage && !this.#hasReservedDescriptor(socket)) return;
    // Free some capacity for the next attempt.
    for (const [untrusted, since] of this.#untrusted) {
      if (clock.now() - since < UNTRUSTED_MS) break;
      this.#drop(untrusted);
    }
    if (this.#surplus.size < SURPLUS_MAX && !isForStorage) this.#surplus.add(socket);
    else this.#drop(socket);
  }

  #hasReservedDescriptor(socket: Socket): boolean {
    return hasOneOfLast(this.#options.reservedFds ?? 0, socket);
  }

  /** Closes a socket for lack of capacity, and notifies the other side. Frees its descriptor, unless it lingers. */
  #drop(socket: Duplex): void {
    const connection = this.#sockets.get(socket);
    // During its TLS handshake, a client cannot read the rejection, and would report that the port speaks no TLS.
    const isUnderstood = this.#acceptor === undefined || "encrypted" in socket;
    if (connection === undefined && isUnderstood) rejectAtCapacity(socket);
    else connection?.destroy(`${TOO_MANY_CONNECTIONS}: connection limit reached`);
    socket.destroy();
    this.#forget(socket);
  }

  #forget(socket: Duplex): void {
    this.#sockets.delete(socket);
    this.#deleteUntrusted(socket);
    this.#surplus.delete(socket);
    this.#unauthenticated.delete(socket);
    this.#identified.delete(socket as Socket);
    this.#handshakes.delete(socket as Socket);
    this.#throttle.delete(socket);
    this.#rejectedThrottle.delete(socket);
    this.#accounts.get(socket)?.close();
    this.#accounts.delete(socket);
    const exchanges = this.#http1Exchanges.get(socket) ?? [];
    this.#http1Exchanges.delete(socket);
    for (const exchange of exchanges) exchange.closed();
  }

  /** If `work` throws, only this connection is closed. */
  #guarded(socket: Socket, work: () => void): void {
    try {
      work();
    } catch (error) {
      const fault = new StoreError("INTERNAL", { message: `internal error: ${messageOf(error)}`, cause: error });
      this.#rejections.record(remoteOf(socket), fault, "this side");
      socket.destroy();
    }
  }

  #serveProtocol(protocol: Protocol, socket: Socket): void {
    if (protocol === "http2") this.#serveHttp2(socket);
    else this.#http.emit("connection", socket);
    if (!this.#sockets.has(socket)) return;
    this.#identified.add(socket);
    this.#restrict(socket);
  }

  /** Any client can start a handshake, and thousands in one iteration would block the event loop for seconds. */
  #queueHandshake(acceptor: TlsAcceptor, plain: Socket): void {
    this.#handshakes.add(plain);
    this.#startHandshakes(acceptor);
  }

  #startHandshakes(acceptor: TlsAcceptor): void {
    for (const plain of this.#handshakes) {
      if (this.#startedHandshakes >= HANDSHAKES_PER_ITERATION) return;
      this.#handshakes.delete(plain);
      if (this.#startedHandshakes++ === 0) {
        clock.defer(() => {
          this.#startedHandshakes = 0;
          this.#startHandshakes(acceptor);
        });
      }
      if (!plain.destroyed) this.#secure(acceptor, plain);
    }
  }

  /** Continues with the encrypted socket in place of the plain one. */
  #secure(acceptor: TlsAcceptor, plain: Socket): void {
    const remote = remoteOf(plain);
    const stream = HAS_CIPHERTEXT_STREAMS ? new CiphertextStream(plain) : undefined;
    let bytes = 0;
    const charge = ({ length }: Buffer): void => {
      this.#accounts.get(plain)?.bufferWorstCase(handshakeCost(bytes + length) - handshakeCost(bytes));
      bytes += length;
    };
    if (stream !== undefined) {
      plain.prependListener("data", charge);
      this.#tlsThrottle.add(plain, hostOf(remote), stream);
      plain.once("close", () => this.#tlsThrottle.delete(plain));
    }
    acceptor.open(plain, hostOf(remote), stream, (socket, rejection, isOwn) => {
      if (socket !== undefined) {
        plain.off("data", charge);
        this.#secured.set(plain, socket);
        if (stream !== undefined) this.#ciphertexts.set(socket, stream);
        const isSurplus = this.#surplus.has(plain);
        this.#forget(plain);
        if (this.#closed !== undefined) {
          socket.destroy();
          return;
        }
        this.#register(socket);
        if (isSurplus) this.#surplus.add(socket);
        this.#accounts.get(socket)?.bufferWorstCase(handshakeCost(bytes));
        sniffProtocol(socket, (protocol) => {
          if (rejection === undefined) this.#serveProtocol(protocol, socket);
          else this.#reject(socket, protocol, rejection);
        });
      } else if (
        rejection !== undefined &&
        this.#closed === undefined &&
        this.#accounts.get(plain)?.isClosed === false
      ) {
        // A socket that the listener or the memory budget has closed is not a failed handshake.
        const error = new StoreError(TLS_FAILED, { message: rejection });
        this.#rejections.record(remote, error, isOwn === true ? "this side" : "the other side");
      }
    });
  }

  /** Rejects the socket, and sends the reason in the protocol that the other side speaks. */
  #reject(socket: Socket, protocol: Protocol, reason: string): void {
    this.#rejections.record(remoteOf(socket), new StoreError(TLS_FAILED, { message: reason }), "this side");
    if (protocol === "http2") this.#serveHttp2(socket, reason);
    else
      rejectSocket(
        socket,
        "400 Bad Request",
        `${reason}\n`,
        `${REJECTION_HEADER}: ${TLS_FAILED}\r\n${REASON_HEADER}: ${reason}\r\n`,
      );
  }

  #serveHttp2(socket: Socket, rejection?: string): void {
    const account = this.#accounts.get(socket);
    if (account === undefined || this.#options.http2 === false) {
      const message = "HTTP/2 is not served on this port";
      this.#rejections.record(remoteOf(socket), new StoreError("INVALID_REQUEST", { message }), "this side");
      socket.destroy();
      return;
    }
    const connection = new Http2Socket(
      socket,
      remoteOf(socket),
      this.#backlogBytes,
      account,
      (exchange) => {
        if (rejection !== undefined) {
          sendRejection(exchange, rejection);
          connection.close();
        } else if (this.#serve(exchange)) this.#deleteUntrusted(socket);
      },
      (work) => this.#guarded(socket, work),
    );
    this.#sockets.set(socket, connection);
    if (rejection !== undefined) {
      connection.rejectSoon(`${TLS_FAILED}: ${rejection}`);
      this.#rejectedThrottle.add(socket, hostOf(remoteOf(socket)));
    } else if (this.#surplus.has(socket)) connection.reject(`${TOO_MANY_CONNECTIONS}: connection limit reached`);
    else if (this.#closed !== undefined) connection.close();
  }

  #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    // A connection may offer an upgrade with each request, and must not accumulate a listener for each.
    socket.off("error", ignore).on("error", ignore);
    // Node.js has given up the socket, but would still write the earlier responses to it. They must not meet a new owner.
    if (this.#http1Exchanges.has(socket)) {
      socket.destroy();
      return;
    }
    if (hasTooManyHeaders(request)) {
      rejectSocket(socket, `431 ${STATUS_CODES[431]}`, TOO_MANY_HEADERS);
      return;
    }
    if (!isWebSocketUpgrade(request)) {
      this.#declineUpgrade(request, socket, head);
      return;
    }
    // Only allowed pages may connect. Browsers always send the page's origin. In version 8 of the protocol, the header
    // has another name.
    const origin = request.headers.origin ?? request.headers["sec-websocket-origin"];
    const verdict = this.#checkUiRequest(request.url ?? "", origin?.toString(), request.headers.host);
    const isForeign = origin !== undefined && ![origin].flat().every((each) => this.#isAllowed(each));
    if (verdict === undefined ? isForeign : verdict !== true) {
      this.#logForbidden(remoteOf(request.socket), `the origin ${origin}`);
      rejectSocket(
        socket,
        "403 Forbidden",
        "this origin is not allowed\n",
        `${REJECTION_HEADER}: ${FORBIDDEN_ORIGIN}\r\n`,
      );
      return;
    }
    if (this.#surplus.has(socket)) {
      rejectAtCapacity(socket);
      return;
    }
    if (this.#closed !== undefined) {
      rejectSocket(socket, "503 Service Unavailable", "closing\n");
      return;
    }
    this.#upgrader.handleUpgrade(request, socket, head, (webSocket) =>
      this.#serveWebSocket(webSocket, request.socket, request.url),
    );
  }

  /** A method of its own, so that no closure keeps the upgrade request. No budget counts its headers. */
  #serveWebSocket(webSocket: WebSocket, socket: Socket, path: string | undefined): void {
    const connection = new WebSocketConnection(
      webSocket,
      socket,
      remoteOf(socket),
      this.#backlogBytes,
      path,
      this.#accounts.get(socket),
      () => this.#sockets.has(socket) && this.#isExempt(socket),
    );
    this.#sockets.set(socket, connection);
    this.#limitUntrustedBytes(connection, socket);
    connection.useBudget = (budget) => {
      // The account of a closed socket would never be closed.
      if (this.#sockets.has(socket)) connection.setAccount(this.#openAccount(socket, budget));
    };
    try {
      this.#options.onConnection(connection);
    } catch (error) {
      connection.close(`the listener failed: ${messageOf(error)}`);
    }
  }

  /** Some clients (Java's) offer an upgrade to HTTP/2 with their first request. Serve them over HTTP/1.1. */
  #declineUpgrade({ method, url, rawHeaders }: IncomingMessage, socket: Duplex, head: Buffer): void {
    let text = `${method} ${url} HTTP/1.1\r\n`;
    for (let i = 0; i < rawHeaders.length; i += 2) {
      if (!/^(upgrade|connection|http2-settings)$/i.test(rawHeaders[i]!))
        text += `${rawHeaders[i]}: ${rawHeaders[i + 1]}\r\n`;
    }
    socket.unshift(Buffer.concat([Buffer.from(`${text}\r\n`, "latin1"), head]));
    this.#http.emit("connection", socket);
    // The HTTP server has added its listeners again, and one of them reads the socket without backpressure. Node.js
    // removes that one whenever somebody else listens for data.
    socket.on("data", ignore).off("data", ignore);
  }

  /** Limits the bytes that an untrusted client may send. The library itself would buffer a whole frame. */
  #limitUntrustedBytes(connection: WebSocketConnection, socket: Duplex): void {
    const { untrustedBytes = Number.POSITIVE_INFINITY } = this.#options;
    let received = 0;
    const count = (chunk: Buffer): void => {
      received += chunk.length;
      if (received > untrustedBytes) connection.destroy(TOO_MANY_BYTES);
    };
    socket.on("data", count);
    connection.trust = () => {
      this.#members?.add(hostOf(connection.remote));
      this.#deleteUntrusted(socket);
      socket.off("data", count);
    };
  }

  #handleHttp1(request: IncomingMessage, response: ServerResponse, rejection?: HttpResponse): void {
    const { socket } = request;
    const account = this.#accounts.get(socket);
    const exchanges = this.#http1Exchanges.get(socket) ?? new Set();
    // Node.js has already stored the headers, so such a name cannot be dropped as it is over HTTP/2.
    const hasNumericName = Object.keys(request.headers).some(isNumericName);
    if (account === undefined || socket.destroyed || exchanges.size >= PIPELINED_MAX || hasNumericName) {
      socket.destroy();
      return;
    }
    const exchange = new Http1Exchange(request, response, account, remoteOf(socket), certificateNameOf(socket));
    this.#http1Exchanges.set(socket, exchanges.add(exchange));
    // Until its request has arrived completely, the caller counts as untrusted. On a port that serves no requests, it
    // stays untrusted.
    if (this.#options.onRequest !== undefined) request.once("end", () => this.#deleteUntrusted(socket));
    response.once("close", () => {
      exchanges.delete(exchange);
      if (exchanges.size === 0) this.#http1Exchanges.delete(socket);
      if (this.#closed !== undefined) socket.destroy();
      else if (this.#sockets.has(socket)) this.#addUntrusted(socket);
    });
    if (hasTooManyHeaders(request)) sendResponse(exchange, textResponse(431, TOO_MANY_HEADERS));
    else if (request.httpVersion === "1.1" && request.headers.host === undefined) {
      sendResponse(exchange, textResponse(400, "the Host header is missing\n"));
    } else if (rejection !== undefined) sendResponse(exchange, rejection);
    else this.#serve(exchange);
  }

  /** Returns false if the request was rejected, because a foreign web page may have sent it. */
  #serve(exchange: HttpExchange): boolean {
    const { remote, headers } = exchange.request;
    const { origin, host } = headers;
    const { onRequest } = this.#options;
    this.#sendBuffers.enforce();
    const verdict = this.#checkUiRequest(exchange.request.path, origin, host);
    if (typeof verdict === "string") {
      this.#logForbidden(remote, `the HTTP request for ${host}`);
      sendResponse(exchange, textResponse(403, `${verdict}\n`));
    } else if (verdict === undefined && origin !== undefined && !this.#isAllowed(origin)) {
      this.#logForbidden(remote, `the origin ${origin}`);
      sendResponse(exchange, textResponse(403, "this origin is not allowed\n"));
    } else if (verdict === undefined && !this.#isAllowedHost(exchange.request)) {
      this.#logForbidden(remote, `the host name ${host}`);
      sendResponse(exchange, textResponse(403, `this host name is not allowed: ${ADVERTISE}\n`));
    } else if (onRequest === undefined) {
      sendResponse(exchange, textResponse(404, "not found\n"));
    } else {
      try {
        onRequest(exchange);
      } catch {
        exchange.abort();
      }
      return true;
    }
    return false;
  }

  #checkUiRequest(path: string, origin: string | undefined, host: string | undefined): string | true | undefined {
    return this.#options.checkUiRequest?.({ path, origin, host, secure: this.#address.secure });
  }

  #isAllowed(origin: string): boolean {
    return this.#options.allowedOrigins.includes(origin);
  }

  #logForbidden(remote: string, what: string): void {
    const message = `${what.slice(0, 100)} is not allowed`;
    this.#rejections.record(remote, new StoreError(FORBIDDEN_ORIGIN, { message }), "this side");
  }

  /**
   * A web page may point its own host name at this member and read from it (DNS rebinding). So the `Host` header of a
   * read without TLS must name the member. Applications may omit the header, but browsers always send it.
   *
   * Other requests need no such check. With a write, the browser sends the page's `Origin`. Under TLS, the browser
   * rejects the member's certificate, because it does not name the page's host. Browsers use HTTP/2 only with TLS.
   */
  #isAllowedHost({ version, method, path, headers }: HttpExchange["request"]): boolean {
    const isRead = method === "GET" || method === "HEAD";
    if (this.#address.secure || version !== "1.1" || !isRead || PROBE_PATHS.test(path)) return true;
    return headers.host === undefined || this.#options.isOurHost?.(headers.host) !== false;
  }
}

/** Returns false for a request with a body, because Node.js 26 then passes on another stream than the socket. */
function isWebSocketUpgrade({ headers }: IncomingMessage): boolean {
  const hasBody = headers["transfer-encoding"] !== undefined || Number(headers["content-length"] ?? 0) !== 0;
  return headers.upgrade?.toLowerCase() === "websocket" && !hasBody;
}

function hasTooManyHeaders({ rawHeaders }: IncomingMessage): boolean {
  return rawHeaders.length > 2 * HEADERS_MAX;
}

function hasOneOfLast(descriptors: number, socket: Socket): boolean {
  return (descriptorOf(socket) ?? 0) >= descriptorLimit() - descriptors;
}

type Protocol = "http1" | "http2" | "tls";

/** Detects the protocol from the first bytes, and puts them back. */
function sniffProtocol(socket: Socket, onKnown: (protocol: Protocol) => void): void {
  let head: Buffer = Buffer.alloc(0);
  const end = (): void => void socket.destroy();
  const sniff = (): void => {
    const chunk: Buffer | null = socket.read();
    if (chunk === null) return;
    head = Buffer.concat([head, chunk]);
    const start = head.toString("latin1", 0, HTTP2_START.length);
    if (start.length < HTTP2_START.length && HTTP2_START.startsWith(start)) return;
    socket.off("readable", sniff).off("end", end).setTimeout(0, end);
    socket.unshift(head);
    onKnown(head[0] === TLS_START ? "tls" : start === HTTP2_START ? "http2" : "http1");
  };
  // Node.js leaves a socket open if its TLS fails after the handshake.
  socket.on("error", end);
  socket.on("readable", sniff).on("end", end).setTimeout(REQUEST_MS, end);
}

function remoteOf({ remoteAddress = "", remotePort = 0 }: Socket): string {
  return formatAddress(remoteAddress, remotePort).slice("ws://".length);
}

/** All outgoing sockets read into this buffer. The bytes are copied before the next read. */
const received = Buffer.allocUnsafe(64 << 10);

/** By default Node.js allocates 64 KiB for each read, which for short responses costs more than reading them. */
function connectReading(options: TcpNetConnectOpts): Socket {
  const socket: Socket = createConnection({
    ...options,
    // `options.path` is the URL's path here. `createConnection` would take it for the name of a pipe.
    ...{ path: undefined, lookup },
    onread: {
      buffer: received,
      callback: (length: number, bytes: Uint8Array): boolean => {
        const copy = Buffer.allocUnsafe(length);
        copy.set(new Uint8Array(bytes.buffer, bytes.byteOffset, length));
        return socket.push(copy);
      },
    },
  });
  return socket;
}

/** A whole binary message of less than 64 KiB (RFC 6455, section 5.2). The side that has dialled must add a mask. */
function withHead(frame: Uint8Array, hasMask: boolean): Buffer {
  const { length } = frame;
  const maskAt = length < 126 ? 2 : 4;
  const frameAt = hasMask ? maskAt + 4 : maskAt;
  const bytes = Buffer.allocUnsafe(frameAt + length);
  bytes[0] = 0x82;
  bytes[1] = Math.min(length, 126) | (hasMask ? 0x80 : 0);
  if (maskAt === 4) bytes.writeUInt16BE(length, 2);
  if (hasMask) put32(bytes, maskAt, 0);
  bytes.set(frame, frameAt);
  return bytes;
}

/** A mask of zero changes nothing, so the library skips the loops over the payload at both ends. */
function zeroMask(mask: Buffer): void {
  // Four stores are faster than a call of `fill`.
  mask[0] = 0;
  mask[1] = 0;
  mask[2] = 0;
  mask[3] = 0;
}

function quoted(text: unknown): string {
  return String(text).slice(0, QUOTED_LENGTH_MAX);
}

function codeOf(error: unknown): string | undefined {
  return isError(error) && "code" in error && typeof error.code === "string" ? error.code : undefined;
}

/** A gRPC client shows the reason only if it is in the `grpc-message` header. */
function sendRejection(exchange: HttpExchange, reason: string): void {
  if (exchange.request.headers["content-type"]?.startsWith("application/grpc") === true) {
    const status = { "grpc-status": UNAUTHENTICATED, "grpc-message": `${ERRORS[TLS_FAILED].message}: ${reason}` };
    exchange.respond(200, { "content-type": "application/grpc", ...status });
    exchange.end();
  } else sendResponse(exchange, textResponse(400, `${reason}\n`));
}

/** Whether a server is there but does not speak HTTP/1.1. With TLS, such a server just closes the connection. */
export function isNotHttp1(error: unknown): boolean {
  const { code } = (error ?? {}) as { readonly code?: unknown };
  return code === "ECONNRESET" || String(code).startsWith("HPE_");
}

function rejectSocket(socket: Duplex, status: string, body: string, header = ""): void {
  const head = `HTTP/1.1 ${status}\r\n${header}Connection: close\r\nContent-Type: ${TEXT}\r\nContent-Length: ${body.length}\r\n\r\n`;
  socket.end(head + body, () => socket.destroy());
}

function rejectAtCapacity(socket: Duplex): void {
  rejectSocket(
    socket,
    "503 Service Unavailable",
    "connection limit reached\n",
    `${REJECTION_HEADER}: ${TOO_MANY_CONNECTIONS}\r\n`,
  );
}

function listenError(url: string, error: unknown): StoreError {
  if (codeOf(error) === "EADDRINUSE") {
    return new StoreError("ADDRESS_IN_USE", { message: `quorate: the address ${url} is in use`, cause: error });
  }
  const isForeign = codeOf(error) === "EADDRNOTAVAIL";
  const why = isForeign ? "EADDRNOTAVAIL, so this machine does not have the address: correct it" : messageOf(error);
  return badConfig(`cannot listen on ${url}: ${why}`, error);
}
