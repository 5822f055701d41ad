/**
 * One port for WebSockets, HTTP/1.1 and HTTP/2. A new socket passes the admission policy and TLS, and then goes to the
 * server of its protocol.
 */
import type { IncomingMessage } from "node:http";
import { createServer, type Server, type Socket } from "node:net";
import { type WebSocket, WebSocketServer } from "ws";
import { badConfig, messageOf, StoreError } from "../../base/errors.ts";
import type { Timer } from "../../platform/clock.ts";
import type { Logger } from "../../platform/log.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { type Address, isUnspecified } from "../address.ts";
import { type HttpExchange, sendResponse, textResponse } from "../http-exchange.ts";
import type { Listener, ListenOptions } from "../network.ts";
import type { RejectionLog } from "../rejection-log.ts";
import { type AcceptedSocket, Admission } from "./admission.ts";
import { advertiseUrlOf, listeningHost, watchAdvertisedUrl } from "./advertise-address.ts";
import { Http1Server } from "./http1-server.ts";
import { Http2Socket } from "./http2.ts";
import { type Forbidden, OriginPolicy } from "./origins.ts";
import {
  AT_CAPACITY,
  REASON_HEADER,
  REJECTION_HEADER,
  rejectAtCapacity,
  rejectSocket,
  sendTlsRejection,
} from "./rejection.ts";
import { type Protocol, sniffProtocol } from "./sniff.ts";
import type { TlsAcceptor } from "./tls-acceptor.ts";
import { CLOSE_MS, HandshakeLimits, WebSocketConnection, webSocketOptions } from "./websocket-connection.ts";

const clock = new NodeClock();

const TICK_MS = 1_000;
const CLOSED = "the listener was closed";

export class SocketListener implements Listener {
  readonly #address: Address;
  readonly #options: ListenOptions;
  readonly #backlogBytes: number;
  readonly #acceptor: TlsAcceptor | undefined;
  readonly #rejections: RejectionLog;
  readonly #admission: Admission;
  readonly #origins: OriginPolicy;
  /**
   * A plain TCP server. On Bun, an HTTP server that listens itself would respond to TLS handshakes in plain text
   * (findings/bun-http-server-answers-around-its-connection-listeners.sh).
   */
  readonly #server: Server;
  readonly #http1: Http1Server;
  readonly #upgrader: WebSocketServer;
  #ticker: Timer | undefined;
  #addressWatch: Timer | undefined;
  #closed: Promise<void> | undefined;
  url: string = "";

