/**
 * The JSON gateway: serves the gRPC handlers as JSON over HTTP, under etcd's paths, for `curl`, Patroni and other
 * clients without gRPC.
 */

import { EMPTY, encodeUtf8 } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import { PartialMessage } from "../../protocol/etcd/framing.ts";
import { ObjectEnds } from "../../protocol/etcd/json.ts";
import { GRPC, GrpcError } from "../../protocol/etcd/status.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Headers, HttpExchange } from "../../transport/http-exchange.ts";
import { requestCost } from "../../transport/memory-costs.ts";
import { admitResponse, refusalFor } from "./errors.ts";
import type { GrpcOptions } from "./grpc-server.ts";
import {
  type AnswerParts,
  type Caller,
  type GrpcHandler,
  isStreaming,
  type ServerStream,
  type Streaming,
  type Unary,
} from "./handlers.ts";
import { admitRequest, callerOf } from "./identity.ts";

const PREFIX = /^\/v3(?:beta)?(\/[^?]*)/;

/** The HTTP status for each gRPC status. All others map to 500. */
const STATUS: Readonly<Record<number, number>> = {
  [GRPC.CANCELLED]: 499,
  [GRPC.INVALID_ARGUMENT]: 400,
  [GRPC.DEADLINE_EXCEEDED]: 504,
  [GRPC.NOT_FOUND]: 404,
  [GRPC.ALREADY_EXISTS]: 409,
  [GRPC.PERMISSION_DENIED]: 403,
  [GRPC.RESOURCE_EXHAUSTED]: 429,
  [GRPC.FAILED_PRECONDITION]: 400,
  [GRPC.ABORTED]: 409,
  [GRPC.OUT_OF_RANGE]: 400,
  [GRPC.UNIMPLEMENTED]: 501,
  [GRPC.UNAVAILABLE]: 503,
  [GRPC.UNAUTHENTICATED]: 401,
};

export class Gateway {
  readonly #o: Omit<GrpcOptions, "meter">;
  readonly #byPath: ReadonlyMap<string, GrpcHandler>;

