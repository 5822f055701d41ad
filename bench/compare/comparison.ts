/** The context that all benchmarks of a comparison share, and the samples that they add. */
import type { Progress } from "../support/progress.ts";
import type { Scratch } from "../support/scratch.ts";
import { median, spread } from "../support/statistics.ts";
import type { Cluster, Contender } from "./cluster.ts";
import { stopAll } from "./cluster.ts";
import { inTimeSlices, TimeShare } from "./time-slices.ts";

export interface Sizes {
  /** How often each benchmark runs, each time with new clusters. */
  readonly repeats: number;
  readonly rounds: number;
  /** The length of a time slice. With 0, each contender has a whole round to itself. */
  readonly sliceMs: number;
  /** The duration of one load run. */
  readonly seconds: number;
  readonly warmup: number;
  /** The store sizes of the growth benchmark. */
  readonly keys: readonly number[];
  /** The store sizes of the benchmark `large-store`. */
  readonly largeKeys: readonly number[];
  readonly watchers: readonly [one: number, many: number];
  readonly leases: number;
  /** The length of the long queue on one lock. */
  readonly waiters: number;
  /** The idle time before memory is measured. */
  readonly idleSeconds: number;
  /** For the benchmark `features`: the seed of its keys and values, and its rows and columns. Default: all of them. */
  readonly seed: number;
  readonly features: readonly string[] | undefined;
  readonly interfaces: readonly string[] | undefined;
}

export interface Sample {
  readonly benchmark: string;
  /** The case, such as "100 clients". */
  readonly of: string;
  readonly contender: string;
  readonly metrics: Readonly<Record<string, number>>;
}

/** A metric in the table. */
export interface Column {
  readonly metric: string;
  readonly title: string;
}

export interface Benchmark {
  readonly name: string;
  readonly title: string;
  readonly columns: readonly Column[];
  /** How long it is expected to take with these contenders. */
  seconds(comparison: Comparison): number;
  run(comparison: Comparison): Promise<void>;
  /** Replaces the usual table of `columns`. */
  table?(samples: readonly Sample[]): string;
}

export class Comparison {
  readonly scratch: Scratch;
  contenders: readonly Contender[];
  readonly sizes: Sizes;
  readonly samples: Sample[] = [];
  /** Remarks on the results: what was left out, and what was the bottleneck. */
  readonly notes = new Set<string>();
  /** Failed parts. The comparison continues without them, and fails at the end. */
  readonly failures: string[] = [];
  progress: Progress | undefined;

  constructor(scratch: Scratch, contenders: readonly Contender[], sizes: Sizes) {
    this.scratch = scratch;
    this.contenders = contenders;
    this.sizes = sizes;
  }

  /** The contenders that are this checkout or the baseline. */
  get builds(): readonly Contender[] {
    return this.contenders.filter(({ name }) => name === "quorate" || name === "baseline");
  }

  /** Runs `part` for each item: one after the other, or in time slices. An item's cluster is paused with it. */
  async interleave<T extends Pick<Running, "contender"> & Partial<Running>>(
    items: readonly T[],
    part: (item: T, share: TimeShare) => Promise<unknown>,
  ): Promise<void> {
    if (this.sizes.sliceMs === 0) {
      for (const item of items) await part(item, new TimeShare());
      return;
    }
    await inTimeSlices(this.sizes.sliceMs, items, (item, share) => {
      for (const member of item.cluster?.members ?? []) share.add(member);
      return part(item, share);
    });
  }

  /** Runs `use` with a new, empty cluster for each contender. Only one is under load at a time. */
  async withClusters(
    contenders: readonly Contender[],
    nodes: number,
    use: (running: readonly Running[]) => Promise<void>,
  ): Promise<void> {
    const running: Running[] = [];
    try {
      for (const contender of contenders) {
        await this.attempt(contender.name, async () => {
          running.push({ contender, cluster: await contender.start(this.scratch, this.#newName(contender), nodes) });
        });
      }
      await use(running);
    } finally {
      for (const { cluster } of running) await stopAll(cluster);
      this.scratch.empty();
    }
  }

  add(benchmark: string, of: string, contender: string, metrics: Readonly<Record<string, number>>): void {
    this.samples.push({ benchmark, of, contender, metrics });
  }

  /** Runs this part, and returns whether it succeeded. */
  async attempt(what: string, part: () => Promise<unknown>): Promise<boolean> {
    try {
      await part();
      return true;
    } catch (error) {
      this.failures.push(`${what}: ${(error as Error).message}`);
      this.progress?.say(`FAILED ${this.failures.at(-1)}`);
      return false;
    }
  }

  #started = 0;
  #newName(contender: Contender): string {
    this.#started += 1;
    return `${contender.name.replaceAll(" ", "-")}-${this.#started}`;
  }
}

export interface Running {
  readonly contender: Contender;
  readonly cluster: Cluster;
}

export interface Summary {
  readonly median: number;
  readonly mean: number;
  /** (highest - lowest) / median. */
  readonly spread: number;
  readonly rounds: number;
}

export function summary(
  samples: readonly Sample[],
  benchmark: string,
  of: string,
  contender: string,
  metric: string,
): Summary | undefined {
  const own = samples.filter(
    (each) => each.benchmark === benchmark && each.of === of && each.contender === contender && metric in each.metrics,
  );
  if (own.length === 0) return undefined;
  const numbers = own.map(({ metrics }) => metrics[metric]!);
  const mean = numbers.reduce((sum, each) => sum + each, 0) / numbers.length;
  return { median: median(numbers), mean, spread: spread(numbers), rounds: numbers.length };
}

/** quorate's result divided by another contender's, per round, so that both saw the same machine state. */
export function ratios(
  samples: readonly Sample[],
  { benchmark, of, metric, base }: { benchmark: string; of: string; metric: string; base: string },
): readonly number[] {
  const [ours, theirs] = ["quorate", base].map((contender) =>
    samples
      .filter((each) => each.benchmark === benchmark && each.of === of && each.contender === contender)
      .flatMap(({ metrics }) => metrics[metric] ?? []),
  );
  // A contender that was stopped has fewer rounds.
  return ours!.slice(0, theirs!.length).map((value, round) => value / theirs![round]!);
}
