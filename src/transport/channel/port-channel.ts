/** The application's end of the port to a member's thread (port-messages.ts). */

import { detachBuffer } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import type { MemberId } from "../../base/ids.ts";
import type { Clock } from "../../platform/clock.ts";
import { LARGEST_LIMITS } from "../../platform/limits.ts";
import {
  type CallOptions,
  CLOSED,
  RETIRED,
  type RetirableChannel,
  WATCH_WINDOW_BYTES,
  type WatchReceiver,
  type WatchStream,
  type WatchStreamOptions,
} from "../../protocol/channel.ts";
import {
  decodeResponse,
  decodeWatchResponse,
  encodeRequest,
  encodeWatchRequest,
  responseOf,
  type Stamp,
} from "../../protocol/codec.ts";
import type { Identity } from "../../protocol/identity.ts";
import { isRead } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Response, ResultOf } from "../../protocol/responses.ts";
import { CONVERTED_AT_ONCE_MAX, ReceivedChunks } from "./long-results.ts";
import { isSafeToRetry, PendingCalls } from "./pending-calls.ts";
import {
  type CallKind,
  type FromListener,
  fromPlainError,
  own,
  type Part,
  type Send,
  stampOf,
  type ToListener,
  transferOf,
  type WindowName,
} from "./port-messages.ts";
import { SHARED_WINDOW_BYTES } from "./shared-window.ts";

/**
 * Backpressure: a port queues without limit, so all channels together may have only this many requests without a
 * response. A request counts until the member responds, even if its caller has given up.
 */
const PORT_CALLS_MAX = 1 << 16;

/** The application's reads get only this share of the calls and of their bytes. Keep-alives and lock calls need the rest. */
const READS_SHARE = 1 / 2;

/** Credit is returned for this share of a window at a time. That takes few messages, and the window does not run out. */
const CREDIT_SHARE = 1 / 4;

export interface PortChannelsOptions {
  readonly memberId: MemberId;
  readonly clock: Clock;
  readonly send: Send<ToListener>;
  readonly maxCalls?: number | undefined;
  readonly maxBytes?: number | undefined;
  /** The size of the shared window. Both ends must have the same. */
  readonly windowBytes?: number | undefined;
}

/** Counts the requests without a response. */
class OpenRequests {
  readonly #maxCalls: number;
  readonly #maxBytes: number;
  #calls = 0;
  #bytes = 0;

  constructor(maxCalls: number, maxBytes: number) {
    this.#maxCalls = maxCalls;
    this.#maxBytes = maxBytes;
  }

  /** A single oversized request passes, so that the member rejects it with its own limit. */
  hasRoom(bytes: number): boolean {
    return this.#calls === 0 || (this.#calls < this.#maxCalls && this.#bytes + bytes <= this.#maxBytes);
  }

  add(bytes: number): void {
    this.#calls += 1;
    this.#bytes += bytes;
  }

  remove(bytes: number): void {
    this.#calls -= 1;
    this.#bytes -= bytes;
  }
}

/** What the channels of one port share. */
interface Port extends PortChannelsOptions {
  readonly channels: Map<number, PortChannel>;
  readonly stamp: Stamp;
  readonly requests: OpenRequests;
  /** Those of `requests` that are reads of the application. */
  readonly reads: OpenRequests;
}

export class PortChannels {
  readonly #port: Port;
  /** Parts of large results, and their responses, that wait for a later iteration of the event loop. They still occupy the window. */
  readonly #backlog: FromListener[] = [];
  /** The key-values of large results that were decoded in this iteration. */
  #decoded = 0;
  #last = 0;
  /** The bytes of the shared window for which no credit is returned yet. */
  #arrivedBytes = 0;
  /** The same for each window of results. */
  readonly #arrivedParts = new Map<WindowName, number>();
  #isStopped = false;