  constructor(options: Omit<GrpcOptions, "meter">) {
    this.#o = options;
    this.#byPath = new Map(
      options.handlers.flatMap((handler) => handler.method.gateway.map((path) => [path, handler] as const)),
    );
  }

  static isFor(path: string): boolean {
    return PREFIX.test(path);
  }

  serve(exchange: HttpExchange): void {
    const { method, path } = exchange.request;
    if (method === "OPTIONS") {
      respond(exchange, 200, EMPTY);
      return;
    }
    try {
      const handler = this.#byPath.get(PREFIX.exec(path)?.[1] ?? "");
      if (handler === undefined) throw new GrpcError(GRPC.NOT_FOUND, "Not Found");
      if (method !== "POST") {
        refuse(exchange, new GrpcError(GRPC.UNIMPLEMENTED, "Method Not Allowed"), 405);
        return;
      }
      const caller = callerOf(exchange, this.#o.service, handler, true);
      if (isStreaming(handler)) this.#stream(exchange, handler, caller);
      else this.#unary(exchange, handler, caller);
    } catch (error) {
      refuse(exchange, refusalFor(this.#o.service, exchange, error));
    }
  }

  #unary(exchange: HttpExchange, handler: Unary<unknown, unknown>, caller: Caller): void {
    const body = new PartialMessage(exchange.account);
    let isGone = false;
    let gone: AbortController | undefined;
    const fail = (error: unknown, request?: Request): void => {
      body.drop();
      refuse(exchange, refusalFor(this.#o.service, exchange, error, request));
    };
    exchange.onData = (bytes) => {
      body.push(bytes);
      try {
        this.#admit(body, caller);
        exchange.consumed(bytes.length);
      } catch (error) {
        fail(error);
      }
    };
    exchange.onEnd = () => {
      const ask = async (): Promise<void> => {
        // Many requests may have been admitted while none of them was complete.
        this.#admit(body, caller);
        const bytes = body.length === 0 ? NOTHING : body.join();
        body.drop();
        const request = handler.method.request.fromJson(bytes);
        if (handler.isLong?.(request) === true) gone = new AbortController();
        const own = handler.own?.(request);
        const cost = requestCost(own, bytes.length);
        exchange.account.hold(cost);
        try {
          const answer = await handler.answer(request, caller, gone?.signal);
          if (isGone) return;
          const parts = handler.inParts?.(answer);
          if (parts !== undefined) {
            admitResponse(exchange, own, parts.cost);
            await this.#inParts(exchange, parts, () => isGone);
            return;
          }
          const json = encodeUtf8(JSON.stringify(handler.method.response.toJson(answer)));
          admitResponse(exchange, own, json.length);
          respond(exchange, 200, json);
        } catch (error) {
          fail(error, own);
        } finally {
          exchange.account.hold(-cost);
        }
      };
      ask().catch(fail);
    };
    exchange.onAbort = () => {
      isGone = true;
      body.drop();
      gone?.abort();
      exchange.onWritable();
    };
  }

  /**
   * Sends one chunk per event loop iteration, so that other calls are served meanwhile. Waits for slow clients
   * (backpressure).
   */
  async #inParts(exchange: HttpExchange, parts: AnswerParts, isGone: () => boolean): Promise<void> {
    exchange.respond(200, headersFor(exchange));
    exchange.account.hold(parts.cost);
    try {
      for (const part of parts.json()) {
        exchange.write(encodeUtf8(part));
        await new Promise<void>((resolve) => this.#o.service.clock.defer(resolve));
        while (!exchange.writable && !isGone()) {
          await new Promise<void>((resolve) => {
            exchange.onWritable = resolve;
          });
        }
        if (isGone()) return;
      }
    } finally {
      exchange.account.hold(-parts.cost);
    }
    exchange.end();
  }

  #stream(exchange: HttpExchange, handler: Streaming<unknown, unknown>, caller: Caller): void {
    let isOver = false;
    let hasBegun = false;
    const begun = new PartialMessage(exchange.account);
    const begin = (status: number): void => {
      if (!hasBegun) exchange.respond(status, headersFor(exchange));
      hasBegun = true;
    };
    // Write each response in one piece: some clients treat each chunk as a whole response.
    const write = (json: object): void => exchange.write(encodeUtf8(`${JSON.stringify(json)}\n`));
    const call: ServerStream<unknown> = {
      ...caller,
      get writable() {
        return !isOver && exchange.writable;
      },
      send(answer) {
        if (isOver) return;
        begin(200);
        write({ result: handler.method.response.toJson(answer) });
      },
      end: (error) => {
        if (isOver) return;
        isOver = true;
        begun.drop();
        if (error !== undefined) {
          const refusal = refusalFor(this.#o.service, exchange, originOf(error));
          begin(statusOf(refusal));
          write({ error: streamErrorOf(refusal) });
        }
        begin(200);
        exchange.end();
      },
    };
    const serving = handler.open(call);
    const fail = (error: unknown): void => {
      if (isOver) return;
      serving.cancelled();
      call.end(error);
    };
    const ends = new ObjectEnds();
    exchange.onData = (bytes) => {
      let at = 0;
      try {
        for (let end = ends.next(bytes, at); end >= 0 && !isOver; end = ends.next(bytes, at)) {
          begun.push(bytes.subarray(at, end));
          this.#admit(begun, caller);
          const request = begun.join();
          begun.drop();
          at = end;
          serving.receive(handler.method.request.fromJson(request));
        }
        if (!isOver && at < bytes.length) begun.push(bytes.subarray(at));
        if (begun.length > 0) this.#admit(begun, caller);
      } catch (error) {
        fail(error);
      }
      exchange.consumed(bytes.length);
    };
    exchange.onEnd = () => {
      if (isOver) return;
      // An incomplete request is decoded only for the error that it throws.
      try {
        const rest = begun.join();
        begun.drop();
        if (rest.some((byte) => byte > 0x20)) handler.method.request.fromJson(rest);
        serving.halfClosed();
      } catch (error) {
        fail(error);
      }
    };
    exchange.onWritable = () => {
      if (!isOver) serving.writable();
    };
    exchange.onAbort = () => {
      if (isOver) return;
      isOver = true;
      begun.drop();
      serving.cancelled();
    };
  }

  #admit({ length }: PartialMessage, caller: Caller): void {
    if (length > this.#o.maxMessageBytes) throw new StoreError("REQUEST_TOO_LARGE");
    admitRequest(this.#o.service, caller, length);
  }
}

const NOTHING = encodeUtf8("{}");

/**
 * When authentication is enabled, a stream ends as if the connection were lost, so that clients authenticate and
 * reconnect. Gateway clients do not reconnect by themselves, so they get the cause instead.
 */
function originOf(error: unknown): unknown {
  return StoreError.is(error, "CONNECTION_LOST") && StoreError.is(error.cause) ? error.cause : error;
}

/**
 * CORS headers. The listener has already checked the origin, so the browser may expose the response to the calling
 * script.
 */
function headersFor({ request }: HttpExchange): Headers {
  const { origin } = request.headers;
  const json = { "content-type": "application/json", "x-content-type-options": "nosniff" };
  if (origin === undefined) return json;
  return {
    ...json,
    "access-control-allow-origin": origin,
    "access-control-allow-methods": "POST",
    "access-control-allow-headers": "accept, authorization, content-type",
    vary: "origin",
  };
}

function respond(exchange: HttpExchange, status: number, body: Uint8Array): void {
  exchange.respond(status, { ...headersFor(exchange), "content-length": String(body.length) });
  if (body.length > 0) exchange.write(body);
  exchange.end();
}

function statusOf({ code }: GrpcError): number {
  return STATUS[code] ?? 500;
}

/** The error message appears twice, because etcd has it in `error` up to 3.5, and only in `message` from 3.6 on. */
function refuse(exchange: HttpExchange, refusal: GrpcError, status: number = statusOf(refusal)): void {
  const { code, message } = refusal;
  respond(exchange, status, encodeUtf8(JSON.stringify({ error: message, code, message, details: [] })));
}

function streamErrorOf(refusal: GrpcError): object {
  const { code, message } = refusal;
  const status = statusOf(refusal);
  return { grpc_code: code, http_code: status, message, http_status: String(status), code, details: [] };
}
