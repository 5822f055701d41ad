/** The handler interfaces for etcd's gRPC methods. One handler serves both gRPC and the JSON gateway. */

import type { Method } from "../../protocol/etcd/messages.ts";
import type { Identity } from "../../protocol/identity.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Result } from "../../protocol/responses.ts";
import type { MemoryAccount } from "../../transport/memory-budget.ts";

export interface Caller {
  readonly timeoutMs: number;
  /** Fail instead of waiting if there is no leader: etcd's `hasleader`. */
  readonly requireLeader: boolean;
  /** The call came through the gateway, whose clients cannot send another request once their body has ended. */
  readonly isGateway: boolean;
  /** The etcd API version that the client reports, such as "3.7", or "unknown". */
  readonly apiVersion: string;
  /** The `user-agent` header, or "". */
  readonly userAgent: string;
  readonly identity: Identity;
  /** The memory account of the caller's connection. */
  readonly account: MemoryAccount;
  /** The call is a stream of lease keep-alives. See `KEEP_ALIVE_BYTES`. */
  readonly isKeepAlive: boolean;
}

/** A large response in chunks. Each chunk is encoded on demand. */
export interface ChunkedResponse {
  readonly result: Result;
  /** The memory that the response takes until its last chunk is encoded. */
  readonly cost: number;
  /** Yields after each chunk, and returns all of them. */
  protobuf(): Generator<undefined, readonly Uint8Array[], undefined>;
  /** The chunks can be iterated several times. They keep little more than `cost` alive, so they may wait for a client. */
  json(): Promise<Iterable<string>>;
}

/** One request and one response. `signal` is set only if `isLongRunning`. */
export interface Unary<Q, A> {
  readonly method: Method<Q, A>;
  /**
   * True if `handle` must be notified when the caller cancels. Other calls get no signal, because creating one costs
   * more than a put.
   */
  isLongRunning?(request: Q): boolean;
  handle(request: Q, caller: Caller, signal: AbortSignal | undefined): Promise<A>;
  /** The fast path: the response, if it is available synchronously. After `undefined`, the listener calls `handle`. */
  handleNow?(request: Q, caller: Caller): A | undefined;
  /** Defined for a large response. The listener encodes one chunk per event loop iteration. */
  inChunks?(response: A): ChunkedResponse | undefined;
  /** The request in quorate's own form, if there is one. The gRPC status of an error depends on this request. */
  nativeRequest?(request: Q): Request;
}

/** The caller's side of a stream. After `end` or `StreamHandler.cancelled`, its methods do nothing. */
export interface ServerStream<A> extends Caller {
  /**
   * Backpressure: false if the caller reads too slowly. `StreamHandler.writable()` is called when the caller can take more.
   */
  readonly writable: boolean;
  send(response: A): void;
  /** Ends the stream, with an error or successfully. */
  end(error?: unknown): void;
}

/** The handler's side of a stream. */
export interface StreamHandler<Q> {
  receive(request: Q): void;
  /** The caller sends no more requests, but may still read responses. */
  halfClosed(): void;
  /** The caller can take more again, after `ServerStream.writable` was false. */
  writable(): void;
  /** The caller has cancelled or disconnected, or has sent a malformed request. */
  cancelled(): void;
}

export interface Streaming<Q, A> {
  readonly method: Method<Q, A>;
  open(call: ServerStream<A>): StreamHandler<Q>;
}

export type GrpcHandler<Q = unknown, A = unknown> = Unary<Q, A> | Streaming<Q, A>;

export const isStreaming = (handler: GrpcHandler): handler is Streaming<unknown, unknown> => "open" in handler;

/**
 * Server streaming: one request and many responses. Each response is produced only when the caller has read enough of
 * the earlier ones.
 */
export function serverStreaming<Q, A>(
  method: Method<Q, A>,
  responses: (request: Q, caller: Caller, signal: AbortSignal) => AsyncGenerator<A, void, undefined>,
): Streaming<Q, A> {
  return {
    method,
    open(call) {
      const cancellation = new AbortController();
      let hasRequest = false;
      let resume = (): void => {};
      const run = async (request: Q): Promise<void> => {
        for await (const response of responses(request, call, cancellation.signal)) {
          if (cancellation.signal.aborted) return;
          call.send(response);
          while (!call.writable && !cancellation.signal.aborted) {
            await new Promise<void>((resolve) => {
              resume = resolve;
            });
          }
        }
      };
      return {
        receive(request) {
          if (hasRequest) return;
          hasRequest = true;
          run(request).then(
            () => call.end(),
            (error) => call.end(error),
          );
        },
        halfClosed() {},
        writable: () => resume(),
        cancelled() {
          cancellation.abort();
          resume();
        },
      };
    },
  };
}
