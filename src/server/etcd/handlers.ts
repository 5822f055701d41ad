/** The handler interfaces for etcd's gRPC methods. One handler serves both gRPC and the JSON gateway. */

import type { Method } from "../../protocol/etcd/messages.ts";
import type { Identity } from "../../protocol/identity.ts";
import type { Request } from "../../protocol/requests.ts";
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
  /** The caller's "host:port". */
  readonly remote: string;
  /** The memory account of the caller's connection. */
  readonly account: MemoryAccount;
  /** The call is a stream of lease keep-alives. See `KEEP_ALIVE_BYTES`. */
  readonly isKeepAlive: boolean;
}

/** A large response in chunks. Each chunk is encoded on demand. */
export interface AnswerParts {
  /** The memory that the response takes until its last chunk is encoded. */
  readonly cost: number;
  protobuf(): Iterable<Uint8Array>;
  json(): Iterable<string>;
}

/** One request and one response. `signal` is set only if `isLong`. */
export interface Unary<Q, A> {
  readonly method: Method<Q, A>;
  /**
   * True if `answer` must be notified when the caller cancels. Other calls get no signal, because creating one costs
   * more than a put.
   */
  isLong?(request: Q): boolean;
  answer(request: Q, caller: Caller, signal: AbortSignal | undefined): Promise<A>;
  /** The fast path: the response, if it is available synchronously. After `undefined`, the listener calls `answer`. */
  answerNow?(request: Q, caller: Caller): A | undefined;
  /** Defined for a large response. The listener encodes one chunk per event loop iteration. */
  inParts?(answer: A): AnswerParts | undefined;
  /** The request in quorate's own form, if there is one. The gRPC status of an error depends on this request. */
  own?(request: Q): Request;
}

/** The caller's side of a stream. After `end` or `Serving.cancelled`, its methods do nothing. */
export interface ServerStream<A> extends Caller {
  /**
   * Backpressure: false if the caller reads too slowly. `Serving.writable()` is called when the caller can take more.
   */
  readonly writable: boolean;
  send(answer: A): void;
  /** Ends the stream, with an error or successfully. */
  end(error?: unknown): void;
}

/** The handler's side of a stream. */
export interface Serving<Q> {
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
  open(call: ServerStream<A>): Serving<Q>;
}

export type GrpcHandler<Q = unknown, A = unknown> = Unary<Q, A> | Streaming<Q, A>;

export const isStreaming = (handler: GrpcHandler): handler is Streaming<unknown, unknown> => "open" in handler;

/**
 * Server streaming: one request and many responses. Each response is produced only when the caller has read enough of
 * the earlier ones.
 */
export function streamed<Q, A>(
  method: Method<Q, A>,
  answers: (request: Q, caller: Caller, signal: AbortSignal) => AsyncGenerator<A, void, undefined>,
): Streaming<Q, A> {
  return {
    method,
    open(call) {
      const gone = new AbortController();
      let isAsked = false;
      let resume = (): void => {};
      const run = async (request: Q): Promise<void> => {
        for await (const answer of answers(request, call, gone.signal)) {
          if (gone.signal.aborted) return;
          call.send(answer);
          while (!call.writable && !gone.signal.aborted) {
            await new Promise<void>((resolve) => {
              resume = resolve;
            });
          }
        }
      };
      return {
        receive(request) {
          if (isAsked) return;
          isAsked = true;
          run(request).then(
            () => call.end(),
            (error) => call.end(error),
          );
        },
        halfClosed() {},
        writable: () => resume(),
        cancelled() {
          gone.abort();
          resume();
        },
      };
    },
  };
}
