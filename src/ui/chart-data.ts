/** Computes what a chart of the "Cluster" view shows from the members' samples. */
import type { MemberStats, Sample } from "../health/stats.ts";

/** Takes two consecutive samples, so that it can compute a rate. `undefined` if nothing was measured. */
export type Metric = (now: Sample, before: Sample) => number | undefined;

/** A member reports a latency of 0 for a period without a request. */
export const latencyMs = (us: number): number | undefined => (us > 0 ? us / 1_000 : undefined);

interface Point {
  readonly time: number;
  readonly value: number | undefined;
}

export interface ChartData {
  /** One series per member, in the order of the members. */
  readonly series: readonly (readonly Point[])[];
  /** The highest latest value among the members that are up. `undefined` while none of them has a value. */
  readonly latest: { readonly value: number; readonly member: MemberStats } | undefined;
}

export function chartData(members: readonly MemberStats[], metric: Metric, leaderOnly: boolean): ChartData {
  const series = members.map(({ now, samples }) =>
    leaderOnly && now?.isLeader !== 1
      ? []
      : samples.slice(1).map((sample, i) => {
          const value = metric(sample, samples[i]!);
          return { time: sample.time, value: value === undefined ? undefined : Math.max(0, value) || 0 };
        }),
  );
  const candidates = members.flatMap((member, i) => {
    const value = series[i]!.at(-1)?.value;
    return member.now === undefined || value === undefined ? [] : [{ value, member }];
  });
  return { series, latest: candidates.sort((a, b) => b.value - a.value)[0] };
}

/** The SVG path of a series. It has a gap where nothing was measured, and a dot for a value between two gaps. */
export function pathOf(line: readonly Point[], x: (time: number) => number, y: (value: number) => number): string {
  return line
    .map(({ time, value }, i) => {
      if (value === undefined) return "";
      const point = `${x(time).toFixed(1)} ${y(value).toFixed(1)}`;
      return line[i - 1]?.value === undefined ? `M${point}h0.1` : `L${point}`;
    })
    .join("");
}
