/**
 * Process metrics, under the names that most dashboards use. The usual library for them is not used, because it cannot
 * be stopped (docs/internals/design/code.md#libraries).
 */
import { constants, type PerformanceEntry, PerformanceObserver } from "node:perf_hooks";
import { getHeapSpaceStatistics } from "node:v8";
import { metric, type Sample } from "../base/exposition.ts";
import { exponentialBuckets, Histogram } from "../base/histogram.ts";
import type { Delays } from "../platform/node/event-loop-delay.ts";
import { fromProc, ifReadable } from "../platform/node/fd-limit.ts";

const COLLECTIONS: Readonly<Record<number, string>> = {
  [constants.NODE_PERFORMANCE_GC_MAJOR]: "major",
  [constants.NODE_PERFORMANCE_GC_MINOR]: "minor",
  [constants.NODE_PERFORMANCE_GC_INCREMENTAL]: "incremental",
  [constants.NODE_PERFORMANCE_GC_WEAKCB]: "weakcb",
};

const LAGS: readonly [name: string, help: string, read: (of: Delays) => number][] = [
  ["mean", "mean", (of) => of.mean],
  ["max", "longest", (of) => of.max],
  ["p50", "50th percentile of the", (of) => of.percentile(50)],
  ["p90", "90th percentile of the", (of) => of.percentile(90)],
  ["p99", "99th percentile of the", (of) => of.percentile(99)],
];

/** Collects metrics until it is closed. */
export class ProcessMetrics {
  readonly #collections = new Histogram(
    "nodejs_gc_duration_seconds",
    "garbage collection duration, by kind",
    exponentialBuckets(0.001, 2, 12),
    "kind",
  );
  readonly #observer: PerformanceObserver;
  readonly #takeDelays: () => Delays;

  constructor(takeDelays: () => Delays) {
    this.#takeDelays = takeDelays;
    this.#observer = new PerformanceObserver((list) => {
      for (const entry of list.getEntries()) {
        const { duration, detail } = entry as PerformanceEntry & { readonly detail: { readonly kind: number } };
        this.#collections.observe(duration / 1_000, COLLECTIONS[detail.kind] ?? "other");
      }
    });
    this.#observer.observe({ entryTypes: ["gc"] });
  }

  /** The event loop delays cover the time since the last call. */
  text(): string {
    const { user, system } = process.cpuUsage();
    const spaces = getHeapSpaceStatistics();
    const spaceSizes = (read: (space: (typeof spaces)[number]) => number): readonly Sample[] =>
      spaces.map((space) => [`space="${space.space_name.replace(/_space$/, "")}"`, read(space)]);
    const [major, minor, patch] = process.versions.node.split(".");
    const version = `version="${process.version}",major="${major}",minor="${minor}",patch="${patch}"`;
    const delays = this.#takeDelays();
    const lag = LAGS.map(([name, help, read]) =>
      metric("gauge", `nodejs_eventloop_lag_${name}_seconds`, `${help} event loop delay`, read(delays) / 1_000),
    );
    return [
      metric("counter", "process_cpu_user_seconds_total", "user CPU time", user / 1e6),
      metric("counter", "process_cpu_system_seconds_total", "system CPU time", system / 1e6),
      metric("counter", "process_cpu_seconds_total", "total CPU time", (user + system) / 1e6),
      metric(
        "gauge",
        "process_start_time_seconds",
        "process start time, as Unix time in seconds",
        performance.timeOrigin / 1_000,
      ),
      ...memoryUsage(),
      ...virtualMemory(),
      metric(
        "gauge",
        "nodejs_heap_space_size_total_bytes",
        "size of each space of the heap",
        spaceSizes((of) => of.space_size),
      ),
      metric(
        "gauge",
        "nodejs_heap_space_size_used_bytes",
        "size in use of each space of the heap",
        spaceSizes((of) => of.space_used_size),
      ),
      metric(
        "gauge",
        "nodejs_active_resources_total",
        "resources that keep the event loop alive",
        process.getActiveResourcesInfo().length,
      ),
      metric("gauge", "nodejs_version_info", "Node.js version", [[version, 1]]),
      ...lag,
      this.#collections.text(),
    ].join("");
  }

  close(): void {
    this.#observer.disconnect();
  }
}

function memoryUsage(): readonly string[] {
  const usage = ifReadable(process.memoryUsage);
  if (usage === undefined) return [];
  return [
    metric("gauge", "process_resident_memory_bytes", "resident memory", usage.rss),
    metric("gauge", "nodejs_heap_size_total_bytes", "size of the heap", usage.heapTotal),
    metric("gauge", "nodejs_heap_size_used_bytes", "size of the heap in use", usage.heapUsed),
    metric("gauge", "nodejs_external_memory_bytes", "memory of buffers and native objects", usage.external),
  ];
}

function virtualMemory(): readonly string[] {
  const kilobytes = fromProc("status", /^VmSize:\s+(\d+) kB/m);
  if (kilobytes === undefined) return [];
  return [metric("gauge", "process_virtual_memory_bytes", "virtual memory", kilobytes * 1_024)];
}
