/** Client-side Prometheus metrics, for the application's `/metrics` endpoint. */
import { type ErrorCode, StoreError } from "../base/errors.ts";
import { hasSeries, metric, type Sample } from "../base/exposition.ts";
import { exponentialBuckets, Histogram } from "../base/histogram.ts";
import type { Request } from "../protocol/requests.ts";
import type { Result } from "../protocol/responses.ts";
import { JobMetrics } from "./job-metrics.ts";

/** Of all calls of `withShards` on one client. */
export interface ShardMetrics {
  held: number;
  failedRuns: number;
}

export class ClientCallMetrics {
  readonly #seconds = new Histogram(
    "quorate_client_request_duration_seconds",
    "request latency, including retries",
    // From 1 ms to 16 s. Few buckets, because an application uses about ten kinds of request, and each has all of them.
    exponentialBuckets(0.001, 4, 8),
    "request",
  );
  /** Error counts by request kind and error code. */
  readonly #errors = new Map<string, Map<ErrorCode, number>>();

  #shards: ShardMetrics | undefined;
  readonly jobs: JobMetrics = new JobMetrics();
  /** The metrics of features that browsers lack. */
  readonly sources: (() => string)[] = [];

  /** True after the first response. */
  hasResponses = false;

  /** The text has these metrics only after the first call. */
  shards(): ShardMetrics {
    return (this.#shards ??= { held: 0, failedRuns: 0 });
  }

  succeeded(request: Request, ms: number, result: Result): void {
    this.hasResponses = true;
    this.#seconds.observe(ms / 1_000, request.kind);
    // If the lease is gone, the response has a TTL of 0, as in etcd. The caller gets `LEASE_NOT_FOUND`, so count that
    // error.
    if (result.kind === "leaseKeepAlive" && result.ttl <= 0) this.#count(request.kind, "LEASE_NOT_FOUND");
  }

  failed(kind: Request["kind"], ms: number, error: unknown): void {
    this.#seconds.observe(ms / 1_000, kind);
    this.#count(kind, StoreError.is(error) ? error.code : "INTERNAL");
  }

  text(): string {
    const errors = [...this.#errors].flatMap(([kind, codes]) =>
      [...codes].map(([code, count]): Sample => [`request="${kind}",code="${code}"`, count]),
    );
    const failed = metric("counter", "quorate_client_errors_total", "failed requests, by error code", errors);
    const features = [this.#shardsText(), this.jobs.text(), ...this.sources.map((text) => text())];
    return [this.#seconds.text(), failed, ...features].filter(hasSeries).join("");
  }

  #shardsText(): string {
    if (this.#shards === undefined) return "";
    const { held, failedRuns } = this.#shards;
    return (
      metric("gauge", "quorate_client_shards_held", "shards of withShards that this client holds", held) +
      metric("counter", "quorate_client_shard_runs_failed_total", "failed runs of a shard's function", failedRuns)
    );
  }

  #count(kind: Request["kind"], code: ErrorCode): void {
    let codes = this.#errors.get(kind);
    if (codes === undefined) {
      codes = new Map();
      this.#errors.set(kind, codes);
    }
    codes.set(code, (codes.get(code) ?? 0) + 1);
  }
}
