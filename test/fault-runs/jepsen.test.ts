import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";
import { History, operationsOf } from "../../src/testing/history.ts";
import { quorate, type Ran } from "../cli/run.ts";
import { built } from "../support/build.ts";
import { temporaryDir } from "../support/directory.ts";
import { RUN_TS } from "../support/run-ts.ts";
import type { RunSummary } from "./report.ts";

const root = fileURLToPath(new URL("../..", import.meta.url));

built();

const jepsen = (...args: readonly string[]): Promise<Ran> =>
  quorate(args, { cwd: root, program: [...RUN_TS, "scripts/jepsen.ts"] });

describe("npm run jepsen", () => {
  test("a short run under faults keeps every promise, and leaves history, schedule and page", async () => {
    const out = temporaryDir();
    const faults = "kill,partition,pause,broken connections,slow links,clock jump";
    const exported = join(out, "exported.jsonl");
    const { code, stdout, stderr } = await jepsen(
      ...["--seconds", "12", "--faults", faults, "--seed", "11", "--out", out, "--history", exported, "--json"],
    );
    expect(code, stderr).toBe(0);
    const { ok, runs } = JSON.parse(stdout) as { ok: boolean; runs: (RunSummary & { report: string })[] };
    expect(ok).toBe(true);
    const [run] = runs;
    expect(run!.operations.ok).toBeGreaterThan(50);
    expect(Object.values(run!.faults).reduce((sum, count) => sum + count, 0)).toBeGreaterThan(0);
    for (const promise of [
      "linearizability",
      "operations succeed while a majority is connected",
      "watches are reliable",
    ]) {
      expect(run!.verdicts).toHaveProperty([promise]);
    }
    const { records } = History.parse(readFileSync(exported, "utf8"));
    expect(operationsOf(records).length).toBe(run!.operations.invoked! + 2); // and the final write and read
    expect(readFileSync(join(out, "seed-11-mix", "history.jsonl"), "utf8")).toBe(readFileSync(exported, "utf8"));
    expect(readFileSync(run!.report, "utf8")).toContain('class="fault-band"');
  });

  test.each([
    ["once", "exactly once"],
    ["election", "no effect of an older token lands late"],
    ["config", "configs end on the newest"],
  ])("%s: %s", async (workload, promise) => {
    const out = temporaryDir();
    const faults = ["--faults", "kill,broken connections"];
    const args = ["--seconds", "5", "--workload", workload, ...faults, "--seed", "3", "--out", out, "--json"];
    const { stdout, stderr } = await jepsen(...args);
    const [run] = (JSON.parse(stdout) as { runs: RunSummary[] }).runs;
    expect(run!.ok, stderr).toBe(true);
    expect(run!.verdicts).toHaveProperty([promise]);
    expect(run!.operations.ok).toBeGreaterThan(0);
  });
});
