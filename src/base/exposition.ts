/** The Prometheus text exposition format for metrics. */

/** `labels` is the text between the braces, such as `kind="put"`. */
export type Sample = readonly [labels: string, value: number];

/** Formats a metric with a single value, or with one sample per label set. */
export function metric(
  type: "gauge" | "counter",
  name: string,
  help: string,
  value: number | readonly Sample[],
): string {
  const samples: readonly Sample[] = typeof value === "number" ? [["", value]] : value;
  const lines = samples.map(([labels, each]) => `${name}${labels === "" ? "" : `{${labels}}`} ${formatValue(each)}\n`);
  return `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n${lines.join("")}`;
}

/** Whether the text of a metric has more than its `HELP` and `TYPE` lines. */
export function hasSeries(text: string): boolean {
  return /^\w/m.test(text);
}

function formatValue(value: number): string {
  return String(value).replace("Infinity", "Inf");
}
