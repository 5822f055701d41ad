/** The limits in docs/reference/limits.md are those of the code. */
import { readFileSync } from "node:fs";
import { runInNewContext } from "node:vm";
import { expect, test } from "vitest";
import { LARGEST_LIMITS, limitsOf } from "../../src/platform/limits.ts";
import { MAX_PENDING_HASHES } from "../../src/platform/passwords.ts";
import { DEFAULTS } from "../../src/server/options.ts";

const PAGE = readFileSync("docs/reference/limits.md", "utf8");
const UNITS: Record<string, number> = { "": 1, ms: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30 };
const SETTINGS = { ...DEFAULTS, quotaBackendBytes: LARGEST_LIMITS.quotas.diskBytes };

/** Reads "1,024" or "1.5 MiB". */
function numberOf(text: string): number {
  const [digits, unit = ""] = text.replaceAll(",", "").split(" ");
  return Number(digits) * (UNITS[unit] ?? expect.fail(`"${text}" has an unknown unit`));
}

/** Most constants are private, so this evaluates their source. */
function constantOf(name: string, file: string): number {
  const definition = new RegExp(`\\b${name}(?:: number =| =|:) (\\d[^,;}\\n]*)`).exec(readFileSync(file, "utf8"));
  return runInNewContext(definition?.[1] ?? expect.fail(`${file} does not define ${name}`), { MAX_PENDING_HASHES });
}

/** One item for each value in the tables whose first heading is `kind`. */
function valuesIn(kind: string) {
  const tables = PAGE.split("\n\n").filter((block) => block.startsWith(`| ${kind} |`));
  if (tables.length === 0) throw new Error(`the page has no table "${kind}"`);
  return tables.flatMap((table) => {
    const [headings, , ...rows] = table.split("\n").map((line) => line.split(" | ").slice(1, -1));
    return rows.flatMap(([link, ...values]) => {
      const name = /`(\w+)`/.exec(link!)![1]!;
      const file = /src\/[^)]+/.exec(link!)?.[0];
      return values.map((value, i) => ({ name, file, value, heading: headings![i + 1]! }));
    });
  });
}

test.each(valuesIn("limit"))("$name is $value", ({ name, file, value }) => {
  if (file === undefined) expect(SETTINGS).toHaveProperty(name, numberOf(value));
  else expect(constantOf(name, file)).toBe(numberOf(value));
});

test.each(valuesIn("budget"))("$name is $value with a memory limit of $heading", ({ name, value, heading }) => {
  const limits = limitsOf({ memoryLimitBytes: numberOf(heading), isInThread: true });
  expect({ ...limits, ...limits.quotas }).toHaveProperty(name, numberOf(value));
});

test("the bandwidth carries what may be ahead of a heartbeat within an election timeout", () => {
  const { maxRequestBytes, electionTimeoutMs } = DEFAULTS;
  const megabits = (bytes: number): number => Math.ceil((bytes * 8) / 1e6 / (electionTimeoutMs / 1_000));
  const queuedBytes = constantOf("BULK_BYTES_MAX", "src/transport/peers.ts");
  expect(PAGE).toContain(`at least ${megabits(maxRequestBytes)} Mbit/s`);
  expect(PAGE).toContain(`can queue ${queuedBytes / 2 ** 20} MiB`);
  expect(PAGE).toContain(`about ${megabits(queuedBytes + maxRequestBytes)} Mbit/s`);
});

test("each key of a result counts with its overhead", () => {
  expect(PAGE).toContain(`plus ${constantOf("OVERHEAD", "src/kv/result-limit.ts")} bytes for each key`);
});
