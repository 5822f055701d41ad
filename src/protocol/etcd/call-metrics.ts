import type { Histogram } from "../../base/histogram.ts";

export interface CallMetrics {
  /** The Prometheus labels, as the text between the braces. */
  readonly labels: string;
  started: number;
  /** Completed calls, by gRPC status code. */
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
  /** Counts of `/health` responses. */
  readonly healthy: number;
  readonly unhealthy: number;
}
