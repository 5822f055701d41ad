/**
 * The JSON gateway: serves the gRPC handlers as JSON over HTTP, under etcd's paths, for `curl`, Patroni and other
 * clients without gRPC.
 */

import { EMPTY, encodeUtf8 } from "../../base/bytes.ts";
import { StoreError } from "../../base/errors.ts";
import { PartialMessage } from "../../protocol/etcd/framing.ts";
import { JsonObjectSplitter } from "../../protocol/etcd/json.ts";
import { GRPC, GrpcError } from "../../protocol/etcd/status.ts";
import type { Request } from "../../protocol/requests.ts";
import type { Headers, HttpExchange } from "../../transport/http-exchange.ts";
import { callCost } from "../../transport/memory-costs.ts";
import { admitResponse, grpcErrorForCaller } from "./errors.ts";
import type { GrpcOptions } from "./grpc-server.ts";
import {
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
const HTTP_STATUS: Readonly<Record<number, number>> = {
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
  readonly #options: Omit<GrpcOptions, "meter">;
  readonly #byPath: ReadonlyMap<string, GrpcHandler>;

  constructor(options: Omit<GrpcOptions, "meter">) {
    this.#options = options;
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
        sendError(exchange, new GrpcError(GRPC.UNIMPLEMENTED, "Method Not Allowed"), 405);
        return;
      }
      const caller = callerOf(exchange, this.#options.service, handler, true);
      if (isStreaming(handler)) this.#stream(exchange, handler, caller);
      else this.#unary(exchange, handler, caller);
    } catch (error) {
      sendError(exchange, grpcErrorForCaller(this.#options.service, exchange, error));
    }
  }

  #unary(exchange: HttpExchange, handler: Unary<unknown, unknown>, caller: Caller): void {
    const body = new PartialMessage(exchange.account.incomplete);
    let isAborted = false;
    let cancellation: AbortController | undefined;
    const fail = (error: unknown, request?: Request): void => {
      body.drop();
      sendError(exchange, grpcErrorForCaller(this.#options.service, exchange, error, request));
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
      const handleRequest = async (): Promise<void> => {
        // Many requests may have been admitted while none of them was complete.
        this.#admit(body, caller);
        const bytes = body.length === 0 ? EMPTY_OBJECT : body.join();
        body.drop();
        const request = handler.method.request.fromJson(bytes);
        if (handler.isLongRunning?.(request) === true) cancellation = new AbortController();
        const own = handler.nativeRequest?.(request);
        const cost = callCost(exchange, own, bytes.length);
        exchange.account.hold(cost);
        // A function of its own, so that no variable holds the response while a slow client reads.
        const send = (response: unknown): Promise<void> | undefined => {
          if (isAborted) return undefined;
          const parts = handler.inChunks?.(response);
          if (parts !== undefined) {
            admitResponse(exchange, own, parts.cost);
            return this.#sendInChunks(exchange, parts.json(), parts.cost, () => isAborted);
          }
          const json = encodeUtf8(JSON.stringify(handler.method.response.toJson(response)));
          admitResponse(exchange, own, json.length);
          respond(exchange, 200, json);
          return undefined;
        };
        try {
          await handler.handle(request, caller, cancellation?.signal).then(send);
        } catch (error) {
          fail(error, own);
        } finally {
          exchange.account.hold(-cost);
        }
      };
      handleRequest().catch(fail);
    };
    exchange.onAbort = () => {
      isAborted = true;
      body.drop();
      cancellation?.abort();
      exchange.onWritable();
    };
  }

  /**
   * Sends one chunk per event loop iteration, so that other calls are served meanwhile. Waits for slow clients
   * (backpressure).
   */
  async #sendInChunks(
    exchange: HttpExchange,
    json: Promise<Iterable<string>>,
    cost: number,
    isAborted: () => boolean,
  ): Promise<void> {
    const nextIteration = () => new Promise<void>((resolve) => this.#options.service.clock.defer(resolve));
    exchange.account.hold(cost);
    try {
      const parts = await json;
      // Without a length, the body has several HTTP chunks, and Perl's Net::Etcd parses only one. The chunks are encoded
      // twice, so that the whole body is never in memory. They are ASCII, because keys and values are in base64.
      let length = 0;
      for (const part of parts) {
        length += part.length;
        await nextIteration();
        if (isAborted()) return;
      }
      exchange.respond(200, { ...headersFor(exchange), "content-length": String(length) });
      for (const part of parts) {
        exchange.write(encodeUtf8(part));
        await nextIteration();
        while (!exchange.writable && !isAborted()) {
          await new Promise<void>((resolve) => {
            exchange.onWritable = resolve;
          });
        }
        if (isAborted()) return;
      }
    } finally {
      exchange.account.hold(-cost);
    }
    exchange.end();
  }

  #stream(exchange: HttpExchange, handler: Streaming<unknown, unknown>, caller: Caller): void {
    let isClosed = false;
    let headersSent = false;
    const pending = new PartialMessage(exchange.account.incomplete);
    const begin = (status: number): void => {
      if (!headersSent) exchange.respond(status, headersFor(exchange));
      headersSent = true;
    };
    // Write each response in one piece: some clients treat each chunk as a whole response.
    const write = (json: object): void => exchange.write(encodeUtf8(`${JSON.stringify(json)}\n`));
    const call: ServerStream<unknown> = {
      ...caller,
      get writable() {
        return !isClosed && exchange.writable;
      },
      send(response) {
        if (isClosed) return;
        begin(200);
        write({ result: handler.method.response.toJson(response) });
      },
      end: (error) => {
        if (isClosed) return;
        isClosed = true;
        pending.drop();
        if (error !== undefined) {
          const rejection = grpcErrorForCaller(this.#options.service, exchange, originOf(error));
          begin(statusOf(rejection));
          write({ error: streamErrorOf(rejection) });
        }
        begin(200);
        exchange.end();
      },
    };
    const serving = handler.open(call);
    const fail = (error: unknown): void => {
      if (isClosed) return;
      serving.cancelled();
      call.end(error);
    };
    const ends = new JsonObjectSplitter();
    exchange.onData = (bytes) => {
      let at = 0;
      try {
        for (let end = ends.next(bytes, at); end >= 0 && !isClosed; end = ends.next(bytes, at)) {
          pending.push(bytes.subarray(at, end));
          this.#admit(pending, caller);
          const request = pending.join();
          pending.drop();
          at = end;
          serving.receive(handler.method.request.fromJson(request));
        }
        if (!isClosed && at < bytes.length) pending.push(bytes.subarray(at));
        if (pending.length > 0) this.#admit(pending, caller);
      } catch (error) {
        fail(error);
      }
      exchange.consumed(bytes.length);
    };
    exchange.onEnd = () => {
      if (isClosed) return;
      // An incomplete request is decoded only for the error that it throws.
      try {
        const rest = pending.join();
        pending.drop();
        if (rest.some((byte) => byte > 0x20)) handler.method.request.fromJson(rest);
        serving.halfClosed();
      } catch (error) {
        fail(error);
      }
    };
    exchange.onWritable = () => {
      if (!isClosed) serving.writable();
    };
    exchange.onAbort = () => {
      if (isClosed) return;
      isClosed = true;
      pending.drop();
      serving.cancelled();
    };
  }

  #admit({ length }: PartialMessage, caller: Caller): void {
    if (length > this.#options.maxMessageBytes) throw new StoreError("REQUEST_TOO_LARGE");
    admitRequest(this.#options.service, caller, length);
  }
}

const EMPTY_OBJECT = encodeUtf8("{}");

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
  return HTTP_STATUS[code] ?? 500;
}

/** The error message appears twice, because etcd has it in `error` up to 3.5, and only in `message` from 3.6 on. */
function sendError(exchange: HttpExchange, rejection: GrpcError, status: number = statusOf(rejection)): void {
  const { code, message } = rejection;
  respond(exchange, status, encodeUtf8(JSON.stringify({ error: message, code, message, details: [] })));
}

function streamErrorOf(rejection: GrpcError): object {
  const { code, message } = rejection;
  const status = statusOf(rejection);
  return { grpc_code: code, http_code: status, message, http_status: String(status), code, details: [] };
}
