/** HTTP/1.1 on the sockets that a listener has accepted. Node.js parses the requests. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { setImmediate } from "../../platform/node/real-time.ts";
import { type HttpExchange, type HttpResponse, isNumericName, sendResponse, textResponse } from "../http-exchange.ts";
import type { AcceptedSocket, ProtocolHandler } from "./admission.ts";
import { Http1Exchange } from "./http1.ts";
import { rejectAtCapacity, rejectSocket } from "./rejection.ts";

/** The maximum number of pipelined requests per connection. */
const PIPELINED_MAX = 128;
/**
 * The maximum number of requests that are dropped in one event loop iteration. They take memory until its end. Deno
 * reports all requests of a read, also after their connection is closed.
 */
const DROPPED_MAX = 4_096;
/** The maximum number of headers in a request, as in Apache and Envoy. Each takes far more memory than its text. */
const HEADERS_MAX = 100;
const TOO_MANY_HEADERS = `the request has more than ${HEADERS_MAX} headers`;
/** How long a caller may stall within its request, or stop reading its response. */
const STALL_MS = 10_000;
/** How long a connection may be idle between two requests. */
const KEEP_ALIVE_MS = 75_000;

const ignore = (): void => {};

export interface Http1Events {
  onRequest(accepted: AcceptedSocket, exchange: HttpExchange): void;
  /** The socket now belongs to the callee. `head` has the bytes that came after the request. */
  onWebSocket(accepted: AcceptedSocket, request: IncomingMessage, head: Buffer): void;
  /** Runs `work`, and destroys the socket if it throws. */
  guarded(accepted: AcceptedSocket, work: () => void): void;
}

class Http1Connection implements ProtocolHandler {
  readonly accepted: AcceptedSocket;
  /** The requests in flight. */
  readonly exchanges = new Set<Http1Exchange>();
  #isClosing = false;

  constructor(accepted: AcceptedSocket) {
    this.accepted = accepted;
    accepted.socket.once("close", () => {
      for (const exchange of this.exchanges) exchange.closed();
    });
  }

  onResponseSent(exchange: Http1Exchange): void {
    this.exchanges.delete(exchange);
    if (this.#isClosing) this.accepted.socket.destroy();
  }

  close(): void {
    this.#isClosing = true;
    if (this.exchanges.size === 0) this.accepted.socket.destroy();
  }

  destroy(): void {
    if (this.exchanges.size === 0) rejectAtCapacity(this.accepted.socket);
  }
}

export class Http1Server {
  readonly #events: Http1Events;
  /** It gets its sockets from `serve`, and does not listen itself. */
  readonly #server: Server;
  readonly #connections = new Map<Socket, Http1Connection>();
  #dropped = 0;

  constructor(events: Http1Events) {
    this.#events = events;
    const options = {
      keepAliveTimeout: KEEP_ALIVE_MS,
      // `#onRequest` rejects a request without a host, or with an unknown `Expect`, so that our limits count it.
      requireHostHeader: false,
      // Some clients (Java's) offer an upgrade to HTTP/2 with their first request. They are served over HTTP/1.1.
      shouldUpgradeCallback: isWebSocketUpgrade,
    };
    const handle = ({ socket }: IncomingMessage, work: (connection: Http1Connection) => void): void => {
      const connection = this.#connections.get(socket);
      if (connection !== undefined) events.guarded(connection.accepted, () => work(connection));
    };
    this.#server = createServer(options)
      .on("request", (request, response) => handle(request, (to) => this.#onRequest(to, request, response)))
      .on("checkExpectation", (request, response) =>
        handle(request, (to) => this.#onRequest(to, request, response, textResponse(417, "unknown expectation\n"))),
      )
      .on("upgrade", (request, _, head) => handle(request, (to) => this.#onUpgrade(to, request, head)));
    // Node.js drops further headers and trailers in silence. One more shows that a request has too many.
    this.#server.maxHeadersCount = HEADERS_MAX + 1;
    this.#server.timeout = STALL_MS;
  }

  serve(accepted: AcceptedSocket): void {
    const { socket } = accepted;
    const connection = new Http1Connection(accepted);
    accepted.handler = connection;
    this.#connections.set(socket, connection);
    socket.once("close", () => this.#connections.delete(socket));
    if (this.#dropped >= DROPPED_MAX) socket.destroy();
    else this.#server.emit("connection", socket);
  }

  /**
   * Closes the connection of a request that is not served. Above the limit, the other connections must not be read in
   * this iteration either, so they are closed too. An unauthenticated caller costs no authenticated one its connection.
   */
  #drop({ socket, account }: AcceptedSocket): void {
    socket.destroy();
    if (this.#dropped++ === 0) setImmediate(() => (this.#dropped = 0));
    if (this.#dropped % DROPPED_MAX !== 0) return;
    for (const { accepted } of this.#connections.values()) {
      if (accepted.account.isUnauthenticated || !account.isUnauthenticated) accepted.socket.destroy();
    }
  }

  #onRequest(
    connection: Http1Connection,
    request: IncomingMessage,
    response: ServerResponse,
    rejection?: HttpResponse,
  ): void {
    const { accepted, exchanges } = connection;
    const { socket, account, remote } = accepted;
    // Node.js has already stored the headers, so such a name cannot be dropped as it is over HTTP/2.
    const hasNumericName = Object.keys(request.headers).some(isNumericName);
    if (socket.destroyed || exchanges.size >= PIPELINED_MAX || hasNumericName) {
      this.#drop(accepted);
      return;
    }
    const exchange = new Http1Exchange(request, response, account, remote, accepted.certificateName);
    exchanges.add(exchange);
    response.once("close", () => connection.onResponseSent(exchange));
    if (hasTooManyHeaders(request)) sendResponse(exchange, textResponse(431, `${TOO_MANY_HEADERS}\n`));
    else if (request.httpVersion === "1.1" && request.headers.host === undefined) {
      sendResponse(exchange, textResponse(400, "the Host header is missing\n"));
    } else if (rejection !== undefined) sendResponse(exchange, rejection);
    else this.#events.onRequest(accepted, exchange);
  }

  #onUpgrade({ accepted, exchanges }: Http1Connection, request: IncomingMessage, head: Buffer): void {
    const { socket } = accepted;
    socket.on("error", ignore);
    // A socket has one owner at a time.
    if (exchanges.size > 0) socket.destroy();
    else if (hasTooManyHeaders(request)) rejectSocket(socket, 431, TOO_MANY_HEADERS);
    else {
      this.#connections.delete(socket);
      this.#events.onWebSocket(accepted, request, head);
    }
  }
}

/** Returns false for a request with a body, because Node.js then passes on another stream than the socket. */
function isWebSocketUpgrade({ headers }: IncomingMessage): boolean {
  const hasBody = headers["transfer-encoding"] !== undefined || Number(headers["content-length"] ?? 0) !== 0;
  return headers.upgrade?.toLowerCase() === "websocket" && !hasBody;
}

function hasTooManyHeaders({ rawHeaders }: IncomingMessage): boolean {
  return rawHeaders.length > 2 * HEADERS_MAX;
}
