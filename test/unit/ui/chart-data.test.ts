import { expect, test } from "vitest";
import type { MemberStats, Sample } from "../../../src/health/stats.ts";
import { chartData, type Metric } from "../../../src/ui/chart-data.ts";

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
