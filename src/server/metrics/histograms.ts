/** The latency histograms of a member. All other metrics are rows in registry.ts. */
import { exponentialBuckets, Histogram } from "../../base/histogram.ts";
import type { Stats } from "../../health/stats.ts";
import type { Timings } from "../../raft-host/observer.ts";
import { RecentHistogram } from "./windowed-histogram.ts";

/** Records the latencies of a member. `NodeMetrics` adds the process metrics, and renders `/metrics`. */
export class MetricsSink implements Timings {
  readonly #write = new RecentHistogram(
    "quorate_write_duration_seconds",
    "write latency, from arrival until applied; samples every fourth write",
    exponentialBuckets(0.001, 2, 14),
  );
  readonly #fsync = new RecentHistogram(
    "etcd_disk_wal_fsync_duration_seconds",
    "WAL fsync latency",
    exponentialBuckets(0.001, 2, 14),
  );
  readonly #flush = new Histogram(
    "etcd_disk_backend_commit_duration_seconds",
    "state flush latency",
    exponentialBuckets(0.001, 2, 14),
  );
  readonly #roundTrip = new Histogram(
    "etcd_network_peer_round_trip_time_seconds",
    "round-trip time to a peer",
    exponentialBuckets(0.0001, 2, 16),
    "To",
  );
  readonly #range = new Histogram(
    "etcd_server_range_duration_seconds",
    "range read latency, excluding the wait for the read index",
    exponentialBuckets(0.0001, 2, 20),
    "success",
  );
  readonly histograms: readonly Histogram[] = [this.#write, this.#fsync, this.#flush, this.#roundTrip, this.#range];

  readonly write: Timings["write"] = this.#write.observe;
  readonly walFsync: Timings["walFsync"] = this.#fsync.observe;
  readonly stateFlush: Timings["stateFlush"] = this.#flush.observe;
  readonly peerRoundTrip = (peer: bigint, seconds: number): void => this.#roundTrip.observe(seconds, peer.toString(16));

  /** Forgets the round trips to all other peers. */
  retainPeers(peers: readonly bigint[]): void {
    this.#roundTrip.retain(peers.map((peer) => peer.toString(16)));
  }

  /** The time to read several keys, without the wait for a linearizable read. */
  range(seconds: number, isRead: boolean): void {
    this.#range.observe(seconds, String(isRead));
  }

  histogramsText(): string {
    return this.histograms.map((histogram) => histogram.text()).join("");
  }

  /** The p99 latencies since the last call, in seconds. */
  recentP99(): RecentP99 {
    return { write: this.#write.recentQuantile(0.99), fsync: this.#fsync.recentQuantile(0.99) };
  }

  /** `NodeMetrics` returns the process stats, with the event loop delays since the last call. Here all are unknown. */
  process(): ProcessStats {
    return NO_PROCESS;
  }

  /**
   * `NodeMetrics` returns the body of `/metrics`, including the text that `_renderMetrics` returns at that moment. Here it is
   * empty.
   */
  async render(_renderMetrics: () => string): Promise<string> {
    return "";
  }
}

/** p99 latencies in seconds. */
export interface RecentP99 {
  readonly write: number;
  readonly fsync: number;
}

/** 0 means unknown. */
export interface ProcessStats
  extends Pick<Stats, "cpuMs" | "memoryBytes" | "openFds" | "maxFds" | "eventLoopDelayP99Us" | "startedAt">,
    Pick<Stats, "diskFreeBytes" | "diskBytes" | "clientCertificateExpiresAt" | "peerCertificateExpiresAt"> {
  readonly eventLoopDelayMaxUs: number;
}

const NO_PROCESS: ProcessStats = {
  cpuMs: 0,
  memoryBytes: 0,
  openFds: 0,
  maxFds: 0,
  eventLoopDelayP99Us: 0,
  eventLoopDelayMaxUs: 0,
  startedAt: 0,
  diskFreeBytes: 0,
  diskBytes: 0,
  clientCertificateExpiresAt: 0,
  peerCertificateExpiresAt: 0,
};
