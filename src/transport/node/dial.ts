/** Opens a WebSocket to a member, and explains why that failed. */
import { type IncomingMessage, STATUS_CODES } from "node:http";
import { createConnection, type Socket, type TcpNetConnectOpts } from "node:net";
import { type ClientOptions, WebSocket } from "ws";
import { onceAborted } from "../../base/abort.ts";
import { StoreError } from "../../base/errors.ts";
import { pauseAwareTimeout } from "../../platform/clock.ts";
import { NodeClock } from "../../platform/node/clock.ts";
import { formatAddress, parseAddress } from "../address.ts";
import type { Connection, DialOptions } from "../network.ts";
import { lookup } from "./lookup.ts";
import { REASON_HEADER, REJECTION_HEADER } from "./rejection.ts";
import type { Tls } from "./tls.ts";
import { tlsFailed, tlsFailureOf } from "./tls-failure.ts";
import { HandshakeLimits, WebSocketConnection, webSocketOptions } from "./websocket-connection.ts";

const clock = new NodeClock();

/** An error quotes this many characters of a server's text. A dialled address may belong to anyone, and errors are logged. */
const QUOTED_LENGTH_MAX = 200;
const REJECTIONS = {
  TOO_MANY_CONNECTIONS: "has reached its connection limit",
  // Quorate's clients send no `Origin`, so a proxy in between has added it.
  FORBIDDEN_ORIGIN: "does not allow the origin of this request",
} as const;

/** Resolves when the connection is open. Rejects with `UNAVAILABLE`, `TLS_FAILED` or `BAD_CONFIG`. */
export async function dialWebSocket(
  url: string,
  { maxFrameBytes, timeoutMs, handshakeBytes, signal }: DialOptions,
  backlogBytes: number,
  tls: Tls | undefined,
): Promise<Connection> {
  const { host, port, secure, path } = parseAddress(url);
  let connection: WebSocketConnection | undefined;
  let failure: string | undefined;
  const fail = (reason: string): void => {
    failure = reason;
    if (connection === undefined) socket.terminate();
    else connection.destroy(reason);
  };
  const limits = new HandshakeLimits(handshakeBytes, fail);
  // `connectReading` cannot be used with TLS, where Node.js must decrypt the bytes first.
  const connect = secure ? tls?.connect : connectReading;
  const socket = new WebSocket(formatAddress(host, port, secure) + path, {
    ...webSocketOptions(maxFrameBytes),
    followRedirects: false,
    generateMask: zeroMask,
    ...(secure && (tls?.optionsFor(host) as ClientOptions | undefined)),
    createConnection: connect as typeof createConnection,
    // Count from the start, because any number of HTTP responses with a status of 1xx may precede the upgrade.
    finishRequest: (request) => void request.once("socket", (stream) => limits.countBytes(stream)).end(),
  });
  return new Promise((resolve, reject) => {
    // The deadline is for the whole attempt.
    const timer = pauseAwareTimeout(clock, timeoutMs, () => fail(`no response within ${timeoutMs} ms`));
    const forget = onceAborted(signal, () => socket.terminate());
    const settled = (): void => {
      timer.cancel();
      forget();
    };
    socket.on("error", (error) => {
      settled();
      reject(connectError(url, error, failure));
    });
    socket.on("unexpected-response", (request, response) => {
      settled();
      request.destroy();
      reject(responseError(url, response));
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
      connection = new WebSocketConnection(socket, stream, url, backlogBytes);
      limits.countPings(socket);
      connection.completeHandshake = () => limits.lift();
      resolve(connection);
    });
  });
}

/** `failure` is the reason if this side has ended the attempt. */
function connectError(url: string, error: NodeJS.ErrnoException, failure: string | undefined): StoreError {
  const fault = failure === undefined ? tlsFailureOf(error) : undefined;
  if (fault !== undefined) return tlsFailed(url, fault, error);
  const { code } = error;
  const why = failure ?? (code === "ECONNREFUSED" ? `${code}, so no member runs there` : (code ?? error.message));
  return new StoreError("UNAVAILABLE", { message: `quorate: could not connect to ${url}: ${why}`, cause: error });
}

function responseError(url: string, { statusCode = 0, statusMessage, headers }: IncomingMessage): StoreError {
  const rejection = headers[REJECTION_HEADER];
  if (rejection === "TLS_FAILED") return tlsFailed(url, quoted(headers[REASON_HEADER]));
  if (rejection === "TOO_MANY_CONNECTIONS" || rejection === "FORBIDDEN_ORIGIN") {
    return new StoreError(rejection, { message: `quorate: ${url} ${REJECTIONS[rejection]}` });
  }
  const onward = headers.location === undefined ? "" : `, which redirects to ${quoted(headers.location)}`;
  const statusText = `${statusCode} ${STATUS_CODES[statusCode] ?? quoted(statusMessage)}${onward}`;
  const message = `quorate: could not connect to ${url}: a server or proxy responded with ${statusText} (docs/operations/proxies.md)`;
  return new StoreError("UNAVAILABLE", { message, details: { httpStatus: statusCode } });
}

function quoted(text: unknown): string {
  return String(text).slice(0, QUOTED_LENGTH_MAX);
}

/** Whether a server is there but does not speak HTTP/1.1. With TLS, such a server just closes the connection. */
export function isNotHttp1(error: unknown): boolean {
  const { code } = (error ?? {}) as { readonly code?: unknown };
  return code === "ECONNRESET" || String(code).startsWith("HPE_");
}

/** All outgoing sockets read into this buffer. The bytes are copied before the next read. */
const received = Buffer.allocUnsafe(64 << 10);

/** By default Node.js allocates 64 KiB for each read, which for short responses costs more than reading them. */
function connectReading(options: TcpNetConnectOpts): Socket {
  const socket: Socket = createConnection({
    ...options,
    // `options.path` is the URL's path here. `createConnection` would take it for the name of a pipe.
    path: undefined,
    lookup,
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

/** A mask of zero changes nothing, so the library skips the loops over the payload at both ends. */
function zeroMask(mask: Buffer): void {
  // Four stores are faster than a call of `fill`.
  mask[0] = 0;
  mask[1] = 0;
  mask[2] = 0;
  mask[3] = 0;
}
