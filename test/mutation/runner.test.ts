/** The runner detects a known mutant, and tells a detection from a crash. */
import { spawn, spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { describe, expect, onTestFinished, test } from "vitest";
import { temporaryDir } from "../support/directory.ts";
import { withPackages } from "../support/packages.ts";
import { cpuSeconds, descendants } from "../support/process-stats.ts";
import { isRunning } from "../support/work.ts";
import { guaranteeOf } from "./guarantees.ts";
import { killsMutant, type Tested } from "./probe.ts";

const root = fileURLToPath(new URL("../..", import.meta.url));

test("any failure of a test kills a mutant, except a timeout, a TypeError and a ReferenceError", () => {
  const dir = temporaryDir();
  const kills = [
    "expect(1).toBe(2)",
    'throw new Error("no leader")',
    'expect("TypeError: a").toBe("")',
    "JSON.parse('')",
  ];
  const others = [
    "await new Promise(() => {})",
    "null.a",
    "a",
    "await expect((async () => null.a)()).resolves.toBe(1)",
    "await fc.assert(fc.property(fc.nat(), () => null.a), { plugins: [fc.defaultReporter({ includeErrorInReport: true })] })",
  ];
  const tests = [...kills, ...others].map((code, i) => {
    const timeout = code === others[0] ? 1 : 0;
    return `test("${i}", { timeout: ${timeout} }, async () => { ${code} });`;
  });
  withPackages(dir, "fast-check");
  writeFileSync(join(dir, "a.test.mjs"), ['import * as fc from "fast-check";', ...tests].join("\n"));
  const args = [join(root, "node_modules/vitest/vitest.mjs"), "run", "--globals", "--reporter=json"];
  spawnSync(process.execPath, [...args, "--outputFile=report.json"], { cwd: dir });
  const report = JSON.parse(readFileSync(join(dir, "report.json"), "utf8")) as Tested;
  const messages = report.testResults[0]!.assertionResults.map(({ failureMessages }) => failureMessages[0]!);
  expect(messages.map(killsMutant), messages.join("\n")).toEqual([
    ...kills.map(() => true),
    ...others.map(() => false),
  ]);
});

describe("guaranteeOf", () => {
  test("names the guarantee of a rule, and ignores other errors", () => {
    expect(guaranteeOf(new Error("O1: term 3 is led by 1 and by 2"))?.guarantee).toBe("O1: one leader per term");
    expect(guaranteeOf("n1 stopped: INTERNAL quorate: an invariant was violated: V3: falls")?.guarantee).toBe(
      "invariant V3",
    );
    expect(guaranteeOf(new TypeError("x is not a function"))).toBeUndefined();
  });
});

test("npm run test:mutation detects a mutant and names the guarantee", () => {
  const args = ["test/mutation/main.ts", "--only", "w-ack-before-write", "--no-baseline", "--json"];
  const done = spawnSync(process.execPath, args, { cwd: root, encoding: "utf8" });
  expect(done.status, done.stderr).toBe(0);
  const { rows } = JSON.parse(done.stdout) as { rows: { id: string; guarantee: string }[] };
  expect(rows).toMatchObject([
    { id: "w-ack-before-write", guarantee: "O6: votes and acknowledgements are durable before they are sent" },
  ]);
});

const onLinux = test.skipIf(process.platform !== "linux");

onLinux("npm run test:mutation leaves no process behind at SIGTERM", { tags: ["nightly"] }, async () => {
  // The baseline of this mutant runs for minutes.
  const args = ["test/mutation/main.ts", "--only", "pilot-history-fills-small-machine"];
  const runner = spawn(process.execPath, args, { cwd: root, stdio: "ignore" });
  let pids: number[] = [];
  onTestFinished(() => {
    // If the test fails before its signal, the runner still has to stop its probe.
    runner.kill("SIGTERM");
    for (const pid of pids.filter(isRunning)) process.kill(pid, "SIGKILL");
  });
  // A probe that still loads its files would fail by itself, because the runner removes them.
  await expect
    .poll(() => descendants(runner.pid!).some((pid) => cpuSeconds(pid) > 10), { timeout: 600_000 })
    .toBe(true);
  pids = descendants(runner.pid!);
  runner.kill("SIGTERM");
  await expect.poll(() => pids.filter(isRunning)).toEqual([]);
});
