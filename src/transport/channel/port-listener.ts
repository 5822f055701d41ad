/** The member's end of the port to the application's thread (port-messages.ts). */

import { Cancellation, onceAborted } from "../../base/abort.ts";
import { lateAfter } from "../../base/adaptive-lifo.ts";
import { StoreError } from "../../base/errors.ts";
import type { MemberId } from "../../base/ids.ts";
import { NumberMap } from "../../base/number-map.ts";
import type { Clock } from "../../platform/clock.ts";
import { LARGEST_LIMITS } from "../../platform/limits.ts";
import type { CallOptions, ServedWatch, WatchSender, WatchStreamOptions } from "../../protocol/channel.ts";
import { bytesIn, isLong } from "../../protocol/chunked-results.ts";
import type { Chunk } from "../../protocol/chunks.ts";
import {
  decodeRequest,
  decodeWatchRequest,
  encodeResponse,
  encodeWatchResponse,
  type Stamp,
} from "../../protocol/codec.ts";
import type { Identity } from "../../protocol/identity.ts";
import { ruleOf } from "../../protocol/request-table.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Response, Result } from "../../protocol/responses.ts";
import type { WireWatchResponse } from "../../protocol/watch.ts";
import {
  type CallMessage,
  type FromListener,
  own,
  type Send,
  stampOf,
  type ToListener,
  toPlainError,
  transferOf,
  type WindowName,
} from "./port-messages.ts";
import { type ResultTransfer, ResultWindow } from "./result-window.ts";
import { SHARED_WINDOW_BYTES, SharedWindow, type SharedWindowHost } from "./shared-window.ts";
import type { WatchFlow } from "./watch-flow.ts";

/** The result of a read up to this size crosses the port at once, in its response. */
const UNSPLIT_BYTES_MAX = 16 << 10;

/** What the listener needs of its member. Without an identity, a caller has all permissions. */
export interface PortMember {
  readonly id: MemberId;
  readonly clock: Clock;
  /** The response shares its bytes with the member's state. */
  handle(request: Request, call: CallOptions, identity?: Identity): Promise<Response>;
  /** See `Service.retain`. */
  retain(result: Result): (() => void) | undefined;
  watch(sender: WatchSender, options: WatchStreamOptions, identity?: Identity): ServedWatch;
}

interface Served {
  readonly identity: Identity | undefined;
  /** Only for reads, and for requests that may wait for others. The member finishes all other requests anyway. */
  readonly cancellable: NumberMap<Cancellation>;
  readonly streams: Map<number, WatchFlow>;
}

/** In bytes. */
interface WindowSizes {
  /** The size of the shared window. Both ends must have the same. */
  readonly windowBytes?: number | undefined;
  /** The size of each window for results. */
  readonly resultsBytes?: number | undefined;
}

/** Responds to each call exactly once, also to a cancelled one. */
export class PortListener {
  readonly #member: PortMember;
  readonly #stamp: Stamp;
  readonly #send: Send<FromListener>;
  readonly #window: SharedWindow;
  readonly #results: Readonly<Record<WindowName, ResultWindow>>;
  readonly #served = new Map<number, Served>();
  /** The watch response that was sent last. */
  #last: { readonly response: WireWatchResponse; readonly encoded: Uint8Array } | undefined;

