/** How a listener tells a caller why it rejects the connection. `dial.ts` reads these headers. */
import { STATUS_CODES } from "node:http";
import type { Duplex } from "node:stream";
import { ERRORS } from "../../base/errors.ts";
import { type HttpExchange, sendResponse, textResponse } from "../http-exchange.ts";

/** Has the error code. */
export const REJECTION_HEADER = "quorate-refusal";
/** Has the reason for `TLS_FAILED`. */
export const REASON_HEADER = "quorate-reason";
/** The reason for WebSockets and HTTP/2. */
export const AT_CAPACITY = "TOO_MANY_CONNECTIONS: connection limit reached";
const GRPC_UNAUTHENTICATED = "16";

/** Sends an HTTP/1.1 response on a socket that no HTTP server owns, and closes the socket. */
export function rejectSocket(socket: Duplex, status: number, text: string, headers: Record<string, string> = {}): void {
  const body = `${text}\n`;
  const all = { Connection: "close", "Content-Type": "text/plain; charset=utf-8", "Content-Length": body.length };
  const lines = Object.entries({ ...headers, ...all }).map(([name, value]) => `${name}: ${value}\r\n`);
  socket.end(`HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n${lines.join("")}\r\n${body}`, () => socket.destroy());
}

export function rejectAtCapacity(socket: Duplex): void {
  rejectSocket(socket, 503, "connection limit reached", { [REJECTION_HEADER]: "TOO_MANY_CONNECTIONS" });
}

/** A gRPC client shows the reason only if it is in the `grpc-message` header. */
export function sendTlsRejection(exchange: HttpExchange, reason: string): void {
  if (exchange.request.headers["content-type"]?.startsWith("application/grpc") === true) {
    const status = { "grpc-status": GRPC_UNAUTHENTICATED, "grpc-message": `${ERRORS.TLS_FAILED.message}: ${reason}` };
    exchange.respond(200, { "content-type": "application/grpc", ...status });
    exchange.end();
  } else sendResponse(exchange, textResponse(400, `${reason}\n`));
}
