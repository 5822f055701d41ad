/** An HTTP/2 stream: one request and its response. */
import { EMPTY } from "../../base/bytes.ts";
import { type Headers, type HttpExchange, type HttpRequest, releaseHandler } from "../http-exchange.ts";
import type { MemoryAccount } from "../memory-budget.ts";
import { CODE } from "./frames.ts";

/** The window for a request's body. Requests of the usual size fit into it. */
export const STREAM_WINDOW_BYTES: number = 2 << 20;
/** The high-water mark: when this many bytes are queued, the handler should pause until half of them are sent. */
const QUEUE_BYTES = 128 << 10;

const ignore = (): void => {};

export interface StreamOwner {
  /** The stream has something new to send. */
  changed(stream: Http2Stream, queuedBytes: number): void;
  finished(stream: Http2Stream): void;
  reset(stream: Http2Stream, code: number): void;
  /** The handler has consumed bytes of the request's body. */
  consumed(stream: Http2Stream, bytes: number): void;
  /** Tells the client to open no more streams. */
  close(reason: string): void;
  /** If the next `write` has more bytes than this, the connection is closed, with all its streams. */
  readonly capacityBytes: number;
  readonly account: MemoryAccount;
}

export class Http2Stream implements HttpExchange {
  readonly id: number;
  readonly request: HttpRequest;
  readonly account: MemoryAccount;
  /** Undefined after `discard`. A handler that still waits keeps this stream, and must not keep the connection. */
  #owner: StreamOwner | undefined;
  /** The memory charged to the connection's account for this stream, besides its response. */
  readonly cost: number;
  /** The handler has ended the response, or knows that the stream is aborted. */
  isFinished = false;

  /** The client has sent the whole request. */
  isRequestComplete = false;
  /** Bytes that are still missing, by the request's `content-length`. */
  missingBytes: number | undefined;
  /** The receive window: bytes that the client may still send. */
  receiveWindow: number = STREAM_WINDOW_BYTES;
  /** Bytes that the handler got and has not consumed yet. */
  heldBytes = 0;
  /** Bytes consumed since the last window update. */
  owedBytes = 0;

  /**
   * Window updates minus bytes sent. The stream's window is this plus the connection's initial window, so new settings
   * need not change each stream.
   */
  windowChange = 0;
  head: { readonly status: number; readonly headers: Headers } | undefined;
  trailers: Headers | undefined;
  bufferedBytes = 0;
  #hasResponded = false;
  #wasFull = false;
  #pieces: Uint8Array[] = [];
  /** Pieces before this index were sent. `shift` would take time linear in the number of queued pieces. */
  #first = 0;
  readonly #pieceOverhead: number;
  /** Bytes of the first piece that were sent. */
  #sentBytes = 0;

  onData: (bytes: Uint8Array) => void = ignore;
  onEnd: () => void = ignore;
  onAbort: () => void = ignore;
  onWritable: () => void = ignore;

  constructor(owner: StreamOwner, id: number, request: HttpRequest, cost: number) {
    this.#owner = owner;
    this.account = owner.account;
    this.#pieceOverhead = owner.account.chunkOverhead;
    this.id = id;
    this.request = request;
    this.cost = cost;
  }

  get writable(): boolean {
    return !this.isFinished && this.bufferedBytes < QUEUE_BYTES;
  }

  get capacityBytes(): number {
    return this.#owner?.capacityBytes ?? 0;
  }

  consumed(bytes: number): void {
    this.#owner?.consumed(this, Math.min(bytes, this.heldBytes));
  }

  respond(status: number, headers: Headers): void {
    if (this.isFinished || this.#hasResponded) return;
    this.#hasResponded = true;
    this.head = { status, headers };
    this.#owner?.changed(this, 0);
  }

  write(bytes: Uint8Array): void {
    if (this.isFinished || bytes.length === 0) return;
    this.respond(200, {});
    this.#pieces.push(bytes);
    this.account.buffer(bytes.length + this.#pieceOverhead);
    this.bufferedBytes += bytes.length;
    this.#wasFull ||= this.bufferedBytes >= QUEUE_BYTES;
    this.#owner?.changed(this, bytes.length);
  }

  end(trailers?: Headers): void {
    if (this.isFinished) return;
    this.respond(200, {});
    this.trailers = trailers;
    this.#owner?.finished(this);
    releaseHandler(this);
    this.#owner?.changed(this, 0);
  }

  abort(): void {
    if (this.isFinished) return;
    this.#owner?.finished(this);
    this.#owner?.reset(this, CODE.internal);
  }

  goAway(reason: string): void {
    this.#owner?.close(reason);
  }

  /** Dequeues `bytes` bytes, and passes them to `put`. */
  take(bytes: number, put: (piece: Uint8Array) => void): void {
    this.bufferedBytes -= bytes;
    while (bytes > 0) {
      const piece = this.#pieces[this.#first]!;
      const rest = piece.length - this.#sentBytes;
      if (rest > bytes) {
        put(piece.subarray(this.#sentBytes, this.#sentBytes + bytes));
        this.#sentBytes += bytes;
        return;
      }
      put(this.#sentBytes === 0 ? piece : piece.subarray(this.#sentBytes));
      // A piece stays in memory until its last byte is sent.
      this.account.buffer(-piece.length - this.#pieceOverhead);
      this.#pieces[this.#first++] = EMPTY;
      this.#sentBytes = 0;
      bytes -= rest;
      if (2 * this.#first < this.#pieces.length) continue;
      this.#pieces = this.#pieces.slice(this.#first);
      this.#first = 0;
    }
  }

  /** Drops the queued bytes, because the connection has removed this stream. */
  discard(): void {
    this.take(this.bufferedBytes, ignore);
    this.#owner = undefined;
  }

  /** Whether to call `onWritable` now. After the queue was full, this is true only once. */
  get hasDrained(): boolean {
    if (!this.#wasFull || this.isFinished || this.bufferedBytes > QUEUE_BYTES / 2) return false;
    this.#wasFull = false;
    return true;
  }
}
