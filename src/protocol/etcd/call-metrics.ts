import type { Histogram } from "../../base/histogram.ts";

export interface CallMetrics {
  /** The text between Prometheus' braces. */
  readonly labels: string;
  started: number;
  /** Finished calls, by gRPC status code. */
  readonly handled: number[];
}

export interface ListenerMetrics {
  readonly calls: readonly CallMetrics[];
  readonly handling: Histogram;
  /** By the API version that the client sends. */
  readonly requests: ReadonlyMap<string, { readonly unary: number; readonly stream: number }>;
  /** Bytes of gRPC messages. */
  readonly receivedBytes: number;
  readonly sentBytes: number;
  /** Answers of `/health`. */
  readonly healthy: number;
  readonly unhealthy: number;
}
