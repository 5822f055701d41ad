/** Computes what a chart of the "Cluster" view shows from the members' samples. */
import type { MemberStats, Sample } from "../health/stats.ts";

/** Takes two consecutive samples, so that it can compute a rate. */
export type Metric = (now: Sample, before: Sample) => number;

export interface ChartData {
  /** One series per member, in the order of the members. */
  readonly series: readonly (readonly { readonly time: number; readonly value: number }[])[];
  /** The highest latest value among the members that are up. `undefined` while none of them has a value. */
  readonly latest: { readonly value: number; readonly member: MemberStats } | undefined;
}

export function chartData(members: readonly MemberStats[], metric: Metric, leaderOnly: boolean): ChartData {
  const series = members.map(({ now, samples }) =>
    leaderOnly && now?.isLeader !== 1
      ? []
      : samples
          .slice(1)
          .map((sample, i) => ({ time: sample.time, value: Math.max(0, metric(sample, samples[i]!)) || 0 })),
  );
  const candidates = members.flatMap((member, i) => {
    const value = series[i]!.at(-1)?.value;
    return member.now === undefined || value === undefined ? [] : [{ value, member }];
  });
  return { series, latest: candidates.sort((a, b) => b.value - a.value)[0] };
}
