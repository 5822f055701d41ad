/**
 * The HTTP/2 server: one connection (RFC 9113), without I/O. It turns received bytes into exchanges, and their
 * responses into bytes to send. The caller owns the socket and the clock.
 */

import { concatBytes, get32 } from "../../base/bytes.ts";
import type { HttpExchange } from "../http-exchange.ts";
import { BufferGauge, type MemoryAccount, unlimitedAccount } from "../memory-budget.ts";
import { UNAUTHENTICATED_EXCHANGE_BYTES } from "../memory-costs.ts";
import { BACKLOG_BYTES_MAX } from "../network.ts";
import {
  CODE,
  FLAG,
  FRAME_BYTES_MAX,
  frameOf,
  goAwayFrame,
  HEADER_BYTES,
  Http2FrameWriter,
  PREFACE,
  SETTING,
  settingsFrame,
  TYPE,
} from "./frames.ts";
import { type HeaderField, HpackDecoder, HpackEncoder } from "./hpack.ts";
import { areTrailers, requestHead } from "./request.ts";
import { Http2Stream, STREAM_WINDOW_BYTES, type StreamOwner } from "./stream.ts";

export interface Http2Options {
  /** The client's address, for logs. */
  readonly remote: string;
  /** The common name in the caller's certificate, if a trusted certificate authority has signed it. */
  readonly certificateName?: string | undefined;
  readonly onRequest: (exchange: HttpExchange) => void;
  /**
   * `Http2Connection.output` has something to send. With `isAll`, every complete request has its response, so there is
   * no reason to wait for more. Do not call `output` within this callback.
   */
  readonly onOutput: (isAll: boolean) => void;
  /** The maximum bytes of queued responses. Default `BACKLOG_BYTES_MAX`. */
  readonly backlogBytes?: number;
  /** Is charged for open streams and for everything that is queued for sending. Default: no limit. */
  readonly account?: MemoryAccount;
}

/** The flow-control window of the connection. It limits the memory for data that handlers have not consumed. */
const WINDOW_BYTES = 16 << 20;
/** The initial window of a connection, which the protocol defines. */
const INITIAL_WINDOW_BYTES = 65_535;
const WINDOW_BYTES_MAX = 2 ** 31 - 1;
/**
 * The memory of an open stream and its handler, besides the headers. Only the memory budget limits the number of
 * streams. If the settings announced a limit, a client that reached it would wait forever, and get no error.
 */
const STREAM_OVERHEAD = 2_048;
/** The memory of a queued control frame, or of a fragment of a header block, besides its own bytes. */
const FRAME_OVERHEAD = 256;
/** The maximum size of a request's headers, as in Node.js for HTTP/1.1. */
const HEADER_BYTES_MAX = 16 << 10;
/** The maximum size of a compressed header block. Even the headers of a rejected request must be decoded. */
const BLOCK_BYTES_MAX = 64 << 10;
/**
 * Flood protection: the maximum number of frames that cause no useful work, such as pings, between two calls of `tick`.
 * Each DATA frame of a response allows one more, because gRPC for Go sends a ping after each response.
 */
const IDLE_FRAMES_MAX = 10_000;
/** A SETTINGS frame counts as this many of these frames, because clients rarely need one. */
const SETTINGS_COST = 100;
/** The maximum number of control frames, such as ping acks, that are queued for a client that does not read. */
const CONTROL_FRAMES_MAX = 10_000;
/** The timeout for a client's first settings, in ticks (seconds). */
const PREFACE_TICKS = 10;
/** After this many silent ticks the member sends a ping, so that proxies keep the connection open. */
const PING_TICKS = 30;
/**
 * A client may be busy, and not read its socket for long. So the connection is closed only after two hours and 20
 * seconds, as in etcd. TCP keep-alive detects dead machines sooner.
 */
const SILENCE_TICKS = 7_220;

