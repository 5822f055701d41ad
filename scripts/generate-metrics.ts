/** `npm run docs:metrics`: writes the table in docs/reference/metrics.md. test/repo/docs.test.ts fails if it is stale. */
import { readFileSync, writeFileSync } from "node:fs";
import { MetricsSink } from "../src/server/metrics/histograms.ts";
import { METRICS } from "../src/server/metrics/registry.ts";

export const METRICS_PAGE = "docs/reference/metrics.md";

/** Returns the page with a fresh table. The text around the table is written by hand. */
export function metricsText(): string {
  const scalars = METRICS.flatMap(({ metric }) => (metric === undefined ? [] : [metric]));
  const histograms = new MetricsSink().histograms.map((histogram) => {
    const [, name, help] = /^# HELP (\S+) (.+)$/m.exec(histogram.text())!;
    return ["histogram", name!, help!] as const;
  });
  const rows = [...scalars, ...histograms].map(([type, name, help]) => `| \`${name}\` | ${type} | ${help} |\n`);
  return readFileSync(METRICS_PAGE, "utf8").replace(/(^\| `.*\n)+/m, () => rows.toSorted().join(""));
}

if (import.meta.filename === process.argv[1]) writeFileSync(METRICS_PAGE, metricsText());
