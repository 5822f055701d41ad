/**
 * gRPC server metrics, as etcd has them. The meter wraps each handler, so gRPC and the JSON gateway need no code for
 * it.
 */
import { exponentialBuckets, Histogram } from "../../base/histogram.ts";
import type { Clock } from "../../platform/clock.ts";
import type { CallMetrics, ListenerMetrics } from "../../protocol/etcd/call-metrics.ts";
import { KEEP_ALIVE, WATCH } from "../../protocol/etcd/messages.ts";
import { GRPC, grpcErrorOf } from "../../protocol/etcd/status.ts";
import {
  type Caller,
  type GrpcHandler,
  isStreaming,
  type ServerStream,
  type Streaming,
  type Unary,
} from "./handlers.ts";

/** Limits the cardinality of the client version label. Clients may send any string, and Prometheus keeps them all. */
const MAX_VERSIONS = 20;
/** Short, because a version stays in every page of `/metrics`. */
const VERSION = /^\d{1,3}\.\d{1,3}$/;
const UNKNOWN = "unknown";

export class Meter implements ListenerMetrics {
  readonly calls: CallMetrics[] = [];
  readonly handling: Histogram = new Histogram(
    "grpc_server_handling_seconds",
    "latency of etcd API requests",
    exponentialBuckets(0.001, 2, 14),
    (labels) => labels,
  );
  readonly requests: Map<string, { unary: number; stream: number }> = new Map([[UNKNOWN, { unary: 0, stream: 0 }]]);
  receivedBytes = 0;
  sentBytes = 0;
  healthy = 0;
  unhealthy = 0;
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  instrument(handler: GrpcHandler): GrpcHandler {
    const { method } = handler;
    const [, service, name] = method.path.split("/");
    const isBidirectional = method.path === WATCH.path || method.path === KEEP_ALIVE.path;
    const type = isStreaming(handler) ? (isBidirectional ? "bidi_stream" : "server_stream") : "unary";
    const labels = `grpc_method="${name}",grpc_service="${service}",grpc_type="${type}"`;
    const call = { labels, started: 0, handled: Object.keys(GRPC).map(() => 0) };
    this.calls.push(call);
    return isStreaming(handler) ? this.#stream(handler, call) : this.#unary(handler, call);
  }

  #unary(handler: Unary<unknown, unknown>, call: CallMetrics): GrpcHandler {
    return {
      ...handler,
      handleNow: (request, caller) => {
        const startedAt = this.#clock.now();
        try {
          const response = handler.handleNow?.(request, caller);
          if (response === undefined) return undefined;
          this.#begin(call, caller, "unary");
          this.#end(call, startedAt, GRPC.OK);
          return response;
        } catch {
          // The listener now calls `handle`, which fails in the same way and counts the call.
          return undefined;
        }
      },
      handle: (request, caller, signal) => {
        const startedAt = this.#begin(call, caller, "unary");
        const responding = handler.handle(request, caller, signal);
        // Record the completion without delaying the response.
        responding.then(
          () => this.#end(call, startedAt, GRPC.OK),
          (error) => this.#end(call, startedAt, grpcErrorOf(error, handler.nativeRequest?.(request)).code),
        );
        return responding;
      },
    };
  }

  #stream(handler: Streaming<unknown, unknown>, call: CallMetrics): GrpcHandler {
    return {
      ...handler,
      open: (to) => {
        const startedAt = this.#begin(call, to, "stream");
        let isClosed = false;
        const recordEnd = (code: number): void => {
          if (!isClosed) this.#end(call, startedAt, code);
          isClosed = true;
        };
        const end: ServerStream<unknown>["end"] = (error) => {
          recordEnd(error === undefined ? GRPC.OK : grpcErrorOf(error).code);
          to.end(error);
        };
        const serving = handler.open(Object.assign(Object.create(to) as ServerStream<unknown>, { end }));
        const cancelled = (): void => {
          recordEnd(GRPC.CANCELLED);
          serving.cancelled();
        };
        return Object.assign(Object.create(serving) as typeof serving, { cancelled });
      },
    };
  }

  #begin(call: CallMetrics, { apiVersion }: Caller, type: "unary" | "stream"): number {
    call.started += 1;
    const known = this.requests.get(apiVersion) ?? this.#newVersion(apiVersion);
    known[type] += 1;
    return this.#clock.now();
  }

  #newVersion(version: string): { unary: number; stream: number } {
    if (this.requests.size >= MAX_VERSIONS || !VERSION.test(version)) return this.requests.get(UNKNOWN)!;
    const counts = { unary: 0, stream: 0 };
    this.requests.set(version, counts);
    return counts;
  }

  #end(call: CallMetrics, startedAt: number, code: number): void {
    call.handled[code]! += 1;
    this.handling.observe((this.#clock.now() - startedAt) / 1_000, call.labels);
  }
}
