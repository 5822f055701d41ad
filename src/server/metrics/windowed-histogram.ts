import { Histogram } from "../../base/histogram.ts";

/** A histogram that can also report quantiles of recent durations. */
export class RecentHistogram extends Histogram {
  /** The counts at the last call of `recentQuantile`. */
  #before: readonly number[] = [];

  /**
   * A quantile of the durations since the last call, or 0 if there were none. With `quantile` 0.99, the result is the p99.
   * It is an estimate, as in Prometheus. Only for a histogram without a label.
   */
  recentQuantile(quantile: number): number {
    const { counts } = this;
    const since = counts.map((count, i) => count - (this.#before[i] ?? 0));
    this.#before = [...counts];
    let rank = quantile * since.reduce((sum, count) => sum + count, 0);
    const at = since.findIndex((count) => {
      if (count > 0 && rank <= count) return true;
      rank -= count;
      return false;
    });
    if (at < 0) return 0;
    const low = this.bounds[at - 1] ?? 0;
    return low + ((this.bounds[at] ?? low) - low) * (rank / since[at]!);
  }
}
