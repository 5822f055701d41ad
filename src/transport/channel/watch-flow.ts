/**
 * Credit-based flow control (backpressure) of one watch stream, on the server. The client grants a window of bytes, and
 * returns credit for the bytes that it has read. While the window is exhausted, no events are sent. So a client that
 * does not read costs little memory.
 */
import { StoreError } from "../../base/errors.ts";
import {
  type ServedWatch,
  WATCH_WINDOW_BYTES,
  type WatchSender,
  type WatchStreamOptions,
} from "../../protocol/channel.ts";
import type { WatchId, WireWatchResponse } from "../../protocol/watch.ts";
import { type MemoryAccount, unlimitedAccount } from "../memory-budget.ts";

type ServedRequest = Parameters<ServedWatch["request"]>[0];

/** The maximum number of requests that are queued until the window and the connection have capacity again. */
const WAITING_MAX = 1_024;
/** The maximum number of watchers per stream. */
const WATCHERS_MAX = 16_384;
/** The memory of a stream, and of a watcher besides its keys. */
const STREAM_BYTES = 1_536;
const WATCHER_BYTES = 512;
/** The memory of a queued request. */
const WAITING_BYTES = 64;

export interface WatchFlowHost {
  /** Is charged for the stream and its watchers. Default: no limit. */
  readonly account?: MemoryAccount | undefined;
  open(sender: WatchSender): ServedWatch;
  /** Sends the message, and returns how many bytes of the window it has used. */
  deliver(response: WireWatchResponse): number;
  /**
   * False while too many bytes are queued in the connection. When there is capacity again, the host calls
   * `WatchFlow.resume()`.
   */
  hasCapacity(): boolean;
  /**
   * Like `hasCapacity`, but requests do not wait for it. So a watcher is created before the calls that follow it.
   * Default: true.
   */
  admitsEvents?(): boolean;
  ended(error: StoreError): void;
}

export class WatchFlow {
  readonly #host: WatchFlowHost;
  readonly #windowBytes: number;
  readonly #served: ServedWatch;
  #left: number;
  #waiting: ServedRequest[] = [];
  #ended = false;
  readonly #account: MemoryAccount;
  #chargedBytes = 0;
  /** The costs of the create requests that have no response yet, in order. */
  readonly #creating: number[] = [];
  /** The costs of the watchers, by their ids. */
  readonly #costs = new Map<WatchId, number>();

  constructor(host: WatchFlowHost, { windowBytes = WATCH_WINDOW_BYTES }: WatchStreamOptions) {
    this.#host = host;
    this.#windowBytes = windowBytes;
    this.#left = windowBytes;
    this.#account = host.account ?? unlimitedAccount();
    this.#charge(STREAM_BYTES);
    const flow = this;
    this.#served = host.open({
      get writable() {
        return flow.#writable;
      },
      send: (response) => {
        if (this.#ended) return;
        if (response.created || response.canceled) this.#count(response);
        this.#left -= host.deliver(response);
      },
      ended: (error) => this.#end(error),
    });
  }

  /** A compacted watcher keeps its id and its memory until the client cancels it. */
  #count({ created, canceled, compactRevision, watchId }: WireWatchResponse): void {
    if (created) {
      const cost = this.#creating.shift() ?? 0;
      if (canceled) this.#charge(-cost);
      else this.#costs.set(watchId, cost);
    } else if (compactRevision === 0) {
      this.#charge(-(this.#costs.get(watchId) ?? 0));
      this.#costs.delete(watchId);
    }
  }

  #charge(bytes: number): void {
    this.#chargedBytes += bytes;
    this.#account.buffer(bytes);
  }

  request(given: ServedRequest): void {
    if (this.#ended) return;
    const request = withOwnKeys(given);
    const cost = costOf(request);
    if (cost > 0 && !this.#account.hasCapacity(cost)) {
      this.#reject();
      return;
    }
    this.#charge(cost);
    if (request.kind === "create") this.#creating.push(cost);
    if (this.#waiting.length === 0 && this.#takesRequests) this.#forward(request);
    else if (this.#waiting.length >= WAITING_MAX) this.#reject();
    else {
      this.#waiting.push(request);
      this.#charge(WAITING_BYTES);
    }
  }

  /** Returns false if the client returns more credit than it was sent bytes. */
  consumed(bytes: number): boolean {
    this.#left += bytes;
    if (this.#left > this.#windowBytes) return false;
    this.resume();
    return true;
  }

  resume(): void {
    while (this.#waiting.length > 0 && this.#takesRequests) {
      this.#charge(-WAITING_BYTES);
      this.#forward(this.#waiting.shift()!);
    }
    if (this.#writable) this.#served.resume();
  }

  /** The client has disconnected, or has closed the stream. */
  close(): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#waiting = [];
    this.#charge(-this.#chargedBytes);
    this.#served.close();
  }

  get #takesRequests(): boolean {
    return !this.#ended && this.#left > 0 && this.#host.hasCapacity();
  }

  get #writable(): boolean {
    return this.#takesRequests && (this.#host.admitsEvents?.() ?? true);
  }

  #forward(request: ServedRequest): void {
    if (request.kind === "create" && this.#costs.size >= WATCHERS_MAX) this.#reject();
    else this.#served.request(request);
  }

  #reject(): void {
    this.#served.close();
    this.#end(new StoreError("TOO_MANY_REQUESTS"));
  }

  #end(error: StoreError): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#waiting = [];
    this.#charge(-this.#chargedBytes);
    this.#host.ended(error);
  }
}

/** Copies the keys: a key may be a view of a much larger message, and would retain all of it. */
function withOwnKeys(request: ServedRequest): ServedRequest {
  if (request.kind === "observe") return { ...request, name: new Uint8Array(request.name) };
  if (request.kind !== "create") return request;
  const { key, rangeEnd } = request;
  return {
    ...request,
    key: new Uint8Array(key),
    ...(rangeEnd === undefined ? {} : { rangeEnd: new Uint8Array(rangeEnd) }),
  };
}

/** The member keeps a watcher's keys about twice. */
function costOf(request: ServedRequest): number {
  if (request.kind === "observe") return WATCHER_BYTES + 2 * request.name.length;
  return request.kind === "create" ? WATCHER_BYTES + 2 * (request.key.length + (request.rangeEnd?.length ?? 0)) : 0;
}
