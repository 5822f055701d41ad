import { expect, test } from "vitest";
import { exponentialBuckets, Histogram } from "../../../src/base/histogram.ts";
import { RecentHistogram } from "../../../src/server/metrics/windowed-histogram.ts";

test("a bucket counts the values at or below its bound", () => {
  const histogram = new Histogram("t", "times", exponentialBuckets(1, 2, 2));
  for (const seconds of [0.5, 1, 1.5, 2, 7]) histogram.observe(seconds);
  expect(histogram.text()).toBe(`# HELP t times
# TYPE t histogram
t_bucket{le="1"} 2
t_bucket{le="2"} 4
t_bucket{le="+Inf"} 5
t_sum 12
t_count 5
`);
});

test("with a label there is a series for each value seen, and none before", () => {
  const histogram = new Histogram("t", "times", exponentialBuckets(1, 2, 1), "To");
  expect(histogram.text()).toBe("# HELP t times\n# TYPE t histogram\n");
  histogram.observe(3, "a1");
  expect(histogram.text()).toBe(`# HELP t times
# TYPE t histogram
t_bucket{le="1",To="a1"} 0
t_bucket{le="+Inf",To="a1"} 1
t_sum{To="a1"} 3
t_count{To="a1"} 1
`);
});

test("recent quantiles are estimated from the durations since the last call", () => {
  const histogram = new RecentHistogram("t", "times", exponentialBuckets(1, 2, 3));
  expect(histogram.recentQuantile(0.99)).toBe(0);
  for (let i = 0; i < 100; i++) histogram.observe(1.5);
  expect(histogram.recentQuantile(0.5)).toBe(1.5);
  expect(histogram.recentQuantile(0.5)).toBe(0);
  for (const seconds of [0.5, 3, 3, 100]) histogram.observe(seconds);
  expect(histogram.recentQuantile(0.25)).toBe(1);
  histogram.observe(100);
  expect(histogram.recentQuantile(0.99)).toBe(4);
});
