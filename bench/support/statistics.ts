/** Medians and spreads. */

/** For an even count, the mean of the two middle samples. */
export function median(samples: readonly number[]): number {
  const sorted = Float64Array.from(samples).sort();
  const half = Math.floor(sorted.length / 2);
  if (sorted.length % 2 === 1) return sorted[half]!;
  return sorted.length === 0 ? Number.NaN : (sorted[half - 1]! + sorted[half]!) / 2;
}

/** How far the samples lie apart: (highest - lowest) / median. */
export function spread(samples: readonly number[]): number {
  return (Math.max(...samples) - Math.min(...samples)) / median(samples);
}

/**
 * The distribution-free 95 % confidence interval of the median (the inverted sign test). Needs at least six samples,
 * and returns `undefined` for fewer.
 */
export function medianInterval(samples: readonly number[]): readonly [low: number, high: number] | undefined {
  const sorted = Float64Array.from(samples).sort();
  // How likely it is that at most `rank` of the samples lie below the true median.
  let rank = 0;
  let exactly = 0.5 ** sorted.length;
  for (let atMost = exactly; atMost <= 0.025; atMost += exactly) {
    rank += 1;
    exactly *= (sorted.length - rank + 1) / rank;
  }
  return rank === 0 ? undefined : [sorted[rank - 1]!, sorted.at(-rank)!];
}

/** Formats with three significant digits. */
export function formatNumber(value: number): string {
  if (!Number.isFinite(value)) return "-";
  const size = Math.abs(value);
  const digits = size >= 100 || value === 0 ? 0 : size >= 10 ? 1 : size >= 1 ? 2 : 3;
  return value.toLocaleString("en-US", { minimumFractionDigits: digits, maximumFractionDigits: digits });
}
