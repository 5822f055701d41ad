/** A channel: a client's connection to one server, over a socket or in process. */
import type { Abortable } from "../base/abort.ts";
import { StoreError } from "../base/errors.ts";
import type { MemberId } from "../base/ids.ts";
import type { RangeRequest, Request } from "./requests.ts";
import type { RangeResult, Response, ResultOf } from "./responses.ts";
import type { ObserveRequest, WatchRequest, WireWatchResponse } from "./watch.ts";

/**
 * Identifies a client's write for deduplication. A write that is sent twice with the same id is applied once (thesis
 * 6.3; docs/internals/spec/member.md#exactly-once-writes).
 */
export interface OperationId {
  /** The client's id, from the response to a `register` request. */
  readonly clientId: number;
  /** The write's sequence number, starting at 1. */
  readonly sequence: number;
  /** The client no longer needs the results of its writes below this sequence number. */
  readonly lowestUnacknowledged: number;
}

/** The leader that a member follows. If two members report different leaders, the higher term wins. */
export interface LeaderChange {
  readonly term: number;
  /** Undefined if the member knows no leader. */
  readonly member: MemberId | undefined;
}

export interface CallOptions {
  /** The server-side timeout in milliseconds. After it, the server responds with an error. */
  readonly timeoutMs: number;
  readonly signal?: Abortable | undefined;
  /** Set for an exactly-once write. Without it, each attempt may be applied, as in etcd. */
  readonly operation?: OperationId | undefined;
  /**
   * The encoded request, if it came over a socket. These bytes go into the log unchanged, and are valid only in this
   * iteration of the event loop.
   */
  readonly encoded?: Uint8Array | undefined;
  /** Set if an etcd client has sent the request. It does not retry a lock, so the member holds it during a lock delay. */
  readonly asEtcd?: boolean | undefined;
  /** Set only by the member, for its own reads of lock queues. They do not wait in the budget of reads. */
  readonly isUrgent?: boolean | undefined;
  /** Set by the client if a lock depends on the call. Its result does not wait behind long results. */
  readonly isForLock?: boolean | undefined;
  /** The caller keeps no bytes of the result. So its key-values may be views of a larger buffer, which saves their copies. */
  readonly inPlace?: boolean | undefined;
}

export interface WatchStreamOptions {
  /**
   * If the member has had no leader for some time, it rejects or cancels the watch with `NO_LEADER` (etcd-semantics
   * 4.10).
   */
  readonly requireLeader?: boolean | undefined;
  /**
   * Set if an etcd client reads the watch. Progress is then reported only when etcd would report it, and a watcher
   * that keeps up gets each revision in a response of its own. With the default retention, a watcher survives
   * automatic compactions that dropped none of its changes.
   */
  readonly asEtcd?: boolean | undefined;
  /**
   * Watchers without `progressNotify` get a progress notification if automatic compaction would otherwise pass the
   * revision at which their client resumes (docs/internals/design/memory.md#etcds-watches).
   */
  readonly unrequestedProgress?: boolean | undefined;
  /** The flow control window: how many bytes the server may send before the client has consumed them. */
  readonly windowBytes?: number | undefined;
}

/** Receives the messages of a watch stream. No method is called before `Channel.watch` has returned. */
export interface WatchReceiver {
  /** The message occupies `bytes` of the window until `WatchStream.consumed` releases them. */
  receive(response: WireWatchResponse, bytes: number): void;
  /** Called once when the stream terminates, except after `WatchStream.close`. */
  ended(error: StoreError): void;
}

/** A channel can have many streams, and a stream many watchers. */
export interface WatchStream {
  request(request: WatchRequest): void;
  consumed(bytes: number): void;
  close(): void;
}

export const WATCH_WINDOW_BYTES: number = 1 << 20;

export interface WatchSender {
  /** Backpressure: false if events must wait until `ServedWatch.resume`. Other messages may always be sent. */
  readonly writable: boolean;
  send(response: WireWatchResponse): void;
  ended(error: StoreError): void;
}

/** The listener calls `resume` once the sender is writable again. */
export interface ServedWatch {
  request(request: WatchRequest | ObserveRequest): void;
  resume(): void;
  close(): void;
}

/** The error message for calls after `Channel.close`. */
export const CLOSED = "quorate: the client is closed";

export interface Channel {
  /**
   * Rejects with a `StoreError` whose `outcome` covers only this attempt: "rejected" if the request was never sent or
   * the server rejected it, "unknown" if the connection closed before the response.
   */
  call<Q extends Request>(request: Q, options: CallOptions): Promise<Response<ResultOf<Q>>>;
  /**
   * Only in-process channels have this method. It serves a serializable read of one key synchronously, or returns
   * `undefined` if the caller must use `call`. Throws the errors of `call`.
   */
  handleNow?(request: RangeRequest): Response<RangeResult> | undefined;
  /** Never throws: the receiver gets the errors. */
  watch(receiver: WatchReceiver, options?: WatchStreamOptions): WatchStream;
  /** Resolves once the channel can carry no more calls. Never rejects. */
  readonly closed: Promise<void>;
  close(): void;
}

export interface RetirableChannel extends Channel {
  /**
   * Drains the channel. Call this when the client switches to another member. Watches, and calls that are safe to retry
   * there, fail with `CONNECTION_LOST`. The channel waits for all other writes, then closes.
   */
  retire(): void;
}

/** The reason for the errors of `RetirableChannel.retire`. */
export const RETIRED = "the client switched to another member";

/**
 * A member rejects a call while too many bytes of earlier responses wait on its connection. This error arrives behind
 * them, so a retry is likely to succeed.
 */
export function backlogged(): StoreError {
  const message = "quorate: too many large responses wait on this connection";
  return new StoreError("TOO_MANY_REQUESTS", { message, details: { reason: "backlog" } });
}

export function isBacklogged({ code, details }: StoreError): boolean {
  return code === "TOO_MANY_REQUESTS" && details.reason === "backlog";
}
