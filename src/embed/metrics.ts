/**
 * Process metrics of a member on Node.js. The module for `/metrics` is loaded on the first scrape, because most
 * embedding applications never need it. Metrics such as garbage collections are collected only from then on.
 */
import { statfs } from "node:fs/promises";
import { EventLoopDelay } from "../platform/node/event-loop-delay.ts";
import { descriptorLimit, ifReadable, openDescriptors } from "../platform/node/fd-limit.ts";
import { startedAt } from "../platform/node/real-time.ts";
import { MetricsSink, type ProcessStats } from "../server/metrics/histograms.ts";
import type { ProcessMetrics } from "./process-metrics.ts";

export interface NodeMetricsOptions {
  /** Returns when the member's certificates expire, as Unix time in milliseconds. */
  readonly expiresAt?: (() => Readonly<Partial<Record<"clients" | "peers", number | undefined>>>) | undefined;
  /** The data directory. */
  readonly dir?: string | undefined;
}

export class NodeMetrics extends MetricsSink {
  readonly #options: NodeMetricsOptions;
  readonly #delay = new EventLoopDelay();
  readonly #takeDelays = this.#delay.reader();
  /** Stats that are slow to read. They are refreshed after each sample, for the next one. */
  #system = { openFds: 0, diskFreeBytes: 0, diskBytes: 0 };
  #isRefreshing = false;
  #processMetrics: Promise<ProcessMetrics | undefined> | undefined;

  constructor(options: NodeMetricsOptions = {}) {
    super();
    this.#options = options;
    void this.#refreshSystemStats();
  }

  override process(): ProcessStats {
    const { expiresAt } = this.#options;
    const { user, system } = process.cpuUsage();
    const limit = descriptorLimit();
    const { clients = 0, peers = 0 } = expiresAt?.() ?? {};
    const delays = this.#takeDelays();
    const stats = {
      cpuMs: (user + system) / 1_000,
      memoryBytes: ifReadable(process.memoryUsage.rss) ?? 0,
      ...this.#system,
      maxFds: limit === Infinity ? 0 : limit,
      eventLoopDelayP99Us: delays.percentile(99) * 1_000,
      eventLoopDelayMaxUs: delays.max * 1_000,
      startedAt,
      clientCertificateExpiresAt: clients,
      peerCertificateExpiresAt: peers,
    };
    void this.#refreshSystemStats();
    return stats;
  }

  async #refreshSystemStats(): Promise<void> {
    // Anyone may request the metrics. On a slow disk, these calls would fill the thread pool, which the WAL needs.
    if (this.#isRefreshing) return;
    this.#isRefreshing = true;
    const [openFds, disk] = await Promise.all([openDescriptors(), spaceAt(this.#options.dir)]);
    this.#isRefreshing = false;
    this.#system = { openFds, ...disk };
  }

  override async render(stats: () => string): Promise<string> {
    this.#processMetrics ??= import("./process-metrics.ts").then(
      ({ ProcessMetrics }) => new ProcessMetrics(this.#delay.reader()),
      // Loading needs a file descriptor too. The next scrape tries again.
      () => (this.#processMetrics = undefined),
    );
    const more = await this.#processMetrics;
    return [more?.text() ?? "", stats(), this.histogramsText()].join("");
  }

  close(): void {
    this.#delay.close();
    this.#processMetrics?.then(
      (more) => more?.close(),
      () => {}, // `render` has reported the error
    );
  }
}

/** 0 for an in-memory member, and while the directory does not exist. */
async function spaceAt(dir: string | undefined): Promise<Pick<ProcessStats, "diskFreeBytes" | "diskBytes">> {
  const disk = dir === undefined ? undefined : await statfs(dir).catch(() => undefined);
  if (disk === undefined) return { diskFreeBytes: 0, diskBytes: 0 };
  return { diskFreeBytes: disk.bavail * disk.bsize, diskBytes: disk.blocks * disk.bsize };
}
