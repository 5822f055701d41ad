import type { IncomingMessage, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { setImmediate } from "../../platform/node/real-time.ts";
import { type Headers, type HttpExchange, type HttpRequest, noHeaders, releaseHandler } from "../http-exchange.ts";
import { BufferGauge, type MemoryAccount } from "../memory-budget.ts";
import { UNAUTHENTICATED_EXCHANGE_BYTES } from "../memory-costs.ts";

/** Backpressure: if this many received bytes are not consumed yet, the sender has to wait. */
const WINDOW_BYTES = 1 << 20;

/** The memory of an open request and its handler, besides the headers. */
const EXCHANGE_OVERHEAD = 4_096;

export class Http1Exchange implements HttpExchange {
  readonly request: HttpRequest;
  readonly account: MemoryAccount;
  readonly #head: BufferGauge;
  readonly #unsent: BufferGauge;
  /** Both are undefined after `closed`. A handler that still waits keeps this exchange, and must not keep the socket. */
  #incoming: IncomingMessage | undefined;
  #response: ServerResponse | undefined;
  #isOver = false;
  #heldBytes = 0;
  /** Node.js has no limit, and a connection has only one exchange at a time. */
  readonly capacityBytes: number = Infinity;
  onData: (bytes: Uint8Array) => void = () => {};
  onEnd: () => void = () => {};
  onAbort: () => void = () => {};
  onWritable: () => void = () => {};

  constructor(
    incoming: IncomingMessage,
    response: ServerResponse,
    account: MemoryAccount,
    remote: string,
    certificateName?: string,
  ) {
    const { method = "", url = "/", headers, rawHeaders } = incoming;
    this.account = account;
    this.#head = new BufferGauge(account);
    const overhead = account.isUnauthenticated ? UNAUTHENTICATED_EXCHANGE_BYTES : EXCHANGE_OVERHEAD;
    this.#head.set(rawHeaders.reduce((sum, text) => sum + text.length + 32, overhead + url.length));
    this.#unsent = new BufferGauge(account);
    this.#incoming = incoming;
    this.#response = response;
    this.request = { version: "1.1", method, path: url, headers: joined(headers), remote, certificateName };
    // Not a `Buffer`, whose `slice` shares memory.
    incoming.on("data", (chunk: Buffer) => this.#receive(new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.length)));
    incoming.on("end", () => {
      // No handler reads trailers, and the account is not charged for them.
      if (incoming.rawTrailers?.length > 0) incoming.rawTrailers.length = 0;
      if (!this.#isOver) this.onEnd();
    });
    response.on("drain", () => {
      this.#unsent.wrote(0, response.writableLength);
      if (!this.#isOver) this.onWritable();
    });
    // Without a listener, a lost connection would be an uncaught error.
    incoming.on("error", () => {});
    response.on("error", () => {});
    // This event fires when no data has moved for a while. A watch may be idle for long, and its client may be too busy
    // to read. So close the connection only if the response is complete, or the caller has stalled within its request.
    response.on("timeout", (socket: Socket) => {
      if (this.#isOver || !incoming.complete) socket.destroy();
      else socket.setKeepAlive(true, socket.timeout).setTimeout(socket.timeout ?? 0);
    });
    response.on("close", () => this.closed());
  }

  /** The response is sent, or the connection is lost. Node.js does not report that for a pipelined request. */
  closed(): void {
    this.#head.set(0);
    this.#unsent.set(0);
    this.#incoming = this.#response = undefined;
    if (this.#isOver) return;
    this.#isOver = true;
    this.onAbort();
  }

  get writable(): boolean {
    return !this.#isOver && this.#response?.writableNeedDrain === false;
  }

  get bufferedBytes(): number {
    return this.#response?.writableLength ?? 0;
  }

  consumed(bytes: number): void {
    this.#heldBytes -= bytes;
    if (this.#heldBytes < WINDOW_BYTES && this.#incoming?.isPaused() === true) this.#incoming?.resume();
  }

  respond(status: number, headers: Headers): void {
    if (this.#isOver) return;
    // An idle connection would reach the deadline for the login, and could be closed under its next request. But a
    // caller that is still sending must keep its connection, or a reset would hide this response.
    const isLast = this.account.isUnauthenticated && this.#incoming?.complete === true;
    this.#response?.writeHead(status, isLast ? { ...headers, connection: "close" } : headers);
    // If the first part of the body comes in this event loop iteration, the headers are sent with it. Otherwise send
    // them alone: the first part may take long.
    setImmediate(() => {
      if (!this.#isOver) this.#response?.flushHeaders();
    });
  }

  write(bytes: Uint8Array): void {
    if (this.#isOver) return;
    const before = this.bufferedBytes;
    this.#response?.write(bytes);
    this.#unsent.wrote(before, this.bufferedBytes);
  }

  end(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    releaseHandler(this);
    this.#response?.end();
    // Read the rest of the request, because the next request on this connection comes after it.
    this.#incoming?.resume();
  }

  abort(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    releaseHandler(this);
    this.#response?.destroy();
  }

  #receive(chunk: Uint8Array): void {
    if (this.#isOver) return;
    this.#heldBytes += chunk.length;
    if (this.#heldBytes >= WINDOW_BYTES) this.#incoming?.pause();
    this.onData(chunk);
  }
}

function joined(headers: IncomingMessage["headers"]): Headers {
  const all = noHeaders();
  for (const [name, value] of Object.entries(headers)) {
    if (value !== undefined) all[name] = typeof value === "string" ? value : value.join(", ");
  }
  return all;
}
