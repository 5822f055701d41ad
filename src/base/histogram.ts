/** A Prometheus histogram of durations. */

interface Series {
  /** One count per bucket, plus one for the `+Inf` bucket. */
  readonly counts: number[];
  sum: number;
}

/** The upper bounds of `count` buckets, in seconds. Each is `factor` times the one before. */
export function exponentialBuckets(start: number, factor: number, count: number): readonly number[] {
  return Array.from({ length: count }, (_, i) => start * factor ** i);
}

export class Histogram {
  readonly #name: string;
  readonly #help: string;
  /** The upper bounds of the buckets, in seconds. */
  readonly bounds: readonly number[];
  readonly #labelsOf: ((of: string) => string) | undefined;
  readonly #series = new Map<string, Series>();

  /** With `label`, there is one series for each value of the second argument of `observe`. */
  constructor(name: string, help: string, bounds: readonly number[], label?: string | ((of: string) => string)) {
    this.#name = name;
    this.#help = help;
    this.bounds = bounds;
    this.#labelsOf = typeof label === "string" ? (of) => `${label}="${of}"` : label;
    if (label === undefined) this.#of("");
  }

  /** An arrow function, so that it can be passed on as a callback. */
  readonly observe = (seconds: number, of: string = ""): void => {
    const series = this.#series.get(of) ?? this.#of(of);
    let bucket = 0;
    while (bucket < this.bounds.length && seconds > this.bounds[bucket]!) bucket += 1;
    series.counts[bucket]! += 1;
    series.sum += seconds;
  };

  /**
   * The count of each bucket, not cumulative, followed by the count above the last bound. Only for a histogram without
   * a label.
   */
  get counts(): readonly number[] {
    return this.#of("").counts;
  }

  /** Deletes the series of all other label values. */
  retain(values: readonly string[]): void {
    for (const of of this.#series.keys()) if (!values.includes(of)) this.#series.delete(of);
  }

  /** The histogram in the Prometheus text format. Each line ends with a newline. */
  text(): string {
    const name = this.#name;
    const lines = [`# HELP ${name} ${this.#help}`, `# TYPE ${name} histogram`];
    for (const [of, { counts, sum }] of this.#series) {
      const label = this.#labelsOf?.(of) ?? "";
      const labels = label === "" ? "" : `{${label}}`;
      let total = 0;
      counts.forEach((count, i) => {
        total += count;
        const bound = `le="${this.bounds[i] ?? "+Inf"}"`;
        lines.push(`${name}_bucket{${label === "" ? bound : `${bound},${label}`}} ${total}`);
      });
      lines.push(`${name}_sum${labels} ${sum}`, `${name}_count${labels} ${total}`);
    }
    return `${lines.join("\n")}\n`;
  }

  #of(name: string): Series {
    let series = this.#series.get(name);
    if (series === undefined) {
      series = { counts: new Array(this.bounds.length + 1).fill(0), sum: 0 };
      this.#series.set(name, series);
    }
    return series;
  }
}
