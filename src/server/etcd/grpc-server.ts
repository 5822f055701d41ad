/** The gRPC server. Each HTTP exchange is one call. */

import { deferred } from "../../base/deferred.ts";
import { StoreError } from "../../base/errors.ts";
import { FRONT_BYTES, framed, frontOf, MessageDeframer, percentEncoded } from "../../protocol/etcd/framing.ts";
import { GRPC, GrpcError } from "../../protocol/etcd/status.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Headers, HttpExchange } from "../../transport/http-exchange.ts";
import { requestCost } from "../../transport/memory-costs.ts";
import type { Service } from "../service.ts";
import { admitResponse, refusalFor } from "./errors.ts";
import {
  type AnswerParts,
  type Caller,
  type GrpcHandler,
  isStreaming,
  type ServerStream,
  type Serving,
  type Streaming,
  type Unary,
} from "./handlers.ts";
import { admitRequest, callerOf } from "./identity.ts";

const HEADERS: Headers = { "content-type": "application/grpc" };
const OK: Headers = { "grpc-status": "0" };
/** An error quotes this much of a path. A few compressed bytes can name a long path, and headers have no flow control. */
const QUOTED_PATH_MAX = 128;

export interface GrpcOptions {
  readonly service: Service;
  readonly handlers: readonly GrpcHandler[];
  readonly meter: { receivedBytes: number; sentBytes: number };
  /** The size limit for one message, in bytes. */
  readonly maxMessageBytes: number;
}

export class GrpcListener {
  readonly #o: GrpcOptions;
  readonly #byPath: ReadonlyMap<string, GrpcHandler>;
  /** Resolves when the previous large response has been sent. */
  #gathering: Promise<void> = Promise.resolve();

  constructor(options: GrpcOptions) {
    this.#o = options;
    this.#byPath = new Map(options.handlers.map((handler) => [handler.method.path, handler]));
  }

