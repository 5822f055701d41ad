/**
 * An HTTP exchange: one request and its response, over any version of HTTP. Both directions have flow control, so a
 * slow reader costs little memory.
 */
import type { MemoryAccount } from "./memory-budget.ts";

/** Lower-case names. Several values of one name are joined by ", ". */
export type Headers = Readonly<Record<string, string>>;

/** No client needs such a header, and the memory budget would not count all that it takes. */
export function isNumericName(name: string): boolean {
  // Most names begin with a letter, and comparing it is cheaper than the regular expression.
  return name.charCodeAt(0) <= 0x39 && /^\d+$/.test(name);
}

/** The object has no prototype, so a header that was not sent is `undefined`, whatever its name. */
export function noHeaders(): Record<string, string> {
  return Object.create(null) as Record<string, string>;
}

export interface HttpRequest {
  readonly version: "1.1" | "2";
  readonly method: string;
  /** Includes the query. */
  readonly path: string;
  readonly headers: Headers;
  /** The caller's address, for logs. */
  readonly remote: string;
  /** The common name in the caller's certificate, if a trusted certificate authority (CA) has signed it. */
  readonly certificateName?: string | undefined;
}

/**
 * Set the callbacks in the event loop iteration in which you get the exchange. After `end`, `abort` or `onAbort`, no
 * callback is called any more.
 */
export interface HttpExchange {
  readonly request: HttpRequest;
  /**
   * The memory account of the connection. The exchange charges its own buffers, and the handler charges what it keeps.
   */
  readonly account: MemoryAccount;
  /** `bytes` are valid only during this callback. Call `consumed` for them, so that the caller may send more. */
  onData: (bytes: Uint8Array) => void;
  /** The request has arrived completely. The response may still be in progress. */
  onEnd: () => void;
  /** The caller cancelled, or the connection was lost before the response was complete. */
  onAbort: () => void;
  /** `writable` was false, and is true again. */
  onWritable: () => void;
  consumed(bytes: number): void;
  /**
   * Backpressure: false if the caller reads too slowly. `write` still accepts everything, but a stream should wait for
   * `onWritable`.
   */
  readonly writable: boolean;
  /** Bytes written and not yet sent. */
  readonly bufferedBytes: number;
  /** If the next `write` has more bytes than this, the connection is closed, with all its other exchanges. */
  readonly capacityBytes: number;
  /** Call this once, before the first `write`. */
  respond(status: number, headers: Headers): void;
  /** The bytes must not change afterwards. */
  write(bytes: Uint8Array): void;
  /** Ends the response. Only HTTP/2 sends the trailers. If the request is still arriving, its rest is dropped. */
  end(trailers?: Headers): void;
  /** The caller sees that the response was aborted. */
  abort(): void;
  /** HTTP/2 only: the caller must open a new connection for further requests. Those in flight continue. */
  goAway?(reason: string): void;
}

const ignore = (): void => {};

/**
 * Call this when the response ends. The exchange stays in memory until its caller reads. Its callbacks would keep all that
 * the handler has decoded, which is no longer charged.
 */
export function releaseHandler(exchange: HttpExchange): void {
  exchange.onData = exchange.onEnd = exchange.onAbort = exchange.onWritable = ignore;
}

export interface HttpResponse {
  readonly status: number;
  readonly contentType: string;
  readonly body: string;
}

const encoder = new TextEncoder();

/**
 * Sends a short response. Over HTTP/1.1 the connection then closes, because callers such as monitoring poll only about
 * once a minute.
 */
export function sendResponse(exchange: HttpExchange, response: HttpResponse, headers: Headers = {}): void {
  const body = encoder.encode(response.body);
  exchange.respond(response.status, {
    "content-type": response.contentType,
    "content-length": String(body.length),
    "x-content-type-options": "nosniff",
    connection: "close",
    ...headers,
  });
  if (exchange.request.method !== "HEAD") exchange.write(body);
  exchange.end();
}

/**
 * Responds to GET and HEAD with the result of `read`, and rejects other methods. If `read` rejects, the response is 500
 * without details.
 */
export function serveReads(exchange: HttpExchange, read: (path: string) => Promise<HttpResponse>): void {
  const { method, path } = exchange.request;
  if (method !== "GET" && method !== "HEAD") {
    sendResponse(exchange, textResponse(405, "method not allowed\n"), { allow: "GET, HEAD" });
    return;
  }
  // Drop the body. Otherwise it would accumulate in memory, uncharged, until the response is ready.
  exchange.onData = ({ length }) => exchange.consumed(length);
  read(path).then(
    (response) => sendResponse(exchange, response),
    () => sendResponse(exchange, textResponse(500, "internal error\n")),
  );
}

export function textResponse(status: number, body: string): HttpResponse {
  return { status, contentType: "text/plain; charset=utf-8", body };
}
