/** A handler of one of etcd's calls serves both listeners, gRPC and the JSON gateway. */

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
  /** The version of etcd's API that the client names, such as "3.7", or "unknown". */
  readonly apiVersion: string;
  /** The header `user-agent`, or "". */
  readonly userAgent: string;
  readonly identity: Identity;
  /** The caller's "host:port". */
  readonly remote: string;
  /** The memory of the caller's connection. */
  readonly account: MemoryAccount;
  /** The call is a stream of lease keep-alives. See `KEEP_ALIVE_BYTES`. */
  readonly isKeepAlive: boolean;
}

/** A large answer in parts. Each part is encoded when it is taken. */
export interface AnswerParts {
  /** The memory that the response takes until its last part is encoded. */
  readonly cost: number;
  protobuf(): Iterable<Uint8Array>;
  json(): Iterable<string>;
}

/** One request and one answer. `signal` is set only if `isLong`. */
export interface Unary<Q, A> {
  readonly method: Method<Q, A>;
  /**
   * True if `answer` must learn that the caller has given up. Other calls get no signal, because making one costs more
   * than a put.
   */
  isLong?(request: Q): boolean;
  answer(request: Q, caller: Caller, signal: AbortSignal | undefined): Promise<A>;
  /** The answer if it is ready at once. After `undefined`, the listener calls `answer`. */
  answerNow?(request: Q, caller: Caller): A | undefined;
  /** Set for a large answer. The listener encodes each part in a turn of its own. */
  inParts?(answer: A): AnswerParts | undefined;
  /** The request in quorate's own form, if there is one. The status of an error depends on this request. */
  own?(request: Q): Request;
}

/** The caller's side of a stream. After `end` or `Serving.cancelled`, its methods do nothing. */
export interface ServerStream<A> extends Caller {
  /** False if the caller reads too slowly. `Serving.writable()` is called when the caller can take more. */
  readonly writable: boolean;
  send(answer: A): void;
  /** Ends the stream, with an error or successfully. */
  end(error?: unknown): void;
}

/** The handler's side of a stream. */
export interface Serving<Q> {
  receive(request: Q): void;
  /** The caller sends no more requests, but may still read answers. */
  halfClosed(): void;
  /** The caller can take more again, after `ServerStream.writable` was false. */
  writable(): void;
  /** The caller is gone, or has sent a malformed request. */
  cancelled(): void;
}

export interface Streaming<Q, A> {
  readonly method: Method<Q, A>;
  open(call: ServerStream<A>): Serving<Q>;
}

export type GrpcHandler<Q = unknown, A = unknown> = Unary<Q, A> | Streaming<Q, A>;

export const isStreaming = (handler: GrpcHandler): handler is Streaming<unknown, unknown> => "open" in handler;

/** One request and many answers. Each answer is made when the caller has read enough of those before. */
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