  serve(exchange: HttpExchange): void {
    const { path } = exchange.request;
    try {
      const handler = this.#byPath.get(path);
      if (handler === undefined) throw this.#unknown(path);
      const caller = callerOf(exchange, this.#o.service, handler, false);
      if (isStreaming(handler)) this.#stream(exchange, handler, caller);
      else this.#unary(exchange, handler, caller);
    } catch (error) {
      refuse(exchange, refusalFor(this.#o.service, exchange, error));
    }
  }

  /** The error messages match etcd's, because some clients depend on them. */
  #unknown(path: string): GrpcError {
    const [, service = "", method = ""] = path.slice(0, QUOTED_PATH_MAX).split("/");
    const isKnown = [...this.#byPath.keys()].some((known) => known.startsWith(`/${service}/`));
    const what = isKnown ? `unknown method ${method} for service ${service}` : `unknown service ${service}`;
    return new GrpcError(GRPC.UNIMPLEMENTED, what);
  }

  #deframer(caller: Caller): MessageDeframer {
    const { service, maxMessageBytes } = this.#o;
    return new MessageDeframer(maxMessageBytes, caller.account, (length) => admitRequest(service, caller, length));
  }

  #unary(exchange: HttpExchange, handler: Unary<unknown, unknown>, caller: Caller): void {
    let isAsked = false;
    let isGone = false;
    let gone: AbortController | undefined;
    let own: Request | undefined;
    const messages = this.#deframer(caller);
    const fail = (error: unknown, request?: Request): void =>
      refuse(exchange, refusalFor(this.#o.service, exchange, error, request));
    const send = (parts: readonly Uint8Array[]): void => {
      exchange.respond(200, HEADERS);
      for (const part of parts) this.#write(exchange, part);
      exchange.end(OK);
    };
    const answer = (value: unknown): void => {
      try {
        const parts = handler.inParts?.(value);
        if (parts === undefined) {
          const message = framed(handler.method.response.encode(value, FRONT_BYTES));
          // A write may have been applied. No client retries after this error.
          if (message.length > exchange.roomBytes) throw new StoreError("RESULT_TOO_LARGE", { outcome: "applied" });
          admitResponse(exchange, own, message.length);
          send([message]);
        } else {
          admitResponse(exchange, own, parts.cost);
          this.#gather(exchange, parts, () => isGone, send).catch(fail);
        }
      } catch (error) {
        fail(error);
      }
    };
    const ask = (bytes: Uint8Array): void => {
      if (isAsked) return;
      isAsked = true;
      const request = handler.method.request.decode(bytes);
      own = handler.own?.(request);
      try {
        const now = handler.answerNow?.(request, caller);
        if (now !== undefined) {
          answer(now);
          return;
        }
        if (handler.isLong?.(request) === true) gone = new AbortController();
        const answering = handler.answer(request, caller, gone?.signal);
        const cost = requestCost(own, bytes.length);
        exchange.account.hold(cost);
        answering.then(
          (value) => {
            exchange.account.hold(-cost);
            if (!isGone) answer(value);
          },
          (error) => {
            exchange.account.hold(-cost);
            fail(error, own);
          },
        );
      } catch (error) {
        fail(error, own);
      }
    };
    exchange.onData = (bytes) => {
      // Ignore an error in the bytes after the request, because the request may already have been applied.
      if (!isAsked) this.#take(messages, bytes, ask, (error) => own === undefined && fail(error));
      // A unary call has only one request.
      if (isAsked) messages.drop();
      exchange.consumed(bytes.length);
    };
    exchange.onEnd = () => {
      messages.drop();
      if (!isAsked) fail(new GrpcError(GRPC.INTERNAL, "grpc: a call without a message"));
    };
    exchange.onAbort = () => {
      isGone = true;
      messages.drop();
      gone?.abort();
    };
  }

  /**
   * Encodes a large response in chunks, and serves other calls in between. The message begins with its length, so it
   * can be sent only when all chunks are ready. Only one response is encoded at a time, to bound memory use.
   */
  async #gather(
    exchange: HttpExchange,
    parts: AnswerParts,
    isGone: () => boolean,
    send: (parts: readonly Uint8Array[]) => void,
  ): Promise<void> {
    const before = this.#gathering;
    const done = deferred<void>();
    this.#gathering = done.promise;
    const gathered: Uint8Array[] = [];
    let length = 0;
    exchange.account.hold(parts.cost);
    try {
      await before;
      for (const part of parts.protobuf()) {
        if (isGone()) return;
        gathered.push(part);
        length += part.length;
        await new Promise<void>((resolve) => this.#o.service.clock.defer(resolve));
      }
    } finally {
      exchange.account.hold(-parts.cost);
      done.resolve();
    }
    // Other large responses may still be queued on this connection.
    if (FRONT_BYTES + length > exchange.roomBytes) throw new StoreError("TOO_MANY_REQUESTS");
    send([frontOf(length), ...gathered]);
  }

  #stream(exchange: HttpExchange, handler: Streaming<unknown, unknown>, caller: Caller): void {
    let isOver = false;
    let hasBegun = false;
    const messages = this.#deframer(caller);
    const begin = (): void => {
      if (!hasBegun) exchange.respond(200, HEADERS);
      hasBegun = true;
    };
    const call: ServerStream<unknown> = {
      ...caller,
      get writable() {
        return !isOver && exchange.writable;
      },
      send: (value) => {
        if (isOver) return;
        begin();
        this.#write(exchange, framed(handler.method.response.encode(value, FRONT_BYTES)));
      },
      end: (error) => {
        if (isOver) return;
        isOver = true;
        messages.drop();
        begin();
        exchange.end(error === undefined ? OK : trailersOf(refusalFor(this.#o.service, exchange, error)));
      },
    };
    const serving: Serving<unknown> = handler.open(call);
    const fail = (error: unknown): void => {
      if (isOver) return;
      serving.cancelled();
      call.end(error);
    };
    const receive = (message: Uint8Array): void => {
      if (!isOver) serving.receive(handler.method.request.decode(message));
    };
    exchange.onData = (bytes) => {
      if (!isOver) this.#take(messages, bytes, receive, fail);
      if (isOver) messages.drop();
      exchange.consumed(bytes.length);
    };
    exchange.onEnd = () => {
      if (!isOver) serving.halfClosed();
    };
    exchange.onWritable = () => {
      if (!isOver) serving.writable();
    };
    exchange.onAbort = () => {
      if (isOver) return;
      isOver = true;
      messages.drop();
      serving.cancelled();
    };
    // Some clients wait for the response headers before they send a request.
    if (!isOver) begin();
  }

  #write(exchange: HttpExchange, part: Uint8Array): void {
    this.#o.meter.sentBytes += part.length;
    exchange.write(part);
  }

  #take(
    messages: MessageDeframer,
    part: Uint8Array,
    onMessage: (bytes: Uint8Array) => void,
    fail: (error: unknown) => void,
  ): void {
    this.#o.meter.receivedBytes += part.length;
    try {
      messages.push(part, onMessage);
    } catch (error) {
      messages.drop();
      fail(error);
    }
  }
}

function trailersOf({ code, message }: GrpcError): Headers {
  return { "grpc-status": String(code), "grpc-message": percentEncoded(message) };
}

/** Sends the error as a Trailers-Only response. */
function refuse(exchange: HttpExchange, refusal: GrpcError): void {
  exchange.respond(200, { ...HEADERS, ...trailersOf(refusal) });
  exchange.end();
}
