/** The charts that the README shows: throughput against latency, and cost against size. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Chart, type Point, svg } from "../support/svg-chart.ts";
import { type Sample, summary } from "./comparison.ts";

const PUT_CHART = "bench-put.svg";
const GROWTH_CHART = "bench-growth.svg";

/** Writes the charts for which this run has results. */
export function writeCharts(dir: string, samples: readonly Sample[]): void {
  // An hour-long run must not fail on a missing directory.
  mkdirSync(dir, { recursive: true });
  const put = chart(samples, "put", {
    title: "put 256 B, 3 nodes: latency at throughput",
    xTitle: "puts a second (number: clients)",
    yTitle: "p99, ms",
    x: (_, metrics) => metrics("opsPerSecond"),
    y: "p99Ms",
    label: clientsOf,
  });
  if (put !== undefined) writeFileSync(join(dir, PUT_CHART), svg([put]));
  const grown = [
    { title: "puts at 100 clients", yTitle: "puts a second", y: "opsPerSecond" },
    { title: "memory of a node", yTitle: "MB", y: "filledMbPerNode" },
    { title: "restart of a member", yTitle: "ms", y: "restartMs" },
  ].flatMap((more) => {
    const found = chart(samples, "growth", { ...more, xTitle: "keys", x: (of) => Number(clientsOf(of)) });
    return found === undefined ? [] : [found];
  });
  if (grown.length > 0) writeFileSync(join(dir, GROWTH_CHART), svg(grown));
}

interface Axes {
  readonly title: string;
  readonly xTitle: string;
  readonly yTitle: string;
  readonly x: (of: string, metrics: (name: string) => number | undefined) => number | undefined;
  readonly y: string;
  readonly label?: (of: string) => string;
}

function chart(samples: readonly Sample[], benchmark: string, axes: Axes): Chart | undefined {
  const own = samples.filter((sample) => sample.benchmark === benchmark);
  const series = [...new Set(own.map(({ contender }) => contender))].map((name) => ({
    name,
    points: [...new Set(own.map(({ of }) => of))].flatMap((of): Point[] => {
      const metrics = (metric: string): number | undefined => summary(samples, benchmark, of, name, metric)?.median;
      const [x, y] = [axes.x(of, metrics), metrics(axes.y)];
      // A logarithmic axis needs positive values.
      if (x === undefined || y === undefined || !(x > 0) || !(y > 0)) return [];
      return [{ x, y, ...(axes.label === undefined ? {} : { label: axes.label(of) }) }];
    }),
  }));
  const drawn = series.filter(({ points }) => points.length > 0);
  return drawn.length === 0
    ? undefined
    : { title: axes.title, xTitle: axes.xTitle, yTitle: axes.yTitle, series: drawn };
}

/** "1,000 clients" -> "1000", "10,000 keys" -> "10000". */
function clientsOf(of: string): string {
  return of.replaceAll(",", "").split(" ")[0]!;
}