const START = settingsFrame([
  [SETTING.windowBytes, STREAM_WINDOW_BYTES],
  [SETTING.headerBytes, HEADER_BYTES_MAX],
]);
const FULL_WINDOW = frameOf(TYPE.window, 0, 0, WINDOW_BYTES - INITIAL_WINDOW_BYTES);
const SETTINGS_ACK = frameOf(TYPE.settings, FLAG.ack, 0);
const PING = frameOf(TYPE.ping, 0, 0, 0, 0);
/** The payload of the ping that follows the first GOAWAY. Its ack proves that the client has read that frame. */
const DRAIN_PING = 1;
const STREAM_ID_MAX = 2 ** 31 - 1;

/** The connection remembers how this many of the last streams were closed. Late frames of older streams are ignored. */
const STREAM_HISTORY = 1_024;
const STREAM_STATE = { skipped: 0, opened: 1, resetByUs: 2 } as const;

/** Shared by all connections, because `output` is synchronous. */
const writer = new Http2FrameWriter();

function isOwnParent(bytes: Uint8Array, priorityAt: number, id: number): boolean {
  return (get32(bytes, priorityAt) & 0x7fff_ffff) === id;
}

interface HeaderBlock {
  readonly id: number;
  readonly endStream: boolean;
  readonly parts: Uint8Array[];
  bytes: number;
}

/** "draining" lies between the two GOAWAY frames, and still accepts the requests that were on their way. */
type Phase = { readonly kind: "open" | "closing" } | { readonly kind: "draining"; readonly reason: string };

export class Http2Connection implements StreamOwner {
  readonly account: MemoryAccount;
  readonly #options: Http2Options;
  /** Charges the queued control frames and the incomplete frames. */
  readonly #gauge: BufferGauge;
  readonly #backlogBytes: number;
  readonly #decoder = new HpackDecoder();
  readonly #encoder = new HpackEncoder();
  readonly #streams = new Map<number, Http2Stream>();
  readonly #streamStates = new Uint8Array(STREAM_HISTORY);
  #lastId = 0;
  /** How many complete requests have no complete response yet. */
  #pendingResponses = 0;

  /** How much of the client's preface has arrived. The first settings follow it. */
  #prefaceBytes = 0;
  #hasSettings = false;
  /** A frame of which only a part has arrived. */
  #partial: Uint8Array | undefined;
  #partialBytes = 0;
  #block: HeaderBlock | undefined;
  /** The receive window: bytes that the client may still send. */
  #receiveWindow = WINDOW_BYTES;
  /** Bytes consumed since the last window update. */
  #owedBytes = 0;

  /** The send window: bytes that this side may still send on all streams together. */
  #sendWindow = INITIAL_WINDOW_BYTES;
  /** The initial send window of a new stream. */
  #streamWindow = INITIAL_WINDOW_BYTES;
  /** `#streamWindow` has grown, and `#wakeStreams` has not run yet. */
  #hasGrown = false;
  /** How many streams `#wakeStreams` may visit. Each received byte pays for one. */
  #visits = 0;
  #controlFrames: Uint8Array[] = [START, FULL_WINDOW];
  /** Streams with something new to send go first, so that a watch event need not wait for a large response. */
  readonly #fresh = new Set<Http2Stream>();
  readonly #long = new Set<Http2Stream>();
  #queuedBytes = 0;

  #idleFrames = 0;
  #silentTicks = 0;
  #phase: Phase = { kind: "open" };
  /** Send what `output` still returns, then close the socket. */
  isOver: boolean = false;

  constructor(options: Http2Options) {
    this.#options = options;
    this.account = options.account ?? unlimitedAccount();
    this.#gauge = new BufferGauge(this.account);
    this.#backlogBytes = options.backlogBytes ?? BACKLOG_BYTES_MAX;
  }

