/** Medians and spreads. */

/** Of an even number, the mean of the two in the middle. */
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
 * The median, and between which two samples the true one lies with 95 % certainty, whatever the distribution (the sign
 * test turned round). Six samples are the fewest that say it; `undefined` for fewer.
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

/** With three digits that count, as a person reads it. */
export function shown(value: number): string {
  if (!Number.isFinite(value)) return "-";
  const size = Math.abs(value);
  const digits = size >= 100 || value === 0 ? 0 : size >= 10 ? 1 : size >= 1 ? 2 : 3;
  return value.toLocaleString("en-US", { minimumFractionDigits: digits, maximumFractionDigits: digits });
}