  constructor(member: PortMember, send: Send<FromListener>, sizes: WindowSizes = {}) {
    const { windowBytes = SHARED_WINDOW_BYTES, resultsBytes = LARGEST_LIMITS.portResultsBytes } = sizes;
    this.#member = member;
    this.#stamp = stampOf(member.id);
    this.#send = send;
    this.#window = new SharedWindow(member.clock, windowBytes);
    this.#results = {
      small: new ResultWindow(resultsBytes, member.clock),
      large: new ResultWindow(resultsBytes, member.clock),
      lock: new ResultWindow(resultsBytes, member.clock),
      write: new ResultWindow(Infinity, member.clock),
    };
  }

  receive(message: ToListener): void {
    if (message[0] === "arrived") {
      this.#last = undefined;
      this.#window.release(message[1]);
      return;
    }
    if (message[0] === "partArrived") {
      this.#results[message[1]].release(message[2]);
      return;
    }
    const id = message[1];
    if (message[0] === "open") {
      this.#served.set(id, { identity: message[2], cancellable: new NumberMap(), streams: new Map() });
      return;
    }
    const served = this.#served.get(id);
    if (served === undefined) return;
    const { cancellable, streams } = served;
    switch (message[0]) {
      case "close":
        this.#served.delete(id);
        closeServed(served);
        break;
      case "call":
        void this.#call(served, message);
        break;
      case "cancel":
        cancellable.get(message[2])?.abort(cancelled);
        break;
      case "watch":
        this.#watch(served, message);
        break;
      case "watchRequest":
        streams.get(message[2])?.request(decodeWatchRequest(message[3]));
        break;
      case "consumed":
        streams.get(message[2])?.consumed(message[3]);
        break;
      case "unwatch":
        streams.get(message[2])?.close();
        streams.delete(message[2]);
        break;
    }
  }

  /** Closes all channels. */
  close(): void {
    for (const served of this.#served.values()) closeServed(served);
    this.#served.clear();
  }

  async #call({ identity, cancellable }: Served, message: CallMessage): Promise<void> {
    const [, id, number, body, timeoutMs, operation, kind] = message;
    try {
      const request = decodeRequest(body);
      const signal = kind !== "other" || ruleOf(request, "waits") ? new Cancellation() : undefined;
      if (signal !== undefined) cancellable.set(number, signal);
      const lateAt = kind === "other" ? Infinity : lateAfter(this.#member.clock.now(), timeoutMs);
      const response = await this.#member.handle(request, { timeoutMs, operation, signal }, identity);
      const { header, result } = response;
      if (kind !== "other" && bytesIn(result) > UNSPLIT_BYTES_MAX)
        await this.#sendInParts(message, response, signal!, lateAt);
      else if (isLong(result)) {
        // The result of a write never waits. It has chunks only so that the application can decode it in slices.
        const finish = (rest: Result): void => this.#respond(message, { header, result: rest });
        this.#results.write.send({ result, sendChunk: this.#chunkSender(message, "write"), finish });
      } else this.#respond(message, response);
    } catch (error) {
      this.#send(["error", id, number, body.length, toPlainError(error), kind]);
    }
    cancellable.delete(number);
  }

  #respond(call: CallMessage, response: Response): void {
    const [, id, number, body, , , kind] = call;
    const bytes = own(encodeResponse(response, this.#stamp));
    this.#send(["response", id, number, body.length, bytes, kind], transferOf(bytes));
  }

  #chunkSender([, id, number]: CallMessage, window: WindowName): ResultTransfer["sendChunk"] {
    return (list: number, { count, keyValues: bytes }: Chunk) =>
      this.#send(["part", id, number, window, { list, count, bytes }], bytes.buffer);
  }

  /** Rejects if the caller gives up first. The rest of the result then takes no memory, and delays no other. */
  async #sendInParts(
    call: CallMessage,
    { header, result }: Response,
    signal: Cancellation,
    lateAt: number,
  ): Promise<void> {
    if (signal.aborted) throw signal.reason;
    const kind = call[6];
    const release = this.#member.retain(result);
    const size = release === undefined ? "small" : "large";
    const name = kind === "lock read" ? "lock" : size;
    const rest = Promise.withResolvers<Result>();
    const transfer: ResultTransfer = { result, lateAt, sendChunk: this.#chunkSender(call, name), finish: rest.resolve };
    onceAborted(signal, () => {
      this.#results[name].drop([transfer]);
      rest.reject(signal.reason);
    });
    try {
      this.#results[name].send(transfer);
      this.#respond(call, { header, result: await rest.promise });
    } finally {
      release?.();
    }
  }

  #watch({ identity, streams }: Served, [, id, number, options]: Extract<ToListener, { 0: "watch" }>): void {
    const host: SharedWindowHost = {
      open: (sender) => this.#member.watch(sender, options, identity),
      deliver: (response, bytes) => this.#sendEvents(id, number, bytes, response),
      ended: (error) => {
        streams.delete(number);
        this.#send(["ended", id, number, toPlainError(error)]);
      },
    };
    streams.set(number, this.#window.open(host, options));
  }

  /** In a fan-out, the messages share one encoding. It crosses the port once, and each watch decodes its own copy. */
  #sendEvents(id: number, number: number, bytes: number, response: WireWatchResponse): void {
    const last = this.#last;
    // After a transfer, the bytes are empty.
    if (last !== undefined && last.encoded.length > 0 && isSameEvents(last.response, response)) {
      this.#send(["events", id, number, bytes, last.encoded]);
      return;
    }
    const encoded = own(encodeWatchResponse(response, this.#stamp));
    this.#last = { response, encoded };
    this.#send(["events", id, number, bytes, encoded], transferOf(encoded));
  }
}

function closeServed({ cancellable, streams }: Served): void {
  for (const flow of streams.values()) flow.close();
  for (const cancel of cancellable.values()) cancel.abort(cancelled);
}

const cancelled = (): StoreError => new StoreError("CANCELLED");

/** The hub gives the same objects to all watchers of a batch. A response with events has no other flag than `fragment`. */
function isSameEvents(a: WireWatchResponse, b: WireWatchResponse): boolean {
  const isShared = a.events === b.events && a.events.length > 0 && a.header === b.header;
  return isShared && a.watchId === b.watchId && a.fragment === b.fragment;
}