  /** The bytes may be split anywhere. No reference to them is kept. */
  receive(bytes: Uint8Array): void {
    let at = 0;
    while (this.#prefaceBytes < PREFACE.length && at < bytes.length && !this.isOver) {
      if (bytes[at++] !== PREFACE.charCodeAt(this.#prefaceBytes++))
        this.fail(CODE.protocol, "invalid HTTP/2 connection preface");
    }
    if (this.#hasSettings) this.#silentTicks = 0;
    // Nothing would be charged for the further frames of an evicted connection.
    while (at < bytes.length && !this.isOver && !this.account.isClosed) {
      if (this.#partial !== undefined) {
        at += this.#complete(this.#partial, bytes, at);
        continue;
      }
      const size = bytes.length - at < HEADER_BYTES ? HEADER_BYTES : this.#frameSize(bytes, at);
      if (at + size <= bytes.length) {
        this.#onFrame(bytes, at, at + size);
        at += size;
      } else {
        this.#partial = new Uint8Array(size);
        this.#partialBytes = 0;
      }
    }
    this.#visits = Math.min(this.#visits + at, 4 * this.#streams.size);
    if (this.#hasGrown && this.#visits >= this.#streams.size) {
      this.#visits -= this.#streams.size;
      this.#wakeStreams();
    }
    this.#measure();
  }

  #measure(): void {
    const block = this.#block === undefined ? 0 : this.#block.bytes + this.#block.parts.length * FRAME_OVERHEAD;
    this.#gauge.set(this.#controlFrames.length * FRAME_OVERHEAD + (this.#partial?.length ?? 0) + block);
  }

  /** Returns how many bytes it consumed. */
  #complete(partial: Uint8Array, bytes: Uint8Array, at: number): number {
    const count = Math.min(partial.length - this.#partialBytes, bytes.length - at);
    partial.set(bytes.subarray(at, at + count), this.#partialBytes);
    this.#partialBytes += count;
    if (this.#partialBytes < partial.length) return count;
    const size = this.#frameSize(partial, 0);
    if (size > partial.length) {
      this.#partial = new Uint8Array(size);
      this.#partial.set(partial);
    } else {
      this.#partial = undefined;
      this.#onFrame(partial, 0, size);
    }
    return count;
  }

  #frameSize(bytes: Uint8Array, at: number): number {
    const length = (bytes[at]! << 16) | (bytes[at + 1]! << 8) | bytes[at + 2]!;
    if (length <= FRAME_BYTES_MAX) return HEADER_BYTES + length;
    this.fail(CODE.frameSize, "a frame that is too large");
    return HEADER_BYTES;
  }

  #onFrame(bytes: Uint8Array, start: number, end: number): void {
    if (this.isOver) return;
    const type = bytes[start + 3]!;
    const flags = bytes[start + 4]!;
    const id = get32(bytes, start + 5) & 0x7fff_ffff;
    const from = start + HEADER_BYTES;
    const length = end - from;
    if (!this.#hasSettings && (type !== TYPE.settings || (flags & FLAG.ack) !== 0)) {
      this.fail(CODE.protocol, "the first frame must be SETTINGS");
      return;
    }
    if (this.#block !== undefined && (type !== TYPE.continuation || id !== this.#block.id)) {
      this.fail(CODE.protocol, "a frame inside a header block");
      return;
    }
    switch (type) {
      case TYPE.data:
        this.#onData(bytes, from, end, flags, id);
        return;
      case TYPE.headers:
        this.#onHeaders(bytes, from, end, flags, id);
        return;
      case TYPE.continuation:
        if (this.#block === undefined) this.fail(CODE.protocol, "a continuation without headers");
        else this.#onBlockPart(this.#block, bytes, from, end, flags);
        return;
      case TYPE.priority:
        // Priorities are obsolete and ignored, but malformed ones are still an error.
        if (id === 0) this.fail(CODE.protocol, "a priority without a stream");
        else if (length !== 5 || isOwnParent(bytes, from, id)) {
          const stream = this.#streams.get(id);
          if (stream !== undefined) this.#drop(stream);
          this.#resetId(id, length === 5 ? CODE.protocol : CODE.frameSize);
        }
        return;
      case TYPE.reset:
        this.#onReset(length, id);
        return;
      case TYPE.settings:
        this.#onSettings(bytes, from, end, flags, id);
        return;
      case TYPE.ping:
        if (id !== 0) this.fail(CODE.protocol, "a ping with a stream's id");
        else if (length !== 8) this.fail(CODE.frameSize, "a ping of the wrong length");
        else if ((flags & FLAG.ack) !== 0) {
          if (get32(bytes, from + 4) === DRAIN_PING) this.endDrain();
        } else if (this.#tolerates(1)) {
          this.#queueControlFrame(frameOf(TYPE.ping, FLAG.ack, 0, get32(bytes, from), get32(bytes, from + 4)));
        }
        return;
      case TYPE.window:
        if (length !== 4) this.fail(CODE.frameSize, "a window update of the wrong length");
        else this.#onWindow(get32(bytes, from) & 0x7fff_ffff, id);
        return;
      case TYPE.goAway:
        // A valid GOAWAY needs no response: the client opens no more streams, and closes the connection itself.
        if (id !== 0) this.fail(CODE.protocol, "a GOAWAY with a stream's id");
        else if (length < 8) this.fail(CODE.frameSize, "a GOAWAY that is too short");
        return;
      case TYPE.push:
        this.fail(CODE.protocol, "a client must not push");
        return;
      default:
      // Extensions may send unknown frames.
    }
  }

  #onHeaders(bytes: Uint8Array, from: number, end: number, flags: number, id: number): void {
    const body = this.#unpadded(bytes, from, end, flags);
    if (body === undefined) return;
    if (id % 2 === 0) {
      this.fail(CODE.protocol, "a client's stream with an even id");
      return;
    }
    from = body[0] + ((flags & FLAG.priority) === 0 ? 0 : 5);
    if (from > body[1]) {
      this.fail(CODE.frameSize, "headers without their priority");
      return;
    }
    if ((flags & FLAG.priority) !== 0 && isOwnParent(bytes, body[0], id)) {
      this.fail(CODE.protocol, "a stream that depends on itself");
      return;
    }
    const endStream = (flags & FLAG.endStream) !== 0;
    if ((flags & FLAG.endHeaders) !== 0) {
      this.#onBlock(id, endStream, bytes, from, body[1]);
      return;
    }
    this.#block = { id, endStream, parts: [], bytes: 0 };
    this.#onBlockPart(this.#block, bytes, from, body[1], 0);
  }

  #onBlockPart(block: HeaderBlock, bytes: Uint8Array, from: number, end: number, flags: number): void {
    if (!this.#tolerates(1)) return;
    block.bytes += end - from;
    if (block.bytes > BLOCK_BYTES_MAX) {
      this.fail(CODE.calm, "headers that are too large");
      return;
    }
    if (end > from) block.parts.push(bytes.slice(from, end));
    if ((flags & FLAG.endHeaders) === 0) return;
    this.#block = undefined;
    this.#onBlock(block.id, block.endStream, concatBytes(block.parts), 0, block.bytes);
  }

  #onBlock(id: number, endStream: boolean, bytes: Uint8Array, from: number, end: number): void {
    let fields: readonly HeaderField[];
    try {
      fields = this.#decoder.decode(bytes, from, end);
    } catch {
      this.fail(CODE.compression, "headers that cannot be decoded");
      return;
    }
    const stream = this.#streams.get(id);
    if (stream !== undefined) {
      if (stream.isRequestComplete) this.#reset(stream, CODE.streamClosed);
      else if (!endStream || !areTrailers(fields)) this.#reset(stream, CODE.protocol);
      else this.#onRequestComplete(stream);
    } else if (id <= this.#lastId) {
      this.#onLate(id);
    } else if (this.#phase.kind !== "closing") {
      this.#open(id);
      this.#onRequest(id, endStream, fields);
    }
  }

  #onRequest(id: number, endStream: boolean, fields: readonly HeaderField[]): void {
    let size = 0;
    for (const field of fields) size += field.size;
    // Check the size before anything else, because one compressed byte may stand for a field of 4 KiB.
    const head = size > HEADER_BYTES_MAX ? undefined : requestHead(fields);
    if (head === undefined) {
      this.#resetId(id, size > HEADER_BYTES_MAX ? CODE.calm : CODE.protocol);
      return;
    }
    const { method, path, headers, contentLength } = head;
    const request = {
      version: "2",
      method,
      path,
      headers,
      remote: this.#options.remote,
      certificateName: this.#options.certificateName,
    } as const;
    const cost = size + (this.account.isUnauthenticated ? UNAUTHENTICATED_EXCHANGE_BYTES : STREAM_OVERHEAD);
    const stream = new Http2Stream(this, id, request, cost);
    stream.missingBytes = contentLength;
    this.#streams.set(id, stream);
    this.account.buffer(cost);
    this.#guarded(stream, () => this.#options.onRequest(stream));
    if (endStream) this.#onRequestComplete(stream);
  }

