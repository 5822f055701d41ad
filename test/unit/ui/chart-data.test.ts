import { expect, test } from "vitest";
import type { MemberStats, Sample } from "../../../src/health/stats.ts";
import { chartData, latencyMs, type Metric, pathOf } from "../../../src/ui/chart-data.ts";

const memory: Metric = ({ memoryBytes }) => memoryBytes;

/** A follower that is up, with one sample for each value. */
function follower(...values: number[]): MemberStats {
  const samples: readonly Sample[] = values.map((memoryBytes, i) => ({ time: i * 10_000, memoryBytes }) as Sample);
  return { now: { isLeader: 0 }, samples } as MemberStats;
}

test("a chart has no value, not 0, before its first data point", () => {
  expect(chartData([follower(), follower(5)], memory, false).latest).toBeUndefined();
});

test("a chart of the leader has no value while there is no leader", () => {
  expect(chartData([follower(5, 6)], memory, true).latest).toBeUndefined();
});

test("a measured 0 is a value, and belongs to the member that measured it", () => {
  const member = follower(0, 0);
  expect(chartData([follower(), member], memory, false).latest).toEqual({ value: 0, member });
});

test("the value is the highest latest one among the members that are up", () => {
  const [member, down] = [follower(9, 7), { ...follower(9, 8), now: undefined }];
  expect(chartData([follower(9, 9, 6), member, down], memory, false).latest).toEqual({ value: 7, member });
});

test("idle time is a gap in a chart of latencies, not a latency of 0", () => {
  const latency: Metric = ({ memoryBytes }) => latencyMs(memoryBytes);
  const { series, latest } = chartData([follower(0, 2_000, 3_000, 0, 5_000, 0)], latency, false);
  expect(pathOf(series[0]!, (time) => time / 10_000, Number)).toBe("M1.0 2.0h0.1L2.0 3.0M4.0 5.0h0.1");
  expect(latest).toBeUndefined();
});
