/**
 * gRPC server metrics, as etcd has them. The meter wraps each handler, so gRPC and the JSON gateway need no code for
 * it.
 */
import { Histogram } from "../../base/histogram.ts";
import type { Clock } from "../../platform/clock.ts";
import type { CallMetrics, ListenerMetrics } from "../../protocol/etcd/call-metrics.ts";
import { KEEP_ALIVE, WATCH } from "../../protocol/etcd/messages.ts";
import { GRPC, refusalOf } from "../../protocol/etcd/status.ts";
import {
  type Caller,
  type GrpcHandler,
  isStreaming,
  type ServerStream,
  type Streaming,
  type Unary,
} from "./handlers.ts";

/** Limits the cardinality of the client version label. Clients may send any string, and Prometheus keeps them all. */
const VERSIONS_MAX = 20;
/** Short, because a version stays in every page of `/metrics`. */
const VERSION = /^\d{1,3}\.\d{1,3}$/;
const UNKNOWN = "unknown";

export class Meter implements ListenerMetrics {
  readonly calls: CallMetrics[] = [];
  readonly handling: Histogram = new Histogram(
    "grpc_server_handling_seconds",
    "time of a call of etcd's clients, until it was answered",
    0.001,
    14,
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

  measured(handler: GrpcHandler): GrpcHandler {
    const { method } = handler;
    const [, service, name] = method.path.split("/");
    const isTwoWay = method.path === WATCH.path || method.path === KEEP_ALIVE.path;
    const type = isStreaming(handler) ? (isTwoWay ? "bidi_stream" : "server_stream") : "unary";
    const labels = `grpc_method="${name}",grpc_service="${service}",grpc_type="${type}"`;
    const call = { labels, started: 0, handled: Object.keys(GRPC).map(() => 0) };
    this.calls.push(call);
    return isStreaming(handler) ? this.#stream(handler, call) : this.#unary(handler, call);
  }

  #unary(handler: Unary<unknown, unknown>, call: CallMetrics): GrpcHandler {
    return {
      ...handler,
      answerNow: (request, caller) => {
        const begunAt = this.#clock.now();
        try {
          const answer = handler.answerNow?.(request, caller);
          if (answer === undefined) return undefined;
          this.#begin(call, caller, "unary");
          this.#end(call, begunAt, GRPC.OK);
          return answer;
        } catch {
          // The listener now calls `answer`, which fails in the same way and counts the call.
          return undefined;
        }
      },
      answer: (request, caller, signal) => {
        const begunAt = this.#begin(call, caller, "unary");
        const answering = handler.answer(request, caller, signal);
        // Record the completion without delaying the response.
        answering.then(
          () => this.#end(call, begunAt, GRPC.OK),
          (error) => this.#end(call, begunAt, refusalOf(error, handler.own?.(request)).code),
        );
        return answering;
      },
    };
  }

  #stream(handler: Streaming<unknown, unknown>, call: CallMetrics): GrpcHandler {
    return {
      ...handler,
      open: (to) => {
        const begunAt = this.#begin(call, to, "stream");
        let isOver = false;
        const over = (code: number): void => {
          if (!isOver) this.#end(call, begunAt, code);
          isOver = true;
        };
        const end: ServerStream<unknown>["end"] = (error) => {
          over(error === undefined ? GRPC.OK : refusalOf(error).code);
          to.end(error);
        };
        const serving = handler.open(Object.assign(Object.create(to) as ServerStream<unknown>, { end }));
        const cancelled = (): void => {
          over(GRPC.CANCELLED);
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
    if (this.requests.size >= VERSIONS_MAX || !VERSION.test(version)) return this.requests.get(UNKNOWN)!;
    const counts = { unary: 0, stream: 0 };
    this.requests.set(version, counts);
    return counts;
  }

  #end(call: CallMetrics, begunAt: number, code: number): void {
    call.handled[code]! += 1;
    this.handling.observe((this.#clock.now() - begunAt) / 1_000, call.labels);
  }
}