  #onData(bytes: Uint8Array, from: number, end: number, flags: number, id: number): void {
    const length = end - from;
    this.#receiveWindow -= length;
    if (this.#receiveWindow < 0) {
      this.fail(CODE.flowControl, "more data than the window allows");
      return;
    }
    const body = this.#unpadded(bytes, from, end, flags);
    if (body === undefined) return;
    const stream = this.#streams.get(id);
    if (stream === undefined) {
      this.#onLate(id);
      this.#releaseWindow(length);
      return;
    }
    const size = body[1] - body[0];
    stream.receiveWindow -= length;
    if (stream.missingBytes !== undefined) stream.missingBytes -= size;
    const isLast = (flags & FLAG.endStream) !== 0;
    if (stream.isRequestComplete || stream.receiveWindow < 0 || (stream.missingBytes ?? 0) < 0) {
      this.#releaseWindow(length);
      this.#reset(
        stream,
        stream.isRequestComplete ? CODE.streamClosed : stream.receiveWindow < 0 ? CODE.flowControl : CODE.protocol,
      );
      return;
    }
    if (size === 0 && !isLast && !this.#tolerates(1)) return;
    stream.heldBytes += length;
    // No handler gets the padding, or data after the end of the response. So count these bytes as consumed.
    this.consumed(stream, stream.isFinished ? length : length - size);
    if (size > 0 && !stream.isFinished) {
      this.#guarded(stream, () => stream.onData(bytes.subarray(body[0], body[1])));
    }
    if (isLast) this.#onRequestComplete(stream);
  }

  /** The request is complete. */
  #onRequestComplete(stream: Http2Stream): void {
    if (!this.#streams.has(stream.id)) return;
    if ((stream.missingBytes ?? 0) > 0) {
      this.#reset(stream, CODE.protocol);
      return;
    }
    stream.isRequestComplete = true;
    if (stream.isFinished) return;
    this.#pendingResponses += 1;
    this.#guarded(stream, () => stream.onEnd());
  }

  #onReset(length: number, id: number): void {
    const stream = this.#streams.get(id);
    if (length !== 4) this.fail(CODE.frameSize, "a reset of the wrong length");
    else if (id === 0 || id > this.#lastId) this.#onLate(id);
    else if (stream !== undefined && this.#tolerates(1)) this.#drop(stream);
  }

  #onSettings(bytes: Uint8Array, from: number, end: number, flags: number, id: number): void {
    const isAck = (flags & FLAG.ack) !== 0;
    if (id !== 0) this.fail(CODE.protocol, "settings with a stream's id");
    else if (isAck ? from !== end : (end - from) % 6 !== 0) this.fail(CODE.frameSize, "settings of the wrong length");
    if (this.isOver || isAck || !this.#tolerates(SETTINGS_COST)) return;
    this.#hasSettings = true;
    for (let at = from; at < end; at += 6) {
      const name = (bytes[at]! << 8) | bytes[at + 1]!;
      const value = get32(bytes, at + 2);
      if (name === SETTING.tableBytes) {
        this.#encoder.limit(value);
      } else if (name === SETTING.windowBytes) {
        this.#resize(value);
      } else if (
        (name === SETTING.push && value > 1) ||
        (name === SETTING.frameBytes && (value < FRAME_BYTES_MAX || value >= 1 << 24))
      ) {
        this.fail(CODE.protocol, "a setting out of bounds");
      }
      if (this.isOver) return;
    }
    this.#queueControlFrame(SETTINGS_ACK);
  }

  #resize(window: number): void {
    this.#hasGrown ||= window > this.#streamWindow;
    this.#streamWindow = window;
    if (window > WINDOW_BYTES_MAX) this.fail(CODE.flowControl, "a window that is too large");
  }

  /**
   * Visits every stream. A client that changes its settings more often than `#visits` allows waits until the next tick.
   */
  #wakeStreams(): void {
    this.#hasGrown = false;
    for (const stream of this.#streams.values()) if (!this.isOver) this.#widen(stream, 0);
  }

  /** Bytes that this side may still send on the stream. */
  #windowOf(stream: Http2Stream): number {
    return this.#streamWindow + stream.windowChange;
  }

  #onWindow(bytes: number, id: number): void {
    const stream = this.#streams.get(id);
    if (id > this.#lastId) {
      this.#onLate(id);
    } else if (id !== 0) {
      if (stream === undefined) return;
      if (bytes === 0) this.#reset(stream, CODE.protocol);
      else if (this.#windowOf(stream) + bytes > WINDOW_BYTES_MAX) this.#reset(stream, CODE.flowControl);
      else this.#widen(stream, bytes);
    } else if (bytes === 0) {
      this.fail(CODE.protocol, "a window update of zero");
    } else if (this.#sendWindow + bytes > WINDOW_BYTES_MAX) {
      this.fail(CODE.flowControl, "a window that is too large");
    } else {
      this.#sendWindow += bytes;
      if (this.#long.size > 0) this.#options.onOutput(false);
    }
  }

  #widen(stream: Http2Stream, bytes: number): void {
    stream.windowChange += bytes;
    if (this.#windowOf(stream) > WINDOW_BYTES_MAX) this.fail(CODE.flowControl, "a window that is too large");
    if (stream.bufferedBytes === 0 || this.#windowOf(stream) <= 0) return;
    this.#long.add(stream);
    this.#options.onOutput(false);
  }

  /** The frame's content without padding. Undefined if the padding is malformed. */
  #unpadded(bytes: Uint8Array, from: number, end: number, flags: number): readonly [number, number] | undefined {
    if ((flags & FLAG.padded) === 0) return [from, end];
    const padding = bytes[from]!;
    if (from + 1 + padding <= end) return [from + 1, end - padding];
    this.fail(CODE.protocol, "padding exceeds the frame length");
    return undefined;
  }

  /** Opens a stream. Lower ids that were not used can never be used again, so they count as skipped. */
  #open(id: number): void {
    for (let skipped = Math.max(this.#lastId + 2, id - 2 * STREAM_HISTORY); skipped < id; skipped += 2) {
      this.#streamStates[(skipped >> 1) % STREAM_HISTORY] = STREAM_STATE.skipped;
    }
    this.#streamStates[(id >> 1) % STREAM_HISTORY] = STREAM_STATE.opened;
    this.#lastId = id;
  }

  /** A frame of a closed stream is an error, unless it was in flight when this side reset the stream. */
  #onLate(id: number): void {
    if (id === 0 || id > this.#lastId) {
      if (this.#phase.kind !== "closing" || id === 0) this.fail(CODE.protocol, "a frame on an idle stream");
      return;
    }
    if (id <= this.#lastId - 2 * STREAM_HISTORY) return;
    const state = this.#streamStates[(id >> 1) % STREAM_HISTORY];
    if (state === STREAM_STATE.opened) this.fail(CODE.streamClosed, "a frame on a closed stream");
    if (state === STREAM_STATE.skipped) this.fail(CODE.protocol, "a frame on a skipped stream");
  }

  /** Counts frames that cause no useful work. If there are too many, fails the connection and returns false. */
  #tolerates(frames: number): boolean {
    this.#idleFrames += frames;
    if (this.#idleFrames > IDLE_FRAMES_MAX) this.fail(CODE.calm, "too many frames without a request");
    return !this.isOver;
  }

  get capacityBytes(): number {
    return this.#backlogBytes - this.#queuedBytes;
  }

  changed(stream: Http2Stream, queuedBytes: number): void {
    this.#queuedBytes += queuedBytes;
    if (this.#queuedBytes > this.#backlogBytes) {
      this.fail(CODE.calm, `more than ${this.#backlogBytes} bytes are queued for sending`);
      return;
    }
    if (!this.#long.has(stream)) this.#fresh.add(stream);
    this.#options.onOutput(this.#pendingResponses === 0);
  }

  finished(stream: Http2Stream): void {
    stream.isFinished = true;
    if (stream.isRequestComplete) this.#pendingResponses -= 1;
  }

  reset(stream: Http2Stream, code: number): void {
    this.#remove(stream);
    this.#resetId(stream.id, code);
  }

  consumed(stream: Http2Stream, bytes: number): void {
    stream.heldBytes -= bytes;
    this.#releaseWindow(bytes);
    if (stream.isRequestComplete || stream.isFinished) return;
    stream.owedBytes += bytes;
    if (stream.owedBytes < STREAM_WINDOW_BYTES / 2) return;
    this.#queueControlFrame(frameOf(TYPE.window, 0, stream.id, stream.owedBytes));
    stream.receiveWindow += stream.owedBytes;
    stream.owedBytes = 0;
  }

  #releaseWindow(bytes: number): void {
    this.#owedBytes += bytes;
    if (this.#owedBytes < WINDOW_BYTES / 2) return;
    this.#queueControlFrame(frameOf(TYPE.window, 0, 0, this.#owedBytes));
    this.#receiveWindow += this.#owedBytes;
    this.#owedBytes = 0;
  }

  /** An error in a handler aborts only its stream. */
  #guarded(stream: Http2Stream, call: () => void): void {
    try {
      call();
    } catch {
      stream.abort();
    }
  }

  #reset(stream: Http2Stream, code: number): void {
    this.#drop(stream);
    this.#resetId(stream.id, code);
  }

  #resetId(id: number, code: number): void {
    if (id <= this.#lastId) this.#streamStates[(id >> 1) % STREAM_HISTORY] = STREAM_STATE.resetByUs;
    this.#queueControlFrame(frameOf(TYPE.reset, 0, id, code));
  }

  /** Removes an aborted stream, and notifies its handler. */
  #drop(stream: Http2Stream): void {
    this.#remove(stream);
    if (stream.isFinished) return;
    this.finished(stream);
    try {
      stream.onAbort();
    } catch {
      // The stream is already closed.
    }
  }

  #remove(stream: Http2Stream): void {
    if (!this.#streams.delete(stream.id)) return;
    this.account.buffer(-stream.cost);
    this.#queuedBytes -= stream.bufferedBytes;
    stream.discard();
    this.#fresh.delete(stream);
    this.#long.delete(stream);
    this.#releaseWindow(stream.heldBytes);
    stream.heldBytes = 0;
    if (this.#phase.kind !== "closing" || this.isOver || this.#streams.size > 0) return;
    this.isOver = true;
    this.#options.onOutput(true);
  }

  #queueControlFrame(frame: Uint8Array): void {
    if (this.isOver) return;
    this.#controlFrames.push(frame);
    if (this.#controlFrames.length > CONTROL_FRAMES_MAX) this.fail(CODE.calm, "the other side has stopped reading");
    else this.#options.onOutput(false);
  }

  /** Returns the frames to send now: all control frames, and about `maxBytes` bytes of responses. */
  output(maxBytes: number): readonly Uint8Array[] {
    // If the last `output` threw, the shared writer still has another connection's bytes.
    if (writer.length > 0) writer.take();
    for (const reply of this.#controlFrames) writer.copy(reply);
    this.#controlFrames = [];
    const sent: Http2Stream[] = [];
    for (const stream of this.#fresh) {
      if (writer.length >= maxBytes) break;
      this.#fresh.delete(stream);
      this.#writeStream(stream, sent);
    }
    // Long responses get one frame even if there is no capacity left. Otherwise new streams could starve them.
    for (const stream of this.#long) {
      if (writer.length >= maxBytes + FRAME_BYTES_MAX || this.#sendWindow <= 0) break;
      this.#long.delete(stream);
      this.#writeStream(stream, sent);
    }
    const chunks = writer.take();
    this.#measure();
    for (const stream of sent) this.#guarded(stream, () => stream.onWritable());
    return chunks;
  }

  /** Writes at most one frame of the stream's body. Then the next stream is served (round robin). */
  #writeStream(stream: Http2Stream, sent: Http2Stream[]): void {
    const { id, head, trailers, isFinished } = stream;
    const size = Math.max(0, Math.min(stream.bufferedBytes, FRAME_BYTES_MAX, this.#windowOf(stream), this.#sendWindow));
    const isLast = isFinished && size === stream.bufferedBytes;
    if (head !== undefined) {
      stream.head = undefined;
      const isAll = isLast && size === 0 && trailers === undefined;
      writer.headers(id, this.#encoder.encode(head.status, head.headers), isAll);
      if (isAll) {
        this.#sent(stream);
        return;
      }
    }
    if (size > 0 || (isLast && trailers === undefined)) {
      writer.frame(size, TYPE.data, isLast && trailers === undefined ? FLAG.endStream : 0, id);
      stream.take(size, (piece) => writer.bytes(piece));
      stream.windowChange -= size;
      this.#sendWindow -= size;
      this.#queuedBytes -= size;
      if (this.#idleFrames > 0) this.#idleFrames -= 1;
    }
    if (isLast) {
      if (trailers !== undefined) writer.headers(id, this.#encoder.encode(undefined, trailers), true);
      this.#sent(stream);
    } else if (stream.bufferedBytes > 0 && this.#windowOf(stream) > 0) {
      this.#long.add(stream);
    }
    if (stream.hasDrained) sent.push(stream);
  }

  /** The response is complete. If the client is still sending its request, tell it to stop. */
  #sent(stream: Http2Stream): void {
    if (!stream.isRequestComplete) {
      this.#streamStates[(stream.id >> 1) % STREAM_HISTORY] = STREAM_STATE.resetByUs;
      writer.copy(frameOf(TYPE.reset, 0, stream.id, CODE.none));
    }
    this.#remove(stream);
  }

  /** Call this every second. */
  tick(): void {
    this.#idleFrames = 0;
    this.#silentTicks += 1;
    if (this.#hasGrown) this.#wakeStreams();
    if (!this.#hasSettings && this.#silentTicks > PREFACE_TICKS) this.fail(CODE.protocol, "handshake timed out");
    else if (this.#silentTicks === PING_TICKS) this.#queueControlFrame(PING);
    else if (this.#silentTicks > SILENCE_TICKS) this.fail(CODE.none, "ping timed out");
  }

  /**
   * Begins a graceful shutdown (RFC 9113, 6.8). The first GOAWAY refuses no request, because gRPC for Go retries a refused
   * call only once. The second follows when the client has read the first, or at `endDrain`.
   */
  close(reason: string): void {
    if (this.isOver || this.#phase.kind !== "open") return;
    this.#phase = { kind: "draining", reason };
    this.#queueControlFrame(goAwayFrame(STREAM_ID_MAX, CODE.none, reason));
    this.#queueControlFrame(frameOf(TYPE.ping, 0, 0, 0, DRAIN_PING));
  }

  /** The shutdown waits for the client. The caller bounds that wait with `endDrain`. */
  get isDraining(): boolean {
    return this.#phase.kind === "draining" && !this.isOver;
  }

  /** Accepts no more requests. The connection is done once the accepted ones have their responses. */
  endDrain(): void {
    const phase = this.#phase;
    if (this.isOver || phase.kind !== "draining") return;
    this.#phase = { kind: "closing" };
    this.#queueControlFrame(goAwayFrame(this.#lastId, CODE.none, phase.reason));
    this.isOver ||= this.#streams.size === 0;
  }

  /** Fails the connection immediately, and sends the reason to the client. */
  fail(code: number, reason: string): void {
    if (this.isOver) return;
    this.isOver = true;
    // A client understands the reason only if it has received the first settings before.
    const first = this.#controlFrames[0] === START ? [START] : [];
    this.#controlFrames = [...first, goAwayFrame(this.#lastId, code, reason)];
    for (const stream of this.#streams.values()) this.#drop(stream);
    this.#partial = this.#block = undefined;
    this.#options.onOutput(true);
  }
}
