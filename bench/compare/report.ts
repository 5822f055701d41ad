/** The result tables of a comparison. */
import Table from "cli-table3";
import { formatNumber, medianInterval } from "../support/statistics.ts";
import type { Verdict } from "./budgets.ts";
import { type Benchmark, type Comparison, ratios, summary } from "./comparison.ts";
import { BULLMQ, STM } from "./jobs.ts";
import { PLAIN_PUTS } from "./locks.ts";
import { FLEXIBLE } from "./rate-limits.ts";

/** The contenders that quorate is compared with, if they take part. */
const BASES = ["etcd", "baseline", PLAIN_PUTS, BULLMQ, STM, FLEXIBLE];
/** Above this spread, the medians of so few rounds are unreliable. */
const SPREAD_SHOWN = 0.1;

export function report(comparison: Comparison, benchmarks: readonly Benchmark[], budgets: readonly Verdict[]): string {
  const parts = benchmarks
    .map((benchmark) => benchmarkTable(comparison, benchmark))
    .filter((part) => part !== undefined);
  const notes = [
    ...comparison.contenders.flatMap(({ note }) => (note === undefined ? [] : [note])),
    ...comparison.notes,
  ];
  return [
    ...parts,
    "Values are medians. ± is half the range of the rounds, shown if it is large. In brackets: the 95 % confidence",
    "interval of the median ratio between paired rounds.",
    ...notes.map((note) => `- ${note}`),
    "",
    budgetTable(budgets),
  ].join("\n");
}

function benchmarkTable(comparison: Comparison, benchmark: Benchmark): string | undefined {
  const { name, title, columns } = benchmark;
  const { samples } = comparison;
  const own = samples.filter((sample) => sample.benchmark === name);
  if (own.length === 0) return undefined;
  if (benchmark.table !== undefined) return `${title}\n${benchmark.table(own)}\n`;
  const present = columns.filter(({ metric }) => own.some(({ metrics }) => metric in metrics));
  const table = new Table({
    head: ["", "", ...present.map((column) => column.title)],
    style: { head: [], border: [], compact: true },
  });
  for (const of of new Set(own.map((sample) => sample.of))) {
    const contenders = [...new Set(own.filter((sample) => sample.of === of).map(({ contender }) => contender))];
    for (const contender of contenders) {
      table.push([
        of,
        contender,
        ...present.map(({ metric }) => {
          const found = summary(samples, name, of, contender, metric);
          if (found === undefined) return "";
          const wide = found.rounds > 1 && found.spread / 2 > SPREAD_SHOWN && found.median > 0;
          return `${formatNumber(found.median)}${wide ? ` ±${Math.round((100 * found.spread) / 2)}%` : ""}`;
        }),
      ]);
    }
    for (const base of BASES) {
      if (!contenders.includes(base) || !contenders.includes("quorate")) continue;
      table.push([
        of,
        `quorate / ${base}`,
        ...present.map(({ metric }) => {
          const [ours, theirs] = ["quorate", base].map((each) => summary(samples, name, of, each, metric)?.median);
          if (ours === undefined || theirs === undefined || theirs === 0) return "";
          const certain = medianInterval(ratios(samples, { benchmark: name, of, metric, base }));
          return `${formatNumber(ours / theirs)} x${certain === undefined ? "" : ` (${certain.map(formatNumber).join(" to ")})`}`;
        }),
      ]);
    }
  }
  return `${title}\n${table.toString()}\n`;
}

function budgetTable(budgets: readonly Verdict[]): string {
  const table = new Table({
    head: ["budget", "target", "measured", ""],
    style: { head: [], border: [], compact: true },
  });
  for (const { budget, wanted, measured, unit, met } of budgets) {
    table.push([
      budget,
      `${wanted} ${unit}`,
      measured === undefined ? "-" : `${formatNumber(measured)} ${unit}`,
      met === undefined ? "not measured" : met ? "met" : "NOT MET",
    ]);
  }
  return table.toString();
}
