/** The table of docs/reference/limits.md matches the code, and names a test for each limit. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { ERRORS } from "../../src/base/errors.ts";
import { quotaOf } from "../../src/server/background/quota.ts";
import { DEFAULTS } from "../../src/server/options.ts";

const read = (link: string): string => readFileSync(join("docs/reference", link), "utf8");
const SETTINGS: Readonly<Record<string, unknown>> = {
  ...DEFAULTS,
  quotaBackendBytes: quotaOf(DEFAULTS.quotaBackendBytes),
};
const UNITS: Readonly<Record<string, number>> = { KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30, s: 1_000 };

const rows = read("limits.md")
  .split("\n")
  .filter((line) => line.startsWith("| "))
  .slice(2)
  .map((line) => line.slice(2, -2).split(" | "));

/** The number at the start of a cell, such as "1.5 MiB" or "16,384". Seconds become milliseconds. */
function written(cell: string): number | boolean {
  if (cell === "`true`") return true;
  const [, digits = "", unit = ""] = /^([\d,.]*\d)(?: (\w+))?/.exec(cell) ?? [];
  return Number(digits.replaceAll(",", "")) * (UNITS[unit] ?? 1);
}

/** A setting is named as `name`. A constant is a link to its file, where it is a literal such as `1_024` or `16 << 10`. */
function inCode(cell: string): unknown {
  const [, name = "", path] = /^\[?`(\w+)`(?:\]\((.+)\))?$/.exec(cell) ?? [];
  if (path === undefined) return SETTINGS[name];
  if (read(path).includes(`${name} = true`)) return true;
  const literal = new RegExp(`\\b${name}(?:: number)?(?: =|:|[^\\n]* \\?\\?) (\\d[\\d_.]*)(?: << (\\d+))?(?:[;,]| })`);
  const [, digits, shift = "0"] = literal.exec(read(path)) ?? [];
  return digits === undefined ? undefined : Number(digits.replaceAll("_", "")) * 2 ** Number(shift);
}

test("the table has a row for each setting that is a limit", () => {
  const limits = Object.keys(DEFAULTS).filter((name) => name.startsWith("max"));
  expect(rows.map(([, name]) => name)).toEqual(expect.arrayContaining(limits.map((name) => `\`${name}\``)));
});

test.each(rows)("%s: the default, the error and the test exist", (_, name, value, scope, error, tested) => {
  expect(written(value), name).toBe(inCode(name));
  expect(scope).not.toBe("");
  for (const [, code] of error.matchAll(/`([A-Z_]+)`/g)) expect(Object.keys(ERRORS)).toContain(code);
  const [, title = "", path = ""] = /^\[(.+)\]\((\.\.\/\.\.\/test\/.+\.ts)\)$/.exec(tested) ?? [];
  expect(read(path).includes(title), `"${title}" in ${path}`).toBe(true);
});
