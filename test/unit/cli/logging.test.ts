import { afterEach, expect, test, vi } from "vitest";
import { createLogger, prettyLine } from "../../../src/cli/cluster/logging.ts";

afterEach(() => void vi.restoreAllMocks());

function logged(act: () => void): string[] {
  const lines: string[] = [];
  vi.spyOn(process.stderr, "write").mockImplementation((line) => lines.push(String(line)) > 0);
  act();
  return lines;
}

test("logs one JSON object per line to stderr, and nothing below the level", () => {
  const lines = logged(() => {
    const log = createLogger("warn", "n1");
    log.info({}, "not shown");
    log.warn({ peer: "n2", index: 7 }, "behind");
  });
  expect(lines).toHaveLength(1);
  expect(JSON.parse(lines[0]!)).toMatchObject({ level: "warn", name: "n1", peer: "n2", index: 7, msg: "behind" });
});

test("ids, which are bigints, can be logged", () => {
  const lines = logged(() => createLogger("info", "n1").info({ id: 0xffff_ffff_ffff_ffffn }, "started"));
  expect(lines[0]).toContain("18446744073709551615");
});

test("pretty-prints on a terminal", () => {
  const line = JSON.stringify({ level: "warn", time: 0, name: "n1", peer: "n2", tries: 3, msg: "behind" });
  expect(prettyLine(line, false)).toBe("00:00:00.000 WARN  n1 behind peer=n2 tries=3\n");
});

test("prints a health issue as a sentence with its advice", () => {
  const finding = { level: "warn", time: 0, name: "n1", check: "MemberDown", msg: "n3 does not respond" };
  const advice = { action: "Start the member.", command: "quorate status" };
  const lines = [finding, { ...finding, ...advice }, { ...finding, ...advice, on: "n3" }];
  expect(lines.map((line) => prettyLine(JSON.stringify(line), false).slice(22))).toEqual([
    "n3 does not respond\n",
    "n3 does not respond. Start the member. Run: quorate status\n",
    "n3 does not respond. Start the member. On n3, run: quorate status\n",
  ]);
});