  constructor(
    address: Address,
    options: ListenOptions,
    backlogBytes: number,
    acceptor: TlsAcceptor | undefined,
    rejections: RejectionLog,
  ) {
    this.#address = address;
    this.#options = options;
    this.#backlogBytes = backlogBytes;
    this.#acceptor = acceptor;
    this.#rejections = rejections;
    this.#admission = new Admission(options, address.secure, rejections);
    this.#origins = new OriginPolicy(options, address.secure);
    this.#server = createServer({ allowHalfOpen: true, noDelay: true }, (socket) => this.#accept(socket));
    this.#http1 = new Http1Server({
      onRequest: (accepted, exchange) => this.#serveRequest(accepted, exchange),
      onWebSocket: (accepted, request, head) => this.#upgrade(accepted, request, head),
      guarded: (accepted, work) => this.#guarded(accepted, work),
    });
    this.#upgrader = new WebSocketServer({
      ...webSocketOptions(options.maxFrameBytes),
      noServer: true,
      clientTracking: false,
      // `WebSocketConnection` responds to pings itself, so that it can charge the pongs.
      autoPong: false,
    });
  }

  async open(log: Logger): Promise<void> {
    const { host, port, secure } = this.#address;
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
    this.#ticker = clock.every(TICK_MS, () => this.#admission.tick());
    const bound = server.address();
    const boundPort = typeof bound === "object" && bound !== null ? bound.port : port;
    this.url = await advertiseUrlOf({ host, port: boundPort, secure });
    if (this.#options.isAdvertised === true && isUnspecified(host)) {
      this.#addressWatch = watchAdvertisedUrl(this.url, clock, log);
    }
  }

  close(): Promise<void> {
    this.#closed ??= new Promise<void>((resolve) => {
      this.#addressWatch?.cancel();
      const { sockets } = this.#admission;
      const late = clock.after(CLOSE_MS, () => {
        for (const { socket } of sockets) socket.destroy();
      });
      this.#server.close(() => {
        this.#ticker?.cancel();
        late.cancel();
        resolve();
      });
      for (const { socket, handler } of sockets) {
        if (handler === undefined) socket.destroy();
        else handler.close(CLOSED);
      }
    });
    return this.#closed;
  }

  #accept(socket: Socket): void {
    const accepted = this.#admission.admit(socket.on("error", () => {}));
    sniffProtocol(socket, (protocol) => {
      if (this.#acceptor === undefined && protocol !== "tls") this.#serve(accepted, protocol, undefined);
      else if (this.#acceptor !== undefined && protocol === "tls") this.#secure(accepted, this.#acceptor);
      else {
        const message = protocol === "tls" ? "this port does not use TLS" : "this port requires TLS";
        this.#log(accepted, new StoreError("TLS_FAILED", { message }));
        this.#serve(accepted, protocol, message);
      }
    });
  }

  #secure(accepted: AcceptedSocket, acceptor: TlsAcceptor): void {
    acceptor.open(accepted.socket, {
      onSecure: (socket, rejection, certificateName) => {
        this.#admission.secure(accepted, socket);
        accepted.certificateName = certificateName;
        // Node.js leaves a socket open if its TLS fails after the handshake. But a rejected caller must still get its reason
        // (findings/node-tls-reports-an-error-for-a-ca-with-the-same-name.sh).
        socket.on("error", () => rejection === undefined && socket.destroy());
        // Log it now, because the connection may end before the caller's first request.
        if (rejection !== undefined) this.#log(accepted, new StoreError("TLS_FAILED", { message: rejection }));
        sniffProtocol(socket, (protocol) => this.#serve(accepted, protocol, rejection));
      },
      onFailed: (message, by) => {
        // A socket that the listener itself has closed is not a failed handshake.
        if (this.#closed !== undefined || accepted.account.isClosed) return;
        this.#rejections.record(accepted.remote, new StoreError("TLS_FAILED", { message }), by);
      },
    });
  }

  /** With `tlsRejection`, the caller only gets this reason, in the protocol that it speaks. */
  #serve(accepted: AcceptedSocket, protocol: Protocol, tlsRejection: string | undefined): void {
    if (accepted.socket.destroyed) return;
    if (protocol === "http2") this.#serveHttp2(accepted, tlsRejection);
    else if (tlsRejection === undefined) this.#http1.serve(accepted);
    else {
      const headers = { [REJECTION_HEADER]: "TLS_FAILED", [REASON_HEADER]: tlsRejection };
      rejectSocket(accepted.socket, 400, tlsRejection, headers);
    }
  }

  #serveHttp2(accepted: AcceptedSocket, tlsRejection: string | undefined): void {
    const { socket } = accepted;
    if (this.#options.http2 === false) {
      this.#log(accepted, new StoreError("INVALID_REQUEST", { message: "HTTP/2 is not served on this port" }));
      socket.destroy();
      return;
    }
    const onRequest = (exchange: HttpExchange): void => {
      if (tlsRejection === undefined) this.#serveRequest(accepted, exchange);
      else {
        sendTlsRejection(exchange, tlsRejection);
        handler.close(tlsRejection);
      }
    };
    const guarded = (work: () => void): void => this.#guarded(accepted, work);
    const handler = new Http2Socket(accepted, this.#backlogBytes, onRequest, guarded);
    accepted.handler = handler;
    if (tlsRejection !== undefined) handler.rejectSoon(`TLS_FAILED: ${tlsRejection}`);
    else if (this.#admission.isSurplus(accepted)) handler.reject(AT_CAPACITY);
    else if (this.#options.grpcAdmission !== undefined) handler.holdSettings(this.#options.grpcAdmission);
  }

  #serveRequest(accepted: AcceptedSocket, exchange: HttpExchange): void {
    const { onRequest } = this.#options;
    const forbidden = this.#origins.checkRequest(exchange.request);
    if (forbidden !== undefined) {
      this.#logForbidden(accepted, forbidden);
      sendResponse(exchange, textResponse(403, `${forbidden.reason}\n`));
    } else if (onRequest === undefined) sendResponse(exchange, textResponse(404, "not found\n"));
    else {
      accepted.isHandshakeDone = true;
      try {
        onRequest(exchange);
      } catch {
        exchange.abort();
      }
    }
  }

  #upgrade(accepted: AcceptedSocket, request: IncomingMessage, head: Buffer): void {
    const { socket } = accepted;
    const forbidden = this.#origins.checkUpgrade(request);
    if (forbidden !== undefined) {
      this.#logForbidden(accepted, forbidden);
      rejectSocket(socket, 403, forbidden.reason, { [REJECTION_HEADER]: "FORBIDDEN_ORIGIN" });
    } else if (this.#admission.isSurplus(accepted)) rejectAtCapacity(socket);
    else this.#upgrader.handleUpgrade(request, socket, head, (ws) => this.#serveWebSocket(accepted, ws, request.url));
  }

  /** A method of its own, so that no closure keeps the upgrade request. No budget counts its headers. */
  #serveWebSocket(accepted: AcceptedSocket, webSocket: WebSocket, path: string | undefined): void {
    const { socket, remote, account } = accepted;
    const connection = new WebSocketConnection(webSocket, socket, remote, this.#backlogBytes, path, account);
    connection.certificateName = accepted.certificateName;
    accepted.handler = connection;
    const limits = new HandshakeLimits(this.#options.handshakeBytes, (reason) => connection.destroy(reason));
    limits.countBytes(socket);
    limits.countPings(webSocket);
    connection.completeHandshake = () => {
      accepted.isHandshakeDone = true;
      limits.lift();
    };
    connection.useBudget = (budget) => {
      this.#admission.move(accepted, budget);
      connection.setAccount(accepted.account);
    };
    try {
      this.#options.onConnection(connection);
    } catch (error) {
      connection.close(`the listener failed: ${messageOf(error)}`);
    }
  }

  /** If `work` throws, only this connection is closed. */
  #guarded(accepted: AcceptedSocket, work: () => void): void {
    try {
      work();
    } catch (cause) {
      this.#log(accepted, new StoreError("INTERNAL", { message: `internal error: ${messageOf(cause)}`, cause }));
      accepted.socket.destroy();
    }
  }

  #logForbidden(accepted: AcceptedSocket, { what }: Forbidden): void {
    this.#log(accepted, new StoreError("FORBIDDEN_ORIGIN", { message: `${what.slice(0, 100)} is not allowed` }));
  }

  #log({ remote }: AcceptedSocket, rejection: StoreError): void {
    this.#rejections.record(remote, rejection, "this side");
  }
}

function listenError(url: string, error: NodeJS.ErrnoException): StoreError {
  if (error.code === "EADDRINUSE") {
    return new StoreError("ADDRESS_IN_USE", { message: `quorate: the address ${url} is in use`, cause: error });
  }
  const isForeign = error.code === "EADDRNOTAVAIL";
  const why = isForeign ? "EADDRNOTAVAIL, so this machine does not have the address: correct it" : messageOf(error);
  return badConfig(`cannot listen on ${url}: ${why}`, error);
}