  constructor(options: PortChannelsOptions) {
    const { maxCalls = PORT_CALLS_MAX, maxBytes = LARGEST_LIMITS.portRequestsBytes } = options;
    this.#port = {
      ...options,
      channels: new Map(),
      stamp: stampOf(options.memberId),
      requests: new OpenRequests(maxCalls, maxBytes),
      reads: new OpenRequests(READS_SHARE * maxCalls, READS_SHARE * maxBytes),
    };
  }

  open(identity: Identity | undefined): RetirableChannel {
    const channel = new PortChannel(this.#port, ++this.#last, identity);
    if (this.#isStopped) channel.end("STOPPED");
    return channel;
  }

  receive(message: FromListener): void {
    if (this.#mustWait(message)) this.#backlog.push(message);
    else this.#deliver(message);
  }

  /** To decode a whole window of short key-values at once would block the application. */
  #mustWait(message: FromListener): boolean {
    if (message[0] === "part") return isSliced(message[3]) && this.#decoded >= CONVERTED_AT_ONCE_MAX;
    return message[0] === "response" && this.#backlog.some((part) => part[1] === message[1] && part[2] === message[2]);
  }

  #countDecoded(part: Part): void {
    if (this.#decoded === 0) {
      this.#port.clock.defer(() => {
        this.#decoded = 0;
        for (const message of this.#backlog.splice(0)) this.receive(message);
      });
    }
    this.#decoded += part.count;
  }

  #deliver(message: FromListener): void {
    if (message[0] === "response" || message[0] === "error") {
      this.#port.requests.remove(message[3]);
      if (message[5] === "read") this.#port.reads.remove(message[3]);
    } else if (message[0] === "events") this.#arrived(message[3]);
    this.#port.channels.get(message[1])?.receive(message);
    if (message[0] === "part") this.#partArrived(message[3], message[4]);
  }

  #arrived(bytes: number): void {
    const { clock, send, windowBytes = SHARED_WINDOW_BYTES } = this.#port;
    const dueBytes = windowBytes * CREDIT_SHARE;
    const wasDue = this.#arrivedBytes >= dueBytes;
    this.#arrivedBytes += bytes;
    if (wasDue || this.#arrivedBytes < dueBytes) return;
    // Not at once: while a port has messages, Node.js delivers up to a thousand before it runs a timer.
    clock.defer(() => {
      send(["arrived", this.#arrivedBytes]);
      this.#arrivedBytes = 0;
    });
  }

  /** The channel has decoded the part. The credit waits, as in `#arrived`. */
  #partArrived(window: WindowName, part: Part): void {
    const { clock, send } = this.#port;
    if (isSliced(window)) this.#countDecoded(part);
    const before = this.#arrivedParts.get(window);
    this.#arrivedParts.set(window, (before ?? 0) + part.bytes.length);
    detachBuffer(new Uint8Array(part.bytes.buffer));
    if (before !== undefined) return;
    clock.defer(() => {
      send(["partArrived", window, this.#arrivedParts.get(window)!]);
      this.#arrivedParts.delete(window);
    });
  }

  /** The member has stopped. All calls and watches fail with `STOPPED`, now and later. */
  stop(): void {
    this.#isStopped = true;
    // The result of a write has arrived whole, and its caller must learn it.
    for (const message of this.#backlog.splice(0))
      if (message[3] === "write" || message[5] === "other") this.#deliver(message);
    for (const channel of [...this.#port.channels.values()]) channel.end("STOPPED");
  }
}

const isSliced = (window: WindowName): boolean => window === "large" || window === "write";

class PortChannel implements RetirableChannel {
  readonly #port: Port;
  readonly #id: number;
  readonly #calls: PendingCalls<undefined>;
  /** By the number of their call. */
  readonly #parts = new Map<number, ReceivedChunks>();
  readonly #watching = new Map<number, WatchReceiver>();
  readonly #closed = Promise.withResolvers<void>();
  readonly closed: Promise<void> = this.#closed.promise;
  #lastWatch = 0;
  #endedWith: EndCode | undefined;

  constructor(port: Port, id: number, identity: Identity | undefined) {
    this.#port = port;
    this.#id = id;
    this.#calls = new PendingCalls({
      clock: port.clock,
      maxCalls: Infinity,
      maxBytes: Infinity,
      // The member's own error says more than a timeout here, so it gets more time to arrive.
      graceMs: 400,
      givenUp: ({ number }) => {
        this.#parts.delete(number);
        port.send(["cancel", id, number]);
      },
    });
    port.channels.set(id, this);
    port.send(["open", id, identity]);
  }

  call<Q extends Request>(request: Q, options: CallOptions): Promise<Response<ResultOf<Q>>> {
    return new Promise<Response>((resolve, reject) => {
      if (this.#endedWith !== undefined) throw endError(this.#endedWith);
      const port = this.#port;
      const body = encodeRequest(request);
      const kind = kindOf(request, options);
      const hasRoom = port.requests.hasRoom(body.length) && (kind !== "read" || port.reads.hasRoom(body.length));
      if (!hasRoom) throw new StoreError("TOO_MANY_REQUESTS");
      const call = this.#calls.add(request, options, 0, undefined, resolve, reject);
      port.requests.add(body.length);
      if (kind === "read") port.reads.add(body.length);
      const bytes = own(body);
      const { timeoutMs, operation } = options;
      port.send(["call", this.#id, call.number, bytes, timeoutMs, operation, kind], transferOf(bytes));
      this.#calls.sent(call);
    }) as Promise<Response<ResultOf<Q>>>;
  }

  watch(receiver: WatchReceiver, options: WatchStreamOptions = {}): WatchStream {
    const { clock, send } = this.#port;
    const code = this.#endedWith;
    if (code !== undefined) {
      clock.defer(() => receiver.ended(endError(code)));
      return { request() {}, consumed() {}, close() {} };
    }
    const stream = ++this.#lastWatch;
    this.#watching.set(stream, receiver);
    send(["watch", this.#id, stream, options]);
    const { windowBytes = WATCH_WINDOW_BYTES } = options;
    let readBytes = 0;
    return {
      request: (request) => send(["watchRequest", this.#id, stream, own(encodeWatchRequest(request))]),
      consumed: (bytes) => {
        readBytes += bytes;
        if (readBytes < windowBytes * CREDIT_SHARE) return;
        send(["consumed", this.#id, stream, readBytes]);
        readBytes = 0;
      },
      close: () => {
        if (this.#watching.delete(stream)) send(["unwatch", this.#id, stream]);
      },
    };
  }

  receive(message: FromListener): void {
    const number = message[2];
    if (message[0] === "events") {
      this.#watching
        .get(number)
        ?.receive(decodeWatchResponse(message[4], this.#port.stamp, 0, "short key-values"), message[3]);
    } else if (message[0] === "ended") {
      const receiver = this.#watching.get(number);
      this.#watching.delete(number);
      receiver?.ended(fromPlainError(message[3]) as StoreError);
    } else {
      const call = this.#calls.get(number);
      // The caller has given up.
      if (call === undefined) return;
      if (message[0] === "part") {
        const parts = this.#parts.get(number) ?? new ReceivedChunks();
        this.#parts.set(number, parts);
        parts.add(message[4].list, message[4].bytes, call.options.inPlace);
        return;
      }
      this.#calls.end(call);
      if (message[0] === "response") call.resolve(this.#responseOf(number, message[4]));
      else call.reject(fromPlainError(message[4]));
    }
  }

  #responseOf(number: number, bytes: Uint8Array): Response {
    const response = decodeResponse(bytes, this.#port.stamp, 0, "short key-values");
    const parts = this.#parts.get(number);
    if (parts === undefined) return response;
    this.#parts.delete(number);
    return responseOf(response.header, parts.complete(response.result));
  }

  close(): void {
    this.end("CANCELLED");
  }

  retire(): void {
    if (this.#endedWith === undefined) this.end("CONNECTION_LOST");
  }

  /** Only a retired channel still waits for the responses to writes that are not safe to retry. */
  end(code: EndCode): void {
    if (this.#endedWith === "CANCELLED") return;
    this.#endedWith = code;
    const watching = [...this.#watching];
    this.#watching.clear();
    for (const [stream, receiver] of watching) {
      this.#port.send(["unwatch", this.#id, stream]);
      receiver.ended(endError(code));
    }
    const { message } = endError(code);
    this.#calls.giveUpAll(code, { message }, code === "CONNECTION_LOST" ? isSafeToRetry : undefined);
    if (this.#calls.size === 0) this.#release();
    else this.#calls.onEmpty = () => this.#release();
    this.#closed.resolve();
  }

  #release(): void {
    this.#calls.stop();
    if (this.#port.channels.delete(this.#id)) this.#port.send(["close", this.#id]);
  }
}

function kindOf(request: Request, { isForLock }: CallOptions): CallKind {
  if (!isRead(request)) return "other";
  return isForLock === true ? "lock read" : "read";
}

type EndCode = "STOPPED" | "CANCELLED" | "CONNECTION_LOST";

function endError(code: EndCode): StoreError {
  if (code === "STOPPED") return new StoreError(code);
  return new StoreError(code, { message: code === "CANCELLED" ? CLOSED : `quorate: ${RETIRED}` });
}
